//! State that all connections of a node share: its identity, the open connections, and their tasks.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use scatterhoard_ring::{ClusterId, ClusterVersion, NodeId};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::auth::Role;
use crate::connection::{CloseReason, KeepAlive, PING_TICKS, UNRESPONSIVE_TICKS};
use crate::handshake::{
    HandshakeError, Hello, NameHash, OFFER_TLS, SEVERAL_PASSWORDS, is_version_checked,
    version_conflict,
};
use crate::log_limiter::LogLimiter;
use crate::outbound::Outbound;
use crate::passwords::{Credentials, PeerPasswords};
use crate::peer_tls::{Authenticated, PeerTls};
use crate::refusals::Refusals;
use crate::tasks::Tasks;
use crate::{
    BoxStream, ConnectionClass, Identity, IncompatibleMember, Network, PeerLimits, RpcError,
    Secret, Target, Ticker, auth,
};

/// Maximum number of outbound connections. Each may hold queues; more peers than that indicate an error.
const OUTBOUND_COUNT_MAX: usize = 4096;

/// Number of keep-alive ticks between two removals of unused outbound connections.
const CLEANUP_TICKS: u64 = 256;

/// Key of an outbound connection: node, address and connection class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinkKey {
    pub(crate) node: NodeId,
    pub(crate) addr: SocketAddr,
    pub(crate) class: ConnectionClass,
}

/// State that all connections of a node share.
pub(crate) struct Registry {
    pub(crate) net: Arc<dyn Network>,
    pub(crate) limits: PeerLimits,
    secret: Option<Secret>,
    pub(crate) passwords: RwLock<Arc<PeerPasswords>>,
    pub(crate) cluster_name: OnceLock<NameHash>,
    /// `None` without a secret, and in a program without TLS.
    tls: Option<PeerTls>,
    offers_tls: AtomicBool,
    pub(crate) log_limiter: LogLimiter,
    pub(crate) shutdown: CancellationToken,
    pub(crate) tasks: Tasks,
    pub(crate) ticker: Ticker,
    /// The last caller that was a member of an incompatible cluster.
    pub(crate) incompatible_member: Mutex<Option<IncompatibleMember>>,
    node: NodeId,
    build: String,
    /// Cluster and timers, which are known only some time after the start.
    cluster_and_timers: RwLock<(ClusterId, String)>,
    /// The highest version that was active in the cluster since this node is a member.
    version: Mutex<Option<ClusterVersion>>,
    outbound: RwLock<BTreeMap<LinkKey, Arc<Outbound>>>,
    connections: Mutex<BTreeMap<u64, ConnectedPeer>>,
    /// Ticks since data was last received on a connection to each node, or since the first attempt to connect to it.
    /// Connections from that node do not count: a firewall may block only the other direction.
    missed_ticks: Mutex<BTreeMap<NodeId, u32>>,
    refusals: Mutex<Refusals>,
    /// The last process that has accepted a connection at each address, with its release.
    pub(crate) callees: Mutex<BTreeMap<SocketAddr, (NodeId, String)>>,
    connections_count: AtomicU64,
    nonces_count: AtomicU64,
    one_ways_count: AtomicU64,
    runtime: Handle,
}

struct ConnectedPeer {
    /// The role of this node.
    role: Role,
    node: NodeId,
    ip: IpAddr,
    cluster: ClusterId,
    build: String,
    asks_password: bool,
    keep_alive: Arc<KeepAlive>,
}

