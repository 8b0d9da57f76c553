//! Quorum loss recovery: re-creates a Raft group from its surviving replicas.
//!
//! The controller's leader recovers partitions, through the cluster map. The survivors of the controller
//! recover the controller. A timeout alone never starts a recovery (see [`scatterhoard_ring::quorum_status`]):
//! every node that may have a vote has answered, or is proven to have ended. There are three proofs: another
//! process is bound to its address or has its exclusive name, the node itself reported its end, or an
//! operator confirmed it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_cluster::{ConnectionClass, Target};
use scatterhoard_ring::{
    ClusterMap, Epoch, Folders, Generation, GroupId, MapChange, MemberState, NodeId, PartitionId,
    QuorumStatus, quorum_status,
};
use scatterhoard_wire::encode;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::control::context::ControlContext;
use crate::control::controller_client;
use crate::control::messages::NodeEndedRequest;
use crate::control::metadata;
use crate::peer::kind::RequestKind;
use collect::{CollectError, ReplicaInfoCollection};

pub(crate) mod ballot;
pub(crate) mod collect;
pub(crate) mod folders;
pub(crate) mod saved_ballot;

/// Interval between checks for lost groups.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Time without a leader before all members are queried about a group. Elections take less.
const LEADERLESS_MAX: Duration = Duration::from_secs(1);

/// Pause between two collections of replica information, per member.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(20);

/// A longer interval between two checks shows that this process was suspended, so its timeouts are not valid.
const GAP_MAX: Duration = Duration::from_millis(1500);

/// Maximum error of the last contact time. A broken connection counts as alive for 3 s; the rest is a margin.
const LAST_SEEN_ERROR_MAX: Duration = Duration::from_secs(5);

/// Timeout of the report that a node has ended.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of nodes that are recorded as ended because of a report. Each was a member once.
const ENDED_COUNT_MAX: usize = 1024;

/// Time for which a node that searches for a cluster is remembered. It repeats its request at least every
/// second.
const SEARCH_MAX: Duration = Duration::from_secs(10);

/// Maximum number of remembered nodes that search for a cluster.
const SEARCHING_COUNT_MAX: usize = 512;

/// State of lost groups that is not in the cluster map.
#[derive(Default)]
pub(crate) struct Recovery {
    /// The newest epoch that another node reported while this node had no cluster map.
    reported_epoch: Mutex<Epoch>,
    /// Nodes that have ended, as they or an operator reported.
    reported_ended: Mutex<BTreeSet<NodeId>>,
    /// Nodes that have ended, as an operator confirmed, and whose data folder another process has. It is still waited for.
    moved: Mutex<BTreeSet<NodeId>>,
    /// Reason why each lost group is not yet recovered.
    lost_groups: Mutex<BTreeMap<GroupId, String>>,
    /// Peer addresses of nodes that search for a cluster, and the time of their last request. They may
    /// replace members that have ended.
    searching: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Time when each member was last connected.
    last_connected: Mutex<BTreeMap<NodeId, Instant>>,
    pub(crate) promise: ballot::PromiseState,
    /// Another node has determined that this node should recover the controller.
    pub(crate) recovery_requested: Notify,
}

impl Recovery {
    /// Records the epoch of another node's cluster map.
    pub(crate) fn record_epoch(&self, epoch: Epoch) {
        let mut newest = self.reported_epoch.lock();
        *newest = epoch.max(*newest);
    }

    /// Records a node that searches for a cluster.
    pub(crate) fn record_searching(&self, addr: SocketAddr) {
        let (mut searching, now) = (self.searching.lock(), Instant::now());
        searching.retain(|_, &mut at| now - at < SEARCH_MAX);
        if searching.len() < SEARCHING_COUNT_MAX {
            searching.insert(addr, now);
        }
    }

    /// Peer addresses of nodes that search for a cluster.
    fn searching(&self) -> BTreeSet<SocketAddr> {
        self.searching.lock().keys().copied().collect()
    }

    /// Lost groups and the reasons why they are not yet recovered, as far as this node knows.
    pub(crate) fn lost_groups(&self) -> BTreeMap<GroupId, String> {
        self.lost_groups.lock().clone()
    }

    /// Returns true if this node has recorded a connection to another node. A recovery after the end of that
    /// node needs this record.
    pub(crate) fn has_seen(&self, node: NodeId) -> bool {
        self.last_connected.lock().contains_key(&node)
    }

    fn reported_ended(&self) -> BTreeSet<NodeId> {
        self.reported_ended.lock().clone()
    }

