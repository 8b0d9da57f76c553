//! The traffic of each cluster version: three nodes with data folders run `version_N.scenario`, as processes of the
//! release with that version did.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::future::join_all;
use scatterhoard_node::PersistenceMode;

use super::*;

const SENTINEL: u16 = 26_379;
/// Enough for a start or a reshape, and for the moves of replicas and leaders after it.
const PAUSE: Duration = Duration::from_secs(6);

/// The kinds of requests that each cluster version adds.
const KINDS: [&str; 6] = [
    "5078941/request-kinds.txt",
    "0.1.1/request-kinds.txt",
    "0.1.2/request-kinds.txt",
    "0.1.3/request-kinds.txt",
    "0.1.4/request-kinds.txt",
    "0.1.5/request-kinds.txt",
];

impl Cluster {
    async fn start_with_folders(&mut self, folder: &Path, version: ClusterVersion, seed: u64) {
        let starts = (1..=3).map(async |number| {
            let config = NodeConfig {
                join: (1..=3).map(|other| addr(other, PEER_PORT).to_string()).collect(),
                sentinel: (number < 3).then(|| addr(number, SENTINEL)),
                data_dir: Some(folder.join(number.to_string())),
                fsync: Some(PersistenceMode::Always),
                cluster_version_max: version,
                ..config(number)
            };
            (number, self.start(config, seed + u64::from(number)).await)
        });
        self.nodes = join_all(starts).await;
        sleep(PAUSE).await;
        self.find_leader().await;
    }

    async fn stop(&mut self) {
        join_all(self.nodes.drain(..).map(async |(_, node)| node.shutdown().await)).await;
    }

    async fn run_scenario(&mut self, folder: &Path, version: ClusterVersion) {
        let mut clients = BTreeMap::new();
        let mut id = String::new();
        let path = scatterhoard_recorded::path(format!(
            "tests/recorded/traffic/version_{version}.scenario"
        ));
        for line in std::fs::read_to_string(path).expect("it exists").lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("" | "#", _) => {}
                ("settle", _) => sleep(PAUSE).await,
                ("block", "udp") => self.net.block_udp(),
                ("cut", "f g") => self.net.cut([1, 2].map(|at| addr(self.nodes[at].0, PEER_PORT))),
                ("close", names) => names.split(' ').for_each(|name| drop(clients.remove(name))),
                ("together", command) => {
                    let node = self.nodes[1].0;
                    let mut both =
                        [self.client(node, ANY_KEY).await, self.client(node, ANY_KEY).await];
                    join_all(both.iter_mut().map(|client| client.call(command))).await;
                }
                ("restart", _) => {
                    clients.clear();
                    self.stop().await;
                    self.start_with_folders(folder, version, 10).await;
                }
                (name, rest) => {
                    let node = self.nodes["lfg".find(&name[..1]).expect(line)].0;
                    let (command, expected) = rest.split_once(" => ").expect(line);
                    let reply = if command.contains(" /api/") {
                        let request =
                            format!("{command} HTTP/1.1\r\nHost: localhost\r\nX-Hoard: 1\r\n");
                        self.client(node, HTTP).await.call(&request).await
                    } else {
                        if !clients.contains_key(name) {
                            clients.insert(name.to_owned(), self.client(node, ANY_KEY).await);
                        }
                        let pipeline = command.replace("$ID", &id).replace(" ; ", "\r\n");
                        clients.get_mut(name).expect(line).call(&pipeline).await
                    };
                    assert!(reply.contains(expected), "{line}: {reply}");
                    if command == "CLIENT ID" {
                        id = reply[1..].trim_end().to_owned();
                    }
                }
            }
        }
    }
}

impl Client {
    /// Returns the reply, with the pushes before it.
    async fn call(&mut self, line: &str) -> String {
        self.send(line).await;
        sleep(200 * MS).await;
        self.receive().await
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_exchange_the_messages_of_0_1_1_and_no_other_kinds() {
    check(ClusterVersion::new(2), "0.1.1/traffic.txt").await;
}

#[tokio::test(start_paused = true)]
async fn nodes_exchange_the_messages_of_0_1_2_and_no_other_kinds() {
    check(ClusterVersion::new(3), "0.1.2/traffic.txt").await;
}

#[tokio::test(start_paused = true)]
async fn nodes_exchange_the_messages_of_0_1_3_and_no_other_kinds() {
    check(ClusterVersion::new(4), "0.1.3/traffic.txt").await;
}

#[tokio::test(start_paused = true)]
async fn nodes_exchange_the_messages_of_0_1_4_and_no_other_kinds() {
    check(ClusterVersion::new(5), "0.1.4/traffic.txt").await;
}

async fn check(version: ClusterVersion, recording: &str) {
    let exchanges = run(version).await;
    for block in Transcript::open(recording).blocks() {
        match block.input() {
            // It needs `divide-plain-multi`, which version 3 lacks.
            "MSET in two slots" => assert_occurs(block, &run(ClusterVersion::new(4)).await),
            _ => assert_occurs(block, &exchanges),
        }
    }
    assert_known_kinds(version, &exchanges);
}

pub(super) async fn run(version: ClusterVersion) -> Vec<Exchange> {
    let folder = tempfile::tempdir().expect("writable");
    let wall = Arc::new(SimulatedClock(Instant::now()));
    let mut cluster = Cluster { net: MemoryNet::default(), wall, nodes: Vec::new() };
    cluster.start_with_folders(folder.path(), version, 0).await;
    cluster.run_scenario(folder.path(), version).await;
    cluster.stop().await;
    cluster.net.exchanges()
}

pub(super) fn assert_known_kinds(version: ClusterVersion, exchanges: &[Exchange]) {
    let mut kinds = Vec::from_iter(KINDS[..version.number().into()].iter().map(Transcript::open));
    let kinds = kinds.iter_mut().flat_map(Transcript::blocks).flat_map(|it| it.bytes("number"));
    let of_raft = 0x10..=0x1c;
    let known = BTreeSet::from_iter(kinds.chain(of_raft));
    let unknown = exchanges.iter().find(|it| !known.contains(&it.kind));
    assert_eq!(unknown, None, "version {version} lacks this kind");
}
