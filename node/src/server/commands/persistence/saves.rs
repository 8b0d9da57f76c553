//! `SAVE`, `BGSAVE`, `BGREWRITEAOF` and `LASTSAVE`: new data files on this node, or from the any-key port on all nodes.
//!
//! The client's node starts a save on each node, and polls them. Until all are done, its `LASTSAVE` and `INFO` report a save in
//! progress, so these need no messages. With a redis.conf, it then writes the [files of Redis](super::redis_files).
//!
//! Without persistence, a save writes only those files. Without a redis.conf either, it fails, and `LASTSAVE` is the start of the node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_command::SaveCommand;
use scatterhoard_ring::{GroupId, NodeId, PersistenceMode};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{DiskRequest, Response, call, mode};
use crate::origin::Origin;
use crate::partition::persistence::{self, SaveError};
use crate::server::context::ServerContext;
use crate::storage::redis_folder::FileKind;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A save fails if one of its nodes answers no poll for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Time for the writes in progress before a last save: the default `shutdown-timeout` of Redis.
const WRITES_WAIT_MAX: Duration = Duration::from_secs(10);

/// Scheduled saves share their work, but each polls all nodes.
const REQUESTED_COUNT_MAX: usize = 16;

const OFF: &str = "Scatterhoard keeps replicas in memory and writes no files; start the nodes with --data-dir and \
                   run `hoard persistence everysec`, or use `hoard backup` or `hoard export`";
const BUSY: &str = "Background save already in progress";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SaveRequest {
    /// Fails during another save.
    Now,
    Scheduled,
    /// Also starts after another save.
    Rewrite,
}

/// The state of a save on one node, which numbers them from 1 on.
#[derive(Serialize, Deserialize)]
pub(crate) enum SaveState {
    Running(u64),
    Scheduled(u64),
    Done,
    /// Not started.
    Busy,
    Failed(String),
}

/// The saves that clients have requested.
#[derive(Default)]
pub(crate) struct Saves {
    local: Mutex<LocalSaves>,
    requested: Mutex<RequestedSaves>,
}

/// The saves of this node's files. One runs at a time, and one more may wait.
#[derive(Default)]
struct LocalSaves {
    started_count: u64,
    finished_count: u64,
    is_scheduled: bool,
    /// Of the last one, which includes the data of all earlier ones.
    error: Option<String>,
}

/// The saves that clients of this node have started.
#[derive(Default)]
struct RequestedSaves {
    saves: Activity,
    rewrites: Activity,
    /// The reply to `LASTSAVE` during a save, and after a failed one.
    last_save_secs: u64,
}

#[derive(Default)]
struct Activity {
    running_count: usize,
    /// The time of this node's last save when the last one failed. Its next save ends this state.
    failed_after_ms: Option<u64>,
}

impl RequestedSaves {
    fn activity(&mut self, request: SaveRequest) -> &mut Activity {
        if request == SaveRequest::Rewrite { &mut self.rewrites } else { &mut self.saves }
    }

    fn last_save_secs(&self, local_ms: u64) -> u64 {
        let is_incomplete =
            self.saves.running_count > 0 || self.saves.failed_after_ms == Some(local_ms);
        if is_incomplete { self.last_save_secs } else { local_ms / 1000 }
    }
}

impl Saves {
    /// Returns true during a save that a client of this node has started.
    pub(super) fn is_requested(&self) -> bool {
        let requested = self.requested.lock();
        requested.saves.running_count + requested.rewrites.running_count > 0
    }

    pub(super) fn state_of(&self, number: u64) -> SaveState {
        let local = self.local.lock();
        match &local.error {
            _ if local.finished_count < number => SaveState::Running(number),
            Some(error) => SaveState::Failed(error.clone()),
            None => SaveState::Done,
        }
    }
}

fn local_save_ms(core: &ServerContext) -> u64 {
    match (mode(core), &core.redis_files) {
        (PersistenceMode::Off, None) => core.shared.started_at.millis(),
        (_, Some(files)) => files.saved_ms(),
        (_, None) => persistence::status(&core.partitions).last_save.millis(),
    }
}

/// The reply to `LASTSAVE`.
pub(crate) fn last_save_secs(core: &ServerContext) -> u64 {
    core.saves.requested.lock().last_save_secs(local_save_ms(core))
}

