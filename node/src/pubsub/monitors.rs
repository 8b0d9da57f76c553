//! Delivery of the lines of `MONITOR`: to the clients of this node, through their queues for published messages, and to
//! the feed that other nodes poll (`server/clients/monitoring.rs`).

mod feed;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_store::RequestId;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use self::feed::Feed;
pub(crate) use self::feed::FeedError;
use super::Scope;
use super::subscriber::{Frame, Subscriber};
use crate::runtime_config::OutputLimit;

/// Maximum number of monitors. Each one adds work to every command, and has a queue.
const MONITORS_COUNT_MAX: usize = 16;

/// Limit for the unsent lines of a monitor. All monitors share the memory of a line.
const OUTPUT_LIMIT: OutputLimit =
    OutputLimit { hard_bytes: 32 << 20, soft_bytes: 0, soft_time: Duration::ZERO };

/// The calls of forwarded scripts that their node has not fetched after this time are shown as lines of this node.
const HELD_TIME_MAX: Duration = Duration::from_secs(2);

/// The same above this size, which fits into a message.
const HELD_BYTES_MAX: usize = 8 << 20;

/// The same above this number of scripts: a full batch.
const HELD_COUNT_MAX: usize = 4096;

/// The maximum number of monitors is reached. The client was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at most {MONITORS_COUNT_MAX} clients of a node may use MONITOR")]
pub(crate) struct TooManyMonitors;

/// The clients that have sent `MONITOR`.
#[derive(Default)]
pub(crate) struct Monitors {
    state: Mutex<State>,
    /// True if a monitor of any node wants the lines of this one. It is read without the lock.
    is_active: AtomicBool,
    output_bytes: Arc<AtomicUsize>,
    /// Wakes the polls of other nodes.
    pub(crate) fed: Notify,
}

#[derive(Default)]
struct State {
    local: Vec<(Arc<Subscriber>, Scope)>,
    feed: Feed,
    held: VecDeque<HeldCalls>,
    held_bytes: usize,
}

/// The lines of a forwarded script, until the node of its client fetches them.
struct HeldCalls {
    nonce: u64,
    since: Instant,
    lines: Vec<u8>,
}

impl State {
    fn serves_cluster(&self) -> bool {
        self.feed.has_readers() || self.local.iter().any(|&(_, scope)| scope == Scope::Cluster)
    }

    fn find(&self, client: u64) -> Option<&Arc<Subscriber>> {
        self.local.iter().map(|(subscriber, _)| subscriber).find(|it| it.id == client)
    }
}

impl Monitors {
    /// Returns true if there is a monitor. Costs one atomic load.
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Returns true if there is a monitor of the whole cluster.
    pub(crate) fn serves_cluster(&self) -> bool {
        self.state.lock().serves_cluster()
    }

    /// Adds a monitor, or changes its scope.
    pub(crate) fn add(
        &self,
        subscriber: &Arc<Subscriber>,
        scope: Scope,
    ) -> Result<(), TooManyMonitors> {
        self.change(|state| {
            state.local.retain(|(it, _)| it.id != subscriber.id);
            if state.local.len() >= MONITORS_COUNT_MAX {
                return Err(TooManyMonitors);
            }
            state.local.push((Arc::clone(subscriber), scope));
            Ok(())
        })
    }

    /// Removes a monitor. No further line is queued for it.
    pub(crate) fn remove(&self, subscriber: &Subscriber) {
        self.change(|state| state.local.retain(|(it, _)| it.id != subscriber.id));
    }

    pub(crate) fn with_feed<T>(&self, change: impl FnOnce(&mut Feed) -> T) -> T {
        self.change(|state| change(&mut state.feed))
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        if !state.serves_cluster() {
            (state.held, state.held_bytes) = (VecDeque::new(), 0);
        }
        self.is_active
            .store(state.feed.has_readers() || !state.local.is_empty(), Ordering::Relaxed);
        result
    }

    /// Queues encoded lines for all monitors. Never waits: a monitor that reads too slowly is closed.
    pub(crate) fn send(&self, lines: Vec<u8>) {
        if !lines.is_empty() {
            self.deliver(&mut self.state.lock(), lines, None);
        }
    }

