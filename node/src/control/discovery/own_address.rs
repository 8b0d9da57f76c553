//! The address of this node, compared with those that a map has recorded. `recovery/new_address.rs` has the rules for a new one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use scatterhoard_ring::{ClusterMap, NodeId, Side};

use crate::control::context::ControlContext;
use crate::shared::Shared;

/// The members and the removed members, with their addresses.
pub(crate) fn listed(map: &ClusterMap) -> impl Iterator<Item = (NodeId, SocketAddr)> {
    let removed = map.removed_members.iter().map(|(&node, it)| (node, it.peer));
    map.members.values().map(|it| (it.node, it.endpoints.peer)).chain(removed)
}

/// The peer address of this node, compared with the map in its folder.
pub(crate) struct OwnAddress {
    is_new: bool,
    /// True while `--join` has other nodes than when this folder was last admitted.
    has_other_list: AtomicBool,
    /// True while that list also has a new address, and has dropped a member. The node may then be a copy at a reused address.
    replaces_member: AtomicBool,
    has_reached_cluster: AtomicBool,
}

/// Returns true if the map has a process at this address.
pub(crate) fn is_recorded(map: &ClusterMap, addr: SocketAddr) -> bool {
    listed(map).any(|it| it.1 == addr)
        || map.recovery.tie_breaker.as_ref().is_some_and(|it| it.1.peer == addr)
}

impl OwnAddress {
    pub(crate) fn new(shared: &Shared) -> Self {
        let saved = shared.cluster_map.newest();
        let is_new = saved.is_some_and(|map| !is_recorded(&map, shared.endpoints.peer));
        let [has_other_list, replaces_member, has_reached_cluster] = [(); 3].map(|()| false.into());
        Self { is_new, has_other_list, replaces_member, has_reached_cluster }
    }

    /// Returns true while this node starts at a new address, or with a list that replaces a member.
    pub(crate) fn is_new(&self, shared: &Shared) -> bool {
        (self.is_new || self.replaces_member.load(Ordering::SeqCst)) && !shared.is_admitted()
    }

    /// Returns true if this node may use the addresses in its map.
    pub(crate) fn may_contact_members(&self, shared: &Shared) -> bool {
        !self.is_new(shared) || self.has_reached_cluster.load(Ordering::SeqCst)
    }

    /// Returns true if this node may contact those that have called it. The original of a copy calls the addresses that it has had.
    pub(crate) fn may_follow_callers(&self, shared: &Shared) -> bool {
        self.may_contact_members(shared) || !self.has_other_list.load(Ordering::SeqCst)
    }

    pub(crate) fn record_list(&self, is_other: bool, replaces_member: bool) {
        self.has_other_list.store(is_other, Ordering::SeqCst);
        self.replaces_member.store(is_other && replaces_member, Ordering::SeqCst);
    }

    pub(crate) fn record_reached_cluster(&self) {
        self.has_reached_cluster.store(true, Ordering::SeqCst);
    }
}

/// For an original: returns true if a descendant has started at new addresses without this node, and its sender is
/// neither in `--join` nor in the map.
pub(crate) fn may_be_copy(core: &ControlContext, other: &Side, sender: SocketAddr) -> bool {
    let Some(map) = core.shared.cluster_map.newest() else { return false };
    let has_promised = |creator| {
        let mut folders = core.shared.storage.iter().map(|it| &it.folder);
        folders.any(|folder| folder.update_promises(|it| it.candidates.contains_key(&creator)))
    };
    let mut later = other.ancestors.iter().filter(|it| map.epoch.generation < it.id.0);
    later.any(|it| !it.moved.is_empty() && !has_promised(it.id.1))
        && !core.discovery.address.is_new(&core.shared)
        && !is_recorded(&map, sender)
        && !core.discovery.join_list.latest().contains(&sender)
}
