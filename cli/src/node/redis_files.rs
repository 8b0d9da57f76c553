//! Decides whether the files of a Redis are new to this node. They stay where they are until a save replaces them, so
//! later starts find them again, or the node's own files under their names.
//!
//! After a start, a small file records their fingerprint. It prevents a second import where no saved map does: without
//! persistence, or after `hoard leave`. It also shows that Redis has written to them since.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use scatterhoard_node::storage::{Inspection, RedisFolder, SystemDisk};
use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

use super::supervisor::read_pid;
use crate::config::settings::Settings;
use crate::data::transfer::takeover::FileState;

const RECORD_HEADER: &str =
    "# Written by hoard. The files of Redis with this fingerprint are not imported again.\n";

/// Files of Redis that no earlier start has recorded.
pub(super) struct RedisFiles {
    pub(super) path: PathBuf,
    state: FileState,
    record: Option<PathBuf>,
}

impl RedisFiles {
    /// Removes the files from the settings unless they may be imported. Must precede any write to the data folder.
    pub(super) fn examine(settings: &mut Settings) -> anyhow::Result<Option<Self>> {
        let Some(path) = settings.config.takeover.take() else { return Ok(None) };
        if RedisFolder::of(&settings.config).is_some_and(|it| it.has_written(&path)) {
            info!(
                path = %path.display(),
                "this node has written the file, and does not import it; to restore it, move the data folder away"
            );
            return Ok(None);
        }
        let folder = settings.config.data_dir.as_ref();
        // The node reports a folder that it cannot read.
        let map = folder
            .and_then(|it| Inspection::of_small_files(&SystemDisk::new(it.clone())).ok()?.map);
        let saved = map.map(|it| it.persistence).unwrap_or_default();
        let complete_folder = folder.filter(|_| saved.is_on() && !saved.is_importing);
        let state = match FileState::read(&path) {
            Err(_) if complete_folder.is_some() => return Ok(None),
            state => state?,
        };
        let this = Self { record: record_path(settings, &path), path, state };
        let recorded = this.record.as_ref().and_then(|it| Some((it, fs::read_to_string(it).ok()?)));
        match (
            recorded.filter(|it| it.1 == this.record_text() && !saved.is_importing),
            complete_folder,
        ) {
            (Some(_), Some(_)) => return Ok(None),
            (Some((record, _)), None) => {
                info!(
                    path = %this.path.display(), record = %record.display(),
                    "the files of Redis are from before an earlier start, and are not imported again; to do so, delete the record"
                );
                return Ok(None);
            }
            (None, Some(folder)) => this.check_older_than(folder)?,
            (None, None) => {
                if settings.config.join.is_empty() {
                    check_stopped(settings.pid_file.as_deref())?;
                }
                settings.config.takeover = Some(this.path.clone());
            }
        }
        Ok(Some(this))
    }

    /// Newer files mean that the user went back to Redis. Only they know which of the two states counts.
    fn check_older_than(&self, folder: &Path) -> anyhow::Result<()> {
        // A running node replaces this file every second.
        let last_run = fs::metadata(folder.join("node"))?.modified()?;
        let (path, folder) = (self.path.display(), folder.display());
        ensure!(
            self.state.modified <= last_run,
            "{path} has data that was written after this node last used {folder}. To import it, move that folder away, \
             and those of the other nodes. To keep the keys of the folder, move the file away"
        );
        warn!(%path, "the files of Redis have changed while this node ran, and are not imported; check that Redis is stopped");
        Ok(())
    }

    /// Finds a running Redis that has no pid file, if it has written anything.
    pub(super) fn check_unchanged(&self) -> anyhow::Result<()> {
        let is_unchanged = FileState::read(&self.path)?.fingerprint == self.state.fingerprint;
        ensure!(
            is_unchanged,
            "it has changed during the import; stop the Redis that writes it, and start again"
        );
        Ok(())
    }

    /// Records that the cluster has continued from these files, or without them.
    pub(super) fn record(&self) {
        let Some(record) = &self.record else { return };
        let created = record.parent().map_or(Ok(()), fs::create_dir_all);
        if let Err(error) = created.and_then(|()| fs::write(record, self.record_text())) {
            warn!(path = %record.display(), %error, "cannot record the import; without persistence, a restart repeats it");
        }
    }

    fn record_text(&self) -> String {
        format!("{RECORD_HEADER}{:016x}\n", self.state.fingerprint)
    }
}

/// Nodes on one machine share the folder of their state files.
fn record_path(settings: &Settings, files: &Path) -> Option<PathBuf> {
    if let Some(folder) = &settings.config.data_dir {
        return Some(folder.join("redis-files"));
    }
    let owner =
        format!("{} {}", settings.config.any_key.port(), fs::canonicalize(files).ok()?.display());
    Some(
        settings
            .state_dir
            .as_ref()?
            .join(format!("redis-files-{:016x}", xxh3_64(owner.as_bytes()))),
    )
}

/// A running Redis has writes that its files lack. Usually its port is in use, too.
fn check_stopped(pid_file: Option<&Path>) -> anyhow::Result<()> {
    let Some((path, pid)) = pid_file.and_then(|it| Some((it, read_pid(it)?))) else {
        return Ok(());
    };
    // Empty for a process that has ended. In a container, this process may have the id that Redis had.
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let program = command.split([' ', '\0']).next().unwrap_or_default();
    if pid != std::process::id()
        && ["redis-server", "valkey-server"].iter().any(|it| program.ends_with(it))
    {
        bail!(
            "Redis still runs as process {pid} (pidfile {}); stop it first, or copy it with `hoard import --follow`",
            path.display()
        );
    }
    Ok(())
}
