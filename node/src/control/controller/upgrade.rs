//! Upgrades of the cluster version: automatically, after all members have supported a higher one for some time, or at
//! the request of an operator. [`scatterhoard_ring::ClusterVersion`] has the rules.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, ClusterVersion, MapChange, Member, UpgradeState};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::control::context::ControlContext;
use crate::control::map::controller_client;
use crate::control::map::metadata;
use crate::control::messages::MetadataAction;

/// Interval between attempts, while an upgrade is possible.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which the request of an operator waits, for example for a node that has just left to be forgotten.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The version that all members support and that is not required yet, and since when this node has seen that. Each
/// node counts, so that a new leader of the controller does not start again.
#[derive(Default)]
pub(crate) struct UpgradeTimer(Mutex<Option<(ClusterVersion, Instant)>>);

impl UpgradeTimer {
    fn observe(&self, state: UpgradeState, now: Instant) {
        let mut timer = self.0.lock();
        *timer = match state {
            UpgradeState::Supported(version) => {
                timer.filter(|&(counted, _)| counted == version).or(Some((version, now)))
            }
            UpgradeState::Complete | UpgradeState::Mixed(_) | UpgradeState::Required(_) => None,
        };
    }
}

/// Time until the cluster requires a higher version by itself. `None`: it does not, with the members of this map.
pub(crate) fn automatic_in(core: &ControlContext, map: &ClusterMap) -> Option<Duration> {
    let (version, since) = (*core.controller.upgrade_timer.0.lock())?;
    let is_automatic = map.upgrade_state() == UpgradeState::Supported(version)
        && !map.members.values().any(|member| member.build().is_manual);
    let delay = core.shared.config.auto_upgrade_after.filter(|_| is_automatic)?;
    Some(delay.saturating_sub(since.elapsed()))
}

/// Reason why the version that all members support cannot be required now.
///
/// A member that does not respond may be on its way back to the earlier release. It would also delay the activation.
pub(crate) fn obstacle(core: &ControlContext, map: &ClusterMap) -> Option<String> {
    if let Some(removed) = map.removed_members.values().next() {
        return Some(format!("the removed member {} may still have a vote", removed.name));
    }
    let responds =
        |node| core.shared.peers.is_connected(node) && !core.shared.peers.is_unresponsive(node);
    let silent = names(map, |member| member.node != core.shared.node && !responds(member.node));
    (!silent.is_empty()).then(|| format!("no response from {silent}"))
}

/// The names of the members that match, separated by commas.
pub(crate) fn names(map: &ClusterMap, matches: impl Fn(&Member) -> bool) -> String {
    let members = map.members.values().filter(|member| matches(member));
    let mut names: Vec<_> = members.map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}

/// Follows the versions in the cluster map until shutdown. Takes the next step as the controller's leader.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    let mut maps = core.shared.cluster_map.subscribe();
    let mut logged = None;
    loop {
        let Some(map) = maps.borrow_and_update().clone() else { return };
        let state = map.upgrade_state();
        core.controller.upgrade_timer.observe(state, Instant::now());
        if logged.replace(map.versions) != Some(map.versions) {
            info!(required = %map.versions.required, active = %map.versions.active, "cluster version");
            core.shared.peers.set_version(map.versions.active);
        }
        if let Some(change) = next_change(&core, &map) {
            info!(?change, "proposing a change of the cluster map");
            match controller_client::propose(&core, &change).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => warn!(%error, "upgrade rejected"),
                Err(error) => warn!(%error, "proposal failed"),
            }
        }
        let is_pending = matches!(state, UpgradeState::Supported(_) | UpgradeState::Required(_));
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
            () = core.shared.tick(CHECK_INTERVAL), if is_pending => {}
        }
    }
}

fn next_change(core: &ControlContext, map: &ClusterMap) -> Option<MapChange> {
    let change = match map.upgrade_state() {
        UpgradeState::Complete | UpgradeState::Mixed(_) => None,
        UpgradeState::Supported(version) => {
            let is_due = automatic_in(core, map).is_some_and(|left| left.is_zero());
            (is_due && obstacle(core, map).is_none())
                .then_some(MapChange::RequireVersion { version })
        }
        UpgradeState::Required(version) => {
            // Otherwise the controller could be recovered from an earlier map, and admit an old release to groups that
            // have new steps in their logs. A member that was removed since may lack the map, too.
            let has_map = |&node| {
                node == core.shared.node || core.map.leader_reports.has_map(node, map.epoch)
            };
            let is_confirmed = map.members.keys().all(has_map) && map.removed_members.is_empty();
            is_confirmed.then_some(MapChange::ActivateVersion { version })
        }
    };
    change.filter(|_| controller_client::is_leader(core))
}

/// Reason why the request of an operator has not activated a version.
pub(crate) enum UpgradeError {
    /// The text names the members that have to be upgraded first. No effect.
    OldMembers(String),
    /// The text names what the upgrade waits for, and says if it continues by itself.
    Waiting(String),
}

/// Upgrades the cluster to the highest version that all members support. Returns the map in which it is active.
///
/// # Errors
/// See [`UpgradeError`].
pub(crate) async fn request(core: &Arc<ControlContext>) -> Result<Arc<ClusterMap>, UpgradeError> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let mut reason = "the controller has no leader".to_owned();
    while let Some(map) = metadata::current_map(core, deadline).await {
        match map.upgrade_state() {
            UpgradeState::Complete => {
                // Leaders reject the new features until they have it.
                metadata::distribute_map(core).await;
                return Ok(map);
            }
            UpgradeState::Mixed(version) => {
                let old = names(&map, |member| member.build().version_max < version);
                return Err(UpgradeError::OldMembers(format!(
                    "cluster version {version} is not supported by {old}: install the new release there first"
                )));
            }
            UpgradeState::Supported(version) => {
                if let Some(obstacle) = obstacle(core, &map) {
                    reason = format!("cluster version {version} is not required yet: {obstacle}");
                } else {
                    reason = format!(
                        "the controller has not confirmed the upgrade to cluster version {version}; see `hoard status`"
                    );
                    let action = MetadataAction::RequireVersion(version);
                    let _shown_by_the_map = metadata::request(core, &action, deadline).await;
                }
            }
            UpgradeState::Required(version) => {
                reason = format!(
                    "cluster version {version} is required, and becomes active when all members have confirmed that"
                );
            }
        }
        if Instant::now() + CHECK_INTERVAL >= deadline {
            break;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Err(UpgradeError::Waiting(reason))
}
