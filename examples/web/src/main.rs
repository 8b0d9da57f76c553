//! A web service that reads its database through two caches: a near cache in each process, and the cluster,
//! shared by all processes. Start it twice, with different ports and the same file:
//!
//! `cargo run -p scatterhoard-example-web -- 127.0.0.1:8080 articles.sqlite 127.0.0.1:7001`
//!
//! `examples/web/README.md` has example requests and answers.

mod database;
mod service;

use std::time::Duration;

use scatterhoard_client::stats::LogTable;
use scatterhoard_client::{Cache, HoardLevel};
use tokio::net::TcpListener;

use database::Database;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let mut args = std::env::args().skip(1);
    let (Some(listen), Some(file)) = (args.next(), args.next()) else {
        return Err("usage: web LISTEN DATABASE [NODE…]".into());
    };
    let mut nodes: Vec<_> = args.collect();
    if nodes.is_empty() {
        nodes.push("127.0.0.1:7001".to_owned());
    }
    let level = HoardLevel::connect(nodes).await?;
    let articles = Cache::builder("article")
        .near_bytes(64 << 20)
        .cluster(level)
        // A value expires after ten minutes. After one minute it is refreshed in the background, and still
        // served.
        .ttl(Duration::from_secs(600))
        .soft_ttl(Duration::from_secs(60))
        // A missing article is cached for this time, unless it is written.
        .not_found_ttl(Duration::from_secs(30))
        .timeout_hard(Duration::from_secs(5))
        .report_to(LogTable::every(Duration::from_secs(60)))
        .build()?
        .with_source(Database::open(file).await?);
    let listener = TcpListener::bind(listen).await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(listener, service::routes(articles)).await?;
    Ok(())
}
