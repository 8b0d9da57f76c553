//! Writes the files of one replica: a snapshot, and then the entries of its log.
//!
//! One mechanism covers the first file, a rewrite, a received snapshot, a failed write and a change of the mode: a new
//! snapshot of the local state. The old file gets entries meanwhile if it can, and stays until the new one has them all.
//!
//! In the mode `snapshot`, a complete file *rests*: it gets entries or [excerpts](super::excerpts) only when somebody waits for them.
//! [`super::states`] has all states and transitions.

mod appending;
mod pacing;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, Feature, GroupId, PersistenceMode, SlotRange};
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use self::pacing::Syncing;
use super::durability::{CHECK_INTERVAL, DiskReport};
use super::format::Record;
use super::open_file::OpenFile;
use super::snapshot::LocalSnapshot;
use super::states::{Output, Tail};
use super::tap::Tap;
use super::{Base, BasePart, DataFile, FileError, FileHeader, Folder, Interrupted};
use crate::raft::{LeaderId, LogId, SnapshotMeta};
use crate::replica::position;
use crate::{ClusterMapWatch, RaftReplica};

/// In the mode `snapshot`: the pause after a snapshot, or ten times its duration if that is longer. A
/// [`SavePolicy`](super::SavePolicy) may shorten it.
pub const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_secs(60);
const SNAPSHOT_PAUSE_FACTOR: u32 = 10;
/// Pause after a failed file, or that multiple of the attempt's duration, up to the pause between snapshots.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
/// A file is not rewritten to save less than this, or than this part of the disk. It loads in a fraction of a second.
const SAVED_BYTES_MIN: u64 = 32 << 20;
const DISK_DIVISOR: u64 = 128;

/// The source of a replica's first file.
#[derive(Default)]
pub enum FileStart {
    /// A snapshot, as soon as the replica has data.
    #[default]
    Snapshot,
    /// The files from which its state was loaded.
    Recovered(Vec<(Arc<DataFile>, BasePart)>),
    /// The files of the closed replicas whose slots it has got.
    Parents(Vec<Arc<RaftReplica>>),
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Disk(#[from] FileError),
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

/// The newest file, with its size and that of the state when it was completed.
struct Current {
    file: Arc<DataFile>,
    first_bytes: u64,
    state_bytes: u64,
}

/// Writes during one period of persistence.
struct Writer<'a> {
    group: &'a Arc<RaftReplica>,
    folder: &'a Arc<Folder>,
    maps: &'a ClusterMapWatch,
    header: FileHeader,
    current: Mutex<Option<Current>>,
}

/// Returns the task that writes the files of a replica until it is closed. Call it before the log gets an entry.
pub(crate) fn start(
    group: Arc<RaftReplica>,
    (folder, maps): (Arc<Folder>, ClusterMapWatch),
    (slots, start): (SlotRange, FileStart),
) -> impl Future<Output = ()> + Send {
    let map = maps.newest();
    group.set_persistence(map.as_ref().map(|map| map.persistence).unwrap_or_default());
    group.durability.folder.get_or_init(|| Arc::clone(&folder));
    if !folder.is_start_recorded() && group.durability.is_on() {
        group.check_disks(Instant::now());
    }
    let holds_writes = map.as_ref().is_some_and(|map| map.holds_writes(group.spec().group));
    group.durability.holds_writes.store(holds_writes, Ordering::Relaxed);
    let recovered = map.filter(|map| map.recovering_replica(group.spec().group).is_some());
    let voters_count_min = recovered.map_or(0, |map| map.voters_after_recovery_count());
    group.durability.voters_count_min.store(voters_count_min, Ordering::Relaxed);
    let (durability, meta) = (Arc::clone(&group.durability), group.durability.applier.meta());
    let has_base = durability.is_on() && !matches!(start, FileStart::Snapshot);
    let tap = has_base.then(|| {
        group.log().tap(&group.transport.taps, meta.last_log_id, Arc::clone(&durability.appended))
    });
    let mut first = tap.flatten().map(|tap| (start, meta, tap));
    async move {
        let _finished = durability.finished.clone().drop_guard();
        let mut changes = maps.subscribe();
        let is_on =
            |map: &Option<Arc<ClusterMap>>| map.as_ref().is_some_and(|it| it.persistence.is_on());
        loop {
            let Some(map) = Some(changes.borrow_and_update().clone()).filter(is_on).flatten()
            else {
                group.set_persistence(Default::default());
                first = None;
                durability.holds_writes.store(false, Ordering::Relaxed);
                match durability.closed.run_until_cancelled(changes.changed()).await {
                    Some(_) => continue,
                    None => return,
                }
            };
            let header = FileHeader::new(group.spec(), slots, &map);
            let current = Mutex::default();
            let writer = Writer { group: &group, folder: &folder, maps: &maps, header, current };
            let is_closed = tokio::select! {
                biased;
                () = writer.monitor() => false,
                () = Box::pin(writer.run(first.take())) => true,
            };
            durability.output.lock().await.close();
            if is_closed {
                return;
            }
        }
    }
}

impl Writer<'_> {
    fn mode(&self) -> PersistenceMode {
        self.group.durability.persistence().mode
    }

