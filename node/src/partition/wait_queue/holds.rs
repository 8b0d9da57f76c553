//! Holds: a command waits until the woken clients of its keys have executed theirs.
//!
//! Redis serves blocked clients directly after the command that makes their key ready. Here, a woken client needs some
//! time for its pop, and a later `DEL` would overtake it. A hold only delays a command before it starts, so it has no
//! influence on outcomes. The alternative, a pop by the leader, could remove an element for a client that has gone.
//!
//! A hold waits only for clients that blocked before it began, so new ones cannot prolong it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Line, TURN_TIME, WaitQueue, Waiter};
use crate::partition::Partition;

/// A woken client holds back commands for at most this time.
const WOKEN_TIME_MAX: Duration = Duration::from_millis(250);

/// Maximum duration of a hold, for all clients together. Less than the time for a request to a peer.
const HOLD_TIME_MAX: Duration = Duration::from_millis(500);

/// Optional holds take about one part in this many of a partition's time. Without a limit, a busy job queue would
/// accept only one push in two Raft rounds.
const OPTIONAL_TIME_DIVISOR: u32 = 20;

/// The period over which that share is averaged.
const OPTIONAL_PERIOD: Duration = Duration::from_secs(2);

/// A hold for more keys is one for all keys, because every command on a destination collects its sources.
const KEYS_COUNT_MAX: usize = 32;

/// The blocked clients that a command must not overtake.
#[derive(Default)]
pub(crate) struct Hold {
    /// The keys for which they wait.
    keys: BTreeSet<Arc<[u8]>>,
    /// True if the command may use any key.
    has_all_keys: bool,
    /// False for the frequent commands of job queues, which are held only if that is rare.
    pub(crate) is_required: bool,
}

/// The number of blocked moves for each source key.
type Sources = BTreeMap<Arc<[u8]>, usize>;

/// The part of a [`WaitQueue`] that only holds need.
#[derive(Default)]
pub(super) struct Holds {
    /// The woken clients, under each of their keys.
    woken: BTreeMap<Arc<[u8]>, Line>,
    /// For each destination of a blocked move, its sources.
    sources: BTreeMap<Arc<[u8]>, Sources>,
    /// The time at which the past optional holds no longer exceed their share.
    repaid_at: Option<Instant>,
    /// Notified when a woken client leaves.
    progress: Arc<Notify>,
}

impl Holds {
    pub(super) fn add_waiter(&mut self, waiter: &Waiter) {
        let Some(destination) = &waiter.destination else { return };
        let sources = self.sources.entry(Arc::clone(destination)).or_default();
        for (key, _) in &waiter.keys {
            *sources.entry(Arc::clone(key)).or_default() += 1;
        }
    }

    pub(super) fn add_woken(&mut self, waiter: &Waiter) {
        for (key, _) in &waiter.keys {
            self.woken.entry(Arc::clone(key)).or_default().insert((waiter.since, waiter.id));
        }
    }

    pub(super) fn remove(&mut self, waiter: &Waiter) {
        for (key, _) in &waiter.keys {
            if let Some(woken) = self.woken.get_mut(key)
                && woken.remove(&(waiter.since, waiter.id))
            {
                self.progress.notify_waiters();
                if woken.is_empty() {
                    self.woken.remove(key);
                }
            }
            if let Some(destination) = &waiter.destination
                && let Some(sources) = self.sources.get_mut(destination)
                && let Some(count) = sources.get_mut(key)
            {
                *count -= 1;
                if *count == 0 {
                    sources.remove(key);
                }
                if sources.is_empty() {
                    self.sources.remove(destination);
                }
            }
        }
    }

    fn allow(&self, hold: &Hold, now: Instant) -> bool {
        hold.is_required || self.repaid_at.is_none_or(|at| at < now + OPTIONAL_PERIOD)
    }

    fn charge(&mut self, time: Duration, now: Instant) {
        let repaid_at = self.repaid_at.map_or(now, |at| at.max(now)) + time * OPTIONAL_TIME_DIVISOR;
        // Concurrent holds have used the same time.
        self.repaid_at = Some(repaid_at.min(now + 2 * OPTIONAL_PERIOD));
    }
}

impl Drop for Holds {
    fn drop(&mut self) {
        self.progress.notify_waiters();
    }
}

impl Hold {
    /// A hold for a command that may use any key.
    pub(crate) fn for_all_keys(is_required: bool) -> Self {
        Self { keys: BTreeSet::new(), has_all_keys: true, is_required }
    }

    pub(crate) fn add_all_keys(&mut self) {
        (self.has_all_keys, self.is_required) = (true, true);
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_all_keys && self.keys.is_empty()
    }

    /// The values of its keys in a map.
    fn select<'m, T>(&self, map: &'m BTreeMap<Arc<[u8]>, T>) -> impl Iterator<Item = &'m T> {
        let all = self.has_all_keys.then(|| map.values()).into_iter().flatten();
        all.chain(self.keys.iter().filter_map(|key| map.get(key)))
    }
}

