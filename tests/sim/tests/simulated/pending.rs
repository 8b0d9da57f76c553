//! Pending writes to databases, in simulated time: replicated like keys, but not affected by commands on keys.

mod key_forms;

use std::time::Duration;

use scatterhoard_pending::{
    Change, ColumnChange, Identifier, Operation, ProducerId, Reply, Request, Row, WorkerId,
};
use scatterhoard_resp::Value;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_sim::{Cluster, Connection, Port};
use scatterhoard_store::Policy;

const SECOND: Duration = Duration::from_secs(1);

/// Sends a request on a new connection to each of these nodes in turn, until one replies.
fn request(cluster: &mut Cluster, nodes: &[usize], bucket: &str, request: &Request<'_>) -> Reply {
    let mut encoded = Vec::new();
    request.encode(&mut encoded);
    for &node in nodes.iter().cycle().take(20) {
        let connection = cluster.open_connection(node, Port::AnyKey);
        let words = [b"HOARD.PENDING", bucket.as_bytes(), &encoded];
        match cluster.send_binary_command(&connection, &words) {
            Some(Value::Bulk(reply)) => return Reply::decode(&reply).expect("a reply"),
            // No effect, or an unknown outcome: the request is repeated.
            Some(Value::Error(_)) | None => cluster.wait(SECOND / 2),
            other => panic!("{other:?}"),
        }
    }
    panic!("no reply: {}", cluster.describe());
}

pub(super) struct Producer {
    bucket: String,
    id: ProducerId,
    sequence: u64,
}

impl Producer {
    pub(super) fn register(cluster: &mut Cluster, nodes: &[usize], bucket: &str) -> Self {
        match request(cluster, nodes, bucket, &Request::Register) {
            Reply::Registered(id) => Self { bucket: bucket.to_owned(), id, sequence: 0 },
            other => panic!("{other:?}"),
        }
    }

    /// The next request: adds 1 to a counter in each of these rows.
    fn next_like(&mut self, posts: std::ops::Range<i64>) -> Request<'static> {
        self.sequence += 1;
        let like = |post| {
            let row = Row::new("posts", [("id", post)]).expect("a valid row");
            (row, Operation::add(Identifier::new("likes").expect("a valid name"), 1))
        };
        let operations = posts.map(like).collect();
        Request::Write { producer: self.id, sequence: self.sequence, operations }
    }

    pub(super) fn like(
        &mut self,
        cluster: &mut Cluster,
        nodes: &[usize],
        posts: std::ops::Range<i64>,
    ) {
        let like = self.next_like(posts);
        match request(cluster, nodes, &self.bucket, &like) {
            Reply::Written(outcomes) => assert!(outcomes.all_accepted(), "{outcomes:?}"),
            other => panic!("{other:?}"),
        }
    }
}

/// Takes the next batch and confirms it. Returns the sum of its additions.
pub(super) fn write_batch(cluster: &mut Cluster, nodes: &[usize], bucket: &str) -> i64 {
    let take = Request::Take {
        worker: WorkerId(1),
        lease_ms: 60_000,
        rows_max: 1000,
        bytes_max: 1 << 20,
        error: "",
    };
    let batch = match request(cluster, nodes, bucket, &take) {
        Reply::Batch(batch) => batch,
        other => panic!("{other:?}"),
    };
    let confirm = Request::Confirm { token: batch.token, number: batch.number };
    assert_eq!(request(cluster, nodes, bucket, &confirm), Reply::Confirmed);
    let additions = batch.rows.iter().map(|row| match row.changes.as_slice() {
        [Change::Update(columns)] => match columns[..] {
            [(_, ColumnChange::Add(amount))] => amount,
            _ => panic!("{columns:?}"),
        },
        other => panic!("{other:?}"),
    });
    additions.sum()
}

fn any_key(cluster: &mut Cluster, node: usize) -> Connection {
    cluster.open_connection(node, Port::AnyKey)
}

#[test]
fn acknowledged_operations_survive_the_replacement_of_all_nodes() {
    let mut cluster = Cluster::builder(3).partitions(2).replace_after(3 * SECOND).build(700);
    let mut nodes = vec![1, 2, 3];
    let buckets = ["likes:0", "likes:1", "likes:2", "likes:3"];
    let mut producers = buckets.map(|bucket| Producer::register(&mut cluster, &nodes, bucket));
    for _ in 0..3 {
        for producer in &mut producers {
            producer.like(&mut cluster, &nodes, 0..50);
        }
        let added = cluster.join();
        cluster.wait_stable();
        cluster.crash(nodes.remove(0));
        nodes.push(added);
        cluster.wait_stable();
    }
    for bucket in buckets {
        assert_eq!(write_batch(&mut cluster, &nodes, bucket), 3 * 50, "{bucket}");
    }
}

