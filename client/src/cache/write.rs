//! Write operations of the cache. A write to a cluster level always removes the key from this process's near
//! level: if the write was not executed, the next lookup fetches the value again; if its outcome is unknown,
//! so is the value.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::join_all;

use super::error::WriteError;
use super::event::EventKind;
use super::invalidation_retry::Target;
use super::key::{LookupBy, key_for};
use super::levels::{ClusterTier, entry};
use super::options::{Condition, EntryLifetime, PutOptions};
use super::{Cache, Cached, Key};
use crate::Error;
use crate::level::{CachedRef, Content, SetCondition};

/// Maximum number of attempts of a read-modify-write.
const ATTEMPTS_COUNT_MAX: u32 = 32;

impl<K: Key, V: Send + Sync + 'static> Cache<K, V> {
    /// Sets the value of a key, with the time to live of the cache.
    ///
    /// **If the future is dropped** after its first poll, the write continues, and later writes of the key by
    /// this cache wait for it. It is never repeated: if it then fails, the key is [removed](Self::remove).
    ///
    /// # Errors
    /// See [`WriteError`]: it shows if nothing was written or if the outcome is unknown.
    pub async fn set<Q>(&self, key: &Q, value: V) -> Result<(), WriteError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let _always = self.set_with(key, value, PutOptions::new()).await?;
        Ok(())
    }

    /// As [`Self::set`], with a condition, a time to live, and tags. Returns true if the condition was met.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use scatterhoard_client::cache::{Cache, PutOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cache = Cache::<u64, u64>::builder("n").near_bytes(1 << 20).build()?;
    /// let first = PutOptions::new().if_absent().ttl(Duration::from_millis(500)).tags(["numbers"]);
    /// assert!(cache.set_with(&1, 10, first.clone()).await?);
    /// assert!(!cache.set_with(&1, 11, first).await?);
    /// cache.invalidate_tag("numbers").await?;
    /// assert!(!cache.exists(&1).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Self::set`].
    pub async fn set_with<Q>(
        &self,
        key: &Q,
        value: V,
        options: PutOptions,
    ) -> Result<bool, WriteError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let key = &*key_for::<K, Q>(key);
        let is_written = match &self.levels().cluster {
            None => self.write_near(key, &options.lifetime, |current| {
                let has_value = current.is_some_and(|cached| cached.value.is_some());
                options.condition.is_met(has_value).then_some(value)
            }),
            Some(cluster) => {
                let condition = match options.condition {
                    Condition::Always => SetCondition::Always,
                    Condition::Absent => SetCondition::Absent,
                    Condition::Present => SetCondition::Present,
                };
                self.write_cluster(cluster, key, &value, condition, &options.lifetime).await?
            }
        };
        if is_written {
            self.levels().events.emit(EventKind::Set, || key.clone());
        }
        Ok(is_written)
    }

    /// Sets the values of several keys; returns the results in their order. Sends one request per node.
    pub async fn set_many(&self, pairs: Vec<(K, V)>) -> Vec<Result<(), WriteError>> {
        let lifetime = EntryLifetime::default();
        let Some(cluster) = &self.levels().cluster else {
            let set = pairs.into_iter().map(|(key, value)| {
                self.write_near(&key, &lifetime, |_| Some(value));
                self.levels().events.emit(EventKind::SetByMany, || key);
                Ok(())
            });
            return set.collect();
        };
        let (mut outcomes, mut entries) = (Vec::with_capacity(pairs.len()), Vec::new());
        let mut keys = Vec::new();
        for (key, value) in &pairs {
            let encoded = cluster.format.encode(value);
            outcomes.push(encoded.map_err(WriteError::Codec).map(|bytes| {
                let times = self.levels().times(Some(value), &lifetime);
                let name = self.levels().prefix.name(key);
                keys.push(key.clone());
                entries.push((name, entry(Content::Value(bytes), times, &lifetime)));
            }));
        }
        let targets = entries.iter().map(|(name, _)| Target::Key(name.clone())).collect();
        let shared = Arc::clone(&self.single_flight);
        let level = Arc::clone(&cluster.level);
        let pending = &self.levels().pending;
        let write = |call: Arc<_>| async move {
            shared.levels.set_many(&*level, &keys, &entries, &call).await
        };
        let results = pending
            .detached
            .run(pending.next_number(), targets, &SetCondition::Always, write)
            .await;
        let sent = pairs.iter().zip(&mut outcomes).filter(|(_, outcome)| outcome.is_ok());
        for (((key, _), outcome), result) in sent.zip(results) {
            *outcome = result.map_err(WriteError::Cluster);
            if outcome.is_ok() {
                self.levels().events.emit(EventKind::SetByMany, || key.clone());
            }
        }
        outcomes
    }

    /// Removes a key from all levels, and invalidates its running loads in all processes. Returns true if it
    /// had a value. Call it after you have written to the source, unless
    /// [`SourcedCache`](super::SourcedCache) does that.
    ///
    /// **If it fails**, the old value may still be in the cluster, and other processes may serve it. The
    /// removal is retried in the background until the cluster confirms it, so do not call it again. Until
    /// then this process loads the key from the source. Removals are lost if they are pending when the
    /// process ends ([`Self::pending_invalidations`] counts them). Beyond the limit of the
    /// [builder](super::Builder::pending_invalidations_max), the cache is [cleared](Self::clear) instead. A late
    /// removal may remove a newer value, which is then loaded again.
    ///
    /// The same holds if the future is dropped after its first poll, for example by a timeout.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn remove<Q>(&self, key: &Q) -> Result<bool, Error>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        self.begin_removal(&key_for::<K, Q>(key)).await
    }

    fn begin_removal<'a>(
        &'a self,
        key: &'a K,
    ) -> impl Future<Output = Result<bool, Error>> + Send + 'a {
        let emit = |_: &bool| self.levels().events.emit(EventKind::Delete, || key.clone());
        self.levels().remove(key).inspect_ok(emit)
    }

    /// Number of removals, tag invalidations and dropped writes that the cluster has not confirmed yet; see
    /// [`Self::remove`].
    #[must_use]
    pub fn pending_invalidations(&self) -> usize {
        let pending = &self.levels().pending;
        pending.detached.count() + pending.count()
    }

    /// Removes a key from the near level of this process. Without a cluster level, this removes the key.
    pub fn remove_from_near<Q: ?Sized>(&self, key: &Q)
    where
        K: LookupBy<Q>,
    {
        self.levels().invalidate_near(&key_for::<K, Q>(key));
    }

    /// Invalidates all values with this tag: one operation per partition of the cluster, for any number of
    /// keys. Without a cluster level, it scans every key that has tags.
    ///
    /// # Errors
    /// See [`Error`]: some values may still be served. The invalidation is retried in the background, as in
    /// [`Self::remove`].
    pub async fn invalidate_tag(&self, tag: impl Into<Bytes>) -> Result<(), Error> {
        self.invalidate_tags([tag.into()]).await
    }

    /// As [`Self::invalidate_tag`], for the values with any of these tags, in one request.
    ///
    /// # Errors
    /// As [`Self::invalidate_tag`].
    pub async fn invalidate_tags(
        &self,
        tags: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<(), Error> {
        let tags: Vec<_> = tags.into_iter().map(Into::into).collect();
        if tags.is_empty() {
            return Ok(());
        }
        if let Some(cluster) = &self.levels().cluster {
            return self.levels().invalidate_tags(cluster, &tags).await;
        }
        for key in self.levels().tag_index.invalidate(&tags) {
            self.levels().invalidate_near(&key);
            self.levels().events.emit(EventKind::Delete, || key);
        }
        Ok(())
    }

    /// Removes all values of this cache, and invalidates its running loads in all processes. The cluster checks
    /// each key of the database for the prefix, so prefer tags. It causes no local [events](Self::events).
    ///
    /// # Errors
    /// As [`Self::remove`]; until a retry succeeds, all keys are misses in this cache. [`Error::WrongServer`],
    /// without a retry, if the cluster level cannot remove keys by their prefix, as with Redis.
    pub async fn clear(&self) -> Result<(), Error> {
        self.levels().clear().await
    }

    /// Sets a new value if the key has the expected one. Returns true if it did.
    ///
    /// It compares decoded values, and the store then compares the bytes that were read. So equal values
    /// match even if their encodings differ.
    ///
    /// ```
    /// # use scatterhoard_client::cache::Cache;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cache = Cache::<u64, u64>::builder("n").near_bytes(1 << 20).build()?;
    /// cache.set(&1, 10).await?;
    /// assert!(cache.compare_and_set(&1, &10, 11).await?);
    /// assert!(!cache.compare_and_set(&1, &10, 12).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Self::set`]; and [`WriteError::Contended`] if other writers kept storing the expected value with
    /// different encodings.
    pub async fn compare_and_set<Q>(
        &self,
        key: &Q,
        expected: &V,
        new: V,
    ) -> Result<bool, WriteError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
        V: PartialEq,
    {
        let key = &*key_for::<K, Q>(key);
        let lifetime = EntryLifetime::default();
        let is_written = match &self.levels().cluster {
            None => self.write_near(key, &lifetime, |current| {
                let is_equal = current.and_then(|cached| cached.value.as_ref()) == Some(expected);
                is_equal.then_some(new)
            }),
            Some(cluster) => self.compare_and_set_cluster(cluster, key, expected, &new).await?,
        };
        if is_written {
            self.levels().events.emit(EventKind::Set, || key.clone());
        }
        Ok(is_written)
    }

    async fn compare_and_set_cluster(
        &self,
        cluster: &ClusterTier<V>,
        key: &K,
        expected: &V,
        new: &V,
    ) -> Result<bool, WriteError>
    where
        V: PartialEq,
    {
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let Some(stored) = self.levels().peek_stored(cluster, key).await? else {
                return Ok(false);
            };
            if !matches!(cluster.decode(&stored.bytes), Ok(Some((value, _))) if value == *expected)
            {
                return Ok(false);
            }
            let condition = SetCondition::Equal(stored.bytes);
            if self.write_cluster(cluster, key, new, condition, &EntryLifetime::default()).await? {
                return Ok(true);
            }
        }
        Err(WriteError::Contended(ATTEMPTS_COUNT_MAX))
    }

    /// Replaces the value of a key with the result of the function, atomically: if another writer changes the
    /// value in the meantime, the function is called again with the new value. If the function returns
    /// `None`, the value is unchanged, and `None` is returned.
    ///
    /// ```
    /// # use scatterhoard_client::cache::Cache;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cache = Cache::<u64, u64>::builder("n").near_bytes(1 << 20).build()?;
    /// for _ in 0..3 {
    ///     cache.update(&1, |count| Some(count.copied().unwrap_or(0) + 1)).await?;
    /// }
    /// assert_eq!(cache.get(&1).await?.as_deref(), Some(&3));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Self::set`]; and [`WriteError::Contended`] after 32 attempts. With an unknown outcome the update
    /// may have been executed.
    pub async fn update<Q>(
        &self,
        key: &Q,
        mut change: impl FnMut(Option<&V>) -> Option<V>,
    ) -> Result<Option<Cached<V>>, WriteError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
    {
        let key = &*key_for::<K, Q>(key);
        let lifetime = EntryLifetime::default();
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let (current, condition) = match &self.levels().cluster {
                None => (self.levels().get_near::<K>(key), SetCondition::Always),
                Some(cluster) => self.read_for_update(cluster, key).await?,
            };
            let Some(new) = change(current.as_ref().and_then(|current| current.value.as_ref()))
            else {
                return Ok(None);
            };
            let times = self.levels().times(Some(&new), &lifetime);
            let cached = self.levels().new_cached(key, Some(new), times);
            let is_written = match &self.levels().cluster {
                None => self.replace_near(key, current.as_ref(), &cached),
                Some(cluster) => {
                    let new = cached.value.as_ref().expect("created with a value");
                    self.write_cluster(cluster, key, new, condition, &lifetime).await?
                }
            };
            if is_written {
                self.levels().events.emit(EventKind::Set, || key.clone());
                return Ok(Cached::of(cached));
            }
        }
        Err(WriteError::Contended(ATTEMPTS_COUNT_MAX))
    }

    /// Returns the value in the cluster level, and the condition that it is unchanged.
    async fn read_for_update(
        &self,
        cluster: &ClusterTier<V>,
        key: &K,
    ) -> Result<(Option<CachedRef<V>>, SetCondition), WriteError> {
        let Some(stored) = self.levels().peek_stored(cluster, key).await? else {
            return Ok((None, SetCondition::Absent));
        };
        let Some((value, _)) = cluster.decode(&stored.bytes)? else {
            return Ok((None, SetCondition::Equal(stored.bytes)));
        };
        let times = self.levels().times(Some(&value), &EntryLifetime::default());
        Ok((
            Some(self.levels().new_cached(key, Some(value), times)),
            SetCondition::Equal(stored.bytes),
        ))
    }

    async fn write_cluster(
        &self,
        cluster: &ClusterTier<V>,
        key: &K,
        value: &V,
        condition: SetCondition,
        lifetime: &EntryLifetime,
    ) -> Result<bool, WriteError> {
        let content = Content::Value(cluster.format.encode(value)?);
        let entry = entry(content, self.levels().times(Some(value), lifetime), lifetime);
        let name = self.levels().prefix.name(key);
        let tags = lifetime.tags.iter().cloned().map(Target::Tag);
        let targets = tags.chain([Target::Key(name.clone())]).collect();
        let shared = Arc::clone(&self.single_flight);
        let level = Arc::clone(&cluster.level);
        let key = key.clone();
        let pending = &self.levels().pending;
        let sent = condition.clone();
        let write = |call: Arc<_>| async move {
            shared.levels.set(&*level, &key, &(name, entry), &sent, &call).await
        };
        Ok(pending.detached.run(pending.next_number(), targets, &condition, write).await?)
    }

    /// Without a cluster level: computes and stores a new value under the lock.
    fn write_near(
        &self,
        key: &K,
        lifetime: &EntryLifetime,
        new_value: impl FnOnce(Option<&CachedRef<V>>) -> Option<V>,
    ) -> bool {
        let levels = self.levels();
        levels.inflight.change(key, || {
            let current = levels.get_near::<K>(key);
            let Some(value) = new_value(current.as_ref()) else { return false };
            let times = levels.times(Some(&value), lifetime);
            self.store_near(key, &levels.new_cached(key, Some(value), times), lifetime);
            true
        })
    }

    /// Without a cluster level: stores a value if the current one is still the expected one.
    fn replace_near(
        &self,
        key: &K,
        expected: Option<&CachedRef<V>>,
        cached: &CachedRef<V>,
    ) -> bool {
        let levels = self.levels();
        levels.inflight.change(key, || {
            let current = levels.get_near::<K>(key);
            let is_unchanged = match (&current, expected) {
                (Some(current), Some(expected)) => Arc::ptr_eq(current.copy(), expected.copy()),
                (None, None) => true,
                (Some(_), None) | (None, Some(_)) => false,
            };
            if is_unchanged {
                self.store_near(key, cached, &EntryLifetime::default());
            }
            is_unchanged
        })
    }

    fn store_near(&self, key: &K, cached: &CachedRef<V>, lifetime: &EntryLifetime) {
        let levels = self.levels();
        let Some(near) = &levels.near else { return };
        let is_cached = |other: &K| near.get(other).is_some();
        let insert = || near.insert(key.clone(), Arc::clone(cached.copy()));
        levels.tag_index.put(key, &lifetime.tags, None, is_cached, insert);
    }

    /// Removes several keys, each as in [`Self::remove`]; returns the results in their order.
    pub async fn remove_many(&self, keys: &[K]) -> Vec<Result<bool, Error>> {
        // All removals begin now: `join_all` may yield before it has polled each of them.
        join_all(keys.iter().map(|key| self.begin_removal(key))).await
    }
}

impl Condition {
    fn is_met(self, has_value: bool) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => !has_value,
            Self::Present => has_value,
        }
    }
}
