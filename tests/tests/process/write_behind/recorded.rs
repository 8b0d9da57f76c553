//! Work continues on a queue and a database that a node and a worker of an earlier release have left behind.
//!
//! Each post of the recording shows one state. [`record`] produces them, and therefore never changes.

use scatterhoard_writes::{List, Map, Reason, SqlSink, Value, WaitError};
use sqlx::AssertSqlSafe;

use super::*;
use crate::backup::recorded::recording_path;
use crate::import::contents::Server;
use crate::persistence::recorded::{RECORDED_IP, start_on_copies};
use crate::persistence::{Stored, copy_folder};
use crate::release::Release;

/// Its batch is in the database, but not confirmed.
const COMMITTED: i64 = 1;
/// Its batch is frozen, but not in the database. It has another bucket.
const FROZEN: i64 = 7;
/// It has a dead letter, because the column `views` is missing.
const REJECTED: i64 = 3;

const SCHEMA: &str = r#"
    CREATE TABLE posts (
        id BIGINT PRIMARY KEY, likes BIGINT NOT NULL DEFAULT 0, title TEXT, tags JSONB, votes JSONB
    );
    INSERT INTO posts (id) VALUES (1), (3), (6), (7);
    INSERT INTO posts VALUES (4, 5, NULL, '["old"]', '{"old": 1}');"#;

/// The table after all operations, including the dead letter.
const WRITTEN: [&str; 5] = [
    r#"{"id":1,"likes":111}"#,
    r#"{"id":3,"likes":100,"views":7}"#,
    r#"{"id":4,"likes":17,"tags":["new"],"votes":{"new":2}}"#,
    r#"{"id":5,"likes":1,"title":"Zoë"}"#,
    r#"{"id":7,"likes":111}"#,
];

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

async fn like(writes: &Writes, id: i64, count: i64) -> Result<(), WriteError> {
    writes.add(Counter::new("posts", "likes").row("id", id), count).await
}

#[test]
fn each_operation_in_the_queue_of_0_1_3_is_written_once() -> Result<(), Reason> {
    let path = recording_path("0.1.3/queue");
    if !path.exists() {
        record(V0_1_3, &path)?;
        panic!("{} was missing, and is recorded now; run the test again", path.display());
    }
    let stored = start_on_copies(&[path.join("data")]);
    let cluster = &stored.cluster;
    let postgres = Postgres::start();
    runtime().block_on(async {
        let pool = PgPool::connect(&postgres.url()).await?;
        let dump = fs::read_to_string(path.join("postgres.sql"))?;
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&pool).await?;
        let writes = Writes::connect(cluster.addresses()).await?;
        let sink = SqlSink::connect(&postgres.url()).await?;
        for (id, is_committed) in [(COMMITTED, true), (FROZEN, false)] {
            let row = post(id);
            let (_, receipt) =
                sink.load(&row, format!("default:{}", row.bucket().number())).await?;
            let frozen = writes.pending(&row).await?.frozen.expect("an unconfirmed batch");
            assert_eq!(receipt == frozen, is_committed);
            let loaded = writes.load(&row, |bucket| sink.load(&row, bucket)).await?;
            assert_eq!(loaded.expect("it exists")["likes"], Value::Int(111));
        }

        let _writer = start_writer(hoard_writer_path(), cluster, &postgres, 0);
        let waited = writes.wait_until_written(Instant::now() + TIMEOUT).await;
        assert!(matches!(waited, Err(WaitError::DeadLetters(2))), "{waited:?}");
        let letters = hoard_queues(cluster, &["dead-letters", "default"]);
        for text in ["does not exist", "update views += 7", "does not allow: DELETE FROM posts"] {
            assert!(letters.contains(text), "{letters}");
        }
        sqlx::query("ALTER TABLE posts ADD views INTEGER").execute(&pool).await?;
        assert_eq!(hoard_queues(cluster, &["retry", "default"]), "2 pending again\n");
        let waited = writes.wait_until_written(Instant::now() + TIMEOUT).await;
        assert!(matches!(waited, Err(WaitError::DeadLetters(1))), "{waited:?}");
        let rows = "SELECT json_strip_nulls(to_json(posts))::text FROM posts ORDER BY id";
        assert_eq!(sqlx::query_scalar::<_, String>(rows).fetch_all(&pool).await?, WRITTEN);
        Ok(())
    })
}

