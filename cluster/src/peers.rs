//! Peer connections: calls to other nodes, and requests from them. Connects on demand, tracks which nodes are
//! connected, and closes everything at shutdown.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_ring::{ClusterId, ClusterVersion, NodeId};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::auth::Role;
use crate::connection::{KeepAlive, SizeLimits, run_connection};
use crate::connection_limit::{Admission, ConnectionLimit};
use crate::handshake::{self, HandshakeError, Hello, NameHash};
use crate::inbound::{Inbound, InboundHandler};
use crate::outbound::Outbound;
use crate::peer_tls::Authenticated;
use crate::registry::{LinkKey, Registry};
use crate::{
    BoxStream, Caller, ConnectionClass, Listener, Network, PeerPasswords, RpcError, Secret,
    Service, Target, Ticker,
};

/// Identity of this node towards its peers.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Id of the cluster. Zero: not yet known; such a node may connect to any cluster.
    pub cluster: ClusterId,
    /// Id of this node's process. Never zero.
    pub node: NodeId,
    /// The cluster's secret, if it has one.
    pub secret: Option<Secret>,
    /// Release of the program. Peers whose releases are too far apart do not connect. Cut to 64 bytes.
    pub build: String,
}

/// A caller that claimed to be a member of a cluster, and was rejected. It has not authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncompatibleMember {
    /// Its machine.
    pub ip: IpAddr,
    /// The reason for the rejection, such as another wire version or secret.
    pub reason: String,
}

/// Resource limits of peer connections. Everything that a peer can make this process allocate is limited
/// here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLimits {
    /// Largest body of a message, in both directions. The smaller limit of the two peers applies.
    pub message_bytes_max: usize,
    /// Bytes that may be queued for one peer on the control connection. Above it, calls fail immediately.
    pub control_queue_bytes_max: usize,
    /// The same for the bulk connection.
    pub bulk_queue_bytes_max: usize,
    /// Maximum number of unanswered requests of one connection. At the limit, the connection is not read.
    pub requests_count_max: usize,
    /// Maximum number of authenticated inbound connections. Above it, new ones are closed.
    pub connections_count_max: usize,
    /// Maximum number of connections that have not authenticated yet. Above it, the oldest one of the address
    /// with the most connections is closed.
    pub unauthenticated_max: usize,
    /// Timeout for opening a connection, without the handshake. Less than a second, because Linux retransmits
    /// a lost SYN only after that.
    pub connect_timeout: Duration,
    /// Timeout for a handshake.
    pub handshake_timeout: Duration,
    /// Time without data from a peer after which a ping is sent.
    pub ping_after: Duration,
    /// Time without data from a peer after which its connection is closed. More than `ping_after`.
    pub keep_alive_timeout: Duration,
    /// Delay after a failed attempt to connect; doubled with each further one.
    pub backoff_min: Duration,
    /// Maximum of this delay.
    pub backoff_max: Duration,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            // A 64 MiB value, its key and the overhead.
            message_bytes_max: 80 << 20,
            control_queue_bytes_max: 64 << 20,
            bulk_queue_bytes_max: 128 << 20,
            requests_count_max: 4096,
            connections_count_max: 1024,
            unauthenticated_max: 64,
            connect_timeout: Duration::from_millis(500),
            handshake_timeout: Duration::from_secs(5),
            ping_after: Duration::from_millis(500),
            keep_alive_timeout: Duration::from_secs(3),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_millis(400),
        }
    }
}

/// Delay after a failed accept; doubled with each further one, up to a second.
const ACCEPT_PAUSE_MIN: Duration = Duration::from_millis(50);
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Sends messages to other nodes and serves theirs. Cheap to clone.
///
/// Each node opens its own connections to the peers that it calls, two per peer, and replies on those that
/// peers opened.
#[derive(Clone)]
pub struct Peers(Arc<Registry>);

