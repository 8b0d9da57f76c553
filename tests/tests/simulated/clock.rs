//! A wrong wall clock in simulated time.

use std::time::Duration;

use scatterhoard_check::history::Action;
use scatterhoard_tests::sim::{Cluster, Connection, Port, ProcessState};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_wrong_clock_stays_corrected_when_only_two_members_are_left() {
    let mut cluster = Cluster::builder(3).build(30);
    let leader = cluster.leader_of("k");
    let (wrong, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.clock(wrong).jump(7200 * SECOND, false);
    cluster.wait(10 * SECOND);
    let ten_minutes = 600_000_000_000;
    cluster.execute(Action::set_for("k", "v1", ten_minutes)).acked();

    // With three members, the median shows which clock is wrong; with two, it could be either.
    cluster.crash(other);
    cluster.wait_stable();
    cluster.wait(10 * SECOND);
    make_leader(&mut cluster, wrong);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()), "its deadline is minutes away");
}

#[test]
fn a_wall_clock_jump_expires_no_key_early() {
    let mut cluster = Cluster::builder(3).build(19);
    let minute = 60_000_000_000;
    let leader = cluster.leader_of("k");
    cluster.clock(leader).jump(7200 * SECOND, false);
    cluster.execute(Action::set_for("k", "v1", minute)).acked();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));

    cluster.clock(leader).jump(7200 * SECOND, true);
    let successor = 1 + leader % 3;
    cluster.clock(successor).jump(7200 * SECOND, false);
    cluster.wait(10 * SECOND);
    cluster.crash(leader);
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()), "its deadline is a minute after the write");
    cluster.wait(20 * SECOND);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    cluster.wait(60 * SECOND);
    assert_eq!(cluster.get("k"), None, "its deadline has passed");
}

#[test]
fn wall_clock_jumps_during_a_comparison_are_ignored() {
    let mut cluster = Cluster::builder(3).build(152);
    cluster.execute(Action::set_for("k", "v1", 600_000_000_000)).acked();
    let leader = cluster.leader_of("k");
    // The other clocks are read every two seconds. With this latency, the replies arrive between two jumps.
    cluster.slow_down(leader, Duration::from_millis(20));
    for jump in 0..150 {
        cluster.clock(leader).jump(7200 * SECOND, jump % 2 == 1);
        cluster.wait(Duration::from_millis(33));
    }
    assert_eq!(cluster.get("k"), Some("v1".to_owned()), "its deadline is minutes away");
}

#[test]
fn a_wrong_clock_of_the_bootstrap_node_is_corrected_by_the_majority() {
    let mut cluster = Cluster::builder(3).start(2026);
    cluster.clock(1).jump(7200 * SECOND, true);
    let hour = 3_600_000_000_000;
    cluster.wait_until("the first write is taken", |cluster| {
        cluster.execute(Action::set_for("k", "v1", hour)).is_acked()
    });
    cluster.wait_stable();
    cluster.wait(10 * SECOND);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()), "its deadline is an hour after the write");
}

#[test]
fn a_restarted_node_with_a_wrong_clock_adopts_the_time_of_the_cluster() {
    let replace_after = 5 * SECOND;
    let mut cluster = Cluster::builder(3).replace_after(replace_after).build(1174);
    cluster.execute(Action::set_for("k", "v1", 600_000_000_000)).acked();
    // Of two nodes, only this one has the controller.
    let leader = cluster.controller_leader();
    let (wrong, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.clock(wrong).jump(7200 * SECOND, false);
    cluster.crash(other);
    cluster.wait(2 * replace_after);
    cluster.wait_stable();
    cluster.crash(wrong);
    cluster.restart(wrong);
    cluster.wait_stable();

    // Only one other clock was available, and with two clocks it cannot be decided which one is wrong.
    make_leader(&mut cluster, wrong);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()), "its deadline is minutes away");
}

#[test]
fn a_key_with_a_deadline_survives_a_leader_crash() {
    let mut cluster = Cluster::builder(3).build(31);
    cluster.execute(Action::set_for("k", "v1", 60_000_000_000)).acked();
    cluster.wait(5 * SECOND);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    let leader = cluster.leader_of("k");
    cluster.crash(leader);
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

#[test]
fn a_key_expires_exactly_at_its_absolute_deadline() {
    let mut cluster = Cluster::builder(3).build(32);
    assert_exact(&mut cluster);
    // If keys may have expired, the next leader's clock starts ahead.
    let short = 100_000_000;
    for number in 0..100 {
        cluster.execute(Action::set_for(format!("short-{number}"), "v", short)).acked();
    }
    let leader = cluster.leader_of("k");
    cluster.crash(leader);
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != leader);
    cluster.wait(5 * SECOND);
    assert_exact(&mut cluster);
}

/// Checks that deadlines deviate by no more than rounding to milliseconds and the latency of a message.
fn assert_exact(cluster: &mut Cluster) {
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::Cluster);
    let deadline = now_ms(cluster, &connection) + 240;
    assert_eq!(cluster.send_command(&connection, &format!("SET k v PXAT {deadline}")), "OK");
    while cluster.send_command(&connection, "GET k") == "v" {}
    let expired = now_ms(cluster, &connection);
    assert!((deadline - 5..deadline + 50).contains(&expired), "{expired}, not {deadline}");

    let before = now_ms(cluster, &connection);
    let replies = cluster.send_command(&connection, "SET k v PX 10000\nPEXPIRETIME k");
    let after = now_ms(cluster, &connection);
    let deadline: u64 = replies.lines().last().and_then(|it| it.parse().ok()).expect("a time");
    let expected = before + 10_000 - 5..=after + 10_000 + 5;
    assert!(expected.contains(&deadline), "{deadline}, not in {expected:?}");
}

fn now_ms(cluster: &mut Cluster, connection: &Connection) -> u64 {
    let time = cluster.send_command(connection, "TIME");
    let parts: Vec<u64> =
        time.trim_matches(['[', ']']).split(' ').map(|it| it.parse().expect("a number")).collect();
    parts[0] * 1000 + parts[1] / 1000
}

/// Makes `successor` the leader: if the other of the two remaining nodes leads, it leaves.
fn make_leader(cluster: &mut Cluster, successor: usize) {
    let leader = cluster.leader_of("k");
    if leader != successor {
        cluster.leave(leader);
        cluster.wait_until("it has left", |cluster| {
            cluster.process_state(leader) == ProcessState::Left
        });
    }
    assert_eq!(cluster.leader_of("k"), successor);
}
