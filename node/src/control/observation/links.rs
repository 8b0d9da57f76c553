//! Broken links between running members: this node observes its own, gossips them, and combines the reports of all.
//!
//! A link leads from one member to another, and works if requests in that direction are answered. The reports are hints for
//! leaders, readiness, the master, pub/sub and status. They never prove that a node has ended, and remove no member.

mod graph;
mod monitor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_cluster::{Caller, GossipConfig, LinkFault, TunnelConfig};
use scatterhoard_ring::{ClusterMap, GroupId, MemberState, NodeId};
use tokio::time::Instant;
use tracing::{info, warn};

pub(crate) use self::graph::LinkGraph;
use self::monitor::{LinkMonitor, Signs};
use crate::control::context::ControlContext;
use crate::control::messages::ClockRequest;
use crate::peer::incoming::Incoming;
use crate::peer::kind::RequestKind;
use crate::peer::request::{Request as _, member_target};
use crate::shared::Shared;

/// Maximum number of peers that a node reports for blocked UDP. Status names only a few, and a firewall often blocks all.
const UDP_FAULTS_COUNT_MAX: usize = 4;

/// The faults of the links from this node.
pub(crate) type OwnLinks = Mutex<BTreeMap<NodeId, LinkFault>>;

/// The links between the members that seem alive.
pub(crate) fn graph(core: &ControlContext, map: &ClusterMap) -> LinkGraph {
    let view = Arc::clone(&core.partitions.views.borrow());
    let report = |&node: &NodeId| match node == core.shared.node {
        true => Some((node, core.observation.links.lock().clone())),
        false => Some((node, view.alive.get(&node)?.meta.links.clone())),
    };
    LinkGraph::new(map.members.keys().filter_map(report).collect())
}

/// For the group of each local replica, the voters that should not lead it.
pub(crate) fn poorly_linked_voters(
    core: &ControlContext,
    map: &ClusterMap,
) -> BTreeMap<GroupId, BTreeSet<NodeId>> {
    let (graph, mut poorly_linked) = (graph(core, map), BTreeMap::new());
    if graph.is_complete() {
        return poorly_linked;
    }
    for replica in core.partitions.replicas.all() {
        let (spec, members) = (replica.group.spec(), replica.group.members());
        let is_current = map.generation(spec.group) == Some(spec.generation);
        let Some(placement) = map.placement(spec.group).filter(|_| is_current) else { continue };
        let voters = members.voters.iter().filter_map(|id| members.nodes.get(id).copied());
        // A voter outside the placement would return the leadership at once.
        let nodes = graph.poorly_linked(&voters.collect(), |it| placement.replica_on(it).is_some());
        poorly_linked.entry(spec.group).or_default().extend(nodes);
    }
    poorly_linked
}

/// The members that clients should avoid, each with a leader that it does not reach.
pub(crate) fn stranded_members(
    core: &ControlContext,
    map: &ClusterMap,
) -> BTreeMap<NodeId, NodeId> {
    let graph = graph(core, map);
    if graph.is_complete() {
        return BTreeMap::new();
    }
    let routes = core.partitions.routing.load();
    let open = map.partitions.iter().filter(|(_, it)| it.is_open);
    let leaders = open.filter_map(|(&id, _)| routes.leader_of(GroupId::Partition(id)));
    let stays = |node| map.members.get(&node).is_some_and(|it| it.state == MemberState::Active);
    graph.stranded(&leaders.collect(), stays)
}

/// Returns true if a member does not answer this node, but gossip shows that it still runs.
pub(crate) fn runs_out_of_reach(core: &ControlContext, node: NodeId) -> bool {
    core.shared.peers.is_unresponsive(node)
        && core.gossip.lock().as_ref().is_some_and(|gossip| gossip.has_news_of(node))
}

/// Observes the links from this node, until shutdown.
pub(crate) async fn watch(core: Arc<ControlContext>) {
    let mut monitors = BTreeMap::new();
    while core.shared.next_tick(GossipConfig::INTERVAL).await {
        let Some(map) = core.shared.cluster_map.newest() else { continue };
        let faults = observe(&core, &map, &mut monitors);
        core.partitions.pubsub.check_routes(&map, |node| runs_out_of_reach(&core, node));
        let before = std::mem::replace(&mut *core.observation.links.lock(), faults.clone());
        if before == faults {
            continue;
        }
        for member in map.members.values().filter(|it| before.get(&it.node) != faults.get(&it.node))
        {
            let (member, fault) = (&member.name, faults.get(&member.node));
            match fault {
                Some(LinkFault::Broken) => warn!(member, "a running member cannot be reached"),
                Some(LinkFault::NoUdp) => warn!(member, "a member answers over TCP, but not UDP"),
                Some(LinkFault::Recovering) => info!(member, "a member can be reached again"),
                None => {}
            }
        }
        core.publish_meta();
    }
}

fn observe(
    core: &ControlContext,
    map: &ClusterMap,
    monitors: &mut BTreeMap<NodeId, LinkMonitor>,
) -> BTreeMap<NodeId, LinkFault> {
    let (peers, now) = (&core.shared.peers, Instant::now());
    let (mut faults, mut udp_faults_count) = (BTreeMap::new(), 0);
    monitors.retain(|node, _| map.members.contains_key(node));
    for member in map.members.values().filter(|it| it.node != core.shared.node) {
        let (node, addr) = (member.node, member.endpoints.peer);
        let signs = if runs_out_of_reach(core, node) {
            Signs::OnlyGossip
        } else if peers.is_unresponsive(node) {
            Signs::Silence
        } else if core.gossip.lock().as_ref().is_some_and(|it| it.is_udp_blocked(addr)) {
            Signs::OnlyTcp
        } else {
            Signs::Answers
        };
        if signs == Signs::OnlyGossip || signs == Signs::Silence && peers.is_connected(node) {
            // Only a request reconnects, and most senders skip an unresponsive member.
            drop(ClockRequest.call(peers, member_target(member), now));
        }
        let Some(fault) = monitors.entry(node).or_default().observe(now, signs) else { continue };
        udp_faults_count += usize::from(fault == LinkFault::NoUdp);
        if fault != LinkFault::NoUdp || udp_faults_count <= UDP_FAULTS_COUNT_MAX {
            faults.insert(node, fault);
        }
    }
    faults
}

/// The tunnel for the gossip of this node.
pub(crate) fn tunnel(shared: &Shared) -> TunnelConfig {
    let members = shared.cluster_map.clone();
    TunnelConfig {
        peers: shared.peers.clone(),
        kind: RequestKind::Gossip.number(),
        member_at: Box::new(move |addr| {
            let map = members.newest()?;
            let at_address = map.members.values().filter(|it| it.endpoints.peer == addr);
            at_address.max_by_key(|it| it.admitted).map(member_target)
        }),
    }
}

/// Passes a datagram from the tunnel of a peer to gossip.
pub(crate) fn receive_gossip(core: &ControlContext, caller: Caller, request: Incoming) {
    match &*core.gossip.lock() {
        Some(gossip) => gossip.receive(caller.addr, &request.body, request.responder),
        None => request.responder.refuse("gossip is not running"),
    }
}
