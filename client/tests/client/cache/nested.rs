//! Tests of loads that depend on other loads. The parent of a key is its tenth, and its value is its depth.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use scatterhoard_client::Cache;
use scatterhoard_client::cache::LoadError;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::world::{MS, World, load_by};

type Depths = Cache<u64, u64>;

fn depth(
    cache: Depths,
    key: u64,
    parent: fn(u64) -> u64,
) -> BoxFuture<'static, Result<u64, LoadError>> {
    let inner = cache.clone();
    let loader = move || async move {
        sleep(20 * MS).await;
        let above = if key < 10 { 0 } else { depth(inner, parent(key), parent).await? };
        Ok::<_, LoadError>(Some(above + 1))
    };
    async move { Ok(*cache.get_or_load(&key, loader).await?.expect("a value")) }.boxed()
}

fn depths(cache: &Depths, keys: Vec<u64>) -> BoxFuture<'static, Result<Vec<u64>, LoadError>> {
    let inner = cache.clone();
    let loader = move |keys: Vec<u64>| {
        let above = depths(&inner, keys.iter().map(|key| key / 10).filter(|&it| it > 0).collect());
        async move {
            sleep(200 * MS).await;
            let mut above = above.await?.into_iter();
            let mut of = |key| if key < 10 { 1 } else { above.next().expect("a parent") + 1 };
            Ok::<_, LoadError>(keys.into_iter().map(|key| (key, Ok(of(key)))).collect())
        }
    };
    let cache = cache.clone();
    async move {
        let found = cache.get_or_load_many(&keys, loader).await;
        found.into_iter().map(|found| Ok(*found?.expect("a value"))).collect()
    }
    .boxed()
}

#[tokio::test(start_paused = true)]
async fn nested_loads_succeed_during_an_outage() {
    let process = World::new().process();
    process.link.set_down(true);
    let cache = process.cache.cache();
    // The parents are also requested directly, behind their children.
    let keys = || (10..50).map(|key| key * 10).chain(10..50);
    let single = join_all(keys().map(|key| depth(cache.clone(), key, |key| key / 10))).await;
    let batches = join_all(keys().map(|key| depths(cache, vec![key, key + 1]))).await;
    for ((key, single), batch) in keys().zip(single).zip(batches) {
        let expected = u64::from(key.ilog10()) + 1;
        assert_eq!((single.unwrap(), batch.unwrap()), (expected, vec![expected; 2]));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_that_need_keys_of_each_other_succeed() {
    let world = World::new();
    let other = World::new();
    let alone = other.alone();
    let shared = other.process().cache;
    let apart = (world.process().cache, world.process().cache);
    for (a, b) in [(alone.clone(), alone), (shared.clone(), shared), apart] {
        let (a, b) =
            tokio::join!(depths(a.cache(), vec![100, 20, 1]), depths(b.cache(), vec![200, 10, 2]));
        assert_eq!([a.unwrap(), b.unwrap()], [[3, 2, 1]; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_needs_its_own_keys_succeeds() {
    let process = World::new().process();
    let keys = (0..15).map(|power| 10_u64.pow(power)).collect();
    assert_eq!(depths(process.cache.cache(), keys).await.unwrap(), Vec::from_iter(1..=15));
    assert_eq!(process.cache.cache().stats().counts().loads, 15);
}

#[tokio::test(start_paused = true)]
async fn a_cycle_in_the_data_fails_after_few_loads() {
    let cache = World::new().process().cache.cache().clone();
    assert!(depth(cache.clone(), 10, |key| key ^ 1).await.is_err());
    assert!(cache.stats().counts().loads <= 4);
}

#[tokio::test(start_paused = true)]
async fn a_batch_succeeds_if_it_holds_the_connection_that_a_nested_load_needs() {
    let cache = World::new().process().cache.cache().clone();
    let pool = Arc::new(Semaphore::new(1));
    let connection = pool.acquire().await.unwrap();
    let other_pool = Arc::clone(&pool);
    let other = cache.get_or_load(&1, async move || other_pool.acquire().await.map(|_| Some(1)));
    let batch = async {
        let result = depths(&cache, vec![10, 11]).await;
        drop(connection);
        result
    };
    let (other, batch) = tokio::join!(other, batch);
    assert_eq!(batch.unwrap(), [2, 2]);
    assert_eq!(other.unwrap().as_deref(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn a_failed_batch_does_not_fail_other_callers() {
    let process = World::new().process();
    let cache = process.cache.cache();
    let loader = |keys: Vec<u64>| async move {
        sleep(200 * MS).await;
        let rows: HashMap<_, _> = keys.iter().map(|&key| (key, Ok(key))).collect();
        if keys.contains(&13) { Err("bad id") } else { Ok(rows) }
    };
    let late = sleep(100 * MS).then(|()| load_by(cache, MS, Ok(Some(1))));
    let (bad, early, late) = tokio::join!(
        biased;
        cache.get_or_load_many(&[1, 2, 13], loader),
        cache.get_or_load_many(&[2], loader),
        late
    );
    assert!(bad.iter().all(Result::is_err));
    assert_eq!(early[0].as_ref().unwrap().as_deref(), Some(&2));
    assert_eq!(late.unwrap(), Some(1));
}
