//! Peer connections over real sockets: delivery, order of messages, and errors.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_cluster::{
    Caller, ConnectionClass, Identity, Network, PeerLimits, Peers, Responder, RpcError, Secret,
    Service, SystemNet, Target,
};
use scatterhoard_ring::{ClusterId, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Timeout; far longer than any step needs.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Message kinds of the test service.
const ECHO: u8 = 1;
const HOLD: u8 = 2;
const DROP: u8 = 3;
const REFUSE: u8 = 4;
const NOTE: u8 = 5;

/// Replies according to the message kind, and records the requests.
#[derive(Default)]
struct Recorder {
    asked: Mutex<Vec<(u8, usize, u8)>>,
    held: Mutex<Vec<Responder>>,
    callers: Mutex<Vec<Caller>>,
    closed: Mutex<Vec<u64>>,
    changed: Notify,
}

impl Service for Recorder {
    fn handle(&self, caller: Caller, kind: u8, body: Bytes, reply: Responder) {
        self.asked.lock().push((kind, body.len(), body.first().copied().unwrap_or_default()));
        self.callers.lock().push(caller);
        match kind {
            ECHO => reply.send(body),
            HOLD => self.held.lock().push(reply),
            DROP => drop(reply),
            REFUSE => reply.refuse("not here"),
            _ => {}
        }
        self.changed.notify_one();
    }

    fn connection_closed(&self, connection: u64) {
        self.closed.lock().push(connection);
        self.changed.notify_one();
    }
}

impl Recorder {
    async fn until(&self, what: impl Fn(&Self) -> bool) {
        let waiting = async {
            while !what(self) {
                self.changed.notified().await;
            }
        };
        tokio::time::timeout(TIMEOUT, waiting).await.expect("it happens in time");
    }
}

struct Node {
    id: NodeId,
    addr: SocketAddr,
    peers: Peers,
    recorder: Arc<Recorder>,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

fn identity(number: u64) -> Identity {
    Identity {
        cluster: ClusterId::new(1),
        node: NodeId::new(number),
        secret: None,
        build: "0.1.0".to_owned(),
    }
}

async fn start(identity: Identity, limits: PeerLimits, addr: SocketAddr) -> Node {
    let shutdown = CancellationToken::new();
    let id = identity.node;
    let peers = Peers::new(Arc::new(SystemNet), identity, limits, shutdown.clone());
    let listener = SystemNet.bind_tcp(addr).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let recorder = Arc::new(Recorder::default());
    let serving = tokio::spawn({
        let (peers, recorder) = (peers.clone(), Arc::clone(&recorder));
        async move { peers.serve(listener, recorder).await }
    });
    Node { id, addr, peers, recorder, shutdown, serving }
}

async fn node(number: u64) -> Node {
    start(identity(number), PeerLimits::default(), SocketAddr::from(([127, 0, 0, 1], 0))).await
}

impl Node {
    fn target(&self) -> Target {
        Target { node: self.id, addr: self.addr }
    }

    async fn call(&self, to: Target, kind: u8, body: Bytes) -> Result<Bytes, RpcError> {
        self.peers.call(to, ConnectionClass::Control, kind, body, Instant::now() + TIMEOUT).await
    }

    async fn echo(&self, to: Target) -> Result<Bytes, RpcError> {
        self.call(to, ECHO, Bytes::from_static(b"hello")).await
    }

    async fn end(self) {
        self.shutdown.cancel();
        self.serving.await.unwrap();
        self.peers.wait_stopped().await;
    }
}

fn body(first: u8, bytes: usize) -> Bytes {
    let mut body = vec![7; bytes];
    body[0] = first;
    body.into()
}

#[tokio::test]
async fn a_call_is_answered_and_both_ends_know_each_other() {
    let (a, b) = (node(1).await, node(2).await);
    assert!(!a.peers.is_connected(b.id));
    assert_eq!(a.echo(b.target()).await.unwrap(), "hello");
    assert!(a.peers.is_connected(b.id) && b.peers.is_connected(a.id));
    let caller = b.recorder.callers.lock()[0];
    assert_eq!((caller.node, caller.class), (a.id, ConnectionClass::Control));

    // A call may also go to any node at an address.
    let anyone = Target { node: NodeId::new(0), addr: b.addr };
    assert_eq!(a.echo(anyone).await.unwrap(), "hello");
    assert_eq!(a.call(b.target(), DROP, Bytes::new()).await, Err(RpcError::NoReply));
    let refused = Err(RpcError::Refused("not here".to_owned()));
    assert_eq!(a.call(b.target(), REFUSE, Bytes::new()).await, refused);

    a.end().await;
    b.recorder.until(|recorder| recorder.closed.lock().contains(&caller.connection)).await;
    b.end().await;
}

#[tokio::test]
async fn messages_arrive_in_the_order_of_calls() {
    let (a, b) = (node(1).await, node(2).await);
    let deadline = Instant::now() + TIMEOUT;
    // No future is polled before all are created; the first one has no connection yet.
    let calls: Vec<_> = (0..200_u8)
        .map(|n| {
            if n % 5 == 0 {
                a.peers.send(b.target(), ConnectionClass::Control, NOTE, body(n, 20_000));
            }
            a.peers.call(
                b.target(),
                ConnectionClass::Control,
                ECHO,
                body(n, 1 + usize::from(n) * 100),
                deadline,
            )
        })
        .collect();
    for (call, n) in calls.into_iter().zip(0..200_u8).rev() {
        assert_eq!(call.await.unwrap()[0], n);
    }
    let asked = b.recorder.asked.lock();
    let of = |kind| asked.iter().filter(|asked| asked.0 == kind).map(|asked| asked.2).collect();
    let (echoes, notes): (Vec<u8>, Vec<u8>) = (of(ECHO), of(NOTE));
    assert_eq!(echoes, (0..200).collect::<Vec<_>>());
    assert_eq!(notes, (0..200).step_by(5).collect::<Vec<_>>());
    let positions = asked.iter().map(|asked| asked.2).collect::<Vec<_>>();
    assert!(positions.is_sorted(), "one-way messages keep their place among calls");
}

#[tokio::test]
async fn a_large_message_delays_no_small_one_on_either_lane() {
    let (a, b) = (node(1).await, node(2).await);
    let deadline = Instant::now() + TIMEOUT;
    let call = |lane, kind, body| a.peers.call(b.target(), lane, kind, body, deadline);
    call(ConnectionClass::Bulk, ECHO, body(0, 1)).await.unwrap();
    call(ConnectionClass::Control, ECHO, body(0, 1)).await.unwrap();
    b.recorder.asked.lock().clear();
    let large = 24 << 20;
    let calls = [
        call(ConnectionClass::Bulk, HOLD, body(1, large)),
        call(ConnectionClass::Bulk, HOLD, body(2, large / 2)),
        call(ConnectionClass::Bulk, ECHO, body(3, 10)),
        call(ConnectionClass::Control, ECHO, body(4, 10)),
    ];
    b.recorder.until(|recorder| recorder.asked.lock().len() == 4).await;
    let order: Vec<u8> = b.recorder.asked.lock().iter().map(|asked| asked.2).collect();
    let place = |first| order.iter().position(|of| *of == first).unwrap();
    assert!(place(3) < place(2), "a small one goes between the pieces: {order:?}");
    assert!(place(4) < place(2), "the other lane does not wait: {order:?}");
    assert!(place(2) < place(1), "large ones take turns: {order:?}");
    for reply in b.recorder.held.lock().drain(..) {
        reply.send(body(9, large));
    }
    for (call, bytes) in calls.into_iter().zip([large, large, 10, 10]) {
        assert_eq!(call.await.unwrap().len(), bytes);
    }
}

#[tokio::test]
async fn a_deadline_tells_whether_the_request_may_have_arrived() {
    let (a, b) = (node(1).await, node(2).await);
    a.echo(b.target()).await.unwrap();
    let soon = Instant::now() + Duration::from_millis(300);
    let held = a.peers.call(b.target(), ConnectionClass::Control, HOLD, body(1, 1), soon);
    assert_eq!(held.await, Err(RpcError::DeadlineExceeded { sent: true }));
    // A late reply is ignored.
    b.recorder.held.lock().drain(..).for_each(|reply| reply.send(Bytes::new()));
    assert_eq!(a.echo(b.target()).await.unwrap(), "hello");

    // A listener that accepts connections but sends nothing.
    let mut mute = SystemNet.bind_tcp(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let to = Target { node: NodeId::new(9), addr: mute.local_addr().unwrap() };
    let soon = Instant::now() + Duration::from_millis(50);
    let call = a.peers.call(to, ConnectionClass::Control, ECHO, body(1, 1), soon);
    let (stream, call) = tokio::join!(mute.accept(), call);
    assert_eq!(call, Err(RpcError::DeadlineExceeded { sent: false }));
    drop(stream);
}

#[tokio::test]
async fn a_peer_that_comes_back_is_found_again() {
    let (a, b) = (node(1).await, node(2).await);
    a.echo(b.target()).await.unwrap();
    let held = a.call(b.target(), HOLD, body(1, 1));
    let (addr, target, recorder) = (b.addr, b.target(), Arc::clone(&b.recorder));
    let ending = async {
        recorder.until(|recorder| !recorder.held.lock().is_empty()).await;
        b.end().await;
    };
    let (lost, ()) = tokio::join!(held, ending);
    assert_eq!(lost, Err(RpcError::NoReply));
    recorder.held.lock().clear();
    assert!(!a.peers.is_connected(target.node));
    let unsent = a.echo(target).await.unwrap_err();
    assert!(matches!(unsent, RpcError::NotSent(_)), "{unsent}");
    let at_once = a.echo(target).await.unwrap_err();
    assert!(matches!(at_once, RpcError::NotSent(_)), "{at_once}");

    let b = start(identity(2), PeerLimits::default(), addr).await;
    let again = async {
        while a.echo(b.target()).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, again).await.expect("it is found again");
}

#[tokio::test]
async fn strangers_are_refused_in_words_and_nothing_else_suffers() {
    let (a, b) = (node(1).await, node(2).await);
    let check = async |stranger: Identity, to: Target, words: &str| {
        let limits = PeerLimits::default();
        let addr = SocketAddr::from(([127, 0, 0, 1], 0));
        let stranger = start(stranger, limits, addr).await;
        match stranger.echo(to).await {
            Err(RpcError::Refused(reason)) => assert!(reason.contains(words), "{reason}"),
            other => panic!("{other:?}, not {words}"),
        }
        assert!(!stranger.peers.is_connected(b.id));
    };
    let secret = |content: &str| Secret::parse(content.as_bytes()).ok();
    let other = Identity { cluster: ClusterId::new(2), ..identity(3) };
    check(other, b.target(), "does not talk to").await;
    check(identity(3), Target { node: NodeId::new(8), ..b.target() }, "not 0000000000000008").await;
    check(Identity { secret: secret("x"), ..identity(3) }, b.target(), "has a secret").await;

    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let protected = Identity { secret: secret("x"), ..identity(4) };
    let protected = start(protected, PeerLimits::default(), addr).await;
    let wrong = Identity { secret: secret("y"), ..identity(3) };
    check(wrong, protected.target(), "the secrets of the two nodes differ").await;
    let right =
        start(Identity { secret: secret("x"), ..identity(3) }, PeerLimits::default(), addr).await;
    assert_eq!(right.echo(protected.target()).await.unwrap(), "hello");
    assert_eq!(a.echo(b.target()).await.unwrap(), "hello");
}

#[tokio::test]
async fn different_cluster_names_refuse_each_other_and_a_missing_one_matches_any() {
    for secret in [None, Secret::parse(b"x").ok()] {
        let named = async |number, name: Option<&str>| {
            let identity = Identity { secret: secret.clone(), ..identity(number) };
            let node = start(identity, PeerLimits::default(), ([127, 0, 0, 1], 0).into()).await;
            name.inspect(|name| node.peers.set_cluster_name(name));
            node
        };
        let shop = named(1, Some("shop")).await;
        for other in [named(2, Some("shop")).await, named(3, None).await] {
            assert_eq!(other.echo(shop.target()).await.unwrap(), "hello");
            assert_eq!(shop.echo(other.target()).await.unwrap(), "hello");
        }
        let error = named(4, Some("staging")).await.echo(shop.target()).await.unwrap_err();
        assert!(
            matches!(&error, RpcError::Refused(it) if it.contains("--cluster-name")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn who_learns_its_cluster_leaves_the_others() {
    let (a, b) = (node(1).await, node(2).await);
    let newcomer = Identity { cluster: ClusterId::new(0), ..identity(3) };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let newcomer = start(newcomer, PeerLimits::default(), addr).await;
    assert_eq!(newcomer.echo(b.target()).await.unwrap(), "hello");
    newcomer.peers.set_cluster(ClusterId::new(1));
    assert_eq!(newcomer.echo(b.target()).await.unwrap(), "hello");
    newcomer.peers.set_cluster(ClusterId::new(2));
    assert!(!newcomer.peers.is_connected(b.id));

    a.peers.set_timers("heartbeat 100, election 300-450");
    b.peers.set_timers("heartbeat 250, election 750-1100");
    let refused = a.echo(b.target()).await.unwrap_err();
    assert!(refused.to_string().contains("timers differ"), "{refused}");
}

#[tokio::test]
async fn garbage_and_half_frames_harm_nobody() {
    let limits = PeerLimits { unauthenticated_max: 4, ..PeerLimits::default() };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let (a, b) = (node(1).await, start(identity(2), limits, addr).await);
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"Hrdp", b"Hrdp\x00\x03\xff\xff", b"\0"] {
        let mut stream = SystemNet.connect(b.addr).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut received = Vec::new();
        // The stream may get a reason or a reset, but it is closed.
        let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut received)).await;
        assert!(ended.is_ok(), "{garbage:?}");
        assert_eq!(a.echo(b.target()).await.unwrap(), "hello");
    }
    // Idle connections use up the limit for unauthenticated ones, but not the limit for peers.
    let mut silent = Vec::new();
    for _ in 0..16 {
        silent.push(SystemNet.connect(b.addr).await.unwrap());
    }
    assert_eq!(a.echo(b.target()).await.unwrap(), "hello");
}

#[tokio::test]
async fn idle_connections_keep_no_newcomer_out() {
    let limits = PeerLimits { unauthenticated_max: 4, ..PeerLimits::default() };
    let (a, b) =
        (node(1).await, start(identity(2), limits, SocketAddr::from(([127, 0, 0, 1], 0))).await);
    let mut silent = Vec::new();
    for _ in 0..16 {
        silent.push(SystemNet.connect(b.addr).await.unwrap());
    }
    assert_eq!(a.echo(b.target()).await.unwrap(), "hello");
    // The oldest ones were closed to make room, long before their handshakes timed out.
    let closed = tokio::time::timeout(TIMEOUT, silent[0].read_u8()).await;
    assert!(matches!(closed, Ok(Err(_))), "{closed:?}");
}

#[tokio::test]
async fn too_much_is_refused_before_it_is_sent() {
    let limits = PeerLimits {
        message_bytes_max: 1 << 20,
        control_queue_bytes_max: 1 << 20,
        ..PeerLimits::default()
    };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let (a, b) = (start(identity(1), limits, addr).await, node(2).await);
    let error = a.call(b.target(), ECHO, body(1, (1 << 20) + 1)).await.unwrap_err();
    assert!(matches!(error, RpcError::NotSent(_)), "{error}");
    let deadline = Instant::now() + TIMEOUT;
    let first =
        a.peers.call(b.target(), ConnectionClass::Control, ECHO, body(1, 900_000), deadline);
    let second =
        a.peers.call(b.target(), ConnectionClass::Control, ECHO, body(2, 900_000), deadline).await;
    assert!(matches!(second, Err(RpcError::NotSent(_))), "{second:?}");
    assert_eq!(first.await.unwrap().len(), 900_000);
    // The other end accepts less than we would send, as stated in its handshake.
    let error = b.call(a.target(), ECHO, body(1, 2 << 20)).await.unwrap_err();
    assert!(matches!(error, RpcError::Refused(_)), "{error}");
    assert_eq!(b.echo(a.target()).await.unwrap(), "hello");
}

#[tokio::test]
async fn a_connection_with_too_many_requests_waits_until_some_are_answered() {
    let limits = PeerLimits { requests_count_max: 8, ..PeerLimits::default() };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let (a, b) = (node(1).await, start(identity(2), limits, addr).await);
    let deadline = Instant::now() + TIMEOUT;
    let call =
        |n: u8| a.peers.call(b.target(), ConnectionClass::Control, HOLD, body(n, 1), deadline);
    let calls: Vec<_> = (0..50).map(call).collect();
    let calls = tokio::spawn(futures_util::future::join_all(calls));
    let mut answered = 0;
    while answered < 50 {
        b.recorder.until(|recorder| !recorder.held.lock().is_empty()).await;
        let held: Vec<_> = b.recorder.held.lock().drain(..).collect();
        assert!(held.len() <= 8, "{} at once", held.len());
        answered += held.len();
        held.into_iter().for_each(|reply| reply.send(Bytes::new()));
    }
    assert!(calls.await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_peer_that_falls_silent_is_given_up() {
    let limits = PeerLimits {
        ping_after: Duration::from_millis(40),
        keep_alive_timeout: Duration::from_millis(200),
        ..PeerLimits::default()
    };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let (a, b) = (start(identity(1), limits, addr).await, node(2).await);
    // A proxy that forwards bytes until it is stopped, like an interrupted network.
    let mut listener = SystemNet.bind_tcp(addr).await.unwrap();
    let to = Target { node: b.id, addr: listener.local_addr().unwrap() };
    let cut = CancellationToken::new();
    let passing = tokio::spawn({
        let (cut, b) = (cut.clone(), b.addr);
        async move {
            let mut near = listener.accept().await.unwrap().0;
            let mut far = SystemNet.connect(b).await.unwrap();
            let both = tokio::io::copy_bidirectional(&mut near, &mut far);
            let _ = tokio::time::timeout(TIMEOUT, cut.run_until_cancelled(both)).await;
            std::future::pending::<()>().await;
        }
    });
    assert_eq!(a.echo(to).await.unwrap(), "hello");
    // Idle for several ping intervals: the pongs keep the connection open.
    let idle = a.peers.call(
        to,
        ConnectionClass::Control,
        HOLD,
        body(1, 1),
        Instant::now() + 5 * limits.keep_alive_timeout,
    );
    assert_eq!(idle.await, Err(RpcError::DeadlineExceeded { sent: true }));
    assert!(a.peers.is_connected(b.id));
    cut.cancel();
    assert_eq!(a.call(to, ECHO, body(1, 1)).await, Err(RpcError::NoReply));
    assert!(!a.peers.is_connected(b.id));
    passing.abort();
}

#[tokio::test]
async fn a_silent_connection_is_replaced_once_the_peer_can_be_reached() {
    let limits = PeerLimits {
        ping_after: Duration::from_millis(40),
        keep_alive_timeout: TIMEOUT,
        ..PeerLimits::default()
    };
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    let (a, b) = (start(identity(1), limits, addr).await, node(2).await);
    // The first connection stops forwarding bytes but stays open, as if its next retransmission were far
    // away.
    let mut listener = SystemNet.bind_tcp(addr).await.unwrap();
    let to = Target { node: b.id, addr: listener.local_addr().unwrap() };
    let cut = CancellationToken::new();
    let passing = tokio::spawn({
        let (cut, b) = (cut.clone(), b.addr);
        async move {
            let mut near = listener.accept().await.unwrap().0;
            let mut far = SystemNet.connect(b).await.unwrap();
            let both = tokio::io::copy_bidirectional(&mut near, &mut far);
            let _cut = cut.run_until_cancelled(both).await;
            let mut next = listener.accept().await.unwrap().0;
            let mut far = SystemNet.connect(b).await.unwrap();
            let _ended = tokio::io::copy_bidirectional(&mut next, &mut far).await;
        }
    });
    assert_eq!(a.echo(to).await.unwrap(), "hello");
    cut.cancel();
    assert_eq!(a.echo(to).await, Err(RpcError::NoReply), "it was sent on the silent connection");
    assert_eq!(a.echo(to).await.unwrap(), "hello");
    passing.abort();
}
