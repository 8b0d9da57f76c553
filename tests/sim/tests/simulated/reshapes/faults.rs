//! Faults at each step of a reshape.

use scatterhoard_check::failure::Failure::History;
use scatterhoard_check::history::Action;
use scatterhoard_check::linear;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Cluster, ClusterBuilder, Port, Task};

use super::{KEYS_COUNT, MS, SECOND, fill, present_keys, reshape_to};

/// The steps after the seal. A failure before it is one like any other.
const STEPS: [Failpoint; 3] =
    [Failpoint::BeforeSealReport, Failpoint::BeforeMapChange, Failpoint::BeforeChildren];

#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
    Controller,
}

const ROLES: [Role; 3] = [Role::Leader, Role::Follower, Role::Controller];

/// Seeds from this one on select a step, a role and a fault.
const FIRST_MATRIX_SEED: u64 = 3;

pub(super) fn run_seed(seed: u64) {
    match seed {
        0 => a_late_finish_finds_the_parent_still_sealed(),
        1 => a_reader_whose_store_was_moved_reads_from_the_child(),
        2 => children_are_recovered_from_a_node_that_still_has_their_parent(),
        _ => fail_a_role_at_a_step(seed),
    }
}

/// Three nodes with keys in two partitions.
fn filled(seed: u64) -> Cluster {
    build_filled(Cluster::builder(3), seed)
}

fn build_filled(builder: ClusterBuilder, seed: u64) -> Cluster {
    let builder = builder.partitions(2).replace_after(12 * SECOND).clients(2);
    let mut cluster = builder.build(3700 + seed);
    fill(&mut cluster, 1);
    cluster.wait_converged();
    cluster
}

/// Writes and reads a few keys through both ports, for some seconds.
fn start_clients(cluster: &mut Cluster) -> [Task<()>; 2] {
    [(2, Port::Cluster), (3, Port::AnyKey)].map(|(host, port)| {
        let mut client = cluster.client(host, port);
        cluster.spawn(host, async move {
            for number in 0..150 {
                let key = ["a", "b", "c", "d"][number % 4];
                client.execute(Action::set(key, format!("{host}.{number}"))).await;
                client.execute(Action::get(key)).await;
                tokio::time::sleep(20 * MS).await;
            }
        })
    })
}

/// Asks for three partitions. Returns when a task has reached this step, where all nodes hold their tasks.
fn reshape_until(cluster: &mut Cluster, step: Failpoint) {
    let name = format!("held at {step:?}");
    let count = cluster.counts().get(&name);
    assert!(cluster.set_partitions(1, "3"));
    // The change of the map that begins the attempt must pass.
    let first = if step == Failpoint::BeforeMapChange { Failpoint::BeforeSealReport } else { step };
    for point in [first, step] {
        let name = format!("held at {point:?}");
        if point == step && cluster.counts().get(&name) > count {
            return;
        }
        let (count, until) = (cluster.counts().get(&name), cluster.elapsed() + 10 * SECOND);
        (1..=3).for_each(|node| cluster.resume(node));
        (1..=3).for_each(|node| cluster.hold_tasks_at(node, point));
        while cluster.counts().get(&name) == count {
            assert!(cluster.elapsed() < until, "no task was {name}");
            cluster.wait(MS);
        }
    }
}

fn check(cluster: &mut Cluster, clients: &[Task<()>]) {
    clients.iter().for_each(|client| cluster.wait_task(client));
    cluster.wait_for_partitions(3);
    cluster.wait_converged();
    for key in ["a", "b", "c", "d"] {
        cluster.wait_until("the key is readable", |it| it.execute(Action::get(key)).is_acked());
    }
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{History} {verdict}");
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(present_keys(cluster, &connection).len(), KEYS_COUNT, "{History} keys were lost");
}

#[test]
fn a_late_finish_finds_the_parent_still_sealed() {
    let mut cluster = filled(0);
    let clients = start_clients(&mut cluster);
    reshape_until(&mut cluster, Failpoint::BeforeMapChange);
    cluster.wait(3 * SECOND);
    (1..=3).for_each(|node| cluster.resume(node));
    check(&mut cluster, &clients);
}

/// Returns the leader of `k1`, and a `GET` of it that stops there after a quorum has confirmed that leader.
fn hold_confirmed_read(cluster: &mut Cluster) -> (usize, Task<String>) {
    let mut held = None;
    cluster.wait_until("a read without a lease is held", |cluster| {
        cluster.wait_stable();
        let leader = cluster.leader_of("k1");
        let connection = cluster.open_connection(leader, Port::AnyKey);
        // Long enough for the lease to expire, but usually not for an election.
        cluster.hold(leader);
        cluster.wait(310 * MS);
        cluster.hold_tasks_at(leader, Failpoint::AfterReadIndex);
        let read = cluster.spawn_command(&connection, "GET k1");
        cluster.wait(10 * MS);
        cluster.heal();
        cluster.wait(100 * MS);
        held = Some((leader, read));
        cluster.counts().get("held at AfterReadIndex") > 0
    });
    held.expect("it was sent")
}

