//! Cluster membership of this node: joins an existing cluster or creates one.
//!
//! Service discovery and bootstrap: a node contacts the addresses in its `--join` list, the members
//! remembered from its last run (`state_file.rs`), and the nodes that have contacted it (`announcer.rs`).
//! `bootstrap.rs` decides what follows from their answers. If an address does not answer, the node waits.
//! `join_requests.rs` contains the other side.

pub(crate) mod ports_mode;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream;
use scatterhoard_cluster::{
    Gossip, GossipConfig, GossipSenders, IncompatibleMember, RpcError, Target, is_old_release,
    probe_port,
};
use scatterhoard_replication::ControllerStateMachine;
use scatterhoard_ring::{
    ClusterId, ClusterMap, ClusterSettings, ClusterVersion, DatabaseSettings, Epoch, Feature,
    Generation, InvariantError, LAST_RELEASE, Member, MemberState, NodeId, PartitionCount,
    PersistenceMode, cmp_last_release,
};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::bind;
use crate::clock::WallClock as _;
use crate::config::Config;
use crate::control::admission::advertised;
use crate::control::admission::takeover;
use crate::control::context::ControlContext;
use crate::control::discovery::bootstrap::{BootstrapStep, DiscoverResult, DiscoveryRound};
use crate::control::discovery::callers::discover_request;
use crate::control::discovery::join_list::Addresses;
use crate::control::discovery::state_file::{self, KnownMembers};
use crate::control::map::forks;
use crate::control::messages::{FetchMapRequest, JoinRequest, JoinResponse, Phase};
use crate::control::observation::clock_sync;
use crate::control::observation::links;
use crate::control::settings::conf_record;
use crate::partition::replicas;
use crate::peer::request::{CallError, Request as _};
use crate::start_error::StartError;

/// Pause between rounds of requests.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout of one request. Unreachable hosts are detected after this time.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum downtime of a process that restarts. If the port of a remembered member refuses connections for
/// longer, its process has ended.
const RESTART_MAX: Duration = Duration::from_secs(3);

const WAIT_ADVICE: &str = "check --join; if no cluster exists, `hoard bootstrap` creates one without nodes that do not answer";

const PASSWORD_ADVICE: &str =
    "give it --requirepass, or first remove the password with CONFIG SET requirepass";

/// Maximum number of concurrent requests.
const REQUESTS_COUNT_MAX: usize = 64;

/// Delay before the first log message about waiting to join, and interval between the next ones.
const LOG_DELAY: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The node exits with this, since others may wait for it to create a cluster.
const NO_MEMBER_LEFT: &str =
    "removed from the cluster, and no member is left at the known addresses";

/// Joins an existing cluster or creates one, as the configuration says.
///
/// # Errors
/// The cluster rejected this node for a permanent reason.
pub(crate) async fn join_or_create(core: &Arc<ControlContext>) -> Result<(), StartError> {
    let bootstrap = &core.discovery.bootstrap;
    let remembered = remembered_members(core).await;
    let names = remembered.as_ref().map(|it| it.names.clone()).unwrap_or_default();
    let mut discovery = Discovery::new(remembered);
    let mut asked = None;
    loop {
        if core.shared.shutdown.is_cancelled() {
            return Err(StartError::Stopped);
        }
        if let Some(map) = admitting_map(core) {
            drop(discovery);
            return finish_join(core, &map).await;
        }
        let round = discovery.query_all(core).await?;
        let reason = match takeover::restrict(&core.shared.config, bootstrap.decide(&round)) {
            // Its cluster has continued without it, and may have moved to other addresses.
            BootstrapStep::Create if core.shared.config.rejoins.is_some() => {
                return Err(StartError::Refused(NO_MEMBER_LEFT.to_owned()));
            }
            BootstrapStep::Create if bootstrap.advance(round.unanswered()) => {
                let unanswered = round.unanswered();
                if !unanswered.is_empty() {
                    warn!(?unanswered, "creating a cluster without nodes that did not answer");
                }
                drop(discovery);
                core.admission.founders.expect(round.answered());
                return create_cluster(core, &round.answered()).await;
            }
            // This node is now a candidate. It contacts all others again, because they may be candidates,
            // too.
            BootstrapStep::Create => continue,
            BootstrapStep::Join(cluster, first) => {
                // One member may never reach the controller's leader.
                let addr = asked.and_then(|it| round.member_after(cluster, it)).unwrap_or(first);
                asked = Some(addr);
                bootstrap.withdraw();
                discovery.gossip = None;
                if bootstrap.has_agreed() {
                    core.admission.founders.expect(&round.answered() | &bootstrap.callers());
                }
                let Some(reason) = join(core, cluster, addr).await? else { return Ok(()) };
                reason
            }
            BootstrapStep::Wait(reason) => {
                bootstrap.withdraw();
                core.recovery.missing.record(&round, &names);
                let wait = core.recovery.missing.explain().filter(|_| !names.is_empty());
                let wait = wait.map(|it| format!(". The controller {it}")).unwrap_or_default();
                discovery.with_state_file(core, format!("{reason}; {}", wait_advice(core))) + &wait
            }
            BootstrapStep::Incompatible(reason) => {
                bootstrap.withdraw();
                discovery.with_state_file(core, reason)
            }
        };
        bootstrap.set_wait_reason(&reason);
        discovery.log_waiting(&reason);
        core.shared.shutdown.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await;
    }
}

