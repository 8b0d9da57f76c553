//! Snapshot transfer: sends the pieces of the state, and between them the entries that were applied meanwhile.
//!
//! The receiver is up to date when the last piece arrives, whatever the duration and the write rate. The log
//! must therefore be kept only from the last piece on. If the log still has all entries that the receiver
//! lacks, only entries are sent.
//!
//! openraft assumes that the follower is at the index where the snapshot *began*. If the log has been purged
//! beyond that index, openraft requests another snapshot at once, which has only the few entries since.
//!
//! The pieces for a new replica of a partition are paced, by the [rate limit](crate::transfer_rate) and by the time that
//! they take to make. Entries are never paced: at a higher write rate the snapshot would not end. No timeout limits the
//! duration of a snapshot: openraft only passes its `install_snapshot_timeout` on to the network, which ignores it.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::error::{RPCError, Unreachable};
use openraft::{AnyError, EntryPayload};
use scatterhoard_cluster::{ConnectionClass, IN_ORDER_BYTES_MAX};
use scatterhoard_ring::GroupId;
use tokio::time::Instant;

use crate::codec::{self, Header};
use crate::failpoints::{self, GroupIncarnation, TraceEvent};
use crate::message_kind::RaftMessageKind;
use crate::messages::{
    SnapshotClose, SnapshotOpen, SnapshotOpened, SnapshotPiece, SnapshotSequence,
};
use crate::network::{RaftClient, Rpc, malformed};
use crate::raft::{Snapshot, SnapshotMeta, Vote};
use crate::state_machine::{Applier, SnapshotHandle};
use crate::transfer_progress::StateSize;
use crate::transfer_rate::Turn;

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

/// Interval between two batches of entries while the next piece waits.
const ENTRIES_INTERVAL: Duration = Duration::from_millis(50);

/// After this time without a message, a batch without entries is sent. The receiver drops a snapshot after 30 s of silence.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The pieces for new replicas may take the time of one thread divided by this. Clients wait while a piece is made or
/// installed, so pieces must not follow each other directly.
const THREAD_SHARE_DIVISOR: usize = 4;

/// Maximum pause after one piece. The process may have been suspended while it made the piece.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A piece that repeats changes is made after this many bytes of entries, whatever the rate. With four times as many, a
/// busy collection or slot would be sent again from its start, and its transfer might never end.
const REPEATED_BYTES_MAX: u64 = 1 << 20;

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
    let (window, last_message_at) = (Window::default(), Instant::now());
    let mut transfer = SnapshotTransfer {
        sender,
        source: &source,
        next,
        window,
        last_message_at,
        sent: None,
        entries_bytes: 0,
    };
    let meta = if codec::entries_suffice(applied_index, purged) {
        transfer.sent = Some(applied_index);
        let meta = transfer.catch_up().await?;
        // The log continues from here. Otherwise a purge during each of these snapshots would cause another one.
        sender.log().hold(target, index_of(&snapshot.meta));
        meta
    } else {
        transfer.send_state().await?
    };
    transfer.window.drain_to(0).await?;
    let close = SnapshotClose { sequence: transfer.next, meta };
    let mut reply = sender
        .call(ConnectionClass::Bulk, RaftMessageKind::SnapshotClose, |body| close.encode(body))
        .await?;
    codec::decode_vote(&mut reply).map_err(|error| malformed(&error))
}

pub(crate) async fn wait_for_whole_entry(source: &Applier) {
    while source.state_machine().delays_snapshots() {
        tokio::time::sleep(DELAY_INTERVAL).await;
    }
}

/// Returns true if the snapshot is for a new replica of a partition. Other snapshots are not slowed down: a voter that
/// lags is missing from the quorum, and the whole cluster depends on the controller.
fn is_move(header: &Header, meta: &SnapshotMeta) -> bool {
    header.group != GroupId::Controller
        && !meta.last_membership.membership().voter_ids().any(|voter| voter == header.target)
}

/// The pause after a piece that took `work` to make, while this many snapshots are being sent.
pub(crate) fn pause_after(work: Duration, transfers_count: usize) -> Duration {
    let divisor = u32::try_from(transfers_count * THREAD_SHARE_DIVISOR).unwrap_or(u32::MAX);
    work.saturating_mul(divisor.saturating_sub(1)).min(PAUSE_MAX)
}

pub(crate) fn index_of(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |last| last.index)
}

/// A snapshot in progress. The receiver rejects a message out of order and all messages after it, so the next
/// attempt after any failure starts from the beginning.
struct SnapshotTransfer<'s> {
    sender: &'s RaftClient,
    source: &'s Applier,
    next: SnapshotSequence,
    window: Window<Pin<Box<dyn Future<Output = Rpc<Bytes>> + Send>>>,
    last_message_at: Instant,
    /// The index up to which the receiver has the entries. `None` before the first piece: it needs none yet.
    sent: Option<u64>,
    /// Size of the entries since the last piece that had a turn.
    entries_bytes: u64,
}

