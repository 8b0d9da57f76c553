//! The decision whether a leader is replaced, and how. Pure: observations contain durations, never a clock.

use std::time::Duration;

use scatterhoard_ring::{ReplicaId, Successors};

use super::lease_monitor::LeaseStatus;
use super::slow_node::NodeHealth;
use super::stuck::STUCK_MIN;
use crate::apply_lag::LAG_MAX;

/// Pause after a leadership transfer before the next attempt.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);

/// Time after an election in which a healthy leader keeps the leadership, even if another voter is planned to lead.
/// Clients have just waited for a leader, and after a fault the plan often changes again.
const ELECTED_PAUSE: Duration = Duration::from_secs(1);

/// Time without a leader after which a replica on a slow node starts elections, in maximum election timeouts.
/// The other voters have had several attempts by then.
const DEFERRED_TIMEOUTS_COUNT: u32 = 2;

/// Delay of the first candidate after the end of its lease. Other voters may have received the leader's last
/// message slightly later.
const FIRST_CANDIDATE_DELAY: Duration = Duration::from_millis(10);

/// Delay between one candidate and the next. An election in a local network takes less.
const CANDIDATE_SPACING: Duration = Duration::from_millis(40);

/// The input of [`decide`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Observations {
    /// A leader observes itself.
    Leader(Leader),
    /// A replica waits for the next message of a leader.
    Silence(Silence),
}

/// A leader's observations. The default has no reason and no means to replace it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leader {
    pub(super) symptoms: Symptoms,
    /// These two are read when an append is sent: on a starved node, the next update of the symptoms is late, too.
    pub(super) event_loop: NodeHealth,
    pub(super) has_lease_expired: bool,
    pub(super) successors: Successors,
    /// `None` for the creator of a Raft group, which was not elected.
    pub(super) since_election: Option<Duration>,
    /// Time since this replica last started a transfer.
    pub(super) since_transfer: Option<Duration>,
}

/// The state of a leader at the last update of its lease.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Symptoms {
    pub(super) role: Role,
    pub(super) lease: LeaseStatus,
    pub(super) is_node_unfit: bool,
    /// Time for which it has applied nothing, although a follower is ahead.
    pub(super) stuck_for: Duration,
}

/// The role of the local replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Role {
    #[default]
    Follower,
    /// It has not applied its first entry, and does not know yet which voters respond.
    NewLeader,
    /// Unless the other voters can elect a leader among themselves, a successor would need the link to this node, too.
    Leader { can_others_elect: bool },
}

/// The observations of an election timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Silence {
    /// Time since this replica last had a leader.
    pub(super) duration: Duration,
    /// Time for which voters reject candidates after a message of their leader.
    pub(super) election_timeout: Duration,
    /// Position among the candidates, from 0. `None` if this replica is not a voter that follows a leader: an election
    /// in progress must not be interrupted by another one, however slow the network is.
    pub(super) rank: Option<u32>,
    pub(super) is_node_unfit: bool,
    /// True if a voter other than this one and the last leader is on a node that is not slow.
    pub(super) has_healthy_candidate: bool,
    /// True if this replica has rejected a candidate during the silence, because its log is behind.
    pub(super) has_outdated_candidate: bool,
}

/// The output of [`decide`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Nothing is done.
    Keep,
    /// Revoke the lease, and transfer the leadership to this voter.
    Transfer(ReplicaId),
    /// A transfer is due after a pause. No membership change starts meanwhile, because it would delay the transfer.
    PostponeTransfer,
    /// Mark the appends, so that healthy followers hold them back and elect another leader.
    AskFollowers,
    /// Start an election when the silence has lasted this long.
    Elect { after: Duration },
    /// Start no election until the silence has lasted this long. The replica still votes, and accepts a transfer.
    DeferElections { until: Duration },
}

impl Symptoms {
    /// Returns true if this replica leads, but hangs in an entry. One that already serves gets much more time: a transfer
    /// would leave the client of a long command without its reply.
    pub(crate) fn is_stuck(self) -> bool {
        match self.role {
            Role::Follower => false,
            Role::NewLeader => self.stuck_for >= STUCK_MIN,
            Role::Leader { .. } => self.stuck_for >= LAG_MAX,
        }
    }

