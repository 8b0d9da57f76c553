//! Cache levels. A [`ClusterLevel`] is shared by all processes and is authoritative; a [`NearLevel`] caches
//! values in this process. A cache has one of them, or both.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
pub use scatterhoard_near::{MonotonicNanos, Validator};
use tokio::sync::broadcast;

use crate::Error;
pub use crate::command::SetCondition;

mod config;
pub mod freshness;
mod hit_reporter;
pub mod hoard;
pub mod near;
#[cfg(feature = "suite")]
pub mod suite;
mod waiters;

pub use config::LevelConfig;
pub use hit_reporter::HitReporter;
pub use hoard::HoardLevel;
pub use near::{Cached, CachedCopy, CachedRef, NearLevel};
pub use waiters::LoadWaiters;

/// Storage shared by several processes: a Scatterhoard cluster, any server with the Redis protocol, or your
/// own.
///
/// **Guarantees of an implementation.** Reads and writes of one key are linearizable, as far as the
/// underlying store allows. A token fills once, and not after a change of its key that began after the token
/// was issued. A [`Validator`] is returned only if later changes of the value will be detected:
/// [`Self::may_serve`] never accepts a cached value that is older than the staleness bound.
///
/// No method blocks forever: each has a deadline, after which it fails.
pub trait ClusterLevel: Send + Sync + 'static {
    /// Reads a key. With [`LookupMode::Lease`], a cache that times out does not drop the future: it lets it
    /// complete, and releases the load lease that it returns.
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::InDoubt`] there may be a load lease without a holder; it expires.
    fn lookup<'a>(
        &'a self,
        key: &'a [u8],
        mode: LookupMode,
    ) -> BoxFuture<'a, Result<LookupResult, Error>> {
        async move {
            let keys = [Bytes::copy_from_slice(key)];
            let missing = || Err(Error::BadReply("no result for the key".to_owned()));
            self.lookup_many(&keys, mode).await.pop().unwrap_or_else(missing)
        }
        .boxed()
    }

    /// Reads several keys, with results in their order: one request to each node that leads some of them.
    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        mode: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>>;

    /// Waits until the current load of the key has ended, at most for `at_most`. Does not return the outcome
    /// of the load.
    ///
    /// # Errors
    /// See [`Error`].
    fn wait<'a>(&'a self, key: &'a [u8], at_most: Duration) -> BoxFuture<'a, Result<(), Error>>;

    /// Stores a loaded value. Returns true if the token was valid.
    ///
    /// # Errors
    /// See [`Error`].
    fn fill<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
        entry: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>>;

    /// Releases a load lease after a failed load. Returns true if the token was valid.
    ///
    /// # Errors
    /// See [`Error`].
    fn release<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
    ) -> BoxFuture<'a, Result<bool, Error>>;

    /// Sets a key, and invalidates its token. Returns true if the condition was met.
    ///
    /// # Errors
    /// See [`Error`].
    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        condition: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>>;

    /// Sets several keys independently, with results in their order. One request to each node.
    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>>;

    /// Removes a key, and invalidates its token even if the key does not exist. Returns true if the key
    /// existed.
    ///
    /// # Errors
    /// See [`Error`].
    fn remove<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>>;

    /// Invalidates all entries with one of these tags that were written before.
    ///
    /// # Errors
    /// See [`Error`]. Some entries may have been invalidated; a retry is safe.
    fn invalidate_tags<'a>(&'a self, tags: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>>;

    /// Removes all entries whose keys begin with this prefix, and invalidates the tokens of all such keys.
    ///
    /// # Errors
    /// As [`Self::invalidate_tags`]. The default returns [`Error::WrongServer`], which a cache does not retry.
    fn invalidate_prefix<'a>(&'a self, prefix: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        let _ = prefix;
        let reason =
            "this cluster level cannot clear a cache; give all values a tag, and invalidate that";
        std::future::ready(Err(Error::WrongServer(reason.to_owned()))).boxed()
    }

    /// Returns true if a cached value with this validator may be served now. Call it after the value was
    /// found.
    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool;

    /// Records that a cached value with this validator was served, so that the store can count it as a use of the key.
    /// `write_key` appends the key. It runs on every hit, so it must not block; see [`HitReporter`]. The default does
    /// nothing.
    fn record_hit(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        let _ = (validator, write_key);
    }

    /// Returns true if a cached value with this validator will never be served again.
    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool;

    /// Subscribes to invalidations from now on, for values that are computed from several keys.
    fn changes(&self) -> broadcast::Receiver<Invalidation>;
}

/// Conversion into a cluster level: by value, or shared.
pub trait IntoClusterLevel {
    /// The level, shared.
    fn into_cluster_level(self) -> Arc<dyn ClusterLevel>;
}

impl<L: ClusterLevel> IntoClusterLevel for L {
    fn into_cluster_level(self) -> Arc<dyn ClusterLevel> {
        Arc::new(self)
    }
}

impl<L: ClusterLevel> IntoClusterLevel for Arc<L> {
    fn into_cluster_level(self) -> Arc<dyn ClusterLevel> {
        self
    }
}

impl IntoClusterLevel for Arc<dyn ClusterLevel> {
    fn into_cluster_level(self) -> Arc<dyn ClusterLevel> {
        self
    }
}

/// Request for a load lease, besides the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupMode {
    /// No load lease.
    Peek,
    /// On a miss, a load lease, unless another client holds it.
    Lease {
        /// Time until another client may load. At most [`LookupMode::LEASE_MAX`]; longer values are reduced
        /// to that.
        lasts: Duration,
        /// Accept a value past its soft deadline while another client loads the key.
        stale: bool,
    },
}

impl LookupMode {
    /// Maximum duration of a load lease.
    pub const LEASE_MAX: Duration = Duration::from_secs(600);
}

/// Result of a lookup, and its validator if it may be cached.
#[derive(Clone, Debug)]
pub struct LookupResult {
    /// Result of the lookup.
    pub found: LookupOutcome,
    /// Validator to store with the cached value; `None` if it must not be cached.
    pub validator: Option<Validator>,
}

/// Result of a lookup of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupOutcome {
    /// No value, and no load lease was granted.
    Absent,
    /// A value.
    Value(StoredValue),
    /// Negative entry: the source has no value.
    Negative {
        /// Remaining time to live; `None`: until it is removed.
        lives_for: Option<Duration>,
    },
    /// No value; the caller must load it.
    Load(LoadLease),
    /// No value; another client loads it.
    Wait {
        /// Maximum time to wait.
        at_most: Duration,
    },
}

/// A value as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// Its bytes, as they were set.
    pub bytes: Bytes,
    /// Time until the soft deadline; `None`: the whole time to live. Zero: past the soft deadline.
    pub fresh_for: Option<Duration>,
    /// Remaining time to live; `None`: until it is removed.
    pub lives_for: Option<Duration>,
    /// Load lease for a refresh, past the soft deadline.
    pub refresh: Option<LoadLease>,
}

/// Load lease: the right to fill a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadLease {
    /// Token that proves it.
    pub token: LeaseToken,
    /// Duration of the lease.
    pub lasts: Duration,
}

/// Token of a load lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseToken(pub u64);

/// Entry to store for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// A value, or a negative entry.
    pub content: Content,
    /// Time until the soft deadline, after which it should be reloaded; `None`: never.
    pub soft: Option<Duration>,
    /// Time until it expires; `None`: never. Precision: milliseconds.
    pub hard: Option<Duration>,
    /// Tags that can invalidate it.
    pub tags: Vec<Bytes>,
}

/// A value, or a negative entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// These bytes.
    Value(Bytes),
    /// Negative entry: the source has no value.
    Negative,
}

/// Notification of a changed key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// This key was written, removed, evicted or invalidated by a tag, or it expired.
    Key(Bytes),
    /// Any key may have changed: notifications may have been lost.
    Everything,
}
