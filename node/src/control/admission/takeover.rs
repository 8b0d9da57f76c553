//! The first import of a cluster that takes over from a Redis: keeps everyone else out until its keys are durable.
//!
//! The creator puts a mark into the first map. The mark is removed after all keys are synced, and clients and other nodes
//! are admitted only after the map without it is saved. So a folder with the mark has nothing that anybody has seen, and
//! a restart discards it. The keys come from the program, through `node/takeover.rs`.
//!
//! During the import, clients can log in and subscribe. Commands on keys and `CONFIG` get `-LOADING`, and
//! HTTP requests that use keys or change the cluster get 503. `maxmemory` and `--min-replicas` do not apply, and the
//! imported keys cause no keyspace notifications except `expired`.

use std::sync::Arc;

use scatterhoard_ring::{ClusterMap, MapChange, Sharding};
use scatterhoard_store::EventFilter;
use tracing::warn;

use crate::config::Config;
use crate::control::admission::membership::RETRY_INTERVAL;
use crate::control::context::ControlContext;
use crate::control::discovery::bootstrap::BootstrapStep;
use crate::control::map::controller_client;
use crate::partition::persistence::{self, SaveError};
use crate::pubsub::Scope;
use crate::start_error::StartError;
use crate::storage::Storage;

/// The reason for which clients and other nodes have to wait.
pub(crate) const IMPORTING: &str = "the files of Redis are not imported yet";

/// A slow disk can make a proposal time out.
const PROPOSALS_COUNT_MAX: usize = 25;

/// Keeps out clients if this node may import. Must precede the first connection.
pub(crate) fn prepare(core: &ControlContext) {
    let Config { takeover, join, .. } = &core.shared.config;
    if takeover.is_some() && join.is_empty() && core.shared.cluster_map.newest().is_none() {
        core.shared.settings.begin_import();
    }
}

/// Refuses a start that would replace an unfinished import by an empty cluster.
pub(super) fn check_folder(config: &Config, storage: &Storage) -> Result<(), StartError> {
    if !storage.folder.had_unfinished_import() {
        return Ok(());
    }
    if config.takeover.is_none() {
        return Err(StartError::Refused(format!(
            "{}: the import of the files of Redis was not finished, and this start has no such files. Put them back, \
             and use the same `--config redis.conf`; or delete this folder to start without keys",
            storage.folder.path("").display()
        )));
    }
    warn!("the last import was not finished; its keys are discarded");
    Ok(())
}

/// Forbids a node with files and `--join` to create a cluster: the lowest address would win, perhaps with the old dump
/// of a replica.
pub(super) fn restrict(config: &Config, step: BootstrapStep) -> BootstrapStep {
    match (&config.takeover, step) {
        (Some(path), BootstrapStep::Create) if !config.join.is_empty() => {
            BootstrapStep::Incompatible(format!(
                "a node with --join and the file {} creates no cluster; start the node with the newest files of Redis \
                 without --join, or move the files away",
                path.display()
            ))
        }
        (_, step) => step,
    }
}

/// Adds the mark to the first map, if this node has files.
pub(super) fn mark(core: &ControlContext, map: ClusterMap) -> Result<ClusterMap, StartError> {
    let Some(path) = &core.shared.config.takeover else { return Ok(map) };
    // Subscribers may connect during the import. Its writes are no events for them.
    let expiry: EventFilter = "KEx".parse().expect("valid classes");
    let filter = EventFilter::from_bits(core.shared.config.keyspace_events.bits() & expiry.bits());
    core.partitions.pubsub.set_event_filter(Scope::Node, filter);
    map.with_import().map_err(|_| {
        StartError::Refused(format!(
            "the import of {} needs the latest cluster version; do not limit it",
            path.display()
        ))
    })
}

/// Refuses the join of a node with the files of a Redis Cluster. Unlike those of a single server's replica, they may have
/// the only copy of a shard.
pub(super) fn check_join(config: &Config) -> Result<(), StartError> {
    match &config.takeover {
        Some(path) if config.any_key_database_0 == Sharding::Sharded => {
            Err(StartError::Refused(format!(
                "{} may have the keys of another shard, and a node that joins imports nothing. Move the files of Redis \
                 away, and start this node again. Unless the cluster has their keys, then run \
                 `hoard import --from FILE --to ANY-KEY-PORT --replace`",
                path.display()
            )))
        }
        Some(_) | None => Ok(()),
    }
}

/// Admits clients after this node has joined an existing cluster.
pub(super) fn skip(core: &ControlContext) {
    if let Some(path) = &core.shared.config.takeover {
        warn!(path = %path.display(), "the files of Redis are not imported: this node gets the keys of the cluster that it has joined");
    }
    core.shared.settings.end_import();
}

/// Syncs the keys, removes the mark, and admits clients and other nodes.
pub(crate) async fn finish(core: &Arc<ControlContext>) -> Result<(), String> {
    match async { persistence::begin_save(&core.partitions)?.await }.await {
        Ok(()) => {}
        Err(SaveError::Off) if !core.shared.is_persistent() => {}
        Err(SaveError::Off | SaveError::InProgress) => {
            return Err("the save was interrupted".to_owned());
        }
        Err(SaveError::Failed(reason)) => return Err(reason),
    }
    let map = remove_mark(core).await?;
    if let Some(storage) = &core.shared.storage {
        storage.folder.save_map(map).await.map_err(|error| error.to_string())?;
    }
    core.partitions.pubsub.set_event_filter(Scope::Node, core.shared.config.keyspace_events);
    let (settings, memory) = (&core.shared.settings, &core.partitions.memory);
    let used_bytes = memory.used_bytes();
    settings.end_import();
    let maxmemory = settings.maxmemory();
    if (1..used_bytes).contains(&maxmemory) {
        let effect = match memory.can_evict() {
            true => "keys are evicted from now on; to keep all, raise it and import again",
            false => "writes get -OOM until you raise it, or delete keys",
        };
        warn!(used_bytes, maxmemory, "the imported keys exceed maxmemory: {effect}");
        memory.check_limit();
    }
    Ok(())
}

async fn remove_mark(core: &Arc<ControlContext>) -> Result<Arc<ClusterMap>, String> {
    for _ in 0..PROPOSALS_COUNT_MAX {
        let _shown_by_map = controller_client::propose(core, &MapChange::FinishImport).await;
        if let Some(map) =
            core.shared.cluster_map.newest().filter(|it| !it.persistence.is_importing)
        {
            return Ok(map);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err("the controller commits no change; check the disk".to_owned())
}
