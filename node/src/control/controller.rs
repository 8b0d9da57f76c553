//! Controller: plans changes of the cluster map from leaders' reports and gossip, and removes members that
//! are unresponsive for long enough. Runs on every node, but acts only on the controller's leader.
//!
//! After a join, the planned replicas are opened empty on the new node, and wait. The leader of each group adds them as
//! learners, sends a snapshot, and makes them voters once they have caught up. An old replica is closed only with proof: a
//! committed membership without it, or a newer generation. Leaving is the same in the other direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_cluster::{LinkFault, View};
use scatterhoard_ring::{
    ClusterMap, Epoch, Feature, GroupId, LeaderReport, LeaderReports, MapChange, MemberState,
    NodeId, Observed, known_to_all, plan,
};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::control::context::ControlContext;
use crate::control::controller_client;
use crate::control::forks;
use crate::control::health;
use crate::control::links;
use crate::control::messages::ReportRequest;
use crate::partition::capacity;
use crate::peer::request::{Request as _, member_target};

/// Interval between planning rounds.
const PLAN_INTERVAL: Duration = Duration::from_millis(100);

/// A longer interval between two rounds shows that this process was suspended and could not observe other
/// nodes.
const GAP_MAX: Duration = Duration::from_millis(1500);

/// Interval between the reports of a leader, and maximum age of a valid report.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

/// A member counts as silent after this time. Gossip has found a running one by then.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// Maximum number of changes in one round. Further changes wait for the next round.
const CHANGES_COUNT_MAX: usize = 16;

/// Members count as changing for this time after a join or leave: nodes are often started one after the other, and a
/// reshape for each would only be undone by the next.
const MEMBERS_SETTLE_TIME: Duration = Duration::from_secs(30);

/// Leaders' reports to this node, and the epoch of each member's cluster map.
#[derive(Default)]
pub(crate) struct LeaderReportStore {
    reports: Mutex<BTreeMap<GroupId, (LeaderReport, Instant)>>,
    map_epochs: Mutex<BTreeMap<NodeId, Epoch>>,
    /// Members that have had a replica. Only the maps show this: a recovery takes away the replicas of all but one.
    hosts: Mutex<BTreeSet<NodeId>>,
    /// Leaving members that are close to their timeout. They repeat this to each new leader.
    departing: Mutex<BTreeSet<NodeId>>,
    /// The last map that was observed, and the time when its active members changed.
    members_changed: Mutex<Option<(Arc<ClusterMap>, Instant)>>,
    /// Starts a planning round: a member has a newer cluster map, or is close to its timeout for leaving.
    changed: Notify,
}

impl LeaderReportStore {
    fn put(&self, group: GroupId, report: LeaderReport) {
        let mut reports = self.reports.lock();
        let age = |report: &LeaderReport| (report.generation, report.term);
        let is_newer = reports.get(&group).is_none_or(|(old, _)| age(old) <= age(&report));
        if is_newer {
            reports.insert(group, (report, Instant::now()));
        }
    }

    /// The reports that are recent enough.
    pub(crate) fn reports(&self) -> LeaderReports {
        let mut reports = self.reports.lock();
        reports.retain(|_, (_, at)| at.elapsed() < REPORT_AGE_MAX);
        reports.iter().map(|(&group, (report, _))| (group, report.clone())).collect()
    }

    /// Drops the reports of replaced partitions, and records a change of the members. A restart is none.
    fn observe_map(&self, map: &Arc<ClusterMap>) {
        let mut last = self.members_changed.lock();
        if last.as_ref().is_some_and(|(last, _)| Arc::ptr_eq(last, map)) {
            return;
        }
        let mut hosts = self.hosts.lock();
        hosts.extend(map.groups().flat_map(|(.., placement)| placement.nodes()));
        hosts.retain(|node| map.members.contains_key(node));
        drop(hosts);
        let active_names = |map: &ClusterMap| -> BTreeSet<String> {
            let active = map.members.values().filter(|it| it.state == MemberState::Active);
            active.map(|member| member.name.clone()).collect()
        };
        let unchanged = last.take().filter(|(last, _)| active_names(last) == active_names(map));
        *last = Some((Arc::clone(map), unchanged.map_or_else(Instant::now, |(_, at)| at)));
        let is_replaced = |group| matches!(group, GroupId::Partition(id) if map.is_replaced(id));
        self.reports.lock().retain(|&group, _| !is_replaced(group));
    }

