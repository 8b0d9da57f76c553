//! Cache with a data source: reads and writes go through one interface.
//!
//! **Order of a write**: first the source, then the caches. If the source fails, the caches are unchanged and
//! have the same old value as the source. After a successful source write, the key is removed from the
//! caches, which invalidates every load that started earlier; only then is the write acknowledged. A load
//! whose token was granted after the removal starts after the source write. So no order of loads, writes and
//! removals, in any number of processes, leaves an old value in a cache.
//!
//! **A write does not put its value into the cache.** Two writers may reach the source in one order and the
//! cache in the other; the cache would then keep the older value until it expires. Comparing with the
//! previous value does not help, because the value may have changed back. So [`AfterStore::Load`] fetches the
//! value like any other miss: this process or a faster one reads it from the source with a token.
//!
//! **Cancellation.** A write runs in a separate task and continues if its caller is dropped: the removal
//! always follows the source write.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use futures_util::{FutureExt as _, TryFutureExt as _};
use tracing::Instrument as _;

use super::error::{LoadError, Reason, SourceError};
use super::key::LookupBy;
use super::options::LoadOptions;
use super::{Cache, Cached, Key};
use crate::Error;
use crate::stats::SourceCall;

/// Number of concurrent loads in the default of [`DataSource::load_entries`]: fewer than a usual pool has connections.
const CONCURRENT_LOADS_MAX: usize = 8;

/// Data source behind a cache: a database, a service.
///
/// Reads and writes of one key must be linearizable; otherwise the cache may store stale values.
pub trait DataSource<K, V>: Send + Sync + 'static {
    /// Error of the source.
    type Error: Into<Reason> + Send + 'static;

    /// Reads the value of a key.
    ///
    /// # Errors
    /// Those of the source.
    fn load(&self, key: &K) -> impl Future<Output = Result<Option<V>, Self::Error>> + Send;

    /// As [`Self::load`], and can limit the time for which the result is cached. [`SourcedCache`] calls this
    /// method. Default: the result of `load`, without a limit.
    ///
    /// # Errors
    /// Those of the source.
    fn load_entry(
        &self,
        key: &K,
    ) -> impl Future<Output = Result<SourceEntry<V>, Self::Error>> + Send {
        self.load(key).map_ok(SourceEntry::new)
    }

    /// As [`Self::load_entry`] for several keys, with one result for each, in their order. [`SourcedCache::load_many`] calls
    /// this method. Default: `load_entry`, for eight keys at a time.
    ///
    /// # Errors
    /// Those of the source that concern all keys.
    #[expect(clippy::type_complexity, reason = "an alias would hide the two levels of errors")]
    fn load_entries(
        &self,
        keys: &[K],
    ) -> impl Future<Output = Result<Vec<Result<SourceEntry<V>, Self::Error>>, Self::Error>> + Send
    where
        K: Sync,
        V: Send,
    {
        async move {
            let mut entries = Vec::with_capacity(keys.len());
            for keys in keys.chunks(CONCURRENT_LOADS_MAX) {
                entries.extend(join_all(keys.iter().map(|key| self.load_entry(key))).await);
            }
            Ok(entries)
        }
    }

    /// Writes the value of a key.
    ///
    /// # Errors
    /// Those of the source; see [`Self::in_doubt`].
    fn store(&self, key: &K, value: &V) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes a key.
    ///
    /// # Errors
    /// As [`Self::store`].
    fn remove(&self, key: &K) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Returns true if a write with this error may have been executed: a lost connection, a timeout. The key
    /// is then removed from the caches, to be safe. Default: `false`.
    fn in_doubt(error: &Self::Error) -> bool {
        let _ = error;
        false
    }
}

/// Result of [`DataSource::load_entry`]: a value or "not found", and a limit for caching it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceEntry<V> {
    pub(super) value: Option<V>,
    pub(super) ttl_max: Option<Duration>,
}

impl<V> SourceEntry<V> {
    /// Creates an entry with the usual time to live. `None`: the source has no value.
    #[must_use]
    pub fn new(value: Option<V>) -> Self {
        Self { value, ttl_max: None }
    }

    /// Marks a result that may change without an invalidation. No level of any process serves it for longer
    /// than this time, not even as a stale value. With zero, it is not cached at all.
    #[must_use]
    pub fn provisional(self, ttl_max: Duration) -> Self {
        Self { ttl_max: Some(ttl_max), ..self }
    }

    /// Returns the value; `None` if the source has none.
    #[must_use]
    pub fn into_value(self) -> Option<V> {
        self.value
    }
}

/// Cache update after a write to the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterStore {
    /// Removes the key; the next read loads it. Cache-aside.
    #[default]
    Remove,
    /// Removes the key and loads it immediately, before the write is acknowledged. Write-through.
    Load,
}

