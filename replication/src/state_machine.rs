//! Interface of the replicated state machines, and its adapter for openraft.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use scatterhoard_cluster::prefault;
use scatterhoard_ring::ReplicaId;

use crate::failpoints::{self, GroupIncarnation, TraceEvent};
use crate::pressure::MemoryPressure;
use crate::raft::{
    ApplyResult, LogId, Membership, Payload, Snapshot, SnapshotMeta, StoredMembership, Types,
};

/// Other tasks run after this many bytes of entries. After a long entry, a follower may have many more to apply.
const TURN_BYTES: usize = 256 << 10;

/// Applies the entries of a log without blocking the event loop.
#[derive(Clone, Copy, Default)]
pub(crate) struct ApplyTurns {
    /// Size of the entries since the last yield.
    bytes: usize,
}

impl ApplyTurns {
    pub(crate) async fn apply(
        &mut self,
        state_machine: &dyn StateMachine,
        (index, payload): (u64, &Bytes),
        needs_result: bool,
    ) -> Result<ApplyResult, Corrupt> {
        if self.bytes >= TURN_BYTES {
            self.bytes = 0;
            tokio::task::yield_now().await;
        }
        self.bytes += payload.len();
        prefault(payload.len()).await;
        while let Some(work) = state_machine.prepare(index, payload, needs_result) {
            work.await;
        }
        state_machine.apply(index, payload, needs_result)
    }
}

/// A replicated state machine. There are two: the controller's cluster map and a partition's store.
///
/// Reads run concurrently with `apply`. A snapshot is taken in pieces while entries are applied, so each
/// piece must record which entries it includes, and `apply` must skip entries that a piece already includes.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies the entry at `index`. Returns a result if `needs_result`, which is never set on followers.
    ///
    /// # Errors
    /// The entry is invalid. The replica then stops, because its state would differ from the other replicas.
    fn apply(&self, index: u64, payload: &[u8], needs_result: bool)
    -> Result<ApplyResult, Corrupt>;

    /// Work that makes [`Self::apply`] of this entry short, if it needs any. Readers see no change. The caller
    /// waits for it, and then asks again.
    fn prepare(
        &self,
        index: u64,
        payload: &Bytes,
        needs_result: bool,
    ) -> Option<BoxFuture<'static, ()>> {
        let _ = (index, payload, needs_result);
        None
    }

    /// Returns true if a snapshot piece would take long now, because an entry is applied in part.
    fn delays_snapshots(&self) -> bool {
        false
    }

    /// Returns true if the state forbids a leader to serve. Only an entry may set this; see
    /// [`RaftReplica::update_readiness`](crate::RaftReplica::update_readiness).
    fn is_suspended(&self) -> bool {
        false
    }

    /// This replica is about to become the leader in a term. No read or write of that term has been served
    /// yet, or none since this replica last led in that term.
    fn on_leadership_gained(&self, term: u64) {
        let _ = term;
    }

    /// This replica is no longer the leader. It serves nothing until it [leads
    /// again](Self::on_leadership_gained).
    fn on_leadership_lost(&self) {}

    /// Appends the piece of the state at `position` to `out`: less than 256 KiB, more only if one value is
    /// large. Returns the next position, or `None` after the last piece. The first position is 0.
    fn snapshot_piece(&self, position: u64, out: &mut Vec<u8>) -> Option<u64>;

    /// The part of [`Self::expanded_bytes`] that the pieces from `position` on have to cover. It may be an estimate.
    fn unsent_bytes(&self, position: u64) -> u64 {
        let _ = position;
        0
    }

    /// Returns true if the piece at this position repeats what has changed since the previous one.
    fn repeats_changes(&self, position: u64) -> bool {
        let _ = position;
        false
    }

    /// Starts to update this state from another replica's snapshot.
    fn begin_install(self: Arc<Self>, missing: MissingPart) -> Box<dyn SnapshotInstaller>;

    /// The newest entry that a snapshot piece has brought into the state, even if its snapshot was not completed.
    fn installed_index(&self) -> u64 {
        0
    }

    /// The age of the oldest entry that was applied since the last call, if entries have times. Must not block.
    fn take_applied_age(&self) -> Option<std::time::Duration> {
        None
    }

    /// Blocks until a change without a log entry is complete, if one is in progress on another thread.
    fn wait_for_unlogged_write(&self) {}

    /// The newest entry that any part of the state contains, if the parts can differ.
    fn newest_index(&self) -> u64 {
        0
    }

    /// Returns true if this entry cannot be applied between the pieces of a snapshot.
    fn breaks_snapshots(&self, payload: &[u8]) -> bool {
        let _ = payload;
        false
    }

    /// The memory that this replica's node lacks. It is reported to the leader.
    fn pressure(&self) -> MemoryPressure {
        MemoryPressure::default()
    }

    /// Returns true while this replica's node frees memory for which a snapshot should wait.
    fn is_making_room(&self) -> bool {
        false
    }

    /// Size of the state. The log kept for lagging followers grows with it.
    fn bytes(&self) -> u64 {
        0
    }

    /// Size of the state without compression, for estimates of snapshots and files.
    fn expanded_bytes(&self) -> u64 {
        self.bytes()
    }
}

/// The data that a replica needs to catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingPart {
    /// The complete state: the log no longer has all entries that the replica lacks.
    State,
    /// Log entries only.
    Entries,
}

