//! Collections and blocking commands across nodes, in simulated time.
//!
//! `SCALE=10` adds runs, `FROM=50` sets the first seed, and `SEED=7` selects a single run.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Appenders, Cluster, ClusterBuilder, Connection, Port, Task, getrandom};

use super::databases::{connect, leader_of, send};
use super::random::{run_campaign, seeds, single_seed};

const SECOND: Duration = Duration::from_secs(1);

/// Long enough for a command to reach the leader.
const MOMENT: Duration = Duration::from_millis(100);

/// Number of elements in a collection that needs several pieces of a snapshot.
const LARGE_COUNT: usize = 12_000;

/// A cluster of three nodes in which database 1 exists, and the leader of that.
fn cluster(seed: u64) -> (Cluster, usize) {
    build(Cluster::builder(3), seed)
}

fn build(builder: ClusterBuilder, seed: u64) -> (Cluster, usize) {
    let mut cluster = builder.random_defrag().build(seed);
    assert_eq!(send(&mut cluster, (1, 1), "SET k v"), "OK");
    let leader = leader_of(&mut cluster, 1);
    (cluster, leader)
}

/// Sends a blocking command to database 1.
fn block(cluster: &mut Cluster, node: usize, command: &str) -> Task<String> {
    let connection = connect(cluster, node, 1);
    let task = cluster.spawn_command(&connection, command);
    cluster.wait(MOMENT);
    task
}

#[test]
fn blocked_clients_of_all_nodes_are_served_in_the_order_of_their_arrival() {
    let (mut cluster, _) = cluster(1800);
    let clients = [2, 1, 3, 3, 1, 2].map(|node| block(&mut cluster, node, "BLPOP urgent jobs 0"));
    // Renewals of the tickets must not change the order.
    cluster.wait(3 * SECOND);
    let began = cluster.elapsed();
    assert_eq!(send(&mut cluster, (1, 1), "RPUSH jobs a b c d e f g"), "7");
    let replies = clients.map(|client| cluster.wait_task(&client));
    assert_eq!(replies, ["a", "b", "c", "d", "e", "f"].map(|job| format!("[jobs {job}]")));
    assert!(cluster.elapsed() - began < SECOND / 2, "simulated time: the clients do not poll");
}

#[test]
fn a_blocked_client_keeps_its_place_when_the_leader_fails() {
    let (mut cluster, leader) = cluster(1801);
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1, leader % 3 + 1];
    let clients = others.map(|node| block(&mut cluster, node, "BLMOVE jobs running LEFT LEFT 0"));
    cluster.kill(leader);
    cluster.wait(4 * SECOND);
    assert_eq!(send(&mut cluster, (others[1], 1), "RPUSH jobs a b c"), "3");
    assert_eq!(clients.map(|client| cluster.wait_task(&client)), ["a", "b", "c"]);
    assert_eq!(send(&mut cluster, (others[0], 1), "LRANGE running 0 -1"), "[c b a]");
}

#[test]
fn the_clients_of_a_failed_node_do_not_hold_up_later_ones() {
    let (mut cluster, leader) = cluster(1802);
    let victim = leader % 3 + 1;
    let _lost = [(); 10].map(|()| block(&mut cluster, victim, "BLPOP jobs 0"));
    let survivor = block(&mut cluster, leader, "BLPOP jobs 0");
    cluster.crash(victim);
    let began = cluster.elapsed();
    assert_eq!(send(&mut cluster, (leader, 1), "RPUSH jobs a"), "1");
    assert_eq!(cluster.wait_task(&survivor), "[jobs a]");
    assert!(cluster.elapsed() - began < 4 * SECOND, "simulated time");
}

#[test]
fn a_cut_off_leader_does_not_report_a_timeout_although_an_element_exists() {
    let (mut cluster, leader) = cluster(1803);
    let client = block(&mut cluster, leader, "BLPOP jobs 4");
    cluster.isolate(leader);
    cluster.wait_until("another node leads", |it| {
        send(it, (leader % 3 + 1, 1), "RPUSH jobs a") == "1"
    });
    assert!(cluster.wait_task(&client).starts_with("-CLUSTERDOWN"));
}

#[test]
fn a_blocked_client_in_a_minority_with_the_leader_gets_an_error() {
    let mut cluster = Cluster::builder(5).build(1809);
    let leader = cluster.leader_of("jobs");
    let replicas: Vec<_> = cluster.voters_of("jobs").into_iter().map(|(node, _)| node).collect();
    let node =
        (1..=5).find(|node| !replicas.contains(node)).expect("three of five nodes have a replica");
    let connection = connect(&mut cluster, node, 0);
    let client = cluster.spawn_command(&connection, "BLPOP jobs 0");
    cluster.wait(MOMENT);
    let majority: Vec<_> = (1..=5).filter(|it| ![leader, node].contains(it)).collect();
    cluster.split(&[leader, node], &majority);
    assert!(cluster.wait_task(&client).starts_with("-CLUSTERDOWN"));
}

