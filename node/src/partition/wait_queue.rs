//! The blocked clients of a partition, at its leader: decides which of them may try its command next.
//!
//! The queue never changes data. A client that is woken executes its command like any other, from its own node. So
//! nothing is popped for a client that has gone, and a waiting client has no unknown outcome when the leader fails.
//! Clients that compete for elements are woken one at a time, in the order of their arrival.
//!
//! A client renews its ticket regularly. That repairs lost messages, and removes the clients of failed nodes.

mod holds;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use scatterhoard_ring::NodeId;
use scatterhoard_store::{Awaited, Store, Supply, UnixMillis};
use tokio::time::Instant;

pub(crate) use self::holds::Hold;
use self::holds::Holds;
use super::Partition;

/// Interval at which a blocked client renews its ticket.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// A ticket expires after this time without a renewal.
const TICKET_TIME: Duration = Duration::from_millis(2500);

/// A ticket expires this long after its client was woken, so that the next client gets its turn.
const TURN_TIME: Duration = Duration::from_millis(500);

/// Maximum memory of the tickets of a partition. Further clients only poll, at [`RENEWAL_INTERVAL`].
const TICKETS_BYTES_MAX: usize = 64 << 20;

/// Estimated memory for one key of a ticket, without the key itself.
const KEY_OVERHEAD_BYTES: usize = 512;

/// A client in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterId {
    pub(crate) node: NodeId,
    pub(crate) client: u64,
}

/// The occasion of a client's request to the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The command has just arrived.
    First,
    /// The client keeps waiting.
    Renewal,
    /// The timeout of the command has passed. The client leaves the queue.
    Last,
}

/// The answer to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The client should try its command now.
    Ready,
    /// There is no element for the client. At [`Stage::Last`]: there is none at all.
    Wait,
}

/// A blocked client.
pub(crate) struct Waiter {
    pub(crate) id: WaiterId,
    /// The start of its command. A new leader restores the order from it.
    pub(crate) since: Instant,
    pub(crate) keys: Vec<(Arc<[u8]>, Awaited)>,
    /// The key to which it moves an element.
    pub(crate) destination: Option<Arc<[u8]>>,
    /// Wakes the client. Returns false if it cannot be reached. Is called while the store is locked.
    pub(crate) wake: Box<dyn Fn() -> bool + Send>,
}

struct Ticket {
    waiter: Waiter,
    expires: Instant,
    is_woken: bool,
}

/// The clients that wait for the same elements of a key, in their order.
type Line = BTreeSet<(Instant, WaiterId)>;

/// The time on the monotonic clock, and on the clock of the partition.
#[derive(Clone, Copy)]
pub(crate) struct Now {
    pub(crate) instant: Instant,
    pub(crate) time: UnixMillis,
}

/// Numbers of keys for which clients of any node wait.
pub(crate) struct AwaitedKeysCounts {
    pub(crate) all: usize,
    /// Those for which a consumer of a group waits.
    pub(crate) by_groups: usize,
}

/// All methods need the locked store of the same replica.
#[derive(Default)]
pub(crate) struct WaitQueue {
    tickets: BTreeMap<WaiterId, Ticket>,
    lines: BTreeMap<Arc<[u8]>, BTreeMap<Awaited, Line>>,
    holds: Holds,
    bytes: usize,
    /// Time of the next search for expired tickets.
    sweep_at: Option<Instant>,
}

impl Waiter {
    fn bytes(&self) -> usize {
        self.keys
            .iter()
            .map(|(key, awaited)| {
                let group_bytes =
                    if let Awaited::UndeliveredEntry(group) = awaited { group.len() } else { 0 };
                key.len() + group_bytes + KEY_OVERHEAD_BYTES
            })
            .sum::<usize>()
            + self.destination.as_ref().map_or(0, |key| key.len() + KEY_OVERHEAD_BYTES)
    }
}

