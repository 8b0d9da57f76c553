//! The progress of the files of a Raft group, and its effect on the leader.
//!
//! Each response to an append reports the follower's file. The leader counts an acknowledgement towards a commit, also its
//! own, only when the entries have reached the [`Stage`] of the mode. An acknowledgement of committed entries needs no
//! file, so a follower with a slow or failed disk stays up to date in memory, and answers heartbeats.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use scatterhoard_ring::{Epoch, GroupId, LogPosition, Persistence, PersistenceMode, ReplicaId};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Folder;
use super::back_pressure::BackPressure;
use super::excerpts::Excerpts;
use super::states::{Bootstrap, Output, Source};
use crate::codec::Parsed;
use crate::raft::LogId;
use crate::replica::{RaftReplica, position};
use crate::state_machine::Applier;

/// Interval between two calls of [`RaftReplica::check_disks`].
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A follower without a newer report counts as absent.
pub(super) const REPORT_AGE_MAX: Duration = Duration::from_millis(1700);
/// Interval between checks of an acknowledgement that does not count yet, and their number before the append is repeated.
const HELD_INTERVAL: Duration = Duration::from_millis(5);
const HELD_COUNT_MAX: usize = 100;
/// In the mode `snapshot`: the time for which a file gets entries after another group has depended on one. Otherwise the next
/// such entry might need a new snapshot.
const APPENDING_TIME: Duration = Duration::from_mins(5);

/// Reason why a leader rejects writes. It concerns so many voters that the others are no majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    /// Their disks fail or hang.
    Behind,
    /// Their disks are nearly full. Deletions are still accepted.
    LowOnSpace,
}

/// The state of a replica's file, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileProgress {
    /// True if it has the file that the mode requires.
    pub has_file: bool,
    /// True while a new file is written.
    pub is_writing_snapshot: bool,
    /// True from a failed write until a new file is complete.
    pub has_failed: bool,
    /// The age of the oldest change that is not synced.
    pub lag: Duration,
    /// The entries and unlogged writes that are not synced.
    pub unsaved_count: u64,
    /// The end of the last snapshot.
    pub snapshot_at: Option<Instant>,
}

/// How far an entry has got into a complete file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The system has it, so it survives the end of the process.
    Written,
    /// The device has it, so it survives a power cut.
    Synced,
}

/// The state of a replica's file, for its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskReport {
    /// The end of the log in a complete and synced file.
    pub(crate) synced: Option<LogPosition>,
    /// The same without a sync.
    pub(crate) written: Option<LogPosition>,
    /// That file gets the later entries.
    pub(crate) is_appending: bool,
    pub(crate) has_failed: bool,
    pub(crate) is_low_on_space: bool,
    /// An entry has broken a snapshot, and the next attempt is in progress.
    pub(crate) defers_cross_slot_entries: bool,
    /// The files of its node lack so many bytes that further writes should wait.
    pub(crate) is_congested: bool,
    /// It has changes to save, and its disk does not hang.
    pub(crate) is_busy: bool,
}

impl DiskReport {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        let flags = [
            self.synced.is_some(),
            self.is_appending,
            self.has_failed,
            self.is_low_on_space,
            self.defers_cross_slot_entries,
            self.is_congested,
            self.is_busy,
            self.written.is_some(),
        ];
        out.put_u8(flags.into_iter().rev().fold(0, |all, flag| all << 1 | u8::from(flag)));
        let ends = [self.synced.unwrap_or_default()].into_iter().chain(self.written);
        for LogPosition { term, leader, index } in ends {
            [term, leader.number(), index].into_iter().for_each(|number| out.put_u64(number));
        }
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        let flags = input.try_get_u8()?;
        let [
            is_synced,
            is_appending,
            has_failed,
            is_low_on_space,
            defers_cross_slot_entries,
            is_congested,
            is_busy,
            is_written,
        ] = std::array::from_fn(|bit| flags >> bit & 1 != 0);
        let mut end = || -> Parsed<LogPosition> {
            let (term, leader) = (input.try_get_u64()?, ReplicaId::new(input.try_get_u64()?));
            Ok(LogPosition { term, leader, index: input.try_get_u64()? })
        };
        Ok(Self {
            synced: is_synced.then_some(end()?),
            written: is_written.then(end).transpose()?,
            is_appending,
            has_failed,
            is_low_on_space,
            defers_cross_slot_entries,
            is_congested,
            is_busy,
        })
    }

    fn has_file(self, mode: PersistenceMode) -> bool {
        if mode.has_log() { self.is_appending } else { self.synced.is_some() }
    }

    /// The end of the log that has reached this stage.
    pub(super) fn end(self, stage: Stage) -> Option<LogPosition> {
        match stage {
            Stage::Written => self.written.max(self.synced),
            Stage::Synced => self.synced,
        }
    }

    /// Returns true if the file has the log of this entry's leader, up to the entry. That of a later leader may lack it.
    fn contains(self, entry: LogPosition, stage: Stage) -> bool {
        self.end(stage)
            .is_some_and(|end| (end.term, end.leader) == (entry.term, entry.leader) && end >= entry)
    }
}

