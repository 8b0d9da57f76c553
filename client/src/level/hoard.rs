//! Cluster level in a Scatterhoard cluster.
//!
//! The nodes implement single-flight loading, deadlines, tags and load leases, with the commands in
//! `docs/use/extensions.md`. This module only sends them.
//!
//! # Freshness
//! All connections use `CLIENT TRACKING ON`: the leader of a key's partition records who reads the key, and
//! pushes an invalidation at its next change, before it acknowledges the write. A cached value is served only
//! with a proof of freshness. While cached values are in use, each node is sent `HOARD.PROBE` about every
//! quarter of the staleness bound. It answers with the partitions for which it held a leader lease *after* it
//! received the probe, behind all pending invalidations. So a cached value is never older than the bound,
//! compared with any acknowledged write, despite lost messages, partitions, pauses and leader changes: a
//! deposed leader has no lease and proves nothing.
//!
//! - The cached values of a partition are invalidated when the connection to its leader is lost, when its
//!   leader or term changes, and when the leader requests it.
//! - An answer from a node other than the tracked leader of the partition, as during a leader change, is not
//!   cached.
//! - Probes also find the leaders. They are sent only while cached values are in use.
//!
//! On the any-key port, and in a database above 0, one node relays the invalidations and the proofs of all leaders. A
//! partition without a proof is left out of its answer, and its values are not served until it has one in the same term.
//!
//! Answers of Bloom filters are cached in the same way: see [`crate::bloom`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use scatterhoard_near::{LeaderTerm, LogIndex};
use scatterhoard_slots::{Generation, SlotRange};
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::freshness::{FreshnessMap, LeaderClaim, ProbeReply, ProbeTask};
use super::waiters::LoadWaiters;
use super::{
    ClusterLevel, Content, Entry, HitReporter, Invalidation, LeaseToken, LevelConfig, LoadLease,
    LookupMode, LookupOutcome, LookupResult, MonotonicNanos, SetCondition, StoredValue, Validator,
};
use crate::tracking::{ConnectionId, Reply, TrackingHandler};
use crate::{Clock, Cluster, Command, Error, NodeAddr, Value};

mod filters;

/// A [`ClusterLevel`] in a Scatterhoard cluster. See [the module](self) for its guarantees.
///
/// Hits in the near level count as uses for eviction. A second connection to each node sends `TOUCH` for a key at most
/// once per second, and for about 5,000 keys per second in all. Servers count these commands as hits. If the user may
/// not send `TOUCH`, there is a warning every ten minutes, and one denial in the `ACL LOG` of each node.
///
/// ```no_run
/// use std::time::Duration;
/// use scatterhoard_client::level::{
///     ClusterLevel, Content, Entry, HoardLevel, LevelConfig, LookupMode, LookupOutcome,
/// };
///
/// # async fn example() -> Result<(), scatterhoard_client::Error> {
/// let level = HoardLevel::connect(LevelConfig::new(["127.0.0.1:7001"])).await?;
/// let ask = LookupMode::Lease { lasts: Duration::from_secs(10), stale: false };
/// if let LookupOutcome::Load(lease) = level.lookup(b"user:1", ask).await?.found {
///     let content = Content::Negative;
///     let entry = Entry { content, soft: None, hard: Some(Duration::from_secs(60)), tags: vec![] };
///     level.fill(b"user:1", lease.token, &entry).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct HoardLevel {
    cluster: Cluster,
    nodes: Arc<Nodes>,
    hits: Arc<HitReporter>,
    _probe_task: Arc<ProbeTask>,
}

/// State shared by the level and its prober.
struct Nodes {
    /// Fails at once during an outage.
    cluster: Cluster,
    freshness: Arc<FreshnessMap>,
    waiters: Arc<LoadWaiters>,
}

/// Handles pushes from the nodes.
struct PushHandler {
    freshness: Arc<FreshnessMap>,
    waiters: Arc<LoadWaiters>,
}

/// Answer of a node to `HOARD.GET`.
enum GetReply {
    Found(LookupOutcome),
    /// No value, and no load lease was granted: the value disappeared during the request.
    Miss,
}

