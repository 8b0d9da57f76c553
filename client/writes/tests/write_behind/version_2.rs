//! Operations that need cluster version 2: multiplications, and statements with a value.

use std::time::Duration;

use scatterhoard_client::ids::Id;
use scatterhoard_pending::{Refusal, Reply, Request, WorkerId};
use scatterhoard_writes::{Counter, Row, Statement, Value, Worker, Writes};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::database::Database;

fn post() -> Row<'static> {
    Row::new("posts", [("id", 17)]).expect("valid")
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(3)
}

#[tokio::test(start_paused = true)]
async fn a_multiplication_is_written_by_a_new_worker_while_an_old_one_is_running() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let writes = Writes::builder(cluster.clone()).build();
    let likes = Counter::new("posts", "likes").row("id", Id::from_bits(17).unwrap());
    database.insert(post());
    writes.add(likes.clone(), 1).await.unwrap();
    writes.mul(likes.clone(), 2).await.unwrap();
    writes.add(likes, 3).await.unwrap();

    let bucket = format!("default:{}", post().bucket().number());
    let old_worker = async {
        loop {
            let (worker, lease_ms, bytes_max) = (WorkerId(u64::MAX), 5000, u32::MAX);
            let take = Request::Take { worker, lease_ms, rows_max: 1000, bytes_max, error: "" };
            let reply = cluster.apply(&bucket, take);
            assert!(!matches!(reply, Reply::Batch(_)), "it cannot decode it");
            assert_ne!(reply, Reply::Refused(Refusal::LeaseLost));
            sleep(Duration::from_millis(100)).await;
        }
    };
    let _worker = Worker::builder(&writes, database.clone()).table("posts").start();
    tokio::select! {
        biased;
        () = old_worker => {}
        written = writes.wait_until_written(soon()) => written.unwrap(),
    }
    assert_eq!(database.number(&post(), "likes"), 5);
}

#[tokio::test(start_paused = true)]
async fn a_row_with_a_delayed_statement_has_the_value_that_was_stored_with_it() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let writes = Writes::builder(cluster.clone()).build();
    let sql = "INSERT INTO posts (id, likes) VALUES (?, ?)";
    let insert = Statement::new(sql).bind(17).bind(40).delay(Duration::from_secs(60));
    let _worker = Worker::builder(&writes, database.clone()).table("posts").statement(sql).start();
    writes.put_with(post(), [("likes", 40)], insert).await.unwrap();
    writes.add(Counter::new("posts", "likes").row("id", 17), 2).await.unwrap();

    let row = post();
    let read = |bucket: String| std::future::ready(Ok::<_, String>(database.read(&row, &bucket)));
    for written in [0, 42] {
        sleep(Duration::from_secs(40)).await;
        assert_eq!(database.number(&row, "likes"), written);
        assert_eq!(writes.load(&row, read).await.unwrap().unwrap()["likes"], Value::Int(42));
    }
}
