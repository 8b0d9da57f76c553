//! Raft between two releases: elections, leadership transfers and replication.
//!
//! One of three nodes is suspended. So each election and each write needs the node of the other release.

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, http_request, wait_until};

use super::TIMEOUT;
use super::data::call;
use crate::release::Release;

const OLD: usize = 0;
const SUSPENDED: usize = 1;
pub(super) const NEW: usize = 2;

/// The suspended node stays a voter.
pub(super) const FLAGS: [&str; 2] = ["--partitions=1", "--replace-after=10m"];

/// On a busy machine, another node can win an election, and a transfer can time out.
const ATTEMPTS_MAX: usize = 8;

/// Each release logs these. A transfer times out before any follower may start an election by itself.
const TRANSFER: &str = "transferring leadership";
const TIMED_OUT: &str = "leadership transfer timed out";

pub(super) fn in_both_directions(release: Release) {
    let mut cluster = Cluster::of_binary(&release.binary(), 2, &FLAGS);
    let join = format!("--join={}", cluster.ports(OLD).peer());
    assert_eq!(cluster.add_node(&[&FLAGS[..], &[&join, "--min-replicas=2"]].concat()), NEW);
    cluster.wait_ready();
    let mut mixed = Mixed::new(cluster);
    for (first, second) in [(OLD, NEW), (NEW, OLD)] {
        let is_elected = (0..ATTEMPTS_MAX).any(|_| mixed.elect(first));
        assert!(is_elected, "node {second} does not elect node {first}");
        let is_transferred = (0..ATTEMPTS_MAX).any(|_| mixed.transfer(first, second));
        assert!(is_transferred, "node {first} does not transfer to node {second}");
    }
}

pub(super) struct Mixed {
    pub(super) cluster: Cluster,
    writes_count: usize,
}

impl Mixed {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, writes_count: 0 }
    }

    /// Lets the third node lead, and suspends it. Returns true if the candidate has replaced it without a transfer.
    fn elect(&mut self, candidate: usize) -> bool {
        self.cluster.resume(SUSPENDED);
        self.move_leadership(&[OLD, NEW], SUSPENDED);
        let transfers_count = self.logged_count(TRANSFER);
        self.cluster.pause(SUSPENDED);
        // The other node leaves the election to one that accepts leaderships.
        self.release_leaderships(candidate, 0);
        self.wait_for_leader(candidate);
        self.logged_count(TRANSFER) == transfers_count
    }

    /// Returns true if one transfer has moved the leadership, and did not time out.
    fn transfer(&mut self, from: usize, to: usize) -> bool {
        self.move_leadership(&[to], from);
        let expected = [self.logged_count(TRANSFER) + 1, self.logged_count(TIMED_OUT)];
        self.move_leadership(&[from], to);
        [TRANSFER, TIMED_OUT].map(|event| self.logged_count(event)) == expected
    }

    pub(super) fn move_leadership(&mut self, from: &[usize], to: usize) {
        from.iter().for_each(|&node| self.release_leaderships(node, 10));
        self.release_leaderships(to, 0);
        self.wait_for_leader(to);
    }

    /// With 0 minutes, the node accepts leaderships again.
    fn release_leaderships(&self, node: usize, minutes: u8) {
        let path = format!("/api/release-leaderships?minutes={minutes}");
        wait_until(&path, TIMEOUT, || {
            let response = http_request(self.cluster.ports(node).http(), "POST", &path, "");
            response.is_ok_and(|it| it.status < 300)
        });
    }

    /// Waits until the node commits a write as the leader. Checks that it has the writes of all earlier leaders.
    fn wait_for_leader(&mut self, node: usize) {
        self.writes_count += 1;
        let (ports, member) = (self.cluster.ports(node), self.writes_count.to_string());
        // On this port, a follower redirects.
        let mut connection = Connection::open(ports.listen(), TIMEOUT).expect("it listens");
        wait_until(&format!("node {node} leads"), TIMEOUT, || {
            let reply = connection.call(&[b"SADD", b"writes", member.as_bytes()]);
            matches!(reply.expect("it answers"), Value::Integer(_))
        });
        let found = call(ports.any_key(), &["SCARD writes"]);
        assert_eq!(found, Value::Integer(self.writes_count as i64), "at node {node}");
    }

    /// Counts an event of the partition in all logs.
    fn logged_count(&self, event: &str) -> usize {
        let logs = [OLD, SUSPENDED, NEW].map(|node| self.cluster.log(node)).concat();
        logs.lines().filter(|line| line.contains(event) && !line.contains("controller")).count()
    }
}