impl HoardLevel {
    /// Connects to a cluster. The address of one node is enough: `HoardLevel::connect("10.0.0.5:6379")`; see
    /// [`LevelConfig`] for other arguments.
    ///
    /// # Errors
    /// As [`Cluster::connect`]; and [`Error::WrongServer`] if the server is not a Scatterhoard node.
    pub async fn connect(config: impl Into<LevelConfig>) -> Result<Self, Error> {
        let config = config.into();
        let freshness = Arc::new(FreshnessMap::new(config.max_staleness));
        let waiters = Arc::new(LoadWaiters::new());
        let handler =
            PushHandler { freshness: Arc::clone(&freshness), waiters: Arc::clone(&waiters) };
        let cluster = Cluster::connect_tracked(config.connections, Arc::new(handler)).await?;
        let nodes = Arc::new(Nodes { cluster: cluster.failing_fast(), freshness, waiters });
        check_server(&nodes.cluster).await?;
        let probed_nodes = Arc::clone(&nodes);
        let probe = move |node| Arc::clone(&probed_nodes).probe(node);
        let probe_task = nodes.freshness.start_probing(&nodes.cluster, probe).await;
        let hits = Arc::new(HitReporter::start(&nodes.cluster, |_| {}));
        Ok(Self { cluster, nodes, hits, _probe_task: Arc::new(probe_task) })
    }

    /// The underlying cluster, over the same connections: for [`Locks`](crate::lock::Locks),
    /// [`IdGenerator`](crate::ids::IdGenerator) and commands.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

/// # Errors
/// [`Error::WrongServer`]. No error if no node answers now.
async fn check_server(cluster: &Cluster) -> Result<(), Error> {
    match cluster.run(probe_command()).await {
        Err(Error::Refused { code, text }) if code == "ERR" => {
            let reason = "not a Scatterhoard node; use RedisLevel (crate scatterhoard-client-redis) for Redis and Valkey";
            Err(Error::WrongServer(format!("{reason} (reply: {text})")))
        }
        Err(error @ Error::Refused { .. }) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

impl std::fmt::Debug for HoardLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("HoardLevel").field(&self.nodes.cluster).finish()
    }
}

impl ClusterLevel for HoardLevel {
    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        mode: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
        self.nodes.lookup_many(keys, mode).boxed()
    }

    fn wait<'a>(&'a self, key: &'a [u8], at_most: Duration) -> BoxFuture<'a, Result<(), Error>> {
        self.nodes.wait(key, at_most).boxed()
    }

    fn fill<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
        entry: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        async move {
            let command = Command::write("HOARD.FILL").key(key).arg(token.0.to_string());
            let command = add_entry_options(command.arg(entry_value(entry)), entry);
            let _write_barrier = self.nodes.freshness.begin_write(key);
            Ok(self.nodes.cluster.run(command).await?.into_integer()? == 1)
        }
        .boxed()
    }

    fn release<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        async move {
            let command = Command::write("HOARD.RELEASE").key(key).arg(token.0.to_string());
            Ok(self.nodes.cluster.run(command).await?.into_integer()? == 1)
        }
        .boxed()
    }

    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        condition: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        async move {
            let _write_barrier = self.nodes.freshness.begin_write(key);
            parse_set_reply(self.nodes.cluster.run(set_command(key, entry, condition)).await?)
        }
        .boxed()
    }

    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        async move {
            let freshness = &self.nodes.freshness;
            let _write_barriers: Vec<_> =
                entries.iter().map(|(key, _)| freshness.begin_write(key)).collect();
            let set =
                |(key, entry): &(Bytes, Entry)| set_command(key, entry, &SetCondition::Always);
            let replies = self.nodes.cluster.run_many(entries.iter().map(set).collect()).await;
            replies.into_iter().map(|reply| parse_set_reply(reply?).map(drop)).collect()
        }
        .boxed()
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        async move {
            let _write_barrier = self.nodes.freshness.begin_write(key);
            self.nodes.cluster.delete(key).await
        }
        .boxed()
    }

    fn invalidate_tags<'a>(&'a self, tags: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>> {
        self.nodes.invalidate("TAG", tags).boxed()
    }

    fn invalidate_prefix<'a>(&'a self, prefix: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        async { self.nodes.invalidate("PREFIX", &[Bytes::copy_from_slice(prefix)]).await }.boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.nodes.freshness.may_serve(validator, now)
    }

    fn record_hit(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        self.hits.record(validator, write_key);
    }

    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.nodes.freshness.is_dead(validator, now)
    }

    fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.nodes.freshness.changes()
    }
}

