//! The folder below `--state-dir` in which a single node without `--data-dir` keeps its keys, as `redis-server` keeps a dump.

use std::fs;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use scatterhoard_node::storage::{Disk, SystemDisk};
use scatterhoard_node::{ClusterVersion, Node, PersistenceMode};
use tracing::warn;

use crate::config::settings::Settings;

/// The first cluster version whose map can have persistence without `--data-dir`.
const VERSION_MIN: ClusterVersion = ClusterVersion::new(7);

/// Nodes on one machine share `--state-dir`, so the name has the peer address. It is the bound one, because a container changes the
/// advertised one. All addresses count as the loopback address, so that a node keeps its keys when it becomes public.
fn path(settings: &Settings) -> Option<PathBuf> {
    let config = &settings.config;
    let (ip, port) = (config.peer.ip(), config.peer.port());
    let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
    let name = format!("{}_{port}.data", ip.to_string().replace(':', "_"));
    // A redis.conf says itself whether keys are saved.
    let is_undecided = config.data_dir.is_none() && !config.replaces_redis && port != 0;
    Some(settings.state_dir.as_ref().filter(|_| is_undecided)?.join(name))
}

/// The folder of a node that may stay alone.
pub(super) fn open(settings: &Settings) -> Option<Arc<dyn Disk>> {
    let config = &settings.config;
    let is_wanted = config.join.is_empty()
        && config.fsync != Some(PersistenceMode::Off)
        && config.cluster_version_max >= VERSION_MIN;
    let path = path(settings).filter(|_| is_wanted)?;
    if let Err(error) = fs::create_dir_all(&path) {
        warn!(path = %path.display(), %error, "keys are not saved; set --data-dir, or --fsync off");
        return None;
    }
    Some(Arc::new(SystemDisk::new(path)))
}

/// Lets the next start create a new cluster, with the flags that it has then, such as `--standalone`.
pub(super) fn remove_if_empty(node: &Node, settings: &Settings) {
    if let Some(path) = path(settings).filter(|_| node.has_saved_nothing())
        && let Err(error) = fs::remove_dir_all(&path)
    {
        warn!(path = %path.display(), %error, "cannot delete a folder without keys");
    }
}

/// Deletes the keys from the time before `--join`. A later start without that flag must not serve them.
pub(super) fn remove_if_joined(settings: &Settings) {
    let Some(path) = path(settings).filter(|_| !settings.config.join.is_empty()) else { return };
    match fs::remove_dir_all(&path) {
        Ok(()) => {
            warn!(path = %path.display(), "deleted the keys that this node has saved while it was alone")
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => warn!(path = %path.display(), %error, "cannot delete outdated keys"),
    }
}
