//! Requests that live replicas [retire](scatterhoard_ring::Decision::Retire). The next collection shows the result.

use std::sync::Arc;

use scatterhoard_cluster::Target;
use scatterhoard_ring::{ClusterId, Replica, ReplicaId};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};

use super::collect::Collection;
use crate::control::context::ControlContext;
use crate::peer::request::{Request as _, requests};

/// Sent from cluster version 3 on.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RetireRequest {
    cluster: ClusterId,
    replica: ReplicaId,
    /// True if the replica retires even if it has a leader.
    is_stalled: bool,
}

impl Versioned for RetireRequest {}

requests! { Retire on Control: RetireRequest as Bincode => () as Empty; }

pub(super) fn request(
    core: &ControlContext,
    collection: &Collection,
    replicas: &[Replica],
    is_stalled: bool,
) {
    let (cluster, addresses) = (collection.cluster_map.cluster, collection.participants());
    for &Replica { id: replica, node } in replicas {
        let request = RetireRequest { cluster, replica, is_stalled };
        if node == core.shared.node {
            handle_request(core, &request);
        } else if let Some(&addr) = addresses.get(&node) {
            request.send(&core.shared.peers, Target { node, addr });
        }
    }
}

pub(crate) fn handle_request(core: &ControlContext, request: &RetireRequest) {
    let Some(local) = core.partitions.replicas.get(request.replica) else { return };
    // The sender may only be unable to reach the leader, or the request may be late.
    let is_needed = request.is_stalled || !local.group.has_leader();
    if is_needed && local.group.spec().cluster == request.cluster {
        let partitions = Arc::clone(&core.partitions);
        core.shared.tasks.spawn(async move { partitions.groups.retire(&local.group).await });
    }
}
