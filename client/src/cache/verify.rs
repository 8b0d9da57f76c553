//! Verification: compares a sample of the hits with the results of their loaders, in the background.
//!
//! A difference is normal between a write to the source and its invalidation. So it is a *mismatch* only if one
//! entry was cached before the loader started, and still is after a delay. A verification stores and removes
//! nothing.

use std::sync::{Arc, Once, Weak};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use thread_local::ThreadLocal;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::Instrument as _;

use super::batch::{BatchLoader, take_entry};
use super::error::Reason;
use super::jitter::Jitter;
use super::levels::EntryId;
use super::nested::LoadKind;
use super::settings::CacheSettings;
use super::single_flight::{Loader, SingleFlight, run_in_task};
use super::{Key, SourceEntry};

/// Samples with a difference that wait for their delay. Further differences are not counted.
const SUSPECTS_COUNT_MAX: usize = 1024;

pub(crate) type Equality<V> = fn(&V, &V) -> bool;

/// Returns a result for each sampled key, in their order.
type SampleLoader<V> = BoxFuture<'static, Result<Vec<Result<SourceEntry<V>, Reason>>, Reason>>;

pub(crate) struct Verifier<V> {
    /// A hit is sampled if a random number is below this.
    threshold: u64,
    are_equal: Equality<V>,
    seeds: Jitter,
    /// For each thread, so that hits write to no shared memory.
    random: ThreadLocal<Jitter>,
    loads: Arc<Semaphore>,
    suspects: Arc<Semaphore>,
    warning: Once,
}

impl<V> Verifier<V> {
    pub(crate) fn new(settings: &CacheSettings, are_equal: Equality<V>, seeds: Jitter) -> Self {
        Self {
            threshold: (settings.verify * u64::MAX as f64) as u64,
            are_equal,
            seeds,
            random: ThreadLocal::new(),
            loads: Arc::new(Semaphore::new(
                settings.verify_concurrency.min(Semaphore::MAX_PERMITS),
            )),
            suspects: Arc::new(Semaphore::new(SUSPECTS_COUNT_MAX)),
            warning: Once::new(),
        }
    }

    /// Decides whether to verify a hit.
    #[inline]
    pub(crate) fn samples(&self) -> bool {
        self.threshold > 0 && self.draw()
    }

    #[cold]
    #[inline(never)]
    fn draw(&self) -> bool {
        let random = self.random.get_or(|| Jitter::with_seed(self.seeds.next_random()));
        random.next_random() < self.threshold && self.loads.available_permits() > 0
    }
}

impl<K: Key, V: Send + Sync + 'static> SingleFlight<K, V> {
    /// Verifies a hit that was sampled.
    pub(crate) fn verify(self: &Arc<Self>, key: &K, loader: Loader<V>) {
        self.start_verification(vec![key.clone()], async { Ok(vec![loader().await]) }.boxed());
    }

    /// Samples all these hits or none, so that the loader is called once.
    pub(crate) fn sample_batch<'a>(
        self: &Arc<Self>,
        hits: impl Iterator<Item = &'a K>,
        loader: &BatchLoader<K, V>,
    ) {
        if !self.verifier.samples() {
            return;
        }
        let keys: Vec<_> = hits.cloned().collect();
        let ids = keys.clone();
        let loader = Arc::clone(loader);
        let load = async move {
            let mut batch = loader(ids.clone()).await?;
            Ok(ids.iter().map(|id| take_entry(&mut batch, id)).collect())
        };
        if !keys.is_empty() {
            self.start_verification(keys, load.boxed());
        }
    }

    fn start_verification(self: &Arc<Self>, keys: Vec<K>, loader: SampleLoader<V>) {
        // A near hit needs no runtime.
        let Ok(runtime) = Handle::try_current() else { return };
        let Ok(permit) = Arc::clone(&self.verifier.loads).try_acquire_owned() else { return };
        let cache = Arc::clone(self);
        let verification = async move {
            let suspects = cache.find_differences(keys, loader).await;
            drop(permit);
            if !suspects.is_empty()
                && let Ok(permit) = Arc::clone(&cache.verifier.suspects).try_acquire_owned()
            {
                let delay = sleep(cache.levels.settings.verify_delay);
                let confirmation = Self::confirm(Arc::downgrade(&cache), suspects);
                tokio::spawn(delay.then(|()| confirmation).map(|()| drop(permit)));
            }
        };
        runtime.spawn(verification.instrument(self.levels.parent_span()));
    }

    async fn find_differences(
        &self,
        keys: Vec<K>,
        loader: SampleLoader<V>,
    ) -> Vec<(K, EntryId<V>)> {
        let entries = self.levels.identify(&keys).await;
        let mut suspects = Vec::new();
        if entries.iter().all(Option::is_none) {
            return suspects;
        }
        // Without keys, because no call waits for this loader.
        let scope = self.new_scope(&[], LoadKind::Normal);
        let load = run_in_task(|| scope.enter(loader).boxed(), self.levels.settings.timeout_hard);
        let results =
            load.inspect_err(|error| tracing::debug!(%error, "verification failed")).await;
        for ((key, entry), result) in keys.into_iter().zip(entries).zip(results.unwrap_or_default())
        {
            // A provisional result may change without an invalidation.
            if let (Some((cached, id)), Ok(SourceEntry { value, ttl_max: None })) = (entry, result)
            {
                self.levels.stats.verified();
                let is_equal = match (&cached.value, value) {
                    (Some(cached), Some(loaded)) => self.would_return(cached, &loaded),
                    (cached, loaded) => cached.is_none() && loaded.is_none(),
                };
                suspects.extend((!is_equal).then_some((key, id)));
            }
        }
        suspects
    }

    /// Returns true if the loaded value would come back from the cache as the cached one.
    fn would_return(&self, cached: &V, loaded: &V) -> bool {
        let are_equal = self.verifier.are_equal;
        let has_nan = |value: &V| !are_equal(value, value);
        let Some(cluster) = &self.levels.cluster else {
            return are_equal(cached, loaded) || has_nan(cached) && has_nan(loaded);
        };
        let codec = cluster.format.codec();
        let encode = |value: &V| {
            let mut bytes = Vec::new();
            codec.encode(value, &mut bytes).ok().map(|()| bytes)
        };
        let restored = encode(loaded).and_then(|bytes| codec.decode(bytes.into()).ok());
        let loaded = restored.as_ref().unwrap_or(loaded);
        are_equal(cached, loaded) || {
            let mut encodings = [encode(cached), encode(loaded)];
            if has_nan(cached) {
                // Equal hash tables have the same bytes, in another order.
                encodings.iter_mut().flatten().for_each(|bytes| bytes.sort_unstable());
            }
            encodings[0] == encodings[1]
        }
    }

    async fn confirm(cache: Weak<Self>, suspects: Vec<(K, EntryId<V>)>) {
        let Some(cache) = cache.upgrade() else { return };
        let levels = &cache.levels;
        let (keys, ids): (Vec<_>, Vec<_>) = suspects.into_iter().unzip();
        for (entry, id) in levels.identify(&keys).await.into_iter().zip(ids) {
            if entry.is_some_and(|(_, later)| levels.is_same_entry(&id, &later)) {
                levels.stats.mismatched();
                cache.verifier.warning.call_once(|| {
                    tracing::warn!(
                        cache = levels.name.as_str(),
                        "a cached value differs from the result of its loader: an invalidation is \
                         missing, or the key lacks an input of the loader"
                    );
                });
            }
        }
    }
}
