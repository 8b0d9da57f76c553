//! Active defragmentation: while the allocator wastes memory, moves the data of all local replicas, in slices.
//!
//! The program chooses the allocator, and passes an [`Allocator`] to the node. Without one, this task does not run.
//! Without fragmentation, it only reads the statistics of the allocator. Moves are not logged, since no step can observe
//! them (`node/store/src/reclaim/defrag.rs`).

mod decision;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_store::{Allocation, DefragCounts, DefragCursor, Store};
use tokio::time::{Instant, sleep};

use self::decision::{Backoff, Thresholds};
use crate::partition::context::PartitionContext;

/// Allocations that are examined while a store is locked: about half a millisecond.
const SLICE_BUDGET: usize = 2048;

/// Interval of the measurements, while the size of the data changes and otherwise. It limits the waste that fast writes
/// cause before a pass starts.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The global allocator of the program, as defragmentation needs it.
pub trait Allocator: Send + Sync {
    /// Measures the memory of the process. `None`: it is unknown.
    fn usage(&self) -> Option<AllocatorUsage>;

    /// Returns true if less memory would be wasted after this allocation was replaced by a new one.
    fn should_move(&self, allocation: Allocation<'_>) -> bool;

    /// Calls `work` once. It moves allocations, so it should not get the memory that it has just freed.
    fn while_moving(&self, work: &mut dyn FnMut());
}

/// The memory of the process, as its allocator counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllocatorUsage {
    /// All allocations.
    pub allocated_bytes: u64,
    /// The pages that contain them.
    pub active_bytes: u64,
    /// These pages, the allocator's own data, and free pages that the system has not got back yet.
    pub resident_bytes: u64,
    /// Free memory in active pages that moves could release.
    pub wasted_bytes: u64,
}

impl AllocatorUsage {
    /// Ratio of the allocated and the wasted memory to the allocated memory.
    pub(crate) fn fragmentation(self) -> f64 {
        1.0 + self.wasted_bytes as f64 / self.allocated_bytes.max(1) as f64
    }
}

/// State of defragmentation, for `INFO` and the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DefragStatus {
    /// The last measurement.
    pub(crate) usage: Option<AllocatorUsage>,
    /// Share of a core that the current pass may use; 0 without a pass.
    pub(crate) cpu_percent: u32,
    pub(crate) counts: DefragCounts,
    pass_started: Option<Instant>,
    ended_passes_time: Duration,
}

impl DefragStatus {
    /// For `CONFIG RESETSTAT`.
    pub(crate) fn reset_counts(&mut self) {
        (self.counts, self.ended_passes_time) = Default::default();
    }

    /// Duration of the current pass, with its pauses.
    pub(crate) fn current_time(&self) -> Duration {
        self.pass_started.map_or(Duration::ZERO, |started| started.elapsed())
    }

    /// Duration of all passes.
    pub(crate) fn total_time(&self) -> Duration {
        self.ended_passes_time + self.current_time()
    }
}

/// Defragments until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>, allocator: Arc<dyn Allocator>) {
    let defragmenter = Defragmenter { core: &core, allocator: &*allocator };
    tokio::select! {
        biased;
        () = core.shared.shutdown.cancelled() => {}
        () = defragmenter.run() => {}
    }
}

struct Defragmenter<'a> {
    core: &'a PartitionContext,
    allocator: &'a dyn Allocator,
}

impl Defragmenter<'_> {
    async fn run(&self) {
        let (mut backoff, mut used_bytes) = (None::<Backoff>, 0);
        loop {
            let (usage, cpu_percent) = self.measure();
            if cpu_percent == 0 {
                backoff = None;
            } else if !backoff.is_some_and(|it| it.delays(usage.wasted_bytes, Instant::now())) {
                let counts = self.pass(cpu_percent).await;
                let remaining_bytes = usage.wasted_bytes.min(self.measure().0.wasted_bytes);
                backoff = Backoff::after(counts, remaining_bytes, Instant::now());
            }
            let used_before = std::mem::replace(&mut used_bytes, self.core.memory.used_bytes());
            sleep(if used_bytes == used_before { IDLE_INTERVAL } else { BUSY_INTERVAL }).await;
        }
    }

    /// Returns the usage, and the share of a core that it justifies.
    fn measure(&self) -> (AllocatorUsage, u32) {
        let usage = self.allocator.usage();
        self.core.defrag.lock().usage = usage;
        let (usage, settings) = (usage.unwrap_or_default(), &self.core.shared.settings);
        let thresholds = Thresholds {
            ignored_bytes: settings.defrag_ignored_bytes(),
            waste_percent_min: settings.defrag_waste_percent_min(),
            waste_percent_max: settings.defrag_waste_percent_max(),
            cpu_percent_min: settings.defrag_cpu_percent_min(),
            cpu_percent_max: settings.defrag_cpu_percent_max(),
        };
        (usage, if settings.active_defrag() { thresholds.cpu_percent(usage) } else { 0 })
    }

    /// Examines all stores once. It does not end below the thresholds: most pages become free only near its end.
    async fn pass(&self, mut cpu_percent: u32) -> DefragCounts {
        let settings = &self.core.shared.settings;
        let partitions = self.core.replicas.all().into_iter().filter_map(|local| local.partition);
        let stores: Vec<_> = partitions.map(|it| Arc::downgrade(&it.store)).collect();
        let mut counts = DefragCounts::default();
        let mut measured_at = Instant::now();
        self.core.defrag.lock().pass_started = Some(measured_at);
        for store in stores {
            let mut next = Some(DefragCursor::default());
            while let Some(cursor) = next.filter(|_| settings.active_defrag()) {
                let started = Instant::now();
                if started - measured_at >= BUSY_INTERVAL {
                    (cpu_percent, measured_at) = (cpu_percent.max(self.measure().1), started);
                }
                cpu_percent = cpu_percent.min(settings.defrag_cpu_percent_max());
                self.core.defrag.lock().cpu_percent = cpu_percent;
                next = self.slice(&store, cursor, &mut counts);
                sleep(decision::pause(started.elapsed(), cpu_percent)).await;
            }
        }
        let mut status = self.core.defrag.lock();
        status.ended_passes_time = status.total_time();
        (status.pass_started, status.cpu_percent) = (None, 0);
        counts
    }

    /// Returns `None` at the end of the store, or if its replica is closed.
    fn slice(
        &self,
        store: &Weak<Mutex<Store>>,
        cursor: DefragCursor,
        pass_counts: &mut DefragCounts,
    ) -> Option<DefragCursor> {
        let (store, mut counts, mut next) = (store.upgrade()?, DefragCounts::default(), None);
        self.allocator.while_moving(&mut || {
            next = store.lock().defragment(cursor, SLICE_BUDGET, &mut counts, &mut |allocation| {
                self.allocator.should_move(allocation)
            });
        });
        *pass_counts += counts;
        self.core.defrag.lock().counts += counts;
        next
    }
}
