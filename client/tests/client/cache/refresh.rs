//! Tests of refreshes: keys are reloaded before a caller has to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_client::cache::{PutOptions, Refresh, SourcedCache};
use tokio::time::sleep;

use super::source::{Row, Table, Version};
use super::world::{MS, SECOND, World};

async fn read(cache: &SourcedCache<u64, Version, Table>, refresh: Refresh) -> Option<Version> {
    let source = cache.source().0.clone();
    let found = cache.cache().get_or_load_refreshed(&1, refresh, move || {
        let source = source.clone();
        async move { source.read(1).await }
    });
    found.await.expect("the source answers").as_deref().copied()
}

#[tokio::test(start_paused = true)]
async fn three_processes_cause_one_refresh_per_period() {
    for period in [500 * MS, 5 * SECOND] {
        let world = World::new();
        let processes = [world.process_near(), world.process_near(), world.process()];
        let refresh = Refresh::every(period);
        for _ in 0..20 * 10 {
            for process in &processes {
                assert!(read(&process.cache, refresh).await.is_some());
            }
            sleep(period / 10).await;
        }
        let loads = world.loads_count();
        assert!((16..=24).contains(&loads), "{loads} loads in 20 periods of {period:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refreshed_value_is_never_older_than_a_period_and_its_load() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let refresh = Refresh::every(SECOND).idle(60 * SECOND);
        read(&cache, refresh).await;
        for _ in 0..10 {
            // Without an invalidation.
            let version = world.source.write(1, Row::Stored);
            sleep(SECOND + 200 * MS).await;
            assert_eq!(cache.cache().get(&1).await.unwrap().as_deref(), Some(&version));
        }
        cache.cache().stop_refreshing(&1);
        cache.cache().remove(&1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_without_reads_is_no_longer_refreshed() {
    let world = World::new();
    let process = world.process_near();
    read(&process.cache, Refresh::every(10 * SECOND)).await;
    sleep(200 * SECOND).await;
    assert_eq!(world.loads_count(), 2, "at 0 and 10 seconds, and at 20 it was idle for too long");
    // A new read starts the refreshes again.
    read(&process.cache, Refresh::every(10 * SECOND)).await;
    sleep(15 * SECOND).await;
    assert_eq!(world.loads_count(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_registered_again_uses_its_new_loader() {
    let world = World::new();
    let process = world.process_near();
    let cache = process.cache.cache();
    let refresh = Refresh::every(SECOND).idle(60 * SECOND);
    let loads = Arc::new([const { AtomicUsize::new(0) }; 5]);
    for registration in 0..5 {
        cache.stop_refreshing(&1);
        let loads = Arc::clone(&loads);
        let load = move || {
            loads[registration].fetch_add(1, Ordering::Relaxed);
            async move { Ok::<_, String>(Some(registration as u64)) }
        };
        cache.get_or_load_refreshed(&1, refresh, load).await.unwrap();
        sleep(SECOND / 10).await;
    }
    sleep(10 * SECOND).await;
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&4));
    let loads = loads.each_ref().map(|loads| loads.load(Ordering::Relaxed));
    assert_eq!(loads[..4], [1, 0, 0, 0], "the first was a load that somebody waited for");
    assert!((9..=11).contains(&loads[4]), "{} loads in 10 periods", loads[4]);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_process_stops_no_refresh() {
    let world = World::new();
    let (one, other) = (world.process(), world.process());
    let refresh = Refresh::every(SECOND).idle(1000 * SECOND);
    read(&one.cache, refresh).await;
    read(&other.cache, refresh).await;
    sleep(5 * SECOND).await;
    drop(one);
    let before = world.loads_count();
    sleep(10 * SECOND).await;
    let loads = world.loads_count() - before;
    assert!((8..=12).contains(&loads), "{loads} loads in 10 periods");
}

#[tokio::test(start_paused = true)]
async fn the_number_of_concurrent_refreshes_is_limited() {
    let world = World::new();
    *world.source.duration_max.lock() = Duration::ZERO;
    let process = world.process();
    let running = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let most = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let refresh = Refresh::every(SECOND).idle(60 * SECOND);
    let cache = process.cache.cache();
    let registered = (0..20).map(|key| {
        let (running, most) = (running.clone(), most.clone());
        let load = move || {
            let (running, most) = (running.clone(), most.clone());
            async move {
                use std::sync::atomic::Ordering::Relaxed;
                most.fetch_max(running.fetch_add(1, Relaxed) + 1, Relaxed);
                sleep(20 * MS).await;
                running.fetch_sub(1, Relaxed);
                Ok::<_, String>(Some(key))
            }
        };
        async move { cache.get_or_load_refreshed(&key, refresh, load).await }
    });
    assert!(join_all(registered).await.into_iter().all(|found| found.is_ok()));
    // The twenty callers loaded in parallel; from now on only refreshes count.
    most.store(0, std::sync::atomic::Ordering::Relaxed);
    sleep(10 * SECOND).await;
    assert_eq!(most.load(std::sync::atomic::Ordering::Relaxed), 4);
}

#[tokio::test(start_paused = true)]
async fn refreshes_continue_after_a_set_and_no_caller_waits_for_them() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let refresh = Refresh::every(SECOND).idle(60 * SECOND);
        read(&cache, refresh).await;
        for options in [PutOptions::new(), PutOptions::new().forever()] {
            cache.cache().set_with(&1, 0, options).await.unwrap();
            let (version, loads) = (world.source.write(1, Row::Stored), world.loads_count());
            for _ in 0..120 {
                assert!(cache.cache().exists(&1).await.unwrap());
                sleep(10 * MS).await;
            }
            assert_eq!(cache.cache().get(&1).await.unwrap().as_deref(), Some(&version));
            assert!(world.loads_count() - loads <= 2);
        }
        cache.cache().stop_refreshing(&1);
        cache.cache().remove(&1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn refreshes_replace_a_not_found_of_a_plain_load() {
    let world = World::new();
    for cache in [world.process_near().cache, world.alone()] {
        world.source.write(1, Row::Removed);
        assert_eq!(cache.load(&1).await.unwrap(), None);
        let version = world.source.write(1, Row::Stored);
        assert_eq!(read(&cache, Refresh::every(SECOND)).await, None);
        sleep(SECOND + 200 * MS).await;
        assert_eq!(cache.cache().get(&1).await.unwrap().as_deref(), Some(&version));
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_from_set_keeps_its_tags_during_its_refresh() {
    let world = World::new();
    let process = world.process_near();
    let cache = process.cache.cache();
    cache.set_with(&1, 7, PutOptions::new().tags(["t"])).await.unwrap();
    let slow = || async {
        sleep(SECOND).await;
        Ok::<_, String>(Some(8))
    };
    cache.get_or_load_refreshed(&1, Refresh::every(SECOND).idle(60 * SECOND), slow).await.unwrap();
    sleep(1500 * MS).await;
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&7));
    cache.invalidate_tag("t").await.unwrap();
    // The running refresh is not stored either.
    for _ in 0..2 {
        assert_eq!(cache.get(&1).await.unwrap(), None);
        sleep(700 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_process_refreshes_a_value_from_set() {
    let world = World::new();
    let processes = [world.process_near(), world.process_near(), world.process()];
    processes[0].cache.cache().set(&1, 0).await.unwrap();
    let (version, refresh) = (world.source.write(1, Row::Stored), Refresh::every(SECOND));
    join_all(processes.iter().map(|it| read(&it.cache, refresh))).await;
    sleep(1500 * MS).await;
    assert_eq!(read(&processes[2].cache, refresh).await, Some(version));
    assert_eq!(world.loads_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_removal_during_a_check_does_not_hide_an_existing_row() {
    for offset in 0..40 {
        let world = World::new();
        let (refreshing, other) = (world.process(), world.process());
        other.cache.cache().set(&1, world.source.write(1, Row::Stored)).await.unwrap();
        read(&refreshing.cache, Refresh::every(SECOND)).await;
        sleep(SECOND + (offset * MS).saturating_sub(10 * MS)).await;
        other.cache.cache().remove(&1).await.unwrap();
        let reads = (0..20).map(async |delay| {
            sleep(delay * MS).await;
            other.cache.load(&1).await.unwrap()
        });
        assert!(join_all(reads).await.iter().all(Option::is_some));
    }
}