/// The map that a leader has pushed, if it admits this node. The reply may be lost with that leader, and only members recover.
fn admitting_map(core: &ControlContext) -> Option<Arc<ClusterMap>> {
    core.shared.cluster_map.newest().filter(|it| it.members.contains_key(&core.shared.node))
}

fn wait_advice(core: &ControlContext) -> String {
    match &core.shared.config.unloaded_folder {
        None => WAIT_ADVICE.to_owned(),
        Some(path) => format!(
            "this start does not load the keys that it has saved in {}. To keep them, start it without --join, and let the other \
             nodes join it. To drop them, delete that folder",
            path.display()
        ),
    }
}

async fn remembered_members(core: &ControlContext) -> Option<KnownMembers> {
    match (core.shared.exclusive_name(), core.shared.config.rejoins.clone()) {
        // `--join` resolves to all nodes, and remembered addresses may now belong to other nodes.
        (Some(_), _) => None,
        (None, Some((cluster, members))) => Some(KnownMembers {
            cluster,
            members: members.into_iter().collect(),
            names: BTreeMap::new(),
        }),
        (None, None) => state_file::load(core).await,
    }
}

/// The search for a cluster: state that is kept between rounds of requests.
struct Discovery {
    remembered: Option<KnownMembers>,
    /// Start of the period in which an address has refused all connections.
    refused_since: BTreeMap<SocketAddr, Instant>,
    /// Open while a node without other addresses in `--join` searches.
    gossip: Option<GossipSenders>,
    /// Nodes that have sent gossip, and answered that they have a cluster.
    gossiping_members: BTreeSet<SocketAddr>,
    /// A node that has sent gossip, and refuses this one.
    incompatible_sender: Option<IncompatibleMember>,
    /// Number of rounds so far, with a pause after each.
    rounds_count: u32,
    started_at: Instant,
    last_logged: Option<Instant>,
}

impl Discovery {
    fn new(remembered: Option<KnownMembers>) -> Self {
        Self {
            remembered,
            refused_since: BTreeMap::new(),
            gossip: None,
            gossiping_members: BTreeSet::new(),
            incompatible_sender: None,
            rounds_count: 0,
            started_at: Instant::now(),
            last_logged: None,
        }
    }