impl Peers {
    /// Creates the peer connections of `identity` over `net`, until `shutdown`. Must be called in the runtime
    /// that is to run the connections, even if calls come from another one.
    ///
    /// # Panics
    /// Outside a runtime; without a node id; with limits that contradict each other.
    #[must_use]
    pub fn new(
        net: Arc<dyn Network>,
        identity: Identity,
        limits: PeerLimits,
        shutdown: CancellationToken,
    ) -> Self {
        let shared = Arc::new(Registry::new(net, identity, limits, shutdown));
        shared.spawn(Arc::clone(&shared).run_keep_alive());
        Self(shared)
    }

    /// Enables or disables TLS for later connections; it is enabled by default. A connection is encrypted if both
    /// nodes enable it. No effect without a secret.
    pub fn set_encryption(&self, is_enabled: bool) {
        self.0.set_encryption(is_enabled);
    }

    /// Sets the passwords for later connections. No effect with a secret.
    pub fn set_passwords(&self, passwords: PeerPasswords) {
        *self.0.passwords.write() = Arc::new(passwords);
    }

    /// Returns true if the node that this one has called at this address has asked for a password.
    #[must_use]
    pub fn has_asked_password(&self, addr: SocketAddr) -> bool {
        self.node_at(addr).is_some_and(|node| self.0.has_asked_password(node))
    }

    /// Refuses later connections, and the gossip that [uses these peers](crate::TunnelConfig), of nodes with another name.
    /// Nodes without a name are accepted. No effect after the first call.
    pub fn set_cluster_name(&self, name: &str) {
        self.0.cluster_name.get_or_init(|| *blake3::hash(name.as_bytes()).as_bytes());
    }

    pub(crate) fn cluster_name(&self) -> Option<NameHash> {
        self.0.cluster_name.get().copied()
    }

    /// Sets the cluster that this node created or joined. Connections to other clusters are closed.
    pub fn set_cluster(&self, cluster: ClusterId) {
        self.0.set_cluster(cluster);
    }

    /// Sets the active version of the cluster of which this node is a member. Below [`ClusterVersion::RELEASED`], nodes of the
    /// last release are refused, and their connections are closed. A lower version than before has no effect.
    pub fn set_version(&self, active: ClusterVersion) {
        self.0.set_version(active);
    }

    /// The reason why this node, as a member of a cluster of this version, would refuse the one that it has called at this address.
    ///
    /// A node that starts asks this instead of refusing, so it notices when the cluster is upgraded.
    #[must_use]
    pub fn version_conflict_at(&self, addr: SocketAddr, active: ClusterVersion) -> Option<String> {
        self.0.version_conflict_at(addr, active)
    }

    /// Sets the timers that safety depends on, as a text in the same form on all nodes; at most 64 bytes
    /// count. From then on, peers with a different text are rejected.
    pub fn set_timers(&self, timers: &str) {
        self.0.set_timers(timers);
    }

    /// Sends a request immediately, and returns the reply.
    ///
    /// The message is queued during this call, not when the future is first polled: the order of calls is the
    /// order on the connection (see [`Service::handle`] for large messages). Connects if necessary; a call
    /// waits for that, but fails immediately if an attempt has just failed. Dropping the future cancels the
    /// call; a message that is not sent by then never will be.
    pub fn call(
        &self,
        to: Target,
        class: ConnectionClass,
        kind: u8,
        body: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + 'static + use<> {
        let pending =
            self.0.get_outbound(to, class).and_then(|outbound| outbound.call(&self.0, kind, body));
        async move { pending?.reply(deadline).await }
    }

    /// Calls over a new connection that is closed after the call.
    ///
    /// For a peer that may have just started: unlike in [`Self::call`], an earlier failure does not delay the
    /// attempt, and an attempt that hangs does not delay the next one.
    pub fn call_once(
        &self,
        to: Target,
        kind: u8,
        body: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + 'static + use<> {
        let key = LinkKey { node: to.node, addr: to.addr, class: ConnectionClass::Control };
        self.call_and_close(Outbound::new(key, &self.0), kind, body, deadline)
    }

