//! Upgrades in which all nodes end, and another release starts from their data folders.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use parking_lot::Mutex;
use scatterhoard_tests::process::client::{CallOutcome, Client};
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, StopGuard, hoard_path, sleep_for, wait_until};

use super::data::{UsersAndMoves, call, read_data, write_data};
use super::{LATEST, TIMEOUT, assert_refused, complete_upgrade, refusal_by_folder};
use crate::import::contents::text;
use crate::persistence::{End, Stored, check, files};
use crate::release::Release;

const FLAGS: [&str; 2] = ["--partitions", "2"];

/// A hash tag in each partition.
const TAGS: [&str; 2] = ["b", "a"];

/// Pause of a client between two writes, which leaves the processors to the nodes.
const WRITE_PAUSE: Duration = Duration::from_millis(20);

/// Upgrades after a kill, rolls back on the folders of the new release, and upgrades after a stop.
pub(super) fn under_load(release: Release, nodes_count: usize, mode: &str) {
    let old = release.binary();
    let mut stored = Stored::of_binary(&old, nodes_count, mode, &FLAGS);
    let data = write_data(&stored.cluster, 0);
    let mut users_and_moves = UsersAndMoves::default();
    let mut earlier_lists = Vec::new();
    let rounds = [(End::Kill, hoard_path()), (End::Stop, &old), (End::Stop, hoard_path())];
    for (round, (end, binary)) in rounds.into_iter().enumerate() {
        users_and_moves.add(&stored.cluster);
        stored.cluster.wait_ready();
        let lists = TAGS.map(|tag| List::new(format!("{{{tag}}}{round}")));
        end_under_load(&mut stored, mode, end, &lists);
        start_all(&mut stored.cluster, binary);

        let cluster = &stored.cluster;
        assert_eq!(cluster.status(0)["cluster_version"]["required"], release.cluster_version);
        assert_eq!(read_data(cluster, 0), data, "round {round}");
        users_and_moves.verify(cluster);
        earlier_lists.extend(lists);
        earlier_lists.iter().for_each(|list| list.verify(cluster.ports(0).any_key()));
    }
    complete_upgrade(&stored.cluster, 0);
}

/// Starts all nodes with the earlier release after the upgrade is complete, and then with the new one again.
pub(super) fn late_rollback(release: Release) {
    let old = release.binary();
    let mut stored = Stored::of_binary(&old, 3, "everysec", &FLAGS);
    let data = write_data(&stored.cluster, 0);
    stored.end_all(End::Stop);
    start_all(&mut stored.cluster, hoard_path());
    complete_upgrade(&stored.cluster, 0);
    stored.end_all(End::Stop);
    for node in 0..3 {
        let folder = stored.folder(node);
        let before = bytes_of_files(&folder);
        assert_refused(&mut stored.cluster, node, &old, &refusal_by_folder());
        assert!(bytes_of_files(&folder) == before, "the files of node {node} have changed");
        let _report = check(&folder).expect_success();
    }
    start_all(&mut stored.cluster, hoard_path());
    assert_eq!(stored.cluster.status(0)["cluster_version"]["active"], LATEST);
    assert_eq!(read_data(&stored.cluster, 0), data);
}

fn bytes_of_files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = files(folder).into_iter();
    paths.map(|path| (path.clone(), fs::read(path).expect("readable"))).collect()
}

fn start_all(cluster: &mut Cluster, binary: &Path) {
    (0..cluster.len()).for_each(|node| cluster.start_binary(node, binary));
    cluster.wait_ready();
}

/// Ends all nodes while clients append to the lists, and marks the writes that must survive.
fn end_under_load(stored: &mut Stored, mode: &str, end: End, lists: &[List]) {
    let may_lose = end == End::Kill && mode != "always";
    let wait_for_writes = || {
        let goals = Vec::from_iter(lists.iter().map(|list| list.acknowledged_count() + 10));
        wait_until("clients are served", TIMEOUT, || {
            lists.iter().zip(&goals).all(|(list, &goal)| list.acknowledged_count() >= goal)
        });
    };
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _finish = StopGuard::new(is_over);
        for list in lists {
            let client = stored.cluster.client();
            scope.spawn(move || list.append(client, is_over));
        }
        wait_for_writes();
        if may_lose {
            lists.iter().for_each(List::promise);
            stored.make_durable(mode);
            wait_for_writes();
        }
        stored.end_all(end);
    });
    if !may_lose {
        lists.iter().for_each(List::promise);
    }
}

/// A list to which one client appends increasing numbers. Unlike a linearizable history, it may lose its end.
struct List {
    key: String,
    writes: Mutex<Writes>,
}

#[derive(Default)]
struct Writes {
    acknowledged: Vec<u64>,
    in_doubt: Vec<u64>,
    /// Length of the start of `acknowledged` that must survive.
    promised_count: usize,
}

impl List {
    fn new(key: String) -> Self {
        Self { key, writes: Mutex::default() }
    }

    fn append(&self, mut client: Client, is_over: &AtomicBool) {
        for number in (0_u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            match client.execute(&[b"RPUSH", self.key.as_bytes(), number.to_string().as_bytes()]) {
                CallOutcome::Answered(Value::Integer(_)) => {
                    self.writes.lock().acknowledged.push(number)
                }
                CallOutcome::Answered(reply) => panic!("{reply:?}"),
                CallOutcome::Unknown(_) => self.writes.lock().in_doubt.push(number),
                CallOutcome::Refused(_) => {}
            }
            sleep_for(WRITE_PAUSE);
        }
    }

    fn acknowledged_count(&self) -> usize {
        self.writes.lock().acknowledged.len()
    }

    /// Requires that the writes acknowledged so far survive.
    fn promise(&self) {
        let mut writes = self.writes.lock();
        writes.promised_count = writes.acknowledged.len();
    }

    /// Checks that the list has returned to one point of its history, after all promised writes.
    fn verify(&self, addr: SocketAddr) {
        let key = &self.key;
        let reply = call(addr, &[&format!("LRANGE {key} 0 -1")]);
        let Value::Array(elements) = reply else { panic!("{reply:?}") };
        let Writes { acknowledged, in_doubt, promised_count } = &*self.writes.lock();
        let numbers = elements.iter().map(|it| text(it).parse::<u64>().expect("a number"));
        let found = Vec::from_iter(numbers.filter(|it| !in_doubt.contains(it)));
        assert!(
            acknowledged.starts_with(&found) && found.len() >= *promised_count,
            "{key} has {found:?}, and needs at least the first {promised_count} of {acknowledged:?}"
        );
    }
}
