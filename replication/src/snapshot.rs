//! Snapshot transfer: sends the pieces of the state, and between them the entries that were applied meanwhile.
//!
//! The receiver is up to date when the last piece arrives, whatever the duration and the write rate. The log
//! must therefore be kept only from the last piece on. If the log still has all entries that the receiver
//! lacks, only entries are sent.
//!
//! openraft assumes that the follower is at the index where the snapshot *began*. If the log has been purged
//! beyond that index, openraft requests another snapshot at once, which has only the few entries since.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::error::{RPCError, Unreachable};
use openraft::{AnyError, EntryPayload};
use scatterhoard_cluster::{ConnectionClass, IN_ORDER_BYTES_MAX};

use crate::codec;
use crate::failpoints::{self, GroupIncarnation, TraceEvent};
use crate::message_kind::RaftMessageKind;
use crate::messages::{
    SnapshotClose, SnapshotOpen, SnapshotOpened, SnapshotPiece, SnapshotSequence,
};
use crate::network::{RaftClient, Rpc, malformed};
use crate::raft::{Snapshot, Vote};
use crate::state_machine::{Applier, SnapshotHandle};

/// Maximum number of messages in flight for one snapshot: the receiver installs one while the next ones are
/// created and sent. With about 192 KiB each, they are 1.5 MiB, which takes 12 ms at 1 Gbit/s. More messages
/// would only delay large appends on the same connection.
const IN_FLIGHT_COUNT_MAX: usize = 8;

/// Maximum size of a message in addition to its piece or entries.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Maximum size of a batch of entries, so that one message is one frame.
const ENTRIES_BYTES_MAX: usize = 192 << 10;

/// Pause between two checks whether the next piece can be made.
const DELAY_INTERVAL: Duration = Duration::from_millis(1);

/// Sends a snapshot to the follower of this sender. Returns the follower's vote.
pub(crate) async fn send_snapshot(
    sender: &RaftClient,
    vote: Vote,
    snapshot: Snapshot,
) -> Rpc<Vote> {
    let SnapshotHandle::Live(source) = snapshot.snapshot else {
        let error = AnyError::error("a received snapshot cannot be sent");
        return Err(RPCError::Unreachable(Unreachable::new(&error)));
    };
    let target = sender.header().target;
    let purged = sender.log().hold_all(target);
    let mut response = sender
        .call(ConnectionClass::Bulk, RaftMessageKind::SnapshotOpen, |body| {
            SnapshotOpen { vote, purged }.encode(body);
        })
        .await?;
    let SnapshotOpened { session, applied_index } =
        SnapshotOpened::decode(&mut response).map_err(|error| malformed(&error))?;
    let _token = sender.log().snapshot_sender();
    let next = SnapshotSequence { session, number: 0 };
    let mut transfer = SnapshotTransfer { sender, next, window: Window::default() };
    let mut position = if codec::entries_suffice(applied_index, purged) { None } else { Some(0) };
    let mut sent = position.is_none().then_some(applied_index);
    let meta = loop {
        wait_for_whole_entry(&source).await;
        // Read the index before the piece, so that the piece is not older than the index.
        let meta = source.meta();
        let index = meta.last_log_id.map_or(0, |last| last.index);
        if let Some(sent) = sent {
            if sent < index && position.is_some() {
                let header = sender.header();
                let incarnation =
                    GroupIncarnation { group: header.group, generation: header.generation };
                failpoints::emit(|| TraceEvent::Interleaved { group: incarnation });
            }
            transfer.send_entries(sent, index).await?;
        }
        if let Some(at) = position {
            position = transfer.send_piece(&source, at, index).await?;
        }
        sender.log().hold(target, index);
        sent = Some(index);
        if position.is_none() {
            break meta;
        }
    };
    transfer.window.drain_to(0).await?;
    let close = SnapshotClose { sequence: transfer.next, meta };
    let mut reply = sender
        .call(ConnectionClass::Bulk, RaftMessageKind::SnapshotClose, |body| close.encode(body))
        .await?;
    codec::decode_vote(&mut reply).map_err(|error| malformed(&error))
}

