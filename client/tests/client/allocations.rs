//! Allocation tests: a hit allocates nothing, except in moka. Allocations are counted per thread.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use scatterhoard_client::cache::{Builder, Cache};
use scatterhoard_client::level::near::{Moka, NearLevel, Quick, ThreadCached};

use super::near::fake_level::FakeLevel;

/// Number of hits for which allocations are counted.
const HITS_COUNT: u64 = 10_000;

/// Moka records reads in memory that it allocates once for some hundred of them.
const MOKA_ALLOCATIONS_MAX: u64 = 100;

/// Behind a per-thread cache, each 32nd hit reads the shared level.
const SHARED_READ_EVERY: u64 = 32;

/// Checks the allocations of hits, with and without a cluster level.
async fn check(
    cache: impl Fn(Builder<String, Vec<u8>>) -> Builder<String, Vec<u8>>,
    allocations_max: u64,
) {
    let cluster = FakeLevel::new(Duration::from_secs(3600));
    cluster.answer_probe();
    check_cache(cache(Cache::builder("article")), allocations_max).await;
    check_cache(cache(Cache::builder("article")).cluster(cluster), allocations_max).await;
}

async fn check_cache(cache: Builder<String, Vec<u8>>, allocations_max: u64) {
    let cache = cache.forever().build().expect("a level");
    let key = "article:12345".to_owned();
    cache.set(&key, vec![7; 100]).await.expect("it is set");
    // The first read may need the cluster level.
    let _value = cache.get(&key).await.expect("a value");
    let hit = || {
        let found = cache.get(&key).now_or_never().expect("a hit is ready at once");
        assert_eq!(found.expect("a hit").expect("a value")[0], 7);
    };
    // Until the key is in the per-thread cache, and the counters of this thread are allocated.
    for _ in 0..100 {
        hit();
    }
    // The same with a borrowed key, which creates no owned key.
    let hit_by_text = || {
        let found = cache.get_or_load("article:12345", async || Err::<_, String>("a hit".into()));
        let found = found.now_or_never().expect("a hit is ready at once");
        assert_eq!(found.expect("a hit").expect("a value")[0], 7);
    };
    for hit in [&hit as &dyn Fn(), &hit_by_text] {
        let hits = cache.stats().counts().near.hits;
        let allocations = allocation_counter::measure(|| (0..HITS_COUNT).for_each(|_| hit()));
        assert_eq!(cache.stats().counts().near.hits, hits + HITS_COUNT);
        assert!(allocations.count_total <= allocations_max, "{allocations:?}");
    }
}

/// Checks the allocations of hits in this near level.
async fn check_level<L>(level: impl Fn() -> L, allocations_max: u64)
where
    L: NearLevel<String, Vec<u8>>,
{
    check(|cache| cache.near(Arc::new(level())), allocations_max).await;
}

#[tokio::test]
async fn a_hit_allocates_nothing() {
    check_level(|| Quick::with_bytes_max(1 << 20), 0).await;
    check_level(|| ThreadCached::new(Quick::with_bytes_max(1 << 20), 1 << 14), 0).await;
}

#[tokio::test]
async fn a_hit_in_moka_allocates_no_more_than_moka_does() {
    check_level(|| Moka::with_bytes_max(1 << 20), MOKA_ALLOCATIONS_MAX).await;
    let behind_thread_cache = MOKA_ALLOCATIONS_MAX / SHARED_READ_EVERY + 1;
    check(|cache| cache.near_bytes(1 << 20), behind_thread_cache).await;
}

#[tokio::test]
async fn a_hit_that_is_reported_allocates_nothing() {
    let cluster = FakeLevel::new(Duration::from_secs(3600));
    cluster.answer_probe();
    let near = Arc::new(ThreadCached::new(Quick::with_bytes_max(1 << 20), 1 << 14));
    let builder = Cache::<String, u8>::builder("article").near(near).cluster(Arc::clone(&cluster));
    let cache = builder.forever().build().expect("a level");
    cache.set("key", 7).await.expect("it is set");
    for _ in 0..10 {
        cache.get("key").await.expect("a value");
    }
    let round = || std::iter::from_fn(|| cluster.hits.take(<[u8]>::to_vec)).flatten().collect();
    let _earlier: Vec<_> = round();
    let hit = || assert!(cache.get("key").now_or_never().is_some());
    assert_eq!(allocation_counter::measure(hit).count_total, 0);
    assert_eq!(round(), [b"article:key"]);
}
