//! Receipts: the replies to the latest forwarded writes, for a node that has lost the leader's response.
//!
//! Every replica records them when it applies an entry, so the next leader can tell whether a write was applied. This
//! is the purpose of client sessions in Raft (Ongaro, "Consensus: Bridging Theory and Practice", 6.3). Unlike those,
//! receipts never change the effect of an entry. So replicas may keep different ones, and snapshots contain none.
//!
//! A missing receipt proves that a write was not applied only if this replica has not discarded or skipped it. So the
//! replica keeps the latest send time of all such requests. A wrong clock only prevents such proofs.

use std::borrow::Cow;
use std::collections::VecDeque;

use crate::log::codec::{FieldReader, put_bytes, put_count};
use crate::{CorruptEntry, OpError, Reply, Store, UnixMillis, reply_bytes};

/// Maximum memory of the receipts of one replica: about 16,000 short replies. Only the writes that were in progress
/// when the leader failed are needed.
const RECEIPTS_BYTES_MAX: usize = 1 << 20;

/// A longer reply is not recorded, because it would displace the others.
const REPLY_BYTES_MAX: usize = RECEIPTS_BYTES_MAX / 4;

/// Identifies a pipeline of commands that one node has forwarded to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// Time at which it was sent, by the clock of the sender.
    pub time: UnixMillis,
    /// A random number.
    pub nonce: u64,
}

/// A step of the log that records the replies to some commands of a request. It changes no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    request: RequestId,
    /// Positions of the commands in the request.
    positions: Cow<'a, [u32]>,
    /// One for each position; empty if it is too long. `None`: the replies are those to the next steps.
    replies: Option<Vec<&'a [u8]>>,
}

impl<'a> Receipt<'a> {
    /// A receipt for the next steps of the entry, one for each of these positions in the request.
    #[must_use]
    pub fn for_next_steps(request: RequestId, positions: &'a [u32]) -> Self {
        Self { request, positions: positions.into(), replies: None }
    }

    /// A receipt for commands that the leader has evaluated, with their encoded replies. Positions without a reply
    /// were not executed.
    pub fn with_replies(
        request: RequestId,
        positions: &'a [u32],
        replies: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        let mut bytes_left = REPLY_BYTES_MAX;
        let limited = |reply: &'a [u8]| match bytes_left.checked_sub(reply.len()) {
            Some(left) => {
                bytes_left = left;
                reply
            }
            None => &[],
        };
        let replies: Vec<_> = replies.take(positions.len()).map(limited).collect();
        Self { request, positions: positions[..replies.len()].into(), replies: Some(replies) }
    }

    /// ```text
    /// time u64, nonce u64, count, position*, has replies u8, reply*
    /// ```
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.request.time.millis().to_le_bytes());
        out.extend_from_slice(&self.request.nonce.to_le_bytes());
        put_count(out, self.positions.len());
        self.positions.iter().for_each(|&position| put_count(out, position as usize));
        out.push(self.replies.is_some().into());
        self.replies.iter().flatten().for_each(|reply| put_bytes(out, reply));
    }

    pub(crate) fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        let time = UnixMillis::new(fields.fixed().map(u64::from_le_bytes)?);
        let request = RequestId { time, nonce: fields.fixed().map(u64::from_le_bytes)? };
        let positions = fields.list(|fields| {
            u32::try_from(fields.count()?).map_err(|_| CorruptEntry("position out of range"))
        })?;
        let replies = fields.flag()?.then(|| positions.iter().map(|_| fields.bytes()).collect());
        Ok(Self { request, replies: replies.transpose()?, positions: positions.into() })
    }
}

/// The reply to a command that was applied.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordedReply {
    /// The reply to a step.
    Step(Reply<'static>),
    /// The reply to an evaluated command, in the protocol of its request.
    Encoded(Box<[u8]>),
    /// It was too long, or this replica got the effect from a snapshot.
    Unknown,
}