async fn wait_for_whole_entry(source: &Applier) {
    while source.state_machine().delays_snapshots() {
        tokio::time::sleep(DELAY_INTERVAL).await;
    }
}

/// A snapshot in progress. The receiver rejects a message out of order and all messages after it, so the next
/// attempt after any failure starts from the beginning.
struct SnapshotTransfer<'s> {
    sender: &'s RaftClient,
    next: SnapshotSequence,
    window: Window<Pin<Box<dyn Future<Output = Rpc<Bytes>> + Send>>>,
}

impl SnapshotTransfer<'_> {
    /// Sends the piece at `position`, which has the state at `index` or later. Returns the next position.
    async fn send_piece(
        &mut self,
        source: &Applier,
        position: u64,
        index: u64,
    ) -> Rpc<Option<u64>> {
        wait_for_whole_entry(source).await;
        let mut piece = Vec::new();
        let next = source.state_machine().snapshot_piece(position, &mut piece);
        self.send_message(RaftMessageKind::SnapshotPiece, piece.len(), |body| {
            SnapshotPiece { index, bytes: &piece }.encode(body);
        })
        .await?;
        Ok(next)
    }

    /// Sends the entries after `sent`, up to `last`.
    async fn send_entries(&mut self, mut sent: u64, last: u64) -> Rpc<()> {
        while sent < last {
            let entries = self.sender.log().entries_after(sent, last, ENTRIES_BYTES_MAX);
            let Some(newest) = entries.last().map(|entry| entry.log_id.index) else {
                // The transfer was so slow that the log was purged meanwhile.
                let error = AnyError::error("log purged during the snapshot transfer");
                return Err(RPCError::Unreachable(Unreachable::new(&error)));
            };
            let payloads = entries.iter().filter_map(|entry| match &entry.payload {
                EntryPayload::Normal(payload) => Some((entry.log_id.index, &payload.0)),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            });
            let payloads: Vec<_> = payloads.collect();
            sent = newest;
            if !payloads.is_empty() {
                let length = payloads.iter().map(|(_, payload)| payload.len() + 12).sum();
                self.send_message(RaftMessageKind::SnapshotEntries, length, |body| {
                    codec::encode_payloads(body, &payloads);
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn send_message(
        &mut self,
        kind: RaftMessageKind,
        length: usize,
        encode: impl FnOnce(&mut BytesMut),
    ) -> Rpc<()> {
        let mut body = BytesMut::with_capacity(MESSAGE_OVERHEAD_BYTES + length);
        self.sender.header().encode(&mut body);
        self.next.encode(&mut body);
        encode(&mut body);
        self.next.number += 1;
        let (sender, length) = (self.sender, body.len());
        self.window.send(length, || Box::pin(sender.post(ConnectionClass::Bulk, kind, body))).await
    }
}

/// The messages in flight, oldest first.
///
/// The connection keeps the order of messages that fit in one frame. A longer message could be overtaken, so
/// it is sent alone.
struct Window<Answer>(VecDeque<Answer>);

impl<Answer> Default for Window<Answer> {
    fn default() -> Self {
        Self(VecDeque::with_capacity(IN_FLIGHT_COUNT_MAX))
    }
}

impl<Answer: Future<Output = Rpc<Bytes>> + Unpin> Window<Answer> {
    /// Sends a message of this length when the window has room for it.
    async fn send(&mut self, length: usize, post: impl FnOnce() -> Answer) -> Rpc<()> {
        let is_alone = length > IN_ORDER_BYTES_MAX;
        self.drain_to(if is_alone { 0 } else { IN_FLIGHT_COUNT_MAX - 1 }).await?;
        self.0.push_back(post());
        if is_alone { self.drain_to(0).await } else { Ok(()) }
    }

    /// Waits until at most `count_max` messages are in flight. Returns the first error.
    async fn drain_to(&mut self, count_max: usize) -> Rpc<()> {
        while self.0.len() > count_max {
            let Some(oldest) = self.0.pop_front() else { break };
            oldest.await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use futures_util::poll;
    use openraft::error::NetworkError;
    use parking_lot::Mutex;
    use scatterhoard_cluster::RpcError;
    use scatterhoard_ring::{ClusterId, Generation, GroupId, ReplicaId};
    use std::sync::Arc;
    use tokio::sync::oneshot;

    use super::*;
    use crate::codec::Header;

    /// The length of each message, and the channel for its response.
    type SentMessages = Arc<Mutex<Vec<(usize, Option<oneshot::Sender<Rpc<Bytes>>>)>>>;

    fn transfer(lengths: &[usize]) -> (SentMessages, BoxFuture<'static, Rpc<()>>) {
        let (sent, lengths) = (SentMessages::default(), lengths.to_vec());
        let messages = Arc::clone(&sent);
        let transfer = async move {
            let mut window = Window::default();
            for length in lengths {
                let (reply_sender, reply) = oneshot::channel();
                let post = || {
                    messages.lock().push((length, Some(reply_sender)));
                    Box::pin(async move { reply.await.expect("the test sends a reply") })
                };
                window.send(length, post).await?;
            }
            window.drain_to(0).await
        };
        (sent, transfer.boxed())
    }

    fn reply(sent: &SentMessages, number: usize, reply: Rpc<Bytes>) {
        let sender = sent.lock()[number].1.take();
        assert!(
            sender.expect("no reply was sent yet").send(reply).is_ok(),
            "the sender is waiting for the reply"
        );
    }

    #[tokio::test]
    async fn messages_are_sent_in_order_and_few_are_in_flight() {
        let lengths: Vec<_> = (1..=20).collect();
        let (sent, mut transfer) = transfer(&lengths);
        for number in 0..lengths.len() {
            assert!(poll!(&mut transfer).is_pending());
            assert_eq!(sent.lock().len(), lengths.len().min(number + IN_FLIGHT_COUNT_MAX));
            reply(&sent, number, Ok(Bytes::new()));
        }
        assert!(transfer.await.is_ok());
        assert_eq!(sent.lock().iter().map(|it| it.0).collect::<Vec<_>>(), lengths);
    }

    #[tokio::test]
    async fn a_message_that_others_could_overtake_is_sent_alone() {
        let (sent, mut transfer) = transfer(&[1, 1, IN_ORDER_BYTES_MAX + 1, 1, 1]);
        for (replies_count, sent_count) in [(0, 2), (1, 2), (2, 3), (3, 5), (4, 5)] {
            assert!(poll!(&mut transfer).is_pending());
            assert_eq!(sent.lock().len(), sent_count, "{replies_count} replies");
            reply(&sent, replies_count, Ok(Bytes::new()));
        }
        assert!(transfer.await.is_ok());
    }

    #[tokio::test]
    async fn the_first_failed_message_ends_the_transfer() {
        let (sent, mut transfer) = transfer(&[1; 20]);
        assert!(poll!(&mut transfer).is_pending());
        reply(&sent, 1, Ok(Bytes::new()));
        let error = NetworkError::new(&AnyError::error(RpcError::NoReply));
        reply(&sent, 0, Err(RPCError::Network(error)));
        assert!(matches!(transfer.await, Err(RPCError::Network(_))));
        assert_eq!(sent.lock().len(), IN_FLIGHT_COUNT_MAX);
    }

    #[test]
    fn the_overhead_of_a_message_is_within_its_estimate() {
        let header = Header {
            cluster: ClusterId::new(1),
            group: GroupId::Controller,
            generation: Generation::new(1),
            source: ReplicaId::new(1),
            target: ReplicaId::new(2),
        };
        let mut body = BytesMut::new();
        header.encode(&mut body);
        assert!(body.len() + 3 * size_of::<u64>() <= MESSAGE_OVERHEAD_BYTES);
        const { assert!(ENTRIES_BYTES_MAX + MESSAGE_OVERHEAD_BYTES <= IN_ORDER_BYTES_MAX) };
    }
}
