//! Work continues on a queue and a database that a node and a worker of an earlier release have left behind.
//!
//! Each post of the recording shows one state. [`record`] produces them, and therefore never changes.

use scatterhoard_ring::Feature;
use scatterhoard_writes::{List, Map, Reason, SqlSink, Value, WaitError};
use sqlx::AssertSqlSafe;

use super::*;
use crate::backup::recorded::recording_path;
use crate::import::contents::{Server, text};
use crate::persistence::recorded::{RECORDED_IP, kill_and_start, start_on_copies};
use crate::persistence::{Stored, copy_folder};
use crate::release::{Release, V0_1_3, V0_1_4, V0_1_5, V0_1_6};
use crate::upgrade::complete_upgrade;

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

/// The arguments of `HOARD.WRITE` before and after the snapshot, for a release that has it. Post 10 does not exist.
const ROW_WRITES: [[&str; 2]; 2] = [
    [r#"{"id":8} ID early 5 INIT {"likes":20} ADD likes 1"#, r#"{"id":10} UPDATE {"likes":1}"#],
    [
        r#"{"id":9} GROUP 1 ID late 6 INIT {"likes":3} MUL likes 2"#,
        r#"{"id":8} UPDATE {"title":"new"}"#,
    ],
];

/// The rows that they add to [`WRITTEN`].
const CREATED: [&str; 2] = [r#"{"id":8,"likes":21,"title":"new"}"#, r#"{"id":9,"likes":6}"#];

fn write_rows(release: Release, cluster: &Cluster, writes: &[&str]) {
    if release.has(Feature::RowWrites) {
        let mut server = Server::open(cluster.ports(0).any_key(), 0);
        for arguments in writes {
            server.run(&format!("HOARD.WRITE default posts {arguments}"));
        }
    }
}

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

async fn like(writes: &Writes, id: i64, count: i64) -> Result<(), WriteError> {
    writes.add(Counter::new("posts", "likes").row("id", id), count).await
}

#[test]
fn each_operation_in_the_queue_of_0_1_3_is_written_once() -> Result<(), Reason> {
    continue_queue(V0_1_3)
}

#[test]
fn each_operation_in_the_queue_of_0_1_4_is_written_once() -> Result<(), Reason> {
    continue_queue(V0_1_4)
}

#[test]
fn each_operation_in_the_queue_of_0_1_5_is_written_once() -> Result<(), Reason> {
    continue_queue(V0_1_5)
}

#[test]
fn each_operation_in_the_queue_of_0_1_6_is_written_once() -> Result<(), Reason> {
    continue_queue(V0_1_6)
}

fn continue_queue(release: Release) -> Result<(), Reason> {
    let path = recording_path(release.number).join("queue");
    if !path.exists() {
        record(release, &path)?;
        panic!("{} was missing, and is recorded now; run the test again", path.display());
    }
    let mut stored = start_on_copies(&[path.join("data")]);
    complete_upgrade(&stored.cluster, 0);
    // Their senders are in the folder, so these repetitions have no effect.
    write_rows(release, &stored.cluster, &ROW_WRITES.map(|[with_id, _]| with_id));
    kill_and_start(&mut stored.cluster);
    let cluster = &stored.cluster;
    if release.has(Feature::RowWrites) {
        let mut server = Server::open(cluster.ports(0).any_key(), 0);
        for (key, likes) in [(r#"{"id":8}"#, 21), (r#"{"id":9} GROUP 1"#, 6)] {
            let line = format!("HOARD.ROW default posts {key} {} null", i64::MAX);
            let row: serde_json::Value = serde_json::from_str(&text(&server.run(&line)))?;
            assert_eq!(row["likes"], likes);
        }
    }
    let postgres = Postgres::start();
    runtime().block_on(async {
        let pool = PgPool::connect(&postgres.url()).await?;
        let dump = fs::read_to_string(path.join("postgres.sql"))?;
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&pool).await?;
        let recorded_tables = tables(&pool).await?;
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
        let mut expected = Vec::from(WRITTEN);
        if release.has(Feature::RowWrites) {
            expected.extend(CREATED);
        }
        assert_eq!(sqlx::query_scalar::<_, String>(rows).fetch_all(&pool).await?, expected);
        assert_eq!(tables(&pool).await?, recorded_tables, "an installation stays in its schema");
        Ok(())
    })
}

/// The tables of write-behind, each with its schema.
async fn tables(pool: &PgPool) -> Result<Vec<String>, sqlx::Error> {
    let query = "SELECT schemaname || '.' || tablename FROM pg_tables \
        WHERE tablename LIKE 'scatterhoard%' ORDER BY 1";
    sqlx::query_scalar(query).fetch_all(pool).await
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
    runtime.block_on(add_pending_rows(release, cluster))?;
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
        let mut likes = Counter::new("posts", "likes").row("id", id);
        if release.has(Feature::RowWrites) {
            likes = likes.or_insert([("likes", 1000)]);
        }
        writes.add(likes, 10).await?;
    }
    // The first attempts of a worker end sooner.
    let waiting = "SELECT count(*) FROM pg_locks WHERE waitstart < now() - interval '1s'";
    wait_for_number(&pool, waiting, 2).await?;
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
async fn add_pending_rows(release: Release, cluster: &Cluster) -> Result<(), Reason> {
    let writes = Writes::connect(cluster.addresses()).await?;
    let tags = List::new("posts", "tags");
    let votes = Map::new("posts", "votes");
    like(&writes, COMMITTED, 100).await?;
    writes.mul(Counter::new("posts", "likes").row("id", 4), 3).await?;
    writes.push(tags.row("id", 4), "new").await?;
    writes.remove_member(votes.row("id", 4), "old").await?;
    writes.put(post(5), [("title", "Zoë")]).await?;
    write_rows(release, cluster, &ROW_WRITES[0]);
    Server::open(cluster.ports(0).any_key(), 0).run("SAVE");
    write_rows(release, cluster, &ROW_WRITES[1]);
    for (id, count) in [(FROZEN, 100), (REJECTED, 100), (4, 2), (5, 1)] {
        like(&writes, id, count).await?;
    }
    writes.remove(tags.row("id", 4), "old").await?;
    writes.set_member(votes.row("id", 4), "new", 2).await?;
    Ok(writes.delete(post(6)).await?)
}
