//! Meetings with other histories of this cluster: executes the [decision](meet) about each map or ancestry of another node.
//!
//! A fork has the same cluster id, so its connections and its gossip arrive. Its processes are *strangers*: no map of this node
//! has listed them, or they have shown another history. They are not in the view, and only their requests about a start or a
//! recovery are handled. Nodes keep exchanging ancestries with strangers, with the addresses that an operator has given up,
//! and with members that have another cluster id. Nodes that were given up may return elsewhere, so they are also searched in `--join`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_cluster::View;
use scatterhoard_ring::{
    ClusterMap, Epoch, Feature, Generation, GenerationId, GivenUp, LABEL_BYTES_MAX, Lists,
    MEMBERS_MAX, Meeting, MeetingAction, NodeId, Role, Side, meet,
};
use scatterhoard_wire::{Versioned, socket_addr};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{error, info};

use crate::control::context::ControlContext;
use crate::control::discovery::own_address::may_be_copy;
use crate::control::map::metadata;
use crate::control::map::mutual_lists::{self, MutualLists};
use crate::peer::kind::{Permitted, RequestKind};
use crate::peer::request::{Request as _, requests};

/// Interval between the exchanges with one address.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of an exchange. Its new connection needs several round trips, so exchanges may overlap.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A conflict ends after this time without an exchange. One may be lost.
const CONFLICT_AGE_MAX: Duration = Duration::from_millis(2500);

/// Time for the controller to confirm a quorum, even if it needs an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of exchanges in one interval. Each opens a connection.
const EXCHANGES_COUNT_MAX: usize = 32;

/// Maximum number of rejected generations. They are sent in each exchange.
const REJECTED_COUNT_MAX: usize = 64;

/// The history of a node, and the other facts that recoveries have from cluster version 5 on. Both request and response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ancestry {
    pub(crate) node: NodeId,
    name: String,
    #[serde(with = "socket_addr")]
    addr: SocketAddr,
    /// Empty without a map.
    side: Side,
    /// See [`Evidence::stopped`](scatterhoard_ring::Evidence::stopped).
    pub(crate) stopped: BTreeSet<NodeId>,
    /// See [`Evidence::binding`](scatterhoard_ring::Evidence::binding).
    pub(crate) binding: Option<(NodeId, Epoch)>,
}

impl Versioned for Ancestry {}

impl Ancestry {
    /// See [`Side::has_moved`].
    pub(crate) fn has_moved(&self) -> bool {
        self.side.has_moved
    }
}

requests! { Ancestry on Control: Ancestry as Bincode => Ancestry as Bincode; }

/// A node of a fork, or one whose map has given up this starting node.
#[derive(Clone, Debug)]
pub(crate) struct Conflict {
    /// Zero if it is unknown.
    node: NodeId,
    pub(crate) name: String,
    pub(crate) meeting: Meeting,
    /// It is ignored only because it [may be a copy](may_be_copy).
    pub(crate) is_unproven: bool,
    at: Instant,
}

/// The knowledge of this process about other histories.
#[derive(Default)]
pub(crate) struct Forks {
    state: Mutex<State>,
    /// The view of gossip, with the strangers.
    unfiltered: Mutex<Arc<View>>,
    conflicts_changed: Notify,
    has_doubt: Notify,
    pub(crate) lists: MutualLists,
    /// Set if this node stops for a fork.
    pub(crate) exit_reason: OnceLock<String>,
}

#[derive(Default)]
struct State {
    /// The processes in the maps of this member, each with the last such epoch.
    listed: BTreeMap<NodeId, Epoch>,
    conflicts: BTreeMap<SocketAddr, Conflict>,
    /// Addresses that have shown another cluster id, or an unknown node with a mutual list, since the last exchanges.
    foreign: BTreeSet<SocketAddr>,
    accepted: Option<GenerationId>,
    rejected: BTreeSet<GenerationId>,
    /// The generation about which the controller is to be asked.
    doubted: Option<GenerationId>,
    /// The last map that waits for the answer, and its sender.
    withheld: Option<(ClusterMap, SocketAddr)>,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let since = self.meeting.since.number();
        if self.is_unproven {
            // It may have the only copy of the data, so nothing must be emptied.
            write!(
                f,
                "{name} has continued the cluster at a new address. Add it to --join, or stop it if it is a copy"
            )
        } else {
            write!(
                f,
                "{name} has another history since generation {since}. Stop one side, and start it with empty folders"
            )
        }
    }
}