    /// All nodes that are known to have ended because of a report.
    pub(super) fn ended(&self) -> BTreeSet<NodeId> {
        &self.reported_ended() | &self.moved.lock()
    }

    fn record_loss(&self, group: GroupId, reason: String) {
        let mut lost_groups = self.lost_groups.lock();
        if lost_groups.get(&group) != Some(&reason) {
            error!(%group, reason, "quorum lost");
            lost_groups.insert(group, reason);
        }
    }
}

/// Finds and recovers lost groups, until shutdown.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    let mut leaderless = LeaderlessGroups::default();
    let mut last_collection: Option<Instant> = None;
    loop {
        let is_requested = tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            () = core.partitions.groups_closed.cancelled() => return,
            () = core.recovery.recovery_requested.notified() => true,
            () = core.shared.tick(CHECK_INTERVAL) => false,
        };
        let Some(map) = core.shared.cluster_map.newest() else { continue };
        record_connections(&core, &map);
        if core.shared.cluster_map.may_be_revoked(&map) {
            core.shared.tasks.spawn(check_promises(Arc::clone(&core), map.epoch.generation));
        }
        if !map.members.contains_key(&core.shared.node) {
            continue;
        }
        let now = Instant::now();
        let pause = if is_requested { Duration::ZERO } else { collection_pause(&map) };
        if last_collection.is_some_and(|at| at.elapsed() < pause) {
            continue;
        }
        if controller_client::is_leader(&core) {
            remove_ended_members(&core, &map).await;
            let lost = leaderless.find_overdue(&unreported(&core, &map), now);
            core.recovery.lost_groups.lock().retain(|group, _| lost.contains(group));
            if !lost.is_empty() {
                recover_partitions(&core, &lost).await;
                last_collection = Some(Instant::now());
            }
        } else {
            let controller = (!has_controller_leader(&core)).then_some(GroupId::Controller);
            let lost = leaderless.find_overdue(&controller.into_iter().collect(), now);
            core.recovery.lost_groups.lock().retain(|group, _| lost.contains(group));
            if is_requested || !lost.is_empty() {
                recover_controller(&core).await;
                last_collection = Some(Instant::now());
            }
        }
    }
}

/// Ends the effect of promises on reshapes if this generation of the controller still has a quorum. A recovery may
/// have been begun after a wrong confirmation by an operator, and then refused by the leader.
async fn check_promises(core: Arc<ControlContext>, generation: Generation) {
    let has_quorum = async {
        let map = metadata::current_map(&core, Instant::now() + CHECK_INTERVAL).await;
        map.is_some_and(|map| map.epoch.generation == generation)
    };
    core.shared.cluster_map.forget_promises_if(has_quorum).await;
}

/// Pause between two collections. It grows with the number of members, because all survivors of a controller
/// collect.
fn collection_pause(map: &ClusterMap) -> Duration {
    PAUSE_PER_MEMBER * u32::try_from(map.members.len()).unwrap_or(u32::MAX)
}

/// Start of each group's period without a leader. Valid only while this process is not suspended.
#[derive(Default)]
struct LeaderlessGroups {
    last_check: Option<Instant>,
    since: BTreeMap<GroupId, Instant>,
}

impl LeaderlessGroups {
    /// The groups that have been without a leader for long enough.
    fn find_overdue(&mut self, leaderless: &BTreeSet<GroupId>, now: Instant) -> BTreeSet<GroupId> {
        if self.last_check.is_some_and(|at| now - at > GAP_MAX) {
            self.since.clear();
        }
        self.last_check = Some(now);
        self.since.retain(|group, _| leaderless.contains(group));
        for &group in leaderless {
            self.since.entry(group).or_insert(now);
        }
        let overdue = self.since.iter().filter(|&(_, &since)| now - since >= LEADERLESS_MAX);
        overdue.map(|(&group, _)| group).collect()
    }
}

fn record_connections(core: &ControlContext, map: &ClusterMap) {
    let now = Instant::now();
    let mut connected = core.recovery.last_connected.lock();
    connected.retain(|node, _| map.members.contains_key(node));
    for &node in map.members.keys().filter(|&&node| core.shared.peers.is_connected(node)) {
        connected.insert(node, now);
    }
}

fn has_controller_leader(core: &ControlContext) -> bool {
    match controller_client::leader(core) {
        // A leader without contact to a quorum does not count.
        Some(node) if node == core.shared.node => controller_client::is_leader(core),
        Some(_) => true,
        None => false,
    }
}

