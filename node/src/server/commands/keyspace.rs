//! Keyspace commands: `DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY`, `FLUSHALL`, `HOARD.QUEUES`, and information about
//! keys.
//!
//! On the cluster port they cover the partitions that this node leads, as in Redis, and clients send them to
//! every node. On the any-key port they cover the selected database: other leaders are queried for each of their
//! partitions. A store is locked at most for one page of keys, so `KEYS` and `SCAN` see concurrent changes.

mod databases;
mod inspect;
mod message;
mod partition;
mod query;
mod queues;
#[cfg(test)]
mod recorded;
mod sample;
mod scan;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::{Invalidate, KeyspaceCommand};
use scatterhoard_replication::copy::DiskProblem;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_ring::{Database, DatabaseSlot, Slot, SlotRange};
use scatterhoard_store::{Cursor, Store, UnixMillis, ValueType};
use tokio::time::Instant;

pub(crate) use self::databases::{database_sizes, other_port_keys_count};
pub(crate) use self::inspect::count_tagged;
use self::inspect::{Fields, TopKeys, put_fields, put_top_keys};
use self::message::PartitionRequest;
use self::queues::put_queues;
use self::sample::{Sample, Share};
use crate::admin::context::DatabaseChoice;
use crate::admin::info::DatabaseSize;
use crate::clock::WallClock as _;
use crate::invalidation::write_guard::WriteGuard;
use crate::origin::Origin;
use crate::outcome::ReplyKind;
use crate::partition::queues::QueueStatistics;
use crate::peer::forward;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::evaluation::put_page;
use crate::stats::ErrorCode;

/// Timeout of a request to a partition. Clients time out after about the same time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A request to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyspaceRequest {
    /// Returns the number of keys.
    Count,
    /// Returns the figures for `INFO keyspace`.
    Size,
    /// Returns one page of keys.
    Page { cursor: Cursor, count: u32, filter: KeyFilter },
    /// Returns one key, selected by a random number.
    Random { random_number: u64 },
    /// Removes all keys.
    Flush,
    /// Invalidates some entries.
    Invalidate(InvalidateScope),
    /// Returns the statistics of all queues, or of the buckets of one.
    Queues { queue: Option<Bytes> },
    /// Returns information about a key.
    Inspect { key: Bytes },
    /// Returns this number of the largest and of the most used keys.
    TopKeys { count: u32 },
    /// Returns random keys.
    Sample(Share),
    /// Returns the number of values with a tag.
    CountTagged { tag: Bytes },
    /// A flush or an invalidation of only these slots. The others have had it, before they were merged with these.
    Limited { slots: SlotRange, change: Box<Self> },
}

/// The entries to invalidate in the slots of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InvalidateScope {
    /// Entries with one of these tags.
    Tags(Vec<Bytes>),
    /// Keys with this prefix.
    Prefix(Bytes),
}

impl InvalidateScope {
    fn from_command(scope: &Invalidate<'_>) -> Self {
        match scope {
            Invalidate::Tags { tags } => {
                Self::Tags(tags.iter().map(|tag| Bytes::copy_from_slice(tag)).collect())
            }
            Invalidate::Prefix { prefix } => Self::Prefix(Bytes::copy_from_slice(prefix)),
        }
    }
}

/// Selects the keys of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyFilter {
    pattern: Bytes,
    /// `None`: any type.
    value_type: Option<ValueType>,
}

impl KeyspaceRequest {
    /// Returns true if the request changes data. The outcome is unknown then if the response is lost.
    fn is_change(&self) -> bool {
        match self {
            Self::Count
            | Self::Size
            | Self::Page { .. }
            | Self::Random { .. }
            | Self::Queues { .. }
            | Self::Inspect { .. }
            | Self::CountTagged { .. }
            | Self::Sample(_)
            | Self::TopKeys { .. } => false,
            Self::Flush | Self::Invalidate(_) | Self::Limited { .. } => true,
        }
    }
}