/// A [`Cache`] with its [`DataSource`].
///
/// A write goes to the source first; then the key is removed from the caches, which invalidates every load
/// that started earlier; then the write is acknowledged. It continues if its caller is dropped. See the
/// [module](super) for the guarantees.
///
/// ```
/// use std::collections::HashMap;
/// use std::convert::Infallible;
/// use parking_lot::Mutex;
/// use scatterhoard_client::cache::{AfterStore, Cache, DataSource};
///
/// #[derive(Default)]
/// struct Table(Mutex<HashMap<u64, String>>);
///
/// impl DataSource<u64, String> for Table {
///     type Error = Infallible;
///
///     async fn load(&self, id: &u64) -> Result<Option<String>, Infallible> {
///         Ok(self.0.lock().get(id).cloned())
///     }
///
///     async fn store(&self, id: &u64, name: &String) -> Result<(), Infallible> {
///         self.0.lock().insert(*id, name.clone());
///         Ok(())
///     }
///
///     async fn remove(&self, id: &u64) -> Result<(), Infallible> {
///         self.0.lock().remove(id);
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let users = Cache::builder("user").near_bytes(1 << 20).build()?.with_source(Table::default());
/// users.store(&7, "Ada".to_owned(), AfterStore::Remove).await?;
/// assert_eq!(users.load(&7).await?.as_deref().map(String::as_str), Some("Ada"));
/// users.remove(&7).await?;
/// assert_eq!(users.load(&7).await?, None);
/// # Ok(())
/// # }
/// ```
pub struct SourcedCache<K: Key, V: Send + Sync + 'static, S> {
    cache: Cache<K, V>,
    source: Arc<S>,
}

impl<K: Key, V: Send + Sync + 'static> Cache<K, V> {
    /// Combines this cache with a source.
    ///
    /// From now on, an entry that an older version of `V` wrote without one of the current fields is a miss,
    /// for all clones of this cache. See [`Codec::adds_fields`](crate::codec::Codec::adds_fields). That applies to MessagePack
    /// and JSON. A field that `skip_serializing_if` omits does not count.
    ///
    /// Two versions that each have a field that the other lacks replace each other's entries. So while both run,
    /// as after a field was renamed, each read can cost a load.
    #[must_use]
    pub fn with_source<S: DataSource<K, V>>(&self, source: S) -> SourcedCache<K, V, S> {
        self.levels().attach_source();
        SourcedCache { cache: self.clone(), source: Arc::new(source) }
    }
}

