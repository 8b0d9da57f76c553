//! A simulated disk with one data folder. It is slow, fills up, fails, and loses power at a chosen operation.
//!
//! Each piece of work runs as a whole after a random latency, so pieces overtake each other but never interleave.

mod files;

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_node::storage::{self, Disk, DiskFile, DiskSpace, FileError, Inspection};

use super::process::running_host;
use files::{Files, Inode};

/// The path of the folder on every host.
pub(super) const FOLDER: &str = "/data";

const LATENCY: Range<Duration> = Duration::ZERO..Duration::from_millis(4);

/// A node rewrites a file to save a small part of its disk. With this size, that takes two megabytes.
const CAPACITY_BYTES: u64 = 256 << 20;

/// Interval at which work checks whether a stall has ended.
const STALL_INTERVAL: Duration = Duration::from_millis(50);

/// A lasting fault of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// No work completes.
    Stalled,
    /// Only appends complete, as in the cache of a device that hangs.
    SyncsStalled,
    /// Every change fails.
    ReadOnly,
    /// Writes fail after a random part of their bytes.
    Writes,
    /// Syncs fail, and drop the unsynced data.
    Syncs,
    /// The next sync of a partition's file fails in that way. Then the fault ends.
    OneSync,
    /// No file of a partition can be created. Open files, and those of the controller, still work.
    NewPartitionFiles,
}

/// Counts the changes of some disks together, and freezes them all at a limit.
pub(super) struct OperationLimit {
    count: AtomicU64,
    count_max: u64,
}

impl OperationLimit {
    pub(super) fn new(count_max: u64) -> Self {
        Self { count: 0.into(), count_max }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.count() > self.count_max
    }
}

/// A handle of a disk, which outlives processes and hosts.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

struct State {
    files: Files,
    /// The sets of files that were set aside. Each appears in one step.
    sets: BTreeMap<String, SimDisk>,
    rng: StdRng,
    latency: Range<Duration>,
    /// That of appends without a sync.
    append_latency: Range<Duration>,
    capacity_bytes: u64,
    fault: Option<DiskFault>,
    limit: Option<Arc<OperationLimit>>,
    /// The host whose process has the lock.
    locked_by: Option<usize>,
}

impl State {
    fn used_bytes(&self) -> u64 {
        self.files.used_bytes() + self.sets.values().map(SimDisk::used_bytes).sum::<u64>()
    }

    fn free_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.used_bytes())
    }

    fn is_frozen(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| limit.is_exceeded())
    }

    fn fail_if(&self, fault: DiskFault) -> io::Result<()> {
        if self.fault == Some(fault) { Err(device_error()) } else { Ok(()) }
    }
}

fn device_error() -> io::Error {
    io::Error::other("input/output error")
}

fn is_partition_file(name: &str) -> bool {
    name.contains("-partition-")
}

