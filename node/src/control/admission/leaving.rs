//! Leaving a cluster: this node hands over its replicas and leaderships, and is then removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::{GroupId, HeldReplica, IfNeeded, LeaveMode, LeaveStep, Leaver};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::control::admission::membership::RETRY_INTERVAL;
use crate::control::context::ControlContext;
use crate::control::map::controller_client;
use crate::partition::{copies, persistence};

/// State of a node's replicas after it has left.
#[derive(Default)]
pub(crate) struct LeaveProgress {
    /// Raft groups that still had a replica on this node at the end.
    pub(crate) remaining: Vec<GroupId>,
    /// Raft groups that continue with fewer replicas, because no other node could take over the replica of
    /// this node.
    pub(crate) reduced: Vec<GroupId>,
    /// The part of `remaining` that the cluster loses with this node, unless a voter returns.
    pub(crate) last_copies: Vec<GroupId>,
}

/// Leaves the cluster: other nodes take over the replicas of this node, then it is removed. Replicas that no
/// other node can take over stay until 3/4 of `timeout` has passed, and are then dropped.
pub(crate) async fn leave(
    core: &Arc<ControlContext>,
    timeout: Duration,
    if_needed: IfNeeded,
) -> LeaveProgress {
    let started_at = Instant::now();
    core.admission.leaving.store(true, Ordering::SeqCst);
    core.publish_meta();
    if core.shared.cluster_map.newest().is_none_or(|map| map.members.len() < 2) {
        return LeaveProgress { remaining: local_groups(core), ..LeaveProgress::default() };
    }
    let mut maps = core.shared.cluster_map.subscribe();
    let mut dropped = BTreeSet::new();
    let mut is_late = false;
    let mut handed_over_at = started_at;
    let mut last_copies = Vec::new();
    loop {
        let map = maps.borrow_and_update().clone();
        let Some(map) = map else { break };
        let (node, elapsed) = (core.shared.node, started_at.elapsed());
        let if_needed =
            if core.shared.shutdown.is_cancelled() { IfNeeded::Stop } else { if_needed };
        let (replicas, idle_for) = (held_replicas(core), handed_over_at.elapsed());
        let leaver = Leaver { node, replicas, elapsed, timeout, if_needed, idle_for };
        if leaver.is_handing_over(&map, |it| core.shared.peers.is_connected(it)) {
            handed_over_at = Instant::now();
        }
        let request = match leaver.next_step(&map) {
            LeaveStep::Stop => {
                last_copies.extend(leaver.last_copies(&map));
                break;
            }
            LeaveStep::Wait => None,
            LeaveStep::Request(mode) => Some(mode),
        };
        if elapsed >= timeout && !std::mem::replace(&mut is_late, true) {
            warn!(
                "--leave-timeout is over, but data would be unavailable without this node; it stops after the handover"
            );
        }
        if request == Some(LeaveMode::Immediate) {
            dropped.extend(map.replicas_on(node).map(|(group, ..)| group));
        }
        if let Some(mode) = request
            && let Err(reason) = controller_client::request_leave(core, node, mode).await
        {
            info!(reason, "leave request not accepted yet");
        }
        let _changed = tokio::time::timeout(RETRY_INTERVAL, maps.changed()).await;
    }
    let remaining = local_groups(core);
    transfer_leaderships(core).await;
    let reduced = dropped.into_iter().filter(|group| !remaining.contains(group)).collect();
    LeaveProgress { remaining, reduced, last_copies }
}

/// Deletes the files of the replicas that this node has handed over. Returns false if some remain.
///
/// No proof exists while a partition moves on, and the controller balances right after a handover. If this node stopped with
/// such a file, a recovery in the next moments would wait for it. So it retries for this time.
pub(crate) async fn release_folder(core: &ControlContext, timeout: Duration) -> bool {
    let started_at = Instant::now();
    while !copies::delete_obsolete(&core.partitions).await {
        let may_succeed =
            local_groups(core).is_empty() && !persistence::has_failed_disk(&core.partitions);
        if !may_succeed
            || started_at.elapsed() >= timeout
            || !core.shared.next_tick(RETRY_INTERVAL).await
        {
            return false;
        }
    }
    true
}

/// Transfers all leaderships at once: a transfer to an unresponsive node takes until its timeout.
pub(crate) async fn transfer_leaderships(core: &ControlContext) {
    let mut led = core.partitions.replicas.all();
    led.retain(|replica| replica.group.is_leader());
    let transfers: Vec<_> = led.iter().map(|it| it.group.transfer_leadership(None)).collect();
    join_all(transfers).await;
}

fn local_groups(core: &ControlContext) -> Vec<GroupId> {
    core.partitions.replicas.all().iter().map(|replica| replica.group.spec().group).collect()
}

fn held_replicas(core: &ControlContext) -> Vec<HeldReplica> {
    let is_reached = |node| node != core.shared.node && core.shared.peers.is_connected(node);
    let held = core.partitions.replicas.all().into_iter().map(|local| {
        let (spec, members) = (local.group.spec(), local.group.members());
        let voters = members.voters.iter().filter_map(|id| members.nodes.get(id));
        HeldReplica {
            group: spec.group,
            generation: spec.generation,
            votes: members.voters.contains(&spec.replica),
            voters_count: members.voters.len(),
            reached_count: voters.filter(|&&node| is_reached(node)).count(),
        }
    });
    held.collect()
}
