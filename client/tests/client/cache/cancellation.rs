//! Tests of calls that are dropped after they have begun.

use scatterhoard_client::PutOptions;
use tokio::time::sleep;

use super::world::{SECOND, World, drop_after};

#[tokio::test(start_paused = true)]
async fn dropped_invalidations_are_completed_after_an_outage() {
    let world = World::new();
    let writer = world.process_near();
    let reader = world.process();
    let cache = writer.cache.cache();
    let keys: Vec<_> = (0..500).collect();
    cache.set_many(keys.iter().map(|&key| (key, 1)).collect()).await;
    cache.set_with(&0, 1, PutOptions::new().tags(["red"])).await.unwrap();
    drop_after(1, cache.invalidate_tag("red")).await;
    drop_after(1, cache.remove(&1)).await;
    drop_after(1, cache.set(&2, 2)).await;
    drop_after(1, cache.set_many(vec![(3, 2)])).await;
    drop_after(1, cache.remove_many(&keys[4..])).await;
    writer.link.set_down(true);
    sleep(20 * SECOND).await;
    writer.link.set_down(false);
    sleep(10 * SECOND).await;
    for (key, found) in reader.cache.cache().get_many(&keys).await.into_iter().enumerate() {
        assert_ne!(found.unwrap().as_deref(), Some(&1), "key {key}");
    }
    assert_eq!(cache.pending_invalidations(), 0);
}

#[tokio::test(start_paused = true)]
async fn dropped_writes_keep_their_order_and_form_no_queue() {
    let world = World::new();
    let process = world.process();
    let cache = process.cache.cache();
    for value in 1..=20 {
        drop_after(1, cache.set(&1, value)).await;
        drop_after(1, cache.set(&2, value)).await;
    }
    cache.remove(&2).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&20));
    assert_eq!(cache.get(&2).await.unwrap(), None);
    assert_eq!(world.requests_count(), 7, "of each key only the first and the last write");
}

#[tokio::test(start_paused = true)]
async fn an_earlier_write_does_not_confirm_a_later_removal() {
    let process = World::new().process();
    let cache = process.cache.cache();
    let (set, _) = tokio::join!(biased; cache.set(&1, 1), drop_after(1, cache.remove(&1)));
    set.unwrap();
    sleep(SECOND).await;
    assert_eq!(cache.get(&1).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_conditional_write_that_fails_removes_nothing() {
    let process = World::new().process();
    let cache = process.cache.cache();
    cache.set(&1, 1).await.unwrap();
    drop_after(1, cache.set_with(&1, 2, PutOptions::new().if_absent())).await;
    process.link.set_down(true);
    sleep(SECOND).await;
    process.link.set_down(false);
    assert_eq!(cache.get(&1).await.unwrap().as_deref(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn a_conditional_write_follows_a_pending_removal() {
    let process = World::new().process();
    let cache = process.cache.cache();
    cache.set_many(vec![(1, 1), (2, 1)]).await;
    process.link.set_down(true);
    cache.remove_many(&[1, 2]).await;
    process.link.set_down(false);
    assert!(!cache.set_with(&1, 2, PutOptions::new().if_present()).await.unwrap());
    assert!(cache.set_with(&2, 2, PutOptions::new().if_absent()).await.unwrap());
    sleep(SECOND).await;
    assert_eq!(cache.get(&1).await.unwrap(), None);
    assert_eq!(cache.get(&2).await.unwrap().as_deref(), Some(&2));
}
