//! Slow disks and frozen processes delay writes. They cause no error, and no greater loss.

use scatterhoard_check::failure::Failure::{Durability, Liveness};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond};
use scatterhoard_sim::DiskFault::{Stalled, SyncsStalled};
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, Connection, Port, Task};

use super::{ALL, MODES, SECOND, Scenario, builder, sample, seed, send};

/// Each takes another path to the log. All but the last add one to `n`.
const WRITES: [&str; 5] = [
    "INCR n",
    "INCR n\nGET n",
    "MULTI\nINCR n\nEXEC",
    "EVAL return(redis.call('INCR',KEYS[1])) 1 n",
    "HOARD.INVALIDATE TAG t",
];

/// A cluster with a connection for each of [`WRITES`] to each node.
struct Writers {
    cluster: Cluster,
    connections: Vec<(Connection, &'static str)>,
    sum: usize,
}

impl Writers {
    fn new(count: usize, mode: PersistenceMode) -> Self {
        let mut cluster = builder(count, mode).partitions(1).build(seed());
        assert_eq!(send(&mut cluster, 1, "SET n 0 EX 1000"), "OK");
        cluster.wait(SECOND);
        let all = (1..=count).flat_map(|node| WRITES.map(|lines| (node, lines)));
        let connections =
            all.map(|(node, lines)| (cluster.open_connection(node, Port::AnyKey), lines)).collect();
        Self { cluster, connections, sum: 0 }
    }

    fn begin(&mut self) -> Vec<Task<String>> {
        self.connections.iter().map(|(it, lines)| self.cluster.spawn_command(it, lines)).collect()
    }

    #[track_caller]
    fn assert_succeed(&mut self, tasks: &[Task<String>]) {
        for (task, (_, lines)) in tasks.iter().zip(&self.connections) {
            let reply = self.cluster.wait_task(task);
            assert!(!reply.contains('-') && reply != "lost", "{Liveness} {lines}: {reply}");
            self.sum += usize::from(lines.contains("INCR"));
        }
        assert_eq!(send(&mut self.cluster, 1, "GET n"), self.sum.to_string());
    }