fn record(release: Release, to: &Path) -> Result<(), Reason> {
    let flags = vec!["--fsync=always".to_owned()];
    let mut stored = Stored::create(&release.binary(), RECORDED_IP, 1, |_, _| flags.clone());
    let cluster = &mut stored.cluster;
    let postgres = Postgres::start();
    let runtime = runtime();
    runtime.block_on(interrupt_worker(release, cluster, &postgres))?;
    cluster.start(0);
    cluster.wait_ready();
    runtime.block_on(add_pending_rows(cluster))?;
    cluster.kill(0);

    copy_folder(&stored.folder(0), &to.join("data"));
    let dump = tool::run("pg_dump", ["--inserts", "--no-owner", &postgres.url()]).expect_success();
    // Without comments, settings of the session, and commands of psql.
    let is_kept =
        |line: &&str| !["\n", "--", "SET ", "SELECT ", "\\"].iter().any(|it| line.starts_with(it));
    let statements: String = dump.split_inclusive('\n').filter(is_kept).collect();
    Ok(fs::write(to.join("postgres.sql"), statements)?)
}

/// Kills the node while two batches wait for locks, and the worker after it has committed one of them.
async fn interrupt_worker(
    release: Release,
    cluster: &mut Cluster,
    postgres: &Postgres,
) -> Result<(), Reason> {
    let pool = PgPool::connect(&postgres.url()).await?;
    sqlx::raw_sql(SCHEMA).execute(&pool).await?;
    let (_, writer) = start_writer(&release.writer(), cluster, postgres, 0);
    let writes = Writes::connect(cluster.addresses()).await?;
    like(&writes, COMMITTED, 1).await?;
    like(&writes, FROZEN, 1).await?;
    writes.add(Counter::new("posts", "views").row("id", REJECTED), 7).await?;
    writes.execute(Statement::new("DELETE FROM posts")).await?;
    wait_until("the first batches", TIMEOUT, || queue_metric(cluster, "operations") == 0.0);

    let mut locks = Vec::new();
    for id in [FROZEN, COMMITTED] {
        let mut lock = pool.begin().await?;
        sqlx::query("SELECT FROM posts WHERE id = $1 FOR UPDATE")
            .bind(id)
            .execute(&mut *lock)
            .await?;
        locks.push(lock);
        like(&writes, id, 10).await?;
    }
    wait_for_number(&pool, "SELECT count(*) FROM pg_locks WHERE NOT granted", 2).await?;
    cluster.kill(0);
    locks.pop().expect("the lock of COMMITTED").rollback().await?;
    wait_for_number(&pool, "SELECT max(likes) FROM posts", 11).await?;
    writer.kill();
    Ok(())
}

async fn wait_for_number(pool: &PgPool, query: &'static str, number: i64) -> Result<(), Reason> {
    let polling = async { while select(pool, query).await != number {} };
    Ok(tokio::time::timeout(TIMEOUT, polling).await?)
}

/// Some of the operations are in a snapshot, and the others in the entries after it.
async fn add_pending_rows(cluster: &Cluster) -> Result<(), Reason> {
    let writes = Writes::connect(cluster.addresses()).await?;
    let tags = List::new("posts", "tags");
    let votes = Map::new("posts", "votes");
    like(&writes, COMMITTED, 100).await?;
    writes.mul(Counter::new("posts", "likes").row("id", 4), 3).await?;
    writes.push(tags.row("id", 4), "new").await?;
    writes.remove_member(votes.row("id", 4), "old").await?;
    writes.put(post(5), [("title", "Zoë")]).await?;
    Server::open(cluster.ports(0).any_key(), 0).run("SAVE");
    for (id, count) in [(FROZEN, 100), (REJECTED, 100), (4, 2), (5, 1)] {
        like(&writes, id, count).await?;
    }
    writes.remove(tags.row("id", 4), "old").await?;
    writes.set_member(votes.row("id", 4), "new", 2).await?;
    Ok(writes.delete(post(6)).await?)
}
