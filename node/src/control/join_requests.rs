//! Answers to nodes that search for a cluster, and to join requests. Only the controller's leader admits
//! members; other nodes return its address.

use std::sync::Arc;

use scatterhoard_cluster::Target;
use scatterhoard_ring::{ChangeError, ClusterMap, MapChange, Member, NodeId};
use scatterhoard_wire::{decode, encode};
use tokio::time::Instant;
use tracing::info;

use crate::control::context::ControlContext;
use crate::control::controller_client;
use crate::control::membership::{REQUEST_TIMEOUT, discover_request};
use crate::control::messages::{DiscoverRequest, DiscoverResponse, JoinRequest, JoinResponse};
use crate::peer::kind::RequestKind;

/// Answers a discovery request with the cluster of this node, and records the sender.
pub(crate) fn handle_discover(
    core: &ControlContext,
    request: &DiscoverRequest,
) -> DiscoverResponse {
    let map = core.shared.cluster_map.newest();
    let phase = match map {
        None => core.bootstrap.handle_request(core.shared.endpoints.peer, request),
        Some(_) => core.bootstrap.phase(),
    };
    if map.is_some() && request.cluster.is_none() {
        core.recovery.record_searching(request.addr);
    }
    DiscoverResponse {
        cluster: map.as_ref().map(|map| map.cluster),
        epoch: map.map(|map| map.epoch).unwrap_or_default(),
        phase,
        exclusive_name: core.shared.exclusive_name().map(str::to_owned),
    }
}

/// Decides about a join request, as the controller's leader. Other nodes return the leader's address.
pub(crate) async fn handle_join(core: &Arc<ControlContext>, request: JoinRequest) -> JoinResponse {
    let JoinRequest { member } = request;
    let Some(map) = core.shared.cluster_map.newest() else { return JoinResponse::NoLeader };
    if !controller_client::is_leader(core) {
        let leader = controller_client::leader_address(core, &map);
        return leader.map_or(JoinResponse::NoLeader, JoinResponse::LeaderAt);
    }
    if map.members.contains_key(&member.node) {
        return admitted(&map);
    }
    if let Err(error) = map.check_version_of(&member) {
        return JoinResponse::Refused(format!(
            "{error}. The cluster requires that version, so a rollback is not possible: install a later release"
        ));
    }
    let is_name_exclusive = match verify_peer_address(core, &member).await {
        Ok(exclusive_name) => exclusive_name.as_ref() == Some(&member.name),
        Err(reason) => return JoinResponse::Retry(reason),
    };
    let replaces = match replaced_member(core, &map, &member, is_name_exclusive) {
        Ok(replaces) => replaces,
        Err(response) => return response,
    };
    info!(name = %member.name, node = %member.node, ?replaces, "join request received");
    match controller_client::propose(core, &MapChange::AddMember { member, replaces }).await {
        Ok(Ok(map)) => admitted(&map),
        Ok(Err(ChangeError::AlreadyMember(_))) => {
            core.shared.cluster_map.newest().map_or(JoinResponse::NoLeader, |map| admitted(&map))
        }
        // The cluster map has changed since the decision; the next attempt uses the new one.
        Ok(Err(error)) => JoinResponse::Retry(error.to_string()),
        Err(error) => JoinResponse::Retry(error.to_string()),
    }
}

fn admitted(map: &ClusterMap) -> JoinResponse {
    JoinResponse::Admitted(Box::new(map.clone()))
}

/// The member that the joining node replaces, because its process has ended. `Err` if the name of the node
/// belongs to a member that may still run.
fn replaced_member(
    core: &ControlContext,
    map: &ClusterMap,
    member: &Member,
    is_name_exclusive: bool,
) -> Result<Option<NodeId>, JoinResponse> {
    let (name, addr) = (&member.name, member.endpoints.peer);
    let Some(namesake) = map.member_named(name) else {
        // The address is now bound by the process that sent the request.
        let same_address = map.members.values().find(|other| other.endpoints.peer == addr);
        return Ok(same_address.map(|old| old.node));
    };
    let other_addr = namesake.endpoints.peer;
    if other_addr == addr {
        return Ok(Some(namesake.node));
    }
    if is_name_exclusive {
        // Happens only if a second process was started with the same exclusive name, which is not allowed.
        return match namesake.node == core.shared.node
            || core.shared.peers.is_connected(namesake.node)
        {
            true => Err(JoinResponse::Retry(format!(
                "the exclusive name {name:?} belongs to the node at {other_addr}, which is still connected"
            ))),
            false => Ok(Some(namesake.node)),
        };
    }
    Err(match core.partitions.views.borrow().alive.contains_key(&namesake.node) {
        true => JoinResponse::Refused(format!(
            "the name {name:?} belongs to the live node at {other_addr}; give this one another --name"
        )),
        false => JoinResponse::Retry(format!(
            "the name {name:?} belongs to an unresponsive node; it is free once that node is removed"
        )),
    })
}

/// Verifies that the joining node is bound to its advertised peer address: the handshake there identifies the
/// node. Only this proves that the previous process at that address has ended. Returns the node's exclusive
/// name.
async fn verify_peer_address(
    core: &ControlContext,
    member: &Member,
) -> Result<Option<String>, String> {
    let addr = member.endpoints.peer;
    let to = Target { node: member.node, addr };
    let body = encode(&discover_request(core)).into();
    let by = Instant::now() + REQUEST_TIMEOUT;
    match core.call(to, RequestKind::Discover, body, by).await {
        Ok(response) => {
            Ok(decode::<DiscoverResponse>(&response).ok().and_then(|it| it.exclusive_name))
        }
        Err(error) => Err(format!(
            "this node cannot be reached at its own peer address {addr} ({error}); see --advertise"
        )),
    }
}
