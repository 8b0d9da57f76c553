//! Reads status and metrics of nodes, and sends commands, over their admin interface.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use turmoil::net::TcpStream;

use super::host::HTTP;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster status as reported by one node.
#[derive(Clone, Debug)]
pub(super) struct Status(Value);

/// The state of a partition as reported by one node.
#[derive(Clone, Debug)]
pub(super) struct PartitionStatus {
    pub(super) id: u64,
    /// The number of an unsharded database; `None` for the partitions of the sharded one.
    pub(super) database: Option<u64>,
    pub(super) leader: Option<String>,
    pub(super) term: Option<u64>,
    pub(super) voters: BTreeSet<String>,
    pub(super) learners: BTreeSet<String>,
    pub(super) keys: Option<u64>,
    pub(super) generation: u64,
}

/// Requests the status of a node; `None` if it does not answer, or is not a member. This causes no messages between
/// nodes, which could hide a fault.
pub(super) async fn fetch_status(node: IpAddr) -> Option<Status> {
    fetch(node, "/api/status?local").await
}

/// As [`fetch_status`], but the node asks the other members for their problems, as it does for an operator.
pub(super) async fn fetch_status_with_reports(node: IpAddr) -> Option<Status> {
    fetch(node, "/api/status").await
}

async fn fetch(node: IpAddr, path: &str) -> Option<Status> {
    let page = timeout(TIMEOUT, get(SocketAddr::new(node, HTTP), path)).await.ok()?.ok()?;
    let body = page.split_once("\r\n\r\n")?.1;
    let value: Value = serde_json::from_str(body).ok()?;
    (!value["cluster"].is_null()).then_some(Status(value))
}

/// Reads a node's Prometheus metrics; `None` if it does not answer.
pub(super) async fn fetch_metrics(node: IpAddr) -> Option<String> {
    timeout(TIMEOUT, get(SocketAddr::new(node, HTTP), "/metrics")).await.ok()?.ok()
}

/// Requests a node to drain a member. Returns true if it accepts; the drain is complete when the member has
/// left.
pub(super) async fn drain(node: IpAddr, name: &str) -> bool {
    let path = format!("/api/drain?node={name}");
    let response = timeout(TIMEOUT, send_request(SocketAddr::new(node, HTTP), "POST", &path)).await;
    matches!(response, Ok(Ok(page)) if page.starts_with("HTTP/1.1 202"))
}

/// Requests a number of partitions from a node. Returns true if it accepts; the reshapes follow.
pub(super) async fn set_partitions(node: IpAddr, count: &str) -> bool {
    let path = format!("/api/partitions?count={count}");
    let response = timeout(TIMEOUT, send_request(SocketAddr::new(node, HTTP), "POST", &path)).await;
    matches!(response, Ok(Ok(page)) if page.starts_with("HTTP/1.1 202"))
}

/// Timeout for the creation or the upgrade of a cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Requests a change from a node. Returns true if it succeeded.
pub(super) async fn post(node: IpAddr, path: &str) -> bool {
    let response = send_request(SocketAddr::new(node, HTTP), "POST", path);
    matches!(timeout(CHANGE_TIMEOUT, response).await, Ok(Ok(page)) if page.starts_with("HTTP/1.1 200"))
}

