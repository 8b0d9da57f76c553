//! The start of a node with a data folder. If that has a map, the node never creates a cluster: it joins its own, or
//! recovers the controller with the other folders. Partitions are then recovered as after any quorum loss.
//!
//! A folder does not prove that its process has ended, with one exception: the only member of a cluster starts at any
//! address. It takes a new cluster id then. Otherwise an old copy of its folder could create a generation that the
//! members of a cluster that has grown since would adopt. After a clean stop of all members, `recovery/relocation.rs` does the same.

mod findings;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{IncompatibleMember, is_old_release};
use scatterhoard_replication::copy::SavedPromises;
use scatterhoard_ring::{
    ChangeError, ClusterId, ClusterMap, ColdStart, Company, Feature, Generation, GroupId,
    MapChange, Member, NodeId, Reason, StartAction, start,
};
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;
use tracing::{info, warn};

use self::findings::Findings;
use crate::control::admission::advertised;
use crate::control::admission::membership::{self, RETRY_INTERVAL};
use crate::control::admission::superseded;
use crate::control::admission::takeover;
use crate::control::context::ControlContext;
use crate::control::controller::edited_mode;
use crate::control::discovery::state_file;
use crate::control::map::forks;
use crate::control::observation::clock_sync;
use crate::control::recovery::collect::{CollectError, Collection};
use crate::control::recovery::{self, controller, join_note};
use crate::control::settings::conf_record;
use crate::partition::copies;
use crate::partition::persistence::CEILING_AHEAD;
use crate::start_error::StartError;
use crate::storage::Storage;

/// The result of one round.
enum Round {
    Member,
    /// With the reason, for operators.
    Waiting(String),
}

impl Round {
    /// Adds the silent entries of `--join` to a reason. They may be its cause.
    fn naming(self, silent: Option<String>) -> Self {
        match (self, silent) {
            (Self::Waiting(reason), Some(silent)) => Self::Waiting(format!(
                "{reason}. No answer from {silent} in --join: start each such node, or remove it from the list if it is retired or mistyped"
            )),
            (round, _) => round,
        }
    }
}

/// Verifies the folder, and makes this node a member.
///
/// # Errors
/// The folder cannot be used for this cluster, or the cluster has refused the node.
pub(crate) async fn start_with_folder(core: &Arc<ControlContext>) -> Result<(), StartError> {
    let Some(storage) = &core.shared.storage else { return Ok(()) };
    takeover::check_folder(&core.shared.config, storage)?;
    core.discovery.bootstrap.set_wait_reason("it verifies its data files");
    let patience = storage.folder.map().map_or(core.shared.config.replace_after, |map| {
        Duration::from_millis(map.settings.replace_after_ms.into())
    });
    storage
        .verify(patience)
        .await
        .map_err(|error| StartError::of_folder(&core.shared.config, error))?;
    match storage.folder.map().filter(|map| map.persistence.is_on()) {
        Some(saved) => {
            superseded::check_folder(storage).await?;
            Restart::new(core, storage, &saved).await.run().await?;
        }
        None => membership::join_or_create(core).await?,
    }
    core.shared.spawn(join_note::write(Arc::clone(core)));
    let persistence =
        core.shared.cluster_map.newest().map(|map| map.persistence).unwrap_or_default();
    let (mode, path) = (persistence.mode, storage.folder.path(""));
    match edited_mode::wanted_at_start(core) {
        Some(own) => {
            info!(from = %mode, to = %own, "the settings of this node change the mode of persistence")
        }
        None if core.shared.has_default_folder() && !persistence.is_on() => {}
        None if !persistence.is_on() && core.shared.config.fsync.is_none() => {
            warn!("persistence was turned off; `hoard persistence everysec` turns it on");
        }
        None => info!(%mode, path = %path.display(), "data folder in use"),
    }
    Ok(())
}

/// A node whose release cannot run beside this one. It may have writes that a recovery without it would lose. `None` also if
/// another member answers, because the join decides then.
fn refusal_by_old_release(
    core: &ControlContext,
    collection: &Collection,
    cluster: ClusterId,
) -> Option<(SocketAddr, String)> {
    let (answers, active) = (&collection.answers, collection.cluster_map.versions.active);
    let conflict_at = |addr| core.shared.peers.version_conflict_at(addr, active);
    if answers.of(cluster).any(|(addr, it)| it.is_admitted && conflict_at(addr).is_none()) {
        return None;
    }
    let refusal = answers.refusals.iter().find(|it| is_old_release(it.1));
    let refusal = refusal.map(|(&addr, reason)| (addr, reason.clone()));
    refusal.or_else(|| answers.of(cluster).find_map(|(addr, _)| Some((addr, conflict_at(addr)?))))
}

