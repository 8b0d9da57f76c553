//! Next action of a process that wants a lock. Pure functions: the state that was read and the time are
//! arguments.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::state::{LockQueue, QUEUE_COUNT_MAX, Waiter};

/// Lease of a waiter's heartbeat. Longer than a failover (3 s), so that no waiter loses its place in one.
pub(super) const WAITER_LEASE: Duration = Duration::from_secs(6);

/// Interval between heartbeats of a waiter. With 64 waiters these are 32 small writes per second.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Time at which each heartbeat was first observed. It was sent earlier, so a lease counted from here ends
/// later than for the sender.
#[derive(Debug, Default)]
pub(super) struct Heartbeats(BTreeMap<u64, (u32, Instant)>);

/// A process that wants the lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) id: u64,
    /// Lease of the lock once it is acquired.
    pub(super) lease_ms: u32,
    /// True: wait in the queue.
    pub(super) waits: bool,
    /// The heartbeat of its next write. No value is sent twice, even after the key has expired: an observer would count the
    /// lease from the first time.
    pub(super) heartbeat: u32,
}

/// Next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Write this state: it acquires the lock.
    Acquire(LockQueue),
    /// Write this state: it adds this waiter to the queue, or renews its heartbeat.
    Enqueue(LockQueue),
    /// Poll again soon: this waiter is next.
    Next,
    /// Poll again: others come first.
    Wait,
}

impl Heartbeats {
    /// Records the heartbeats of a state that was received at `now`.
    pub(super) fn observe(&mut self, state: &LockQueue, now: Instant) {
        let previous = std::mem::take(&mut self.0);
        self.0 = state
            .members()
            .map(|Waiter { id, heartbeat, .. }| match previous.get(&id) {
                Some(&(previous_heartbeat, observed_at)) if previous_heartbeat == heartbeat => {
                    (id, (heartbeat, observed_at))
                }
                Some(_) | None => (id, (heartbeat, now)),
            })
            .collect();
    }

    /// Returns true if no new heartbeat of a member was observed for its lease.
    fn is_expired(&self, member: Waiter, now: Instant) -> bool {
        let entry = self.0.get(&member.id).filter(|(heartbeat, _)| *heartbeat == member.heartbeat);
        entry.is_some_and(|(_, observed_at)| *observed_at + member.lease() <= now)
    }

    /// Returns true if this process has to send its next heartbeat.
    fn is_due(&self, member: Waiter, now: Instant) -> bool {
        let entry = self.0.get(&member.id);
        entry.is_some_and(|(_, observed_at)| *observed_at + HEARTBEAT_INTERVAL <= now)
    }
}

