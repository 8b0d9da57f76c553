//! Inspection: the information that each node has about itself, as JSON. The node that is asked over HTTP collects it from
//! all members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_api::{
    Events, MemberReport, Outcome, ReplicaCopy, SlotUsage, SlowCommand, Statistics, Status,
};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::clients;
use crate::admin::compression;
use crate::admin::context::AdminContext;
use crate::admin::database_usage;
use crate::admin::hit_ratio;
use crate::admin::problems::Problems;
use crate::admin::replication;
use crate::admin::status::{self, PartitionReport, Reports};
use crate::clock::WallClock as _;
use crate::control::messages::InspectRequest;
use crate::control::observation::memory_usage::MemoryUsage;
use crate::control::recovery::without_map;
use crate::partition::slot_stats;
use crate::peer::request::{Request as _, member_target};
use crate::shared::VERSION;
use crate::stats::ErrorCode;

/// Timeout of a member's response. A page with the state of a cluster should not wait longer for a failed member.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a plain status waits for the problems of other members. Scripts poll it during failures.
const PROBLEMS_TIMEOUT: Duration = Duration::from_millis(300);

/// Minimum interval between two collections. They need no password, and cause work on every member. An open page needs
/// about two per second.
const COLLECTION_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Maximum number of slow commands in a response.
const SLOW_COUNT_MAX: usize = 100;

/// Maximum number of the busiest slots in the statistics of a member.
const SLOTS_COUNT_MAX: usize = 10;

/// The information of this node.
pub(crate) fn report(core: &AdminContext, request: &InspectRequest) -> Value {
    match request {
        InspectRequest::Partitions => json!(status::partition_reports(core)),
        InspectRequest::Statistics => json!(statistics(core)),
        InspectRequest::History { after_ms } => json!(core.history.after(*after_ms)),
        InspectRequest::Events => json!(Events {
            observed_seconds: core.shared.started.elapsed().as_secs(),
            events: core.events.all(),
        }),
        InspectRequest::SlowCommands => json!(slow_commands(core)),
        InspectRequest::Clients => json!(clients::report(core)),
    }
}

/// Collects the information of all members. Empty if this node is not a member of a cluster yet.
///
/// The reports are not decoded, so they keep the fields and words of members that have a later release.
pub(crate) async fn collect(
    core: &Arc<AdminContext>,
    request: &InspectRequest,
) -> Vec<MemberReport<Value>> {
    wait_for_turn(core).await;
    let Some(map) = core.member_map() else { return Vec::new() };
    let reports = map.members.values().map(async |member| {
        let report = if member.node == core.shared.node {
            Ok(report(core, request))
        } else {
            let call =
                request.call(&core.shared.peers, member_target(member), Instant::now() + TIMEOUT);
            call.await.map_err(|error| error.to_string())
        };
        let outcome = report.map_or_else(Outcome::Error, Outcome::Report);
        MemberReport { member: member.name.clone(), outcome }
    });
    join_all(reports).await
}

async fn wait_for_turn(core: &AdminContext) {
    // Callers wait for the lock in the order of their arrival.
    let mut next = core.next_collection.lock().await;
    tokio::time::sleep_until(*next).await;
    *next = Instant::now() + COLLECTION_INTERVAL_MIN;
}

/// A node without a map learns only from a member why its join takes long. That member waits for the silent ones.
async fn report_before_join(core: &AdminContext) -> Option<(String, Vec<PartitionReport>)> {
    if core.shared.cluster_map.newest().is_some() || core.shared.started.elapsed() < 2 * TIMEOUT {
        return None;
    }
    let lost = without_map::lost_groups_of_member(&core.control);
    let lost = tokio::time::timeout(TIMEOUT + PROBLEMS_TIMEOUT, lost).await.ok()??;
    let problems = Problems::of_lost_groups(lost).iter().cloned().collect();
    Some((
        "a member".to_owned(),
        vec![PartitionReport::Member { database_usage: Vec::new(), problems, last_loss: None }],
    ))
}

/// The status as this node sees it, with the problems of the members that answer soon: only a leader knows all reasons
/// for which it rejects writes.
pub(crate) async fn plain_status(core: &AdminContext) -> Status {
    let deadline = Instant::now() + PROBLEMS_TIMEOUT;
    let map = core.member_map();
    let members = map.iter().flat_map(|it| it.members.values());
    let others = Vec::from_iter(
        members.filter(|it| it.node != core.shared.node && status::is_answering(core, it.node)),
    );
    let mut reports = Reports::from_iter(report_before_join(core).await);
    if !others.is_empty() && tokio::time::timeout_at(deadline, wait_for_turn(core)).await.is_ok() {
        let calls = others.into_iter().map(async |member| {
            let call = InspectRequest::Partitions.call(
                &core.shared.peers,
                member_target(member),
                deadline,
            );
            Some((member.name.clone(), Vec::deserialize(call.await.ok()?).ok()?))
        });
        reports.extend(join_all(calls).await.into_iter().flatten());
    }
    status::describe(core, &reports, Vec::new())
}