    /// Stalls the disks of a majority, and leaves them an entry that they cannot sync.
    fn stall_majority(&mut self) {
        (1..=self.cluster.nodes_count() / 2 + 1)
            .for_each(|node| self.cluster.disk(node).fail(SyncsStalled));
        let connection = self.cluster.open_connection(1, Port::AnyKey);
        self.cluster.spawn_command(&connection, "EXPIRE n 1000");
        self.cluster.wait(2 * SECOND);
    }
}

#[test]
fn all_kinds_of_writes_wait_for_a_majority_of_the_disks_while_reads_go_on() {
    for (count, mode) in [(1, EverySecond), (3, EverySecond), (1, Always), (3, Always)] {
        let mut it = Writers::new(count, mode);
        it.stall_majority();
        let tasks = it.begin();
        it.cluster.wait(6 * SECOND);
        for node in 1..=count {
            assert_eq!(send(&mut it.cluster, node, "GET n"), "0", "{Durability}");
            if mode == EverySecond {
                let replies = send(&mut it.cluster, node, "WATCH n\nMULTI\nGET n\nEXEC");
                assert_eq!(replies, "OK\nOK\nQUEUED\n[0]");
            }
        }
        assert!(!tasks.iter().any(Task::is_done), "{Liveness} a write has not waited");
        (1..=count).for_each(|node| it.cluster.disk(node).repair());
        it.assert_succeed(&tasks);
    }
}

#[test]
fn writes_succeed_on_disks_that_stay_slow_while_keys_expire() {
    for (count, mode) in [1, 3].into_iter().flat_map(|count| sample(MODES.map(|it| (count, it)))) {
        let mut it = Writers::new(count, mode);
        let keys = Vec::from_iter((1..100).map(|key| format!("SET k{key} v PX {}", 300 * key)));
        send(&mut it.cluster, 1, &keys.join("\n"));
        let latency = if mode == Always { SECOND * 6 / 5 } else { SECOND * 5 / 2 };
        (1..=count).for_each(|node| it.cluster.disk(node).set_latency(latency));
        for _ in 0..4 {
            let tasks = it.begin();
            it.assert_succeed(&tasks);
            it.cluster.wait(SECOND);
        }
    }
}

#[test]
fn a_database_and_a_user_are_created_on_a_slow_disk() {
    let mut cluster = builder(1, EverySecond).build(seed());
    cluster.disk(1).set_latency(SECOND / 2);
    assert_eq!(send(&mut cluster, 1, "SELECT 5\nSET k v"), "OK\nOK");
    cluster.disk(1).set_latency(SECOND * 7 / 2);
    assert_eq!(send(&mut cluster, 1, "ACL SETUSER alice"), "OK");
}

#[test]
fn waiting_writes_are_rejected_without_effect_after_the_disks_have_hung_for_30_seconds() {
    for (count, mode) in sample([(1, EverySecond), (3, EverySecond), (1, Always), (3, Always)]) {
        let mut it = Writers::new(count, mode);
        it.stall_majority();
        it.cluster.wait(23 * SECOND);
        let tasks = it.begin();
        it.cluster.wait(4 * SECOND);
        assert!(!tasks.iter().any(Task::is_done));
        for (task, (_, lines)) in tasks.iter().zip(&it.connections) {
            let reply = it.cluster.wait_task(task);
            assert!(reply.contains("MISCONF"), "{lines}: {reply}");
        }
        (1..=count).for_each(|node| it.cluster.disk(node).repair());
        it.cluster.wait(2 * SECOND);
        let tasks = it.begin();
        it.assert_succeed(&tasks);
    }
}

#[test]
fn writes_that_wait_for_disks_go_to_the_next_leader() {
    let mut it = Writers::new(3, EverySecond);
    let leader = it.cluster.leader_of("n");
    it.stall_majority();
    let connection = it.cluster.open_connection(leader % 3 + 1, Port::AnyKey);
    let write = it.cluster.spawn_command(&connection, "INCR n");
    it.cluster.wait(3 * SECOND);
    it.cluster.kill(leader);
    it.cluster.wait(3 * SECOND);
    assert!(!write.is_done(), "{Durability} the next leader does not wait");
    ALL.into_iter().for_each(|node| it.cluster.disk(node).repair());
    assert_eq!(it.cluster.wait_task(&write), "1");
}

#[test]
fn a_freeze_counts_against_neither_the_disk_nor_a_deadline() {
    for mode in MODES {
        let mut it = Writers::new(1, mode);
        it.cluster.disk(1).set_latency(SECOND / 20);
        for delay_ms in [1, 3, 5, 8, 30] {
            let tasks = it.begin();
            it.cluster.wait(delay_ms * SECOND / 1000);
            it.cluster.freeze(&[1], 4 * SECOND);
            it.assert_succeed(&tasks);
        }
    }
    let mut it = Writers::new(1, EverySecond);
    it.stall_majority();
    it.cluster.freeze(&[1], 40 * SECOND);
    let tasks = it.begin();
    it.cluster.wait(SECOND);
    it.cluster.disk(1).repair();
    it.assert_succeed(&tasks);
}

#[test]
fn a_write_that_was_queued_before_a_freeze_gets_the_rest_of_its_time() {
    let mut cluster = builder(1, EverySecond).partitions(1).build(seed());
    let connections = [(); 2].map(|()| cluster.open_connection(1, Port::AnyKey));
    cluster.hold_tasks_at(1, Failpoint::BeforePropose);
    let writes = connections.each_ref().map(|it| {
        let write = cluster.spawn_command(it, "INCR n");
        cluster.wait(SECOND / 10);
        write
    });
    cluster.freeze(&[1], 5 * SECOND);
    cluster.hold_tasks_at(1, Failpoint::BeforePropose);
    cluster.wait(SECOND);
    cluster.resume(1);
    assert_eq!(writes.map(|it| cluster.wait_task(&it)), ["1", "2"], "{Liveness}");
}

#[test]
fn a_freeze_counts_against_the_permitted_loss() {
    let mut cluster = builder(1, EverySecond).partitions(1).build(seed());
    let connection = cluster.open_connection(1, Port::AnyKey);
    cluster.wait(SECOND);
    cluster.disk(1).fail(SyncsStalled);
    assert_eq!(cluster.send_command(&connection, "INCR n"), "1");
    cluster.pause_at(1, Failpoint::BeforeReply);
    let second = cluster.spawn_command(&connection, "INCR n");
    cluster.wait(3 * SECOND);
    cluster.resume(1);
    cluster.wait(3 * SECOND);
    assert!(!second.is_done(), "{Durability} a power cut would lose writes that are 3 s apart");
    cluster.disk(1).repair();
    assert_eq!(cluster.wait_task(&second), "2");
}

#[test]
fn a_power_cut_during_back_pressure_loses_no_more_than_the_mode_allows() {
    for (count, mode) in sample([(1, EverySecond), (3, EverySecond), (1, Always), (3, Always)]) {
        let mut it = Scenario::new(count, mode);
        let nodes = it.cluster.nodes();
        for seconds in [4, 8] {
            nodes.iter().for_each(|&node| it.cluster.disk(node).set_latency(SECOND * 5 / 2));
            it.cluster.wait(seconds * SECOND);
            it.cluster.end_processes(&nodes, PowerCut);
            if mode == EverySecond {
                it.appenders.allow_loss_of_last(2 * SECOND, it.cluster.elapsed());
            }
            it.verify_after_power_cut();
        }
    }
}

#[test]
fn a_kill_of_all_nodes_loses_no_acknowledged_write_in_the_mode_everysec() {
    for count in [1, 2, 3] {
        let mut it = Scenario::new(count, EverySecond);
        let nodes = it.cluster.nodes();
        for fault in [None, Some(SyncsStalled), Some(Stalled)] {
            fault.inspect(|&fault| nodes.iter().for_each(|&at| it.cluster.disk(at).fail(fault)));
            it.cluster.wait(SECOND / 3);
            it.end(&nodes, Kill);
            nodes.iter().for_each(|&node| it.cluster.disk(node).repair());
            it.start(&nodes);
            it.verify();
        }
    }
}

#[test]
fn one_hanging_disk_of_three_delays_no_write_in_the_mode_everysec() {
    let mut cluster = builder(3, EverySecond).partitions(1).build(seed());
    let leader = cluster.leader_of("n");
    let connection = cluster.open_connection(leader, Port::AnyKey);
    for node in ALL {
        cluster.disk(node).fail(Stalled);
        for _ in 0..40 {
            let write = cluster.spawn_command(&connection, "INCR n");
            cluster.wait(SECOND / 12);
            assert!(write.is_done(), "{Liveness} a write waits for the disk of n{node}");
        }
        cluster.disk(node).repair();
        cluster.wait(SECOND);
    }
    assert_eq!(cluster.send_command(&connection, "GET n"), "120");
}

#[test]
fn a_receipt_acknowledges_no_write_beyond_the_permitted_loss() {
    let mut cluster = builder(3, EverySecond).partitions(1).build(seed());
    let leader = cluster.leader_of("n");
    let connection = cluster.open_connection(leader % 3 + 1, Port::AnyKey);
    cluster.wait(SECOND);
    ALL.into_iter().for_each(|node| cluster.disk(node).fail(SyncsStalled));
    assert_eq!(cluster.send_command(&connection, "INCR n"), "1");
    cluster.wait(SECOND);
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    let second = cluster.spawn_command(&connection, "INCR n");
    cluster.wait(SECOND * 3 / 2);
    cluster.kill(leader);
    assert!(cluster.wait_task(&second).starts_with("-INDOUBT"), "{Durability}");
}

#[test]
fn the_first_writes_after_pong_succeed() {
    for (count, mode) in [1, 3].into_iter().flat_map(|count| MODES.map(|mode| (count, mode))) {
        let mut it = Writers::new(count, mode);
        let nodes = it.cluster.nodes();
        it.cluster.end_processes(&nodes, Stop);
        for node in nodes {
            it.cluster.disk(node).slow_down(SECOND / 10);
            it.cluster.restart(node);
        }
        it.cluster.wait(SECOND / 2);
        it.connections =
            WRITES.map(|lines| (it.cluster.open_connection(1, Port::AnyKey), lines)).into();
        let has_answered =
            (0..10_000).any(|_| it.cluster.send_command(&it.connections[0].0, "PING") == "PONG");
        assert!(has_answered, "{Liveness} no PONG");
        let tasks = it.begin();
        it.assert_succeed(&tasks);
    }
}
