//! Simulated time, and wall clocks that a test can set wrong.

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use scatterhoard_node::WallClock;
use scatterhoard_store::UnixMillis;

/// Start of every simulation in wall time: a day in 2026, in milliseconds since 1970.
const START_MS: u64 = 1_780_000_000_000;

thread_local! {
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Simulated time since the start, on this thread.
pub(super) fn elapsed() -> Duration {
    ELAPSED.get()
}

/// Sets the elapsed simulated time.
pub(super) fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// The wall clock of one simulated host. It outlives the host's processes.
#[derive(Debug, Default)]
pub struct SimClock {
    offset_ms: AtomicI64,
    /// Drift in parts per million; positive if the clock is fast.
    drift_ppm: AtomicI64,
}

impl SimClock {
    /// Sets the clock forward or back.
    pub fn jump(&self, by: Duration, back: bool) {
        let by = i64::try_from(by.as_millis()).unwrap_or(i64::MAX / 4);
        self.offset_ms.fetch_add(if back { -by } else { by }, Ordering::SeqCst);
    }

    pub(crate) fn has_jumped(&self) -> bool {
        self.offset_ms.load(Ordering::SeqCst) != 0
    }

    /// Sets the drift in parts per million, applied since the start of the simulation. Positive if the clock
    /// is fast.
    pub fn drift(&self, ppm: i32) {
        self.drift_ppm.store(ppm.into(), Ordering::SeqCst);
    }
}

impl WallClock for SimClock {
    fn now(&self) -> UnixMillis {
        let elapsed_ms = i64::try_from(elapsed().as_millis()).unwrap_or(i64::MAX / 4);
        let drift_ms = elapsed_ms * self.drift_ppm.load(Ordering::SeqCst) / 1_000_000;
        let shown = elapsed_ms + drift_ms + self.offset_ms.load(Ordering::SeqCst);
        UnixMillis::new(START_MS.saturating_add_signed(shown))
    }
}
