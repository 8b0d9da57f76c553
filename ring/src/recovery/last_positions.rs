//! The last positions of an ended process without a data folder. Its successor reads them from the state directory.
//!
//! They have no data. But a copy that is not behind them has all that the process has acknowledged, and stands in for its final copy.

use serde::{Deserialize, Serialize};

use super::{Case, CopyInfo, Evidence, LogPosition};
use crate::{ClusterId, Epoch, Generation, GroupId, NodeId};

/// Upper bounds for all that a process has acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastPositions {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The process.
    pub node: NodeId,
    /// The ends of its logs. Those of partitions are known only after a clean stop.
    pub logs: Vec<(GroupId, Generation, LogPosition)>,
    /// It has acknowledged no later change of the map.
    pub epoch: Epoch,
    /// The latest generation of the controller that it has supported while nodes were absent.
    pub promised: Generation,
}

impl LastPositions {
    /// The end of one log.
    #[must_use]
    pub fn end_of(&self, group: GroupId) -> Option<(Generation, LogPosition)> {
        self.logs.iter().filter(|it| it.0 == group).map(|it| (it.1, it.2)).max()
    }
}

impl Case<'_> {
    /// They are void for the controller after a promise: B supports C, which continues, and B restarts. It must not support A.
    pub(super) fn last_positions(&self, node: NodeId) -> Option<&LastPositions> {
        self.evidence.last_positions.values().find(|it| {
            (it.cluster, it.node) == (self.map.cluster, node)
                && self.has_ended(node)
                && (self.group != GroupId::Controller || it.promised <= self.generation)
        })
    }

    /// Returns true if a node has ended, and the copy has each commit that it took part in.
    ///
    /// A is silent, and B has ended. If the log of B was longer than that of C, A and B may have committed the rest.
    pub(super) fn stands_in_for(&self, copy: &CopyInfo, node: NodeId) -> bool {
        let end = self.last_positions(node).and_then(|it| it.end_of(self.group));
        end.is_some_and(|(generation, position)| {
            [generation, copy.replica.generation] == [self.generation; 2]
                && copy.is_whole()
                && Some(position) <= copy.replica.position
        })
    }

    /// No witness outweighs this: A is cut off, B and C create a generation and restart, and A would create it again.
    pub(super) fn has_later_epoch(&self, node: NodeId) -> bool {
        let Evidence { given_up, last_positions, binding, .. } = self.evidence;
        let is_ahead =
            |it: &LastPositions| *binding.get(&node).unwrap_or(&it.epoch) > self.map.epoch;
        !given_up.contains(&node)
            && last_positions.values().any(|it| it.node == node && is_ahead(it))
    }

    /// Returns true if the map or the copy has every decision of an ended voter of the controller.
    pub(super) fn knows_decisions_of(&self, copy: Option<&CopyInfo>, node: NodeId) -> bool {
        self.last_positions(node).is_some_and(|it| it.epoch <= self.map.epoch)
            || copy.is_some_and(|it| self.stands_in_for(it, node))
    }
}
