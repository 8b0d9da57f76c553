//! `CLIENT` commands across nodes, in simulated time.

mod all_nodes;
mod buffers;
mod monitor;
mod select;

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn check(cluster: &mut Cluster, connection: &Connection, exchanges: &[(&str, &str)]) {
    for (commands, expected) in exchanges {
        let replies = cluster.send_command(connection, &commands.replace("; ", "\n"));
        assert_eq!(replies.replace('\n', "; "), *expected, "{commands}");
    }
}

fn connect_to_each(cluster: &mut Cluster) -> [Connection; 3] {
    [1, 2, 3].map(|node| cluster.open_connection(node, Port::AnyKey))
}

/// One field of each line of the reply to `CLIENT LIST` or `CLIENT INFO`.
fn fields(
    cluster: &mut Cluster,
    connection: &Connection,
    command: &str,
    name: &str,
) -> Vec<String> {
    let reply = cluster.send_command(connection, command);
    let pairs = reply.split_whitespace().map(|word| word.split_once('=').expect(&reply));
    pairs.filter(|pair| pair.0 == name).map(|pair| pair.1.to_owned()).collect()
}

#[test]
fn the_any_key_port_lists_the_clients_of_all_nodes() {
    let cluster = &mut Cluster::builder(3).build(4010);
    let clients = connect_to_each(cluster);
    let ids = clients.each_ref().map(|it| cluster.send_command(it, "CLIENT ID"));
    assert!(ids.iter().all(|id| id.parse::<u64>().unwrap() < 1 << 53));
    // Its line fills a page.
    cluster.send_command(&clients[1], &format!("CLIENT SETNAME {}", "n".repeat(300_000)));
    let local = cluster.open_connection(2, Port::Cluster);
    cluster.send_without_reply(&clients[2], "SUBSCRIBE c");
    cluster.receive_push(&clients[2], SECOND).unwrap();
    assert_eq!(fields(cluster, &local, "CLIENT LIST", "id").len(), 2);
    let mut list =
        |filter: &str| fields(cluster, &clients[0], &format!("CLIENT LIST{filter}"), "id");
    assert_eq!(BTreeSet::from_iter(list("")).len(), 4);
    assert_eq!(list(" TYPE pubsub"), ids[2..]);
    assert_eq!((list(" TYPE normal").len(), list(" TYPE replica").len()), (3, 0));
    assert_eq!(list(&format!(" ID 7 {}", ids.join(" "))), ids);
}

#[test]
fn the_any_key_port_kills_and_unblocks_the_clients_of_all_nodes() {
    let cluster = &mut Cluster::builder(3).build(4011);
    let [admin, local] = [Port::AnyKey, Port::Cluster].map(|port| cluster.open_connection(1, port));
    check(cluster, &admin, &[("ACL SETUSER app on nopass ~* +@all", "OK")]);
    for (filter, field, missed, killed) in [
        ("ID ", "id", "0", "1"),
        ("ADDR ", "addr", "0", "1"),
        ("USER ", "user", "0", "1"),
        ("USER app LADDR ", "laddr", "0", "1"),
        ("", "addr", "-ERR No such client", "OK"),
    ] {
        let victim = cluster.open_connection(2, Port::AnyKey);
        check(cluster, &victim, &[("AUTH app x", "OK")]);
        let value = &fields(cluster, &victim, "CLIENT INFO", field)[0];
        let kill = &format!("CLIENT KILL {filter}{value}");
        check(cluster, &local, &[(kill, missed)]);
        check(cluster, &admin, &[(kill, killed), (kill, missed)]);
        check(cluster, &victim, &[("PING", "lost")]);
    }
    let waiter = cluster.open_connection(3, Port::AnyKey);
    let unblock = &format!("CLIENT UNBLOCK {} ERROR", cluster.send_command(&waiter, "CLIENT ID"));
    let pop = cluster.spawn_command(&waiter, "BLPOP list 0");
    cluster.wait(SECOND);
    check(cluster, &local, &[(unblock, "0")]);
    check(cluster, &admin, &[(unblock, "1"), (unblock, "0")]);
    assert!(cluster.wait_task(&pop).starts_with("-UNBLOCKED"));
    check(cluster, &admin, &[("CLIENT KILL MAXAGE 1000", "0")]);
    check(cluster, &admin, &[("CLIENT KILL MAXAGE 1 SKIPME no", "3"), ("PING", "lost")]);
}

