//! Growth of values by the queued steps of a run. The store does not show it yet, but the replies of later steps have it.
//!
//! The steps of other runs are not included.

use scatterhoard_ring::Slot;

/// Slots share these counters. So a step needs no allocation, and other keys rarely raise an estimate.
const COUNTERS_COUNT: usize = 32;

/// Only this part of the growth counts, because most steps replace a value. So a round has room for hundreds of short writes
/// to one key, and the growth exceeds its estimate at most by this factor.
const COUNTED_PARTS: usize = 8;

#[derive(Default)]
pub(super) struct Growth([usize; COUNTERS_COUNT]);

impl Growth {
    /// Records a step that adds at most these bytes to a string or a bucket.
    #[inline]
    pub(super) fn add(&mut self, slot: Slot, bytes: usize) {
        self.0[index_of(slot)] += bytes;
    }

    /// Estimated bytes by which a string or a bucket of this slot will grow.
    pub(super) fn estimate(&self, slot: Slot) -> usize {
        self.0[index_of(slot)] / COUNTED_PARTS
    }
}

fn index_of(slot: Slot) -> usize {
    usize::from(slot.number()) % COUNTERS_COUNT
}
