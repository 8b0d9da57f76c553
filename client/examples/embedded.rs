//! Applications with embedded nodes: together they form the cluster. Each holds a share of the keys, and all
//! read and write through the same cache. Start it three times:
//!
//! ```text
//! peers=127.0.0.1:17001,127.0.0.1:17002,127.0.0.1:17003
//! for i in 1 2 3; do
//!     cargo run -p scatterhoard-client --features embedded --example embedded -- 127.0.0.1:700$i 127.0.0.1:1700$i $peers &
//! done
//! redis-cli -c -p 7001 DEL rate:EUR
//! ```
//!
//! The first argument is the address for clients, such as `redis-cli`; the second is the address for other
//! members; the third lists addresses of some members. On Ctrl-C, a member hands over its data and leaves.

use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_client::embedded::{EmbeddedNode, NodeOptions};
use scatterhoard_client::{Cache, HoardLevel};
use tokio::time::sleep;

const CURRENCIES: [&str; 4] = ["CHF", "EUR", "GBP", "JPY"];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [listen, peer, join] = &args[..] else {
        return Err("usage: peer LISTEN PEER JOIN,…".into());
    };
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let options = NodeOptions::new()
        .listen(listen.parse()?)
        .peer(peer.parse()?)
        .join(join.split(',').map(str::to_owned).collect())
        // A write is acknowledged when two of the three members have it.
        .replicas_min(2)
        .any_key(any)
        .http(any);
    let peer = EmbeddedNode::launch(options).await?;
    println!("{listen}: joined the cluster");
    // The first member is alone: writes are rejected until another one has joined.
    while let Err(error) = peer.cluster().set("rate:member", listen).await {
        println!("{listen}: waiting for other members: {error}");
        sleep(Duration::from_secs(1)).await;
    }
    let level = HoardLevel::connect(peer.connections().clone()).await?;
    let rates = Cache::<String, f64>::builder("rate")
        .near_bytes(1 << 20)
        .cluster(level)
        .ttl(Duration::from_secs(60))
        .build()?;
    tokio::select! {
        failed = show(&rates, listen) => failed?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    println!("{listen}: leaving");
    peer.leave(Duration::from_secs(20)).await;
    Ok(())
}

/// Reads all rates every second, and prints changes. If no member has a rate, one of them loads it.
async fn show(rates: &Cache<String, f64>, here: &str) -> Result<(), Box<dyn std::error::Error>> {
    let mut shown = Vec::new();
    loop {
        let mut found = Vec::new();
        for currency in CURRENCIES {
            let source = format!("{here}: loads {currency}");
            let loader = async move || {
                println!("{source}");
                Ok::<_, String>(Some(f64::from(rand::random_range(50..200_u32)) / 100.0))
            };
            let rate = rates.get_or_load(currency, loader).await?;
            found.push(rate.map_or(0.0, |rate| *rate));
        }
        if found != shown {
            println!("{here}: {found:?}");
            shown = found;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