/// The response of a partition.
#[derive(Clone, Debug, PartialEq)]
enum KeyspaceReply {
    Count(u64),
    /// `next` is [`Cursor::START`] after the last page.
    Page {
        next: Cursor,
        keys: Vec<Vec<u8>>,
    },
    Random(Option<Vec<u8>>),
    Flushed,
    /// Number of removed keys.
    Invalidated(u64),
    Queues(QueueStatistics),
    Fields(Fields),
    TopKeys(TopKeys),
    Sample(Sample),
    Size(DatabaseSize),
}

impl KeyspaceReply {
    fn count(self) -> Option<u64> {
        if let Self::Count(count) | Self::Invalidated(count) = self { Some(count) } else { None }
    }
}

/// Reason for a missing response of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyspaceError {
    /// No effect: another node leads it, there is no leader, or no quorum confirms it.
    NotDone,
    /// No effect: it has too few replicas for writes.
    TooFewReplicas,
    /// No effect: its disks fail or are too slow.
    DisksBehind,
    /// Cancelled at its deadline; a change was not proposed. No effect, and it is not retried.
    Cancelled,

    /// Unknown outcome.
    InDoubt,
    /// Another node leads it, which the client can query itself.
    OtherLeader,
    /// No effect: no partition has the requested slots any more.
    Reshaped,
    /// The partitions that this node leads have changed since the scan began.
    Moved,
}

/// Serves the command of a client of this port, or of the HTTP interface, and appends the reply.
pub(crate) async fn serve_command(
    core: &Arc<ServerContext>,
    port: Origin,
    database: DatabaseChoice,
    command: &KeyspaceCommand<'_>,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> ReplyKind {
    let start = out.len();
    let result = loop {
        let Some(client) = KeyspaceClient::new(core, port, database) else {
            break Err(KeyspaceError::NotDone);
        };
        match client.serve(port, command, protocol, out).await {
            Err(KeyspaceError::NotDone) if core.has_become_sharded(client.database) => {}
            result => break result,
        }
    };
    match result {
        Ok(()) => ReplyKind::of_encoded(&out[start..]),
        Err(error) => put_keyspace_error(core, error, &mut Encoder::new(out, protocol)),
    }
}

/// Serves a request from another node to a partition that this node leads.
pub(crate) async fn serve(core: &Arc<ServerContext>, message: PartitionRequest) -> Bytes {
    let PartitionRequest { partition: id, remaining_ms, request } = message;
    let routes = core.partitions.routing.load();
    let response = match routes.led(id) {
        Some(partition) => {
            let deadline = forward::deadline_after(remaining_ms);
            partition::execute(core, partition, &request, deadline).await
        }
        None => Err(KeyspaceError::NotDone),
    };
    message::encode_response(&response)
}

/// `CLUSTER COUNTKEYSINSLOT`.
pub(crate) async fn put_slot_count(core: &ServerContext, slot: Slot, reply: &mut Encoder<'_>) {
    match read_slot(core, slot, |store, _| store.count_in_slot(slot)).await {
        Ok(count) => reply.integer(count as i64),
        Err(error) => _ = put_keyspace_error(core, error, reply),
    }
}

/// `CLUSTER GETKEYSINSLOT`.
pub(crate) async fn put_slot_keys(
    core: &ServerContext,
    slot: Slot,
    count: usize,
    reply: &mut Encoder<'_>,
) {
    let keys = |store: &Store, time| -> Vec<_> {
        store.keys_in_slot(slot, count, time).into_iter().map(<[u8]>::to_vec).collect()
    };
    match read_slot(core, slot, keys).await {
        Ok(keys) => reply.bulk_array(keys),
        Err(error) => _ = put_keyspace_error(core, error, reply),
    }
}

