//! Sends the polls of links.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::NodeId;
use tokio::time::{Instant, sleep};

use super::coverage::Leases;
use super::message::{Poll, StreamRequest};
use crate::invalidation::context::InvalidationContext;
use crate::peer::forward::target_of;
use crate::peer::request::Request as _;

/// Pause after a failed poll.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A poll in progress.
pub(super) struct SentPoll {
    pub(super) node: NodeId,
    pub(super) stream: u64,
    pub(super) poll: Poll,
    pub(super) at: Instant,
    /// The end of the previous proof.
    pub(super) deadline: Instant,
}

/// Fetches the invalidations that responsive nodes have queued so far.
pub(crate) async fn catch_up(core: &InvalidationContext) {
    let mut nodes: Vec<_> = core.tracking.links.0.lock().links.keys().copied().collect();
    nodes.retain(|&node| !core.shared.peers.is_unresponsive(node));
    join_all(nodes.into_iter().map(|node| poll_now(core, node))).await;
}

/// Sends an additional poll, which does not wait for events. Returns the leases that it proves, unless it fails.
pub(super) async fn poll_now(core: &InvalidationContext, node: NodeId) -> Option<Leases> {
    let mut sent = core.tracking.links.0.lock().next_poll(&core.tracking, node)?;
    sent.poll.may_wait = false;
    exchange(core, &sent).await
}

/// The task of a link.
pub(super) async fn poll_while_needed(core: Arc<InvalidationContext>, node: NodeId) {
    let polling = async {
        while let Some(sent) = next_poll_or_close(&core, node) {
            if exchange(&core, &sent).await.is_none() {
                sleep(RETRY_INTERVAL).await;
            }
        }
    };
    core.shared.shutdown.run_until_cancelled(polling).await;
}

fn next_poll_or_close(core: &InvalidationContext, node: NodeId) -> Option<SentPoll> {
    let target = target_of(&core.shared, node);
    let mut links = core.tracking.links.0.lock();
    if target.is_none() {
        links.restart(&core.tracking, node);
    } else if links.is_needed(node) {
        return links.next_poll(&core.tracking, node);
    }
    let close = StreamRequest { stream: links.links.remove(&node)?.stream, poll: None };
    drop(links);
    close.send(&core.shared.peers, target?);
    None
}

async fn exchange(core: &InvalidationContext, sent: &SentPoll) -> Option<Leases> {
    let target = target_of(&core.shared, sent.node)?;
    let request = StreamRequest { stream: sent.stream, poll: Some(sent.poll.clone()) };
    let response = request.call(&core.shared.peers, target, sent.deadline).await.ok()?;
    core.tracking.links.0.lock().receive(&core.tracking, sent, response.batch)
}
