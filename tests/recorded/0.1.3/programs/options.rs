//! A program for release 0.1.3 that uses its additions to `NodeOptions` and to the node, and the types that
//! `scatterhoard-client` re-exports for them. `scripts/released-programs` compiles it; it is not meant to run.

use std::error::Error;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;

use scatterhoard_client::embedded::{
    Compression, DatabaseSet, EmbeddedNode, InvalidDatabaseSet, LostMajority, NodeOptions,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn any<T>() -> T {
    panic!("only the type matters")
}

fn plain(_: impl Copy + Debug + Eq + Send + Sync) {}

fn serializable(_: impl Serialize + DeserializeOwned) {}

/// Calls each new setter, with its type as far as the library exports it.
fn complete() -> NodeOptions {
    NodeOptions::new()
        .redis_state_dir(any::<Option<PathBuf>>())
        .compression(any::<Compression>())
        .forced_compression(any::<Option<u64>>())
        .noeviction_databases(any::<DatabaseSet>())
        .lost_majority(any::<LostMajority>())
        .sharded_database(any::<Option<u8>>())
        .divide_plain_multi(any::<bool>())
        .rejoins(any::<Option<(_, Vec<SocketAddr>)>>())
        .denies_remote_clients(any::<bool>())
}

/// Both enums are `non_exhaustive`.
fn variants() {
    plain([Compression::No, Compression::Zstd, Compression::Dictionary, Compression::default()]);
    plain([LostMajority::Wait, LostMajority::Continue, LostMajority::default()]);
    serializable(LostMajority::Wait);
    let _: &'static [Compression] = Compression::ALL;
    let _: [&'static str; 2] = const { [Compression::No.name(), LostMajority::Wait.name()] };
}

fn databases() -> Result<(), InvalidDatabaseSet> {
    const NONE: DatabaseSet = DatabaseSet::EMPTY.union(DatabaseSet::EMPTY);
    let _: DatabaseSet = const { NONE.without(NONE) };
    let _: [bool; 2] = const { [NONE.is_empty(), NONE.contains(0_u8)] };
    let set: DatabaseSet = DatabaseSet::new([0_u8, 2])?;
    let numbers: Vec<u8> = set.numbers().collect();
    let parsed: Result<DatabaseSet, InvalidDatabaseSet> = set.to_string().parse();
    plain([parsed, DatabaseSet::new(numbers), Ok(DatabaseSet::default())]);
    serializable(set);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    variants();
    databases()?;
    let embedded = EmbeddedNode::launch(complete()).await?;
    let () = embedded.node().record_files(any()).await;
    let _: Option<_> = embedded.node().config_to_rejoin(any());
    Ok(())
}
