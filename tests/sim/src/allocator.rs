//! An allocator for simulated nodes that reports waste at random, and has a random half of all allocations moved.

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_node::{Allocator, AllocatorUsage};
use scatterhoard_store::Allocation;

/// It ignores addresses, which differ between runs of one seed.
pub(super) struct RandomAllocator(Mutex<StdRng>);

impl RandomAllocator {
    pub(super) fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(!seed)))
    }
}

impl Allocator for RandomAllocator {
    fn usage(&self) -> Option<AllocatorUsage> {
        let mut rng = self.0.lock();
        // The waste varies so much that a pass over empty stores hardly delays the next one.
        let wasted_bytes = if rng.random_ratio(1, 3) { 1 << rng.random_range(27..50) } else { 0 };
        Some(AllocatorUsage { wasted_bytes, ..AllocatorUsage::default() })
    }

    fn should_move(&self, _: Allocation<'_>) -> bool {
        self.0.lock().random()
    }

    fn while_moving(&self, work: &mut dyn FnMut()) {
        work();
    }
}