/// Partitions without a recent report from a leader with a quorum.
fn unreported(core: &ControlContext, map: &ClusterMap) -> BTreeSet<GroupId> {
    let reports = core.leader_reports.reports();
    let groups = map.partitions.iter().map(|(&id, it)| (GroupId::Partition(id), it.generation));
    let unreported = groups.filter(|(group, generation)| {
        reports.get(group).is_none_or(|report| report.generation != *generation)
    });
    unreported.map(|(group, _)| group).collect()
}

/// Removes members that have ended, and purges removed members that no longer matter.
async fn remove_ended_members(core: &Arc<ControlContext>, map: &ClusterMap) {
    let ended = core.recovery.reported_ended();
    let change = if let Some(&node) = map.members.keys().find(|node| ended.contains(node)) {
        MapChange::RemoveMember { node }
    } else if let Some(&node) = map.removed_members.keys().find(|node| ended.contains(node)) {
        MapChange::ForgetRemoved { node }
    } else if let Some((&node, _)) = map.removed_members.first_key_value()
        && voters_match_map(core, map)
    {
        MapChange::ForgetRemoved { node }
    } else {
        return;
    };
    propose(core, &change).await;
}

/// Returns true if the voters of every group match the cluster map. Then no other node has a vote.
fn voters_match_map(core: &ControlContext, map: &ClusterMap) -> bool {
    let reports = core.leader_reports.reports();
    map.groups().all(|(group, generation, placement)| {
        reports.get(&group).is_some_and(|report| {
            let has_same_voters = report.voters.iter().copied().eq(placement.ids());
            let is_current = (report.generation, report.epoch) == (generation, placement.epoch);
            is_current && has_same_voters && report.learners.is_empty()
        })
    })
}

pub(super) async fn propose(core: &Arc<ControlContext>, change: &MapChange) {
    info!(?change, "proposing a change of the cluster map");
    match controller_client::propose(core, change).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => warn!(%error, "change rejected"),
        Err(error) => warn!(%error, "proposal failed"),
    }
}

/// Recovers partitions with a permanently lost quorum, as the controller's leader.
pub(super) async fn recover_partitions(core: &Arc<ControlContext>, lost: &BTreeSet<GroupId>) {
    let Ok(collection) = ReplicaInfoCollection::collect(core).await else { return };
    let map = &collection.cluster_map;
    let known = core.leader_reports.known_members(map);
    for &group in lost {
        let GroupId::Partition(partition) = group else { continue };
        match quorum_status(map, group, &collection.replica_info) {
            None | Some(QuorumStatus::Available) => {
                core.recovery.lost_groups.lock().remove(&group);
            }
            Some(QuorumStatus::Unknown { missing }) => {
                core.recovery.record_loss(group, missing_nodes_reason(&collection, &missing));
            }
            Some(QuorumStatus::Damaged { files }) => {
                core.recovery.record_loss(group, collection.damage_reason(&files))
            }
            Some(QuorumStatus::Lost { survivor }) => {
                let Some(generation) = next_generation(map.generation(group)) else { continue };
                let Some(node) = survivor.or_else(|| choose_node(&collection, partition, &known))
                else {
                    continue;
                };
                if survivor.is_some() && collection.keeps_promise() {
                    info!(%partition, %node, "recovering the partition from its best copy");
                } else {
                    // Without persistence, the survivor counts it.
                    if map.persistence.is_on() {
                        core.shared.stats.count_recovered_group();
                    }
                    error!(
                        %partition, %node, with_data = survivor.is_some(),
                        "quorum permanently lost, recovering the partition; \
                         data that only the lost nodes had is lost"
                    );
                }
                let change = MapChange::RecoverPartition { partition, generation, survivor: node };
                propose(core, &change).await;
            }
        }
    }
}

fn next_generation(generation: Option<Generation>) -> Option<Generation> {
    generation?.number().checked_add(1).map(Generation::new)
}

/// The node that re-creates a partition without any remaining data: a node with a planned replica, or else
/// the node with the fewest replicas. All members must know this node.
fn choose_node(
    collection: &ReplicaInfoCollection,
    partition: PartitionId,
    known: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let map = &collection.cluster_map;
    let placement = map.placement(GroupId::Partition(partition))?;
    let is_candidate = |node: &NodeId| {
        let member = map.members.get(node);
        member.is_some_and(|it| it.state == MemberState::Active) && known.contains(node)
    };
    let nodes = collection.replica_info.replicas_by_node.keys().copied().filter(is_candidate);
    nodes.min_by_key(|&node| {
        (placement.replica_on(node).is_none(), map.replicas_on(node).count(), node)
    })
}