    fn is_closed(&self) -> bool {
        self.group.durability.closed.is_cancelled()
    }

    /// Returns true if this file must get the next entries.
    fn needs_entries(&self, file: &DataFile) -> bool {
        let end = file.summary.lock().position;
        let state = self.group.durability.state.lock();
        state.persistence.mode.has_log()
            || state.wanted > end
            || state.appends_until > Some(Instant::now())
    }

    fn update_report(&self, update: impl FnOnce(&mut DiskReport)) {
        self.group.durability.own.send_modify(update);
    }

    /// Reports a transition. A failure counts until a new file is complete.
    fn report_state(&self, output: &Output) {
        self.update_report(|it| {
            it.is_appending = output.is_appending();
            it.has_failed |= matches!(output, Output::Failed);
        });
    }

    /// Follows the map, and checks the disks of the group. Returns at the end of this period.
    async fn monitor(&self) {
        let mut maps = self.maps.subscribe();
        loop {
            let Some(map) = maps.borrow_and_update().clone() else { return };
            self.group.set_persistence(map.persistence);
            let durability = &self.group.durability;
            {
                let mut state = durability.state.lock();
                state.excerpts.are_allowed = map.versions.allows(Feature::Excerpts);
                state.reports_load = map.versions.allows(Feature::DiskLoad);
                state.is_alone = map.members.len() == 1;
            }
            durability.holds_writes.store(map.holds_writes(self.header.group), Ordering::Relaxed);
            // Members may have left, or the mode may be weaker.
            durability
                .voters_count_min
                .fetch_min(map.voters_after_recovery_count(), Ordering::Relaxed);
            durability.record_voters(self.group.voters_count());
            if self.folder.stalled_for().is_some() {
                durability.stalled.notify_waiters();
            }
            if !self.header.belongs_to(&map) {
                return;
            }
            let is_low = self.folder.statistics.lock().is_low_on_space;
            let has_work = self.has_changes() || self.group.transport.taps.is_congested();
            let is_busy = has_work && !self.folder.changes.hangs();
            self.update_report(|it| (it.is_low_on_space, it.is_busy) = (is_low, is_busy));
            self.group.check_disks(Instant::now());
            tokio::select! {
                biased;
                _ = maps.changed() => {}
                () = self.group.ticker.tick(CHECK_INTERVAL) => self.group.durability.requested.notify_one(),
            }
        }
    }

    async fn run(&self, first: Option<(FileStart, SnapshotMeta, Arc<Tap>)>) {
        if let Some((start, meta, tap)) = first {
            let _a_snapshot_follows = self.continue_base(start, meta, tap).await;
        }
        tokio::join!(biased; self.append_entries(), self.write_snapshots());
        let durability = &self.group.durability;
        self.flush(&mut *durability.output.lock().await, Syncing::Now).await;
        if !durability.is_discarded() {
            self.forget_deleted_file().await;
        }
        if !durability.is_discarded()
            && self.has_changes()
            && let Err(error) = self.write_final_snapshot().await
            // Otherwise no write was acknowledged.
            && self.folder.is_start_recorded()
        {
            self.folder.statistics.lock().has_lost_changes |= matches!(error, Failure::Disk(_));
            error!(group = %self.header.group, %error, "the last changes of a replica are not saved on this node");
        }
        let file = self.current.lock().as_ref().map(|it| Arc::clone(&it.file));
        let final_file = file.filter(|_| !self.has_changes());
        if let Some(file) = final_file.as_ref().filter(|_| !durability.is_discarded()) {
            file.set_final();
        }
        durability.state.lock().final_file = final_file.map(|it| it.number);
    }