impl RecordedReply {
    fn bytes(&self) -> usize {
        size_of::<Record>()
            + match self {
                Self::Step(Reply::Ok | Reply::Nil | Reply::Int(_)) | Self::Unknown => 0,
                Self::Step(reply) => reply_bytes(reply),
                Self::Encoded(bytes) => bytes.len(),
            }
    }
}

/// The commands of a request that a replica has applied.
#[derive(Debug, PartialEq)]
pub struct RecordedReplies<'s> {
    /// Their positions in the request, and their replies.
    pub replies: Vec<(u32, &'s RecordedReply)>,
    /// True if the replica has certainly applied no others so far.
    pub is_complete: bool,
}

struct Record {
    request: RequestId,
    position: u32,
    reply: RecordedReply,
    /// The latest time of any request up to this record. It never decreases, unlike the time of the request.
    latest: UnixMillis,
}

/// The receipts of one replica.
#[derive(Default)]
pub(crate) struct Receipts {
    /// The oldest first.
    records: VecDeque<Record>,
    bytes: usize,
    /// The commands of the next steps.
    expected: VecDeque<(RequestId, u32)>,
    /// The latest time of any request that was applied.
    latest: UnixMillis,
    /// Records of requests up to this time may be missing.
    discarded_until: UnixMillis,
}

impl Receipts {
    pub(crate) fn apply(&mut self, receipt: &Receipt<'_>) {
        let Receipt { request, positions, replies } = receipt;
        self.latest = self.latest.max(request.time);
        let Some(replies) = replies else {
            return self.expected.extend(positions.iter().map(|&position| (*request, position)));
        };
        assert_eq!(positions.len(), replies.len(), "each position has one reply");
        for (&position, &reply) in positions.iter().zip(replies) {
            let reply = match reply {
                [] => RecordedReply::Unknown,
                _ => RecordedReply::Encoded(reply.into()),
            };
            self.push(*request, position, reply);
        }
    }

    /// Records the reply to a write, if a receipt has announced it.
    pub(crate) fn record(&mut self, reply: &Reply<'static>) {
        let Some((request, position)) = self.expected.pop_front() else { return };
        let reply = match reply {
            Reply::Error(OpError::InDoubt) => RecordedReply::Unknown,
            _ if reply_bytes(reply) > REPLY_BYTES_MAX => RecordedReply::Unknown,
            _ => RecordedReply::Step(reply.clone()),
        };
        self.push(request, position, reply);
    }

    fn push(&mut self, request: RequestId, position: u32, reply: RecordedReply) {
        assert!(request.time <= self.latest, "the search by time finds every record");
        self.bytes += reply.bytes();
        while self.bytes > RECEIPTS_BYTES_MAX
            && let Some(oldest) = self.records.pop_front()
        {
            self.bytes -= oldest.reply.bytes();
            self.discarded_until = self.discarded_until.max(oldest.request.time);
        }
        self.records.push_back(Record { request, position, reply, latest: self.latest });
    }

    pub(crate) fn latest(&self) -> UnixMillis {
        self.latest
    }
}

impl Store {
    /// The recorded replies to the commands of a request. Examines the receipts since it was sent.
    #[must_use]
    pub fn recorded_replies(&self, request: RequestId) -> RecordedReplies<'_> {
        let first = self.receipts.records.partition_point(|record| record.latest < request.time);
        let records =
            self.receipts.records.range(first..).filter(|record| record.request == request);
        RecordedReplies {
            replies: records.map(|record| (record.position, &record.reply)).collect(),
            is_complete: request.time > self.receipts.discarded_until,
        }
    }

    /// Records that this store contains writes without their receipts, of requests up to this time.
    pub fn skip_receipts(&mut self, until: UnixMillis) {
        let receipts = &mut self.receipts;
        receipts.latest = receipts.latest.max(until);
        receipts.discarded_until = receipts.discarded_until.max(until);
    }
}
