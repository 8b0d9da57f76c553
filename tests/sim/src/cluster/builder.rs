//! Configuration and start of a simulated cluster.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use rand::SeedableRng;
use rand::rngs::StdRng;
use scatterhoard_node::settings::Config;
use scatterhoard_node::{AnyKeyOrder, AnyKeyReads, ClusterVersion, Roles};
use scatterhoard_ring::PersistenceMode;
use scatterhoard_store::Policy;
use turmoil::Sim;

use super::{Cluster, LATENCY_MAX, LATENCY_MIN, Names, TEST_CLIENT_HOST, TICK, pods};
use crate::disk::FOLDER;
use crate::getrandom;
use crate::host::PEER;
use crate::invariants::Invariants;
use crate::links::Links;
use crate::trace::Trace;
use scatterhoard_check::history::Recorder;

/// Limit for segments in flight on one connection, and for connections waiting to be accepted. turmoil panics
/// if too many connections wait.
const TCP_CAPACITY: usize = 4096;
const UDP_CAPACITY: usize = 1024;

/// Configuration of a new cluster.
pub struct ClusterBuilder {
    count: usize,
    clients: usize,
    config: Config,
    /// The first node has no join addresses; the others have only the first node's.
    by_hand: bool,
    /// Nodes join by host names, which do not resolve at first.
    pods: bool,
    has_slow_links: bool,
}

impl ClusterBuilder {
    pub(super) fn new(count: usize) -> Self {
        let config = Config {
            partitions: 3,
            replace_after: Duration::from_secs(5),
            leave_timeout: Duration::from_secs(10),
            active_defrag: false,
            ..Config::default()
        };
        Self { count, clients: 0, config, by_hand: false, pods: false, has_slow_links: false }
    }

    /// Replaces all settings of the nodes.
    #[must_use]
    pub fn config(self, config: Config) -> Self {
        Self { config, ..self }
    }

    /// Gives the first node no join addresses, and the others only the first node's.
    #[must_use]
    pub fn by_hand(mut self) -> Self {
        self.by_hand = true;
        self
    }

    /// The nodes are the first pods of a StatefulSet: they have exclusive names, and join by these names. No
    /// name resolves before [`Cluster::publish`].
    #[must_use]
    pub fn pods(mut self) -> Self {
        self.pods = true;
        self.config.exclusive_name = true;
        self
    }

    /// Planned number of voters per partition. By default 3.
    #[must_use]
    pub fn replicas(mut self, replicas: u8) -> Self {
        self.config.replicas = replicas;
        self
    }

    /// Number of voters below which a partition rejects writes. By default 1.
    #[must_use]
    pub fn replicas_min(mut self, replicas: u8) -> Self {
        self.config.replicas_min = replicas;
        self
    }

    /// Number of partitions; 0 for `auto`. By default 3: each one costs time in every tick.
    #[must_use]
    pub fn partitions(mut self, partitions: u16) -> Self {
        self.config.partitions = partitions;
        self
    }

    /// Time after which an unresponsive member is removed. By default 5 s.
    #[must_use]
    pub fn replace_after(mut self, timeout: Duration) -> Self {
        self.config.replace_after = timeout;
        self
    }

    /// Timeout for leaving. By default 10 s.
    #[must_use]
    pub fn leave_timeout(mut self, timeout: Duration) -> Self {
        self.config.leave_timeout = timeout;
        self
    }

    /// Size in bytes beyond which a log is purged. By default the same as for a node.
    #[must_use]
    pub fn log_bytes_max(mut self, bytes: usize) -> Self {
        self.config.log_bytes_max = bytes;
        self
    }

    /// Sets `--max-value`.
    #[must_use]
    pub fn max_value(mut self, bytes: usize) -> Self {
        self.config.value_bytes_max = bytes;
        self
    }

    /// Memory limit for keys and values on each node, and the eviction policy. By default no limit.
    #[must_use]
    pub fn maxmemory(mut self, bytes: u64, policy: Policy) -> Self {
        self.config.maxmemory = bytes;
        self.config.maxmemory_policy = policy;
        self
    }

    /// Lets each node move random allocations of its stores, about once a second. By default nothing moves.
    #[must_use]
    pub fn random_defrag(mut self) -> Self {
        self.config.active_defrag = true;
        self
    }

