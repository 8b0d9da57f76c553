//! Answers to join requests. Only the controller's leader admits members; other nodes return its address.

use std::sync::Arc;

use scatterhoard_ring::{
    ChangeError, ClusterMap, MapChange, Member, NodeId, PersistenceMode, RemovedMember,
};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::control::admission::membership::REQUEST_TIMEOUT;
use crate::control::admission::takeover;
use crate::control::context::ControlContext;
use crate::control::discovery::callers::discover_request;
use crate::control::map::controller_client;
use crate::control::map::metadata;
use crate::control::messages::{JoinRequest, JoinResponse};
use crate::control::recovery::{answer, ended};
use crate::peer::request::{CallError, Request as _, member_target};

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
    if core.shared.settings.is_importing() {
        return JoinResponse::Retry(takeover::IMPORTING.to_owned());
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
    let (name, node) = (member.name.clone(), member.node);
    let replaces = replaced_member(core, &map, &member, is_name_exclusive).await;
    let ends_saving = map.persistence.is_on() && core.shared.has_default_folder();
    let Ok(_saving) = ends_saving.then(|| core.admission.saving.try_lock()).transpose() else {
        return JoinResponse::Retry("it stops, or admits another node".to_owned());
    };
    let change = match (map.persistence.is_on() && !ends_saving, replaces) {
        (true, replaces) => admission_with_folder(core, &map, member, replaces).await,
        (false, Ok(replaces)) => {
            end_saving(core, &map).await.map(|()| MapChange::AddMember { member, replaces })
        }
        (false, Err(response)) => Err(response),
    };
    let change = match change {
        Ok(change) => change,
        Err(response) => return response,
    };
    if let MapChange::AddMember { replaces, .. } | MapChange::AddMemberWithFolder { replaces, .. } =
        &change
    {
        info!(%name, %node, ?replaces, "join request received");
    }
    match controller_client::propose(core, &change).await {
        Ok(Ok(map)) => admitted(&map),
        Ok(Err(ChangeError::AlreadyMember(_))) => {
            core.shared.cluster_map.newest().map_or(JoinResponse::NoLeader, |map| admitted(&map))
        }
        // The cluster map has changed since the decision; the next attempt uses the new one.
        Ok(Err(error)) => JoinResponse::Retry(error.to_string()),
        Err(error) => JoinResponse::Retry(error.to_string()),
    }
}

/// Turns off the persistence of a [default folder](crate::shared::Shared::has_default_folder), and makes its files void. They would
/// lack the writes of other nodes, and SIGTERM would hand over nothing.
async fn end_saving(core: &Arc<ControlContext>, map: &ClusterMap) -> Result<(), JoinResponse> {
    let storage = core.shared.storage.as_ref().filter(|_| core.shared.has_default_folder());
    let Some(storage) = storage else { return Ok(()) };
    let retry = |error: &dyn ToString| JoinResponse::Retry(error.to_string());
    if map.persistence.is_on() {
        let change = MapChange::SetPersistence { mode: PersistenceMode::Off };
        let result = controller_client::propose(core, &change).await;
        result.map_err(|it| retry(&it))?.map_err(|it| retry(&it))?;
        warn!(
            "a second node joins, so keys are no longer saved; to save them, give all nodes --data-dir"
        );
    }
    let map = core.shared.cluster_map.newest().filter(|it| !it.persistence.is_on());
    storage.folder.save_map(map.ok_or(JoinResponse::NoLeader)?).await.map_err(|it| retry(&it))
}

/// The change that admits a node while persistence is on. `replaces` is the result of [`replaced_member`].
async fn admission_with_folder(
    core: &Arc<ControlContext>,
    map: &ClusterMap,
    member: Member,
    replaces: Result<Option<NodeId>, JoinResponse>,
) -> Result<MapChange, JoinResponse> {
    if !member.build().has_data_dir {
        let mode = map.persistence.mode;
        return Err(JoinResponse::Refused(format!(
            "the cluster has persistence ({mode}): start this node with --data-dir"
        )));
    }
    let answer = answer::query(core, map, member.endpoints.peer)
        .await
        .ok()
        .filter(|it| it.info.node == member.node);
    let Some((folder, answer)) = answer.and_then(|mut it| Some((it.folder.take()?, it))) else {
        return Err(JoinResponse::Retry("no answer about the data folder".to_owned()));
    };
    let current = metadata::current_map(core, Instant::now() + REQUEST_TIMEOUT)
        .await
        .ok_or(JoinResponse::NoLeader)?;
    if answer.cluster == Some(map.cluster) && answer.info.epoch > current.epoch {
        return Err(JoinResponse::Refused(format!(
            "the data folder {} is newer than the cluster, which was started without it; stop all nodes and start them \
             with their newest folders, or start this one with an empty folder",
            answer.path
        )));
    }
    if answer.is_fork {
        return Err(JoinResponse::Retry(format!("{} has another history", core.shared.name)));
    }
    ended::merge_decisions(core, map, &answer);
    let ended = core.recovery.ended(map);
    let moved = folder
        .processes
        .iter()
        .copied()
        .find(|it| ended.contains(it) && map.members.contains_key(it));
    let replaces = match (replaces, moved) {
        (Ok(None) | Err(_), Some(old)) => Some(old),
        (replaces, _) => replaces?,
    };
    if replaces.is_some_and(|old| !folder.processes.contains(&old)) {
        warn!(
            member.name,
            answer.path,
            "a node has returned with an empty, older or other data folder; it gets its data from the others"
        );
    }
    let has_ended = |node: &NodeId| {
        let is_same = |it: &RemovedMember| {
            it.peer == member.endpoints.peer
                || answer.info.exclusive_name.as_ref() == Some(&it.name)
        };
        Some(*node) == replaces
            || ended.contains(node)
            || map.removed_members.get(node).is_some_and(is_same)
    };
    let inherits = folder.processes.into_iter().filter(has_ended).collect();
    Ok(MapChange::AddMemberWithFolder { member, replaces, inherits })
}

fn admitted(map: &ClusterMap) -> JoinResponse {
    JoinResponse::Admitted(Box::new(map.clone()))
}

/// The member that the joining node replaces, because its process has ended. `Err` if the name of the node
/// belongs to a member that may still run.
async fn replaced_member(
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
    // Nodes may have got each other's addresses.
    let has_other_process = || async {
        answer::query(core, map, other_addr).await.is_ok_and(|it| it.info.node != namesake.node)
    };
    if other_addr == addr
        || !core.shared.peers.is_connected(namesake.node) && has_other_process().await
    {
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
    let by = Instant::now() + REQUEST_TIMEOUT;
    match discover_request(core).call(&core.shared.peers, member_target(member), by).await {
        Ok(response) => Ok(response.exclusive_name),
        Err(CallError::Malformed(_)) => Ok(None),
        Err(error) => Err(format!(
            "this node cannot be reached at its own peer address {addr} ({error}); see --advertise"
        )),
    }
}