impl WaitQueue {
    /// Decides whether it is a client's turn. If not, it gets or keeps a ticket, except at [`Stage::Last`].
    pub(crate) fn enter(
        &mut self,
        store: &mut Store,
        mut waiter: Waiter,
        stage: Stage,
        now: Now,
    ) -> Turn {
        self.remove_expired(store, now);
        let before = self.remove(store, waiter.id);
        if let (Some(before), Stage::Renewal) = (&before, stage) {
            waiter.since = before.since;
        }
        let has_turn =
            |(key, awaited): &(Arc<[u8]>, Awaited)| match store.supply(key, awaited, now.time) {
                Supply::Elements(count) if stage == Stage::Last => count > 0,
                Supply::Elements(count) => self.count_ahead(key, awaited, &waiter, count) < count,
                Supply::ForAll => true,
                // As in Redis, a client that is already blocked keeps waiting.
                Supply::WrongType => stage == Stage::First,
            };
        let turn = if waiter.keys.iter().any(has_turn) { Turn::Ready } else { Turn::Wait };
        let keys = waiter.keys.clone();
        if let (Stage::First, Turn::Wait) | (Stage::Renewal, _) = (stage, turn) {
            let is_woken = turn == Turn::Ready;
            let expires = now.instant + if is_woken { TURN_TIME } else { TICKET_TIME };
            self.insert(store, Ticket { waiter, expires, is_woken });
        }
        self.wake_lines(
            store,
            before.into_iter().flat_map(|before| before.keys).chain(keys).collect(),
            now,
        );
        turn
    }

    /// Removes the ticket of a client, and wakes the next one if elements are left.
    pub(crate) fn leave(&mut self, store: &mut Store, id: WaiterId, now: Now) {
        if let Some(waiter) = self.remove(store, id) {
            self.wake_lines(store, waiter.keys.into(), now);
        }
    }

    /// Wakes the clients whose turn it is at these keys.
    pub(crate) fn wake(&mut self, store: &mut Store, keys: Vec<Arc<[u8]>>, now: Now) {
        let lines_of = |key: Arc<[u8]>| {
            let lines = self.lines.get(&key).into_iter().flatten();
            lines.map(move |(awaited, _)| (Arc::clone(&key), awaited.clone()))
        };
        let lines = keys.into_iter().flat_map(lines_of).collect();
        self.wake_lines(store, lines, now);
    }

    fn wake_lines(
        &mut self,
        store: &mut Store,
        mut lines: VecDeque<(Arc<[u8]>, Awaited)>,
        now: Now,
    ) {
        while let Some((key, awaited)) = lines.pop_front() {
            let Some(line) = self.lines.get(&key).and_then(|lines| lines.get(&awaited)) else {
                continue;
            };
            let supply = store.supply(&key, &awaited, now.time);
            if matches!(supply, Supply::Elements(0) | Supply::WrongType) {
                continue;
            }
            // Only a client that competes with the next ones keeps its place until its attempt.
            let mut done = Vec::new();
            for (_, id) in line {
                let Some(ticket) = self.tickets.get_mut(id) else { continue };
                let is_woken = ticket.wake(now.instant, &mut self.holds);
                if is_woken && supply != Supply::ForAll {
                    break;
                }
                done.push((*id, is_woken));
            }
            for (id, is_woken) in done {
                // It may have held up its other lines.
                lines.extend(self.tickets[&id].waiter.keys.iter().cloned());
                if is_woken {
                    self.leave_lines(store, id);
                } else {
                    self.remove(store, id);
                }
            }
        }
    }

    /// Removes all tickets.
    pub(crate) fn clear(&mut self, store: &mut Store) {
        std::mem::take(self).lines.keys().for_each(|key| store.end_awaiting(key));
    }

    /// Number of earlier clients in a line, up to `count_max`.
    fn count_ahead(
        &self,
        key: &[u8],
        awaited: &Awaited,
        waiter: &Waiter,
        count_max: usize,
    ) -> usize {
        let line = self.lines.get(key).and_then(|lines| lines.get(awaited));
        line.map_or(0, |line| line.range(..(waiter.since, waiter.id)).take(count_max).count())
    }