/// An incoming snapshot. If it is dropped before it is complete, the state machine remains usable: its log or
/// another snapshot can still update it.
pub trait SnapshotInstaller: Send + Sync {
    /// Installs the next piece, which has the state at `index` or later.
    ///
    /// # Errors
    /// The piece is invalid; the snapshot is aborted.
    fn install_piece(&mut self, index: u64, piece: &[u8]) -> Result<(), Corrupt>;

    /// Applies the next of the entries that were applied while the snapshot was sent.
    ///
    /// # Errors
    /// The entry is invalid; the snapshot is aborted.
    fn install_entry(&mut self, index: u64, payload: &[u8]) -> Result<(), Corrupt>;

    /// Installs the parts that were only accepted so far, because one takes long. `None` if there are none.
    fn backlog(&self) -> Option<BoxFuture<'static, Result<(), Corrupt>>> {
        None
    }

    /// The snapshot is complete up to `index`.
    fn finish(self: Box<Self>, index: u64);
}

/// Invalid bytes where a valid encoding was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("corrupt {0}")]
pub struct Corrupt(pub &'static str);

/// A snapshot as openraft passes it on: a local one to send, or a received one to install.
pub(crate) enum SnapshotHandle {
    /// The live state of this replica. Its pieces are read while the snapshot is sent.
    Live(Applier),
    /// A completely received snapshot.
    Received(Box<dyn SnapshotInstaller>),
}

/// openraft's state machine: the log position, the membership and the actual state machine.
#[derive(Clone)]
pub(crate) struct Applier {
    group: GroupIncarnation,
    replica: ReplicaId,
    state_machine: Arc<dyn StateMachine>,
    state: Arc<Mutex<AppliedState>>,
    turns: ApplyTurns,
}

#[derive(Clone, Default)]
struct AppliedState {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Option<SnapshotMeta>,
}

impl Applier {
    pub(crate) fn new(
        group: GroupIncarnation,
        replica: ReplicaId,
        state_machine: Arc<dyn StateMachine>,
        initial: Option<SnapshotMeta>,
    ) -> Self {
        let state = initial.map_or_else(AppliedState::default, |meta| AppliedState {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            snapshot: Some(meta),
        });
        let state = Arc::new(Mutex::new(state));
        Self { group, replica, state_machine, state, turns: ApplyTurns::default() }
    }

    pub(crate) fn state_machine(&self) -> &dyn StateMachine {
        &*self.state_machine
    }

    pub(crate) fn applied(&self) -> Option<LogId> {
        self.state.lock().applied
    }

    /// The last applied entry and the membership at that index. The state machine may be one entry ahead.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        let state = self.state.lock();
        SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() }
    }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.state.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> Result<(), io::Error>
    where
        Entries: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            if failpoints::fails_apply(self.group.group) {
                return Err(io::Error::other(Corrupt("injected failure")));
            }
            let mut result = ApplyResult::NONE;
            if let EntryPayload::Normal(payload) = &entry.payload {
                let entry = (entry.log_id.index, &payload.0);
                let applied = self.turns.apply(&*self.state_machine, entry, responder.is_some());
                result = applied.await.map_err(io::Error::other)?;
            }
            failpoints::emit(|| TraceEvent::Applied {
                group: self.group,
                replica: self.replica,
                entry: trace_entry(entry.log_id),
                payload: trace_payload(&entry.payload),
            });
            {
                // Update both under one lock: otherwise a snapshot could combine the new membership with an
                // older index.
                let mut state = self.state.lock();
                assert!(state.applied < Some(entry.log_id), "entries are applied in order, once");
                state.applied = Some(entry.log_id);
                if let EntryPayload::Membership(changed) = entry.payload {
                    state.membership = StoredMembership::new(Some(entry.log_id), changed);
                }
            }
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> Result<(), io::Error> {
        let SnapshotHandle::Received(install) = snapshot else {
            return Err(io::Error::other("a replica cannot install its own live snapshot"));
        };
        if let Some(last) = meta.last_log_id {
            install.finish(last.index);
            let entry = trace_entry(last);
            failpoints::emit(|| TraceEvent::Installed {
                group: self.group,
                replica: self.replica,
                entry,
            });
        }
        let mut state = self.state.lock();
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        state.snapshot = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let meta = self.state.lock().snapshot.clone();
        Ok(meta.map(|meta| Snapshot { meta, snapshot: SnapshotHandle::Live(self.clone()) }))
    }
}

fn trace_entry(at: LogId) -> failpoints::Entry {
    failpoints::Entry { term: at.leader_id.term, leader: at.leader_id.node_id, index: at.index }
}

fn trace_payload(payload: &EntryPayload<Payload, Membership>) -> failpoints::Payload<'_> {
    match payload {
        EntryPayload::Blank => failpoints::Payload::Blank,
        EntryPayload::Normal(payload) => failpoints::Payload::Normal(&payload.0),
        EntryPayload::Membership(membership) => failpoints::Payload::Membership {
            voters: membership.voter_ids().collect(),
            halves: Vec::from_iter(
                membership.get_joint_config().iter().map(|it| it.iter().copied().collect()),
            ),
            learners: membership.non_write_voter_ids().collect(),
        },
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    type SnapshotData = SnapshotHandle;

    /// Takes no time: a snapshot is only a mark in the log. Its pieces are read from the live state when it
    /// is sent. Each piece records the entries that it includes, so the entries after the mark can be applied
    /// on top.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let meta = self.meta();
        self.state.lock().snapshot = Some(meta.clone());
        Ok(Snapshot { meta, snapshot: SnapshotHandle::Live(self.clone()) })
    }
}