/// State that a replica, its senders and the writer of its files share.
pub(crate) struct Durability {
    pub(crate) applier: Applier,
    pub(super) own: watch::Sender<DiskReport>,
    pub(super) state: Mutex<State>,
    /// Set before the first entry, if the node has one.
    pub(super) folder: OnceLock<Arc<Folder>>,
    /// Locked during each write to the current file.
    pub(super) output: tokio::sync::Mutex<Output>,
    pub(super) bootstrap: Mutex<Bootstrap>,
    source: Mutex<Source>,
    /// Copies of parts of `state`, for the paths of writes.
    is_on: AtomicBool,
    pub(super) has_problem: AtomicBool,
    /// Writes without a log entry that no file has.
    pub(super) unlogged_count: AtomicU64,
    /// The voters that a recovered group needs before its first write; 0 once it has had them.
    pub(super) voters_count_min: AtomicUsize,
    /// See [`ClusterMap::holds_writes`](scatterhoard_ring::ClusterMap::holds_writes).
    pub(super) holds_writes: AtomicBool,
    /// Wakes the task that appends entries.
    pub(super) appended: Arc<Notify>,
    /// Wakes the task that writes new files.
    pub(super) requested: Notify,
    /// Wakes the tasks that do not wait for a disk that hangs.
    pub(super) stalled: Notify,
    /// Cancelled when the log gets no more entries, and when the writer has ended after that.
    pub(crate) closed: CancellationToken,
    pub(crate) finished: CancellationToken,
}

#[derive(Default)]
pub(super) struct State {
    /// That of the newest map, for this group.
    pub(super) persistence: Persistence,
    /// The end of the log when that has changed.
    changed_at: Option<LogPosition>,
    /// Somebody waits until the log is synced up to here.
    pub(super) wanted: Option<LogPosition>,
    /// See [`Durability::keep_appending`].
    pub(super) appends_until: Option<Instant>,
    pub(super) excerpts: Excerpts,
    /// Callers that wait for a new snapshot.
    pub(super) saves: Vec<oneshot::Sender<Result<(), String>>>,
    /// The number of the file that has the whole log of a closed replica.
    pub(super) final_file: Option<u64>,
    pub(super) is_writing_snapshot: bool,
    pub(super) snapshot_at: Option<Instant>,
    pub(super) followers: BTreeMap<ReplicaId, (DiskReport, Instant)>,
    pub(super) pressure: BackPressure,
    /// True if the cluster version has the flags for back pressure in reports.
    pub(super) reports_load: bool,
    /// True if this node is the only member of its cluster.
    pub(super) is_alone: bool,
}

impl State {
    /// The stage that the mode requires of an entry in the files of a majority, before its write is acknowledged.
    pub(super) fn required_stage(&self) -> Option<Stage> {
        match self.persistence.enforced {
            PersistenceMode::Always => Some(Stage::Synced),
            PersistenceMode::EverySecond => Some(Stage::Written),
            _ => None,
        }
    }

    /// The stage that an entry must reach in a replica's file before its acknowledgement counts towards a commit.
    fn commit_stage(&self) -> Option<Stage> {
        self.required_stage().filter(|&it| it == Stage::Synced || !self.pressure.commits_in_memory)
    }
}

