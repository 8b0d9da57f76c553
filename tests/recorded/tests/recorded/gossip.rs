//! Gossip datagrams, and the metadata of a node in them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{
    Datagrams, Gossip, GossipConfig, LeaderHint, LinkFault, MemoryAdvert, Network as _, NodeMeta,
    Secret,
};
use scatterhoard_recorded::{Transcript, to_hex};
use scatterhoard_ring::{
    ClusterId, Endpoints, Epoch, Generation, GroupId, MemberState, NodeId, PartitionId,
};
use tokio::time::sleep;

use crate::net::MemoryNet;

/// The first bytes of compressed data (RFC 8878).
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

fn addr(node: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, node], 16_379))
}

/// Node 1 is active and healthy, node 2 is leaving and slow.
fn meta(node: u8) -> NodeMeta {
    let at = |port| SocketAddr::new(addr(node).ip(), port);
    let http = "[::1]:8379".parse().expect("an address");
    let hint = |group, term| LeaderHint { group, generation: Generation::new(11), term };
    NodeMeta {
        name: format!("node-{node}"),
        zone: "zürich".to_owned(),
        version: "0.1.0".to_owned(),
        endpoints: Endpoints { peer: addr(node), listen: at(6379), any_key: at(7379), http },
        epoch: Epoch { generation: Generation::new(12), index: 77 },
        leaderships: vec![
            hint(GroupId::Controller, 3),
            hint(GroupId::Partition(PartitionId::new(31)), 300),
        ],
        memory: MemoryAdvert {
            used_bytes: 1000,
            limit_bytes: 1 << 30,
            evicts: node == 1,
            ..MemoryAdvert::default()
        },
        state: if node == 1 { MemberState::Active } else { MemberState::Leaving },
        slow_since_ms: (node == 2).then_some(1_800_000_000_000),
        is_on_probation: false,
        has_failed_disk: false,
        disk_room_bytes: None,
        links: Default::default(),
    }
}

fn config(node: u8, seeds: Vec<SocketAddr>) -> GossipConfig {
    GossipConfig {
        cluster: ClusterId::new(7),
        node: NodeId::new(node.into()),
        incarnation_ms: 1_800_000_000_000,
        advertise: addr(node),
        listen: addr(node),
        seeds,
        interval: GossipConfig::INTERVAL,
        secret: Some(Secret::parse(b"recorded").expect("not empty")),
    }
}

async fn start(net: &MemoryNet, node: u8, config: GossipConfig) -> Gossip {
    Gossip::start(Arc::new(net.clone()), config, meta(node)).await.expect("the address is free")
}

/// Starts a node without a secret, whose datagrams are not encrypted. Returns it with the socket of its only seed.
async fn start_plain(node: u8) -> (Gossip, Box<dyn Datagrams>) {
    start_plain_with(node, meta(node)).await
}

async fn start_plain_with(node: u8, meta: NodeMeta) -> (Gossip, Box<dyn Datagrams>) {
    let (net, seed) = (MemoryNet::default(), addr(3 - node));
    let socket = net.bind_udp(seed).await.expect("the address is free");
    let config = GossipConfig { secret: None, ..config(node, vec![seed]) };
    (Gossip::start(Arc::new(net), config, meta).await.expect("the address is free"), socket)
}