/// The status as this node sees it, but with the partitions as their leaders see them: only these know the followers.
/// `copies` has the size of each copy in progress.
pub(crate) async fn complete_status(core: &Arc<AdminContext>) -> Status {
    let reports = collect(core, &InspectRequest::Partitions).await;
    let mut decoded = Reports::from_iter(
        reports.iter().filter_map(|it| Some((it.member.clone(), partition_reports(it)?))),
    );
    decoded.extend(report_before_join(core).await);
    let folders = decoded.values().flatten().filter_map(|report| match report {
        PartitionReport::Folder { data_folder } => Some(data_folder.clone()),
        PartitionReport::Copying { .. }
        | PartitionReport::Member { .. }
        | PartitionReport::Led(_) => None,
    });
    let mut status = status::describe(core, &decoded, folders.collect());
    add_partition_reports(&mut status, &reports);
    status.details.iter_mut().for_each(replication::add_progress);
    status.details.iter_mut().for_each(database_usage::add_sizes);
    status.details.iter_mut().for_each(database_usage::add_evictions_of_former_leaders);
    status
}

fn partition_reports(report: &MemberReport<Value>) -> Option<Vec<PartitionReport>> {
    report.report().and_then(|it| Vec::deserialize(it).ok())
}

fn add_partition_reports(status: &mut Status, reports: &[MemberReport<Value>]) {
    let copies = status.copies.insert(Vec::new());
    for report in reports {
        for partition in partition_reports(report).unwrap_or_default() {
            match partition {
                PartitionReport::Copying { id, copied_bytes } => copies.push(ReplicaCopy {
                    partition: id,
                    member: report.member.clone(),
                    bytes: copied_bytes,
                }),
                PartitionReport::Led(Some(led)) => {
                    let mut known = status.details.iter_mut().flat_map(|it| &mut it.partitions);
                    if let Some(known) = known.find(|known| known.id == led.id) {
                        *known = *led;
                    }
                }
                PartitionReport::Member { database_usage, .. } if report.member != status.name => {
                    status
                        .details
                        .iter_mut()
                        .for_each(|it| database_usage::add_evictions(it, &database_usage));
                }
                PartitionReport::Member { .. }
                | PartitionReport::Led(None)
                | PartitionReport::Folder { .. } => {}
            }
        }
    }
}

fn statistics(core: &AdminContext) -> Statistics {
    let (stats, clients) = (&core.shared.stats, core.client_registry.stats());
    let memory = MemoryUsage::measure(&core.control);
    let routes = core.partitions.routing.load();
    let led_keys =
        routes.all_led().into_iter().map(|partition| partition.store.lock().keys_count());
    let errors = stats
        .errors()
        .filter(|&(code, _)| code != ErrorCode::Moved)
        .map(|(code, count)| (code.name().to_owned(), count))
        .collect();
    let busiest = slot_stats::busiest(&routes, SLOTS_COUNT_MAX).into_iter().map(|it| SlotUsage {
        slot: it.slot.number(),
        keys: it.keys_count,
        bytes: it.bytes,
        commands: it.commands_count,
        commands_per_second: it.commands_per_second,
    });
    let forwarded =
        stats.forwarded_replica_reads().map(|(it, count)| (it.name().to_owned(), count));
    Statistics {
        version: VERSION.to_owned(),
        uptime_seconds: core.shared.started.elapsed().as_secs(),
        clock_ms: core.shared.wall.now().millis(),
        leader_keys: led_keys.sum(),
        replica_keys: memory.keys_count,
        data_bytes: memory.data_bytes,
        data_bytes_max: core.shared.settings.maxmemory(),
        compression: Some(compression::status(core)),
        used_bytes: memory.used_bytes(),
        resident_bytes: memory.resident_bytes,
        operations: stats.commands_count(),
        operations_per_second: stats.rates().commands,
        hits: stats.hits(),
        misses: stats.misses(),
        client_hits: stats.client_lookups().hits,
        client_misses: stats.client_lookups().misses,
        hit_ratio_estimate: hit_ratio::estimate(core),
        evicted_keys: stats.evicted_count(),
        expired_keys: stats.expired_count(),
        errors,
        forwarded_replica_reads: forwarded.into(),
        received_bytes: stats.bytes_in(),
        sent_bytes: stats.bytes_out(),
        clients: clients.count,
        busiest_slots: Some(busiest.collect()),
    }
}

fn slow_commands(core: &AdminContext) -> Vec<SlowCommand> {
    let entries =
        core.shared.stats.slow_log.newest(SLOW_COUNT_MAX).into_iter().map(|entry| SlowCommand {
            time_ms: entry.at.millis(),
            duration_usec: entry.duration.as_micros() as u64,
            commands: String::from_utf8_lossy(&entry.words.join(&b' ')).into_owned(),
            client: entry.addr.to_string(),
            client_name: entry.client_name,
        });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_of_a_later_release_keeps_its_fields_in_the_status() {
        let recorded = include_str!("../../../protocol/api/tests/5078941/status.json");
        let mut status: Status = serde_json::from_str(recorded).unwrap();
        let mut led = json!(status)["partitions"][1].take();
        led["later"] = json!([1]);
        led["lagging"] = json!([{ "member": "n3", "entries": 7, "seconds": 2, "later": true }]);
        let report = json!([null, led, { "id": 0, "copied_bytes": 9 }]);
        let reports = [
            MemberReport { member: "n1".to_owned(), outcome: Outcome::Error("late".to_owned()) },
            MemberReport { member: "n2".to_owned(), outcome: Outcome::Report(report) },
        ];
        add_partition_reports(&mut status, &reports);
        let status = json!(status);
        assert_eq!(status["partitions"][1], led);
        assert_eq!(status["copies"], json!([{ "partition": 0, "member": "n2", "bytes": 9 }]));
    }
}
