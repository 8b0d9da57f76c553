//! Files of SQLite that are replaced, moved or deleted while they are open.

use std::path::Path;
use std::process::Command;

use scatterhoard_writes::{PlainSql, SqlOptions, SqlSink, Statement};
use sqlx::sqlite::SqlitePoolOptions;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, SqliteConnection};

use crate::application::{Application, row};
use crate::receipts::{POSTS, like};

const REPLACED: &str = "was replaced, moved or deleted";

fn shell(directory: &Path, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
    assert!(status.expect("it can be started").success(), "{script}");
}

#[tokio::test]
async fn operations_wait_for_a_restart_after_the_file_was_replaced() {
    let app = Application::sqlite(POSTS).await;
    let directory = app.directory.path();
    let worker = app.worker(&app.sink, &["posts"]).start();
    like(&app.writes).await;
    app.wait_until(|| app.cluster.pending_rows() == 0).await;
    app.run(&format!("VACUUM INTO '{}/copy.db'", directory.display())).await;
    shell(directory, "rm app.db*; mv copy.db app.db");
    like(&app.writes).await;
    app.wait_until(|| app.cluster.errors().contains(REPLACED) || app.cluster.pending_rows() == 0)
        .await;
    assert_eq!(worker.failing_buckets(), 1);

    let restarted = SqlSink::connect(&app.url()).await.unwrap();
    let report = app.flush(&restarted, "posts").await;
    assert_eq!((report.outdated_receipts, report.possibly_repeated_operations), (0, 0));
    assert_eq!(restarted.query(Statement::new("SELECT likes FROM posts")).await, Ok(vec![2]));
}

#[tokio::test]
async fn no_call_uses_a_file_that_has_left_its_path() {
    for (mode, change) in [
        ("wal", "mv new/app.db old"),
        ("wal", "rm old/*"),
        ("wal", "mv old moved; mv new old"),
        ("wal", "rm link; ln -s new link"),
        ("wal", "cp new/app.db old; rm old/app.db-*"),
        ("delete", "mv new/app.db old"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("sqlite://{}/link/app.db?mode=rwc", directory.path().display());
        shell(directory.path(), "mkdir old; ln -s old link");
        let mut setup = SqliteConnection::connect(&url).await.unwrap();
        setup
            .execute(AssertSqlSafe(format!("PRAGMA journal_mode = {mode}; {POSTS}")))
            .await
            .unwrap();
        setup.close().await.unwrap();
        shell(directory.path(), "cp -r old new");
        let pool = SqlitePoolOptions::new().max_connections(1).connect(&url).await.unwrap();
        let sink = SqlSink::sqlite(pool).await.unwrap();
        sink.load(&row("posts", 1), String::new()).await.expect("in place");
        let relay = PlainSql::connect(&url, SqlOptions::new(), None).await.unwrap();

        shell(directory.path(), change);
        for error in [
            sink.load(&row("posts", 1), String::new()).await.expect_err(change),
            sink.execute(Statement::new("DELETE FROM posts")).await.expect_err(change).into(),
            relay.fetch("SELECT id FROM posts").await.expect_err(change),
        ] {
            assert!(error.to_string().contains(REPLACED), "{change}: {error}");
        }
    }
}

#[tokio::test]
async fn maintenance_by_sqlite_itself_is_no_replacement() {
    let directory = tempfile::tempdir().unwrap();
    let file = format!("sqlite://{}/app.db?mode=rwc", directory.path().display());
    for url in [&file, "sqlite::memory:"] {
        let pool = SqlitePoolOptions::new().max_connections(1).connect(url).await.unwrap();
        let sink = SqlSink::sqlite(pool.clone()).await.unwrap();
        let wal = "PRAGMA journal_mode = wal";
        for sql in [
            POSTS,
            wal,
            "VACUUM",
            "PRAGMA wal_checkpoint(TRUNCATE)",
            "PRAGMA journal_mode = delete",
            wal,
        ] {
            pool.execute(sql).await.unwrap();
            sink.put::<()>(row("posts", 1), [("likes", 1)]).await.expect(sql);
        }
    }
}
