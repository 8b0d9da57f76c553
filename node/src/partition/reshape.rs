//! A node's part of a reshape: seals the parents that it leads, and replaces its replicas of parents by children.
//! The header of `ring/src/reshape.rs` describes the protocol.
//!
//! A sealed leader is not ready, so commands wait as during an election. The seal is in the log and in snapshots, so
//! every later leader knows it, whichever cluster map it has.
//!
//! A node may get the last map late, so a replica of a parent, or its file, counts as a copy of the children in a
//! recovery. A recovery of the controller never finishes a reshape, and a node that has promised one starts no children
//! until it is done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_replication::copy::FileStart;
use scatterhoard_replication::failpoints::{self, Failpoint};
use scatterhoard_ring::{ClusterMap, Epoch, Origin, PartitionId, Placement, SlotRange};
use scatterhoard_store::Store;
use tokio::time::Instant;
use tracing::{error, info};

use crate::partition::context::PartitionContext;
use crate::partition::replicas::{self, InitialData, LocalReplica};
use crate::partition::{Partition, Payload, Source};

impl Partition {
    /// Returns true if the log has a seal that no cluster map of this node ends.
    pub(crate) fn is_sealed(&self) -> bool {
        self.state_machine.is_sealed(&self.store.lock())
    }

    /// Seals this partition as its leader. Returns the index of the seal when all voters have it. `None`: the attempt
    /// must be cancelled. Clients wait for at most `timeout` until then, and not at all for a voter that lags already.
    pub(crate) async fn seal(
        &self,
        attempt: Epoch,
        placement: &Placement,
        timeout: Duration,
    ) -> Option<u64> {
        if !self.group.wait_for_all_voters(placement, Instant::now() + timeout).await {
            return None;
        }
        let deadline = Instant::now() + timeout;
        let seal = self.enqueue(0, Payload::Seal(attempt), (0, 0), Source::default());
        seal.outcome_by(deadline).await.ok()?;
        let index = self.store.lock().applied_index();
        self.group.wait_for_all_voters(placement, deadline).await.then_some(index)
    }
}

/// Replaces the local replicas of partitions that this map has replaced. Their slots go into the children of which this
/// node is a first voter, even if a child has been moved or recovered since: its group may still need that replica.
///
/// Other slots are dropped. All voters of their group had a seal, so it has continued without this node.
pub(super) async fn replace_parents(core: &Arc<PartitionContext>, map: &ClusterMap) {
    let replaced = replaced_replicas(core, map);
    if replaced.is_empty() || core.shared.cluster_map.may_be_revoked(map) {
        return;
    }
    failpoints::failpoint(Failpoint::BeforeChildren).await;
    // In the order of their ids: an earlier replica of the same partition is no voter any more.
    let mut parents = BTreeMap::new();
    for partition in replaced.iter().filter_map(|local| local.partition.as_ref()) {
        parents.insert(partition.id, partition);
    }
    for partition in parents.clone().into_values() {
        if let Err(corrupt) = core.groups.close_and_apply_log(&partition.group).await {
            error!(partition = %partition.id, %corrupt, "log of a reshaped partition applied only in part");
            parents.remove(&partition.id);
        }
    }
    for (&id, origin) in &map.partitioning.origins {
        let replica = origin.voter_on(core.shared.node).filter(|&it| !core.replicas.was_opened(it));
        let Some((replica, child)) = replica.zip(map.partitions.get(&id)) else { continue };
        // Without the data, the replica is opened empty like any other, and gets a snapshot.
        let Some(store) = take_slots(child.slots, origin, &parents) else { continue };
        let file = FileStart::Parents(
            origin.parents.iter().map(|id| Arc::clone(&parents[id].group)).collect(),
        );
        let (keys, data) = (store.keys_count(), InitialData::Child(store, origin, file));
        replicas::open_partition(core, map, id, origin.generation, replica, data).await;
        info!(partition = %id, slots = %child.slots, parents = ?origin.parents, keys, "partition reshaped");
    }
    // Only now: until then, a recovery must find them in the replica information of this node.
    for local in &replaced {
        replicas::close(core, local).await;
    }
}

/// The local replicas of partitions that this map has replaced.
pub(super) fn replaced_replicas(core: &PartitionContext, map: &ClusterMap) -> Vec<LocalReplica> {
    let mut replicas = core.replicas.all();
    replicas.retain(|local| local.partition.as_ref().is_some_and(|it| map.is_replaced(it.id)));
    replicas
}

/// The store of a child. `None` if one of its parents is missing, or lacks the seal.
fn take_slots(
    slots: SlotRange,
    origin: &Origin,
    parents: &BTreeMap<PartitionId, &Arc<Partition>>,
) -> Option<Store> {
    let parents: Vec<_> = origin.parents.iter().map(|id| parents.get(id)).collect::<Option<_>>()?;
    let mut guards: Vec<_> = parents.iter().map(|parent| parent.store.lock()).collect();
    if guards.iter().any(|store| store.seal() != Some(origin.attempt)) {
        return None;
    }
    let mut stores: Vec<_> = guards.iter_mut().map(|store| &mut **store).collect();
    let child = Store::from_parents(slots, origin.start_index, &mut stores);
    parents.iter().zip(stores).for_each(|(parent, store)| parent.memory.update(store));
    Some(child)
}
