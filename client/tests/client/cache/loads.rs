//! Single-flight loading tests: one load at a time for a key, and the results of all callers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_client::cache::LoadError;
use scatterhoard_client::level::{ClusterLevel as _, LookupMode, LookupOutcome};
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;

use super::log::Log;
use super::world::{MS, SECOND, World, load, load_by};

#[tokio::test(start_paused = true)]
async fn three_thousand_callers_in_three_processes_cause_one_load() {
    let world = World::new();
    let processes = [world.process(), world.process_near(), world.process_near()];
    let callers = processes.iter().flat_map(|process| (0..1000).map(|_| load(&process.cache, 1)));
    let found = join_all(callers).await;
    assert!(found.iter().all(|found| *found.as_ref().unwrap() == Some(1)));
    assert_eq!(world.loads_count(), 1);
    // The store also gets fewer requests than there are callers.
    assert!(world.requests_count() < 100, "{}", world.requests_count());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_callers_without_a_cluster_cause_one_load() {
    let world = World::new();
    let cache = world.alone();
    let found = join_all((0..1000).map(|_| load(&cache, 1))).await;
    assert!(found.iter().all(|found| *found.as_ref().unwrap() == Some(1)));
    assert_eq!(world.loads_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_loader_is_an_error_for_all_waiters() {
    let world = World::new();
    for cache in [world.process().cache, world.alone()] {
        let cache = cache.cache();
        let panics = || {
            cache.get_or_load(&1, || async {
                sleep(10 * MS).await;
                if true {
                    panic!("no such table");
                }
                Ok::<_, String>(Some(0))
            })
        };
        for end in join_all((0..10).map(|_| panics())).await {
            assert!(matches!(end, Err(LoadError::Panicked(said)) if &*said == "no such table"));
        }
        assert_eq!(load_by(cache, MS, Ok(Some(7))).await.unwrap(), Some(7));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_caller_cancels_no_other_caller() {
    let world = World::new();
    for cache in [world.process().cache, world.alone()] {
        let first = timeout(5 * MS, load_by(cache.cache(), 100 * MS, Ok(Some(7))));
        let second = async {
            sleep(MS).await;
            load_by(cache.cache(), 100 * MS, Ok(Some(8))).await
        };
        let (first, second) = tokio::join!(first, second);
        assert!(first.is_err());
        assert_eq!(second.unwrap(), Some(7), "it is the value of the load that went on");
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_without_waiters_does_not_start() {
    let world = World::new();
    let (process, other) = (world.process(), world.process());
    process.link.set_delay(100 * MS);
    assert!(timeout(Duration::from_micros(10), load(&process.cache, 1)).await.is_err());
    sleep(SECOND).await;
    assert_eq!(world.loads_count(), 0);
    let result = other.link.lookup(b"version:1", LookupMode::Peek).await.unwrap();
    assert_eq!(result.found, LookupOutcome::Absent);
    // Its load lease was released.
    let began = Instant::now();
    assert_eq!(load(&other.cache, 1).await.unwrap(), Some(1));
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_load_beyond_its_timeout_is_aborted_and_the_next_starts_at_once() {
    let world = World::new();
    let process = world.process_with(|cache| cache.timeout_hard(100 * MS));
    let slow = load_by(process.cache.cache(), SECOND, Ok(Some(7))).await;
    assert!(matches!(slow, Err(LoadError::TimedOut(after)) if after == 100 * MS));
    let began = Instant::now();
    assert_eq!(load_by(process.cache.cache(), MS, Ok(Some(8))).await.unwrap(), Some(8));
    assert!(began.elapsed() < 50 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_missing_value_is_cached_for_a_minute() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let before = world.loads_count();
        for _ in 0..10 {
            assert_eq!(load(&cache, 2).await.unwrap(), None);
            assert!(!cache.cache().exists(&2).await.unwrap());
            sleep(5 * SECOND).await;
        }
        assert_eq!(world.loads_count(), before + 1);
        sleep(15 * SECOND).await;
        assert_eq!(load(&cache, 2).await.unwrap(), None);
        assert_eq!(world.loads_count(), before + 2);
        cache.cache().remove(&2).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_cluster_a_load_does_not_undo_a_concurrent_change() {
    let world = World::new();
    let cache = world.alone();
    let slow = load_by(cache.cache(), 100 * MS, Ok(Some(1)));
    let set = async {
        sleep(50 * MS).await;
        cache.cache().set(&1, 2).await.unwrap();
    };
    let (slow, ()) = tokio::join!(slow, set);
    assert_eq!(slow.unwrap(), Some(1));
    assert_eq!(cache.cache().get(&1).await.unwrap().as_deref(), Some(&2));

    let slow = async {
        cache.cache().remove(&1).await.unwrap();
        load_by(cache.cache(), 100 * MS, Ok(Some(1))).await
    };
    let remove = async {
        sleep(50 * MS).await;
        cache.cache().remove(&1).await.unwrap();
        load_by(cache.cache(), MS, Ok(Some(3))).await
    };
    let (slow, after) = tokio::join!(slow, remove);
    assert_eq!((slow.unwrap(), after.unwrap()), (Some(1), Some(3)));
    assert_eq!(cache.cache().get(&1).await.unwrap().as_deref(), Some(&3));
}

#[tokio::test(start_paused = true)]
async fn a_crashed_loader_delays_others_no_longer_than_its_lease() {
    let world = World::new();
    let dead = world.process();
    let mode = LookupMode::Lease { lasts: 500 * MS, stale: true };
    let result = dead.link.lookup(b"version:1", mode).await.unwrap();
    assert!(matches!(result.found, LookupOutcome::Load(_)));
    let others = [world.process(), world.process()];
    let began = Instant::now();
    let found = join_all(others.iter().map(|process| load(&process.cache, 1))).await;
    assert!(found.into_iter().all(|found| found.unwrap() == Some(1)));
    assert!(began.elapsed() < 600 * MS);
    assert_eq!(world.loads_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn earlier_waiters_do_not_load_beside_the_next_lease_holder() {
    let world = World::new();
    let lease = 200 * MS;
    let process = || world.process_with(|cache| cache.timeout_hard(lease).lease(lease));
    let (others, dead) = ([process(), process(), process()], world.process());
    dead.link.set_delay(Duration::ZERO);
    let dies = async {
        // The others have sent their requests, but this process has no delay.
        sleep(MS / 10).await;
        dead.link.lookup(b"version:1", LookupMode::Lease { lasts: lease, stale: true }).await
    };
    let began = Instant::now();
    let loads = join_all(others.iter().map(|process| load(&process.cache, 1)));
    let (found, dead) = tokio::join!(loads, dies);
    assert!(matches!(dead.unwrap().found, LookupOutcome::Load(_)));
    assert!(found.into_iter().all(|found| found.unwrap() == Some(1)));
    assert_eq!(world.loads_count(), 1, "others loaded without a right to");
    assert!(began.elapsed() < lease * 2);
}

#[tokio::test(start_paused = true)]
async fn processes_do_not_call_a_failing_source_in_turn() {
    let world = World::new();
    let processes: Vec<_> = (0..10).map(|_| world.process()).collect();
    let began = Instant::now();
    let loads = processes.iter().map(|it| load_by(it.cache.cache(), SECOND, Err("timeout")));
    assert!(join_all(loads).await.iter().all(Result::is_err));
    assert_eq!(began.elapsed().as_secs(), 3);
}

#[tokio::test(start_paused = true)]
async fn batches_that_expire_at_once_are_not_loaded_in_turn_for_a_minute() {
    let world = World::new();
    let processes: Vec<_> =
        (0..10).map(|_| world.process_with(|it| it.ttl(Duration::ZERO))).collect();
    let loader = async |keys: Vec<u64>| {
        sleep(SECOND).await;
        Ok::<_, String>(keys.into_iter().map(|key| (key, Ok(key))).collect())
    };
    for (pause, load_times) in [(0, 3), (50, 1), (50, 1), (61, 3)] {
        sleep(pause * SECOND).await;
        let began = Instant::now();
        join_all(processes.iter().map(|it| it.cache.cache().get_or_load_many(&[1, 2], loader)))
            .await;
        assert_eq!(began.elapsed().as_secs(), load_times);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_loader_gets_exactly_the_missing_ids_once() {
    let world = World::new();
    for cache in [world.process().cache, world.process_near().cache, world.alone()] {
        let cache = cache.cache();
        for id in 0..100 {
            cache.remove(&id).await.unwrap();
        }
        cache.set(&3, 30).await.unwrap();
        let loaded_ids = Arc::new(Mutex::new(Vec::new()));
        let load = || {
            let loaded_ids = Arc::clone(&loaded_ids);
            cache.get_or_load_many(&[1, 2, 3, 4, 4, 5], move |ids| {
                loaded_ids.lock().extend(ids.iter().copied());
                async move {
                    sleep(10 * MS).await;
                    let loaded = ids.into_iter().filter(|id| *id != 2);
                    let loaded =
                        loaded.map(|id| (id, if id == 4 { Err("no 4") } else { Ok(id * 10) }));
                    Ok::<HashMap<_, _>, &str>(loaded.collect())
                }
            })
        };
        let (one, two) = tokio::join!(load(), load());
        for found in [one, two] {
            let value = |at: usize| found[at].as_ref().unwrap().as_deref().copied();
            assert_eq!(
                (value(0), value(1), value(2), value(5)),
                (Some(10), None, Some(30), Some(50))
            );
            assert!(found[3].as_ref().unwrap_err().to_string().contains("no 4"));
            assert!(found[4].is_err(), "an id that is asked for twice is answered twice");
        }
        loaded_ids.lock().sort_unstable();
        assert_eq!(*loaded_ids.lock(), [1, 2, 4, 5]);
        assert_eq!(cache.get(&5).await.unwrap().as_deref(), Some(&50));
        assert_eq!(cache.get(&4).await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_loader_does_not_load_keys_that_others_load() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    let one = load_by(cache, 50 * MS, Ok(Some(7)));
    let many = async {
        sleep(10 * MS).await;
        let load = cache.get_or_load_many(&[1, 2], |ids| async move {
            assert_eq!(ids, [2]);
            Ok::<_, String>(HashMap::from([(2, Ok(20))]))
        });
        load.await
    };
    let (one, many) = tokio::join!(one, many);
    assert_eq!(one.unwrap(), Some(7));
    let many: Vec<_> = many.into_iter().map(|found| *found.unwrap().unwrap()).collect();
    assert_eq!(many, [7, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_batch_loader_is_an_error_for_each_key() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    let panics = cache.get_or_load_many(&[1, 2], |ids| {
        assert!(ids.is_empty(), "too many");
        async { Ok::<_, String>(HashMap::<_, u64>::new()) }
    });
    let found = panics.await;
    assert!(found.iter().all(|end| matches!(end, Err(LoadError::Panicked(_)))));
    assert_eq!(load_by(cache, MS, Ok(Some(7))).await.unwrap(), Some(7));
}

#[tokio::test(start_paused = true)]
async fn a_loader_that_blocks_its_thread_blocks_no_other_caller() {
    let world = World::new();
    let process = world.process();
    let never = process
        .cache
        .cache()
        .get_or_load(&1, || std::future::pending::<Result<Option<u64>, String>>().boxed());
    assert!(matches!(never.await, Err(LoadError::TimedOut(_))));
}

#[tokio::test(start_paused = true)]
async fn several_keys_are_looked_up_in_one_request() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    process.link.set_delay(Duration::ZERO);
    let pairs = (0..50).map(|id| (id, id * 10)).collect();
    assert!(cache.set_many(pairs).await.iter().all(Result::is_ok));
    let found = cache.get_many(&[7, 50, 8]).await;
    let found: Vec<_> = found.into_iter().map(|found| found.unwrap().map(|found| *found)).collect();
    assert_eq!(found, [Some(70), None, Some(80)]);
}

#[tokio::test(start_paused = true)]
async fn each_read_is_counted_once() {
    let world = World::new();
    let process = world.process_near();
    let cache = process.cache.cache();
    join_all((0..10).map(|_| load(&process.cache, 1))).await;
    let counts = cache.stats().counts();
    assert_eq!((counts.near.hits, counts.near.misses, counts.cluster.misses), (0, 10, 10));
    assert_eq!((counts.misses, counts.loads, counts.load_failures), (10, 1, 0));
    cache.get(&1).await.unwrap();
    cache.get(&1).await.unwrap();
    cache.get(&2).await.unwrap();
    let counts = cache.stats().counts();
    assert_eq!((counts.near.hits, counts.cluster.hits, counts.misses), (1, 1, 11));
    assert_eq!(counts.total().count(), 13);

    let alone = world.alone();
    load(&alone, 1).await.unwrap();
    load(&alone, 1).await.unwrap();
    alone.cache().get(&2).await.unwrap();
    let counts = alone.cache().stats().counts();
    assert_eq!((counts.near.hits, counts.misses, counts.total().count()), (1, 2, 3));
}

tokio::task_local! {
    static TENANT: u64;
}

#[tokio::test(start_paused = true)]
async fn loaders_have_the_task_locals_and_the_span_of_their_caller() {
    let _guard = Log::default().listen();
    let world = World::new();
    for cache in [world.process().cache, world.alone()] {
        let cache = cache.cache();
        let here = |key: u64| async move {
            sleep(10 * MS).await;
            let span = tracing::Span::current().metadata().map(|span| span.name());
            assert_eq!(span, Some("request"));
            Ok::<_, String>(Some(TENANT.get() + key))
        };
        let many = async |keys: Vec<u64>| {
            let next_holder = TENANT.get();
            Ok::<_, String>(keys.into_iter().map(|key| (key, Ok(next_holder + key))).collect())
        };
        let request = async {
            let one = cache.get_or_load(&5, move || here(5)).await.unwrap();
            let many = cache.get_or_load_many(&[6, 7], many).await;
            (one.map(|it| *it), many.into_iter().map(|it| *it.unwrap().unwrap()).collect())
        };
        let request = request.instrument(tracing::info_span!("request"));
        assert_eq!(TENANT.scope(100, request).await, (Some(105), vec![106, 107]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_does_not_depend_on_a_caller_that_is_not_polled() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    let mut slow = Box::pin(load_by(cache, 100 * MS, Ok(Some(7))));
    // The load has begun, and then its caller is not polled.
    assert!(timeout(50 * MS, &mut slow).await.is_err());
    assert_eq!(load_by(cache, MS, Ok(Some(8))).await.unwrap(), Some(7));
    assert_eq!(slow.await.unwrap(), Some(7));
}
