//! Collection of replica information while persistence is on: each node also reports its data folder.
//!
//! Nodes that are not members yet count, too. Otherwise the first one to join would win with an old copy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures_util::future::join_all;
use scatterhoard_cluster::{RpcError, Target};
use scatterhoard_ring::{
    ClusterId, ClusterMap, ClusterReplicaInfo, Epoch, FolderInfo, NodeId, PersistenceMode,
};
use scatterhoard_wire::{Versioned, decode, encode};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ballot::Ballot;
use super::collect::{self, CollectError, ReplicaInfoCollection, TIMEOUT, former_processes};
use super::{node_name, record_ended};
use crate::control::context::ControlContext;
use crate::control::controller_client;
use crate::control::join_list::Addresses;
use crate::control::join_requests;
use crate::control::maintenance;
use crate::control::membership;
use crate::control::messages::{DiscoverRequest, ReplicaInfoResponse};
use crate::peer::kind::RequestKind;

/// The state of a node's replicas and of its data folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderResponse {
    pub(crate) info: ReplicaInfoResponse,
    /// The cluster of its map, which may be a saved one.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) is_admitted: bool,
    leads_controller: bool,
    /// The highest ballot that it has promised.
    pub(super) ballot: Ballot,
    /// `None` without a folder, and while it is verified.
    pub(crate) folder: Option<FolderInfo>,
    /// The path of the folder; empty without one.
    pub(crate) path: String,
    /// Its saved map, if that has turned persistence off.
    pub(crate) turned_off: Option<(ClusterId, Epoch)>,
    pub(crate) time_ceiling_ms: u64,
    /// The step of persistence that all its replicas have followed.
    pub(crate) followed: Option<Epoch>,
    /// The decisions of operators. Nodes with new addresses learn them only from here.
    reported_ended: BTreeSet<NodeId>,
    moved: BTreeSet<NodeId>,
    accepts_damage: bool,
    /// Nodes that have contacted it, and may be in no map.
    contacts: BTreeSet<SocketAddr>,
}

impl Versioned for FolderResponse {}

/// The results of one round of queries.
#[derive(Default)]
pub(crate) struct Answers {
    pub(crate) by_address: BTreeMap<SocketAddr, FolderResponse>,
    /// Addresses that do not talk to this node, with their reasons.
    pub(crate) refusals: BTreeMap<SocketAddr, String>,
    pub(crate) join_list: Addresses,
}

impl Answers {
    /// The nodes that have a map of this cluster.
    pub(crate) fn of(
        &self,
        cluster: ClusterId,
    ) -> impl Iterator<Item = (SocketAddr, &FolderResponse)> {
        self.by_address
            .iter()
            .filter(move |(_, it)| it.cluster == Some(cluster))
            .map(|(&addr, it)| (addr, it))
    }

    async fn add(&mut self, core: &ControlContext, addresses: Vec<SocketAddr>) {
        let results = join_all(addresses.iter().map(|&addr| query(core, addr))).await;
        for (addr, result) in addresses.into_iter().zip(results) {
            match result {
                Ok(response) => drop(self.by_address.insert(addr, response)),
                Err(RpcError::Refused(reason)) => drop(self.refusals.insert(addr, reason)),
                Err(_) => {}
            }
        }
    }
}

/// Answers another node, and remembers it like one that searches for a cluster.
pub(crate) fn handle_request(core: &ControlContext, request: &DiscoverRequest) -> FolderResponse {
    join_requests::handle_discover(core, request);
    if core
        .shared
        .cluster_map
        .newest()
        .is_some_and(|map| listed(&map).all(|it| it.1 != request.addr))
    {
        core.recovery.record_searching(request.addr);
    }
    own_response(core)
}

