//! The file with the [`LastPositions`] of a node without a data folder, in its state directory.
//!
//! The file must never state less than its process has acknowledged or promised. If it cannot be written, it is deleted, and the
//! process goes on without one. While neither is possible, the process acknowledges no entry of the controller.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use scatterhoard_ring::{Epoch, Generation, GroupId, LastPositions, NodeId};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{error, warn};

use crate::control::context::ControlContext;
use crate::control::discovery::state_file::{StateDir, file_stem};
use crate::peer::request::requests;

/// Limits the accesses that a node can do without, so that a disk that hangs prevents no start and no stop.
const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

const UNWRITABLE: &str = "positions not saved (--state-dir): after a restart of this node, a recovery may need an operator";

/// Sent from cluster version 4 on, while persistence is off.
#[derive(Default)]
pub(crate) struct PositionsRequest;

/// The positions of the previous process at this address.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PositionsResponse(pub(crate) Option<LastPositions>);

impl Versioned for PositionsResponse {}

requests! { Positions on Control: PositionsRequest as Empty => PositionsResponse as Bincode; }

/// The content of the file.
#[derive(Clone, Default, PartialEq, Serialize)]
struct Noted {
    #[serde(flatten)]
    last: LastPositions,
    #[serde(flatten)]
    later: LaterFields,
}

/// The fields of cluster version 5. They are parsed separately, because `flatten` cannot read the 128 bits of a cluster id.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct LaterFields {
    /// See [`Evidence::binding`](scatterhoard_ring::Evidence::binding). `None`: any change may be binding.
    #[serde(skip_serializing_if = "Option::is_none")]
    binding: Option<Epoch>,
}

fn parse(text: &str) -> serde_json::Result<Noted> {
    Ok(Noted { last: serde_json::from_str(text)?, later: serde_json::from_str(text)? })
}

#[derive(Clone, Copy)]
enum FileState {
    /// It has this number of changes.
    Written(u64),
    Deleted,
    /// It may still be that of an earlier process.
    Untouched,
}

/// The positions of this process and of its predecessor.
pub(crate) struct Positions {
    inherited: OnceLock<Noted>,
    /// With the number of changes.
    own: watch::Sender<(u64, Noted)>,
    file: watch::Sender<FileState>,
}

impl Default for Positions {
    fn default() -> Self {
        let file = watch::Sender::new(FileState::Untouched);
        Self { inherited: OnceLock::new(), own: watch::Sender::default(), file }
    }
}

impl Positions {
    /// None if a promise could not be noted: the next process would use them again.
    pub(crate) fn inherited(&self) -> Option<LastPositions> {
        self.inherited
            .get()
            .filter(|_| !matches!(*self.file.borrow(), FileState::Untouched))
            .map(|it| it.last.clone())
    }

    /// The previous process, with the bound for its binding changes.
    pub(crate) fn inherited_binding(&self) -> Option<(NodeId, Epoch)> {
        self.inherited.get().and_then(|it| Some((it.last.node, it.later.binding?)))
    }

    /// The future ends when no file states less about this process.
    fn update(&self, change: impl FnOnce(&mut Noted)) -> BoxFuture<'static, ()> {
        self.own.send_if_modified(|(count, own)| {
            let before = own.clone();
            change(own);
            *count += u64::from(*own != before);
            *own != before
        });
        let (wanted, mut file) = (self.own.borrow().0, self.file.subscribe());
        Box::pin(async move {
            let is_done =
                |it: &FileState| !matches!(*it, FileState::Written(count) if count < wanted);
            if file.wait_for(is_done).await.is_err() {
                std::future::pending().await
            }
        })
    }

    /// Returns true if no later process at this address can support another candidate with the positions that count.
    pub(crate) async fn note_promise(&self, generation: Generation, uses_inherited: bool) -> bool {
        let noted = self.update(|it| it.last.promised = generation.max(it.last.promised));
        timeout(TIMEOUT, noted).await.is_ok() && (!uses_inherited || self.inherited().is_some())
    }
}