    /// Contacts all known addresses.
    async fn query_all(&mut self, core: &ControlContext) -> Result<DiscoveryRound, StartError> {
        let by = Instant::now() + REQUEST_TIMEOUT;
        let Addresses { resolved, unresolved, .. } =
            core.discovery.join_list.resolve(&core.shared.net, by).await;
        // Before others hear of the present address: they would wait for a founder there.
        advertised::check_selection(core).await?;
        let me = core.shared.endpoints.peer;
        if resolved.iter().all(|&addr| addr == me) {
            self.query_gossip_senders(core).await;
        }
        let previous_members = self.remembered.as_ref().map(|it| it.members.clone());
        let mut others = core.discovery.bootstrap.callers();
        others.extend(resolved.iter().chain(previous_members.iter().flatten()));
        others.extend(&self.gossiping_members);
        others.remove(&me);
        let now = Instant::now();
        let requests: Vec<_> = others.iter().map(|&addr| discover(core, addr)).collect();
        let results: Vec<_> = stream::iter(requests).buffered(REQUESTS_COUNT_MAX).collect().await;
        let refusal = describe_refusals(others.iter().zip(&results));
        let answers = others
            .iter()
            .zip(results)
            .map(|(&addr, result)| (addr, self.classify_response(addr, result, now)));
        let answers = answers.collect();
        // Counts pauses instead of elapsed time, because a suspended process cannot be contacted.
        let contactable_for = RETRY_INTERVAL * self.rounds_count;
        self.rounds_count = self.rounds_count.saturating_add(1);
        Ok(DiscoveryRound {
            me,
            join_addresses: resolved,
            unresolved,
            previous_members,
            previous_cluster: self.remembered.as_ref().map(|it| it.cluster),
            contact_wait_over: contactable_for >= core.shared.config.contact_timeout,
            has_exclusive_name: core.shared.exclusive_name().is_some(),
            advertised: advertised_addresses(core, &answers).await,
            answers,
            refusal,
            incompatible_member: core
                .shared
                .peers
                .incompatible_member()
                .or(self.incompatible_sender.clone()),
        })
    }

    /// Queries the nodes that gossip to this address: they expect a member here. Not all of them announce their
    /// cluster. Those of the early 0.1.0 never do, and those of 0.1.0 stop after a refusal.
    async fn query_gossip_senders(&mut self, core: &ControlContext) {
        if self.gossip.is_none() {
            // If the port is in use, the start of gossip reports that.
            self.gossip = GossipSenders::bind(&*core.shared.net, core.shared.bound.peer).await.ok();
        }
        let Some(gossip) = &self.gossip else { return };
        let query = |addr| async move { (addr, discover(core, addr).await) };
        for (addr, result) in join_all(gossip.take().await.into_iter().map(query)).await {
            match result {
                Ok(DiscoverResult::Member(_)) => {
                    self.gossiping_members.insert(addr);
                }
                Err(DialFailure::Rejected(reason)) => {
                    self.incompatible_sender = Some(IncompatibleMember { ip: addr.ip(), reason });
                }
                Ok(_) | Err(DialFailure::Refused | DialFailure::Unresponsive) => {}
            }
        }
    }

    /// An address that has refused connections for long enough no longer belongs to a node.
    fn classify_response(
        &mut self,
        addr: SocketAddr,
        result: Result<DiscoverResult, DialFailure>,
        now: Instant,
    ) -> DiscoverResult {
        match result {
            Err(DialFailure::Refused) => {
                let since = *self.refused_since.entry(addr).or_insert(now);
                if now - since >= RESTART_MAX {
                    DiscoverResult::Stopped
                } else {
                    DiscoverResult::Unresponsive
                }
            }
            Err(DialFailure::Unresponsive) => {
                self.refused_since.remove(&addr);
                DiscoverResult::Unresponsive
            }
            Err(DialFailure::Rejected(_)) => {
                self.refused_since.remove(&addr);
                DiscoverResult::Refused
            }
            Ok(answer) => {
                self.refused_since.remove(&addr);
                answer
            }
        }
    }

    /// Adds the path of the state file to a reason to wait, if addresses came from there.
    fn with_state_file(&self, core: &ControlContext, reason: String) -> String {
        match self.remembered.as_ref().and_then(|_| state_file::path(core)) {
            Some(path) => format!("{reason}; members are remembered in {}", path.display()),
            None => reason,
        }
    }

    /// Logs the reason to wait, at limited intervals.
    fn log_waiting(&mut self, reason: &str) {
        let is_long = self.started_at.elapsed() > LOG_DELAY;
        if is_long && self.last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.last_logged = Some(Instant::now());
            info!(reason, "waiting to join");
        }
    }
}

