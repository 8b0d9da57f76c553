//! Derives the leader state and the leader lease from openraft's metrics.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::alias::SerdeInstantOf;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, LogIdOptionExt, ServerState};
use tokio::time::Instant;
use tracing::info;

use super::{Leader, LeaderState, RaftReplica};
use crate::failpoints::{self, Failpoint, TraceEvent};
use crate::leader_health::LeaseMonitor;
use crate::lease::lease_duration;
use crate::raft::{self, LogId};

/// Interval between checks of a leader whose last heartbeat is not acknowledged yet.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(40);

/// Interval between checks whether a new leader has applied its own first entry, or a suspension has ended.
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl RaftReplica {
    /// Makes a leader notice at once that an entry has [suspended](crate::StateMachine::is_suspended) its state. It
    /// notices the end of that by itself.
    pub fn update_readiness(&self) {
        self.suspended.notify_one();
    }

    /// Prepares for a change of the committed membership with this log id. A sole voter's lease has no deadline, so it
    /// must end before another replica can receive votes. Only a later membership can grant it again.
    pub(crate) fn expect_second_voter(&self, membership: Option<LogId>) {
        self.sole_lease_membership_min.fetch_max(membership.next_index() + 1, Ordering::SeqCst);
        self.lease.revoke();
    }

    /// Updates the lease and the leader state from openraft's metrics. Runs until the replica stops.
    pub(crate) async fn track_leadership(self: Arc<Self>) {
        let mut changes = self.role.clone();
        let mut monitor = LeaseMonitor::default();
        loop {
            failpoints::failpoint(Failpoint::BeforeLeaseRenewal).await;
            let next_update = self.update_leadership(Instant::now());
            self.observe_symptoms(&mut monitor);
            tokio::select! {
                biased;
                () = self.stop_token.cancelled() => break,
                changed = changes.changed() => if changed.is_err() {
                    self.record_core_failure();
                    break;
                },
                () = next_update => {}
                () = self.suspended.notified() => {}
            }
        }
        self.lease.revoke();
        self.is_ready.store(false, Ordering::Release);
        self.state_machine.on_leadership_lost();
        self.leadership.send_replace(LeaderState::default());
        self.stop_token.cancel();
    }

    /// Records the failure of the Raft core, which stopped without a request.
    fn record_core_failure(&self) {
        let metrics = self.raft.metrics();
        let cause = match &metrics.borrow_watched().running_state {
            Ok(()) => "stopped without an error".to_owned(),
            Err(fatal) => fatal.to_string(),
        };
        let (incarnation, replica) = (self.spec.incarnation(), self.spec.replica);
        failpoints::emit(|| TraceEvent::CoreFailed { group: incarnation, replica });
        // Cannot fail: this is the only writer, and its task runs it once.
        let _infallible = self.failure.set(cause);
    }

    /// Updates the state once, and returns a future that completes when the next update is due.
    fn update_leadership(&self, now: Instant) -> impl Future<Output = ()> {
        let observed = self.observe_leadership();
        self.voters_count.store(observed.voters_count, Ordering::Relaxed);
        self.durability.record_voters(observed.voters_count);
        self.pressure.remove_expired_reports(now);
        let leads = observed.leadership.leader.is_some_and(|it| it.replica == self.spec.replica);
        self.leadership.send_if_modified(|before| {
            let changed = *before != observed.leadership;
            if changed {
                // Nothing is served while the state machine is notified.
                self.is_ready.store(false, Ordering::Release);
            }
            if changed && observed.leadership.ready {
                let (replica, term) = (self.spec.replica, observed.leadership.term);
                self.state_machine.on_leadership_gained(term);
                failpoints::emit(|| TraceEvent::BecameLeader {
                    group: self.spec.incarnation(),
                    replica,
                    term,
                });
            }
            if before.ready && !observed.leadership.ready {
                self.state_machine.on_leadership_lost();
            }
            if changed && (observed.leadership.ready != before.ready) {
                let event = if observed.leadership.ready { "gained" } else { "lost" };
                info!(group = %self.spec.group, term = observed.leadership.term, "leadership {event}");
            }
            *before = observed.leadership;
            self.is_ready.store(before.ready, Ordering::Release);
            changed
        });
        self.renew_lease(&observed);
        async move {
            match (leads, observed.leadership.ready) {
                (true, false) => tokio::time::sleep_until(now + READY_CHECK_INTERVAL).await,
                (true, true) => self.wait_for_renewal(observed, now).await,
                (false, _) => std::future::pending().await,
            }
        }
    }

    /// Waits until a quorum has acknowledged the next heartbeat, or that takes long.
    async fn wait_for_renewal(&self, observed: ObservedLeadership, now: Instant) {
        let heartbeat = self.spec.timers.heartbeat();
        let next_heartbeat = self.ticker.next(heartbeat, now);
        match observed.lease {
            // It was revoked for a change of the membership, which usually ends at once.
            ObservedLease::Unlimited if self.lease(now).is_none() => {}
            ObservedLease::Unlimited => return tokio::time::sleep_until(next_heartbeat).await,
            ObservedLease::Acknowledged(at) if at + heartbeat >= next_heartbeat => {
                tokio::time::sleep_until(next_heartbeat).await;
            }
            ObservedLease::Acknowledged(_) | ObservedLease::None => {}
        }
        let mut metrics = self.raft.metrics();
        let acknowledged = async {
            while metrics.borrow_and_update().last_quorum_acked == observed.acked
                && metrics.changed().await.is_ok()
            {}
        };
        let _late = tokio::time::timeout(LEASE_CHECK_INTERVAL, acknowledged).await;
    }

    fn renew_lease(&self, observed: &ObservedLeadership) {
        let term = observed.leadership.term;
        let allowed = || {
            let sole = matches!(observed.lease, ObservedLease::Unlimited);
            let is_changing = observed.membership.next_index()
                < self.sole_lease_membership_min.load(Ordering::SeqCst);
            !(self.lease.is_term_revoked(term) || sole && is_changing)
        };
        if !observed.leadership.ready || self.is_volatile() || !allowed() {
            return self.lease.revoke();
        }
        match observed.lease {
            ObservedLease::Unlimited => {
                assert_eq!(observed.voters_count, 1, "only a sole voter needs no quorum");
                self.lease.grant_unlimited(term);
            }
            ObservedLease::Acknowledged(at) => {
                assert!(at <= Instant::now(), "a lease starts when its heartbeat was sent");
                let length = lease_duration(self.spec.timers.election_ms_max);
                self.lease.grant(term, at + length);
            }
            ObservedLease::None => self.lease.revoke(),
        }
        // Check again: the lease may have been revoked while it was being granted.
        if !allowed() {
            self.lease.revoke();
        }
    }

    fn observe_leadership(&self) -> ObservedLeadership {
        let now = Instant::now();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let leader = metrics.current_leader.and_then(|replica| {
            Some(Leader { replica, node: membership.get_node(&replica)?.node })
        });
        // If the last applied entry has this leader's own vote, the leader proposed it in this term.
        let applied_own =
            metrics.last_applied.is_some_and(|applied| applied.leader_id == metrics.vote.leader_id);
        let ready = metrics.state == ServerState::Leader
            && leader.is_some_and(|leader| leader.replica == self.spec.replica)
            && applied_own
            && !self.state_machine.is_suspended();
        let alone = membership.get_joint_config().len() == 1
            && membership.voter_ids().eq([self.spec.replica]);
        let lease = match metrics.last_quorum_acked {
            _ if alone => ObservedLease::Unlimited,
            // openraft's instant cannot be converted. Read the clock before the age, so that the result is
            // early rather than late.
            Some(at) => now
                .checked_sub(at.elapsed())
                .map_or(ObservedLease::None, ObservedLease::Acknowledged),
            None => ObservedLease::None,
        };
        let halves = membership.get_joint_config().iter().map(BTreeSet::len);
        let voters_count = halves.min().unwrap_or(0);
        let leadership = LeaderState { term: metrics.current_term, leader, ready };
        ObservedLeadership {
            leadership,
            lease,
            acked: metrics.last_quorum_acked,
            voters_count,
            membership: *metrics.membership_config.log_id(),
        }
    }
}

struct ObservedLeadership {
    leadership: LeaderState,
    lease: ObservedLease,
    acked: Option<SerdeInstantOf<raft::Types>>,
    voters_count: usize,
    membership: Option<LogId>,
}

enum ObservedLease {
    /// This replica is the only voter, so no other replica can be elected.
    Unlimited,
    /// Send time of the last heartbeat that a quorum acknowledged.
    Acknowledged(Instant),
    None,
}
