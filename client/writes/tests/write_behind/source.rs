//! Tables behind caches: SQLite, a near cache, and buckets in this process.

use std::time::Duration;

use scatterhoard_client::cache::{AfterStore, Cache, SourceError, SourcedCache};
use scatterhoard_writes::{
    Counter, List, Row, SqlSink, SqlSource, SqlSourceError, Worker, WriteError, Writes,
};
use serde::{Deserialize, Serialize};
use sqlx::SqlitePool;
use sqlx::sqlite::SqlitePoolOptions;
use tokio::time::Instant;

use crate::cluster::Cluster;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Post {
    title: String,
    #[serde(default)]
    likes: i64,
    tags: Option<Vec<String>>,
    #[serde(default)]
    is_public: bool,
}

type Posts = SourcedCache<i64, Post, SqlSource<i64>>;

fn post(title: &str) -> Post {
    Post { title: title.to_owned(), tags: Some(vec!["a".to_owned()]), ..Post::default() }
}

async fn database() -> (SqlitePool, SqlSink) {
    // Each connection would have a database of its own.
    let options = SqlitePoolOptions::new().max_connections(1).idle_timeout(None);
    let pool = options.max_lifetime(None).connect("sqlite::memory:").await.expect("in memory");
    let table = "CREATE TABLE posts (id BIGINT PRIMARY KEY, title TEXT NOT NULL CHECK (title <> ''), \
                 likes BIGINT NOT NULL DEFAULT 0, tags TEXT, is_public BOOLEAN NOT NULL DEFAULT FALSE, \
                 other BLOB)";
    sqlx::raw_sql(table).execute(&pool).await.expect("new");
    let sink = SqlSink::sqlite(pool.clone()).await.expect("migrated");
    (pool, sink)
}

fn table(sink: &SqlSink) -> SqlSource<i64> {
    SqlSource::new(sink.clone(), |&id| Row::new("posts", [("id", id)]))
}

fn cache() -> Cache<i64, Post> {
    Cache::builder("post").near_bytes(1 << 20).build().expect("valid")
}

async fn load(posts: &Posts, id: i64) -> Option<Post> {
    posts.load(&id).await.expect("the database works").map(|post| (*post).clone())
}

async fn titles(pool: &SqlitePool) -> Vec<String> {
    sqlx::query_scalar("SELECT title FROM posts").fetch_all(pool).await.expect("it exists")
}

#[tokio::test]
async fn a_write_changes_the_database_and_then_the_cache() {
    let (pool, sink) = database().await;
    let posts = cache().with_source(table(&sink));
    assert_eq!(load(&posts, 17).await, None);
    posts.store(&17, post("first"), AfterStore::Remove).await.expect("valid");
    assert_eq!(load(&posts, 17).await, Some(post("first")));
    assert_eq!(titles(&pool).await, ["first"]);

    let rejected = posts.store(&17, post(""), AfterStore::Remove).await;
    let is_rejected = matches!(
        rejected,
        Err(SourceError::Source(SqlSourceError::Write(WriteError::Rejected(_))))
    );
    assert!(is_rejected, "{rejected:?}");
    assert_eq!(posts.cache().get(&17).await.expect("near").as_deref(), Some(&post("first")));
    assert_eq!(titles(&pool).await, ["first"]);

    posts.cache().remove(&17).await.expect("near");
    assert_eq!(load(&posts, 17).await, Some(post("first")), "removed from the cache only");
    posts.remove(&17).await.expect("valid");
    assert_eq!((load(&posts, 17).await, titles(&pool).await.len()), (None, 0));
}

#[tokio::test]
async fn if_the_database_is_down_the_old_value_remains() {
    let (pool, sink) = database().await;
    let posts = cache().with_source(table(&sink));
    posts.store(&17, post("first"), AfterStore::Load).await.expect("valid");
    pool.close().await;
    let stored = posts.store(&17, post("second"), AfterStore::Remove).await;
    for result in [stored, posts.remove(&17).await] {
        let is_not_done = matches!(
            result,
            Err(SourceError::Source(SqlSourceError::Write(WriteError::NotDone(_))))
        );
        assert!(is_not_done, "{result:?}");
    }
    assert_eq!(load(&posts, 17).await, Some(post("first")));
}

#[tokio::test]
async fn loaded_rows_include_pending_operations() {
    let (_pool, sink) = database().await;
    let writes = Writes::builder(Cluster::new()).build();
    let source = table(&sink).read_only(["likes"]).with_pending(&writes);
    let posts = cache().with_source(source);
    posts.store(&17, post("first"), AfterStore::Remove).await.expect("valid");
    writes.add(Counter::new("posts", "likes").row("id", 17), 2).await.expect("accepted");
    writes.push(List::new("posts", "tags").row("id", 17), "b").await.expect("accepted");
    let tags = Some(vec!["a".to_owned(), "b".to_owned()]);
    let expected = Post { likes: 2, tags, ..post("first") };
    assert_eq!(load(&posts, 17).await, Some(expected.clone()));

    let worker = Worker::builder(&writes, sink).table("posts").start();
    while worker.report().operations < 2 {
        tokio::task::yield_now().await;
    }
    worker.shutdown(Instant::now() + Duration::from_secs(10)).await;
    posts.cache().remove(&17).await.expect("near");
    assert_eq!(load(&posts, 17).await, Some(expected.clone()));
    // The counter keeps its value.
    posts.store(&17, Post { likes: 0, ..expected.clone() }, AfterStore::Load).await.expect("valid");
    assert_eq!(load(&posts, 17).await, Some(expected));
}