/// Reads the partition of a slot. As in Redis, a slot that this node does not lead is empty.
async fn read_slot<T: Default>(
    core: &ServerContext,
    slot: Slot,
    query: impl Fn(&Store, UnixMillis) -> T,
) -> Result<T, KeyspaceError> {
    let routes = core.partitions.routing.load();
    match routes.led_partition_of(DatabaseSlot { database: Database::ZERO, slot }) {
        Some(partition) => partition::read(partition, Instant::now() + TIMEOUT, query).await,
        None => Ok(T::default()),
    }
}

fn put_keyspace_error(
    core: &ServerContext,
    error: KeyspaceError,
    reply: &mut Encoder<'_>,
) -> ReplyKind {
    let (error_reply, code) = match error {
        KeyspaceError::NotDone
        | KeyspaceError::Cancelled
        | KeyspaceError::Reshaped
        | KeyspaceError::OtherLeader => (ErrorReply::ClusterDown, ErrorCode::ClusterDown),
        KeyspaceError::Moved => (ErrorReply::ScanOutdated, ErrorCode::Err),
        KeyspaceError::TooFewReplicas => (ErrorReply::TooFewReplicas, ErrorCode::NoReplicas),
        KeyspaceError::DisksBehind => {
            (ErrorReply::Disk(DiskProblem::Behind), ErrorCode::from_text("MISCONF"))
        }
        KeyspaceError::InDoubt => (ErrorReply::InDoubt, ErrorCode::InDoubt),
    };
    core.shared.stats.count_error(code);
    put_error_reply(reply, &error_reply);
    error_reply.kind()
}

/// Queries partitions on behalf of a client.
#[derive(Clone)]
struct KeyspaceClient {
    core: Arc<ServerContext>,
    origin: Origin,
    database: Database,
}

impl KeyspaceClient {
    /// `None` on the any-key port until the node has a cluster map, which determines its database 0.
    fn new(core: &Arc<ServerContext>, port: Origin, database: DatabaseChoice) -> Option<Self> {
        let (origin, database) = match database {
            DatabaseChoice::Selected(selected) if port.in_database(selected) == Origin::AnyKey => {
                (Origin::AnyKey, core.shared.cluster_map.newest()?.any_key_database(selected))
            }
            DatabaseChoice::Selected(selected) => (port, selected),
            DatabaseChoice::Sharded => (port, Database::ZERO),
        };
        Some(Self { core: Arc::clone(core), origin, database })
    }

    /// Appends the reply to a command, or nothing if it fails.
    async fn serve(
        &self,
        port: Origin,
        command: &KeyspaceCommand<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), KeyspaceError> {
        let reply = &mut Encoder::new(out, protocol);
        match command {
            KeyspaceCommand::Count => {
                reply.unsigned(self.counts().await?.iter().map(|(_, count)| count).sum())
            }
            KeyspaceCommand::Keys { pattern } => self.keys(pattern, protocol, out).await?,
            KeyspaceCommand::Scan(scan) => {
                let (next, keys) = self.scan(scan).await?;
                put_page(reply, next, &keys);
            }
            KeyspaceCommand::RandomKey => reply.bulk_or_null(self.random_key().await?),
            KeyspaceCommand::Flush(_) => self.flush().await.map(|_| reply.ok())?,
            KeyspaceCommand::FlushAll(_) => self.flush_all(port).await.map(|_| reply.ok())?,
            KeyspaceCommand::Invalidate(scope) => match (self.invalidate(scope).await?, scope) {
                (_, Invalidate::Tags { .. }) => reply.ok(),
                (removed, Invalidate::Prefix { .. }) => reply.unsigned(removed),
            },
            KeyspaceCommand::Queues { queue } => {
                put_queues(reply, &self.queues(*queue).await?, self.core.shared.wall.now())
            }
            KeyspaceCommand::Inspect { key } => put_fields(reply, &self.inspect(key).await?),
            KeyspaceCommand::TopKeys { count } => {
                put_top_keys(reply, &self.top_keys(*count).await?)
            }
            KeyspaceCommand::Sample { count } => self.put_sample(*count, reply).await?,
        }
        Ok(())
    }