/// Adds the saves that wait or run on other nodes, and the files of Redis, to the text of `INFO` about this node.
pub(crate) fn amend_info(core: &ServerContext, mut text: String) -> String {
    let mut set = |name: &str, value: &str| {
        if let Some(start) = text.find(&format!("\n{name}:")).map(|at| at + name.len() + 2)
            && let Some(length) = text[start..].find('\r')
        {
            text.replace_range(start..start + length, value);
        }
    };
    let (requested, local_ms) = (core.saves.requested.lock(), local_save_ms(core));
    set("rdb_last_save_time", &requested.last_save_secs(local_ms).to_string());
    for (activity, progress, status) in [
        (&requested.saves, "rdb_bgsave_in_progress", "rdb_last_bgsave_status"),
        (&requested.rewrites, "aof_rewrite_in_progress", "aof_last_bgrewrite_status"),
    ] {
        if activity.running_count > 0 {
            set(progress, "1");
        }
        if activity.failed_after_ms == Some(local_ms) {
            set(status, "err");
        }
    }
    drop(requested);
    let Some(files) = &core.redis_files else { return text };
    if files.is_in_progress(core) {
        set("rdb_bgsave_in_progress", "1");
    }
    if let Some(failure) = &*core.shared.dump_failure.lock() {
        let reason = failure.reason.replace(['\r', '\n'], " ");
        set("rdb_last_bgsave_status", &format!("err\r\nrdb_last_bgsave_error:{reason}"));
        if failure.kinds.contains(&FileKind::Log) {
            set("aof_last_bgrewrite_status", "err");
        }
    }
    text
}

/// The text of a simple reply, or of an error.
type SaveReply = Result<&'static str, String>;

/// Serves a command. The save continues if the client goes.
pub(crate) async fn serve(
    core: &Arc<ServerContext>,
    origin: Origin,
    command: SaveCommand,
) -> SaveReply {
    if mode(core) == PersistenceMode::Off && core.redis_files.is_none() {
        return Err(OFF.to_owned());
    }
    let request = match command {
        SaveCommand::Save | SaveCommand::Background => SaveRequest::Now,
        SaveCommand::Scheduled => SaveRequest::Scheduled,
        SaveCommand::Rewrite => SaveRequest::Rewrite,
    };
    {
        let mut requested = core.saves.requested.lock();
        requested.last_save_secs = requested.last_save_secs(local_save_ms(core));
        let count_max = if request == SaveRequest::Now { 1 } else { REQUESTED_COUNT_MAX };
        let activity = requested.activity(request);
        if activity.running_count >= count_max {
            return Err(BUSY.to_owned());
        }
        activity.running_count += 1;
    }
    let ((started, start), (ended, end)) = (oneshot::channel(), oneshot::channel());
    let core = Arc::clone(core);
    Arc::clone(&core.shared).spawn(async move {
        let result = run(&core, origin, request, started).await;
        let mut requested = core.saves.requested.lock();
        let activity = requested.activity(request);
        activity.running_count -= 1;
        if let Some(result) = &result {
            activity.failed_after_ms = result.is_err().then(|| local_save_ms(&core));
        }
        let _unread = ended.send(result.unwrap_or_else(|| Err(BUSY.to_owned())).map(|()| "OK"));
    });
    match start.await {
        Ok(text) if command != SaveCommand::Save => Ok(text),
        Ok(_) | Err(_) => end.await.unwrap_or_else(|_| Err("the node stops".to_owned())),
    }
}

/// As `SAVE`, after the saves in progress. Returns false if it has failed, which is logged.
pub(crate) async fn save_last(core: &Arc<ServerContext>, origin: Origin) -> bool {
    let (started, _unread) = oneshot::channel();
    run(core, origin, SaveRequest::Scheduled, started).await == Some(Ok(()))
}

/// Waits for the writes and scripts that are in progress at this node's leaders. Returns false if some have not ended.
pub(crate) async fn wait_for_writes(core: &ServerContext) -> bool {
    let led = core.partitions.routing.load().all_led();
    let queued = join_all(led.iter().map(|it| it.wait_for_queued_writes()));
    timeout(WRITES_WAIT_MAX, queued).await.is_ok_and(|ended| !ended.contains(&false))
}

/// Saves only the data files of this node, after the save in progress.
pub(super) async fn save_data_files(core: &Arc<ServerContext>) -> Result<(), String> {
    finish(core, core.shared.node, begin_local(core, SaveRequest::Scheduled)).await
}