    /// One replica after the other, since the disk may have room for only one more file.
    async fn write_final_snapshot(&self) -> Result<(), Failure> {
        let _turn = self.folder.rewrites.acquire().await;
        while self.folder.run(Folder::remove_obsolete).await == Ok(true) {}
        self.write_snapshot().await
    }

    fn has_changes(&self) -> bool {
        self.group.durability.report().synced != self.group.log().last_log_id().map(position)
            || self.group.durability.unlogged_count.load(Ordering::Relaxed) > 0
    }

    /// Writes the first file with a reference instead of a snapshot, if the earlier files have exactly the initial state.
    async fn continue_base(
        &self,
        start: FileStart,
        meta: SnapshotMeta,
        tap: Arc<Tap>,
    ) -> Option<()> {
        let mut bases = Vec::new();
        match start {
            FileStart::Snapshot => return None,
            FileStart::Recovered(files) => bases = files,
            FileStart::Parents(parents) => {
                for parent in parents {
                    parent.durability.finished.cancelled().await;
                    let file = self.folder.file(parent.durability.state.lock().final_file?)?;
                    bases.push((
                        Arc::clone(&file),
                        file.part(file.header.slots.intersection(self.header.slots)?),
                    ));
                }
            }
        }
        if bases.iter().any(|(it, _)| {
            it.damage.is_some() || it.is_gone() || it.header.since != self.header.since
        }) {
            return None;
        }
        let start_index = meta.last_log_id.map(|last| last.index);
        if start_index.is_none() {
            // Until its bootstrap, the replica has no membership.
            self.group
                .durability
                .closed
                .run_until_cancelled(self.group.log().wait_for_entry_after(0))
                .await?;
        }
        let base = Base { parts: bases.iter().map(|(_, part)| *part).collect(), start_index };
        let mut file = self.create(Some(base)).await.ok()?;
        file.write(vec![Record::SnapshotEnd(meta), Record::Complete]).await.ok()?;
        self.switch_to(Tail { file, tap }).await.ok()
    }

    async fn create(&self, base: Option<Base>) -> Result<OpenFile, Failure> {
        self.folder.save_map(self.maps.newest().ok_or(Interrupted::Closed)?).await?;
        Ok(OpenFile::create(self.folder, FileHeader { base, ..self.header.clone() }).await?)
    }

    /// Makes a complete file the current one.
    async fn switch_to(&self, mut new: Tail) -> Result<(), Failure> {
        // From here on, the new file could lack the entry of a further excerpt in the old one.
        let mut output = self.group.durability.output.lock().await;
        output.supersede();
        // Excerpts wait for the new file, but entries do not.
        let kept = Some(output).filter(|it| !it.is_appending());
        self.write_queued(&mut new, Syncing::Now).await?;
        new.file.commit().await?;
        let mut output = match kept {
            Some(output) => output,
            None => self.group.durability.output.lock().await,
        };
        let file = Arc::clone(new.file.listed());
        // The old file may have got entries meanwhile, and the leader may have counted them.
        self.write_queued(&mut new, Syncing::Now).await.inspect_err(|_| file.set_obsolete())?;
        self.folder.replace_files(self.header.replica, file.number);
        // The tap has prevented unlogged writes since the first piece.
        self.group.durability.unlogged_count.store(0, Ordering::Relaxed);
        output.switch(new);
        if !self.needs_entries(&file) {
            output.rest();
        }
        self.update_report(|it| {
            (it.is_appending, it.has_failed, it.written) = (output.is_appending(), false, None);
        });
        self.publish(&file);
        let (first_bytes, state_bytes) =
            (file.bytes(), self.group.state_machine().expanded_bytes());
        *self.current.lock() = Some(Current { file, first_bytes, state_bytes });
        self.group.durability.appended.notify_one();
        Ok(())
    }