/// The start from a folder with a map.
struct Restart<'a> {
    core: &'a Arc<ControlContext>,
    storage: &'a Storage,
    /// The earlier processes of the folder.
    former: BTreeSet<NodeId>,
    /// The members in the state file, which may be newer than the folder.
    remembered: BTreeSet<SocketAddr>,
    /// The promises that the folder had before this process asked to join.
    earlier_promises: SavedPromises,
    /// The generation of the controller in the first round in which no member answered.
    stopped_generation: Option<Generation>,
}

impl<'a> Restart<'a> {
    async fn new(core: &'a Arc<ControlContext>, storage: &'a Storage, saved: &ClusterMap) -> Self {
        let mut former = storage.folder.processes();
        former.remove(&core.shared.node);
        let remembered = state_file::load(core).await.filter(|it| it.cluster == saved.cluster);
        let mut remembered = remembered.map(|it| it.members).unwrap_or_default();
        remembered.extend(core.shared.config.rejoins.iter().flat_map(|it| &it.1));
        let earlier_promises = storage.folder.update_promises(|it| it.clone());
        let this =
            Self { core, storage, former, remembered, earlier_promises, stopped_generation: None };
        let owner = saved.members.values().find(|it| this.former.contains(&it.node));
        if this.is_alone_in(saved) {
            copies::preload(&core.partitions, saved);
        } else if let Some(owner) = owner.filter(|it| it.name != core.shared.name) {
            warn!(path = %this.path(), owner.name, "the data folder is that of another node; its files still count. Check the mounts if that is not intended");
        }
        this
    }

    fn path(&self) -> String {
        self.storage.folder.path("").display().to_string()
    }

    fn is_alone_in(&self, map: &ClusterMap) -> bool {
        map.removed_members.is_empty()
            && map.members.len() == 1
            && map.members.keys().all(|it| self.former.contains(it))
    }

    async fn run(&mut self) -> Result<(), StartError> {
        let (core, mut logged) = (self.core, String::new());
        let contact_deadline = core.shared.started + core.shared.config.contact_timeout;
        loop {
            advertised::check_selection(core).await?;
            self.remembered.iter().for_each(|&addr| core.discovery.callers.record_searching(addr));
            let has_waited = Instant::now() >= contact_deadline;
            let Round::Waiting(reason) = Box::pin(self.round(has_waited)).await? else {
                let current = core.shared.cluster_map.newest().map(|it| it.epoch.generation);
                if self.stopped_generation.is_some() && current > self.stopped_generation {
                    core.discovery.bootstrap.record_cold_start();
                }
                return Ok(());
            };
            core.discovery.bootstrap.set_wait_reason(&reason);
            if has_waited && reason != logged {
                warn!(reason, "waiting to start from the data folder");
                logged = reason;
            }
            let next = Instant::now() + RETRY_INTERVAL;
            let pause = tokio::time::sleep_until(if has_waited {
                next
            } else {
                next.min(contact_deadline)
            });
            core.shared.shutdown.run_until_cancelled(pause).await.ok_or(StartError::Stopped)?;
        }
    }

    /// `has_waited`: members that miss this node have had the time to contact it.
    async fn round(&mut self, has_waited: bool) -> Result<Round, StartError> {
        let core = self.core;
        let Some(map) = core.shared.cluster_map.newest() else {
            return Err(StartError::Stopped);
        };
        membership::check_settings(core, &map).map_err(|error| {
            match core.shared.has_default_folder() {
                true => StartError::Refused(format!(
                    "{error}. To start without its saved keys, delete {}",
                    self.path()
                )),
                false => error,
            }
        })?;
        if !map.persistence.is_on() {
            return self.join_without_persistence(&map).await;
        }
        let collection = match Collection::collect(core).await {
            Ok(collection) => collection,
            Err(error @ CollectError::Verifying(_)) => {
                return Ok(Round::Waiting(format!("the cluster {error}")));
            }
            Err(_) => {
                let reason = "it compares its data folder with those of the other nodes";
                return Ok(Round::Waiting(reason.to_owned()));
            }
        };
        if let Some((addr, refusal)) = refusal_by_old_release(core, &collection, map.cluster) {
            return Ok(Round::Waiting(format!("refused by {addr}: {refusal}")));
        }
        if collection.follow_relocation(core, self.storage).await {
            return Ok(Round::Waiting("another node starts the cluster".to_owned()));
        }
        self.decide(collection, has_waited).await
    }

