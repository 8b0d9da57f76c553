//! The [ballot](super::ballot) while persistence is on: the candidate may be a new process with the best file, and not
//! all nodes may take part.
//!
//! A node saves each candidate before it gives its promise. It supports another one for the same generation only if the
//! folders of the earlier ones take part in that ballot. A candidate saves its new map before anybody sees it, so that
//! folder refuses if the generation exists.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use scatterhoard_cluster::{ConnectionClass, Target};
use scatterhoard_replication::ControllerStateMachine;
use scatterhoard_replication::copy::{FileError, FileReader, Folder, FormatError, SavedPromises};
use scatterhoard_ring::{ClusterMap, GroupId, NodeId, QuorumStatus, quorum_status};
use scatterhoard_wire::{Versioned, encode};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::warn;

use super::ballot::{self, Ballot, TIMEOUT};
use super::collect::ReplicaInfoCollection;
use super::{next_generation, node_name};
use crate::control::context::ControlContext;
use crate::control::messages::PromiseRequest;
use crate::partition::copies;
use crate::partition::replicas;
use crate::peer::kind::RequestKind;

/// Requests a promise that outlasts the process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedPromiseRequest {
    promise: PromiseRequest,
    /// The members whose folder the candidate has.
    members: BTreeSet<NodeId>,
    /// The processes of all folders whose promise it needs.
    present: BTreeSet<NodeId>,
    /// The members whose folders an operator has given up.
    given_up: BTreeSet<NodeId>,
    /// Nodes with failed disks, which may promise in memory: the others have a majority of the folders.
    excused: BTreeSet<NodeId>,
}

impl Versioned for SavedPromiseRequest {}

