//! State of the partition layer: local replicas, routing, memory.

use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_cluster::View;
use scatterhoard_replication::MultiRaft;
use scatterhoard_ring::{Database, DatabaseSet};
use scatterhoard_store::{Compressor, ForcedCompression, Policy};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::partition::defrag::DefragStatus;
use crate::partition::eviction::Evictor;
use crate::partition::hit_ratio::HitRatios;
use crate::partition::listener::{NewListener, SlotsListener};
use crate::partition::memory::NodeMemory;
use crate::partition::replicas::Replicas;
use crate::partition::routing_table::Routing;
use crate::partition::sweeper::Sweeper;
use crate::pubsub::PubSub;
use crate::shared::Shared;

/// State of the partition layer.
pub(crate) struct PartitionContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) groups: MultiRaft,
    pub(crate) replicas: Replicas,
    pub(crate) routing: Routing,
    /// Current gossip state. Empty until the node has a cluster.
    pub(crate) views: watch::Sender<Arc<View>>,
    pub(crate) sweeper: Arc<Sweeper>,
    pub(crate) defrag: Mutex<DefragStatus>,
    pub(crate) pubsub: Arc<PubSub>,
    /// Memory use of the local replicas.
    pub(crate) memory: Arc<NodeMemory>,
    /// Locked before any store.
    pub(super) evictor: Mutex<Evictor>,
    /// The databases of `--noeviction-databases`, until the cluster protects them.
    pub(crate) pending_protection: Mutex<DatabaseSet>,
    pub(crate) compressor: Arc<Compressor>,
    /// Notified by [`Self::apply_settings`].
    pub(super) settings_changed: Notify,
    pub(crate) hit_ratios: HitRatios,
    /// Cancelled when the Raft groups of this node are closed permanently: no replica is opened or created
    /// any more.
    pub(crate) groups_closed: CancellationToken,
    /// Creates the listener of a new replica.
    pub(super) new_listener: NewListener,
    pub(super) slots_listener: SlotsListener,
}

impl PartitionContext {
    pub(crate) fn new(
        shared: Arc<Shared>,
        groups: MultiRaft,
        new_listener: NewListener,
        slots_listener: SlotsListener,
    ) -> Self {
        let forced = shared
            .config
            .forced_compression
            .map(|one_in| ForcedCompression { one_in, seed: shared.node.number() });
        Self {
            compressor: Arc::new(Compressor::new(forced)),
            settings_changed: Notify::new(),
            memory: Arc::new(NodeMemory::new(Arc::clone(&shared.settings))),
            pubsub: Arc::new(PubSub::new(Arc::clone(&shared))),
            pending_protection: Mutex::new(shared.config.noeviction_databases),
            shared,
            groups,
            replicas: Replicas::default(),
            routing: Routing::default(),
            views: watch::Sender::new(Arc::new(View::default())),
            sweeper: Arc::default(),
            defrag: Mutex::default(),
            evictor: Mutex::default(),
            hit_ratios: HitRatios::default(),
            groups_closed: CancellationToken::new(),
            new_listener,
            slots_listener,
        }
    }

    /// The policy by which this node evicts the keys of a database.
    pub(crate) fn policy_of(&self, database: Database) -> Policy {
        if self.is_protected(database) { Policy::NoEviction } else { self.shared.settings.policy() }
    }

    /// Returns true if the cluster protects a database, or is about to for the flag of this node.
    pub(crate) fn is_protected(&self, database: Database) -> bool {
        // Read first: it is cleared after the map has changed.
        let pending = *self.pending_protection.lock();
        self.shared.cluster_map.newest().is_some_and(|map| {
            let all = map.databases.noeviction.union(pending);
            map.any_key_number(database).is_some_and(|number| all.contains(number))
        })
    }

    /// Passes the settings that `CONFIG SET` changes to the compressor, the Raft groups and their files.
    pub(crate) fn apply_settings(&self) {
        self.compressor.set_mode(self.shared.settings.compression());
        self.compressor.set_strict_limit(self.shared.settings.policy() == Policy::NoEviction);
        self.settings_changed.notify_waiters();
        self.groups.set_transfer_rate(self.shared.settings.transfer_rate());
        if let Some(storage) = &self.shared.storage {
            storage.apply_settings(&self.shared.settings);
        }
    }
}