impl SimDisk {
    /// An empty disk.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            files: Files::default(),
            sets: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            latency: LATENCY,
            append_latency: LATENCY,
            capacity_bytes: CAPACITY_BYTES,
            fault: None,
            limit: None,
            locked_by: None,
        })))
    }

    /// Another disk with the content that this one would have after a power cut, like a snapshot of a volume.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let mut state = self.0.lock();
        let copy = Self::new(state.rng.random());
        copy.0.lock().files = state.files.clone();
        copy.lose_power();
        copy
    }

    /// Another disk with the least content that a power cut would leave. This draws no random number.
    #[must_use]
    pub fn synced_part(&self) -> Self {
        let copy = Self::new(0);
        copy.0.lock().files = self.0.lock().files.synced_part();
        copy
    }

    /// Begins a fault, instead of the present one.
    pub fn fail(&self, fault: DiskFault) {
        self.0.lock().fault = Some(fault);
    }

    /// Delays each piece of work by up to this time.
    pub fn slow_down(&self, latency_max: Duration) {
        let mut state = self.0.lock();
        state.latency = Duration::ZERO..latency_max;
        state.append_latency = state.latency.clone();
    }

    /// Delays each piece of work by exactly this time, except appends without a sync.
    pub fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency..latency;
    }

    /// Changes the size of the disk so that this much is free.
    pub fn set_free_bytes(&self, bytes: u64) {
        let mut state = self.0.lock();
        state.capacity_bytes = state.used_bytes() + bytes;
    }

    /// Ends the fault, and restores speed and size.
    pub fn repair(&self) {
        let mut state = self.0.lock();
        (state.fault, state.latency, state.append_latency) = (None, LATENCY, LATENCY);
        state.capacity_bytes = CAPACITY_BYTES;
    }

    /// The names of the files that contain this text.
    #[must_use]
    pub fn names(&self, part: &str) -> Vec<String> {
        self.0.lock().files.names().into_iter().filter(|name| name.contains(part)).collect()
    }

    /// Returns true if any file has this text.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        self.0.lock().files.contains(text.as_bytes())
            || self.sets_aside().iter().any(|it| it.contains(text))
    }

    /// The sets of files that were set aside, each as a data folder.
    #[must_use]
    pub fn sets_aside(&self) -> Vec<Self> {
        self.0.lock().sets.values().cloned().collect()
    }

    /// The size of all files, including those that were set aside.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.0.lock().used_bytes()
    }

    /// Changes a file durably, as a defect or another program would.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.0.lock();
        let file = state.files.named(name).expect("the file exists");
        change(&mut file.bytes);
        file.sync();
    }

    /// Flips a random bit in the first half of a file.
    pub fn flip_bit(&self, name: &str) {
        let bit = self.0.lock().rng.random::<u32>() as usize;
        self.edit(name, |bytes| {
            let at = bit / 8 % (bytes.len() / 2);
            bytes[at] ^= 1 << (bit % 8);
        });
    }

    /// Verifies the folder, as `hoard check` does.
    ///
    /// # Errors
    /// No node could start with it.
    pub fn inspect(&self) -> Result<Inspection, FileError> {
        storage::inspect(self, &0.into())
    }

    /// Keeps a random part of everything that is not synced. Returns true if there was any such thing.
    pub fn lose_power(&self) -> bool {
        let State { files, rng, .. } = &mut *self.0.lock();
        files.lose_power(rng)
    }

    pub(super) fn set_limit(&self, limit: Option<Arc<OperationLimit>>) {
        self.0.lock().limit = limit;
    }

    /// Ends the lock of a host's process.
    pub(super) fn release(&self, host: usize) {
        self.0.lock().locked_by.take_if(|it| *it == host);
    }

    /// Counts an operation that changes the disk.
    fn begin_change(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.0.lock();
        if let Some(limit) = &state.limit {
            limit.count.fetch_add(1, Ordering::Relaxed);
        }
        match state.fault {
            _ if state.is_frozen() => Err(io::Error::other("the simulated process has ended")),
            Some(DiskFault::ReadOnly) => Err(ErrorKind::ReadOnlyFilesystem.into()),
            Some(_) | None => Ok(state),
        }
    }

    /// Runs the work after a random time in this range, and after the end of these faults.
    fn run_after(
        &self,
        latency: Range<Duration>,
        stalls: &'static [DiskFault],
        work: Box<dyn FnOnce() + Send>,
    ) -> BoxFuture<'static, ()> {
        let share = self.0.lock().rng.random();
        let latency = latency.start + latency.end.saturating_sub(latency.start).mul_f64(share);
        let state = Arc::clone(&self.0);
        // A task, because the work of a real disk goes on when its future is dropped.
        let task = tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            while state.lock().fault.is_some_and(|it| stalls.contains(&it)) {
                tokio::time::sleep(STALL_INTERVAL).await;
            }
            work();
            !state.lock().is_frozen()
        });
        Box::pin(async {
            // The process ends in this tick, and must not act on the errors of a frozen disk.
            if !matches!(task.await, Ok(true)) {
                std::future::pending::<()>().await;
            }
        })
    }
}

