//! `MONITOR` across nodes: the node of a monitor polls each other member for its lines. Nothing runs without a monitor.
//!
//! The lines of one node arrive once and in order. The calls of a forwarded script return to the node of its client
//! before the reply is sent, so they stand between its `EVAL` and the next request.
//!
//! Rejected: merging the lines of all nodes by their times, because clocks differ by more than a round trip.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::Target;
use scatterhoard_ring::NodeId;
use scatterhoard_store::RequestId;
use scatterhoard_wire::layout;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::DropGuard;

use super::fan_out::{ANSWER_TIMEOUT, other_members};
use crate::outcome::Outcome;
use crate::peer::forward::{Replies, target_of};
use crate::peer::incoming::Reply;
use crate::peer::request::{Request as _, member_target, requests};
use crate::pubsub::{FeedError, Scope};
use crate::server::context::ServerContext;

/// A poll gets an empty response after this time.
const POLL_WAIT: Duration = Duration::from_millis(500);

/// Time for a poll and the transfer of a full page.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(50);

requests! { Monitor on Bulk: MonitorRequest as Layout => MonitorResponse as Layout; }

layout! {
    pub(crate) struct MonitorRequest (version 1) {
        /// A random number: the id of a reader of the feed, or the nonce of a forwarded request.
        id: u64,
        action: Action,
    }

    enum Action {
        Open = 0,
        Poll { offset: u64 } = 1,
        Close = 2,
        /// Takes the calls of the scripts of a forwarded request.
        TakeCalls = 3,
    }

    pub(crate) enum MonitorResponse {
        Opened { offset: u64 } = 0,
        Lines { lines: Bytes } = 1,
        UnknownReader = 2,
        TooSlow = 3,
    }
}

/// Passes the lines of all present and future members to a monitor, until the guard is dropped. Returns when the present
/// ones record their lines, or after [`ANSWER_TIMEOUT`].
pub(crate) async fn follow_members(core: &Arc<ServerContext>, client: u64) -> DropGuard {
    // Nothing is sent: the channel closes when each reader has dropped its sender.
    let (opening, mut all_open) = mpsc::channel(1);
    let guard = core.shared.spawn_guarded(keep_readers(Arc::clone(core), client, Some(opening)));
    let _late = timeout(ANSWER_TIMEOUT, all_open.recv()).await;
    guard
}

async fn keep_readers(
    core: Arc<ServerContext>,
    client: u64,
    mut opening: Option<mpsc::Sender<()>>,
) {
    let (mut maps, mut readers) = (core.shared.cluster_map.subscribe(), BTreeMap::new());
    loop {
        let mut earlier = std::mem::take(&mut readers);
        for member in other_members(&core, Scope::Cluster) {
            let guard = earlier.remove(&member.node).unwrap_or_else(|| {
                let (from, id) = (member_target(&member), core.shared.rng.next_u64());
                let is_awaited = !core.shared.peers.is_unresponsive(from.node);
                let reader = FeedReader { core: Arc::clone(&core), from, id, client };
                core.shared.spawn_guarded(reader.run(opening.clone().filter(|_| is_awaited)))
            });
            readers.insert(member.node, guard);
        }
        drop((earlier, opening.take()));
        while timeout(POLL_WAIT, maps.changed()).await.is_err() {
            core.clients.monitors.release_old_calls();
        }
    }
}

/// Follows the feed of one member for one monitor.
struct FeedReader {
    core: Arc<ServerContext>,
    from: Target,
    id: u64,
    client: u64,
}