/// See [`DiscoveryRound::advertised`]. Each node that searches queries its callers, and names its advertised address then.
async fn advertised_addresses(
    core: &ControlContext,
    answers: &BTreeMap<SocketAddr, DiscoverResult>,
) -> BTreeMap<SocketAddr, SocketAddr> {
    let shared = &core.shared;
    let callers = core.discovery.bootstrap.callers();
    let searching = answers.iter().filter(|it| *it.1 == DiscoverResult::Searching);
    let nodes = Vec::from_iter(
        searching.filter_map(|(&addr, _)| Some((shared.peers.node_at(addr)?, addr))),
    );
    let mut advertised = BTreeMap::new();
    for &(node, dialled) in &nodes {
        let addr = match node == shared.node {
            // A load balancer may lead to this node now, and to a cluster next time.
            true => {
                bind::is_local(&*shared.net, dialled.ip()).await.then_some(shared.endpoints.peer)
            }
            // A host may have called with several addresses. With the highest, no two nodes wait for each other.
            false => {
                nodes.iter().rfind(|it| it.0 == node && callers.contains(&it.1)).map(|it| it.1)
            }
        };
        advertised.extend(addr.map(|addr| (dialled, addr)));
    }
    advertised
}

/// Reason for a missing answer.
pub(super) enum DialFailure {
    /// No process listens on the port.
    Refused,
    Unresponsive,
    /// A process listens, but does not talk to this node, for this reason.
    Rejected(String),
}

/// The rejections among the results of a round, each reason once with its addresses.
fn describe_refusals<'a>(
    results: impl Iterator<Item = (&'a SocketAddr, &'a Result<DiscoverResult, DialFailure>)>,
) -> Option<String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for (addr, result) in results {
        if let Err(DialFailure::Rejected(reason)) = result {
            by_reason.entry(reason).or_default().push(addr.to_string());
        }
    }
    let texts = by_reason
        .iter()
        .map(|(reason, addrs)| format!("refused by {}: {reason}", addrs.join(", ")));
    (!by_reason.is_empty()).then(|| texts.collect::<Vec<_>>().join("; "))
}

pub(super) async fn discover(
    core: &ControlContext,
    addr: SocketAddr,
) -> Result<DiscoverResult, DialFailure> {
    let to = Target { node: NodeId::new(0), addr };
    let timeout = match core.discovery.bootstrap.phase() {
        Phase::Searching => REQUEST_TIMEOUT,
        // A lost packet must not hide another candidate.
        Phase::Candidate | Phase::Creating => 3 * REQUEST_TIMEOUT,
    };
    let by = Instant::now() + timeout;
    let response = match discover_request(core).call_once(&core.shared.peers, to, by).await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(%addr, %error, "discovery request failed");
            return Err(dial_failure(core, addr, error).await);
        }
    };
    core.recovery.record_epoch(response.epoch);
    Ok(match (response.cluster, response.phase) {
        (Some(cluster), _) => DiscoverResult::Member(cluster),
        (None, Phase::Searching) => DiscoverResult::Searching,
        (None, Phase::Candidate | Phase::Creating) => DiscoverResult::Creating,
    })
}

async fn dial_failure(core: &ControlContext, addr: SocketAddr, error: CallError) -> DialFailure {
    let CallError::NotExecuted(error) = error else { return DialFailure::Unresponsive };
    match error {
        RpcError::Refused(reason) => DialFailure::Rejected(reason),
        RpcError::NotSent(_) if core.shared.peers.is_refusing(addr) => DialFailure::Refused,
        // The port has accepted the connection, and not answered the handshake.
        RpcError::DeadlineExceeded { sent: false } => {
            match probe_port(&*core.shared.net, addr).await {
                Some(description) => DialFailure::Rejected(description.to_owned()),
                None => DialFailure::Unresponsive,
            }
        }
        RpcError::NotSent(_) | RpcError::NoReply | RpcError::DeadlineExceeded { sent: true } => {
            DialFailure::Unresponsive
        }
    }
}

