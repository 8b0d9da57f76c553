//! The eviction policy as a [shared change](super::shared_change). Only leaders evict, so the policy of a client's own node
//! protects no key.

use std::time::Duration;

use scatterhoard_store::Policy;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::info;

use super::shared_change::{self, CHECK_INTERVAL, ChangeRequest, Changes, SharedValue};
use crate::config::Stamp;
use crate::control::context::ControlContext;
use crate::partition::proposer;
use crate::peer::request::requests;

/// Limit of the wait until a policy is effective: half of the time that a member has for its response.
const EFFECT_TIMEOUT: Duration = Duration::from_millis(500);

/// See [`number_of`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct PolicyNumber(u8);

pub(crate) type PolicyRequest = ChangeRequest<PolicyNumber>;

requests! { SetPolicy on Control: PolicyRequest as Bincode => Stamp as Bincode; }

/// The number of a policy in requests and gossip.
pub(crate) fn number_of(policy: Policy) -> u8 {
    Policy::ALL.iter().position(|&it| it == policy).expect("ALL contains every policy") as u8
}

/// The inverse of [`number_of`]. `None`: a policy of a later release.
pub(crate) fn with_number(number: u8) -> Option<Policy> {
    Policy::ALL.get(usize::from(number)).copied()
}

/// Handles the request of another member. An error has no effect.
pub(crate) async fn handle_request(
    core: &ControlContext,
    request: PolicyRequest,
) -> Result<Stamp, &'static str> {
    with_number(request.value.0).ok_or("unknown policy")?;
    Ok(shared_change::handle_request(core, request).await)
}

impl PolicyNumber {
    pub(crate) fn of(policy: Policy) -> Self {
        Self(number_of(policy))
    }
}

impl SharedValue for PolicyNumber {
    const NAME: &str = "maxmemory-policy";

    fn changes(core: &ControlContext) -> &Changes {
        &core.settings.policy_changes
    }

    fn apply(self, core: &ControlContext) {
        let policy = with_number(self.0).expect("a request with another number is refused");
        if core.shared.settings.policy() != policy {
            info!(%policy, "maxmemory-policy changed");
        }
        core.shared.settings.set_policy(policy);
        core.partitions.apply_settings();
        core.publish_meta();
    }

    /// Waits until the old policy no longer affects the partitions that this node leads. Demands for evictions need no wait: a
    /// leader selects keys by its own, current policy.
    async fn wait_until_effective(core: &ControlContext) {
        let deadline = Instant::now() + EFFECT_TIMEOUT;
        let led = core.partitions.routing.load().all_led();
        let wait = async {
            for partition in &led {
                // An entry is in progress, and may have evictions.
                if partition.clock.is_held() {
                    proposer::propose_time(partition, deadline).await;
                }
                // Writes get `-OOM` until each follower has reported that it evicts now.
                while core.partitions.memory.can_evict() && partition.group.is_any_follower_full() {
                    sleep(CHECK_INTERVAL).await;
                }
            }
        };
        let _is_set_anyway = timeout_at(deadline, wait).await;
    }
}
