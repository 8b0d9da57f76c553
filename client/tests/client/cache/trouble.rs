//! Tests with an unavailable cluster level, or with unknown outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use scatterhoard_client::cache::{AfterStore, BreakerSettings, LoadError, SourceError, WriteError};
use scatterhoard_client::{Error, PutOptions};
use tokio::time::{Instant, sleep};

use super::double::BOUND;
use super::log::Log;
use super::source::Row;
use super::world::{MS, SECOND, World, load, load_by};

#[tokio::test(start_paused = true)]
async fn without_the_cluster_values_are_loaded_and_not_stored() {
    let world = World::new();
    let process = world.process_near();
    process.link.set_down(true);
    let version = world.source.write(1, Row::Stored);
    for loads in 1..=10 {
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(version));
        assert_eq!(world.loads_count(), loads);
    }
    assert!(process.cache.cache().get(&1).await.is_err());

    process.link.set_down(false);
    sleep(2 * SECOND).await;
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(version));
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(version));
    assert_eq!(world.loads_count(), 11);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_answers_delays_callers_only_briefly() {
    let world = World::new();
    let process = world.process();
    process.link.faults.hangs.store(true, Ordering::Relaxed);
    for _ in 0..5 {
        let began = Instant::now();
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
        assert!(began.elapsed() < 1100 * MS);
    }
    // From now on the circuit breaker skips the cluster, except for periodic attempts.
    let began = Instant::now();
    for _ in 0..20 {
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    }
    assert!(began.elapsed() < 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn concurrent_callers_share_a_load_without_the_cluster() {
    let world = World::new();
    let process = world.process();
    process.link.set_down(true);
    let found = join_all((0..1000).map(|_| load(&process.cache, 1))).await;
    assert!(found.into_iter().all(|found| found.unwrap() == Some(1)));
    assert_eq!(world.loads_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_during_a_load_without_the_cluster_gets_no_older_value() {
    let world = World::new();
    let process = world.process();
    process.link.set_down(true);
    let early = load_by(process.cache.cache(), 100 * MS, Ok(Some(1)));
    let late = async {
        sleep(50 * MS).await;
        // Written by a process with a connection to the cluster.
        let version = world.source.write(1, Row::Stored);
        (version, load(&process.cache, 1).await.unwrap())
    };
    let (early, (version, late)) = tokio::join!(early, late);
    assert_eq!(early.unwrap(), Some(1));
    assert_eq!(late, Some(version));
}

#[tokio::test(start_paused = true)]
async fn the_number_of_degraded_loads_is_limited() {
    let world = World::new();
    let process = world.process_with(|cache| cache.degraded_loads_max(3));
    process.link.set_down(true);
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let cache = process.cache.cache();
    let loads = (0..30).map(|key| {
        let (running, most) = (Arc::clone(&running), Arc::clone(&most));
        let loader = move || async move {
            most.fetch_max(running.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            sleep(10 * MS).await;
            running.fetch_sub(1, Ordering::Relaxed);
            Ok::<_, String>(Some(key))
        };
        async move { cache.get_or_load(&key, loader).await }
    });
    assert!(join_all(loads).await.into_iter().all(|found| found.is_ok()));
    assert_eq!(most.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn a_failing_source_is_not_called_during_the_breaker_pause() {
    let world = World::new();
    let breaker = BreakerSettings { failures: 3, pause: SECOND };
    let process = world.process_with(|cache| cache.breaker(breaker));
    process.link.set_down(true);
    world.source.fails_percent.store(100, Ordering::Relaxed);
    for _ in 0..3 {
        assert!(matches!(load(&process.cache, 1).await, Err(LoadError::Source(_))));
    }
    for _ in 0..20 {
        assert!(matches!(load(&process.cache, 1).await, Err(LoadError::Rejected(_))));
    }
    assert_eq!(world.loads_count(), 3);
    world.source.fails_percent.store(0, Ordering::Relaxed);
    sleep(SECOND).await;
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn without_the_cluster_near_values_are_served_within_the_bound() {
    let world = World::new();
    let process = world.process_near();
    let cache = process.cache.cache();
    cache.set(&1, 10).await.unwrap();
    sleep(50 * MS).await;
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&10));
    process.link.set_down(true);
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&10));
    sleep(BOUND + 50 * MS).await;
    assert!(cache.get(&1).await.is_err());
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_fill_with_a_lost_reply_is_no_error_and_is_found_later() {
    let world = World::new();
    let process = world.process();
    process.link.faults.fill_replies_lost.store(1, Ordering::Relaxed);
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert_eq!(world.loads_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_with_an_unknown_outcome_is_in_doubt() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    process.link.faults.lost_percent.store(100, Ordering::Relaxed);
    let set = cache.set(&1, 10).await;
    assert!(matches!(set, Err(WriteError::Cluster(Error::InDoubt(_)))));
    assert!(matches!(cache.remove(&1).await, Err(Error::InDoubt(_))));
    let stored = process.cache.store(&1, 0, AfterStore::Remove).await;
    assert!(matches!(stored, Err(SourceError::StillCached(Error::InDoubt(_)))));
    assert_eq!(world.source.newest(1), 2, "it was written");
    process.link.set_down(true);
    assert!(matches!(cache.set(&1, 10).await, Err(WriteError::Cluster(Error::NotDone(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_broken_invalidation_stream_restores_no_old_value() {
    let world = World::new();
    let (near, other) = (world.process_near(), world.process());
    let cache = near.cache.cache();
    cache.set(&1, 10).await.unwrap();
    sleep(50 * MS).await;
    for value in 11..50 {
        let _keeps_a_copy = cache.get(&1).await.unwrap();
        near.link.cut();
        other.cache.cache().set(&1, value).await.unwrap();
        sleep(BOUND).await;
        for _ in 0..10 {
            assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&value));
            sleep(10 * MS).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_answer_is_in_doubt_after_the_timeout() {
    let world = World::new();
    let process = world.process();
    process.link.faults.hangs.store(true, Ordering::Relaxed);
    let cache = process.cache.cache();
    assert!(matches!(cache.set(&1, 1).await, Err(WriteError::Cluster(Error::InDoubt(_)))));
    assert!(matches!(cache.remove(&1).await, Err(Error::InDoubt(_))));
    assert!(matches!(cache.invalidate_tag("tag").await, Err(Error::InDoubt(_))));
    let set = cache.set_many(vec![(1, 1)]).await;
    assert!(matches!(set[0], Err(WriteError::Cluster(Error::InDoubt(_)))));
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_lookup_leaves_no_lease() {
    let world = World::new();
    let process = world.process();
    *process.link.faults.delayed_lookups.lock() = (1, 1500 * MS);
    let began = Instant::now();
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert!(began.elapsed() < 1100 * MS, "the source was asked when the look took too long");
    // The load lease of the late lookup blocks others until its answer arrives, and no longer.
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert!(began.elapsed() < 1600 * MS, "{:?}", began.elapsed());
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert_eq!(world.loads_count(), 2, "the second was stored");
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_batch_lookup_leaves_no_leases() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    let load_all = || async {
        let loader = |ids: Vec<u64>| async move {
            Ok::<_, String>(ids.into_iter().map(|id| (id, Ok(id))).collect())
        };
        let found = cache.get_or_load_many(&[1, 2, 3], loader).await;
        assert!(found.into_iter().all(|found| found.is_ok_and(|found| found.is_some())));
    };
    *process.link.faults.delayed_lookups.lock() = (3, 1500 * MS);
    let began = Instant::now();
    load_all().await;
    load_all().await;
    assert!(began.elapsed() < 1600 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_lookup_of_a_stale_value_leaves_no_lease() {
    let world = World::new();
    let process = world.process_with(|cache| cache.soft_ttl(SECOND));
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    sleep(2 * SECOND).await;
    *process.link.faults.delayed_lookups.lock() = (1, 1500 * MS);
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    sleep(SECOND).await;
    let before = world.loads_count();
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    sleep(100 * MS).await;
    assert_eq!(world.loads_count(), before + 1, "it is loaded anew");
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_removal_is_resent_until_it_is_confirmed() {
    let world = World::new();
    let (writer, reader) = (world.process_near(), world.process_near());
    assert_eq!(load(&writer.cache, 1).await.unwrap(), Some(1));
    assert_eq!(load(&reader.cache, 1).await.unwrap(), Some(1));

    writer.link.set_down(true);
    let stored = writer.cache.store(&1, 0, AfterStore::Remove).await;
    assert!(matches!(stored, Err(SourceError::StillCached(_))));
    let new = world.source.newest(1);
    assert_eq!(writer.cache.cache().pending_invalidations(), 1);
    sleep(30 * SECOND).await;
    assert_eq!(load(&reader.cache, 1).await.unwrap(), Some(1), "nobody could tell it");

    writer.link.set_down(false);
    // The writer never reads the old value, even before the cluster gets the removal.
    assert_eq!(load(&writer.cache, 1).await.unwrap(), Some(new));
    assert!(writer.cache.cache().get(&1).await.is_ok_and(|it| it.is_none_or(|it| *it == new)));
    sleep(6 * SECOND).await;
    assert_eq!(load(&reader.cache, 1).await.unwrap(), Some(new));
    assert_eq!(writer.cache.cache().pending_invalidations(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_value_set_after_a_lost_removal_is_not_removed() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    process.link.set_down(true);
    assert!(cache.remove(&1).await.is_err());
    process.link.set_down(false);
    cache.set(&1, 10).await.unwrap();
    sleep(60 * SECOND).await;
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&10));
}

#[tokio::test(start_paused = true)]
async fn invalidations_beyond_the_limit_clear_the_cache() {
    for is_last_a_tag in [false, true] {
        let world = World::new();
        let process = world.process_with(|cache| cache.pending_invalidations_max(10));
        let (cache, other) = (process.cache.cache(), world.process().cache);
        cache.set_with(&99, 1, PutOptions::new().tags(["tag"])).await.unwrap();
        process.link.set_down(true);
        let keys: Vec<_> = (0..100 - u64::from(is_last_a_tag)).collect();
        assert!(cache.remove_many(&keys).await.iter().all(Result::is_err));
        assert!(!is_last_a_tag || cache.invalidate_tag("tag").await.is_err());
        let pending = cache.pending_invalidations();
        process.link.set_down(false);
        sleep(10 * SECOND).await;
        assert_eq!(other.cache().get(&99).await, Ok(None));
        assert_eq!((pending, cache.pending_invalidations()), (11, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_fail_at_once_while_the_breaker_is_open() {
    let world = World::new();
    let process = world.process();
    process.link.faults.hangs.store(true, Ordering::Relaxed);
    let cache = process.cache.cache();
    for _ in 0..5 {
        assert!(cache.get(&1).await.is_err());
    }
    let began = Instant::now();
    for key in 0..100 {
        assert!(matches!(cache.set(&key, 1).await, Err(WriteError::Cluster(Error::NotDone(_)))));
        assert!(matches!(cache.remove(&key).await, Err(Error::NotDone(_))));
    }
    assert!(began.elapsed() < 100 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_outage_logs_two_warnings_and_counts_its_loads() {
    let log = Log::default();
    let _guard = log.listen();
    let world = World::new();
    let process = world.process();
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    process.link.set_down(true);
    for _ in 0..20 {
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
        sleep(SECOND).await;
    }
    assert_eq!(log.warnings(), ["cluster unavailable; loading values from the source"]);
    process.link.set_down(false);
    sleep(2 * SECOND).await;
    for _ in 0..20 {
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    }
    assert_eq!(log.warnings()[1..], ["cluster available again"]);
    let counts = process.cache.cache().stats().counts();
    assert_eq!((counts.loads, counts.degraded_loads), (21, 20));
}