    async fn decide(
        &mut self,
        mut collection: Collection,
        has_waited: bool,
    ) -> Result<Round, StartError> {
        let core = self.core;
        let mut map = Arc::clone(&collection.cluster_map);
        let mut findings = Findings::new(core, &collection, &self.former).await;
        if findings.facts.company == Company::Nobody {
            map = match controller::map_with_file(core).await {
                Ok(map) => map,
                Err(obstacle) => return Ok(Round::Waiting(format!("the cluster {obstacle}"))),
            };
            if self.is_alone_in(&map) {
                findings.facts.company = Company::Single;
            }
        }
        findings.facts.has_stopped_folders &= !self.is_alone_in(&map);
        let action = start(findings.facts);
        let silent = collection.answers.silent_entries();
        match action {
            StartAction::RefuseClone
            | StartAction::RefuseVoid
            | StartAction::RefuseGivenUp
            | StartAction::RefuseOther => {
                self.storage.folder.record_refused_start();
                let reason = findings.explain(action);
                Err(StartError::of_folder(
                    &core.shared.config,
                    format!("{}: {reason}", self.path()),
                ))
            }
            StartAction::AwaitMap | StartAction::AwaitOriginal => {
                Ok(Round::Waiting(findings.explain(action)).naming(silent))
            }
            StartAction::Return => {
                // Other copies get the time to contact this one.
                if has_waited {
                    core.discovery.address.record_reached_cluster();
                }
                Ok(Round::Waiting("it contacts its cluster".to_owned()))
            }
            StartAction::Alone => self.start_alone(&collection, &map, has_waited).await,
            StartAction::Relocate => {
                collection.evidence.ended.extend(collection.cluster_map.members.keys());
                self.join_or_recover(collection, action).await
            }
            StartAction::Join | StartAction::JoinOrRecover => {
                Ok(self.join_or_recover(collection, action).await?.naming(silent))
            }
        }
    }

    async fn join_or_recover(
        &mut self,
        mut collection: Collection,
        action: StartAction,
    ) -> Result<Round, StartError> {
        let core = self.core;
        let map = Arc::clone(&collection.cluster_map);
        let decision = collection.decide(GroupId::Controller, Duration::ZERO);
        let others = || {
            collection.answers.of(map.cluster).filter(|(_, it)| it.info.node != core.shared.node)
        };
        self.storage.preloaded.lock().clear();
        let mut reason = "another node starts the cluster".to_owned();
        let members =
            Vec::from_iter(others().filter(|(_, it)| it.is_admitted).map(|(addr, _)| addr));
        if members.is_empty() {
            self.stopped_generation.get_or_insert(map.epoch.generation);
        } else {
            self.storage.folder.record_contact(&map);
            let addr = members[core.shared.rng.next_u64() as usize % members.len()];
            let Some(refusal) = membership::join(core, map.cluster, addr).await? else {
                self.report_older_folder(&map);
                self.forget_promises_to_forks().await;
                return Ok(Round::Member);
            };
            reason = refusal;
        }
        if action == StartAction::Join {
            return Ok(Round::Waiting(reason));
        }
        let ended = &collection.evidence.ended;
        let make = |map: &ClusterMap| {
            let mut first = self.first_map(&collection, map, (map.cluster, ended))?;
            if action == StartAction::Relocate {
                collection.record_relocation(core, &mut first);
            }
            Ok(first)
        };
        match controller::advance(core, &collection, decision, make).await {
            Ok(Some(map)) => self.start(map, &others().map(|(addr, _)| addr).collect()).await,
            Ok(None) => Ok(Round::Waiting(reason)),
            Err(obstacle) if !core.discovery.address.may_contact_members(&core.shared) => {
                Ok(Round::Waiting(format!(
                    "its data folder is at a new address or has a new --join. If its cluster still runs, add a member to --join. Otherwise the cluster {obstacle}"
                )))
            }
            Err(obstacle) => Ok(Round::Waiting(format!("the cluster {obstacle}"))),
        }
    }

