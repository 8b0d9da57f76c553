//! Holds the newest cluster map that this node has received from any source.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, Generation};
use tokio::sync::watch;

use crate::failpoints::{self, TraceEvent};

/// The newest cluster map. Its epoch never decreases. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ClusterMapWatch {
    maps: Arc<watch::Sender<Option<Arc<ClusterMap>>>>,
    promises: Arc<Mutex<Promises>>,
    listener: Arc<OnceLock<Listener>>,
}

struct Listener(Box<dyn Fn(&ClusterMap) + Send + Sync>);

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listener")
    }
}

/// This node's support for recoveries of the controller.
#[derive(Debug, Default)]
struct Promises {
    /// The highest generation whose recovery may be in progress.
    generation: Generation,
    count: u64,
}

impl ClusterMapWatch {
    /// Stores a cluster map if it is newer than the current one and of the same cluster. Returns true if it
    /// was stored.
    pub fn adopt(&self, map: Arc<ClusterMap>) -> bool {
        self.maps.send_if_modified(|current| {
            let is_newer = current
                .as_ref()
                .is_none_or(|current| current.cluster == map.cluster && current.epoch < map.epoch);
            if is_newer {
                failpoints::emit(|| TraceEvent::MapAdopted { cluster_map: &map });
                self.listener.get().inspect(|listener| listener.0(&map));
                *current = Some(map);
            }
            is_newer
        })
    }

    /// Stores the first map after a cold start, in which the cluster may have a new id.
    pub fn restart(&self, map: Arc<ClusterMap>) {
        self.maps.send_if_modified(|current| {
            current.iter_mut().for_each(|it| Arc::make_mut(it).cluster = map.cluster);
            false
        });
        self.adopt(map);
    }

    /// Sets a function that sees each map before anything else does. It must not use this watch.
    ///
    /// # Panics
    /// If there is one already.
    pub fn set_listener(&self, listener: impl Fn(&ClusterMap) + Send + Sync + 'static) {
        let current = self.maps.borrow();
        current.as_deref().inspect(|map| listener(map));
        self.listener.set(Listener(Box::new(listener))).expect("a node sets one listener");
    }

    /// Records that this node is about to support the recovery of the controller as this generation. Call it before
    /// the newest map is compared with the one from which it is recovered.
    pub fn record_promise(&self, generation: Generation) {
        let mut promises = self.promises.lock();
        *promises =
            Promises { generation: generation.max(promises.generation), count: promises.count + 1 };
    }

    /// Forgets the promises so far if `has_quorum`, which is started after them, returns true: the controller was
    /// not lost after all.
    pub async fn forget_promises_if(&self, has_quorum: impl Future<Output = bool>) {
        let count = self.promises.lock().count;
        if has_quorum.await {
            let mut promises = self.promises.lock();
            if promises.count == count {
                promises.generation = Generation::default();
            }
        }
    }

    /// Returns true if the controller is being recovered, perhaps from an earlier map than this one: a message of the
    /// lost controller may have arrived after the promise. Nothing irreversible may be done because of such a map.
    #[must_use]
    pub fn may_be_revoked(&self, map: &ClusterMap) -> bool {
        map.epoch.generation < self.promises.lock().generation
    }

    /// The newest cluster map; `None` before the first one.
    #[must_use]
    pub fn newest(&self) -> Option<Arc<ClusterMap>> {
        self.maps.borrow().clone()
    }

    /// Watches for newer cluster maps.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.maps.subscribe()
    }
}
