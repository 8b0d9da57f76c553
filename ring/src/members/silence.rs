//! The time for which one node has had no contact with each member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{ClusterMap, NodeId};

/// A longer interval between two observations shows that this process was suspended and could not observe other
/// nodes.
const GAP_MAX: Duration = Duration::from_millis(1500);

/// A member counts as silent after this time. Gossip has found a running one by then.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The relation of an observer to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It leads the controller, and a quorum answers.
    Leader,
    /// Another node leads, and answers this one.
    Follower,
    /// It reaches no leader, so it may be cut off itself.
    Leaderless,
}

/// The silence of each member. Every node adds it up, and only contact resets it: otherwise, frequent elections would keep a dead
/// member for ever.
///
/// Time counts only while the observer runs and has a leader. Otherwise, the last node to reconnect after an outage of the network
/// would be removed at once.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    times: BTreeMap<NodeId, Duration>,
    /// The time for which the observer has led without a suspension. At first, its contacts may be out of date.
    led_for: Option<Duration>,
}

impl Silence {
    /// Records the present contacts. `elapsed` is the time since the last call.
    pub fn observe(
        &mut self,
        map: &ClusterMap,
        standing: Standing,
        elapsed: Duration,
        is_seen: impl Fn(NodeId) -> bool,
    ) {
        let counts = standing != Standing::Leaderless && elapsed <= GAP_MAX;
        let elapsed = if counts { elapsed } else { Duration::ZERO };
        let led_for = self.led_for.filter(|_| counts).map_or(Duration::ZERO, |it| it + elapsed);
        self.led_for = (standing == Standing::Leader).then_some(led_for);
        let unseen = map.members.keys().copied().filter(|&node| !is_seen(node));
        let time = |node| self.times.get(&node).map_or(Duration::ZERO, |&time| time + elapsed);
        self.times = unseen.map(|node| (node, time(node))).collect();
    }

    /// See [`Observed::silent`](crate::Observed::silent).
    #[must_use]
    pub fn silent(&self) -> BTreeSet<NodeId> {
        self.lasting(SILENT_AFTER)
    }

    /// See [`Observed::overdue`](crate::Observed::overdue).
    #[must_use]
    pub fn overdue(&self, map: &ClusterMap) -> BTreeSet<NodeId> {
        self.lasting(Duration::from_millis(map.settings.replace_after_ms.into()))
    }

    fn lasting(&self, time_min: Duration) -> BTreeSet<NodeId> {
        if self.led_for < Some(time_min.min(SILENT_AFTER)) {
            return BTreeSet::new();
        }
        self.times.iter().filter(|(_, time)| **time >= time_min).map(|(&node, _)| node).collect()
    }
}