#[test]
fn commands_after_a_blocking_one_wait_for_it() {
    let (mut cluster, leader) = cluster(1804);
    let connection = connect(&mut cluster, leader % 3 + 1, 1);
    cluster.send_without_reply(&connection, "BLPOP jobs 0");
    cluster.wait(MOMENT);
    cluster.send_without_reply(&connection, "SET later 1");
    cluster.wait(SECOND);
    assert_eq!(send(&mut cluster, (leader, 1), "EXISTS later\nRPUSH jobs a"), "0\n1");
    cluster.wait(MOMENT);
    assert_eq!(send(&mut cluster, (leader, 1), "EXISTS later\nLLEN jobs"), "1\n0");
}

#[test]
fn a_wait_ends_by_a_timeout_or_by_client_unblock() {
    let (mut cluster, leader) = cluster(1805);
    let node = leader % 3 + 1;
    assert_eq!(
        send(&mut cluster, (node, 1), "BZPOPMIN jobs 1.5\nMULTI\nBLPOP jobs 0\nEXEC"),
        "nil\nOK\nQUEUED\n[nil]"
    );
    assert!(send(&mut cluster, (node, 1), "BLPOP k 0").starts_with("-WRONGTYPE"));
    assert!(send(&mut cluster, (node, 0), "BLPOP a b 0").starts_with("-CROSSSLOT"));
    let connection = connect(&mut cluster, node, 1);
    let unblock =
        format!("CLIENT UNBLOCK {} ERROR", cluster.send_command(&connection, "CLIENT ID"));
    assert_eq!(send(&mut cluster, (node, 1), &unblock), "0");
    let client = cluster.spawn_command(&connection, "BLPOP jobs 0");
    cluster.wait(MOMENT);
    assert_eq!(send(&mut cluster, (node, 1), &unblock), "1");
    assert!(cluster.wait_task(&client).starts_with("-UNBLOCKED"));
    assert_eq!(send(&mut cluster, (node, 1), "RPUSH jobs a\nLLEN jobs"), "1\n1");
}

#[test]
fn an_entry_goes_to_all_blocked_readers_and_to_one_consumer_of_a_group() {
    let (mut cluster, leader) = cluster(1808);
    let node = leader % 3 + 1;
    assert_eq!(send(&mut cluster, (node, 1), "XADD s 1 f old\nXGROUP CREATE s g $"), "1-0\nOK");
    let readers =
        [node, leader].map(|node| block(&mut cluster, node, "XREAD BLOCK 0 STREAMS none s $ $"));
    let [first, second] = ["a", "b"].map(|name| {
        block(&mut cluster, node, &format!("XREADGROUP GROUP g {name} BLOCK 0 STREAMS s >"))
    });
    let info = send(&mut cluster, (leader, 1), "INFO clients");
    assert!(info.contains("total_blocking_keys:2\r\ntotal_blocking_keys_on_nokey:1\r\n"), "{info}");
    let began = cluster.elapsed();
    assert_eq!(send(&mut cluster, (leader, 1), "XADD s 2 f new"), "2-0");
    let reply = cluster.wait_task(&first);
    assert_eq!(readers.map(|reader| cluster.wait_task(&reader)), [reply.as_str(); 2]);
    assert_eq!(
        send(&mut cluster, (node, 1), "XREAD STREAMS s 1\nXPENDING s g"),
        format!("{reply}\n[1 2-0 2-0 [[a 1]]]")
    );
    assert_eq!(send(&mut cluster, (node, 1), "XGROUP DESTROY s g"), "1");
    assert!(cluster.wait_task(&second).starts_with("-NOGROUP"));
    assert!(cluster.elapsed() - began < SECOND / 2, "simulated time: the clients do not poll");
}

#[test]
fn a_blocked_cluster_client_is_redirected_when_its_slot_moves() {
    let mut cluster = Cluster::builder(3).build(1806);
    let leader = cluster.leader_of("jobs");
    let connection = cluster.open_connection(leader, Port::Cluster);
    let client = cluster.spawn_command(&connection, "BLPOP jobs 0");
    cluster.wait(MOMENT);
    assert!(cluster.drain(leader, leader));
    assert!(cluster.wait_task(&client).starts_with("-MOVED"));
}

#[test]
fn writes_to_several_slots_have_the_same_effect_on_all_replicas() {
    let (mut cluster, leader) = cluster(1807);
    let commands = "SADD a 1 2 3 x\nSMOVE a b x\nSUNIONSTORE c a b\nZINTERSTORE d 2 a c\nZMPOP 2 none d MAX\n\
        RPUSH e 1 2 3\nLMOVE e f RIGHT LEFT\nRENAME e g\nLMPOP 2 e g LEFT\nMULTI\nSPOP c\nSPOP c\nEXEC";
    let replies = send(&mut cluster, (leader % 3 + 1, 1), commands);
    assert!(!replies.contains("-ERR"), "{replies}");
    let read = "SMEMBERS b\nSMEMBERS c\nZRANGE d 0 -1\nLRANGE f 0 -1\nLRANGE g 0 -1";
    let before = send(&mut cluster, (leader, 1), read);
    assert!(before.starts_with("[x]\n") && before.ends_with("[1 2]\n[3]\n[2]"), "{before}");
    cluster.wait_converged();
}

