//! `CLUSTER SLOT-STATS` on one node. The format of the replies is that of Valkey 9.1.

use scatterhoard_resp::{ReplyLimits, Value};
use scatterhoard_ring::SlotRange;

use super::*;
use crate::partition::slot_stats::{busiest, in_range};

/// The slots of the keys `a`, `b` and `c`.
const A: i64 = 15_495;
const B: i64 = 3300;
const C: i64 = 7365;

/// A node that leads all slots.
async fn leading_node() -> TestNode {
    let node = node().await;
    let routing = &node.inner.core.partitions.routing;
    let leads_all = |_: &u64| in_range(&routing.load(), SlotRange::ALL).len() == 16_384;
    routing.subscribe().wait_for(leads_all).await.unwrap();
    node
}

/// Slot, keys, memory and commands of each slot in the reply.
async fn stats(node: &TestNode, arguments: &str) -> Vec<[i64; 4]> {
    let line = format!("CLUSTER SLOT-STATS {arguments}");
    let reply = replies_to(node.listen, &[&line]).await;
    let (value, _) = Value::decode(reply.as_bytes(), ReplyLimits::DEFAULT).unwrap().unwrap();
    let Value::Array(slots) = value else { panic!("{reply}") };
    slots.iter().map(|slot| integers_of(slot).try_into().unwrap()).collect()
}

fn integers_of(value: &Value) -> Vec<i64> {
    match value {
        Value::Integer(number) => vec![*number],
        Value::Array(items) => items.iter().flat_map(integers_of).collect(),
        _ => Vec::new(),
    }
}

/// The slots with commands, and their numbers.
async fn commands_counts(node: &TestNode) -> Vec<(i64, i64)> {
    let all = stats(node, "SLOTSRANGE 0 16383").await;
    assert!(all.iter().map(|it| it[0]).eq(0..16_384));
    all.into_iter().map(|[slot, .., count]| (slot, count)).filter(|it| it.1 > 0).collect()
}

async fn execute(addr: SocketAddr, lines: &[&str]) {
    let replies = replies_to(addr, lines).await;
    assert!(!replies.lines().any(|line| line.starts_with('-')), "{lines:?}: {replies}");
}

#[tokio::test]
async fn the_metrics_of_a_slot_are_a_map() {
    let node = leading_node().await;
    let line = "CLUSTER SLOT-STATS SLOTSRANGE 7 7";
    let fields = "$9\r\nkey-count\r\n:0\r\n$12\r\nmemory-bytes\r\n:0\r\n$13\r\ncommand-count\r\n:0";
    check(node.listen, &[(line, &format!("*1\r\n*2\r\n:7\r\n*6\r\n{fields}"))]).await;
    let replies = replies_to(node.listen, &["HELLO 3", line]).await;
    assert!(
        replies.ends_with(&format!("*1\r\n*2\r\n:7\r\n%3\r\n{fields}\r\n+OK\r\n")),
        "{replies}"
    );
    check(node.any_key, &[(line, "-ERR This instance has cluster support disabled")]).await;
    node.shutdown().await;
}

#[tokio::test]
async fn slots_are_sorted_by_a_metric_and_then_by_number() {
    let node = leading_node().await;
    let lines = ["MSET a 1 {a}2 1", "SETRANGE b 50000 x", "GET c", "GET c", "EXISTS c"];
    execute(node.listen, &lines).await;
    for (arguments, expected) in [
        ("key-count LIMIT 4", &[A, B, 0, 1][..]),
        ("memory-bytes LIMIT 3 DESC", &[B, A, 0]),
        ("command-count LIMIT 4", &[C, B, A, 0]),
        ("key-count ASC LIMIT 2", &[0, 1]),
    ] {
        let slots = stats(&node, &format!("ORDERBY {arguments}")).await;
        assert_eq!(slots.iter().map(|it| it[0]).collect::<Vec<_>>(), expected, "{arguments}");
    }
    let all = stats(&node, "ORDERBY memory-bytes ASC").await;
    assert_eq!(all.len(), 16_384);
    assert!(matches!(all[16_382..], [[A, 2, 1..2000, 1], [B, 1, 50_000..200_000, 1]]));
    node.shutdown().await;
}

#[tokio::test]
async fn each_command_of_the_sharded_database_is_counted_once() {
    let node = leading_node().await;
    // Too long for the thread of the proposer, so it starts again after its first command.
    let long_script = "EVAL \"redis.call('get', KEYS[1]) local s = string.rep('x', 8000000) \
                       return redis.call('set', KEYS[1], #s)\" 1 b";
    let cases: [(_, &[&str], &[_]); 7] = [
        (node.listen, &["SET a 1", "GET a", "INCR a", "MGET a {a}2", "PING"], &[(A, 4)]),
        (node.any_key, &["UNLINK {a}3 b", "MGET a {a}2 c"], &[(B, 1), (C, 1), (A, 2)]),
        (node.listen, &["WATCH a", "MULTI", "INCR a", "PING", "GET a", "EXEC"], &[(A, 3)]),
        (node.any_key, &["EVAL \"return redis.call('get', 'c')\" 0"], &[(C, 1)]),
        (node.listen, &[long_script], &[(B, 2)]),
        (node.listen, &["SETRANGE c 4000000 x", "GET c"], &[(C, 2)]),
        (
            node.any_key,
            &["SELECT 1", "SET a 1", "GET a", "MSET a 1 b 2", "MULTI", "GET a", "EXEC"],
            &[],
        ),
    ];
    for (addr, lines, expected) in cases {
        execute(node.listen, &["CONFIG RESETSTAT"]).await;
        execute(addr, lines).await;
        assert_eq!(commands_counts(&node).await, expected, "{lines:?}");
    }
    node.shutdown().await;
}

#[tokio::test]
async fn the_busiest_slots_are_those_with_the_most_recent_commands() {
    let node = leading_node().await;
    let top = |count| -> Vec<_> {
        let slots = busiest(&node.inner.core.partitions.routing.load(), count).into_iter();
        slots.map(|it| (i64::from(it.slot.number()), it.keys_count, it.commands_count)).collect()
    };
    execute(node.listen, &["SET a 1", "GET a", "GET a", "GET c", "GET c"]).await;
    assert_eq!(top(10), [(A, 1, 3), (C, 0, 2)]);
    execute(node.listen, &["GET b"]).await;
    assert_eq!(top(2), [(B, 0, 1), (A, 1, 3)]);
    assert_eq!(top(0), []);
    node.shutdown().await;
}
