//! Producers: shared requests, errors of the network, and full buckets.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scatterhoard_pending::{PRODUCER_IDLE_MS, Request, RequestV2, Row};
use scatterhoard_writes::{Counter, List, Value, Worker, WriteError, Writes};
use tokio::time::{Instant, advance, timeout};

use crate::cluster::{Cluster, Delivery};
use crate::database::Database;

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_to_a_bucket_share_a_request() {
    let cluster = Cluster::new();
    let writes = Writes::builder(cluster.clone()).build();
    let likes = Counter::new("posts", "likes");
    for result in join_all((0..100).map(|_| writes.add(likes.row("id", 17), 1))).await {
        assert_eq!(result, Ok(()));
    }
    assert_eq!(cluster.writes_count(), 1);
    assert_eq!(cluster.pending_rows(), 1);
}

#[tokio::test(start_paused = true)]
async fn long_operations_are_divided_into_several_requests() {
    let cluster = Cluster::new();
    cluster.set_bytes_max(10 << 20);
    let writes = Writes::builder(cluster.clone()).build();
    let tags = List::new("posts", "tags").row("id", 17);
    let long = "x".repeat(60_000);
    for result in join_all((0..30).map(|_| writes.push(tags.clone(), &*long))).await {
        assert_eq!(result, Ok(()));
    }
    assert_eq!(cluster.writes_count(), 2);
    let too_long = "x".repeat(2_000_000);
    assert_eq!(writes.push(tags, &*too_long).await, Err(WriteError::Invalid));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_name_is_an_error_of_the_write() {
    let writes = Writes::builder(Cluster::new()).build();
    for likes in [Counter::new("po'sts", "likes"), Counter::new("posts", "1")] {
        assert!(writes.add(likes.row("id", 17), 1).await.is_err());
    }
    let likes = Counter::new("posts", "likes");
    assert!(matches!(writes.add(likes.row("i d", 17), 1).await, Err(WriteError::InvalidRow(_))));
    writes.add(likes.row("id", 17), i64::MAX).await.expect("fits");
    assert_eq!(writes.add(likes.row("id", 17), 1).await, Err(WriteError::Overflow));
}

/// Requests and replies are lost at random. Each acknowledged addition must be counted once, each one in doubt at most once,
/// and no other.
#[tokio::test(start_paused = true)]
async fn acknowledged_writes_are_counted_once_on_a_bad_network() {
    for seed in 0..50 {
        let (cluster, database) = (Cluster::new(), Database::default());
        database.insert(post(17));
        let mut random = StdRng::seed_from_u64(seed);
        cluster.set_fault(move |_| match random.random_range(0..10) {
            0..4 => Delivery::Done,
            4 | 5 => Delivery::NotSent,
            6 | 7 => Delivery::RequestLost,
            _ => Delivery::ReplyLost,
        });
        let writes = Writes::builder(cluster.clone()).timeout(Duration::from_millis(200)).build();
        let likes = Counter::new("posts", "likes");
        let (mut acknowledged, mut in_doubt) = (0, 0);
        for _ in 0..50 {
            for result in join_all((0..3).map(|_| writes.add(likes.row("id", 17), 1))).await {
                match result {
                    Ok(()) => acknowledged += 1,
                    Err(WriteError::InDoubt(_)) => in_doubt += 1,
                    Err(WriteError::NotDone(_)) => {}
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
        }
        let writes = Writes::builder(cluster.for_process()).build();
        let worker = Worker::builder(&writes, database.clone()).table("posts").start();
        while cluster.pending_rows() > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        worker.shutdown(Instant::now() + Duration::from_secs(1)).await;
        let counted = database.number(&post(17), "likes");
        let expected = acknowledged..=acknowledged + in_doubt;
        assert!(expected.contains(&counted), "seed {seed}: {counted} instead of {expected:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_was_removed_registers_again() {
    let (cluster, (registered, registrations)) = (Cluster::new(), std::sync::mpsc::channel());
    cluster.set_fault(move |request| {
        if matches!(request, RequestV2::V1(Request::Register)) {
            registered.send(()).expect("the test is running");
        }
        Delivery::Done
    });
    let [writes, other] = [(); 2].map(|()| Writes::builder(cluster.clone()).build());
    let likes = Counter::new("posts", "likes");
    writes.add(likes.row("id", 17), 1).await.expect("the first one registers");
    advance(Duration::from_millis(2 * PRODUCER_IDLE_MS)).await;
    other.add(likes.row("id", 17), 1).await.expect("its registration removes the idle one");
    writes.add(likes.row("id", 17), 1).await.expect("registers again");
    assert_eq!(registrations.try_iter().count(), 3);
}

/// Fills the bucket of a row with operations on it.
async fn fill_bucket(writes: &Writes, cluster: &Cluster) {
    cluster.set_bytes_max(10_000);
    while writes.push(List::new("posts", "tags").row("id", 17), TAG).await.is_ok() {}
}

/// Longer than the space that remains in a full bucket.
const TAG: &str = "a tag that is so long that a bucket is full after a few dozens of them";

#[tokio::test(start_paused = true)]
async fn a_write_to_a_full_bucket_fails_or_waits() {
    let (cluster, database) = (Cluster::new(), Database::default());
    database.insert(post(17));
    let writes = Writes::builder(cluster.clone()).build();
    fill_bucket(&writes, &cluster).await;
    let tags = List::new("posts", "tags").row("id", 17);
    assert_eq!(writes.push(tags.clone(), TAG).await, Err(WriteError::Full));

    let waiting = Writes::builder(cluster.clone()).wait_when_full().build();
    assert_eq!(waiting.push(tags.clone(), TAG).await, Err(WriteError::Full), "no worker");
    let worker = Worker::builder(&writes, database).table("posts").start();
    waiting.push(tags, TAG).await.expect("the worker makes space");
    worker.shutdown(Instant::now() + Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_a_write_goes_to_the_database_unless_its_row_has_pending_operations() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let writes = Writes::builder(cluster.clone()).build();
    fill_bucket(&writes, &cluster).await;
    let direct = Writes::builder(cluster.clone());
    let direct = direct.write_directly_when_full(Arc::new(database.clone())).build();
    let bucket = post(17).bucket();
    let other = (18..).find(|&id| post(id).bucket() == bucket).expect("there are 64 buckets");
    let columns = [("likes", Value::Int(5)), ("text", "x".repeat(1000).into())];
    direct.put(post(other), columns).await.expect("written directly");
    assert_eq!(database.number(&post(other), "likes"), 5);
    let tags = List::new("posts", "tags").row("id", 17);
    assert_eq!(direct.push(tags, TAG).await, Err(WriteError::Full));
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_cannot_register_acts_as_configured_for_a_full_queue() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let builder = || Writes::builder(cluster.clone());
    builder().build().put(post(17), [("likes", 1)]).await.expect("accepted");
    cluster.set_fault(|_| Delivery::Refused);
    let start = Instant::now();
    assert_eq!(builder().build().delete(post(18)).await, Err(WriteError::Full));
    let direct = builder().write_directly_when_full(Arc::new(database.clone())).build();
    direct.put(post(18), [("likes", 5)]).await.expect("written directly");
    assert_eq!((database.number(&post(18), "likes"), start.elapsed()), (5, Duration::ZERO));
    // It must not overtake the pending operation.
    assert_eq!(direct.put(post(17), [("likes", 2)]).await, Err(WriteError::Full));
    assert_eq!(database.number(&post(17), "likes"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_producer_continues_after_its_task_died() {
    let cluster = Cluster::new();
    let writes = Writes::builder(cluster.clone()).build();
    let like = || writes.add(Counter::new("posts", "likes").row("id", 17), 1);
    like().await.expect("accepted");
    let buckets = cluster.for_process();
    cluster.set_fault(move |request: &RequestV2<'_>| {
        buckets.apply(&format!("default:{}", post(17).bucket().number()), request.clone());
        panic!("a panic for the test");
    });
    assert!(matches!(like().await, Err(WriteError::InDoubt(_))));
    cluster.set_fault(|_| Delivery::Done);
    assert_eq!(timeout(Duration::from_secs(60), like()).await, Ok(Ok(())));
    assert_eq!(cluster.statistics()[0].operations_count, 3, "no sequence number is used again");
}
