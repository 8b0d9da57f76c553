//! Lasting faults of single links, of one direction, and of one protocol.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Liveness;
use scatterhoard_node::{PersistenceMode, Roles};
use scatterhoard_sim::Traffic::{Tcp, Udp};
use scatterhoard_sim::{Cluster, DiskFault, ProcessState};

const SECOND: Duration = Duration::from_secs(1);
const ALL: [usize; 3] = [1, 2, 3];

/// Simulated time in which leaderships move after a fault.
const REACTION: Duration = Duration::from_secs(5);

/// A key of each of three partitions.
const KEYS: [&str; 3] = ["a", "b", "c"];

fn others(node: usize) -> [usize; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

fn leaders_count(cluster: &Cluster) -> u64 {
    cluster.counts().get("partition leaders") + cluster.counts().get("controller leaders")
}

#[track_caller]
fn assert_serve(cluster: &mut Cluster, nodes: &[usize]) {
    for &node in nodes {
        let replies = cluster.send_once(node, "SET a 1\nSET b 1\nSET c 1");
        assert_eq!(replies, "OK\nOK\nOK", "{Liveness} n{node}");
        assert!(cluster.is_node_ready(node), "{Liveness} {}", cluster.unready_reasons(node));
    }
}

/// Checks that the nodes serve, also a new database, and that nothing moves for longer than `--replace-after`.
#[track_caller]
fn assert_keep_serving(cluster: &mut Cluster, nodes: &[usize]) {
    cluster.wait(REACTION);
    assert_serve(cluster, nodes);
    let before = leaders_count(cluster);
    cluster.wait(12 * SECOND);
    assert_eq!(leaders_count(cluster), before, "{Liveness} leaderships keep moving");
    assert_eq!(cluster.members_known_to(nodes[0]), cluster.nodes_count(), "{Liveness} a removal");
    assert_serve(cluster, nodes);
    for &node in nodes {
        cluster
            .wait_until("a new database", |it| it.send_once(node, "SELECT 1\nSET k 1") == "OK\nOK");
    }
}

#[track_caller]
fn assert_all_say(cluster: &mut Cluster, text: &str) {
    for node in cluster.nodes() {
        let summary = cluster.summary_of(node);
        assert!(summary.contains(text), "n{node}: {summary}");
    }
}

fn masters(cluster: &mut Cluster) -> Vec<usize> {
    ALL.into_iter().filter(|&it| cluster.send_once(it, "ROLE").starts_with("[master")).collect()
}

#[test]
fn the_third_node_leads_while_a_link_is_cut() {
    for is_one_way in [false, true] {
        let mut cluster = Cluster::builder(3).build(6700);
        let one = cluster.controller_leader();
        let [other, third] = others(one);
        if is_one_way {
            cluster.cut(other, one);
        } else {
            cluster.split(&[one], &[other]);
        }
        assert_keep_serving(&mut cluster, &ALL);
        assert_eq!(cluster.controller_leader(), third);
        let link = format!("fail between n{} and n{}", one.min(other), one.max(other));
        assert_all_say(&mut cluster, &link);
        assert_eq!(cluster.describe().matches(r#""tolerated_failures":1"#).count(), 0);
        cluster.heal();
        cluster.wait_stable();
    }
}

#[test]
fn one_of_two_candidates_that_are_cut_apart_recovers_the_controller() {
    for seed in 6750..6762 {
        let mut cluster = Cluster::builder(4).slow_links(seed % 2 == 0).build(seed);
        let leader = cluster.controller_leader();
        let others = Vec::from_iter((1..=4).filter(|&it| it != leader));
        let cut = seed as usize % 3;
        cluster.split(&[others[cut]], &[others[(cut + 1) % 3]]);
        cluster.wait(REACTION);
        let leader = cluster.controller_leader();
        cluster.restart_with(leader, |_| {});
        cluster.wait_until("it is admitted", |it| {
            matches!(it.process_state(leader), ProcessState::Member)
        });
    }
}

#[test]
fn all_serve_if_nothing_arrives_at_the_peer_port_of_a_leader() {
    for count in [3, 5] {
        let mut cluster = Cluster::builder(count).build(6701);
        let (all, blocked) = (cluster.nodes(), cluster.controller_leader());
        cluster.block(Tcp, &all, &[blocked]);
        cluster.block(Udp, &all, &[blocked]);
        assert_keep_serving(&mut cluster, &all);
        assert_all_say(&mut cluster, &format!("to n{blocked}"));
        cluster.heal();
        cluster.wait_stable();
    }
}

#[test]
fn a_node_that_cannot_connect_gets_no_leadership_and_is_not_ready() {
    let mut cluster = Cluster::builder(3).build(6702);
    cluster.block(Tcp, &[1], &ALL);
    assert_keep_serving(&mut cluster, &[2, 3]);
    assert!(!cluster.is_node_ready(1));
}

#[test]
fn a_cluster_forms_and_fails_over_without_udp() {
    let mut cluster = Cluster::builder(4).start(6703);
    let mut all = cluster.nodes();
    cluster.block(Udp, &all, &all);
    cluster.wait_stable();
    assert_serve(&mut cluster, &all);
    let killed = cluster.leader_of("a");
    cluster.kill(killed);
    cluster.wait(2 * SECOND);
    all.retain(|&node| node != killed);
    assert_serve(&mut cluster, &all);
    cluster.restart(killed);
    cluster.wait_stable();
    cluster.wait(REACTION);
    assert_all_say(&mut cluster, "UDP");
    cluster.heal();
    cluster.wait(REACTION);
    assert_all_say(&mut cluster, "healthy");
}

#[test]
fn the_loss_of_udp_moves_nothing() {
    let mut cluster = Cluster::builder(3).build(6704);
    let before = leaders_count(&cluster);
    cluster.block(Udp, &ALL, &[1]);
    cluster.block(Udp, &[1], &ALL);
    cluster.wait(2 * REACTION);
    assert_serve(&mut cluster, &ALL);
    assert_eq!(leaders_count(&cluster), before);
    assert_all_say(&mut cluster, "UDP");
}

#[test]
fn writes_resume_if_the_longest_log_is_on_a_node_that_cannot_connect() {
    for mode in [None, Some(PersistenceMode::Always), Some(PersistenceMode::EverySecond)] {
        let builder = Cluster::builder(3).partitions(1);
        let mut cluster =
            mode.into_iter().fold(builder, |it, mode| it.persistence(mode)).build(6709);
        let leader = cluster.leader_of("a");
        let [mute, behind] = others(leader);
        cluster.block(Tcp, &[mute], &ALL);
        cluster.wait(REACTION);
        cluster.cut(leader, behind);
        assert_eq!(cluster.send_once(leader, "SET a 1"), "OK");
        cluster.kill(leader);
        cluster.heal();
        cluster.block(Tcp, &[mute], &ALL);
        cluster.restart(leader);
        cluster.wait_until("a write", |it| it.send_once(behind, "SET b 1") == "OK");
        assert_eq!(cluster.send_once(behind, "INCR a"), "2", "{mode:?}");
    }
}

#[test]
fn a_brief_fault_late_in_a_pause_allows_no_write_with_one_copy() {
    let builder = Cluster::builder(3).partitions(1).replace_after(20 * SECOND);
    let mut cluster = builder.persistence(PersistenceMode::EverySecond).build(6710);
    assert_eq!(cluster.send_once(1, "SET a 1"), "OK");
    for node in [2, 3] {
        cluster.kill(node);
        cluster.disk(node).fail(DiskFault::NewPartitionFiles);
    }
    [2, 3].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_until("a recovery", |it| it.send_once(1, "SET a 1").starts_with("-NOREPLICAS"));
    // A later change of the controller's leader would restart its timers.
    cluster.pause(1);
    cluster.wait(2 * SECOND);
    cluster.resume(1);
    cluster.wait(12 * SECOND);
    assert_ne!(cluster.controller_leader(), 1);
    cluster.block(Tcp, &[1], &ALL);
    cluster.wait(15 * SECOND);
    let refusal = cluster.send_once(1, "SET a 2");
    assert!(refusal.starts_with("-NOREPLICAS"), "{refusal}");
}

#[test]
fn leaders_do_not_follow_a_link_that_keeps_failing() {
    let mut cluster = Cluster::builder(3).build(6705);
    let moves = [(); 4].map(|()| {
        let before = leaders_count(&cluster);
        cluster.split(&[1], &[2]);
        cluster.wait(4 * SECOND);
        cluster.heal();
        cluster.wait(8 * SECOND);
        leaders_count(&cluster) - before
    });
    assert!(moves[1] > 0 && moves[2..] == [0, 0], "{Liveness} leaders flap: {moves:?}");
}

#[test]
fn a_node_that_is_absent_for_a_while_is_no_broken_link() {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(6706);
    let leaders = [cluster.leader_of("a"), cluster.controller_leader()];
    let absent = ALL.into_iter().find(|it| !leaders.contains(it)).unwrap();
    let before = leaders_count(&cluster);
    for begin in [Cluster::pause, Cluster::isolate] {
        begin(&mut cluster, absent);
        cluster.wait(4 * SECOND);
        cluster.resume(absent);
        cluster.heal();
        cluster.wait(3 * SECOND);
        assert_all_say(&mut cluster, "healthy");
    }
    assert_eq!(leaders_count(&cluster), before);
}

#[test]
fn a_node_that_reaches_no_leader_is_ready_only_if_no_other_reaches_all() {
    let mut cluster = Cluster::builder(3).replicas(1).build(6707);
    let [a, b, c] = KEYS.map(|key| cluster.leader_of(key));
    cluster.split(&[a], &[b]);
    cluster.wait(REACTION);
    assert_serve(&mut cluster, &[c]);
    let reasons = cluster.unready_reasons(a);
    assert!(reasons.contains(&format!("cannot reach n{b}")), "{Liveness} {reasons}");
    cluster.block(Tcp, &[c], &[a]);
    cluster.wait(REACTION);
    assert!(ALL.iter().all(|&it| cluster.is_node_ready(it)), "{Liveness} no node is left");
}

#[test]
fn the_master_moves_once_if_it_loses_a_link_or_stays_slow() {
    for is_slow in [false, true] {
        let mut cluster = Cluster::builder(3).roles(Roles::OneMaster).build(6708);
        cluster.wait_until("a master", |it| masters(it).len() == 1);
        let old = masters(&mut cluster)[0];
        let [other, third] = others(old);
        if is_slow {
            cluster.starve(old, SECOND / 8);
        } else {
            cluster.split(&[old], &[other]);
        }
        cluster.wait_until("the master moves", |it| !masters(it).contains(&old));
        cluster.wait(SECOND);
        let new = masters(&mut cluster);
        assert!(new == [third] || is_slow && new == [other], "{new:?}");
        assert_serve(&mut cluster, &new);
        cluster.heal();
        cluster.wait_stable();
        assert_eq!(masters(&mut cluster), new);
    }
}
