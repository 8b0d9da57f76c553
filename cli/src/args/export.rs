//! Arguments of `hoard export`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::AdminArgs;

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// The RDB file. An existing one is replaced when the new one is complete, and keeps its owner and mode. A new one
    /// has the mode 0600
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,

    /// The any-key port of a node, instead of --http: HOST:PORT, or a URL with redis://, rediss:// or unix://
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,

    /// The servers that must load the file
    #[arg(long, value_enum, default_value_t = ExportFormat::Portable)]
    pub(crate) format: ExportFormat,

    /// Leave out and list the keys that the file cannot hold, such as Bloom filters or a second database 0, instead of
    /// failing
    #[arg(long)]
    pub(crate) skip_unsupported: bool,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum ExportFormat {
    /// Redis 7.0 and later, and Valkey. Cannot hold deadlines of hash fields
    Portable,
    /// Redis 7.4 and later
    #[value(name = "redis-7.4")]
    Redis7_4,
    /// Redis 8.8 and later
    #[value(name = "redis-8.8")]
    Redis8_8,
    /// Valkey 9.0 and later
    #[value(name = "valkey-9")]
    Valkey9,
}