impl Registry {
    pub(crate) fn new(
        net: Arc<dyn Network>,
        identity: Identity,
        limits: PeerLimits,
        shutdown: CancellationToken,
    ) -> Self {
        assert!(identity.node.number() != 0, "the node id must not be zero");
        assert!(
            limits.ping_after < limits.keep_alive_timeout,
            "a peer must be pinged before it counts as unresponsive"
        );
        assert!(limits.message_bytes_max <= 1 << 30, "lengths on the wire have 32 bits");
        let tls = identity.secret.clone().and_then(PeerTls::new);
        Self {
            net,
            limits,
            offers_tls: AtomicBool::new(tls.is_some()),
            tls,
            secret: identity.secret,
            passwords: RwLock::default(),
            cluster_name: OnceLock::new(),
            log_limiter: LogLimiter::default(),
            shutdown,
            tasks: Tasks::default(),
            ticker: Ticker::new(Instant::now()),
            incompatible_member: Mutex::default(),
            node: identity.node,
            build: identity.build,
            cluster_and_timers: RwLock::new((identity.cluster, String::new())),
            version: Mutex::default(),
            outbound: RwLock::default(),
            connections: Mutex::default(),
            missed_ticks: Mutex::default(),
            refusals: Mutex::default(),
            callees: Mutex::default(),
            connections_count: AtomicU64::new(0),
            nonces_count: AtomicU64::new(0),
            one_ways_count: AtomicU64::new(0),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.runtime.enter();
        self.tasks.spawn(task);
    }

    /// Data that this node sends about itself in one handshake.
    pub(crate) fn hello(&self) -> Hello {
        let (cluster, timers) = self.cluster_and_timers.read().clone();
        let count = self.nonces_count.fetch_add(1, Ordering::Relaxed);
        let offers = match self.secret {
            Some(_) => self.offers_tls.load(Ordering::Relaxed).then_some(OFFER_TLS),
            None => Some(SEVERAL_PASSWORDS),
        };
        let cluster_name = self.cluster_name.get().copied();
        Hello {
            cluster,
            node: self.node,
            has_secret: self.secret.is_some(),
            message_bytes_max: self.limits.message_bytes_max as u64,
            nonce: auth::nonce(self.secret.as_ref(), self.node, count),
            build: self.build.clone(),
            timers,
            offers: offers.or(cluster_name.map(|_| 0)),
            cluster_name,
        }
    }

    pub(crate) fn credentials(&self) -> Credentials<'_> {
        let passwords = Arc::clone(&self.passwords.read());
        Credentials { secret: self.secret.as_ref(), passwords, version: *self.version.lock() }
    }

    pub(crate) fn has_asked_password(&self, node: NodeId) -> bool {
        self.connections.lock().values().any(|it| it.node == node && it.asks_password)
    }

    pub(crate) fn set_encryption(&self, is_enabled: bool) {
        if self.tls.is_some() && self.offers_tls.swap(is_enabled, Ordering::Relaxed) && !is_enabled
        {
            warn!("peer connections are not encrypted: this node has --peer-tls no");
        }
    }

    /// Returns the stream for the frames of a connection: encrypted, if both ends have offered it.
    pub(crate) async fn negotiate_tls(
        &self,
        connection: Authenticated<'_>,
    ) -> Result<BoxStream, HandshakeError> {
        match &self.tls {
            Some(tls) => tls.negotiate(connection).await,
            None => Ok(connection.stream),
        }
    }

    /// Records the result of an attempt to connect: accepted or refused.
    pub(crate) fn record_connect<T>(&self, addr: SocketAddr, outcome: &io::Result<T>) {
        self.refusals.lock().record(addr, outcome, Instant::now());
    }

    pub(crate) fn record_callee(&self, addr: SocketAddr, hello: &Hello) {
        let mut callees = self.callees.lock();
        if callees.len() >= OUTBOUND_COUNT_MAX {
            callees.clear();
        }
        callees.insert(addr, (hello.node, hello.build.clone()));
    }

    pub(crate) fn refused_since(&self, addr: SocketAddr) -> Option<Instant> {
        self.refusals.lock().since(addr)
    }

