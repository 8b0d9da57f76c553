//! Listeners of the client ports, and the timeout of idle clients.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{Accepted, Listener, LogLimiter, SocketBatcher};
use scatterhoard_resp::{Encoder, Protocol};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tracing::warn;

use crate::bind::ACCEPT_PAUSE;
use crate::origin::Origin;
use crate::server::batch::prefetch_for_clients;
use crate::server::clients::Client;
use crate::server::context::ServerContext;
use crate::server::session;

/// Time for sending the error to a rejected client.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two searches for idle clients.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A batcher for each thread that serves clients.
pub(crate) type Batchers = Arc<[SocketBatcher<Arc<Client>>]>;

pub(crate) fn start_batchers(core: &Arc<ServerContext>) -> Batchers {
    let start = |runtime| {
        let (owner, shutdown) = (Arc::clone(core), core.shared.shutdown.clone());
        SocketBatcher::start((runtime, &core.shared.tasks), shutdown, move |received| {
            prefetch_for_clients(&owner, received);
        })
    };
    core.shared.runtimes.iter().cloned().map(start).collect()
}

/// Accepts clients until shutdown, and gives them to the threads in turn.
pub(crate) async fn serve(
    (core, batchers): (Arc<ServerContext>, Batchers),
    mut listener: Box<dyn Listener>,
    origin: Origin,
) {
    let log_limiter = LogLimiter::default();
    let keepalive = || core.shared.settings.tcp_keepalive();
    loop {
        let accepted = tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            accepted = listener.accept_client(&keepalive) => accepted,
        };
        let (connection, addr) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                if let Some(suppressed) = log_limiter.allow() {
                    warn!(%error, suppressed, "client accept failed");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let local = match origin {
            Origin::AnyKey => core.shared.bound.any_key,
            Origin::Cluster | Origin::Peer => core.shared.bound.listen,
        };
        let Ok(client) = core.admit_client(addr, local, origin) else {
            core.shared.tasks.spawn(reject_client(connection));
            continue;
        };
        let batcher = &batchers[client.id as usize % batchers.len()];
        match batcher.adopt(connection, Arc::clone(&client)) {
            Ok(stream) => {
                // Ends by the client's own token, which is cancelled together with the node's.
                let session = session::serve(Arc::clone(&core), client, stream, origin);
                batcher.runtime().spawn(core.shared.tasks.track(session));
            }
            Err(error) => {
                core.clients.remove(client.id);
                if let Some(suppressed) = log_limiter.allow() {
                    warn!(%error, suppressed, "client accept failed");
                }
            }
        }
    }
}

/// Closes the clients that are idle for longer than the setting `timeout`, until shutdown.
pub(crate) async fn close_idle_clients(core: Arc<ServerContext>) {
    while core
        .shared
        .shutdown
        .run_until_cancelled(core.shared.tick(IDLE_CHECK_INTERVAL))
        .await
        .is_some()
    {
        let (timeout, now) = (core.shared.settings.idle_timeout(), Instant::now());
        if !timeout.is_zero() {
            let clients = core.clients.all().into_iter();
            clients
                .filter(|client| client.has_timed_out(timeout, now))
                .for_each(|it| it.killed.cancel());
        }
    }
}

async fn reject_client(connection: Accepted) {
    let Ok(mut stream) = connection.into_stream() else { return };
    let mut out = Vec::new();
    Encoder::new(&mut out, Protocol::Resp2).error("ERR", "max number of clients reached");
    let _ignored = tokio::time::timeout(REJECT_TIMEOUT, async {
        stream.write_all(&out).await?;
        stream.shutdown().await
    })
    .await;
}
