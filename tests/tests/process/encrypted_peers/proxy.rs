//! A proxy for peer ports that records TCP and UDP, and can delay TCP. Nodes that advertise its address reach each
//! other only through it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_cluster::{BoxStream, Datagrams, Listener, Network, SystemNet};
use scatterhoard_tests::process::runtime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

pub(crate) const IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Limit of the delayed reads in each direction of a connection. Then the sender has to wait.
const CHUNKS_MAX: usize = 256;

pub(crate) struct RecordingProxy {
    runtime: Runtime,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    delay: Duration,
    /// The socket that stands for each node.
    sockets: BTreeMap<SocketAddr, Arc<dyn Datagrams>>,
    /// One for each direction of a connection.
    streams: Vec<Vec<u8>>,
    datagrams: Vec<Vec<u8>>,
}

impl RecordingProxy {
    pub(super) fn new() -> Self {
        Self::with_delay(Duration::ZERO)
    }

    /// The delay applies to each direction.
    pub(crate) fn with_delay(delay: Duration) -> Self {
        Self {
            runtime: runtime(),
            state: Arc::new(Mutex::new(State { delay, ..State::default() })),
        }
    }

    /// Forwards the same port of [`IP`] to a node.
    pub(crate) fn forward(&self, node: SocketAddr) {
        let addr = SocketAddr::from((IP, node.port()));
        let listener = self.runtime.block_on(SystemNet.bind_tcp(addr)).expect("the port is free");
        let socket = self.runtime.block_on(SystemNet.bind_udp(addr)).expect("the port is free");
        self.state.lock().sockets.insert(node, socket.into());
        self.runtime.spawn(forward_connections(listener, node, Arc::clone(&self.state)));
        self.runtime.spawn(forward_datagrams(node, Arc::clone(&self.state)));
    }

    pub(super) fn has_seen(&self, text: &str) -> bool {
        let recorded = [self.datagrams(), self.state.lock().streams.clone()];
        recorded
            .iter()
            .flatten()
            .any(|bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes()))
    }

    pub(super) fn datagrams(&self) -> Vec<Vec<u8>> {
        self.state.lock().datagrams.clone()
    }
}

async fn forward_connections(
    mut listener: Box<dyn Listener>,
    node: SocketAddr,
    state: Arc<Mutex<State>>,
) {
    while let Ok((caller, _)) = listener.accept().await {
        if let Ok(callee) = SystemNet.connect(node).await {
            let (caller, callee) = (split(caller), split(callee));
            tokio::spawn(copy(caller.0, callee.1, Arc::clone(&state)));
            tokio::spawn(copy(callee.0, caller.1, Arc::clone(&state)));
        }
    }
}

async fn copy(mut from: ReadHalf<BoxStream>, to: WriteHalf<BoxStream>, state: Arc<Mutex<State>>) {
    let index = {
        let streams = &mut state.lock().streams;
        streams.push(Vec::new());
        streams.len() - 1
    };
    let delay = state.lock().delay;
    let (chunks, delayed) = mpsc::channel(CHUNKS_MAX);
    tokio::spawn(write_when_due(delayed, to));
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        state.lock().streams[index].extend_from_slice(&buffer[..count]);
        if chunks.send((Instant::now() + delay, buffer[..count].to_vec())).await.is_err() {
            break;
        }
    }
}

async fn write_when_due(
    mut chunks: mpsc::Receiver<(Instant, Vec<u8>)>,
    mut to: WriteHalf<BoxStream>,
) {
    while let Some((due, chunk)) = chunks.recv().await {
        sleep_until(due).await;
        if to.write_all(&chunk).await.is_err() {
            break;
        }
    }
    let _already_closed = to.shutdown().await;
}

async fn forward_datagrams(node: SocketAddr, state: Arc<Mutex<State>>) {
    let (socket, mut buffer) = (Arc::clone(&state.lock().sockets[&node]), vec![0; 1 << 16]);
    while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
        // From the socket that stands for the sender, so that the answer passes the proxy too.
        let Some(sender) = state.lock().sockets.get(&from).cloned() else { continue };
        state.lock().datagrams.push(buffer[..count].to_vec());
        let _may_be_lost = sender.send_to(&buffer[..count], node).await;
    }
}
