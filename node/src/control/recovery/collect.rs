//! Collection of replica information: each node reports the state of its replicas, and when it last saw each
//! member.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use scatterhoard_cluster::Target;
use scatterhoard_ring::{ClusterMap, ClusterReplicaInfo, Epoch, GroupId, NodeId};
use scatterhoard_wire::decode;
use tokio::time::Instant;

use super::folders::{self, Answers};
use crate::control::context::ControlContext;
use crate::control::maintenance;
use crate::control::messages::{LastSeen, ReplicaInfoResponse};
use crate::peer::kind::RequestKind;

/// Timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

/// Replica information from all nodes that answered.
pub(crate) struct ReplicaInfoCollection {
    /// The newest cluster map of any node that answered.
    pub(crate) cluster_map: Arc<ClusterMap>,
    /// Input of the decision whether a quorum is lost.
    pub(crate) replica_info: ClusterReplicaInfo,
    /// For each ended member: uptime of the process that now has its address or exclusive name.
    uptime: BTreeMap<NodeId, Duration>,
    /// For each member: its last contact with each node that answered.
    last_seen: BTreeMap<NodeId, Vec<LastSeen>>,
    /// Names are exclusive, so that `--join` includes all nodes, and all of them have answered. None of them
    /// has a newer cluster map.
    pub(super) is_complete: bool,
    /// With persistence: the answers of all nodes, including this one.
    pub(crate) answers: Answers,
}

/// Reason why no decision is possible yet.
pub(crate) enum CollectError {
    /// A newer cluster map had to be fetched first, there is none yet, or a node still verifies its files.
    Fetched,
    /// A node has received the epoch of a newer cluster map, but no node that answered has this map. The
    /// nodes with the map may hold any data.
    Unknown {
        /// The node that received it, or the earlier process that this node replaces.
        member: NodeId,
        /// The newer epoch.
        epoch: Epoch,
    },
}

impl ReplicaInfoCollection {
    /// Queries all members, removed members, and nodes that may have replaced one of them.
    ///
    /// # Errors
    /// Another node knows a newer cluster map, or this node has none.
    pub(crate) async fn collect(core: &Arc<ControlContext>) -> Result<Self, CollectError> {
        let map = core.shared.cluster_map.newest().ok_or(CollectError::Fetched)?;
        if map.persistence.is_on() {
            let (replica_info, answers) = Box::pin(folders::collect(core, &map)).await?;
            let (uptime, last_seen) = Default::default();
            return Ok(Self {
                cluster_map: map,
                replica_info,
                uptime,
                last_seen,
                is_complete: false,
                answers,
            });
        }
        let reported_ended = core.recovery.reported_ended();
        let (responses, is_complete) = query_others(core, &map).await;
        // If a member was reported as ended, epochs from its replacement are ignored: the newer cluster map
        // counts as lost.
        let newest = responses.iter().filter(|(member, _, response)| {
            *member == response.node || !reported_ended.contains(member)
        });
        if let Some((member, addr, response)) = newest.max_by_key(|(.., response)| response.epoch)
            && response.epoch > map.epoch
        {
            maintenance::fetch_map(core, *addr).await;
            let is_fetched =
                core.shared.cluster_map.newest().is_some_and(|now| now.epoch > map.epoch);
            let unknown = CollectError::Unknown { member: *member, epoch: response.epoch };
            return Err(if is_fetched { CollectError::Fetched } else { unknown });
        }
        let mut collection = Self {
            cluster_map: map,
            replica_info: ClusterReplicaInfo::default(),
            uptime: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            is_complete,
            answers: Answers::default(),
        };
        collection.replica_info.terminated = reported_ended;
        collection.add_response(handle_request(core));
        for (member, _, response) in responses {
            // Another process has its address or exclusive name, so it has ended.
            let replaced = Some(member).filter(|&member| member != response.node);
            for node in former_processes(&collection.cluster_map, &response).chain(replaced) {
                collection.replica_info.terminated.insert(node);
                collection.uptime.insert(node, response.uptime);
            }
            collection.add_response(response);
        }
        Ok(collection)
    }

    fn add_response(&mut self, response: ReplicaInfoResponse) {
        let (node, map) = (response.node, &self.cluster_map);
        if !map.members.contains_key(&node) && !map.removed_members.contains_key(&node) {
            return;
        }
        for (member, last_seen) in response.last_seen {
            self.last_seen.entry(member).or_default().push(last_seen);
        }
        self.replica_info.replicas_by_node.insert(node, response.replicas);
    }

    /// A voter of the controller that may have made decisions unknown to the nodes here: none of them saw it
    /// for some time before it ended. It may have removed all of them and continued with others.
    ///
    /// The same applies to the node to which this node has promised the next generation: it may have created
    /// it.
    ///
    /// A member is removed only after `unseen_max` without contact, so a voter with a later contact cannot
    /// have done this. Nodes that were reported as ended are ignored.
    pub(super) fn find_unseen_voter(
        &self,
        unseen_max: Duration,
        reported_ended: &BTreeSet<NodeId>,
        promised: Option<NodeId>,
    ) -> Option<NodeId> {
        let replicas = self.replica_info.replicas_by_node.values().flatten();
        let of_controller = replicas.filter(|it| it.group == GroupId::Controller);
        let halves = of_controller.flat_map(|it| &it.configurations).flat_map(|it| &it.halves);
        let voters = halves.flat_map(|half| half.values().copied());
        let controller_voters: BTreeSet<_> =
            voters.chain(self.cluster_map.controller.nodes()).chain(promised).collect();
        controller_voters.into_iter().find(|node| {
            let has_ended = self.replica_info.terminated.contains(node);
            has_ended && !reported_ended.contains(node) && !self.was_seen(*node, unseen_max)
        })
    }