    /// Allows the any-key ports to answer reads from near caches. By default leaders answer them.
    #[must_use]
    pub fn near_reads(mut self) -> Self {
        self.config.any_key_reads = AnyKeyReads::Near;
        self
    }

    /// The order of a pipeline on the any-key ports. By default only within a partition.
    #[must_use]
    pub fn any_key_order(mut self, order: AnyKeyOrder) -> Self {
        self.config.any_key_order = order;
        self
    }

    /// Sets `divide-plain-multi yes`.
    #[must_use]
    pub fn independent_keys(mut self) -> Self {
        self.config.divide_plain_multi = true;
        self
    }

    /// The roles that the any-key ports report. By default all are masters.
    #[must_use]
    pub fn roles(mut self, roles: Roles) -> Self {
        self.config.roles = roles;
        self
    }

    /// The highest cluster version that the nodes support. By default the latest.
    #[must_use]
    pub fn version_max(mut self, version: ClusterVersion) -> Self {
        self.config.cluster_version_max = version;
        self
    }

    /// Gives each node a disk, and the cluster this mode. By default there are no disks.
    #[must_use]
    pub fn persistence(mut self, mode: PersistenceMode) -> Self {
        (self.config.data_dir, self.config.fsync) = (Some(FOLDER.into()), Some(mode));
        self
    }

    /// With true, the nodes treat their links as slow, so log entries overlap. By default they do so only while a fault
    /// delays messages. The latency is the same in both cases.
    #[must_use]
    pub fn slow_links(self, has_slow_links: bool) -> Self {
        Self { has_slow_links, ..self }
    }

    /// Number of client hosts, in addition to the test's own.
    #[must_use]
    pub fn clients(mut self, count: usize) -> Self {
        self.clients = count;
        self
    }

    /// Creates the cluster, and waits until it is writable and fully replicated.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[must_use]
    pub fn build(self, seed: u64) -> Cluster {
        let mut cluster = self.start(seed);
        cluster.wait_stable();
        cluster
    }

    /// Starts all nodes at once, without waiting.
    #[must_use]
    pub fn start(self, seed: u64) -> Cluster {
        getrandom::seed_thread(seed);
        let trace = std::env::var("SIM_LOG").ok().map(|filter| Trace::start(&filter));
        let mut cluster = Cluster {
            sim: simulation(seed),
            seed,
            config: self.config,
            hosts: Vec::new(),
            names: Names::default(),
            clients: Vec::new(),
            app_hosts: Vec::new(),
            links: Links::default(),
            slow: BTreeSet::new(),
            slow_apps: BTreeSet::new(),
            recorder: Recorder::new(),
            test_client: None,
            trace,
            events: Vec::new(),
            invariants: Invariants::begin(self.has_slow_links),
            has_leaving_member: false,
            armed_pause: None,
            planned_outage: None,
            tries_recoveries: false,
            turn_work_max: 0,
            rng: StdRng::seed_from_u64(seed),
            killed_cores_count: 0,
        };
        // The nodes' addresses are assigned first, so that the first node has the lowest one.
        let ips: Vec<_> = (1..=self.count).map(|node| cluster.address_of(node)).collect();
        for client in 0..self.clients + 2 {
            cluster.add_client(client);
        }
        let join: Vec<_> = ips.iter().map(|ip| format!("{ip}:{PEER}")).collect();
        for node in 1..=self.count {
            let join = match (self.by_hand, node) {
                _ if self.pods => pods::join_list(self.count),
                (true, 1) => Vec::new(),
                (true, _) => join[..1].to_vec(),
                (false, _) => join.clone(),
            };
            cluster.add_host(node, join);
        }
        cluster.test_client = Some(cluster.client(TEST_CLIENT_HOST, cluster.main_port()));
        cluster
    }
}

fn simulation(seed: u64) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH)
        .tick_duration(TICK)
        .simulation_duration(Duration::from_secs(365 * 24 * 3600))
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(LATENCY_MAX)
        .tcp_capacity(TCP_CAPACITY)
        .udp_capacity(UDP_CAPACITY)
        .enable_random_order()
        .build()
}
