//! Upgrades of one node after the other, while the cluster serves.

use std::path::Path;
use std::thread;

use scatterhoard_tests::process::client::{CallOutcome, Client};
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::workload::{Mix, Workload};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};

use super::data::{UsersAndMoves, read_data, reshape, use_several_slots, write_data};
use super::{
    LATEST, TIMEOUT, assert_no_write_is_lost, assert_refused, complete_upgrade, refusal_by_folder,
};
use crate::encrypted_peers::SecretFile;
use crate::persistence::{End, Stored};
use crate::release::Release;

/// Upgrades a cluster of each size, with kills and a rollback. With a mode, the nodes have data folders.
pub(super) fn under_load(release: Release, mode: Option<&str>) {
    let secret = SecretFile::new("upgrade");
    // It gets more partitions while it is mixed.
    let flags = ["--partitions=1", "--min-replicas", "1", "--secret-file", secret.path()];
    let sizes: &[usize] = if scatterhoard_scale::is_long() { &[2, 3, 5] } else { &[3] };
    for &nodes_count in sizes {
        if let Some(mode) = mode {
            let mut stored = Stored::of_binary(&release.binary(), nodes_count, mode, &flags);
            run(release, &mut stored.cluster, &refusal_by_folder());
        } else {
            let mut cluster = Cluster::of_binary(&release.binary(), nodes_count, &flags);
            run(release, &mut cluster, "a rollback is not possible: install a later release");
        }
    }
}

fn run(release: Release, cluster: &mut Cluster, refusal: &str) {
    let data = write_data(cluster, 0);
    cluster.wait_ready();
    // A release is not optimized. If its nodes are overloaded, they cancel each reshape.
    let mix = Mix { pause_ms_max: 60, ..Mix::default() };
    let workload = &Workload::new(cluster.len() as u64).with_mix(mix);
    thread::scope(|scope| {
        for number in 0..4 {
            let seeds = if number < 2 { cluster.listen_addrs() } else { cluster.any_key_addrs() };
            scope.spawn(move || workload.run_client(number, seeds, number == 1));
        }
        let _finish = workload.stop_on_drop();
        let id = cluster.status(0)["cluster"].clone();
        let mut upgrade = Upgrade {
            release,
            cluster,
            workload,
            id,
            data,
            users_and_moves: UsersAndMoves::default(),
        };
        upgrade.install();
        upgrade.roll_back_one_node();
        upgrade.complete(refusal);
        // The check for lost writes needs 100 keys that were written once: one in eleven operations.
        wait_until("the history is long enough", TIMEOUT, || workload.done_count() > 2000);
    });
    assert_no_write_is_lost(workload, &cluster.listen_addrs());

    let mut client = cluster.client();
    client.execute_with_retries(&[b"HOARD.INVALIDATE", b"TAG", b"red"]);
    assert_eq!(client.execute_with_retries(&[b"GET", b"tagged"]), Value::Bulk(None));
}

/// A cluster under load, and everything that it must keep.
struct Upgrade<'a> {
    release: Release,
    cluster: &'a mut Cluster,
    workload: &'a Workload,
    id: serde_json::Value,
    data: Vec<Value>,
    users_and_moves: UsersAndMoves,
}

impl Upgrade<'_> {
    fn install(&mut self) {
        self.restart(0, End::Stop, hoard_path());
        assert!(!self.cluster.log(0).contains("peer connection is not encrypted"));
        let refused = self.cluster.hoard(0, "upgrade");
        assert_eq!(refused.status, Some(1));
        assert!(refused.stderr.contains("install the new release there first"), "{refused:?}");
        self.use_features(3);
        for node in 1..self.cluster.len() {
            self.restart(node, End::Kill, hoard_path());
        }
        let text = self.cluster.hoard(0, "status").expect_success();
        let expected =
            format!("A rollback is possible until the upgrade to version {LATEST}, in about");
        assert!(text.contains(&expected), "{text}");
    }

    fn roll_back_one_node(&mut self) {
        self.restart(0, End::Kill, &self.release.binary());
        self.use_features(2);
        self.restart(0, End::Stop, hoard_path());
        // A release logs this for gossip that it cannot read.
        assert!(
            (0..self.cluster.len()).all(|node| !self.cluster.log(node).contains("gossip version"))
        );
    }

    fn complete(&mut self, refusal: &str) {
        complete_upgrade(self.cluster, 0);
        let last = self.cluster.len() - 1;
        End::Stop.apply(self.cluster, last);
        assert_refused(self.cluster, last, &self.release.binary(), refusal);
        self.start(last, hoard_path());
    }

    /// Uses the features in which several nodes of a mixed cluster take part.
    fn use_features(&mut self, partitions_count: usize) {
        self.users_and_moves.add(self.cluster);
        self.users_and_moves.verify(self.cluster);
        use_several_slots(self.cluster);
        reshape(self.cluster, 0, partitions_count);
    }

    fn restart(&mut self, node: usize, end: End, binary: &Path) {
        end.apply(self.cluster, node);
        self.start(node, binary);
    }

    fn start(&mut self, node: usize, binary: &Path) {
        self.cluster.start_binary(node, binary);
        self.cluster.wait_ready();
        let done = self.workload.done_count();
        wait_until("clients are served", TIMEOUT, || self.workload.done_count() > done + 100);
        for node in 0..self.cluster.len() {
            assert_eq!(self.cluster.status(node)["cluster"], self.id);
            assert_eq!(read_data(self.cluster, node), self.data, "at node {node}");
        }
        self.users_and_moves.verify(self.cluster);
    }
}

