//! Counts the work on keys and trees in debug builds, so that simulations can limit it without measuring time.

use std::cell::Cell;

thread_local! {
    static VISITS_COUNT: Cell<usize> = const { Cell::new(0) };
}

#[inline]
pub(crate) fn add(count: usize) {
    if cfg!(debug_assertions) {
        VISITS_COUNT.set(VISITS_COUNT.get() + count);
    }
}

/// Number of keys and elements of large collections that this thread has looked up, read or written. Always 0 in release builds.
#[must_use]
pub fn visits_count() -> usize {
    VISITS_COUNT.get()
}
