//! Tasks of pub/sub: one sender for each peer, the handler of their requests, and the backlog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::{ConnectionClass, Responder, RpcError, Target};
use scatterhoard_ring::{ClusterMap, NodeId};
use scatterhoard_wire::field::Field;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::link::Request;
use super::route::Route;
use super::{CONFIRM_TIMEOUT, PubSub};
use crate::peer::request::member_target;

/// Time for which a request is retried. Then all messages for the peer are dropped. Long enough to detect a
/// broken connection and to open a new one.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Larger requests use the bulk connection, so that they do not delay heartbeats.
const CONTROL_BYTES_MAX: usize = 64 << 10;

/// Keeps a link to each member, and works off the backlog, until shutdown.
pub(crate) async fn serve(pubsub: Arc<PubSub>) {
    let slice_used = Arc::clone(&pubsub.broker.lock().slice_used);
    let (mut maps, mut senders) = (pubsub.shared.cluster_map.subscribe(), BTreeMap::new());
    maps.mark_changed();
    loop {
        tokio::select! {
            biased;
            () = pubsub.shared.shutdown.cancelled() => return,
            Ok(()) = maps.changed() => if let Some(map) = pubsub.shared.cluster_map.newest() {
                update_links(&pubsub, &map, &mut senders);
            },
            () = slice_used.notified() => {
                tokio::task::yield_now().await;
                pubsub.broker.lock().begin_slice();
            }
        }
        pubsub.progress.notify_waiters();
    }
}

fn update_links(pubsub: &Arc<PubSub>, map: &ClusterMap, senders: &mut BTreeMap<NodeId, DropGuard>) {
    let (shared, mut broker) = (&pubsub.shared, pubsub.broker.lock());
    broker.is_member = map.members.contains_key(&shared.node);
    senders.retain(|&node, _| {
        let is_member = map.members.contains_key(&node);
        if !is_member {
            broker.remove_link(node);
        }
        is_member
    });
    for (&node, member) in map.members.iter().filter(|&(&node, _)| node != shared.node) {
        senders.entry(node).or_insert_with(|| {
            let link = broker.add_link(node);
            let woken = Arc::clone(&link.sender);
            let route = Arc::clone(&link.route);
            let (pubsub, to) = (Arc::clone(pubsub), member_target(member));
            shared.spawn_guarded(async move {
                tokio::select! {
                    biased;
                    () = run_sender(&pubsub, to, &route, &woken) => {}
                    () = route.maintain(&pubsub.shared, to) => {}
                }
            })
        });
    }
}

async fn run_sender(pubsub: &PubSub, to: Target, route: &Route, woken: &Notify) {
    loop {
        let request = pubsub.broker.lock().next_request(to.node);
        let Some(request) = request else {
            woken.notified().await;
            continue;
        };
        let response = send(pubsub, to, route, &request).await;
        let broker = &mut *pubsub.broker.lock();
        let Some(link) = broker.links.get_mut(&to.node) else { return };
        match response {
            Some(response) => link.acknowledge(&request, &response),
            None => broker.dropped_count += link.drop_queue(),
        }
        broker.drop_tombstones();
        pubsub.progress.notify_waiters();
    }
}

/// Sends a request, with retries. Returns `None` after the timeout.
async fn send(pubsub: &PubSub, to: Target, route: &Route, request: &Request) -> Option<Bytes> {
    let is_small = request.body.len() <= CONTROL_BYTES_MAX;
    let class = if is_small { ConnectionClass::Control } else { ConnectionClass::Bulk };
    let deadline = Instant::now() + SEND_TIMEOUT;
    let set_lagging = |is_lagging| {
        pubsub.broker.lock().links.entry(to.node).and_modify(|link| link.is_lagging = is_lagging);
    };
    while Instant::now() < deadline {
        match route.call(&pubsub.shared, to, class, &request.body, deadline).await {
            Ok(response) => {
                set_lagging(false);
                return Some(response);
            }
            Err(RpcError::NotSent(_) | RpcError::DeadlineExceeded { .. }) => {
                set_lagging(true);
                pubsub.progress.notify_waiters();
            }
            // The peer may be healthy: a connection broke, or it does not know this member yet.
            Err(RpcError::NoReply | RpcError::Refused(_)) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    None
}

/// Handles the request of a peer. The response waits for the backlog, which slows down the sender.
pub(crate) fn handle_request(pubsub: &Arc<PubSub>, from: NodeId, body: &[u8], reply: Responder) {
    let mut broker = pubsub.broker.lock();
    let setting = broker.setting;
    let response = broker.receive(from, body).map(|response| response.encode());
    if broker.setting != setting {
        pubsub.event_filter.store(broker.setting.filter_bits, Ordering::Relaxed);
    }
    let is_busy = broker.is_busy();
    drop(broker);
    match response {
        Err(reason) => reply.refuse(reason),
        Ok(response) if is_busy => {
            let waiting = Arc::clone(pubsub);
            pubsub.shared.tasks.spawn(async move {
                waiting.wait_until(CONFIRM_TIMEOUT / 4, |broker| !broker.is_busy()).await;
                reply.send(response);
            });
        }
        Ok(response) => reply.send(response),
    }
}
