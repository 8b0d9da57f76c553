//! Tests of `verify` that need simulated time or types of Rust. `tests/scenarios` has the others.

use std::collections::HashSet;

use scatterhoard_client::Cache;
use scatterhoard_client::cache::BuildError;
use tokio::time::sleep;

use super::log::Log;
use super::source::Row;
use super::world::{MS, SECOND, World, load, load_by};

#[tokio::test(start_paused = true)]
async fn the_share_of_hits_is_verified_and_one_mismatch_is_logged() {
    let log = Log::default();
    let _guard = log.listen();
    let world = World::new();
    let cache = world.alone_with(|cache| cache.verify(0.25));
    load(&cache, 1).await.unwrap();
    world.source.write(1, Row::Stored);
    for _ in 0..400 {
        assert_eq!(load(&cache, 1).await.unwrap(), Some(1));
        sleep(30 * MS).await;
    }
    sleep(6 * SECOND).await;
    let counts = cache.cache().stats().verify_counts();
    assert!((70..130).contains(&counts.verifications), "{counts:?}");
    assert_eq!(counts.mismatches, counts.verifications);
    assert_eq!(log.warnings().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_changes_back_is_no_mismatch() {
    let _guard = Log::default().listen();
    let world = World::new();
    let expiring = world.process_with(|cache| cache.verify(1.0).jitter(0.0)).cache;
    let permanent = world.process_with(|cache| cache.verify(1.0).forever()).cache;
    for cache in [expiring, permanent, world.alone_with(|cache| cache.verify(1.0))] {
        let cache = cache.cache();
        for (is_replaced, mismatches) in [(true, 0), (false, 1)] {
            cache.set(&1, 10).await.unwrap();
            sleep(SECOND).await;
            assert_eq!(load_by(cache, MS, Ok(Some(11))).await.unwrap(), Some(10));
            sleep(4 * SECOND).await;
            if is_replaced {
                cache.set(&1, 10).await.unwrap();
            }
            sleep(2 * SECOND).await;
            assert_eq!(cache.stats().verify_counts().mismatches, mismatches);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn values_are_compared_as_the_cache_returns_them() {
    let _guard = Log::default().listen();
    // Each set has its own order.
    let row = |count, ratio: f64| (HashSet::<u16>::from_iter(0..count), ratio);
    let cache = Cache::<u64, _>::builder("row").cluster(World::new().store.link());
    let cache = cache.verify(1.0).build().unwrap();
    for (count, ratio, mismatches) in [(2000, 0.5, 0), (2000, f64::NAN, 0), (2001, f64::NAN, 1)] {
        cache.set(&1, row(2000, ratio)).await.unwrap();
        cache
            .get_or_load(&1, async move || Ok::<_, String>(Some(row(count, ratio))))
            .await
            .unwrap();
        sleep(6 * SECOND).await;
        assert_eq!(cache.stats().verify_counts().mismatches, mismatches);
    }
    assert_eq!(cache.stats().verify_counts().verifications, 3);
}

#[tokio::test(start_paused = true)]
async fn a_verification_that_hangs_frees_its_place() {
    let cache = World::new().alone_with(|cache| cache.verify(1.0).verify_concurrency(1));
    let cache = cache.cache();
    cache.set(&1, 10).await.unwrap();
    for duration in [3600 * SECOND, MS] {
        load_by(cache, duration, Ok(Some(10))).await.unwrap();
        sleep(11 * SECOND).await;
    }
    assert_eq!(cache.stats().verify_counts().verifications, 1);
}

#[test]
fn invalid_settings_of_verify_are_named() {
    for (share, count) in [(-0.1, 1), (5.0, 1), (f64::NAN, 1), (0.5, 0)] {
        let cache = Cache::<u64, u64>::builder("n").near_bytes(1000);
        let built = cache.verify(share).verify_concurrency(count).build();
        assert!(matches!(built, Err(BuildError::Setting(text)) if text.starts_with("verify")));
    }
}