    /// Returns true if this replica leads, but any fit voter would serve better.
    pub(crate) fn needs_successor(self) -> bool {
        match self.role {
            _ if self.is_stuck() => true,
            Role::Follower | Role::NewLeader => false,
            // Without any responses, a transfer would fail, and this replica could not lead when the network works again.
            Role::Leader { can_others_elect } => {
                self.is_node_unfit || can_others_elect && self.lease == LeaseStatus::ResponsesLate
            }
        }
    }
}

/// Decides whether the leader is replaced, and how.
pub(super) fn decide(observations: Observations) -> Action {
    match observations {
        Observations::Leader(leader) => decide_as_leader(leader),
        Observations::Silence(silence) => decide_in_silence(silence),
    }
}

/// A leader that needs a successor takes any fit voter, even if it is the planned leader itself: the next one does not
/// return the leadership before this replica has been fit for some time.
fn decide_as_leader(leader: Leader) -> Action {
    let Leader { symptoms, successors, .. } = leader;
    let is_urgent = symptoms.needs_successor();
    if let Some(successor) = successors.fit.filter(|_| is_urgent).or(successors.planned) {
        let must_pause = leader.since_transfer.is_some_and(|time| time < TRANSFER_PAUSE)
            || !is_urgent && leader.since_election.is_some_and(|time| time < ELECTED_PAUSE);
        return if must_pause { Action::PostponeTransfer } else { Action::Transfer(successor) };
    }
    let is_replaceable = match symptoms.role {
        Role::Follower => false,
        // The followers check their links themselves.
        Role::NewLeader => true,
        Role::Leader { can_others_elect } => can_others_elect,
    };
    let cannot_serve = symptoms.lease != LeaseStatus::Sufficient
        || leader.event_loop == NodeHealth::Starved && leader.has_lease_expired;
    if is_replaceable && cannot_serve { Action::AskFollowers } else { Action::Keep }
}