    fn publish(&self, file: &DataFile) {
        let synced = file.summary.lock().position;
        self.update_report(|it| it.synced = synced);
        self.group.durability.bootstrap.lock().save();
        self.group.durability.state.lock().excerpts.record_synced(synced);
        self.group.log().record_synced(synced);
    }

    /// Continues the resting file if somebody waits for entries, and the log has all changes since its end.
    async fn resume(&self) {
        let durability = &self.group.durability;
        let report = durability.report();
        if report.is_appending || durability.state.lock().wanted <= report.synced {
            return;
        }
        let mut output = durability.output.lock().await;
        let Output::Resting(file) = &*output else { return };
        let end = file.listed().summary.lock().position.filter(|it| it.index > 0);
        let is_all_logged = || durability.unlogged_count.load(Ordering::Relaxed) == 0;
        // A new tap wakes the caller. One that is dropped at once would do so for ever, and starve the snapshot that is needed.
        let tap = end.filter(|_| is_all_logged()).and_then(|end| {
            let after = LogId::new(LeaderId { term: end.term, node_id: end.leader }, end.index);
            let changed = Arc::clone(&durability.appended);
            self.group.log().tap(&self.group.transport.taps, Some(after), changed)
        });
        // The tap prevents further ones.
        self.group.state_machine().wait_for_unlogged_write();
        if let Some(tap) = tap.filter(|_| is_all_logged()) {
            output.resume(tap);
            self.report_state(&output);
            durability.appended.notify_one();
        }
    }

    /// Writes a new file whenever one is due, until the replica is closed.
    async fn write_snapshots(&self) {
        let durability = &self.group.durability;
        let (mut saved_at, mut retry_at) = (Instant::now(), Instant::now());
        let mut usual_pause = SNAPSHOT_PAUSE_MIN;
        durability.requested.notify_one();
        while durability.closed.run_until_cancelled(durability.requested.notified()).await.is_some()
        {
            self.forget_deleted_file().await;
            self.resume().await;
            let is_due = || {
                let now = Instant::now();
                let periodic_at =
                    saved_at + usual_pause.min(self.folder.save_policy.lock().pause_max);
                let is_periodic =
                    !self.mode().has_log() && now >= periodic_at && self.has_changes();
                now >= retry_at && (self.is_urgent() || is_periodic || self.is_wasteful())
                    || !durability.state.lock().saves.is_empty()
            };
            if !is_due() {
                continue;
            }
            let Some(_turn) = durability.closed.run_until_cancelled(self.wait_for_turn()).await
            else {
                return;
            };
            if !self.is_urgent() {
                self.folder.run(Folder::measure_space).await;
            }
            if !is_due() {
                continue;
            }
            let (start, saves) =
                (Instant::now(), std::mem::take(&mut durability.state.lock().saves));
            let result = self.rewrite().await;
            let (now, pause) = (Instant::now(), start.elapsed() * SNAPSHOT_PAUSE_FACTOR);
            let defers = matches!(result, Err(Failure::Interrupted(Interrupted::CrossSlotEntry)));
            self.update_report(|it| it.defers_cross_slot_entries = defers);
            match &result {
                Ok(()) => (saved_at, usual_pause) = (now, pause.max(SNAPSHOT_PAUSE_MIN)),
                Err(Failure::Disk(_) | Failure::Interrupted(Interrupted::TooSlow)) => {
                    retry_at = now + (pause / 4).clamp(RETRY_PAUSE_MIN, SNAPSHOT_PAUSE_MIN);
                    self.update_report(|it| it.has_failed = true);
                }
                Err(Failure::Interrupted(_)) => {
                    durability.state.lock().saves.extend(saves);
                    continue;
                }
            }
            let result = result.map_err(|error| error.to_string());
            saves.into_iter().for_each(|sender| drop(sender.send(result.clone())));
        }
    }

