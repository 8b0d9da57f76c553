//! Keyspace commands that concern all databases, or one that has not been created.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::{ClusterMap, Database};
use scatterhoard_store::{Cursor, Store, UnixMillis};
use tokio::time::Instant;

use super::inspect::{TopKeys, key_fields};
use super::sample::Sample;
use super::{
    KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest, TIMEOUT, merge_changes,
};
use crate::admin::info::DatabaseSize;
use crate::clock::WallClock as _;
use crate::control::map::metadata;
use crate::origin::Origin;
use crate::partition::Partition;
use crate::partition::queues::QueueStatistics;
use crate::server::context::ServerContext;

/// Time that `INFO` waits for other nodes. Clients send it when they connect, also during a failover.
const SIZE_TIMEOUT: Duration = Duration::from_millis(100);

/// Time to count the keys of the other port. An import or export fails without that number.
const OTHER_PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The sizes of the databases, from database 0 on. On the cluster port: the keys that this node leads.
pub(crate) async fn database_sizes(
    core: &Arc<ServerContext>,
    origin: Origin,
    port: Origin,
) -> Vec<DatabaseSize> {
    let routes = core.partitions.routing.load();
    let Some(map) = routes.cluster_map().filter(|_| origin == Origin::AnyKey) else {
        return vec![local_size(core, routes.led_shards().iter())];
    };
    let routes = &routes;
    let sizes = selectable_databases(map, port).map(|database| async move {
        let Some(database) = database else { return DatabaseSize::default() };
        let client = KeyspaceClient { core: Arc::clone(core), origin, database };
        let local =
            || local_size(core, routes.all_local().filter(|it| it.id.database() == database));
        let size = tokio::time::timeout(SIZE_TIMEOUT, client.size()).await;
        size.ok().flatten().unwrap_or_else(local)
    });
    join_all(sizes.collect::<Vec<_>>()).await
}

/// The number of keys that a port does not export, because they are in databases of the other one. `None` if a partition does
/// not answer in time.
pub(crate) async fn other_port_keys_count(core: &Arc<ServerContext>, port: Origin) -> Option<u64> {
    let deadline = Instant::now() + OTHER_PORT_TIMEOUT;
    let map = Box::pin(metadata::current_map(&core.control, deadline)).await?;
    let any_key = (0..).map_while(Database::with_index).map(|it| map.any_key_database(it));
    let others: Vec<_> = match port == Origin::Cluster {
        true => any_key.filter(|&it| it != Database::ZERO && map.is_open(it)).collect(),
        false => {
            Vec::from_iter(map.any_key_number(Database::ZERO).is_none().then_some(Database::ZERO))
        }
    };
    let counts = others.into_iter().map(|database| async move {
        let client = KeyspaceClient { core: Arc::clone(core), origin: Origin::AnyKey, database };
        client.sum(KeyspaceRequest::Count).await
    });
    tokio::time::timeout_at(deadline, join_all(counts)).await.ok()?.into_iter().sum()
}

fn local_size<'a>(
    core: &ServerContext,
    replicas: impl Iterator<Item = &'a Arc<Partition>>,
) -> DatabaseSize {
    let now = core.shared.wall.now();
    let sizes = replicas.map(|replica| size_of(core, &replica.store.lock(), now));
    sizes.fold(DatabaseSize::default(), DatabaseSize::plus)
}

pub(super) fn size_of(core: &ServerContext, store: &Store, now: UnixMillis) -> DatabaseSize {
    let usage = store.usage();
    DatabaseSize {
        keys_count: usage.keys_count as u64,
        expires_count: usage.expires_count as u64,
        mean_ttl_ms: store.mean_ttl_ms(&mut || core.shared.rng.next_u64(), now),
        expiring_hashes_count: store.expiring_hashes_count(),
    }
}

/// The databases that clients of a port can select, from database 0 on. `None`: it is not open, or has a later number, too.
fn selectable_databases(map: &ClusterMap, port: Origin) -> impl Iterator<Item = Option<Database>> {
    (0..).map_while(Database::with_index).map(move |selected| {
        let database = port.database(map, selected);
        let is_listed = map.any_key_number(database).is_none_or(|it| it == selected.index());
        (is_listed && map.is_open(database)).then_some(database)
    })
}

impl KeyspaceClient {
    /// Flushes all databases of this port. Each partition is flushed atomically, but not all at the same time.
    pub(super) async fn flush_all(&self, port: Origin) -> Result<u64, KeyspaceError> {
        if self.origin != Origin::AnyKey {
            return self.flush().await;
        }
        // Another node may have just created a database.
        let map =
            Box::pin(metadata::current_map(&self.core.control, Instant::now() + TIMEOUT)).await;
        let map = map.ok_or(KeyspaceError::NotDone)?;
        let open = selectable_databases(&map, port).flatten();
        let clients: Vec<_> = open.map(|database| Self { database, ..self.clone() }).collect();
        merge_changes(&join_all(clients.iter().map(Self::flush)).await)
    }

    /// The size of all partitions; `None` if one does not answer.
    async fn size(&self) -> Option<DatabaseSize> {
        let mut total = DatabaseSize::default();
        for (_, reply) in self.query_all(KeyspaceRequest::Size).await.ok()? {
            let Ok(KeyspaceReply::Size(size)) = reply else { return None };
            total = total.plus(size);
        }
        Some(total)
    }

    /// The sum of a count over all partitions; `None` if one does not answer.
    pub(super) async fn sum(&self, request: KeyspaceRequest) -> Option<u64> {
        self.query_all(request).await.ok()?.into_iter().map(|(_, it)| it.ok()?.count()).sum()
    }
}

impl KeyspaceRequest {
    /// The reply without any data.
    pub(super) fn empty_reply(&self) -> KeyspaceReply {
        match self {
            Self::Count | Self::CountTagged { .. } => KeyspaceReply::Count(0),
            Self::Page { .. } => KeyspaceReply::Page { next: Cursor::START, keys: Vec::new() },
            Self::Random { .. } => KeyspaceReply::Random(None),
            Self::Flush => KeyspaceReply::Flushed,
            Self::Limited { change, .. } => change.empty_reply(),
            Self::Invalidate(_) => KeyspaceReply::Invalidated(0),
            Self::Queues { .. } => KeyspaceReply::Queues(QueueStatistics::new()),
            Self::Inspect { .. } => KeyspaceReply::Fields(Vec::new()),
            Self::TopKeys { .. } => KeyspaceReply::TopKeys(TopKeys::default()),
            Self::Size => KeyspaceReply::Size(DatabaseSize::default()),
            Self::Sample(_) => KeyspaceReply::Sample(Sample::default()),
        }
    }

    /// The reply of a database that has not been created.
    pub(super) fn absent_reply(&self, empty: &Store) -> KeyspaceReply {
        let Self::Inspect { key } = self else { return self.empty_reply() };
        KeyspaceReply::Fields(key_fields(empty, key, empty.stamp()))
    }
}
