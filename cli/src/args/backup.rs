//! Arguments of `hoard backup` and `hoard restore`.

use std::path::PathBuf;

use clap::Args;

use super::AdminArgs;
use crate::units::HumanDuration;

#[derive(Args)]
pub(crate) struct BackupArgs {
    /// Folder for the backup, on this machine. It must be new or empty
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// A port for clients, instead of --http: HOST:PORT, or a URL with redis://, rediss:// or unix://. Repeat the flag with
    /// each node that this machine does not reach at its advertised any-key address
    #[arg(long, value_name = "URL")]
    pub(crate) from: Vec<String>,

    /// Maximum time to retry while no partition can be saved
    #[arg(long, value_name = "TIME", default_value = "1m")]
    pub(crate) wait: HumanDuration,
}

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Folder of the backup, on this machine
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// The any-key port of a node, instead of --http: HOST:PORT, or a URL with redis://, rediss:// or unix://. Repeat the
    /// flag with other nodes of the cluster, to continue with them if this one fails
    #[arg(long, value_name = "URL")]
    pub(crate) to: Vec<String>,

    /// Accept a target that has keys. Keys and function libraries with the same names are overwritten; others stay
    #[arg(long)]
    pub(crate) replace: bool,

    /// Also restore the users, with their passwords. Users with the same names are overwritten; others stay
    #[arg(long)]
    pub(crate) users: bool,
}