impl Disk for SimDisk {
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let latency = self.0.lock().latency.clone();
        self.run_after(latency, &[DiskFault::Stalled, DiskFault::SyncsStalled], work)
    }

    fn run_append(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let latency = self.0.lock().append_latency.clone();
        self.run_after(latency, &[DiskFault::Stalled], work)
    }

    fn path(&self, name: &str) -> PathBuf {
        [FOLDER, name].into_iter().filter(|part| !part.is_empty()).collect()
    }

    fn lock(&self) -> io::Result<()> {
        let locked_by = &mut self.0.lock().locked_by;
        *locked_by = locked_by.or(running_host());
        if *locked_by == running_host() { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
    }

    fn unlock(&self) {
        self.0.lock().locked_by = None;
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().files.names())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.0.lock().files.named(name)?.bytes.clone())))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let (mut state, is_partition) = (self.begin_change()?, is_partition_file(name));
        if is_partition {
            state.fail_if(DiskFault::NewPartitionFiles)?;
        }
        Ok(Box::new(SimFile { disk: self.clone(), inode: state.files.create(name), is_partition }))
    }

    fn sync_file(&self, name: &str) -> io::Result<()> {
        let mut state = self.begin_change()?;
        let result = state.fail_if(DiskFault::Syncs);
        let file = state.files.named(name)?;
        result.inspect(|()| file.sync()).inspect_err(|_| file.drop_unsynced())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.begin_change()?.files.rename(from, Some(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.begin_change()?.files.rename(name, None)
    }

    fn sync_folder(&self) -> io::Result<()> {
        let mut state = self.begin_change()?;
        state.fail_if(DiskFault::Syncs).inspect(|()| state.files.sync_names())
    }

    fn set_aside(&self, set: &str, names: &[String]) -> io::Result<()> {
        let mut state = self.begin_change()?;
        state.fail_if(DiskFault::NewPartitionFiles)?;
        let kept = Self::new(0);
        for name in names {
            kept.create(name)?.append(&state.files.named(name)?.bytes)?;
        }
        state.sets.insert(set.to_owned(), kept);
        Ok(())
    }

    fn sets(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().sets.keys().cloned().collect())
    }

    fn open_set(&self, set: &str) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(self.0.lock().sets.get(set).ok_or(ErrorKind::NotFound)?.clone()))
    }

    fn rename_set(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.begin_change()?;
        let set = state.sets.remove(from).ok_or(ErrorKind::NotFound)?;
        state.sets.insert(to.to_owned(), set);
        Ok(())
    }

    fn remove_set(&self, set: &str) -> io::Result<()> {
        self.begin_change().map(|mut state| drop(state.sets.remove(set)))
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let state = self.0.lock();
        Ok(DiskSpace { free_bytes: state.free_bytes(), total_bytes: state.capacity_bytes })
    }
}

struct SimFile {
    disk: SimDisk,
    inode: Inode,
    is_partition: bool,
}

impl DiskFile for SimFile {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.begin_change()?;
        let free = state.free_bytes() as usize;
        let (length, result) = match state.fail_if(DiskFault::Writes) {
            _ if free < bytes.len() => (free, Err(ErrorKind::StorageFull.into())),
            Ok(()) => (bytes.len(), Ok(())),
            failed => (state.rng.random_range(0..=bytes.len()), failed),
        };
        state.files.file(self.inode).bytes.extend_from_slice(&bytes[..length]);
        result
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.begin_change()?;
        let result = match state.fault.take_if(|it| *it == DiskFault::OneSync && self.is_partition)
        {
            Some(_) => Err(device_error()),
            None => state.fail_if(DiskFault::Syncs),
        };
        let file = state.files.file(self.inode);
        result.inspect(|()| file.sync()).inspect_err(|_| file.drop_unsynced())
    }
}