/// Reads the file of the previous process, and keeps it for this one. Must precede the first replica.
pub(crate) async fn start(core: &Arc<ControlContext>) {
    let Some(dir) =
        core.discovery.state_dir.clone().filter(|_| core.shared.config.data_dir.is_none())
    else {
        return;
    };
    let name = format!("{}.positions.json", file_stem(core.shared.endpoints.peer));
    let positions = Arc::clone(&core.discovery.positions);
    if let Ok(Ok(text)) = timeout(TIMEOUT, dir.read(&name)).await {
        match parse(&text) {
            Ok(last) => drop(positions.inherited.set(last)),
            Err(error) => warn!(path = %dir.path(&name).display(), %error, "damaged file ignored"),
        }
    }
    positions.own.send_modify(|(_, own)| own.last.node = core.shared.node);
    positions.file.send_replace(FileState::Written(0));
    core.shared.spawn(write_changes(Arc::clone(&positions), positions.own.subscribe(), dir, name));
    core.partitions.groups.set_position_writer(Arc::new(move |spec, end, epoch, binding| {
        positions.update(|Noted { last: it, later }| {
            it.cluster = spec.cluster;
            if it.end_of(spec.group) <= Some((spec.generation, end)) {
                it.logs.retain(|log| log.0 != spec.group);
                it.logs.push((spec.group, spec.generation, end));
                it.epoch = epoch;
                later.binding = binding;
            }
            later.binding = later.binding.zip(binding).map(|(old, new)| old.max(new));
            it.epoch = epoch.max(it.epoch);
        })
    }));
}

/// Adds the positions of the partitions. All replicas must be closed.
pub(crate) async fn note_stop(core: &ControlContext) {
    let infos = core.partitions.replicas.all().into_iter().map(|it| it.group.replica_info());
    let partitions = infos.filter(|it| it.group != GroupId::Controller);
    let logs =
        Vec::from_iter(partitions.filter_map(|it| Some((it.group, it.generation, it.position?))));
    let Some(map) = core.shared.cluster_map.newest().filter(|it| it.members.len() > 1) else {
        return;
    };
    let noted = core.discovery.positions.update(|it| {
        it.last.cluster = map.cluster;
        it.last.logs.extend(logs);
    });
    let _counts_as_a_crash = timeout(TIMEOUT, noted).await;
}

async fn write_changes(
    positions: Arc<Positions>,
    mut own: watch::Receiver<(u64, Noted)>,
    dir: Arc<dyn StateDir>,
    name: String,
) {
    let path = dir.path(&name);
    // The inherited file stays until this process has something to note.
    let _is_open = own.clone().changed().await;
    if !clear(&positions, dir.remove(&name)).await {
        return warn!(path = %path.display(), "{UNWRITABLE}");
    }
    while own.changed().await.is_ok() {
        let (count, content) = own.borrow_and_update().clone();
        let text = serde_json::to_string(&content).expect("numbers and lists are valid JSON");
        while let Err(error) = dir.write(&name, text.clone()).await {
            if dir.remove(&name).await.is_ok() {
                positions.file.send_replace(FileState::Deleted);
                return warn!(path = %path.display(), %error, "{UNWRITABLE}");
            }
            error!(path = %path.display(), %error, "cannot write or delete a file, so this node does not count for the controller; repair --state-dir, or restart the node");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        positions.file.send_replace(FileState::Written(count));
    }
}

/// Returns true if the inherited file was deleted in time. Otherwise the process acknowledges without a file, and must not begin one.
async fn clear(positions: &Positions, mut removal: BoxFuture<'_, std::io::Result<()>>) -> bool {
    let result = timeout(TIMEOUT, &mut removal).await;
    if matches!(result, Ok(Ok(()))) {
        return true;
    }
    positions.file.send_replace(FileState::Untouched);
    if result.is_err() && removal.await.is_ok() {
        positions.file.send_replace(FileState::Deleted);
    }
    false
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_recorded_files_have_a_bound_for_binding_changes_from_0_1_4_on() {
        for (release, has_bound) in [("0.1.3", false), ("0.1.4", true)] {
            let path = scatterhoard_recorded::path(release).join("positions.json");
            let text = std::fs::read_to_string(path).unwrap();
            let noted = parse(&text).unwrap();
            assert_eq!(noted.later.binding.is_some(), has_bound);
            assert_eq!(serde_json::to_string(&noted).unwrap(), text.trim_end());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn inherited_positions_count_after_a_slow_deletion_but_not_after_a_failed_one() {
        for result in [Ok(()), Err(std::io::ErrorKind::ReadOnlyFilesystem)] {
            let positions = Positions::default();
            positions.inherited.get_or_init(Noted::default);
            let removal = tokio::time::sleep(2 * TIMEOUT).map(|()| Ok(result?));
            assert!(!clear(&positions, removal.boxed()).await);
            assert_eq!(positions.inherited().is_some(), result.is_ok());
        }
    }
}