    fn has_changing_members(&self) -> bool {
        self.members_changed
            .lock()
            .as_ref()
            .is_none_or(|(_, at)| at.elapsed() < MEMBERS_SETTLE_TIME)
    }

    /// Records that a member has a cluster map of this epoch.
    pub(crate) fn record_epoch(&self, node: NodeId, epoch: Epoch) {
        let mut epochs = self.map_epochs.lock();
        let newest = epochs.entry(node).or_default();
        if *newest < epoch {
            *newest = epoch;
            self.changed.notify_one();
        }
    }

    /// Returns true if a member is known to have a cluster map of this epoch, or a later one.
    pub(crate) fn has_map(&self, node: NodeId, epoch: Epoch) -> bool {
        self.map_epochs.lock().get(&node).is_some_and(|&known| known >= epoch)
    }

    /// Records that a member leaves even if no other member can take over its replicas.
    pub(crate) fn record_departing(&self, node: NodeId) {
        if self.departing.lock().insert(node) {
            self.changed.notify_one();
        }
    }

    fn departing(&self, map: &ClusterMap) -> BTreeSet<NodeId> {
        let mut departing = self.departing.lock();
        departing.retain(|node| map.members.contains_key(node));
        departing.clone()
    }

    /// Members that all other members have in their cluster maps, or would find. One that has had a replica was in all
    /// maps then, or has the address or exclusive name of one that was. So it need not wait for an absent member.
    pub(crate) fn known_members(&self, map: &ClusterMap) -> BTreeSet<NodeId> {
        let mut epochs = self.map_epochs.lock();
        epochs.retain(|node, _| map.members.contains_key(node));
        &known_to_all(map, &epochs) | &self.hosts.lock()
    }

    /// The latest report about a group, whatever its age. For status output only.
    pub(crate) fn latest_report(&self, group: GroupId) -> Option<LeaderReport> {
        self.reports.lock().get(&group).map(|(report, _)| report.clone())
    }
}

/// Runs planning rounds while this node leads the controller.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    let mut unseen = UnseenMembers::default();
    let mut maps = core.shared.cluster_map.subscribe();
    loop {
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
            () = core.leader_reports.changed.notified() => {}
            () = core.shared.tick(interval(&core, PLAN_INTERVAL)) => {}
        }
        if let Some(map) = core.shared.cluster_map.newest() {
            core.leader_reports.observe_map(&map);
        }
        if !controller_client::is_leader(&core) {
            unseen = UnseenMembers::default();
            continue;
        }
        run_planning_round(&core, &mut unseen).await;
    }
}

/// Records the placements of each map, from the start of the process: this node may lead the controller after a recovery.
pub(crate) async fn record_places(core: Arc<ControlContext>) {
    let mut maps = core.shared.cluster_map.subscribe();
    loop {
        let map = maps.borrow_and_update().clone();
        map.inspect(|map| core.former_places.lock().record(map));
        if maps.changed().await.is_err() {
            return;
        }
    }
}

/// The interval of a periodic task. It is shorter while clients wait for a new database.
fn interval(core: &ControlContext, normal: Duration) -> Duration {
    let is_creating = core
        .shared
        .cluster_map
        .newest()
        .is_some_and(|map| map.partitions.values().any(|it| !it.is_open));
    if is_creating { normal / 5 } else { normal }
}

