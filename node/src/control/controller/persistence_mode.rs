//! Changes of the mode of persistence: the request of an operator, and the [steps](scatterhoard_ring::Persistence) with
//! which the controller's leader completes it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::{MapChange, PersistenceMode};
use tokio::time::Instant;

use crate::control::context::ControlContext;
use crate::control::map::controller_client;
use crate::control::map::metadata;
use crate::control::messages::{MetadataAction, MetadataError};
use crate::control::recovery::{self, answer};

/// Interval between checks whether all members have followed a step.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reason why the mode was not set.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ModeError {
    /// No effect.
    #[error("restart these nodes with --data-dir first, one after the other: {}", .0.join(", "))]
    NoDataDir(Vec<String>),
    /// The mode may still change.
    #[error(
        "the controller has not confirmed the change; it needs a majority of nodes with working disks. Retry"
    )]
    Unconfirmed,
}

/// Sets the mode of the cluster. Its promise holds when the map shows that.
pub(crate) async fn set_mode(
    core: &Arc<ControlContext>,
    mode: PersistenceMode,
) -> Result<(), ModeError> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let map = metadata::current_map(core, deadline).await.ok_or(ModeError::Unconfirmed)?;
    let names = Vec::from_iter(map.members_without_folder().map(|member| member.name.clone()));
    if map.persistence.mode == mode {
        return Ok(());
    } else if !names.is_empty() && mode != PersistenceMode::Off {
        return Err(ModeError::NoDataDir(names));
    }
    let result = metadata::request(core, &MetadataAction::SetPersistence(mode), deadline).await;
    result.map_err(|_: MetadataError| ModeError::Unconfirmed)
}

/// Takes the steps towards the mode while this node leads the controller, until shutdown.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    while core.shared.next_tick(CHECK_INTERVAL).await {
        let Some(map) = core.shared.cluster_map.newest() else { continue };
        // A removed member may still vote, or lead in the earlier mode.
        let is_pending =
            map.persistence.promised < map.persistence.mode && map.removed_members.is_empty();
        if !is_pending || !controller_client::is_leader(&core) {
            continue;
        }
        let changed = map.persistence.changed;
        let answers =
            join_all(map.members.values().map(|it| answer::query(&core, &map, it.endpoints.peer)))
                .await;
        let mut answers = map.members.keys().zip(answers);
        let reports = core.map.leader_reports.reports();
        if answers.all(|(&node, answer)| {
            answer.is_ok_and(|it| (it.info.node, it.followed) == (node, Some(changed)))
        }) && map.groups().all(|(group, ..)| reports.contains_key(&group))
        {
            recovery::propose(&core, &MapChange::AdvancePersistence { changed }).await;
        }
    }
}
