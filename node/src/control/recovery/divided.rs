//! Pairs of members that could not serve a partition with two replicas. The planner avoids them until they are connected.
//!
//! They are only hints, so the next leader of the controller may lack them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, Feature, GroupId, NodeId};

use super::answer;
use crate::control::context::ControlContext;

/// Longer than the interval at which a node records its connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Each pair, in both orders.
#[derive(Default)]
pub(crate) struct DividedPairs(Mutex<BTreeSet<(NodeId, NodeId)>>);

impl DividedPairs {
    pub(crate) fn all(&self) -> BTreeSet<(NodeId, NodeId)> {
        self.0.lock().clone()
    }

    /// Records that replicas of this group must retire.
    pub(super) fn record(&self, map: &ClusterMap, group: GroupId) {
        if let Some([one, other]) = map.placement(group).map(|it| &it.replicas[..])
            && map.versions.allows(Feature::RecoveryRecords)
        {
            self.0.lock().extend([(one.node, other.node), (other.node, one.node)]);
        }
    }
}

/// Forgets the pairs that are connected again, or no longer members.
pub(super) async fn serve(core: Arc<ControlContext>) {
    while core.shared.next_tick(CHECK_INTERVAL).await {
        let Some(map) = core.shared.cluster_map.newest() else { continue };
        for (one, other) in core.recovery.divided.all() {
            if !is_divided(&core, &map, one, other).await {
                core.recovery.divided.0.lock().remove(&(one, other));
            }
        }
    }
}

async fn is_divided(core: &ControlContext, map: &ClusterMap, one: NodeId, other: NodeId) -> bool {
    let Some((member, _)) = map.members.get(&one).zip(map.members.get(&other)) else {
        return false;
    };
    let answer = answer::query(core, map, member.endpoints.peer).await;
    !answer.is_ok_and(|it| {
        it.info
            .last_seen
            .iter()
            .any(|(node, seen)| *node == other && seen.connected < CHECK_INTERVAL)
    })
}
