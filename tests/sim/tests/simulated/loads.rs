//! Load leases, tags, filters and client tracking, in simulated time, while nodes fail or are isolated.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than a leader lease plus the interval between checks of tracking clients.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the second word of a reply in brackets: a token.
fn token(answer: &str) -> String {
    let words: Vec<_> = answer.trim_matches(['[', ']']).split(' ').collect();
    assert_eq!(words[0], "load", "{answer}");
    words[1].to_owned()
}

/// Opens an any-key connection to a node other than `node`.
fn connect_to_other_node(cluster: &mut Cluster, node: usize) -> Connection {
    cluster.open_connection(1 + node % 3, Port::AnyKey)
}

#[test]
fn a_load_lease_survives_a_leader_crash() {
    let mut cluster = Cluster::builder(3).build(400);
    let leader = cluster.leader_of("k");
    let connection = connect_to_other_node(&mut cluster, leader);
    let token = token(&cluster.send_command(&connection, "HOARD.GET k LEASE 60000"));
    cluster.crash(leader);
    assert_ne!(cluster.leader_of("k"), leader);
    let reply = cluster.send_command(&connection, "HOARD.GET k LEASE 60000");
    assert!(reply.starts_with("[wait "), "nobody else loads: {reply}");
    assert_eq!(cluster.send_command(&connection, &format!("HOARD.FILL k {token} v PX 60000")), "1");
    assert_eq!(cluster.send_command(&connection, "GET k"), "v");
    assert_eq!(
        cluster.send_command(&connection, &format!("HOARD.FILL k {token} w")),
        "0",
        "it fills once"
    );
}

#[test]
fn a_load_that_started_before_a_delete_cannot_fill_the_key() {
    let mut cluster = Cluster::builder(3).build(401);
    let leader = cluster.leader_of("k");
    let connection = connect_to_other_node(&mut cluster, leader);
    let old = token(&cluster.send_command(&connection, "HOARD.GET k LEASE 60000"));
    // A client that changes the source deletes the key, even if there is no value yet.
    assert_eq!(cluster.send_command(&connection, "DEL k"), "0");
    cluster.crash(leader);
    assert_ne!(cluster.leader_of("k"), leader);
    assert_eq!(cluster.send_command(&connection, &format!("HOARD.FILL k {old} old")), "0");
    let new = token(&cluster.send_command(&connection, "HOARD.GET k LEASE 60000"));
    assert_eq!(cluster.send_command(&connection, &format!("HOARD.FILL k {old} old")), "0");
    assert_eq!(cluster.send_command(&connection, &format!("HOARD.FILL k {new} new")), "1");
    assert_eq!(cluster.send_command(&connection, "GET k"), "new");
}

#[test]
fn another_client_can_load_after_the_lease_of_a_failed_loader_expires() {
    let mut cluster = Cluster::builder(3).build(402);
    let leader = cluster.leader_of("k");
    let other_connection = connect_to_other_node(&mut cluster, leader);
    let leader_connection = cluster.open_connection(leader, Port::Cluster);
    let old_token = token(&cluster.send_command(&other_connection, "HOARD.GET k LEASE 3000"));
    let started = cluster.elapsed();
    let waits = [(&leader_connection, "k"), (&other_connection, "k")].map(|(connection, key)| {
        cluster.spawn_command(connection, &format!("HOARD.WAIT {key} 60000"))
    });
    for wait in waits {
        assert_eq!(cluster.wait_task(&wait), "[miss]");
    }
    let waited = cluster.elapsed() - started;
    assert!(waited > 2 * SECOND && waited < 4 * SECOND, "a lease of 3 s held them for {waited:?}");
    let new_token = token(&cluster.send_command(&leader_connection, "HOARD.GET k LEASE 3000"));
    assert_eq!(
        cluster.send_command(&other_connection, &format!("HOARD.FILL k {old_token} old")),
        "0"
    );
    assert_eq!(
        cluster.send_command(&other_connection, &format!("HOARD.FILL k {new_token} v")),
        "1"
    );
}

