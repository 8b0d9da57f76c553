//! A leader of this release with followers of an earlier one, on links that are slow enough for entries to overlap.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, StopGuard, hoard_path, wait_until};

use super::TIMEOUT;
use super::data::{PASSING_ERRORS, call};
use super::leadership::{FLAGS, Mixed, NEW};
use crate::encrypted_peers::proxy::{self, RecordingProxy};
use crate::release::Release;

const OLD: [usize; 2] = [0, 1];

/// In each direction. Much longer than the work of a debug build for one entry.
const DELAY: Duration = Duration::from_millis(10);

const CLIENTS_COUNT: usize = 12;

/// Acknowledged increments of each phase.
const INCREMENTS_MIN: usize = 500;

/// Undoes increments if it reads the counter without the entries in flight.
const SCRIPT: &[u8] =
    b"local n = redis.call('GET', KEYS[1]) + 1 redis.call('SET', KEYS[1], n) return n";

const INCREMENTS: [&[&[u8]]; 2] = [&[b"INCR", b"counter"], &[b"EVAL", SCRIPT, b"1", b"counter"]];

pub(super) fn increments_count_once(release: Release) {
    let proxy = RecordingProxy::with_delay(DELAY);
    let mut mixed = Mixed::new(create_cluster(release, &proxy));
    let nodes = mixed.cluster.any_key_addrs();
    mixed.move_leadership(&OLD, NEW);
    check_increments(&nodes, || {});

    // On a busy machine, the leader may have changed.
    mixed.move_leadership(&OLD, NEW);
    check_increments(&nodes, || {
        mixed.cluster.kill(NEW);
        mixed.move_leadership(&[], OLD[0]);
    });
}

fn create_cluster(release: Release, proxy: &RecordingProxy) -> Cluster {
    let advertise = format!("--advertise={}", proxy::IP);
    let flags = [&FLAGS[..], &[&advertise]].concat();
    let old = release.binary();
    let mut cluster = Cluster::create(&old, Ipv4Addr::LOCALHOST.into(), 1, |_, ports| {
        proxy.forward(ports.peer());
        flags.iter().map(|&flag| flag.to_owned()).collect()
    });
    let join = format!("--join={}:{}", proxy::IP, cluster.ports(OLD[0]).peer().port());
    for binary in [&old, hoard_path()] {
        let node = cluster.add_node_of_binary(binary, &[&flags[..], &[&join]].concat());
        proxy.forward(cluster.ports(node).peer());
    }
    wait_until("all are members", TIMEOUT, || cluster.members_count(OLD[0]) == cluster.len());
    cluster.wait_ready();
    cluster
}

#[derive(Default)]
struct Outcomes {
    acknowledged: Vec<i64>,
    unknown_count: usize,
}

/// Increments a counter at all nodes, before, during and after `event`. Checks that each number up to the final value
/// was returned once. Only an unknown outcome may leave a gap.
fn check_increments(nodes: &[SocketAddr], event: impl FnOnce()) {
    assert_eq!(call(nodes[OLD[0]], &["SET counter 0"]), Value::ok());
    let outcomes = &Mutex::new(Outcomes::default());
    let stop = &AtomicBool::new(false);
    let wait_for_increments = || {
        let count = outcomes.lock().acknowledged.len() + INCREMENTS_MIN;
        wait_until("clients are served", TIMEOUT, || outcomes.lock().acknowledged.len() >= count);
    };
    thread::scope(|scope| {
        let _stop = StopGuard::new(stop);
        for (&node, words) in nodes.iter().cycle().zip(INCREMENTS.repeat(CLIENTS_COUNT / 2)) {
            scope.spawn(move || run_client(node, words, outcomes, stop));
        }
        wait_for_increments();
        event();
        wait_for_increments();
    });
    let reply = call(nodes[OLD[0]], &["INCRBY counter 0"]);
    let Value::Integer(total) = reply else { panic!("{reply:?}") };
    let Outcomes { acknowledged, unknown_count } = &*outcomes.lock();
    println!("total {total}: {} acknowledged, {unknown_count} unknown", acknowledged.len());
    let mut gaps = BTreeSet::from_iter(1..=total);
    for number in acknowledged {
        assert!(gaps.remove(number), "{number} was returned twice, or is lost");
    }
    assert!(gaps.len() <= *unknown_count, "no client has caused {gaps:?}");
}

fn run_client(node: SocketAddr, words: &[&[u8]], outcomes: &Mutex<Outcomes>, stop: &AtomicBool) {
    let mut connection = Connection::open(node, TIMEOUT).expect("it listens");
    while !stop.load(Ordering::Relaxed) {
        match connection.call(words) {
            Ok(Value::Integer(number)) => outcomes.lock().acknowledged.push(number),
            Ok(Value::Error(text)) if text.starts_with("INDOUBT") => {
                outcomes.lock().unknown_count += 1
            }
            Ok(Value::Error(text)) if PASSING_ERRORS.iter().any(|it| text.starts_with(it)) => {}
            Ok(reply) => panic!("{reply:?}"),
            Err(_) => {
                outcomes.lock().unknown_count += 1;
                return;
            }
        }
    }
}
