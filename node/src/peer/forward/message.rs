//! The messages of command forwarding: a pipeline, its response, and its cancellation.

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};
use scatterhoard_near::Position;
use scatterhoard_resp::Protocol;
use scatterhoard_ring::{Database, Generation, PartitionId, ReplicaId, Slot};
use scatterhoard_wire::field::{Field, Optional, Reader, Rest};
use scatterhoard_wire::layout;

use super::{CommandTime, Response};
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::peer::fence::Fence;
use crate::peer::foreign::Foreign;
use crate::stats::Lookups;

/// Version of the forwarding messages.
pub(crate) const VERSION: u8 = 4;

/// The whole response to a request whose actual response has to be fetched.
pub(crate) const CONTINUED: &[u8] = &[4];

/// A response with a larger reply is sent in pieces.
const LARGE_REPLY_BYTES: usize = 8 << 20;

layout! {
    /// Commands for keys that the receiver leads.
    pub(crate) struct ForwardRequest<'a> (version VERSION) {
        pub(crate) database: Database,
        pub(crate) protocol: Protocol as Foreign,
        pub(crate) remaining_ms: u32,
        pub(crate) fence: Cow<'a, Fence>,
        /// In RESP.
        pub(crate) commands: &'a [u8] as Rest,
    }

    /// Cancels the commands of the request with this nonce.
    pub(crate) struct CancelRequest (version VERSION) {
        pub(crate) nonce: u64,
    }

    /// Precedes each reply in a response.
    struct ReplyHead {
        status: Status,
        reply_bytes: u32,
    }

    /// An [`Outcome`]. The number 4 is [`CONTINUED`].
    enum Status {
        NotDone = 1,
        InDoubt = 2,
        Cancelled = 3,
        Value = 5,
        Null = 6,
        Zero = 7,
        Error { kind: ErrorKind } = 8,
        Redirect { slot: Slot } = 9,
        /// No outcome: the sum of all commands, after the last reply.
        Lookups { hits: u64, misses: u64 } = 10,
        /// No outcome: a [`CommandTime`] of the reply before it.
        Time { command: Option<u32> as Optional, usec: u64 } = 11,
        /// No outcome: the state of a partition after all commands.
        Position { partition: PartitionId, position: Position as Foreign } = 12,
    }

    impl struct Position as Foreign {
        generation: Generation,
        term: u64,
        leader: ReplicaId as Foreign,
        index: u64,
        time_ms: u64,
    }

    impl enum ErrorKind {
        Other = 0,
        WrongType = 1,
        KeyExists = 2,
        Moved = 3,
        Unavailable = 4,
        Busy = 5,
        TooFewReplicas = 6,
        OutOfMemory = 7,
        InDoubt = 8,
    }
}

/// The outcomes and replies of the first commands of a request. The others were not executed.
#[derive(Default)]
pub(crate) struct ForwardResponse {
    /// The response up to the end of the last large reply, which is not copied.
    parts: Vec<Bytes>,
    /// The rest of the response.
    bytes: BytesMut,
}

impl ForwardResponse {
    /// Returns true if it has a large reply, or this many bytes.
    pub(crate) fn is_full(&self, bytes_max: usize) -> bool {
        self.bytes.len() >= bytes_max || !self.parts.is_empty()
    }

    /// Prepares for this many replies of this total size.
    pub(crate) fn reserve(&mut self, count: usize, bytes: usize) {
        const HEAD_BYTES: usize = 5;
        const LOOKUPS_BYTES: usize = HEAD_BYTES + 16;
        if bytes <= LARGE_REPLY_BYTES {
            self.bytes.reserve(count * HEAD_BYTES + bytes + LOOKUPS_BYTES);
        }
    }

    /// Adds the outcome of the next command. Its reply is taken from the start of `replies`.
    pub(crate) fn push(&mut self, outcome: Outcome, replies: &mut Bytes, reply_bytes: usize) {
        let length = u32::try_from(reply_bytes).expect("replies are limited below 4 GiB");
        ReplyHead { status: Status::of(outcome), reply_bytes: length }.write_to(&mut self.bytes);
        if reply_bytes > LARGE_REPLY_BYTES {
            self.parts.extend([self.bytes.split().freeze(), replies.split_to(reply_bytes)]);
        } else {
            self.bytes.extend_from_slice(&replies[..reply_bytes]);
            replies.advance(reply_bytes);
        }
    }

    /// Adds a time of the last command.
    pub(crate) fn push_time(&mut self, CommandTime { command, usec, .. }: CommandTime) {
        ReplyHead { status: Status::Time { command, usec }, reply_bytes: 0 }
            .write_to(&mut self.bytes);
    }

    /// Adds the hits and misses of all commands.
    pub(crate) fn push_lookups(&mut self, Lookups { hits, misses }: Lookups) {
        ReplyHead { status: Status::Lookups { hits, misses }, reply_bytes: 0 }
            .write_to(&mut self.bytes);
    }