impl Conflict {
    pub(crate) fn is_fork(&self) -> bool {
        self.meeting.action != MeetingAction::Adopt
    }

    /// The message with which a node exits that was given up.
    pub(crate) fn exit_message(&self) -> String {
        format!(
            "{self}. This node was given up there with `hoard recover --ended`. Move its data folder away, if you need the writes of its side"
        )
    }
}

impl State {
    fn is_fork(&self, node: NodeId) -> bool {
        self.conflicts.values().any(|it| it.node == node && it.is_fork())
    }

    fn reject(&mut self, generations: impl IntoIterator<Item = GenerationId>) {
        self.rejected.extend(generations);
        while self.rejected.len() > REJECTED_COUNT_MAX {
            self.rejected.pop_first();
        }
    }

    /// A removed member still forwards the commands of its last clients, so former processes are kept, too.
    fn record_listed(&mut self, map: &ClusterMap) {
        let nodes = map.members.keys().chain(map.removed_members.keys());
        self.listed.extend(nodes.map(|&node| (node, map.epoch)));
        if self.listed.len() > 4 * MEMBERS_MAX {
            self.listed.retain(|_, epoch| *epoch == map.epoch);
        }
    }
}

impl Forks {
    /// The current conflicts, by the address of the other node.
    pub(crate) fn conflicts(&self) -> BTreeMap<SocketAddr, Conflict> {
        let mut conflicts = self.state.lock().conflicts.clone();
        conflicts.retain(|_, it| it.at.elapsed() < CONFLICT_AGE_MAX);
        conflicts
    }

    /// Returns true if this process at this address has shown another history.
    pub(crate) fn is_fork(&self, addr: SocketAddr, node: NodeId) -> bool {
        let is_same = |it: &Conflict| it.node == node || it.node == NodeId::default();
        self.state.lock().conflicts.get(&addr).is_some_and(|it| it.is_fork() && is_same(it))
    }

    /// Records that the node at this address is no member, and may have continued this cluster.
    pub(crate) fn record_foreign(&self, addr: SocketAddr) {
        self.state.lock().foreign.insert(addr);
    }

    /// One sentence for each generation in which a fork has begun.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let forks = self.conflicts().into_values().rev().filter(Conflict::is_fork);
        let first_nodes = BTreeMap::from_iter(forks.map(|it| (it.meeting.since, it.to_string())));
        first_nodes.into_values().collect()
    }

    /// The view of gossip with the strangers. One of them may be a new member, with the map that lists it.
    pub(crate) fn unfiltered_view(&self) -> Arc<View> {
        Arc::clone(&self.unfiltered.lock())
    }
}

/// Returns true if this node handles such a request of a process.
pub(crate) fn accepts(core: &ControlContext, from: NodeId, kind: RequestKind) -> bool {
    match kind.senders() {
        Permitted::Anyone => true,
        Permitted::AllButForks => !core.map.forks.state.lock().is_fork(from),
        Permitted::Members => !is_stranger(core, from),
    }
}

/// Returns true if this node has a map, and the process may be of another history.
pub(crate) fn is_stranger(core: &ControlContext, node: NodeId) -> bool {
    let state = core.map.forks.state.lock();
    let is_fork = state.is_fork(node);
    let was_listed = state.listed.contains_key(&node);
    drop(state);
    is_fork || !was_listed && core.shared.cluster_map.newest().is_some_and(|map| !map.lists(node))
}