impl SnapshotTransfer<'_> {
    /// Sends all pieces. Returns the position of the receiver after them.
    async fn send_state(&mut self) -> Rpc<SnapshotMeta> {
        let (sender, source) = (self.sender, self.source);
        let (header, transport, state) =
            (sender.header(), sender.transport(), source.state_machine());
        let listed = transport.transfers.begin(header.group, sender.node(), state.expanded_bytes());
        let is_move = is_move(header, &source.meta());
        let (mut position, mut paused_until) = (0, Instant::now());
        loop {
            // Writes may wait for this copy.
            let is_paced = is_move && !sender.durability().lacks_voters();
            let turn = is_paced.then(|| transport.transfer_rate.reserve());
            if let Some(turn) = &turn {
                self.wait_for_turn(turn, paused_until, state.repeats_changes(position)).await?;
            }
            // Read the index before the piece, so that the piece is not older than the index.
            let meta = self.catch_up().await?;
            wait_for_whole_entry(source).await;
            let (start, mut piece) = (Instant::now(), Vec::new());
            let next = state.snapshot_piece(position, &mut piece);
            let (end, piece_bytes, bytes) =
                (Instant::now(), piece.len() as u64, state.expanded_bytes());
            let unsent_bytes = next.map_or(0, |next| state.unsent_bytes(next));
            listed.count_piece(piece_bytes, StateSize { bytes, unsent_bytes });
            paused_until =
                paused_until.max(end) + pause_after(end - start, transport.transfers.count());
            if let Some(turn) = turn {
                turn.finish(piece_bytes, std::mem::take(&mut self.entries_bytes));
            }
            let index = index_of(&meta);
            self.send_message(RaftMessageKind::SnapshotPiece, piece.len(), |body| {
                SnapshotPiece { index, bytes: &piece }.encode(body);
            })
            .await?;
            sender.log().hold(header.target, index);
            self.sent = Some(index);
            // No entries may follow the last piece: the receiver would not apply them to the slots after it.
            let Some(next) = next else { return Ok(meta) };
            position = next;
            tokio::task::yield_now().await;
        }
    }

    /// Waits for the end of a pause and for a turn. Meanwhile the receiver gets the new entries, so that the log need
    /// not keep them. A piece that `repeats_changes` waits only for a limited amount of them.
    async fn wait_for_turn(
        &mut self,
        turn: &Turn<'_>,
        paused_until: Instant,
        repeats_changes: bool,
    ) -> Rpc<()> {
        while !repeats_changes || self.entries_bytes < REPEATED_BYTES_MAX {
            let wait = async {
                // Pauses that are too short for a timer add up.
                if paused_until >= Instant::now() + DELAY_INTERVAL {
                    tokio::time::sleep_until(paused_until).await;
                }
                turn.wait().await;
            };
            if tokio::time::timeout(ENTRIES_INTERVAL, wait).await.is_ok() {
                return Ok(());
            }
            self.catch_up().await?;
            if self.last_message_at.elapsed() >= KEEP_ALIVE_INTERVAL {
                self.send_message(RaftMessageKind::SnapshotEntries, 0, |_| {}).await?;
                // A failed receiver is noticed now, and not only when the window is full.
                self.window.drain_to(1).await?;
            }
        }
        Ok(())
    }

    /// Sends the entries that were applied since the last message. Returns the position of the last one.
    async fn catch_up(&mut self) -> Rpc<SnapshotMeta> {
        wait_for_whole_entry(self.source).await;
        let (meta, header) = (self.source.meta(), self.sender.header());
        let index = index_of(&meta);
        if let Some(sent) = self.sent {
            if sent < index && self.next.number > 0 {
                let incarnation =
                    GroupIncarnation { group: header.group, generation: header.generation };
                failpoints::emit(|| TraceEvent::Interleaved { group: incarnation });
            }
            self.send_entries(sent, index).await?;
            self.sent = Some(index);
        }
        self.sender.log().hold(header.target, index);
        Ok(meta)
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
                let length: usize = payloads.iter().map(|(_, payload)| payload.len() + 12).sum();
                self.entries_bytes += length as u64;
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
        self.last_message_at = Instant::now();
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
    use scatterhoard_ring::{ClusterId, Generation, PartitionId, ReplicaId};
    use std::sync::Arc;
    use tokio::sync::oneshot;

    use super::*;
    use crate::raft::{Membership, StoredMembership};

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
    fn only_new_replicas_of_partitions_are_paced() {
        let [leader, voter, learner] = [1, 2, 3].map(ReplicaId::new);
        let voters = vec![[leader, voter].into()];
        let membership = Membership::new_with_defaults(voters, [learner]);
        let last_membership = StoredMembership::new(None, membership);
        let meta = SnapshotMeta { last_log_id: None, last_membership };
        let is_paced = |group, target| {
            let (cluster, generation) = (ClusterId::new(1), Generation::new(1));
            is_move(&Header { cluster, group, generation, source: leader, target }, &meta)
        };
        let partition = GroupId::Partition(PartitionId::new(0));
        assert!(is_paced(partition, learner));
        assert!(!is_paced(partition, voter));
        assert!(!is_paced(GroupId::Controller, learner));
    }

    #[test]
    fn all_transfers_together_take_a_quarter_of_a_thread() {
        let work = Duration::from_millis(2);
        for count in 1..=8_u32 {
            assert_eq!(work + pause_after(work, count as usize), 4 * count * work);
        }
        assert_eq!(pause_after(Duration::from_secs(10), 1), PAUSE_MAX);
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