#[test]
fn a_reader_whose_replica_was_closed_does_not_find_an_empty_store() {
    let mut cluster = Cluster::builder(4).partitions(1).clients(2).build(3699);
    fill(&mut cluster, 1);
    let (leader, read) = hold_confirmed_read(&mut cluster);
    assert!(cluster.drain(leader % 4 + 1, leader));
    cluster.wait_until("the replica is closed", |it| {
        it.voters_of("k1").iter().all(|(node, _)| *node != leader)
    });
    cluster.resume(leader);
    let reply = cluster.wait_task(&read);
    assert!(reply == "v1" || reply.starts_with("-CLUSTERDOWN"), "{History} GET returned {reply}");
}

#[test]
fn a_reader_whose_store_was_moved_reads_from_the_child() {
    let mut cluster = filled(1);
    let (leader, read) = hold_confirmed_read(&mut cluster);
    reshape_to(&mut cluster, 3);
    cluster.resume(leader);
    let reply = cluster.wait_task(&read);
    assert!(reply == "v1" || reply.starts_with("-CLUSTERDOWN"), "{History} GET returned {reply}");
}

#[test]
fn children_are_recovered_from_a_node_that_still_has_their_parent() {
    let mut cluster = filled(2);
    cluster.hold_tasks_at(3, Failpoint::BeforeChildren);
    assert!(cluster.set_partitions(1, "3"));
    cluster.wait_until("the children are open", |it| {
        it.counts().get("partitions merged") > 0 || it.counts().get("partitions split off") > 0
    });
    cluster.wait(SECOND);
    for node in [1, 2] {
        cluster.kill(node);
        cluster.restart(node);
    }
    cluster.wait(10 * SECOND);
    assert_eq!(cluster.counts().get("controller generations created"), 1);
    cluster.resume(3);
    check(&mut cluster, &[]);
}

#[test]
fn a_flush_of_all_nodes_during_the_pause_covers_the_children_of_every_leader() {
    let mut cluster = filled(30);
    let connections = [1, 2, 3].map(|node| cluster.open_connection(node, Port::Cluster));
    reshape_until(&mut cluster, Failpoint::BeforeMapChange);
    let flushes = connections.map(|connection| cluster.spawn_command(&connection, "FLUSHALL"));
    cluster.wait(100 * MS);
    (1..=3).for_each(|node| cluster.resume(node));
    assert_eq!(flushes.map(|flush| cluster.wait_task(&flush)), ["OK"; 3]);
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(cluster.send_command(&connection, "DBSIZE"), "0");
}

fn fail_a_role_at_a_step(seed: u64) {
    let number = usize::try_from(seed - FIRST_MATRIX_SEED).expect("a small seed");
    let (step, role, fault) = (STEPS[number % 3], ROLES[number / 3 % 3], number / 9 % 3);
    println!("seed {seed}: fault {fault} of {role:?} at {step:?}");
    let mut cluster = build_filled(Cluster::builder(3).slow_links(has_slow_links(seed)), seed);
    let (leader, controller) = (cluster.leader_of("a"), cluster.controller_leader());
    let node = match role {
        Role::Leader => leader,
        Role::Follower => 1 + leader % 3,
        Role::Controller => controller,
    };
    let clients = start_clients(&mut cluster);
    reshape_until(&mut cluster, step);
    match fault {
        0 => cluster.kill(node),
        1 => cluster.isolate(node),
        _ => cluster.pause(node),
    }
    (1..=3).filter(|&it| it != node || fault == 1).for_each(|it| cluster.resume(it));
    cluster.wait(3 * SECOND);
    cluster.wait_until("the others serve", |it| {
        it.execute_on(1 + node % 3, Port::AnyKey, Action::set("a", "meanwhile")).is_acked()
    });
    cluster.heal();
    if fault == 0 {
        cluster.restart(node)
    } else {
        cluster.resume(node)
    }
    check(&mut cluster, &clients);
}

#[test]
fn every_role_may_be_killed_at_every_step() {
    (FIRST_MATRIX_SEED..FIRST_MATRIX_SEED + 9).for_each(fail_a_role_at_a_step);
}

/// Repeats the failures of each role with other faults.
mod long {
    use super::*;

    #[test]
    fn every_role_may_be_cut_off_or_suspended_at_every_step() {
        (FIRST_MATRIX_SEED + 9..FIRST_MATRIX_SEED + 27).for_each(fail_a_role_at_a_step);
    }
}
