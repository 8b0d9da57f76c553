//! The plan of a backup, and the data file of each partition from its leader, for HTTP and for exports.
//!
//! A file is produced as fast as its reader accepts it. Only copies of large collections between slots wait for it, so the
//! caller must drop the file of a reader that is too slow. An error is the reason why a later attempt may succeed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use scatterhoard_api::{BackupPartition, BackupPlan};
use scatterhoard_command::acl::{User, UserTable};
use scatterhoard_replication::copy::{Interrupted, SnapshotStream};
use scatterhoard_ring::{ClusterMap, Endpoints, GroupId, PartitionId, Sharding};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::admin::context::AdminContext;
use crate::admin::mode;
use crate::clock::WallClock as _;
use crate::control::map::metadata;
use crate::partition::Partition;

/// Maximum number of data files that a node sends at a time. Each one takes processor time from clients.
pub(super) const FILES_COUNT_MAX: usize = 2;

/// Time to confirm that the cluster map or the leadership is current.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

const PIECE_BYTES_MAX: usize = 256 << 10;

/// The plan names each member by the address of this port. An old map could lack a whole database.
pub(crate) async fn current_plan(
    core: &AdminContext,
    port: fn(&Endpoints) -> SocketAddr,
) -> Result<BackupPlan, String> {
    core.shared
        .cluster_map
        .newest()
        .ok_or_else(|| core.control.discovery.bootstrap.not_member_text())?;
    let map = metadata::current_map(&core.control, Instant::now() + CONFIRM_TIMEOUT).await;
    let map = map.ok_or("the controller has no leader that this node reaches")?;
    Ok(plan(core, &map, port))
}

fn plan(core: &AdminContext, map: &ClusterMap, port: fn(&Endpoints) -> SocketAddr) -> BackupPlan {
    let routes = core.partitions.routing.load();
    let address_of = |node| Some(port(&map.members.get(&node)?.endpoints).to_string());
    let open = map.partitions.iter().filter(|(_, partition)| partition.is_open);
    let partitions = open.map(|(&id, partition)| BackupPartition {
        id: id.number(),
        first_slot: partition.slots.first().number(),
        last_slot: partition.slots.last().number(),
        leader: routes.leader_of(GroupId::Partition(id)).and_then(address_of),
    });
    BackupPlan {
        cluster: map.cluster.to_string(),
        time_ms: core.shared.wall.now().millis(),
        hash_seed: format!("{:016x}", map.settings.hash_seed),
        has_unsharded_database_0: map.settings.any_key_database_0 == Sharding::Unsharded,
        database_settings: Some(mode::database_settings(map)),
        http: address_of(core.shared.node).unwrap_or_default(),
        members: map.members.keys().copied().filter_map(address_of).collect(),
        partitions: partitions.collect(),
        functions: map.libraries.sources.iter().map(|code| STANDARD.encode(code)).collect(),
        users: users(map),
    }
}

fn users(map: &ClusterMap) -> Vec<Vec<String>> {
    let (table, initial) = (UserTable::decode(&map.users.encoded), User::initial());
    let words = |user: &User| {
        let words = std::iter::once(user.name.clone()).chain(user.words());
        words.map(|word| STANDARD.encode(word)).collect()
    };
    table.iter().filter(|user| ***user != initial).map(|user| words(user)).collect()
}

/// The data file of a partition that is being sent.
pub(crate) struct BackupFile {
    id: PartitionId,
    /// The memory of its keys.
    pub(crate) estimated_bytes: u64,
    source: SnapshotStream,
    /// Bytes of the source that are not sent yet.
    rest: Bytes,
    /// `None` for an export, which has its own limit.
    _permit: Option<OwnedSemaphorePermit>,
}

impl BackupFile {
    pub(crate) async fn open(core: &AdminContext, id: PartitionId) -> Result<Self, String> {
        let not_leader = || format!("this node does not lead partition {}", id.number());
        let routes = core.partitions.routing.load();
        let (partition, map) = routes.led(id).zip(routes.cluster_map()).ok_or_else(not_leader)?;
        let permit = Arc::clone(&core.backup_permits).try_acquire_owned();
        let permit = permit.map_err(|_| "this node sends too many files of other backups")?;
        let file = Self::begin(partition, map).await.ok_or_else(not_leader)?;
        info!(partition = %id, estimated_bytes = file.estimated_bytes, "backup started");
        Ok(Self { _permit: Some(permit), ..file })
    }

    /// `None`: this node does not lead the partition.
    pub(crate) async fn begin(partition: &Partition, map: &ClusterMap) -> Option<Self> {
        // After this read, the store has every write that was acknowledged before the request.
        let read =
            partition.read(Instant::now() + CONFIRM_TIMEOUT, |store, _| store.expanded_bytes());
        let estimated_bytes = read.await?;
        let source = SnapshotStream::begin(&partition.group, partition.slots, map);
        Some(Self { id: partition.id, estimated_bytes, source, rest: Bytes::new(), _permit: None })
    }

    /// The next bytes; `None` after the last ones.
    pub(crate) async fn next_piece(&mut self) -> Result<Option<Bytes>, Interrupted> {
        while self.rest.is_empty() {
            let log =
                |reason: &Interrupted| warn!(partition = %self.id, %reason, "backup interrupted");
            let Some(bytes) = self.source.next().await.inspect_err(log)? else { return Ok(None) };
            self.rest = bytes;
        }
        Ok(Some(self.rest.split_to(self.rest.len().min(PIECE_BYTES_MAX))))
    }
}
