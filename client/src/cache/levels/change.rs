//! Changes of the cluster level. **An invalidation that has begun is completed**, even if its caller is dropped.
//!
//! Each change holds a [`Change`] while it runs. If it ends without an answer, the guard queues an invalidation
//! for [retries](crate::cache::invalidation_retry). A write is never retried, but it
//! [continues without its caller](crate::cache::detached).

use std::slice;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use tokio_util::sync::CancellationToken;

use super::{ClusterTier, Levels};
use crate::Error;
use crate::cache::Key;
use crate::cache::detached::WriteCall;
use crate::cache::invalidation_retry::{ChangeNumber, Target};
use crate::level::{ClusterLevel, Entry, SetCondition};

/// A change in progress. Invalidates the near level when it is dropped.
struct Change<'a, K: Key, V: Send + Sync + 'static> {
    levels: &'a Levels<K, V>,
    near: NearKeys<'a, K>,
    target: Target,
    number: ChangeNumber,
    /// True if the target must be invalidated in the background.
    needs_retry: bool,
}

/// The keys that a change removes from the near level.
enum NearKeys<'a, K> {
    One(&'a K),
    /// Also for a tag: only the cluster level knows its keys, and its invalidations arrive later.
    All,
    /// Another change of the same call removes them, or there are none.
    None,
}

impl<K: Key, V: Send + Sync + 'static> Levels<K, V> {
    /// Removes the value of a key from all levels. The removal begins with this call, not with the first poll.
    /// If the cluster level does not confirm it, it is retried in the background.
    pub(crate) fn remove<'a>(
        &'a self,
        key: &'a K,
    ) -> impl Future<Output = Result<bool, Error>> + Send + 'a {
        let name = self.prefix.name(key);
        let change =
            self.begin(NearKeys::One(key), Target::Key(name.clone()), self.pending.next_number());
        async move {
            match &self.cluster {
                Some(cluster) => {
                    self.invalidate(vec![change], async { cluster.level.remove(&name).await }).await
                }
                None => Ok(self.get_near(key).is_some_and(|cached| cached.value.is_some())),
            }
        }
    }

    /// Adds a key to the Bloom filter, before it is written to the source.
    ///
    /// # Errors
    /// It was not added, and [`Self::add_to_filter`] could not make up for that.
    pub(crate) async fn prepare_filter(&self, key: &K) -> Result<(), Error> {
        let Some(filter) = &self.filter else { return Ok(()) };
        match self.write_cluster(filter.insert(key.name())).await {
            Err(error)
                if error.is_unavailable() && self.cluster.is_some() && !self.pending.is_full() =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Adds a key to the Bloom filter, after it was written to the source. It begins and is retried as [`Self::remove`].
    pub(crate) fn add_to_filter(
        &self,
        key: &K,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<'_, K, V> {
        let addition = self.filter.as_ref().map(|filter| {
            let (item, number) = (key.name(), self.pending.next_number());
            let change = self.begin(NearKeys::None, Target::Absence(item.clone()), number);
            self.invalidate(vec![change], filter.insert(item))
        });
        OptionFuture::from(addition).map(|result| result.unwrap_or(Ok(())))
    }

    /// Invalidates all entries with one of these tags, with retries as in [`Self::remove`].
    pub(crate) async fn invalidate_tags(
        &self,
        cluster: &ClusterTier<V>,
        tags: &[Bytes],
    ) -> Result<(), Error> {
        let number = self.pending.next_number();
        let changes = tags.iter().enumerate().map(|(index, tag)| {
            let near = if index == 0 { NearKeys::All } else { NearKeys::None };
            self.begin(near, Target::Tag(tag.clone()), number)
        });
        let changes = changes.collect();
        self.invalidate(changes, async { cluster.level.invalidate_tags(tags).await }).await
    }

    /// Removes all entries, with retries as in [`Self::remove`].
    pub(crate) async fn clear(&self) -> Result<(), Error> {
        let Some(cluster) = &self.cluster else {
            self.inflight.change_all(|| self.near.iter().for_each(|near| near.clear()));
            return Ok(());
        };
        let change = self.begin(NearKeys::All, Target::All, self.pending.next_number());
        let request = async { cluster.level.invalidate_prefix(self.prefix.as_bytes()).await };
        self.invalidate(vec![change], request).await
    }

    async fn invalidate<T>(
        &self,
        mut changes: Vec<Change<'_, K, V>>,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let request = async {
            for change in &changes {
                change.wait_for_turn().await;
            }
            request.await
        };
        let result = self.write_cluster(request).await;
        changes.iter_mut().for_each(|change| change.record(result.as_ref().map(|_| true)));
        result
    }

    /// Sets a key. Returns true if the condition was met.
    pub(crate) async fn set(
        &self,
        level: &dyn ClusterLevel,
        key: &K,
        (name, entry): &(Bytes, Entry),
        condition: &SetCondition,
        call: &WriteCall,
    ) -> Result<bool, Error> {
        let mut change = self.begin(NearKeys::One(key), Target::Key(name.clone()), call.number);
        change.needs_retry = match condition {
            SetCondition::Always | SetCondition::Present => true,
            // The stored value may be one that this write must leave.
            SetCondition::Absent | SetCondition::Equal(_) => false,
        };
        let request = async {
            // The condition must not see a value whose removal is pending.
            if !matches!(condition, SetCondition::Always) && self.pending.has_key(name) {
                level.remove(name).await?;
                self.pending.confirm(&change.target, call.number);
            }
            level.set(name, entry, condition).await
        };
        let result = self.write_in_turn(slice::from_ref(&change), call, request).await;
        let result = result.unwrap_or(Ok(false));
        // A write that depends on the old value completes no removal of it.
        let replaces = matches!(condition, SetCondition::Always | SetCondition::Absent);
        change.end_write(result.as_ref().map(|&is_written| is_written && replaces), call);
        result
    }

    /// Sets each key to the entry at its position, with results in their order.
    pub(crate) async fn set_many(
        &self,
        level: &dyn ClusterLevel,
        keys: &[K],
        entries: &[(Bytes, Entry)],
        call: &WriteCall,
    ) -> Vec<Result<(), Error>> {
        let mut changes = Vec::with_capacity(keys.len());
        for (key, (name, _)) in keys.iter().zip(entries) {
            changes.push(self.begin(NearKeys::One(key), Target::Key(name.clone()), call.number));
        }
        let request = async { Ok(level.set_many(entries).await) };
        let Some(results) = self.write_in_turn(&changes, call, request).await else {
            changes.into_iter().for_each(|change| change.end_write(Ok(false), call));
            return Vec::new();
        };
        let mut results = results.unwrap_or_else(|error| vec![Err(error); keys.len()]);
        results.resize_with(keys.len(), || {
            Err(Error::BadReply("fewer outcomes than keys".to_owned()))
        });
        for (change, result) in changes.into_iter().zip(&results) {
            change.end_write(result.as_ref().map(|()| true), call);
        }
        results
    }

    /// Sends a write after the earlier detached ones. `None`: it was [superseded](WriteCall::is_superseded).
    async fn write_in_turn<T>(
        &self,
        changes: &[Change<'_, K, V>],
        call: &WriteCall,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<Result<T, Error>> {
        let superseded = CancellationToken::new();
        let request = async {
            for change in changes {
                change.wait_for_turn().await;
            }
            if call.is_superseded() {
                // Without a result, which the breaker would count.
                superseded.cancel();
                std::future::pending::<()>().await;
            }
            request.await
        };
        superseded.run_until_cancelled(self.write_cluster(request)).await
    }

    /// Removes all values from the near level, and invalidates all in-flight reads.
    pub(super) fn clear_near(&self) {
        self.inflight.invalidate_all();
        if let Some(near) = &self.near {
            near.clear();
        }
    }

    fn begin<'a>(
        &'a self,
        near: NearKeys<'a, K>,
        target: Target,
        number: ChangeNumber,
    ) -> Change<'a, K, V> {
        Change { levels: self, near, target, number, needs_retry: true }
    }
}