fn own_response(core: &ControlContext) -> FolderResponse {
    let (map, storage) = (core.shared.cluster_map.newest(), core.shared.storage.as_ref());
    let folder = storage.map(|it| &it.folder);
    let copies = folder.and_then(|it| it.copies(map.as_deref()));
    let has_followed = |&changed: &Epoch| {
        core.partitions.replicas.all().iter().all(|it| it.group.has_followed(changed))
            && folder.and_then(|it| it.map()).is_some_and(|saved| saved.epoch >= changed)
    };
    let mut info = collect::handle_request(core);
    // After the files, so that no file is gone because of a later map.
    info.epoch = core.shared.cluster_map.newest().map(|map| map.epoch).unwrap_or_default();
    FolderResponse {
        folder: folder.zip(copies).map(|(folder, copies)| FolderInfo {
            processes: folder.processes(),
            copies: copies.iter().map(|file| file.info()).collect(),
            uptime: info.uptime,
            is_failing: folder.statistics().is_failing,
        }),
        info,
        cluster: map.as_ref().map(|map| map.cluster),
        is_admitted: core.shared.is_admitted(),
        leads_controller: controller_client::is_leader(core),
        ballot: core.recovery.promise.highest(),
        path: folder.map(|it| it.path("").display().to_string()).unwrap_or_default(),
        turned_off: folder
            .and_then(|it| it.map())
            .filter(|it| !it.persistence.is_on())
            .map(|it| (it.cluster, it.epoch)),
        time_ceiling_ms: folder.map_or(0, |it| it.previous_time_ceiling_ms()),
        followed: map.map(|map| map.persistence.changed).filter(has_followed),
        reported_ended: core.recovery.reported_ended(),
        moved: core.recovery.moved.lock().clone(),
        accepts_damage: storage.is_some_and(|it| it.accepts_damage()),
        contacts: core.recovery.searching(),
    }
}

/// Queries the process that is bound to an address, which may be this one.
pub(crate) async fn query(
    core: &ControlContext,
    addr: SocketAddr,
) -> Result<FolderResponse, RpcError> {
    if addr == core.shared.endpoints.peer {
        return Ok(own_response(core));
    }
    let (to, body) =
        (Target { node: NodeId::new(0), addr }, encode(&membership::discover_request(core)));
    let response =
        core.call(to, RequestKind::Folder, body.into(), Instant::now() + TIMEOUT).await?;
    decode(&response).map_err(|_| RpcError::NoReply)
}

/// Adopts the decisions that operators have made at another node.
pub(crate) fn merge_decisions(core: &ControlContext, map: &ClusterMap, response: &FolderResponse) {
    let is_other = |node: &NodeId| map.lists(*node) && *node != core.shared.node;
    response
        .reported_ended
        .iter()
        .copied()
        .filter(is_other)
        .for_each(|node| record_ended(core, node));
    core.recovery.moved.lock().extend(response.moved.iter().copied().filter(is_other));
}

/// The members and the removed members, with their addresses.
fn listed(map: &ClusterMap) -> impl Iterator<Item = (NodeId, SocketAddr)> {
    let removed = map.removed_members.iter().map(|(&node, it)| (node, it.peer));
    map.members.values().map(|it| (it.node, it.endpoints.peer)).chain(removed)
}

async fn query_all(core: &ControlContext, map: &ClusterMap) -> Answers {
    let join_list = core.join_list.resolve(&core.shared.net, Instant::now() + TIMEOUT).await;
    let mut known = &core.recovery.searching() | &join_list.resolved;
    known.extend(listed(map).map(|(_, addr)| addr).chain([core.shared.endpoints.peer]));
    let mut answers = Answers { join_list, ..Answers::default() };
    answers.add(core, known.iter().copied().collect()).await;
    let contacts =
        BTreeSet::from_iter(answers.of(map.cluster).flat_map(|(_, it)| it.contacts.clone()));
    answers.add(core, contacts.difference(&known).copied().collect()).await;
    answers
}

/// As [`ReplicaInfoCollection::collect`].
pub(super) async fn collect(
    core: &ControlContext,
    map: &ClusterMap,
) -> Result<(ClusterReplicaInfo, Answers), CollectError> {
    let mut answers = query_all(core, map).await;
    let led = answers
        .of(map.cluster)
        .filter(|(_, it)| it.leads_controller)
        .map(|(_, it)| it.info.epoch)
        .max();
    if let Some(led) = led {
        // Such a folder is from a history that an operator has given up. Its node is not admitted.
        let newest = core.shared.cluster_map.newest().map_or(led, |it| it.epoch.max(led));
        answers.by_address.retain(|_, it| {
            it.is_admitted || it.cluster != Some(map.cluster) || it.info.epoch <= newest
        });
    }
    let newest = answers.of(map.cluster).map(|(addr, it)| (it.info.epoch, addr)).max();
    if let Some((_, addr)) = newest.filter(|&(epoch, _)| epoch > map.epoch) {
        maintenance::fetch_map(core, addr).await;
        return Err(CollectError::Fetched);
    }
    if answers.of(map.cluster).any(|(_, it)| it.folder.is_none() && !it.path.is_empty()) {
        return Err(CollectError::Fetched);
    }
    let mut evidence = ClusterReplicaInfo::default();
    for (&addr, response) in &answers.by_address {
        let node = response.info.node;
        evidence
            .terminated
            .extend(listed(map).filter(|&it| it.1 == addr && it.0 != node).map(|it| it.0));
        if response.cluster.is_some_and(|cluster| cluster != map.cluster) {
            continue;
        }
        evidence.terminated.extend(former_processes(map, &response.info));
        merge_decisions(core, map, response);
        evidence.folders.accepts_damage |= response.accepts_damage;
        evidence.folders.by_node.extend(response.folder.clone().map(|folder| (node, folder)));
        if map.lists(node) {
            evidence.replicas_by_node.insert(node, response.info.replicas.clone());
        }
    }
    evidence.terminated.extend(core.recovery.ended());
    evidence.folders.given_up = core.recovery.reported_ended();
    Ok((evidence, answers))
}

