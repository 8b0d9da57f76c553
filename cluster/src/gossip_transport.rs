//! Gossip transport: sends and receives chitchat's messages as sealed datagrams. Received messages are
//! authenticated and validated before chitchat gets them.
//!
//! The hash of the cluster name follows the first message of an exchange. Copies of data
//! folders may have the id and the secret of their original, and know its addresses.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chitchat::transport::{Socket, Transport};
use chitchat::{Chitchat, ChitchatId, ChitchatMessage, NodeState, Serializable};
use parking_lot::Mutex;
use tracing::{debug, warn};

use crate::Datagrams;
use crate::gossip_tunnel::{ReplyPath, Tunnel};
use crate::gossip_validation::{PROCESSES_COUNT_MAX, Receiver, decode, is_empty_ack, validate};
use crate::handshake::{NAMES_DIFFER, names_differ};
use crate::log_limiter::LogLimiter;
use crate::seal::{Encryptor, Seal};

/// Largest payload of a UDP datagram over IPv4.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 65_507;

/// Pause after a failed receive, so that a broken socket costs little.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

type Boxed<'a, T> = Pin<Box<dyn Future<Output = anyhow::Result<T>> + Send + 'a>>;

/// chitchat's state, set after it has started.
pub(crate) type Known = Arc<OnceLock<Arc<tokio::sync::Mutex<Chitchat>>>>;

/// Passes one bound socket to chitchat.
pub(crate) struct GossipTransport(Mutex<Option<GossipSocket>>);

/// Implementation of chitchat's socket.
pub(crate) struct GossipSocket {
    datagrams: Box<dyn Datagrams>,
    tunnel: Tunnel,
    /// Set if the last message came through the tunnel. chitchat replies before it receives another one.
    reply_path: Option<ReplyPath>,
    seal: Seal,
    encryptor: Option<Encryptor>,
    own_id: ChitchatId,
    chitchat: Known,
    received: Vec<u8>,
    plain: Vec<u8>,
    sealed: Vec<u8>,
    log_limiter: LogLimiter,
}

impl GossipTransport {
    pub(crate) fn new(
        datagrams: Box<dyn Datagrams>,
        tunnel: Tunnel,
        seal: Seal,
        encryptor: Option<Encryptor>,
        own: ChitchatId,
        known: Known,
    ) -> Self {
        Self(Mutex::new(Some(GossipSocket {
            datagrams,
            tunnel,
            reply_path: None,
            seal,
            encryptor,
            own_id: own,
            chitchat: known,
            received: vec![0; DATAGRAM_BYTES_MAX],
            plain: Vec::new(),
            sealed: Vec::new(),
            log_limiter: LogLimiter::default(),
        })))
    }
}

impl Transport for GossipTransport {
    fn open<'life0, 'async_trait>(
        &'life0 self,
        _listen: SocketAddr,
    ) -> Boxed<'async_trait, Box<dyn Socket>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        Box::pin(async move {
            let socket = self.0.lock().take();
            let socket =
                socket.ok_or_else(|| anyhow::anyhow!("the gossip socket was opened before"))?;
            Ok(Box::new(socket) as Box<dyn Socket>)
        })
    }
}

