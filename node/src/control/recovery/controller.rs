//! Recovery of the controller, by a member or by a process that starts from its data folder: the node with the best copy
//! wins a [ballot](super::ballot), and makes the first map of the next generation.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::Target;
use scatterhoard_replication::ControllerStateMachine;
use scatterhoard_replication::copy::{FileError, FileReader, FormatError};
use scatterhoard_ring::{
    Ancestor, ChangeError, ClusterMap, Decision, Feature, Generation, GroupId, PersistenceMode,
};
use tracing::{error, warn};

use super::ballot::{self, PromiseError};
use super::collect::Collection;
use super::{next_generation, record_of, retire};
use crate::control::context::ControlContext;
use crate::control::discovery::own_address::is_recorded;
use crate::control::map::controller_client;
use crate::control::messages::{Ballot, RecoverControllerRequest};
use crate::partition::copies;
use crate::partition::replicas;
use crate::peer::request::Request as _;

/// Pause before the first map is saved again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Time for which a node is left out after it has not answered a ballot: some rounds.
const UNPROMISING_MAX: Duration = Duration::from_secs(10);

/// Pods move at each start, and each map has 64 generations. The originals of other folders learn of the copies from these.
const MOVED_COUNT_MAX: usize = 16;

/// Reason why this node has not recovered the controller. A later attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    /// The [explanation](Collection::explain) of a decision to wait.
    #[error("{0}")]
    Decided(String),
    #[error("is not recovered yet: {0}")]
    Promise(#[from] PromiseError),
    #[error("cannot be started by this node: {0}")]
    File(#[from] FileError),
    #[error("cannot be started by this node: {0}")]
    Map(#[from] ChangeError),
    #[error("was recovered by another node")]
    Overtaken,
    #[error(
        "waits for its absent nodes, which may have finished a split or merge; start them, or see `hoard recover --ended`"
    )]
    Reshape,
    #[error("is not recovered by this node, which stops")]
    Stopped,
}

/// Takes the step that the decision requires. Returns the first map of the next generation if this node must start it.
/// `None`: the controller is not lost, or the next step is that of another node.
pub(crate) async fn advance(
    core: &ControlContext,
    collection: &Collection,
    decision: Decision,
    make_map: impl FnOnce(&ClusterMap) -> Result<ClusterMap, ChangeError>,
) -> Result<Option<Arc<ClusterMap>>, Obstacle> {
    let reduced = without_unpromising(core, collection, &decision);
    let (collection, decision) =
        reduced.as_ref().map_or((collection, decision), |it| (&it.0, it.1.clone()));
    let survivor = match decision {
        Decision::Continue => return Ok(None),
        Decision::Wait(reason) | Decision::AskOperator(reason) => {
            return Err(Obstacle::Decided(collection.explain(&reason)));
        }
        Decision::Retire { replicas, is_stalled } => {
            retire::request(core, collection, &replicas, is_stalled);
            return Ok(None);
        }
        Decision::Recover(survivor) => survivor,
        Decision::RecoverWithLoss(_) => unreachable!("the controller gives up no entry"),
    };
    let (map, nodes) = (&collection.cluster_map, collection.participants());
    let lowest = nodes.keys().copied().find(|node| !map.removed_members.contains_key(node));
    let Some((&node, &addr)) = survivor.or(lowest).and_then(|it| nodes.get_key_value(&it)) else {
        return Ok(None);
    };
    if node != core.shared.node {
        RecoverControllerRequest.send(&core.shared.peers, Target { node, addr });
        return Ok(None);
    }
    let drops_entries = core
        .partitions
        .replicas
        .controller()
        .is_some_and(|it| it.finishes_reshape_after(map.epoch));
    // In the mode `always`, children that have acknowledged a write have left their map in one of these folders.
    if drops_entries
        && collection.controller_has_absent()
        && map.versions.allows(Feature::RecoveryRecords)
        && map.persistence.promised != PersistenceMode::Always
    {
        return Err(Obstacle::Reshape);
    }
    let make_map = |last: &ClusterMap| {
        // The other voter may count on a later tie-breaker.
        if collection.evidence.has_tie_breaker
            && collection.controller_has_absent()
            && last.recovery.tie_breaker != map.recovery.tie_breaker
        {
            return Err(ChangeError::Outdated);
        }
        let mut first = make_map(last)?;
        if drops_entries
            || !collection.has_all_entries()
            || last.persistence.is_on() != map.persistence.is_on()
        {
            first.forget_voters();
        }
        record_origin(core, collection, &mut first);
        Ok(first)
    };
    let Some(ballot) = ballot::win(core, collection).await? else { return Ok(None) };
    let made = first_map(core, ballot, make_map).await;
    let map = Arc::new(made.inspect_err(|_| core.map.promise.abandon(ballot))?);
    save(core, &map).await?;
    Ok(Some(map))
}

/// A node that cannot reach this candidate never promises. It counts as absent, if the others suffice.
fn without_unpromising(
    core: &ControlContext,
    collection: &Collection,
    decision: &Decision,
) -> Option<(Collection, Decision)> {
    let (at, nodes) = core.recovery.unpromising.lock().clone()?;
    if nodes.is_empty()
        || at.elapsed() > UNPROMISING_MAX
        || *decision != Decision::Recover(Some(core.shared.node))
    {
        return None;
    }
    let mut reduced = collection.without(core, &nodes);
    let next = reduced.decide(GroupId::Controller, collection.evidence.leaderless_for);
    (next == *decision || matches!(next, Decision::Retire { .. })).then_some((reduced, next))
}

