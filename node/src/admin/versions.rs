//! The cluster version for operators: its numbers, the progress of an upgrade, and whether a rollback is possible.

use std::time::Duration;

use scatterhoard_api::VersionStatus;
use scatterhoard_ring::{ClusterMap, UpgradeState};

use crate::admin::context::AdminContext;
use crate::control::controller::upgrade;

/// The field `cluster_version` of the status.
pub(crate) fn status(core: &AdminContext, map: &ClusterMap) -> VersionStatus {
    let (state, left) = (map.upgrade_state(), upgrade::automatic_in(&core.control, map));
    let progress = match state {
        UpgradeState::Complete => " No rollback to a release without it is possible.".to_owned(),
        UpgradeState::Mixed(version) => {
            let old = upgrade::names(map, |member| member.build().version_max < version);
            format!(" Version {version} needs the new release on {old}. A rollback is possible.")
        }
        UpgradeState::Supported(version) => {
            let when = schedule(core, map, left);
            format!(" A rollback is possible until the upgrade to version {version}, {when}.")
        }
        UpgradeState::Required(version) => {
            format!(
                " Version {version} waits for all members to confirm it. No rollback is possible."
            )
        }
    };
    VersionStatus {
        active: map.versions.active.number(),
        required: map.versions.required.number(),
        supported: map.supported_version().number(),
        rollback_possible: matches!(state, UpgradeState::Mixed(_) | UpgradeState::Supported(_)),
        upgrade_in_seconds: left.map(|left| left.as_secs()),
        text: format!("Cluster version {} is active.{progress}", map.versions.active),
    }
}

/// The time of an upgrade that all members support, as the end of a sentence.
fn schedule(core: &AdminContext, map: &ClusterMap, left: Option<Duration>) -> String {
    match left.map(|left| left.as_secs()) {
        None => "which `hoard upgrade` starts".to_owned(),
        Some(0) => match upgrade::obstacle(&core.control, map) {
            Some(obstacle) => format!("which is delayed: {obstacle}"),
            None => "which is due".to_owned(),
        },
        Some(seconds) => format!("in about {} min or by `hoard upgrade`", seconds.div_ceil(60)),
    }
}