/// Creates a cluster with this node as its only member. `others` will join it.
async fn create_cluster(
    core: &Arc<ControlContext>,
    others: &BTreeSet<SocketAddr>,
) -> Result<(), StartError> {
    let config = &core.shared.config;
    let settings = ClusterSettings {
        replicas: config.replicas,
        replicas_min: config.replicas_min,
        replace_after_ms: u32::try_from(config.replace_after.as_millis()).unwrap_or(u32::MAX),
        hash_seed: core.shared.rng.next_u64(),
        value_bytes_max: u32::try_from(config.value_bytes_max).unwrap_or(u32::MAX),
        any_key_database_0: config.any_key_database_0,
        ..ClusterSettings::default()
    };
    let databases = DatabaseSettings {
        noeviction: config.noeviction_databases,
        sharded_number: config.sharded_database,
        divides_plain_multi: config.divide_plain_multi,
    };
    let mode = match core.shared.has_default_folder() {
        true => others.is_empty().then_some(PersistenceMode::Snapshot),
        false => {
            config.data_dir.as_ref().map(|_| config.fsync.unwrap_or(PersistenceMode::EverySecond))
        }
    };
    let cluster = core.shared.rng.cluster_id();
    let generation = Generation::new(1);
    let epoch = Epoch { generation, index: 0 };
    let map = first_map(config, cluster, settings, own_member(core), epoch)
        .and_then(|map| map.with_users(core.shared.users.seed.clone()))
        .and_then(|map| map.with_lost_majority(config.lost_majority))
        .and_then(|map| map.with_databases(databases))
        .and_then(|map| map.with_persistence(mode.unwrap_or_default()))
        .map_err(|error| StartError::Refused(error.to_string()))?;
    let map = Arc::new(takeover::mark(core, map)?);
    info!(%cluster, partitions = %map.partitioning.count, "cluster created");
    clock_sync::set_initial_time(core, others, None).await;
    start_membership(core, &map).await?;

    let replica = map.controller.ids().next().expect("the first cluster map places the controller");
    let machine =
        ControllerStateMachine::with_cluster_map(Arc::clone(&map), core.shared.cluster_map.clone());
    let group =
        replicas::open_controller(&core.partitions, &map, generation, replica, machine).await;
    group.bootstrap(epoch).await;
    replicas::open_missing(&core.partitions, &map).await;
    let partitions = core.partitions.routing.load();
    join_all(partitions.all_local().map(|partition| partition.group.bootstrap(epoch))).await;
    Ok(())
}

/// The map of a new cluster. With `auto`, it has one partition, which splits as nodes join.
fn first_map(
    config: &Config,
    cluster: ClusterId,
    settings: ClusterSettings,
    member: Member,
    epoch: Epoch,
) -> Result<ClusterMap, InvariantError> {
    let intended = Config::partition_count(config.partitions);
    let count = match intended {
        PartitionCount::Fixed(count) => count,
        PartitionCount::Auto => 1,
    };
    let map = ClusterMap::create(cluster, settings, member, count, epoch)?;
    map.with_partitioning(intended, config.virtual_nodes)
}

/// Requests membership. Returns a reason to wait if the request failed temporarily.
pub(crate) async fn join(
    core: &Arc<ControlContext>,
    cluster: ClusterId,
    first: SocketAddr,
) -> Result<Option<String>, StartError> {
    let to = Target { node: NodeId::new(0), addr: first };
    let by = Instant::now() + 4 * REQUEST_TIMEOUT;
    match FetchMapRequest.call(&core.shared.peers, to, by).await {
        Ok(map) => {
            core.recovery.missing.record_member(first, &map);
            check_settings(core, &map)?;
            if let Some(conflict) =
                core.shared.peers.version_conflict_at(first, map.versions.active)
            {
                return Ok(Some(format!("refused by {first}: {conflict}")));
            }
            // A former member gets this far with its key.
            if core.shared.peers.has_asked_password(first)
                && core.shared.users.would_be_open_in(&map)
            {
                return Ok(Some(format!(
                    "{first} has a password, and this node has none; {PASSWORD_ADVICE}"
                )));
            }
            core.shared.users.expect_members_of(&map);
            if let Some(refusal) = refusal_by_old_member(core, &map).await {
                return Ok(Some(refusal));
            }
        }
        // If the map is of a later cluster version, the controller refuses this node, and says why.
        Err(CallError::Malformed(_)) => {}
        Err(error) => return Ok(Some(format!("join request to {first} failed: {error}"))),
    }
    takeover::check_join(&core.shared.config)?;
    let request = JoinRequest { member: own_member(core) };
    let mut addr = first;
    for _ in 0..4 {
        let to = Target { node: NodeId::new(0), addr };
        let by = Instant::now() + 4 * REQUEST_TIMEOUT;
        match request.call(&core.shared.peers, to, by).await {
            Ok(JoinResponse::Admitted(map)) => {
                if map.cluster != cluster {
                    return Ok(Some("the cluster changed during the join".to_owned()));
                }
                return finish_join(core, &Arc::new(*map)).await.map(|()| None);
            }
            Ok(JoinResponse::LeaderAt(leader)) => match check_leader(core, leader, cluster).await {
                Ok(()) => addr = leader,
                Err(reason) => return Ok(Some(reason)),
            },
            Ok(JoinResponse::NoLeader) => break,
            Ok(JoinResponse::Retry(reason)) => return Ok(Some(reason)),
            Ok(JoinResponse::Refused(reason)) => return Err(StartError::Refused(reason)),
            Err(error) => return Ok(Some(format!("join request to {addr} failed: {error}"))),
        }
    }
    Ok(Some("the controller has no leader".to_owned()))
}

