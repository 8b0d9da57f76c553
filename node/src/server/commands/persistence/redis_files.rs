//! The files of Redis that a node with a redis.conf writes after its own: an export, as a dump or as append-only files.
//!
//! Backup jobs copy a file when a save has ended, or when `LASTSAVE` has advanced, whatever the cause. So each save, also
//! an automatic one, replaces the files that exist, and only then advances `LASTSAVE`. Only a command creates a file:
//! a job that finds none fails, and a node whose files were moved away has no further work.
//!
//! Other jobs only copy, and rely on the `save` rules. So these also cause an export where no snapshot does: in a mode with
//! a log, and after a restart, which may follow a crash. A clean [stop] replaces the files, too.
//!
//! Without persistence, only commands write the files. A single node then loads them at its next start, as Redis does.

pub(crate) mod stop;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_command::{ExportContent, ExportOptions};
use scatterhoard_ring::{GroupId, Sharding};
use scatterhoard_store::dump::export::RdbVersion;
use tokio::time::Instant;
use tracing::{info, warn};

use super::is_append_only;
use crate::admin::startup;
use crate::clock::WallClock as _;
use crate::control::observation::memory_usage::MemoryUsage;
use crate::origin::Origin;
use crate::partition::long_work::off_loop;
use crate::partition::persistence;
use crate::server::commands::export::{Export, ExportError};
use crate::server::context::ServerContext;
use crate::shared::Shared;
use crate::storage::redis_folder::{DumpFailure, FileKind, NewFile, RedisFolder, Role};
use crate::storage::{FileError, FoundFiles, reserve_bytes};

/// Pause after the record could not be written.
const RECORD_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Interval at which a node looks for automatic snapshots.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// As for snapshots: after an automatic export, the next one waits this many times its duration.
const PAUSE_FACTOR: u32 = 10;

/// The end of the last snapshot of each local replica.
type Snapshots = BTreeMap<GroupId, Instant>;

/// The last applied entry of each local replica that has had a write. Empty in the mode `snapshot`.
type Indexes = BTreeMap<GroupId, u64>;

pub(crate) struct RedisFiles {
    /// Locked only on other threads, so that changes of the record do not overlap.
    folder: Arc<Mutex<RedisFolder>>,
    /// One export at a time, so that an older one never replaces a newer one.
    turn: tokio::sync::Semaphore,
    state: Mutex<State>,
}

struct State {
    /// The reply to `LASTSAVE`, in milliseconds.
    saved_ms: u64,
    /// The snapshots that need no further export.
    covered: Snapshots,
    /// The entries that need no further export. `None` after a restart: the files may lack the last writes before it.
    covered_indexes: Option<Indexes>,
    /// The time of a `save` rule counts from here.
    exported_at: Instant,
    paused_until: Instant,
    has_written: bool,
    /// False if the record has no file that a start would load.
    may_have_only_copy: bool,
    /// Set by `SHUTDOWN NOSAVE`.
    keeps_dump_at_stop: bool,
    /// No automatic export begins from then on.
    is_stopping: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Command(Origin),
    Snapshot,
}

/// Except after `Unsupported`, the earlier files stay, as in Redis.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("a key {0}; `hoard export` names the key")]
    Unsupported(String),
    #[error("another program has written {}; SAVE sets that file aside", .0.display())]
    Foreign(PathBuf),
    #[error("the data files need the rest of the disk; free some space")]
    NoRoom,
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Export(ExportError),
}

impl From<ExportError> for WriteError {
    fn from(error: ExportError) -> Self {
        let ExportError::Unsupported(sentence) = error else { return Self::Export(error) };
        // The log and `INFO` must not show the key, with which the sentence begins.
        let rest =
            sentence.rfind("in database ").map_or("does not fit into RDB", |at| &sentence[at..]);
        Self::Unsupported(rest.to_owned())
    }
}

impl State {
    /// The first snapshot of a replica does not count: it has the data of the start.
    fn is_due(&self, snapshots: &Snapshots) -> bool {
        snapshots.iter().any(|(group, at)| self.covered.get(group).is_some_and(|it| it != at))
    }
}