/// Adds to the first map of a generation which nodes were given up for it, and which folders have moved.
fn record_origin(core: &ControlContext, collection: &Collection, first: &mut ClusterMap) {
    let Some(Ancestor { given_up, .. }) = first.history.ancestors.last_mut() else { return };
    let map = &collection.cluster_map;
    let nodes = &collection.evidence.given_up - &core.recovery.left.lock();
    given_up.extend(nodes.into_iter().filter_map(|node| Some((node, record_of(map, node)?))));
    record_moves(core, collection, first);
}

/// Adds to the first map of a generation which folders have moved.
pub(crate) fn record_moves(core: &ControlContext, collection: &Collection, first: &mut ClusterMap) {
    let Some(Ancestor { moved, .. }) = first.history.ancestors.last_mut() else { return };
    let map = &collection.cluster_map;
    if core.discovery.address.is_new(&core.shared) {
        let elsewhere = collection.answers.of(map.cluster).filter(|it| !is_recorded(map, it.0));
        let successions = elsewhere.flat_map(|(_, it)| {
            let processes = it.folder.iter().flat_map(|folder| &folder.processes);
            processes.filter(|&&old| map.lists(old)).map(|&old| (old, it.info.node))
        });
        moved.extend(successions.take(MOVED_COUNT_MAX));
    }
}

/// Recovers the controller, if that is the next step and this member is responsible.
pub(super) async fn advance_as_member(
    core: &Arc<ControlContext>,
    collection: &Collection,
    decision: Decision,
) -> Result<(), Obstacle> {
    let recover = |map: &ClusterMap| Ok(map.recover_controller(core.shared.node, 0)?);
    let Some(map) = advance(core, collection, decision, recover).await? else { return Ok(()) };
    let generation = map.epoch.generation;
    if map.persistence.is_on() || collection.has_all_entries() {
        warn!(%generation, "controller quorum lost, recovering from the best copy, which this node has");
    } else {
        core.shared.stats.count_recovered_group();
        error!(
            %generation, from = %collection.cluster_map.epoch,
            "controller quorum permanently lost, recovering from this node's cluster map; changes that only the lost nodes had are lost"
        );
    }
    start_generation(core, map).await;
    Ok(())
}

/// The newest map, with all entries of the best local copy of the controller if that is a file. They may have been
/// acknowledged.
pub(crate) async fn map_with_file(core: &ControlContext) -> Result<Arc<ClusterMap>, Obstacle> {
    let map = core.shared.cluster_map.newest().ok_or(Obstacle::Stopped)?;
    let before = next_generation(map.epoch.generation).unwrap_or(Generation::new(u32::MAX));
    let file = copies::best_files(&core.partitions, &map, GroupId::Controller, before).pop();
    let Some((storage, (file, part))) = core.shared.storage.as_ref().zip(file) else {
        return Ok(map);
    };
    let known = Arc::clone(&map);
    let logged = storage.folder.run(move |folder| {
        let count = 0.into();
        let input = folder.read(&file, &count).map_err(FormatError::from);
        let reader = input.and_then(|input| FileReader::open(input.take(part.bytes)));
        match reader.map(|reader| ControllerStateMachine::read_map(reader, part.bytes, &known)) {
            Ok((map, None)) => Ok(map),
            Ok((map, Some(_))) if file.damage.is_some() => Ok(map),
            Ok((_, Some(error))) | Err(error) => Err(FileError {
                path: folder.path(&file.name),
                problem: format!("{error}; restart this node"),
            }),
        }
    });
    Ok(logged.await?.unwrap_or(map))
}

async fn first_map(
    core: &ControlContext,
    ballot: Ballot,
    make: impl FnOnce(&ClusterMap) -> Result<ClusterMap, ChangeError>,
) -> Result<ClusterMap, Obstacle> {
    let with_file = map_with_file(core).await?;
    if let Some(old) = core.partitions.replicas.controller() {
        // Its log may have acknowledged changes. They are applied to the newest map.
        replicas::close_and_apply_log(&core.partitions, &old).await;
    }
    let newest = core.shared.cluster_map.newest().filter(|it| it.epoch > with_file.epoch);
    let map = make(&newest.unwrap_or(with_file))?;
    (map.epoch.generation == ballot.generation).then_some(map).ok_or(Obstacle::Overtaken)
}

/// A write that has failed may still be durable, so the ballot cannot be abandoned.
async fn save(core: &ControlContext, map: &Arc<ClusterMap>) -> Result<(), Obstacle> {
    let Some(storage) = core.shared.storage.as_ref().filter(|_| map.persistence.is_on()) else {
        return Ok(());
    };
    while let Err(error) = storage.folder.save_map(Arc::clone(map)).await {
        core.discovery.bootstrap.set_wait_reason(&error.to_string());
        let pause = tokio::time::sleep(RETRY_INTERVAL);
        core.shared.shutdown.run_until_cancelled(pause).await.ok_or(Obstacle::Stopped)?;
    }
    Ok(())
}

/// Starts the controller from the first map of its generation.
pub(crate) async fn start_generation(core: &Arc<ControlContext>, new_map: Arc<ClusterMap>) {
    let (generation, epoch) = (new_map.epoch.generation, new_map.epoch);
    let replica = new_map.controller.replicas[0].id;
    let machine = ControllerStateMachine::with_cluster_map(
        Arc::clone(&new_map),
        core.shared.cluster_map.clone(),
    );
    let group =
        replicas::open_controller(&core.partitions, &new_map, generation, replica, machine).await;
    if new_map.members.len() + new_map.removed_members.len() == 1 {
        group.record_saved_origin();
    }
    // Adopted only now, because other tasks then open the replicas in the cluster map that are not open yet.
    core.shared.cluster_map.adopt(Arc::clone(&new_map));
    group.bootstrap(epoch).await;
    controller_client::broadcast_map(core, &new_map);
}
