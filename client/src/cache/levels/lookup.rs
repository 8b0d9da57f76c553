//! Lookups in the levels of one cache.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::{ClusterTier, FillRight, Levels};
use crate::cache::Key;
use crate::cache::abandoned;
use crate::cache::event::EventKind;
use crate::cache::inflight::ReadTicket;
use crate::cache::key::{LookupBy, Query, key_for};
use crate::level::near::{LookupKey, Validity, moment_after};
use crate::level::{
    CachedCopy, CachedRef, LoadLease, LookupMode, LookupOutcome, LookupResult, MonotonicNanos,
    StoredValue,
};
use crate::{Clock, Error};

/// Result of a lookup that may lead to a load.
pub(crate) enum CacheLookup<K: Key, V> {
    /// A value, or the information that the source has none.
    Fresh(CachedRef<V>),
    /// As `Fresh`, but past the soft deadline.
    Stale { cached: CachedRef<V>, fill_right: Option<FillRight<K>> },
    /// No value: the caller must load it.
    Load(FillRight<K>),
    /// No value, and another process is loading it.
    Wait { at_most: Duration },
    /// No value at this moment.
    Absent,
    /// Data that cannot be decoded as a value of this cache, or that lacks a field.
    Unreadable,
}

impl<K: Key, V: Send + Sync + 'static> Levels<K, V> {
    /// Returns the value of a key from the near level if it may be served, fresh or stale.
    pub(crate) fn get_near<Q: ?Sized>(&self, key: &Q) -> Option<CachedRef<V>>
    where
        K: LookupBy<Q>,
    {
        let near = self.near.as_ref()?;
        let cached = match K::as_key(key) {
            Some(key) => near.get(key),
            None => near.get_by(&LookupKey::new(&Query(key))),
        }?;
        // Read the clock after the lookup: a value found before an invalidation is then validated after it.
        let now = Clock::new().now();
        if self.may_serve(&cached.valid, now) {
            if let (Validity::Validated(validator), Some(cluster)) = (&cached.valid, &self.cluster)
            {
                cluster
                    .level
                    .record_hit(validator, &|name| self.prefix.write_name::<K, Q>(key, name));
            }
            return Some(cached);
        }
        if self.is_dead(&cached.valid, now) {
            let key = key_for::<K, Q>(key);
            near.remove_if_same(&key, cached.copy());
            if cached.valid.expires() <= now {
                self.events.emit(EventKind::Expire, || key.into_owned());
            }
        }
        None
    }

    fn may_serve(&self, validity: &Validity, now: MonotonicNanos) -> bool {
        match validity {
            Validity::Until(until) => now < *until,
            Validity::Validated(validator) => {
                self.cluster.as_ref().is_some_and(|cluster| cluster.level.may_serve(validator, now))
            }
        }
    }

    fn is_dead(&self, validity: &Validity, now: MonotonicNanos) -> bool {
        match validity {
            Validity::Until(until) => now >= *until,
            Validity::Validated(validator) => {
                self.cluster.as_ref().is_none_or(|cluster| cluster.level.is_dead(validator, now))
            }
        }
    }

    /// Looks up a key, and requests the permission to load it if there is no value.
    ///
    /// # Errors
    /// The cluster level is unavailable.
    pub(crate) async fn lookup(&self, key: &K) -> Result<CacheLookup<K, V>, Error> {
        let Some(cluster) = &self.cluster else {
            return Ok(self.lookup_near(key));
        };
        let (ticket, sent) = (self.inflight.begin(key), Clock::new().now());
        let (name, mode) = (self.prefix.name(key), self.lease_mode());
        self.check_pending(&name)?;
        let (level, level_name) = (Arc::clone(&cluster.level), name.clone());
        let request = async move { level.lookup(&level_name, mode).await }.boxed();
        let granted_leases = move |result| {
            abandoned::lease_token(&result).map(|token| (name, token)).into_iter().collect()
        };
        let limit = self.settings.lookup_timeout;
        let result = self
            .call_cluster(
                sent,
                self.abandoned.with_timeout(&cluster.level, limit, request, granted_leases),
            )
            .await?;
        Ok(self.process_lookup(cluster, &ticket, result, sent))
    }

    /// As `lookup` for several keys, in their order.
    pub(crate) async fn lookup_many(&self, keys: &[K]) -> Vec<Result<CacheLookup<K, V>, Error>> {
        let Some(cluster) = &self.cluster else {
            return keys.iter().map(|key| Ok(self.lookup_near(key))).collect();
        };
        let results = self.lookup_cluster(cluster, keys, self.lease_mode()).await;
        let lookups = results.into_iter().map(|(ticket, result, sent)| {
            self.check_pending(&self.prefix.name(ticket.key()))?;
            result.map(|result| self.process_lookup(cluster, &ticket, result, sent))
        });
        lookups.collect()
    }

    /// Looks up the values of several keys, in their order, without permission to load. Adds the values to
    /// the near level.
    pub(crate) async fn peek_many(&self, keys: &[K]) -> Vec<Result<Option<CachedRef<V>>, Error>> {
        let Some(cluster) = &self.cluster else {
            return keys.iter().map(|key| Ok(self.get_near(key))).collect();
        };
        let results = self.lookup_cluster(cluster, keys, LookupMode::Peek).await;
        let values = results.into_iter().map(|(ticket, result, sent)| {
            if self.pending.has_key(&self.prefix.name(ticket.key())) {
                // The value is invalid, although the cluster level has not received the invalidation yet.
                self.count_miss();
                return Ok(None);
            }
            Ok(match self.process_lookup(cluster, &ticket, result?, sent) {
                CacheLookup::Fresh(cached) | CacheLookup::Stale { cached, .. } => {
                    self.stats.hit_cluster();
                    Some(cached)
                }
                CacheLookup::Load(_)
                | CacheLookup::Wait { .. }
                | CacheLookup::Absent
                | CacheLookup::Unreadable => {
                    self.count_miss();
                    None
                }
            })
        });
        values.collect()
    }

    /// Returns the encoded value of a key from the cluster level; `None` if there is no value.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn peek_stored(
        &self,
        cluster: &ClusterTier<V>,
        key: &K,
    ) -> Result<Option<StoredValue>, Error> {
        let name = self.prefix.name(key);
        self.check_pending(&name)?;
        let request = self.with_timeout(cluster.level.lookup(&name, LookupMode::Peek));
        let result = self.call_cluster(Clock::new().now(), request).await?;
        Ok(match result.found {
            LookupOutcome::Value(stored) => Some(stored),
            LookupOutcome::Absent
            | LookupOutcome::Negative { .. }
            | LookupOutcome::Load(_)
            | LookupOutcome::Wait { .. } => None,
        })
    }

    pub(super) async fn lookup_cluster(
        &self,
        cluster: &ClusterTier<V>,
        keys: &[K],
        mode: LookupMode,
    ) -> Vec<(ReadTicket<K>, Result<LookupResult, Error>, MonotonicNanos)> {
        let tickets: Vec<_> = keys.iter().map(|key| self.inflight.begin(key)).collect();
        let names: Arc<[_]> = keys.iter().map(|key| self.prefix.name(key)).collect();
        let sent = Clock::new().now();
        let (level, level_names) = (Arc::clone(&cluster.level), Arc::clone(&names));
        let request = async move {
            let results = level.lookup_many(&level_names, mode).await;
            // The call counts as failed only if all lookups failed.
            let first_error = results.iter().find_map(|result| result.as_ref().err()).cloned();
            match first_error.filter(|_| results.iter().all(Result::is_err)) {
                Some(error) => Err(error),
                None => Ok(results),
            }
        };
        let results = match mode {
            LookupMode::Peek => self.call_cluster(sent, self.with_timeout(request)).await,
            LookupMode::Lease { .. } => {
                let granted_leases = move |results: Vec<Result<LookupResult, Error>>| {
                    let named = names.iter().zip(results);
                    let tokens = named.map(|(name, result)| {
                        result.ok().and_then(|result| {
                            Some((name.clone(), abandoned::lease_token(&result)?))
                        })
                    });
                    tokens.flatten().collect()
                };
                let limit = self.settings.lookup_timeout;
                let request = self.abandoned.with_timeout(
                    &cluster.level,
                    limit,
                    request.boxed(),
                    granted_leases,
                );
                self.call_cluster(sent, request).await
            }
        };
        let results = match results {
            Ok(results) => results,
            Err(error) => vec![Err(error); keys.len()],
        };
        tickets.into_iter().zip(results).map(|(ticket, result)| (ticket, result, sent)).collect()
    }

    /// # Errors
    /// The value of this name is invalid, but the cluster level has not confirmed the invalidation yet.
    fn check_pending(&self, name: &Bytes) -> Result<(), Error> {
        if self.pending.has_key(name) {
            return Err(Error::NotDone("an invalidation of the key is pending".to_owned()));
        }
        Ok(())
    }

    fn lease_mode(&self) -> LookupMode {
        LookupMode::Lease { lasts: self.settings.lease(), stale: true }
    }

    /// The permission to fill a key of a cache without a cluster level.
    pub(crate) fn local_fill_right(&self, key: &K) -> FillRight<K> {
        let invalidations = self.tag_index.invalidations();
        FillRight::Local { ticket: self.inflight.begin(key), invalidations }
    }

    fn lookup_near(&self, key: &K) -> CacheLookup<K, V> {
        let fill_right = self.local_fill_right(key);
        match self.get_near(key) {
            Some(cached) if Clock::new().now() < cached.soft => CacheLookup::Fresh(cached),
            Some(cached) => CacheLookup::Stale { cached, fill_right: Some(fill_right) },
            None => CacheLookup::Load(fill_right),
        }
    }

    /// Converts the result of a lookup, and adds the value to the near level if it may be cached.
    pub(super) fn process_lookup(
        &self,
        cluster: &ClusterTier<V>,
        ticket: &ReadTicket<K>,
        result: LookupResult,
        sent: MonotonicNanos,
    ) -> CacheLookup<K, V> {
        let validator = result.validator;
        let validity = |lives_for| match validator {
            Some(validator) => Validity::Validated(validator),
            None => Validity::Until(moment_after(sent, lives_for)),
        };
        let (cached, refresh) = match result.found {
            LookupOutcome::Value(StoredValue { bytes, fresh_for, lives_for, refresh }) => {
                let Ok(Some((value, value_bytes))) = cluster.decode(&bytes) else {
                    tracing::debug!("stored value not readable by this cache");
                    return CacheLookup::Unreadable;
                };
                let weight = self.weight(ticket.key(), Some(&value), value_bytes);
                let soft = moment_after(sent, fresh_for);
                (
                    CachedCopy { value: Some(value), weight, soft, valid: validity(lives_for) },
                    refresh,
                )
            }
            LookupOutcome::Negative { lives_for } => {
                let weight = self.weight(ticket.key(), None, 0);
                (
                    CachedCopy {
                        value: None,
                        weight,
                        soft: MonotonicNanos::NEVER,
                        valid: validity(lives_for),
                    },
                    None,
                )
            }
            LookupOutcome::Load(LoadLease { token, .. }) => {
                return CacheLookup::Load(FillRight::Token(token));
            }
            LookupOutcome::Wait { at_most } => return CacheLookup::Wait { at_most },
            LookupOutcome::Absent => return CacheLookup::Absent,
        };
        let (cached, needs_refresh) = (CachedRef::from(Arc::new(cached)), refresh.is_some());
        if let (Some(near), true) = (&self.near, validator.is_some()) {
            ticket.if_unchanged(|| near.insert(ticket.key().clone(), Arc::clone(cached.copy())));
        }
        let fill_right = refresh.map(|LoadLease { token, .. }| FillRight::Token(token));
        if needs_refresh || cached.soft <= sent {
            CacheLookup::Stale { cached, fill_right }
        } else {
            CacheLookup::Fresh(cached)
        }
    }
}