    /// As [`Self::send`], for the calls of a script. If it was forwarded, only the monitors of this node get them now.
    pub(crate) fn send_calls(&self, lines: Vec<u8>, forwarded: Option<RequestId>) {
        let Some(RequestId { nonce, .. }) = forwarded.filter(|_| !lines.is_empty()) else {
            return self.send(lines);
        };
        let mut state = self.state.lock();
        if state.serves_cluster() {
            state.held_bytes += lines.len();
            state.held.push_back(HeldCalls { nonce, since: Instant::now(), lines: lines.clone() });
            self.release(&mut state);
        }
        self.deliver(&mut state, lines, Some(Scope::Node));
    }

    /// Removes and returns the calls of the scripts of a forwarded request.
    pub(crate) fn take_calls(&self, nonce: u64) -> Vec<u8> {
        let (mut state, mut lines) = (self.state.lock(), Vec::new());
        state.held.iter().filter(|it| it.nonce == nonce).for_each(|it| lines.extend(&it.lines));
        state.held.retain(|it| it.nonce != nonce);
        state.held_bytes -= lines.len();
        lines
    }

    /// Queues the result of [`Self::take_calls`] at another node.
    pub(crate) fn send_fetched_calls(&self, lines: Vec<u8>) {
        if !lines.is_empty() {
            self.deliver(&mut self.state.lock(), lines, Some(Scope::Cluster));
        }
    }

    /// Queues the calls that were not fetched in time, for example because their client has gone.
    pub(crate) fn release_old_calls(&self) {
        self.release(&mut self.state.lock());
    }

    fn release(&self, state: &mut State) {
        while state.held_bytes > HELD_BYTES_MAX
            || state.held.len() > HELD_COUNT_MAX
            || state.held.front().is_some_and(|it| it.since.elapsed() >= HELD_TIME_MAX)
        {
            let lines = state.held.pop_front().expect("each condition needs held calls").lines;
            state.held_bytes -= lines.len();
            self.deliver(state, lines, Some(Scope::Cluster));
        }
    }

    /// Queues the lines of another node for one monitor.
    pub(crate) fn send_to(&self, client: u64, lines: Vec<u8>) {
        if !lines.is_empty()
            && let Some(subscriber) = self.state.lock().find(client)
        {
            push(subscriber, &Arc::new(Frame::from_encoded(lines, &self.output_bytes)));
        }
    }

    /// Closes a monitor that has missed lines of another node.
    pub(crate) fn close_slow(&self, client: u64) {
        if self.state.lock().find(client).is_some_and(|subscriber| subscriber.close()) {
            warn!(
                client_id = client,
                "monitor closed: the lines of another node arrive too slowly"
            );
        }
    }

    fn deliver(&self, state: &mut State, lines: Vec<u8>, only: Option<Scope>) {
        if only != Some(Scope::Node) && state.feed.has_readers() {
            state.feed.push(&lines);
            self.fed.notify_waiters();
        }
        let frame = Arc::new(Frame::from_encoded(lines, &self.output_bytes));
        for (subscriber, scope) in &state.local {
            if only.is_none_or(|only| only == *scope) {
                push(subscriber, &frame);
            }
        }
    }
}

fn push(subscriber: &Subscriber, frame: &Arc<Frame>) {
    if !subscriber.push(frame, OUTPUT_LIMIT) && subscriber.close() {
        warn!(client_id = subscriber.id, "monitor closed: it reads too slowly");
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn a_monitor_that_does_not_read_is_closed_and_its_lines_are_freed() {
        let (monitors, killed) = (Monitors::default(), CancellationToken::new());
        monitors
            .add(&Arc::new(Subscriber::new(1, Scope::Node, killed.clone())), Scope::Node)
            .unwrap();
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
        ids.clone().for_each(|id| monitors.add(&client(id), Scope::Node).unwrap());
        assert_eq!(monitors.add(&client(100), Scope::Node), Err(TooManyMonitors));
        for id in ids {
            assert!(monitors.is_active());
            monitors.remove(&client(id));
        }
        assert!(!monitors.is_active());
    }
}
