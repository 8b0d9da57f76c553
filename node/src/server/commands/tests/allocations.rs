//! The allocations of a node for one request. Unlike its time, they do not depend on the machine.

use super::*;
use crate::partition::proposer::propose_time;

/// Requests in one pipeline.
const REQUESTS_COUNT: u64 = 50;

/// Buffers grow in the first rounds, and timers run in some others, so the median counts.
const ROUNDS_COUNT: usize = 101;

/// Waits until the node writes without its log. That begins with an entry after the leader has found itself alone.
async fn wait_for_sole_replicas(node: &TestNode) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    assert!(replies_to(node.any_key, &["DBSIZE"]).await.starts_with(":0"));
    let partitions = Vec::from_iter(node.inner.core.partitions.routing.load().all_local().cloned());
    assert!(!partitions.is_empty());
    for partition in partitions {
        while !partition.is_sole_replica(&partition.store.lock()) {
            assert!(tokio::time::Instant::now() < deadline, "the node keeps using its log");
            propose_time(&partition, deadline).await;
            tokio::task::yield_now().await;
        }
    }
}

/// Checks that a pipeline usually needs at most this many allocations for each repetition of the lines, rounded down.
fn check_allocations(lines: &[&str], replies: &str, count_max: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let node = runtime.block_on(node());
    runtime.block_on(wait_for_sole_replicas(&node));
    let mut stream = runtime.block_on(SystemNet.connect(node.any_key)).unwrap();
    let request = |number: u64| lines.join("\r\n").replace('#', &number.to_string()) + "\r\n";
    let sent: String = (0..REQUESTS_COUNT).map(request).collect();
    let expected = replies.repeat(REQUESTS_COUNT as usize);
    let mut received = vec![0; expected.len()];
    let mut round = || {
        let counted = allocation_counter::measure(|| {
            runtime.block_on(async {
                stream.write_all(sent.as_bytes()).await.unwrap();
                stream.read_exact(&mut received).await.unwrap();
            });
        });
        assert_eq!(String::from_utf8_lossy(&received), expected);
        counted.count_total / REQUESTS_COUNT
    };
    let mut counts = [(); ROUNDS_COUNT].map(|()| round());
    counts.sort_unstable();
    assert!(counts[ROUNDS_COUNT / 2] <= count_max, "allocations for {lines:?}: {counts:?}");
    runtime.block_on(node.shutdown());
}

#[test]
fn requests_need_few_allocations() {
    let script =
        "EVAL \"redis.call('set', KEYS[1], ARGV[1]) return {redis.call('get', KEYS[1])}\" 1 k# v";
    let queued = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:0\r\n:1\r\n";
    let cases: [(&[&str], _, _); 5] = [
        (&["SET k# v"], "+OK\r\n", 0),
        (&["DEL a# b# c#"], ":0\r\n", 5),
        (&[script], "*1\r\n$1\r\nv\r\n", 16),
        (&["MULTI", "INCRBY k# 0", "EXPIRE k# 600", "EXEC"], queued, 12),
        (&["MULTI", "INCRBY k# 0", "EXISTS k#", "EXEC"], queued, 14),
    ];
    for (lines, replies, count_max) in cases {
        check_allocations(lines, replies, count_max);
    }
}
