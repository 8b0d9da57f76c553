//! The plan of a random run: its cluster, its workloads and its faults.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use scatterhoard_node::settings::Config;
use scatterhoard_node::{AnyKeyOrder, Compression, DatabaseSet, Roles, Sharding};
use scatterhoard_operator::Sequence;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond, Snapshot};
use scatterhoard_ring::{ClusterVersion, Feature};
use scatterhoard_store::Policy;

use super::broken_links::BrokenLinks;
use super::load::{Data, LIMIT_BYTES, LIMIT_BYTES_AMPLE, Load};
use super::removals::Flush;
use super::replica_reads;
use super::schedule::{Fault, Schedule};
use super::settings::Settings;
use crate::{Cluster, Coverage};

/// The clients of a run.
#[derive(Clone, Copy)]
pub(super) struct Workloads {
    /// Single commands and pipelines, for a linearizable history; and mixed pipelines, whose order is checked.
    pub(super) has_keys: bool,
    /// Transactions and scripts in several databases, for a strictly serializable history.
    pub(super) has_transactions: bool,
    pub(super) has_moves: bool,
    /// Pending writes to rows of a database.
    pub(super) has_rows: bool,
    pub(super) has_deadlines: bool,
    /// Clients that extend a deadline at the last moment.
    pub(super) has_renewals: bool,
    /// A client that edits long strings and long members, and invalidates them.
    pub(super) has_long_values: bool,
    pub(super) has_near_reads: bool,
    pub(super) has_replica_reads: bool,
    pub(super) has_tracking: bool,
    pub(super) flush: Option<Flush>,
    /// Background data, in addition to the checked keys.
    pub(super) load: Load,
}

/// The configuration of a run.
pub(super) struct Plan {
    /// The settings of each node. Without `fsync`, the nodes have no disks.
    pub(super) config: Config,
    pub(super) nodes_count: usize,
    /// If true, the run starts with one node, and the others join while that one renews its leases late.
    pub(super) starts_with_one: bool,
    pub(super) workloads: Workloads,
    pub(super) schedule: Schedule,
    /// A lasting fault of the network, after all others.
    pub(super) broken_links: Option<BrokenLinks>,
    /// If true, each fault is followed by an outage or faults of disks, and the run ends with a lasting fault.
    pub(super) has_outages: bool,
    pub(super) has_new_addresses: bool,
    /// If true, the cluster is filled and restarted after all checks.
    ends_full: bool,
    /// If true, a generated operator performs two acts after that.
    has_operator: bool,
    /// If true, the number of partitions changes during all faults.
    pub(super) has_reshapes: bool,
    /// A step of a reshape at which processes are suspended, instead of the schedule's failpoint.
    pub(super) reshape_pause_point: Option<Failpoint>,
    pub(super) has_replica_changes: bool,
    /// If true, `hoard shard` is sent during the faults.
    pub(super) has_sharding: bool,
    /// If true, each restart installs the latest release.
    pub(super) has_upgrades: bool,
    /// The only node whose wall clock jumps: the members' median must stay correct.
    pub(super) wrong_clock_node: usize,
    clocks_drift: bool,
    has_slow_links: bool,
    /// See [`Settings::into_counts`].
    pub(super) settings: Coverage,
}

