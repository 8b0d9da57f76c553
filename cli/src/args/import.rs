//! Arguments of `hoard import`.
//!
//! URLs stay text here: clap repeats an invalid or unexpected value in its error, and a URL may contain a password.

use std::path::PathBuf;

use clap::Args;

use super::TlsArgs;
use crate::units::HumanDuration;

#[derive(Args)]
#[command(
    after_help = "A URL is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], HOST:PORT, a port, or \
unix://[[USER]:PASSWORD@]/PATH[?db=DATABASE]. \
For a URL with a password, use the variable: `ps` shows flags for a moment at the start.

rediss:// enables TLS. --tls, --cacert, --cert, --key and --sni apply only to the target.

Examples:
  hoard import --from redis://old:6379 --to redis://new:7379        all databases
  hoard import --from redis://old:6379/0 --to redis://new:7379/1    database 0 into database 1
  hoard import --from old:6379 --to new:7379 --follow               while the source is in use
  hoard import --from old:6379 --to new:7379 --verify               only compare
  hoard import --from dump.rdb --to redis://new:7379                a dump
  hoard import --from ./appendonlydir --to redis://new:7379         append-only files
  hoard import --from rediss://old --from-cacert old.pem --to rediss://new:7379 --cacert new.pem"
)]
pub(crate) struct ImportArgs {
    /// The source: a server, or any node of a cluster. With /DATABASE, only that database is copied. Or the path
    /// of an RDB file, an append-only file, or a folder with their manifest; - is standard input
    #[arg(long, env = "HOARD_IMPORT_FROM", value_name = "URL|FILE", hide_env_values = true)]
    pub(crate) from: String,

    /// Copy only this database of the source
    #[arg(long, value_name = "NUMBER")]
    pub(crate) from_database: Option<u32>,

    /// The target: the any-key port of a node. With /DATABASE, the keys go into that database. Repeat the flag with other
    /// nodes of the cluster, to continue with them if this one fails
    #[arg(
        long,
        env = "HOARD_IMPORT_TO",
        value_name = "URL",
        hide_env_values = true,
        required = true
    )]
    pub(crate) to: Vec<String>,

    /// Accept a target that has keys. Keys and function libraries with the same names are overwritten; others stay. With
    /// --follow: continue an unfinished live import, and delete the keys that the source no longer has
    #[arg(long)]
    pub(crate) replace: bool,

    /// Leave out unsupported data, such as the types of modules, and exit with 0. It is still listed
    #[arg(long)]
    pub(crate) skip_unsupported: bool,

    /// Leave out the data that modules keep in a file outside of keys, such as search indexes, with a warning. Every dump
    /// of Redis Stack has some. Keys with the types of modules stay unsupported
    #[arg(long)]
    pub(crate) skip_module_data: bool,

    /// Accept an append-only file that ends within a command or a transaction, and ignore that end
    #[arg(long)]
    pub(crate) allow_truncated: bool,

    /// Accept a replica whose link to its primary is down. It may lack any number of writes
    #[arg(long)]
    pub(crate) allow_stale_replica: bool,

    /// Copy keys that have tags, without their tags. HOARD.INVALIDATE TAG does not remove such copies
    #[arg(long)]
    pub(crate) drop_tags: bool,

    /// Compare the types, values and deadlines of all keys, and the functions; exit with 3 if they differ. Alone, it writes
    /// nothing. With --replace it compares after the import, with --follow before the cutover
    #[arg(long)]
    pub(crate) verify: bool,

    /// Also copy later changes, until the cutover: the line "cutover" on standard input, or the signal USR1. The cutover
    /// pauses writes at the source, copies the rest, and leaves the source rejecting writes
    #[arg(long, help_heading = "Live import")]
    pub(crate) follow: bool,

    /// Cut over as soon as the target is in sync
    #[arg(long, requires = "follow", help_heading = "Live import")]
    pub(crate) cutover: bool,

    /// The longest pause of writes. After it, the cutover fails, and the source continues
    #[arg(
        long,
        value_name = "TIME",
        default_value = "10s",
        requires = "follow",
        help_heading = "Live import"
    )]
    pub(crate) cutover_timeout: HumanDuration,

    /// Do not stop writes at the source, if it forbids CLIENT PAUSE. Stop all writers yourself before the cutover
    #[arg(long, requires = "follow", help_heading = "Live import")]
    pub(crate) no_pause: bool,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,

    /// As --cacert, for the source
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) from_cacert: Option<PathBuf>,

    /// As --cert, for the source
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) from_cert: Option<PathBuf>,

    /// As --key, for the source
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) from_key: Option<PathBuf>,

    /// As --sni, for the source
    #[arg(long, value_name = "NAME", help_heading = "TLS")]
    pub(crate) from_sni: Option<String>,

    /// Arguments without a flag, which are rejected
    #[arg(hide = true)]
    pub(crate) unexpected: Vec<String>,
}