/// All nodes have `--replica-reads`, so the followers of each release need the positions of the other's leaders.
pub(super) fn with_replica_reads(release: Release) {
    let mut cluster = Cluster::of_binary(&release.binary(), 3, &["--replica-reads", "0"]);
    let workload = &Workload::new(3).with_mix(Mix { pause_ms_max: 60, ..Mix::default() });
    thread::scope(|scope| {
        // At the cluster ports, where the flag changes no read.
        for number in 0..4 {
            let listens = cluster.listen_addrs();
            scope.spawn(move || workload.run_client(number, listens, false));
        }
        let _finish = workload.stop_on_drop();
        for node in 0..3 {
            End::Stop.apply(&mut cluster, node);
            cluster.start(node);
            cluster.wait_ready();
            read_from_followers(&cluster, &node.to_string());
        }
        complete_upgrade(&cluster, 0);
        read_from_followers(&cluster, "upgraded");
        wait_until("the history is long enough", TIMEOUT, || workload.done_count() > 2000);
    });
    assert_no_write_is_lost(workload, &cluster.listen_addrs());
}

/// Reads its own writes through each node, until that has answered from a follower.
fn read_from_followers(cluster: &Cluster, round: &str) {
    for (node, addr) in cluster.any_key_addrs().into_iter().enumerate() {
        let local_count = || metric(cluster, node, "hoard_replica_reads_total");
        let earlier_count = local_count();
        let value = format!("{round}.{node}");
        let mut client = Client::new(vec![addr]);
        wait_until("it answers from a follower", TIMEOUT, || {
            for key in (0..20).map(|number| format!("own:{number}")) {
                client.execute_with_retries(&[b"SET", key.as_bytes(), value.as_bytes()]);
                for _ in 0..3 {
                    let found = client.execute_with_retries(&[b"GET", key.as_bytes()]);
                    assert_eq!(found, Value::bulk(value.clone()));
                }
            }
            local_count() > earlier_count
        });
    }
}

fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let metrics = http_get(cluster.ports(node).http(), "/metrics").expect("it answers").body;
    let mut values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    values.next().and_then(|it| it.parse().ok()).expect(name)
}

pub(super) fn single_node_with_a_second_one(release: Release) {
    let mut cluster = Cluster::of_binary(&release.binary(), 1, &[]);
    let data = write_data(&cluster, 0);
    let second = cluster.add_node(&["--join", &cluster.ports(0).peer().to_string()]);
    wait_until("it is a member", TIMEOUT, || cluster.members_count(0) == 2);
    cluster.wait_ready();
    assert!(cluster.stop(0).success());
    cluster.start(0);
    cluster.wait_ready();
    assert!(cluster.stop(second).success());
    complete_upgrade(&cluster, 0);
    assert_eq!(read_data(&cluster, 0), data);
}

/// A node of the release is suspended, removed, and continues after the upgrade.
pub(super) fn with_a_suspended_node(release: Release) {
    let mut cluster = Cluster::of_binary(&release.binary(), 3, &["--replace-after", "8s"]);
    write_data(&cluster, 0);
    for node in 0..2 {
        assert!(cluster.stop(node).success());
        cluster.start(node);
        cluster.wait_ready();
    }
    cluster.pause(2);
    wait_until("it is removed", TIMEOUT, || cluster.members_count(0) == 2);
    complete_upgrade(&cluster, 0);
    let keys: Vec<_> = (0..30).map(|number| format!("late:{number}")).collect();
    let mut client = Client::new(vec![cluster.ports(0).any_key()]);
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"new"]), Value::ok());
    }
    cluster.resume(2);
    let mut late = Client::new(vec![cluster.ports(2).any_key()]);
    for key in &keys {
        if let CallOutcome::Answered(reply) = late.execute(&[b"GET", key.as_bytes()]) {
            assert_eq!(reply, Value::bulk("new"));
        }
    }
    cluster.kill(2);
    cluster.start(2);
    cluster.wait_ready();
    assert_eq!(cluster.status(2)["cluster_version"]["active"], LATEST);
    assert_eq!(late.execute_with_retries(&[b"GET", b"string"]), Value::bulk("textmore"));
}