/// The whole response to a request; empty if there is none.
pub(super) async fn response(node: IpAddr, method: &str, path: &str) -> String {
    let response = send_request(SocketAddr::new(node, HTTP), method, path);
    timeout(CHANGE_TIMEOUT, response).await.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns true if a node reports that it can serve clients.
pub(super) async fn is_ready(node: IpAddr) -> bool {
    let response = timeout(TIMEOUT, get(SocketAddr::new(node, HTTP), "/ready")).await;
    matches!(response, Ok(Ok(page)) if page.starts_with("HTTP/1.1 200"))
}

/// Returns the reasons why a node cannot serve clients; empty if it does not answer.
pub(super) async fn unready_reasons(node: IpAddr) -> String {
    let response = timeout(TIMEOUT, get(SocketAddr::new(node, HTTP), "/ready")).await;
    let page = response.ok().and_then(Result::ok).unwrap_or_default();
    page.split_once("\r\n\r\n").map(|(_, reasons)| reasons.to_owned()).unwrap_or_default()
}

async fn get(addr: SocketAddr, path: &str) -> std::io::Result<String> {
    send_request(addr, "GET", path).await
}

async fn send_request(addr: SocketAddr, method: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(addr).await?;
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {addr}\r\nx-hoard: 1\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut page = Vec::new();
    stream.read_to_end(&mut page).await?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

impl Status {
    pub(super) fn name(&self) -> &str {
        self.0["name"].as_str().unwrap_or_default()
    }

    pub(super) fn node(&self) -> &str {
        self.0["node"].as_str().unwrap_or_default()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.0["ready"] == Value::Bool(true)
    }

    pub(super) fn cluster(&self) -> &str {
        self.0["cluster"].as_str().unwrap_or_default()
    }

    /// Name of the controller's leader, if the node has one.
    pub(super) fn controller_leader(&self) -> Option<&str> {
        self.0["controller"]["leader"].as_str()
    }

    /// The groups of the node's replicas with a failed core, and the reasons why they are not replaced.
    pub(super) fn failed_cores(&self) -> Vec<(String, Option<String>)> {
        let failed = self.0["failed_replicas"].as_array().into_iter().flatten();
        let parse = |failed: &Value| {
            let reason = failed["not_replaced_because"].as_str().map(str::to_owned);
            Some((failed["group"].as_str()?.to_owned(), reason))
        };
        failed.filter_map(parse).collect()
    }

    /// Number of Raft cores that have failed in the node's current process.
    pub(super) fn failed_cores_count(&self) -> u64 {
        self.0["failed_replicas_count"].as_u64().unwrap_or(0)
    }

    /// Names of the controller's planned voters.
    pub(super) fn controller_voters(&self) -> BTreeSet<String> {
        names(&self.0["controller"]["voters"])
    }

    /// Epoch of the node's cluster map.
    pub(super) fn epoch(&self) -> &str {
        self.0["epoch"].as_str().unwrap_or_default()
    }

    /// Controller generation of the node's cluster map.
    pub(super) fn controller_generation(&self) -> u64 {
        self.epoch().split('.').next().and_then(|generation| generation.parse().ok()).unwrap_or(0)
    }

    /// Node ids of the members.
    pub(super) fn members(&self) -> BTreeSet<String> {
        let members = self.0["members"].as_array().into_iter().flatten();
        members.filter_map(|member| member["node"].as_str().map(str::to_owned)).collect()
    }

    /// Number of members that are not leaving.
    pub(super) fn active_count(&self) -> usize {
        let members = self.0["members"].as_array().into_iter().flatten();
        members.filter(|member| member["state"] == "active").count()
    }

    /// The number of replicas, and the enforced minimum.
    pub(super) fn replica_counts(&self) -> (u64, u64) {
        let number = |field: &str| self.0["replication"][field].as_u64().unwrap_or(0);
        (number("replicas"), number("enforced_min_replicas"))
    }

    /// The sentence that describes the health of the cluster.
    pub(super) fn summary(&self) -> &str {
        self.0["summary"]["text"].as_str().unwrap_or_default()
    }

    pub(super) fn has_leaving_member(&self) -> bool {
        self.0["members"].as_array().into_iter().flatten().any(|it| it["state"] == "leaving")
    }

    /// Names of the members that are too slow to lead.
    pub(super) fn slow_members(&self) -> Vec<String> {
        let members = self.0["members"].as_array().into_iter().flatten();
        let slow = members.filter(|member| !member["slow_seconds"].is_null());
        slow.filter_map(|member| member["name"].as_str().map(str::to_owned)).collect()
    }

    /// All partitions, each with its first and last slot.
    pub(super) fn partitions(&self) -> Vec<((u64, u64), PartitionStatus)> {
        let partitions = self.0["partitions"].as_array().into_iter().flatten();
        let of = |partition: &Value| {
            let slots = &partition["slots"];
            let found = PartitionStatus {
                id: partition["id"].as_u64().unwrap_or(0),
                database: partition["database"].as_u64(),
                leader: partition["leader"].as_str().map(str::to_owned),
                term: partition["term"].as_u64(),
                voters: names(&partition["voters"]),
                learners: names(&partition["learners"]),
                keys: partition["keys"].as_u64(),
                generation: partition["generation"].as_u64().unwrap_or(0),
            };
            ((slots[0].as_u64().unwrap_or(0), slots[1].as_u64().unwrap_or(0)), found)
        };
        partitions.map(of).collect()
    }

    /// Returns the partition of a slot of the sharded database.
    pub(super) fn partition_of(&self, slot: u64) -> Option<PartitionStatus> {
        self.partition_in(None, slot)
    }

    /// Returns the partition of a slot of any database.
    pub(super) fn partition_in(&self, database: Option<u64>, slot: u64) -> Option<PartitionStatus> {
        let mut partitions = self.partitions().into_iter();
        partitions
            .find(|((first, last), it)| it.database == database && (*first..=*last).contains(&slot))
            .map(|(_, partition)| partition)
    }
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

fn names(value: &Value) -> BTreeSet<String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}
