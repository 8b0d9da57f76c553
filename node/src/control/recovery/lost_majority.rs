//! The setting `lost-majority` of a running cluster.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::{Feature, LostMajority};
use tokio::time::Instant;
use tracing::warn;

use crate::control::context::ControlContext;
use crate::control::messages::MetadataAction;
use crate::control::metadata;

/// Its name in `CONFIG`.
pub(crate) const NAME: &str = "lost-majority";

/// Time for the controller to elect a leader and to decide.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reason why the setting may be unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetError {
    #[error("it needs cluster version 4; see `hoard upgrade`")]
    NeedsUpgrade,
    #[error("the controller has not confirmed it; see `hoard recover`, and try again")]
    Unconfirmed,
}

pub(crate) fn parse(text: &[u8]) -> Option<LostMajority> {
    let values = [LostMajority::Wait, LostMajority::Continue];
    values.into_iter().find(|it| text.eq_ignore_ascii_case(it.name().as_bytes()))
}

pub(crate) fn current(core: &ControlContext) -> LostMajority {
    let map = core.shared.cluster_map.newest();
    map.map_or(core.shared.config.lost_majority, |it| it.recovery.lost_majority)
}

/// Changes the setting, if it is among these arguments of `CONFIG SET`.
pub(crate) async fn set(
    core: &Arc<ControlContext>,
    pairs: &[(&[u8], &[u8])],
) -> Result<(), SetError> {
    let pair = pairs.iter().rfind(|it| it.0.eq_ignore_ascii_case(NAME.as_bytes()));
    let Some(value) = pair.and_then(|it| parse(it.1)) else { return Ok(()) };
    if core
        .shared
        .cluster_map
        .newest()
        .is_some_and(|it| !it.versions.allows(Feature::RecoveryRecords))
    {
        return if value == LostMajority::Wait { Ok(()) } else { Err(SetError::NeedsUpgrade) };
    }
    let action = MetadataAction::SetLostMajority(value);
    metadata::request(core, &action, Instant::now() + TIMEOUT)
        .await
        .map_err(|_| SetError::Unconfirmed)?;
    metadata::distribute_map(core).await;
    Ok(())
}

/// Warns if the flag of this member has no effect.
pub(super) fn check_flag(core: &ControlContext) {
    if core.shared.config.lost_majority == LostMajority::Continue
        && current(core) == LostMajority::Wait
    {
        warn!(
            "--lost-majority applies only to a new cluster; send `CONFIG SET lost-majority continue`"
        );
    }
}
