//! The files of Redis at a clean stop: they get all writes, or are renamed as outdated.
//!
//! Operators move the dump of a stopped server, or start Redis on its files. Without persistence, a stop writes nothing, as in Redis.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::PersistenceMode;
use tokio::time::timeout;
use tracing::{info, warn};

use super::{Cause, RedisFiles};
use crate::admin::startup;
use crate::server::commands::persistence::{is_append_only, mode, saves};
use crate::server::context::ServerContext;
use crate::storage::redis_folder::FileKind;

/// Replaces the existing files, while the node still serves reads. A single node accepts no write from now on, and takes as
/// long as it needs. Other nodes have `time_max`, because they must still hand over their leaderships.
pub(crate) async fn write_last_files(core: &Arc<ServerContext>, time_max: Duration) {
    let Some(files) = core.redis_files.as_ref().filter(|_| core.shared.is_persistent()) else {
        return;
    };
    // This process has accepted no write, and cannot read the keys yet.
    if startup::is_loading(&core.admin) {
        return;
    }
    files.state.lock().is_stopping = true;
    let is_alone = core.shared.cluster_map.newest().is_some_and(|it| it.members.len() == 1);
    let kinds = files.kinds_at_stop(core).await;
    if kinds.is_empty() {
        return;
    }
    info!("writing the files of Redis before the stop");
    let result = if is_alone {
        // The hold ends with the process.
        std::mem::forget(core.clients.hold_writes());
        files.write_last(core, &kinds).await
    } else {
        let written = timeout(time_max, files.write_last(core, &kinds)).await;
        written.unwrap_or_else(|_| Err("it takes over half of --leave-timeout".to_owned()))
    };
    let Err(reason) = result else { return info!("the files of Redis are written") };
    warn!(reason, "cannot replace the files of Redis; they are renamed as outdated");
    for kind in kinds {
        if let Err(error) = files.run(move |it| it.mark_outdated(kind)).await {
            warn!(%error, "cannot rename the files of Redis; they lack the last writes");
        }
    }
}

impl RedisFiles {
    /// An operator may rely on the last dump, for example after a wrong `FLUSHALL`.
    pub(crate) fn keep_dump_at_stop(&self) {
        self.state.lock().keeps_dump_at_stop = true;
    }

    /// The kinds that exist and are in use. A file that was put there for a restore stays, so that the next start notices it.
    async fn kinds_at_stop(&self, core: &ServerContext) -> Vec<FileKind> {
        let wanted = [
            (FileKind::Dump, !self.state.lock().keeps_dump_at_stop),
            (FileKind::Log, is_append_only(core)),
        ];
        self.run(move |folder| {
            let kinds =
                wanted.into_iter().filter_map(|(kind, is_wanted)| is_wanted.then_some(kind));
            kinds
                .filter(|&it| folder.exists(it) != Ok(false) && folder.has_unknown(it) != Ok(true))
                .collect()
        })
        .await
    }

    async fn write_last(
        &self,
        core: &Arc<ServerContext>,
        kinds: &[FileKind],
    ) -> Result<(), String> {
        if !saves::wait_for_writes(core).await {
            return Err("writes or scripts are still in progress".to_owned());
        }
        // A supervisor may kill the process during a long export, and the data folder must have all writes by then.
        if mode(core) == PersistenceMode::Snapshot {
            saves::save_data_files(core).await?;
        }
        let _turn = self.turn.acquire().await;
        self.replace(core, kinds, Cause::Snapshot).await.map_err(|error| error.to_string())
    }
}
