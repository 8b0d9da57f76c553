//! The client library of Scatterhoard: a typed cache with loading ([`Cache`]), commands ([`Cluster`]), locks
//! ([`lock::Locks`]), ids ([`ids::IdGenerator`]) and Bloom filters ([`bloom::KeyGuard`]).
//!
//! ```no_run
//! use std::time::Duration;
//! use scatterhoard_client::{Cache, HoardLevel};
//!
//! # async fn load_from_database(id: u64) -> Result<Option<String>, std::io::Error> { Ok(None) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let level = HoardLevel::connect("127.0.0.1:7001").await?;
//! let users = Cache::<u64, String>::builder("user")
//!     .near_bytes(64 << 20)
//!     .cluster(level)
//!     .ttl(Duration::from_secs(600))
//!     .build()?;
//!
//! let id = 17;
//! let user = users.get_or_load(&id, move || load_from_database(id)).await?;
//! println!("{user:?}");
//! # Ok(())
//! # }
//! ```
//!
//! The guide with more examples is `docs/library/client.md` in the repository.
//!
//! # Features
//!
//! Commands, locks and ids are always included.
//!
//! | feature | default | content | dependencies |
//! |---|---|---|---|
//! | `cache` | yes | [`Cache`] with its levels, statistics and Bloom filters | moka, foldhash, thread_local |
//! | `messagepack` | yes | the default codec, and with it `Builder::cluster` and `Builder::near_bytes` | serde, rmp-serde, bincode |
//! | `serde` | yes | `Deserialize` for the settings, `Serialize` for [`Cached`] | serde, humantime-serde |
//! | `compression` | yes | compression of long cached values. All processes that share a cache need it | zstd (C), lz4_flex |
//! | `bincode`, `json` | | the codecs `Bincode` and `Json` | serde, bincode or serde_json |
//! | `metrics` | | `stats::Metrics`, for Prometheus and others | metrics |
//! | `quick_cache` | | `level::near::Quick`, a faster near level | quick_cache |
//! | `full` | | all features above | |
//! | `tls` | | `rediss://` and `Config::tls` | rustls, ring (C) |
//! | `embedded` | | `embedded::EmbeddedNode`, a cluster node inside the application | all of the server |
//! | `pending` | | ids as values of columns; `scatterhoard-writes` enables it | |
//! | `suite` | | conformance tests for your own levels | |
//!
//! Needs a tokio runtime. A cache or `Cluster` may outlive it: the next request restarts its background tasks. A
//! current-thread runtime that is kept, but no longer runs, blocks them.
//!
//! The minimum supported Rust version is the `rust-version` of the manifest; it is
//! raised only with a new minor version. Public types follow semantic versioning.

mod background;
#[cfg(feature = "cache")]
pub mod bloom;
#[cfg(feature = "cache")]
pub mod cache;
#[cfg(feature = "cache")]
mod clock;
mod cluster;
#[cfg(feature = "cache")]
pub mod codec;
mod command;
mod config;
mod connector;
#[cfg(feature = "embedded")]
pub mod embedded;
mod error;
pub mod ids;
#[cfg(feature = "cache")]
pub mod level;
pub mod lock;
mod node_connection;
pub mod register;
#[cfg(feature = "cache")]
pub mod stats;
#[cfg(feature = "tls")]
mod tls;
mod topology;
mod value;

#[cfg(feature = "cache")]
pub use cache::{Cache, Cached, LoadOptions, PutOptions};
#[cfg(feature = "cache")]
pub use clock::Clock;
pub use cluster::{Cluster, tracking};
pub use command::{Command, Effect, SetCondition, SetOptions, Ttl};
pub use config::Config;
pub use connector::{Connector, Stream, Tcp};
pub use error::Error;
#[cfg(feature = "cache")]
pub use level::{HoardLevel, LevelConfig};
#[cfg(feature = "tls")]
pub use scatterhoard_tls::TlsConfig;
pub use topology::NodeAddr;
pub use value::Value;

/// The examples of the guide, compiled as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/library/client.md")]
mod guide {}

/// The program of the tutorial.
#[cfg(doctest)]
#[doc = include_str!("../../docs/tutorials/rust.md")]
mod tutorial {}

/// The examples of the guide that needs the `embedded` feature.
#[cfg(all(doctest, feature = "embedded"))]
#[doc = include_str!("../../docs/library/embedded.md")]
mod guide_to_embedded_nodes {}
