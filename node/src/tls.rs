//! TLS on the ports for clients and HTTP. The first byte of a connection selects it, so addresses do not depend on it.
//!
//! Callers limit the number of connections, and refuse plain ones in their own protocol.

mod certificates;
mod handshake;
mod read_ahead;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use scatterhoard_cluster::{BoxStream, LogLimiter};
use scatterhoard_tls::Certificate;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use self::certificates::Certificates;
use self::handshake::Handshaker;
use self::read_ahead::ReadAhead;
pub(crate) use self::read_ahead::poll_append;
use crate::clock::WallClock;
use crate::config::{Config, Requirement, TlsClientUser};

/// The type of the record with which every TLS client begins. No request of RESP or HTTP does.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Limits for discarding the requests of a refused client.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 16 << 20;

/// The TLS state of a node.
pub(crate) struct Tls {
    /// `None` without a certificate.
    server: Option<Server>,
    is_required: AtomicBool,
    pub(crate) counters: Counters,
}

struct Server {
    certificates: Certificates,
    handshaker: Handshaker,
    client_user: TlsClientUser,
    log_limiter: LogLimiter,
}

/// Values for metrics.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) handshakes: AtomicU64,
    pub(crate) handshake_failures: AtomicU64,
    pub(crate) reload_failures: AtomicU64,
    /// Connected Redis clients without TLS, if the node has a certificate.
    pub(crate) plain_clients: AtomicU64,
    pub(crate) plain_refusals: AtomicU64,
}

/// An accepted connection.
pub(crate) struct Connection {
    /// Must be flushed after writes.
    pub(crate) stream: BoxStream,
    pub(crate) is_encrypted: bool,
    /// The common name of the verified client certificate, if it selects the user.
    pub(crate) user: Option<Vec<u8>>,
}

impl Tls {
    /// Reads the files, and starts the threads for handshakes, which end at `shutdown`. The error is for operators.
    pub(crate) async fn start(
        config: &Config,
        wall: &Arc<dyn WallClock>,
        shutdown: &CancellationToken,
    ) -> Result<Self, String> {
        let server = match Certificates::load(config, Arc::clone(wall)).await? {
            None => None,
            Some(certificates) => Some(Server {
                certificates,
                handshaker: Handshaker::start(shutdown.child_token())
                    .await
                    .map_err(|error| format!("cannot start a thread for TLS: {error}"))?,
                client_user: config.tls_client_user,
                log_limiter: LogLimiter::default(),
            }),
        };
        let is_required = server.is_some() && config.tls != Some(Requirement::Optional);
        Ok(Self { server, is_required: is_required.into(), counters: Counters::default() })
    }

    /// Returns true if the node has a certificate.
    pub(crate) const fn is_enabled(&self) -> bool {
        self.server.is_some()
    }

    /// Returns true if plain clients have to be refused.
    pub(crate) fn is_required(&self) -> bool {
        self.is_required.load(Ordering::Relaxed)
    }

    /// As [`Self::is_required`], for a port that may have its own rule.
    pub(crate) fn is_required_by(&self, rule: Option<Requirement>) -> bool {
        rule.map_or_else(|| self.is_required(), |rule| rule == Requirement::Required)
    }

    /// The value of `CONFIG GET tls`.
    pub(crate) fn mode_name(&self) -> &'static str {
        match (self.is_enabled(), self.is_required()) {
            (false, _) => "off",
            (true, false) => Requirement::Optional.name(),
            (true, true) => Requirement::Required.name(),
        }
    }

    /// Checks a value of `CONFIG SET tls`. The current one is always valid.
    pub(crate) fn parse_mode(&self, text: &[u8]) -> Result<Requirement, &'static str> {
        match (self.is_enabled(), text.to_ascii_lowercase().as_slice()) {
            (true, b"required") => Ok(Requirement::Required),
            (true, b"optional") | (false, b"off") => Ok(Requirement::Optional),
            (true, _) => Err("argument(s) must be one of the following: optional, required"),
            (false, _) => Err("this node has no certificate: restart it with --tls-cert"),
        }
    }

    /// Changes the mode for new connections.
    pub(crate) fn set_mode(&self, mode: Requirement) {
        self.is_required.store(mode == Requirement::Required, Ordering::Relaxed);
    }

    /// Returns true if the certificate in use is valid for this host.
    pub(crate) fn has_name(&self, host: &str) -> bool {
        self.server.as_ref().is_some_and(|server| server.certificates.has_name(host))
    }

    /// The expiry of the certificate in use, in Unix seconds.
    pub(crate) fn expiry_seconds(&self) -> Option<u64> {
        self.server.as_ref().map(|server| server.certificates.expiry_seconds())
    }

    /// Reloads the files periodically. Returns only if there are none.
    pub(crate) async fn watch_files(&self) {
        if let Some(server) = &self.server {
            server.certificates.watch(&self.counters.reload_failures).await;
        }
    }

    /// Waits for the first byte, and completes the handshake if it starts one. Returns at once without a certificate.
    pub(crate) async fn accept(
        &self,
        stream: BoxStream,
        from: SocketAddr,
    ) -> io::Result<Connection> {
        self.accept_by(None, stream, from).await
    }

    /// As [`Self::accept`], for a port that may have its own rule.
    pub(crate) async fn accept_by(
        &self,
        rule: Option<Requirement>,
        stream: BoxStream,
        from: SocketAddr,
    ) -> io::Result<Connection> {
        let plain = |stream| Connection { stream, is_encrypted: false, user: None };
        let Some(server) = &self.server else { return Ok(plain(stream)) };
        let mut stream = ReadAhead::new(stream);
        // The pool of a plain client may open a connection long before its first command.
        let received = match self.is_required_by(rule) {
            true => timeout(handshake::TIMEOUT, stream.fill_buf()).await??,
            false => stream.fill_buf().await?,
        };
        if *received.first().ok_or(io::ErrorKind::UnexpectedEof)? != HANDSHAKE_RECORD {
            return Ok(plain(Box::new(stream)));
        }
        let handshake = Box::pin(server.handshaker.accept(stream, server.certificates.current()));
        let stream = handshake.await.inspect_err(|error| {
            self.counters.handshake_failures.fetch_add(1, Ordering::Relaxed);
            if let Some(suppressed) = server.log_limiter.allow() {
                let error = handshake::explain(error);
                warn!(client = %from, %error, suppressed, "TLS handshake failed");
            }
        })?;
        self.counters.handshakes.fetch_add(1, Ordering::Relaxed);
        let user = match (server.client_user, stream.get_ref().1.peer_certificates()) {
            (TlsClientUser::CommonName, Some([own, ..])) => {
                Certificate::parse(own).and_then(|it| it.common_name()).map(String::into_bytes)
            }
            (TlsClientUser::CommonName | TlsClientUser::Off, _) => None,
        };
        Ok(Connection { stream, is_encrypted: true, user })
    }
}

/// Sends the last bytes, and waits for the client to close. A close with unread requests would reset the connection, and
/// the client could lose the reason.
pub(crate) async fn close_with(mut stream: BoxStream, last: &[u8]) {
    let _closed_anyway = timeout(LINGER_TIMEOUT, async {
        stream.write_all(last).await?;
        let _may_be_repeated = stream.shutdown().await;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    })
    .await;
}
