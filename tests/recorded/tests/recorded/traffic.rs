//! Whole nodes of this build send the requests that nodes of the last release sent in the same situations, and give the same
//! responses. This covers the senders, and the messages that have no codec of their own.

mod scenarios;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{BoxStream, Network as _};
use scatterhoard_node::settings::Config;
use scatterhoard_node::{AnyKeyReads, ClusterVersion, Environment, Node, WallClock};
use scatterhoard_recorded::{Block, Transcript, to_hex};
use scatterhoard_store::UnixMillis;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::net::{Exchange, Fault, MemoryNet, PEER_PORT};

const MS: Duration = Duration::from_millis(1);
/// Enough for a join, and for the moves of replicas and leaders after it.
const SETTLING_TIME: Duration = Duration::from_secs(20);
/// The cluster version of release 0.1.6.
const VERSION_7: ClusterVersion = ClusterVersion::new(7);
/// The kinds of requests that each cluster version up to that one adds.
const KINDS: [&str; 7] = [
    "5078941/request-kinds.txt",
    "0.1.1/request-kinds.txt",
    "0.1.2/request-kinds.txt",
    "0.1.3/request-kinds.txt",
    "0.1.4/request-kinds.txt",
    "0.1.5/request-kinds.txt",
    "0.1.6/request-kinds.txt",
];
const FORWARD: u8 = 0x26;
const LISTEN: u16 = 6379;
const ANY_KEY: u16 = 7379;
const HTTP: u16 = 8379;

struct SimulatedClock(Instant);

impl WallClock for SimulatedClock {
    fn now(&self) -> UnixMillis {
        UnixMillis::new(1_800_000_000_000 + self.0.elapsed().as_millis() as u64)
    }
}

fn addr(node: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, node], port))
}

fn config(number: u8) -> Config {
    Config {
        name: Some(format!("n{number}")),
        listen: addr(number, LISTEN),
        any_key: addr(number, ANY_KEY),
        http: addr(number, HTTP),
        peer: addr(number, PEER_PORT),
        partitions: 1,
        cluster_version_max: VERSION_7,
        ..Config::default()
    }
}

struct Cluster {
    net: MemoryNet,
    wall: Arc<SimulatedClock>,
    nodes: Vec<(u8, Node)>,
}

impl Cluster {
    async fn add(&mut self, number: u8) {
        let config = Config {
            join: self.nodes.iter().map(|(other, _)| addr(*other, PEER_PORT).to_string()).collect(),
            any_key_reads: AnyKeyReads::Near,
            ..config(number)
        };
        self.nodes.push((number, self.start(config, number.into()).await));
        sleep(SETTLING_TIME).await;
    }

    async fn start(&self, config: Config, seed: u64) -> Node {
        let net = Arc::new(self.net.of_peer(config.peer));
        let wall = Arc::clone(&self.wall);
        let environment = Environment { net, wall, seed, state_dir: None };
        Node::start(config, environment).await.expect("it starts")
    }

    async fn client(&self, node: u8, port: u16) -> Client {
        Client(self.net.connect(addr(node, port)).await.expect("the node listens"))
    }

    /// Moves the leader of the partition to the first place.
    async fn find_leader(&mut self) {
        for at in 0..self.nodes.len() {
            let mut client = self.client(self.nodes[at].0, LISTEN).await;
            client.send("EXISTS k").await;
            if client.receive().await.starts_with(':') {
                return self.nodes.swap(0, at);
            }
        }
        panic!("the partition has no leader");
    }

    /// Commands on a node that does not lead the partition.
    async fn run_commands(&mut self) {
        self.find_leader().await;
        let (leader, follower) = (self.nodes[0].0, self.nodes[1].0);
        let mut other = self.client(leader, ANY_KEY).await;
        let mut client = self.client(follower, ANY_KEY).await;
        client.expect("SET k v", "+OK").await;
        client.expect("GET k", "$1\r\nv").await;
        other.expect("SET k w", "+OK").await;
        client.expect("DBSIZE", ":1").await;
        client.expect("SCRIPT FLUSH", "+OK").await;

        client.expect("BLPOP l 0.05", "*-1").await;
        let mut worker = self.blocked_client(follower).await;
        other.expect("RPUSH l x", ":1").await;
        assert_eq!(worker.receive().await, "*2\r\n$1\r\nl\r\n$1\r\nx\r\n");
        other.expect("RPUSH l x", ":1").await;
        client.expect("BLPOP l 0", "*2").await;

        self.net.disturb_next_reply(FORWARD, Fault::Disconnect);
        client.expect("INCR n", ":1").await;
        // A client disconnects while its pop is forwarded.
        let worker = self.blocked_client(follower).await;
        self.net.disturb_next_reply(FORWARD, Fault::Delay(500 * MS));
        other.expect("RPUSH l y", ":1").await;
        drop(worker);
        sleep(1000 * MS).await;

        other.expect("SUBSCRIBE c", "*3").await;
        client.expect("PUBLISH c hi", ":1").await;
        assert!(other.receive().await.ends_with("hi\r\n"));
        for (node, _) in &self.nodes {
            let mut client = self.client(*node, ANY_KEY).await;
            client.expect("HELLO 3", "%").await;
            client.expect("SELECT 5", "+OK").await;
            client.expect("HSET h f v", ":").await;
            client.expect("FUNCTION FLUSH", "+OK").await;
        }
        let request = "GET /api/events HTTP/1.1\r\nHost: localhost\r\n";
        self.client(follower, HTTP).await.expect(request, "HTTP/1.1 200").await;
    }

