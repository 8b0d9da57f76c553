//! Command line arguments and their help. No logic.
//!
//! The settings of a node are one list, read from flags, from `HOARD_…` variables (both by clap) and from
//! the file (by serde), so that all three support the same settings.
//!
//! This file is not `args.rs`, because the fuzz targets include it by its path: Rust then looks for its modules next to
//! it.

mod admin;
mod backup;
mod bench;
mod export;
mod generated;
mod import;
mod keys;
mod node;
mod node_flags;
mod overview;
mod queues;
#[cfg(test)]
mod tests;
mod tls;
mod values;

use clap::{Parser, Subcommand};

pub(crate) use self::admin::{
    AdminArgs, CheckArgs, CompressionArgs, DrainArgs, HttpAddr, LeaveArgs, Pane, PartitionsArgs,
    PersistenceArgs, ReadyArgs, RebalanceArgs, RecoverArgs, ReplicasArgs, ShardArgs, StatusArgs,
    TopArgs,
};
pub(crate) use self::backup::{BackupArgs, RestoreArgs};
pub(crate) use self::bench::{BenchArgs, BenchCommand};
pub(crate) use self::export::{ExportArgs, ExportFormat};
pub(crate) use self::generated::{CompletionsArgs, ManArgs};
pub(crate) use self::import::ImportArgs;
pub(crate) use self::keys::KeysArgs;
pub(crate) use self::node::{CheckConfigArgs, Layer, NodeArgs, ValueForm};
pub(crate) use self::node_flags::{NodeSettings, Ports, port_offset};
pub(crate) use self::queues::{
    DeadLetterName, QueueArgs, QueuesArgs, QueuesCommand, SelectionArgs,
};
pub(crate) use self::tls::TlsArgs;
pub(crate) use self::values::{BoundedInt, LogFilter, LogFormat};

const UNITS: &str =
    "Times are written 200ms, 30s, 5m; sizes 512kb, 64mb, 1.5gb; limits of memory also 50%.";