    fn was_seen(&self, node: NodeId, unseen_max: Duration) -> bool {
        let uptime = self.uptime.get(&node).copied().unwrap_or_default();
        self.last_seen.get(&node).into_iter().flatten().any(|last_seen| {
            // Minimum time since it ended.
            let ended = last_seen.refused.unwrap_or_default().max(uptime);
            last_seen.connected.saturating_sub(ended) < unseen_max
        })
    }
}

/// Queries all other nodes, as [`ReplicaInfoCollection::collect`] says. Returns the responses, each with the
/// member that was expected at the address, and true if the collection is complete.
async fn query_others(
    core: &Arc<ControlContext>,
    map: &ClusterMap,
) -> (Vec<(NodeId, SocketAddr, ReplicaInfoResponse)>, bool) {
    let members = map.members.values().map(|it| (Some(it.node), it.endpoints.peer));
    let removed = map.removed_members.iter().map(|(&node, it)| (Some(node), it.peer));
    let mut targets: Vec<_> =
        members.chain(removed).filter(|&(node, _)| node != Some(core.shared.node)).collect();
    let join_addresses = join_list_addresses(core).await;
    let mut unknown = core.recovery.searching();
    unknown.extend(join_addresses.iter().flatten());
    unknown.remove(&core.shared.endpoints.peer);
    targets.iter().for_each(|(_, addr)| _ = unknown.remove(addr));
    targets.extend(unknown.into_iter().map(|addr| (None, addr)));
    let all = join_addresses.as_ref();
    let responses = join_all(targets.into_iter().map(|(node, addr)| async move {
        let response = query(core, addr).await?;
        let member = node.or_else(|| former_processes(map, &response).next());
        // Other nodes that search for a cluster may have received epochs of any cluster.
        let is_relevant = member.is_some() || all.is_some_and(|it| it.contains(&addr));
        is_relevant.then_some((member.unwrap_or(response.node), addr, response))
    }));
    let responses: Vec<_> = responses.await.into_iter().flatten().collect();
    let has_answered = |addr: &SocketAddr| {
        *addr == core.shared.endpoints.peer || responses.iter().any(|(_, it, _)| it == addr)
    };
    let is_complete = join_addresses.is_some_and(|all| all.iter().all(has_answered));
    (responses, is_complete)
}

/// Earlier processes that had the exclusive name of the answering node.
pub(super) fn former_processes(
    map: &ClusterMap,
    response: &ReplicaInfoResponse,
) -> impl Iterator<Item = NodeId> {
    let members = map.members.iter().map(|(&node, it)| (node, &it.name));
    let removed = map.removed_members.iter().map(|(&node, it)| (node, &it.name));
    let had_name = move |&(node, name): &(NodeId, &String)| {
        node != response.node && response.exclusive_name.as_ref() == Some(name)
    };
    members.chain(removed).filter(had_name).map(|(node, _)| node)
}

/// Addresses of all nodes. `None` if they are unknown: `--join` includes all nodes only if names are
/// exclusive, all entries have an address, and this node is among them.
async fn join_list_addresses(core: &ControlContext) -> Option<BTreeSet<SocketAddr>> {
    core.shared.exclusive_name()?;
    let list = core.join_list.resolve(&core.shared.net, Instant::now() + TIMEOUT).await;
    let is_complete =
        list.unresolved.is_empty() && list.resolved.contains(&core.shared.endpoints.peer);
    is_complete.then_some(list.resolved)
}

async fn query(core: &Arc<ControlContext>, addr: SocketAddr) -> Option<ReplicaInfoResponse> {
    // Accepts any node: the process that is bound there has to answer.
    let to = Target { node: NodeId::new(0), addr };
    let by = Instant::now() + TIMEOUT;
    decode(&core.call(to, RequestKind::ReplicaInfo, Bytes::new(), by).await.ok()?).ok()
}

/// The replica information of this node.
pub(crate) fn handle_request(core: &ControlContext) -> ReplicaInfoResponse {
    let (now, map) = (Instant::now(), core.shared.cluster_map.newest());
    let reported_epoch = *core.recovery.reported_epoch.lock();
    let last_connected = core.recovery.last_connected.lock().clone();
    let last_seen = last_connected.into_iter().filter_map(|(node, at)| {
        let addr = map.as_ref()?.members.get(&node)?.endpoints.peer;
        let refused = core.shared.peers.refused_since(addr).map(|since| now - since);
        Some((node, LastSeen { connected: now - at, refused }))
    });
    ReplicaInfoResponse {
        node: core.shared.node,
        exclusive_name: core.shared.exclusive_name().map(str::to_owned),
        epoch: map.as_ref().map(|map| map.epoch).unwrap_or_default().max(reported_epoch),
        uptime: core.shared.started.elapsed(),
        last_seen: last_seen.collect(),
        replicas: core.partitions.replicas.all().iter().map(|it| it.group.replica_info()).collect(),
    }
}