    fn insert(&mut self, store: &mut Store, ticket: Ticket) {
        let waiter = &ticket.waiter;
        if self.bytes + waiter.bytes() > TICKETS_BYTES_MAX {
            return;
        }
        self.bytes += waiter.bytes();
        for (key, awaited) in &waiter.keys {
            store.begin_awaiting(key);
            let lines = self.lines.entry(Arc::clone(key)).or_default();
            lines.entry(awaited.clone()).or_default().insert((waiter.since, waiter.id));
        }
        self.holds.add_waiter(waiter);
        if ticket.is_woken {
            self.holds.add_woken(waiter);
        }
        self.tickets.insert(waiter.id, ticket);
    }

    fn remove(&mut self, store: &mut Store, id: WaiterId) -> Option<Waiter> {
        self.leave_lines(store, id);
        let waiter = self.tickets.remove(&id)?.waiter;
        self.bytes -= waiter.bytes();
        self.holds.remove(&waiter);
        Some(waiter)
    }

    fn leave_lines(&mut self, store: &mut Store, id: WaiterId) {
        let Some(Ticket { waiter, .. }) = self.tickets.get(&id) else { return };
        for (key, awaited) in &waiter.keys {
            let Some(lines) = self.lines.get_mut(key) else { continue };
            if lines
                .get_mut(awaited)
                .is_some_and(|line| line.remove(&(waiter.since, id)) && line.is_empty())
            {
                lines.remove(awaited);
            }
            if lines.is_empty() {
                self.lines.remove(key);
                store.end_awaiting(key);
            }
        }
    }

    fn remove_expired(&mut self, store: &mut Store, now: Now) {
        if self.sweep_at.is_some_and(|at| now.instant < at) {
            return;
        }
        self.sweep_at = Some(now.instant + RENEWAL_INTERVAL);
        let expired = self.tickets.values().filter(|ticket| ticket.expires <= now.instant);
        for id in expired.map(|ticket| ticket.waiter.id).collect::<Vec<_>>() {
            self.leave(store, id, now);
        }
    }
}

impl Partition {
    /// See [`WaitQueue::enter`]. `None`: this replica does not lead, or has lost its quorum.
    pub(crate) fn enter_wait_queue(&self, waiter: Waiter, stage: Stage) -> Option<Turn> {
        let now =
            Some(self.now()).filter(|now| self.leads() && !self.has_lost_quorum(now.instant))?;
        let lease = self.lease(now.instant);
        let mut store = self.store.lock();
        let mut queue = self.state_machine.wait_queue.lock();
        let turn = queue.enter(&mut store, waiter, stage, now);
        self.may_have_waiters.store(!queue.tickets.is_empty(), Ordering::Relaxed);
        drop(queue);
        let (is_sole, is_partial) = (self.is_sole_replica(&store), store.is_between_slices());
        drop(store);
        // A timeout reports that there is no element, so it must be a linearizable read. An attempt is one.
        let is_current = || {
            is_sole || lease.is_some_and(|lease| self.group.is_lease_valid(lease, Instant::now()))
        };
        Some(if stage == Stage::Last && (is_partial || !is_current()) { Turn::Ready } else { turn })
    }

    /// See [`WaitQueue::leave`].
    pub(crate) fn leave_wait_queue(&self, id: WaiterId) {
        let now = self.now();
        let mut store = self.store.lock();
        self.state_machine.wait_queue.lock().leave(&mut store, id, now);
    }

    pub(crate) fn awaited_keys_counts(&self) -> AwaitedKeysCounts {
        let lines = &self.state_machine.wait_queue.lock().lines;
        // This variant is the last one in their order.
        let has_group = |lines: &&BTreeMap<_, _>| {
            matches!(lines.last_key_value(), Some((Awaited::UndeliveredEntry(_), _)))
        };
        AwaitedKeysCounts { all: lines.len(), by_groups: lines.values().filter(has_group).count() }
    }

    fn now(&self) -> Now {
        let instant = Instant::now();
        Now { instant, time: self.time(instant) }
    }
}

impl Ticket {
    /// Wakes the client, unless that was done before. Returns false if it has gone.
    fn wake(&mut self, now: Instant, holds: &mut Holds) -> bool {
        if self.expires <= now {
            return false;
        }
        if std::mem::replace(&mut self.is_woken, true) {
            return true;
        }
        self.expires = now + TURN_TIME;
        holds.add_woken(&self.waiter);
        (self.waiter.wake)()
    }
}

#[cfg(test)]
mod tests;
