//! Encryption as seen from a relay between two nodes, and the change of the secret.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_cluster::{
    BoxStream, ConnectionClass, Gossip, GossipConfig, Identity, Network, PeerLimits, Peers,
    RpcError, Secret, Target,
};
use scatterhoard_ring::{ClusterId, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{Instant, sleep};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;

use crate::gossip::{config, meta};
use crate::seam::{Echo, Memory, addr};

#[path = "../../src/peer_tls/config.rs"]
mod tls_config;

const BODY: &[u8] = b"a confidential value";
const CALLEE_PORT: u16 = 2;
const RELAY_PORT: u16 = 3;

/// The secret of the first word, which also accepts that of the second.
fn secret(words: &str) -> Option<Secret> {
    let secrets = words.split_whitespace().map(|word| Secret::parse(word.as_bytes()).unwrap());
    secrets.reduce(Secret::also_accepting)
}

struct Pair {
    net: Memory,
    caller: Peers,
    callee: Peers,
}

impl Pair {
    async fn start(caller_secret: &str, callee_secret: &str) -> Self {
        // Smaller than a TLS record, so that writes meet a full socket.
        let net = Memory::with_buffers(300);
        let [caller, callee] = [(1, caller_secret), (2, callee_secret)].map(|(node, words)| {
            let (cluster, node) = (ClusterId::new(1), NodeId::new(node));
            let identity = Identity { cluster, node, secret: secret(words), build: String::new() };
            Peers::new(
                Arc::new(net.clone()),
                identity,
                PeerLimits::default(),
                CancellationToken::new(),
            )
        });
        let (server, listener) = (callee.clone(), net.bind_tcp(addr(CALLEE_PORT)).await.unwrap());
        tokio::spawn(async move { server.serve(listener, Arc::new(Echo)).await });
        Self { net, caller, callee }
    }

    async fn echo(&self, port: u16, body: &[u8]) -> Result<(), RpcError> {
        let to = Target { node: NodeId::new(2), addr: addr(port) };
        // Before the first ping, which would push out bytes that were not flushed.
        let deadline = Instant::now() + PeerLimits::default().ping_after / 2;
        let sent = Bytes::copy_from_slice(body);
        assert!(self.caller.call(to, ConnectionClass::Bulk, 1, sent, deadline).await? == body);
        Ok(())
    }

    /// Calls through a relay that runs `prepare`, and then copies. Also returns the copied bytes.
    async fn echo_through(
        &self,
        prepare: impl AsyncFnOnce(Relay) -> Relay,
    ) -> (Result<(), RpcError>, Vec<u8>) {
        let mut listener = self.net.bind_tcp(addr(RELAY_PORT)).await.unwrap();
        let seen = Mutex::default();
        let relay = async {
            let caller = listener.accept().await.unwrap().0;
            let callee = self.net.connect(addr(CALLEE_PORT)).await.unwrap();
            let Relay { caller, callee } = prepare(Relay { caller, callee }).await;
            let (caller, callee) = (split(caller), split(callee));
            tokio::join!(copy(caller.0, callee.1, &seen), copy(callee.0, caller.1, &seen));
            std::future::pending().await
        };
        let result = tokio::select! {
            result = self.echo(RELAY_PORT, BODY) => result,
            never = Box::pin(relay) => never,
        };
        (result, seen.into_inner())
    }
}

struct Relay {
    caller: BoxStream,
    callee: BoxStream,
}

impl Relay {
    /// Passes on the four packets of the handshake.
    async fn pass_handshake(&mut self) {
        for _ in 0..2 {
            pass_packet(&mut self.caller, &mut self.callee, |_| {}).await;
            pass_packet(&mut self.callee, &mut self.caller, |_| {}).await;
        }
    }
}

async fn pass_packet(from: &mut BoxStream, to: &mut BoxStream, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut magic_and_version = [0; 6];
    from.read_exact(&mut magic_and_version).await.unwrap();
    let mut payload = vec![0; from.read_u16().await.unwrap().into()];
    from.read_exact(&mut payload).await.unwrap();
    edit(&mut payload);
    let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
    to.write_all(&[&magic_and_version[..], &length, &payload].concat()).await.unwrap();
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    seen: &Mutex<Vec<u8>>,
) {
    let mut buffer = vec![0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        seen.lock().extend_from_slice(&buffer[..count]);
        if to.write_all(&buffer[..count]).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[track_caller]
fn assert_refused(result: &Result<(), RpcError>, reason: &str) {
    assert!(matches!(result, Err(RpcError::Refused(text)) if text.contains(reason)), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_encrypted_if_there_is_a_secret_and_both_nodes_offer_it() {
    for (words, offers, is_readable) in [
        ("a", [true, true], false),
        ("a", [true, false], true),
        ("a", [false, true], true),
        ("", [true, true], true),
    ] {
        let pair = Pair::start(words, words).await;
        pair.caller.set_encryption(offers[0]);
        pair.callee.set_encryption(offers[1]);
        let (result, seen) = pair.echo_through(async |relay| relay).await;
        assert_eq!((result, contains(&seen, BODY)), (Ok(()), is_readable), "{words} {offers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_terminates_tls_gets_no_message() {
    let pair = Pair::start("a", "a").await;
    let terminate = async |mut relay: Relay| {
        relay.pass_handshake().await;
        let acceptor = TlsAcceptor::from(Arc::new(tls_config::server()));
        let connector = TlsConnector::from(Arc::new(tls_config::client()));
        let name = addr(CALLEE_PORT).ip().into();
        let caller = Box::new(acceptor.accept(relay.caller).await.unwrap());
        let callee = Box::new(connector.connect(name, relay.callee).await.unwrap());
        Relay { caller, callee }
    };
    let (result, seen) = pair.echo_through(terminate).await;
    assert_refused(&result, "ends at a relay");
    assert_eq!(seen.len(), 2 * 32, "only the two proofs");
    assert!(!pair.callee.is_connected(NodeId::new(1)));
}

#[tokio::test(start_paused = true)]
async fn a_relay_cannot_move_a_session_to_another_handshake() {
    let pair = Pair::start("a", "a").await;
    let exchange = async |mut first: Relay| {
        first.pass_handshake().await;
        let to = Target { node: NodeId::new(2), addr: addr(4) };
        let mut listener = pair.net.bind_tcp(to.addr).await.unwrap();
        pair.caller.send(to, ConnectionClass::Control, 1, Bytes::new());
        let caller = listener.accept().await.unwrap().0;
        let callee = pair.net.connect(addr(CALLEE_PORT)).await.unwrap();
        let mut second = Relay { caller, callee };
        second.pass_handshake().await;
        Relay { caller: first.caller, callee: second.callee }
    };
    assert_refused(&pair.echo_through(exchange).await.0, "ends at a relay");
}

#[tokio::test(start_paused = true)]
async fn a_relay_cannot_remove_an_offer() {
    let remove = |payload: &mut Vec<u8>, is_removed: bool, bytes_after: usize| {
        if is_removed {
            assert_eq!(payload.remove(payload.len() - 1 - bytes_after), 1);
        }
    };
    for (in_hello, in_welcome) in [(true, false), (false, true), (true, true)] {
        let strip = async |Relay { mut caller, mut callee }| {
            pass_packet(&mut caller, &mut callee, |it| remove(it, in_hello, 0)).await;
            pass_packet(&mut callee, &mut caller, |it| remove(it, in_welcome, 32)).await;
            Relay { caller, callee }
        };
        let (result, seen) = Pair::start("a", "a").await.echo_through(strip).await;
        assert_refused(&result, "secrets of the two nodes differ");
        assert!(!contains(&seen, BODY));
    }
}

#[tokio::test(start_paused = true)]
async fn large_messages_pass_full_sockets_in_both_directions() {
    let pair = Pair::start("a", "a").await;
    for size in [1, 301, 16 << 10, (64 << 10) + 1, (1 << 20) + 7] {
        let body: Vec<u8> = (0..251).cycle().take(size).collect();
        let echo = || pair.echo(CALLEE_PORT, &body);
        assert_eq!(echo().await, Ok(()), "{size} bytes");
        assert_eq!(tokio::join!(echo(), echo(), echo()), (Ok(()), Ok(()), Ok(())), "{size} bytes");
    }
}

/// Otherwise a simulation with a secret could not be replayed.
#[tokio::test(start_paused = true)]
async fn the_length_of_a_handshake_does_not_depend_on_random_numbers() {
    let length =
        async || Pair::start("a", "a").await.echo_through(async |relay| relay).await.1.len();
    let first = length().await;
    for _ in 0..20 {
        assert_eq!(length().await, first);
    }
}

async fn start_gossip(net: &Memory, node: u16, words: &str) -> Gossip {
    let (at, seeds) = (addr(node), [addr(1)]);
    let config = GossipConfig {
        advertise: at,
        listen: at,
        secret: secret(words),
        ..config(node.into(), &seeds)
    };
    Gossip::start(Arc::new(net.clone()), config, meta("n")).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_nodes_at_adjacent_steps_of_a_change_of_the_secret_talk() {
    let steps = || ["old", "old new", "new old", "new"].into_iter().enumerate();
    for ((i, first), (j, second)) in steps().flat_map(|a| steps().map(move |b| (a, b))) {
        let (pair, are_adjacent) = (Pair::start(first, second).await, i.abs_diff(j) <= 1);
        let result = pair.echo(CALLEE_PORT, BODY).await;
        let nodes =
            [start_gossip(&pair.net, 1, first).await, start_gossip(&pair.net, 2, second).await];
        sleep(Duration::from_secs(1)).await;
        let alive = nodes.map(|node| node.views().borrow().alive.len());
        if are_adjacent {
            assert_eq!((result, alive), (Ok(()), [2, 2]), "{first} with {second}");
        } else {
            assert_refused(&result, "secrets of the two nodes differ");
            assert_eq!(alive, [1, 1], "{first} with {second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn gossip_with_a_secret_is_encrypted() {
    for (words, version) in [("a", 2), ("", 1)] {
        let net = Memory::default();
        let (seed, mut buffer) = (net.bind_udp(addr(1)).await.unwrap(), vec![0; 1 << 16]);
        let _gossip = start_gossip(&net, 2, words).await;
        let (length, _) = seed.recv_from(&mut buffer).await.unwrap();
        assert_eq!(buffer[4], version);
        assert_eq!(contains(&buffer[..length], b"0000000000000002"), version == 1);
    }
}
