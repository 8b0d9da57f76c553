//! Write-behind with real processes and PostgreSQL: nodes, workers and the database are killed while producers write.

mod operators;
mod recorded;

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_client::Cluster as Client;
use scatterhoard_tests::process::{
    Cluster, Postgres, Program, hoard_path, hoard_writer_path, http_get, runtime, sleep_for, tool,
    wait_until,
};
use scatterhoard_writes::{Counter, Row, Statement, WriteError, Writes};
use sqlx::PgPool;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::release::LAST;

const POSTS_COUNT: i64 = 100;
const PRODUCERS_COUNT: u64 = 50;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Additions to the counter of a post.
#[derive(Default)]
struct Additions {
    acknowledged: AtomicI64,
    in_doubt: AtomicI64,
}

#[test]
fn acknowledged_additions_are_counted_once_while_processes_are_killed() {
    count_while_processes_are_killed([hoard_writer_path(); 2], None);
}

/// Runs a worker of each program. Each is killed between a commit and its confirmation. `producer` runs beside the
/// producers of this process.
fn count_while_processes_are_killed(programs: [&Path; 2], producer: Option<&Path>) {
    // Of nodes, of workers and of the database.
    let kills_count = scatterhoard_scale::runs(2, 100) as usize;
    let seed = 20_261_223;
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(3);
    let mut postgres = Postgres::start();
    let runtime = runtime();
    let pool = runtime.block_on(create_posts(&postgres));
    runtime.block_on(insert_posts(&pool));
    let mut writers = HashMap::new();
    for (number, program) in programs.into_iter().enumerate() {
        let (name, writer) = start_writer(program, &cluster, &postgres, number);
        writers.insert(name, (program, writer));
    }

    let additions: Arc<[Additions]> = (0..POSTS_COUNT).map(|_| Additions::default()).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let client = runtime.block_on(Client::connect(cluster.addresses())).expect("it is ready");
    let mut producers: Vec<_> = (0..PRODUCERS_COUNT)
        .map(|number| {
            let writes = Writes::builder(client.clone()).build();
            let (additions, stop) = (Arc::clone(&additions), Arc::clone(&stop));
            runtime.spawn(add_likes(writes, additions, stop, seed + number))
        })
        .collect();
    producers.extend(
        producer
            .map(|path| runtime.spawn_blocking(start_producer(path, &cluster, &additions, &stop))),
    );
    let mut spared = Vec::from(programs);
    for round in 0.. {
        if round >= kills_count && spared.is_empty() {
            break;
        }
        assert!(round < kills_count + 30, "{spared:?} commits no batch");
        let node = random.random_range(0..cluster.len());
        let mut pause = || sleep_for(Duration::from_millis(random.random_range(0..1000)));
        pause();
        let name = runtime.block_on(hold_commit(&pool));
        let (program, writer) = writers.remove(&name).expect("it was started");
        writer.kill();
        spared.retain(|&it| it != program);
        pause();
        cluster.kill(node);
        pause();
        postgres.kill();
        pause();
        cluster.start(node);
        postgres.start_again();
        runtime.block_on(release_commits(&pool));
        let (name, writer) = start_writer(program, &cluster, &postgres, 2 + round);
        writers.insert(name, (program, writer));
        cluster.wait_ready();
    }
    stop.store(true, Ordering::Relaxed);
    for producer in producers {
        runtime.block_on(producer).expect("no task panics");
    }

    check_likes(&written_likes(&runtime, client, &pool), &additions);
}

/// Waits until no addition is pending, and returns the likes of each post.
fn written_likes(runtime: &Runtime, client: Client, pool: &PgPool) -> Vec<i64> {
    let writes = Writes::builder(client).build();
    let is_written = || runtime.block_on(has_no_pending_likes(&writes));
    wait_until("all additions are written", TIMEOUT, is_written);
    let select = sqlx::query_scalar("SELECT likes FROM posts ORDER BY id");
    runtime.block_on(select.fetch_all(pool)).expect("it runs")
}

fn check_likes(likes: &[i64], additions: &[Additions]) {
    let (mut acknowledged_sum, mut in_doubt_sum) = (0, 0);
    for (id, (likes, additions)) in likes.iter().zip(additions).enumerate() {
        let acknowledged = additions.acknowledged.load(Ordering::Relaxed);
        let in_doubt = additions.in_doubt.load(Ordering::Relaxed);
        let expected = acknowledged..=acknowledged + in_doubt;
        assert!(expected.contains(likes), "post {id}: {likes} instead of {expected:?}");
        acknowledged_sum += acknowledged;
        in_doubt_sum += in_doubt;
    }
    println!("{acknowledged_sum} additions acknowledged, {in_doubt_sum} in doubt");
    assert!(acknowledged_sum > 1000, "too little was done to judge");
}

