//! Promises for the recovery of the controller: at most one node re-creates it.
//!
//! Several nodes may conclude that they are responsible. Each of them requests a promise from every node that
//! answered: to support no lower ballot. It re-creates the controller only if all have promised and it has
//! not promised a higher ballot itself. If two such nodes know each other, each needs the other's promise,
//! and a node that has begun to re-create the controller gives none.
//!
//! With persistence, the candidate may be a new process with the best file, and not all nodes may take part. So a node
//! saves each candidate before it gives its promise. It supports another one for the same generation only if the
//! folders of the earlier ones take part in that ballot. A candidate saves its new map before anybody sees it, so that
//! folder refuses if the generation exists.
//!
//! Without folders, the same rule holds in memory while nodes are absent. The positions record the promise, so
//! that a later process, which has forgotten it, does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_cluster::Target;
use scatterhoard_replication::copy::{FileError, SavedPromises};
use scatterhoard_ring::{Epoch, NodeId};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::collect::Collection;
use super::{answer, next_generation, node_name, record_of};
use crate::control::context::ControlContext;
use crate::control::map::controller_client;
use crate::control::messages::{Ballot, ClockRequest, PromiseRequest};
use crate::peer::request::{CallError, Request, requests};

/// Timeouts of a request for a promise, and for one that is saved.
const TIMEOUT: Duration = Duration::from_secs(2);
const SAVED_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why a node gives no promise, or does not get all.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PromiseError {
    #[error("this node has cluster map {0}")]
    NewerMap(Epoch),
    #[error("the controller has a leader, or a higher ballot was promised")]
    Superseded,
    #[error("this node has no data folder with a cluster map")]
    NoFolder,
    #[error(
        "{0} may have started the cluster; start it, or give it up with `hoard recover --ended`"
    )]
    AbsentCandidate(String),
    #[error("this node cannot note its promise in its --state-dir")]
    NotNoted,
    #[error(transparent)]
    Disk(#[from] FileError),
    #[error("this node waits for the consent of {node}: {error}")]
    NotGiven { node: String, error: CallError },
}

impl PromiseError {
    fn absent(candidate: NodeId) -> Self {
        Self::AbsentCandidate(candidate.to_string())
    }
}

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

requests! { SavedPromise on Control: SavedPromiseRequest as Bincode => () as Empty; }

/// Requests a promise while persistence is off, and nodes are absent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NotedPromiseRequest {
    promise: PromiseRequest,
    /// The nodes whose promise the candidate needs.
    present: BTreeSet<NodeId>,
    /// Those that count with the positions of their predecessors.
    successors: BTreeSet<NodeId>,
}

impl Versioned for NotedPromiseRequest {}

requests! { NotedPromise on Control: NotedPromiseRequest as Bincode => () as Empty; }

impl SavedPromiseRequest {
    fn new(collection: &Collection, ballot: Ballot, nodes: impl Iterator<Item = NodeId>) -> Self {
        let (map, evidence) = (&collection.cluster_map, &collection.evidence);
        let taking_part =
            Vec::from_iter(nodes.filter_map(|it| evidence.folders.get_key_value(&it)));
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
            given_up: evidence.given_up.clone(),
            excused,
        }
    }
}

/// Requests the promises of all nodes that take part. `None`: this node has promised a higher ballot.
pub(super) async fn win(
    core: &ControlContext,
    collection: &Collection,
) -> Result<Option<Ballot>, PromiseError> {
    let map = &collection.cluster_map;
    let state = &core.map.promise;
    // A new process would otherwise need as many rounds as the earlier ones have had.
    collection.answers.of(map.cluster).for_each(|(_, it)| state.observe(it.ballot));
    let generation = next_generation(map.epoch.generation);
    let Some(ballot) = generation.and_then(|it| state.next_ballot(it, core.shared.node)) else {
        return Ok(None);
    };
    core.shared.cluster_map.record_promise(ballot.generation);
    let mut nodes = collection.participants();
    let request = SavedPromiseRequest::new(collection, ballot, nodes.keys().copied());
    nodes.remove(&core.shared.node);
    if map.persistence.is_on() {
        save_promise(core, &request).await?;
        request_promises(core, collection, &nodes, request, SAVED_TIMEOUT).await?;
    } else if collection.controller_has_absent() {
        let successors = collection
            .answers
            .by_address
            .iter()
            .filter(|it| it.1.inherited.is_some() && !it.1.is_fork);
        nodes.extend(successors.map(|(&addr, it)| (it.info.node, addr)));
        nodes.remove(&core.shared.node);
        let present = nodes.keys().copied().chain([core.shared.node]).collect();
        let successors = collection.evidence.last_positions.keys().copied().collect();
        let request = NotedPromiseRequest { promise: request.promise, present, successors };
        note_promise(core, &request).await?;
        request_promises(core, collection, &nodes, request, SAVED_TIMEOUT).await?;
    } else {
        request_promises(core, collection, &nodes, request.promise, TIMEOUT).await?;
    }
    Ok(state.begin(ballot).then_some(ballot))
}