/// Returns the next action for this state.
pub(super) fn next_action(
    state: &LockQueue,
    request: Request,
    heartbeats: &Heartbeats,
    now: Instant,
) -> Decision {
    let Request { id, lease_ms, waits, heartbeat } = request;
    let is_alive = |member: &Waiter| member.id == id || !heartbeats.is_expired(*member, now);
    let holder = state.holder.filter(is_alive);
    let alive_waiters: Vec<_> = state.queue.iter().copied().filter(is_alive).collect();
    let is_first = alive_waiters.first().is_none_or(|first| first.id == id);
    if holder.is_some_and(|holder| holder.id == id) || holder.is_none() && is_first {
        // Also if an earlier write with a lost answer already acquired the lock: this write returns the
        // version.
        let queue = alive_waiters.into_iter().filter(|member| member.id != id).collect();
        return Decision::Acquire(LockQueue {
            holder: Some(Waiter { id, heartbeat, lease_ms }),
            queue,
        });
    }
    let mut queue = alive_waiters;
    let waiter_ms = u32::try_from(WAITER_LEASE.as_millis()).unwrap_or(u32::MAX);
    let own_waiter = Waiter { id, heartbeat, lease_ms: waiter_ms };
    match queue.iter().position(|member| member.id == id) {
        Some(index) if heartbeats.is_due(queue[index], now) => queue[index] = own_waiter,
        Some(_) if is_first => return Decision::Next,
        Some(_) => return Decision::Wait,
        None if waits && queue.len() < QUEUE_COUNT_MAX => queue.push(own_waiter),
        None => return Decision::Wait,
    }
    // This write is needed anyway, so it also removes dead waiters; a dead holder is removed when the lock is
    // acquired.
    Decision::Enqueue(LockQueue { holder: state.holder, queue })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_MS: u32 = 1000;

    fn member(id: u64) -> Waiter {
        Waiter { id, heartbeat: 0, lease_ms: LEASE_MS }
    }

    fn state(holder: Option<u64>, queue: &[u64]) -> LockQueue {
        LockQueue { holder: holder.map(member), queue: queue.iter().copied().map(member).collect() }
    }

    fn wish(id: u64) -> Request {
        Request { id, lease_ms: LEASE_MS, waits: true, heartbeat: 1 }
    }

    /// Returns the action of `id` after it has observed the state for this time.
    fn after(state: &LockQueue, id: u64, time_ms: u64) -> Decision {
        let (mut heartbeats, started_at) = (Heartbeats::default(), Instant::now());
        heartbeats.observe(state, started_at);
        let now = started_at + Duration::from_millis(time_ms);
        heartbeats.observe(state, now);
        next_action(state, wish(id), &heartbeats, now)
    }

    fn taker(decision: &Decision) -> Option<u64> {
        match decision {
            Decision::Acquire(state) => state.holder.map(|holder| holder.id),
            Decision::Enqueue(_) | Decision::Next | Decision::Wait => None,
        }
    }

    #[test]
    fn a_free_lock_is_acquired_and_a_held_one_is_queued_for() {
        assert_eq!(taker(&after(&state(None, &[]), 1, 0)), Some(1));
        let Decision::Enqueue(new) = after(&state(Some(1), &[2]), 3, 0) else {
            panic!("3 joins the queue")
        };
        let ids: Vec<_> = new.members().map(|member| member.id).collect();
        assert_eq!(ids, [1, 2, 3]);
        let no_queueing = Request { waits: false, ..wish(3) };
        let now = Instant::now();
        assert_eq!(
            next_action(&state(Some(1), &[]), no_queueing, &Heartbeats::default(), now),
            Decision::Wait
        );
    }

    #[test]
    fn live_waiters_are_served_in_order() {
        assert_eq!(after(&state(None, &[2, 3]), 3, 999), Decision::Wait);
        assert_eq!(taker(&after(&state(None, &[2, 3]), 2, 999)), Some(2));
        assert!(matches!(after(&state(None, &[2, 3]), 4, 999), Decision::Enqueue(_)));
        assert_eq!(after(&state(Some(1), &[2, 3]), 2, 999), Decision::Next);
    }

    #[test]
    fn a_member_without_heartbeats_is_skipped_after_its_lease() {
        let Decision::Acquire(state) = after(&state(Some(1), &[2, 3, 4]), 3, 1000) else {
            panic!("both predecessors timed out");
        };
        // 4 is removed too: its next heartbeat is overdue.
        assert_eq!((state.holder.map(|it| it.id), state.queue), (Some(3), vec![]));
    }

    #[test]
    fn a_lock_that_is_already_held_is_confirmed() {
        let Decision::Acquire(state) = after(&state(Some(1), &[2]), 1, 5000) else {
            panic!("1 holds the lock")
        };
        assert_eq!(state.holder, Some(Waiter { heartbeat: 1, ..member(1) }));
    }

    #[test]
    fn a_full_queue_does_not_grow() {
        let ids: Vec<_> = (2..2 + QUEUE_COUNT_MAX as u64).collect();
        assert_eq!(after(&state(Some(1), &ids), 1000, 0), Decision::Wait);
    }
}
