//! Encrypts a peer connection after its handshake, if both hellos offer it.
//!
//! TLS 1.3 runs with a raw public key (RFC 7250) that identifies nobody. Then both ends prove the secret again, over a
//! value that only the two ends of this TLS session know (RFC 8446, "Exporters"). A relay that terminates TLS has two
//! sessions, so it cannot pass these proofs on. A pre-shared key would do the same, but rustls does not support it.
//!
//! Only callers that have proven the secret get here, so the TLS handshake needs no thread or limit of its own.
//! Its random numbers are not seeded in simulations, but all its messages have fixed lengths.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ConnectionCommon;
use scatterhoard_ring::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tracing::warn;

use crate::auth::{PROOF_BYTES, Role, Statement, is_proof, proof};
use crate::connection::READ_BYTES;
use crate::handshake::{HandshakeError, Hello};
use crate::{BoxStream, Secret};

mod config;

const EXPORTER_LABEL: &[u8] = b"EXPORTER-scatterhoard-peer-v1";

/// Maximum number of nodes that are remembered to avoid a second warning. More than a cluster has.
const REPORTED_COUNT_MAX: usize = 1024;

/// The TLS state of a node with a secret.
pub(crate) struct PeerTls {
    secret: Secret,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    /// Nodes that were reported because they do not offer TLS.
    reported: Mutex<BTreeSet<NodeId>>,
}

/// A connection after its handshake.
pub(crate) struct Authenticated<'a> {
    pub(crate) stream: BoxStream,
    /// The role of this node.
    pub(crate) role: Role,
    pub(crate) own: &'a Hello,
    pub(crate) peer: &'a Hello,
    /// The address of the peer.
    pub(crate) addr: SocketAddr,
}

impl PeerTls {
    /// `None` in a program without TLS.
    pub(crate) fn new(secret: Secret) -> Option<Self> {
        if !scatterhoard_tls::HAS_PROVIDER {
            warn!("peer connections are not encrypted: this program lacks the feature `tls`");
            return None;
        }
        Some(Self {
            secret,
            connector: Arc::new(config::client()).into(),
            acceptor: Arc::new(config::server()).into(),
            reported: Mutex::default(),
        })
    }

    /// Returns the stream for the frames of a connection.
    pub(crate) async fn negotiate(
        &self,
        connection: Authenticated<'_>,
    ) -> Result<BoxStream, HandshakeError> {
        if !connection.own.offers_tls() {
            return Ok(connection.stream);
        }
        if !connection.peer.offers_tls() {
            self.report(connection.peer, connection.addr);
            return Ok(connection.stream);
        }
        // Boxed, because the task of the connection would keep its size.
        Box::pin(self.encrypt(connection)).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => HandshakeError::RefusedLocally(format!("TLS: {error}")),
            _ => HandshakeError::Io(error),
        })
    }

    async fn encrypt(&self, connection: Authenticated<'_>) -> io::Result<BoxStream> {
        let Authenticated { stream, role, own, peer, addr } = connection;
        // rustls reads only 4 KiB at a time.
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        let (exported, mut stream): (_, BoxStream) = match role {
            Role::Caller => {
                let stream = self.connector.connect(addr.ip().into(), stream).await?;
                (export(stream.get_ref().1, own, peer)?, Box::new(stream))
            }
            Role::Callee => {
                let stream = self.acceptor.accept(stream).await?;
                (export(stream.get_ref().1, peer, own)?, Box::new(stream))
            }
        };
        let (secret, session) = (Some(&self.secret), Statement::TlsSession(&exported));
        stream.write_all(&proof(secret, role, session)).await?;
        stream.flush().await?;
        let mut peer_proof = [0; PROOF_BYTES];
        stream.read_exact(&mut peer_proof).await?;
        if !is_proof(peer_proof, secret, role.opposite(), session) {
            let reason = "the session ends at a relay between the two nodes";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(stream)
    }

    fn report(&self, peer: &Hello, addr: SocketAddr) {
        let mut reported = self.reported.lock();
        if reported.len() >= REPORTED_COUNT_MAX {
            reported.clear();
        }
        if reported.insert(peer.node) {
            warn!(
                node = %peer.node, ip = %addr.ip(), build = peer.build,
                "peer connection is not encrypted: the peer has an earlier release, or --peer-tls no"
            );
        }
    }
}

/// The value that identifies a session. The nonces bind it to the handshake: otherwise a relay could exchange the
/// sessions of two connections, and a node would mistake one member for another.
fn export<Side>(
    session: &ConnectionCommon<Side>,
    caller: &Hello,
    callee: &Hello,
) -> io::Result<[u8; 32]> {
    let context = [caller.nonce, callee.nonce].concat();
    session
        .export_keying_material([0; 32], EXPORTER_LABEL, Some(&context))
        .map_err(io::Error::other)
}