/// Publishes the views of gossip without the strangers.
pub(crate) async fn filter_views(core: Arc<ControlContext>, mut views: watch::Receiver<Arc<View>>) {
    let mut maps = core.shared.cluster_map.subscribe();
    loop {
        let map = maps.borrow_and_update().clone();
        map.inspect(|map| core.map.forks.state.lock().record_listed(map));
        let mut view = views.borrow_and_update().clone();
        *core.map.forks.unfiltered.lock() = Arc::clone(&view);
        let is_shown = |&node: &NodeId| node == core.shared.node || !is_stranger(&core, node);
        if !view.alive.keys().all(is_shown) {
            Arc::make_mut(&mut view).alive.retain(|node, _| is_shown(node));
        }
        core.partitions.views.send_if_modified(|it| std::mem::replace(it, view) != *it);
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            changed = maps.changed() => if changed.is_err() { return },
            () = core.map.forks.conflicts_changed.notified() => {}
        }
    }
}

fn own_side(core: &ControlContext) -> Option<Side> {
    let map = core.shared.cluster_map.newest()?;
    let folder = core.shared.storage.as_ref().map(|it| &it.folder);
    let mut side = Side {
        processes: folder.map_or_else(|| [core.shared.node].into(), |it| it.processes()),
        has_moved: core.discovery.address.is_new(&core.shared),
        accepted: core.map.promise.supported(),
        ..Side::of(&map)
    };
    let state = core.map.forks.state.lock();
    side.accepted.extend(state.accepted);
    side.rejected.clone_from(&state.rejected);
    Some(side)
}

pub(crate) fn own_ancestry(core: &ControlContext) -> Ancestry {
    Ancestry {
        node: core.shared.node,
        name: core.shared.name.clone(),
        addr: core.shared.endpoints.peer,
        side: own_side(core).unwrap_or_default(),
        stopped: core.shared.storage.iter().flat_map(|it| it.folder.stopped_processes()).collect(),
        binding: core.discovery.positions.inherited_binding(),
    }
}

pub(crate) fn handle_request(core: &ControlContext, other: &Ancestry) -> Ancestry {
    core.discovery.callers.record(other.node, other.addr);
    // A copy may start at an address that was given up. Only the folder that was given up takes the caller for its cluster.
    let action = receive(core, other.addr, other);
    if action == MeetingAction::Adopt && core.map.forks.conflicts().contains_key(&other.addr) {
        core.discovery.callers.record_searching(other.addr);
    }
    own_ancestry(core)
}

/// As [`receive`], after a comparison of the lists if the decision depends on them.
pub(crate) async fn receive_response(
    core: &ControlContext,
    addr: SocketAddr,
    other: &Ancestry,
) -> MeetingAction {
    let needs_lists = own_side(core).is_some_and(|own| {
        let with = |lists| meet(&own, &other.side, role(core), lists);
        with(Lists::Mutual) != with(Lists::Separate)
    });
    if needs_lists {
        Box::pin(mutual_lists::compare(core, addr)).await;
    }
    receive(core, addr, other)
}

/// Decides about the ancestry of the node at this address.
fn receive(core: &ControlContext, addr: SocketAddr, other: &Ancestry) -> MeetingAction {
    let current =
        core.shared.cluster_map.newest().and_then(|it| Some(it.history.ancestors.last()?.id));
    // A restarted node has forgotten the answer of its controller.
    if current.is_some() && current == other.side.ancestors.last().map(|it| it.id) {
        core.map.forks.state.lock().reject(other.side.rejected.iter().copied());
    }
    let name = &other.name[..other.name.floor_char_boundary(LABEL_BYTES_MAX)];
    let meeting = decide(core, &other.side, Sender { node: other.node, name, addr });
    if !meeting.is_some_and(|it| is_conflict(core, it))
        && core.map.forks.state.lock().conflicts.remove(&addr).is_some()
    {
        core.map.forks.conflicts_changed.notify_one();
    }
    meeting.map_or(MeetingAction::Keep, |it| it.action)
}

