//! The allocations of a node for one request. Unlike its time, they do not depend on the machine.

use super::*;

/// Requests in one pipeline.
const REQUESTS_COUNT: u64 = 50;

/// A new node needs a moment until it writes without its log. Buffers grow in the first rounds, and timers run in some others.
const ROUNDS_COUNT_MAX: usize = 10_000;

/// Checks that a pipeline comes to need at most this many allocations for each repetition of the lines, rounded down.
fn check_allocations(lines: &[&str], replies: &str, count_max: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let node = runtime.block_on(node());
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
    let is_reached = (0..ROUNDS_COUNT_MAX).any(|_| (0..3).all(|_| round() <= count_max));
    assert!(is_reached, "{} allocations for {lines:?}", round());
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
