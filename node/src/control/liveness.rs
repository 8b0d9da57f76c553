//! The members to which clients can be sent, as this node sees them.

use std::collections::BTreeSet;

use scatterhoard_ring::{ClusterMap, Member, MemberState, NodeId};

use crate::shared::Shared;

/// Returns false if the process has ended, or is silent.
pub(crate) fn is_alive(shared: &Shared, member: &Member) -> bool {
    let (peers, node) = (&shared.peers, member.node);
    let has_ended = peers.is_refusing(member.endpoints.peer) && !peers.is_connected(node);
    node == shared.node || !(has_ended || peers.is_unresponsive(node))
}

/// The members that are alive and stay. If all of them leave, those that are alive.
pub(crate) fn usable_members(shared: &Shared, map: &ClusterMap) -> BTreeSet<NodeId> {
    let alive: Vec<_> = map.members.values().filter(|it| is_alive(shared, it)).collect();
    let stays = |it: &Member| it.state == MemberState::Active;
    let do_all_leave = !alive.iter().any(|it| stays(it));
    alive.into_iter().filter(|it| do_all_leave || stays(it)).map(|it| it.node).collect()
}
