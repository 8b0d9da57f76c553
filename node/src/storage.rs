//! Data files outside of Raft: the folder of this node, and the readers for partitions and backups.

#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod load;
pub(crate) mod redis_folder;
mod spool;
pub(crate) mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::copy::{BasePart, Folder, SavePolicy};
pub use scatterhoard_replication::copy::{
    Disk, DiskFile, DiskSpace, FileError, FileHeader, FileSummary, FormatError, InspectedFile,
    Inspection, SystemDisk, inspect,
};
use scatterhoard_ring::{ClusterVersion, NodeId, PartitionId};
use scatterhoard_store::Store;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::error;

pub(crate) use self::load::ranges::RangeReader;
pub(crate) use self::load::{Loader, Parts, loaded_bytes};
pub use self::load::{read_store, verify};
#[doc(hidden)]
pub use self::redis_folder::FoundFiles;
pub(crate) use self::spool::{Spool, reserve_bytes};
use self::status::Loading;
use crate::config::RuntimeConfig;
use crate::runtime_config::save_rules::SaveRules;

/// Time for which an operator's acceptance of damage holds. Later damage needs another decision.
const ACCEPTED_FOR: Duration = Duration::from_secs(60);

/// Interval at which the progress of the verification is checked.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// A partition that is being loaded, with its sources.
pub(crate) type Preloaded = (Vec<BasePart>, AbortOnDropHandle<Result<Store, FileError>>);

/// The data folder of this node.
pub(crate) struct Storage {
    pub(crate) folder: Arc<Folder>,
    pub(crate) loading: Loading,
    /// Loads that have begun before their recovery was decided.
    pub(crate) preloaded: Mutex<BTreeMap<PartitionId, Preloaded>>,
    /// Cancelled when this process has become a member.
    pub(crate) joined: CancellationToken,
    /// True if the node has stopped as the only member of a cluster without data.
    pub(crate) is_empty: AtomicBool,
    /// True during a save that a client has requested.
    pub(crate) is_saving: AtomicBool,
    /// The end of the last such save, in Unix milliseconds.
    pub(crate) saved_ms: AtomicU64,
    /// `None` until the setting `save` gets a value. See [`Self::apply_settings`].
    pub(crate) save_rules: Mutex<Option<SaveRules>>,
    damage_accepted_at: Mutex<Option<Instant>>,
    hangs: AtomicBool,
}

impl Storage {
    /// Opens the folder for a process that supports the cluster versions up to this one.
    pub(crate) async fn open(
        disk: Arc<dyn Disk>,
        node: NodeId,
        version_max: ClusterVersion,
    ) -> Result<Self, FileError> {
        let folder = Folder::open(disk, node).await?;
        if let Some(required) =
            folder.map().map(|it| it.versions.required).filter(|&it| it > version_max)
        {
            let problem =
                format!("its cluster requires cluster version {required}; install a later release");
            return Err(FileError { path: folder.path(""), problem });
        }
        Ok(Self {
            folder,
            loading: Loading::default(),
            preloaded: Mutex::default(),
            joined: CancellationToken::new(),
            is_empty: false.into(),
            is_saving: false.into(),
            saved_ms: 0.into(),
            save_rules: Mutex::default(),
            damage_accepted_at: Mutex::default(),
            hangs: false.into(),
        })
    }

    /// Passes the current settings to the folder. As in Redis, `save ""` also ends the rejection of writes.
    pub(crate) fn apply_settings(&self, settings: &RuntimeConfig) {
        let rules = self.save_rules.lock();
        self.folder.set_save_policy(SavePolicy {
            pause_max: rules.as_ref().and_then(SaveRules::pause).unwrap_or(Duration::MAX),
            stops_writes: settings.stops_writes_on_save_error()
                && !rules.as_ref().is_some_and(SaveRules::is_empty),
        });
    }

    /// Verifies the data files, and shows the progress. After `patience` without any, the disk [hangs](Self::hangs).
    pub(crate) async fn verify(&self, patience: Duration) -> Result<(), FileError> {
        let verify = |read_bytes: Arc<AtomicU64>| async move {
            let mut verified = std::pin::pin!(self.folder.verify(Arc::clone(&read_bytes)));
            let mut idle_for = Duration::ZERO;
            loop {
                let before = read_bytes.load(Ordering::Relaxed);
                if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut verified).await {
                    self.hangs.store(false, Ordering::SeqCst);
                    return result;
                }
                let is_idle = read_bytes.load(Ordering::Relaxed) == before;
                idle_for = if is_idle { idle_for + PROGRESS_INTERVAL } else { Duration::ZERO };
                if !self.hangs.swap(idle_for >= patience, Ordering::SeqCst) && self.hangs() {
                    error!(path = %self.folder.path("").display(), "the disk hangs; the other nodes count this one as absent");
                }
            }
        };
        self.loading.track(None, self.folder.bytes(), verify).await
    }

    /// Returns true while the verification makes no progress. The node then takes no part in recoveries, which would wait for it.
    pub(crate) fn hangs(&self) -> bool {
        self.hangs.load(Ordering::SeqCst)
    }

    /// Records that an operator accepts the loss of everything after the damage in a file.
    pub(crate) fn accept_damage(&self) {
        *self.damage_accepted_at.lock() = Some(Instant::now());
    }

    pub(crate) fn accepts_damage(&self) -> bool {
        self.damage_accepted_at.lock().is_some_and(|at| at.elapsed() < ACCEPTED_FOR)
    }
}