/// The groups that hold their writes, and have a leader. A mute one cannot report that.
fn held_groups(
    map: &ClusterMap,
    has_report: impl Fn(GroupId) -> bool,
    mute: &BTreeSet<NodeId>,
) -> BTreeSet<GroupId> {
    let is_mute = |group| map.recovering_replica(group).is_some_and(|it| mute.contains(&it.node));
    let groups = map.groups().map(|(group, ..)| group);
    groups.filter(|&it| map.holds_writes(it) && (has_report(it) || is_mute(it))).collect()
}

/// The other nodes of these that do not answer on their peer connection.
fn disconnected(core: &ControlContext, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let peers = &core.shared.peers;
    let is_connected = |node| peers.is_connected(node) && !peers.is_unresponsive(node);
    nodes.iter().copied().filter(|&it| it != core.shared.node && !is_connected(it)).collect()
}

fn is_connected(core: &ControlContext, node: NodeId) -> bool {
    core.shared.peers.is_connected(node) && !forks::is_stranger(core, node)
}

/// If this leader reaches fewer than half of the members, the fault may be its own.
fn reaches_half(core: &ControlContext, map: &ClusterMap) -> bool {
    2 * disconnected(core, &map.members.keys().copied().collect()).len() <= map.members.len()
}

/// Records the maps that the members have.
fn record_epochs(core: &ControlContext, map: &ClusterMap, view: &View) {
    // The epoch of a removed leader would be new in each round, and start the next one.
    if map.members.contains_key(&core.shared.node) {
        core.leader_reports.record_epoch(core.shared.node, map.epoch);
    }
    for (&node, live) in view.alive.iter().filter(|(node, _)| map.members.contains_key(node)) {
        core.leader_reports.record_epoch(node, live.meta.epoch);
    }
}

async fn run_planning_round(core: &Arc<ControlContext>, unseen: &mut UnseenMembers) {
    let _turn = core.placement_turn.acquire().await;
    let view = Arc::clone(&core.partitions.views.borrow());
    let mut alive: BTreeSet<_> = view.alive.keys().copied().collect();
    alive.insert(core.shared.node);
    for _ in 0..CHANGES_COUNT_MAX {
        let Some(map) = core.shared.cluster_map.newest() else { return };
        core.leader_reports.observe_map(&map);
        let is_seen = |node: NodeId| alive.contains(&node) || is_connected(core, node);
        let reports = core.leader_reports.reports();
        let unresponsive = unseen.find_unresponsive(&map, Instant::now(), is_seen);
        let unresponsive = unresponsive.filter(|_| reaches_half(core, &map));
        let to_remove = unresponsive.filter(|&node| is_dispensable(&map, &reports, node));
        // Without a majority in view, the view is still incomplete: replacing all replicas that seem lost
        // would move everything to this node.
        let sees_majority =
            2 * map.members.keys().filter(|node| alive.contains(node)).count() > map.members.len();
        record_epochs(core, &map, &view);
        let known = core.leader_reports.known_members(&map);
        let links = links::graph(core, &map);
        let failed_disks = health::members_with_failed_disks(core);
        let silent = &unseen.unseen_for(SILENT_AFTER) - &core.recovery.returning.lock();
        let unable = &failed_disks | &silent;
        let mute = links.mute_members();
        let held = held_groups(&map, |group| reports.contains_key(&group), &mute);
        let observed = Observed {
            alive: alive.clone(),
            known,
            disconnected: disconnected(core, &alive),
            mute: lasting(&mut unseen.mute_since, &mute, replace_after(&map)),
            has_broken_links: !links.is_complete(),
            unreachable: links.links_with(LinkFault::Broken).collect(),
            slow: health::members_slow_for(core, health::REASSIGN_AFTER),
            slow_for_long: health::members_slow_for(core, health::RELIEVE_AFTER),
            failed_disks,
            free_bytes: capacity::free_bytes_by_node(&view),
            eviction_limits: capacity::eviction_limits(&view),
            memory: capacity::memory_by_node(&view),
            former_places: core.former_places.lock().of_members(&map),
            departing: core.leader_reports.departing(&map),
            silent,
            faltering: &unable - &lasting(&mut unseen.unable_since, &unable, replace_after(&map)),
            overdue: unseen.unseen_for(replace_after(&map)),
            held_for_long: lasting(&mut unseen.held_since, &held, replace_after(&map)),
            has_changing_members: core.leader_reports.has_changing_members(),
            defers_reshapes: core.reshapes.are_deferred(),
        };
        let planned = || plan(&map, &reports, &observed).filter(|_| sees_majority);
        let change = to_remove.map(|node| removal(core, &map, node)).or_else(planned);
        let Some(change) = change else { return };
        info!(?change, "proposing a change of the cluster map");
        match controller_client::propose(core, &change).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return warn!(%error, "planned change rejected"),
            Err(error) => return warn!(%error, "proposal failed"),
        }
    }
}