#[test]
fn waiting_clients_are_notified_of_the_value_or_of_a_failed_load() {
    let mut cluster = Cluster::builder(3).build(403);
    let leader = cluster.leader_of("k");
    let (leader_connection, other_connection) = (
        cluster.open_connection(leader, Port::Cluster),
        connect_to_other_node(&mut cluster, leader),
    );
    let loader = cluster.open_connection(leader, Port::Cluster);
    for (command, expected) in [("RELEASE", "[miss]"), ("FILL", "[value v -1 -1]")] {
        let token = token(&cluster.send_command(&loader, "HOARD.GET k LEASE 600000"));
        let waits = [&leader_connection, &other_connection]
            .map(|connection| cluster.spawn_command(connection, "HOARD.WAIT k 60000"));
        cluster.wait(SECOND);
        assert!(waits.iter().all(|wait| !wait.is_done()), "they wait");
        let value = if command == "FILL" { " v" } else { "" };
        assert_eq!(
            cluster.send_command(&loader, &format!("HOARD.{command} k {token}{value}")),
            "1"
        );
        for wait in waits {
            assert_eq!(cluster.wait_task(&wait), expected);
        }
    }
    let reply = cluster.send_command(&leader_connection, "HOARD.WAIT {k}nobody-loads 60000");
    assert_eq!(reply, "[miss]");
}

#[test]
fn keys_invalidated_by_tag_stay_invalid_after_failover_and_restart() {
    let mut cluster = Cluster::builder(3).partitions(2).log_bytes_max(2000).build(404);
    let leader = cluster.leader_of("k");
    let connection = connect_to_other_node(&mut cluster, leader);
    for number in 0..20 {
        let tag = if number < 10 { "old" } else { "new" };
        let set = format!("HOARD.SET k{number} v TAGS 2 {tag} all");
        assert_eq!(cluster.send_command(&connection, &set), "OK");
    }
    assert_eq!(cluster.send_command(&connection, "HOARD.INVALIDATE TAG old"), "OK");
    assert_eq!(cluster.send_command(&connection, "HOARD.SET k3 again TAGS 1 old"), "OK");
    // The logs are so short that a restarted node starts with a snapshot.
    cluster.crash(leader);
    for number in 0..40 {
        // Writes in flight to the failed leader have an unknown outcome, so they are retried.
        let set = format!("SET filler{number} {number:0>200}");
        cluster.wait_until("it is set", |cluster| cluster.send_command(&connection, &set) == "OK");
    }
    cluster.restart(leader);
    cluster.wait_stable();
    let other = 1 + leader % 3;
    let connection = connect_to_other_node(&mut cluster, other);
    cluster.crash(other);
    let check = |cluster: &mut Cluster, key: &str, expected: &str| {
        assert_eq!(cluster.send_command(&connection, &format!("GET {key}")), expected, "{key}");
    };
    check(&mut cluster, "k0", "nil");
    check(&mut cluster, "k3", "again");
    check(&mut cluster, "k9", "nil");
    check(&mut cluster, "k10", "v");
    assert_eq!(cluster.send_command(&connection, "HOARD.INVALIDATE TAG all nobody-has-this"), "OK");
    check(&mut cluster, "k10", "nil");
    check(&mut cluster, "k3", "again");
}

#[test]
fn a_filter_keeps_all_items_after_a_failover() {
    let mut cluster = Cluster::builder(3).build(405);
    let first = cluster.leader_of("f");
    let connection = connect_to_other_node(&mut cluster, first);
    assert_eq!(cluster.send_command(&connection, "BF.RESERVE f 0.01 50"), "OK");
    for number in 0..100 {
        // A reply of 0 means that the filter reported the item as already present.
        let added = cluster.send_command(&connection, &format!("BF.ADD f item{number}"));
        assert!(added == "true" || added == "false", "{added}");
    }
    cluster.crash(first);
    assert_ne!(cluster.leader_of("f"), first);
    for number in 0..100 {
        let there = cluster.send_command(&connection, &format!("BF.EXISTS f item{number}"));
        assert_eq!(there, "true", "item{number}");
    }
}

#[test]
fn an_isolated_leader_invalidates_all_tracked_keys() {
    let mut cluster = Cluster::builder(3).build(406);
    cluster.set("k", "old").acked();
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::Cluster);
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    assert_eq!(cluster.send_command(&connection, "GET k"), "old");
    let led = cluster.send_command(&connection, "HOARD.PROBE");
    assert_ne!(led, "[]", "it leads, and can prove it");
    assert_eq!(cluster.receive_push(&connection, SECOND), None);

    cluster.isolate(leader);
    assert_eq!(
        cluster.receive_push(&connection, INVALIDATION_TIMEOUT),
        Some("[invalidate nil]".to_owned())
    );
    assert_eq!(
        cluster.send_command(&connection, "HOARD.PROBE"),
        "[]",
        "it cannot prove anything any more"
    );
    // Writes on the other side are not pushed to this client; it has no cached value left that they could
    // make stale.
    cluster.wait_until("others go on", |cluster| cluster.set("k", "new").is_acked());
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("new".to_owned()));
}