    /// The replies of all partitions, or the first error. Partitions that another node now leads are left out.
    async fn replies_to(
        &self,
        request: KeyspaceRequest,
    ) -> Result<Vec<(SlotRange, KeyspaceReply)>, KeyspaceError> {
        let mut responses = self.query_all(request).await?;
        responses.retain(|(_, response)| *response != Err(KeyspaceError::OtherLeader));
        responses.into_iter().map(|(range, response)| Ok((range, response?))).collect()
    }

    /// Number of keys in each partition.
    async fn counts(&self) -> Result<Vec<(SlotRange, u64)>, KeyspaceError> {
        let replies = self.replies_to(KeyspaceRequest::Count).await?.into_iter();
        Ok(replies.filter_map(|(range, reply)| Some((range, reply.count()?))).collect())
    }

    /// A random key. All keys have about the same probability.
    async fn random_key(&self) -> Result<Option<Vec<u8>>, KeyspaceError> {
        let mut counts = self.counts().await?;
        loop {
            counts.retain(|&(_, count)| count > 0);
            let sum: u64 = counts.iter().map(|&(_, count)| count).sum();
            if sum == 0 {
                return Ok(None);
            }
            let mut rank = self.core.shared.rng.next_u64() % sum;
            let chosen = counts.iter().position(|&(_, count)| {
                let is_here = rank < count;
                rank = rank.saturating_sub(count);
                is_here
            });
            let chosen = chosen.expect("the rank is below the sum of all counts");
            let request =
                KeyspaceRequest::Random { random_number: self.core.shared.rng.next_u64() };
            match self.query(counts[chosen].0, &request).await {
                Ok(KeyspaceReply::Random(Some(key))) => return Ok(Some(key)),
                // The counted keys have expired, or are no longer here.
                Ok(_) | Err(KeyspaceError::OtherLeader) => counts[chosen].1 = 0,
                Err(KeyspaceError::Reshaped) => counts = self.counts().await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Done if all partitions are done, not done if none is. Otherwise the outcome is unknown.
    async fn flush(&self) -> Result<u64, KeyspaceError> {
        self.change_all(KeyspaceRequest::Flush).await
    }

    /// Covers all partitions on every port: the command names no key, so a client could not find out which leaders
    /// to query.
    async fn invalidate(&self, scope: &Invalidate<'_>) -> Result<u64, KeyspaceError> {
        let client = Self { origin: Origin::AnyKey, ..self.clone() };
        client.change_all(KeyspaceRequest::Invalidate(InvalidateScope::from_command(scope))).await
    }

    /// Like [`KeyspaceClient::flush`]. Returns the number of removed keys, if the partitions report it.
    async fn change_all(&self, request: KeyspaceRequest) -> Result<u64, KeyspaceError> {
        let mut guard = WriteGuard::new(&self.core.invalidation);
        guard.add_database(self.database);
        let responses = self.query_all(request).await;
        guard.finish().await;
        let counts = responses?.into_iter().map(|(_, it)| Ok(it?.count().unwrap_or(0)));
        merge_changes(&counts.collect::<Vec<_>>())
    }
}

/// The outcome of a change that consists of these parts, and the sum of their counts.
fn merge_changes(parts: &[Result<u64, KeyspaceError>]) -> Result<u64, KeyspaceError> {
    let errors: Vec<_> = parts.iter().filter_map(|part| part.err()).collect();
    match errors.first() {
        None => Ok(parts.iter().flatten().sum()),
        Some(_) if errors.len() < parts.len() => Err(KeyspaceError::InDoubt),
        Some(_) if errors.contains(&KeyspaceError::InDoubt) => Err(KeyspaceError::InDoubt),
        Some(&error) => Err(error),
    }
}