/// A slow leader delays all writes and soon loses the leadership again, but it is better than none. So a replica on a slow
/// node leaves elections to the others only for a while, and only until one of them turns out to lack entries.
fn decide_in_silence(silence: Silence) -> Action {
    let until = DEFERRED_TIMEOUTS_COUNT * silence.election_timeout;
    let can_defer = silence.has_healthy_candidate && !silence.has_outdated_candidate;
    if silence.is_node_unfit && can_defer && silence.duration < until {
        return Action::DeferElections { until };
    }
    let Some(rank) = silence.rank else { return Action::Keep };
    // A candidate that cannot win has used its turn.
    let rank = if silence.has_outdated_candidate { 0 } else { rank };
    Action::Elect {
        after: silence.election_timeout + FIRST_CANDIDATE_DELAY + rank * CANDIDATE_SPACING,
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{AskFollowers, DeferElections, Elect, Keep, PostponeTransfer, Transfer};
    use super::LeaseStatus::{Missing, ResponsesLate, Sufficient};
    use super::NodeHealth::{Degraded, Starved};
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const FIT: ReplicaId = ReplicaId::new(2);
    const PLANNED: ReplicaId = ReplicaId::new(3);

    fn leader(role: Role, lease: LeaseStatus) -> Leader {
        Leader { symptoms: Symptoms { role, lease, ..Symptoms::default() }, ..Leader::default() }
    }

    fn ready(lease: LeaseStatus) -> Leader {
        leader(Role::Leader { can_others_elect: true }, lease)
    }

    /// A leader without which the others are no majority.
    fn needed(lease: LeaseStatus) -> Leader {
        leader(Role::Leader { can_others_elect: false }, lease)
    }

    impl Leader {
        fn slow(self) -> Self {
            Self { symptoms: Symptoms { is_node_unfit: true, ..self.symptoms }, ..self }
        }

        fn expired(self, event_loop: NodeHealth) -> Self {
            Self { event_loop, has_lease_expired: true, ..self }
        }

        fn fit(self) -> Self {
            Self { successors: Successors { fit: Some(FIT), ..self.successors }, ..self }
        }

        fn planned(self) -> Self {
            Self { successors: Successors { planned: Some(PLANNED), ..self.successors }, ..self }
        }

        fn elected(self, ago_ms: u32) -> Self {
            Self { since_election: Some(ago_ms * MS), ..self }
        }

        fn transferred(self, ago_ms: u32) -> Self {
            Self { since_transfer: Some(ago_ms * MS), ..self }
        }
    }

    #[test]
    fn each_state_of_a_leader_has_its_action() {
        let healthy = ready(Sufficient);
        let table = [
            ("healthy", healthy.fit(), Keep),
            ("slow node", healthy.slow().fit(), Transfer(FIT)),
            ("slow node, no successor", healthy.slow(), Keep),
            ("slow node, needed", needed(Sufficient).slow().fit(), Transfer(FIT)),
            ("slow node, not ready", leader(Role::NewLeader, Sufficient).slow().fit(), Keep),
            ("slow node, just elected", healthy.slow().fit().elected(0), Transfer(FIT)),
            ("slow node, in a pause", healthy.slow().fit().transferred(1999), PostponeTransfer),
            ("slow node, after it", healthy.slow().fit().transferred(2000), Transfer(FIT)),
            ("late responses", ready(ResponsesLate).fit(), Transfer(FIT)),
            ("late responses, no successor", ready(ResponsesLate), AskFollowers),
            ("late responses, needed", needed(ResponsesLate).fit(), Keep),
            ("no responses", ready(Missing).fit(), AskFollowers),
            ("no responses, needed", needed(Missing).fit(), Keep),
            ("no first lease", leader(Role::NewLeader, Missing), AskFollowers),
            ("starved, lease expired", healthy.expired(Starved), AskFollowers),
            ("starved, lease valid", Leader { event_loop: Starved, ..healthy }, Keep),
            ("starved, needed", needed(Sufficient).expired(Starved), Keep),
            ("one pause", healthy.expired(Degraded), Keep),
            ("deposed", leader(Role::Follower, Missing).slow().fit().expired(Starved), Keep),
            ("plan", healthy.fit().planned(), Transfer(PLANNED)),
            ("plan, just elected", healthy.planned().elected(999), PostponeTransfer),
            ("plan, later", healthy.planned().elected(1000), Transfer(PLANNED)),
            ("plan, in a pause", healthy.planned().transferred(1999), PostponeTransfer),
            ("plan, slow node", healthy.slow().fit().planned(), Transfer(FIT)),
            ("plan, slow node, none fit", healthy.slow().planned().elected(0), Transfer(PLANNED)),
        ];
        for (case, leader, action) in table {
            assert_eq!(decide(Observations::Leader(leader)), action, "{case}");
        }
    }

    #[test]
    fn each_state_of_an_election_timer_has_its_action() {
        let second = Silence {
            duration: 899 * MS,
            election_timeout: 450 * MS,
            rank: Some(1),
            is_node_unfit: false,
            has_healthy_candidate: true,
            has_outdated_candidate: false,
        };
        let slow = Silence { is_node_unfit: true, ..second };
        let (elect, defer) =
            (|ms: u32| Elect { after: ms * MS }, DeferElections { until: 900 * MS });
        let table = [
            ("first candidate", Silence { rank: Some(0), ..second }, elect(460)),
            ("second candidate", second, elect(500)),
            (
                "the first is outdated",
                Silence { has_outdated_candidate: true, ..second },
                elect(460),
            ),
            ("no candidate", Silence { rank: None, ..second }, Keep),
            ("slow", slow, defer),
            ("slow, during an election", Silence { rank: None, ..slow }, defer),
            ("slow, nobody has won", Silence { duration: 900 * MS, ..slow }, elect(500)),
            ("slow, like all", Silence { has_healthy_candidate: false, ..slow }, elect(500)),
            ("slow, but needed", Silence { has_outdated_candidate: true, ..slow }, elect(460)),
        ];
        for (case, silence, action) in table {
            assert_eq!(decide(Observations::Silence(silence)), action, "{case}");
        }
    }
}
