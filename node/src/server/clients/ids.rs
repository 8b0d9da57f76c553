//! Client ids: each node counts upwards from a random number, which is a part of its node id.
//!
//! So ids are unique in the cluster in the same way as node ids: two given clients have the same id with a probability of
//! 2^-52. They stay below 2^53, which JavaScript represents exactly.
//!
//! Rejected: ranges from the controller, because clients connect before their node has joined.

use scatterhoard_ring::{ClusterMap, NodeId};

const BASE_BITS: u32 = 52;

/// Upper bound of the clients in the life of a process: 10,000 per second for three years.
const RANGE_IDS_COUNT: u64 = 1 << 40;

/// The number before the first client id of a node.
pub(super) fn base_of(node: NodeId) -> u64 {
    node.number() % (1 << BASE_BITS)
}

/// Returns true if a node may have a client with this id.
pub(super) fn may_have(node: NodeId, id: u64) -> bool {
    (1..=RANGE_IDS_COUNT).contains(&id.saturating_sub(base_of(node)))
}

/// The member that a client with this id is connected to, if the client exists.
pub(crate) fn node_of(map: &ClusterMap, id: u64) -> Option<NodeId> {
    map.members.keys().copied().filter(|&node| may_have(node, id)).max_by_key(|&node| base_of(node))
}