/// Recovers the controller if its quorum is permanently lost and this node is responsible.
async fn recover_controller(core: &Arc<ControlContext>) {
    let group = GroupId::Controller;
    let collection = match ReplicaInfoCollection::collect(core).await {
        Ok(collection) => collection,
        Err(CollectError::Fetched) => return,
        Err(CollectError::Unknown { member, epoch }) => {
            return core.recovery.record_loss(group, unknown_epoch_reason(core, member, epoch));
        }
    };
    let map = &collection.cluster_map;
    if map.persistence.is_on() {
        if let Err(reason) = Box::pin(saved_ballot::recover_as_member(core, &collection)).await {
            core.recovery.record_loss(group, reason);
        }
        return;
    }
    let survivor = match quorum_status(map, group, &collection.replica_info) {
        None | Some(QuorumStatus::Available | QuorumStatus::Damaged { .. }) => return,
        Some(QuorumStatus::Unknown { missing }) => {
            return core.recovery.record_loss(group, missing_nodes_reason(&collection, &missing));
        }
        Some(QuorumStatus::Lost { survivor }) => survivor,
    };
    let reported_ended = core.recovery.reported_ended();
    let replace_after = Duration::from_millis(map.settings.replace_after_ms.into());
    let promised =
        next_generation(Some(map.epoch.generation)).and_then(|it| core.recovery.promise.given(it));
    let unseen_max = replace_after.saturating_sub(LAST_SEEN_ERROR_MAX);
    let unseen = collection.find_unseen_voter(unseen_max, &reported_ended, promised);
    // If other nodes had continued without this node, `--join` would include at least one of them.
    if let Some(node) = unseen.filter(|_| !collection.is_complete) {
        let reason = format!(
            "waits for an operator: {} was unreachable before it ended, and later decisions of the \
             controller may be unknown",
            node_name(map, node)
        );
        return core.recovery.record_loss(group, reason);
    }
    let is_member = |node: &&NodeId| map.members.contains_key(node);
    let lowest = || collection.replica_info.replicas_by_node.keys().find(is_member).copied();
    match survivor.or_else(lowest) {
        Some(node) if node == core.shared.node => ballot::request_promises(core, &collection).await,
        Some(node) => {
            if let Some(member) = map.members.get(&node) {
                let to = Target { node, addr: member.endpoints.peer };
                let kind = RequestKind::RecoverController.number();
                core.shared.peers.send(to, ConnectionClass::Control, kind, Bytes::new());
            }
        }
        None => {}
    }
}

fn unknown_epoch_reason(core: &ControlContext, member: NodeId, epoch: Epoch) -> String {
    let name =
        core.shared.cluster_map.newest().map(|map| node_name(&map, member)).unwrap_or_default();
    format!("waits for a node that has cluster map {epoch}; {name} has only received its epoch")
}

fn missing_nodes_reason(collection: &ReplicaInfoCollection, missing: &BTreeSet<NodeId>) -> String {
    let map = &collection.cluster_map;
    if map.persistence.is_on() {
        return collection.missing_folders_reason(missing);
    }
    let names: Vec<_> = missing.iter().map(|&node| node_name(map, node)).collect();
    format!("waits for {}", names.join(", "))
}

/// Human-readable name of a node.
fn node_name(map: &ClusterMap, node: NodeId) -> String {
    let member = map.members.get(&node).map(|it| (&it.name, it.endpoints.peer));
    let known = member.or_else(|| map.removed_members.get(&node).map(|it| (&it.name, it.peer)));
    known.map_or_else(|| node.to_string(), |(name, peer)| format!("{name} ({peer})"))
}

/// All groups that cannot recover by themselves, and the reasons, from replica information collected now.
///
/// # Errors
/// The reason why the information could not be collected.
pub(crate) async fn collect_lost_groups(
    core: &Arc<ControlContext>,
) -> Result<BTreeMap<GroupId, String>, String> {
    if core.shared.cluster_map.newest().is_none() {
        return Err("not a member of a cluster yet".to_owned());
    }
    let collection = match ReplicaInfoCollection::collect(core).await {
        Ok(collection) => collection,
        Err(CollectError::Fetched) => {
            return Err("the cluster map has just changed; retry".to_owned());
        }
        Err(CollectError::Unknown { member, epoch }) => {
            let reason = unknown_epoch_reason(core, member, epoch);
            return Ok(BTreeMap::from([(GroupId::Controller, reason)]));
        }
    };
    let map = &collection.cluster_map;
    let lost_groups = map.groups().filter_map(|(group, ..)| {
        let reason = match quorum_status(map, group, &collection.replica_info)? {
            QuorumStatus::Available => return None,
            QuorumStatus::Unknown { missing } => missing_nodes_reason(&collection, &missing),
            QuorumStatus::Damaged { files } => collection.damage_reason(&files),
            QuorumStatus::Lost { .. } => {
                let known = core.recovery.lost_groups().remove(&group);
                let known = known.filter(|_| group == GroupId::Controller);
                known.unwrap_or_else(|| "will be recovered soon".to_owned())
            }
        };
        Some((group, reason))
    });
    Ok(lost_groups.collect())
}