#[test]
fn a_request_that_is_repeated_after_a_failover_is_counted_once() {
    let mut cluster = Cluster::builder(3).build(701);
    let bucket = "likes:7";
    let mut producer = Producer::register(&mut cluster, &[1, 2, 3], bucket);
    for round in 0..6 {
        let leader = cluster.leader_of(bucket);
        let others: Vec<_> = (1..=3).filter(|&node| node != leader).collect();
        let like = producer.next_like(0..10);
        if round % 2 == 0 {
            // The leader executes the request, but nobody hears of it.
            request(&mut cluster, &[leader], bucket, &like);
        }
        cluster.crash(leader);
        let repeated = request(&mut cluster, &others, bucket, &like);
        assert!(matches!(repeated, Reply::Written(outcomes) if outcomes.all_accepted()));
        cluster.restart(leader);
        cluster.wait_stable();
    }
    assert_eq!(write_batch(&mut cluster, &[1, 2, 3], bucket), 6 * 10);
}

#[test]
fn eviction_and_flushes_do_not_affect_pending_writes() {
    let founding = Cluster::builder(3).partitions(2).maxmemory(2 << 20, Policy::AllKeysLru);
    let mut cluster = founding.build(702);
    let (nodes, bucket) = ([1, 2, 3], "likes:5");
    let mut producer = Producer::register(&mut cluster, &nodes, bucket);
    producer.like(&mut cluster, &nodes, 0..100);
    let connection = any_key(&mut cluster, 1);
    let set = |key| format!("SET key:{key} {}", "v".repeat(80));
    let replies = cluster.send_command_per_key(&connection, 0..30_000, set);
    assert!(replies.iter().all(|reply| reply == "OK"));
    let evicted = nodes.map(|node| cluster.metric(node, "hoard_evicted_keys_total"));
    assert!(evicted.iter().sum::<u64>() > 0);
    assert_eq!(cluster.send_command(&connection, "FLUSHALL"), "OK");
    assert_eq!(cluster.send_command(&connection, "DBSIZE"), "0");
    assert_eq!(cluster.send_command(&connection, &format!("EXISTS {bucket}")), "0");
    let queues = cluster.send_command(&connection, "HOARD.QUEUES");
    assert!(queues.contains("rows 100 "), "{queues}");
    assert_eq!(write_batch(&mut cluster, &nodes, bucket), 100);
}

#[test]
fn a_full_node_rejects_operations_until_others_were_written() {
    let mut cluster = Cluster::builder(3).partitions(1).build(703);
    let (nodes, bucket) = ([1, 2, 3], "likes:5");
    let mut producer = Producer::register(&mut cluster, &nodes, bucket);
    producer.like(&mut cluster, &nodes, 0..100);
    for node in nodes {
        let connection = any_key(&mut cluster, node);
        assert_eq!(cluster.send_command(&connection, "CONFIG SET pending-max 10kb"), "OK");
        assert!(cluster.send_command(&connection, "MEMORY DOCTOR").contains("pending-max"));
    }
    // Known rows need no memory.
    producer.like(&mut cluster, &nodes, 0..100);
    let like = producer.next_like(100..200);
    let full = request(&mut cluster, &nodes, bucket, &like);
    assert!(matches!(&full, Reply::Written(outcomes) if !outcomes.all_accepted()), "{full:?}");
    assert_eq!(write_batch(&mut cluster, &nodes, bucket), 200);
    producer.like(&mut cluster, &nodes, 100..110);
}

#[test]
fn a_malformed_request_is_an_error_without_an_effect() {
    let mut cluster = Cluster::builder(1).build(704);
    let connection = any_key(&mut cluster, 1);
    for command in ["HOARD.PENDING likes:1 x", "HOARD.PENDING.READ likes:1 x"] {
        let reply = cluster.send_command(&connection, command);
        assert!(reply.starts_with("-ERR malformed request"), "{reply}");
    }
    let reply = cluster.send_command(&connection, "HOARD.PENDING likes x");
    assert!(reply.starts_with("-ERR invalid bucket"), "{reply}");
    assert_eq!(cluster.send_command(&connection, "HOARD.QUEUES"), "[]");
}