impl WaitQueue {
    fn is_in_use(&self, key: &[u8]) -> bool {
        self.lines.contains_key(key)
            || self.holds.woken.contains_key(key)
            || self.holds.sources.contains_key(key)
    }

    /// Adds a key, and all keys from which blocked moves lead to it.
    fn add_with_sources(&self, hold: &mut Hold, key: Arc<[u8]>) {
        let mut open = vec![key];
        while !hold.has_all_keys
            && let Some(key) = open.pop()
        {
            let sources = self.holds.sources.get(&key);
            if hold.keys.insert(key) {
                open.extend(
                    sources.into_iter().flat_map(BTreeMap::keys).take(KEYS_COUNT_MAX).cloned(),
                );
            }
            hold.has_all_keys = hold.keys.len() + open.len() > KEYS_COUNT_MAX;
        }
    }

    /// The time until which a woken client holds back the command, unless it leaves earlier.
    fn held_until(&self, hold: &Hold, began: Instant, now: Instant) -> Option<Instant> {
        let earlier = hold
            .select(&self.holds.woken)
            .flat_map(|woken| woken.iter().take_while(|&&(since, _)| since <= began));
        earlier
            .filter_map(|(_, id)| self.tickets.get(id))
            .map(|ticket| ticket.expires - (TURN_TIME - WOKEN_TIME_MAX))
            .find(|&until| now < until)
    }

    fn has_earlier_client(&self, hold: &Hold, began: Instant) -> bool {
        let mut lines = hold.select(&self.lines).flat_map(BTreeMap::values);
        lines.any(|line| line.first().is_some_and(|&(since, _)| since <= began))
    }
}

impl Partition {
    /// Returns false if no client is blocked. Every command checks this.
    pub(crate) fn may_have_waiters(&self) -> bool {
        self.may_have_waiters.load(Ordering::Relaxed)
    }

    /// Adds those of a command's keys that blocked clients use. Returns false if there is none.
    pub(crate) fn add_to_hold<'k>(
        &self,
        hold: &mut Hold,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> bool {
        let queue = self.state_machine.wait_queue.lock();
        if queue.tickets.is_empty() {
            self.may_have_waiters.store(false, Ordering::Relaxed);
        }
        let mut has_key = false;
        for key in keys.into_iter().filter(|key| queue.is_in_use(key)) {
            queue.add_with_sources(hold, key.into());
            has_key = true;
        }
        has_key
    }

    /// Returns true if a command has to wait for woken clients now.
    pub(crate) fn is_held(&self, hold: &Hold, began: Instant) -> bool {
        self.check_hold(hold, began, |queue, now| queue.held_until(hold, began, now).is_some())
    }

    /// Returns true if a command has to wait now, or after a write that wakes clients.
    pub(crate) fn may_be_held(&self, hold: &Hold, began: Instant) -> bool {
        self.is_held(hold, began)
            || self.check_hold(hold, began, |queue, _| queue.has_earlier_client(hold, began))
    }

    fn check_hold(
        &self,
        hold: &Hold,
        began: Instant,
        check: impl FnOnce(&WaitQueue, Instant) -> bool,
    ) -> bool {
        let (queue, now) = (self.state_machine.wait_queue.lock(), Instant::now());
        now < began + HOLD_TIME_MAX && queue.holds.allow(hold, now) && check(&queue, now)
    }

    /// Waits until the woken clients that blocked before `began` have left, but leaves a command with a deadline half
    /// of its time. The command has been delayed since `delayed_since`.
    pub(crate) async fn hold(
        &self,
        hold: &Hold,
        (began, delayed_since): (Instant, Instant),
        deadline: Option<Instant>,
    ) {
        let half = |deadline: Instant| deadline.saturating_duration_since(began) / 2;
        let end = began + deadline.map_or(HOLD_TIME_MAX, half).min(HOLD_TIME_MAX);
        let queue = &self.state_machine.wait_queue;
        let progress = Arc::clone(&queue.lock().holds.progress);
        loop {
            let (has_left, now) = (progress.notified(), Instant::now());
            let until = queue.lock().held_until(hold, began, now);
            let Some(until) = until.filter(|_| now < end) else { break };
            let _left_or_late = timeout_at(until.min(end), has_left).await;
        }
        let (now, mut store) = (self.now(), self.store.lock());
        let mut queue = queue.lock();
        if !hold.is_required {
            queue.holds.charge(now.instant - delayed_since, now.instant);
        }
        // Otherwise the tickets of a failed node would divide pipelines until another client blocks.
        queue.remove_expired(&mut store, now);
    }

    /// Holds a single command, if that is needed.
    pub(crate) async fn hold_if_needed(&self, hold: &Hold, deadline: Option<Instant>) {
        let now = Instant::now();
        if self.is_held(hold, now) {
            self.hold(hold, (now, now), deadline).await;
        }
    }
}
