//! State of the control plane.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use scatterhoard_cluster::{Gossip, LeaderHint, MemoryAdvert, NodeMeta};
use scatterhoard_ring::{Feature, MemberState};
use scatterhoard_store::UnixMillis;

use crate::control::admission::AdmissionState;
use crate::control::controller::{ControllerState, removal_warning};
use crate::control::discovery::DiscoveryState;
use crate::control::discovery::state_file::StateDir;
use crate::control::map::MapState;
use crate::control::observation::ObservationState;
use crate::control::recovery::Recovery;
use crate::control::settings::{SettingsState, setting_warnings, shared_policy};
use crate::invalidation::context::InvalidationContext;
use crate::partition::context::PartitionContext;
use crate::partition::persistence;
use crate::partition::replicas::LocalReplica;
use crate::shared::Shared;
use crate::shared::VERSION;

/// State of the control plane. Each folder has a field, and uses only that and those after it.
pub(crate) struct ControlContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) partitions: Arc<PartitionContext>,
    pub(crate) invalidation: Arc<InvalidationContext>,
    /// From the start of the membership until the shutdown.
    pub(crate) gossip: Mutex<Option<Gossip>>,
    pub(crate) admission: AdmissionState,
    pub(crate) controller: ControllerState,
    pub(crate) recovery: Recovery,
    pub(crate) settings: SettingsState,
    pub(crate) map: MapState,
    pub(crate) observation: ObservationState,
    pub(crate) discovery: DiscoveryState,
}

impl ControlContext {
    pub(crate) fn new(
        invalidation: Arc<InvalidationContext>,
        state_dir: Option<Arc<dyn StateDir>>,
    ) -> Self {
        Self {
            shared: Arc::clone(&invalidation.shared),
            partitions: Arc::clone(&invalidation.partitions),
            gossip: Mutex::default(),
            admission: AdmissionState::new(&invalidation.shared.config),
            controller: ControllerState::default(),
            recovery: Recovery::default(),
            settings: SettingsState::default(),
            map: MapState::default(),
            observation: ObservationState::new(&invalidation.shared),
            discovery: DiscoveryState::new(&invalidation.shared, state_dir),
            invalidation,
        }
    }

    /// The files that this node has set aside, its settings that are not in force, and the removals that it withholds.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let sets = self.shared.storage.iter().flat_map(|it| it.folder.sets_aside());
        let sets = sets.map(|path| {
            format!(
                "{} has set aside its files from before a recovery. If no writes are missing, delete {}",
                self.shared.name,
                path.display()
            )
        });
        sets.chain(setting_warnings::explicit(self))
            .chain(self.admission.advertised.warning())
            .chain(removal_warning(self))
            .collect()
    }

    /// Publishes the current metadata of this node by gossip.
    pub(crate) fn publish_meta(&self) {
        let meta = self.node_meta();
        if let Some(gossip) = &*self.gossip.lock() {
            gossip.publish(&meta);
        }
    }

    /// Gossip metadata of this node.
    pub(crate) fn node_meta(&self) -> NodeMeta {
        let leads = |it: &LocalReplica| it.group.is_leader() && !it.group.has_lost_quorum();
        let led = self.partitions.replicas.all().into_iter().filter(leads);
        let leadership = |it: LocalReplica| LeaderHint {
            group: it.group.spec().group,
            generation: it.group.spec().generation,
            term: it.group.leadership().borrow().term,
        };
        let links = self.observation.links.lock().clone();
        let policy = Some(shared_policy::number_of(self.shared.settings.policy()));
        NodeMeta {
            name: self.shared.name.clone(),
            zone: self.shared.config.zone.clone(),
            version: VERSION.to_owned(),
            endpoints: self.shared.endpoints,
            epoch: self.shared.cluster_map.newest().map(|map| map.epoch).unwrap_or_default(),
            leaderships: led.map(leadership).collect(),
            memory: MemoryAdvert { policy, ..self.partitions.memory.metadata() },
            state: if self.admission.leaving.load(Ordering::SeqCst) {
                MemberState::Leaving
            } else {
                MemberState::Active
            },
            slow_since_ms: self.observation.health.slow_since().map(UnixMillis::millis),
            is_on_probation: self.observation.health.is_on_probation(),
            has_failed_disk: self.shared.allows(Feature::Retiring)
                && persistence::has_failed_disk(&self.partitions),
            disk_room_bytes: persistence::disk_room_bytes(&self.partitions),
            links,
        }
    }
}
