//! Active expiry: frees expired and invalidated keys, and the memory of flushes, snapshots and closed
//! replicas, in slices.
//!
//! There is one task for all replicas of a node, because they share its thread with heartbeats. It sleeps
//! until an applied entry leaves something to free; while nothing expires, it never wakes. Its pauses depend
//! on the share of expired keys, not on measured time, so that simulations are repeatable. It uses about 5 %
//! of a core while few keys expire, and all remaining time while many do.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_store::{ExpireStats, Store};
use tokio::sync::Notify;

use crate::partition::Partition;
use crate::partition::context::PartitionContext;

/// Maximum number of entries examined while a store is locked: 100 to 400 µs.
const SLICE_ENTRIES_MAX: usize = 2048;

/// Estimated time for one entry. Most of it is memory latency.
const ENTRY_NANOS: u64 = 100;

/// Pause while no expired keys are found, as a multiple of the time spent.
const PAUSE_FACTOR_MAX: u64 = 20;

/// Share of expired keys among the examined ones above which there is no pause. At a constant expiry rate,
/// the expired keys are at most half of this share of all keys: they are spread evenly between those that a
/// slice has just passed and those that it examines next. A smaller share costs more: at 5 %, 20 keys are
/// examined for each freed one.
const EXPIRED_PERMILLE_MAX: u64 = 150;

/// Minimum pause after all expired keys are freed: normally, and if they were large.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_BUSY_MIN: Duration = Duration::from_millis(10);

/// Bytes that may expire within [`PAUSE_MIN`]: a tenth of the memory that expired keys may use on a small
/// node.
const FREED_BYTES_MAX: usize = 1 << 20;

/// Wakes the expiry task, and passes stores to it.
#[derive(Default)]
pub(crate) struct Sweeper {
    /// Cleared stores whose memory is not yet freed.
    dropped: Mutex<Vec<Arc<Mutex<Store>>>>,
    woken: Notify,
    urgent: Notify,
}

impl Sweeper {
    /// Wakes the task, because a store has something to free.
    pub(crate) fn wake(&self) {
        self.woken.notify_one();
    }

    /// Wakes the task for a caller that waits for memory: ends the current pause, or skips the next one.
    pub(crate) fn wake_urgently(&self) {
        self.wake();
        self.urgent.notify_one();
    }

    /// Clears a store that is no longer needed, and frees its memory in slices.
    pub(crate) fn free(&self, store: Arc<Mutex<Store>>) {
        store.lock().clear();
        self.dropped.lock().push(store);
        self.wake_urgently();
    }

    /// Memory of cleared stores that is not yet freed.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.dropped.lock().iter().map(|store| store.lock().garbage_bytes()).sum()
    }

    async fn pause(&self, pause: Duration) {
        tokio::select! {
            biased;
            () = self.urgent.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Runs active expiry until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    let sweep = async {
        loop {
            core.sweeper.woken.notified().await;
            sweep_all(&core).await;
        }
    };
    tokio::select! {
        biased;
        () = core.shared.shutdown.cancelled() => {}
        () = sweep => {}
    }
}

/// Frees everything that can be freed now, and pauses.
async fn sweep_all(core: &PartitionContext) {
    let mut freed_bytes = 0;
    loop {
        let round = sweep_each(core).await;
        freed_bytes += round.bytes;
        if round.is_done {
            let pause_min = if freed_bytes > FREED_BYTES_MAX { PAUSE_BUSY_MIN } else { PAUSE_MIN };
            return core.sweeper.pause(round.pause().max(pause_min)).await;
        }
        // Timers have a resolution of one millisecond.
        if round.pause() >= Duration::from_millis(1) {
            core.sweeper.pause(round.pause()).await;
        }
    }
}

/// Processes one slice of each store.
async fn sweep_each(core: &PartitionContext) -> Round {
    let partitions = core.replicas.all().into_iter().filter_map(|local| local.partition);
    let with_store = |it: Arc<Partition>| (Arc::clone(&it.store), Some(it));
    let mut stores: Vec<_> = partitions.map(with_store).collect();
    stores.extend(core.sweeper.dropped.lock().iter().map(|store| (Arc::clone(store), None)));
    let mut round = Round { is_done: true, ..Round::default() };
    for (store, partition) in stores {
        let led = partition.as_ref().filter(|it| it.leads());
        let listener = led.map(|it| &it.listener).filter(|it| it.needs_expired_keys());
        let (stats, has_garbage, expired_keys) = {
            let mut store = store.lock();
            if led.is_some() {
                store.record_events(core.pubsub.event_filter());
            }
            if listener.is_some() {
                store.record_expired_keys();
            }
            let stats = store.run_active_expiry(SLICE_ENTRIES_MAX);
            let expired_keys = store.take_expired_keys();
            if let Some(partition) = &partition {
                partition.memory.update(&store);
                core.pubsub.notify(partition.id, &store.take_events());
            }
            (stats, store.garbage_bytes() > 0, expired_keys)
        };
        if let Some(listener) = listener {
            listener.keys_expired(&expired_keys);
        }
        core.shared.stats.expired(stats.keys_count as u64);
        round.add(&stats, has_garbage);
        if stats.examined_count > 0 {
            tokio::task::yield_now().await;
        }
    }
    core.sweeper.dropped.lock().retain(|store| store.lock().may_reclaim());
    round
}

/// Result of one slice of each store.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    examined_count: u64,
    expired_count: u64,
    bytes: usize,
    has_garbage: bool,
    is_done: bool,
}

impl Round {
    fn add(&mut self, stats: &ExpireStats, has_garbage: bool) {
        self.examined_count += stats.examined_count as u64;
        self.expired_count += stats.removed_count as u64;
        self.bytes += stats.bytes;
        self.has_garbage |= has_garbage;
        self.is_done &= stats.is_done;
    }

    /// Pause after this round: the fewer expired keys were found, the longer it is.
    fn pause(&self) -> Duration {
        if self.has_garbage || self.examined_count == 0 {
            return Duration::ZERO;
        }
        let found_permille = self.expired_count * 1000 / self.examined_count;
        let missing_permille = EXPIRED_PERMILLE_MAX.saturating_sub(found_permille);
        let work_time = Duration::from_nanos(self.examined_count * ENTRY_NANOS);
        work_time * (PAUSE_FACTOR_MAX * missing_permille / EXPIRED_PERMILLE_MAX) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(examined_count: u64, expired_count: u64) -> Round {
        Round { examined_count, expired_count, ..Round::default() }
    }

    #[test]
    fn pauses_shrink_as_more_keys_expire() {
        let pauses = [0, 100, 700, 1500, 9000].map(|expired| round(10_000, expired).pause());
        assert_eq!(pauses[0], 20 * Duration::from_nanos(10_000 * ENTRY_NANOS));
        assert!(pauses.is_sorted_by(|one, next| one >= next), "{pauses:?}");
        assert_eq!(pauses[3..], [Duration::ZERO; 2]);
        assert_eq!(Round { has_garbage: true, ..round(10_000, 0) }.pause(), Duration::ZERO);
    }
}
