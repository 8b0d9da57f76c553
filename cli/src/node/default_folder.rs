//! The folder below `--state-dir` in which a single node without `--data-dir` keeps its keys, as `redis-server` keeps a dump.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use scatterhoard_node::settings::Config;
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
    Some(settings.state_dir.as_ref().filter(|_| port != 0)?.join(name))
}

/// A redis.conf says itself whether keys are saved.
fn is_wanted(config: &Config) -> bool {
    config.join.is_empty()
        && config.data_dir.is_none()
        && !config.replaces_redis
        && config.fsync != Some(PersistenceMode::Off)
        && config.cluster_version_max >= VERSION_MIN
}

/// The folder of a node that may stay alone.
pub(super) fn open(settings: &Settings) -> Option<Arc<dyn Disk>> {
    let path = path(settings).filter(|_| is_wanted(&settings.config))?;
    if let Err(error) = fs::create_dir_all(&path) {
        warn!(path = %path.display(), %error, "keys are not saved; set --data-dir, or --fsync off");
        return None;
    }
    Some(Arc::new(SystemDisk::new(path)))
}

/// Lets the next start create a new cluster, with the flags that it has then, such as `--standalone`.
pub(super) fn remove_if_empty(node: &Node, settings: &Settings) {
    if let Some(path) =
        path(settings).filter(|_| is_wanted(&settings.config) && node.has_saved_nothing())
        && let Err(error) = fs::remove_dir_all(&path)
    {
        warn!(path = %path.display(), %error, "cannot delete a folder without keys");
    }
}

/// Renames the folder if this node runs without it. A later start must not serve keys that have changed meanwhile.
pub(super) fn set_aside_if_unused(settings: &Settings) {
    let Some(path) = path(settings).and_then(|it| it.canonicalize().ok()) else { return };
    let data_dir = settings.config.data_dir.as_ref().and_then(|it| it.canonicalize().ok());
    if is_wanted(&settings.config) || data_dir.as_ref() == Some(&path) {
        return;
    }
    let outdated = path.with_extension("outdated");
    let _usually_absent = fs::remove_dir_all(&outdated);
    match fs::rename(&path, &outdated) {
        Ok(()) => warn!(
            path = %outdated.display(),
            "the keys that this node has saved while it was alone are not loaded; use that folder as --data-dir, or delete it"
        ),
        Err(error) => warn!(path = %path.display(), %error, "cannot rename outdated keys"),
    }
}