fn replace_after(map: &ClusterMap) -> Duration {
    Duration::from_millis(map.settings.replace_after_ms.into())
}

/// The current items that were also in all calls of the last `time`. `since` is kept between the calls.
fn lasting<T: Copy + Ord>(
    since: &mut BTreeMap<T, Instant>,
    current: &BTreeSet<T>,
    time: Duration,
) -> BTreeSet<T> {
    since.retain(|it, _| current.contains(it));
    let is_old = |it: &T| since.entry(*it).or_insert_with(Instant::now).elapsed() >= time;
    current.iter().copied().filter(is_old).collect()
}

fn removal(core: &ControlContext, map: &ClusterMap, node: NodeId) -> MapChange {
    match map.versions.allows(Feature::RecoveryRecords) && !core.recovery.ended(map).contains(&node)
    {
        true => MapChange::RemoveSilentMember { node },
        false => MapChange::RemoveMember { node },
    }
}

/// Returns true if every Raft group works without an unresponsive member: the group's leader has had recent contact with a
/// quorum. Otherwise the member may have the last copy of some data, also one that no placement lists any more, and a
/// timeout is no reason to drop that copy.
fn is_dispensable(map: &ClusterMap, reports: &LeaderReports, node: NodeId) -> bool {
    map.groups().all(|(group, generation, placement)| {
        let has_others = placement.nodes().any(|other| other != node);
        has_others && reports.get(&group).is_some_and(|report| report.generation == generation)
    })
}

/// Start of each member's unresponsive period. Valid only while this process is not suspended.
#[derive(Default)]
struct UnseenMembers {
    last_check: Option<Instant>,
    unseen_since: BTreeMap<NodeId, Instant>,
    /// The time since when each recovered partition with a leader has waited for members.
    held_since: BTreeMap<GroupId, Instant>,
    /// The time since when each member has been unable to take a copy.
    unable_since: BTreeMap<NodeId, Instant>,
    /// The time since when each member has reached no other one.
    mute_since: BTreeMap<NodeId, Instant>,
}

impl UnseenMembers {
    fn unseen_for(&self, time: Duration) -> BTreeSet<NodeId> {
        self.unseen_since.iter().filter(|it| it.1.elapsed() >= time).map(|it| *it.0).collect()
    }

    /// A member that has been unresponsive for the time in the cluster settings.
    fn find_unresponsive(
        &mut self,
        map: &ClusterMap,
        now: Instant,
        is_seen: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        if self.last_check.is_some_and(|at| now - at > GAP_MAX) {
            self.unseen_since.clear();
        }
        self.last_check = Some(now);
        self.unseen_since.retain(|node, _| map.members.contains_key(node) && !is_seen(*node));
        for &node in map.members.keys().filter(|&&node| !is_seen(node)) {
            self.unseen_since.entry(node).or_insert(now);
        }
        let timeout = replace_after(map);
        self.unseen_since.iter().find(|&(_, &since)| now - since >= timeout).map(|(&node, _)| node)
    }
}

