//! A wrong wall clock in simulated time.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_check::history::Action;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::{Cluster, Connection, DiskFault, Outage, Port, ProcessState};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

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

#[test]
fn a_single_member_follows_a_forward_step_of_its_clock() {
    for mode in [None, Some(EverySecond)] {
        let builder = mode.into_iter().fold(Cluster::builder(1), |it, mode| it.persistence(mode));
        let mut cluster = builder.build(33);
        assert_eq!(cluster.send_once(1, "SET login v EX 3600"), "OK");
        cluster.clock(1).jump(8 * HOUR, false);
        cluster.wait(SECOND / 4);
        assert_eq!(cluster.send_once(1, "GET login\nSET cart v EX 1800"), "nil\nOK");
        assert_exact(&mut cluster);
        if mode.is_some() {
            cluster.end_processes(&[1], Outage::Stop);
            cluster.restart(1);
            cluster.wait_stable();
        }
        assert_eq!(cluster.send_once(1, "GET cart"), "v");
    }
}

#[test]
fn a_single_member_follows_a_step_back_and_no_expired_key_returns() {
    for mode in [None, Some(Always), Some(EverySecond), Some(Snapshot)] {
        let builder = mode.into_iter().fold(Cluster::builder(1), |it, mode| it.persistence(mode));
        let mut cluster = builder.build(38);
        let connection = cluster.open_connection(1, Port::Cluster);
        let writes = "SET expired v PX 10\nHSET h expired v kept v\nHPEXPIRE h 10 FIELDS 1 expired";
        assert_eq!(cluster.send_once(1, writes), "OK\n2\n[1]");
        let deadline = now_ms(&mut cluster, &connection) - 3_600_000;
        cluster.wait(SECOND / 50);
        cluster.clock(1).jump(2 * HOUR, true);
        cluster.wait(SECOND / 2);
        let write = format!("SET k1 v PXAT {deadline}");
        assert_eq!(cluster.send_once(1, &format!("{write}\nSELECT 1\n{write}")), "OK\nOK\nOK");
        let check = |cluster: &mut Cluster| {
            let reads = "GET expired\nHKEYS h\nPEXPIRETIME k1\nSELECT 1\nGET k1";
            let expected = format!("nil\n[kept]\n{deadline}\nOK\nv");
            assert_eq!(cluster.send_once(1, reads), expected, "{mode:?}");
            assert_exact(cluster);
        };
        check(&mut cluster);
        if let Some(mode) = mode {
            cluster.wait(3 * SECOND);
            match mode {
                Snapshot => cluster.end_processes(&[1], Outage::Stop),
                _ => cluster.crash(1),
            }
            cluster.restart(1);
            cluster.wait_stable();
            cluster.wait(5 * SECOND);
            check(&mut cluster);
        }
    }
}

#[test]
fn a_crash_after_a_step_forward_and_back_repeats_no_token() {
    let token = |it: &mut Cluster| it.send_once(1, "HOARD.SET k v VERSION").parse::<u64>().unwrap();
    for mode in [Always, EverySecond, Snapshot] {
        let mut cluster = Cluster::builder(1).persistence(mode).build(39);
        for is_back in [false, true] {
            cluster.clock(1).jump(HOUR, is_back);
            cluster.wait(5 * SECOND);
            token(&mut cluster);
        }
        let before = token(&mut cluster);
        cluster.crash(1);
        cluster.restart(1);
        cluster.wait_stable();
        assert!(token(&mut cluster) > before, "{Durability} in the mode {mode}");
    }
}

#[test]
fn a_member_that_is_cut_off_ignores_a_step_of_its_clock() {
    let mut cluster = Cluster::builder(3).build(34);
    let connection = cluster.open_connection(1, Port::Cluster);
    let before = now_ms(&mut cluster, &connection);
    cluster.isolate(1);
    cluster.clock(1).jump(HOUR, false);
    cluster.wait(8 * SECOND);
    assert!(now_ms(&mut cluster, &connection) < before + 60_000, "{Durability} keys expire early");
}

#[test]
fn tokens_and_ids_keep_increasing_after_a_step_forward_and_back() {
    let next = |cluster: &mut Cluster| {
        let replies = cluster.send_once(1, "HOARD.SET lock me VERSION\nXADD stream * f v");
        let numbers =
            Vec::from_iter(replies.split(['\n', '-']).map(|it| it.parse::<u64>().unwrap()));
        (numbers[0], (numbers[1], numbers[2]))
    };
    for mode in [Always, EverySecond, Snapshot] {
        let mut cluster = Cluster::builder(1).persistence(mode).build(35);
        let mut all = vec![next(&mut cluster)];
        for is_back in [false, true] {
            cluster.clock(1).jump(HOUR, is_back);
            cluster.wait(3 * SECOND);
            assert!(!cluster.summary_of(1).contains("ahead of the clocks"));
            all.push(next(&mut cluster));
        }
        cluster.end_processes(&[1], Outage::Stop);
        cluster.restart(1);
        cluster.wait_stable();
        all.push(next(&mut cluster));
        assert!(all.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1), "{all:?}");
        assert!(!cluster.summary_of(1).contains("ahead of the clocks"));
    }
}

#[test]
fn a_crash_between_a_step_forward_and_back_repeats_no_token() {
    let token = |it: &mut Cluster| it.send_once(1, "HOARD.SET k v VERSION").parse::<u64>().unwrap();
    for (mode, hangs) in [(Snapshot, true), (Snapshot, false), (EverySecond, true)] {
        let mut cluster = Cluster::builder(1).persistence(mode).build(36);
        cluster.wait(2 * SECOND);
        if hangs {
            cluster.disk(1).fail(DiskFault::SyncsStalled);
        }
        cluster.clock(1).jump(HOUR, false);
        cluster.wait(SECOND / 4);
        let before = token(&mut cluster);
        cluster.crash(1);
        cluster.disk(1).repair();
        cluster.clock(1).jump(HOUR, true);
        cluster.restart(1);
        cluster.wait_stable();
        assert!(token(&mut cluster) > before, "{Durability} in the mode {mode}");
    }
}

#[test]
fn a_slow_disk_between_a_step_forward_and_back_repeats_no_token() {
    let token = |it: &mut Cluster| it.send_once(1, "HOARD.SET k v VERSION").parse::<u64>().unwrap();
    let mut cluster = Cluster::builder(1).persistence(EverySecond).build(37);
    cluster.clock(1).jump(HOUR, false);
    cluster.wait(3 * SECOND);
    cluster.disk(1).fail(DiskFault::SyncsStalled);
    cluster.wait(25 * SECOND);
    let before = token(&mut cluster);
    cluster.crash(1);
    cluster.disk(1).repair();
    cluster.clock(1).jump(HOUR, true);
    cluster.restart(1);
    cluster.wait_stable();
    assert!(token(&mut cluster) > before, "{Durability}");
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