#[test]
fn a_leadership_transfer_invalidates_all_tracked_keys() {
    let mut cluster = Cluster::builder(3).build(407);
    cluster.set("k", "old").acked();
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::Cluster);
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    assert_eq!(cluster.send_command(&connection, "GET k"), "old");
    assert!(cluster.drain(leader, leader), "it hands over what it leads");
    cluster.wait_until("another one leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(
        cluster.receive_push(&connection, INVALIDATION_TIMEOUT),
        Some("[invalidate nil]".to_owned())
    );
}

#[test]
fn invalidations_arrive_before_the_reply_to_a_probe() {
    let mut cluster = Cluster::builder(3).build(408);
    let leader = cluster.leader_of("k");
    let (connection, writer) = (
        cluster.open_connection(leader, Port::Cluster),
        cluster.open_connection(leader, Port::Cluster),
    );
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    for round in 0..20 {
        cluster.send_command(&connection, "GET k");
        assert_eq!(cluster.send_command(&writer, &format!("HOARD.SET k {round} TAGS 1 t")), "OK");
        assert_ne!(cluster.send_command(&connection, "HOARD.PROBE"), "[]");
        // The push message arrived before the reply to the probe, so it is available at once.
        assert_eq!(
            cluster.receive_push(&connection, Duration::ZERO),
            Some("[invalidate [k]]".to_owned())
        );
        cluster.send_command(&connection, "GET k");
        assert_eq!(cluster.send_command(&writer, "HOARD.INVALIDATE TAG t"), "OK");
        assert_ne!(cluster.send_command(&connection, "HOARD.PROBE"), "[]");
        assert_eq!(
            cluster.receive_push(&connection, Duration::ZERO),
            Some("[invalidate [k]]".to_owned())
        );
    }
}

#[test]
fn a_delete_invalidates_a_cached_negative_value() {
    let mut cluster = Cluster::builder(3).build(409);
    let leader = cluster.leader_of("k");
    let (connection, writer) = (
        cluster.open_connection(leader, Port::Cluster),
        cluster.open_connection(leader, Port::Cluster),
    );
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    for (delete, answer) in [("DEL k", "0"), ("UNLINK k", "0"), ("GETDEL k", "nil")] {
        assert_eq!(cluster.send_command(&writer, "HOARD.SET k  NEGATIVE"), "OK");
        assert_eq!(cluster.send_command(&connection, "HOARD.GET k"), "[negative -1]");
        assert_eq!(cluster.send_command(&writer, delete), answer, "there is no value");
        assert_ne!(cluster.send_command(&connection, "HOARD.PROBE"), "[]");
        let reply = cluster.receive_push(&connection, Duration::ZERO);
        assert_eq!(reply, Some("[invalidate [k]]".to_owned()), "{delete}");
        assert_eq!(cluster.send_command(&connection, "HOARD.GET k"), "[miss]");
    }
}

#[test]
fn a_delete_ends_a_load_and_notifies_waiting_clients() {
    let mut cluster = Cluster::builder(3).build(410);
    let leader = cluster.leader_of("k");
    let loader = connect_to_other_node(&mut cluster, leader);
    assert!(cluster.send_command(&loader, "HOARD.GET k LEASE 10000").starts_with("[load "));
    let (connection, writer) = (
        cluster.open_connection(leader, Port::Cluster),
        cluster.open_connection(leader, Port::Cluster),
    );
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    assert!(cluster.send_command(&connection, "HOARD.GET k LEASE 10000").starts_with("[wait "));
    let waiting_connection = connect_to_other_node(&mut cluster, leader);
    let wait = cluster.spawn_command(&waiting_connection, "HOARD.WAIT k 60000");
    cluster.wait(SECOND);
    assert_eq!(cluster.send_command(&writer, "DEL k"), "0");
    assert_eq!(cluster.receive_push(&connection, SECOND), Some("[invalidate [k]]".to_owned()));
    cluster.wait(SECOND);
    assert!(wait.is_done(), "it waits for nobody");
}