/// Reports the Raft groups that this node leads to the controller's leader, until shutdown.
pub(crate) async fn send_reports(core: Arc<ControlContext>) {
    loop {
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            () = core.shared.tick(interval(&core, REPORT_INTERVAL)) => {}
        }
        let Some(map) = core.shared.cluster_map.newest() else { continue };
        let mut reports = Vec::new();
        for replica in core.partitions.replicas.all() {
            let Some(report) = replica.group.leader_report() else { continue };
            let group = replica.group.spec().group;
            core.leader_reports.put(group, report.clone());
            reports.push((group, report));
        }
        if reports.is_empty() || controller_client::is_leader(&core) {
            continue;
        }
        let leader = controller_client::leader(&core);
        if let Some(member) = leader.and_then(|node| map.members.get(&node)) {
            ReportRequest { reports }.send(&core.shared.peers, member_target(member));
        }
    }
}

/// Stores the reports of another node.
pub(crate) fn receive_reports(core: &ControlContext, request: ReportRequest) {
    for (group, report) in request.reports {
        core.leader_reports.put(group, report);
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{
        ClusterId, ClusterMap, ClusterSettings, Endpoints, Epoch, Generation, Member, MemberState,
    };

    use super::*;

    fn map() -> ClusterMap {
        let addr = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let member = Member {
            node: NodeId::new(1),
            name: "a".to_owned(),
            zone: String::new(),
            endpoints: Endpoints { peer: addr, listen: addr, any_key: addr, http: addr },
            state: MemberState::Active,
            admitted: Epoch::default(),
            version: String::new(),
            hostname: String::new(),
        };
        let epoch = Epoch { generation: Generation::new(1), index: 0 };
        ClusterMap::create(ClusterId::new(1), ClusterSettings::default(), member, 1, epoch)
            .expect("the settings are valid")
    }

    #[test]
    fn no_member_is_removed_while_any_group_lacks_a_leader() {
        let (map, unplaced) = (map(), NodeId::new(2));
        let report = |(group, generation, placement): (_, _, &scatterhoard_ring::Placement)| {
            let report = scatterhoard_ring::LeaderReport {
                generation,
                term: 1,
                leader: placement.replicas[0].id,
                epoch: placement.epoch,
                voters: placement.ids().collect(),
                learners: BTreeSet::new(),
                index: 1,
                bytes: 0,
            };
            (group, report)
        };
        let mut reports = LeaderReports::from_iter(map.groups().map(report));
        assert!(is_dispensable(&map, &reports, unplaced));
        reports.pop_last();
        assert!(!is_dispensable(&map, &reports, unplaced), "it may have an earlier generation");
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_unresponsive_after_the_time_in_the_settings() {
        let (map, mut unseen, start) = (map(), UnseenMembers::default(), Instant::now());
        let mut last = None;
        for tick in 0..301 {
            last = unseen.find_unresponsive(&map, start + tick * PLAN_INTERVAL, |_| false);
            assert_eq!(last.is_some(), tick >= 300, "tick {tick}");
        }
        assert_eq!(last, Some(NodeId::new(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_suspension_no_member_counts_as_unresponsive() {
        let (map, mut unseen, start) = (map(), UnseenMembers::default(), Instant::now());
        assert_eq!(unseen.find_unresponsive(&map, start, |_| false), None);
        let later = start + Duration::from_secs(3600);
        assert_eq!(unseen.find_unresponsive(&map, later, |_| false), None);
        assert_eq!(unseen.find_unresponsive(&map, later + PLAN_INTERVAL, |_| false), None);
    }

    #[tokio::test(start_paused = true)]
    async fn one_contact_resets_the_unresponsive_time() {
        let (map, mut unseen, start) = (map(), UnseenMembers::default(), Instant::now());
        for tick in 0..600 {
            let unresponsive =
                unseen.find_unresponsive(&map, start + tick * PLAN_INTERVAL, |_| tick == 299);
            assert_eq!(unresponsive, None, "tick {tick}");
        }
    }
}
