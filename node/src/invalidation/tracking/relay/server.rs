//! Serves the polls and the tracked commands of other nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use scatterhoard_ring::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::PROOF_TIMEOUT;
use super::coverage::local_leases;
use super::feed::{Feed, Queue};
use super::message::{EventBatch, Marker, Poll, PollResponse, StreamRequest};
use crate::invalidation::context::InvalidationContext;
use crate::invalidation::tracking::{Outbox, Requester};
use crate::peer::forward::target_of;
use crate::peer::incoming::Reply;

/// Maximum wait of a poll for an event. Proofs are up to twice as old.
const POLL_WAIT_MAX: Duration = Duration::from_millis(200);

/// Writes do not wait for a node that has not polled for this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A stream ends without a poll for this time. Its receiver has given it up before.
const STREAM_TIMEOUT: Duration = PROOF_TIMEOUT.saturating_mul(3);

/// Replaces the tracking client of a requester by the proxy for a marker. Nothing is tracked in a stream that has
/// ended: its clients drop everything after their running commands.
pub(crate) fn requester_for(
    core: &Arc<InvalidationContext>,
    (node, marker): (NodeId, Marker),
    requester: Requester,
) -> Requester {
    with_feed(core, node, |feed| {
        let is_open = feed.open(&core.tracking, marker.stream, Instant::now());
        let [reader, writer] = [marker.reader, marker.writer]
            .map(|client| client.filter(|_| is_open).map(|it| feed.proxy_of(&core.tracking, it)));
        Requester { reader, writer, ..requester }
    })
}

/// Returns the outbox for a connection of another node. It works after that node has
/// [accepted](super::accept_redirect) the redirection.
pub(crate) fn redirect_to(
    core: &Arc<InvalidationContext>,
    node: NodeId,
    client: u64,
) -> Arc<Outbox> {
    with_feed(core, node, |feed| feed.target(client))
}

/// Waits until the clients of a node have the invalidations so far. `None`: they have them.
pub(crate) fn wait_for_delivery(
    core: &InvalidationContext,
    node: NodeId,
    deadline: Instant,
) -> Option<impl Future<Output = ()> + use<>> {
    let feeds = core.tracking.has_trackers().then(|| core.tracking.feeds.0.lock())?;
    let feed = feeds.get(&node)?;
    let (stream, end) = {
        let queue = feed.queue.borrow();
        (!queue.events.is_empty()).then(|| (queue.open_stream(), queue.end()))?
    };
    let (mut queue, deadline) =
        (feed.queue.subscribe(), deadline.min(feed.polled_at + DELIVERY_TIMEOUT));
    Some(Box::pin(async move {
        let delivered = queue.wait_for(|it| it.open_stream() != stream || it.first >= end);
        let _is_late = timeout_at(deadline, delivered).await.is_err();
    }))
}

/// Handles a [`StreamRequest`].
pub(crate) fn handle_request(
    core: &Arc<InvalidationContext>,
    node: NodeId,
    StreamRequest { stream, poll }: StreamRequest,
    reply: Reply<StreamRequest>,
) {
    let queue = with_feed(core, node, |feed| {
        if feed.open(&core.tracking, stream, Instant::now()) {
            match &poll {
                Some(poll) => feed.accept(&core.tracking, poll, Instant::now()),
                None => feed.close(&core.tracking),
            }
        }
        feed.queue.subscribe()
    });
    if let Some(poll) = poll {
        core.shared.tasks.spawn(respond(Arc::clone(core), queue, (stream, poll), reply));
    }
}

async fn respond(
    core: Arc<InvalidationContext>,
    mut queue: watch::Receiver<Queue>,
    (stream, poll): (u64, Poll),
    reply: Reply<StreamRequest>,
) {
    if poll.may_wait {
        let has_news =
            queue.wait_for(|it| it.open_stream() != Some(stream) || it.end() > poll.received);
        let _is_idle = timeout(POLL_WAIT_MAX, has_news).await.is_err();
    }
    let leases = local_leases(&core.partitions.routing.load(), Instant::now());
    let queue = queue.borrow();
    let batch = (queue.open_stream() == Some(stream)).then(|| EventBatch {
        first: queue.first,
        events: queue.events.iter().cloned().collect(),
        leases,
    });
    drop(queue);
    reply.send(&PollResponse { batch });
}

fn with_feed<T>(
    core: &Arc<InvalidationContext>,
    node: NodeId,
    access: impl FnOnce(&mut Feed) -> T,
) -> T {
    access(core.tracking.feeds.0.lock().entry(node).or_insert_with(|| {
        core.shared.tasks.spawn(remove_when_unused(Arc::clone(core), node));
        Feed::new(Instant::now())
    }))
}

async fn remove_when_unused(core: Arc<InvalidationContext>, node: NodeId) {
    while core.shared.shutdown.run_until_cancelled(sleep(PROOF_TIMEOUT)).await.is_some() {
        let is_member = target_of(&core.shared, node).is_some();
        let mut feeds = core.tracking.feeds.0.lock();
        let Some(feed) = feeds.get_mut(&node) else { return };
        feed.targets.retain(|_, outbox| outbox.strong_count() > 0);
        if feed.polled_at.elapsed() < STREAM_TIMEOUT {
            continue;
        }
        feed.close(&core.tracking);
        if feed.targets.is_empty() || !is_member {
            feed.targets.values().filter_map(Weak::upgrade).for_each(|outbox| outbox.close());
            feeds.remove(&node);
            return;
        }
    }
}
