//! Arguments of the commands that query or change a cluster.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{ArgGroup, Args, ValueEnum};
use scatterhoard_node::settings::parse_partition_count;
use scatterhoard_node::{PartitionCount, PersistenceMode};

use super::{BoundedInt, TlsArgs};
use crate::config::address::RemoteAddr;
use crate::units::HumanDuration;

/// The node to contact.
#[derive(Args, Clone)]
pub(crate) struct AdminArgs {
    /// HTTP address of the node to contact: HOST:PORT, a port, or a URL with http:// or https://
    #[arg(long, env = "HOARD_HTTP", value_name = "ADDR", default_value = "127.0.0.1:8379")]
    pub(crate) http: HttpAddr,

    /// User, for changes and for data of clients [default: default]
    #[arg(long, env = "HOARD_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,

    /// Password of --user. Otherwise the admin token of the node (--admin-token-file) or, without one, its password
    /// (--requirepass). Needed only for changes and for data of clients. Use a variable rather than the flag, which
    /// `ps` shows for a moment at the start
    #[arg(long, env = "HOARD_REQUIREPASS", value_name = "PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

#[derive(Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Print the node's response unchanged, as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args)]
pub(crate) struct CompressionArgs {
    /// Estimate the memory of all keys in each mode, from a sample of the contacted node
    #[arg(long)]
    pub(crate) estimate: bool,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Print the current values once, for scripts
    #[arg(long)]
    pub(crate) once: bool,

    /// Table below the members [default: events; none with --once]
    #[arg(long, value_name = "TABLE")]
    pub(crate) show: Option<Pane>,

    /// Time between two updates
    #[arg(long, value_name = "TIME", default_value = "2s")]
    pub(crate) interval: HumanDuration,
}

/// A table of `hoard top`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pane {
    #[default]
    Events,
    Partitions,
    Moves,
    Keys,
    Slots,
    SlowCommands,
    Clients,
    Queues,
}

#[derive(Args)]
pub(crate) struct ReadyArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until the cluster is ready [default: check once]
    #[arg(long, value_name = "TIME")]
    pub(crate) wait: Option<HumanDuration>,

    /// Do not wait for this member: it may be slow, disconnected, or without its replicas. May be given
    /// several times
    #[arg(long, value_name = "NAME")]
    pub(crate) except: Vec<String>,
}

#[derive(Args)]
pub(crate) struct PartitionsArgs {
    /// The new setting: auto, or 1 to 1024 [default: show the current one]
    #[arg(value_name = "auto|N", value_parser = parse_partition_count)]
    pub(crate) count: Option<PartitionCount>,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until the partitions are as intended [default: no limit]
    #[arg(long, value_name = "TIME", requires = "count")]
    pub(crate) wait: Option<HumanDuration>,

    /// Return as soon as the setting is changed
    #[arg(long, requires = "count", conflicts_with = "wait")]
    pub(crate) no_wait: bool,
}

#[derive(Args)]
#[command(group(ArgGroup::new("change").args(["count", "min"]).multiple(true)))]
pub(crate) struct ReplicasArgs {
    /// The new number of replicas of each partition, 1 to 7 [default: the current one]
    #[arg(value_name = "N")]
    pub(crate) count: Option<BoundedInt<1, 7>>,

    /// Minimum number of replicas with which a partition accepts writes [default: the current one, at most N]
    #[arg(long, value_name = "M")]
    pub(crate) min: Option<BoundedInt<1, 7>>,

    /// Confirm a lower number, which deletes replicas
    #[arg(long, requires = "change")]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until both numbers hold [default: no limit]
    #[arg(long, value_name = "TIME", requires = "change")]
    pub(crate) wait: Option<HumanDuration>,

    /// Return as soon as the setting is changed
    #[arg(long, requires = "change", conflicts_with = "wait")]
    pub(crate) no_wait: bool,
}