const POST: &str = r#"likes posts {"id":17}"#;

#[test]
fn a_write_with_an_id_counts_once_on_all_ports_and_through_a_failover() {
    let mut cluster = Cluster::builder(3).partitions(2).build(710);
    let bucket = cluster.send_once(1, &format!("HOARD.ROW {POST}"));
    let like = |number| format!("HOARD.WRITE {POST} ID me {number} ADD likes 1");
    let load = format!(r#"HOARD.ROW {POST} 0 {{"likes":10}}"#);
    for node in 1..=3 {
        for port in [Port::Cluster, Port::AnyKey] {
            let connection = cluster.open_connection(node, port);
            let replies = cluster.send_command(&connection, &format!("{}\n{load}", like(node)));
            assert_eq!(replies, format!("OK\n{{\"likes\":1{node}}}"));
        }
    }
    let leader = cluster.leader_of(&bucket);
    let others: Vec<_> = (1..=3).filter(|&node| node != leader).collect();
    let connections = [0, 1].map(|at| cluster.open_connection(others[at], Port::Cluster));
    cluster.kill(leader);
    cluster.wait_until("both have repeated the reply", |cluster| {
        let tasks = connections.each_ref().map(|it| cluster.spawn_command(it, &like(3)));
        let replies = tasks.map(|it| cluster.wait_task(&it));
        assert!(!replies.concat().contains("MOVED"), "{replies:?}");
        replies == ["OK"; 2]
    });
    assert!(cluster.send_once(others[0], &like(2)).starts_with("-INDOUBT"));
    assert_eq!(write_batch(&mut cluster, &others, &bucket), 3);
    assert!(cluster.send_once(others[0], &load).starts_with("-OUTDATED"));
}

#[test]
fn a_wait_ends_with_the_earlier_writes_and_counts_dead_letters() {
    let mut cluster = Cluster::builder(3).partitions(2).build(711);
    let bucket = cluster.send_once(1, &format!("HOARD.ROW {POST}"));
    let like = format!("HOARD.WRITE {POST} ADD likes 1");
    assert_eq!(cluster.send_once(1, &format!("HOARD.WRITTEN likes 1000\n{like}")), "0\nOK");
    let take = Request::Take {
        worker: WorkerId(1),
        lease_ms: 60_000,
        rows_max: 9,
        bytes_max: 999,
        error: "locked",
    };
    let Reply::Batch(batch) = request(&mut cluster, &[1], &bucket, &take) else {
        panic!("no batch")
    };
    let late = cluster.send_once(2, "HOARD.WRITTEN likes 500");
    assert_eq!(late, "-TIMEOUT the queue is not written yet; last error: locked");

    let waits = [1, 2, 3].map(|node| {
        let connection = cluster.open_connection(node, Port::Cluster);
        cluster.spawn_command(&connection, "HOARD.WRITTEN likes 0")
    });
    cluster.wait(SECOND);
    assert_eq!(cluster.send_once(1, &like), "OK");
    let row = batch.rows[0].row.clone();
    request(
        &mut cluster,
        &[1],
        &bucket,
        &Request::Reject { token: batch.token, number: batch.number, row, error: "no" },
    );
    assert_eq!(waits.map(|it| cluster.wait_task(&it)), ["1"; 3]);
}

#[test]
fn commands_for_rows_are_refused_in_transactions_in_scripts_and_before_version_5() {
    let commands = [
        format!("HOARD.WRITE {POST} DELETE"),
        format!("HOARD.ROW {POST}"),
        "HOARD.WRITTEN likes 9".to_owned(),
    ];
    let mut cluster = Cluster::builder(1).build(712);
    for command in &commands {
        let replies = cluster.send_once(1, &format!("MULTI\n{command}\nEXEC"));
        assert!(replies.contains("inside a transaction\n-EXECABORT"), "{replies}");
        let reply =
            cluster.send_once(1, &format!("EVAL return(redis.call(unpack(ARGV))) 0 {command}"));
        assert!(reply.contains("not allowed"), "{reply}");
    }
    assert_eq!(cluster.send_once(1, "HOARD.QUEUES"), "[]");
    drop(cluster);
    let mut cluster = Cluster::builder(2).version_max(ClusterVersion::new(4)).build(713);
    for (node, command) in commands.iter().flat_map(|it| [(1, it), (2, it)]) {
        assert!(cluster.send_once(node, command).starts_with("-UPGRADE"), "{command}");
    }
}