#[tokio::test]
async fn a_row_is_removed_now_from_the_cache_and_later_from_the_database() {
    let (pool, sink) = database().await;
    let writes = Writes::builder(Cluster::new()).build();
    let cache = cache();
    let posts = cache.with_source(table(&sink).with_pending(&writes));
    let posts_later = cache.with_source(table(&sink).write_behind(&writes));
    posts.store(&17, post("first"), AfterStore::Load).await.expect("valid");
    posts_later.remove(&17).await.expect("accepted");
    assert_eq!((load(&posts, 17).await, titles(&pool).await.len()), (None, 1));
    posts_later.store(&18, post("second"), AfterStore::Remove).await.expect("accepted");
    assert_eq!(load(&posts, 18).await, Some(post("second")));

    let worker = Worker::builder(&writes, sink).table("posts").start();
    while worker.report().operations < 2 {
        tokio::task::yield_now().await;
    }
    worker.shutdown(Instant::now() + Duration::from_secs(10)).await;
    assert_eq!(titles(&pool).await, ["second"]);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct User {
    name: String,
    is_active: bool,
    score: f64,
    hash: u64,
    born: Option<String>,
    tags: Vec<String>,
}

#[tokio::test]
async fn columns_of_postgresql_are_read_by_their_types() {
    let server = scatterhoard_launch::postgres::Postgres::start();
    let pool = sqlx::PgPool::connect(&server.url()).await.expect("started");
    let table = "CREATE TABLE users (id UUID PRIMARY KEY, name VARCHAR(20), is_active BOOLEAN, \
                 score DOUBLE PRECISION, born DATE, tags JSONB, hash NUMERIC, \
                 other NUMERIC DEFAULT 0.1)";
    sqlx::raw_sql(table).execute(&pool).await.expect("new");
    let sink = SqlSink::postgres(pool).await.expect("migrated");
    let writes = Writes::builder(Cluster::new()).build();
    let row = |id: &String| Row::new("users", [("id", id.as_str())]);
    let source = SqlSource::new(sink, row).with_pending(&writes);
    let cache = Cache::<String, User>::builder("user").near_bytes(1 << 20).build().expect("valid");
    let users = cache.with_source(source);

    let id = "6e9ae0f5-9ab0-4b24-9c5d-1a0b8c1f9a11";
    assert_eq!(users.load(id).await.expect("valid"), None);
    let mut ada = User {
        name: "Ada".to_owned(),
        is_active: true,
        score: 0.5,
        hash: u64::MAX - 1,
        born: Some("1815-12-10".to_owned()),
        tags: vec!["a".to_owned()],
    };
    users.store(id, ada.clone(), AfterStore::Remove).await.expect("valid");
    assert_eq!(users.load(id).await.expect("valid").as_deref(), Some(&ada));
    let tags = List::new("users", "tags").row("id", id);
    writes.push(tags, "b").await.expect("accepted");
    users.cache().remove(id).await.expect("near");
    ada.tags.push("b".to_owned());
    assert_eq!(users.load(id).await.expect("valid").as_deref(), Some(&ada));
}

/// Readers load a post, and remove it from the cache, while a writer changes it and a worker writes the changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_load_returns_a_post_from_before_the_last_acknowledged_write() {
    const WRITES_COUNT: i64 = 300;
    let (_pool, sink) = database().await;
    let writes = Writes::builder(Cluster::new()).build();
    let worker = Worker::builder(&writes, sink.clone()).table("posts");
    let worker = worker.period(Duration::from_millis(1)).start();
    for source in [table(&sink), table(&sink).write_behind(&writes)] {
        let posts = cache().with_source(source);
        let (written, acknowledged) = tokio::sync::watch::channel(0);
        let readers = [(); 4].map(|()| {
            let (posts, acknowledged) = (posts.clone(), acknowledged.clone());
            tokio::spawn(async move {
                while *acknowledged.borrow() < WRITES_COUNT {
                    let oldest = *acknowledged.borrow();
                    let likes = load(&posts, 17).await.map_or(0, |post| post.likes);
                    assert!(likes >= oldest, "{likes} likes, after {oldest} were acknowledged");
                    posts.cache().remove(&17).await.expect("near");
                }
            })
        });
        for likes in 1..=WRITES_COUNT {
            let post = Post { likes, ..post("first") };
            posts.store(&17, post, AfterStore::Remove).await.expect("valid");
            written.send_replace(likes);
        }
        for reader in readers {
            reader.await.expect("no assertion failed");
        }
        posts.remove(&17).await.expect("valid");
    }
    worker.shutdown(Instant::now() + Duration::from_secs(10)).await;
}
