//! A small social feed: posts, likes, comments and read receipts.
//!
//! `examples/feed/run` starts everything: a cluster, a database, and two processes of this program. Each process is a web
//! server, and also a worker, which writes likes, comments and receipts to the database in batches.

mod database;
mod failure;
mod service;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_client::ids::{IdGenerator, IdsConfig};
use scatterhoard_client::{Cache, Config, HoardLevel};
use scatterhoard_writes::{SqlSink, Worker, Writes};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use database::INSERT_COMMENT;
use service::Feed;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let mut args = std::env::args().skip(1);
    let (Some(listen), Some(database)) = (args.next(), args.next()) else {
        return Err("usage: feed LISTEN DATABASE NODE…".into());
    };
    let listener = TcpListener::bind(listen).await?;
    let mut config = Config::new(args);
    // Without the cluster, posts can still be read. Writes fail with 503.
    config.start_without_cluster = true;
    let level = HoardLevel::connect(config).await?;
    let pool = database::connect(&database).await?;
    let sink = SqlSink::connect(&database).await?;
    sink.migrate(database::MIGRATIONS).await?;
    let writes = Writes::builder(level.cluster().clone()).build();
    // In a new cluster, this takes 11 s.
    let ids = IdGenerator::lease(level.cluster().clone(), IdsConfig::new("feed")).await?;

    // Counts are at most a second old, however many people watch them. If the database is down, older ones are returned.
    let second = Duration::from_secs(1);
    let posts = Cache::builder("post")
        .near_bytes(8 << 20)
        .cluster(level.clone())
        .soft_ttl(second)
        .timeout_soft(second)
        .build()?
        .with_source(database::posts(&sink, &writes));
    let latest = Cache::builder("latest")
        .near_bytes(1 << 20)
        .cluster(level)
        .soft_ttl(second)
        .timeout_soft(second)
        .build()?;
    let worker = Worker::builder(&writes, sink)
        .table("posts")
        .table("receipts")
        .statement(INSERT_COMMENT)
        .start();
    let feed = Arc::new(Feed { pool, posts, latest, ids, writes, worker });

    println!("http://{}", listener.local_addr()?);
    let mut terminate = signal(SignalKind::terminate())?;
    let terminated = async move { _ = terminate.recv().await };
    let routes = service::routes(Arc::clone(&feed));
    axum::serve(listener, routes).with_graceful_shutdown(terminated).await?;
    feed.worker.shutdown(Instant::now() + Duration::from_secs(8)).await;
    feed.ids.close().await;
    Ok(())
}
