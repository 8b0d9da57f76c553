//! The overviews in the help: the subcommands by task, and the common flags of a node. clap can group only flags, and
//! repeats their variables and headings in the short help.

use clap::Subcommand as _;

use super::Command;
use super::node_flags::{NodeFlag, Target};

/// Each subcommand is in one group.
const GROUPS: [(&str, &[&str]); 6] = [
    ("run a node", &["node", "check-config", "bootstrap"]),
    ("observe a cluster", &["status", "top", "keys", "ready", "rebalance", "compression", "bench"]),
    (
        "change a cluster",
        &["drain", "leave", "replicas", "partitions", "shard", "persistence", "upgrade"],
    ),
    ("handle failures", &["recover", "queues", "check"]),
    ("copy data", &["backup", "restore", "import", "export"]),
    ("describe this program", &["version", "completions", "man"]),
];

const COMMON_FLAGS: [(&str, &str); 11] = [
    ("standalone", "Act as a single Redis, for clients that know no cluster"),
    ("listen", "Address for cluster clients: port 6379, or 7379 if standalone"),
    ("any-key", "Address for all other clients: port 7379, or 6379 if standalone"),
    ("join", "Peer address of any node of an existing cluster"),
    ("advertise", "Host at which clients and other nodes reach this node"),
    ("data-dir", "Folder for the data, which then survives a stop of all nodes"),
    ("fsync", "Mode of persistence: always, everysec or snapshot"),
    ("maxmemory", "Limit of this node's memory, such as 4gb or 50%"),
    ("maxmemory-policy", "Keys to evict at that limit, such as allkeys-adaptive"),
    ("requirepass", "Password of clients"),
    ("secret-file", "Shared secret of the nodes"),
];

/// The template of `hoard -h` and `hoard --help`.
pub(super) fn commands_by_task() -> String {
    let all = Command::augment_subcommands(clap::Command::new("hoard"));
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        text += &format!("\nCommands to {task}:\n");
        for name in names {
            let about = all.find_subcommand(name).and_then(clap::Command::get_about);
            text += &format!("  {name:14}{}\n", about.expect("a documented subcommand"));
        }
    }
    text + "\nOptions:\n{options}{after-help}"
}

/// The end of `hoard node -h`.
pub(super) fn common_node_flags() -> String {
    let line = |usage: &str, summary: &str| format!("  {usage:29}{summary}\n");
    let mut text = "Common options (--help explains all):\n".to_owned();
    text += &line("--config <FILE>", "Settings in a TOML file or a redis.conf");
    for (name, summary) in COMMON_FLAGS {
        let flag = NodeFlag::named(name).expect("a declared flag");
        let usage = match flag.target {
            Target::Switch(_) => format!("--{name}"),
            _ => format!("--{name} <{}>", flag.spec.value),
        };
        text += &line(&usage, summary);
    }
    text
}