/// Saves on the nodes of a port, and reports the start if it succeeds. `None`: this node is busy, and nothing has started.
async fn run(
    core: &Arc<ServerContext>,
    origin: Origin,
    request: SaveRequest,
    started: oneshot::Sender<&'static str>,
) -> Option<Result<(), String>> {
    let has_data_files = mode(core) != PersistenceMode::Off || core.redis_files.is_none();
    let own = if has_data_files { begin_local(core, request) } else { SaveState::Done };
    let text = match (&own, request) {
        (SaveState::Busy, _) => return None,
        (SaveState::Scheduled(_), SaveRequest::Rewrite) => {
            "Background append only file rewriting scheduled"
        }
        (SaveState::Scheduled(_), _) => "Background saving scheduled",
        (_, SaveRequest::Rewrite) => "Background append only file rewriting started",
        (_, _) => "Background saving started",
    };
    let mut states = vec![(core.shared.node, own)];
    if has_data_files && origin == Origin::AnyKey {
        states.extend(begin_on_others(core, request).await);
    }
    if !states.iter().any(|(_, state)| matches!(state, SaveState::Failed(_))) {
        let _unread = started.send(text);
    }
    let results = join_all(states.into_iter().map(|(node, state)| finish(core, node, state))).await;
    let mut result = results.into_iter().collect::<Result<(), String>>();
    if let (Ok(()), Some(files)) = (&result, &core.redis_files) {
        let kind = if request == SaveRequest::Rewrite { FileKind::Log } else { FileKind::Dump };
        result = Box::pin(files.write_promised(core, origin, kind)).await;
    }
    Some(result.inspect_err(|error| warn!(error, "requested save failed")))
}

/// A member that does not answer is left out if others lead all of its partitions: their files have every write.
async fn begin_on_others(
    core: &Arc<ServerContext>,
    request: SaveRequest,
) -> Vec<(NodeId, SaveState)> {
    let routes = core.partitions.routing.load();
    let Some(map) = routes.cluster_map() else { return Vec::new() };
    // This node has started, so it is too late for a refusal.
    let request = if request == SaveRequest::Now { SaveRequest::Scheduled } else { request };
    let is_needed = |node| {
        map.replicas_on(node).any(|(group, ..)| {
            matches!(group, GroupId::Partition(_))
                && routes.leader_of(group).is_none_or(|it| it == node)
        })
    };
    let others: Vec<_> = map.members.keys().copied().filter(|&it| it != core.shared.node).collect();
    let responses =
        join_all(others.iter().map(|&it| call(core, it, DiskRequest::BeginSave(request)))).await;
    let states = others.into_iter().zip(responses).filter_map(|(node, response)| match response {
        Some(Response::Save(state)) => Some((node, state)),
        Some(_) | None => is_needed(node).then(|| (node, silent())),
    });
    states.collect()
}

fn silent() -> SaveState {
    SaveState::Failed("it does not answer; see `hoard status`, and try again".to_owned())
}

/// Waits for the end of the save of one node.
async fn finish(
    core: &Arc<ServerContext>,
    node: NodeId,
    mut state: SaveState,
) -> Result<(), String> {
    let map = core.shared.cluster_map.newest();
    let name = map.as_ref().and_then(|map| map.members.get(&node)).map_or("a node", |it| &it.name);
    let mut answered_at = Instant::now();
    loop {
        let number = match state {
            SaveState::Running(number) | SaveState::Scheduled(number) => number,
            SaveState::Done => return Ok(()),
            SaveState::Busy => return Err(BUSY.to_owned()),
            SaveState::Failed(reason) => {
                return Err(format!("the save failed on {name}: {reason}"));
            }
        };
        tokio::time::sleep(POLL_INTERVAL).await;
        match call(core, node, DiskRequest::PollSave(number)).await {
            Some(Response::Save(newer)) => (state, answered_at) = (newer, Instant::now()),
            Some(_) | None if answered_at.elapsed() >= SILENCE_MAX => state = silent(),
            Some(_) | None => {}
        }
    }
}

/// Starts or schedules a save of this node's files.
pub(super) fn begin_local(core: &Arc<ServerContext>, request: SaveRequest) -> SaveState {
    let mut local = core.saves.local.lock();
    let number = local.started_count + 1;
    if !local.is_scheduled && try_start(core, &mut local) {
        return SaveState::Running(number);
    }
    if request == SaveRequest::Now {
        return SaveState::Busy;
    }
    if !std::mem::replace(&mut local.is_scheduled, true) {
        let core = Arc::clone(core);
        Arc::clone(&core.shared).spawn(async move {
            while !try_start(&core, &mut core.saves.local.lock()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }
    SaveState::Scheduled(number)
}

/// Returns false during another save.
fn try_start(core: &Arc<ServerContext>, local: &mut LocalSaves) -> bool {
    if local.finished_count < local.started_count {
        return false;
    }
    let begun = persistence::begin_save(&core.partitions);
    if matches!(begun, Err(SaveError::InProgress)) {
        return false;
    }
    (local.started_count, local.is_scheduled) = (local.started_count + 1, false);
    let core = Arc::clone(core);
    Arc::clone(&core.shared).spawn(async move {
        let result = async { begun?.await }.await;
        let mut local = core.saves.local.lock();
        local.finished_count += 1;
        local.error = result.err().map(|error| match error {
            SaveError::Off => OFF.to_owned(),
            SaveError::InProgress => BUSY.to_owned(),
            SaveError::Failed(reason) => reason,
        });
    });
    true
}