impl Nodes {
    async fn lookup_many(
        &self,
        keys: &[Bytes],
        mode: LookupMode,
    ) -> Vec<Result<LookupResult, Error>> {
        let deadline = self.cluster.request_deadline();
        let mut outcomes: Vec<Option<Result<LookupResult, Error>>> =
            keys.iter().map(|_| None).collect();
        let mut pending: Vec<usize> = (0..keys.len()).collect();
        while !pending.is_empty() {
            // Must precede the request.
            let now = Clock::new().now();
            let loads: Vec<_> =
                pending.iter().map(|&at| self.freshness.begin_load(&keys[at], now)).collect();
            let commands: Vec<_> = pending.iter().map(|&at| get_command(&keys[at], mode)).collect();
            let replies = self.cluster.run_many_until(commands, deadline);
            let replies = self.freshness.probe_if_cancelled(replies).await;
            let mut retries = Vec::new();
            for ((at, load), reply) in pending.into_iter().zip(loads).zip(replies) {
                let answer = reply.and_then(|Reply { value, connection_id }| {
                    Ok((parse_get_reply(value, mode)?, connection_id))
                });
                outcomes[at] = match (answer, mode) {
                    (Ok((GetReply::Miss, _)), LookupMode::Lease { .. })
                        if Instant::now() < deadline =>
                    {
                        retries.push(at);
                        continue;
                    }
                    (Ok((GetReply::Miss, _)), _) => {
                        Some(Ok(LookupResult { found: LookupOutcome::Absent, validator: None }))
                    }
                    (Ok((GetReply::Found(found), connection_id)), _) => {
                        let lives_for = remaining_ttl(&found);
                        let validator = load.zip(lives_for).and_then(|(load, lives_for)| {
                            self.freshness.complete_load(&load, connection_id, lives_for)
                        });
                        Some(Ok(LookupResult { found, validator }))
                    }
                    (Err(error), _) => Some(Err(error)),
                };
            }
            pending = retries;
        }
        outcomes.into_iter().map(|outcome| outcome.expect("each key has an outcome")).collect()
    }

    async fn wait(&self, key: &[u8], at_most: Duration) -> Result<(), Error> {
        let remaining_load_time = |until| {
            // Timeout 0: a blocking wait would block all users of the shared connection.
            let command = Command::read("HOARD.WAIT").key(key).arg("0");
            async move {
                let deadline = self.cluster.request_deadline().min(until);
                let value = self.cluster.run_until(command, deadline).await?.value;
                let Value::Array(fields) = &value else { return Err(value.unexpected("a tuple")) };
                Ok(match &fields[..] {
                    [Value::Bytes(kind), Value::Integer(left)] if &**kind == b"wait" => {
                        Some(Duration::from_millis(u64::try_from(*left).unwrap_or(0) + 1))
                    }
                    _ => None,
                })
            }
        };
        self.waiters.wait(key, at_most, remaining_load_time).await
    }

    async fn invalidate(&self, kind: &str, targets: &[Bytes]) -> Result<(), Error> {
        if targets.is_empty() {
            return Ok(());
        }
        let command = Command::read("HOARD.INVALIDATE").arg(kind);
        // Marked as a read, so it may be sent again: it is idempotent.
        let command = targets.iter().fold(command, Command::arg);
        if let Err(error) = self.cluster.run(command).await {
            self.freshness.all_keys_changed();
            return Err(error);
        }
        // Only the nodes know which cached values are affected. All their invalidations have arrived once
        // a probe that is sent from now on confirms their partition.
        let connections = self.freshness.connections();
        join_all(connections.into_iter().map(|(connection_id, node)| async move {
            let deadline = self.freshness.probe_deadline();
            let sent = self.cluster.run_on_node(&node, &probe_command(), deadline).await;
            let reply = sent.ok().filter(|reply| reply.connection_id == connection_id);
            let claims = reply.and_then(|reply| parse_leader_claims(&reply.value));
            self.freshness.keep_only_confirmed(connection_id, &claims.unwrap_or_default());
        }))
        .await;
        Ok(())
    }

