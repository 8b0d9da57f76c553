//! Common interface to the levels of one cache: lookup, fill, removal, with any combination of levels.
//!
//! With a cluster level, that level is authoritative, and the near level caches its values with validators.
//! Without one, the near level has the only copy, and [`InflightReads`] replaces the load tokens of the
//! cluster: a change of a key in this process invalidates its running loads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use tracing::Span;

use super::abandoned::AbandonedLookups;
use super::breaker::Breaker;
use super::cooldown::Cooldowns;
use super::event::Events;
use super::filter::AbsenceFilter;
use super::inflight::{InflightReads, ReadTicket};
use super::invalidation_retry::PendingInvalidations;
use super::jitter::Jitter;
use super::key::{LookupBy, Prefix, key_for};
use super::options::EntryLifetime;
use super::settings::{CacheSettings, EntryTimes};
use super::spans::{CallSpan, Spans};
use super::tag_index::TagIndex;
use super::unstorable::UnstorableKeys;
use super::{Key, SourceEntry, memory_size};
use crate::background::Background;
use crate::codec::{CodecError, ValueFormat};
use crate::level::near::{Validity, moment_after};
use crate::level::{
    CachedCopy, CachedRef, ClusterLevel, Content, Entry, LeaseToken, MonotonicNanos, NearLevel,
    SetCondition,
};
use crate::stats::Stats;
use crate::{Clock, Error};

mod change;
mod entry_id;
mod lookup;

pub(crate) use entry_id::EntryId;
pub(crate) use lookup::CacheLookup;

/// Timeout of a write, after which its outcome is unknown, and of an abandoned lookup. Longer than the
/// deadlines of levels that have their own.
pub(super) const LEVEL_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the size of a cached value in bytes.
pub(crate) type Weigher<K, V> = Arc<dyn Fn(&K, &V) -> u32 + Send + Sync>;

pub(crate) struct Levels<K: Key, V> {
    pub(crate) name: String,
    pub(crate) stats: Arc<Stats>,
    pub(crate) spans: Option<Arc<Spans>>,
    pub(crate) near: Option<Arc<dyn NearLevel<K, V>>>,
    pub(crate) cluster: Option<ClusterTier<V>>,
    pub(crate) inflight: Arc<InflightReads<K>>,
    pub(crate) cooldowns: Cooldowns<K>,
    pub(crate) unstorable: UnstorableKeys,
    /// Keys by tag, for caches without a cluster level.
    pub(crate) tag_index: TagIndex<K>,
    pub(crate) prefix: Prefix,
    pub(crate) weigher: Option<Weigher<K, V>>,
    pub(crate) settings: CacheSettings,
    pub(crate) jitter: Jitter,
    /// Prevents calls from waiting for an unavailable cluster level.
    pub(crate) breaker: Breaker,
    /// Logs the first `NOPERM`. A read with a loader does not return it.
    pub(crate) denial_warning: Once,
    /// Logs the first loaded value that cannot be encoded.
    pub(crate) encoding_warning: Once,
    /// Lookups that timed out but may have been granted load leases.
    pub(crate) abandoned: AbandonedLookups,
    pub(crate) events: Events<K>,
    /// Invalidations that the cluster level did not confirm.
    pub(crate) pending: Arc<PendingInvalidations>,
    /// Resumed by misses, writes and lookups, but not by near hits.
    pub(crate) background: Arc<Background>,
    /// Detects keys that do not exist in the source.
    pub(crate) filter: Option<Arc<dyn AbsenceFilter>>,
}

/// A cluster level and the format of its values.
pub(crate) struct ClusterTier<V> {
    pub(crate) level: Arc<dyn ClusterLevel>,
    pub(crate) format: ValueFormat<V>,
    /// True once the cache has a [`DataSource`](super::DataSource).
    pub(crate) has_source: AtomicBool,
}