impl RedisFiles {
    /// `None` without a redis.conf, or without a folder for the record.
    pub(crate) fn new(shared: &Shared) -> Option<Self> {
        let state = State {
            saved_ms: shared.started_at.millis(),
            covered: Snapshots::new(),
            // So far, only a data folder can have provided a map.
            covered_indexes: (!shared.is_persistent()).then(Indexes::new),
            exported_at: shared.started,
            paused_until: shared.started,
            has_written: false,
            may_have_only_copy: true,
            keeps_dump_at_stop: false,
            is_stopping: false,
        };
        let folder = RedisFolder::of(&shared.config).filter(|it| it.record_path().is_some())?;
        let folder = Arc::new(Mutex::new(folder));
        Some(Self { folder, turn: tokio::sync::Semaphore::new(1), state: Mutex::new(state) })
    }

    pub(super) fn saved_ms(&self) -> u64 {
        self.state.lock().saved_ms
    }

    /// Returns true if an export runs, or is about to follow a snapshot.
    pub(super) fn is_in_progress(&self, core: &ServerContext) -> bool {
        let (snapshots, state) = (snapshots(core), self.state.lock());
        self.turn.available_permits() == 0
            || state.is_due(&snapshots) && Instant::now() >= state.paused_until
    }

    /// Writes the file that a command has promised, and the other kind if it exists.
    pub(super) async fn write_promised(
        &self,
        core: &Arc<ServerContext>,
        port: Origin,
        kind: FileKind,
    ) -> Result<(), String> {
        let _turn = self.turn.acquire().await;
        self.write(core, &[kind], Cause::Command(port)).await.map_err(|error| {
            match core.shared.is_persistent() {
                true => format!("the data files are saved, but those of Redis are not: {error}"),
                false => format!("the save failed: {error}"),
            }
        })
    }

    /// Keeps later starts from loading the files, once other nodes or a data folder have newer keys.
    async fn follow_role(&self, core: &ServerContext) {
        if role(core) == Role::OnlyCopy || !self.state.lock().may_have_only_copy {
            return;
        }
        self.state.lock().may_have_only_copy = false;
        match self.run(RedisFolder::end_only_copy).await {
            Ok(false) => {}
            Ok(true) => info!("the keys have other copies now; a start no longer loads the dump"),
            Err(error) => {
                warn!(%error, "cannot record that a start must not load the dump");
                self.state.lock().may_have_only_copy = true;
                tokio::time::sleep(RECORD_RETRY_PAUSE).await;
            }
        }
    }

    /// Returns true if the time of a `save` rule has passed, and the files may lack writes that no snapshot will follow.
    fn is_rule_due(&self, core: &ServerContext) -> bool {
        let storage = core.shared.storage.as_ref().filter(|_| core.shared.is_persistent());
        let pause = storage.and_then(|it| it.save_rules.lock().as_ref()?.pause());
        let elapsed = self.state.lock().exported_at.elapsed();
        if pause.is_none_or(|pause| elapsed < pause) || startup::is_loading(&core.admin) {
            return false;
        }
        let indexes = Some(indexes(core));
        self.state.lock().covered_indexes != indexes
    }

    /// Replaces the existing files if an automatic snapshot has ended, or a `save` rule asks for one.
    async fn follow_snapshots(&self, core: &Arc<ServerContext>) {
        let owed = {
            let (is_rule_due, snapshots) = (self.is_rule_due(core), snapshots(core));
            let mut state = self.state.lock();
            if !is_rule_due && !state.is_due(&snapshots) {
                state.covered = snapshots;
                return;
            }
            if Instant::now() < state.paused_until || state.is_stopping {
                return;
            }
            core.shared.dump_failure.lock().as_ref().map(|it| it.kinds.clone()).unwrap_or_default()
        };
        // A requested save ends with its own export.
        if core.saves.is_requested() || persistence::status(&core.partitions).is_saving {
            return;
        }
        let (_turn, start) = (self.turn.acquire().await, Instant::now());
        let _shown_by_info = self.write(core, &owed, Cause::Snapshot).await;
        self.state.lock().paused_until = Instant::now() + start.elapsed() * PAUSE_FACTOR;
    }

