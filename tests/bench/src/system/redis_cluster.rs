//! A Redis Cluster of three primaries with two replicas each: its creation and its readiness.

use std::net::SocketAddr;

use anyhow::{bail, ensure};
use scatterhoard_load::{Connection, Session};
use scatterhoard_resp::Value;
use scatterhoard_slots::Slot;

use super::NODES;

/// Each of the [`NODES`] shards has as many copies.
pub(super) const SERVERS_COUNT: usize = NODES * NODES;

/// The default timeout is 15 seconds. Without the validity factor, a replica of a restarted primary may always be elected.
pub(super) const FLAGS: [&str; 6] = [
    "--cluster-enabled",
    "yes",
    "--cluster-node-timeout",
    "1000",
    "--cluster-replica-validity-factor",
    "0",
];

/// Gives the first servers the slots, and makes the others their replicas. May be repeated until it succeeds.
pub(super) fn create(servers: &[SocketAddr]) -> anyhow::Result<()> {
    let first_slot = |shard: usize| shard * usize::from(Slot::COUNT) / NODES;
    for (shard, &primary) in servers[..NODES].iter().enumerate() {
        if call(primary, "CLUSTER INFO")?.contains("cluster_slots_assigned:0\r") {
            let (first, last) = (first_slot(shard), first_slot(shard + 1) - 1);
            call(primary, &format!("CLUSTER SET-CONFIG-EPOCH {}", shard + 1))?;
            call(primary, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"))?;
        }
    }
    for server in &servers[1..] {
        call(servers[0], &format!("CLUSTER MEET {} {}", server.ip(), server.port()))?;
    }
    for (index, &replica) in servers.iter().enumerate().skip(NODES) {
        let primary = call(servers[index % NODES], "CLUSTER MYID")?;
        call(replica, &format!("CLUSTER REPLICATE {primary}"))?;
    }
    Ok(())
}

/// Succeeds if no server is suspected, and each primary has its replicas.
pub(super) fn check_ready(servers: &[SocketAddr]) -> anyhow::Result<()> {
    for &server in servers {
        let nodes = call(server, "CLUSTER NODES")?;
        let is_settled = call(server, "CLUSTER INFO")?.contains("cluster_state:ok")
            && nodes.matches("master").count() == NODES
            && nodes.matches("slave").count() == SERVERS_COUNT - NODES
            && !nodes.contains("fail");
        ensure!(is_settled, "{server} does not know all servers and slots");
        let replication = call(server, "INFO replication")?;
        let is_in_sync = replication.contains("master_link_status:up")
            || replication.matches("state=online").count() == NODES - 1;
        ensure!(is_in_sync, "{server} is not in sync");
    }
    Ok(())
}

fn call(server: SocketAddr, command: &str) -> anyhow::Result<String> {
    let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
    match Connection::open(server, &Session::default())?.call(&words)? {
        Value::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
        Value::Simple(_) => Ok(String::new()),
        other => bail!("unexpected reply to {command}: {other:?}"),
    }
}