#[test]
fn all_pending_rows_are_written_after_the_database_was_down() {
    const ROWS_COUNT: i64 = 10_000;
    let cluster = Cluster::new(3);
    let mut postgres = Postgres::start();
    let runtime = runtime();
    let pool = runtime.block_on(create_posts(&postgres));
    let _writer = start_writer(hoard_writer_path(), &cluster, &postgres, 0);
    let writes = runtime.block_on(Writes::connect(cluster.addresses())).expect("it is ready");
    let put = |id| writes.put(Row::new("posts", [("id", id)]).expect("valid"), [("likes", id)]);
    let wait_until_written = |count| {
        wait_until("all rows are written", TIMEOUT, || {
            let select = sqlx::query_scalar("SELECT count(*) FROM posts");
            let written: i64 = runtime.block_on(select.fetch_one(&pool)).expect("it runs");
            written == count
        });
    };
    runtime.block_on(put(0)).expect("accepted");
    wait_until_written(1);
    postgres.kill();
    let puts = join_all((1..ROWS_COUNT).map(put));
    assert!(runtime.block_on(puts).iter().all(Result::is_ok));
    sleep_for(Duration::from_secs(30));
    postgres.start_again();
    wait_until_written(ROWS_COUNT);
}

#[test]
fn dead_letters_are_shown_retried_and_dropped() {
    let (cluster, postgres, runtime) = (Cluster::new(1), Postgres::start(), runtime());
    let pool = runtime.block_on(create_posts(&postgres));
    runtime.block_on(insert_posts(&pool));
    let writes = runtime.block_on(Writes::connect(cluster.addresses())).expect("it is ready");
    // The column does not exist yet.
    let views = Counter::new("posts", "views");
    for id in [1, 1, 2] {
        runtime.block_on(writes.add(views.row("id", id), 5)).expect("accepted");
    }
    let metric = |name| queue_metric(&cluster, name);
    assert_eq!(["rows", "operations", "last_error_timestamp_seconds"].map(metric), [2.0, 3.0, 0.0]);
    let table = hoard_queues(&cluster, &[]);
    assert!(table.contains("\ndefault  2     3 "), "{table}");

    let _writer = start_writer(hoard_writer_path(), &cluster, &postgres, 0);
    wait_until("both rows are rejected", TIMEOUT, || metric("dead_letters") == 2.0);
    assert!(metric("last_error_timestamp_seconds") > 1e9);
    assert!(hoard_queues(&cluster, &[]).contains("does not exist"));
    let letters = hoard_queues(&cluster, &["dead-letters", "default"]);
    let letter = letters.lines().find(|line| line.contains("posts id=1")).expect("listed");
    assert!(
        letter.contains("does not exist") && letter.ends_with("update views += 10"),
        "{letter}"
    );

    let id = letter.split(' ').next().expect("the first column");
    assert_eq!(hoard_queues(&cluster, &["drop", "default", id]), "1 dropped\n");
    let alter = sqlx::query("ALTER TABLE posts ADD views INTEGER NOT NULL DEFAULT 0");
    runtime.block_on(alter.execute(&pool)).expect("it runs");
    assert_eq!(hoard_queues(&cluster, &["retry", "default"]), "1 pending again\n");
    wait_until("the row is written", TIMEOUT, || metric("bytes") == 0.0);
    assert_eq!(runtime.block_on(select(&pool, "SELECT sum(views) FROM posts")), 5);
}

