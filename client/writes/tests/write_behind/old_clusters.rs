//! Clusters whose version is below 5, which workers and updates need.

use std::time::Duration;

use scatterhoard_pending::{Reply, Request, WorkerId};
use scatterhoard_writes::{Counter, Row, TransactionalSink as _, Worker, WriteError, Writes};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Delivery};
use crate::database::Database;
use crate::log::Log;

/// The replies of a node that waits for the upgrade, and of one that cannot decode the request.
const CODES: [&str; 2] = ["UPGRADE", "ERR"];

const ADVICE: &str = "workers need cluster version 5: upgrade all nodes, then run `hoard upgrade`";

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

async fn like(writes: &Writes, id: i64, count: i64) -> Result<(), WriteError> {
    writes.add(Counter::new("posts", "likes").row("id", id), count).await
}

#[tokio::test(start_paused = true)]
async fn only_the_update_of_a_shared_request_fails() {
    for code in CODES {
        let (cluster, database) = (Cluster::new(), Database::default());
        cluster.refuse_version_5(code);
        let writes = Writes::builder(cluster.clone()).build();
        database.insert(post(1));
        let update = writes.update(post(1), [("likes", 100)]);
        let results = tokio::join!(like(&writes, 1, 5), update, like(&writes, 1, 1));
        let refusal = WriteError::NeedsUpgrade(format!("{code} not yet"));
        assert_eq!(results, (Ok(()), Err(refusal), Ok(())));

        cluster.upgrade();
        let worker = Worker::builder(&writes, database.clone()).table("posts").start();
        assert_eq!(worker.flush_and_shutdown(soon()).await.unwrap().failures, 0);
        assert_eq!(database.number(&post(1), "likes"), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_asks_for_the_upgrade_and_then_finishes_the_batches_of_an_old_worker() {
    for code in CODES {
        let (cluster, database, log) = (Cluster::new(), Database::default(), Log::start());
        cluster.refuse_version_5(code);
        let writes = Writes::builder(cluster.clone()).build();
        // The old worker has confirmed neither batch, and has committed only the first.
        for (id, is_committed) in [(1, true), (7, false)] {
            let bucket = format!("default:{}", post(id).bucket().number());
            database.insert(post(id));
            like(&writes, id, 1).await.unwrap();
            let worker = WorkerId(u64::MAX);
            let take =
                Request::Take { worker, lease_ms: 5000, rows_max: 9, bytes_max: 999, error: "" };
            let Reply::Batch(batch) = cluster.apply(&bucket, take) else { panic!("no batch") };
            database.fence(&bucket, batch.token).await.unwrap();
            if is_committed {
                database.write(&bucket, &batch).await.unwrap();
            }
            like(&writes, id, 10).await.unwrap();
        }
        let likes = || [1, 7].map(|id| database.number(&post(id), "likes"));

        // Another error comes first, and must not hide the advice.
        cluster.set_fault(|_| Delivery::NotSent);
        cluster.upgrade();
        let worker = Worker::builder(&writes, database.clone()).table("posts").start();
        sleep(Duration::from_secs(1)).await;
        cluster.refuse_version_5(code);
        cluster.set_fault(|_| Delivery::Done);
        sleep(Duration::from_secs(90)).await;
        assert_eq!((likes(), worker.failing_buckets()), ([1, 0], 64));
        assert_eq!(log.count(ADVICE), 2, "once a minute");

        cluster.upgrade();
        writes.wait_until_written(soon()).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        assert_eq!((likes(), worker.failing_buckets()), ([11, 11], 0));
        assert_eq!(worker.report().possibly_repeated_operations, 0);
        assert_eq!(cluster.errors(), "", "`hoard queues` would show outdated advice");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_fails_and_leaves_the_operations_in_the_queue() {
    let cluster = Cluster::new();
    cluster.refuse_version_5("UPGRADE");
    let writes = Writes::builder(cluster.clone()).build();
    like(&writes, 1, 1).await.unwrap();
    let worker = Worker::builder(&writes, Database::default()).table("posts").start();
    assert_eq!(worker.flush_and_shutdown(soon()).await.unwrap_err().buckets_count, 64);
    assert_eq!(cluster.pending_rows(), 1);
}
