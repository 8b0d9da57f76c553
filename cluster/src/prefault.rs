//! Prepares memory for the copy of a large value, without blocking the event loop.
//!
//! A copy of 50 MB takes 8 ms, but 40 ms if its target is new: the system provides each page at its first use.

use std::hint::black_box;

/// Smaller copies take at most a few milliseconds, even to new memory.
pub const PREFAULT_BYTES_MIN: usize = 4 << 20;

/// Memory that is touched in one turn of the event loop: about a millisecond.
const SLICE_BYTES: usize = 1 << 20;

/// The smallest page size of all systems.
const PAGE_BYTES: usize = 4096;

/// Allocates this much memory, touches it in slices, and frees it. jemalloc uses the same pages for the next
/// allocation of this size, so that should follow at once. It only affects latency.
#[inline]
pub async fn prefault(bytes: usize) {
    let mut memory = Vec::<u8>::new();
    if bytes < PREFAULT_BYTES_MIN || memory.try_reserve_exact(bytes).is_err() {
        return;
    }
    for slice in memory.spare_capacity_mut().chunks_mut(SLICE_BYTES) {
        tokio::task::yield_now().await;
        for byte in slice.iter_mut().step_by(PAGE_BYTES) {
            black_box(byte.write(0));
        }
    }
}
