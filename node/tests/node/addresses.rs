//! Nodes on hosts with several, changing or reused addresses. A host of the simulation has only one.
//!
//! Time is simulated, unless a test has data folders.

#![expect(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

mod hosts;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_cluster::Network as _;
use scatterhoard_node::settings::{Config, NamedPorts};
use scatterhoard_node::{Environment, Node, WallClock};
use scatterhoard_store::UnixMillis;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};

use self::hosts::{Host, Hosts};

const ALL: [u8; 3] = [1, 2, 3];
const SECOND: Duration = Duration::from_secs(1);

fn ip(network: u8, host: u8) -> IpAddr {
    [10, network, 0, host].into()
}

struct Clock(Instant);

impl WallClock for Clock {
    fn now(&self) -> UnixMillis {
        UnixMillis::new(1_700_000_000_000 + self.0.elapsed().as_millis() as u64)
    }
}

#[derive(Clone)]
struct Site {
    hosts: Arc<Mutex<Hosts>>,
    clock: Arc<Clock>,
    /// The last node of each host.
    nodes: Arc<Mutex<BTreeMap<u8, Arc<Node>>>>,
}

impl Site {
    /// Three hosts that are on all of these networks.
    fn new(networks: &[u8]) -> Self {
        let mut hosts = Hosts::default();
        for host in ALL {
            hosts.assign(host, &Vec::from_iter(networks.iter().map(|&it| ip(it, host))));
        }
        Self {
            hosts: Arc::new(hosts.into()),
            clock: Arc::new(Clock(Instant::now())),
            nodes: Arc::default(),
        }
    }

    async fn with_key() -> Self {
        let site = Self::new(&[1]);
        site.form(|host| site.config(host)).await;
        site.expect(1, 7379, "SET key kept\r\nQUIT\r\n", "+OK\r\n+OK").await;
        site
    }

    /// The settings of `hoard node --advertise NAME`.
    fn config(&self, host: u8) -> Config {
        let name = format!("n{host}");
        let any = |port| SocketAddr::from(([0; 4], port));
        Config {
            listen: any(6379),
            any_key: any(7379),
            http: any(8379),
            peer: any(16_379),
            advertise: Some(self.hosts.lock().names[&name][0]),
            advertise_name: Some(name.clone()),
            named_ports: Some(NamedPorts::default()),
            name: Some(name),
            join: ALL.map(|it| format!("n{it}:16379")).into(),
            protected_mode: false,
            partitions: 1,
            // No test may depend on this timeout.
            replace_after: 3600 * SECOND,
            ..Config::default()
        }
    }

    fn host(&self, number: u8) -> Host {
        Host { all: Arc::clone(&self.hosts), number }
    }

    fn node(&self, host: u8) -> Arc<Node> {
        Arc::clone(&self.nodes.lock()[&host])
    }

    fn advertised(&self, host: u8) -> IpAddr {
        self.node(host).addresses().endpoints().peer.ip()
    }

    async fn listen(&self, host: u8, config: Config) {
        let environment = Environment {
            net: Arc::new(self.host(host)),
            wall: self.clock.clone(),
            ..Environment::system()
        };
        let node = Node::listen(config, environment).await.unwrap();
        self.nodes.lock().insert(host, Arc::new(node));
    }

    /// Runs nodes on a host, as `hoard node` does.
    async fn start(&self, host: u8, config: Config) {
        self.listen(host, config.clone()).await;
        let site = self.clone();
        tokio::spawn(async move {
            loop {
                let node = site.node(host);
                if node.join_or_create().await.is_ok() {
                    node.stopped().await;
                }
                let Some(next) = node.config_to_rejoin(config.clone()) else { return };
                node.shutdown().await;
                site.listen(host, next).await;
            }
        });
    }

    async fn form(&self, config: impl Fn(u8) -> Config) {
        for host in ALL {
            self.start(host, config(host)).await;
        }
        self.expect_cluster().await;
    }