/// The address of a former leader may lead to another cluster. That would admit this node, whose checks were of the first one.
async fn check_leader(
    core: &ControlContext,
    addr: SocketAddr,
    cluster: ClusterId,
) -> Result<(), String> {
    let to = Target { node: NodeId::new(0), addr };
    match FetchMapRequest.call(&core.shared.peers, to, Instant::now() + 4 * REQUEST_TIMEOUT).await {
        Ok(map) if map.cluster != cluster => {
            Err(format!("another cluster has the leader's address, {addr}"))
        }
        Ok(_) | Err(CallError::Malformed(_)) => Ok(()),
        Err(error) => Err(format!("join request to {addr} failed: {error}")),
    }
}

async fn finish_join(core: &Arc<ControlContext>, map: &Arc<ClusterMap>) -> Result<(), StartError> {
    info!(cluster = %map.cluster, members = map.members.len(), "joined");
    start_membership(core, map).await?;
    takeover::skip(core);
    Ok(())
}

/// The refusal of a running member with a release before the last one. If this node joined through another member, it
/// would be ready, and the upgrade of the next node would cost the majority. The map alone may list dead members.
async fn refusal_by_old_member(core: &ControlContext, map: &ClusterMap) -> Option<String> {
    let is_old = |it: &&Member| cmp_last_release(it.build().release).is_some_and(Ordering::is_lt);
    let query = |addr| async move {
        match discover(core, addr).await {
            Err(DialFailure::Rejected(reason)) if is_old_release(&reason) => {
                Some(format!("refused by {addr}: {reason}"))
            }
            Ok(_) | Err(_) => None,
        }
    };
    let addresses = Vec::from_iter(map.members.values().filter(is_old).map(|it| it.endpoints.peer));
    join_all(addresses.into_iter().map(query)).await.into_iter().flatten().next()
}

/// Checks that this node can work with the settings of a cluster. Must precede the join request: a member that stops
/// at once would get replicas, and count as a failed node.
pub(super) fn check_settings(core: &ControlContext, map: &ClusterMap) -> Result<(), StartError> {
    check_version(map.versions.active)?;
    ports_mode::check(&core.shared.config, map)?;
    let (config, settings) = (&core.shared.config, &map.settings);
    let version = Feature::DatabaseSettings.version();
    if !config.noeviction_databases.is_empty() && map.versions.required < version {
        return Err(StartError::Refused(format!(
            "--noeviction-databases needs cluster version {version}, and this cluster has {}: start all nodes \
             without it, run `hoard upgrade`, and then add it",
            map.versions.required
        )));
    }
    if settings.value_bytes_max as usize > config.value_bytes_max.max(config.joined_value_bytes_max)
    {
        return Err(StartError::Refused(format!(
            "the cluster allows values of {} bytes, more than this node accepts from its peers. \
             If the other nodes have --standalone or a redis.conf, give it the same. Otherwise start it with --max-value {0}",
            settings.value_bytes_max
        )));
    }
    Ok(())
}

fn check_version(active: ClusterVersion) -> Result<(), StartError> {
    if active >= ClusterVersion::OLDEST {
        return Ok(());
    }
    Err(StartError::Refused(format!(
        "the cluster has version {active}, which this release does not support: upgrade all nodes to {LAST_RELEASE} \
         first, and run `hoard upgrade`"
    )))
}

