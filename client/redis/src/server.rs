//! Operations on a Redis server or cluster, except lookups.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_client::level::freshness::FreshnessMap;
use scatterhoard_client::level::{Entry, LeaseToken, LoadWaiters, SetCondition};
use scatterhoard_client::tracking::{ConnectionId, Reply};
use scatterhoard_client::{Cluster, Command, Config, Effect, Error, NodeAddr, Value};
use tokio::time::Instant;

use crate::aux_keys;
use crate::envelope::{decode_header, encode};
use crate::lookup::token_digits;
use crate::scripts::{
    DROP_SCRIPT, FILL_SCRIPT, RELEASE_SCRIPT, REMOVE_SCRIPT, SET_SCRIPT, Script, ScriptCall,
};
use crate::tags::{Leases, TaggedEntries};
use crate::tracking::{PushHandler, Restriction};

/// State shared by the level, its prober and its lookups.
pub(crate) struct Server {
    pub(crate) cluster: Cluster,
    pub(crate) freshness: Arc<FreshnessMap>,
    pub(crate) tagged_entries: Arc<TaggedEntries>,
    waiters: Arc<LoadWaiters>,
    pub(crate) leases: Leases,
    /// Generates unique random numbers.
    random: RandomState,
    drawn_count: AtomicU64,
    /// Restrictions of servers, each with the connection on which it was detected.
    pub(crate) restrictions: Mutex<BTreeMap<NodeAddr, (ConnectionId, Restriction)>>,
}

impl Server {
    /// Also returns the cluster for the application, whose requests wait during an outage.
    pub(crate) async fn connect(
        connections: Config,
        max_staleness: Duration,
    ) -> Result<(Self, Cluster), Error> {
        let freshness = Arc::new(FreshnessMap::new(max_staleness));
        let tagged_entries = Arc::new(TaggedEntries::default());
        let waiters = Arc::new(LoadWaiters::new());
        let handler = PushHandler {
            freshness: Arc::clone(&freshness),
            tagged_entries: Arc::clone(&tagged_entries),
            waiters: Arc::clone(&waiters),
        };
        let cluster = Cluster::connect_tracked(connections, Arc::new(handler)).await?;
        let server = Self {
            cluster: cluster.failing_fast(),
            freshness,
            tagged_entries,
            waiters,
            leases: Leases::new(),
            random: RandomState::new(),
            drawn_count: AtomicU64::new(0),
            restrictions: Mutex::default(),
        };
        Ok((server, cluster))
    }

    pub(crate) async fn wait(&self, key: &[u8], at_most: Duration) -> Result<(), Error> {
        let lease = aux_keys::lease(key);
        let remaining_load_time = |until| {
            let command = Command::read("PTTL").key(&lease);
            async move {
                let deadline = self.cluster.request_deadline().min(until);
                let pttl = self.cluster.run_until(command, deadline).await?.value.into_integer()?;
                // Plus one, since `PTTL` returns whole milliseconds. Negative: there is no load lease.
                Ok(u64::try_from(pttl).ok().map(|remaining| Duration::from_millis(remaining + 1)))
            }
        };
        self.waiters.wait(&lease, at_most, remaining_load_time).await
    }

    pub(crate) async fn fill(
        &self,
        key: &[u8],
        token: LeaseToken,
        entry: &Entry,
    ) -> Result<bool, Error> {
        let deadline = self.cluster.request_deadline();
        let tag_time = match self.leases.take(token) {
            Some(time) => time,
            // The time of the lease is unknown, so later invalidations of the tags cannot be detected.
            None if !entry.tags.is_empty() => return self.release(key, token).await.map(|_| false),
            None => 0,
        };
        let is_stale = !entry.tags.is_empty()
            && self.init_tag_times(&entry.tags, tag_time, deadline).await? > tag_time;
        if is_stale {
            return self.release(key, token).await.map(|_| false);
        }
        let _write_barrier = self.freshness.begin_write(key);
        let encoded = encode(entry, tag_time, self.unique_number());
        let call = self.script_call(
            &FILL_SCRIPT,
            key,
            vec![token_digits(token), encoded.blob, px(encoded.ttl_ms)],
        );
        Ok(self.run(call, deadline).await?.value.into_integer()? == 1)
    }

