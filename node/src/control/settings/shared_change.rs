//! Changes of a setting that `CONFIG SET` makes at one member or at all.
//!
//! A change goes to the processes that run at its time. It is not in the cluster map: as in Redis, a start returns
//! to the configured value. Each process keeps the change with the highest [`Stamp`], so the order of arrival does not matter.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{Member, NodeId};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::DropGuard;
use tracing::warn;

use crate::clock::WallClock as _;
use crate::config::Stamp;
use crate::control::context::ControlContext;
use crate::control::map::metadata;
use crate::peer::request::Request;

/// Time that a change waits for the admission of this node. A start without faults is shorter.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between the checks of a wait.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Pause between the requests to members that have missed a change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which gossip may still show the old values: ten of its rounds.
const GOSSIP_DELAY_MAX: Duration = Duration::from_secs(2);

/// A value of a setting, as it is sent to other members.
pub(crate) trait SharedValue: Copy + Send + Sync + 'static {
    /// The name of the setting, for the log.
    const NAME: &str;

    fn changes(core: &ControlContext) -> &Changes;

    /// Sets it at this node.
    fn apply(self, core: &ControlContext);

    /// Waits until the old value has no further effect at this node.
    fn wait_until_effective(_: &ControlContext) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

impl Versioned for Stamp {}

/// Sets the value of a member, unless that has a later change. The response is the stamp of its value.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ChangeRequest<V> {
    stamp: Stamp,
    pub(super) value: V,
    /// Time since the change. A younger process keeps its configured value.
    age_ms: u64,
}

impl<V> Versioned for ChangeRequest<V> {}

/// The changes of one setting at this process.
#[derive(Default)]
pub(crate) struct Changes {
    /// Locked while the value changes.
    pub(super) latest: Mutex<Option<Stamp>>,
    /// Time of the last change for all members.
    shared_at: Mutex<Option<Instant>>,
    /// The task that [delivers](deliver_later) the latest change of this node.
    delivery: Mutex<Option<(Stamp, DropGuard)>>,
}

impl Changes {
    /// Returns true if gossip may show values that the members have just replaced.
    pub(crate) fn is_gossip_outdated(&self) -> bool {
        self.shared_at.lock().is_some_and(|at| at.elapsed() < GOSSIP_DELAY_MAX)
    }
}

/// Sets the value of this node.
pub(crate) fn set_here(core: &ControlContext, value: impl SharedValue) {
    begin_change(core, value, None);
}

/// Returns false if this node is not admitted soon. Until then, it does not know the members.
pub(crate) async fn wait_for_admission(core: &ControlContext) -> bool {
    let deadline = Instant::now() + ADMISSION_TIMEOUT;
    while !core.shared.is_admitted() && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
    }
    core.shared.is_admitted()
}

/// Sets the value of all members. Returns those that have not answered in time; they get it later.
pub(crate) async fn set_everywhere<V>(core: &Arc<ControlContext>, value: V) -> Vec<Member>
where
    V: SharedValue,
    ChangeRequest<V>: Request<Response = Stamp>,
{
    let mut request = begin_change(core, value, None);
    let mut others = metadata::other_members(core);
    *V::changes(core).shared_at.lock() = Some(Instant::now());
    let mut stamps = send(core, &others, request).await;
    let highest = stamps.iter().flatten().max().copied();
    if highest > Some(request.stamp) {
        // That change may be an earlier one, with a clock that is ahead. Only a concurrent one can exceed the next stamp.
        request = begin_change(core, value, highest);
        stamps = send(core, &others, request).await;
    }
    let reached = BTreeSet::from_iter(responders(&others, stamps));
    others.retain(|it| !reached.contains(&it.node));
    if !others.is_empty() {
        let members = Vec::from_iter(others.iter().map(|it| it.name.as_str())).join(", ");
        warn!(%members, "{} has not reached all members; retrying", V::NAME);
    }
    let mut delivery = V::changes(core).delivery.lock();
    if delivery.as_ref().is_none_or(|(stamp, _)| *stamp < request.stamp) {
        let task = deliver_later(Arc::clone(core), request, Instant::now(), reached);
        *delivery = Some((request.stamp, core.shared.spawn_guarded(task)));
    }
    others
}

/// Handles the request of another member.
pub(crate) async fn handle_request<V: SharedValue>(
    core: &ControlContext,
    request: ChangeRequest<V>,
) -> Stamp {
    if configured_at(core).elapsed() < Duration::from_millis(request.age_ms) {
        return request.stamp;
    }
    {
        let mut latest = V::changes(core).latest.lock();
        if let Some(stamp) = latest.filter(|&it| it >= request.stamp) {
            return stamp;
        }
        *latest = Some(request.stamp);
        *V::changes(core).shared_at.lock() = Some(Instant::now());
        request.value.apply(core);
    }
    V::wait_until_effective(core).await;
    request.stamp
}

/// The time at which this process took its values from the flags. That precedes this node if it has joined again.
pub(super) fn configured_at(core: &ControlContext) -> Instant {
    core.shared.config.kept_settings.map_or(core.shared.started, |it| it.configured_at)
}

/// Sets the value here, with a stamp above the current one and the `seen` one.
fn begin_change<V: SharedValue>(
    core: &ControlContext,
    value: V,
    seen: Option<Stamp>,
) -> ChangeRequest<V> {
    let mut latest = V::changes(core).latest.lock();
    let time_ms_min = seen.max(*latest).map_or(0, |it| it.time_ms.saturating_add(1));
    let time_ms = core.shared.wall.now().millis().max(time_ms_min);
    let stamp = Stamp { time_ms, node: core.shared.node };
    *latest = Some(stamp);
    value.apply(core);
    ChangeRequest { stamp, value, age_ms: 0 }
}

async fn send<V>(
    core: &ControlContext,
    members: &[Member],
    request: ChangeRequest<V>,
) -> Vec<Option<Stamp>>
where
    V: SharedValue,
    ChangeRequest<V>: Request<Response = Stamp>,
{
    tokio::join!(metadata::call_each(core, members, &request), V::wait_until_effective(core)).0
}

/// Sends a change to each present or future member until it answers. It may have been cut off, or not admitted yet.
async fn deliver_later<V>(
    core: Arc<ControlContext>,
    mut request: ChangeRequest<V>,
    changed_at: Instant,
    mut reached: BTreeSet<NodeId>,
) where
    ChangeRequest<V>: Request<Response = Stamp>,
{
    let mut routes = core.partitions.routing.subscribe();
    loop {
        let mut members = metadata::other_members(&core);
        reached.retain(|&node| members.iter().any(|it| it.node == node));
        members.retain(|it| !reached.contains(&it.node));
        if !members.is_empty() {
            request.age_ms = changed_at.elapsed().as_millis() as u64;
            let stamps = metadata::call_each(&core, &members, &request).await;
            reached.extend(responders(&members, stamps));
            sleep(RETRY_INTERVAL).await;
        } else if routes.changed().await.is_err() {
            return;
        }
    }
}

fn responders(members: &[Member], stamps: Vec<Option<Stamp>>) -> impl Iterator<Item = NodeId> {
    members.iter().zip(stamps).filter_map(|(member, stamp)| stamp.map(|_| member.node))
}
