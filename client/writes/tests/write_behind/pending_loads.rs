//! Loads of a cache that include pending operations, alone and in batches, in each database.

use std::time::Duration;

use scatterhoard_client::cache::{Cache, SourcedCache};
use scatterhoard_writes::{Counter, Row, SqlSource, Statement, columns};
use serde::{Deserialize, Serialize};

use crate::application::{Application, row};

const SCHEMA: &str = "CREATE TABLE posts (id BIGINT PRIMARY KEY, title VARCHAR(20) NOT NULL, \
    likes BIGINT NOT NULL DEFAULT 0, is_public BOOLEAN NOT NULL DEFAULT TRUE); \
    INSERT INTO posts (id, title) VALUES (1, 'liked'), (2, 'deleted'), (100, 'plain')";

const INSERT: &str = "INSERT INTO posts (id, title) VALUES (?, ?)";

#[derive(Debug, Serialize, Deserialize)]
struct Post {
    title: String,
    likes: i64,
    is_public: bool,
}

type Posts = SourcedCache<i64, Post, SqlSource<i64>>;

/// A negative key has no valid row.
fn source(app: &Application) -> SqlSource<i64> {
    let row = |&id: &i64| Row::new(if id < 0 { "" } else { "posts" }, [("id", id)]);
    SqlSource::new(app.sink.clone(), move |id| Ok(row(id)?.with_group(0))).with_pending(&app.writes)
}

fn cached(source: SqlSource<i64>) -> Posts {
    Cache::builder("post").near_bytes(1 << 20).build().expect("valid").with_source(source)
}

/// Describes the posts that exist.
async fn load_many(posts: &Posts, ids: &[i64]) -> Vec<String> {
    let loaded = posts.load_many(ids).await.into_iter().zip(ids).filter_map(|(post, id)| {
        let Ok(post) = post else { return Some(format!("{id} fails")) };
        post.map(|post| format!("{id} {} {} {}", post.title, post.likes, post.is_public))
    });
    loaded.collect()
}

async fn like(app: &Application, id: i64) {
    let likes = Counter::new("posts", "likes").row("id", id).with_group(0);
    app.writes.add(likes, 1).await.expect("accepted");
}

#[tokio::test]
async fn loads_of_one_and_of_many_rows_include_all_kinds_of_pending_operations() {
    for app in Application::all(SCHEMA).await {
        like(&app, 1).await;
        app.writes.delete(row("posts", 2)).await.unwrap();
        app.writes.put(row("posts", 3), columns![("title", "put"), ("likes", 7)]).await.unwrap();
        let insert =
            Statement::new(INSERT).bind(4_u64).bind("delayed").delay(Duration::from_millis(1));
        app.writes.put_with(row("posts", 4), [("title", "delayed")], insert).await.unwrap();
        like(&app, 4).await;
        let ids = Vec::from_iter((-1..150).rev());
        let expected =
            ["100 plain 0 true", "4 delayed 1 true", "3 put 7 true", "1 liked 1 true", "-1 fails"];
        for is_written in [false, true] {
            let posts = cached(source(&app));
            assert_eq!(load_many(&posts, &ids).await, expected, "{is_written}");
            assert_eq!(posts.cache().stats().counts().loads, 1);
            let post = cached(source(&app)).load(&4).await.unwrap().unwrap();
            assert_eq!((&*post.title, post.likes), ("delayed", 1));
            app.write_all(&["posts", INSERT]).await;
        }
    }
}

#[tokio::test]
async fn in_an_outage_an_option_serves_the_row_of_the_database_without_caching_it() {
    let app = Application::sqlite(SCHEMA).await;
    like(&app, 1).await;
    app.cluster.set_outage(true);
    assert_eq!(load_many(&cached(source(&app)), &[1]).await, ["1 fails"]);
    let posts = cached(source(&app).load_directly_in_outage());
    assert_eq!(load_many(&posts, &[1, 3]).await, ["1 liked 0 true"]);
    assert_eq!(posts.load(&1).await.unwrap().unwrap().likes, 0);
    app.cluster.set_outage(false);
    app.writes.put(row("posts", 3), [("title", "put")]).await.unwrap();
    assert_eq!(load_many(&posts, &[1, 3]).await, ["1 liked 1 true", "3 put 0 true"]);
}

#[tokio::test]
async fn lists_and_unsigned_numbers_can_be_bound() {
    for app in Application::both(SCHEMA).await {
        let select = |column: &str| {
            let list =
                if app.is_postgres() { "= ANY(?)" } else { "IN (SELECT value FROM json_each(?))" };
            Statement::new(format!("SELECT id FROM posts WHERE {column} {list} ORDER BY id"))
        };
        let ids = async |statement| app.sink.query::<i64>(statement).await.unwrap();
        assert_eq!(ids(select("id").bind(vec![100_i64, 1, 5])).await, [1, 100]);
        assert_eq!(ids(select("id").bind(Vec::<u64>::new())).await, [0; 0]);
        assert_eq!(ids(select("title").bind(vec!["plain", "\"', {"])).await, [100]);
        let digits = Statement::new("SELECT CAST(? AS TEXT)").bind(u64::MAX);
        assert_eq!(app.sink.query::<String>(digits).await.unwrap(), [u64::MAX.to_string()]);
    }
}