#[test]
fn random_runs_lose_no_element_and_leave_equal_replicas() {
    let (from, count) = seeds(3, 100);
    run_campaign(
        "collections",
        from..from + count,
        &["long reads during moves", "overlap: entries"],
    );
}

/// A client gives up before an element is pushed. The element must stay, or go to a later client.
fn abandon_a_wait(cluster: &mut Cluster, rng: &mut StdRng, round: usize) {
    let [first, second, pusher] = [(); 3].map(|()| rng.random_range(1..=3));
    let (leaving, times_out) = (connect(cluster, first, 1), rng.random_bool(0.3));
    cluster
        .send_without_reply(&leaving, if times_out { "BLPOP jobs 0.05" } else { "BLPOP jobs 0" });
    cluster.wait(MOMENT + Duration::from_millis(rng.random_range(0..2000)));
    let later = rng.random_bool(0.5).then(|| block(cluster, second, "BLPOP jobs 3"));
    if !times_out {
        cluster.close_connection(&leaving);
    }
    cluster.wait(MOMENT);
    assert_eq!(send(cluster, (pusher, 1), &format!("RPUSH jobs {round}")), "1");
    cluster.wait(MOMENT);
    let later = later.unwrap_or_else(|| block(cluster, second, "BLPOP jobs 3"));
    assert_eq!(cluster.wait_task(&later), format!("[jobs {round}]"), "an element is lost");
}

/// A long read returns the state at its start, although its list changes, and all replicas move their data.
fn read_during_moves(cluster: &mut Cluster, rng: &mut StdRng, writer: &Connection) {
    const READ: &str = "LRANGE {c}list 0 -1";
    let (leader, expected) = (leader_of(cluster, 1), cluster.send_command(writer, READ));
    let reader = connect(cluster, leader, 1);
    cluster.hold_tasks_at(leader, Failpoint::DuringLongWork);
    let read = cluster.spawn_command(&reader, READ);
    cluster.wait(MOMENT);
    let moved = |it: &mut Cluster| it.metric(leader, "hoard_defrag_moved_total");
    let before = moved(cluster);
    // The time is limited by the timeout of the reader.
    for round in 0..40 {
        let index = rng.random_range(0..LARGE_COUNT);
        assert_eq!(cluster.send_command(writer, &format!("LSET {{c}}list {index} {round}")), "OK");
        cluster.wait(MOMENT);
    }
    if moved(cluster) > before {
        cluster.count("long reads during moves");
    }
    assert!(!read.is_done());
    cluster.resume(leader);
    assert!(cluster.wait_task(&read) == expected, "a long read has seen a later change");
}

/// Restarts a follower, which gets a snapshot while the collections change.
fn replace_a_replica(
    cluster: &mut Cluster,
    rng: &mut StdRng,
    (leader, writer): (usize, &Connection),
) {
    let follower = (leader + rng.random_range(0..2)) % 3 + 1;
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.slow_down(follower, Duration::from_millis(rng.random_range(5..20)));
    for round in 0.. {
        let [old, new] = [(); 2].map(|()| format!("{:030}", rng.random_range(0..LARGE_COUNT)));
        let commands = format!(
            "HSET {{c}}hash {old} {round}\nHPEXPIRE {{c}}hash 300 FIELDS 1 {new}\nZINCRBY {{c}}sorted 1 {old}\n\
            ZPOPMIN {{c}}sorted\nSPOP {{c}}set\nSADD {{c}}set {round}\nLMOVE {{c}}list {{c}}list RIGHT LEFT\n\
            LSET {{c}}list {} {round}",
            rng.random_range(0..LARGE_COUNT),
        );
        cluster.send_command(writer, &commands);
        if round % 100 == 99 && cluster.is_stable() {
            break;
        }
        assert!(round < 20_000, "the cluster is not settled within the writes");
    }
    cluster.heal();
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign and `scripts/mutants` run this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        let seed = single_seed();
        getrandom::run_seeded(seed, move || {
            let (mut cluster, leader) =
                build(Cluster::builder(3).slow_links(has_slow_links(seed)), seed);
            // The entries of a single writer would not overlap.
            let writers = cluster.has_slow_links().then(|| Appenders::start(&mut cluster));
            let mut rng = StdRng::seed_from_u64(seed);
            for round in 0..10 {
                abandon_a_wait(&mut cluster, &mut rng, round);
            }
            let writer = connect(&mut cluster, leader, 1);
            for command in ["HSET {c}hash", "ZADD {c}sorted", "SADD {c}set", "RPUSH {c}list"] {
                let pairs = |batch| {
                    (0..100)
                        .map(|at| format!(" {0:030} {0:030}", batch * 100 + at))
                        .collect::<String>()
                };
                cluster.send_command_per_key(&writer, 0..LARGE_COUNT / 100, |batch| {
                    format!("{command}{}", pairs(batch))
                });
            }
            read_during_moves(&mut cluster, &mut rng, &writer);
            replace_a_replica(&mut cluster, &mut rng, (leader, &writer));
            drop(writers);
            cluster.wait_converged();
            println!("counts: {}", cluster.counts());
        });
    }
}
