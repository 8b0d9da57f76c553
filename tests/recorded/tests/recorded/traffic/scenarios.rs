//! Three nodes with data folders run each scenario, as processes of the last release did. `version_N.scenario` causes the
//! messages that cluster version N has added.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::future::join_all;
use scatterhoard_node::PersistenceMode;

use super::*;

const SENTINEL: u16 = 26_379;
/// Enough for a start or a reshape, and for the moves of replicas and leaders after it.
const PAUSE: Duration = Duration::from_secs(6);

impl Cluster {
    async fn start_with_folders(&mut self, folder: &Path, seed: u64) {
        let starts = (1..=3).map(async |number| {
            let config = Config {
                join: (1..=3).map(|other| addr(other, PEER_PORT).to_string()).collect(),
                sentinel: (number < 3).then(|| addr(number, SENTINEL)),
                data_dir: Some(folder.join(number.to_string())),
                fsync: Some(PersistenceMode::Always),
                // Longer than the pause between two commands, so that followers answer reads.
                near_staleness_max: Duration::from_secs(5),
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

    async fn run_scenario(&mut self, folder: &Path, name: &str) {
        let mut clients = BTreeMap::new();
        let mut id = String::new();
        let path = scatterhoard_recorded::path("tests/recorded/traffic").join(name);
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
                    self.start_with_folders(folder, 10).await;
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

pub(super) async fn run_all() -> Vec<Exchange> {
    let mut exchanges = Vec::new();
    for version in 2..=VERSION_7.number() {
        let folder = tempfile::tempdir().expect("writable");
        let wall = Arc::new(SimulatedClock(Instant::now()));
        let mut cluster = Cluster { net: MemoryNet::default(), wall, nodes: Vec::new() };
        cluster.start_with_folders(folder.path(), 0).await;
        cluster.run_scenario(folder.path(), &format!("version_{version}.scenario")).await;
        cluster.stop().await;
        exchanges.extend(cluster.net.exchanges());
    }
    exchanges
}
