//! The state of persistence on this node, for operators.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::copy::{DiskProblem, DiskStatistics, FileError, FileProgress};
use scatterhoard_ring::{GroupId, PartitionId, Persistence};
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;
use tracing::info;

/// Interval between two lines about the progress of a load.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// The state of persistence on this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorageStatus {
    /// That of the cluster.
    pub(crate) persistence: Persistence,
    pub(crate) data_dir: Option<PathBuf>,
    /// The size of all data files.
    pub(crate) bytes: u64,
    pub(crate) statistics: DiskStatistics,
    /// The file of each local replica, while persistence is on.
    pub(crate) replicas: Vec<(GroupId, FileProgress)>,
    /// The partitions whose writes this node rejects as their leader.
    pub(crate) rejecting: Vec<(PartitionId, DiskProblem)>,
    /// Damaged files that no intact copy has replaced yet.
    pub(crate) damaged: Vec<FileError>,
    pub(crate) loading: Vec<LoadProgress>,
    /// True during a save that a client has requested.
    pub(crate) is_saving: bool,
    /// All local replicas that needed a snapshot have completed one since then, or this node has started then.
    pub(crate) last_save: UnixMillis,
}

/// The progress of reading files.
#[derive(Clone, Debug)]
pub(crate) struct LoadProgress {
    /// `None` while all files are verified at the start.
    pub(crate) partition: Option<PartitionId>,
    pub(crate) read_bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) started: Instant,
    /// The reason why the last attempt has failed.
    pub(crate) failure: Option<FileError>,
}

impl fmt::Display for LoadProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partition {
            Some(id) => write!(f, "loading partition {id}")?,
            None => f.write_str("verifying the data files")?,
        }
        if let Some(failure) = &self.failure {
            return write!(
                f,
                " failed: {failure}; restart this node to use another copy, or run `hoard recover --accept-damage` at it"
            );
        }
        let percent = self.read_bytes * 100 / self.total_bytes.max(1);
        write!(f, ": {percent} % of {} MiB", self.total_bytes.div_ceil(1 << 20))
    }
}

/// The loads in progress, in the order of their starts.
#[derive(Default)]
pub(crate) struct Loading(Mutex<BTreeMap<u64, (LoadProgress, Arc<AtomicU64>)>>);

/// Lists a load until it is dropped.
pub(crate) struct Listed<'a>(&'a Loading, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Loading {
    pub(crate) fn progress(&self) -> Vec<LoadProgress> {
        self.0.lock().values().map(with_count).collect()
    }

    /// Lists and logs a load. `load` gets the counter of the bytes that it has read.
    pub(crate) async fn track<F: Future>(
        &self,
        partition: Option<PartitionId>,
        total_bytes: u64,
        load: impl FnOnce(Arc<AtomicU64>) -> F,
    ) -> F::Output {
        let progress = LoadProgress {
            partition,
            read_bytes: 0,
            total_bytes,
            started: Instant::now(),
            failure: None,
        };
        let entry = (progress, Arc::default());
        let _listed = self.list(entry.clone());
        let mut load = std::pin::pin!(load(Arc::clone(&entry.1)));
        loop {
            if total_bytes > 0 {
                info!("{}", with_count(&entry));
            }
            if let Ok(result) = tokio::time::timeout(LOG_INTERVAL, &mut load).await {
                return result;
            }
        }
    }

    /// Lists and logs a load that has failed.
    pub(crate) fn list_failure(&self, partition: PartitionId, error: FileError) -> Listed<'_> {
        let (partition, failure) = (Some(partition), Some(error));
        let progress = LoadProgress {
            partition,
            read_bytes: 0,
            total_bytes: 0,
            started: Instant::now(),
            failure,
        };
        tracing::error!("{progress}");
        self.list((progress, Arc::default()))
    }

    fn list(&self, entry: (LoadProgress, Arc<AtomicU64>)) -> Listed<'_> {
        let mut all = self.0.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, entry);
        Listed(self, number)
    }
}

fn with_count((progress, count): &(LoadProgress, Arc<AtomicU64>)) -> LoadProgress {
    LoadProgress {
        read_bytes: count.load(Ordering::Relaxed).min(progress.total_bytes),
        ..progress.clone()
    }
}