    /// Repeats a request until its response has this part, and returns the response.
    async fn expect(&self, host: u8, port: u16, request: &str, part: &str) -> String {
        let deadline = Instant::now() + 120 * SECOND;
        loop {
            let ip = self.hosts.lock().names[&format!("n{host}")][0];
            let mut response = String::new();
            if let Ok(mut stream) = self.host(host).connect((ip, port).into()).await {
                stream.write_all(request.as_bytes()).await.unwrap();
                stream.read_to_string(&mut response).await.unwrap();
            }
            if response.contains(part) {
                return response;
            }
            assert!(Instant::now() < deadline, "n{host} lacks {part:?}: {response}");
            sleep(SECOND / 5).await;
        }
    }

    async fn expect_page(&self, host: u8, path: &str, part: &str) -> String {
        self.expect(host, 8379, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"), part)
            .await
    }

    async fn expect_cluster(&self) {
        for host in ALL {
            self.expect(host, 6379, "CLUSTER INFO\r\nQUIT\r\n", "cluster_known_nodes:3").await;
            self.expect_page(host, "/ready?cluster", "200 OK").await;
        }
    }

    async fn expect_key(&self) {
        self.expect_cluster().await;
        for host in ALL {
            self.expect(host, 7379, "GET key\r\nQUIT\r\n", "kept").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_create_a_cluster_although_their_lists_have_other_addresses_than_they_advertise() {
    for listed in [&[1][..], &[1, 2]] {
        let site = Site::new(&[1, 2]);
        for host in ALL {
            site.hosts
                .lock()
                .names
                .insert(format!("n{host}"), listed.iter().map(|&it| ip(it, host)).collect());
        }
        site.form(|host| Config {
            advertise: Some(ip(2, host)),
            named_ports: None,
            ..site.config(host)
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn udp_is_not_blamed_if_hosts_answer_from_other_addresses_than_they_advertise() {
    let site = Site::new(&[1]);
    for host in ALL {
        // A host sends from its lowest address.
        site.hosts.lock().assign(host, &[ip(1, 100 + host), ip(1, host)]);
    }
    site.form(|host| Config { named_ports: None, ..site.config(host) }).await;
    sleep(20 * SECOND).await;
    let status = site.expect_page(1, "/api/status", "10.1.0.101").await;
    assert!(!status.contains("UDP"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_second_address_blocks_the_creation() {
    let site = Site::new(&[1]);
    site.hosts.lock().assign(3, &[ip(1, 3), ip(2, 3)]);
    for host in ALL {
        site.start(host, site.config(host)).await;
    }
    sleep(10 * SECOND).await;
    site.expect_page(1, "/ready", "no answer from {10.2.0.3:16379}").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_advertises_the_address_that_routes_to_the_others_even_if_their_names_are_late() {
    let site = Site::new(&[1]);
    site.hosts.lock().assign(1, &[ip(0, 1), ip(1, 1)]);
    site.hosts.lock().names.retain(|name, _| name == "n1");
    let mapped = SocketAddr::new(ip(0, 1), 7000);
    let config = Config {
        advertise_listen: Some(mapped),
        advertise_any_key: Some(mapped),
        named_ports: Some(NamedPorts { listen: true, ..NamedPorts::default() }),
        ..site.config(1)
    };
    site.start(1, config).await;
    sleep(5 * SECOND).await;
    assert_eq!(site.advertised(1), ip(0, 1));
    for host in [2, 3] {
        site.hosts.lock().assign(host, &[ip(1, host)]);
        site.start(host, site.config(host)).await;
    }
    site.expect_cluster().await;
    let endpoints = site.node(1).addresses().endpoints();
    assert_eq!([endpoints.peer.ip(), endpoints.listen.ip()], [ip(1, 1); 2]);
    assert_eq!(endpoints.any_key, mapped, "this host was given explicitly");
}

#[tokio::test(start_paused = true)]
async fn each_member_whose_host_moves_joins_again_there() {
    let site = Site::with_key().await;
    for host in ALL {
        let old = site.node(host);
        site.hosts.lock().assign(host, &[ip(1, 10 + host)]);
        tokio::time::timeout(120 * SECOND, old.stopped()).await.expect("it is removed");
        sleep(5 * SECOND).await;
        site.expect_key().await;
        assert_eq!(site.advertised(host), ip(1, 10 + host));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_resolver_only_delays_a_start_and_a_move() {
    let site = Site::new(&[1]);
    site.hosts.lock().assign(1, &[ip(0, 1), ip(1, 1)]);
    site.hosts.lock().lookup_time = SECOND * 11 / 10;
    site.form(|host| Config {
        join: ALL.map(|it| format!("{}:16379", ip(1, it))).into(),
        ..site.config(host)
    })
    .await;
    let old = site.node(2);
    site.hosts.lock().assign(2, &[ip(1, 12)]);
    tokio::time::timeout(120 * SECOND, old.stopped()).await.expect("it is removed");
    sleep(5 * SECOND).await;
    site.expect_cluster().await;
    assert_eq!([1, 2].map(|it| site.advertised(it)), [ip(1, 1), ip(1, 12)]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_holds_the_floating_address_of_its_cluster_creates_no_other() {
    let site = Site::new(&[1]);
    site.hosts.lock().assign(1, &[ip(1, 1), ip(1, 9)]);
    let join = vec![format!("{}:16379", ip(1, 9))];
    site.start(1, Config { join, named_ports: None, ..site.config(1) }).await;
    sleep(10 * SECOND).await;
    site.expect_page(1, "/ready", "not a member").await;
}

#[tokio::test(start_paused = true)]
async fn a_majority_that_moves_keeps_its_data_and_names_both_addresses() {
    for moved in [&ALL[..], &ALL[..2]] {
        let site = Site::with_key().await;
        let ids = ALL.map(|it| site.node(it).id());
        moved.iter().for_each(|&it| site.hosts.lock().assign(it, &[ip(1, 10 + it)]));
        sleep(20 * SECOND).await;
        let warning = "n1 advertises 10.1.0.1, but its host has moved to 10.1.0.11";
        site.expect_page(1, "/api/status", warning).await;
        moved.iter().for_each(|&it| site.hosts.lock().assign(it, &[ip(1, it)]));
        site.expect_key().await;
        assert_eq!(ALL.map(|it| site.node(it).id()), ids);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_cluster_name_does_not_join() {
    let site = Site::new(&[1]);
    let named =
        |host, name: &str| Config { cluster_name: Some(name.to_owned()), ..site.config(host) };
    site.form(|host| if host == 3 { site.config(host) } else { named(host, "shop") }).await;
    site.hosts.lock().assign(4, &[ip(1, 4)]);
    site.start(4, Config { join: vec!["n1:16379".to_owned()], ..named(4, "staging") }).await;
    site.expect_page(4, "/ready", "different values of --cluster-name").await;
}

#[tokio::test]
async fn a_folder_keeps_its_address_and_is_not_blamed_at_that_of_another_node() {
    let site = Site::new(&[1]);
    let folders = tempfile::tempdir().unwrap();
    let config = |host: u8| Config {
        data_dir: Some(folders.path().join(host.to_string())),
        ..site.config(host)
    };
    site.form(config).await;
    join_all(ALL.map(|it| site.node(it)).iter().map(|it| it.shutdown())).await;

    site.hosts.lock().assign(2, &[ip(2, 2)]);
    site.hosts.lock().assign(3, &[ip(2, 3), ip(1, 3)]);
    site.listen(3, Config { join: vec!["n2:16379".to_owned()], ..config(3) }).await;
    assert_eq!(site.advertised(3), ip(1, 3));
    site.node(3).shutdown().await;

    site.hosts.lock().assign(1, &[ip(1, 2)]);
    site.start(1, config(1)).await;
    let reasons = site.expect_page(1, "/ready", "n2 (10.1.0.2:16379)").await;
    assert!(!reasons.contains("is empty, older"), "{reasons}");
    site.node(1).shutdown().await;
}