    pub(crate) fn is_refusing(&self, addr: SocketAddr) -> bool {
        self.refusals.lock().is_refusing(addr)
    }

    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        self.cluster_and_timers.write().0 = cluster;
        for connected in self.connections.lock().values() {
            if connected.cluster.number() != 0 && connected.cluster != cluster {
                connected.keep_alive.closed.cancel();
            }
        }
    }

    pub(crate) fn set_version(&self, active: ClusterVersion) {
        let connections = self.connections.lock();
        let mut version = self.version.lock();
        *version = Some(active).max(*version);
        connections.values().for_each(|it| self.close_if_conflicting(it, *version));
    }

    fn close_if_conflicting(&self, peer: &ConnectedPeer, version: Option<ClusterVersion>) {
        let version = version.filter(|_| is_version_checked(peer.role, peer.cluster));
        if version.and_then(|it| version_conflict(&self.build, &peer.build, it)).is_some() {
            peer.keep_alive.closed.cancel();
        }
    }

    pub(crate) fn version_conflict_at(
        &self,
        addr: SocketAddr,
        active: ClusterVersion,
    ) -> Option<String> {
        version_conflict(&self.build, &self.callees.lock().get(&addr)?.1, active)
    }

    pub(crate) fn set_timers(&self, timers: &str) {
        let end = timers.floor_char_boundary(crate::handshake::TEXT_BYTES_MAX);
        timers[..end].clone_into(&mut self.cluster_and_timers.write().1);
    }

    pub(crate) fn get_outbound(
        &self,
        to: Target,
        class: ConnectionClass,
    ) -> Result<Arc<Outbound>, RpcError> {
        let key = LinkKey { node: to.node, addr: to.addr, class };
        if let Some(outbound) = self.outbound.read().get(&key) {
            return Ok(Arc::clone(outbound));
        }
        let mut outbound_connections = self.outbound.write();
        if outbound_connections.len() >= OUTBOUND_COUNT_MAX {
            return Err(RpcError::NotSent("too many peers".to_owned()));
        }
        let outbound =
            outbound_connections.entry(key).or_insert_with(|| Arc::new(Outbound::new(key, self)));
        if to.node.number() != 0 {
            self.missed_ticks.lock().entry(to.node).or_insert(0);
        }
        Ok(Arc::clone(outbound))
    }

    pub(crate) fn next_one_way(&self) -> u64 {
        self.one_ways_count.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers an authenticated connection and returns its number.
    pub(crate) fn add_connection(
        &self,
        role: Role,
        hello @ &Hello { node, cluster, .. }: &Hello,
        addr: SocketAddr,
        keep_alive: Arc<KeepAlive>,
    ) -> u64 {
        let number = self.connections_count.fetch_add(1, Ordering::Relaxed) + 1;
        let peer = ConnectedPeer {
            role,
            node,
            ip: addr.ip().to_canonical(),
            cluster,
            build: hello.build.clone(),
            asks_password: hello.asks_password(),
            keep_alive,
        };
        let mut connections = self.connections.lock();
        // This node may have become a member during the handshake.
        self.close_if_conflicting(&peer, *self.version.lock());
        connections.insert(number, peer);
        drop(connections);
        if matches!(role, Role::Caller) {
            // The handshake was an answer.
            self.missed_ticks.lock().insert(node, 0);
        }
        number
    }

    pub(crate) fn remove_connection(&self, number: u64) {
        self.connections.lock().remove(&number);
    }

    /// Logs that a connection was closed. A warning if only a broken or hostile peer can cause it.
    pub(crate) fn log_close(
        &self,
        node: NodeId,
        addr: SocketAddr,
        class: ConnectionClass,
        reason: &CloseReason,
    ) {
        match reason {
            CloseReason::ClosedLocally
            | CloseReason::ClosedByPeer
            | CloseReason::Replaced
            | CloseReason::Io(_) => {
                debug!(%node, %addr, ?class, %reason, "peer connection closed");
            }
            CloseReason::Frame(_) | CloseReason::UnexpectedMessage => {
                if let Some(suppressed) = self.log_limiter.allow() {
                    warn!(%node, %addr, ?class, %reason, suppressed, "peer connection closed: protocol violation");
                }
            }
        }
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        let connections = self.connections.lock();
        connections.values().any(|one| one.node == node && !one.keep_alive.closed.is_cancelled())
    }

    pub(crate) fn is_connected_at(&self, node: NodeId, ip: IpAddr) -> bool {
        self.connections.lock().values().any(|it| it.node == node && it.ip == ip)
    }

    pub(crate) fn is_unresponsive(&self, node: NodeId) -> bool {
        self.missed_ticks.lock().get(&node).is_some_and(|&ticks| ticks >= UNRESPONSIVE_TICKS)
    }

    pub(crate) fn is_answering(&self, node: NodeId) -> bool {
        let missed_ticks = self.missed_ticks.lock().get(&node).copied();
        missed_ticks.is_some_and(|ticks| ticks < UNRESPONSIVE_TICKS) && self.is_connected(node)
    }

    fn tick(&self, missed_ticks_max: u32) {
        let connections = self.connections.lock();
        let mut missed_ticks = self.missed_ticks.lock();
        missed_ticks.values_mut().for_each(|ticks| *ticks = ticks.saturating_add(1));
        for connection in connections.values() {
            if connection.keep_alive.tick(missed_ticks_max)
                && matches!(connection.role, Role::Caller)
            {
                missed_ticks.insert(connection.node, 0);
            }
        }
    }

    /// Runs the keep-alive ticks of all connections until shutdown.
    pub(crate) async fn run_keep_alive(self: Arc<Self>) {
        let every = self.limits.ping_after / PING_TICKS;
        let ticks_max = self.limits.keep_alive_timeout.as_nanos().div_ceil(every.as_nanos().max(1));
        let missed_ticks_max = u32::try_from(ticks_max).unwrap_or(u32::MAX);
        for count in 1_u64.. {
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return,
                () = self.ticker.tick(every) => {}
            }
            self.tick(missed_ticks_max);
            if count.is_multiple_of(CLEANUP_TICKS) {
                let now = Instant::now();
                self.outbound.write().retain(|_, outbound| !outbound.is_idle(now));
                self.refusals.lock().remove_expired(now);
                let mut missed_ticks = self.missed_ticks.lock();
                if missed_ticks.len() > OUTBOUND_COUNT_MAX {
                    missed_ticks.retain(|_, ticks| *ticks < UNRESPONSIVE_TICKS);
                }
            }
        }
    }
}
