//! Risks in a cluster that still serves all requests: how close it is to an outage, and writes that do not reach their
//! database.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, GroupId, NodeId, Placement};
use tokio::time::Instant;

use crate::admin::context::AdminContext;
use crate::admin::status;
use crate::partition::queues;

/// Age at which a pending write counts as stalled. Workers write within seconds.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// Minimum interval between two searches for stalled queues. Each visits all slots of this node.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// A queue, and the age of its oldest pending write.
type Stalled = (String, Duration);

/// Time and result of the last search for a stalled queue.
#[derive(Default)]
pub(crate) struct StalledQueues(Mutex<Option<(Instant, Option<Stalled>)>>);

/// Number of further nodes that may fail, whichever they are, before some Raft group has no majority.
pub(super) fn tolerated_failures(core: &AdminContext, map: &ClusterMap) -> usize {
    let local = core.partitions.replicas.all();
    let local: BTreeMap<_, _> =
        local.iter().map(|it| (it.group.spec().replica, &it.group)).collect();
    let voters = |placement: &Placement| -> Vec<NodeId> {
        let members =
            placement.replica_on(core.shared.node).and_then(|id| Some(local.get(&id)?.members()));
        match members {
            // The replica here waits for its copy, so it does not vote.
            Some(it) if it.voters.is_empty() => {
                placement.nodes().filter(|&node| node != core.shared.node).collect()
            }
            Some(it) => it.voters.iter().filter_map(|id| it.nodes.get(id).copied()).collect(),
            // Only the plan is known here.
            None => placement.nodes().collect(),
        }
    };
    let is_serving = |group: GroupId| match group {
        GroupId::Controller => true,
        GroupId::Partition(id) => map.partitions.get(&id).is_some_and(|it| it.is_open),
    };
    let responds =
        |&&node: &&NodeId| map.members.contains_key(&node) && status::is_responsive(core, node);
    let margins = map.groups().filter(|&(group, ..)| is_serving(group)).map(|(_, _, placement)| {
        let voters = voters(placement);
        voters.iter().filter(responds).count().saturating_sub(voters.len() / 2 + 1)
    });
    margins.min().unwrap_or(0)
}

/// The queue with the oldest pending write in the replicas of this node, if that write is stalled.
pub(super) fn stalled_queue(core: &AdminContext) -> Option<Stalled> {
    if core.partitions.memory.pending_bytes() == 0 {
        return None;
    }
    let (mut last, now) = (core.stalled_queues.0.lock(), Instant::now());
    last.take_if(|(at, _)| now - *at >= SEARCH_INTERVAL);
    last.get_or_insert_with(|| (now, search(core, now))).1.clone()
}

fn search(core: &AdminContext, now: Instant) -> Option<Stalled> {
    let routes = core.partitions.routing.load();
    let ages = routes.all_local().flat_map(|partition| {
        let time = partition.time(now);
        let queues = queues::queues(&partition.store.lock(), time).into_iter();
        queues.filter_map(move |(name, it)| {
            Some((name, Duration::from_millis(time.millis().saturating_sub(it.oldest_ms?))))
        })
    });
    ages.max_by_key(|&(_, age)| age).filter(|&(_, age)| age >= STALLED_AFTER)
}