/// Records an operator's confirmation that the node with this name or id has ended, and reports it to all
/// members. This gives up its data folder, unless another process has that now.
///
/// # Errors
/// There is no such node, or it is alive.
pub(crate) async fn confirm_ended(
    core: &Arc<ControlContext>,
    name: &str,
) -> Result<NodeId, String> {
    let map = core.shared.cluster_map.newest().ok_or("not a member of a cluster yet")?;
    let members = map.members.iter().map(|(&node, it)| (node, &it.name));
    let removed = map.removed_members.iter().map(|(&node, it)| (node, &it.name));
    let found = members.chain(removed).filter(|(node, it)| *it == name || node.to_string() == name);
    let mut found = Vec::from_iter(found.map(|(node, _)| node));
    if found.is_empty() {
        return Err(format!("no node has the name {name}"));
    }
    let view = core.partitions.views.borrow().clone();
    let is_alive = |node| {
        node == core.shared.node
            || view.alive.contains_key(&node)
            || core.shared.peers.is_connected(node)
    };
    let mut folders = Folders::default();
    if map.persistence.is_on() {
        // A node that has returned without its folder has the name, too.
        let collection = ReplicaInfoCollection::collect(core).await;
        folders = collection.map_err(|_| "nodes are starting; retry")?.replica_info.folders;
        found.retain(|&node| !folders.by_node.contains_key(&node));
    } else {
        found.truncate(1);
    }
    found.retain(|&node| !is_alive(node));
    for &node in &found {
        warn!(%node, name, "operator confirmed that the node has ended");
        if folders.has_folder_of(node) {
            core.recovery.moved.lock().insert(node);
        } else {
            record_ended(core, node);
            broadcast_ended(core, node).await;
        }
    }
    found.first().copied().ok_or_else(|| format!("{name} is alive"))
}

/// Reports to all members that a node has ended: its process will never vote again.
pub(crate) async fn broadcast_ended(core: &Arc<ControlContext>, node: NodeId) {
    let Some(map) = core.shared.cluster_map.newest() else { return };
    let body = Bytes::from(encode(&NodeEndedRequest { node }));
    let others = map.members.values().filter(|it| it.node != core.shared.node && it.node != node);
    let by = Instant::now() + REPORT_TIMEOUT;
    let report = |addr| {
        let to = Target { node: NodeId::new(0), addr };
        core.call(to, RequestKind::NodeEnded, body.clone(), by)
    };
    join_all(others.map(|member| report(member.endpoints.peer))).await;
}

/// Records that a node has ended, as another node or an operator reported.
pub(crate) fn record_ended(core: &ControlContext, node: NodeId) {
    if node == core.shared.node {
        return error!("this node was declared as ended; restart it if the cluster removes it");
    }
    let mut ended = core.recovery.reported_ended.lock();
    if let Some(map) = core.shared.cluster_map.newest() {
        let is_known =
            |it: &NodeId| map.members.contains_key(it) || map.removed_members.contains_key(it);
        ended.retain(is_known);
    }
    if ended.len() < ENDED_COUNT_MAX && ended.insert(node) {
        info!(%node, "node declared as ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaderless_time_starts_again_after_a_suspension() {
        let (controller, start) = (BTreeSet::from([GroupId::Controller]), Instant::now());
        let mut leaderless = LeaderlessGroups::default();
        assert!(leaderless.find_overdue(&controller, start).is_empty());
        assert!(leaderless.find_overdue(&controller, start + CHECK_INTERVAL).is_empty());
        assert_eq!(leaderless.find_overdue(&controller, start + 2 * CHECK_INTERVAL), controller);

        let resumed = start + Duration::from_secs(60);
        assert!(
            leaderless.find_overdue(&controller, resumed).is_empty(),
            "the process was suspended"
        );
        assert!(leaderless.find_overdue(&BTreeSet::new(), resumed + CHECK_INTERVAL).is_empty());
        assert!(
            leaderless.find_overdue(&controller, resumed + 2 * CHECK_INTERVAL).is_empty(),
            "there was a leader in between"
        );
    }
}