    async fn rewrite(&self) -> Result<(), Failure> {
        self.group.durability.state.lock().is_writing_snapshot = true;
        let result = self.write_snapshot().await;
        if result.is_ok() {
            // The next turn may need the space.
            let _retried = self.folder.run(Folder::remove_obsolete).await;
        }
        self.group.durability.state.lock().is_writing_snapshot = false;
        result
    }

    async fn forget_deleted_file(&self) {
        let Some(deleted) = self.current.lock().take_if(|it| it.file.is_gone()) else { return };
        self.group.durability.output.lock().await.close();
        self.update_report(|it| (it.synced, it.written, it.is_appending) = (None, None, false));
        let problem = "deleted while this node runs; keep other programs out of its folder";
        self.folder.record_error(&FileError::new(&*self.folder.disk, &deleted.file.name, problem));
    }

    /// Returns true if writes, or a change of the voters, may be waiting for a new file.
    fn is_urgent(&self) -> bool {
        let report = self.group.durability.report();
        match self.mode().has_log() {
            true => !report.is_appending,
            false => {
                report.synced.is_none()
                    || report.has_failed
                    || !report.is_appending
                        && self.group.durability.state.lock().wanted > report.synced
            }
        }
    }

    /// Returns true if a new file would free enough space, and fits on the disk.
    fn is_wasteful(&self) -> bool {
        let Some(Current { file, first_bytes, state_bytes }) = &*self.current.lock() else {
            return false;
        };
        let (space, is_low) = {
            let statistics = self.folder.statistics.lock();
            (statistics.space, statistics.is_low_on_space)
        };
        let (bytes, present_bytes) = (file.bytes(), self.group.state_machine().expanded_bytes());
        // The state has another size in a file than in memory, so only its change counts.
        let new_bytes = match present_bytes < *state_bytes {
            _ if !file.bases.is_empty() => present_bytes,
            true => {
                (u128::from(*first_bytes) * u128::from(present_bytes) / u128::from(*state_bytes))
                    as u64
            }
            false => *first_bytes,
        };
        let saved_min =
            SAVED_BYTES_MIN.min(space.map_or(u64::MAX, |it| it.total_bytes / DISK_DIVISOR));
        let saved_min = saved_min.max(new_bytes) / if is_low { 4 } else { 1 };
        (!file.bases.is_empty()
            || self.group.durability.report().has_failed
            || bytes > new_bytes + saved_min)
            && space
                .is_none_or(|it| it.free_bytes > new_bytes.max(present_bytes.min(bytes)) / 8 * 9)
    }

    async fn wait_for_turn(&self) -> Option<tokio::sync::SemaphorePermit<'_>> {
        let has_room_for_all = || {
            let space = self.folder.statistics.lock().space;
            self.header.group == GroupId::Controller
                || space.is_none_or(|it| it.free_bytes > self.folder.bytes())
        };
        let becomes_urgent = async {
            while !(self.is_urgent() && has_room_for_all()) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            permit = self.folder.rewrites.acquire() => permit.ok(),
            () = becomes_urgent => None,
        }
    }

    async fn write_snapshot(&self) -> Result<(), Failure> {
        let (durability, start, is_final) =
            (&self.group.durability, Instant::now(), self.is_closed());
        let mut snapshot = LocalSnapshot::begin(self.group, Arc::clone(&durability.appended))?;
        if !is_final && !self.is_urgent() {
            snapshot = snapshot.paced();
        }
        let mut file = self.create(None).await?;
        while let Some(records) = snapshot.next().await? {
            file.write(records).await?;
            if self.is_closed() != is_final {
                return Err(Interrupted::Closed.into());
            }
        }
        let number = file.number;
        self.switch_to(Tail { file, tap: snapshot.tap }).await?;
        durability.state.lock().snapshot_at = Some(Instant::now());
        if self.header.group != GroupId::Controller {
            self.folder.statistics.lock().snapshots_count += 1;
            let bytes = self.current.lock().as_ref().map(|it| it.first_bytes);
            info!(file = self.header.file_name(number), bytes, time = ?start.elapsed(), "snapshot saved");
        }
        Ok(())
    }
}
