//! Workers: crashes, expired leases, invalid rows, and a database that is down.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_pending::{Reply, Request, RequestV2, Row, WorkerId};
use scatterhoard_writes::{Counter, SinkError, Statement, Value, Worker, Writes};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Delivery};
use crate::database::Database;

const ROWS_COUNT: i64 = 200;

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

/// A database with posts, and two likes for each of them that are pending.
async fn posts_with_likes() -> (Cluster, Database) {
    let (cluster, database) = (Cluster::new(), Database::default());
    let writes = Writes::builder(cluster.clone()).build();
    let likes = Counter::new("posts", "likes");
    for id in 0..ROWS_COUNT {
        database.insert(post(id));
        for _ in 0..2 {
            writes.add(likes.row("id", id), 1).await.expect("accepted");
        }
    }
    (cluster, database)
}

fn start(cluster: &Cluster, database: &Database) -> Worker {
    let writes = Writes::builder(cluster.clone()).build();
    Worker::builder(&writes, database.clone()).table("posts").concurrency(64).start()
}

async fn wait_until_written(cluster: &Cluster) {
    while cluster.pending_rows() > 0 {
        sleep(Duration::from_millis(100)).await;
    }
}

fn assert_two_likes_each(database: &Database) {
    for id in 0..ROWS_COUNT {
        assert_eq!(database.number(&post(id), "likes"), 2, "post {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_written_once_if_the_worker_is_killed_before_the_confirmation() {
    let (cluster, database) = posts_with_likes().await;
    let killed = cluster.for_process();
    killed.set_fault(|request| match request {
        RequestV2::V1(Request::Confirm { .. }) => Delivery::Never,
        _ => Delivery::Done,
    });
    let first = start(&killed, &database);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(database.number(&post(0), "likes"), 2, "committed");
    assert!(cluster.pending_rows() > 0, "not confirmed");
    let second = start(&cluster.for_process(), &database);
    wait_until_written(&cluster).await;
    assert_two_likes_each(&database);
    drop((first, second));
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_an_expired_lease_cannot_write() {
    let (cluster, mut database) = posts_with_likes().await;
    let second = database.clone();
    let gate = Arc::new(Notify::new());
    database.gate = Some(Arc::clone(&gate));
    // Its transactions stop before they start.
    let network = cluster.for_process();
    let first = start(&network, &database);
    sleep(Duration::from_secs(1)).await;
    // It cannot renew its leases.
    network.set_fault(|_| Delivery::Never);
    let second = start(&cluster.for_process(), &second);
    wait_until_written(&cluster).await;
    let failures = first.report().failures;
    gate.notify_waiters();
    sleep(Duration::from_secs(1)).await;
    assert!(first.report().failures > failures, "it was fenced");
    assert_two_likes_each(&database);
    drop((first, second));
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_its_lease_during_a_long_transaction() {
    let (cluster, mut database) = posts_with_likes().await;
    database.latency = Some(Duration::from_secs(20));
    let workers = [start(&cluster, &database), start(&cluster, &database)];
    sleep(Duration::from_secs(21)).await;
    assert_two_likes_each(&database);
    assert_eq!(workers.map(|worker| worker.report().failures), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_is_reported_and_its_batch_is_left_to_others() {
    let (cluster, database) = posts_with_likes().await;
    let mut hanging = database.clone();
    hanging.gate = Some(Arc::default());
    let writes = Writes::builder(cluster.clone()).build();
    let first = Worker::builder(&writes, hanging).table("posts").start();
    sleep(Duration::from_secs(31)).await;
    assert_eq!(first.report().failures, 4, "one for each permit");
    let error = cluster.statistics().into_iter().find_map(|bucket| bucket.last_error);
    assert_eq!(error.expect("reported").0, "the database did not answer within 30s");
    let _second = start(&cluster, &database);
    sleep(Duration::from_secs(35)).await;
    assert_two_likes_each(&database);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_takes_longer_than_the_timeout_is_written_eventually() {
    let (cluster, mut database) = posts_with_likes().await;
    database.latency = Some(Duration::from_secs(40));
    let _worker = start(&cluster, &database);
    sleep(Duration::from_secs(75)).await;
    assert_two_likes_each(&database);
}

#[tokio::test(start_paused = true)]
async fn written_operations_that_the_cluster_does_not_know_are_counted() {
    let (cluster, mut database) = posts_with_likes().await;
    database.latency = Some(Duration::from_secs(3));
    let worker = start(&cluster, &database);
    sleep(Duration::from_secs(1)).await;
    cluster.lose_buckets();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(worker.report().possibly_repeated_operations, 2 * ROWS_COUNT.cast_unsigned());
}

#[tokio::test(start_paused = true)]
async fn invalid_and_forbidden_rows_become_dead_letters_and_do_not_stop_the_others() {
    let (cluster, database) = posts_with_likes().await;
    let writes = Writes::builder(cluster.clone()).build();
    let full = Row::new("posts", [("id", 1000)]).expect("valid");
    writes.put(full, [("likes", i64::MAX)]).await.expect("accepted");
    let worker = start(&cluster, &database);
    wait_until_written(&cluster).await;
    // The database rejects the sum.
    writes.add(Counter::new("posts", "likes").row("id", 1000), 1).await.expect("accepted");
    writes.add(Counter::new("users", "likes").row("id", 1), 1).await.expect("accepted");
    writes.execute(Statement::new("DELETE FROM users")).await.expect("accepted");
    writes.add(Counter::new("posts", "likes").row("id", 0), 1).await.expect("accepted");
    wait_until_written(&cluster).await;
    assert_eq!(cluster.dead_letters(), 3);
    assert_eq!(database.number(&post(0), "likes"), 3);
    assert_eq!(worker.report().rejected_rows, 3);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_rejection_does_not_affect_a_row_that_was_written_meanwhile() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let writes = Writes::builder(cluster.clone()).build();
    writes.put(post(17), [("likes", i64::MAX)]).await.expect("accepted");
    let (network, valid) = (cluster.for_process(), database.clone());
    let (delayed_to, bucket) = (cluster.clone(), post(17).bucket());
    let mut delayed = None;
    network.set_fault(move |request| match request {
        RequestV2::V1(Request::Reject { token, number, .. }) => {
            let (token, number) = (*token, *number);
            delayed = Some(Request::Reject { token, number, row: post(17), error: "" });
            // From now on, the database accepts the row.
            valid.insert(post(17));
            Delivery::RequestLost
        }
        RequestV2::V1(Request::Release { .. }) => Delivery::RequestLost,
        RequestV2::V1(Request::Confirm { .. }) => {
            if let Some(reject) = delayed.take() {
                delayed_to.apply(&format!("default:{}", bucket.number()), reject);
            }
            Delivery::Done
        }
        _ => Delivery::Done,
    });
    let worker = start(&network, &database);
    wait_until_written(&cluster).await;
    writes.add(Counter::new("posts", "likes").row("id", 17), 1).await.expect("accepted");
    wait_until_written(&cluster).await;
    assert_eq!(database.number(&post(17), "likes"), 1);
    assert_eq!(cluster.dead_letters(), 0);
    assert!(worker.report().failures > 0, "the rejection was delayed");
}

#[tokio::test(start_paused = true)]
async fn a_worker_waits_while_there_is_no_memory_for_another_bucket() {
    let (cluster, database) = posts_with_likes().await;
    let network = cluster.for_process();
    network.set_fault(|_| Delivery::Refused);
    let worker = start(&network, &database);
    sleep(Duration::from_secs(5)).await;
    network.set_fault(|_| Delivery::Done);
    wait_until_written(&cluster).await;
    assert_two_likes_each(&database);
    assert_eq!(worker.report().failures, 0);
}

#[tokio::test(start_paused = true)]
async fn all_rows_are_written_when_the_database_works_again() {
    let (cluster, database) = posts_with_likes().await;
    database.set_down(true);
    let worker = start(&cluster, &database);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.pending_rows(), ROWS_COUNT.cast_unsigned());
    let error = cluster.statistics()[0].last_error.clone().expect("reported");
    assert!(error.0.contains("down"), "{error:?}");
    database.set_down(false);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.pending_rows(), 0);
    assert_two_likes_each(&database);
    assert!(worker.report().failures > 0);
}

/// Adds a like to one post of each bucket, and returns the number of them that each worker has written.
async fn buckets_by_worker(cluster: &Cluster, workers: &[&Worker]) -> Vec<u64> {
    let rows = || workers.iter().map(|worker| worker.report().rows);
    let before: Vec<_> = rows().collect();
    let writes = Writes::builder(cluster.for_process()).build();
    let likes = Counter::new("posts", "likes");
    let mut buckets = HashSet::new();
    for id in (0..ROWS_COUNT).filter(|&id| buckets.insert(post(id).bucket())) {
        writes.add(likes.row("id", id), 1).await.expect("accepted");
    }
    wait_until_written(cluster).await;
    rows().zip(before).map(|(now, before)| now - before).collect()
}

#[tokio::test(start_paused = true)]
async fn workers_share_the_buckets_after_another_one_starts_or_stops() {
    let (cluster, database) = posts_with_likes().await;
    let first = start(&cluster, &database);
    sleep(Duration::from_secs(3)).await;
    let second = start(&cluster, &database);
    sleep(Duration::from_secs(3)).await;
    let shares = buckets_by_worker(&cluster, &[&first, &second]).await;
    assert!(shares.iter().all(|&count| count >= 16), "{shares:?}");
    let third = start(&cluster, &database);
    sleep(Duration::from_secs(3)).await;
    let shares = buckets_by_worker(&cluster, &[&first, &second, &third]).await;
    assert!(shares.iter().all(|&count| count >= 8), "{shares:?}");
    assert_eq!(first.shutdown(Instant::now() + Duration::from_secs(1)).await.failures, 0);
    sleep(Duration::from_secs(3)).await;
    let shares = buckets_by_worker(&cluster, &[&second, &third]).await;
    assert!(shares.iter().all(|&count| count >= 16), "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_database_leaves_the_buckets_to_others_for_a_minute() {
    let (cluster, database) = posts_with_likes().await;
    let first = start(&cluster, &database);
    let unavailable = Database::default();
    unavailable.set_down(true);
    let second = start(&cluster, &unavailable);
    sleep(Duration::from_secs(3)).await;
    buckets_by_worker(&cluster, &[]).await;
    let failures = second.report().failures;
    for _ in 0..5 {
        sleep(Duration::from_secs(5)).await;
        buckets_by_worker(&cluster, &[]).await;
    }
    assert_eq!(second.report().failures, failures);
    unavailable.set_down(false);
    sleep(Duration::from_secs(60)).await;
    let shares = buckets_by_worker(&cluster, &[&first, &second]).await;
    assert!(shares.iter().all(|&count| count >= 16), "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn after_a_shutdown_another_worker_gets_the_leases_immediately() {
    let (cluster, database) = posts_with_likes().await;
    let worker = start(&cluster, &database);
    wait_until_written(&cluster).await;
    let take = || Request::Take {
        worker: WorkerId(1),
        lease_ms: 1000,
        rows_max: 1,
        bytes_max: 1,
        error: "",
    };
    assert!(matches!(cluster.apply("default:0", take()), Reply::Busy { .. }));
    let report = worker.shutdown(Instant::now() + Duration::from_secs(1)).await;
    assert_eq!(report.operations, 2 * ROWS_COUNT.cast_unsigned());
    assert!(matches!(cluster.apply("default:0", take()), Reply::Empty { .. }));
    assert_eq!(worker.shutdown(Instant::now()).await, report);
}

#[tokio::test(start_paused = true)]
async fn a_loaded_row_includes_all_acknowledged_operations_while_they_are_written() {
    let (cluster, database) = posts_with_likes().await;
    let writes = Writes::builder(cluster.clone()).build();
    let worker = Worker::builder(&writes, database.clone()).table("posts");
    let worker = worker.period(Duration::from_millis(7)).start();
    for count in 3..1000 {
        writes.add(Counter::new("posts", "likes").row("id", 0), 1).await.expect("accepted");
        let load = async |bucket: String| {
            let read = database.read(&post(0), &bucket);
            sleep(Duration::from_millis(count % 10)).await;
            Ok::<_, SinkError>(read)
        };
        let row = writes.load(&post(0), load).await.expect("loaded").expect("it exists");
        assert_eq!(row["likes"], Value::Int(count.cast_signed()));
    }
    assert!(worker.report().batches > 100, "batches were written meanwhile");
}
