//! Changes of functions and users, which are in the cluster map: compare-and-set, repeated after a conflict.

use std::sync::Arc;

use scatterhoard_ring::ClusterMap;
use tokio::time::Instant;

use crate::control::messages::MetadataAction;
use crate::control::metadata::{self, MetadataError};
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;

/// Commits the action that `plan` returns for the current map, if any. Returns when all responsive members have the result.
pub(crate) async fn commit<E, F>(
    core: &ServerContext,
    mut plan: impl FnMut(Arc<ClusterMap>) -> F,
) -> Result<(), E>
where
    E: From<ErrorReply>,
    F: Future<Output = Result<Option<MetadataAction>, E>>,
{
    let deadline = Instant::now() + core.shared.config.write_timeout;
    while Instant::now() < deadline
        && let Some(map) = metadata::current_map(&core.control, deadline).await
    {
        if let Some(action) = plan(map).await? {
            match metadata::request(&core.control, &action, deadline).await {
                Ok(()) => {}
                Err(MetadataError::Conflict) => continue,
                Err(MetadataError::NotDone) => break,
                Err(MetadataError::InDoubt) => return Err(ErrorReply::InDoubt.into()),
            }
        }
        metadata::distribute_map(&core.control).await;
        return Ok(());
    }
    Err(ErrorReply::ClusterDown.into())
}
