//! Very long pipelines, and pipelines with very large replies: a node answers them with bounded memory, while it keeps
//! its leaderships and serves other clients.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value, encode_command};
use scatterhoard_tests::process::{Cluster, http_get, sleep_for};

use super::limits::peak_kib;

/// Timeout for a reply. Long, so that only a node that never answers fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Pause of the other client between two commands.
const PAUSE: Duration = Duration::from_millis(5);

/// Number of its commands that must be answered between the first and the last reply of the pipeline.
const SERVED_COUNT_MIN: u64 = 3;

#[test]
fn a_pipeline_of_a_million_mixed_commands_needs_little_memory_and_stops_nobody() {
    check_mixed_pipeline(&Cluster::with_flags(3, &["--divide-plain-multi", "yes"]), 200_000);
}

/// Shorter, because almost each of its commands waits for a round of its own.
#[test]
fn a_long_pipeline_in_the_default_order_needs_little_memory_and_stops_nobody() {
    check_mixed_pipeline(&Cluster::new(3), 10_000);
}

fn check_mixed_pipeline(cluster: &Cluster, groups_count: usize) {
    const KEYS_COUNT: usize = 1000;
    const GROWTH_KIB_MAX: u64 = 96 << 10;
    let mut requests = Vec::new();
    for group in 0..groups_count {
        let number = group % KEYS_COUNT;
        // The node leads a third of these keys, and forwards the others.
        let lines = format!(
            "INCR n{number}\nGET n{number}\nHSET h{number} f {group}\nHGET h{number} f\nMGET n{number} missing"
        );
        requests.extend(encode(&lines));
    }
    let replies = (0..groups_count).map(|group| {
        let count = group / KEYS_COUNT + 1;
        let [value, field] = [count, group].map(|it| bulk(&it.to_string()));
        format!(":{count}\r\n{value}:{}\r\n{field}*2\r\n{value}$-1\r\n", u8::from(count == 1))
    });
    assert_bounded(cluster, GROWTH_KIB_MAX, || {
        check_pipeline(cluster.any_key_addrs()[0], 0, &requests, replies);
    });
}

#[test]
fn reads_of_large_values_between_writes_need_little_memory_and_stop_nobody() {
    // More than the 256 MiB of replies that a connection may have in memory.
    const READS_COUNT: usize = 320;
    const VALUE_BYTES: usize = 1 << 20;
    const GROWTH_KIB_MAX: u64 = 160 << 10;
    let mut cluster = Cluster::new(3);
    let value = "v".repeat(VALUE_BYTES);
    let mut writer = connect(cluster.any_key_addrs()[0], 1);
    assert_eq!(writer.call(&[b"SET", b"large", value.as_bytes()]).expect("answered"), Value::ok());
    cluster.wait_ready();
    let value = bulk(&value);
    assert_bounded(&cluster, GROWTH_KIB_MAX, || {
        // At the leader, and through both followers.
        for (node, addr) in cluster.any_key_addrs().into_iter().enumerate() {
            let requests = encode(&format!("INCR n{node}\nGET large")).repeat(READS_COUNT);
            let replies = (1..=READS_COUNT).map(|count| format!(":{count}\r\n{value}"));
            check_pipeline(addr, 1, &requests, replies);
        }
    });
}

/// Checks that `work` causes no election, and that the peak memory of no node grows by more than this.
fn assert_bounded(cluster: &Cluster, growth_kib_max: u64, work: impl FnOnce()) {
    let peaks_kib = || [0, 1, 2].map(|node| peak_kib(cluster.pid(node)));
    let (terms_before, before_kib) = (terms(cluster), peaks_kib());
    work();
    assert_eq!(terms(cluster), terms_before);
    for (node, (before, after)) in before_kib.into_iter().zip(peaks_kib()).enumerate() {
        assert!(after <= before + growth_kib_max, "node {node} grew from {before} to {after} KiB");
    }
}

/// The terms of all replicas, as lines of metrics.
fn terms(cluster: &Cluster) -> Vec<String> {
    let page = |node| http_get(cluster.ports(node).http(), "/metrics").expect("answered").body;
    let pages = [0, 1, 2].map(page).concat();
    let terms = pages.lines().filter(|line| line.starts_with("hoard_partition_term{"));
    let terms: Vec<_> = terms.map(str::to_owned).collect();
    assert!(!terms.is_empty());
    terms
}

/// Sends a pipeline and compares its replies, while another client of the same node writes to the same database.
fn check_pipeline(
    addr: SocketAddr,
    database: u8,
    requests: &[u8],
    replies: impl Iterator<Item = String> + Send,
) {
    let stream = TcpStream::connect(addr).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
    stream.set_write_timeout(Some(TIMEOUT)).expect("it is not zero");
    let mut other = connect(addr, database);
    let served_count = AtomicU64::new(0);
    thread::scope(|scope| {
        scope.spawn(|| {
            (&stream).write_all(&encode(&format!("SELECT {database}"))).expect("the node reads");
            (&stream).write_all(requests).expect("the node reads");
        });
        let reader = scope.spawn(|| {
            let (mut input, mut actual) = (BufReader::new(&stream), Vec::new());
            let mut served_at_first = 0;
            for (at, expected) in ["+OK\r\n".to_owned()].into_iter().chain(replies).enumerate() {
                actual.resize(expected.len(), 0);
                input.read_exact(&mut actual).unwrap_or_else(|error| panic!("group {at}: {error}"));
                let start = actual[..actual.len().min(200)].escape_ascii();
                assert!(actual == expected.as_bytes(), "group {at}: {start}");
                if at == 1 {
                    served_at_first = served_count.load(Ordering::Relaxed);
                }
            }
            let count = served_count.load(Ordering::Relaxed) - served_at_first;
            assert!(count >= SERVED_COUNT_MIN, "the other client got {count} replies meanwhile");
        });
        while !reader.is_finished() {
            assert_eq!(other.call(&[b"SET", b"other", b"v"]).expect("answered"), Value::ok());
            served_count.fetch_add(1, Ordering::Relaxed);
            sleep_for(PAUSE);
        }
    });
}

fn connect(addr: SocketAddr, database: u8) -> Connection {
    let mut connection = Connection::open(addr, TIMEOUT).expect("the port is open");
    let selected = connection.call(&[b"SELECT", database.to_string().as_bytes()]);
    assert_eq!(selected.expect("answered"), Value::ok());
    connection
}

/// Encodes one command for each line.
fn encode(lines: &str) -> Vec<u8> {
    let command = |line: &str| encode_command(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    lines.lines().flat_map(command).collect()
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