impl ReplicaInfoCollection {
    /// Returns true if a recovery keeps the promise of a mode: no folder was given up, and no damage accepted.
    pub(super) fn keeps_promise(&self) -> bool {
        let folders = &self.replica_info.folders;
        self.cluster_map.persistence.promised != PersistenceMode::Off
            && folders.given_up.is_empty()
            && !folders.accepts_damage
    }

    /// The peer address of a node that has answered, or else its name.
    pub(super) fn describe(&self, node: NodeId) -> String {
        let mut answers = self.answers.by_address.iter().filter(|_| !self.cluster_map.lists(node));
        let found = answers.find(|(_, it)| it.info.node == node);
        found.map_or_else(|| node_name(&self.cluster_map, node), |(addr, _)| addr.to_string())
    }

    pub(crate) fn damage_reason(&self, files: &[(NodeId, String)]) -> String {
        let files = Vec::from_iter(
            files.iter().map(|(node, file)| format!("{file} (at {})", self.describe(*node))),
        );
        format!(
            "waits for an operator, because damaged files may have had the last writes: {}. Put back intact files and \
             restart their nodes, or continue with the remaining data: `hoard recover --accept-damage`",
            files.join("; ")
        )
    }

    pub(super) fn missing_folders_reason(&self, missing: &BTreeSet<NodeId>) -> String {
        let (map, folders) = (&self.cluster_map, &self.replica_info.folders);
        let describe = |&node: &NodeId| {
            let (name, addr) =
                (self.describe(node), listed(map).find(|it| it.0 == node).map(|it| it.1));
            let is_successor = |(at, it): &(&SocketAddr, &FolderResponse)| {
                Some(**at) == addr || former_processes(map, &it.info).any(|former| former == node)
            };
            let refusal = addr.and_then(|addr| self.answers.refusals.get(&addr));
            match (self.answers.by_address.iter().find(is_successor), refusal) {
                _ if folders.by_node.contains_key(&node) => {
                    format!("{name}, which has the best copy, to join")
                }
                _ if folders.has_folder_of(node) => {
                    format!("proof that {name} has ended, since its folder is at another address")
                }
                (Some((_, it)), _) if it.is_admitted && it.cluster != Some(map.cluster) => format!(
                    "the data folder of {name}, where another cluster now serves clients from {}: stop that node, and \
                     give it --join and its old or an empty folder",
                    it.path
                ),
                (Some((_, it)), _) if it.path.is_empty() => {
                    format!("{name}, which now runs without --data-dir")
                }
                (Some((_, it)), _) => format!(
                    "the data folder of {name}, since {} there is empty, older or another one",
                    it.path
                ),
                (None, Some(refusal)) => format!("{name}, which refuses this node: {refusal}"),
                (None, None) => name,
            }
        };
        let nodes = Vec::from_iter(BTreeSet::from_iter(missing.iter().map(describe))).join("; ");
        if missing.iter().all(|node| folders.by_node.contains_key(node)) {
            return format!("waits for {nodes}");
        }
        let later = match map.persistence.promised {
            PersistenceMode::Always => {
                "; a majority of the folders continues after --replace-after"
            }
            _ => "",
        };
        format!(
            "waits for {nodes}. Start each node with its newest folder{later}. If a process or folder is gone for ever: \
             `hoard recover --ended NAME`"
        )
    }
}
