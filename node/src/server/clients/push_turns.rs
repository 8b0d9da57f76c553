//! Limits the sessions that send pushes, or close their connections, in one turn of the event loop.
//!
//! One message wakes all its subscribers. If thousands of them were in the run queue, each task that a heartbeat passes
//! would wait for all their writes, and partitions would lose their leaders. The same holds when thousands of
//! clients disconnect at once.

use tokio::sync::Semaphore;

/// Number of sessions in a turn. Each writes at most 64 KiB, so together they take about a millisecond.
const SESSIONS_COUNT_MAX: usize = 16;

/// The queue of the sessions that have pushes to send, in the order of their arrival.
pub(crate) struct PushTurns(Semaphore);

impl Default for PushTurns {
    fn default() -> Self {
        Self(Semaphore::new(SESSIONS_COUNT_MAX))
    }
}

impl PushTurns {
    /// Waits until a session may send one slice. Sockets and timers are polled meanwhile. The slice itself needs no
    /// permit, so a client that does not read delays no other.
    pub(crate) async fn wait(&self) {
        let _permit = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn another_task_runs_between_small_groups_of_sessions() {
        let (turns, sent) = (Arc::new(PushTurns::default()), Arc::new(AtomicUsize::new(0)));
        for _ in 0..2000 {
            let (turns, sent) = (Arc::clone(&turns), Arc::clone(&sent));
            tokio::spawn(async move {
                for _ in 0..3 {
                    turns.wait().await;
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let heartbeats = tokio::spawn(async move {
            let (mut seen, mut longest_wait) = (0, 0);
            while seen < 6000 {
                tokio::task::yield_now().await;
                let now = sent.load(Ordering::Relaxed);
                (seen, longest_wait) = (now, longest_wait.max(now - seen));
            }
            longest_wait
        });
        assert!(heartbeats.await.unwrap() <= 2 * SESSIONS_COUNT_MAX);
    }
}
