//! `--roles one-master`, as clients see it that ask each node for its role.

use std::time::Duration;

use scatterhoard_node::{ClusterVersion, Roles};
use scatterhoard_sim::{Cluster, Port};

const SECOND: Duration = Duration::from_secs(1);
const ALL: [usize; 3] = [1, 2, 3];

/// Returns the cluster and its master.
fn start(seed: u64) -> (Cluster, usize) {
    let builder = Cluster::builder(3).roles(Roles::OneMaster).replace_after(600 * SECOND);
    let mut cluster = builder.build(seed);
    let master = wait_for_master(&mut cluster, &ALL);
    (cluster, master)
}

fn others(node: usize) -> [usize; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

/// One scan of Redisson's replicated mode. It moves its connections to each master that it finds, which loses the jobs
/// that blocked workers are fetching.
fn scan(cluster: &mut Cluster, nodes: &[usize]) -> Vec<usize> {
    let is_master =
        |&node: &usize| cluster.send_once(node, "INFO replication").contains("role:master");
    nodes.iter().copied().filter(is_master).collect()
}

fn wait_for_master(cluster: &mut Cluster, nodes: &[usize]) -> usize {
    cluster.wait_until("a master", |cluster| !scan(cluster, nodes).is_empty());
    cluster.wait(SECOND);
    let masters = scan(cluster, nodes);
    assert_eq!(masters.len(), 1, "{masters:?}");
    masters[0]
}

/// Scans for long enough that the leaders are balanced again.
fn assert_master_stays(cluster: &mut Cluster, nodes: &[usize], master: usize) {
    for step in 0..100 {
        assert_eq!(scan(cluster, nodes), [master]);
        cluster.wait(if step < 50 { SECOND / 50 } else { SECOND / 2 });
    }
}

#[test]
fn replicas_name_the_master_and_serve_every_command() {
    let (mut cluster, master) = start(5500);
    let info = cluster.send_once(master, "INFO replication");
    assert!(info.contains("connected_slaves:2\r\nslave0:ip="), "{info}");
    assert_eq!(cluster.send_once(master, "ROLE").matches(" 7379 ").count(), 2);
    for node in others(master) {
        let role = cluster.send_once(node, "ROLE");
        let ["[slave", host, "7379", "connected", _] = role.split(' ').collect::<Vec<_>>()[..]
        else {
            panic!("{role}");
        };
        assert!(!info.contains(&format!("ip={host},")), "{host} is a replica: {info}");
        let link = format!(
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:7379\r\nmaster_link_status:up"
        );
        assert!(cluster.send_once(node, "INFO").contains(&link));
        assert!(cluster.send_once(node, "HELLO 2").contains("role replica"));
        assert_eq!(cluster.send_once(node, "SET k v\nGET k"), "OK\nv");
        let by_slot = cluster.open_connection(node, Port::Cluster);
        assert!(cluster.send_command(&by_slot, "ROLE").starts_with("[master"));
    }
    assert!(cluster.send_once(master, "HELLO 2").contains("role master"));
}

#[test]
fn the_master_does_not_move_back_after_a_stall() {
    let (mut cluster, old) = start(5501);
    let poller = cluster.open_connection(old, Port::AnyKey);
    cluster.pause(old);
    let new = wait_for_master(&mut cluster, &others(old));
    let asked = cluster.spawn_command(&poller, "ROLE");
    cluster.wait(SECOND / 10);
    cluster.resume(old);
    let role = cluster.wait_task(&asked);
    assert!(role.starts_with("[slave"), "{role}");
    assert_master_stays(&mut cluster, &ALL, new);
}

#[test]
fn a_master_that_is_cut_off_is_a_replica_from_then_on() {
    let (mut cluster, old) = start(5502);
    cluster.split(&[old], &others(old));
    let new = wait_for_master(&mut cluster, &others(old));
    assert_eq!(scan(&mut cluster, &ALL), [new]);
    cluster.heal();
    assert_master_stays(&mut cluster, &ALL, new);
}

#[test]
fn a_broken_link_does_not_make_two_nodes_take_turns() {
    let (mut cluster, old) = start(5503);
    cluster.split(&[old], &others(old)[..1]);
    cluster.wait(15 * SECOND);
    let master = wait_for_master(&mut cluster, &ALL);
    assert_master_stays(&mut cluster, &ALL, master);
}

/// StackExchange.Redis 2.8 keeps a connection to each node, and reads its role when it connects.
#[test]
fn a_promoted_node_closes_only_the_clients_that_know_it_as_a_replica() {
    let (mut cluster, old) = start(5504);
    let clients = others(old).map(|node| {
        let [informed, plain] = [(); 2].map(|()| cluster.open_connection(node, Port::AnyKey));
        assert!(cluster.send_command(&informed, "INFO replication").contains("role:slave"));
        (node, informed, plain)
    });
    cluster.kill(old);
    let new = wait_for_master(&mut cluster, &others(old));
    for (node, informed, plain) in clients {
        assert_eq!(
            cluster.send_command(&informed, "PING"),
            if node == new { "lost" } else { "PONG" }
        );
        assert_eq!(cluster.send_command(&plain, "PING"), "PONG");
    }
}

#[test]
fn all_nodes_are_masters_by_default_and_before_cluster_version_3() {
    let earlier = Cluster::builder(3).roles(Roles::OneMaster).version_max(ClusterVersion::new(2));
    for builder in [Cluster::builder(3), earlier] {
        assert_eq!(scan(&mut builder.build(5505), &ALL), ALL);
    }
}
