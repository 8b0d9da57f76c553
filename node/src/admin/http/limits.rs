//! The limits of one HTTP connection that a response may change: its duration.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Maximum duration of a connection that reads no backup.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub(super) struct Limits {
    deadline: watch::Sender<Instant>,
}

impl Limits {
    pub(super) fn new() -> Self {
        Self { deadline: watch::Sender::new(Instant::now() + CONNECTION_TIMEOUT) }
    }

    /// Replaces the deadline of the connection.
    pub(super) fn close_after(&self, time: Duration) {
        self.deadline.send_replace(Instant::now() + time);
    }

    /// Waits until the connection must close.
    pub(super) async fn expired(&self) {
        let mut deadlines = self.deadline.subscribe();
        loop {
            let deadline = *deadlines.borrow_and_update();
            if timeout_at(deadline, deadlines.changed()).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_lasts_while_its_deadline_is_renewed() {
        let (limits, start) = (Limits::new(), Instant::now());
        let renew = async {
            for _ in 0..3 {
                limits.close_after(2 * CONNECTION_TIMEOUT);
                tokio::time::sleep(CONNECTION_TIMEOUT).await;
            }
            limits.close_after(Duration::ZERO);
            std::future::pending().await
        };
        tokio::select! {
            () = limits.expired() => {}
            () = renew => {}
        }
        assert_eq!(start.elapsed(), 3 * CONNECTION_TIMEOUT);
    }
}
