//! Redis Cluster as the tested system. Verifies that the tests detect errors: its replication is
//! asynchronous, so it acknowledges writes that only one node has.
//!
//! Three masters with one replica each. Nodes store only their identity on disk, so a process that exits
//! loses its memory, as in Scatterhoard.

mod nodes;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use scatterhoard_launch::{Ports, redis};
use scatterhoard_ring::SlotRange;

use super::hoard::{EVICTED, EXPIRED, POLICY};
use super::{Counters, LeaderClaim, NodeAddr, NodeReport, Target};
use crate::fault::FaultKind;
use nodes::Role;

/// Number of masters, each with one replica.
const MASTERS_COUNT: usize = 3;

/// Number of nodes.
pub const NODES_COUNT: usize = 2 * MASTERS_COUNT;

/// Time after which an unreachable node is marked as failed, in milliseconds. The default is 15 s. With this
/// value the failover takes about as long as in Scatterhoard, and faults last long enough to cause one.
const NODE_TIMEOUT_MS: u32 = 1000;

/// Display names of counted events, with the log text that identifies each.
const LOG_EVENTS: [(&str, &str); 5] = [
    ("replicas promoted to master", "Failover election won"),
    (
        "masters demoted to replica",
        "Configuration change detected. Reconfiguring myself as a replica",
    ),
    ("nodes marked as failed", "as failing (quorum reached)"),
    ("full synchronizations of replicas", "MASTER <-> REPLICA sync: Finished with success"),
    ("replicas that discarded their data", "MASTER <-> REPLICA sync: Flushing old data"),
];

/// A cluster of redis-server processes.
#[derive(Clone, Debug)]
pub struct RedisCluster {
    program: PathBuf,
    version: String,
    memory_mib: u64,
}

impl RedisCluster {
    /// Uses this redis-server program. Each node has a memory limit in MiB; 0: none.
    ///
    /// # Errors
    /// The program cannot be run, or is older than Redis 7.
    pub fn new(program: PathBuf, memory_mib: u64) -> anyhow::Result<Self> {
        let output = Command::new(&program).arg("--version").output();
        let output = output.with_context(|| format!("cannot run {}", program.display()))?;
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let version = output.split(' ').find_map(|word| word.strip_prefix("v="));
        let version =
            version.with_context(|| format!("{} is not a redis-server", program.display()))?;
        let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        ensure!(major >= Some(7), "Redis {version} is too old: 7 or later is required");
        Ok(Self { version: version.to_owned(), program, memory_mib })
    }
}

impl Target for RedisCluster {
    fn title(&self) -> String {
        format!("Redis Cluster {}", self.version)
    }

    fn command(&self, addr: &NodeAddr, _bootstrap_nodes: &[Ports]) -> Command {
        let mut command = redis::command(&self.program, addr.ports);
        command
            .args(redis::cluster_flags(addr.ports))
            .args(["--cluster-node-timeout", &NODE_TIMEOUT_MS.to_string()])
            .args(["--protected-mode", "no"])
            .args(["--maxmemory", &format!("{}mb", self.memory_mib), "--maxmemory-policy", POLICY]);
        command
    }

    fn create_cluster(&self, bootstrap_nodes: &[Ports]) -> anyhow::Result<()> {
        redis::create_cluster(bootstrap_nodes, MASTERS_COUNT)
    }

    fn node_report(&self, addr: &NodeAddr, _excepted: &[NodeAddr]) -> Result<NodeReport, String> {
        let text = |line| redis::call::<String>(addr.ports, line).map_err(|it| it.to_string());
        let nodes = nodes::parse_nodes(&text("CLUSTER NODES")?)?;
        let info = text("CLUSTER INFO")?;
        let mut issues = nodes::replication_issues(&nodes);
        if !info.contains("cluster_state:ok") {
            issues.push("the cluster does not accept writes for all slots".to_owned());
        }
        let myself = nodes
            .iter()
            .find(|node| node.is_myself)
            .ok_or("CLUSTER NODES has no line for the node itself")?;
        let replication = text("INFO replication")?;
        let is_replicated = match myself.role {
            Role::Master => myself.slots.is_empty() || replication.contains("state=online"),
            Role::Replica => {
                replication.contains("master_link_status:up")
                    && replication.contains("master_sync_in_progress:0")
            }
        };
        if !is_replicated {
            issues.push("replication is not established".to_owned());
        }
        let leader_claims = partitions()
            .filter(|(_, slots)| myself.serves(slots.first().number()))
            .map(|(partition, _)| LeaderClaim { partition, term: myself.epoch });
        let members = nodes.iter().filter(|node| node.is_reachable).count();
        let leader_claims = leader_claims.collect();
        let time = redis::call::<(u64, u64)>(addr.ports, "TIME");
        let wall_clock_ms = time.ok().map(|(seconds, _)| seconds * 1000);
        let counters = text("INFO").ok().and_then(|info| parse_counters(&info));
        Ok(NodeReport {
            replication_issues: issues,
            members,
            leader_claims,
            wall_clock_ms,
            counters,
            ..NodeReport::default()
        })
    }