async fn receive(socket: &dyn Datagrams) -> Vec<u8> {
    let mut buffer = vec![0; 1 << 16];
    let (length, _) = socket.recv_from(&mut buffer).await.expect("a datagram");
    buffer[..length].to_vec()
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_earlier_release_is_seen_until_it_leaves() {
    let (mut transcript, net) = (Transcript::open("5078941/gossip-in.txt"), MemoryNet::default());
    let gossip = start(&net, 1, config(1, Vec::new())).await;
    let socket = net.bind_udp(addr(2)).await.unwrap();
    let seen = || gossip.views().borrow().alive.get(&NodeId::new(2)).map(|it| it.meta.clone());
    for block in transcript.blocks() {
        match block.input().split_once(' ') {
            Some(("after", millis)) => {
                sleep(Duration::from_millis(millis.parse().unwrap())).await;
                socket.send_to(&block.bytes("datagram"), addr(1)).await.unwrap();
            }
            Some(("expect", state)) => {
                sleep(Duration::from_millis(10)).await;
                assert_eq!(seen(), (state == "alive").then(|| meta(2)));
            }
            _ => panic!("{}", block.place()),
        }
    }
}

/// A build may add texts, and compress differently.
#[tokio::test(start_paused = true)]
async fn a_node_of_an_earlier_release_gets_the_texts_that_it_needs() {
    let mut datagrams = Transcript::open("0.1.5/gossip-out.txt");
    let mut texts = Transcript::open("5078941/gossip-out.txt");
    for node in [1, 2] {
        let input = format!("node {node}");
        let block = datagrams.block(&input);
        let (_other, socket) = start_plain(3 - node).await;
        block.record_if_missing("syn", &to_hex(&receive(&*socket).await));

        let (_gossip, socket) = start_plain(node).await;
        let _own_syn = receive(&*socket).await;
        socket.send_to(&block.bytes("syn"), addr(node)).await.unwrap();
        let datagram = receive(&*socket).await;
        block.check_bytes("answer", &datagram);
        let delta = delta_of(datagram);
        for key in ["labels", "ends", "epoch", "leads", "memory", "state", "health"] {
            let text = texts.block(&input).get(key).unwrap().replace("\\n", "\n");
            let entry = [counted(key), counted(&text)].concat();
            let is_sent = delta.windows(entry.len()).any(|it| it == entry);
            assert!(is_sent, "{key} of node {node}: {}", delta.escape_ascii());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_probation_and_the_room_on_a_disk_are_sent_as_by_0_1_6() {
    let (_other, socket) = start_plain(2).await;
    let syn = receive(&*socket).await;
    let meta = NodeMeta { is_on_probation: true, disk_room_bytes: Some(3 << 30), ..meta(1) };
    let (_gossip, socket) = start_plain_with(1, meta).await;
    let _own_syn = receive(&*socket).await;
    socket.send_to(&syn, addr(1)).await.unwrap();
    let delta = delta_of(receive(&*socket).await);
    for block in Transcript::open("0.1.6/gossip-out.txt").blocks() {
        let key = counted(block.input());
        let at = delta.windows(key.len()).position(|it| it == key).expect("the key is sent");
        let (length, rest) = delta[at + key.len()..].split_first_chunk().unwrap();
        block.check("text", str::from_utf8(&rest[..u16::from_le_bytes(*length).into()]).unwrap());
    }
}

/// The part of a plain datagram that has the texts.
fn delta_of(datagram: Vec<u8>) -> Vec<u8> {
    match datagram.windows(4).position(|it| it == ZSTD_MAGIC) {
        Some(at) => zstd::decode_all(&datagram[at..datagram.len() - 1]).expect("one frame"),
        None => datagram,
    }
}

fn counted(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_le_bytes(), text.as_bytes()].concat()
}

#[tokio::test(start_paused = true)]
async fn encrypted_datagrams_of_0_1_1_are_read_and_answered() {
    assert!(!replay_encrypted("0.1.1/gossip.txt").await.has_failed_disk);
}

#[tokio::test(start_paused = true)]
async fn a_failed_disk_of_0_1_2_is_seen() {
    assert!(replay_encrypted("0.1.2/gossip.txt").await.has_failed_disk);
}

#[tokio::test(start_paused = true)]
async fn the_links_and_the_compression_of_0_1_3_are_seen() {
    let NodeMeta { links, memory, .. } = replay_encrypted("0.1.3/gossip.txt").await;
    assert_eq!(Vec::from_iter(links.into_values()), [LinkFault::NoUdp, LinkFault::Broken]);
    let MemoryAdvert { compression, saved_percent, saved_bytes, protected_bytes, .. } = memory;
    assert_eq!(
        (compression, saved_percent, saved_bytes, protected_bytes),
        (1, 210, 3 << 20, 1 << 20)
    );
}

#[tokio::test(start_paused = true)]
async fn the_eviction_policy_of_0_1_4_is_seen() {
    assert_eq!(replay_encrypted("0.1.4/gossip.txt").await.memory.policy, Some(7));
}

#[tokio::test(start_paused = true)]
async fn the_probation_and_the_room_on_the_disk_of_0_1_6_are_seen() {
    let meta = replay_encrypted("0.1.6/gossip.txt").await;
    assert!(meta.is_on_probation && meta.disk_room_bytes > Some(1 << 20), "{meta:?}");
}

/// Returns the metadata of the sender.
async fn replay_encrypted(recording: &str) -> NodeMeta {
    let mut transcript = Transcript::open(recording);
    let mut blocks = transcript.blocks();
    let sender = blocks.next().expect("a sender");
    let cluster =
        ClusterId::new(u128::from_be_bytes(sender.bytes("cluster").try_into().expect("16 bytes")));
    let node = NodeId::new(u64::from_be_bytes(sender.bytes("node").try_into().expect("8 bytes")));
    let net = MemoryNet::default();
    let socket = net.bind_udp(addr(2)).await.expect("the address is free");
    let config = GossipConfig { cluster, ..config(1, Vec::new()) };
    let gossip = start(&net, 1, config).await;
    for block in blocks {
        let millis =
            block.input().strip_prefix("after ").expect("a pause").parse().expect("a number");
        sleep(Duration::from_millis(millis)).await;
        socket.send_to(&block.bytes("datagram"), addr(1)).await.expect("it is sent");
    }
    let seen = gossip.views().borrow().alive.get(&node).expect("it is alive").meta.clone();
    sender.check("labels", &format!("{} {} {}", seen.name, seen.zone, seen.version));
    sender.check_bytes("answer", &receive(&*socket).await);
    seen
}
