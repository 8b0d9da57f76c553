//! The nodes that should not lead, as the server reports them to its replicas.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_ring::{GroupId, NodeId};

/// Nodes that get or keep a leadership only if no other node can take it. The local node may be among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnfitNodes {
    /// The nodes that are too slow to lead.
    pub slow: BTreeSet<NodeId>,
    /// For each group, the nodes with worse links than another of its voters.
    pub poorly_linked: BTreeMap<GroupId, BTreeSet<NodeId>>,
}

impl UnfitNodes {
    pub(super) fn contains(&self, group: GroupId, node: NodeId) -> bool {
        self.slow.contains(&node)
            || self.poorly_linked.get(&group).is_some_and(|nodes| nodes.contains(&node))
    }
}