#[derive(Args)]
pub(crate) struct ShardArgs {
    /// The number of a database that no client has used, 1 to 15 [default: only show the sharded one]
    #[arg(value_name = "N")]
    pub(crate) database: Option<BoundedInt<0, 15>>,

    /// It is a cache of independent keys: pipelines have no order between partitions, and an MSET or a plain MULTI with
    /// keys in several slots is accepted, and not atomic [default: yes; unchanged if N is sharded already]
    #[arg(long, value_name = "yes|no", value_parser = ["yes", "no"], hide_possible_values = true, requires = "database")]
    pub(crate) divide_plain_multi: Option<String>,

    /// Confirm that the keys in database 0 of the cluster port appear in database N
    #[arg(long, requires = "database")]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Args)]
pub(crate) struct RebalanceArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// List the remaining steps, the slots of each member before and after them, and the time for the moves
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// With --dry-run: preview the effect of `hoard partitions` with this setting
    #[arg(long, value_name = "auto|N", value_parser = parse_partition_count, requires = "dry_run")]
    pub(crate) partitions: Option<PartitionCount>,

    /// Maximum time to wait until nothing is left to do [default: no limit]
    #[arg(long, value_name = "TIME", conflicts_with = "dry_run")]
    pub(crate) wait: Option<HumanDuration>,
}

#[derive(Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Name of a node whose process has terminated and will not return with its data, as shown by `hoard
    /// status`. If this is wrong, data that only this node has is lost. With persistence, this also gives up its data
    /// folder, unless another running process has it. May be given several times
    #[arg(long, value_name = "NAME")]
    pub(crate) ended: Vec<String>,

    /// Continue with the intact parts of damaged data files. Writes that no other file has are lost
    #[arg(long)]
    pub(crate) accept_damage: bool,
}

#[derive(Args)]
pub(crate) struct PersistenceArgs {
    /// The new mode: always, everysec, snapshot or off [default: show the current one]
    #[arg(value_name = "MODE")]
    pub(crate) mode: Option<PersistenceMode>,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until the promise of the mode holds [default: no limit]
    #[arg(long, value_name = "TIME", requires = "mode")]
    pub(crate) wait: Option<HumanDuration>,

    /// Confirm that the mode off deletes the data files of all members
    #[arg(long, requires = "mode")]
    pub(crate) yes: bool,
}

#[derive(Args)]
pub(crate) struct CheckArgs {
    /// The --data-dir of a node, or the folder of a backup
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

#[derive(Args)]
pub(crate) struct DrainArgs {
    /// Name of the node to remove, as shown by `hoard status`
    #[arg(value_name = "NODE")]
    pub(crate) node: String,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until the node has handed over its data [default: return at once]
    #[arg(long, value_name = "TIME")]
    pub(crate) wait: Option<HumanDuration>,
}

#[derive(Args)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,

    /// Maximum time to wait until the node has handed over its data [default: return at once]
    #[arg(long, value_name = "TIME")]
    pub(crate) wait: Option<HumanDuration>,
}

/// The `host:port` of a node's HTTP interface. Also accepts only a port, or a URL with `http://` or `https://`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpAddr {
    pub(crate) addr: RemoteAddr,
    pub(crate) has_tls: bool,
}

impl FromStr for HttpAddr {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let after_https = text.strip_prefix("https://");
        let text =
            after_https.or(text.strip_prefix("http://")).unwrap_or(text).trim_end_matches('/');
        let parsed = match text.parse::<u16>() {
            Ok(port) => format!("127.0.0.1:{port}").parse(),
            Err(_) => text.parse(),
        };
        parsed
            .map(|addr| Self { addr, has_tls: after_https.is_some() })
            .map_err(|_| "expected HOST:PORT of an HTTP port, such as 10.0.0.5:8379")
    }
}

impl fmt::Display for HttpAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.has_tls { "https://" } else { "" }, self.addr)
    }
}
