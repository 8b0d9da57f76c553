//! Commands about the disks of the nodes and the progress of replicas, and their messages.

pub(crate) mod disk_wait;
mod follower_wait;
#[cfg(test)]
mod recorded;
pub(crate) mod redis_files;
pub(crate) mod saves;

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::{NodeId, PartitionId, PersistenceMode};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::disk_wait::Progress;
use self::follower_wait::FollowerWait;
use self::saves::{SaveRequest, SaveState};
use crate::peer::forward::target_of;
use crate::peer::request::{Request as _, requests};
use crate::server::context::ServerContext;

/// No request waits for a disk.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) enum DiskRequest {
    BeginSave(SaveRequest),
    /// Requests the state of the save with this number.
    PollSave(u64),
    /// Asks who has the logs of partitions on disk, up to an index or up to their end.
    Synced(Vec<(PartitionId, Option<u64>)>),
    Followers(FollowerWait),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Save(SaveState),
    /// Omits the partitions that the node does not lead.
    Synced(Vec<(PartitionId, Progress)>),
    Followers(u8),
}

impl Versioned for DiskRequest {}
impl Versioned for Response {}

requests! { Disk on Control: DiskRequest as Bincode => Response as Bincode; }

pub(crate) fn mode(core: &ServerContext) -> PersistenceMode {
    core.shared.cluster_map.newest().map_or(PersistenceMode::Off, |map| map.persistence.mode)
}

/// Returns true if each write goes to disk: `appendonly yes` in Redis.
pub(crate) fn is_append_only(core: &ServerContext) -> bool {
    matches!(mode(core), PersistenceMode::EverySecond | PersistenceMode::Always)
}

/// Executes a request on this node.
pub(crate) async fn execute(core: &Arc<ServerContext>, request: DiskRequest) -> Response {
    match request {
        DiskRequest::BeginSave(request) => Response::Save(saves::begin_local(core, request)),
        DiskRequest::PollSave(number) => Response::Save(core.saves.state_of(number)),
        DiskRequest::Synced(indexes) => Response::Synced(disk_wait::report(core, &indexes).await),
        DiskRequest::Followers(wait) => Response::Followers(wait.execute(core).await),
    }
}

/// Executes a request on a member, which may be this node. `None`: it did not answer.
async fn call(core: &Arc<ServerContext>, node: NodeId, request: DiskRequest) -> Option<Response> {
    if node == core.shared.node {
        return Some(execute(core, request).await);
    }
    let target =
        target_of(&core.shared, node).filter(|_| !core.shared.peers.is_unresponsive(node))?;
    request.call(&core.shared.peers, target, Instant::now() + REQUEST_TIMEOUT).await.ok()
}
