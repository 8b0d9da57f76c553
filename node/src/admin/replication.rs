//! The number of replicas for operators: the progress of its change, and the check that a higher one fits in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use scatterhoard_api as api;
use scatterhoard_cluster::MemoryAdvert;
use scatterhoard_ring::{ClusterMap, MapChange, MemberState, NodeId, Observed, ReplicaCounts};

use crate::admin::context::AdminContext;
use crate::admin::{inspect, preview};
use crate::partition::long_work::off_loop;

/// Reason why a higher number of replicas is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FitError {
    #[error(
        "the size of partition p{0} is unknown, because its leader does not answer; repeat the request"
    )]
    UnknownSize(u16),
    #[error("{replicas} replicas do not fit in memory: {reason}. Add nodes, or raise maxmemory")]
    NoRoom { replicas: u8, reason: String },
}

/// The field `replication` of the status, without the progress.
pub(super) fn status(map: &ClusterMap) -> api::Replication {
    api::Replication {
        replicas: map.settings.replicas,
        min_replicas: map.replica_counts().replicas_min,
        enforced_min_replicas: map.settings.replicas_min,
        incomplete_partitions: None,
    }
}

/// Adds the progress to a status that has the partitions as their leaders see them.
pub(super) fn add_progress(status: &mut api::ClusterStatus) {
    let Some(replication) = &mut status.replication else { return };
    let active = status.members.iter().filter(|it| it.state == api::MemberState::Active);
    let count = active.count().min(replication.replicas.into());
    let is_complete = |it: &&api::Partition| {
        it.leader.is_some()
            && it.planned.len() == count
            && it.voters == it.planned
            && it.learners.is_empty()
    };
    let complete_count = status.partitions.iter().filter(is_complete).count();
    replication.incomplete_partitions = Some(status.partitions.len() - complete_count);
}

/// The reason against readiness while the minimum is pending, unless it waits for more members.
pub(super) fn minimum_problem(map: &ClusterMap) -> Option<String> {
    let pending = map.pending_replicas_min.filter(|&it| usize::from(it) <= map.active_count())?;
    Some(format!("the minimum of replicas is changing to {pending}"))
}

/// Checks that the members have the memory for the placements that these numbers lead to.
pub(super) async fn check_fit(core: &Arc<AdminContext>, to: ReplicaCounts) -> Result<(), FitError> {
    let view = Arc::clone(&core.partitions.views.borrow());
    let mut limited = BTreeMap::from_iter(view.alive.iter().map(|(&id, it)| (id, it.meta.memory)));
    limited.insert(core.shared.node, core.partitions.memory.metadata());
    limited.retain(|_, memory| memory.limit_bytes > 0);
    if limited.is_empty() {
        return Ok(());
    }
    let turn = Arc::clone(&core.preview_turn).lock_owned().await;
    let status = inspect::complete_status(core).await;
    // Nothing is awaited after the status, so it has the partitions of this map.
    let Some((map, details)) = core.member_map().zip(status.details) else { return Ok(()) };
    let observed = preview::observe(core, &map);
    off_loop(move || {
        let _turn = turn;
        fit(&map, to, &details.partitions, &observed, &limited)
    })
    .await
}

/// The planner leaves out a replica for which no member has room. But it ignores the limits of members that evict keys,
/// and a change of a setting must not evict any.
fn fit(
    map: &ClusterMap,
    to: ReplicaCounts,
    actual: &[api::Partition],
    observed: &Observed,
    limited: &BTreeMap<NodeId, MemoryAdvert>,
) -> Result<(), FitError> {
    if let Some(unknown) = actual.iter().find(|it| it.bytes.is_none()) {
        return Err(FitError::UnknownSize(unknown.id));
    }
    let mut changed = map.clone();
    let change = MapChange::SetReplicas { from: map.replica_counts(), to };
    let _unchanged_if_repeated = changed.apply_change(map.epoch.index + 1, &change);
    // A failed disk only delays a copy.
    let observed = Observed { failed_disks: Default::default(), ..observed.clone() };
    let last = scatterhoard_ring::preview(&changed, &preview::reports(map, actual), &observed).map;
    let no_room = |reason| Err(FitError::NoRoom { replicas: to.replicas, reason });
    let hosts = last
        .members
        .values()
        .filter(|it| it.state == MemberState::Active && observed.alive.contains(&it.node));
    let count = hosts.count().min(to.replicas.into());
    if let Some((&id, it)) =
        last.partitions.iter().find(|(_, it)| it.placement.replicas.len() < count)
    {
        let bytes = preview::bytes_of(actual, id, it.slots);
        return no_room(format!("no member has {} free for another one", mebibytes(bytes)));
    }
    let (before, after) = (stored_bytes(map, actual), stored_bytes(&last, actual));
    for (node, &bytes) in &after {
        let limit = limited.get(node).map_or(u64::MAX, |it| it.limit_bytes);
        if let Some(member) = last.members.get(node)
            && bytes > limit.max(before.get(node).copied().unwrap_or(0))
        {
            let (name, needed, limit) = (&member.name, mebibytes(bytes), mebibytes(limit));
            return no_room(format!("{name} would need {needed}, and its maxmemory is {limit}"));
        }
    }
    Ok(())
}