/// A peer-to-peer cache cluster with the Redis protocol and well-defined guarantees.
///
/// `hoard node` alone creates a cluster of one node. `hoard node --join HOST:PORT` adds a node to a cluster,
/// given the peer address of any of its nodes. Keys are placed, replicated and moved automatically. To replace a single
/// Redis, add `--standalone`.
#[derive(Parser)]
#[command(name = "hoard", version, args_override_self = true, arg_required_else_help = true)]
#[command(disable_help_subcommand = true, max_term_width = 100)]
#[command(help_template = overview::commands_by_task())]
#[command(after_help = format!("{UNITS}\n`hoard COMMAND --help` explains a command."))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a node: create a cluster, or join one
    ///
    /// Without --join, a node creates a cluster after one second; until then, members of an existing cluster
    /// may contact it. With --join, it contacts the given addresses, joins their cluster, and takes over its
    /// share of the data. The list may contain the node itself and all others, so that all nodes can be
    /// started with the same list. Then the node with the lowest address creates the cluster, after all
    /// others have answered that they know of none.
    ///
    /// A node stores the addresses of the other members in a file (--state-dir). After a restart with the
    /// same command it contacts them, too, and returns to its cluster. Delete the file to create a new
    /// cluster instead.
    ///
    /// On SIGTERM or SIGINT (Ctrl-C), the node leaves: it hands over its leaderships and data, then stops. A
    /// second signal stops it immediately. It exits with 1 if it drops the last copy of a partition while other
    /// members remain. With persistence, it hands over only its leaderships, and keeps its files.
    /// SIGHUP is ignored, as in Redis.
    #[command(after_help = overview::common_node_flags(), after_long_help = UNITS)]
    Node(Box<NodeArgs>),
    /// Show the members, the partitions and any problems
    ///
    /// Queries one node and shows the cluster as that node sees it: the members, the leader and replicas of
    /// each partition, the progress of moves, and the partitions with too few replicas.
    Status(StatusArgs),
    /// Show a live view of the members: load, latency, hit ratio, memory, errors
    ///
    /// Keys: the left and right arrows select the column to sort by, p pauses, q quits. Tab selects the table
    /// below the members; the up and down arrows scroll it.
    Top(TopArgs),
    /// Show what the cluster contains: prefixes, large keys and hot keys
    ///
    /// Estimates the memory, the number of keys and the share without a TTL for each prefix, from 20,000 random keys of each
    /// database. A number after ± is the error that is not exceeded in 19 of 20 runs. No key counts as used by this.
    ///
    /// The hottest keys are those that the commands of all clients name most often during --watch. That uses MONITOR, which
    /// slows the nodes down meanwhile, and ends early, with a warning, after 500,000 commands or 256 MiB of them.
    ///
    /// --password is that of a user, not the admin token. A restricted user needs
    /// `%R~* +hoard.sample +hoard.topkeys +monitor +select`.
    Keys(KeysArgs),
    /// Measure throughput and latency of any Redis server or cluster; writes keys
    ///
    /// Writes keys that start with --prefix, and deletes them at the end. The load slows down other clients, and a
    /// full server may evict their keys.
    ///
    /// A cluster is detected automatically: each request goes to the node of its key, and is sent again after a
    /// redirection or a failed connection.
    ///
    /// Ctrl-C prints the results so far and deletes the keys; a second one stops immediately. Exits with 1 if a
    /// request failed, and with 130 after Ctrl-C.
    ///
    /// A restricted user needs `~hoard-bench:* +ping +cluster|slots +select +get +set +del`.
    Bench(BenchArgs),
    /// Exit with 0 once the cluster is ready
    ///
    /// All partitions then have a leader, are fully replicated and balanced. Exits with 1 and the reasons if it is not
    /// ready, or not within --wait.
    Ready(ReadyArgs),
    /// Remove a node from the cluster without data loss
    ///
    /// Its leaderships and replicas move to other nodes, however long that takes; then its process stops. If they are full
    /// and evict keys for that, a warning says how many.
    Drain(DrainArgs),
    /// Stop the contacted node after it has handed over its data
    ///
    /// Its leaderships and replicas move to other nodes; then its process stops. It stays beyond its --leave-timeout only
    /// while a partition has no majority without it. To remove several nodes at once, use `hoard drain`.
    Leave(LeaveArgs),
    /// Show or change the number of partitions
    ///
    /// With auto, partitions split and merge as nodes join and leave, so that each node has its share of the slots.
    /// With a number, there are that many of equal size. The cluster serves clients meanwhile; each split or merge
    /// pauses its slots for a moment.
    ///
    /// Waits until the partitions are as intended, and exits with 1 if they are not within --wait.
    Partitions(PartitionsArgs),
    /// Show or change the number of replicas, and the minimum that writes need
    ///
    /// Writes continue: a higher minimum applies when all partitions have that many replicas. A number that does not
    /// fit in the memory of the members is refused. A change needs cluster version 3 (`hoard upgrade`).
    ///
    /// Waits until both numbers hold, and exits with 1 if they do not within --wait, or if the minimum needs more
    /// members. The change continues in both cases.
    Replicas(ReplicasArgs),
    /// Show the sharded database, or give a standalone cluster one
    ///
    /// Database N is then spread over all nodes, and grows with the cluster. It is the same as database 0 of the
    /// cluster port. N must not exist yet, and cannot change later. It needs cluster version 4 (`hoard upgrade`).
    ///
    /// There, scripts and transactions are atomic only for the keys of one slot, so keep job queues in another database.
    Shard(ShardArgs),
    /// Preview or follow the automatic balancing
    ///
    /// The cluster balances itself, so this command changes nothing. It waits until no move, leader change, split or
    /// merge is left, and exits with 1 if that takes longer than --wait. With --dry-run, it lists them instead.
    ///
    /// The preview assumes that the members stay as they are, that the bytes of a partition are spread evenly over
    /// its slots, and that all nodes have the --transfer-rate of the contacted one. Its time is a lower limit. The
    /// controller may choose other steps, because moves end in another order.
    Rebalance(RebalanceArgs),
    /// Show lost quorums, and report nodes that have terminated
    ///
    /// A partition, or the controller, that has lost the majority of its replicas waits for the missing
    /// nodes: a timeout does not prove that they have terminated. It is recovered from the best remaining
    /// replica once the missing nodes have been restarted at their addresses. If they cannot be restarted,
    /// report them with --ended.
    ///
    /// With persistence, it also waits for their data folders, and for a decision about damaged files.
    ///
    /// Without --ended or --accept-damage, nothing is changed. Exits with 1 while a group waits.
    Recover(RecoverArgs),
    /// Show queues of pending database writes, and handle rejected rows
    ///
    /// For each queue: the rows and operations that wait for a worker, their memory, the age of the oldest one, the
    /// rejected rows (dead letters), and the last error of a worker.
    ///
    /// A restricted user needs `~* +hoard.queues +hoard.pending.read +hoard.pending`, and `+select` for other databases.
    Queues(QueuesArgs),
    /// Show or change which writes survive a stop of all nodes
    ///
    /// always: all acknowledged writes. everysec: all, but a power cut can lose those of the last 2 s. snapshot: those
    /// before the last snapshot or clean stop. off: none; this deletes the data files of all members.
    ///
    /// All members need a --data-dir. The cluster serves clients during a change. Waits until the promise of the mode
    /// holds, and exits with 1 if it does not within --wait.
    Persistence(PersistenceArgs),
    /// Show the memory that compression saves on each member, or estimate it
    ///
    /// Changes nothing. Each node has its own mode: --compression of `hoard node`, or CONFIG SET compression.
    ///
    /// For --estimate, a restricted user needs `%R~* +hoard.topkeys`.
    Compression(CompressionArgs),
    /// Verify a data folder or a backup, without starting a node
    ///
    /// Reads all files and compares their checksums. Changes nothing. Exits with 1 if a file is damaged or missing.
    Check(CheckArgs),
    /// Explain a redis.conf or TOML file, without starting a node
    ///
    /// Prints what each directive becomes, and all errors with their lines. Changes nothing, and shows no passwords.
    /// Accepts the flags and variables of `hoard node`, which override the file.
    ///
    /// Exits with 0 if the file is valid, with 2 if it is not, and with 1 if it or a certificate cannot be read.
    /// Exits with 3 if a node would start, but commands that the file allows would fail, as with `databases 50`.
    CheckConfig(Box<CheckConfigArgs>),

    /// Save the keys, functions and users of a running cluster in a folder
    ///
    /// Reads each partition from the HTTP port of its leader, while clients continue. The backup has every write that was
    /// acknowledged before its start. It continues after a node has failed, and never overwrites another backup.
    Backup(BackupArgs),

    /// Load a backup into a running cluster of any size
    ///
    /// Verifies all files first: a damaged or incomplete backup changes nothing. Writes through the any-key port, so
    /// --password is that of a user, not the admin token. Pending database writes are listed, but not restored.
    Restore(RestoreArgs),
    /// Copy a running server, an RDB file or append-only files into a cluster
    ///
    /// Copies the functions, all databases with their deadlines, and of a cluster all shards. Stop the writers of the
    /// source first, or use --follow, which also copies later changes.
    ///
    /// Lists everything that was left out, and then exits with 1.
    Import(ImportArgs),
    /// Write all databases and functions into an RDB file, which Redis and Valkey load
    ///
    /// Each partition is saved at one instant. Redis ignores the tags in the file. It has no pending writes.
    Export(ExportArgs),
    /// Let a waiting node create a cluster without the nodes that do not answer
    ///
    /// A node with known addresses creates a cluster only after all of them have answered that they know of
    /// none. Use this command if some of them will never start. It fails if one of them refuses this node.
    ///
    /// Exits with 0 if this node created a cluster, and with 1 if it joined one. If several nodes that know
    /// and reach each other get this command at the same time, one creates a cluster and the others join it.
    /// Without a connection between them this cannot be guaranteed, and each may create one: send the command
    /// to one node only.
    Bootstrap(AdminArgs),
    /// Complete a rolling upgrade: activate the highest common cluster version
    ///
    /// First install the new release on one node after the other. Until this command, a node can return to its
    /// earlier release, and new features are refused; afterwards it cannot. With --auto-upgrade yes, the cluster
    /// does the same by itself after ten minutes.
    ///
    /// Exits with 0 if the version is active, and with 1 and the reason if it is not.
    Upgrade(AdminArgs),
    /// Print completions of the command line for a shell
    ///
    /// For example, for the bash of one user: hoard completions bash >
    /// ~/.local/share/bash-completion/completions/hoard
    Completions(CompletionsArgs),
    /// Write man pages of all commands
    Man(ManArgs),
    /// Print the release, its commit, and the cluster versions that it supports
    Version {
        /// Begin with the compatible version of Redis, as redis-server --version does
        #[arg(long)]
        redis: bool,
    },
}

/// The error message of clap on one line, without the usage, which `--help` shows.
pub(crate) fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let message: Vec<&str> = lines
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .collect();
    let message = message.join(" ").replace(" tip:", ";");
    format!("{} (try --help)", message.strip_prefix("error: ").unwrap_or(&message))
}