impl SavedPromiseRequest {
    fn new(
        collection: &ReplicaInfoCollection,
        ballot: Ballot,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Self {
        let (map, folders) = (&collection.cluster_map, &collection.replica_info.folders);
        let taking_part = Vec::from_iter(nodes.filter_map(|it| folders.by_node.get_key_value(&it)));
        let processes = |counts: &dyn Fn(NodeId) -> bool| -> BTreeSet<NodeId> {
            taking_part
                .iter()
                .filter(|it| counts(*it.0))
                .flat_map(|it| it.1.processes.clone())
                .collect()
        };
        let failing = taking_part.iter().filter(|it| it.1.is_failing && *it.0 != ballot.node);
        let mut excused = BTreeSet::from_iter(failing.map(|it| *it.0));
        let saving = processes(&|node| !excused.contains(&node));
        if 2 * map.members.keys().filter(|it| saving.contains(it)).count() <= map.members.len() {
            excused.clear();
        }
        Self {
            promise: PromiseRequest { ballot, epoch: map.epoch },
            members: processes(&|node| node == ballot.node)
                .into_iter()
                .filter(|&it| map.lists(it))
                .collect(),
            present: processes(&|_| true),
            given_up: folders.given_up.clone(),
            excused,
        }
    }
}

fn folder(core: &ControlContext) -> Result<&Arc<Folder>, String> {
    Ok(&core.shared.storage.as_ref().ok_or("this node has no data folder")?.folder)
}

/// Gives a promise if that is possible, after it is saved.
pub(crate) async fn handle_request(
    core: &ControlContext,
    request: &SavedPromiseRequest,
) -> Result<(), String> {
    ballot::handle_request(core, &request.promise)?;
    save_promise(core, request).await
}

async fn save_promise(core: &ControlContext, request: &SavedPromiseRequest) -> Result<(), String> {
    let (folder, Ballot { generation, node, .. }) = (folder(core)?, request.promise.ballot);
    let map = core.shared.cluster_map.newest().ok_or("this node has no cluster map")?;
    // The next process must not take part in a ballot for an earlier generation.
    let required = |saved: Result<(), FileError>| match request.excused.contains(&core.shared.node)
    {
        true => Ok(()),
        false => saved.map_err(|error| error.to_string()),
    };
    required(folder.save_map(Arc::clone(&map)).await)?;
    folder.update_promises(|saved| {
        if saved.generation < generation {
            *saved = SavedPromises { generation, candidates: BTreeMap::new() };
        }
        let is_absent = |(node, members): &(&NodeId, &BTreeSet<NodeId>)| {
            !request.present.contains(node) && members.is_disjoint(&request.given_up)
        };
        if let Some((node, members)) = saved.candidates.iter().find(is_absent) {
            let name = node_name(&map, *members.first().unwrap_or(node));
            return Err(format!("{name} may have started the cluster; start it, or give it up with `hoard recover --ended`"));
        }
        saved.candidates.insert(node, request.members.clone());
        Ok(())
    })?;
    required(folder.save().await)
}

/// Wins the ballot for the next generation, if the controller is lost and this node has its best copy. `None`: it is not
/// lost, or another node recovers it. The error is a reason to wait.
pub(crate) async fn elect(
    core: &ControlContext,
    collection: &ReplicaInfoCollection,
) -> Result<Option<Ballot>, String> {
    let map = &collection.cluster_map;
    let survivor = match quorum_status(map, GroupId::Controller, &collection.replica_info) {
        None | Some(QuorumStatus::Available) => return Ok(None),
        Some(QuorumStatus::Unknown { missing }) => {
            return Err(collection.missing_folders_reason(&missing));
        }
        Some(QuorumStatus::Damaged { files }) => return Err(collection.damage_reason(&files)),
        Some(QuorumStatus::Lost { survivor }) => survivor,
    };
    let with_folder = collection.answers.of(map.cluster).filter(|(_, it)| it.folder.is_some());
    let mut nodes = BTreeMap::from_iter(with_folder.map(|(addr, it)| (it.info.node, addr)));
    let lowest = nodes.keys().copied().find(|node| !map.removed_members.contains_key(node));
    let Some((&node, &addr)) = survivor.or(lowest).and_then(|it| nodes.get_key_value(&it)) else {
        return Ok(None);
    };
    if node != core.shared.node {
        let kind = RequestKind::RecoverController.number();
        core.shared.peers.send(Target { node, addr }, ConnectionClass::Control, kind, Bytes::new());
        return Ok(None);
    }
    // A new process would otherwise need as many rounds as the earlier ones have had.
    collection.answers.of(map.cluster).for_each(|(_, it)| core.recovery.promise.observe(it.ballot));
    let generation = next_generation(Some(map.epoch.generation));
    let Some(ballot) = generation.and_then(|it| core.recovery.promise.next_ballot(it, node)) else {
        return Ok(None);
    };
    core.shared.cluster_map.record_promise(ballot.generation);
    let request = SavedPromiseRequest::new(collection, ballot, nodes.keys().copied());
    save_promise(core, &request).await?;
    nodes.remove(&node);
    let (body, by) = (Bytes::from(encode(&request)), Instant::now() + 5 * TIMEOUT);
    let calls = nodes.iter().map(|(&node, &addr)| {
        core.call(Target { node, addr }, RequestKind::SavedPromise, body.clone(), by)
    });
    for (result, &node) in join_all(calls).await.into_iter().zip(nodes.keys()) {
        result.map_err(|error| {
            format!("waits for the consent of {}: {error}", collection.describe(node))
        })?;
    }
    Ok(core.recovery.promise.begin(ballot).then_some(ballot))
}

/// The newest map, with all entries of the best local copy of the controller if that is a file. They may have been
/// acknowledged.
pub(crate) async fn map_with_file(core: &ControlContext) -> Result<Arc<ClusterMap>, String> {
    let map = core.shared.cluster_map.newest().ok_or("this node has no cluster map")?;
    let generation = next_generation(Some(map.epoch.generation)).ok_or("no generation is left")?;
    let Some((file, part)) =
        copies::best_files(&core.partitions, &map, GroupId::Controller, generation).pop()
    else {
        return Ok(map);
    };
    let known = Arc::clone(&map);
    let logged = folder(core)?.run(move |folder| {
        let count = 0.into();
        let input = folder.read(&file, &count).map_err(FormatError::from);
        let reader = input.and_then(|input| FileReader::open(input.take(part.bytes)));
        match reader.map(|reader| ControllerStateMachine::read_map(reader, part.bytes, &known)) {
            Ok((map, None)) => Ok(map),
            Ok((map, Some(_))) if file.damage.is_some() => Ok(map),
            Ok((_, Some(error))) | Err(error) => {
                Err(format!("{}: {error}; restart this node", folder.path(&file.name).display()))
            }
        }
    });
    Ok(logged.await?.unwrap_or(map))
}

/// Makes the first map of the generation that this node has won, and saves it.
pub(crate) async fn save_first_map(
    core: &ControlContext,
    ballot: Ballot,
    make: impl FnOnce(&ClusterMap) -> Result<ClusterMap, String>,
) -> Result<Arc<ClusterMap>, String> {
    let with_file = map_with_file(core).await;
    if let Some(old) = core.partitions.replicas.controller() {
        replicas::close_and_apply_log(&core.partitions, &old).await;
    }
    let made = with_file.and_then(|with_file| {
        let newest = core.shared.cluster_map.newest().filter(|it| it.epoch > with_file.epoch);
        let map = make(&newest.unwrap_or(with_file))?;
        (map.epoch.generation == ballot.generation)
            .then_some(map)
            .ok_or("another node has recovered it".to_owned())
    });
    let map = Arc::new(made.inspect_err(|_| core.recovery.promise.abandon(ballot))?);
    // A write that has failed may still be durable, so the ballot cannot be abandoned.
    while let Err(error) = folder(core)?.save_map(Arc::clone(&map)).await {
        core.bootstrap.set_wait_reason(&error.to_string());
        core.shared
            .shutdown
            .run_until_cancelled(tokio::time::sleep(TIMEOUT))
            .await
            .ok_or("stopped")?;
    }
    Ok(map)
}

/// Recovers the controller, if this member is responsible. The error is a reason to wait.
pub(super) async fn recover_as_member(
    core: &Arc<ControlContext>,
    collection: &ReplicaInfoCollection,
) -> Result<(), String> {
    let Some(ballot) = elect(core, collection).await? else { return Ok(()) };
    let recover =
        |map: &ClusterMap| map.recover_controller(core.shared.node, 0).map_err(|it| it.to_string());
    let map = save_first_map(core, ballot, recover).await?;
    warn!(generation = %ballot.generation, "controller quorum lost, recovering from the best copy, which this node has");
    ballot::start_generation(core, map).await;
    Ok(())
}