    async fn blocked_client(&self, node: u8) -> Client {
        let mut client = self.client(node, ANY_KEY).await;
        client.send("BLPOP l 0").await;
        sleep(3000 * MS).await;
        client
    }
}

struct Client(BoxStream);

impl Client {
    async fn send(&mut self, line: &str) {
        self.0.write_all(format!("{line}\r\n").as_bytes()).await.expect("connected");
    }

    async fn receive(&mut self) -> String {
        let mut reply = Vec::with_capacity(1 << 16);
        let read = timeout(SETTLING_TIME, self.0.read_buf(&mut reply)).await;
        read.expect("a reply").expect("connected");
        String::from_utf8_lossy(&reply).into_owned()
    }

    /// Also waits for the messages that follow the reply.
    async fn expect(&mut self, line: &str, start: &str) {
        self.send(line).await;
        let reply = self.receive().await;
        assert!(reply.starts_with(start), "{line}: {reply}");
        sleep(200 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_exchange_the_messages_of_0_1_6_and_no_other_kinds() {
    let wall = Arc::new(SimulatedClock(Instant::now()));
    let mut cluster = Cluster { net: MemoryNet::default(), wall, nodes: Vec::new() };
    for number in 1..=3 {
        cluster.add(number).await;
    }
    cluster.run_commands().await;
    cluster.add(4).await;
    cluster.find_leader().await;
    cluster.nodes.remove(0).1.leave(SETTLING_TIME).await;
    sleep(SETTLING_TIME).await;
    cluster.find_leader().await;
    cluster.nodes.remove(0).1.shutdown().await;
    sleep(SETTLING_TIME).await;
    cluster.find_leader().await;

    let mut exchanges = cluster.net.exchanges();
    exchanges.extend(scenarios::run_all().await);
    assert_known_kinds(&exchanges);
    let mut transcript = Transcript::open("0.1.6/traffic.txt");
    let mut blocks = transcript.blocks();
    let timers = blocks.next().unwrap().bytes("timers");
    let has_timers = |hello: &Vec<u8>| hello.windows(timers.len()).any(|it| it == timers);
    assert!(cluster.net.hellos().iter().any(has_timers), "0.1.6 refuses another text of timers");
    let missing = Vec::from_iter(blocks.filter_map(|block| absence(block, &exchanges)));
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

fn assert_known_kinds(exchanges: &[Exchange]) {
    let mut kinds = KINDS.map(Transcript::open);
    let kinds = kinds.iter_mut().flat_map(Transcript::blocks).flat_map(|it| it.bytes("number"));
    let of_raft = 0x10..=0x1c;
    let known = BTreeSet::from_iter(kinds.chain(of_raft));
    let unknown = exchanges.iter().find(|it| !known.contains(&it.kind));
    assert_eq!(unknown, None, "version {VERSION_7} lacks this kind");
}

/// A report if no exchange is the recorded one.
fn absence(block: &Block, exchanges: &[Exchange]) -> Option<String> {
    let (kind, request) = (block.bytes("kind")[0], block.pattern("request"));
    let response = block.get("response").map(|_| block.pattern("response"));
    let of_kind: BTreeSet<_> = exchanges.iter().filter(|it| it.kind == kind).collect();
    let occurs = of_kind.iter().any(|it| {
        request.matches(&it.request)
            && match (&response, &it.response) {
                (Some(pattern), Some(body)) => pattern.matches(body),
                (pattern, body) => pattern.is_none() && body.is_none(),
            }
    });
    let text = |it: &&Exchange| (to_hex(&it.request), it.response.as_deref().map(to_hex));
    (!occurs).then(|| {
        let examples: Vec<_> = of_kind.iter().take(20).map(text).collect();
        format!("{} did not occur; this kind had {examples:#?}", block.place())
    })
}