/// Adopts a map from the node at this address, if it is newer. Returns false if it is, or may be, of another history.
pub(crate) fn receive_map(core: &ControlContext, map: ClusterMap, addr: SocketAddr) -> bool {
    // A node that acts like an earlier release cannot read such a map, nor the response that has it.
    if map.versions.required > core.shared.build().version_max {
        return false;
    }
    let member = map.members.values().find(|it| it.endpoints.peer == addr);
    let name = &member.map_or_else(|| addr.to_string(), |it| it.name.clone());
    let sender = Sender { node: NodeId::default(), name, addr };
    match decide(core, &Side::of(&map), sender).map_or(MeetingAction::Adopt, |it| it.action) {
        MeetingAction::Keep => true,
        MeetingAction::Adopt => {
            let epoch = map.epoch;
            if core.shared.cluster_map.adopt(Arc::new(map)) {
                info!(%epoch, "cluster map adopted");
            }
            true
        }
        MeetingAction::AskController => {
            core.map.forks.state.lock().withheld = Some((map, addr));
            false
        }
        MeetingAction::Ignore | MeetingAction::Exit => false,
    }
}

struct Sender<'a> {
    node: NodeId,
    name: &'a str,
    addr: SocketAddr,
}

fn role(core: &ControlContext) -> Role {
    if core.shared.is_admitted() { Role::Member } else { Role::Starting }
}

fn is_conflict(core: &ControlContext, meeting: Meeting) -> bool {
    match meeting.action {
        MeetingAction::Keep | MeetingAction::AskController => false,
        MeetingAction::Adopt => meeting.given_up == GivenUp::This && !core.shared.is_admitted(),
        MeetingAction::Ignore | MeetingAction::Exit => true,
    }
}

/// Executes the decision, except for an adoption. `None`: this node has no map.
fn decide(core: &ControlContext, other: &Side, from: Sender<'_>) -> Option<Meeting> {
    let mut meeting =
        meet(&own_side(core)?, other, role(core), mutual_lists::with(core, from.node));
    let is_unproven = meeting.action == MeetingAction::Adopt && may_be_copy(core, other, from.addr);
    if is_unproven {
        meeting.action = MeetingAction::Ignore;
    }
    if meeting.action == MeetingAction::AskController {
        core.map.forks.state.lock().doubted = meeting.next;
        core.map.forks.has_doubt.notify_one();
    }
    if !is_conflict(core, meeting) {
        return Some(meeting);
    }
    let Sender { node, name, addr } = from;
    let conflict =
        Conflict { node, name: name.to_owned(), meeting, is_unproven, at: Instant::now() };
    let mut state = core.map.forks.state.lock();
    let is_new = !state.conflicts.contains_key(&addr);
    if conflict.is_fork() {
        state.reject(meeting.next.filter(|_| !is_unproven));
        if is_new {
            error!(%addr, problem = conflict.to_string(), "fork of the cluster");
        }
    }
    if meeting.action == MeetingAction::Exit {
        core.map.forks.exit_reason.get_or_init(|| conflict.exit_message());
        core.shared.shutdown.cancel();
    }
    // A map says less about its sender than an ancestry.
    if is_new && state.conflicts.len() < MEMBERS_MAX || !is_new && node != NodeId::default() {
        state.conflicts.insert(addr, conflict);
        core.map.forks.conflicts_changed.notify_one();
    }
    Some(meeting)
}

/// Exchanges ancestries, and asks the controller about new generations. Runs from the start of the process.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    core.shared.spawn(resolve_doubts(Arc::clone(&core)));
    loop {
        let is_old = |_: &SocketAddr, it: &mut Conflict| it.at.elapsed() >= CONFLICT_AGE_MAX;
        if core.map.forks.state.lock().conflicts.extract_if(.., is_old).count() > 0 {
            core.map.forks.conflicts_changed.notify_one();
        }
        for addr in addresses_to_meet(&core) {
            let by = Instant::now() + TIMEOUT;
            let call = own_ancestry(&core).call_any_cluster(&core.shared.peers, addr, by);
            let context = Arc::clone(&core);
            core.shared.spawn(async move {
                if let Ok(other) = call.await {
                    receive_response(&context, addr, &other).await;
                }
            });
        }
        if let Some(map) = core.shared.cluster_map.newest().filter(|map| {
            map.versions.allows(Feature::JoinLists)
                && map.controller.replica_on(core.shared.node).is_some()
                && map.history.ancestors.iter().any(|it| !it.given_up.is_empty())
        }) {
            core.shared.spawn(search_join_list(Arc::clone(&core), map));
        }
        core.shared.tick(INTERVAL).await;
    }
}

