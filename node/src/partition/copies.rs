//! The files of replicas that no longer run: loads them for a recovery, and deletes them with proof.
//!
//! The proof is that of a [replica](super::replicas), from a member of the group that has it in a file, or a local file
//! of a later generation. Otherwise a power
//! cut could leave neither the old copy nor a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_replication::CommittedMembership;
use scatterhoard_replication::copy::{DataFile, FileError};
use scatterhoard_ring::{
    ClusterMap, CopyInfo, Generation, GroupId, PartitionId, ReplicaId, SlotRange, best_copies,
};
use scatterhoard_store::Store;
use tokio_util::task::AbortOnDropHandle;

use crate::partition::context::PartitionContext;
use crate::partition::replicas;
use crate::storage::{Loader, Parts, loaded_bytes};

/// Interval between searches for proofs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed load.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The files that a recovery with this map may need.
pub(crate) fn files(core: &PartitionContext, map: &ClusterMap) -> Vec<Arc<DataFile>> {
    core.shared.storage.as_ref().and_then(|it| it.folder.copies(Some(map))).unwrap_or_default()
}

/// The files with the best local data of a group from before a generation. Empty if a running replica has it.
pub(crate) fn best_files(
    core: &PartitionContext,
    map: &ClusterMap,
    group: GroupId,
    before: Generation,
) -> Parts {
    let (files, Some(slots)) = (files(core, map), map.slots_of(group)) else { return Vec::new() };
    let running = core.replicas.all().into_iter().filter(|it| it.group.spec().group == group);
    let running =
        running.map(|it| CopyInfo::running(it.group.replica_info(), slots, core.shared.node));
    let mut copies = Vec::from_iter(files.iter().map(|file| file.info()).chain(running));
    copies.retain(|copy| map.is_copy_of(copy, group) && copy.replica.generation < before);
    let part = |(copy, slots): (&CopyInfo, SlotRange)| {
        let file = files.iter().find(|file| Some(file.number) == copy.file)?;
        Some((Arc::clone(file), file.part(slots)))
    };
    best_copies(slots, &copies).into_iter().filter_map(part).collect()
}

/// Begins to load all partitions, for a node that will probably start alone.
pub(crate) fn preload(core: &Arc<PartitionContext>, map: &ClusterMap) {
    let Some(storage) = &core.shared.storage else { return };
    for (&id, partition) in &map.partitions {
        let parts = best_files(core, map, GroupId::Partition(id), Generation::new(u32::MAX));
        let (core, slots, used) =
            (Arc::clone(core), partition.slots, Vec::from_iter(parts.iter().map(|it| it.1)));
        if !parts.is_empty() {
            let task =
                tokio::spawn(async move { try_load(&core, (id, slots), parts, false).await });
            storage.preloaded.lock().insert(id, (used, AbortOnDropHandle::new(task)));
        }
    }
}

/// Loads the initial state of a new generation, with retries. Also returns the files, if they have exactly this state.
pub(super) async fn load(
    core: &PartitionContext,
    (id, slots): (PartitionId, SlotRange),
    parts: Parts,
) -> (Store, Option<Parts>) {
    let storage = core.shared.storage.as_ref().expect("the files are in a folder");
    let preloaded = storage.preloaded.lock().remove(&id);
    if let Some((_, task)) =
        preloaded.filter(|(used, _)| used.iter().eq(parts.iter().map(|it| &it.1)))
        && let Ok(Ok(store)) = task.await
    {
        return (store, Some(parts));
    }
    let mut accepts_damage = false;
    loop {
        match try_load(core, (id, slots), parts.clone(), accepts_damage).await {
            Ok(store) => return (store, (!accepts_damage).then_some(parts)),
            Err(error) => {
                let _listed = storage.loading.list_failure(id, error);
                tokio::time::sleep(RETRY_INTERVAL).await;
                accepts_damage = storage.accepts_damage();
            }
        }
    }
}

async fn try_load(
    core: &PartitionContext,
    (id, slots): (PartitionId, SlotRange),
    parts: Parts,
    accepts_damage: bool,
) -> Result<Store, FileError> {
    let storage = core.shared.storage.as_ref().expect("the files are in a folder");
    let compressor = Arc::clone(&core.compressor);
    let tracked = storage.loading.track(Some(id), loaded_bytes(&parts), |count| {
        storage.folder.run(move |folder| {
            Loader { folder, read_bytes: &count, accepts_damage, compressor }
                .load(slots, &parts, None)
        })
    });
    tracked.await
}