#[test]
fn a_read_pipelined_after_an_own_write_is_tracked() {
    let mut cluster = Cluster::builder(3).build(411);
    let leader = cluster.leader_of("k");
    let (connection, writer) = (
        cluster.open_connection(leader, Port::Cluster),
        cluster.open_connection(leader, Port::Cluster),
    );
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON NOLOOP"), "OK");
    let replies = cluster.send_command(&connection, "SET k mine\nHOARD.GET k LEASE 5000");
    assert_eq!(replies, "OK\n[value mine -1 -1]");
    assert_eq!(cluster.send_command(&writer, "SET k theirs"), "OK");
    assert_eq!(cluster.receive_push(&connection, SECOND), Some("[invalidate [k]]".to_owned()));
}

#[test]
fn a_fill_rejected_because_of_its_tags_notifies_waiting_clients() {
    let mut cluster = Cluster::builder(3).build(412);
    let leader = cluster.leader_of("k");
    let (connection, loader) = (
        cluster.open_connection(leader, Port::Cluster),
        cluster.open_connection(leader, Port::Cluster),
    );
    let token = token(&cluster.send_command(&loader, "HOARD.GET k LEASE 60000"));
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON"), "OK");
    assert!(cluster.send_command(&connection, "HOARD.GET k LEASE 60000").starts_with("[wait "));
    assert_eq!(cluster.send_command(&loader, "HOARD.INVALIDATE TAG t"), "OK");
    assert_eq!(cluster.send_command(&loader, &format!("HOARD.FILL k {token} v TAGS 1 t")), "0");
    assert_eq!(cluster.receive_push(&connection, SECOND), Some("[invalidate [k]]".to_owned()));
    assert_eq!(cluster.send_command(&connection, "HOARD.GET k"), "[miss]");
}

#[test]
fn a_fill_does_not_survive_a_concurrent_invalidation_of_its_tag() {
    let mut cluster = Cluster::builder(3).partitions(1).build(413);
    let leader = cluster.leader_of("k");
    let [writer, loader, invalidator] =
        [(); 3].map(|()| cluster.open_connection(leader, Port::AnyKey));
    for round in 0..50 {
        let token = token(&cluster.send_command(&loader, "HOARD.GET k LEASE 60000"));
        // While the first write is in flight, the others are queued for the same entry.
        let commands = [
            cluster.spawn_command(&writer, "SET other v"),
            cluster.spawn_command(&loader, &format!("HOARD.FILL k {token} old TAGS 1 t")),
            cluster.spawn_command(&invalidator, "HOARD.INVALIDATE TAG t"),
        ];
        let replies = commands.map(|it| cluster.wait_task(&it));
        assert_eq!(replies[2], "OK");
        assert_eq!(cluster.send_command(&loader, "GET k"), "nil", "round {round}: {replies:?}");
    }
}

#[test]
fn fencing_tokens_increase_across_deletes_failovers_and_a_complete_restart() {
    let mut cluster = Cluster::builder(3).build(77);
    let mut tokens = Vec::new();
    let commands = "HOARD.SET lock a NX VERSION\nDEL lock\nHOARD.SET lock b NX VERSION\nDEL lock";
    let mut take_lock = |cluster: &mut Cluster| {
        let leader = cluster.leader_of("lock");
        let connection = cluster.open_connection(leader, Port::Cluster);
        let reply = cluster.send_command(&connection, commands);
        let lines: Vec<_> = reply.lines().collect();
        tokens.extend([lines[0], lines[2]].map(|it| it.parse::<u64>().expect("a token")));
    };
    take_lock(&mut cluster);
    let leader = cluster.leader_of("lock");
    // The next leader's clock is behind.
    for node in (1..=3).filter(|&node| node != leader) {
        cluster.clock(node).jump(Duration::from_millis(200), true);
    }
    cluster.crash(leader);
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("lock") != leader);
    take_lock(&mut cluster);
    cluster.restart(leader);
    cluster.wait_stable();
    take_lock(&mut cluster);
    cluster.kill_all();
    (1..=3).for_each(|node| cluster.restart(node));
    cluster.wait_stable();
    take_lock(&mut cluster);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert!(tokens.iter().all(|&token| token < 1 << 53));
}