/// Finds the nodes with mutual lists that are no members. Gossip misses those with a new address or another cluster id.
async fn search_join_list(core: Arc<ControlContext>, map: Arc<ClusterMap>) {
    let core = &*core;
    let mut others = core.discovery.join_list.fresh(&core.shared.net).await;
    others.retain(|&addr| map.members.values().all(|it| it.endpoints.peer != addr));
    let compare = |addr| async move {
        if mutual_lists::compare(core, addr).await {
            core.map.forks.record_foreign(addr);
        }
    };
    join_all(sample(core, others).into_iter().map(compare)).await;
}

fn addresses_to_meet(core: &ControlContext) -> Vec<SocketAddr> {
    let mut all = std::mem::take(&mut core.map.forks.state.lock().foreign);
    let map = core.shared.cluster_map.newest().filter(|it| it.versions.allows(Feature::Ancestry));
    let Some(map) = map else { return Vec::new() };
    let view = core.map.forks.unfiltered_view();
    let strangers = view.alive.iter().filter(|(node, _)| is_stranger(core, **node));
    all.extend(strangers.map(|(_, it)| it.meta.endpoints.peer));
    all.extend(core.map.forks.conflicts().into_keys());
    // The voters of the controller suffice.
    let speaks = match core.shared.is_admitted() {
        true => map.controller.replica_on(core.shared.node).is_some(),
        false => core.discovery.address.may_contact_members(&core.shared),
    };
    let ancestors = map.history.ancestors.iter().filter(|it| speaks && it.moved.is_empty());
    for (node, given_up) in ancestors.flat_map(|it| &it.given_up) {
        if map.members.values().all(|it| it.endpoints.peer != given_up.peer || it.node == *node) {
            all.insert(given_up.peer);
        }
    }
    sample(core, all)
}

/// The addresses of other nodes for one interval.
fn sample(core: &ControlContext, mut all: BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
    all.remove(&core.shared.endpoints.peer);
    let mut all = Vec::from_iter(all);
    while all.len() > EXCHANGES_COUNT_MAX {
        all.swap_remove(core.shared.rng.next_u64() as usize % all.len());
    }
    all
}

async fn resolve_doubts(core: Arc<ControlContext>) {
    loop {
        core.map.forks.has_doubt.notified().await;
        let Some(doubted) = core.map.forks.state.lock().doubted else { continue };
        let is_fork = has_lasting_quorum(&core, doubted.0).await;
        let withheld = {
            let mut state = core.map.forks.state.lock();
            state.doubted.take_if(|it| *it == doubted);
            match is_fork {
                true => state.reject([doubted]),
                false => state.accepted = Some(doubted),
            }
            state.withheld.take()
        };
        if let Some((map, addr)) = withheld {
            receive_map(&core, map, addr);
        }
    }
}

/// Returns true if the controller confirms a quorum of an earlier generation twice. The first answer may rest on a lease from
/// before the recovery.
pub(crate) async fn has_lasting_quorum(core: &Arc<ControlContext>, generation: Generation) -> bool {
    let confirm = || async {
        let map = metadata::current_map(core, Instant::now() + QUORUM_TIMEOUT).await;
        map.filter(|it| it.epoch.generation < generation)
    };
    let Some(map) = confirm().await else { return false };
    tokio::time::sleep(Duration::from_millis(map.settings.election_ms_max.into())).await;
    confirm().await.is_some()
}