    fn partitions(&self, _bootstrap_nodes: &[NodeAddr]) -> Result<Vec<(u16, SlotRange)>, String> {
        Ok(partitions().collect())
    }

    fn any_key(&self, _addr: &NodeAddr) -> Option<SocketAddr> {
        None
    }

    fn unsupported_reason(&self, kind: FaultKind) -> Option<String> {
        match kind {
            FaultKind::Leave | FaultKind::RestartAll => {
                Some("a Redis node does not hand over its slots when it stops".to_owned())
            }
            FaultKind::Join => {
                Some("a new Redis node gets slots only by manual resharding".to_owned())
            }
            // jemalloc, which Redis is built with, reads the clock before libfaketime is initialized.
            FaultKind::Clock => Some("Redis does not start with libfaketime".to_owned()),
            FaultKind::Kill
            | FaultKind::Crash
            | FaultKind::Pause
            | FaultKind::Cut
            | FaultKind::Island
            | FaultKind::OneWay
            | FaultKind::Loss
            | FaultKind::Delay
            | FaultKind::Reorder
            | FaultKind::Bandwidth
            | FaultKind::Memory
            | FaultKind::Descriptors
            | FaultKind::Slow
            | FaultKind::Expiry => None,
            FaultKind::KillAll | FaultKind::DiskFull | FaultKind::Overlap => {
                Some("Redis is tested without files".to_owned())
            }
            FaultKind::Reshape => {
                Some("Redis Cluster has no partitions that split or merge".to_owned())
            }
            FaultKind::MemoryLimit => {
                (self.memory_mib == 0).then(|| "nodes have no memory limit".to_owned())
            }
        }
    }

    fn may_exit(&self, _log: &str) -> bool {
        false
    }

    fn error_lines(&self, log: &str) -> Vec<String> {
        let is_error =
            |line: &&str| line.contains("crashed by signal") || line.contains("ASSERTION FAILED");
        log.lines().filter(is_error).map(str::to_owned).collect()
    }

    fn count_events(&self, log: &str) -> Vec<(String, u64)> {
        let count = |text: &str| log.lines().filter(|line| line.contains(text)).count() as u64;
        LOG_EVENTS.iter().map(|&(name, text)| (name.to_owned(), count(text))).collect()
    }
}

/// Reads the counters from the output of `INFO`.
fn parse_counters(info: &str) -> Option<Counters> {
    let value = |name: &str| {
        let mut values = info.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        values.next()?.trim().parse().ok()
    };
    let counts = [(EVICTED, "evicted_keys"), (EXPIRED, "expired_keys")];
    let counts = counts.map(|(name, field)| Some((name.to_owned(), value(field)?)));
    let uptime_s = value("uptime_in_seconds")?;
    Some(Counters { uptime_s, counts: counts.into_iter().collect::<Option<_>>()? })
}

/// Slot ranges of the partitions: the initial slots of each master.
fn partitions() -> impl Iterator<Item = (u16, SlotRange)> {
    (0..).zip(redis::shards(MASTERS_COUNT))
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::Slot;

    use super::*;

    #[test]
    fn counters_are_parsed_from_info() {
        let info = "uptime_in_seconds:7\r\nexpired_keys:3\r\nevicted_keys:12\r\n";
        let found = parse_counters(info).unwrap();
        assert_eq!(found.uptime_s, 7);
        assert_eq!(found.counts, [(EVICTED.to_owned(), 12), (EXPIRED.to_owned(), 3)]);
        assert_eq!(parse_counters("uptime_in_seconds:7"), None);
    }

    #[test]
    fn every_slot_has_one_partition() {
        let all: Vec<_> = partitions().flat_map(|(_, slots)| slots.iter()).collect();
        assert_eq!(all.len(), usize::from(Slot::COUNT));
        assert!(all.is_sorted());
    }
}