/// Deletes the files that are proven to be obsolete, until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    let serving = async {
        while core.shared.storage.is_some() {
            core.shared.tick(CHECK_INTERVAL).await;
            delete_obsolete(&core).await;
            judge_sets(&core).await;
        }
    };
    core.shared.shutdown.run_until_cancelled(serving).await;
}

/// Keeps or deletes the files that were set aside, once each remaining file is of a group that serves.
async fn judge_sets(core: &PartitionContext) {
    let Some((storage, map)) = core.shared.storage.as_ref().zip(core.shared.cluster_map.newest())
    else {
        return;
    };
    let is_old = |DataFile { header, .. }: &DataFile| {
        map.placement(header.group).and_then(|it| it.node_of(header.replica)).is_none()
            || !core.replicas.get(header.replica).is_some_and(|it| it.group.has_leader())
    };
    if !core.shared.cluster_map.may_be_revoked(&map) {
        let _retried = storage.folder.judge_sets(is_old).await;
    }
}

/// Searches a proof for each file without a running replica. Returns true if no file remains.
pub(crate) async fn delete_obsolete(core: &PartitionContext) -> bool {
    let Some((storage, map)) = core.shared.storage.as_ref().zip(core.shared.cluster_map.newest())
    else {
        return true;
    };
    if core.shared.cluster_map.may_be_revoked(&map)
        || storage.folder.save_map(Arc::clone(&map)).await.is_err()
    {
        return !map.persistence.is_on();
    }
    let mut memberships = BTreeMap::new();
    'files: for file in files(core, &map) {
        let copy = &file.info();
        // A file that is newer than this map has a later one as its reason.
        if core.replicas.get(copy.replica.replica).is_some()
            || !map.has_placed(copy.replica.replica)
        {
            continue;
        }
        for (group, generation, _) in map.groups() {
            if !map.is_copy_of(copy, group) {
                continue;
            }
            if let std::collections::btree_map::Entry::Vacant(entry) = memberships.entry(group) {
                entry.insert(saved_membership(core, &map, group).await);
            }
            let is_same = group == GroupId::Controller || copy.replica.generation == generation;
            let voters_min = if is_same { 1 } else { replicas::intended_voters_count(&map) };
            let is_proof = |it: &CommittedMembership| {
                !it.replicas.contains(&copy.replica.replica) && it.voters_count >= voters_min
            };
            if !memberships[&group].as_ref().is_some_and(is_proof) {
                continue 'files;
            }
        }
        file.set_obsolete();
    }
    files(core, &map).is_empty()
}

/// Deletes the files whose slots are all in local files of later generations. They must not wait for other nodes, which
/// may need the same space for their own new files.
pub(super) fn delete_superseded(core: &PartitionContext, map: &ClusterMap) {
    let files = files(core, map);
    let reliable = files.iter().filter(|it| it.is_reliable());
    let present = BTreeSet::from_iter(reliable.map(|it| (it.header.group, it.header.generation)));
    let is_old = |it: &&Arc<DataFile>| {
        map.generation(it.header.group) != Some(it.header.generation)
            && core.replicas.get(it.header.replica).is_none()
    };
    for file in files.iter().filter(is_old) {
        let copy = file.info();
        let groups = map.groups().filter(|it| map.is_copy_of(&copy, it.0));
        let later = Vec::from_iter(groups.map(|(group, generation, _)| (group, generation)));
        if !later.is_empty()
            && later.iter().all(|it| it.1 > file.header.generation && present.contains(it))
        {
            file.set_obsolete();
        }
    }
}

/// A membership in a file that implements the placement of a group. If this node is to have a replica, it must be its file.
async fn saved_membership(
    core: &PartitionContext,
    map: &ClusterMap,
    group: GroupId,
) -> Option<CommittedMembership> {
    let (placement, generation) = (map.placement(group)?, map.generation(group)?);
    let spec = replicas::spec_of(core, map, group, generation, ReplicaId::default());
    let local = placement.replica_on(core.shared.node);
    for replica in placement.replicas.iter().filter(|it| local.is_none_or(|id| id == it.id)) {
        let saved = core.groups.fetch_saved_membership(replica.node, &spec, replica.id).await;
        if saved.as_ref().is_some_and(|it| it.epoch >= placement.epoch) {
            return saved;
        }
    }
    None
}