impl<V: 'static> ClusterTier<V> {
    /// Decodes a value, and returns it with its encoded length. `None` if the entry lacks a field that the source
    /// can supply: the field's default could otherwise be stored in the source.
    pub(crate) fn decode(&self, stored: &Bytes) -> Result<Option<(V, usize)>, CodecError> {
        let body = self.format.body(stored)?;
        let value = self.format.codec().decode(body.clone())?;
        let is_outdated = self.has_source.load(Ordering::Relaxed)
            && self.format.codec().adds_fields(&value, &body);
        Ok((!is_outdated).then_some((value, body.len())))
    }
}

/// Permission to store a loaded value.
pub(crate) enum FillRight<K: Key> {
    Token(LeaseToken),
    /// For a fresh value, which has no lease: valid while the cluster level has these bytes.
    Unchanged(Bytes),
    /// Without a cluster level: valid until this process changes the key or invalidates one of its tags.
    Local {
        ticket: ReadTicket<K>,
        invalidations: u64,
    },
}

/// A loaded value. `is_current` is true if no write of the key came between the start of the load and the fill.
pub(crate) struct FillResult<V> {
    pub(crate) cached: CachedRef<V>,
    pub(crate) is_current: bool,
}

impl<K: Key, V: Send + Sync + 'static> Levels<K, V> {
    /// From now on, an entry that lacks a field is a miss. The near level may have such values already.
    pub(crate) fn attach_source(&self) {
        if let Some(cluster) = &self.cluster
            && !cluster.has_source.swap(true, Ordering::Relaxed)
        {
            self.clear_near();
        }
    }

    pub(crate) fn call_span(&self) -> CallSpan {
        CallSpan::current(self.spans.as_ref())
    }

    /// The parent for requests that another task sends for the current call.
    pub(crate) fn parent_span(&self) -> Span {
        if self.spans.is_some() { Span::current() } else { Span::none() }
    }

    /// Counts reads that were answered by the lookup of a load task.
    pub(crate) fn count_hits(&self, count: usize) {
        for _ in 0..count {
            match &self.cluster {
                Some(_) => self.stats.hit_cluster(),
                None => self.stats.hit_near(),
            }
        }
    }

    /// Counts a read without a value in any level.
    pub(crate) fn count_miss(&self) {
        self.background.resume();
        if self.cluster.is_some() {
            self.stats.miss_cluster();
        }
        self.stats.miss();
    }

    /// Calls the cluster level, unless the breaker is open. The call has its own deadline.
    async fn call_cluster<T>(
        &self,
        now: MonotonicNanos,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.background.resume();
        if !self.breaker.allows_call(now) {
            let reason = "not sent: the cluster repeatedly did not respond";
            return Err(Error::NotDone(reason.to_owned()));
        }
        let result = call.await;
        if let Err(error) = &result
            && error.is_permission_denied()
        {
            let cache = self.name.as_str();
            self.denial_warning.call_once(|| tracing::warn!(cache, %error, "permission missing"));
        }
        match &result {
            Err(error @ (Error::NotDone(_) | Error::InDoubt(_))) => {
                if self.breaker.record_failure(Clock::new().now()) {
                    tracing::warn!(
                        cache = self.name.as_str(),
                        %error,
                        "cluster unavailable; loading values from the source"
                    );
                }
            }
            Err(Error::InvalidConfig(_)) => {}
            // A refusal also proves that the level is available.
            Ok(_) | Err(Error::Refused { .. } | Error::BadReply(_) | Error::WrongServer(_)) => {
                if self.breaker.record_success() {
                    tracing::warn!(cache = self.name.as_str(), "cluster available again");
                    self.pending.retry_now();
                }
            }
        }
        result
    }

    async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = self.settings.lookup_timeout;
        let result = timeout(limit, request).await;
        result.unwrap_or_else(|_| Err(Error::InDoubt(format!("no response within {limit:?}"))))
    }

    /// Returns the outcome of a write. The level has its own deadline; this timeout is for levels that
    /// violate it.
    pub(crate) async fn write_cluster<T>(
        &self,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let write = async {
            let result = timeout(LEVEL_TIMEOUT, write).await;
            let timed_out =
                |_| Err(Error::InDoubt(format!("no response within {LEVEL_TIMEOUT:?}")));
            result.unwrap_or_else(timed_out)
        };
        self.call_cluster(Clock::new().now(), write).await
    }

    /// Stores a loaded value if the permission is still valid. Without permission the value is only returned
    /// to the waiters and not cached, because it may be older than a concurrent write.
    pub(crate) async fn fill(
        &self,
        key: &K,
        fill_right: Option<FillRight<K>>,
        SourceEntry { value, ttl_max }: SourceEntry<V>,
        lifetime: &EntryLifetime,
    ) -> FillResult<V> {
        let times = self.times(value.as_ref(), lifetime).at_most(ttl_max);
        let encoded = match (&self.cluster, &value) {
            (Some(cluster), Some(value)) => cluster.format.encode(value).map(Content::Value),
            (Some(_), None) | (None, _) => Ok(Content::Negative),
        };
        let cached = self.new_cached(key, value, times);
        let mut is_storable = encoded.is_ok() && times.hard != Some(Duration::ZERO);
        let is_current = match (fill_right, &self.cluster, encoded) {
            (Some(fill_right), _, _) if ttl_max == Some(Duration::ZERO) => {
                self.release(key, fill_right).await;
                false
            }
            (Some(FillRight::Local { ticket, invalidations }), _, _) => {
                self.store_near(&ticket, invalidations, &cached, lifetime)
            }
            (Some(FillRight::Token(token)), Some(cluster), Ok(content)) => {
                let entry = entry(content, times, lifetime);
                let name = self.prefix.name(key);
                // With an unknown outcome the value may be stored; the next lookup finds it.
                let result = self.with_timeout(cluster.level.fill(&name, token, &entry)).await;
                is_storable &= !matches!(result, Err(Error::Refused { .. }));
                let is_filled = result.unwrap_or(false);
                if is_filled {
                    self.unstorable.remove(&name);
                } else {
                    // A token that did not fill may still block other callers: a tag of the value was
                    // invalidated, or the request was lost.
                    self.release(key, FillRight::Token(token)).await;
                }
                is_filled
            }
            (Some(FillRight::Unchanged(old)), Some(cluster), Ok(content)) => {
                self.replace(cluster, key, old, &entry(content, times, lifetime)).await
            }
            (Some(fill_right), _, Err(error)) => {
                let cache = self.name.as_str();
                self.encoding_warning
                    .call_once(|| tracing::warn!(cache, %error, "loaded value not stored"));
                self.release(key, fill_right).await;
                false
            }
            (Some(_), None, Ok(_)) | (None, _, _) => false,
        };
        if !is_storable && self.cluster.is_some() {
            self.unstorable.insert(self.prefix.name(key));
        }
        FillResult { cached, is_current }
    }

    /// Returns true if the key still had the old bytes, and now has the entry.
    async fn replace(&self, cluster: &ClusterTier<V>, key: &K, old: Bytes, entry: &Entry) -> bool {
        let (name, condition) = (self.prefix.name(key), SetCondition::Equal(old));
        let result = self.write_cluster(cluster.level.set(&name, entry, &condition)).await;
        self.invalidate_near(key);
        result.unwrap_or(false)
    }

    pub(crate) fn is_unstorable(&self, key: &K) -> bool {
        self.unstorable.contains(&self.prefix.name(key))
    }

    fn store_near(
        &self,
        ticket: &ReadTicket<K>,
        invalidations: u64,
        cached: &CachedRef<V>,
        lifetime: &EntryLifetime,
    ) -> bool {
        let Some(near) = &self.near else { return false };
        let mut is_stored = false;
        ticket.if_unchanged(|| {
            let is_cached = |key: &K| near.get(key).is_some();
            let insert = || near.insert(ticket.key().clone(), Arc::clone(cached.copy()));
            is_stored = self.tag_index.put(
                ticket.key(),
                &lifetime.tags,
                Some(invalidations),
                is_cached,
                insert,
            );
        });
        is_stored
    }

    /// Releases the permission to load.
    pub(crate) async fn release(&self, key: &K, fill_right: FillRight<K>) {
        let (FillRight::Token(token), Some(cluster)) = (fill_right, &self.cluster) else { return };
        let name = self.prefix.name(key);
        if let Err(error) = self.with_timeout(cluster.level.release(&name, token)).await {
            // The lease expires.
            tracing::debug!(%error, "load lease not released");
        }
    }

    /// Returns true if the negative cache of the filter has a valid entry for the key: the source does not
    /// have it.
    pub(crate) fn is_known_absent<Q: ?Sized>(&self, key: &Q) -> bool
    where
        K: LookupBy<Q>,
    {
        let Some(filter) = &self.filter else { return false };
        let item = key_for::<K, Q>(key).name();
        !self.pending.has_absence(&item) && filter.is_known_absent(&item)
    }

    /// Returns for each key true if it does not exist in the source according to the filter.
    pub(crate) async fn are_absent(&self, keys: &[&K]) -> Vec<bool> {
        let Some(filter) = &self.filter else { return vec![false; keys.len()] };
        let names: Vec<_> = keys.iter().map(|key| key.name()).collect();
        // Before the query: an addition may be confirmed after its answer.
        let are_pending: Vec<_> = names.iter().map(|it| self.pending.has_absence(it)).collect();
        match self.with_timeout(filter.may_exist(names)).await {
            Ok(may_exist) => {
                let answers = may_exist.into_iter().zip(are_pending);
                answers.map(|(may_exist, is_pending)| !(may_exist || is_pending)).collect()
            }
            Err(error) => {
                tracing::debug!(%error, "Bloom filter query failed");
                vec![false; keys.len()]
            }
        }
    }

    /// Waits until no other process loads the key, at most for this time.
    pub(crate) async fn wait(&self, key: &K, at_most: Duration) -> Result<(), Error> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let name = self.prefix.name(key);
        // The level has its own deadline; this timeout is for levels that violate it.
        let limit = at_most + self.settings.lookup_timeout;
        let result = timeout(limit, cluster.level.wait(&name, at_most)).await;
        result.unwrap_or_else(|_| Err(Error::NotDone(format!("no response within {limit:?}"))))
    }

    /// Removes the value of a key from the near level, and invalidates its in-flight reads.
    pub(crate) fn invalidate_near(&self, key: &K) {
        self.inflight.change(key, || {
            if let Some(near) = &self.near {
                near.remove(key);
            }
            true
        });
    }

    pub(crate) fn new_cached(&self, key: &K, value: Option<V>, times: EntryTimes) -> CachedRef<V> {
        self.background.resume();
        let now = Clock::new().now();
        // With a cluster level, the near level caches only values read from there.
        let weight = if self.cluster.is_some() { 0 } else { self.weight(key, value.as_ref(), 0) };
        let (soft, hard) = (moment_after(now, times.soft), moment_after(now, times.hard));
        CachedRef::from(Arc::new(CachedCopy { value, weight, soft, valid: Validity::Until(hard) }))
    }

    pub(crate) fn times(&self, value: Option<&V>, lifetime: &EntryLifetime) -> EntryTimes {
        match value {
            Some(_) => self.settings.times(lifetime, &self.jitter),
            None => self.settings.not_found_times(lifetime, &self.jitter),
        }
    }

    /// Size of an entry in the near level in bytes. `value_bytes`: approximate heap size of the value, for
    /// caches that cannot measure it.
    fn weight(&self, key: &K, value: Option<&V>, value_bytes: usize) -> u32 {
        match (&self.weigher, value) {
            (Some(weigher), Some(value)) => weigher(key, value),
            _ => memory_size::entry_bytes::<K, V>(key, value_bytes),
        }
    }
}

/// Creates the entry to store for a value with these expiry times.
pub(crate) fn entry(content: Content, times: EntryTimes, lifetime: &EntryLifetime) -> Entry {
    let tags: Vec<Bytes> = lifetime.tags.clone();
    Entry { content, soft: times.soft, hard: times.hard, tags }
}