    pub(crate) async fn release(&self, key: &[u8], token: LeaseToken) -> Result<bool, Error> {
        let call = ScriptCall {
            script: &RELEASE_SCRIPT,
            effect: Effect::Writes,
            keys: vec![aux_keys::lease(key)],
            arguments: vec![token_digits(token)],
        };
        let deadline = self.cluster.request_deadline();
        Ok(self.run(call, deadline).await?.value.into_integer()? == 1)
    }

    pub(crate) async fn set(
        &self,
        key: &[u8],
        entry: &Entry,
        condition: &SetCondition,
    ) -> Result<bool, Error> {
        let deadline = self.cluster.request_deadline();
        let tag_time = self.new_entry_time(&entry.tags, deadline).await?;
        let _write_barrier = self.freshness.begin_write(key);
        let mut checked_header = Bytes::new();
        loop {
            let arguments = self.set_arguments(entry, tag_time, condition, &checked_header);
            let reply =
                self.run(self.script_call(&SET_SCRIPT, key, arguments), deadline).await?.value;
            match reply {
                Value::Integer(is_met) => return Ok(is_met == 1),
                Value::Bytes(header) => {
                    if self.is_header_stale(&header, deadline).await? {
                        self.drop_entry(key, header, deadline).await?;
                    } else {
                        checked_header = header;
                    }
                }
                other => return Err(other.unexpected("the result of a write")),
            }
            if Instant::now() >= deadline {
                return Err(Error::NotDone("too many concurrent changes of the key".to_owned()));
            }
        }
    }

    pub(crate) async fn set_many(&self, entries: &[(Bytes, Entry)]) -> Vec<Result<(), Error>> {
        let deadline = self.cluster.request_deadline();
        let mut tags: Vec<_> = entries.iter().flat_map(|(_, entry)| entry.tags.clone()).collect();
        tags.sort_unstable();
        tags.dedup();
        let tag_time = match self.new_entry_time(&tags, deadline).await {
            Ok(tag_time) => tag_time,
            Err(error) => return entries.iter().map(|_| Err(error.clone())).collect(),
        };
        let _write_barriers: Vec<_> =
            entries.iter().map(|(key, _)| self.freshness.begin_write(key)).collect();
        let calls = entries.iter().map(|(key, entry)| {
            let arguments =
                self.set_arguments(entry, tag_time, &SetCondition::Always, &Bytes::new());
            self.script_call(&SET_SCRIPT, key, arguments)
        });
        let replies = self.run_all(calls.collect(), deadline).await;
        replies.into_iter().map(|reply| reply.map(drop)).collect()
    }

