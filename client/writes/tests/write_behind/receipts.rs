//! Receipts that the cluster does not expect: a shared queue name, and a database or cluster that has lost writes.

use std::time::Duration;

use scatterhoard_pending::{Request, RequestV2, WorkerId};
use scatterhoard_writes::{Counter, SqlSink, WaitError, Worker, WorkerReport, Writes};
use tokio::time::{Instant, sleep};

use crate::application::{Application, row};
use crate::cluster::{Cluster, Delivery};
use crate::database::Database;
use crate::log::Log;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) const POSTS: &str =
    "CREATE TABLE posts (id bigint PRIMARY KEY, likes bigint); INSERT INTO posts VALUES (1, 0)";

pub(crate) async fn like(writes: &Writes) {
    let likes = Counter::new("posts", "likes").row("id", 1).with_group(0);
    writes.add(likes, 1).await.expect("accepted");
}

fn queue() -> (Cluster, Writes) {
    let cluster = Cluster::new();
    (cluster.clone(), Writes::builder(cluster).build())
}

fn database() -> Database {
    let database = Database::default();
    database.insert(row("posts", 1));
    database
}

async fn work(writes: &Writes, database: &Database) -> WorkerReport {
    sleep(SECOND).await;
    let worker = Worker::builder(writes, database.clone()).table("posts").start();
    sleep(3 * SECOND).await;
    worker.shutdown(Instant::now() + SECOND).await
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_another_queue_of_its_name_has_overtaken_becomes_dead_letters() {
    let [(cluster, first), (_, second)] = [queue(), queue()];
    let database = database();
    like(&first).await;
    let take =
        Request::Take { worker: WorkerId(1), lease_ms: 1, rows_max: 9, bytes_max: 999, error: "" };
    cluster.apply(&format!("default:{}", row("posts", 1).bucket().number()), take);
    like(&second).await;
    work(&second, &database).await;

    assert_eq!(work(&first, &database).await.rejected_rows, 1);
    assert_eq!(
        first.wait_until_written(Instant::now() + SECOND).await,
        Err(WaitError::DeadLetters(1))
    );
    let error = cluster.errors();
    assert!(error.starts_with("possibly written") && error.contains("same queue name"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn operations_that_an_old_snapshot_brings_back_are_counted() {
    let (cluster, writes) = queue();
    let database = database();
    like(&writes).await;
    like(&writes).await;
    let snapshot = cluster.snapshot();
    assert_eq!(work(&writes, &database).await.possibly_repeated_operations, 0);
    cluster.restore(&snapshot);
    assert_eq!(work(&writes, &database).await.possibly_repeated_operations, 2);
    assert!(cluster.errors().contains("written twice"), "{}", cluster.errors());

    cluster.lose_buckets();
    like(&writes).await;
    assert_eq!(work(&writes, &database).await.possibly_repeated_operations, 0, "it is new");
}

#[tokio::test(start_paused = true)]
async fn loads_work_again_after_the_database_has_lost_batches() {
    for may_query in [true, false] {
        let (cluster, writes) = queue();
        let database = database();
        let mut of_worker = cluster.for_process();
        of_worker.may_query = may_query;
        let of_worker = Writes::builder(of_worker).build();
        let worker = Worker::builder(&of_worker, database.clone()).table("posts").start();
        like(&writes).await;
        sleep(30 * SECOND).await;
        assert_eq!(worker.report().outdated_receipts, 0);

        database.lose_receipts();
        let post = row("posts", 1);
        let read =
            |bucket: String| std::future::ready(Ok::<_, String>(database.read(&post, &bucket)));
        writes.load(&post, read).await.expect_err("it could be a lagging replica");
        sleep(11 * SECOND).await;
        writes.load(&post, read).await.expect("the receipt was raised");
        assert_eq!((worker.report().outdated_receipts, worker.report().failures), (1, 0));
        assert!(cluster.errors().contains("has lost batches"), "{}", cluster.errors());
    }
}

#[tokio::test]
async fn the_next_batch_does_not_hide_lost_ones() {
    for app in Application::all(POSTS).await {
        let worker = app.worker(&app.sink, &["posts"]).start();
        like(&app.writes).await;
        app.wait_until(|| app.cluster.pending_rows() == 0).await;
        app.run("UPDATE scatterhoard_batches SET number = number - 1").await;
        like(&app.writes).await;
        assert_eq!(app.finish(worker).await.outdated_receipts, 1);
        assert_eq!(app.select("likes", "posts").await, "2");

        app.run("DELETE FROM scatterhoard_batches").await;
        let worker = app.worker(&app.sink, &["posts"]).start();
        app.wait_until(|| worker.report().outdated_receipts == 1).await;
        app.finish(worker).await;
        app.sink
            .load_with_pending(&app.writes, &row("posts", 1))
            .await
            .expect("raised at the start");
    }
}

#[tokio::test]
async fn a_committed_batch_whose_receipt_is_gone_is_not_repeated_silently() {
    const DROP_ALL: &str = "DROP TABLE scatterhoard_batches; DROP TABLE scatterhoard_replays; \
        DROP TABLE scatterhoard_migrations";
    for app in Application::all_in_one_schema(POSTS).await {
        // The first one also hits the first batch of the bucket.
        for (change, repeated) in
            [(DROP_ALL, 1), ("DELETE FROM scatterhoard_batches", 1), ("SELECT 1", 0)]
        {
            app.run("UPDATE posts SET likes = 0").await;
            like(&app.writes).await;
            app.cluster.set_fault(|request| match request {
                RequestV2::V1(Request::Confirm { .. }) => Delivery::NotSent,
                _ => Delivery::Done,
            });
            let worker = app.worker(&app.sink, &["posts"]).start();
            app.wait_until(|| worker.report().operations == 1).await;
            worker.shutdown(Instant::now() + 40 * SECOND).await;
            app.cluster.set_fault(|_| Delivery::Done);

            app.run(change).await;
            let report = app.flush(&SqlSink::connect(&app.url()).await.unwrap(), "posts").await;
            assert_eq!(app.select("likes - 1", "posts").await, repeated.to_string());
            assert_eq!(report.possibly_repeated_operations, repeated, "{change}");
        }
    }
}

#[tokio::test]
async fn a_first_batch_with_initial_values_is_no_repetition() {
    let app = Application::sqlite(POSTS).await;
    let likes = Counter::new("posts", "likes").row("id", 2).or_insert([("likes", 0)]);
    app.writes.add(likes, 1).await.expect("accepted");
    let report = app.flush(&app.sink, "posts").await;
    assert_eq!((report.operations, report.possibly_repeated_operations), (1, 0));
}

#[tokio::test]
async fn dropped_receipts_stop_only_batches_and_only_until_a_restart() {
    for app in Application::all_in_one_schema(POSTS).await {
        let log = Log::start();
        app.run("DROP TABLE scatterhoard_batches").await;
        app.sink.put::<()>(row("posts", 1), [("likes", 7)]).await.expect("it needs no receipt");
        let worker = app.worker(&app.sink, &["posts"]).start();
        like(&app.writes).await;
        app.wait_until(|| app.cluster.errors().contains("a restart creates")).await;
        SqlSink::connect(&app.url()).await.unwrap();
        assert_eq!(log.count("scatterhoard_batches was dropped"), 1);
        assert_eq!(app.finish(worker).await.possibly_repeated_operations, 0, "it has only waited");
        assert_eq!(app.select("likes", "posts").await, "8");
    }
}

#[tokio::test]
async fn batches_wait_with_the_cause_while_their_receipts_are_out_of_reach() {
    let app = Application::postgres_in_public(POSTS).await;
    app.run(
        "CREATE ROLE worker; GRANT ALL ON ALL TABLES IN SCHEMA public TO worker; CREATE SCHEMA other; \
         ALTER TABLE scatterhoard_batches OWNER TO worker",
    )
    .await;
    let log = Log::start();
    let worker = app.worker(&app.connect("options[role]=worker").await, &["posts"]).start();
    like(&app.writes).await;
    for (change, cause, repair) in [
        (
            "ALTER TABLE @ OWNER TO app",
            "; grant SELECT",
            "GRANT SELECT, INSERT, UPDATE ON @ TO worker",
        ),
        (
            "ALTER TABLE @ ENABLE ROW LEVEL SECURITY",
            "security policy for table",
            "CREATE POLICY open ON @ USING (true)",
        ),
        (
            "CREATE POLICY shut ON @ AS RESTRICTIVE FOR UPDATE USING (false)",
            "security hides it",
            "DROP POLICY shut ON @",
        ),
        (
            "ALTER TABLE @ SET SCHEMA other",
            "does not exist",
            "ALTER TABLE other.@ SET SCHEMA public",
        ),
    ] {
        app.wait_until(|| app.cluster.pending_rows() == 0).await;
        app.run(&change.replace('@', "scatterhoard_batches")).await;
        like(&app.writes).await;
        app.wait_until(|| app.cluster.errors().contains(cause) && log.count(cause) > 0).await;
        app.run(&repair.replace('@', "scatterhoard_batches")).await;
    }
    let report = app.finish(worker).await;
    assert_eq!((report.outdated_receipts, report.possibly_repeated_operations), (0, 0));
    assert_eq!(app.select("likes", "posts").await, "5");
}

#[tokio::test]
async fn new_receipts_outlast_a_tool_that_empties_the_public_schema_and_never_exist_twice() {
    const TABLES: &str = "pg_class WHERE relkind = 'r' AND relname ~ '^scatterhoard' ORDER BY 1";
    let app = Application::postgres(POSTS).await;
    let own = "scatterhoard_writes.scatterhoard_batches,scatterhoard_writes.scatterhoard_replays";
    assert_eq!(app.select("oid::regclass", TABLES).await, own);
    // The grants of the manual name the views.
    app.run(
        "CREATE ROLE worker; GRANT SELECT, INSERT, UPDATE ON posts, scatterhoard_batches TO worker",
    )
    .await;
    like(&app.writes).await;
    app.flush(&app.connect("options[role]=worker").await, "posts").await;

    app.run("DROP VIEW scatterhoard_batches, scatterhoard_replays").await;
    like(&app.writes).await;
    assert_eq!(app.flush(&app.sink, "posts").await.outdated_receipts, 0);
    // Release 0.1.5 would begin with this.
    app.try_run("CREATE TABLE IF NOT EXISTS scatterhoard_migrations ()").await.unwrap_err();
    SqlSink::connect(&app.url()).await.unwrap();
    assert_eq!(app.select("count(*)", "scatterhoard_batches WHERE number > 0").await, "1");

    let log = Log::start();
    app.run("DROP SCHEMA scatterhoard_writes CASCADE").await;
    SqlSink::connect(&app.url()).await.unwrap();
    assert_eq!((&*app.select("oid::regclass", TABLES).await, log.count("was dropped")), (own, 1));
}

#[tokio::test]
async fn a_role_that_cannot_create_a_schema_keeps_its_receipts_in_public_for_all() {
    let app = Application::postgres(
        "DROP SCHEMA scatterhoard_writes CASCADE; DROP DOMAIN scatterhoard_migrations; \
         CREATE ROLE worker; GRANT CREATE ON SCHEMA public TO worker",
    )
    .await;
    app.connect("options[role]=worker").await;
    SqlSink::connect(&app.url()).await.unwrap();
    assert_eq!(
        app.select("relnamespace::regnamespace", "pg_class WHERE relname = 'scatterhoard_batches'")
            .await,
        "public"
    );
}

/// A queue that has written to each of its buckets.
async fn used_queue() -> (Writes, Database) {
    let (_, writes) = queue();
    let mut database = database();
    database.lists_receipts = true;
    for id in 2..1000 {
        writes.add(Counter::new("posts", "likes").row("id", id), 1).await.expect("accepted");
    }
    assert_eq!(work(&writes, &database).await.batches, 64);
    database.take_calls_count();
    (writes, database)
}

#[tokio::test(start_paused = true)]
async fn idle_buckets_share_one_query_for_their_receipts() {
    let (writes, database) = used_queue().await;
    let worker = Worker::builder(&writes, database.clone()).table("posts").start();
    sleep(51 * SECOND).await;
    assert_eq!(database.take_calls_count(), 6);
    database.lose_receipts();
    sleep(10 * SECOND).await;
    assert_eq!(worker.report().outdated_receipts, 64);
}

#[tokio::test(start_paused = true)]
async fn without_idle_checks_a_restore_is_noticed_at_the_start_and_with_the_next_write() {
    let (writes, database) = used_queue().await;
    database.lose_receipts();
    let worker = Worker::builder(&writes, database.clone()).table("posts").no_idle_checks().start();
    for restores_count in 1..=3 {
        sleep(3 * SECOND).await;
        assert_eq!(worker.report().outdated_receipts, 64 * restores_count);
        database.take_calls_count();
        database.lose_receipts();
        sleep(90 * SECOND).await;
        assert_eq!(database.take_calls_count(), 0);
        like(&writes).await;
    }
}