/// The size of the replicas that a map places on each node.
fn stored_bytes(map: &ClusterMap, actual: &[api::Partition]) -> BTreeMap<NodeId, u64> {
    let mut stored = BTreeMap::new();
    for (&id, partition) in &map.partitions {
        let bytes = preview::bytes_of(actual, id, partition.slots);
        partition.placement.nodes().for_each(|node| *stored.entry(node).or_default() += bytes);
    }
    stored
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde::Deserialize as _;
    use serde_json::json;

    use super::*;
    use crate::admin::fixture::{latest, map};

    const MIB: u64 = 1 << 20;

    /// n1 has the only replica of one partition. n2 and n3 have these limits in MiB.
    fn check(
        bytes: Option<u64>,
        replicas: u8,
        limits: [u64; 2],
        evicts: bool,
    ) -> Result<(), String> {
        let mut map = latest(map(&[100; 3], 1));
        map.settings.replicas = 1;
        let partition = json!({
            "id": 0, "slots": [0, 16_383], "generation": 1, "leader": "n1", "voters": ["n1"], "learners": [],
            "planned": ["n1"], "bytes": bytes, "under_replicated": false, "full_on": [], "pending_full": false,
            "kept_by_leaving": [],
        });
        let actual = [api::Partition::deserialize(partition).unwrap()];
        let memory = |mib| MemoryAdvert {
            used_bytes: 0,
            limit_bytes: mib * MIB,
            evicts,
            ..MemoryAdvert::default()
        };
        let limited =
            BTreeMap::from_iter([2, 3].map(NodeId::new).into_iter().zip(limits.map(memory)));
        let free = limited.iter().filter(|_| !evicts).map(|(&node, it)| (node, it.limit_bytes));
        let alive = BTreeSet::from_iter(map.members.keys().copied());
        let observed = Observed {
            known: alive.clone(),
            alive,
            free_bytes: free.collect(),
            ..Observed::default()
        };
        let to = ReplicaCounts { replicas, replicas_min: 1 };
        fit(&map, to, &actual, &observed, &limited).map_err(|it| it.to_string())
    }

    #[test]
    fn a_number_fits_if_no_replica_is_left_out_and_no_key_is_evicted() {
        let size = Some(10 * MIB);
        for (bytes, replicas, limits, evicts, expected) in [
            (size, 3, [10, 10], false, None),
            (size, 7, [10, 10], true, None),
            (size, 2, [9, 10], false, None),
            (size, 3, [9, 10], false, Some("no member has 10.0 MiB free")),
            (size, 3, [10, 9], true, Some("n3 would need 10.0 MiB, and its maxmemory is 9.0 MiB")),
            (None, 3, [10, 10], true, Some("the size of partition p0 is unknown")),
        ] {
            match (check(bytes, replicas, limits, evicts), expected) {
                (Ok(()), None) => {}
                (Err(text), Some(part)) if text.contains(part) => {}
                (result, _) => panic!("{replicas} in {limits:?}: {result:?}"),
            }
        }
    }

    #[test]
    fn a_minimum_above_the_members_does_not_prevent_readiness() {
        let mut map = map(&[100; 2], 1);
        map.pending_replicas_min = Some(3);
        assert_eq!(minimum_problem(&map), None);
        map.pending_replicas_min = Some(2);
        assert_eq!(minimum_problem(&map).unwrap(), "the minimum of replicas is changing to 2");
    }
}
