//! Gives the cluster what was edited in the settings of this node since it last applied them, and then records them.
//!
//! They are recorded as unconfirmed before, so a node that ends in between repeats or reverts the edits at its next start.
//! Edited users apply at this node from its first map on, also while the controller has no majority.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_command::acl::UserTable;
use scatterhoard_ring::{ClusterMap, Feature, PersistenceMode, ReplicaCounts};
use tokio::sync::SemaphorePermit;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::metadata_change::{self, ChangeError};
use crate::control::controller::edited_mode;
use crate::control::controller::persistence_mode::{self, ModeError};
use crate::control::messages::MetadataAction;
use crate::control::settings::conf_record;
use crate::pubsub::Scope;
use crate::server::clients::login::refresh_users;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the edits of a node that has become a member. After a short wait, this continues in the background.
pub(crate) async fn apply(core: &Arc<ServerContext>) {
    record_after(core, apply_all(Arc::clone(core))).await;
}

/// Records that `ACL LOAD` has applied these users of the file.
pub(super) async fn record_loaded(core: &Arc<ServerContext>, users: UserTable) {
    core.shared.users.set_loaded(users);
    record_after(core, async {}).await;
}

async fn record_after(core: &Arc<ServerContext>, work: impl Future<Output = ()> + Send + 'static) {
    let (own, tried) = (Arc::clone(core), CancellationToken::new());
    let guard = tried.clone().drop_guard();
    let task = Box::pin(async move {
        work.await;
        if own.shared.users.is_record_saved(None) {
            return;
        }
        let Err(error) = conf_record::save(&own.control, None).await else { return drop(guard) };
        drop(guard);
        warn!(error, "the next start may miss or repeat the edits of the configuration file");
        while conf_record::save(&own.control, None).await.is_err() {
            sleep(10 * RETRY_INTERVAL).await;
        }
    });
    let shutdown = core.shared.shutdown.clone();
    core.shared.tasks.spawn(async move { shutdown.run_until_cancelled(task).await.unwrap_or(()) });
    let _continues = timeout(conf_record::TIMEOUT, tried.cancelled()).await;
}

/// Waits until no other task gives the cluster users of the file.
pub(super) async fn lock_file(core: &ServerContext) -> Result<SemaphorePermit<'_>, ErrorReply> {
    let permit = timeout(core.shared.config.write_timeout, core.shared.users.file_lock.acquire());
    permit.await.ok().and_then(Result::ok).ok_or(ErrorReply::ClusterDown)
}

async fn apply_all(core: Arc<ServerContext>) {
    let (events, earlier) =
        (core.shared.config.keyspace_events, core.shared.users.earlier_redis_conf());
    if earlier.is_some_and(|it| it.event_bits != events.bits()) {
        core.partitions.pubsub.set_event_filter(Scope::Cluster, events);
    }
    let mut mode = edited_mode::wanted_at_start(&core.control);
    loop {
        let has_users = commit_users(&core).await.is_ok();
        if let Some(wanted) = mode {
            mode = retry_of(&core, wanted).await;
        }
        if has_users && mode.is_none() && commit_minimum(&core).await.is_ok() {
            core.shared.users.confirm_settings();
            return;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Sets the mode. Returns it if that must be tried again.
async fn retry_of(core: &ServerContext, mode: PersistenceMode) -> Option<PersistenceMode> {
    match Box::pin(persistence_mode::set_mode(&core.control, mode)).await {
        Ok(()) => {}
        Err(ModeError::Unconfirmed) => return Some(mode),
        Err(ModeError::NoDataDir(nodes)) => {
            warn!(%mode, ?nodes, "persistence stays off until these nodes have a --data-dir, too");
            core.shared.spawn(edited_mode::set_with_last_folder(Arc::clone(&core.control), mode));
        }
    }
    None
}

/// Commits an edit of `min-replicas-to-write`. Before version 3, it only causes a warning.
async fn commit_minimum(core: &ServerContext) -> Result<(), ChangeError> {
    let Some(replicas_min) = edited_minimum(core) else { return Ok(()) };
    let plan = |map: Arc<ClusterMap>| {
        let from = map.replica_counts();
        let to = ReplicaCounts { replicas: from.replicas.max(replicas_min), replicas_min };
        let applies = to != from && map.versions.allows(Feature::ReplicaChanges);
        std::future::ready(Ok(applies.then_some(MetadataAction::SetReplicas { from, to })))
    };
    Box::pin(metadata_change::commit(core, plan)).await.map(drop)
}

fn edited_minimum(core: &ServerContext) -> Option<u8> {
    let own = core.shared.config.replicas_min;
    core.shared.users.earlier_redis_conf().is_some_and(|it| it.replicas_min != own).then_some(own)
}

/// Commits the edited users, if there still are any. Must precede a command that changes users: they would undo it.
pub(super) async fn commit_users(core: &ServerContext) -> Result<(), ChangeError> {
    let users = &core.shared.users;
    if !users.has_edits() {
        return Ok(());
    }
    let _only_writer = lock_file(core).await?;
    if !users.has_edits() {
        return Ok(());
    }
    conf_record::require(&core.control, None).await.map_err(ChangeError::Invalid)?;
    let plan = |map: Arc<ClusterMap>| {
        let (table, replaces) = (users.with_edits(&map), map.users.epoch);
        if table == UserTable::decode(&map.users.encoded) {
            return Ok(None);
        }
        Ok(Some(MetadataAction::SetUsers { replaces, encoded: table.encode()? }))
    };
    Box::pin(metadata_change::commit(core, |map| std::future::ready(plan(map)))).await?;
    users.end_edits();
    refresh_users(core);
    info!("the edited users and passwords are applied");
    Ok(())
}
