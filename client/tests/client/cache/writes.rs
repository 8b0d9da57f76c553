//! Tests of writes to the levels, and to a data source with caches.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use scatterhoard_client::cache::{AfterStore, PutOptions, SourceError};
use scatterhoard_client::{Cache, Error};
use tokio::time::{sleep, timeout};

use super::near::Map;
use super::world::{MS, World, drop_after, load, load_by};
use crate::near::fake_level::FakeLevel;

#[tokio::test(start_paused = true)]
async fn conditions_hold_or_nothing_is_done() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let cache = cache.cache();
        cache.remove(&1).await.unwrap();
        assert!(!cache.set_with(&1, 1, PutOptions::new().if_present()).await.unwrap());
        assert!(cache.set_with(&1, 2, PutOptions::new().if_absent()).await.unwrap());
        assert!(!cache.set_with(&1, 3, PutOptions::new().if_absent()).await.unwrap());
        assert!(cache.set_with(&1, 4, PutOptions::new().if_present()).await.unwrap());
        assert!(!cache.compare_and_set(&1, &2, 5).await.unwrap());
        assert!(cache.compare_and_set(&1, &4, 6).await.unwrap());
        assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&6));
        assert!(cache.remove(&1).await.unwrap());
        assert!(!cache.remove(&1).await.unwrap());
        assert!(!cache.compare_and_set(&1, &6, 7).await.unwrap());
        // For conditions, a negative entry counts as no value.
        assert_eq!(load_by(cache, MS, Ok(None)).await.unwrap(), None);
        assert!(!cache.set_with(&1, 8, PutOptions::new().if_present()).await.unwrap());
        assert!(cache.set_with(&1, 9, PutOptions::new().if_absent()).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_are_not_lost() {
    let world = World::new();
    let processes = [world.process(), world.process_near()];
    let updates = (0..20).map(|number| {
        let cache = processes[number % 2].cache.cache();
        async move {
            for _ in 0..5 {
                // Retry after too many conflicts.
                while cache
                    .update(&1, |count| Some(count.map_or(1, |count| count + 1)))
                    .await
                    .is_err()
                {
                    sleep(MS).await;
                }
            }
        }
    });
    join_all(updates).await;
    assert_eq!(processes[0].cache.cache().get(&1).await.unwrap().as_deref(), Some(&100));

    let alone = world.alone();
    for _ in 0..100 {
        alone.cache().update(&1, |count| Some(count.map_or(1, |count| count + 1))).await.unwrap();
    }
    assert_eq!(alone.cache().get(&1).await.unwrap().as_deref(), Some(&100));
    assert_eq!(alone.cache().update(&1, |_| None).await.unwrap(), None);
    assert_eq!(alone.cache().get(&1).await.unwrap().as_deref(), Some(&100));
}

#[tokio::test(start_paused = true)]
async fn a_tag_invalidates_its_values_and_their_loads_in_progress() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let cache = cache.cache();
        for key in 2..6 {
            let tags = if key % 2 == 0 { ["even"] } else { ["odd"] };
            assert!(cache.set_with(&key, key, PutOptions::new().tags(tags)).await.unwrap());
        }
        assert!(cache.exists(&2).await.unwrap() && cache.exists(&3).await.unwrap());
        let tagged = scatterhoard_client::LoadOptions::new().tags(["even"]);
        let slow = cache.get_or_load_with(&8, tagged, || async {
            sleep(50 * MS).await;
            Ok::<_, String>(Some(8))
        });
        let invalidate = async {
            sleep(20 * MS).await;
            cache.invalidate_tag("even").await.unwrap();
        };
        let (slow, ()) = tokio::join!(slow, invalidate);
        assert_eq!(slow.unwrap().as_deref(), Some(&8));
        let exists =
            join_all((2..9).map(|key| async move { cache.exists(&key).await.unwrap() })).await;
        assert_eq!(exists, [false, true, false, true, false, false, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_source_write_leaves_the_old_value_in_all_caches() {
    let world = World::new();
    let (process, near) = (world.process(), world.process_near());
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    assert_eq!(load(&near.cache, 1).await.unwrap(), Some(1));
    world.source.fails_percent.store(100, Ordering::Relaxed);
    for after in [AfterStore::Remove, AfterStore::Load] {
        let failed = process.cache.store(&1, 0, after).await;
        assert!(matches!(failed, Err(SourceError::Source(_))));
    }
    assert!(matches!(near.cache.remove(&1).await, Err(SourceError::Source(_))));
    assert_eq!(process.cache.cache().get(&1).await.unwrap().as_deref(), Some(&1));
    assert_eq!(near.cache.cache().get(&1).await.unwrap().as_deref(), Some(&1));
    assert_eq!(world.source.newest(1), 1);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_write_is_read_by_all_processes() {
    let world = World::new();
    let (one, other) = (world.process(), world.process());
    for (after, cached) in [(AfterStore::Remove, false), (AfterStore::Load, true)] {
        one.cache.store(&1, 0, after).await.unwrap();
        let newest = world.source.newest(1);
        assert_eq!(other.cache.cache().exists(&1).await.unwrap(), cached);
        assert_eq!(load(&other.cache, 1).await.unwrap(), Some(newest));
    }
    one.cache.remove(&1).await.unwrap();
    assert_eq!(load(&other.cache, 1).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_writer_leaves_no_old_value() {
    let world = World::new();
    let process = world.process();
    assert_eq!(load(&process.cache, 1).await.unwrap(), Some(1));
    *world.source.duration_max.lock() = 100 * MS;
    for steps in 0..40 {
        let write = process.cache.store(&1, 0, AfterStore::Remove);
        let _result = timeout(steps * 5 * MS, write).await;
        sleep(500 * MS).await;
        let newest = world.source.newest(1);
        assert_eq!(load(&process.cache, 1).await.unwrap(), Some(newest));
    }
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "what waits for a lock must not hold up the others")]
async fn a_tag_invalidates_a_value_that_is_being_inserted() {
    let near = Map::<u64, u64>::new();
    let cache =
        Cache::<u64, u64>::builder("n").near(Arc::<Map<_, _>>::clone(&near)).build().unwrap();
    let red = PutOptions::new().tags(["red"]);
    // With key 1 the tag index has 1,023 keys. At 1,024 it removes keys that are no longer cached.
    for key in 2..1024 {
        cache.set_with(&key, key, red.clone()).await.unwrap();
    }
    let (others, its_tag) = (cache.clone(), red.clone());
    near.before_keeping(1, move || {
        let (done, one_is_done) = mpsc::channel();
        // Several keys: some of them share a lock with key 1, and have to wait.
        for key in 2000..2016 {
            let (cache, red, done) = (others.clone(), its_tag.clone(), done.clone());
            std::thread::spawn(move || {
                let set = cache.set_with(&key, key, red).now_or_never();
                assert!(set.expect("it waits for nobody").unwrap());
                let _ = done.send(());
            });
        }
        one_is_done.recv().expect("one of them shares no lock with it");
    });
    cache.set_with(&1, 1, red).await.unwrap();
    assert!(cache.exists(&1).await.unwrap());
    cache.invalidate_tag("red").await.unwrap();
    assert!(!cache.exists(&1).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_pending_clear_hides_all_values_from_its_cache() {
    let process = World::new().process_near();
    let cache = process.cache.cache();
    cache.set(&1, 10).await.unwrap();
    process.link.set_down(true);
    assert!(cache.clear().await.is_err());
    process.link.set_down(false);
    assert_eq!(cache.get(&1).await, Ok(None));
    assert_eq!(cache.pending_invalidations(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_write_does_not_overtake_a_later_clear() {
    let process = World::new().process();
    let cache = process.cache.cache();
    process.link.set_delay(500 * MS);
    assert!(drop_after(1, cache.set(&1, 10)).await.is_none());
    process.link.set_delay(MS);
    cache.clear().await.unwrap();
    sleep(1000 * MS).await;
    assert_eq!(cache.get(&1).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_level_without_prefixes_refuses_to_clear_and_keeps_working() {
    let cache = Cache::<u64, u64>::builder("n").cluster(FakeLevel::new(MS)).build().unwrap();
    assert!(matches!(cache.clear().await, Err(Error::WrongServer(_))));
    assert_eq!(cache.pending_invalidations(), 0);
}
