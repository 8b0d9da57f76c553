//! Listeners of the client ports, and the timeout of idle clients.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_cluster::{
    Accepted, BoxStream, ConnectionLimit, EvictionQueue, Listener, LogLimiter, SocketBatcher,
};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tracing::warn;

use super::sentinel::{self, Sentinel};
use super::session;
use crate::bind::ACCEPT_PAUSE;
use crate::config::Requirement;
use crate::origin::Origin;
use crate::server::clients::Client;
use crate::server::context::ServerContext;
use crate::server::dispatch::batch::prefetch_for_clients;
use crate::tls::{Connection, close_with};

const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";
const TLS_REQUIRED: &[u8] = b"-ERR this port requires TLS: use rediss:// or redis-cli --tls\r\n";
const DENIED: &[u8] = b"-DENIED protected mode: without a password, this node serves only its own machine or container. \
    Start it with --requirepass PASSWORD, or with --protected-mode no to admit everyone who can reach it\r\n";

/// Maximum number of rejected clients that wait for a handshake or still send. They use descriptors beyond the limit of clients.
const REJECTIONS_MAX: usize = 16;

/// Time for sending the error to a rejected client.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two searches for idle clients.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An address at which clients connect.
pub(crate) struct Port {
    pub(crate) kind: PortKind,
    pub(crate) local: SocketAddr,
    /// Its rule for plain clients. `None`: that of the node.
    pub(crate) tls: Option<Requirement>,
}

pub(crate) enum PortKind {
    Redis(Origin),
    /// The Unix socket with this path: an any-key port without TLS.
    Unix(Arc<str>),
    Sentinel(Arc<Sentinel>),
}

/// The state that all client ports share.
pub(crate) struct Acceptor {
    core: Arc<ServerContext>,
    /// One for each thread that serves clients.
    batchers: Vec<SocketBatcher<Arc<Client>>>,
    /// Clients that need TLS, and have not completed a handshake. At the limit of clients, new ones replace them.
    handshaking: Mutex<EvictionQueue<Arc<Client>>>,
    rejections: Arc<ConnectionLimit>,
    plain_log_limiter: LogLimiter,
}

impl Acceptor {
    pub(crate) fn start(core: &Arc<ServerContext>) -> Arc<Self> {
        let start = |runtime| {
            let (owner, shutdown) = (Arc::clone(core), core.shared.shutdown.clone());
            SocketBatcher::start((runtime, &core.shared.tasks), shutdown, move |received| {
                prefetch_for_clients(&owner, received);
            })
        };
        Arc::new(Self {
            core: Arc::clone(core),
            batchers: core.shared.runtimes.iter().cloned().map(start).collect(),
            handshaking: Mutex::default(),
            rejections: ConnectionLimit::new(REJECTIONS_MAX),
            plain_log_limiter: LogLimiter::default(),
        })
    }

    /// Returns `None` if there are too many clients.
    fn admit(&self, addr: SocketAddr, port: &Port) -> Option<Arc<Client>> {
        let origin = match port.kind {
            PortKind::Redis(origin) => origin,
            PortKind::Unix(_) => Origin::AnyKey,
            PortKind::Sentinel(_) => Origin::Cluster,
        };
        let admit = || self.core.admit_client(addr, port.local, origin).ok();
        admit().or_else(|| {
            let evicted = self.handshaking.lock().evict()?;
            evicted.killed.cancel();
            self.core.clients.remove(evicted.id);
            admit()
        })
    }

    fn offers_tls(&self, port: &Port) -> bool {
        self.core.shared.tls.is_enabled() && !matches!(port.kind, PortKind::Unix(_))
    }

    /// The task ends by the client's own token, which is cancelled together with the node's.
    fn spawn_session(
        self: &Arc<Self>,
        client: Arc<Client>,
        accepted: Accepted,
        port: &Arc<Port>,
    ) -> io::Result<()> {
        let (core, tasks) = (&self.core, &self.core.shared.tasks);
        let batcher = &self.batchers[client.id as usize % self.batchers.len()];
        let stream = batcher.adopt(accepted, Arc::clone(&client));
        let stream = stream.inspect_err(|_| core.clients.remove(client.id))?;
        if let PortKind::Unix(path) = &port.kind {
            client.socket_path.get_or_init(|| Arc::clone(path));
        }
        let (this, port) = (Arc::clone(self), Arc::clone(port));
        if self.offers_tls(&port) {
            if core.shared.tls.is_required_by(port.tls) {
                self.handshaking.lock().insert(client.addr.ip(), client.id, Arc::clone(&client));
            }
            batcher.runtime().spawn(tasks.track(this.serve_with_tls(client, stream, port)));
        } else if let PortKind::Sentinel(state) = &port.kind {
            let state = Arc::clone(state);
            let session =
                async move { sentinel::serve((&this.core, &state), client, stream, None).await };
            batcher.runtime().spawn(tasks.track(session));
        } else {
            let session = session::serve(Arc::clone(core), client, stream, None);
            batcher.runtime().spawn(tasks.track(session));
        }
        Ok(())
    }

