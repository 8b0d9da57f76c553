//! The listeners of a node. They are bound before anything else is started.

use std::net::SocketAddr;
use std::sync::Arc;

use scatterhoard_cluster::{Listener, Network};
use scatterhoard_ring::Endpoints;
use tracing::warn;

use super::peer_service::PeerService;
use crate::admin::http;
use crate::bind;
use crate::config::{Config, Requirement, Roles};
use crate::origin::Origin;
use crate::server::connection::internal::InternalExecutor;
use crate::server::connection::listener::{self, Acceptor, Port, PortKind};
use crate::server::connection::sentinel::{self, Sentinel};
use crate::server::context::ServerContext;
use crate::start_error::StartError;

pub(super) struct Ports {
    /// A port that is not opened has its configured address.
    pub(super) bound: Endpoints,
    clients: Vec<(Port, Box<dyn Listener>)>,
    http: Option<Box<dyn Listener>>,
    peer: Box<dyn Listener>,
}

#[derive(Clone, Copy)]
struct Binder<'a> {
    net: &'a dyn Network,
    /// True if `[::]` does not include IPv4.
    separates_families: bool,
}

impl Binder<'_> {
    async fn bind(self, addr: SocketAddr) -> Result<(Box<dyn Listener>, SocketAddr), StartError> {
        let attempt = || match self.separates_families {
            true => self.net.bind_tcp_one_family(addr),
            false => self.net.bind_tcp(addr),
        };
        let listener = bind::bind(addr, attempt).await?;
        let local = listener.local_addr().map_err(|error| StartError::Bind { addr, error })?;
        Ok((listener, local))
    }
}

impl Ports {
    /// Binds all ports. [`Config::sentinel`] gets the port that the system chose for port 0.
    pub(super) async fn bind(config: &mut Config, net: &dyn Network) -> Result<Self, StartError> {
        config.check_listeners().map_err(StartError::Refused)?;
        let (peer, peer_addr) = Binder { net, separates_families: false }.bind(config.peer).await?;
        let Config { listen, any_key, http, .. } = *config;
        let bound = Endpoints { peer: peer_addr, listen, any_key, http };
        let mut ports = Self { bound, clients: Vec::new(), http: None, peer };
        let binder = Binder { net, separates_families: !config.listeners.is_empty() };
        if !config.unixsocket_only {
            ports.bind_redis(config, binder).await?;
        }
        if config.serves_http() {
            let (listener, local) = binder.bind(http).await?;
            (ports.http, ports.bound.http) = (Some(listener), local);
        }
        if let Some(addr) = config.sentinel {
            let kind = PortKind::Sentinel(Arc::new(Sentinel::new(config)));
            config.sentinel = Some(ports.add(binder, addr, kind, config.tls_rule(any_key)).await?);
        }
        // The last one: the others have waited for a previous process to end.
        if let Some(path) = &config.unixsocket {
            let refused = |error| {
                StartError::Refused(format!(
                    "cannot listen on the Unix socket {}: {error}",
                    path.display()
                ))
            };
            let listener = net.bind_unix(path, config.unixsocket_mode).map_err(refused)?;
            let local = listener.local_addr().map_err(refused)?;
            // Spaces and line ends would break the lines of `CLIENT LIST`.
            let shown = path.to_string_lossy().replace(|c: char| c == ' ' || c.is_control(), "?");
            ports
                .clients
                .push((Port { kind: PortKind::Unix(shown.into()), local, tls: None }, listener));
        }
        Ok(ports)
    }

    async fn bind_redis(&mut self, config: &Config, binder: Binder<'_>) -> Result<(), StartError> {
        let Config { listen, any_key, .. } = *config;
        let kind = PortKind::Redis;
        self.bound.listen =
            self.add(binder, listen, kind(Origin::Cluster), config.tls_rule(listen)).await?;
        self.bound.any_key =
            self.add(binder, any_key, kind(Origin::AnyKey), config.tls_rule(any_key)).await?;
        let mut taken = vec![listen, any_key];
        for further in &config.listeners {
            if taken.contains(&further.addr) {
                continue;
            }
            taken.push(further.addr);
            let origin = if further.is_cluster { Origin::Cluster } else { Origin::AnyKey };
            match self.add(binder, further.addr, kind(origin), further.tls).await {
                Ok(_) => {}
                Err(StartError::Bind { addr, error })
                    if further.is_optional && bind::is_absent(&error) =>
                {
                    warn!(%addr, %error, "optional address skipped");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds a port for clients, and returns its address.
    async fn add(
        &mut self,
        binder: Binder<'_>,
        addr: SocketAddr,
        kind: PortKind,
        tls: Option<Requirement>,
    ) -> Result<SocketAddr, StartError> {
        let (listener, local) = binder.bind(addr).await?;
        self.clients.push((Port { kind, local, tls }, listener));
        Ok(local)
    }

    pub(super) fn start_servers(self, core: &Arc<ServerContext>) {
        let (acceptor, tasks) = (Acceptor::start(core), &core.shared.tasks);
        let service = Arc::new(PeerService(Arc::clone(core)));
        let peers = core.shared.peers.clone();
        tasks.spawn(async move { peers.serve(self.peer, service).await });
        for (port, listener) in self.clients {
            if let PortKind::Sentinel(state) = &port.kind {
                tasks.spawn(sentinel::watch_cluster(Arc::clone(core), Arc::clone(state)));
            }
            tasks.spawn(listener::serve(Arc::clone(&acceptor), listener, Arc::new(port)));
        }
        if core.shared.config.roles == Roles::OneMaster {
            core.shared.spawn(sentinel::keep_one_master(Arc::clone(core)));
        }
        tasks.spawn(listener::close_idle_clients(Arc::clone(core)));
        let shared = Arc::clone(&core.shared);
        tasks.spawn(async move {
            shared.shutdown.run_until_cancelled(shared.tls.watch_files()).await;
        });
        if let Some(listener) = self.http {
            let commands = Arc::new(InternalExecutor(Arc::clone(core)));
            tasks.spawn(http::serve(Arc::clone(&core.admin), commands, listener));
        }
    }
}
