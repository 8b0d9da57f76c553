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
    /// Another node leads.
    Follower,
}

/// The silence of each member.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    times: BTreeMap<NodeId, Duration>,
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
        if standing != Standing::Leader || elapsed > GAP_MAX {
            self.times.clear();
        }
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
        self.times.iter().filter(|(_, time)| **time >= time_min).map(|(&node, _)| node).collect()
    }
}
