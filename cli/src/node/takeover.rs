//! Imports the files of a stopped Redis into the node that has just created its cluster, and logs the progress.
//!
//! A thread runs the code of `hoard import`. It reaches the node through pairs of sockets, so it needs no open port,
//! certificate or user, and no other process can use its permissions.

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use indicatif::ProgressBar;
use scatterhoard_node::Node;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::info;

use super::redis_files::RedisFiles;
use crate::config::settings::Settings;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::takeover;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Returns when the node serves all keys. If the future is dropped, the thread ends with the process.
pub(super) async fn run(
    node: &Node,
    files: &RedisFiles,
    settings: &Settings,
) -> anyhow::Result<()> {
    info!(path = %files.path.display(), "importing the files of Redis");
    let (started, progress) = (Instant::now(), ProgressBar::hidden());
    let (sender, mut sockets) = mpsc::channel(1);
    let url = node.addresses().endpoints().any_key.to_string().parse()?;
    let target = Endpoint::in_process(url, move || dial(&sender));
    let (path, bar) = (files.path.clone(), progress.clone());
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
    files.check_unchanged()?;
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
