//! The queued writes of a run that may be slow. They share the time of their entry by their estimated work.

use scatterhoard_store::Write;

use crate::partition::work_timer::WorkTimer;
use crate::partition::{Partition, WORK_PER_BYTE};
use crate::peer::forward::CommandTime;

/// Lighter writes are not timed. The unit is that of [`crate::partition::weight`].
pub(super) const HEAVY_WEIGHT_MIN: usize = 2048;

#[derive(Default)]
pub(super) struct HeavySteps {
    /// The position of each in its run, and its weight.
    steps: Vec<(usize, usize)>,
    timer: Option<WorkTimer>,
}

impl HeavySteps {
    /// Adds a write, if it is heavy. `weight` does not include its own `bytes`.
    #[cold]
    pub(super) fn add(
        &mut self,
        partition: &Partition,
        position: usize,
        write: &Write<'_>,
        weight: usize,
        bytes: usize,
    ) {
        // One long value is only copied.
        let weight =
            weight + if write.arguments_count() > 1 { bytes } else { bytes / WORK_PER_BYTE };
        if weight >= HEAVY_WEIGHT_MIN {
            self.steps.push((position, weight));
            self.timer.get_or_insert_with(|| partition.start_work_timer());
        }
    }

    /// Their times, after their entry was applied.
    #[inline]
    pub(super) fn take_times(&mut self) -> Vec<CommandTime> {
        let Some(time) = self.timer.take().map(WorkTimer::take) else { return Vec::new() };
        let total: usize = self.steps.iter().map(|&(_, weight)| weight).sum();
        let own = |(position, weight)| {
            CommandTime::new(position, None, time.mul_f64(weight as f64 / total as f64))
        };
        self.steps.drain(..).filter_map(own).collect()
    }
}
