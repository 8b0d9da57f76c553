//! Cluster level in any Redis or Valkey server, from 7.0 on, or a cluster of them.
//!
//! ```no_run
//! use scatterhoard_client::Cache;
//! use scatterhoard_client_redis::RedisLevel;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let level = RedisLevel::connect("127.0.0.1:6379").await?;
//! let users = Cache::<u64, String>::builder("user").near_bytes(8 << 20).cluster(level).build()?;
//! users.set(&17, "Ada".to_owned()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Storage
//! Values are stored unchanged under their keys, so other programs can read and write them. A negative entry,
//! or an entry with a soft deadline or tags, has a header of about 60 bytes. It begins with 16 bytes that no
//! text begins with. Other programs must not modify such an entry, or must overwrite it completely.
//!
//! The level also stores keys with the prefix `scatterhoard:`: a load lease for each load in progress, which
//! expires; the time of the last invalidation for each tag ever used, about 100 bytes; and one clock for the
//! tags. They may be evicted or deleted, which costs loads. One guarantee is lost then: if a tag is
//! invalidated *and* its key is evicted during a load, the result of that load is not refused. With a policy
//! of `noeviction` or `volatile-…` the keys of tags are not evicted; with the latter load leases are, which
//! is harmless.
//!
//! # Freshness
//! All connections use `CLIENT TRACKING ON`: the server records who reads each key, and pushes an
//! invalidation at its next change. A cached value is served only with a proof of freshness: while cached
//! values are in use, each server is sent `ROLE` about every quarter of the staleness bound. A server answers
//! the requests of a connection in order, and queues an invalidation in that order before it acknowledges the
//! write. So an answer proves that the invalidations of all writes that were acknowledged before its request
//! was *sent* have arrived, and cached values may be served until that time plus the bound. Late or lost
//! invalidations are safe, because no later proof arrives before them.
//!
//! - A lost connection invalidates all cached values: values loaded over it would get no invalidations.
//! - A server that hangs, or a network that loses everything, gives no proof: after the bound no cached value
//!   is served.
//! - **`SWAPDB`** sends no invalidations, so cached values of the former database are served without a bound. Restart
//!   the processes after it, or close their connections (`CLIENT KILL`).
//! - If the server does not permit `ROLE`, `PING` is sent instead.
//! - **Failover.** The guarantee covers the state of *that server*. An isolated master that has not yet
//!   detected its replacement proves its own state: cached values are at most the bound older than the answer
//!   of `GET` there, but the new master may have acknowledged newer writes. State that Redis replication
//!   loses in a failover is lost for this level too: acknowledged writes, invalidations of tags, revoked load
//!   leases. Once the server reports that it is not a master, its cached values are invalidated.
//! - Nodes of a Redis cluster are tracked separately. If one connection is lost, the cached values of all
//!   nodes are invalidated: more than necessary, but rare. An entry with tags is cached only if the keys of
//!   its tags are on the same node as its own, which is always true for a single server.
//!
//! # Single-flight loading
//! Leases, fills and conditions are scripts, so each is atomic. A load lease is stored in the slot of its
//! key. Writes and removals through this library revoke it. Those of other programs do not, but the fill
//! detects them: it succeeds only if the content of the key is the same as when the lease was granted. Two
//! cases are not detected: during the load, another program *deletes* a key that does not exist, or writes
//! the key and deletes it again. Programs that delete keys to force a reload should use this library, or
//! `DEL` for both the key and its lease.
//!
//! # Cost
//! A hit: `GET` and `PTTL`. Each tag of an entry: one more `GET` at each lookup, after those of the entry. A
//! miss with a load lease: a script, and a `GET`. Invalidation of a tag: two scripts, for any number of
//! entries. Hits in the near level: at most one `TOUCH` of a key per second, with the keys of its tags.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use scatterhoard_client::level::freshness::ProbeTask;
use scatterhoard_client::level::{
    ClusterLevel, Entry, HitReporter, Invalidation, LeaseToken, LevelConfig, LookupMode,
    LookupResult, MonotonicNanos, SetCondition, Validator,
};
use scatterhoard_client::{Cluster, Command, Error};
use server::Server;
use tokio::sync::broadcast;

mod aux_keys;
mod envelope;
mod lookup;
mod scripts;
mod server;
mod tags;
mod tracking;

