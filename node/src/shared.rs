//! State that all modules of a node share: identity, configuration, clock, cluster map, peer connections.
//!
//! The state of a node has one type per layer: [`Shared`], then
//! [`PartitionContext`](crate::partition::context::PartitionContext),
//! [`InvalidationContext`](crate::invalidation::context::InvalidationContext),
//! [`ControlContext`](crate::control::context::ControlContext),
//! [`AdminContext`](crate::admin::context::AdminContext) and
//! [`ServerContext`](crate::server::context::ServerContext). Each has a field for every layer below. So
//! the signature of a function names the highest layer that it uses, and a lower layer cannot use a higher one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_cluster::{Network, Peers, Tasks};
use scatterhoard_replication::{ClusterMapWatch, Standstills};
use scatterhoard_ring::{Build, ClusterVersion, Database, Endpoints, Feature, NodeId};
use scatterhoard_store::{Policy, UnixMillis};
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::{SyncedClock, WallClock as _};
use crate::config::{Config, RuntimeConfig};
use crate::origin::Origin;
use crate::rng::Rng;
use crate::runtime_config::log_level::LogLevel;
use crate::stats::Stats;
use crate::storage::Storage;
use crate::storage::redis_folder::DumpFailure;
use crate::tls::Tls;
use crate::users::{Denied, Users};

/// Program version, as reported to peers and clients.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Additional time for a command while the disk is slow. A new database takes dozens of syncs.
const SLOW_SYNCS_TIME_MAX: Duration = Duration::from_mins(2);

/// State that all modules share.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) node: NodeId,
    pub(crate) name: String,
    /// Advertised addresses of this node.
    pub(crate) endpoints: Endpoints,
    /// Listen addresses of this node.
    pub(crate) bound: Endpoints,
    pub(crate) started: Instant,
    /// The same time, by the clock of this machine.
    pub(crate) started_at: UnixMillis,
    pub(crate) net: Arc<dyn Network>,
    pub(crate) wall: Arc<SyncedClock>,
    pub(crate) standstills: Arc<Standstills>,
    pub(crate) rng: Arc<Rng>,
    pub(crate) cluster_map: ClusterMapWatch,
    pub(crate) peers: Peers,
    /// Settings that can change at runtime.
    pub(crate) settings: Arc<RuntimeConfig>,
    pub(crate) log_level: LogLevel,
    /// Set if this node has a data folder.
    pub(crate) storage: Option<Storage>,
    pub(crate) dump_failure: Mutex<Option<DumpFailure>>,
    pub(crate) tls: Tls,
    pub(crate) users: Users,
    pub(crate) stats: Arc<Stats>,
    /// The runtimes for clients and partitions. The first one also runs everything else.
    pub(crate) runtimes: Vec<Handle>,
    pub(crate) tasks: Tasks,
    pub(crate) shutdown: CancellationToken,
}

impl Shared {
    /// The name of this node, if no other process can have it at the same time.
    pub(crate) fn exclusive_name(&self) -> Option<&str> {
        self.config.exclusive_name.then_some(&self.name)
    }

    /// The program of this node, for the cluster map.
    pub(crate) fn build(&self) -> Build<'static> {
        let Config { release, cluster_version_max, auto_upgrade_after, weight, .. } = self.config;
        Build {
            release,
            version_max: cluster_version_max.clamp(ClusterVersion::OLDEST, ClusterVersion::LATEST),
            is_manual: auto_upgrade_after.is_none(),
            weight,
            has_data_dir: self.config.data_dir.is_some(),
        }
    }

    /// Returns true if all members can read a feature, so that this node may send or propose it.
    pub(crate) fn allows(&self, feature: Feature) -> bool {
        self.cluster_map.newest().is_some_and(|map| map.versions.allows(feature))
    }

    /// Returns true if the cluster protects a database from eviction.
    pub(crate) fn is_protected(&self, database: Database) -> bool {
        self.cluster_map.newest().is_some_and(|map| map.is_protected(database))
    }

    /// The eviction policy that the clients of a database can rely on.
    pub(crate) fn reported_policy(&self, database: Database) -> Policy {
        if self.is_protected(database) { Policy::NoEviction } else { self.settings.policy() }
    }

    /// The number of a database for commands of this origin. Cluster clients know only database 0.
    pub(crate) fn database_number(&self, origin: Origin, database: Database) -> u8 {
        let map = self.cluster_map.newest().filter(|_| origin != Origin::Cluster);
        map.and_then(|map| map.any_key_number(database)).unwrap_or(database.index())
    }

    /// Returns true if the replicas of the cluster write files.
    pub(crate) fn is_persistent(&self) -> bool {
        self.cluster_map.newest().is_some_and(|map| map.persistence.is_on())
    }

    /// Returns true if this node has a folder without `--data-dir`. It saves keys only while the node is alone.
    pub(crate) fn has_default_folder(&self) -> bool {
        self.storage.is_some() && self.config.data_dir.is_none()
    }

    /// Returns true if the cluster has admitted this process. One with a data folder has its last map before that.
    pub(crate) fn is_admitted(&self) -> bool {
        let is_starting = self.storage.as_ref().is_some_and(|it| !it.joined.is_cancelled());
        !is_starting && self.cluster_map.newest().is_some()
    }

    /// Extends the deadline of a command by the time for which this process has stood still meanwhile.
    pub(crate) fn postpone(&self, deadline: Instant) -> Instant {
        self.standstills.postpone(deadline, self.config.write_timeout, Instant::now())
    }

    /// As [`Self::postpone`], for a wait that includes syncs: for a new database or leader, a moving key, or the controller. The
    /// disk of this node stands for those of the others.
    pub(crate) fn postpone_for_syncs(&self, deadline: Instant) -> Instant {
        let is_slow = self.storage.as_ref().is_some_and(|it| it.folder.is_slow());
        self.postpone(deadline) + if is_slow { SLOW_SYNCS_TIME_MAX } else { Duration::ZERO }
    }

    /// Adds an entry to `ACL LOG`.
    pub(crate) fn log_denied(&self, denied: &Denied<'_>) {
        let count_max = self.settings.acl_log_count_max().min(Config::ACL_LOG_COUNT_MAX);
        self.users.log.add(denied, self.wall.now(), count_max as usize);
    }

    /// Runs a task until it ends or the node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown.clone();
        self.tasks.spawn(async move { shutdown.run_until_cancelled(task).await.unwrap_or(()) });
    }

    /// Waits for the next [tick](Self::tick). Returns false if the node stops first.
    pub(crate) async fn next_tick(&self, interval: Duration) -> bool {
        self.shutdown.run_until_cancelled(self.tick(interval)).await.is_some()
    }

    /// Runs a task until the guard is dropped or the node stops.
    pub(crate) fn spawn_guarded(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> DropGuard {
        let stop = self.shutdown.child_token();
        let guard = stop.clone().drop_guard();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        });
        guard
    }

    /// Sleeps for at most `interval`, and wakes up together with other periodic tasks.
    pub(crate) fn tick(&self, interval: Duration) -> Sleep {
        self.peers.ticker().tick(interval)
    }

    /// Maximum size of a value in bytes, from the cluster settings.
    pub(crate) fn value_bytes_max(&self) -> usize {
        let map = self.cluster_map.newest();
        map.map_or(self.config.value_bytes_max, |map| map.settings.value_bytes_max as usize)
    }
}
