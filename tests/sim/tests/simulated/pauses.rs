//! Processes that are suspended at critical moments, for longer than their leases and other information
//! remain valid.

use std::time::Duration;

use scatterhoard_check::history::{Action, Answer};
use scatterhoard_check::linear;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, CommandResult, Port, Traffic};

use super::databases::{connect, leader_of, send};

const SECOND: Duration = Duration::from_secs(1);

/// Writes a value through the nodes that are not paused, with retries until one accepts it.
fn overwrite(cluster: &mut Cluster, paused: usize, value: &str) {
    let others: Vec<_> = (1..=cluster.nodes_count()).filter(|&node| node != paused).collect();
    cluster.wait_until("another leads and takes a write", |cluster| {
        let action = Action::set("k", value.to_owned());
        let mut nodes = others.iter();
        nodes.any(|&node| cluster.execute_on(node, Port::AnyKey, action.clone()).is_acked())
    });
}

#[test]
fn a_read_that_outlasts_the_leader_lease_returns_no_stale_value() {
    let mut cluster = Cluster::builder(3).partitions(1).clients(1).build(31);
    cluster.set("k", "old").acked();
    let leader = cluster.leader_of("k");
    cluster.pause_at(leader, Failpoint::AfterRead);
    let mut client = cluster.client_for_node(2, leader, Port::Cluster);
    let reading = cluster.spawn(2, async move { client.execute(Action::get("k")).await });
    cluster.wait_until("it stands between the read and the look", |it| it.is_paused(leader));
    overwrite(&mut cluster, leader, "new");
    cluster.resume(leader);
    let old = CommandResult::Done(Answer::Value(Some("old".into())));
    assert_ne!(cluster.wait_task(&reading), old, "by then another value was acknowledged");
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn a_resumed_leader_returns_no_stale_value() {
    let mut cluster = Cluster::builder(3).partitions(1).clients(1).build(32);
    cluster.set("k", "old").acked();
    let leader = cluster.leader_of("k");
    let mut client = cluster.client_for_node(2, leader, Port::Cluster);
    let connected = cluster.spawn(2, async move {
        client.execute(Action::get("k")).await.acked();
        client
    });
    let mut client = cluster.wait_task(&connected);
    cluster.pause(leader);
    // The request waits in the socket of the suspended process, on an established connection.
    let reading = cluster.spawn(2, async move { client.execute(Action::get("k")).await });
    overwrite(&mut cluster, leader, "new");
    cluster.resume(leader);
    let old = CommandResult::Done(Answer::Value(Some("old".into())));
    assert_ne!(cluster.wait_task(&reading), old, "by then another value was acknowledged");
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn a_leader_that_misses_the_end_of_its_transfer_returns_no_stale_value() {
    let mut cluster = Cluster::builder(3).partitions(1).build(38);
    // The return to the planned leader needs no change of the membership, which would revoke the lease, too.
    let planned = cluster.leader_of("k");
    cluster.pause(planned);
    overwrite(&mut cluster, planned, "old");
    let leader = cluster.leader_of("k");
    let reader = connect(&mut cluster, leader, 0);
    cluster.resume(planned);
    assert_eq!(cluster.wait_for_hand_over(60 * SECOND), Some(leader));
    cluster.hold_tasks_at(leader, Failpoint::BeforeLeaseRenewal);
    overwrite(&mut cluster, leader, "new");
    assert_ne!(cluster.send_command(&reader, "GET k"), "old");
}

#[test]
fn a_leader_that_has_saved_a_higher_vote_returns_no_stale_value() {
    let mut cluster = Cluster::builder(3).partitions(1).build(36);
    cluster.set("k", "old").acked();
    let leader = cluster.leader_of("k");
    let reader = connect(&mut cluster, leader, 0);
    // Neither its own task nor the time ends the lease, and no gossip names the next leader.
    cluster.hold_tasks_at(leader, Failpoint::BeforeLeaseRenewal);
    cluster.set_clock_rate(leader, 0.01);
    cluster.block(Traffic::Udp, &[1, 2, 3], &[leader]);
    cluster.wait(2 * SECOND);
    overwrite(&mut cluster, leader, "new");
    cluster.set_clock_rate(leader, 1.0);
    assert_ne!(cluster.send_command(&reader, "GET k"), "old");
}

#[test]
fn a_delayed_write_is_executed_at_most_once() {
    for point in [Failpoint::BeforePropose, Failpoint::BeforeReply] {
        let mut cluster = Cluster::builder(3).partitions(1).clients(1).build(33);
        cluster.execute(Action::incr("k", 1)).acked();
        let leader = cluster.leader_of("k");
        cluster.pause_at(leader, point);
        let mut client = cluster.client(2, Port::Cluster);
        let writing = cluster.spawn(2, async move { client.execute(Action::incr("k", 1)).await });
        cluster.wait_until("it stands there", |it| it.is_paused(leader));
        overwrite(&mut cluster, leader, "10");
        cluster.wait(SECOND);
        cluster.resume(leader);
        let _whatever_it_was_told = cluster.wait_task(&writing);
        cluster.wait_stable();
        cluster.execute(Action::get("k")).acked();
        let verdict = linear::check(&cluster.history());
        assert!(verdict.is_linearizable(), "{point:?}: {verdict}");
        cluster.wait_converged();
    }
}

#[test]
fn a_write_that_was_not_proposed_in_time_has_no_effect() {
    // The fourth node has no replica, and forwards requests.
    let mut cluster = Cluster::builder(4).partitions(1).clients(3).build(35);
    cluster.execute(Action::set("k", "1")).acked();
    let (leader, voters) = (cluster.leader_of("k"), cluster.voters_of("k"));
    let followers: Vec<_> =
        voters.iter().map(|&(node, _)| node).filter(|&node| node != leader).collect();
    let outsider = (1..=4).find(|node| voters.iter().all(|(voter, _)| voter != node));
    let targets = [
        (leader, Port::Cluster),
        (leader, Port::AnyKey),
        (outsider.expect("three of four have a replica"), Port::AnyKey),
    ];
    let clients: Vec<_> = (2..)
        .zip(targets)
        .map(|(number, (node, port))| cluster.client_for_node(number, node, port))
        .collect();
    followers.iter().for_each(|&node| cluster.pause(node));
    let writes: Vec<_> = (2..)
        .zip(clients)
        .map(|(number, mut client)| {
            let write = Action::incr("k", 10_i64.pow(number as u32 - 1));
            let writing = cluster.spawn(number, async move { client.execute(write).await });
            cluster.wait(Duration::from_millis(50));
            writing
        })
        .collect();
    let mut results = writes.iter().map(|writing| cluster.wait_task(writing)).collect::<Vec<_>>();
    assert!(
        matches!(results.remove(0), CommandResult::InDoubt(_)),
        "it is in the log of its leader"
    );
    for result in results {
        assert!(result.refused().starts_with("CLUSTERDOWN"), "it still waited");
    }
    followers.iter().for_each(|&node| cluster.resume(node));
    cluster.wait_stable();
    let value = cluster.get("k");
    assert!(value == Some("1".to_owned()) || value == Some("11".to_owned()), "{value:?}");
}

#[test]
fn a_paused_node_only_delays_commands_but_one_that_is_cut_off_rejects_them() {
    let commands = [("GET k", "0"), ("INCR {k}a", "1"), ("EXISTS k", "1"), ("INCR {k}b", "1")];
    for (database, is_leader) in [(1, true), (1, false), (0, true), (0, false)] {
        let mut cluster = Cluster::builder(3).build(36);
        assert_eq!(send(&mut cluster, (1, database), "SET k 0"), "OK");
        let leader = leader_of(&mut cluster, database);
        let node = if is_leader { leader } else { leader % 3 + 1 };
        let case = format!("n{node} in database {database}, which n{leader} leads");
        let clients = commands.map(|(command, _)| (connect(&mut cluster, node, database), command));
        let spawn_all = |cluster: &mut Cluster| {
            clients.each_ref().map(|(client, command)| cluster.spawn_command(client, command))
        };

        cluster.pause(node);
        let tasks = spawn_all(&mut cluster);
        cluster.wait(Duration::from_millis(1500));
        cluster.resume(node);
        let replies = tasks.map(|task| cluster.wait_task(&task));
        assert_eq!(replies, commands.map(|(_, reply)| reply), "{case}");
        cluster.wait_stable();

        cluster.isolate(node);
        cluster.wait(3 * SECOND);
        let tasks = spawn_all(&mut cluster);
        // Far less than a command waits for a leader.
        cluster.wait(Duration::from_millis(200));
        for task in tasks {
            assert!(task.is_done(), "{case}");
            let reply = cluster.wait_task(&task);
            assert!(reply.starts_with("-CLUSTERDOWN"), "{case}: {reply}");
        }
        assert_eq!(send(&mut cluster, (node % 3 + 1, database), "MGET {k}a {k}b"), "[1 1]");
    }
}

#[test]
fn leases_are_safe_with_ten_percent_clock_drift() {
    let mut cluster = Cluster::builder(3).partitions(1).build(34);
    cluster.set_clock_rate(1, 0.955);
    cluster.set_clock_rate(2, 1.045);
    for round in 0..3 {
        let value = format!("v{round}");
        cluster.set("k", &value).acked();
        let leader = cluster.leader_of("k");
        cluster.isolate(leader);
        // Until its lease expires, the isolated leader answers reads alone; no other node may accept a write
        // before that.
        for _ in 0..40 {
            let read = Action::get("k");
            let _served_or_not = cluster.execute_on(leader, Port::Cluster, read);
            let others = (1..=3).find(|&node| node != leader).expect("there are three");
            let write = Action::set("k", format!("{value} again"));
            if cluster.execute_on(others, Port::AnyKey, write).is_acked() {
                break;
            }
        }
        cluster.heal();
        cluster.wait_stable();
    }
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
}
