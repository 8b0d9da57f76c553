//! Gossip over peer connections, for peers that answer there but not over UDP.
//!
//! The tunnel carries the sealed datagrams, so their authentication, validation and limits are the same. A whole exchange uses
//! the connection of the node that starts it, and thus also works for a node that accepts no connections. Each exchange
//! still starts over UDP too, which shows when that works again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::handshake::NameHash;
use crate::{ConnectionClass, Peers, Responder, Target};

/// Time without an answer over UDP after which the tunnel is used. The failure detector waits four times as long.
const UDP_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of successive unanswered exchanges after which UDP counts as blocked. Random losses explain fewer.
const LOSSES_COUNT_MIN: u32 = 8;

/// Timeout of an exchange. It also limits their number, because only a few start in each interval.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of received datagrams that wait. Further ones are dropped, as by a UDP socket.
const QUEUE_COUNT_MAX: usize = 64;

/// The peer connections that gossip may use.
pub struct TunnelConfig {
    /// The connections.
    pub peers: Peers,
    /// Kind of the messages. Their receiver passes them to [`Gossip::receive`](crate::Gossip::receive).
    pub kind: u8,
    /// Returns the member with this peer address.
    pub member_at: Box<dyn Fn(SocketAddr) -> Option<Target> + Send + Sync>,
}

/// A datagram from the tunnel.
pub(crate) struct Tunneled {
    pub(crate) from: SocketAddr,
    pub(crate) datagram: Bytes,
    pub(crate) reply_path: ReplyPath,
}

/// The path of the next datagram of an exchange.
pub(crate) enum ReplyPath {
    /// The peer has started the exchange.
    Response(Responder),
    /// This node has started it.
    Message(Target),
}

/// The exchanges with reachable members that have started since the last answer over UDP.
#[derive(Default)]
pub(crate) struct UdpLosses {
    /// Start of the first one with any member. In a large cluster, the next one with the same member is much later.
    since: Option<Instant>,
    by_peer: BTreeMap<SocketAddr, PeerLosses>,
}

struct PeerLosses {
    since: Instant,
    count: u32,
}

impl UdpLosses {
    /// Records the start of an exchange. Returns true if an earlier one is overdue.
    fn record_start(&mut self, to: SocketAddr, now: Instant) -> bool {
        let peer = self.by_peer.entry(to).or_insert(PeerLosses { since: now, count: 0 });
        peer.count = peer.count.saturating_add(1);
        now >= peer.since.min(*self.since.get_or_insert(now)) + UDP_TIMEOUT
    }

    pub(crate) fn is_blocked(&self, addr: SocketAddr) -> bool {
        self.by_peer.get(&addr).is_some_and(|it| it.count >= LOSSES_COUNT_MIN)
    }
}

/// The end of the tunnel in the gossip socket.
pub(crate) struct Tunnel {
    config: Option<TunnelConfig>,
    pub(crate) losses: Arc<Mutex<UdpLosses>>,
    requests: mpsc::Receiver<Tunneled>,
    responses: JoinSet<Option<Tunneled>>,
}

impl Tunnel {
    /// Creates the tunnel, and the queue for the messages of peers. Without a configuration, it starts no exchange.
    pub(crate) fn new(config: Option<TunnelConfig>) -> (Self, mpsc::Sender<Tunneled>) {
        let (sender, requests) = mpsc::channel(QUEUE_COUNT_MAX);
        (Self { config, losses: Arc::default(), requests, responses: JoinSet::new() }, sender)
    }

    pub(crate) fn cluster_name(&self) -> Option<NameHash> {
        self.config.as_ref()?.peers.cluster_name()
    }

    /// Repeats the first datagram of an exchange over the peer connection, if UDP seems to fail.
    pub(crate) fn start_exchange(&mut self, to: SocketAddr, datagram: &[u8]) {
        let Some(TunnelConfig { peers, kind, member_at }) = &self.config else {
            return;
        };
        let Some(target) = member_at(to).filter(|it| peers.is_answering(it.node)) else {
            self.losses.lock().by_peer.remove(&to);
            return;
        };
        let now = Instant::now();
        if self.losses.lock().record_start(to, now) {
            let (body, by) = (Bytes::copy_from_slice(datagram), now + EXCHANGE_TIMEOUT);
            let call = peers.call(target, ConnectionClass::Control, *kind, body, by);
            self.responses.spawn(async move {
                let datagram = call.await.ok()?;
                Some(Tunneled { from: to, datagram, reply_path: ReplyPath::Message(target) })
            });
        }
    }

    /// Records an answer over UDP. A host with several addresses may send it from another one than it advertises. Its routes
    /// select the same address for its connections to this node, so these show whose answer it is.
    pub(crate) fn record_answer(&self, from: SocketAddr) {
        let Some(TunnelConfig { peers, member_at, .. }) = &self.config else { return };
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let mut losses = self.losses.lock();
        losses.since = None;
        if losses.by_peer.remove(&from).is_none() && member_at(from).is_none() {
            let is_sender = |it: Target| peers.is_connected_at(it.node, from.ip());
            losses
                .by_peer
                .retain(|&to, _| to.port() != from.port() || !member_at(to).is_some_and(is_sender));
        }
    }

    pub(crate) fn reply(&self, path: ReplyPath, datagram: &[u8]) {
        let body = Bytes::copy_from_slice(datagram);
        match path {
            ReplyPath::Response(responder) => responder.send(body),
            ReplyPath::Message(to) => {
                let config = self.config.as_ref().expect("it has started the exchange");
                config.peers.send(to, ConnectionClass::Control, config.kind, body);
            }
        }
    }

    /// Waits for the next datagram. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Tunneled {
        loop {
            tokio::select! {
                biased;
                Some(response) = self.responses.join_next() => {
                    if let Ok(Some(response)) = response {
                        return response;
                    }
                }
                Some(request) = self.requests.recv() => return request,
                else => std::future::pending().await,
            }
        }
    }
}