#[test]
fn a_delayed_statement_is_executed_if_the_file_allows_it() {
    const DELAY: Duration = Duration::from_secs(3);
    let (cluster, postgres, runtime) = (Cluster::new(1), Postgres::start(), runtime());
    let pool = runtime.block_on(create_posts(&postgres));
    runtime.block_on(insert_posts(&pool));
    let upsert = Statement::new("INSERT INTO posts (id, likes) VALUES (?, ?)");
    let upsert = upsert.bind(1).bind(40).on_conflict(["id"]).do_update(["likes"]);
    let allow = cluster.dir().join("allow.toml");
    fs::write(&allow, format!("tables = ['posts']\nstatements = ['{}']", upsert.sql())).unwrap();
    let mut command = Command::new(hoard_writer_path());
    command.args(["--database", &postgres.url(), "--allow"]).arg(allow);
    let _writer = cluster.start_program("writer", command.arg("--nodes").args(cluster.addresses()));

    let start = Instant::now();
    runtime.block_on(async {
        let writes = Writes::connect(cluster.addresses()).await.expect("it is ready");
        writes.execute(upsert.row("posts", 1).delay(DELAY)).await.expect("accepted");
        writes.add(Counter::new("posts", "likes").row("id", 1), 2).await.expect("accepted");
        writes.execute(Statement::new("DELETE FROM posts")).await.expect("accepted");
    });
    let likes = || runtime.block_on(select(&pool, "SELECT max(likes) FROM posts"));
    wait_until("the row is written", TIMEOUT, || likes() > 0);
    // The clock of a partition is not exact.
    assert!(start.elapsed() > DELAY * 9 / 10);
    assert_eq!(likes(), 42);
    wait_until("the other statement is rejected", TIMEOUT, || {
        hoard_queues(&cluster, &["dead-letters", "default"]).contains("does not allow: DELETE")
    });
}

