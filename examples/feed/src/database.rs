//! Tables and queries, for PostgreSQL and SQLite.

use std::time::Duration;

use scatterhoard_writes::{Row, SqlSink, SqlSource, Writes};
use serde::{Deserialize, Serialize};
use sqlx::AnyPool;
use sqlx::any::AnyPoolOptions;
use tokio::time::{Instant, sleep};

/// If the database is down, requests fail after this time.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);

/// Id in all tables.
pub(crate) type Id = i64;

/// A row of the table `posts`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Post {
    pub(crate) author: String,
    pub(crate) body: String,
    #[serde(default)]
    pub(crate) likes: i64,
}

/// A post in the list of the latest ones.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// As text, because numbers in JavaScript have only 53 bits.
    id: String,
    author: String,
    body: String,
    likes: i64,
    comments: i64,
    readers: i64,
}

/// A row of the table `comments`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Comment {
    pub(crate) author: String,
    pub(crate) body: String,
}

/// Executed by the workers.
pub(crate) const INSERT_COMMENT: &str =
    "INSERT INTO comments (id, post, author, body) VALUES (?, ?, ?, ?)";

/// The SQL files that create the tables.
pub(crate) const MIGRATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/migrations");

/// Connects to a database, for queries.
pub(crate) async fn connect(url: &str) -> Result<AnyPool, sqlx::Error> {
    sqlx::any::install_default_drivers();
    let pool = AnyPoolOptions::new().acquire_timeout(ACQUIRE_TIMEOUT).connect(url).await?;
    if url.starts_with("sqlite:") {
        enable_wal(&pool).await?;
    }
    Ok(pool)
}

/// Enables the write-ahead log of SQLite, so that readers do not wait for a writer.
async fn enable_wal(pool: &AnyPool) -> Result<(), sqlx::Error> {
    let deadline = Instant::now() + ACQUIRE_TIMEOUT;
    loop {
        match sqlx::query("PRAGMA journal_mode = wal").execute(pool).await {
            // This statement does not wait for the lock of another server.
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(10)).await,
            result => return result.map(drop),
        }
    }
}

/// The table `posts` behind a cache. Posts are written at once; their likes change only through `writes`. While the
/// cluster is down, a post lacks its pending likes.
pub(crate) fn posts(sink: &SqlSink, writes: &Writes) -> SqlSource<Id> {
    let posts = SqlSource::new(sink.clone(), |&id| Row::new("posts", [("id", id)]));
    posts.read_only(["likes"]).with_pending(writes).load_directly_in_outage()
}

/// Returns the latest posts with their counts.
pub(crate) async fn latest(pool: &AnyPool) -> Result<Vec<Summary>, sqlx::Error> {
    const SELECT: &str = "SELECT id, author, body, likes, \
        (SELECT count(*) FROM comments WHERE post = posts.id), \
        (SELECT count(*) FROM receipts WHERE last_read >= posts.id) \
        FROM posts ORDER BY id DESC LIMIT 20";
    let rows: Vec<(Id, String, String, i64, i64, i64)> =
        sqlx::query_as(SELECT).fetch_all(pool).await?;
    let summary = |(id, author, body, likes, comments, readers): (Id, _, _, _, _, _)| Summary {
        id: id.to_string(),
        author,
        body,
        likes,
        comments,
        readers,
    };
    Ok(rows.into_iter().map(summary).collect())
}

/// Returns the latest comments of a post.
pub(crate) async fn comments(pool: &AnyPool, post: Id) -> Result<Vec<Comment>, sqlx::Error> {
    const SELECT: &str =
        "SELECT author, body FROM comments WHERE post = $1 ORDER BY id DESC LIMIT 20";
    let rows: Vec<(String, String)> = sqlx::query_as(SELECT).bind(post).fetch_all(pool).await?;
    Ok(rows.into_iter().map(|(author, body)| Comment { author, body }).collect())
}
