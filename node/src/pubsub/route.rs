//! The route of the requests for one peer: direct, or through a third member, the *relay*.
//!
//! A relay passes on a request and its response, and has no queue and no retries. Sequence numbers and acknowledgements stay
//! between the two ends (`link.rs`), so a route may change at any time, even while a request is on its way.
//!
//! Empty probes find the route, like the indirect pings of SWIM. So the messages for a failed peer burden no other node.
//! Rejected: choosing from the reports about links, which take longer than `SUBSCRIBE` waits.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use scatterhoard_cluster::{Caller, ConnectionClass, RpcError, Target};
use scatterhoard_ring::{ClusterMap, NodeId};
use scatterhoard_wire::field::Field;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::wire::RelayedRequest;
use super::{PubSub, tasks};
use crate::peer::incoming::Incoming;
use crate::peer::kind::RequestKind;
use crate::peer::request::member_target;
use crate::shared::Shared;

/// Head start of a probe over the next one. A route that is only a little faster does not replace the preferred one.
const PROBE_HEAD_START: Duration = Duration::from_millis(100);

/// Time for one search: the time after which a peer is unresponsive.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of new relays that one search tries. All members may search for a failed one at the same time.
const CANDIDATES_COUNT_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Route {
    /// `None` if the peer answers directly, or not at all.
    relay: watch::Sender<Option<Target>>,
    /// Starts a search.
    suspected: Notify,
}

impl PubSub {
    /// Starts a search for each peer whose direct route is in doubt. Must be called a few times per second.
    pub(crate) fn check_routes(
        &self,
        map: &ClusterMap,
        runs_out_of_reach: impl Fn(NodeId) -> bool,
    ) {
        for &node in map.members.keys() {
            let is_cut = runs_out_of_reach(node);
            let broker = &mut *self.broker.lock();
            let Some(link) = broker.links.get_mut(&node) else { continue };
            if link.check_stalled(broker.local.version) || is_cut || link.route.is_relayed() {
                link.route.suspected.notify_one();
            }
        }
    }
}

impl Route {
    pub(super) fn is_relayed(&self) -> bool {
        self.relay.borrow().is_some()
    }

    /// Sends an encoded request, and repeats it if the route changes before the response.
    pub(super) async fn call(
        &self,
        shared: &Shared,
        to: Target,
        class: ConnectionClass,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RpcError> {
        let mut relays = self.relay.subscribe();
        loop {
            let relay = *relays.borrow();
            let (hop, kind, body) = match relay {
                None => (to, RequestKind::PubSub, body.clone()),
                Some(relay) => (relay, RequestKind::RelayedPubSub, envelope(shared, to, body)),
            };
            // A large request may itself delay the probes on its route, and would start again and again.
            let may_abandon =
                || class == ConnectionClass::Control || shared.peers.is_unresponsive(hop.node);
            tokio::select! {
                biased;
                result = shared.peers.call(hop, class, kind.number(), body, deadline) => return result,
                _ = relays.wait_for(|&it| it != relay && may_abandon()) => {}
            }
        }
    }

    /// Runs the searches. They prefer the direct route, then the current relay, and try the other members in turn.
    pub(super) async fn maintain(&self, shared: &Shared, to: Target) {
        let is_responsive = |it: &Target| !shared.peers.is_unresponsive(it.node);
        for tried_count in (0_usize..).step_by(CANDIDATES_COUNT_MAX) {
            self.suspected.notified().await;
            let Some(map) = shared.cluster_map.newest() else { continue };
            let current = *self.relay.borrow();
            let mut others: Vec<_> = map.members.values().map(member_target).collect();
            others.retain(|&it| it.node != shared.node && it != to && Some(it) != current);
            others.retain(is_responsive);
            let first = tried_count % others.len().max(1);
            others.rotate_left(first);
            others.truncate(CANDIDATES_COUNT_MAX);
            let hops =
                [to].into_iter().chain(current).filter(is_responsive).chain(others).collect();
            let hop = search(shared, to, hops).await;
            self.relay.send_replace(hop.filter(|&it| it != to));
        }
    }
}

/// Returns the hop through which the peer answers first.
async fn search(shared: &Shared, to: Target, hops: Vec<Target>) -> Option<Target> {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut probes = FuturesUnordered::new();
    for (position, hop) in (0..).zip(hops) {
        probes.push(async move {
            tokio::time::sleep(PROBE_HEAD_START * position).await;
            let kind = RequestKind::RelayedPubSub.number();
            let probe = envelope(shared, to, &[]);
            shared
                .peers
                .call(hop, ConnectionClass::Control, kind, probe, deadline)
                .await
                .map(|_| hop)
        });
    }
    loop {
        if let Ok(hop) = probes.next().await? {
            return Some(hop);
        }
    }
}

fn envelope(shared: &Shared, to: Target, body: &[u8]) -> Bytes {
    RelayedRequest { from: shared.node, to: to.node, body }.encode()
}

/// Handles an envelope, as its target or as the relay. The limits of the caller's connection bound the memory of a relay,
/// because a request counts there until it is answered.
pub(crate) fn handle_request(pubsub: &Arc<PubSub>, caller: Caller, request: Incoming) {
    let Incoming { kind, body: encoded, responder } = request;
    let shared = &pubsub.shared;
    let Some(RelayedRequest { from, to, body }) = RelayedRequest::decode(&encoded) else {
        return responder.refuse("malformed relayed request");
    };
    let map = shared.cluster_map.newest();
    let member = |node| map.as_ref()?.members.get(&node).map(member_target);
    let [Some(_), Some(_), Some(target)] = [caller.node, from, to].map(member) else {
        return responder.refuse("not a member");
    };
    if to == shared.node && body.is_empty() {
        responder.send(Bytes::new());
    } else if to == shared.node {
        tasks::handle_request(pubsub, from, body, responder);
    } else if shared.peers.is_unresponsive(to) {
        responder.refuse("the target is unresponsive");
    } else {
        let deadline = Instant::now() + tasks::SEND_TIMEOUT;
        let call = shared.peers.call(target, caller.class, kind.number(), encoded, deadline);
        shared.spawn(async move {
            // Otherwise the caller gets `NoReply`, and retries.
            if let Ok(response) = call.await {
                responder.send(response);
            }
        });
    }
}
