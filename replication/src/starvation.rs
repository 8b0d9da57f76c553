//! Failover from a leader whose node is starved of CPU time. Pure.
//!
//! Such a leader cannot renew its lease, but its late messages still prevent an election. A leadership transfer takes
//! it seconds, because each of the steps waits for a turn of its event loop. So it only marks its appends, and healthy
//! followers hold them back until they have elected another leader. That is as safe as any delay in the network. If all
//! nodes have the same problem, no follower is healthy, and the leader stays.

use std::time::Duration;

use tokio::time::Instant;

use crate::RaftTimers;

/// Time for which appends are held back, in maximum election timeouts: one for the follower's lease to end, and one
/// for the elections.
const HOLD_TIMEOUTS_COUNT: u32 = 2;

/// Minimum time between two attempts. If no other replica can be elected, a starved leader is better than none.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);

/// The health of the local node, as measured by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeHealth {
    /// No recent delays.
    #[default]
    Healthy,
    /// The node or its link is slow, or was recently.
    Degraded,
    /// The event loop is late again and again.
    Starved,
}

/// A follower's attempts to replace a starved leader.
#[derive(Debug, Default)]
pub(crate) struct StarvedLeader {
    last_attempt: Option<Instant>,
}

impl StarvedLeader {
    /// The time until which a marked append is held back; `None`: it is processed at once.
    pub(crate) fn hold_until(
        &mut self,
        now: Instant,
        follower: NodeHealth,
        timers: RaftTimers,
    ) -> Option<Instant> {
        let is_due = self.last_attempt.is_none_or(|at| now >= at + ATTEMPT_INTERVAL);
        if is_due && follower == NodeHealth::Healthy {
            self.last_attempt = Some(now);
        }
        // Large appends use another connection. They wait for the same attempt.
        let hold = HOLD_TIMEOUTS_COUNT * Duration::from_millis(timers.election_ms_max.into());
        self.last_attempt.map(|at| at + hold).filter(|&until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMERS: RaftTimers =
        RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 };

    #[test]
    fn only_a_healthy_follower_holds_appends_back_and_only_once_in_a_while() {
        let (mut leader, start, ms) =
            (StarvedLeader::default(), Instant::now(), Duration::from_millis);
        let mut hold = |at, health| leader.hold_until(start + ms(at), health, TIMERS);
        assert_eq!(hold(0, NodeHealth::Degraded), None);
        assert_eq!(hold(0, NodeHealth::Starved), None);
        assert_eq!(hold(100, NodeHealth::Healthy), Some(start + ms(1000)));
        assert_eq!(hold(500, NodeHealth::Healthy), Some(start + ms(1000)));
        assert_eq!(hold(1000, NodeHealth::Healthy), None);
        assert_eq!(hold(10_100, NodeHealth::Healthy), Some(start + ms(11_000)));
    }
}