    /// As [`Self::call_once`], to the process at this address, even if it is a member of another cluster.
    pub fn call_any_cluster(
        &self,
        addr: SocketAddr,
        kind: u8,
        body: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + 'static + use<> {
        let key = LinkKey { node: NodeId::new(0), addr, class: ConnectionClass::Control };
        let mut outbound = Outbound::new(key, &self.0);
        outbound.omits_cluster = true;
        self.call_and_close(outbound, kind, body, deadline)
    }

    fn call_and_close(
        &self,
        outbound: Outbound,
        kind: u8,
        body: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + 'static + use<> {
        let outbound = Arc::new(outbound);
        let connection = outbound.close_on_drop();
        let pending = outbound.call(&self.0, kind, body);
        async move {
            let result = pending?.reply(deadline).await;
            drop(connection);
            result
        }
    }

    /// Sends a one-way message, in order with calls of the same connection class. Dropped without an error if
    /// there is no connection or the queue is full.
    pub fn send(&self, to: Target, class: ConnectionClass, kind: u8, body: Bytes) {
        let sent =
            self.0.get_outbound(to, class).and_then(|outbound| outbound.send(&self.0, kind, body));
        if let Err(error) = sent {
            debug!(node = %to.node, addr = %to.addr, kind, %error, "one-way message dropped");
        }
    }

