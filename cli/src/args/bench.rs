//! Arguments of `hoard bench`.

use std::num::NonZeroU64;

use clap::{Args, ValueEnum};

use super::{BoundedInt, TlsArgs};
use crate::units::{ByteSize, HumanDuration};

/// The largest value that Redis accepts.
const VALUE_SIZE_MAX: ByteSize = ByteSize(512 << 20);

#[derive(Args)]
#[command(after_help = "Examples:
  hoard bench 7001                                  SET and GET, as fast as possible
  hoard bench cache:6379 --command get -P 16        pipelined reads
  hoard bench redis://:PASSWORD@cache:7379/1        with a password, in database 1
  hoard bench rediss://cache --cacert ca.pem        with TLS
  hoard bench 7001 --rate 20000 --duration 1m       latency at a fixed rate")]
pub(crate) struct BenchArgs {
    /// Redis port of a server, or of any node of a cluster: HOST:PORT, a port, or a URL
    // Parsed later, because clap would print an invalid URL with its password.
    #[arg(value_name = "SERVER", default_value = "127.0.0.1:6379")]
    pub(crate) server: String,

    /// Password for AUTH. Use a variable rather than the flag, which `ps` shows for a moment at the start
    #[arg(long, env = "HOARD_REQUIREPASS", value_name = "PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,

    /// User for AUTH
    #[arg(long, env = "HOARD_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,

    /// Database to select [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) database: Option<u32>,

    /// Print the results as JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Commands to measure, one after the other. Before get, every key is written once
    #[arg(long = "command", value_name = "LIST", value_delimiter = ',', default_value = "set,get")]
    #[arg(ignore_case = true, help_heading = "Load")]
    pub(crate) commands: Vec<BenchCommand>,

    /// Number of clients. In a cluster, each has a connection to every node that serves keys
    #[arg(long, short, value_name = "N", default_value = "50", help_heading = "Load")]
    pub(crate) clients: BoundedInt<1, 10_000>,

    /// Requests that a client sends together, before it waits for their replies
    #[arg(long, short = 'P', value_name = "N", default_value = "1", help_heading = "Load")]
    pub(crate) pipeline: BoundedInt<1, 10_000>,

    /// Requests per second of all clients together (open loop). Latency is then measured from the intended send
    /// time [default: as fast as the server answers (closed loop)]
    #[arg(long, value_name = "N", help_heading = "Load")]
    pub(crate) rate: Option<BoundedInt<1, 100_000_000>>,

    /// Time for each command
    #[arg(long, value_name = "TIME", default_value = "5s", help_heading = "Load")]
    #[arg(value_parser = parse_duration)]
    pub(crate) duration: HumanDuration,

    /// Number of requests for each command, instead of --duration
    #[arg(long, short = 'n', value_name = "N", conflicts_with = "duration", help_heading = "Load")]
    pub(crate) requests: Option<NonZeroU64>,

    /// Number of different keys. Each request uses a random one
    #[arg(long, value_name = "N", default_value = "100000", help_heading = "Data")]
    pub(crate) keys: BoundedInt<1, 1_000_000_000>,

    /// Size of each value
    #[arg(long, value_name = "SIZE", default_value = "100b", value_parser = parse_value_size)]
    #[arg(help_heading = "Data")]
    pub(crate) value_size: ByteSize,

    /// Start of every key; twelve digits follow. Existing keys with such names are overwritten and deleted
    #[arg(long, value_name = "TEXT", default_value = "hoard-bench:", help_heading = "Data")]
    pub(crate) prefix: String,

    /// Do not delete the keys at the end
    #[arg(long, help_heading = "Data")]
    pub(crate) keep_keys: bool,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

/// A command that `hoard bench` measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BenchCommand {
    Set,
    Get,
}

fn parse_duration(text: &str) -> Result<HumanDuration, String> {
    match text.parse::<HumanDuration>() {
        Ok(duration) if duration.0.is_zero() => Err("expected more than 0s".to_owned()),
        result => result.map_err(|error| error.to_string()),
    }
}

fn parse_value_size(text: &str) -> Result<ByteSize, String> {
    match text.parse::<ByteSize>() {
        Ok(size) if size <= VALUE_SIZE_MAX => Ok(size),
        Ok(_) => Err(format!("expected at most {VALUE_SIZE_MAX}")),
        Err(error) => Err(error.to_string()),
    }
}
