//! Load generator for one server or cluster. Prints the result as JSON.
//!
//! Exit code: 0 if every request was answered without an error, 1 otherwise.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Parser};
use scatterhoard_bench::outcome::Outcome;
use scatterhoard_bench::topology::{NODES_MAX, Topology};
use scatterhoard_bench::workload::{Command, KEYS_MAX, KeyOrder, Load, StopWhen, Workload};
use scatterhoard_bench::{etcd, resp};

/// Generates load on one server or cluster and prints the result as JSON.
#[derive(Parser)]
#[command(version)]
enum Mode {
    /// Uses the Redis protocol.
    Resp {
        /// Servers for all keys, over which the clients are spread; with --cluster, nodes to query for the slots.
        #[arg(long, required = true)]
        address: Vec<SocketAddr>,
        /// Sends each key to the node of its slot and follows MOVED.
        #[arg(long)]
        cluster: bool,
        /// Database to select.
        #[arg(long, default_value_t = 0, conflicts_with = "cluster")]
        database: u8,
        /// Command to send.
        #[arg(long, value_enum, default_value = "set")]
        command: Command,
        /// Requests per batch; a client sends the next batch when all are answered.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        pipeline: u32,
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Sends puts with etcd's v3 API, one HTTP/2 connection per client.
    Etcd {
        /// Address of the member.
        #[arg(long)]
        address: SocketAddr,
        #[command(flatten)]
        load: LoadArgs,
    },
}

#[derive(Args)]
struct LoadArgs {
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    connections: u32,
    /// Stops after this number of requests.
    #[arg(long, conflicts_with = "seconds")]
    requests: Option<u64>,
    /// Stops after this number of seconds [default: 5].
    #[arg(long)]
    seconds: Option<f64>,
    /// Number of different keys, of 16 bytes each.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,
    /// Order of the keys.
    #[arg(long, value_enum, default_value = "random")]
    order: KeyOrder,
    /// Length of each value.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=67_108_864))]
    value_bytes: u32,
    /// Seed of random keys and values.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl LoadArgs {
    fn load(&self, command: Command, pipeline: u32) -> anyhow::Result<Load> {
        let until = match self.requests {
            Some(requests) => StopWhen::Requests(requests),
            None => StopWhen::Elapsed(Duration::try_from_secs_f64(self.seconds.unwrap_or(5.0))?),
        };
        let workload = Workload {
            command,
            keys: self.keys,
            order: self.order,
            value_bytes: usize::try_from(self.value_bytes)?,
            seed: self.seed,
        };
        let (connections, pipeline) =
            (usize::try_from(self.connections)?, usize::try_from(pipeline)?);
        Ok(Load { workload, connections, pipeline, until })
    }
}

fn main() -> ExitCode {
    match run(&Mode::parse()) {
        Ok(outcome) if outcome.errors.is_empty() => ExitCode::SUCCESS,
        Ok(outcome) => {
            eprintln!("refused: {:?}", outcome.errors);
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(mode: &Mode) -> anyhow::Result<Outcome> {
    let outcome = match mode {
        Mode::Resp { address, cluster, database, command, pipeline, load } => {
            ensure!(address.len() <= NODES_MAX, "more than {NODES_MAX} addresses");
            let topology = if *cluster {
                Topology::discover(address)?
            } else {
                Topology::any_key(address.clone(), *database)
            };
            resp::run(&load.load(*command, *pipeline)?, topology)?
        }
        Mode::Etcd { address, load } => etcd::run(&load.load(Command::Set, 1)?, *address)?,
    };
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(outcome)
}