    /// Writes these kinds and the existing ones, and records the result. The caller has the turn.
    async fn write(
        &self,
        core: &Arc<ServerContext>,
        required: &[FileKind],
        cause: Cause,
    ) -> Result<(), WriteError> {
        {
            let covered = (snapshots(core), Some(indexes(core)));
            let state = &mut *self.state.lock();
            (state.covered, state.covered_indexes) = covered;
            state.exported_at = Instant::now();
        }
        let mut kinds = Vec::new();
        for (kind, is_used) in [(FileKind::Dump, true), (FileKind::Log, is_append_only(core))] {
            // The export reports a folder that cannot be read.
            if required.contains(&kind)
                || is_used && self.run(move |it| it.exists(kind)).await != Ok(false)
            {
                kinds.push(kind);
            }
        }
        if kinds.is_empty() {
            let own_ms = persistence::status(&core.partitions).last_save.millis();
            let mut state = self.state.lock();
            state.saved_ms = state.saved_ms.max(own_ms);
            return Ok(());
        }
        let result = self.replace(core, &kinds, cause).await;
        let mut state = self.state.lock();
        let failure = result.as_ref().err().map(|it| DumpFailure { kinds, reason: it.to_string() });
        let previous = std::mem::replace(&mut *core.shared.dump_failure.lock(), failure.clone());
        match &failure {
            None => {
                (state.saved_ms, state.has_written) = (core.shared.wall.now().millis(), true);
                info!("the files of Redis are written");
            }
            Some(failure) if cause == Cause::Snapshot && previous.as_ref() != Some(failure) => {
                warn!(reason = failure.reason, "cannot replace the files of Redis")
            }
            Some(_) => {}
        }
        result
    }

    /// Uses the oldest format that holds all keys.
    async fn replace(
        &self,
        core: &Arc<ServerContext>,
        kinds: &[FileKind],
        cause: Cause,
    ) -> Result<(), WriteError> {
        // Otherwise two nodes with the same `dir` would fill the disk with each other's files.
        if cause == Cause::Snapshot && self.state.lock().has_written {
            for &kind in kinds {
                if let Some(path) = self.run(move |it| it.find_foreign(kind)).await? {
                    return Err(WriteError::Foreign(path));
                }
            }
        }
        let mut result = self.export(core, kinds, cause, None).await;
        if matches!(result, Err(WriteError::Unsupported(_))) {
            let versions: &[_] = match self.run(RedisFolder::is_of_valkey).await {
                true => &[RdbVersion::Valkey9],
                false => &[RdbVersion::Redis7_4, RdbVersion::Redis8_8],
            };
            for &version in versions {
                result = self.export(core, kinds, cause, Some(version)).await;
                if !matches!(result, Err(WriteError::Unsupported(_))) {
                    return result;
                }
            }
            // Without its only copy, the next start would lose the keys of the last save.
            if role(core) != Role::OnlyCopy {
                for &kind in kinds {
                    self.run(move |it| it.mark_outdated(kind)).await?;
                }
            }
        }
        result
    }

    async fn export(
        &self,
        core: &Arc<ServerContext>,
        kinds: &[FileKind],
        cause: Cause,
        version: Option<RdbVersion>,
    ) -> Result<(), WriteError> {
        let mut options = ExportOptions::default();
        options.version = version;
        let port = self.choose_port(core, cause).await?;
        let mut export = Export::begin(core, port, ExportContent::All, options)?;
        let mut files = Vec::new();
        for &kind in kinds {
            files.push((kind, self.run(move |it| it.create(kind)).await?));
        }
        loop {
            let chunk = match export.next().await {
                Ok(_) if cause == Cause::Snapshot && !has_room(core) => Err(WriteError::NoRoom),
                chunk => chunk.map_err(WriteError::from),
            };
            let is_last = chunk.as_ref().is_ok_and(|it| it.is_last);
            // After an error, that thread also removes the files.
            files = off_loop(move || append(files, &chunk?.bytes)).await?;
            if is_last {
                break;
            }
        }
        let role = role(core);
        let install = move |folder: &RedisFolder| {
            files.into_iter().try_for_each(|(kind, file)| folder.install(kind, file, role))
        };
        let installed = self.run(install).await;
        self.state.lock().may_have_only_copy |= role == Role::OnlyCopy;
        Ok(installed?)
    }

