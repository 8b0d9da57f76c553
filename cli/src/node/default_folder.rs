//! The folder below `--state-dir` in which a single node without `--data-dir` keeps its keys, as `redis-server` keeps a dump.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use scatterhoard_node::settings::Config;
use scatterhoard_node::storage::{Disk, Inspection, SystemDisk};
use scatterhoard_node::{ClusterVersion, Node, PersistenceMode};
use tracing::{info, warn};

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

/// The use that a start makes of the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    /// The node loads its keys from the folder, and saves them there.
    Use,
    /// The folder becomes the `--data-dir`, unless that has a node already.
    Move,
    /// The node joins a cluster without the keys, and can name the folder while it waits.
    Report,
    Ignore,
}

fn decide(config: &Config) -> Decision {
    // A node with a redis.conf saves only what that file asks for.
    let may_save = !config.replaces_redis
        && config.fsync != Some(PersistenceMode::Off)
        && config.cluster_version_max >= VERSION_MIN;
    match (config.join.is_empty(), &config.data_dir) {
        (true, None) if may_save => Decision::Use,
        (true, Some(_)) if may_save => Decision::Move,
        (false, None) => Decision::Report,
        (true, _) | (false, Some(_)) => Decision::Ignore,
    }
}

fn has_keys(disk: &SystemDisk) -> bool {
    let map = Inspection::of_small_files(disk).ok().and_then(|it| it.map);
    map.is_some_and(|it| it.persistence.is_on())
}

/// The folder, if it has keys that only `--join` keeps from being loaded.
pub(super) fn unloaded(settings: &Settings) -> Option<PathBuf> {
    let path = path(settings).filter(|_| decide(&settings.config) == Decision::Report);
    path.filter(|it| has_keys(&SystemDisk::new(it.clone())))
}

/// Keeps the keys of a single node that gets its first `--data-dir`. Must precede any write to that folder.
pub(super) fn move_to_data_dir(settings: &Settings) -> anyhow::Result<()> {
    let config = &settings.config;
    let data_dir = config.data_dir.as_ref().filter(|it| !it.join("node").exists());
    let (Some(path), Some(data_dir)) = (path(settings), data_dir) else { return Ok(()) };
    let disk = SystemDisk::new(path.clone());
    // A running node has the lock. This one then fails, because its peer port is in use.
    if decide(config) != Decision::Move || !has_keys(&disk) || disk.lock().is_err() {
        return Ok(());
    }
    let from = path.display();
    let to = data_dir.display();
    fs::create_dir_all(data_dir)
        .and_then(|()| fs::rename(&path, data_dir.canonicalize()?))
        .with_context(|| {
            format!(
                "this node has saved keys in {from}. To keep them, move its files to {to}; to start empty, delete it. \
                 The node cannot rename that folder"
            )
        })?;
    info!(%from, %to, "the saved keys are moved to --data-dir");
    Ok(())
}

/// The folder of a node that may stay alone.
pub(super) fn open(settings: &Settings) -> anyhow::Result<Option<Arc<dyn Disk>>> {
    const ADVICE: &str = "a single node saves its keys: give it a writable --state-dir or --data-dir, or --fsync off to save none";
    if decide(&settings.config) != Decision::Use {
        return Ok(None);
    }
    ensure!(settings.state_dir.is_some(), "{ADVICE}. This user has no home folder");
    let Some(path) = path(settings) else { return Ok(None) };
    fs::create_dir_all(&path)
        .with_context(|| format!("{ADVICE}. It cannot create {}", path.display()))?;
    Ok(Some(Arc::new(SystemDisk::new(path))))
}

/// Lets the next start create a new cluster, with the flags that it has then, such as `--standalone`.
pub(super) fn remove_if_empty(node: &Node, settings: &Settings) {
    if decide(&settings.config) == Decision::Use
        && node.has_saved_nothing()
        && let Some(path) = path(settings)
        && let Err(error) = fs::remove_dir_all(&path)
    {
        warn!(path = %path.display(), %error, "cannot delete a folder without keys");
    }
}

/// Renames the folder if this node runs without it. A later start must not serve keys that have changed meanwhile.
pub(super) fn set_aside_if_unused(settings: &Settings) {
    let Some(path) = path(settings).and_then(|it| it.canonicalize().ok()) else { return };
    let data_dir = settings.config.data_dir.as_ref().and_then(|it| it.canonicalize().ok());
    if decide(&settings.config) == Decision::Use || data_dir.as_ref() == Some(&path) {
        return;
    }
    let mut names = (1_u64..).map(|number| path.with_extension(format!("outdated-{number}")));
    let outdated = names.find(|it| !it.exists()).expect("not all numbers are taken");
    match fs::rename(&path, &outdated) {
        Ok(()) => warn!(
            path = %outdated.display(),
            "the keys that this node has saved while it was alone are not loaded; use that folder as --data-dir, or delete it"
        ),
        Err(error) => warn!(path = %path.display(), %error, "cannot rename outdated keys"),
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Ignore, Move, Report, Use};
    use super::*;

    #[test]
    fn each_kind_of_start_has_a_decision() {
        let base = Config::default;
        let version_6 = ClusterVersion::new(6);
        let saves_nothing = [Ignore, Ignore, Report, Ignore];
        // The columns: alone, with `--data-dir`, with `--join`, and with both.
        for (name, config, expected) in [
            ("defaults", base(), [Use, Move, Report, Ignore]),
            ("off", Config { fsync: Some(PersistenceMode::Off), ..base() }, saves_nothing),
            ("redis.conf", Config { replaces_redis: true, ..base() }, saves_nothing),
            ("version 6", Config { cluster_version_max: version_6, ..base() }, saves_nothing),
        ] {
            let cases = [(false, false), (false, true), (true, false), (true, true)];
            let decisions = cases.map(|(joins, has_data_dir)| {
                let join = Vec::from_iter(joins.then(|| "other:16379".to_owned()));
                let data_dir = has_data_dir.then(|| "data".into());
                decide(&Config { join, data_dir, ..config.clone() })
            });
            assert_eq!(decisions, expected, "{name}");
        }
    }
}