impl Durability {
    pub(crate) fn new(applier: Applier) -> Self {
        Self {
            applier,
            own: watch::Sender::default(),
            state: Mutex::default(),
            folder: OnceLock::new(),
            output: tokio::sync::Mutex::default(),
            bootstrap: Mutex::default(),
            source: Mutex::default(),
            is_on: false.into(),
            has_problem: false.into(),
            unlogged_count: 0.into(),
            voters_count_min: 0.into(),
            holds_writes: false.into(),
            appended: Arc::default(),
            requested: Notify::new(),
            stalled: Notify::new(),
            closed: CancellationToken::new(),
            finished: CancellationToken::new(),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    pub(crate) fn persistence(&self) -> Persistence {
        self.state.lock().persistence
    }

    pub(crate) fn report(&self) -> DiskReport {
        *self.own.borrow()
    }

    /// The report in a response to an append.
    pub(crate) fn report_to_leader(&self, is_congested: bool) -> DiskReport {
        let own = self.report();
        let reports_load = self.state.lock().reports_load;
        DiskReport {
            is_congested: is_congested && reports_load,
            is_busy: own.is_busy && reports_load,
            ..own
        }
    }

    /// See [`State::required_stage`].
    pub(crate) fn required_stage(&self) -> Option<Stage> {
        self.state.lock().required_stage()
    }

    pub(super) fn is_start_recorded(&self) -> bool {
        self.folder.get().is_none_or(|it| it.is_start_recorded())
    }

    pub(super) fn has_start_failed(&self) -> bool {
        self.folder.get().is_some_and(|it| it.has_start_failed())
    }

    /// Returns true if the operator prefers writes that no disk takes to errors.
    pub(super) fn ignores_problems(&self) -> bool {
        self.persistence().enforced == PersistenceMode::Snapshot
            && self.folder.get().is_some_and(|it| !it.save_policy.lock().stops_writes)
            && self.is_start_recorded()
    }

    /// Must precede each change of the state by a received snapshot, with the index of that part.
    pub(crate) fn record_received(&self, index: u64) {
        self.source.lock().advance(Source::Received(index));
    }

    /// The highest index of these parts. No index is high enough for a state that is about to be moved or freed.
    pub(crate) fn received_index(&self) -> u64 {
        match self.source() {
            Source::Log => 0,
            Source::Received(index) => index,
            Source::Discarded => u64::MAX,
        }
    }

    pub(super) fn source(&self) -> Source {
        *self.source.lock()
    }

    /// Records that the state is about to be moved or freed.
    pub(crate) fn discard(&self) {
        self.source.lock().advance(Source::Discarded);
    }

    pub(super) fn is_discarded(&self) -> bool {
        self.source() == Source::Discarded
    }

    /// Must precede the commit of the first entry of a generation.
    pub(crate) fn record_bootstrap(&self) {
        self.bootstrap.lock().commit();
        if !self.is_on() || self.report().synced.is_some() {
            self.bootstrap.lock().save();
        }
    }

    #[inline]
    pub(crate) fn lacks_voters(&self) -> bool {
        self.voters_count_min.load(Ordering::Relaxed) > 0
            || self.holds_writes.load(Ordering::Relaxed)
    }

    /// Records the number of voters in the newest membership. Each later entry needs a majority of them.
    pub(crate) fn record_voters(&self, count: usize) {
        if count >= self.voters_count_min.load(Ordering::Relaxed) {
            self.voters_count_min.store(0, Ordering::Relaxed);
        }
    }

    /// Returns true if a follower has reported that it cannot write its file.
    pub(crate) fn has_failed(&self, follower: ReplicaId) -> bool {
        self.state.lock().followers.get(&follower).is_some_and(|(it, _)| it.has_failed)
    }

    pub(crate) fn record_report(&self, follower: ReplicaId, report: DiskReport) {
        let State { followers, pressure, .. } = &mut *self.state.lock();
        if report.is_congested {
            pressure.suspend();
        }
        // Responses on two connections can overtake each other.
        let before = followers.get(&follower).filter(|_| report.synced.is_some());
        let before = before.map(|(it, _)| *it).unwrap_or_default();
        let synced = report.synced.max(before.synced);
        let written = report.written.max(before.written);
        followers.insert(follower, (DiskReport { synced, written, ..report }, Instant::now()));
    }

    /// Returns true if a follower's acknowledgement of this entry, which this leader has appended, may count.
    pub(crate) fn may_count(&self, follower: ReplicaId, entry: LogId) -> bool {
        let state = self.state.lock();
        let Some(stage) = state.commit_stage() else { return true };
        state.followers.get(&follower).is_some_and(|(it, _)| it.contains(position(entry), stage))
            || self.applier.applied() >= Some(entry)
    }

    /// Waits for [`Self::may_count`] for a limited time. Responses to heartbeats bring the next reports.
    pub(crate) async fn wait_until_counted(&self, follower: ReplicaId, entry: LogId) -> bool {
        for _ in 0..HELD_COUNT_MAX {
            tokio::time::sleep(HELD_INTERVAL).await;
            if self.may_count(follower, entry) {
                return true;
            }
        }
        false
    }

    /// Returns true if a learner may become a voter. Otherwise a majority could be in memory only.
    pub(crate) fn may_vote(&self, learner: ReplicaId) -> bool {
        let State { persistence, followers, .. } = &*self.state.lock();
        !persistence.is_on()
            || followers.get(&learner).is_some_and(|(it, _)| it.has_file(persistence.mode))
    }

    pub(crate) fn defers_cross_slot_entries(&self) -> bool {
        let defers = |(it, at): &(DiskReport, Instant)| {
            it.defers_cross_slot_entries && at.elapsed() < REPORT_AGE_MAX
        };
        self.is_on()
            && (self.report().defers_cross_slot_entries
                || self.state.lock().followers.values().any(defers))
    }

    /// Waits until the log up to this entry has reached the stage, or persistence is off.
    pub(crate) async fn wait_for(&self, entry: Option<LogId>, stage: Stage) {
        let mut reports = self.own.subscribe();
        let _is_open =
            reports.wait_for(|it| it.end(stage) >= entry.map(position) || !self.is_on()).await;
    }

    pub(crate) async fn wait_until_off(&self) {
        let mut reports = self.own.subscribe();
        let _is_open = reports.wait_for(|_| !self.is_on()).await;
    }

    /// As [`Self::sync`], but also returns if the disk fails or hangs.
    pub(crate) async fn try_sync(&self, entry: Option<LogId>) {
        let mut reports = self.own.subscribe();
        tokio::select! {
            biased;
            () = self.sync(entry) => {}
            _ = reports.wait_for(|it| it.has_failed) => {}
            () = self.stalled.notified() => {}
        }
    }

    /// Returns true if the file lacks this entry, and no new snapshot is about to bring it.
    pub(crate) fn needs_entries_for(&self, entry: Option<LogId>) -> bool {
        let is_missing = entry.map(position) > self.report().synced;
        let state = self.state.lock();
        is_missing && !state.is_writing_snapshot && state.saves.is_empty()
    }

    /// Makes the syncs of the near future cheap: the file gets all entries, in the mode `snapshot`, too.
    pub(crate) fn keep_appending(&self) {
        self.state.lock().appends_until = Some(Instant::now() + APPENDING_TIME);
    }

    /// Syncs the log up to this entry at once, and waits for it. That needs a new file if the log lacks changes since the last one.
    pub(crate) async fn sync(&self, entry: Option<LogId>) {
        {
            let mut state = self.state.lock();
            state.wanted = state.wanted.max(entry.map(position));
        }
        self.appended.notify_one();
        self.requested.notify_one();
        self.wait_for(entry, Stage::Synced).await;
    }
}

impl RaftReplica {
    /// Adopts the persistence of a map. The controller syncs each entry in every mode.
    pub(super) fn set_persistence(&self, mut new: Persistence) {
        if self.spec().group == GroupId::Controller {
            let modes = [&mut new.mode, &mut new.enforced].into_iter();
            modes
                .filter(|it| **it != PersistenceMode::Off)
                .for_each(|it| *it = PersistenceMode::Always);
        }
        let durability = &self.durability;
        let mut state = durability.state.lock();
        let old = std::mem::replace(&mut state.persistence, new);
        if old == new {
            return;
        }
        self.adopt_commit_stage(&state);
        state.changed_at = self.log().last_log_id().map(position);
        durability.is_on.store(new.is_on(), Ordering::SeqCst);
        if !new.is_on() || old.since != new.since {
            *state = State { persistence: new, changed_at: state.changed_at, ..State::default() };
            durability.has_problem.store(false, Ordering::SeqCst);
            drop(state);
            durability.own.send_replace(DiskReport::default());
        }
        durability.appended.notify_one();
        durability.requested.notify_one();
    }

    /// Lets the appends of this replica as a leader wait for its file if commits need that, or for its noted position.
    pub(super) fn adopt_commit_stage(&self, state: &State) {
        let waits = state.commit_stage().is_some() || self.noted.get().is_some();
        self.log().wait_for_sync(waits.then_some(self.spec().replica));
    }

    /// Returns true if this replica has begun its generation, and no voter has a file of it.
    pub(crate) fn is_unsaved(&self) -> bool {
        *self.durability.bootstrap.lock() == Bootstrap::Unsaved
            && self.durability.is_on()
            && self.voters_count() <= 1
    }

    /// Returns true if it [is unsaved](Self::is_unsaved) in the mode `always`. Its state may have writes of the previous
    /// generation that were never committed. No read may see them, because a crash would undo them.
    pub(crate) fn is_volatile(&self) -> bool {
        self.is_unsaved() && self.durability.persistence().enforced == PersistenceMode::Always
    }

    /// The reason why this leader must reject writes.
    #[must_use]
    #[inline]
    pub fn disk_problem(&self) -> Option<DiskProblem> {
        self.sync_problem().filter(|_| !self.durability.ignores_problems())
    }

    /// As [`Self::disk_problem`], for a write that needs a sync whatever the [`SavePolicy`](super::SavePolicy) says.
    #[must_use]
    #[inline]
    pub fn sync_problem(&self) -> Option<DiskProblem> {
        if !self.durability.has_problem.load(Ordering::Relaxed) {
            None
        } else if self.durability.has_start_failed() {
            self.is_leader().then_some(DiskProblem::Behind)
        } else {
            self.durability.state.lock().pressure.problem
        }
    }

    /// Returns true while a file or a backup needs all writes as entries, or they must wait for the record of the start. Call it
    /// while the state is locked.
    #[must_use]
    #[inline]
    pub fn needs_log(&self) -> bool {
        let durability = &self.durability;
        let is_starting =
            || durability.has_problem.load(Ordering::Relaxed) && !durability.is_start_recorded();
        self.log().is_tapped()
            || durability.is_on() && (durability.persistence().mode.has_log() || is_starting())
    }

    /// Records a change of the locked state without an entry.
    #[inline]
    pub fn record_unlogged_write(&self) {
        let count = &self.durability.unlogged_count;
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// On a leader: whether its own file has the log up to an applied entry, and the number of followers whose files do.
    /// Nothing counts before a majority has it, since a recovery may continue without the others.
    #[must_use]
    pub fn synced_counts(&self, index: u64) -> (bool, usize) {
        let term = self.leader_term().filter(|_| self.durability.persistence().mode.has_log());
        let Some(term) = term else { return (false, 0) };
        let entry = LogPosition { term, leader: self.spec().replica, index };
        let own = self.durability.report();
        let config = Arc::clone(&self.raft().metrics().borrow_watched().membership_config);
        let followers = &self.durability.state.lock().followers;
        let is_synced = |report: &DiskReport| report.contains(entry, Stage::Synced);
        let has_entry = |id: &&ReplicaId| match **id == self.spec().replica {
            true => is_synced(&own),
            false => followers.get(id).is_some_and(|(it, _)| is_synced(it)),
        };
        let mut halves = config.membership().get_joint_config().iter();
        if halves.any(|half| 2 * half.iter().filter(has_entry).count() <= half.len()) {
            return (false, 0);
        }
        (
            own.is_appending && is_synced(&own),
            followers.values().filter(|(it, _)| is_synced(it)).count(),
        )
    }

    /// Returns true if this replica has followed a step of [`Persistence`], and its file has all earlier entries.
    #[must_use]
    pub fn has_followed(&self, changed: Epoch) -> bool {
        let own = self.durability.report();
        let State { persistence, changed_at, .. } = *self.durability.state.lock();
        let is_synced = own.has_file(persistence.mode)
            && (!persistence.mode.has_log() || own.synced >= changed_at);
        persistence.changed == changed && (is_synced || self.log().last_log_id().is_none())
    }

    /// The state of this replica's file.
    #[must_use]
    pub fn file_progress(&self) -> FileProgress {
        let own = self.durability.report();
        let last_index = self.log().last_log_id().map_or(0, |last| last.index);
        let state = self.durability.state.lock();
        FileProgress {
            has_file: own.has_file(state.persistence.mode),
            is_writing_snapshot: state.is_writing_snapshot,
            has_failed: own.has_failed,
            lag: state.pressure.own_lag(),
            unsaved_count: last_index.saturating_sub(own.synced.unwrap_or_default().index)
                + self.durability.unlogged_count.load(Ordering::Relaxed),
            snapshot_at: state.snapshot_at,
        }
    }

    /// Requests a new file with the state from now or later. The future returns the reason of a failure.
    pub fn save(&self) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let (sender, result) = oneshot::channel();
        self.durability.state.lock().saves.push(sender);
        self.durability.requested.notify_one();
        let finished = self.durability.finished.clone();
        async move {
            match finished.run_until_cancelled(result).await {
                Some(result) => {
                    result.unwrap_or_else(|_| Err("the mode of persistence has changed".to_owned()))
                }
                None => Err("a partition has moved meanwhile".to_owned()),
            }
        }
    }
}