    /// Adds the position of a partition, after all replies.
    pub(crate) fn push_position(&mut self, partition: PartitionId, position: Position) {
        ReplyHead { status: Status::Position { partition, position }, reply_bytes: 0 }
            .write_to(&mut self.bytes);
    }

    /// The encoded response: one part, unless it has a large reply.
    pub(crate) fn into_parts(mut self) -> Vec<Bytes> {
        self.parts.push(self.bytes.freeze());
        self.parts
    }

    /// Decodes the response to this many commands.
    pub(super) fn decode(response: &Bytes, count: usize) -> Option<(Response, Lookups)> {
        let mut lookups = Lookups::NONE;
        let mut times = Vec::new();
        let mut positions = Vec::new();
        let (mut input, mut replies) = (Reader::from(response), Vec::with_capacity(count));
        while !input.is_empty() {
            let ReplyHead { status, reply_bytes } = ReplyHead::read_from(&mut input)?;
            let reply = input.read(reply_bytes as usize)?;
            match status {
                Status::Lookups { hits, misses } => lookups = Lookups { hits, misses },
                Status::Time { command, usec } => {
                    let request = u32::try_from(replies.len().checked_sub(1)?).ok()?;
                    times.push(CommandTime { request, command, usec });
                }
                Status::Position { partition, position } => positions.push((partition, position)),
                _ => replies.push((status.outcome()?, response.slice_ref(reply))),
            }
        }
        replies.resize(count, (Outcome::NotDone, Bytes::new()));
        Some((Response { replies, times, positions }, lookups))
    }
}

impl Status {
    fn of(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done(ReplyKind::Value) => Self::Value,
            Outcome::Done(ReplyKind::Null) => Self::Null,
            Outcome::Done(ReplyKind::Zero) => Self::Zero,
            Outcome::Done(ReplyKind::Error(kind)) => Self::Error { kind },
            Outcome::Redirect(slot) => Self::Redirect { slot },
            Outcome::NotDone => Self::NotDone,
            Outcome::Cancelled => Self::Cancelled,
            Outcome::InDoubt | Outcome::NotCommitted => Self::InDoubt,
        }
    }

    fn outcome(self) -> Option<Outcome> {
        Some(match self {
            Self::Value => Outcome::Done(ReplyKind::Value),
            Self::Null => Outcome::Done(ReplyKind::Null),
            Self::Zero => Outcome::Done(ReplyKind::Zero),
            Self::Error { kind } => Outcome::Done(ReplyKind::Error(kind)),
            Self::Redirect { slot } => Outcome::Redirect(slot),
            Self::NotDone => Outcome::NotDone,
            Self::Cancelled => Outcome::Cancelled,
            Self::InDoubt => Outcome::InDoubt,
            Self::Lookups { .. } | Self::Time { .. } | Self::Position { .. } => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERROR: Outcome = Outcome::Done(ReplyKind::Error(ErrorKind::Other));

    fn encode(outcome: Outcome, reply: &'static [u8]) -> Bytes {
        let mut response = ForwardResponse::default();
        response.push(outcome, &mut Bytes::from_static(reply), reply.len());
        response.into_parts().concat().into()
    }

    #[test]
    fn the_text_of_a_reply_does_not_change_a_typed_outcome() {
        for text in [&b"-HOARD.REDIRECT 1\r\n"[..], b"-CLUSTERDOWN x\r\n", b"-INDOUBT x\r\n"] {
            let decoded = ForwardResponse::decode(&encode(ERROR, text), 2);
            assert_eq!(
                decoded.unwrap().0.replies,
                [(ERROR, text.into()), (Outcome::NotDone, Bytes::new())]
            );
        }
    }

    #[test]
    fn all_outcomes_arrive() {
        let busy = Outcome::Done(ReplyKind::Error(ErrorKind::Busy));
        for (outcome, reply) in [
            (Outcome::Done(ReplyKind::Value), &b"+OK\r\n"[..]),
            (Outcome::Done(ReplyKind::Null), b"_\r\n"),
            (Outcome::Done(ReplyKind::Zero), b":0\r\n"),
            (busy, b"-BUSY x\r\n"),
            (ERROR, b"-HOARD.REDIRECT 1\r\n"),
            (Outcome::Redirect(Slot::FIRST), b""),
            (Outcome::NotDone, b""),
            (Outcome::Cancelled, b""),
            (Outcome::InDoubt, b""),
        ] {
            let encoded = encode(outcome, reply);
            assert_eq!(ForwardResponse::decode(&encoded, 1).unwrap().0.replies[0].0, outcome);
            assert_eq!(ForwardResponse::decode(&encoded.slice(..encoded.len() - 1), 1), None);
        }
    }
}