    pub(crate) async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        let deadline = self.cluster.request_deadline();
        let write_barrier = self.freshness.begin_write(key);
        let removed =
            self.run(self.script_call(&REMOVE_SCRIPT, key, Vec::new()), deadline).await?.value;
        drop(write_barrier);
        match removed {
            Value::Integer(existed) => Ok(existed == 1),
            // The key is removed; a later error does not change that.
            Value::Bytes(header) => {
                Ok(!self.is_header_stale(&header, deadline).await.unwrap_or(false))
            }
            other => Err(other.unexpected("the result of a removal")),
        }
    }

    pub(crate) async fn invalidate(&self, tags: &[Bytes]) -> Result<(), Error> {
        if tags.is_empty() {
            return Ok(());
        }
        let _write_barrier = ChangingTags::begin(self, tags);
        self.advance_tag_times(tags, self.cluster.request_deadline()).await
    }

    /// Returns true if an entry with this header is stale because of a tag.
    async fn is_header_stale(&self, header: &Bytes, deadline: Instant) -> Result<bool, Error> {
        let Some(envelope) = decode_header(header.clone()) else { return Ok(false) };
        let read_command = |tag: &Bytes| Command::read("GET").key(aux_keys::tag(tag));
        let commands: Vec<_> = envelope.tags.iter().map(read_command).collect();
        let replies = self.cluster.run_many_until(commands, deadline).await;
        let times = replies.into_iter().map(|reply| reply.map(|reply| reply.value));
        Ok(Self::is_stale(envelope.tag_time, &times.collect::<Result<Vec<_>, _>>()?))
    }

    async fn drop_entry(&self, key: &[u8], header: Bytes, deadline: Instant) -> Result<(), Error> {
        let call = ScriptCall {
            script: &DROP_SCRIPT,
            effect: Effect::Reads,
            keys: vec![Bytes::copy_from_slice(key)],
            arguments: vec![header],
        };
        self.run(call, deadline).await.map(drop)
    }

    /// Arguments of the script that sets a key. `checked_header`: header of an existing entry whose tags are
    /// known to be valid.
    fn set_arguments(
        &self,
        entry: &Entry,
        tag_time: u64,
        condition: &SetCondition,
        checked_header: &Bytes,
    ) -> Vec<Bytes> {
        let encoded = encode(entry, tag_time, self.unique_number());
        let (condition, expected) = match condition {
            SetCondition::Always => ("always", Bytes::new()),
            SetCondition::Absent => ("absent", Bytes::new()),
            SetCondition::Present => ("present", Bytes::new()),
            SetCondition::Equal(value) => ("equal", value.clone()),
        };
        vec![encoded.blob, px(encoded.ttl_ms), condition.into(), expected, checked_header.clone()]
    }

    /// Call of a script that writes a key and uses its load lease.
    fn script_call(
        &self,
        script: &'static Script,
        key: &[u8],
        arguments: Vec<Bytes>,
    ) -> ScriptCall {
        let keys = vec![Bytes::copy_from_slice(key), aux_keys::lease(key)];
        ScriptCall { script, effect: Effect::Writes, keys, arguments }
    }

    pub(crate) async fn run(&self, call: ScriptCall, deadline: Instant) -> Result<Reply, Error> {
        self.run_all(vec![call], deadline).await.pop().expect("each call has an answer")
    }

    /// Runs scripts by hash, and repeats those that a server does not know with their source.
    pub(crate) async fn run_all(
        &self,
        calls: Vec<ScriptCall>,
        deadline: Instant,
    ) -> Vec<Result<Reply, Error>> {
        let commands: Vec<_> = calls.iter().map(|call| call.script.evalsha_command(call)).collect();
        let mut replies = self.cluster.run_many_until(commands, deadline).await;
        let is_unknown = |reply: &Result<Reply, Error>| matches!(reply, Err(Error::Refused { code, .. }) if code == "NOSCRIPT");
        let unknown: Vec<_> =
            (0..calls.len()).filter(|&index| is_unknown(&replies[index])).collect();
        if unknown.is_empty() {
            return replies;
        }
        let commands_with_source: Vec<_> =
            unknown.iter().map(|&index| calls[index].script.eval_command(&calls[index])).collect();
        let second_replies = self.cluster.run_many_until(commands_with_source, deadline).await;
        for (index, reply) in unknown.into_iter().zip(second_replies) {
            replies[index] = reply;
        }
        replies
    }

    /// Returns a unique random number.
    pub(crate) fn unique_number(&self) -> u64 {
        self.random.hash_one(self.drawn_count.fetch_add(1, Ordering::Relaxed))
    }
}

/// Invalidation of tags by this process, in progress. Invalidates the cached values of their entries at its
/// begin and again at its end.
struct ChangingTags<'a> {
    server: &'a Server,
    tags: &'a [Bytes],
}

impl<'a> ChangingTags<'a> {
    fn begin(server: &'a Server, tags: &'a [Bytes]) -> Self {
        let write_barrier = Self { server, tags };
        write_barrier.invalidate();
        write_barrier
    }

    fn invalidate(&self) {
        for tag in self.tags {
            self.server.tagged_entries.tag_changed(&self.server.freshness, tag);
        }
    }
}

impl Drop for ChangingTags<'_> {
    fn drop(&mut self) {
        self.invalidate();
    }
}

/// Last argument of the scripts that set a key: time to live in milliseconds, or empty.
fn px(ttl_ms: Option<u64>) -> Bytes {
    ttl_ms.map_or(Bytes::new(), |millis| millis.to_string().into())
}