#[test]
fn a_client_can_be_unblocked_before_its_leader_has_answered() {
    let cluster = &mut Cluster::builder(3).build(4015);
    let leader = cluster.leader_of("list");
    let [admin, waiter] = [leader % 3 + 1; 2].map(|it| cluster.open_connection(it, Port::AnyKey));
    let unblock = &format!("CLIENT UNBLOCK {}", cluster.send_command(&waiter, "CLIENT ID"));
    // Opens the connection to the leader, which takes several round trips.
    check(cluster, &waiter, &[("BLPOP list 0.01", "nil")]);
    cluster.slow_down(leader, SECOND / 20);
    let pop = cluster.spawn_command(&waiter, "BLPOP list 0");
    cluster.wait(SECOND / 50);
    check(cluster, &admin, &[(unblock, "1")]);
    assert_eq!(cluster.wait_task(&pop), "nil");
}

#[test]
fn a_kill_fails_if_it_may_have_missed_a_client() {
    let cluster = &mut Cluster::builder(3).replace_after(60 * SECOND).build(4012);
    let [admin, second, _third] = connect_to_each(cluster);
    cluster.isolate(3);
    assert_eq!(fields(cluster, &admin, "CLIENT LIST", "id").len(), 2);
    let kill = &format!("CLIENT KILL ID {}", cluster.send_command(&second, "CLIENT ID"));
    check(cluster, &admin, &[(kill, "1"), (kill, "0")]);
    let reply = cluster.send_command(&admin, "CLIENT KILL TYPE normal");
    assert!(reply.starts_with("-ERR no answer from node "), "{reply}");
    cluster.heal();
    cluster.wait_stable();
    cluster.kill(3);
    check(cluster, &admin, &[("CLIENT KILL TYPE normal", "0")]);
}

#[test]
fn reads_after_no_touch_do_not_change_the_idle_time() {
    let cluster = &mut Cluster::builder(3).near_reads().build(4014);
    let clients = connect_to_each(cluster);
    let push = &format!("SET k v; RPUSH long{}", " x".repeat(11_000));
    check(cluster, &clients[0], &[(push, "OK; 11000")]);
    let is_idle = |cluster: &mut Cluster, key: &str| {
        let secs = cluster.send_command(&clients[0], &format!("OBJECT IDLETIME {key}"));
        secs.parse::<u32>().unwrap() >= 2
    };
    for client in &clients {
        cluster.wait(3 * SECOND);
        let reads = [
            ("CLIENT NO-TOUCH ON; GET k; STRLEN k; MGET k other", "OK; v; 1; [v nil]"),
            ("MULTI; GET k; EXEC; EVAL return(redis.call('get','k')) 1 k", "OK; QUEUED; [v]; v"),
            ("EVAL return#redis.call('lrange','long',0,-1) 1 long", "11000"),
        ];
        check(cluster, client, &reads);
        assert!(cluster.send_command(client, "LRANGE long 0 -1").starts_with("[x x"));
        assert!(is_idle(cluster, "k") && is_idle(cluster, "long"));
        assert_eq!(fields(cluster, client, "CLIENT INFO", "flags"), ["T"]);
        check(cluster, client, &[("TOUCH k; RESET; LINDEX long 0", "1; RESET; x")]);
        assert!(!is_idle(cluster, "k") && !is_idle(cluster, "long"));
    }
}