    /// The cluster has turned persistence off while this node was away.
    async fn join_without_persistence(&self, map: &ClusterMap) -> Result<Round, StartError> {
        self.storage.preloaded.lock().clear();
        for addr in map.members.values().map(|it| it.endpoints.peer) {
            if addr != self.core.shared.endpoints.peer
                && membership::join(self.core, map.cluster, addr).await?.is_none()
            {
                return Ok(Round::Member);
            }
        }
        Ok(Round::Waiting(format!(
            "persistence was turned off, and no member admits it; if all have stopped, delete {}",
            self.path()
        )))
    }

    /// A ballot begins only when the previous generation can never commit again. So if that has admitted this process since, the
    /// candidates are of another history. This one would forget their nodes, and no operator could then end the wait for them.
    async fn forget_promises_to_forks(&self) {
        let promises = self.storage.folder.update_promises(|it| it.clone());
        let is_in_earlier_generation = self.core.shared.cluster_map.newest().is_some_and(|map| {
            map.members.contains_key(&self.core.shared.node)
                && map.epoch.generation < promises.generation
                // Without it, nothing would distinguish two generations with the same number.
                && map.versions.allows(Feature::Ancestry)
        });
        // A promise of this process may have followed its admission, so only a present quorum disproves it.
        let is_disproven = is_in_earlier_generation
            && (promises == self.earlier_promises
                || forks::has_lasting_quorum(self.core, promises.generation).await);
        self.storage.folder.update_promises(|it| {
            if is_disproven && *it == promises {
                *it = SavedPromises::default();
            }
        });
    }

    fn report_older_folder(&self, before: &ClusterMap) {
        let shared = &self.core.shared;
        if before
            .member_named(&shared.name)
            .is_some_and(|it| it.node != shared.node && !self.former.contains(&it.node))
        {
            warn!(path = %self.path(), "this node has last used a newer or other data folder; it gets its data from the other nodes. Check the mounts");
        }
    }

    async fn start_alone(
        &self,
        collection: &Collection,
        map: &ClusterMap,
        has_waited: bool,
    ) -> Result<Round, StartError> {
        let (core, answers) = (self.core, &collection.answers);
        let files = copies::files(&core.partitions, map)
            .into_iter()
            .filter(|it| it.header.group == GroupId::Controller);
        let current = files.filter(|it| it.header.generation == map.epoch.generation);
        let damaged =
            Vec::from_iter(current.filter_map(|it| Some((core.shared.node, it.info().damage?))));
        if let Some((addr, refusal)) =
            answers.refusals.iter().find(|it| answers.join_list.resolved.contains(it.0))
        {
            return Ok(Round::Waiting(format!("refused by {addr}: {refusal}")));
        } else if let Some(IncompatibleMember { ip, reason }) =
            core.shared.peers.incompatible_member()
            && is_old_release(&reason)
        {
            // The cluster has grown since this folder was written.
            return Ok(Round::Waiting(format!(
                "a member at {ip} expects this node, but cannot talk to it: {reason}"
            )));
        } else if let Some(silent) = answers.silent_entries() {
            return Ok(Round::Waiting(format!(
                "no answer from {silent}; to start alone, remove them from --join"
            )));
        } else if !damaged.is_empty() && !self.storage.accepts_damage() {
            return Ok(Round::Waiting(format!(
                "it {}",
                collection.explain(&Reason::Damaged(damaged))
            )));
        } else if !has_waited {
            return Ok(Round::Waiting("members of its cluster may contact it".to_owned()));
        }
        if !self.remembered.is_empty() {
            warn!(path = %self.path(), members = ?self.remembered, "the data folder may be old: this address last had other members. Starting alone, as a new cluster");
        }
        let first = self.first_map(collection, map, (core.shared.rng.cluster_id(), &self.former));
        let mut first = first.map(|it| self.with_edited_minimum(it)).map_err(|it| {
            StartError::Refused(format!("this node cannot start its cluster: {it}"))
        })?;
        if first.versions.allows(Feature::JoinLists) {
            controller::record_moves(core, collection, &mut first);
        }
        let first = Arc::new(first);
        conf_record::begin(core, &first).await?;
        // The folder takes part in this recovery, although there is no ballot.
        self.storage.folder.record_contact(&collection.cluster_map);
        self.storage.folder.update_promises(|it| {
            it.generation = first.epoch.generation;
            it.candidates = [(core.shared.node, BTreeSet::new())].into();
        });
        // Until it is saved, nobody can join its cluster, and nothing changes.
        let _retried = self.storage.folder.save_map(Arc::clone(&first)).await;
        self.start(Arc::clone(&first), &BTreeSet::new()).await?;
        self.recover_partitions_alone(&first).await;
        Ok(Round::Member)
    }

