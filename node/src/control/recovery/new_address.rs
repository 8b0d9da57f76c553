//! The start from a folder at an address that its map lacks. The folder may be a copy, and the original cluster running.
//!
//! So the node must reach its cluster through `--join`, or through a caller if its `--join` is absent or [unchanged](join_note). Until
//! then, it only fetches the maps at the old addresses, which tells the nodes there nothing, and adopts none of them. It returns through
//! these addresses only with such a list, and if its cluster misses it.
//!
//! A copy may also get an address that its map has. So a changed list with a new address in place of a member counts like a new address.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use futures_util::future::join_all;
use scatterhoard_cluster::Target;
use scatterhoard_ring::{ClusterMap, NodeId, Place};
use tokio::time::Instant;

use super::answer::TIMEOUT;
use super::collect::Collection;
use super::{join_note, node_name, record_of};
use crate::control::context::ControlContext;
use crate::control::discovery::join_list::Addresses;
use crate::control::discovery::own_address::{is_recorded, listed};
use crate::control::messages::FetchMapRequest;
use crate::peer::request::Request as _;

/// The findings at the old addresses.
pub(crate) struct Probe {
    pub(crate) place: Place,
    /// The name and the address of a node at which the cluster answers.
    pub(crate) original: Option<String>,
    /// The address at which an earlier process of this folder still runs.
    pub(crate) former_at: Option<SocketAddr>,
}

/// Compares `--join` with its note, and with the members. Must precede each round of a start.
pub(super) async fn compare_list(core: &ControlContext, map: &ClusterMap, list: &Addresses) {
    let own = core.shared.endpoints.peer;
    // A silent list is not absent: the first of several copies has one.
    let has_list = !list.unresolved.is_empty() || list.resolved.iter().any(|&it| it != own);
    let is_other = has_list && !join_note::is_unchanged(core, list).await;
    let has_new =
        !list.unresolved.is_empty() || list.resolved.iter().any(|&it| !is_recorded(map, it));
    let is_dropped =
        |it: &SocketAddr| *it != own && is_recorded(map, *it) && !list.resolved.contains(it);
    let replaces_member =
        is_other && has_new && join_note::noted_list(core).await.iter().any(is_dropped);
    core.discovery.address.record_list(is_other, replaces_member);
}

/// `former`: the earlier processes of the folder.
pub(crate) async fn probe(
    core: &ControlContext,
    collection: &Collection,
    former: &BTreeSet<NodeId>,
) -> Probe {
    if core.discovery.address.may_contact_members(&core.shared) {
        return Probe { place: Place::Known, original: None, former_at: None };
    }
    let own = &collection.cluster_map;
    let last = Vec::from_iter(listed(own).filter(|it| former.contains(&it.0)));
    let fetch = |(node, addr)| async move {
        let by = Instant::now() + TIMEOUT;
        Some((
            addr,
            FetchMapRequest.call(&core.shared.peers, Target { node, addr }, by).await.ok()?,
        ))
    };
    let list = &collection.answers.join_list;
    let old = listed(own)
        .filter(|it| !list.resolved.contains(&it.1) && it.1 != core.shared.endpoints.peer);
    let (any, running) = tokio::join!(
        join_all(old.map(|(_, addr)| fetch((NodeId::default(), addr)))),
        join_all(last.iter().copied().map(fetch)),
    );
    // The list may name a node by another address than the one that it advertises.
    let is_in_list = |addr| {
        let mut answers = collection.answers.by_address.values();
        answers.any(|it| Some(it.info.node) == core.shared.peers.node_at(addr))
    };
    let maps =
        any.into_iter().flatten().filter(|it| it.1.cluster == own.cluster && !is_in_list(it.0));
    let maps = Vec::from_iter(maps);
    let is_missed = |&(node, old): &(NodeId, SocketAddr)| {
        maps.iter().all(|(addr, map)| *addr != old && misses(map, own, node))
    };
    let may_return = core.discovery.address.may_follow_callers(&core.shared);
    let place = match maps.is_empty() {
        true => Place::New,
        false if may_return && !last.is_empty() && last.iter().all(is_missed) => Place::Missed,
        false => Place::BesideCluster,
    };
    let original = maps.first().map(|(addr, map)| {
        listed(map).find(|it| it.1 == *addr).map_or(addr.to_string(), |it| node_name(map, it.0))
    });
    Probe { place, original, former_at: running.into_iter().flatten().next().map(|it| it.0) }
}

/// Returns true if the map has admitted no successor of a process of the map `own`.
fn misses(map: &ClusterMap, own: &ClusterMap, node: NodeId) -> bool {
    let Some(old) = record_of(own, node).filter(|_| own.epoch < map.epoch) else { return true };
    let mut others = map.members.values().filter(|it| !own.lists(it.node));
    // The map forgets a process when it admits one with its folder, under any name.
    let is_remembered = map.lists(node) || map.recovery.silent.contains(&node);
    others.all(|it| is_remembered && it.name != old.name && it.endpoints.peer != old.peer)
}
