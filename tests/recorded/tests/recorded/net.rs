//! A network in memory, which records the messages between peers.
//!
//! It reads packets and frames with its own code, which knows only the format of 5078941.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use scatterhoard_cluster::{BoxStream, Datagrams, Listener, Network};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Connections to this port are recorded.
pub(crate) const PEER_PORT: u16 = 16_379;

const BUFFER_BYTES: usize = 1 << 20;
const FRAME_HEADER_BYTES: usize = 14;
const CALL: u8 = 0;
const ONE_WAY: u8 = 1;
const REPLY: u8 = 2;

#[derive(Clone, Default)]
pub(crate) struct MemoryNet {
    state: Arc<Mutex<State>>,
    /// The peer address of the node that uses this clone.
    peer: Option<SocketAddr>,
}

#[derive(Default)]
struct State {
    listeners: BTreeMap<SocketAddr, UnboundedSender<BoxStream>>,
    sockets: BTreeMap<SocketAddr, UnboundedSender<(Vec<u8>, SocketAddr)>>,
    hellos: Vec<Vec<u8>>,
    exchanges: Vec<Exchange>,
    /// The fault of the next reply to a request of this kind.
    fault: Option<(u8, Fault)>,
    is_udp_blocked: bool,
    /// Two peers without connections to each other.
    cut: Option<[SocketAddr; 2]>,
}

/// The bodies of a request and of its reply, if it got one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Exchange {
    pub(crate) kind: u8,
    pub(crate) request: Vec<u8>,
    pub(crate) response: Option<Vec<u8>>,
}

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Delay(Duration),
    Disconnect,
}

/// The positions of a connection's calls in [`State::exchanges`], by the numbers of their requests.
type Calls = Mutex<BTreeMap<Vec<u8>, usize>>;

impl MemoryNet {
    pub(crate) fn hellos(&self) -> Vec<Vec<u8>> {
        self.state.lock().hellos.clone()
    }

    pub(crate) fn exchanges(&self) -> Vec<Exchange> {
        self.state.lock().exchanges.clone()
    }

    pub(crate) fn disturb_next_reply(&self, kind: u8, fault: Fault) {
        self.state.lock().fault = Some((kind, fault));
    }

    pub(crate) fn block_udp(&self) {
        self.state.lock().is_udp_blocked = true;
    }

    pub(crate) fn of_peer(&self, peer: SocketAddr) -> Self {
        Self { peer: Some(peer), ..self.clone() }
    }

    /// Ends each connection between two peers at its next frame, and prevents new ones.
    pub(crate) fn cut(&self, peers: [SocketAddr; 2]) {
        self.state.lock().cut = Some(peers);
    }

    fn is_cut_from(&self, other: SocketAddr) -> bool {
        let cut = self.state.lock().cut.zip(self.peer);
        cut.is_some_and(|(ends, own)| ends == [own, other] || ends == [other, own])
    }

    /// Copies one direction of a peer connection.
    async fn relay(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        calls: &Calls,
        callee: SocketAddr,
    ) -> io::Result<()> {
        for number in 0..2 {
            let payload = read_packet(&mut from).await?;
            to.write_all(&packet(&payload)).await?;
            self.state.lock().hellos.extend((number == 0).then_some(payload));
        }
        loop {
            let frame = read_frame(&mut from).await?;
            if self.is_cut_from(callee) {
                return Ok(());
            }
            match self.record(&frame, calls) {
                Some(Fault::Delay(delay)) => tokio::time::sleep(delay).await,
                Some(Fault::Disconnect) => return Ok(()),
                None => {}
            }
            to.write_all(&frame).await?;
        }
    }

