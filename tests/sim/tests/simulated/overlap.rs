//! Log entries that overlap on slow links. Commands start a quarter of a round trip apart, so that each finds its
//! predecessors in flight.
//!
//! `SEED=7` selects another seed.

mod alone;
mod expiry;
mod failures;
mod links;
mod replay;

use std::time::Duration;

use scatterhoard_check::failure::Failure::Inconclusive;
use scatterhoard_sim::{Cluster, ClusterBuilder, Connection, Task};

use super::databases::{connect, leader_of, send};
use super::random::number;

const SECOND: Duration = Duration::from_secs(1);

/// Much longer than the latency of clients, and short enough for a lease without gaps.
const ROUND_TRIP: Duration = Duration::from_millis(96);

/// More than the commands that are ever in progress.
const CONNECTIONS_COUNT: usize = 64;

struct Scenario {
    cluster: Cluster,
    leader: usize,
    round_trip: Duration,
    /// Used in turns.
    connections: Vec<Connection>,
}

fn builder() -> ClusterBuilder {
    Cluster::builder(3).partitions(1).slow_links(true)
}

/// A script that executes one command.
fn script(command: &str) -> String {
    format!("EVAL return(redis.call(unpack(ARGV))) 0 {command}")
}

/// A script that stores the reply to a command in the key `seen`.
fn storing_script(command: &str) -> String {
    format!("EVAL return(redis.call('set','seen',redis.call(unpack(ARGV)))) 0 {command}")
}

impl Scenario {
    /// Uses an unsharded database, where scripts may use all keys.
    fn new() -> Self {
        Self::with(builder(), 1, ROUND_TRIP)
    }

    fn with(builder: ClusterBuilder, database: u8, round_trip: Duration) -> Self {
        let mut cluster = builder.build(number("SEED").unwrap_or(0));
        assert_eq!(send(&mut cluster, (1, database), "SET k old"), "OK");
        let leader = leader_of(&mut cluster, database);
        cluster.nodes().into_iter().for_each(|node| cluster.slow_down(node, round_trip / 2));
        // Until the leader has forgotten its faster heartbeats.
        let end = cluster.elapsed() + 4 * SECOND;
        let mut it = Self { cluster, leader, round_trip, connections: Vec::new() };
        it.connect_to(leader, database);
        it.cluster.wait(end.saturating_sub(it.cluster.elapsed()));
        it
    }

    fn connect_to(&mut self, node: usize, database: u8) {
        let open = |_| connect(&mut self.cluster, node, database);
        self.connections = (0..CONNECTIONS_COUNT).map(open).collect();
    }

    fn follower(&self) -> usize {
        self.leader % self.cluster.nodes_count() + 1
    }

    /// Sends commands on the next connection, and waits for a quarter of a round trip.
    fn start(&mut self, commands: &str) -> Task<String> {
        self.connections.rotate_left(1);
        let task = self.cluster.spawn_command(&self.connections[0], commands);
        self.cluster.wait(self.round_trip / 4);
        task
    }

    /// Starts the same commands again and again, so that some are always in flight.
    fn repeat(&mut self, commands: &str, count: usize) -> Vec<Task<String>> {
        (0..count).map(|_| self.start(commands)).collect()
    }

    fn replies(&mut self, tasks: &[Task<String>]) -> Vec<String> {
        tasks.iter().map(|task| self.cluster.wait_task(task)).collect()
    }

    /// Starts these commands, and returns their replies.
    fn stagger(&mut self, commands: &[&str]) -> Vec<String> {
        let tasks = Vec::from_iter(commands.iter().map(|it| self.start(it)));
        self.replies(&tasks)
    }

    fn send(&mut self, commands: &str) -> String {
        self.stagger(&[commands]).remove(0)
    }

    /// How often this kind of work has met entries or appends in flight.
    fn overlaps_count(&self, what: &str) -> u64 {
        self.cluster.counts().get(&format!("overlap: {what}"))
    }

    #[track_caller]
    fn assert_overlap(&self, what: &str) {
        assert!(self.overlaps_count(what) > 0, "{Inconclusive} not tested: overlap of {what}");
    }
}
