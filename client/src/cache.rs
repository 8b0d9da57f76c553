//! Typed cache over a near level, a cluster level, or both. A [`Cache`] loads missing values.
//!
//! ```
//! use std::time::Duration;
//! use scatterhoard_client::Cache;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let squares = Cache::<u64, u64>::builder("square")
//!     .near_bytes(1 << 20)
//!     .ttl(Duration::from_secs(60))
//!     .build()?;
//!
//! // Concurrent callers share one load. Later calls use the cached value.
//! let square = squares.get_or_load(&12, async || Ok::<_, String>(Some(144))).await?;
//! assert_eq!(square.as_deref(), Some(&144));
//! assert_eq!(squares.get(&12).await?.as_deref(), Some(&144));
//!
//! squares.remove(&12).await?;
//! assert_eq!(squares.get(&12).await?, None);
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! **A read that starts after a write was acknowledged never returns the earlier value.** This holds for
//! writes by [`Cache::set`], by [`Cache::remove`], and to the source through [`SourcedCache`], in any
//! process, with any loads, other writes and failures in between. With a near level over a cluster level the
//! old value may be returned for as long as the level's staleness bound; the writing process sees the new
//! value immediately, because a write removes its own cached value.
//!
//! Proof, for a key with a cluster level, an acknowledged write W, and a later read R:
//! - *R finds a value in the cluster level.* Its lookup was sent after R started, or R waits for the next one
//!   (see below), and lookups and writes are linearizable. So the value is from W, from a later write, or
//!   from a fill with a valid token that was granted after W, because W invalidated all older tokens. The
//!   loader of that fill started after the token was granted, so after W, and after the source write that W
//!   belongs to.
//! - *R loads.* Its own loader starts after R started. If R waits for the loader of another caller, then that
//!   loader started after R arrived, or its fill was accepted and R arrived before the fill was sent. In the
//!   second case no write of the key is between token and fill, so W came before the token, and the loader
//!   read the result of W.
//! - *R finds a value in the near level.* Its validator proves that no change of the key was announced since
//!   the lookup that fetched the value was sent, and that all changes acknowledged before the bound have been
//!   announced. If this process writes the key during the lookup, the value is not cached.
//! - *Loads and writes to the source.* [`SourcedCache`] writes to the source first, then removes the key. The
//!   removal invalidates the tokens of all earlier loads, whatever they read. A load with a token granted
//!   after the removal starts after the source write. There is no third case.
//! - *The outcome of W is unknown.* Then W was not acknowledged: R may return either value, and the caller of
//!   W gets an error.
//!
//! Without a cluster level the same holds within the process: a change of a key invalidates its running load,
//! under the lock that also guards the cached values.
//!
//! **Cancellation**: a write or an invalidation that has begun is completed, even if its future is dropped. See
//! [`Cache::set`] and [`Cache::remove`].
//!
//! **Loads**: one at a time per key in this process, and with a cluster level in all processes. A loader that
//! panics, fails or times out affects only the callers that waited for it. See [`Cache::get_or_load`], also
//! for the exceptions: loaders that call the cache, and loads that leave no value.
//!
//! **If the cluster level is unavailable**, no call blocks forever: each lookup has a timeout, and after
//! several consecutive failures the level is not called for a while. Meanwhile `get_or_load` loads from the
//! source, one load at a time per key, with a limit on all loads and a separate circuit breaker. The loaded
//! value is returned to the callers that were already waiting, and is not cached, because no invalidation
//! would reach it. Values in the near level are served until their proof expires, which is their staleness
//! bound.

mod abandoned;
mod batch;
mod breaker;
mod builder;
mod caller;
#[cfg(feature = "messagepack")]
mod config;
mod cooldown;
mod detached;
mod error;
mod event;
mod filter;
mod inflight;
mod invalidation_retry;
mod jitter;
mod key;
mod levels;
mod memory_size;
mod nested;
mod options;
mod read;
mod refresh_ahead;
mod settings;
mod single_flight;
mod source;
mod spans;
mod tag_index;
mod unstorable;
mod verify;
mod wait_graph;
mod write;

use std::fmt;
use std::sync::Arc;

pub use crate::level::Cached;
pub use batch::BatchValue;
pub use breaker::BreakerSettings;
pub use builder::Builder;
#[cfg(feature = "messagepack")]
pub use config::CacheConfig;
pub use error::{BuildError, LoadError, Reason, SourceError, WriteError};
pub use event::{Event, EventKind, EventStream, SourceId};
pub use key::{Displayed, Key, LookupBy};
pub use options::{LoadOptions, PutOptions};
pub use refresh_ahead::Refresh;
pub use source::{AfterStore, DataSource, SourceEntry, SourcedCache};

use crate::stats::Stats;
use levels::Levels;
use refresh_ahead::RefreshRegistry;
use single_flight::SingleFlight;

/// Cache of values by key, in the configured levels. Cheap to clone: all clones share one cache.
///
/// See the [module](self) for its guarantees.
pub struct Cache<K: Key, V: Send + Sync + 'static> {
    single_flight: Arc<SingleFlight<K, V>>,
    refreshes: Arc<RefreshRegistry<K>>,
}

impl<K: Key, V: Send + Sync + 'static> Cache<K, V> {
    /// Creates a builder. The name appears in logs and statistics, and is the default prefix of the keys.
    #[must_use]
    pub fn builder(name: impl Into<String>) -> Builder<K, V> {
        Builder::new(name.into())
    }

    /// Events of this cache, and changes by other processes that the cluster level reports, from now on. See
    /// [`Event`] for the included events.
    ///
    /// ```
    /// use scatterhoard_client::cache::{Cache, Event, EventKind};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let cache = Cache::<u64, String>::builder("name").near_bytes(1 << 20).build()?;
    /// let mut events = cache.events();
    /// cache.set(&7, "Ada".to_owned()).await?;
    /// let expected = Event::Local { kind: EventKind::Set, key: 7, source: cache.source_id() };
    /// assert_eq!(events.next().await, Some(expected));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn events(&self) -> EventStream<K> {
        let levels = self.levels();
        let changes = levels.cluster.as_ref().map(|shared| shared.level.changes());
        levels.events.subscribe(changes, levels.prefix.clone())
    }

    /// Hit, miss and load statistics.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.levels().stats
    }

    /// Id of this cache in its own events.
    #[must_use]
    pub fn source_id(&self) -> SourceId {
        self.levels().events.source
    }

    fn levels(&self) -> &Levels<K, V> {
        &self.single_flight.levels
    }
}

impl<K: Key, V: Send + Sync + 'static> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        Self {
            single_flight: Arc::clone(&self.single_flight),
            refreshes: Arc::clone(&self.refreshes),
        }
    }
}

impl<K: Key, V: Send + Sync + 'static> fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("name", &self.name()).finish_non_exhaustive()
    }
}
