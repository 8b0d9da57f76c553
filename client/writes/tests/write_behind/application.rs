//! An application with a real database and real workers. Its buckets are in this process.

use std::time::Duration;

use scatterhoard_launch::mysql::MySql;
use scatterhoard_launch::postgres::Postgres;
use scatterhoard_writes::{
    Replay, ReplayReport, Row, SqlSink, SqlTable, Worker, WorkerBuilder, WorkerReport, Writes,
};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};
use sqlx::{AssertSqlSafe, Executor as _, MySqlPool, PgPool, SqlitePool};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// Much longer than any wait of a test that passes.
const PATIENCE: Duration = Duration::from_secs(40);

pub(crate) struct Application {
    pub(crate) cluster: Cluster,
    pub(crate) writes: Writes,
    pub(crate) sink: SqlSink,
    pub(crate) directory: TempDir,
    database: Database,
}

enum Database {
    MySql(MySqlPool, Box<MySql>),
    Postgres(PgPool, Box<Postgres>),
    Sqlite(SqlitePool),
}

impl Application {
    pub(crate) async fn mysql(schema: &str) -> Self {
        // So its plain SQL has the standard's literals and `||`.
        const MODE: &str =
            "SET sql_mode = 'STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT'";
        let server = MySql::start(&[]);
        let pool = MySqlPoolOptions::new()
            .after_connect(|it, _| Box::pin(async { it.execute(MODE).await.map(drop) }));
        let pool = Box::pin(pool.connect(&server.url())).await.expect("started");
        let sink = SqlSink::connect(&server.url()).await.expect("migrated");
        let directory = tempfile::tempdir().expect("writable");
        Self::new(sink, directory, Database::MySql(pool, Box::new(server)), schema).await
    }

    pub(crate) async fn postgres(schema: &str) -> Self {
        Self::on_postgres(Postgres::start(), schema).await
    }

    /// With the tables of the sink where release 0.1.5 has them.
    pub(crate) async fn postgres_in_public(schema: &str) -> Self {
        let server = Postgres::start();
        let pool = PgPool::connect(&server.url()).await.expect("started");
        SqlSink::migrator().run(&pool).await.expect("migrated");
        Self::on_postgres(server, schema).await
    }

    async fn on_postgres(server: Postgres, schema: &str) -> Self {
        let pool = PgPool::connect(&server.url()).await.expect("started");
        let sink = SqlSink::postgres(pool.clone()).await.expect("migrated");
        let directory = tempfile::tempdir().expect("writable");
        Self::new(sink, directory, Database::Postgres(pool, Box::new(server)), schema).await
    }

    pub(crate) async fn sqlite(schema: &str) -> Self {
        let directory = tempfile::tempdir().expect("writable");
        // With the first connection: a change of the journal mode does not wait for the locks of others.
        let options = SqliteConnectOptions::new().journal_mode(SqliteJournalMode::Wal);
        let options = options.filename(directory.path().join("app.db")).create_if_missing(true);
        let pool = SqlitePool::connect_with(options).await.expect("created");
        let sink = SqlSink::sqlite(pool.clone()).await.expect("migrated");
        Self::new(sink, directory, Database::Sqlite(pool), schema).await
    }

    pub(crate) async fn both(schema: &str) -> [Self; 2] {
        [Self::sqlite(schema).await, Self::postgres(schema).await]
    }

    pub(crate) async fn all(schema: &str) -> [Self; 3] {
        [Self::sqlite(schema).await, Self::postgres(schema).await, Self::mysql(schema).await]
    }

    /// As [`Self::all`], with the three tables of the sink beside those of the application.
    pub(crate) async fn all_in_one_schema(schema: &str) -> [Self; 3] {
        [
            Self::sqlite(schema).await,
            Self::postgres_in_public(schema).await,
            Self::mysql(schema).await,
        ]
    }

    async fn new(sink: SqlSink, directory: TempDir, database: Database, schema: &str) -> Self {
        let cluster = Cluster::new();
        let writes = Writes::builder(cluster.clone()).build();
        let application = Self { cluster, writes, sink, directory, database };
        application.run(schema).await;
        application
    }

    pub(crate) fn server(&self) -> &Postgres {
        match &self.database {
            Database::Postgres(_, server) => server,
            Database::MySql(..) | Database::Sqlite(_) => panic!("it is not PostgreSQL"),
        }
    }

    pub(crate) fn mysql_pool(&self) -> &MySqlPool {
        let Database::MySql(pool, _) = &self.database else { panic!("it is not MySQL") };
        pool
    }

    pub(crate) fn is_mysql(&self) -> bool {
        matches!(self.database, Database::MySql(..))
    }

    pub(crate) fn is_postgres(&self) -> bool {
        matches!(self.database, Database::Postgres(..))
    }

