//! Stores the [record](Record) of the settings as a [note](notes).

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_command::acl::UserTable;
use scatterhoard_ring::ClusterMap;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use crate::control::context::ControlContext;
use crate::control::discovery::notes;
use crate::start_error::StartError;
use crate::users::Record;

/// The name in the data folder, also for a node without a redis.conf.
const NAME: &str = "redis-conf";

/// Time that a start or a command waits for the record. A disk or the controller may not respond at all.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// Gives the users of this node the stored records. Must precede the first map.
pub(crate) async fn load(core: &ControlContext) {
    let records = notes::read(core, NAME).await.into_iter().filter_map(|record| {
        record
            .inspect_err(|error| warn!(error, "a record of the configuration file is ignored"))
            .ok()?
    });
    core.shared.users.set_records(records.collect());
}

/// Records the file before the map with which this node becomes a member is saved: that may have its users and settings.
pub(crate) async fn begin(core: &Arc<ControlContext>, map: &ClusterMap) -> Result<(), StartError> {
    core.shared.users.compare_file(map);
    if core.shared.storage.as_ref().is_some_and(|it| !it.folder.has_data()) {
        return save(core, None).await.map_err(StartError::Refused);
    }
    // A node with data serves reads, and saves the record later.
    if let Err(error) = require(core, None).await {
        warn!(error, "edited users apply only at this node until the file is recorded");
    }
    Ok(())
}

/// Saves the record if it has changed. Must precede each change of the cluster's users by this node. `loading` has the
/// users of `ACL LOAD`. Fails only with a data folder: other nodes need no writable disk.
pub(crate) async fn require(
    core: &Arc<ControlContext>,
    loading: Option<&UserTable>,
) -> Result<(), String> {
    if core.shared.users.is_record_saved(loading) {
        return Ok(());
    }
    let saved = timeout(TIMEOUT, save(core, loading.cloned())).await;
    match core.shared.storage {
        Some(_) => saved.unwrap_or_else(|_| Err(failure("the disk does not respond"))),
        None => Ok(()),
    }
}

/// Saves the record. A write that has begun goes on if the future is dropped, so that no later one overlaps it.
pub(crate) async fn save(
    core: &Arc<ControlContext>,
    loading: Option<UserTable>,
) -> Result<(), String> {
    let permit = Arc::clone(&core.shared.users.record_lock).acquire_owned().await;
    let Some(record) = core.shared.users.record(loading.as_ref()) else { return Ok(()) };
    let (sender, result) = oneshot::channel();
    let own = Arc::clone(core);
    core.shared.spawn(async move {
        let written = write(&own, &record).await;
        if written.is_ok() {
            own.shared.users.set_record_saved(record, loading.as_ref());
        }
        drop(permit);
        let _nobody_waits = sender.send(written);
    });
    result.await.map_err(|_| failure("the node stops"))?.map_err(|cause| failure(&cause))
}

fn failure(cause: &str) -> String {
    format!("cannot record the configuration file: {cause}")
}

async fn write(core: &ControlContext, record: &Record) -> Result<(), String> {
    // A start has the users of the saved map until it has read the controller's log.
    if let Some(storage) = &core.shared.storage
        && let Some(map) = core.shared.cluster_map.newest().filter(|_| core.shared.is_admitted())
    {
        storage.folder.save_map(map).await.map_err(|it| it.to_string())?;
    }
    notes::write(core, NAME, record).await
}
