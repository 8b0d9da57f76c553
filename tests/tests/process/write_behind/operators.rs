//! An operator's view of write-behind: dead letters in every database, the status, and the port of `hoard-writer`.

use std::process::Command;

use scatterhoard_launch::PortBlock;
use scatterhoard_tests::process::{
    Cluster, Postgres, hoard_path, hoard_writer_path, http_get, runtime, tool, wait_until,
};
use scatterhoard_writes::{Counter, Row, SqlSink, Worker, WriteError, Writes};
use tokio::time::Instant;

use super::{TIMEOUT, create_posts, hoard_queues, insert_posts, select};

async fn flush(writes: &Writes, sink: &SqlSink) {
    let worker = Worker::builder(writes, sink.clone()).table("posts").start();
    worker.flush_and_shutdown(Instant::now() + TIMEOUT).await.expect("flushed");
}

fn assert_several_databases_are_refused(cluster: &Cluster) {
    let http = cluster.ports(0).http().to_string();
    for command in ["drop", "retry"] {
        let output = tool::run(hoard_path(), ["queues", command, "default", "--http", &http]);
        assert!(output.status == Some(1) && output.stderr.contains("0, 1, sharded"), "{output:?}");
    }
}

#[test]
fn dead_letters_of_every_database_are_shown_and_retried() {
    let (cluster, postgres, runtime) =
        (Cluster::with_flags(3, &["--standalone"]), Postgres::start(), runtime());
    let pool = runtime.block_on(create_posts(&postgres));
    runtime.block_on(insert_posts(&pool));
    let run = |sql: &'static str| runtime.block_on(sqlx::raw_sql(sql).execute(&pool)).unwrap();
    let sink = runtime.block_on(SqlSink::connect(&postgres.url())).unwrap();
    // With --standalone, the two ports are swapped.
    let ports = cluster.ports(0);
    let urls = [
        ports.listen().to_string(),
        format!("redis://{}/1", ports.listen()),
        ports.any_key().to_string(),
    ];
    let queues = urls.map(|url| runtime.block_on(Writes::connect([url])).unwrap());
    let add = |writes, column, id: i64| {
        runtime
            .block_on(Writes::add(writes, Counter::new("posts", column).row("id", id), 1))
            .unwrap();
    };
    for writes in &queues {
        (0..9).for_each(|id| add(writes, "views", id));
        runtime.block_on(flush(writes, &sink));
    }
    assert_several_databases_are_refused(&cluster);
    let letters = hoard_queues(&cluster, &["dead-letters", "default"]);
    assert_eq!(
        [" 0\n", " 1\n", " sharded\n"].map(|it| letters.matches(it).count()),
        [9; 3],
        "{letters}"
    );
    let status =
        tool::run(hoard_path(), ["status", "--http", &ports.http().to_string()]).expect_success();
    assert!(
        status.contains("default has dead letters") && !status.contains("all is well"),
        "{status}"
    );

    run("UPDATE scatterhoard_batches SET number = number * 2");
    add(&queues[0], "likes", 0);
    runtime.block_on(flush(&queues[0], &sink));
    run("ALTER TABLE posts ADD views int; UPDATE scatterhoard_batches SET number = number / 2");
    assert_eq!(
        hoard_queues(&cluster, &["retry", "default", "--database", "1"]),
        "9 pending again\n"
    );
    let retried = hoard_queues(&cluster, &["retry", "default", "--all-databases"]);
    assert!(retried.starts_with("18 pending again\n1 remain: the database may have"), "{retried}");
    assert_eq!(
        hoard_queues(&cluster, &["retry", "default", "--possibly-written"]),
        "1 pending again\n"
    );
    queues.iter().for_each(|writes| runtime.block_on(flush(writes, &sink)));
    assert_eq!(runtime.block_on(select(&pool, "SELECT sum(views + likes)::bigint FROM posts")), 28);
}

#[test]
fn dead_letters_do_not_refuse_the_writes_of_another_table() {
    let cluster = Cluster::new(1);
    let postgres = Postgres::start();
    runtime().block_on(async {
        let writes = Writes::connect(cluster.addresses()).await.unwrap();
        let put = |table, id: i64| {
            writes.put(
                Row::new(table, [("id", id)]).unwrap().with_group(0),
                [("text", "x".repeat(9000))],
            )
        };
        for id in 0..40 {
            let _accepted_or_full = put("not_allowed", id).await;
        }
        flush(&writes, &SqlSink::connect(&postgres.url()).await.unwrap()).await;
        assert_eq!(
            [put("not_allowed", 0).await, put("posts", 0).await],
            [Err(WriteError::Full), Ok(())]
        );
    });
}

#[test]
fn the_writer_serves_its_metrics_and_its_health() {
    let cluster = Cluster::new(1);
    let mut postgres = Postgres::start();
    let runtime = runtime();
    runtime.block_on(create_posts(&postgres));
    let ports = PortBlock::reserve();
    let http = ports.ports(0).http();
    let mut command = Command::new(hoard_writer_path());
    command.args([
        "--table",
        "posts",
        "--database",
        &postgres.url(),
        "--http",
        &http.port().to_string(),
    ]);
    let _writer = cluster.start_program("writer", command.arg("--nodes").args(cluster.addresses()));
    let writes = runtime.block_on(Writes::connect(cluster.addresses())).unwrap();
    let like =
        || runtime.block_on(writes.add(Counter::new("posts", "likes").row("id", 1), 1)).unwrap();
    let wait_for = |path, status, text: &str| {
        wait_until(text, TIMEOUT, || {
            http_get(http, path).is_ok_and(|it| it.status == status && it.body.contains(text))
        });
    };
    like();
    wait_for("/metrics", 200, "scatterhoard_worker_operations_total{queue=\"default\"} 1\n");
    postgres.kill();
    like();
    wait_for("/ready", 503, "queue default: 1 of 64 buckets fail; see `hoard queues`\n");
    wait_for("/health", 200, "ok");
    postgres.start_again();
    wait_for("/ready", 200, "ok");
}
