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

use super::world::{self, World};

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
        Ok::<_, String>(ids.into_iter().map(|id| (id, Ok(id))).collect())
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

    filter.is_down.store(true, Ordering::Relaxed);
    let stored = versions.store(&3, 0, AfterStore::Remove).await;
    assert!(matches!(stored, Err(SourceError::Filter(Error::NotDone(_)))), "{stored:?}");
    assert_eq!(world.source.newest(3), 0, "nothing was written");
}
