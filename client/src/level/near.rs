//! Near levels: cached values in this process.
//!
//! A [`NearLevel`] stores them; a [`Cache`](crate::Cache) returns only values that may be served. [`Moka`]
//! and [`Quick`] are shared by all threads; [`ThreadCached`] adds a cache of the hottest values for each
//! thread. The table shows medians of short runs on one thread: a hit on one hot key, including the freshness
//! check, on a machine where `get` of moka alone took 135 ns and a clock read 30 ns (`benches/near.rs`
//! measures yours, and the hit rates for a Zipf distribution):
//!
//! | level | a hit | allocates |
//! |---|---|---|
//! | [`Moka`] | 177 ns | as moka does: about once in 125 hits |
//! | [`Quick`] | 75 ns | never |
//! | [`ThreadCached`] [`Moka`] | 67 ns | seldom |
//! | [`ThreadCached`] [`Quick`] | 64 ns | never |

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_near::{MonotonicNanos, Validator};

mod handle;
mod lookup_key;
mod moka;
#[cfg(feature = "quick_cache")]
mod quick;
#[cfg(feature = "suite")]
pub mod suite;
mod thread_cache;

pub use handle::{Cached, CachedRef, Handle};
pub(crate) use lookup_key::Borrowed;
pub use lookup_key::LookupKey;
pub use moka::Moka;
#[cfg(feature = "quick_cache")]
pub use quick::Quick;
pub use thread_cache::ThreadCached;

/// Store of decoded values, limited to a number of bytes. Thread-safe.
///
/// It need not detect invalid values: the reader checks each value before it is served. It should evict the
/// least useful values when it is full.
pub trait NearLevel<K, V>: Send + Sync + 'static {
    /// Returns the cached value of a key. Counts as a use of it.
    fn get(&self, key: &K) -> Option<CachedRef<V>>;

    /// The same, by a borrowed form of the key. A level with a map can look it up directly; the default
    /// creates the key first.
    fn get_by(&self, key: &LookupKey<'_, K>) -> Option<CachedRef<V>> {
        self.get(&key.to_key())
    }

    /// Stores a cached value, and replaces the previous one.
    fn insert(&self, key: K, cached: Arc<CachedCopy<V>>);

    /// Removes the cached value of a key.
    fn remove(&self, key: &K);

    /// Removes the cached value of a key only if it is this one: it may have been replaced in the meantime.
    fn remove_if_same(&self, key: &K, cached: &Arc<CachedCopy<V>>);

    /// Removes all cached values.
    fn clear(&self);

    /// Current usage. Recently removed values may still be counted.
    fn usage(&self) -> Usage;

    /// Sets the listener for evictions from now on because the level is full; called once. The default, for
    /// levels without this function, ignores it.
    fn on_eviction(&self, listener: EvictionListener<K>) {
        drop(listener);
    }
}

/// Receives the key of each evicted value. It must not call the level, which may hold locks.
pub type EvictionListener<K> = Box<dyn Fn(&K) + Send + Sync>;

/// Usage of a near level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of cached values.
    pub count: u64,
    /// The sum of their weights, in bytes.
    pub bytes: u64,
    /// Total number of values evicted because the level was full.
    pub evicted_count: u64,
}

/// The cached value of a key.
#[derive(Clone, Debug)]
pub struct CachedCopy<V> {
    /// The value; `None`: the source has no value.
    pub value: Option<V>,
    /// Approximate size in bytes, key included.
    pub weight: u32,
    /// Soft deadline, after which it should be reloaded.
    pub soft: MonotonicNanos,
    /// Condition under which it may be served.
    pub valid: Validity,
}

/// Condition under which a cached value may be served.
#[derive(Clone, Copy, Debug)]
pub enum Validity {
    /// Until this time: no other process writes the values of this cache.
    Until(MonotonicNanos),
    /// While the cluster level accepts this validator.
    Validated(Validator),
}

impl Validity {
    /// End of the time to live, even if the value is invalidated earlier.
    #[must_use]
    pub fn expires(&self) -> MonotonicNanos {
        match self {
            Self::Until(moment) => *moment,
            Self::Validated(validator) => validator.expires(),
        }
    }
}

/// The time `time` after `now`; [`MonotonicNanos::NEVER`] for `None`.
#[must_use]
pub fn moment_after(now: MonotonicNanos, duration: Option<Duration>) -> MonotonicNanos {
    duration.map_or(MonotonicNanos::NEVER, |time| now.after(time))
}