impl FeedReader {
    async fn run(self, mut opening: Option<mpsc::Sender<()>>) {
        let (monitors, peers) = (&self.core.clients.monitors, &self.core.shared.peers);
        let mut next = None;
        loop {
            let action = next.map_or(Action::Open, |offset| Action::Poll { offset });
            let request = MonitorRequest { id: self.id, action };
            match request.call(peers, self.from, Instant::now() + POLL_TIMEOUT).await {
                Ok(MonitorResponse::Opened { offset }) => (next, opening) = (Some(offset), None),
                Ok(MonitorResponse::Lines { lines }) => {
                    next = next.map(|offset| offset.saturating_add(lines.len() as u64));
                    monitors.send_to(self.client, lines.into());
                }
                Ok(MonitorResponse::UnknownReader) => next = None,
                Ok(MonitorResponse::TooSlow) => return monitors.close_slow(self.client),
                Err(_) => {
                    opening.take_if(|_| peers.is_refusing(self.from.addr));
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl Drop for FeedReader {
    fn drop(&mut self) {
        if !self.core.shared.shutdown.is_cancelled() {
            let close = MonitorRequest { id: self.id, action: Action::Close };
            close.send(&self.core.shared.peers, self.from);
        }
    }
}

/// Shows the calls of the scripts that a leader has run for a forwarded request, as lines of this node.
pub(crate) async fn fetch_calls(
    core: &ServerContext,
    (node, request): (NodeId, RequestId),
    replies: &Replies,
) {
    if !core.clients.monitors.serves_cluster()
        || core.shared.peers.is_unresponsive(node)
        || !replies.iter().any(|(outcome, _)| matches!(outcome, Outcome::Done(_)))
    {
        return;
    }
    let Some(to) = target_of(&core.shared, node) else { return };
    let request = MonitorRequest { id: request.nonce, action: Action::TakeCalls };
    if let Ok(MonitorResponse::Lines { lines }) =
        request.call(&core.shared.peers, to, Instant::now() + ANSWER_TIMEOUT).await
    {
        core.clients.monitors.send_fetched_calls(lines.into());
    }
}

/// Handles the request of another node.
pub(crate) fn handle_request(
    core: Arc<ServerContext>,
    request: MonitorRequest,
    reply: Reply<MonitorRequest>,
) {
    let MonitorRequest { id, action } = request;
    let (monitors, tasks) = (&core.clients.monitors, core.shared.tasks.clone());
    match action {
        Action::Open => {
            let (existed, offset) =
                monitors.with_feed(|feed| (feed.contains(id), feed.open(id, Instant::now())));
            let Some(offset) = offset else { return reply.refuse("too many monitors") };
            reply.send(&MonitorResponse::Opened { offset });
            if !existed {
                core.shared.spawn(expire_reader(Arc::clone(&core), id));
            }
        }
        Action::Poll { offset } => {
            tasks.spawn(async move { reply.send(&poll(&core, id, offset).await) });
        }
        Action::Close => monitors.with_feed(|feed| feed.close(id)),
        Action::TakeCalls => {
            reply.send(&MonitorResponse::Lines { lines: monitors.take_calls(id).into() });
        }
    }
}

/// Removes a reader whose node has failed.
async fn expire_reader(core: Arc<ServerContext>, id: u64) {
    while let Some(deadline) = core.clients.monitors.with_feed(|it| it.expire(id, Instant::now())) {
        sleep_until(deadline).await;
    }
}

async fn poll(core: &ServerContext, id: u64, offset: u64) -> MonitorResponse {
    let (monitors, deadline) = (&core.clients.monitors, Instant::now() + POLL_WAIT);
    monitors.release_old_calls();
    loop {
        let fed = monitors.fed.notified();
        let lines = match monitors.with_feed(|feed| feed.read(id, offset, Instant::now())) {
            Ok(lines) => lines,
            Err(FeedError::UnknownReader) => return MonitorResponse::UnknownReader,
            Err(FeedError::TooSlow) => return MonitorResponse::TooSlow,
        };
        if !lines.is_empty() || timeout_at(deadline, fed).await.is_err() {
            return MonitorResponse::Lines { lines: lines.into() };
        }
    }
}

#[cfg(test)]
mod recorded;