#[test]
fn the_replay_command_inserts_each_row_once_and_reports_the_others() {
    let (postgres, runtime) = (Postgres::start(), runtime());
    let pool = runtime.block_on(create_posts(&postgres));
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (file, url) = (format!("{}/posts.log", directory.path().display()), postgres.url());
    let lines = [r#"{"data":[{"id":1},{"id":1}]}"#, "damaged", r#"{"data":{"id":2}}"#];
    fs::write(&file, lines.join("\n")).unwrap();
    let replay = |table| {
        tool::run(hoard_writer_path(), ["replay", "--database", &url, "--table", table, &file])
    };

    let mistyped = replay("post");
    assert!(mistyped.status == Some(1) && mistyped.stderr.contains("not exist"), "{mistyped:?}");
    let first = replay("posts");
    assert_eq!(first.stdout, "2 rows inserted, 1 rows rejected, 1 damaged lines skipped\n");
    assert!(first.status == Some(1) && first.stderr.contains("posts.log:2: "), "{first:?}");
    assert!(replay("posts").expect_success().starts_with("0 rows inserted, 0 rows rejected"));
    assert_eq!(runtime.block_on(select(&pool, "SELECT count(*) FROM posts")), 2);
}

fn hoard_queues(cluster: &Cluster, args: &[&str]) -> String {
    let http = cluster.ports(0).http().to_string();
    tool::run(hoard_path(), [&["queues"], args, &["--http", &http]].concat()).expect_success()
}

fn queue_metric(cluster: &Cluster, name: &str) -> f64 {
    let page = http_get(cluster.ports(0).http(), "/metrics").expect("it answers").body;
    let prefix = format!("hoard_queue_{name}{{queue=\"default\"}} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
    value.expect("it is exported").parse().expect("a number")
}

async fn select(pool: &PgPool, query: &'static str) -> i64 {
    sqlx::query_scalar(query).fetch_one(pool).await.expect("it runs")
}

async fn create_posts(postgres: &Postgres) -> PgPool {
    let pool = PgPool::connect(&postgres.url()).await.expect("it was started");
    let create = "CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT NOT NULL DEFAULT 0)";
    sqlx::query(create).execute(&pool).await.expect("the database is empty");
    pool
}

async fn insert_posts(pool: &PgPool) {
    let insert = sqlx::query("INSERT INTO posts (id) SELECT generate_series(0, $1 - 1)");
    insert.bind(POSTS_COUNT).execute(pool).await.expect("the table is empty");
}

/// Returns the worker's name, which is also that of its connections to the database.
fn start_writer(
    program: &Path,
    cluster: &Cluster,
    postgres: &Postgres,
    number: usize,
) -> (String, Program) {
    let name = format!("writer-{number}");
    let log = File::create(cluster.dir().join(format!("{name}.log"))).expect("writable");
    let url = format!("{}&application_name={name}", postgres.url());
    let mut command = Command::new(program);
    command.args(["--table", "posts", "--database", &url]).stderr(log);
    command.arg("--nodes").args(cluster.addresses());
    let program = cluster.start_program(&name, &mut command);
    (name, program)
}

/// Waits until a batch is committed, and returns the worker that wrote it. The worker gets no reply, since the database
/// waits for a standby server that does not exist.
async fn hold_commit(pool: &PgPool) -> String {
    const WAITING: &str = "SELECT application_name FROM pg_stat_activity \
                           WHERE wait_event = 'SyncRep' AND pid IN \
                           (SELECT pid FROM pg_locks WHERE relation = 'posts'::regclass)";
    // Transactions without rows, before a batch.
    const CONTINUE_OTHERS: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
                                   WHERE wait_event = 'SyncRep' AND pid NOT IN \
                                   (SELECT pid FROM pg_locks WHERE relation = 'posts'::regclass)";
    configure(pool, "ALTER SYSTEM SET synchronous_standby_names = 'none'").await;
    loop {
        let writer = sqlx::query_scalar(WAITING).fetch_optional(pool).await.expect("it runs");
        if let Some(writer) = writer {
            return writer;
        }
        sqlx::query(CONTINUE_OTHERS).execute(pool).await.expect("it runs");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn release_commits(pool: &PgPool) {
    configure(pool, "ALTER SYSTEM RESET synchronous_standby_names").await;
}

async fn configure(pool: &PgPool, statement: &'static str) {
    for statement in [statement, "SELECT pg_reload_conf()"] {
        sqlx::query(statement).execute(pool).await.expect("it runs");
    }
}

async fn add_likes(writes: Writes, additions: Arc<[Additions]>, stop: Arc<AtomicBool>, seed: u64) {
    let likes = Counter::new("posts", "likes");
    let mut random = StdRng::seed_from_u64(seed);
    while !stop.load(Ordering::Relaxed) {
        let id = random.random_range(0..POSTS_COUNT);
        let additions = &additions[id as usize];
        let count = match writes.add(likes.row("id", id), 1).await {
            Ok(()) => &additions.acknowledged,
            Err(WriteError::InDoubt(_)) => &additions.in_doubt,
            Err(WriteError::NotDone(_)) => continue,
            Err(error) => panic!("{error}"),
        };
        count.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(random.random_range(0..200))).await;
    }
}

/// Starts the recorded `producer.rs`, and returns the function that drives it.
fn start_producer(
    path: &Path,
    cluster: &Cluster,
    additions: &Arc<[Additions]>,
    stop: &Arc<AtomicBool>,
) -> impl FnOnce() + use<> {
    let program = cluster.start_program("producer", Command::new(path).args(cluster.addresses()));
    assert_eq!(program.receive_line(), "connected");
    let additions = Arc::clone(additions);
    let stop = Arc::clone(stop);
    move || add_likes_by(program, &additions, &stop)
}

/// Likes all posts in rounds.
fn add_likes_by(mut producer: Program, additions: &[Additions], stop: &AtomicBool) {
    let mut acknowledged_sum = 0;
    while !stop.load(Ordering::Relaxed) {
        (0..POSTS_COUNT).for_each(|id| producer.send_line(&id.to_string()));
        for _ in 0..POSTS_COUNT {
            let line = producer.receive_line();
            let (id, outcome) = line.split_once(' ').expect("two parts");
            let additions = &additions[id.parse::<usize>().expect("a number")];
            additions.acknowledged.fetch_add((outcome == "acknowledged").into(), Ordering::Relaxed);
            additions.in_doubt.fetch_add((outcome == "in doubt").into(), Ordering::Relaxed);
            acknowledged_sum += i64::from(outcome == "acknowledged");
        }
        sleep_for(Duration::from_millis(200));
    }
    println!("{acknowledged_sum} additions of the released producer acknowledged");
    assert!(acknowledged_sum > POSTS_COUNT, "too little was done to judge");
}

async fn has_no_pending_likes(writes: &Writes) -> bool {
    let is_written = |id| async move {
        let row = Row::new("posts", [("id", id)]).expect("valid");
        writes.pending(&row).await.is_ok_and(|pending| {
            pending.frozen_changes.is_empty() && pending.newer_changes.is_empty()
        })
    };
    join_all((0..POSTS_COUNT).map(is_written)).await.iter().all(|&is_written| is_written)
}

mod long {
    mod releases {
        use super::super::*;

        #[test]
        fn the_released_writer_and_producer_share_a_queue_with_the_current_ones() {
            let writers = [&LAST.writer(), hoard_writer_path()];
            count_while_processes_are_killed(writers, Some(&LAST.producer()));
        }
    }
}
