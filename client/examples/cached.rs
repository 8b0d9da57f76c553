//! A cached function: the program of `docs/tutorials/rust.md`. The arguments are the addresses of nodes.

use std::time::Duration;

use scatterhoard_client::{Cache, HoardLevel};

/// Stands for a slow query of a database.
async fn select_name(id: u64) -> std::io::Result<Option<String>> {
    println!("loading user {id}");
    tokio::time::sleep(Duration::from_millis(300)).await;
    Ok((id == 17).then(|| "Ada".to_owned()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes: Vec<String> = std::env::args().skip(1).collect();
    let level = HoardLevel::connect(nodes).await?;
    let users = Cache::<u64, String>::builder("user")
        .near_bytes(64 << 20) // in this process
        .cluster(level) // shared with other processes
        .ttl(Duration::from_secs(600))
        .build()?;
    let id = 17;
    println!("{:?}", users.get_or_load(&id, move || select_name(id)).await?);
    Ok(())
}
