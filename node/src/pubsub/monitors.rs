//! Delivery of the lines of `MONITOR` to the clients of this node. They use the queues for published messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;

use super::subscriber::{Frame, Subscriber};
use crate::runtime_config::OutputLimit;

/// Maximum number of monitors. Each one adds work to every command, and has a queue.
const MONITORS_COUNT_MAX: usize = 16;

/// Limit for the unsent lines of a monitor. All monitors share the memory of a line.
const OUTPUT_LIMIT: OutputLimit =
    OutputLimit { hard_bytes: 32 << 20, soft_bytes: 0, soft_time: Duration::ZERO };

/// The maximum number of monitors is reached. The client was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at most {MONITORS_COUNT_MAX} clients of a node may use MONITOR")]
pub(crate) struct TooManyMonitors;

/// The clients that have sent `MONITOR`.
#[derive(Default)]
pub(crate) struct Monitors {
    subscribers: Mutex<Vec<Arc<Subscriber>>>,
    /// True if there are subscribers. It is read without the lock.
    is_active: AtomicBool,
    output_bytes: Arc<AtomicUsize>,
}

impl Monitors {
    /// Returns true if there is a monitor. Costs one atomic load.
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Adds a client that is not a monitor yet.
    pub(crate) fn add(&self, subscriber: &Arc<Subscriber>) -> Result<(), TooManyMonitors> {
        let mut subscribers = self.subscribers.lock();
        if subscribers.len() >= MONITORS_COUNT_MAX {
            return Err(TooManyMonitors);
        }
        subscribers.push(Arc::clone(subscriber));
        self.is_active.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Removes a monitor. No further line is queued for it.
    pub(crate) fn remove(&self, subscriber: &Subscriber) {
        let mut subscribers = self.subscribers.lock();
        subscribers.retain(|it| it.id != subscriber.id);
        self.is_active.store(!subscribers.is_empty(), Ordering::Relaxed);
    }

    /// Queues encoded lines for all monitors. Never waits: a monitor that reads too slowly is closed.
    pub(crate) fn send(&self, lines: Vec<u8>) {
        if lines.is_empty() {
            return;
        }
        let frame = Arc::new(Frame::from_encoded(lines, &self.output_bytes));
        for subscriber in self.subscribers.lock().iter() {
            if !subscriber.push(&frame, OUTPUT_LIMIT) && subscriber.close() {
                warn!(client_id = subscriber.id, "monitor closed: it reads too slowly");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::pubsub::Scope;

    #[test]
    fn a_monitor_that_does_not_read_is_closed_and_its_lines_are_freed() {
        let (monitors, killed) = (Monitors::default(), CancellationToken::new());
        monitors.add(&Arc::new(Subscriber::new(1, Scope::Node, killed.clone()))).unwrap();
        for _ in 0..32 {
            assert!(!killed.is_cancelled());
            monitors.send(vec![b'+'; 1 << 20]);
        }
        assert!(killed.is_cancelled());
        assert_eq!(monitors.output_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn the_number_of_monitors_is_limited() {
        let monitors = Monitors::default();
        let client = |id| Arc::new(Subscriber::new(id, Scope::Node, CancellationToken::new()));
        let ids = 0..MONITORS_COUNT_MAX as u64;
        ids.clone().for_each(|id| monitors.add(&client(id)).unwrap());
        assert_eq!(monitors.add(&client(100)), Err(TooManyMonitors));
        for id in ids {
            assert!(monitors.is_active());
            monitors.remove(&client(id));
        }
        assert!(!monitors.is_active());
    }
}
