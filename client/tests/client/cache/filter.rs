//! Tests of a cache with a Bloom filter.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scatterhoard_client::bloom::{BloomGuard, FilterAnswers, FilterBackend, KeyGuard};
use scatterhoard_client::cache::{AfterStore, SourceError};
use scatterhoard_client::level::{MonotonicNanos, Validator};
use scatterhoard_client::{Cache, Error};
use tokio::time::sleep;

use super::log::Log;
use super::world::{self, SECOND, World};

/// A filter without false positives.
#[derive(Clone, Default)]
struct Exact {
    items: Arc<Mutex<HashSet<Bytes>>>,
    is_down: Arc<AtomicBool>,
}

impl FilterBackend for Exact {
    fn ask<'a>(
        &'a self,
        _: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>> {
        let known = self.items.lock();
        let may_exist = items.iter().map(|item| known.contains(item)).collect();
        let answer = match self.is_down.load(Ordering::Relaxed) {
            true => Err(Error::NotDone("no connection".to_owned())),
            false => Ok(FilterAnswers { may_exist, validator: None }),
        };
        std::future::ready(answer).boxed()
    }

    fn add<'a>(
        &'a self,
        _: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        let add = || {
            let mut known = self.items.lock();
            items.iter().map(|item| known.insert(item.clone())).collect()
        };
        let answer = match self.is_down.load(Ordering::Relaxed) {
            true => Err(Error::NotDone("no connection".to_owned())),
            false => Ok(add()),
        };
        std::future::ready(answer).boxed()
    }

    fn reserve<'a>(&'a self, _: &'a [u8], _: u32, _: f64) -> BoxFuture<'a, Result<(), Error>> {
        std::future::ready(Ok(())).boxed()
    }

    fn may_serve(&self, _: &Validator, _: MonotonicNanos) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_the_filter_excludes_is_not_loaded() {
    let filter = Exact::default();
    let guard = KeyGuard::new(filter.clone(), "filter");
    guard.add(&1).await.unwrap();
    guard.seal().await.unwrap();
    let link = World::new().store.link();
    let cache = Cache::<u64, u64>::builder("n").cluster(link).key_guard(guard.clone()).build();
    let (cache, loads) = (cache.unwrap(), Arc::new(AtomicUsize::new(0)));
    let load = async |key: u64| {
        let loads = Arc::clone(&loads);
        let loader = async move || {
            loads.fetch_add(1, Ordering::Relaxed);
            Ok::<_, String>(Some(key * 10))
        };
        cache.get_or_load(&key, loader).await.unwrap().map(|value| *value)
    };
    assert_eq!((load(1).await, load(2).await, load(2).await), (Some(10), None, None));
    assert_eq!(loads.load(Ordering::Relaxed), 1);

    let many = cache.get_or_load_many(&[1, 2, 3], async |ids: Vec<u64>| {
        Ok::<_, String>(ids.into_iter().map(|id| (id, id)).collect())
    });
    let many: Vec<_> = many.await.into_iter().map(|it| it.unwrap().map(|it| *it)).collect();
    assert_eq!(many, [Some(10), None, None]);

    guard.add_many(&[2]).await.unwrap();
    assert_eq!(load(2).await, Some(20), "nothing was stored for it");
    filter.is_down.store(true, Ordering::Relaxed);
    assert_eq!(load(4).await, Some(40), "nobody knows, so it is loaded");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_added_to_the_filter_before_it_is_stored() {
    let (filter, world) = (Exact::default(), World::new());
    let guard = BloomGuard::new(filter.clone(), "filter");
    guard.seal().await.unwrap();
    let versions = world.process_with(|cache| cache.key_guard(guard.into())).cache;
    assert_eq!(world::load(&versions, 2).await.unwrap(), None);
    versions.store(&2, 0, AfterStore::Remove).await.unwrap();
    assert_eq!(world::load(&versions, 2).await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_store_in_an_outage_writes_and_its_key_reaches_the_filter_later() {
    let (filter, world) = (Exact::default(), World::new());
    let guard = || KeyGuard::new(filter.clone(), "filter");
    guard().seal().await.unwrap();
    let versions =
        world.process_with(|it| it.key_guard(guard()).pending_invalidations_max(1)).cache;
    filter.is_down.store(true, Ordering::Relaxed);
    let stored = versions.store(&3, 0, AfterStore::Remove).await;
    assert!(matches!(stored, Err(SourceError::StillCached(Error::NotDone(_)))), "{stored:?}");
    let beyond_limit = versions.store(&4, 0, AfterStore::Remove).await;
    assert!(matches!(beyond_limit, Err(SourceError::Filter(_))), "{beyond_limit:?}");
    assert_eq!((world.source.newest(3), world.source.newest(4)), (1, 0));

    filter.is_down.store(false, Ordering::Relaxed);
    assert_eq!(world::load(&versions, 3).await.unwrap(), Some(1), "before the retry");
    sleep(5 * SECOND).await;
    assert_eq!(guard().may_exist(&3).await, Ok(true));
    assert_eq!(versions.cache().pending_invalidations(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_filter_is_filled_after_an_outage_at_the_start_and_after_its_loss() {
    let log = Log::default();
    let _guard = log.listen();
    let filter = Exact::default();
    let guard = KeyGuard::<u64, _>::new(filter.clone(), "filter");
    filter.is_down.store(true, Ordering::Relaxed);
    guard.ensure(100, 0.01, async || Ok::<_, String>(0..2500)).await.unwrap();
    filter.is_down.store(false, Ordering::Relaxed);
    for losses_count in 1..=2 {
        assert_eq!((guard.is_sealed().await, guard.may_exist(&2500).await), (Ok(false), Ok(true)));
        sleep(10 * SECOND).await;
        assert_eq!(
            (guard.may_exist(&2499).await, guard.may_exist(&2500).await),
            (Ok(true), Ok(false))
        );
        assert_eq!(log.warnings().iter().filter(|it| it.contains("lost")).count(), losses_count);
        filter.items.lock().clear();
    }
}

#[tokio::test(start_paused = true)]
async fn a_filter_that_is_lost_during_a_fill_is_not_sealed_without_the_keys_of_that_time() {
    let filter = Exact::default();
    let guard = KeyGuard::<u64, _>::new(filter.clone(), "filter");
    let reads_count = AtomicUsize::new(0);
    // Key 2 is added and stored after the first read of the source, and before the loss.
    let keys = move || {
        let is_first = reads_count.fetch_add(1, Ordering::Relaxed) == 0;
        filter.items.lock().retain(|_| !is_first);
        std::future::ready(Ok::<_, String>(if is_first { 1..2 } else { 1..3 }))
    };
    guard.ensure(100, 0.01, keys).await.unwrap();
    assert_eq!((guard.may_exist(&2).await, guard.may_exist(&3).await), (Ok(true), Ok(false)));
}
