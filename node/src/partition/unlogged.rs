//! Writes of a sole replica: it is its own majority, so they need no log entry and no Raft round.
//!
//! The mode is checked while the store is locked, and ends before another replica is added. That replica starts from
//! a snapshot, which needs the same lock, so it gets all these writes. The log is still used while a tracking client
//! or a near cache listens, and to invalidate tags: they depend on log indexes. Files and backups need it, too.

use std::ops::Range;
use std::sync::atomic::Ordering;

use scatterhoard_replication::failpoints::{self, TraceEvent};
use scatterhoard_ring::Slot;
use scatterhoard_store::{LogEntry, OpError, Reply, Store, Victim, Write};
use tokio::time::Instant;

use super::admission::Admitted;
use super::context::PartitionContext;
use super::eviction::{self, decision::Writes};
use super::{Partition, WORK_PER_BYTE, WriteError, weight};
use crate::peer::forward::Fence;

/// Maximum estimated cost of a write that is executed at once.
const WORK_BYTES_MAX: usize = 64 << 10;

/// The excess at which a writer evicts in other partitions. Its own comes first, and a large excess is left to the proposers.
const FOREIGN_EXCESS_BYTES: Range<u64> = 32 << 10..1 << 20;

/// Upper bound of the cost of a write to strings that was executed at once.
#[inline]
pub(crate) fn unlogged_work_bytes(write: &Write<'_>) -> usize {
    (weight(write) * WORK_PER_BYTE).min(WORK_BYTES_MAX)
}

impl Partition {
    /// Returns true if no other replica can get the state of this locked store, or lead.
    pub(crate) fn is_sole_replica(&self, store: &Store) -> bool {
        self.group.sole_after().is_some_and(|index| store.applied_index() > index)
    }

    /// Executes a write of about this size at once. It has one slot, or one for each key.
    /// `None`: it was not executed, and must be queued.
    pub(crate) fn write_unlogged(
        &self,
        core: &PartitionContext,
        (slots, admitted): (&[Slot], &Admitted<'_, '_>),
        (fence, now): (Option<&Fence>, Instant),
        bytes: usize,
    ) -> Option<Reply<'static>> {
        self.group.sole_after().filter(|_| !self.group.needs_log())?;
        // Before the store is locked: a change of the leadership takes these locks in this order.
        let is_expected =
            |it| self.forwarded_writes(it, Vec::new()).expects(self.group.leader_term());
        if !fence.is_none_or(is_expected) {
            return None;
        }
        let lacks_memory = core.memory.excess_bytes() > 0;
        if lacks_memory {
            eviction::run_due_round(core);
            self.make_room_elsewhere(core, now, bytes as u64);
            if self.demands.must_wait(&self.memory) {
                return None;
            }
        }
        let write = admitted.write();
        let mut store = self.store.lock();
        // The proposer limits the work between two turns of the event loop.
        let is_long = write.has_many_arguments()
            || write.work_bytes() > 0
                && store.string_work_bytes(write, self.time(now)) > WORK_BYTES_MAX
            || write.needs_estimate() && store.immediate_work_bytes(write) > WORK_BYTES_MAX;
        // The proposer holds the clock while it depends on the state.
        if self.clock.is_held() || is_long || !self.may_skip_log(&store) {
            return None;
        }
        if lacks_memory {
            self.make_room(core, &mut store, bytes as u64);
        }
        if let Some(fence) = fence {
            store.skip_receipts(fence.request.time);
        }
        let time = self.time(now);
        let reply = self.change(&mut store, |store| match *slots {
            [slot] => store.write_unlogged(slot, write, time),
            _ => store.write_unlogged_across_slots(slots, write, time),
        });
        Some(reply.unwrap_or(Reply::Error(OpError::InDoubt)))
    }

    /// Evicts in the other sole replicas, which may have all cold keys. Their proposers run only after a burst of writes.
    #[cold]
    fn make_room_elsewhere(&self, core: &PartitionContext, now: Instant, bytes: u64) {
        let routes = core.routing.load();
        let others = routes
            .all_local()
            .take_while(|_| FOREIGN_EXCESS_BYTES.contains(&core.memory.excess_bytes()));
        for other in others.filter(|it| it.id != self.id && it.term(now).is_some()) {
            let mut store = other.store.lock();
            if !other.clock.is_held()
                && other.may_skip_log(&store)
                && !other.state_machine.is_sealed(&store)
            {
                other.make_room(core, &mut store, bytes);
            }
        }
    }

    /// Evicts before a write. Otherwise the writes of a full node would all be queued, and their values copied twice more.
    #[cold]
    fn make_room(&self, core: &PartitionContext, store: &mut Store, bytes: u64) {
        let bytes = self.demands.unlogged_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        // No use of a key may be later than this time.
        let time = self.time(Instant::now()).max(store.stamp());
        let victims = self.select_victims(core, store, Writes::Unlogged { bytes }, time);
        if victims.is_empty() {
            return;
        }
        self.demands.unlogged_bytes.store(0, Ordering::Relaxed);
        self.change(store, |store| {
            for Victim { slot, key } in &victims {
                let reply = store.write_unlogged(*slot, &Write::Evict { keys: vec![key] }, time);
                reply.expect("a victim is in a slot of its store");
            }
        });
    }

    /// Applies an entry at once, while no other one is in progress. `None`: it must be proposed.
    pub(super) fn apply_unlogged(
        &self,
        entry: &[u8],
    ) -> Option<Result<Vec<Reply<'static>>, WriteError>> {
        self.group.sole_after()?;
        let entry = LogEntry::parse(entry).ok().filter(|entry| !entry.needs_index())?;
        let mut store = self.store.lock();
        (self.may_skip_log(&store) && !store.is_long_entry(&entry)).then(|| {
            let timer = &self.state_machine.work_timer;
            let replies =
                self.change(&mut store, |store| timer.time(|| store.apply_unlogged(&entry)));
            replies.map_err(|_| WriteError::InDoubt)
        })
    }

    fn may_skip_log(&self, store: &Store) -> bool {
        self.is_sole_replica(store)
            && !self.listener.is_active()
            && !store.is_between_slices()
            && !store.is_compression_behind()
            && !store.has_move_locks()
            && !store.has_undecided()
            && !self.group.needs_log()
    }

    fn change<T>(&self, store: &mut Store, change: impl FnOnce(&mut Store) -> T) -> T {
        store.record_events(self.state_machine.pubsub.event_filter());
        let result = change(store);
        self.group.record_unlogged_write();
        self.state_machine.finish_change(store);
        failpoints::emit(|| TraceEvent::Acknowledged { group: self.group.spec().incarnation() });
        result
    }
}