impl Plan {
    pub(super) fn draw(mut settings: Settings, rng: &mut StdRng) -> Self {
        let nodes_count = settings.draw("nodes", &[(1, 2), (2, 2), (3, 7), (4, 4), (5, 1)]);
        let workloads = Workloads::draw(&mut settings);
        let mut config = draw_config(&mut settings, nodes_count, workloads.load);
        config.replica_reads = DatabaseSet::new([replica_reads::DATABASE]).expect("a database");
        // The longest bound exposes the rules that an expiry of the proofs would hide.
        let bounds = [(20, 1), (200, 2), (60_000, 1)];
        config.near_staleness_max = Duration::from_millis(settings.draw("bound-ms", &bounds));
        let has_outages = settings.one_in("outages", 6);
        let mut schedule = Schedule::draw(rng, workloads.has_deadlines);
        if has_outages {
            // An outage follows each of them.
            schedule.faults.truncate(2);
        }
        // If a majority of the controller may lose its memory, this must be long enough to prove that it made no unseen
        // decision before. Otherwise the recovery waits for an operator.
        let majority_ends = (has_outages || nodes_count < 3) && config.fsync.is_none()
            || schedule.faults.iter().any(|it| matches!(it, Fault::Majority | Fault::LastHolder));
        config.replace_after = Duration::from_secs(if majority_ends { 12 } else { 5 });
        let points =
            [Failpoint::BeforeSealReport, Failpoint::BeforeChildren, Failpoint::BeforeMapChange];
        let can_change = Feature::ReplicaChanges.version() <= config.cluster_version_max;
        let can_divide = Feature::DatabaseSettings.version() <= config.cluster_version_max;
        config.divide_plain_multi =
            settings.draw_valid("divide", &[(true, 1), (false, 1)], |it| !it || can_divide);
        let changes = [(true, 1), (false, 3)];
        let can_shard = config.any_key_database_0 == Sharding::Unsharded;
        Self {
            config,
            nodes_count,
            starts_with_one: settings.one_in("growth", 8) && nodes_count > 1,
            workloads,
            schedule,
            broken_links: settings.draw("links", &BrokenLinks::CHOICES),
            has_outages,
            has_new_addresses: settings.one_in("new-addresses", 6),
            ends_full: settings.one_in("full", 3),
            has_operator: settings.one_in("operator", 4),
            has_reshapes: settings.one_in("reshapes", 3),
            reshape_pause_point: points.get(rng.random_range(0..6)).copied(),
            has_replica_changes: settings
                .draw_valid("replica-changes", &changes, |it| !it || can_change),
            has_sharding: settings
                .draw_valid("shard", &[(true, 1), (false, 1)], |it| !it || can_shard),
            has_upgrades: settings.one_in("upgrades", 2),
            wrong_clock_node: rng.random_range(1..=nodes_count),
            clocks_drift: settings.one_in("drift", 4),
            has_slow_links: settings.has_slow_links(),
            settings: {
                println!("settings: {settings}");
                settings.into_counts()
            },
        }
    }

    /// `None`: the nodes have no disks.
    pub(super) const fn persistence(&self) -> Option<PersistenceMode> {
        self.config.fsync
    }

    /// Returns true if the nodes must agree on one master. Earlier cluster versions have none.
    pub(super) fn has_one_master(&self) -> bool {
        self.config.roles == Roles::OneMaster
            && Feature::OneMaster.version() <= self.config.cluster_version_max
    }

    /// Returns true if the keys stay in their partitions.
    pub(super) fn has_fixed_partitions(&self) -> bool {
        self.config.any_key_database_0 == Sharding::Unsharded
            || !self.has_reshapes && self.config.partitions != Config::PARTITIONS_AUTO
    }

    /// Executes the parts that replace the data of a stable cluster.
    pub(super) fn end(&self, cluster: &mut Cluster) {
        if self.ends_full {
            cluster.restart_while_full();
        }
        if self.has_operator {
            // Its new nodes get the configured limit, and a lower one from a fault would cause a true warning.
            if !self.ends_full && self.config.maxmemory > 0 {
                cluster.wait_until("the limits are equal", |it| {
                    it.limit_memory(self.config.maxmemory)
                });
            }
            let mut sequence = Sequence::draw(cluster.seed);
            sequence.acts.truncate(2);
            cluster.operate(sequence);
        }
    }

    /// Starts the first nodes.
    pub(super) fn start_cluster(
        &self,
        clients_count: usize,
        seed: u64,
        rng: &mut StdRng,
    ) -> Cluster {
        let mut builder = Cluster::builder(if self.starts_with_one { 1 } else { self.nodes_count })
            .clients(clients_count)
            .slow_links(self.has_slow_links)
            .config(self.config.clone());
        if let Some(mode) = self.persistence() {
            builder = builder.persistence(mode);
        }
        let mut cluster = builder.start(seed);
        if self.clocks_drift {
            for node in 1..=cluster.nodes_count() {
                // All clock rates are within ten percent of each other.
                cluster.set_clock_rate(node, rng.random_range(0.955..1.045));
                cluster.clock(node).drift(rng.random_range(-200..200));
            }
        }
        cluster
    }
}

