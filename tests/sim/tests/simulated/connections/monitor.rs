//! `MONITOR` across nodes.

use scatterhoard_sim::{Cluster, Connection, Port};

use super::{SECOND, check, connect_to_each};

fn start(cluster: &mut Cluster, node: usize, port: Port) -> Connection {
    let monitor = cluster.open_connection(node, port);
    check(cluster, &monitor, &[("MONITOR", "OK")]);
    monitor
}

/// The commands that a monitor shows until it is silent, without the handshakes.
fn shown(cluster: &mut Cluster, monitor: &Connection) -> Vec<String> {
    let lines = std::iter::from_fn(|| cluster.receive_push(monitor, 3 * SECOND));
    let words = lines.map(|line| line.split_once("] ").expect(&line).1.replace(['"', ']'], ""));
    words.filter(|words| words != "HELLO 3").collect()
}

#[test]
fn each_command_is_shown_once_and_the_calls_of_a_script_follow_it() {
    const SCRIPT: &str = "EVAL return(redis.call('get','k')) 1 k";
    let cluster = &mut Cluster::builder(3).build(4020);
    let (clients, leader) = (connect_to_each(cluster), cluster.leader_of("k"));
    let local = start(cluster, leader, Port::Cluster);
    let monitors = [1, 2, 3].map(|node| start(cluster, node, Port::AnyKey));
    for client in &clients {
        check(cluster, client, &[("SET k v", "OK"), (SCRIPT, "v")]);
        cluster.send_command(client, "AUTH secret");
        cluster.wait(SECOND / 5);
    }
    let of_client = ["SET k v", SCRIPT, "get k", "AUTH (redacted)"];
    for monitor in &monitors {
        assert_eq!(shown(cluster, monitor), of_client.repeat(3));
    }
    let at_leader = [1, 2, 3].map(|node| if node == leader { &of_client[..] } else { &["get k"] });
    assert_eq!(shown(cluster, &local), at_leader.concat());
    check(cluster, &monitors[0], &[("RESET", "RESET")]);
    check(cluster, &clients[1], &[("PING", "PONG")]);
    assert_eq!(cluster.receive_push(&monitors[0], SECOND), None);
}

#[test]
fn a_monitor_follows_slow_interrupted_and_new_nodes() {
    let cluster = &mut Cluster::builder(3).replace_after(60 * SECOND).build(4021);
    let [_, second, third] = connect_to_each(cluster);
    cluster.slow_down(2, SECOND / 20);
    let monitor = start(cluster, 1, Port::AnyKey);
    check(cluster, &second, &[("ECHO slow", "slow")]);
    assert_eq!(shown(cluster, &monitor), ["ECHO slow"]);

    cluster.split(&[1], &[3]);
    check(cluster, &third, &[("ECHO cut", "cut")]);
    let late = start(cluster, 1, Port::AnyKey);
    cluster.wait(3 * SECOND);
    cluster.heal();
    let joined = cluster.join();
    cluster.wait_stable();
    assert_eq!(shown(cluster, &monitor), ["ECHO cut"]);
    for client in [third, cluster.open_connection(joined, Port::AnyKey)] {
        check(cluster, &client, &[("PING", "PONG")]);
    }
    for monitor in [monitor, late] {
        assert_eq!(shown(cluster, &monitor), ["PING"; 2]);
    }
}
