//! Waiters for a load by another client.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::Error;

/// Initial interval between lookups by a waiter; doubled each time. Usually a notification arrives earlier.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Maximum wait: no load lease lasts as long.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// Number of notifiers. Keys that share one are woken together.
const NOTIFIERS_COUNT: usize = 256;

/// Callers that wait until a key is no longer loaded by another client. For implementations of
/// [`ClusterLevel::wait`](super::ClusterLevel::wait).
#[derive(Debug)]
pub struct LoadWaiters(Box<[Notify]>);

impl Default for LoadWaiters {
    fn default() -> Self {
        Self::new()
    }
}

impl LoadWaiters {
    /// Creates a set without waiters.
    #[must_use]
    pub fn new() -> Self {
        Self((0..NOTIFIERS_COUNT).map(|_| Notify::new()).collect())
    }

    /// Wakes the waiters of this key, and possibly others.
    pub fn wake(&self, key: &[u8]) {
        self.notifier(key).notify_waiters();
    }

    /// Wakes all waiters, because notifications may have been lost.
    pub fn wake_all(&self) {
        self.0.iter().for_each(Notify::notify_waiters);
    }

    /// Waits until `remaining_load_time` reports that the key is not being loaded, at most for `at_most`.
    /// `remaining_load_time` receives its deadline, and returns the remaining time of the load, or `None` if
    /// there is none. It is called again when the key is woken, and with increasing pauses, because
    /// notifications may be lost. The wait also ends if the remaining time grows: the next load has begun.
    ///
    /// # Errors
    /// Those of `remaining_load_time`.
    pub async fn wait<L>(
        &self,
        key: &[u8],
        at_most: Duration,
        remaining_load_time: impl Fn(Instant) -> L,
    ) -> Result<(), Error>
    where
        L: Future<Output = Result<Option<Duration>, Error>>,
    {
        let deadline = Instant::now() + at_most.min(WAIT_MAX);
        let mut pause = POLL_INTERVAL_MIN;
        let mut remaining = Duration::MAX;
        loop {
            let notified = self.notifier(key).notified();
            tokio::pin!(notified);
            // Must precede the lookup, which makes the server send the notification.
            notified.as_mut().enable();
            remaining = match remaining_load_time(deadline).await {
                Ok(Some(time)) if time <= remaining => time,
                Ok(_) => return Ok(()),
                Err(_) if Instant::now() >= deadline => return Ok(()),
                Err(error) => return Err(error),
            };
            let now = Instant::now();
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return Ok(()),
                () = notified => {}
                () = sleep_until(now + pause.min(remaining)) => pause = (pause * 2).min(POLL_INTERVAL_MAX),
            }
        }
    }

    fn notifier(&self, key: &[u8]) -> &Notify {
        let bits = scatterhoard_near::KeyHash::from_key(key, 0).bits();
        let index =
            usize::try_from(bits % NOTIFIERS_COUNT as u64).expect("the remainder is a valid index");
        &self.0[index]
    }
}
