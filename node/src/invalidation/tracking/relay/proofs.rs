//! Proofs for `HOARD.PROBE` on the any-key port: the partitions whose invalidations have reached the clients of this node.
//!
//! A partition is proven if its leader has answered, under its lease, a poll that was sent after the probe arrived. The
//! events of that response are in the outboxes by then. A proof names the term, and says nothing about values that were read
//! in another one: the client compares the terms of its probes.
//!
//! Each leader has at most one such poll in progress, and all probes that arrive meanwhile share the next one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{Database, NodeId, PartitionId, SlotRange};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::coverage::{Leases, local_leases};
use super::poller::poll_now;
use crate::invalidation::context::InvalidationContext;
use crate::partition::routing_table::RoutingTable;
use crate::peer::fence::LeaderTerm;

/// Maximum wait of a probe for a leader. A client that probes again after each reply has proofs that are up to twice as old
/// for the other partitions, which must be within the usual bound of 200 ms.
const WAIT_MAX: Duration = Duration::from_millis(80);

/// Minimum interval between the polls to one leader. Otherwise a fast network would get nearly one for each probe.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// The polls for probes, by leader. Each entry has a task, and only that task removes it.
#[derive(Default)]
pub(in crate::invalidation::tracking) struct SharedPolls(Mutex<BTreeMap<NodeId, LeaderPolls>>);

struct LeaderPolls {
    /// Send time of the poll in progress.
    sent_at: Instant,
    /// The probes that wait for the next poll. It is dropped without a value if that fails.
    next: Option<watch::Sender<Leases>>,
}

/// A partition whose leader had its lease after a probe had arrived.
pub(crate) struct ProvenPartition {
    pub(crate) id: PartitionId,
    pub(crate) slots: SlotRange,
    pub(crate) term: LeaderTerm,
}

/// Returns the proven partitions of a database, sorted by slot. Call it after the probe has arrived, and drain the outbox
/// after it.
pub(crate) async fn prove(
    core: &Arc<InvalidationContext>,
    routes: &RoutingTable,
    database: Database,
) -> Vec<ProvenPartition> {
    let Some(map) = routes.cluster_map() else { return Vec::new() };
    let now = Instant::now();
    let mut responses = BTreeMap::new();
    let leaders = map.partitions_of(database).filter_map(|(&id, _)| routes.leadership_of(id));
    for (node, _) in leaders.filter(|&(node, _)| node != core.shared.node) {
        responses.entry(node).or_insert_with(|| {
            let start_task = || core.shared.tasks.spawn(send_polls(Arc::clone(core), node));
            // A silent leader is still polled, so that a later probe finds it again.
            let response = core.tracking.shared_polls.join(node, now, start_task);
            response.filter(|_| !core.shared.peers.is_unresponsive(node))
        });
    }
    let mut terms = BTreeMap::from_iter(local_leases(routes, now));
    for mut response in responses.into_values().flatten() {
        if let Ok(Ok(())) = timeout_at(now + WAIT_MAX, response.changed()).await {
            terms.extend(response.borrow().iter().copied());
        }
    }
    let proven = map.partitions_of(database).filter_map(|(&id, partition)| {
        Some(ProvenPartition { id, slots: partition.slots, term: *terms.get(&id)? })
    });
    let mut proven: Vec<_> = proven.collect();
    proven.sort_unstable_by_key(|it| it.slots);
    proven
}

/// Polls a leader while probes wait for it.
async fn send_polls(core: Arc<InvalidationContext>, node: NodeId) {
    let polling = async {
        while let Some(probes) = core.tracking.shared_polls.begin_next(node, Instant::now()) {
            let interval = sleep(POLL_INTERVAL_MIN);
            core.tracking.links.0.lock().keep_for_probes(&core, node);
            if let Some(leases) = poll_now(&core, node).await {
                probes.send_replace(leases);
            }
            drop(probes);
            interval.await;
        }
    };
    core.shared.shutdown.run_until_cancelled(polling).await;
}

impl SharedPolls {
    /// Requests a poll that is not sent yet. Returns the receiver of its result, unless the one in progress is overdue.
    fn join(
        &self,
        node: NodeId,
        now: Instant,
        start_task: impl FnOnce(),
    ) -> Option<watch::Receiver<Leases>> {
        let mut all = self.0.lock();
        let polls = all.entry(node).or_insert_with(|| {
            start_task();
            LeaderPolls { sent_at: now, next: None }
        });
        let response = polls.next.get_or_insert_default().subscribe();
        (now < polls.sent_at + WAIT_MAX).then_some(response)
    }

    /// Takes the probes for a poll that is about to be sent. `None`: there are none, and the task must end.
    fn begin_next(&self, node: NodeId, now: Instant) -> Option<watch::Sender<Leases>> {
        let mut all = self.0.lock();
        let Entry::Occupied(mut polls) = all.entry(node) else { return None };
        polls.get_mut().sent_at = now;
        let probes = polls.get_mut().next.take();
        if probes.is_none() {
            polls.remove();
        }
        probes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(1);

    #[test]
    fn probes_share_the_next_poll_and_never_the_one_in_progress() {
        let (polls, now, mut tasks_count) = (SharedPolls::default(), Instant::now(), 0);
        let mut join = || polls.join(NODE, now, || tasks_count += 1).unwrap();
        let early: Vec<_> = (0..1000).map(|_| join()).collect();
        let first = polls.begin_next(NODE, now).unwrap();
        let late: Vec<_> = (0..1000).map(|_| join()).collect();
        first.send_replace(Leases::new());
        assert!(early.iter().all(|it| it.has_changed().unwrap()));
        assert!(late.iter().all(|it| !it.has_changed().unwrap()));
        assert_eq!(polls.begin_next(NODE, now).unwrap().receiver_count(), late.len());
        assert!(polls.begin_next(NODE, now).is_none());
        join();
        assert_eq!(tasks_count, 2, "one at a time");
    }

    #[test]
    fn no_probe_waits_behind_an_overdue_poll() {
        let (polls, now) = (SharedPolls::default(), Instant::now());
        polls.join(NODE, now, || {});
        polls.begin_next(NODE, now);
        assert!(polls.join(NODE, now + WAIT_MAX, || {}).is_none());
        assert!(polls.join(NodeId::new(2), now + WAIT_MAX, || {}).is_some());
        assert!(polls.begin_next(NODE, now + WAIT_MAX).is_some(), "it is polled again");
        assert!(polls.join(NODE, now + WAIT_MAX, || {}).is_some());
    }
}
