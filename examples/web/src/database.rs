//! Articles in SQLite: the data source behind the cache. This module does not depend on the cache.

use std::path::Path;

use scatterhoard_client::cache::DataSource;
use serde::{Deserialize, Serialize};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePool};

/// Content of an article.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Article {
    pub(crate) title: String,
    pub(crate) body: String,
}

/// A database file, which several processes may open.
#[derive(Clone)]
pub(crate) struct Database(SqlitePool);

impl Database {
    /// Opens a database file, and creates it if necessary.
    pub(crate) async fn open(file: impl AsRef<Path>) -> sqlx::Result<Self> {
        // Readers do not wait for a writer in another process. Two writers wait for each other, for at most 5 s.
        let options = SqliteConnectOptions::new()
            .filename(file)
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal);
        let pool = SqlitePool::connect_with(options).await?;
        let sql =
            "create table if not exists articles (id integer primary key, title text, body text)";
        sqlx::query(sql).execute(&pool).await?;
        Ok(Self(pool))
    }
}

/// Id type of SQLite.
pub(crate) type ArticleId = i64;

impl DataSource<ArticleId, Article> for Database {
    type Error = sqlx::Error;

    async fn load(&self, &id: &ArticleId) -> sqlx::Result<Option<Article>> {
        let select = sqlx::query_as("select title, body from articles where id = ?").bind(id);
        Ok(select.fetch_optional(&self.0).await?.map(|(title, body)| Article { title, body }))
    }

    async fn store(&self, &id: &ArticleId, article: &Article) -> sqlx::Result<()> {
        let sql = "insert or replace into articles (id, title, body) values (?, ?, ?)";
        let insert = sqlx::query(sql).bind(id).bind(&article.title).bind(&article.body);
        insert.execute(&self.0).await.map(drop)
    }

    async fn remove(&self, &id: &ArticleId) -> sqlx::Result<()> {
        sqlx::query("delete from articles where id = ?").bind(id).execute(&self.0).await.map(drop)
    }

    /// A statement that SQLite has rejected has no effect. After any other error, it may have been executed.
    fn in_doubt(error: &sqlx::Error) -> bool {
        error.as_database_error().is_none()
    }
}