/// Common steps after a node creates or joins a cluster: set the cluster id, start gossip, adopt the cluster
/// map.
pub(super) async fn start_membership(
    core: &Arc<ControlContext>,
    map: &Arc<ClusterMap>,
) -> Result<(), StartError> {
    let settings = &map.settings;
    let timers = [settings.heartbeat_ms, settings.election_ms_min, settings.election_ms_max];
    core.shared.peers.set_timers(&format!("{timers:?}"));
    core.shared.peers.set_version(map.versions.active);
    core.shared.peers.set_cluster(map.cluster);
    let others = map.members.values().filter(|member| member.node != core.shared.node);
    let seeds = others.map(|member| member.endpoints.peer).chain(core.discovery.join_list.latest());
    let config = GossipConfig {
        cluster: map.cluster,
        node: core.shared.node,
        incarnation_ms: core.shared.wall.now().millis(),
        advertise: core.shared.endpoints.peer,
        listen: core.shared.config.peer,
        seeds: seeds.collect(),
        interval: GossipConfig::INTERVAL,
        secret: core.shared.config.secret.clone(),
    };
    conf_record::begin(core, map).await?;
    if let Some(storage) = &core.shared.storage {
        storage.folder.require_map(map.epoch);
        // A node with data serves reads, and saves the map later.
        if let Err(error) = storage.folder.save_map(Arc::clone(map)).await
            && !storage.folder.has_data()
        {
            return Err(StartError::Refused(error.to_string()));
        }
        storage.joined.cancel();
    }
    core.shared.cluster_map.adopt(Arc::clone(map));
    let start = || {
        let net = Arc::clone(&core.shared.net);
        let tunnel = Some(links::tunnel(&core.shared));
        Gossip::start_with_tunnel(net, config.clone(), core.node_meta(), tunnel)
    };
    let gossip = bind::bind(core.shared.config.peer, start).await?;
    let views = gossip.views();
    *core.gossip.lock() = Some(gossip);
    core.shared.spawn(forks::filter_views(Arc::clone(core), views));
    Ok(())
}

pub(super) fn own_member(core: &ControlContext) -> Member {
    Member {
        node: core.shared.node,
        name: core.shared.name.clone(),
        zone: core.shared.config.zone.clone(),
        endpoints: core.shared.endpoints,
        state: MemberState::Active,
        admitted: Epoch::default(),
        version: core.shared.build().to_string(),
        hostname: core.shared.config.hostname.clone(),
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::Endpoints;

    use super::*;

    /// The intended and the actual number of partitions, and the points of a node.
    fn created(partitions: u16) -> (PartitionCount, usize, u16) {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let member = Member {
            node: NodeId::new(1),
            name: "a".to_owned(),
            zone: String::new(),
            endpoints: Endpoints { peer: addr, listen: addr, any_key: addr, http: addr },
            state: MemberState::Active,
            admitted: Epoch::default(),
            version: "0.1.1+v1-2".to_owned(),
            hostname: String::new(),
        };
        let config = Config { partitions, virtual_nodes: 5, ..Config::default() };
        let epoch = Epoch { generation: Generation::new(1), index: 0 };
        let map = first_map(&config, ClusterId::new(1), ClusterSettings::default(), member, epoch);
        let map = map.unwrap();
        (map.partitioning.count, map.partitions.len(), map.partitioning.virtual_nodes)
    }

    #[test]
    fn a_cluster_of_the_first_version_is_refused_with_the_way_to_upgrade() {
        assert!(check_version(ClusterVersion::OLDEST).is_ok());
        let refusal = check_version(ClusterVersion::FIRST).unwrap_err().to_string();
        assert!(
            refusal.contains(&format!("upgrade all nodes to {LAST_RELEASE} first")),
            "{refusal}"
        );
    }

    #[test]
    fn auto_starts_with_one_partition() {
        use PartitionCount::{Auto, Fixed};
        assert_eq!(created(Config::PARTITIONS_AUTO), (Auto, 1, 5));
        assert_eq!(created(3), (Fixed(3), 3, 5));
    }
}