    /// Sends a probe to a node, and processes its answer as proof of freshness.
    async fn probe(self: Arc<Self>, node: NodeAddr) {
        let probe_reply = self.freshness.send_probe(&self.cluster, &node, &probe_command()).await;
        let Some(ProbeReply { probe, reply }) = probe_reply else { return };
        let Some(claims) = parse_leader_claims(&reply.value) else { return };
        match self.cluster.single_server() {
            None => self.freshness.node_probe_answered(&probe, reply.connection_id, &claims),
            Some(server) if server == node => {
                self.freshness.relay_probe_answered(&probe, reply.connection_id, &claims);
            }
            // Requests have failed over to another address.
            Some(_) => {}
        }
    }
}

impl TrackingHandler for PushHandler {
    fn connection_opened(&self, node: &NodeAddr, connection_id: ConnectionId) {
        self.freshness.connection_opened(node, connection_id);
    }

    fn connection_lost(&self, connection_id: ConnectionId) {
        self.freshness.connection_lost(connection_id);
        self.waiters.wake_all();
    }

    fn key_changed(&self, key: Bytes) {
        self.waiters.wake(&key);
        self.freshness.key_changed(key);
    }

    fn all_keys_changed(&self) {
        self.freshness.all_keys_changed();
        self.waiters.wake_all();
    }
}

fn probe_command() -> Command {
    Command::read("HOARD.PROBE")
}

fn parse_leader_claims(reply: &Value) -> Option<Vec<LeaderClaim>> {
    let Value::Array(rows) = reply else { return None };
    rows.iter().map(parse_leader_claim).collect()
}

/// Parses the claim of one partition: first and last slot, generation, term, index.
fn parse_leader_claim(row: &Value) -> Option<LeaderClaim> {
    let Value::Array(fields) = row else { return None };
    let numbers: Option<Vec<u64>> = fields
        .iter()
        .map(|number| match number {
            Value::Integer(number) => u64::try_from(*number).ok(),
            _ => None,
        })
        .collect();
    let [first, last, generation, term, index] = numbers?[..] else { return None };
    let slots =
        SlotRange::new(u16::try_from(first).ok()?, u16::try_from(last.checked_add(1)?).ok()?)?;
    let generation = Generation::new(u32::try_from(generation).ok()?);
    let leader_term = LeaderTerm { generation, term };
    Some(LeaderClaim { slots, leader_term, log_index: LogIndex::new(index) })
}

fn get_command(key: &Bytes, mode: LookupMode) -> Command {
    // Marked as a read, so it may be sent again: a load lease whose answer is lost expires.
    let command = Command::read("HOARD.GET").key(key);
    match mode {
        LookupMode::Peek => command,
        LookupMode::Lease { lasts, stale } => {
            let command = command.arg("LEASE").millis(lasts.min(LookupMode::LEASE_MAX));
            if stale { command.arg("STALE") } else { command }
        }
    }
}

fn set_command(key: &[u8], entry: &Entry, condition: &SetCondition) -> Command {
    let command = Command::write("HOARD.SET").key(key).arg(entry_value(entry));
    let command = match condition {
        SetCondition::Always => command,
        SetCondition::Absent => command.arg("NX"),
        SetCondition::Present => command.arg("XX"),
        SetCondition::Equal(value) => command.arg("IFEQ").arg(value),
    };
    add_entry_options(command, entry)
}

fn parse_set_reply(reply: Value) -> Result<bool, Error> {
    match reply {
        Value::Nil => Ok(false),
        Value::Text(_) => Ok(true),
        other => Err(other.unexpected("OK")),
    }
}