impl<K: Key, V: Send + Sync + 'static, S: DataSource<K, V>> SourcedCache<K, V, S> {
    /// The cache.
    #[must_use]
    pub fn cache(&self) -> &Cache<K, V> {
        &self.cache
    }

    /// The source.
    #[must_use]
    pub fn source(&self) -> &S {
        &self.source
    }

    /// Returns the value of a key from the cache or the source.
    ///
    /// # Errors
    /// As [`Cache::get_or_load`].
    pub async fn load<Q>(&self, key: &Q) -> Result<Option<Cached<V>>, LoadError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        self.load_with(key, LoadOptions::new()).await
    }

    /// As `load`, with options.
    ///
    /// # Errors
    /// As [`Cache::get_or_load`].
    pub async fn load_with<Q>(
        &self,
        key: &Q,
        options: LoadOptions,
    ) -> Result<Option<Cached<V>>, LoadError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let stale = match self.cache.get_local(key) {
            Ok(value) => return Ok(value),
            Err(stale) => stale,
        };
        let key = K::to_key(key);
        let (source, source_key) = (Arc::clone(&self.source), key.clone());
        let loader = move || async move { source.load_entry(&source_key).await };
        self.cache.load_with_loader(&key, options, loader, stale).await
    }

    /// Returns the values of several keys, in their order, each with its own result. The missing ones come from one call of
    /// [`DataSource::load_entries`]; see [`Cache::get_or_load_many`].
    pub async fn load_many(&self, keys: &[K]) -> Vec<Result<Option<Cached<V>>, LoadError>> {
        self.load_many_with(keys, LoadOptions::new()).await
    }

    /// As `load_many`, with options.
    pub async fn load_many_with(
        &self,
        keys: &[K],
        options: LoadOptions,
    ) -> Vec<Result<Option<Cached<V>>, LoadError>> {
        let source = Arc::clone(&self.source);
        let loader = move |keys: Vec<K>| {
            let source = Arc::clone(&source);
            async move {
                let entries = source.load_entries(&keys).await.map_err(Into::into)?;
                if entries.len() != keys.len() {
                    let (entries, keys) = (entries.len(), keys.len());
                    return Err(
                        format!("load_entries returned {entries} results for {keys} keys").into()
                    );
                }
                let entries = entries.into_iter().map(|entry| entry.map_err(Into::into));
                Ok::<_, Reason>(keys.into_iter().zip(entries).collect())
            }
        };
        self.cache.load_many_with_loader(keys, options, loader).await
    }

    /// Writes a value to the source, and updates the caches.
    ///
    /// If the cache has a Bloom filter, the key is added to it. During an outage, that is retried like the
    /// [removal](Cache::remove).
    ///
    /// # Errors
    /// See [`SourceError`]. A failed load after the write is not an error, because the value is stored.
    pub async fn store<Q>(
        &self,
        key: &Q,
        value: V,
        after: AfterStore,
    ) -> Result<(), SourceError<S::Error>>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let key = K::to_key(key);
        self.cache.levels().prepare_filter(&key).await.map_err(SourceError::Filter)?;
        let (source, source_key) = (Arc::clone(&self.source), key.clone());
        let write = async move { source.store(&source_key, &value).await };
        self.write(key, write, Write::Store(after)).await
    }

    /// Removes a key from the source, and from the caches.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub async fn remove<Q>(&self, key: &Q) -> Result<(), SourceError<S::Error>>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let key = K::to_key(key);
        let (source, source_key) = (Arc::clone(&self.source), key.clone());
        let write = async move { source.remove(&source_key).await };
        self.write(key, write, Write::Remove).await
    }

    async fn write(
        &self,
        key: K,
        write: impl Future<Output = Result<(), S::Error>> + Send + 'static,
        kind: Write,
    ) -> Result<(), SourceError<S::Error>> {
        let cache = self.clone();
        let span = self.cache.levels().parent_span();
        let task = tokio::spawn(async move {
            let write = std::panic::AssertUnwindSafe(write).catch_unwind();
            let interrupted = InvalidateOnDrop { cache: &cache.cache, key: &key, kind };
            let result = cache.cache.stats().timed(SourceCall::Write, write).await;
            std::mem::forget(interrupted);
            cache.finish_write(&key, result, kind).instrument(span).await
        });
        // A level panicked, or the runtime stopped, after the source write.
        let panicked = |_| {
            Err(SourceError::StillCached(Error::InDoubt(
                "the task panicked, or the runtime stopped".to_owned(),
            )))
        };
        task.await.unwrap_or_else(panicked)
    }

    async fn finish_write(
        &self,
        key: &K,
        result: std::thread::Result<Result<(), S::Error>>,
        kind: Write,
    ) -> Result<(), SourceError<S::Error>> {
        let failure = match result {
            Ok(Ok(())) => None,
            Ok(Err(error)) if !S::in_doubt(&error) => return Err(SourceError::Source(error)),
            Ok(Err(error)) => Some(SourceError::Source(error)),
            Err(_panic) => Some(SourceError::Panicked),
        };
        let added = kind.add_to_filter(&self.cache, key);
        let (added, removed) = tokio::join!(added, self.cache.remove(key));
        if let Some(failure) = failure {
            return Err(failure);
        }
        removed.and(added).map_err(SourceError::StillCached)?;
        match kind {
            Write::Remove | Write::Store(AfterStore::Remove) => {}
            Write::Store(AfterStore::Load) => {
                if let Err(error) = self.load(key).await {
                    tracing::debug!(%error, "load after a write failed");
                }
            }
        }
        Ok(())
    }
}

impl<K: Key, V: Send + Sync + 'static, S> Clone for SourcedCache<K, V, S> {
    fn clone(&self) -> Self {
        Self { cache: self.cache.clone(), source: Arc::clone(&self.source) }
    }
}

/// The kind of a write to the source.
#[derive(Clone, Copy)]
enum Write {
    Store(AfterStore),
    Remove,
}

impl Write {
    /// Adds a stored key again. Since the first time, the filter may have been lost, and refilled without the key.
    fn add_to_filter<'a, K: Key, V: Send + Sync + 'static>(
        self,
        cache: &'a Cache<K, V>,
        key: &'a K,
    ) -> impl Future<Output = Result<(), Error>> + Send + 'a {
        let addition = matches!(self, Self::Store(_)).then(|| cache.levels().add_to_filter(key));
        OptionFuture::from(addition).map(|result| result.unwrap_or(Ok(())))
    }
}

/// Queues the changes that follow a write to the source, if the runtime ends during that write.
struct InvalidateOnDrop<'a, K: Key, V: Send + Sync + 'static> {
    cache: &'a Cache<K, V>,
    key: &'a K,
    kind: Write,
}

impl<K: Key, V: Send + Sync + 'static> Drop for InvalidateOnDrop<'_, K, V> {
    fn drop(&mut self) {
        drop(self.kind.add_to_filter(self.cache, self.key));
        drop(self.cache.levels().remove(self.key));
    }
}