    /// The port whose keys an export covers. An automatic one follows the last command, also after a restart.
    async fn choose_port(&self, core: &ServerContext, cause: Cause) -> Result<Origin, FileError> {
        // The cluster port of a standalone node has none of the keys that the files stand for.
        let map = core.shared.cluster_map.newest();
        if map.is_none_or(|it| it.settings.any_key_database_0 != Sharding::Sharded) {
            return Ok(Origin::AnyKey);
        }
        let has_all_keys = match cause {
            _ if role(core) == Role::OnlyCopy => true,
            Cause::Command(port) => port != Origin::Cluster,
            Cause::Snapshot => self.run(RedisFolder::has_all_keys).await?,
        };
        self.run(move |it| it.set_has_all_keys(has_all_keys)).await?;
        Ok(if has_all_keys { Origin::AnyKey } else { Origin::Cluster })
    }

    /// Runs blocking work on another thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RedisFolder) -> T + Send + 'static,
    ) -> T {
        let folder = Arc::clone(&self.folder);
        off_loop(move || work(&folder.lock())).await
    }
}

/// Records the files that the start has found.
pub(crate) async fn record_start(core: &ServerContext, found: FoundFiles) {
    let Some(files) = &core.redis_files else { return };
    let is_alone = core.shared.cluster_map.newest().is_some_and(|it| it.members.len() == 1);
    if let Err(error) = files.run(move |it| it.record_found(&found, is_alone)).await {
        warn!(%error, "cannot record the files of Redis; without persistence, a restart imports them again");
    }
}

/// The role of files that are written now.
fn role(core: &ServerContext) -> Role {
    let map = core.shared.cluster_map.newest();
    match map.is_some_and(|it| it.members.len() == 1 && !it.persistence.is_on()) {
        true => Role::OnlyCopy,
        false => Role::Export,
    }
}

/// Runs until the node stops, if this node writes files of Redis.
pub(crate) async fn serve(core: Arc<ServerContext>) {
    let Some(files) = &core.redis_files else { return };
    // The snapshots of the first import have the keys of the files.
    while core.shared.settings.is_importing() {
        core.shared.tick(CHECK_INTERVAL).await;
    }
    files.state.lock().exported_at = Instant::now();
    // A node that stops writes last snapshots, but can read no keys.
    while !core.partitions.groups_closed.is_cancelled() {
        files.follow_snapshots(&core).await;
        files.follow_role(&core).await;
        core.shared.tick(CHECK_INTERVAL).await;
    }
}

fn append(
    mut files: Vec<(FileKind, NewFile)>,
    bytes: &[u8],
) -> Result<Vec<(FileKind, NewFile)>, WriteError> {
    files.iter_mut().try_for_each(|(_, file)| file.append(bytes))?;
    Ok(files)
}

fn snapshots(core: &ServerContext) -> Snapshots {
    let replicas = core.partitions.replicas.all().into_iter().filter(|it| it.partition.is_some());
    replicas
        .filter_map(|it| Some((it.group.spec().group, it.group.file_progress().snapshot_at?)))
        .collect()
}

fn indexes(core: &ServerContext) -> Indexes {
    if !is_append_only(core) {
        return Indexes::new();
    }
    let replicas = core.partitions.replicas.all().into_iter().filter(|it| it.partition.is_some());
    let applied = replicas.map(|it| (it.group.spec().group, it.group.applied_index()));
    // A bootstrap ends with entry 1.
    applied.filter(|&(_, index)| index > 1).collect()
}

/// Returns false if further bytes could make the disk nearly full, which stops writes.
fn has_room(core: &ServerContext) -> bool {
    let space = core.shared.storage.as_ref().and_then(|it| it.folder.statistics().space);
    space.is_none_or(|it| {
        it.free_bytes
            >= MemoryUsage::measure_counted(&core.control).expanded_bytes + reserve_bytes(it)
    })
}
