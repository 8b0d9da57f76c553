//! Leaving a cluster: this node hands over its replicas and leaderships, and is then removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_replication::CommittedMembers;
use scatterhoard_ring::{ClusterMap, GroupId, MemberState};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::control::context::ControlContext;
use crate::control::controller_client::{self, LeaveMode};
use crate::control::membership::RETRY_INTERVAL;

/// The action at the timeout, if a group cannot continue without this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfNeeded {
    Stop,
    /// It serves, and goes on handing over.
    Stay,
}

/// State of a node's replicas after it has left.
pub(crate) struct LeaveProgress {
    /// Raft groups that still had a replica on this node at the end.
    pub(crate) remaining: Vec<GroupId>,
    /// Raft groups that continue with fewer replicas, because no other node could take over the replica of
    /// this node.
    pub(crate) reduced: Vec<GroupId>,
}

/// Leaves the cluster: other nodes take over the replicas of this node, then it is removed. Replicas that no
/// other node can take over stay until 3/4 of `timeout` has passed, and are then dropped.
pub(crate) async fn leave(
    core: &Arc<ControlContext>,
    timeout: Duration,
    if_needed: IfNeeded,
) -> LeaveProgress {
    let (by, drop_at) = (Instant::now() + timeout, Instant::now() + timeout * 3 / 4);
    core.leaving.store(true, Ordering::SeqCst);
    core.publish_meta();
    if core.shared.cluster_map.newest().is_none_or(|map| map.members.len() < 2) {
        return LeaveProgress { remaining: local_groups(core), reduced: Vec::new() };
    }
    let mut maps = core.shared.cluster_map.subscribe();
    let mut dropped = BTreeSet::new();
    let mut is_late = false;
    loop {
        let map = maps.borrow_and_update().clone();
        let state =
            map.as_ref().and_then(|map| map.members.get(&core.shared.node)).map(|it| it.state);
        let Some((map, state)) = map.as_ref().zip(state) else { break };
        if Instant::now() >= by {
            if if_needed == IfNeeded::Stop
                || core.shared.shutdown.is_cancelled()
                || !is_needed(core, map)
            {
                break;
            } else if !std::mem::replace(&mut is_late, true) {
                warn!(
                    "--leave-timeout is over, but data would be unavailable without this node; it stops after the handover"
                );
            }
        }
        let placed: BTreeSet<_> =
            map.replicas_on(core.shared.node).map(|(group, ..)| group).collect();
        let has_replicas = !local_groups(core).is_empty();
        let is_waiting = state == MemberState::Leaving && has_replicas;
        let mode = if is_waiting && Instant::now() >= drop_at {
            dropped.extend(placed.iter().copied());
            LeaveMode::Immediate
        } else if has_replicas {
            // The controller's map can be newer. There, `Graceful` would remove this node before its handover.
            LeaveMode::Drain
        } else {
            LeaveMode::Graceful
        };
        if (!is_waiting || (mode == LeaveMode::Immediate && !placed.is_empty()))
            && let Err(reason) =
                controller_client::request_leave(core, core.shared.node, mode).await
        {
            info!(reason, "leave request not accepted yet");
        }
        let _changed = tokio::time::timeout(RETRY_INTERVAL, maps.changed()).await;
    }
    let remaining = local_groups(core);
    transfer_leaderships(core).await;
    let reduced = dropped.into_iter().filter(|group| !remaining.contains(group)).collect();
    LeaveProgress { remaining, reduced }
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

/// Returns true if a group has no majority without this node, and some member stays that could take over.
fn is_needed(core: &ControlContext, map: &ClusterMap) -> bool {
    let me = core.shared.node;
    let has_majority = |CommittedMembers { voters, nodes, .. }: &CommittedMembers| {
        let others = voters.iter().filter_map(|id| nodes.get(id));
        let others = others.filter(|&&node| node != me && core.shared.peers.is_connected(node));
        2 * others.count() > voters.len()
    };
    let needs_replica = core.partitions.replicas.all().iter().any(|local| {
        let (spec, members) = (local.group.spec(), local.group.members());
        // The data of an earlier generation is needed until the next one has its voters.
        map.generation(spec.group) != Some(spec.generation)
            || members.voters.contains(&spec.replica) && !has_majority(&members)
    });
    let starts_generation = map
        .groups()
        .any(|(group, ..)| map.recovering_replica(group).is_some_and(|it| it.node == me));
    (needs_replica || starts_generation)
        && map.members.values().any(|it| it.node != me && it.state == MemberState::Active)
}
