//! The mode of persistence that a newly added data folder or an edited setting of this node gives the cluster.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::PersistenceMode;

use crate::control::context::ControlContext;
use crate::control::controller::persistence_mode::set_mode;
use crate::users::{RecordedSettings, was_mode_changed};

/// Interval between checks whether all members have a folder.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The other mode that the settings of this node give the cluster at its start. Never `off`, which deletes data.
pub(crate) fn wanted_at_start(core: &ControlContext) -> Option<PersistenceMode> {
    let (own, map) = (RecordedSettings::of(&core.shared.config), core.shared.cluster_map.newest()?);
    let (wanted, stored) = (own.fsync.unwrap_or(PersistenceMode::EverySecond), map.persistence);
    if own.lacks_folder || wanted == PersistenceMode::Off || wanted == stored.mode {
        return None;
    }
    let is_edited = match core.shared.users.earlier_settings() {
        Some(earlier) => {
            // A single node has saved snapshots in its default folder.
            let is_raised = map.members.len() == 1 && wanted > stored.mode;
            own.fsync.is_some() && earlier.fsync != own.fsync
                || earlier.lacks_folder && (!stored.is_on() || is_raised)
        }
        // Without a record, the settings may be older than a command, or than those of other nodes.
        None => own.raises_mode_of(&map),
    };
    // A folder overrides no command in a cluster that has never had persistence.
    (is_edited || !stored.is_on() && !was_mode_changed(&map)).then_some(wanted)
}

/// Sets the mode as soon as all members have a data folder, unless it is changed before. Runs until it is dropped or done.
pub(crate) async fn set_with_last_folder(core: Arc<ControlContext>, mode: PersistenceMode) {
    let changed = core.shared.cluster_map.newest().map(|it| it.persistence.changed);
    while core.shared.next_tick(CHECK_INTERVAL).await
        && let Some(map) = core.shared.cluster_map.newest()
        && Some(map.persistence.changed) == changed
    {
        if map.members_without_folder().next().is_none() && set_mode(&core, mode).await.is_ok() {
            return;
        }
    }
}
