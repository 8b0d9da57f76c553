//! Imports the files of a stopped Redis into the node that has just created its cluster, and logs the progress.
//!
//! A thread runs the code of `hoard import`. It reaches the node through pairs of sockets, so it needs no open port,
//! certificate or user, and no other process can use its permissions.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use indicatif::ProgressBar;
use scatterhoard_node::Node;
use scatterhoard_node::storage::FoundFiles;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::info;

use super::supervisor::read_pid;
use crate::config::settings::Settings;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::takeover;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Removes the files from the settings unless they may be imported. Must precede any write to the data folder.
pub(super) fn examine(settings: &mut Settings) -> anyhow::Result<Option<FoundFiles>> {
    let config = &mut settings.config;
    config.redis_state_dir.clone_from(&settings.state_dir);
    let found = FoundFiles::examine(config)?;
    if config.takeover.is_some() && config.join.is_empty() {
        check_stopped(settings.pid_file.as_deref())?;
    }
    Ok(found)
}

/// Imports the files if the node has created its cluster for them, and records them.
pub(super) async fn run(node: &Node, files: FoundFiles, settings: &Settings) -> anyhow::Result<()> {
    let Some(path) = settings.config.takeover.as_ref().filter(|_| node.is_importing()) else {
        node.record_files(files).await;
        return Ok(());
    };
    let imported = import(node, path, files, settings).await;
    imported.with_context(|| format!("cannot import {}", path.display()))
}

/// Returns when the node serves all keys. If the future is dropped, the thread ends with the process.
async fn import(
    node: &Node,
    path: &Path,
    files: FoundFiles,
    settings: &Settings,
) -> anyhow::Result<()> {
    info!(path = %path.display(), "importing the files of Redis");
    let (started, progress) = (Instant::now(), ProgressBar::hidden());
    let (sender, mut sockets) = mpsc::channel(1);
    let url = node.addresses().endpoints().any_key.to_string().parse()?;
    let target = Endpoint::in_process(url, move || dial(&sender));
    let (path, bar) = (path.to_owned(), progress.clone());
    let tolerance = takeover::Tolerance {
        allows_truncated: settings.allows_truncated_aof,
        skips_module_data: settings.skips_module_data,
    };
    #[expect(clippy::disallowed_methods, reason = "it reads files, and no simulation runs it")]
    let mut import =
        tokio::task::spawn_blocking(move || takeover::import(&path, target, tolerance, &bar));
    let counts = loop {
        tokio::select! {
            result = &mut import => break result??,
            Some(socket) = sockets.recv() => node.serve_importer(Box::new(tokio::net::UnixStream::from_std(socket)?)),
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {
                info!(done = progress.position(), total = progress.length(), "import: {}", progress.prefix());
            }
        }
    };
    ensure!(
        !files.have_changed()?,
        "it has changed during the import; stop the Redis that writes it, and start again"
    );
    // Before the import ends: a start that found saved keys beside unknown files would stop.
    node.record_files(files.imported()).await;
    if settings.config.data_dir.is_some() {
        info!("import: saving the keys");
    }
    node.finish_import().await?;
    info!(
        keys = counts.keys, expired = counts.expired, libraries = counts.libraries,
        seconds = %format_args!("{:.1}", started.elapsed().as_secs_f64()), "the files of Redis are imported"
    );
    Ok(())
}

fn dial(node: &mpsc::Sender<UnixStream>) -> io::Result<UnixStream> {
    let (client, server) = UnixStream::pair()?;
    server.set_nonblocking(true)?;
    node.blocking_send(server).map_err(|_| io::Error::other("the node has stopped"))?;
    Ok(client)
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