    fn record(&self, frame: &[u8], calls: &Calls) -> Option<Fault> {
        let (header, body) = frame.split_at(FRAME_HEADER_BYTES);
        let (kind, flags, number) = (header[4], header[5], &header[6..]);
        let state = &mut *self.state.lock();
        if let CALL | ONE_WAY = flags {
            calls.lock().insert(number.to_vec(), state.exchanges.len());
            state.exchanges.push(Exchange { kind, request: body.to_vec(), response: None });
        }
        let call = calls.lock().get(number).copied().filter(|_| flags == REPLY)?;
        let exchange = &mut state.exchanges[call];
        exchange.response = Some(body.to_vec());
        state.fault.take_if(|(kind, _)| *kind == exchange.kind).map(|(_, fault)| fault)
    }

    fn recorded(&self, server: BoxStream, addr: SocketAddr) -> BoxStream {
        let ((client, near_end), net) = (duplex(BUFFER_BYTES), self.clone());
        tokio::spawn(async move {
            let ((from_client, to_client), (from_server, to_server)) =
                (split(near_end), split(server));
            let calls = Calls::default();
            tokio::select! {
                biased;
                _ = net.relay(from_client, to_server, &calls, addr) => {}
                _ = net.relay(from_server, to_client, &calls, addr) => {}
            }
        });
        Box::new(client)
    }
}

/// A packet of the handshake.
pub(crate) fn packet(payload: &[u8]) -> Vec<u8> {
    [b"Hrdp\0\x06", &(payload.len() as u16).to_be_bytes()[..], payload].concat()
}

/// The payload of the next packet.
pub(crate) async fn read_packet(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut start = [0; 6];
    stream.read_exact(&mut start).await?;
    assert_eq!(&start, b"Hrdp\0\x06", "the wire version must stay 6");
    let mut payload = vec![0; stream.read_u16().await?.into()];
    assert!(payload.len() <= 1024, "5078941 rejects longer packets");
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}

/// The next frame, with its header.
pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut rest = vec![0; length as usize];
    stream.read_exact(&mut rest).await?;
    Ok([&length.to_be_bytes()[..], &rest].concat())
}

impl Network for MemoryNet {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let (sender, accepted) = unbounded_channel();
        self.state.lock().listeners.insert(addr, sender);
        async move { Ok(Box::new(MemoryListener { addr, accepted }) as _) }.boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        if self.is_cut_from(addr) {
            return ready(Err(io::ErrorKind::HostUnreachable.into())).boxed();
        }
        let (client, server) = duplex(BUFFER_BYTES);
        let sent = self.state.lock().listeners.get(&addr).map(|it| it.send(Box::new(server)));
        let connected = match sent {
            Some(Ok(())) if addr.port() == PEER_PORT => Ok(self.recorded(Box::new(client), addr)),
            Some(Ok(())) => Ok(Box::new(client) as BoxStream),
            Some(Err(_)) | None => Err(io::ErrorKind::ConnectionRefused.into()),
        };
        ready(connected).boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        let (sender, received) = unbounded_channel();
        self.state.lock().sockets.insert(addr, sender);
        let socket = MemorySocket { net: self.clone(), addr, received: received.into() };
        async move { Ok(Box::new(socket) as _) }.boxed()
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        ready(host.parse().map(|addr| vec![addr]).map_err(io::Error::other)).boxed()
    }
}

struct MemoryListener {
    addr: SocketAddr,
    accepted: UnboundedReceiver<BoxStream>,
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async { Ok((self.accepted.recv().await.ok_or(io::ErrorKind::BrokenPipe)?, self.addr)) }
            .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

struct MemorySocket {
    net: MemoryNet,
    addr: SocketAddr,
    received: tokio::sync::Mutex<UnboundedReceiver<(Vec<u8>, SocketAddr)>>,
}

impl Datagrams for MemorySocket {
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        let state = self.net.state.lock();
        if let Some(socket) = state.sockets.get(&to).filter(|_| !state.is_udp_blocked) {
            let _lost_if_closed = socket.send((bytes.to_vec(), self.addr));
        }
        ready(Ok(bytes.len())).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        into: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let received = self.received.lock().await.recv().await;
            let (bytes, from) = received.ok_or(io::ErrorKind::BrokenPipe)?;
            into[..bytes.len()].copy_from_slice(&bytes);
            Ok((bytes.len(), from))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}
