//! A node that has created a cluster by mistake: it has lost its folder while the other members were down, and no `--join` named them.
//!
//! When they start, they query its address. It stops then, so that they continue their cluster, and clients do not see two. It keeps
//! its folder, which has the writes that it has acknowledged meanwhile. A note there keeps a supervisor from starting it again.

use scatterhoard_ring::ClusterMap;
use tokio::time::Instant;
use tracing::error;

use crate::control::admission::membership::REQUEST_TIMEOUT;
use crate::control::context::ControlContext;
use crate::control::messages::{DiscoverRequest, FetchMapRequest};
use crate::peer::request::Request as _;
use crate::start_error::StartError;
use crate::storage::Storage;

const NOTE: &str = "superseded";

/// Returns true if this node is the only member of its cluster.
pub(crate) fn is_alone(core: &ControlContext) -> bool {
    core.shared.is_admitted()
        && core.shared.cluster_map.newest().is_some_and(|map| map.members.len() == 1)
}

/// Stops this node, and returns true, if the cluster of a caller has it as a member. The handshake has proven the caller's secret.
pub(crate) async fn stop_for(core: &ControlContext, caller: &DiscoverRequest) -> bool {
    let shared = &core.shared;
    let Some(own) = shared.cluster_map.newest() else { return false };
    if caller.cluster.is_none_or(|it| it == own.cluster) {
        return false;
    }
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let other = FetchMapRequest.call_any_cluster(&shared.peers, caller.addr, deadline).await;
    let is_expected = |map: &ClusterMap| {
        let member = map.member_named(&shared.name);
        // With the same seed, both are histories of one cluster, and `forks.rs` decides.
        map.settings.hash_seed != own.settings.hash_seed
            && member.is_some_and(|it| it.endpoints.peer == shared.endpoints.peer)
    };
    if !other.is_ok_and(|map| is_expected(&map)) || !is_alone(core) {
        return false;
    }
    let reason = format!(
        "this node has created a cluster of its own, but {} has it as a member of an earlier one. To join that, start this node with \
         an empty folder. To keep the new cluster, stop the nodes of the earlier one, and delete the file `{NOTE}` in this node's folder",
        caller.addr
    );
    if let Some(storage) = shared.storage.as_ref().filter(|_| shared.is_persistent())
        && let Err(error) = storage.folder.write_note(NOTE, reason.clone().into_bytes()).await
    {
        error!(%error, "the next start of this node may continue its own cluster");
    }
    core.map.forks.exit_reason.get_or_init(|| reason);
    shared.shutdown.cancel();
    true
}

/// Refuses the folder of a node that has stopped in this way.
pub(super) async fn check_folder(storage: &Storage) -> Result<(), StartError> {
    match storage.folder.read_note(NOTE).await {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(StartError::Refused(format!(
            "{}: {}",
            storage.folder.path("").display(),
            String::from_utf8_lossy(&reason)
        ))),
        Err(error) => Err(StartError::Refused(error.to_string())),
    }
}