    pub(crate) fn url(&self) -> String {
        match &self.database {
            Database::MySql(_, server) => server.url(),
            Database::Postgres(_, server) => server.url(),
            Database::Sqlite(_) => format!("sqlite://{}/app.db", self.directory.path().display()),
        }
    }

    /// Connects to PostgreSQL with these further parameters in the URL.
    pub(crate) async fn connect(&self, parameters: &str) -> SqlSink {
        let url = format!("{}&{parameters}", self.server().url());
        SqlSink::connect(&url).await.expect("it runs")
    }

    pub(crate) async fn run(&self, sql: &str) {
        self.try_run(sql).await.expect(sql);
    }

    pub(crate) async fn try_run(&self, sql: &str) -> Result<(), sqlx::Error> {
        let query = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
        match &self.database {
            Database::MySql(_, _) if sql.is_empty() => Ok(()),
            Database::MySql(pool, _) => pool.execute(in_mysql(sql)).await.map(drop),
            Database::Postgres(pool, _) => query.execute(pool).await.map(drop),
            Database::Sqlite(pool) => query.execute(pool).await.map(drop),
        }
    }

    /// Returns an expression for each row, as texts with commas between them. `rows`: the rest of the query.
    pub(crate) async fn select(&self, expression: &str, rows: &str) -> String {
        let sql = format!("SELECT COALESCE(CAST({expression} AS TEXT), 'NULL') FROM {rows}");
        let query = AssertSqlSafe(sql.clone());
        let texts: Result<Vec<String>, _> = match &self.database {
            Database::MySql(pool, _) => sqlx::query_scalar(in_mysql(&sql)).fetch_all(pool).await,
            Database::Postgres(pool, _) => sqlx::query_scalar(query).fetch_all(pool).await,
            Database::Sqlite(pool) => sqlx::query_scalar(query).fetch_all(pool).await,
        };
        texts.expect(&sql).join(",")
    }

    /// A worker for these tables, and for these statements: the texts with a space.
    pub(crate) fn worker(&self, sink: &SqlSink, allowed: &[&str]) -> WorkerBuilder<SqlSink> {
        let worker = Worker::builder(&self.writes, sink.clone()).period(Duration::from_millis(50));
        allowed.iter().fold(worker, |worker, text| match text.contains(' ') {
            true => worker.statement(*text),
            false => worker.table(*text),
        })
    }

    /// Runs a worker until no row is pending.
    pub(crate) async fn write_all(&self, allowed: &[&str]) -> WorkerReport {
        self.finish(self.worker(&self.sink, allowed).start()).await
    }

    /// Writes the pending operations of a table with this sink.
    pub(crate) async fn flush(&self, sink: &SqlSink, table: &str) -> WorkerReport {
        let worker = self.worker(sink, &[table]).start();
        let flushed = worker.flush_and_shutdown(Instant::now() + PATIENCE).await;
        flushed.unwrap_or_else(|error| panic!("{error}: {:?}", self.cluster.statistics()))
    }

    /// Stops a worker when no row is pending.
    pub(crate) async fn finish(&self, worker: Worker) -> WorkerReport {
        self.wait_until(|| self.cluster.pending_rows() == 0).await;
        worker.shutdown(Instant::now() + PATIENCE).await
    }

    pub(crate) async fn wait_until(&self, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !condition() {
            assert!(Instant::now() < deadline, "{:?}", self.cluster.statistics().first());
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Replays a new file with these rows in JSON.
    pub(crate) async fn replay(&self, table: &str, rows: &str) -> ReplayReport {
        let file = self.directory.path().join(format!("{table}.log"));
        std::fs::write(&file, format!("{{\"data\":[{rows}]}}\n")).expect("writable");
        let table = SqlTable::new(self.sink.clone(), table).expect("valid");
        Replay::new([file], table).await.expect("the database works")
    }
}

/// Replaces the names of PostgreSQL's types.
pub(crate) fn in_mysql(sql: &str) -> AssertSqlSafe<String> {
    let names =
        [(" AS TEXT)", " AS CHAR)"), ("JSONB", "JSON"), ("jsonb", "json"), ("BYTEA", "BLOB")];
    AssertSqlSafe(names.iter().fold(sql.to_owned(), |sql, (old, new)| sql.replace(old, new)))
}

/// The row with this id. All such rows have one group, so they are in one batch.
pub(crate) fn row(table: &str, id: i64) -> Row<'static> {
    Row::new(table, [("id", id)]).expect("valid").with_group(0)
}

/// The seeds of a random test: `count` from 0 on, or the range in `SQL_SEEDS`, such as `100..200`.
pub(crate) fn seeds(count: u64) -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("SQL_SEEDS") else { return 0..count };
    let (first, end) = range.split_once("..").expect("a range");
    first.parse().expect("a number")..end.parse().expect("a number")
}