async fn request_promises(
    core: &ControlContext,
    collection: &Collection,
    nodes: &BTreeMap<NodeId, SocketAddr>,
    request: impl Request<Response = ()>,
    timeout: Duration,
) -> Result<(), PromiseError> {
    let call = |(&node, &addr)| {
        request.call(&core.shared.peers, Target { node, addr }, Instant::now() + timeout)
    };
    let mut results = Vec::new();
    if collection.controller_has_absent() {
        // An absent node may be a candidate, too. If both asked all at once, each could get a promise that the other
        // needs, and neither would ever win. So both ask in the order of the ids, and stop at a refusal.
        for node in nodes {
            results.push(call(node).await);
            if matches!(results.last(), Some(Err(CallError::NotExecuted(_)))) {
                break;
            }
        }
    } else {
        results = join_all(nodes.iter().map(call)).await;
    }
    let results = Vec::from_iter(results.into_iter().zip(nodes.keys()));
    let unanswered = results.iter().filter(|it| matches!(it.0, Err(CallError::Unanswered(_))));
    *core.recovery.unpromising.lock() =
        Some((Instant::now(), unanswered.map(|it| *it.1).collect()));
    for (result, &node) in results {
        result
            .map_err(|error| PromiseError::NotGiven { node: collection.describe(node), error })?;
    }
    Ok(())
}

/// Must precede each promise, or its request stays unanswered. A candidate behind a firewall would start a controller that nobody
/// can join. Before cluster version 5, a process without a map or a folder knows no address, and trusts the candidate.
pub(crate) async fn reaches_candidate(core: &ControlContext, node: NodeId) -> bool {
    let called = core.discovery.callers.address_of(node);
    let listed = core.shared.cluster_map.newest().and_then(|map| record_of(&map, node));
    let Some(addr) = called.or(listed.map(|it| it.peer)) else { return true };
    let by = Instant::now() + answer::TIMEOUT;
    ClockRequest.call(&core.shared.peers, Target { node, addr }, by).await.is_ok()
}

/// Gives a promise if that is possible.
pub(crate) fn handle_request(
    core: &ControlContext,
    request: &PromiseRequest,
) -> Result<(), PromiseError> {
    let PromiseRequest { ballot, epoch } = *request;
    let is_leader = controller_client::is_leader(core);
    if !is_leader {
        core.shared.cluster_map.record_promise(ballot.generation);
    }
    let newest = core.shared.cluster_map.newest().map(|map| map.epoch).unwrap_or_default();
    if newest > epoch || newest.generation >= ballot.generation {
        return Err(PromiseError::NewerMap(newest));
    }
    if is_leader || !core.map.promise.promise(ballot) {
        return Err(PromiseError::Superseded);
    }
    core.map.promise.support(ballot, |_| true).map_err(PromiseError::absent)
}

/// As [`handle_request`], after the promise is noted.
pub(crate) async fn handle_noted_request(
    core: &ControlContext,
    request: &NotedPromiseRequest,
) -> Result<(), PromiseError> {
    note_promise(core, request).await?;
    handle_request(core, &request.promise)
}

async fn note_promise(
    core: &ControlContext,
    request: &NotedPromiseRequest,
) -> Result<(), PromiseError> {
    let ballot = request.promise.ballot;
    let is_noted = core
        .discovery
        .positions
        .note_promise(ballot.generation, request.successors.contains(&core.shared.node))
        .await;
    is_noted.then_some(()).ok_or(PromiseError::NotNoted)?;
    core.map
        .promise
        .support(ballot, |node| request.present.contains(&node))
        .map_err(PromiseError::absent)
}

/// As [`handle_request`], after the promise is saved.
pub(crate) async fn handle_saved_request(
    core: &ControlContext,
    request: &SavedPromiseRequest,
) -> Result<(), PromiseError> {
    handle_request(core, &request.promise)?;
    save_promise(core, request).await
}

async fn save_promise(
    core: &ControlContext,
    request: &SavedPromiseRequest,
) -> Result<(), PromiseError> {
    let Ballot { generation, node, .. } = request.promise.ballot;
    let storage = core.shared.storage.as_ref().zip(core.shared.cluster_map.newest());
    let (folder, map) = storage.map(|(it, map)| (&it.folder, map)).ok_or(PromiseError::NoFolder)?;
    folder.record_contact(&map);
    // A failed disk may hang. Its folder gets the map and the promise when it works again.
    let must_save = !request.excused.contains(&core.shared.node);
    if must_save {
        // The next process must not take part in a ballot for an earlier generation.
        folder.save_map(Arc::clone(&map)).await?;
    }
    folder.update_promises(|saved| {
        if saved.generation < generation {
            *saved = SavedPromises { generation, candidates: BTreeMap::new() };
        }
        let is_absent = |(node, members): &(&NodeId, &BTreeSet<NodeId>)| {
            !request.present.contains(node) && members.is_disjoint(&request.given_up)
        };
        if let Some((node, members)) = saved.candidates.iter().find(is_absent) {
            let name = node_name(&map, *members.first().unwrap_or(node));
            return Err(PromiseError::AbsentCandidate(name));
        }
        saved.candidates.insert(node, request.members.clone());
        Ok(())
    })?;
    if must_save {
        folder.save().await?;
    }
    Ok(())
}