    async fn serve_with_tls(
        self: Arc<Self>,
        client: Arc<Client>,
        stream: BoxStream,
        port: Arc<Port>,
    ) {
        let negotiated =
            client.killed.run_until_cancelled(self.negotiate(stream, client.addr, &port)).await;
        self.handshaking.lock().remove(client.addr.ip(), client.id);
        let Some(Connection { stream, is_encrypted, user }) = negotiated.flatten() else {
            return self.core.clients.remove(client.id);
        };
        let plain_clients = &self.core.shared.tls.counters.plain_clients;
        plain_clients.fetch_add(u64::from(!is_encrypted), Ordering::Relaxed);
        if let PortKind::Sentinel(state) = &port.kind {
            Box::pin(sentinel::serve((&self.core, state), client, stream, user)).await;
        } else {
            Box::pin(session::serve(Arc::clone(&self.core), client, stream, user)).await;
        }
        plain_clients.fetch_sub(u64::from(!is_encrypted), Ordering::Relaxed);
    }

    /// Returns `None` if the handshake has failed, or a plain client was refused.
    async fn negotiate(
        &self,
        stream: BoxStream,
        addr: SocketAddr,
        port: &Port,
    ) -> Option<Connection> {
        let tls = &self.core.shared.tls;
        let connection = tls.accept_by(port.tls, stream, addr).await.ok()?;
        if connection.is_encrypted || !tls.is_required_by(port.tls) {
            return Some(connection);
        }
        tls.counters.plain_refusals.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.plain_log_limiter.allow() {
            warn!(client = %addr, suppressed, "client refused: it does not use TLS");
        }
        close_with(connection.stream, TLS_REQUIRED).await;
        None
    }

    /// Sends an error, and closes the connection. A TLS client can read it only after a handshake.
    async fn reject(
        self: Arc<Self>,
        accepted: Accepted,
        addr: SocketAddr,
        port: Arc<Port>,
        error: &'static [u8],
    ) {
        let Ok(mut stream) = accepted.into_stream() else { return };
        let tls = &self.core.shared.tls;
        let _ignored = tokio::time::timeout(REJECT_TIMEOUT, async {
            if !self.offers_tls(&port) {
                stream.write_all(error).await?;
                stream.shutdown().await?;
            }
            let admission = self.rejections.admit(addr.ip());
            let rejection = async {
                if self.offers_tls(&port) {
                    close_with(tls.accept(stream, addr).await?.stream, error).await;
                } else {
                    close_with(stream, &[]).await;
                }
                io::Result::Ok(())
            };
            tokio::select! {
                biased;
                () = admission.evicted() => Ok(()),
                result = rejection => result,
            }
        })
        .await;
    }
}

/// Accepts clients until shutdown, and gives them to the threads in turn.
pub(crate) async fn serve(
    acceptor: Arc<Acceptor>,
    mut listener: Box<dyn Listener>,
    port: Arc<Port>,
) {
    let (core, log_limiter) = (&acceptor.core, LogLimiter::default());
    let log_failure = |error: io::Error| {
        if let Some(suppressed) = log_limiter.allow() {
            warn!(%error, suppressed, "client accept failed");
        }
    };
    let keepalive = || core.shared.settings.tcp_keepalive();
    loop {
        let accepted = tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            accepted = listener.accept_client(&keepalive) => accepted,
        };
        let Ok((connection, addr)) = accepted.map_err(log_failure) else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let is_denied = !matches!(port.kind, PortKind::Unix(_)) && core.shared.config.denies(addr);
        if !is_denied && let Some(client) = acceptor.admit(addr, &port) {
            acceptor.spawn_session(client, connection, &port).unwrap_or_else(log_failure);
        } else {
            let error = if is_denied { DENIED } else { TOO_MANY_CLIENTS };
            let rejection =
                Arc::clone(&acceptor).reject(connection, addr, Arc::clone(&port), error);
            core.shared.tasks.spawn(rejection);
        }
    }
}

/// Closes the clients that are idle for longer than the setting `timeout`, until shutdown. Those of the Sentinel port
/// are idle until a node fails.
pub(crate) async fn close_idle_clients(core: Arc<ServerContext>) {
    while core.shared.next_tick(IDLE_CHECK_INTERVAL).await {
        let (timeout, now) = (core.shared.settings.idle_timeout(), Instant::now());
        if !timeout.is_zero() {
            let clients = core.clients.all().into_iter();
            clients
                .filter(|client| Some(client.local) != core.shared.config.sentinel)
                .filter(|client| client.has_timed_out(timeout, now))
                .for_each(|it| it.killed.cancel());
        }
    }
}