fn entry_value(entry: &Entry) -> &[u8] {
    match &entry.content {
        Content::Value(value) => value,
        Content::Negative => b"",
    }
}

fn add_entry_options(mut command: Command, entry: &Entry) -> Command {
    if entry.content == Content::Negative {
        command = command.arg("NEGATIVE");
    }
    if let Some(hard) = entry.hard {
        command = command.arg("PX").millis(hard);
    }
    if let Some(soft) = entry.soft {
        command = command.arg("SOFT").millis(soft);
    }
    if !entry.tags.is_empty() {
        command = command.arg("TAGS").arg(entry.tags.len().to_string());
        command = entry.tags.iter().fold(command, Command::arg);
    }
    command
}

/// Remaining time to live of a value that can be cached; `None` if there is nothing to cache.
#[expect(clippy::option_option, reason = "`Some(None)` is a value without expiry")]
fn remaining_ttl(outcome: &LookupOutcome) -> Option<Option<Duration>> {
    match outcome {
        LookupOutcome::Value(stored) => Some(stored.lives_for),
        LookupOutcome::Negative { lives_for } => Some(*lives_for),
        LookupOutcome::Absent | LookupOutcome::Load(_) | LookupOutcome::Wait { .. } => None,
    }
}

fn parse_get_reply(value: Value, mode: LookupMode) -> Result<GetReply, Error> {
    decode_lookup(&value, mode).ok_or_else(|| value.unexpected("a HOARD.GET reply"))
}

fn decode_lookup(value: &Value, mode: LookupMode) -> Option<GetReply> {
    let Value::Array(fields) = value else { return None };
    let (Value::Bytes(kind), rest) = fields.split_first()? else { return None };
    let outcome = match (&**kind, rest) {
        (b"value", [Value::Bytes(bytes), fresh, lives]) => {
            let lives_for = parse_ttl(lives)?;
            let fresh_for = parse_ttl(fresh)?.filter(|fresh| Some(*fresh) != lives_for);
            let bytes = bytes.clone();
            LookupOutcome::Value(StoredValue { bytes, fresh_for, lives_for, refresh: None })
        }
        (b"stale", [Value::Bytes(bytes), token, lives]) => {
            let refresh = match (token, mode) {
                (Value::Nil, _) => None,
                (by, LookupMode::Lease { lasts, .. }) => Some(LoadLease {
                    token: parse_token(by)?,
                    lasts: lasts.min(LookupMode::LEASE_MAX),
                }),
                (_, LookupMode::Peek) => return None,
            };
            let (bytes, fresh_for) = (bytes.clone(), Some(Duration::ZERO));
            LookupOutcome::Value(StoredValue {
                bytes,
                fresh_for,
                lives_for: parse_ttl(lives)?,
                refresh,
            })
        }
        (b"negative", [lives]) => LookupOutcome::Negative { lives_for: parse_ttl(lives)? },
        (b"load", [by, lasts]) => {
            LookupOutcome::Load(LoadLease { token: parse_token(by)?, lasts: parse_ttl(lasts)?? })
        }
        (b"wait", [left]) => match mode {
            LookupMode::Peek => return Some(GetReply::Miss),
            LookupMode::Lease { .. } => LookupOutcome::Wait { at_most: parse_ttl(left)?? },
        },
        (b"miss", []) => return Some(GetReply::Miss),
        _ => return None,
    };
    Some(GetReply::Found(outcome))
}

/// Parses a time in milliseconds; -1: no expiry.
#[expect(clippy::option_option, reason = "`Some(None)` is a time to live without limit")]
fn parse_ttl(value: &Value) -> Option<Option<Duration>> {
    let Value::Integer(millis) = value else { return None };
    match u64::try_from(*millis) {
        Ok(millis) => Some(Some(Duration::from_millis(millis))),
        Err(_) => (*millis == -1).then_some(None),
    }
}

fn parse_token(value: &Value) -> Option<LeaseToken> {
    match value {
        Value::Bytes(digits) => std::str::from_utf8(digits).ok()?.parse().ok().map(LeaseToken),
        Value::Integer(number) => u64::try_from(*number).ok().map(LeaseToken),
        _ => None,
    }
}