impl<K: Key, V: Send + Sync + 'static> Change<'_, K, V> {
    async fn wait_for_turn(&self) {
        self.levels.pending.detached.wait_for(&self.target, self.number).await;
    }

    /// A caller that gets the error of its write decides itself about the old value.
    fn end_write(mut self, is_written: Result<bool, &Error>, call: &WriteCall) {
        self.needs_retry &= call.is_detached();
        // An invalid reply does not show that the value was replaced.
        if !matches!(is_written, Err(Error::BadReply(_))) {
            self.record(is_written);
        }
    }

    fn record(&mut self, is_changed: Result<bool, &Error>) {
        match is_changed {
            Ok(true) | Err(Error::BadReply(_)) => {
                self.levels.pending.confirm(&self.target, self.number)
            }
            Err(error) if !self.target.is_refused_by(error) => return,
            Ok(false) | Err(_) => {}
        }
        self.needs_retry = false;
    }
}

impl<K: Key, V: Send + Sync + 'static> Drop for Change<'_, K, V> {
    fn drop(&mut self) {
        if let (true, Some(cluster)) = (self.needs_retry, &self.levels.cluster) {
            self.levels.pending.add(&cluster.level, self.target.clone(), self.number);
        }
        match self.near {
            NearKeys::One(key) => self.levels.invalidate_near(key),
            NearKeys::All => self.levels.clear_near(),
            NearKeys::None => {}
        }
    }
}
