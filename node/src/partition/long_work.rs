//! Commands that take long: they run on other threads or in slices, so that the event loop serves heartbeats and other partitions.
//!
//! The timeouts of writes to the partition are suspended during a long write.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::failpoints::{self, Failpoint};
use tokio::time::Instant;

/// Time after a long command in which the writes that have waited for it are still expected to complete.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// Until the next tick of the timers.
const SLICE_PAUSE: Duration = Duration::from_micros(1);

/// Runs a computation on another thread. It continues if the future is dropped.
pub(crate) async fn off_loop<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    failpoints::failpoint(Failpoint::DuringLongWork).await;
    if failpoints::is_simulated() {
        tokio::task::yield_now().await;
        #[expect(clippy::disallowed_methods, reason = "nothing runs meanwhile")]
        let result = std::thread::spawn(work).join();
        return result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    on_other_thread(work).await
}

/// As [`off_loop`], for work that waits for the event loop. It makes a simulation unrepeatable.
pub(crate) async fn on_other_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    #[expect(clippy::disallowed_methods, reason = "a long command would block heartbeats")]
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime stops.
        Err(_) => std::future::pending().await,
    }
}

/// Pauses long work on the event loop. A yield would give each other task only one poll, and a write needs many.
pub(crate) async fn pause_between_slices() {
    failpoints::failpoint(Failpoint::BetweenSlices).await;
    tokio::time::sleep(SLICE_PAUSE).await;
}

/// The long commands that delay the writes to one partition. The timeout of a write does not end while it waits for them.
#[derive(Default)]
pub(crate) struct LongWrites(Mutex<State>);

#[derive(Default)]
struct State {
    running_count: usize,
    ended_at: Option<Instant>,
}

/// Ends a long command when it is dropped.
pub(crate) struct LongWriteGuard(Arc<LongWrites>);

impl LongWrites {
    pub(crate) fn begin(self: &Arc<Self>) -> LongWriteGuard {
        self.0.lock().running_count += 1;
        LongWriteGuard(Arc::clone(self))
    }

    /// Returns true during a long command, and shortly after it.
    pub(crate) fn delay_others(&self) -> bool {
        let State { running_count, ended_at } = *self.0.lock();
        running_count > 0 || ended_at.is_some_and(|at| at.elapsed() < CATCH_UP_TIME)
    }
}

impl Drop for LongWriteGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        *state = State { running_count: state.running_count - 1, ended_at: Some(Instant::now()) };
    }
}