/// A [`ClusterLevel`] in any Redis or Valkey server or cluster. See [the crate](crate) for its guarantees.
///
/// ```no_run
/// use std::time::Duration;
/// use scatterhoard_client::level::{
///     ClusterLevel, Content, Entry, LevelConfig, LookupMode, LookupOutcome,
/// };
/// use scatterhoard_client_redis::RedisLevel;
///
/// # async fn example() -> Result<(), scatterhoard_client::Error> {
/// let level = RedisLevel::connect(LevelConfig::new(["127.0.0.1:6379"])).await?;
/// let ask = LookupMode::Lease { lasts: Duration::from_secs(10), stale: true };
/// match level.lookup(b"greeting", ask).await?.found {
///     LookupOutcome::Load(lease) => {
///         let entry = Entry {
///             content: Content::Value("hello".into()),
///             soft: Some(Duration::from_secs(60)),
///             hard: Some(Duration::from_secs(600)),
///             tags: vec!["greetings".into()],
///         };
///         assert!(level.fill(b"greeting", lease.token, &entry).await?);
///     }
///     found => println!("{found:?}"),
/// }
/// level.invalidate_tags(&["greetings".into()]).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct RedisLevel {
    cluster: Cluster,
    server: Arc<Server>,
    hits: Arc<HitReporter>,
    _probe_task: Arc<ProbeTask>,
}

impl RedisLevel {
    /// Connects to a server or a cluster: `RedisLevel::connect("127.0.0.1:6379")`; see [`LevelConfig`] for
    /// other arguments.
    ///
    /// # Errors
    /// As [`Cluster::connect`]; and [`Error::WrongServer`] if the server does not run scripts (`EVAL`), or is
    /// a Scatterhoard node.
    pub async fn connect(config: impl Into<LevelConfig>) -> Result<Self, Error> {
        let config = config.into();
        let max_staleness = config.max_staleness;
        let (server, cluster) = Server::connect(config.connections, max_staleness).await?;
        let server = Arc::new(server);
        check_server(&server.cluster).await?;
        let probed_server = Arc::clone(&server);
        let probe = move |node| Arc::clone(&probed_server).probe(node);
        let probe_task = server.freshness.start_probing(&server.cluster, probe).await;
        let tagged_entries = Arc::clone(&server.tagged_entries);
        let add_tag_keys = move |keys: &mut Vec<Bytes>| tagged_entries.add_tag_keys(keys);
        let hits = Arc::new(HitReporter::start(&server.cluster, add_tag_keys));
        Ok(Self { cluster, server, hits, _probe_task: Arc::new(probe_task) })
    }

    /// The underlying server or cluster, over the same connections: for
    /// [`Locks`](scatterhoard_client::lock::Locks), [`IdGenerator`](scatterhoard_client::ids::IdGenerator)
    /// and commands.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

/// # Errors
/// [`Error::WrongServer`]. No error if no server answers now.
async fn check_server(cluster: &Cluster) -> Result<(), Error> {
    if cluster.run(Command::read("HOARD.PROBE")).await.is_ok() {
        let reason = "this is a Scatterhoard node; use HoardLevel, which needs no scripts";
        return Err(Error::WrongServer(reason.to_owned()));
    }
    match cluster.run(Command::read("EVAL").arg("return 1").arg("0")).await {
        Err(Error::Refused { code, text }) => {
            let reason =
                format!("scripts are not available, but a cache needs them: {code} {text}");
            Err(Error::WrongServer(reason))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

impl std::fmt::Debug for RedisLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RedisLevel").field(&self.server.cluster).finish()
    }
}

impl ClusterLevel for RedisLevel {
    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        mode: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
        self.server.lookup_many(keys, mode).boxed()
    }

    fn wait<'a>(&'a self, key: &'a [u8], at_most: Duration) -> BoxFuture<'a, Result<(), Error>> {
        self.server.wait(key, at_most).boxed()
    }

    fn fill<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
        entry: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        self.server.fill(key, token, entry).boxed()
    }

    fn release<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        self.server.release(key, token).boxed()
    }

    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        condition: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        self.server.set(key, entry, condition).boxed()
    }

    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        self.server.set_many(entries).boxed()
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        self.server.remove(key).boxed()
    }

    fn invalidate_tags<'a>(&'a self, tags: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>> {
        self.server.invalidate(tags).boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.server.freshness.may_serve(validator, now)
    }

    fn record_hit(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        self.hits.record(validator, write_key);
    }

    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.server.freshness.is_dead(validator, now)
    }

    fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.server.freshness.changes()
    }
}