    /// Accepts connections from `listener` and passes their messages to `service`, until shutdown.
    pub async fn serve(&self, mut listener: Box<dyn Listener>, service: Arc<dyn Service>) {
        let shared = &self.0;
        let unauthenticated = ConnectionLimit::new(shared.limits.unauthenticated_max);
        let connections = Arc::new(Semaphore::new(shared.limits.connections_count_max));
        let mut pause = ACCEPT_PAUSE_MIN;
        loop {
            let accepted = tokio::select! {
                biased;
                () = shared.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, addr)) => {
                    pause = ACCEPT_PAUSE_MIN;
                    let (admission, connections) =
                        (unauthenticated.admit(addr.ip()), Arc::clone(&connections));
                    let service = Arc::clone(&service);
                    shared.spawn(self.clone().serve_connection(
                        stream,
                        addr,
                        service,
                        (admission, connections),
                    ));
                    // Lets each connection start before others can evict it.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    if let Some(suppressed) = shared.log_limiter.allow() {
                        warn!(%error, suppressed, "peer accept failed");
                    }
                    tokio::select! {
                        biased;
                        () = shared.shutdown.cancelled() => return,
                        () = tokio::time::sleep(pause) => pause = (2 * pause).min(ACCEPT_PAUSE_MAX),
                    }
                }
            }
        }
    }

    /// Returns true if there is an authenticated connection from or to this node that received data within
    /// [`PeerLimits::keep_alive_timeout`].
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.0.is_connected(node)
    }

    /// The ticker of the keep-alive timer, for the other periodic tasks of this node.
    #[must_use]
    pub fn ticker(&self) -> Ticker {
        self.0.ticker
    }

    /// Returns true if the node was contacted, but answered nothing for twice [`PeerLimits::ping_after`], counted
    /// while this process was running. Its own requests may still arrive.
    #[must_use]
    pub fn is_unresponsive(&self, node: NodeId) -> bool {
        self.0.is_unresponsive(node)
    }

    /// Returns true if the node was contacted, is connected, and is not [unresponsive](Self::is_unresponsive).
    pub(crate) fn is_answering(&self, node: NodeId) -> bool {
        self.0.is_answering(node)
    }

    /// Returns true if a connection to or from this node has this remote address.
    pub(crate) fn is_connected_at(&self, node: NodeId, ip: IpAddr) -> bool {
        self.0.is_connected_at(node, ip)
    }

    /// Time of the first refused connection to this address since the last accepted one: a process that was
    /// bound to it had closed its port by then. `None` if no connection was refused since.
    #[must_use]
    pub fn refused_since(&self, addr: SocketAddr) -> Option<Instant> {
        self.0.refused_since(addr)
    }

    /// Returns true if the last attempt to connect to this address was refused: no process listens there.
    #[must_use]
    pub fn is_refusing(&self, addr: SocketAddr) -> bool {
        self.0.is_refusing(addr)
    }

    /// The process that has last accepted a connection at this address. A process may have several addresses.
    #[must_use]
    pub fn node_at(&self, addr: SocketAddr) -> Option<NodeId> {
        self.0.callees.lock().get(&addr).map(|it| it.0)
    }

    /// The last member of an incompatible cluster that has contacted this node.
    #[must_use]
    pub fn incompatible_member(&self) -> Option<IncompatibleMember> {
        self.0.incompatible_member.lock().clone()
    }

    /// Waits, after shutdown, until the tasks of all connections have finished.
    pub async fn wait_stopped(&self) {
        self.0.tasks.wait().await;
    }

    /// Runs one connection that a peer opened, from its handshake until it is closed.
    async fn serve_connection(
        self,
        stream: BoxStream,
        addr: SocketAddr,
        service: Arc<dyn Service>,
        (admission, connections): (Admission, Arc<Semaphore>),
    ) {
        let accepted = tokio::select! {
            biased;
            () = self.0.shutdown.cancelled() => return,
            accepted = self.accept_handshake(stream, addr) => accepted,
            () = admission.evicted() => {
                self.warn(addr, "too many unauthenticated connections");
                return;
            }
        };
        drop(admission);
        let Some((stream, peer, class)) = accepted else { return };
        let Ok(_permit) = connections.try_acquire() else {
            self.warn(addr, "too many connections");
            return;
        };
        let limits = &self.0.limits;
        let peer_bytes_max = usize::try_from(peer.message_bytes_max).unwrap_or(usize::MAX);
        let sizes = SizeLimits {
            received_bytes_max: limits.message_bytes_max,
            sent_bytes_max: limits.message_bytes_max.min(peer_bytes_max),
        };
        let keep_alive = Arc::new(KeepAlive::new(self.0.shutdown.child_token()));
        let connection = self.0.add_connection(Role::Callee, &peer, addr, Arc::clone(&keep_alive));
        debug!(node = %peer.node, %addr, ?class, connection, "peer connection accepted");
        let caller = Caller { node: peer.node, addr, class, connection };
        let handler =
            InboundHandler::new(caller, Inbound::new(limits, sizes.sent_bytes_max), service);
        let reason = run_connection(stream, &handler, &keep_alive, sizes).await;
        self.0.remove_connection(connection);
        self.0.log_close(peer.node, addr, class, &reason);
        handler.close();
    }

    async fn accept_handshake(
        &self,
        mut stream: BoxStream,
        addr: SocketAddr,
    ) -> Option<(BoxStream, Hello, ConnectionClass)> {
        let own = self.0.hello();
        let handshake = async {
            let (peer, class) = handshake::accept(&mut stream, &own, self.0.credentials()).await?;
            let connection =
                Authenticated { stream, role: Role::Callee, own: &own, peer: &peer, addr };
            Ok((self.0.negotiate_tls(connection).await?, peer, class))
        };
        match timeout(self.0.limits.handshake_timeout, handshake).await {
            Ok(Ok(accepted)) => return Some(accepted),
            Ok(Err(
                HandshakeError::RefusedByPeer(reason) | HandshakeError::RefusedLocally(reason),
            )) => {
                self.warn(addr, &reason);
            }
            Ok(Err(HandshakeError::IncompatibleMember(reason))) => {
                self.warn(addr, &reason);
                *self.0.incompatible_member.lock() =
                    Some(IncompatibleMember { ip: addr.ip(), reason });
            }
            Ok(Err(HandshakeError::Io(error))) => debug!(%addr, %error, "handshake failed"),
            Err(_) => self.warn(addr, "handshake timed out"),
        }
        None
    }

    fn warn(&self, addr: SocketAddr, reason: &str) {
        if let Some(suppressed) = self.0.log_limiter.allow() {
            warn!(%addr, reason, suppressed, "peer connection refused");
        }
    }
}