impl Workloads {
    fn draw(settings: &mut Settings) -> Self {
        let weight = |policy| match policy {
            // The only policy that refuses writes.
            Policy::NoEviction => 4,
            Policy::AllKeysAdaptive | Policy::AllKeysLru => 2,
            _ => 1,
        };
        let mut policies = Vec::from(Policy::ALL.map(|it| (Some(it), weight(it))));
        policies.push((None, 64));
        let data = [(Data::Light, 5), (Data::Large, 3), (Data::Expiring, 2)];
        let flushes = [(None, 10), (Some(Flush::Database), 1), (Some(Flush::All), 1)];
        Self {
            has_keys: settings.draw("keys", &[(true, 15), (false, 1)]),
            has_transactions: settings.one_in("transactions", 5),
            has_moves: settings.one_in("moves", 4),
            has_rows: settings.one_in("rows", 3),
            has_deadlines: settings.one_in("deadlines", 3),
            has_renewals: settings.one_in("renewals", 2),
            has_long_values: settings.one_in("long-values", 4),
            has_near_reads: settings.one_in("near-reads", 3),
            has_replica_reads: settings.one_in("replica-reads", 3),
            has_tracking: settings.one_in("tracking", 2),
            flush: settings.draw("flush", &flushes),
            load: Load {
                data: settings.draw("data", &data),
                policy: settings.draw("maxmemory", &policies),
            },
        }
    }
}

fn draw_config(settings: &mut Settings, nodes_count: usize, load: Load) -> Config {
    let replicas = settings.draw("replicas", &[(1, 1), (2, 1), (3, 6)]);
    // With a higher minimum, the cluster would accept no write.
    let is_reached = |min| min <= replicas && usize::from(min) <= nodes_count;
    let modes = [(None, 4), (Some(Always), 2), (Some(EverySecond), 2), (Some(Snapshot), 1)];
    // Only old data folders start at versions 2 to 6, in one of 8 runs, and running clusters at that of the last release.
    let (released, latest) = (ClusterVersion::RELEASED.number(), ClusterVersion::LATEST.number());
    let versions = [(2, 4), (3, 4), (4, 4), (5, 3), (6, 3), (released, 17), (latest, 45)];
    let partitions = [(Config::PARTITIONS_AUTO, 2), (1, 1), (2, 1), (3, 1)];
    let orders = [(AnyKeyOrder::Auto, 4), (AnyKeyOrder::Partition, 1), (AnyKeyOrder::Strict, 1)];
    let events = if settings.one_in("notifications", 6) { "KEA" } else { "" };
    let fsync = settings.draw("fsync", &modes);
    let can_start = |version| version >= released || fsync.is_some();
    let version = ClusterVersion::new(settings.draw_valid("version", &versions, can_start));
    // Transactions, moved keys and the clients of outages use the databases 1 and 2.
    let is_supported = |last| last == 0 || Feature::DatabaseSettings.version() <= version;
    let last_protected = settings.draw_valid("protected", &[(0, 1), (1, 1), (2, 1)], is_supported);
    Config {
        replicas,
        noeviction_databases: DatabaseSet::new(1..=last_protected).expect("these are databases"),
        replicas_min: settings.draw_valid("min-replicas", &[(1, 1), (2, 1)], is_reached),
        partitions: settings.draw("partitions", &partitions),
        // The flag `--standalone` also exchanges the numbers of the two Redis ports.
        any_key_database_0: match settings.one_in("standalone", 3) {
            true => Sharding::Unsharded,
            false => Sharding::Sharded,
        },
        fsync,
        cluster_version_max: version,
        any_key_order: settings.draw("order", &orders),
        roles: settings.draw("roles", &[(Roles::AllMasters, 2), (Roles::OneMaster, 1)]),
        exclusive_name: settings.one_in("exclusive-names", 4),
        keyspace_events: events.parse().expect("these are classes of events"),
        compression: settings.draw(
            "compression",
            &[(Compression::No, 3), (Compression::Zstd, 1), (Compression::Dictionary, 2)],
        ),
        // Each node selects other values, and gets other dictionaries.
        forced_compression: settings.draw("forced-compression", &[(None, 1), (Some(2), 3)]),
        active_defrag: settings.draw("defrag", &[(true, 3), (false, 1)]),
        log_bytes_max: settings.draw("log-bytes", &[(1 << 10, 1), (2 << 20, 1)]),
        maxmemory: match load.policy {
            None => 0,
            // A replica is placed only on a node with enough free memory.
            Some(Policy::NoEviction) => LIMIT_BYTES_AMPLE,
            Some(_) => LIMIT_BYTES,
        },
        maxmemory_policy: load.policy.unwrap_or(Policy::NoEviction),
        leave_timeout: Duration::from_secs(10),
        ..Config::default()
    }
}
