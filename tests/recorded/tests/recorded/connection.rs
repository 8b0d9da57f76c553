//! Handshake and frames. The test stands between a caller and a callee of this build. To each of them, it is a node of
//! 5078941: it passes on only what has the recorded form, and computes the proofs itself.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::{
    BoxStream, Caller, ConnectionClass, Identity, Network as _, PeerLimits, Peers, Responder,
    RpcError, Secret, Service, Target,
};
use scatterhoard_recorded::{Block, Transcript, to_hex};
use scatterhoard_ring::{ClusterId, NodeId};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::net::{MemoryNet, packet, read_frame, read_packet};

const SECRET: &[u8] = b"recorded";
const CALLER: u8 = 1;
const CALLEE: u8 = 2;
const ACCEPTED: &[u8] = &[0];
const PROOF_BYTES: usize = 32;
const FRAGMENT_FLAG: u8 = 0x10;

const ECHO: u8 = 0x20;
const REFUSE: u8 = 0x21;
const DROP: u8 = 0x22;
const NOTE: u8 = 0x23;

struct Answers(mpsc::UnboundedSender<Bytes>);

impl Service for Answers {
    fn handle(&self, _: Caller, kind: u8, body: Bytes, reply: Responder) {
        match kind {
            ECHO => reply.send(body),
            REFUSE => reply.refuse("busy"),
            NOTE => self.0.send(body).expect("the test listens"),
            _ => drop(reply),
        }
    }
}

fn peers(net: &MemoryNet, node: u64) -> Peers {
    let identity = Identity {
        cluster: ClusterId::new(7),
        node: NodeId::new(node),
        secret: Some(Secret::parse(SECRET).expect("not empty")),
        build: "0.1.0".to_owned(),
    };
    let limits = PeerLimits { message_bytes_max: 1 << 20, ..PeerLimits::default() };
    let peers = Peers::new(Arc::new(net.clone()), identity, limits, CancellationToken::new());
    peers.set_timers("[100, 300, 450]");
    peers
}

/// A proof of the secret, as 5078941 computes it.
fn proof(role: u8, hello: &[u8], welcome: &[u8]) -> [u8; PROOF_BYTES] {
    let key = blake3::derive_key("scatterhoard peer handshake v1", SECRET);
    let covered = [&[role][..], &(hello.len() as u64).to_be_bytes(), hello, welcome].concat();
    *blake3::keyed_hash(&key, &covered).as_bytes()
}

/// Checks a hello or welcome, and returns the recorded one. A build may append bytes, and choose another nonce.
fn check_greeting(block: &mut Block, actual: &[u8], nonce_at: usize) -> Vec<u8> {
    block.record_if_missing("bytes", &to_hex(actual));
    let (recorded, nonce) = (block.bytes("bytes"), nonce_at..nonce_at + PROOF_BYTES);
    let mut start = actual[..recorded.len().min(actual.len())].to_vec();
    start[nonce.clone()].copy_from_slice(&recorded[nonce]);
    block.check_bytes("bytes", &start);
    recorded
}

async fn shake_hands(transcript: &mut Transcript, caller: &mut BoxStream, callee: &mut BoxStream) {
    let hello = read_packet(caller).await.expect("connected");
    let old_hello = check_greeting(transcript.block("hello"), &hello, 42);

    callee.write_all(&packet(&old_hello)).await.expect("connected");
    let response = read_packet(callee).await.expect("connected");
    let response = response.strip_prefix(ACCEPTED).expect("the hello is accepted");
    let (welcome, its_proof) = response.split_last_chunk().expect("it has a proof");
    let old_welcome = check_greeting(transcript.block("welcome"), welcome, 33);
    assert_eq!(*its_proof, proof(CALLEE, &old_hello, welcome));
    callee.write_all(&packet(&proof(CALLER, &old_hello, welcome))).await.expect("connected");
    assert_eq!(read_packet(callee).await.expect("connected"), ACCEPTED);

    let response = [ACCEPTED, &old_welcome, &proof(CALLEE, &hello, &old_welcome)].concat();
    caller.write_all(&packet(&response)).await.expect("connected");
    assert_eq!(read_packet(caller).await.expect("connected"), proof(CALLER, &hello, &old_welcome));
    caller.write_all(&packet(ACCEPTED)).await.expect("connected");
}

/// Passes on a message of one frame or two fragments.
async fn relay(block: &mut Block, label: &str, from: &mut BoxStream, to: &mut BoxStream) {
    let mut frames = read_frame(from).await.expect("connected");
    if frames[5] & FRAGMENT_FLAG != 0 {
        frames.extend(read_frame(from).await.expect("connected"));
    }
    block.check_bytes(label, &frames);
    to.write_all(&frames).await.expect("connected");
}

#[tokio::test(start_paused = true)]
async fn caller_and_callee_talk_to_an_earlier_release() {
    let (mut transcript, net) = (Transcript::open("5078941/connection.txt"), MemoryNet::default());
    let [own_addr, callee_addr] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let (server, listener) = (peers(&net, 2), net.bind_tcp(callee_addr).await.unwrap());
    let (notes, mut noted) = mpsc::unbounded_channel();
    tokio::spawn(async move { server.serve(listener, Arc::new(Answers(notes))).await });
    let mut listener = net.bind_tcp(own_addr).await.unwrap();
    let (client, target) = (peers(&net, 1), Target { node: NodeId::new(2), addr: own_addr });

    client.send(target, ConnectionClass::Bulk, NOTE, "note".into());
    let caller = &mut listener.accept().await.unwrap().0;
    let callee = &mut net.connect(callee_addr).await.unwrap();
    shake_hands(&mut transcript, caller, callee).await;
    relay(transcript.block("one-way message"), "request", caller, callee).await;
    assert_eq!(noted.recv().await.unwrap(), "note");

    let (short, long) = (Bytes::from("hi"), Bytes::from(vec![b'x'; (256 << 10) + 3]));
    for (name, kind, body, expected) in [
        ("call with a reply", ECHO, &short, Ok(short.clone())),
        ("refused call", REFUSE, &short, Err(RpcError::Refused("busy".to_owned()))),
        ("call without a reply", DROP, &short, Err(RpcError::NoReply)),
        ("call and reply in fragments", ECHO, &long, Ok(long.clone())),
    ] {
        let deadline = Instant::now() + Duration::from_secs(1);
        let call = client.call(target, ConnectionClass::Bulk, kind, body.clone(), deadline);
        relay(transcript.block(name), "request", caller, callee).await;
        relay(transcript.block(name), "response", callee, caller).await;
        assert!(call.await == expected, "{name}");
    }

    // Both ends are idle, so each sends a ping, and answers that of the other.
    let keep_alive = transcript.block("keep-alive");
    let ping = read_frame(caller).await.unwrap();
    keep_alive.check_bytes("ping", &ping);
    callee.write_all(&ping).await.unwrap();
    let mut frame = ping.clone();
    while frame == ping {
        frame = read_frame(callee).await.unwrap();
    }
    keep_alive.check_bytes("pong", &frame);
}
