//! The rate limit of moves and their progress, in simulated time.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection};
use serde_json::Value;

use super::databases::connect;

const SECOND: Duration = Duration::from_secs(1);

const VALUES_COUNT: usize = 24;
const VALUE_BYTES: u64 = 80_000;
const DATA_BYTES: u64 = VALUES_COUNT as u64 * VALUE_BYTES;

/// The size of a piece of a snapshot is at most this.
const PIECE_BYTES: u64 = 192 << 10;

#[derive(Clone, Copy, Debug)]
struct Progress {
    sent_bytes: u64,
    total_bytes: u64,
    bytes_per_second: u64,
}

/// A node with data and this limit, which has begun to send its only partition to a second node.
fn begin_move(seed: u64, rate: u64) -> (Cluster, Connection) {
    let mut cluster = Cluster::builder(1).partitions(1).build(seed);
    let connection = connect(&mut cluster, 1, 0);
    let fill = |key| format!("SETRANGE {key} {} x", VALUE_BYTES - 1);
    cluster.send_command_per_key(&connection, 0..VALUES_COUNT, fill);
    assert_eq!(
        cluster.send_command(&connection, &format!("CONFIG SET transfer-rate {rate}")),
        "OK"
    );
    cluster.wait(SECOND);
    cluster.join();
    cluster.wait_until("the move has begun", |cluster| progress(cluster).is_some());
    (cluster, connection)
}

/// The transfer in the status of the first node.
fn progress(cluster: &mut Cluster) -> Option<Progress> {
    let statuses = cluster.describe();
    let status = statuses.lines().next()?.strip_prefix("n1: ")?;
    find_progress(&serde_json::from_str(status).ok()?)
}

fn find_progress(value: &Value) -> Option<Progress> {
    let fields = ["sent_bytes", "total_bytes", "bytes_per_second"].map(|it| value[it].as_u64());
    match (fields, value) {
        ([Some(sent_bytes), Some(total_bytes), Some(bytes_per_second)], _) => {
            Some(Progress { sent_bytes, total_bytes, bytes_per_second })
        }
        (_, Value::Object(fields)) => fields.values().find_map(find_progress),
        (_, Value::Array(items)) => items.iter().find_map(find_progress),
        _ => None,
    }
}

#[test]
fn a_move_keeps_to_its_rate_and_ends_although_writes_are_faster() {
    const RATE: u64 = 200_000;
    let (mut cluster, connection) = begin_move(3600, RATE);
    let (began, mut reports) = (cluster.elapsed(), Vec::new());
    let write = format!("SET hot {}", "x".repeat(40_000));
    while let Some(report) = progress(&mut cluster) {
        reports.push(report);
        assert_eq!(cluster.send_command(&connection, &write), "OK");
        cluster.wait(SECOND / 20);
        assert!(cluster.elapsed() - began < 30 * SECOND, "simulated time: {report:?}");
    }
    // Nothing waits after the last piece, and the first report may be late by one more.
    let least = Duration::from_millis((DATA_BYTES - 2 * PIECE_BYTES) * 1000 / RATE);
    assert!(cluster.elapsed() - began >= least, "simulated time: {reports:?}");
    assert!(reports.is_sorted_by_key(|report| report.sent_bytes), "{reports:?}");
    let Progress { sent_bytes, total_bytes, bytes_per_second } = reports[reports.len() / 2];
    assert!((DATA_BYTES / 4..DATA_BYTES * 3 / 4).contains(&sent_bytes), "{reports:?}");
    assert!((DATA_BYTES * 3 / 4..DATA_BYTES * 3 / 2).contains(&total_bytes), "{reports:?}");
    assert!((RATE * 3 / 4..RATE * 5 / 4).contains(&bytes_per_second), "{reports:?}");
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn a_slow_move_does_not_time_out_and_a_new_rate_applies_to_it() {
    // The pieces are 40 s apart, which is longer than the timeouts of sender and receiver.
    let (mut cluster, connection) = begin_move(3601, 4000);
    cluster.wait(50 * SECOND);
    let report = progress(&mut cluster).expect("the move continues");
    assert!((PIECE_BYTES..=2 * PIECE_BYTES).contains(&report.sent_bytes), "two pieces: {report:?}");
    assert_eq!(cluster.send_command(&connection, "CONFIG SET transfer-rate 0"), "OK");
    cluster.wait(3 * SECOND);
    assert!(progress(&mut cluster).is_none());
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn a_slow_move_of_a_busy_collection_outruns_its_changes() {
    let mut cluster = Cluster::builder(1).partitions(1).build(3602);
    let connection = connect(&mut cluster, 1, 0);
    let write = |field: usize| format!("HSET hash {} {}", field % 1000, "x".repeat(1000));
    cluster.send_command_per_key(&connection, 0..1000, write);
    assert_eq!(cluster.send_command(&connection, "CONFIG SET transfer-rate 2000"), "OK");
    cluster.join();
    cluster.wait_until("the move has begun", |cluster| progress(cluster).is_some());
    // At the rate alone, the pieces would be 90 s apart, with far more changes in between than one can repeat.
    cluster.wait_until("the move has ended", |cluster| {
        cluster.send_command_per_key(&connection, 0..100, write);
        progress(cluster).is_none()
    });
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn a_snapshot_continues_while_its_sender_lacks_a_quorum() {
    let (mut cluster, _connection) = begin_move(3610, 200_000);
    cluster.wait_stable();
    let leader = cluster.leader_of("k");
    assert_eq!(leader, 1, "only this node has the limit");
    cluster.join();
    cluster.wait_until("the second move has begun", |cluster| progress(cluster).is_some());
    cluster.wait(3 * SECOND);
    let before = progress(&mut cluster).expect("the move takes ten seconds");
    // The leader is without a quorum, and nobody can replace it.
    cluster.pause(2);
    cluster.wait(SECOND);
    cluster.resume(2);
    cluster.wait(2 * SECOND);
    let after = progress(&mut cluster).expect("the move takes ten seconds");
    assert!(after.sent_bytes > before.sent_bytes, "{before:?} {after:?}");
}