    /// Applies an edit of `min-replicas-to-write`. Only a new cluster id allows other settings.
    fn with_edited_minimum(&self, mut map: ClusterMap) -> ClusterMap {
        let shared = &self.core.shared;
        let own = shared.config.replicas_min;
        if shared.users.earlier_redis_conf().is_some_and(|it| it.replicas_min != own) {
            map.impose_replicas_min(own);
        }
        map
    }

    /// A full disk must not prevent reads, so these decisions do not wait for it. Writes wait until they are saved.
    async fn recover_partitions_alone(&self, first: &ClusterMap) {
        let Some(controller) = self.core.partitions.replicas.controller() else { return };
        let lost = first.partitions.keys().map(|&id| (GroupId::Partition(id), Duration::ZERO));
        let lost = lost.collect();
        let is_recovery = |entry: &[u8]| MapChange::decode(entry).is_ok_and(|it| it.is_recovery());
        tokio::select! {
            biased;
            () = Box::pin(recovery::recover(self.core, &lost)) => {}
            never = controller.commit_despite_disk(is_recovery) => match never {},
        }
        if let Some(map) = self.core.shared.cluster_map.newest() {
            self.storage.folder.require_map(map.epoch);
        }
    }

    /// The first map of the next generation, in which this process replaces one of those that have ended.
    fn first_map(
        &self,
        collection: &Collection,
        map: &ClusterMap,
        (cluster, ended): (ClusterId, &BTreeSet<NodeId>),
    ) -> Result<ClusterMap, ChangeError> {
        let member = membership::own_member(self.core);
        let is_exclusive = self.core.shared.exclusive_name().is_some();
        // The map in a file can have members of which the collection knew nothing.
        let likeness = |it: &Member| {
            let (has_name, has_address) =
                (it.name == member.name, it.endpoints.peer == member.endpoints.peer);
            let has_ended = ended.contains(&it.node) || has_address || has_name && is_exclusive;
            [has_name, has_address, self.former.contains(&it.node)]
                .map(|is_like| is_like && has_ended)
        };
        let replaced = map
            .members
            .values()
            .filter(|it| likeness(it) != [false; 3])
            .max_by_key(|it| likeness(it));
        let replaces = replaced.map(|it| it.node);
        let inherits = self
            .former
            .iter()
            .copied()
            .filter(|it| ended.contains(it) || Some(*it) == replaces)
            .collect();
        let ceilings = collection.answers.of(map.cluster).map(|(_, it)| it.time_ceiling_ms);
        let start = ColdStart {
            member,
            replaces,
            inherits,
            cluster,
            time_ceiling_ms: ceilings.max().unwrap_or(0),
        };
        let mut first = map.cold_start(&start)?;
        if cluster != map.cluster {
            // This folder may be an old copy, which no other must follow.
            first.recovery.relocated_by.clear();
        }
        Ok(first)
    }

    async fn start(
        &self,
        map: Arc<ClusterMap>,
        others: &BTreeSet<SocketAddr>,
    ) -> Result<Round, StartError> {
        info!(cluster = %map.cluster, generation = %map.epoch.generation, "starting the cluster from its data folders");
        let ahead_ms = CEILING_AHEAD.as_millis() as u64 + u64::from(map.settings.clock_skew_ms_max);
        let past = UnixMillis::new(map.persistence.time_ms_min.saturating_sub(ahead_ms));
        clock_sync::set_initial_time(self.core, others, Some(past)).await;
        self.core.shared.cluster_map.restart(Arc::clone(&map));
        membership::start_membership(self.core, &map).await?;
        controller::start_generation(self.core, map).await;
        Ok(Round::Member)
    }
}