impl Socket for GossipSocket {
    /// Never returns an error: chitchat would treat the socket as closed.
    fn send<'life0, 'async_trait>(
        &'life0 mut self,
        to: SocketAddr,
        message: ChitchatMessage,
    ) -> Boxed<'async_trait, ()>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        Box::pin(async move {
            self.plain.clear();
            message.serialize(&mut self.plain);
            if is_empty_ack(&self.plain) {
                return Ok(());
            }
            let is_first = matches!(message, ChitchatMessage::Syn { .. });
            if is_first && let Some(name) = self.tunnel.cluster_name() {
                self.plain.extend_from_slice(&name);
            }
            match &mut self.encryptor {
                Some(encryptor) => encryptor.seal(&self.plain, &mut self.sealed),
                None => self.seal.seal(&self.plain, &mut self.sealed),
            }
            // chitchat leaves no room for the seal. But it counts the last block of a delta as uncompressed, so
            // this is rare, and the next round has another delta.
            if self.sealed.len() > DATAGRAM_BYTES_MAX {
                if let Some(suppressed) = self.log_limiter.allow() {
                    let bytes = self.sealed.len();
                    warn!(bytes, suppressed, "gossip message exceeds the datagram size");
                }
                return Ok(());
            }
            if is_first {
                self.tunnel.start_exchange(to, &self.sealed);
            } else if let Some(path) = self.reply_path.take() {
                self.tunnel.reply(path, &self.sealed);
                return Ok(());
            }
            if let Err(error) = self.datagrams.send_to(&self.sealed, to).await {
                debug!(%to, %error, "gossip not sent");
            }
            Ok(())
        })
    }

    /// Never fails, for the same reason.
    fn recv<'life0, 'async_trait>(
        &'life0 mut self,
    ) -> Boxed<'async_trait, (SocketAddr, ChitchatMessage)>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        Box::pin(async move {
            loop {
                match self.receive().await {
                    Ok((bytes, from)) => match self.decode(bytes).await {
                        Ok(message) => {
                            let is_answer = matches!(message, ChitchatMessage::SynAck { .. });
                            if is_answer && self.reply_path.is_none() {
                                self.tunnel.record_answer(from);
                            }
                            return Ok((from, message));
                        }
                        Err(reason) => self.warn(from, &reason),
                    },
                    Err(error) => self.handle_receive_error(&error).await,
                }
            }
        })
    }
}

impl GossipSocket {
    /// Receives a datagram from the socket or the tunnel. Returns its size, which may exceed the buffer, and its sender.
    async fn receive(&mut self) -> io::Result<(usize, SocketAddr)> {
        self.reply_path = None;
        let tunneled = tokio::select! {
            biased;
            tunneled = self.tunnel.receive() => tunneled,
            received = self.datagrams.recv_from(&mut self.received) => return received,
        };
        if let Some(buffer) = self.received.get_mut(..tunneled.datagram.len()) {
            buffer.copy_from_slice(&tunneled.datagram);
        }
        self.reply_path = Some(tunneled.reply_path);
        Ok((tunneled.datagram.len(), tunneled.from))
    }

    async fn decode(&self, bytes: usize) -> Result<ChitchatMessage, String> {
        let datagram = self.received.get(..bytes).ok_or("datagram too long")?;
        let payload = self.seal.open(datagram).map_err(|error| error.to_string())?;
        let chitchat = match self.chitchat.get() {
            Some(chitchat) => Some(chitchat.lock().await),
            None => None,
        };
        let state = chitchat.as_ref().and_then(|it| it.node_state(&self.own_id));
        let own = Receiver { id: &self.own_id, version: state.map_or(0, NodeState::max_version) };
        let ids = validate(&payload, own).map_err(|error| error.to_string())?;
        if let Some(chitchat) = chitchat {
            let known = chitchat.node_states();
            let new = ids.iter().filter(|id| !known.contains_key(id)).count();
            if known.len() + new > PROCESSES_COUNT_MAX {
                return Err("too many node processes in gossip".to_owned());
            }
        }
        let (message, rest) = decode(&payload).map_err(|error| error.to_string())?;
        if names_differ(self.tunnel.cluster_name(), rest.first_chunk().copied()) {
            return Err(NAMES_DIFFER.to_owned());
        }
        Ok(message)
    }

    fn warn(&self, from: SocketAddr, reason: &str) {
        if let Some(suppressed) = self.log_limiter.allow() {
            warn!(%from, reason, suppressed, "gossip datagram dropped");
        }
    }

    async fn handle_receive_error(&self, error: &io::Error) {
        if let Some(suppressed) = self.log_limiter.allow() {
            warn!(%error, suppressed, "gossip receive failed");
        }
        tokio::time::sleep(ERROR_PAUSE).await;
    }
}
