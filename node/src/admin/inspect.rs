//! Inspection: the information that each node has about itself, as JSON. The node that is asked over HTTP collects it from
//! all members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use scatterhoard_cluster::Target;
use scatterhoard_ring::Member;
use scatterhoard_wire::encode;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::context::AdminContext;
use crate::admin::status;
use crate::clock::WallClock as _;
use crate::control::memory_usage::MemoryUsage;
use crate::control::messages::InspectRequest;
use crate::peer::kind::RequestKind;
use crate::shared::VERSION;
use crate::stats::ErrorCode;

/// Timeout of a member's response. A page with the state of a cluster should not wait longer for a failed member.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Minimum interval between two collections. They need no password, and cause work on every member. An open page needs
/// about two per second.
const COLLECTION_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Maximum numbers of slow commands and clients in a response.
const SLOW_COUNT_MAX: usize = 100;
const CLIENTS_COUNT_MAX: usize = 200;

/// The information of this node.
pub(crate) fn report(core: &AdminContext, request: &InspectRequest) -> Value {
    match request {
        InspectRequest::Partitions => status::led_partitions(core),
        InspectRequest::Statistics => statistics(core),
        InspectRequest::History { after_ms } => json!(core.history.after(*after_ms)),
        InspectRequest::Events => json!({
            "observed_seconds": core.shared.started.elapsed().as_secs(),
            "events": core.events.all(),
        }),
        InspectRequest::SlowCommands => slow_commands(core),
        InspectRequest::Clients => {
            json!(core.client_registry.summaries(&core.shared.stats, CLIENTS_COUNT_MAX))
        }
    }
}

/// Collects the information of all members: an array of `{"member", "report"}`, or `{"member", "error"}` for those that
/// do not respond. Empty if this node is not a member of a cluster yet.
pub(crate) async fn collect(core: &Arc<AdminContext>, request: &InspectRequest) -> Value {
    {
        // Callers wait for the lock in the order of their arrival.
        let mut next = core.next_collection.lock().await;
        tokio::time::sleep_until(*next).await;
        *next = Instant::now() + COLLECTION_INTERVAL_MIN;
    }
    let Some(map) = core.shared.cluster_map.newest() else { return json!([]) };
    let body = Bytes::from(encode(request));
    let reports = map.members.values().map(async |member| {
        let report = if member.node == core.shared.node {
            Ok(report(core, request))
        } else {
            request_report(core, member, body.clone()).await
        };
        match report {
            Ok(report) => json!({ "member": member.name, "report": report }),
            Err(error) => json!({ "member": member.name, "error": error }),
        }
    });
    Value::Array(join_all(reports).await)
}

/// The status as this node sees it, but with the partitions as their leaders see them: only these know the followers.
/// `copies` has the size of each copy in progress.
pub(crate) async fn complete_status(core: &Arc<AdminContext>) -> Value {
    let request = InspectRequest::Partitions;
    let reports = collect(core, &request).await;
    let mut status = status::json(core);
    let reports = || reports.as_array().into_iter().flatten();
    let partitions = |member: &Value| member["report"].as_array().cloned().unwrap_or_default();
    let copies = reports().flat_map(|member| {
        let copying = partitions(member).into_iter().filter(|it| !it["copied_bytes"].is_null());
        copying.map(move |it| {
            json!({ "partition": it["id"], "member": member["member"], "bytes": it["copied_bytes"] })
        })
    });
    status["copies"] = copies.collect();
    for partition in reports().flat_map(partitions).filter(|it| it["copied_bytes"].is_null()) {
        let known = status["partitions"].as_array_mut().into_iter().flatten();
        if let Some(known) = { known }.find(|known| known["id"] == partition["id"]) {
            *known = partition;
        }
    }
    status
}

async fn request_report(
    core: &AdminContext,
    member: &Member,
    body: Bytes,
) -> Result<Value, String> {
    let to = Target { node: member.node, addr: member.endpoints.peer };
    let response =
        core.control.call(to, RequestKind::Inspect, body, Instant::now() + TIMEOUT).await;
    let response = response.map_err(|error| error.to_string())?;
    serde_json::from_slice(&response).map_err(|error| error.to_string())
}

fn statistics(core: &AdminContext) -> Value {
    let (stats, clients) = (&core.shared.stats, core.client_registry.stats());
    let memory = MemoryUsage::measure(&core.control);
    let routes = core.partitions.routing.load();
    let led_keys =
        routes.all_led().into_iter().map(|partition| partition.store.lock().keys_count());
    let errors: serde_json::Map<_, _> = stats
        .errors()
        .filter(|&(code, _)| code != ErrorCode::Moved)
        .map(|(code, count)| (code.name().to_owned(), count.into()))
        .collect();
    json!({
        "version": VERSION,
        "uptime_seconds": core.shared.started.elapsed().as_secs(),
        "clock_ms": core.shared.wall.now().millis(),
        "leader_keys": led_keys.sum::<usize>(),
        "replica_keys": memory.keys_count,
        "data_bytes": memory.data_bytes,
        "data_bytes_max": core.shared.settings.maxmemory(),
        "resident_bytes": memory.resident_bytes,
        "operations": stats.commands_count(),
        "operations_per_second": stats.rates().commands,
        "hits": stats.hits(),
        "misses": stats.misses(),
        "evicted_keys": stats.evicted_count(),
        "expired_keys": stats.expired_count(),
        "errors": errors,
        "received_bytes": stats.bytes_in(),
        "sent_bytes": stats.bytes_out(),
        "clients": clients.count,
    })
}

fn slow_commands(core: &AdminContext) -> Value {
    let entries = core.shared.stats.slow_log.newest(SLOW_COUNT_MAX).into_iter().map(|entry| {
        json!({
            "time_ms": entry.at.millis(),
            "duration_usec": entry.duration.as_micros() as u64,
            "commands": String::from_utf8_lossy(&entry.words.join(&b' ')),
            "client": entry.addr.to_string(),
            "client_name": entry.client_name,
        })
    });
    entries.collect()
}
