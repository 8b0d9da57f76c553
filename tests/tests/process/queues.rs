//! Queues of pending writes in a cluster of real processes: multiplications, waiting, and flushes.

use std::time::Duration;

use scatterhoard_pending::RowContent;
use scatterhoard_tests::process::{Cluster, Postgres, runtime};
use scatterhoard_writes::{
    BatchNumber, Counter, Row, SqlSink, Statement, Value, WaitError, Worker, Writes,
};
use sqlx::PgPool;
use tokio::time::Instant;

fn post() -> Row<'static> {
    Row::new("posts", [("id", 17)]).expect("valid")
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn multiplications_stay_in_order_while_each_node_is_replaced() {
    let (mut cluster, runtime) = (Cluster::new(3), runtime());
    let writes = runtime.block_on(Writes::connect(cluster.addresses())).expect("it is ready");
    let likes = || Counter::new("posts", "likes").row("id", 17);
    for node in 0..3 {
        runtime.block_on(writes.add(likes(), 1)).expect("accepted");
        runtime.block_on(writes.mul(likes(), 10)).expect("accepted");
        cluster.kill(node);
        cluster.start(node);
        cluster.wait_ready();
    }
    let pending = runtime.block_on(writes.pending(&post())).expect("it is ready");
    let stored = RowContent::from([("likes".to_owned(), Value::Int(5))]);
    let row = pending.combine(Some(stored), BatchNumber(0)).expect("it fits");
    assert_eq!(row.expect("it exists")["likes"], Value::Int(6110));
}

#[test]
fn a_queue_that_is_never_empty_can_be_awaited_and_flushed() {
    let (cluster, postgres) = (Cluster::new(1), Postgres::start());
    runtime().block_on(async {
        let pool = PgPool::connect(&postgres.url()).await.expect("it was started");
        let create = "CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT, views BIGINT)";
        sqlx::query(create).execute(&pool).await.expect("the database is empty");
        let select = || sqlx::query_scalar::<_, i64>("SELECT likes FROM posts").fetch_one(&pool);
        let writes = Writes::connect(cluster.addresses()).await.expect("it is ready");
        let sink = SqlSink::connect(&postgres.url()).await.expect("it was started");

        let (row, sql) = (post(), "INSERT INTO posts (id, likes) VALUES (?, ?)");
        let insert = Statement::new(sql).bind(17).bind(40).delay(Duration::from_secs(1));
        writes.put_with(post(), [("likes", 40)], insert).await.expect("accepted");
        let loaded =
            writes.load(&row, |bucket| sink.load(&row, bucket)).await.expect("it is known");
        assert_eq!(loaded.expect("it exists")["likes"], Value::Int(40));
        let early = writes.wait_until_written(Instant::now() + Duration::from_secs(1)).await;
        assert!(matches!(early, Err(WaitError::Deadline { .. })), "there is no worker: {early:?}");

        let add = |column| writes.add(Counter::new("posts", column).row("id", 17), 1);
        let add_views = async { while add("views").await.is_ok() {} };
        let wait_and_flush = async {
            let worker =
                Worker::builder(&writes, sink.clone()).table("posts").statement(sql).start();
            writes.wait_until_written(deadline()).await.expect("written");
            assert_eq!(select().await.expect("it was inserted"), 40);
            add("likes").await.expect("accepted");
            worker.flush_and_shutdown(deadline()).await.expect("flushed");
            assert_eq!(select().await.expect("it was inserted"), 41);
        };
        tokio::select! {
            () = add_views => panic!("an addition failed"),
            () = wait_and_flush => {}
        }
    });
}
