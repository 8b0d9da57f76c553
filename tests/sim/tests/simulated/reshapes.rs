//! Splitting and merging of partitions, in simulated time: what moves with the slots, what clients see meanwhile, and
//! faults at each step. Random runs have reshapes, too.

mod faults;

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_check::history::Action;
use scatterhoard_check::linear;
use scatterhoard_sim::{Cluster, Connection, Port};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

const KEYS_COUNT: usize = 200;

/// Writes the keys `k0` to `k199` through a node. Returns the connection.
fn fill(cluster: &mut Cluster, node: usize) -> Connection {
    let connection = cluster.open_connection(node, Port::AnyKey);
    let set = |key| format!("HOARD.SET k{key} v{key} TAGS 1 t{}", key % 2);
    let replies = cluster.send_command_per_key(&connection, 0..KEYS_COUNT, set);
    assert!(replies.iter().all(|reply| reply == "OK"), "{replies:?}");
    connection
}

/// The numbers of the keys from [`fill`] that have their values.
fn present_keys(cluster: &mut Cluster, connection: &Connection) -> Vec<usize> {
    let replies =
        cluster.send_command_per_key(connection, 0..KEYS_COUNT, |key| format!("GET k{key}"));
    (0..KEYS_COUNT).filter(|&key| replies[key] == format!("v{key}")).collect()
}

fn reshape_to(cluster: &mut Cluster, count: usize) {
    assert!(cluster.set_partitions(1, &count.to_string()));
    cluster.wait_for_partitions(count);
}

fn reshapes_count(cluster: &Cluster) -> u64 {
    let counts = cluster.counts();
    counts.get("partitions split off") + counts.get("partitions merged")
}

/// The token in a reply such as `[load 123]`.
fn token(reply: &str) -> u64 {
    let number = reply.trim_matches(['[', ']']).split(' ').nth(1).and_then(|it| it.parse().ok());
    number.unwrap_or_else(|| panic!("no token in {reply}"))
}

#[test]
fn keys_deadlines_tags_and_load_leases_move_with_their_slots_without_a_transfer() {
    for nodes_count in [1, 3] {
        let mut cluster = Cluster::builder(nodes_count).partitions(1).build(3600);
        let connection = fill(&mut cluster, 1);
        let setup = "SET brief v PX 20000\nRPUSH list a b\nHOARD.INVALIDATE TAG t1";
        assert_eq!(cluster.send_command(&connection, setup), "OK\n2\nOK");
        let lease = token(&cluster.send_command(&connection, "HOARD.GET cold LEASE 600000"));
        let snapshots_count = cluster.counts().get("snapshots installed");
        for count in [4, 3, 16, 1] {
            reshape_to(&mut cluster, count);
            let even: Vec<_> = (0..KEYS_COUNT).step_by(2).collect();
            assert_eq!(present_keys(&mut cluster, &connection), even, "{count} partitions");
        }
        assert_eq!(cluster.counts().get("snapshots installed"), snapshots_count);
        let commands =
            format!("LRANGE list 0 -1\nHOARD.FILL cold {lease} v\nHOARD.INVALIDATE TAG t0");
        assert_eq!(cluster.send_command(&connection, &commands), "[a b]\n1\nOK");
        assert_eq!(present_keys(&mut cluster, &connection), [0_usize; 0]);
        cluster.wait(20 * SECOND);
        assert_eq!(cluster.send_command(&connection, "EXISTS brief"), "0");
        cluster.wait_reclaimed();
        cluster.wait_converged();
    }
}

#[test]
fn a_new_cluster_gets_one_partition_for_each_of_up_to_three_nodes_and_more_as_it_grows() {
    let mut cluster = Cluster::builder(1).partitions(0).build(3601);
    let connection = fill(&mut cluster, 1);
    assert_eq!(cluster.partitions_count(), 1);
    for count in [2, 3] {
        cluster.join();
        cluster.wait_for_partitions(count);
    }
    let leaders = |cluster: &mut Cluster| -> BTreeSet<_> {
        (0..40).map(|key| cluster.leader_of(&format!("k{key}"))).collect()
    };
    assert_eq!(leaders(&mut cluster).len(), 3);
    let added = [cluster.join(), cluster.join()];
    cluster
        .wait_until("all nodes lead", |cluster| cluster.is_stable() && leaders(cluster).len() == 5);
    for node in added {
        cluster.leave(node);
    }
    cluster.wait_for_partitions(3);
    assert_eq!(present_keys(&mut cluster, &connection).len(), KEYS_COUNT);
}

#[test]
fn clients_of_both_ports_get_no_error_and_see_their_writes_through_near_caches() {
    let mut cluster = Cluster::builder(4).near_reads().clients(4).build(3602);
    let reshaper = cluster.reshape_continuously(1, 600 * MS);
    let clients = [(2, Port::Cluster), (3, Port::Cluster), (4, Port::AnyKey), (5, Port::AnyKey)]
        .map(|(host, port)| {
            let mut client = match port {
                Port::Cluster => cluster.client(host, port),
                _ => cluster.client_for_node(host, host - 1, port),
            };
            cluster.spawn(host, async move {
                for number in 0..500 {
                    // Each key has one client, so a near cache must not make a difference.
                    let key = format!("{host}.{}", number % 5);
                    for action in [
                        Action::get(key.clone()),
                        Action::set(key.clone(), number.to_string()),
                        Action::get(key),
                    ] {
                        let result = client.execute(action).await;
                        assert!(result.is_acked(), "{result:?}");
                    }
                }
            })
        });
    clients.iter().for_each(|client| cluster.wait_task(client));
    drop(reshaper);
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
    assert!(reshapes_count(&cluster) > 20 && cluster.metric(3, "hoard_near_hits_total") > 0);
}

#[test]
fn commands_for_all_keys_cover_every_slot_once() {
    let mut cluster = Cluster::builder(3).build(3603);
    let _reshaper = cluster.reshape_continuously(2, 300 * MS);
    let removals = ["FLUSHALL", "HOARD.INVALIDATE TAG t0 t1", "HOARD.INVALIDATE PREFIX k"];
    for round in 0..18 {
        let connection = fill(&mut cluster, 1 + round % 3);
        for _ in 0..3 {
            assert_eq!(cluster.send_command(&connection, "DBSIZE"), KEYS_COUNT.to_string());
            assert_eq!(cluster.send_command(&connection, "KEYS *").split(' ').count(), KEYS_COUNT);
        }
        let (mut found, mut cursor) = (BTreeSet::new(), "0".to_owned());
        loop {
            let page = cluster.send_command(&connection, &format!("SCAN {cursor} COUNT 20"));
            let mut words =
                page.split(['[', ']', ' ']).filter(|it| !it.is_empty()).map(str::to_owned);
            cursor = words.next().unwrap();
            found.extend(words);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(found.len(), KEYS_COUNT, "round {round}");
        let reply = cluster.send_command(&connection, removals[round / 3 % 3]);
        assert!(reply == "OK" || reply == KEYS_COUNT.to_string(), "round {round}: {reply}");
        assert_eq!(present_keys(&mut cluster, &connection), [0_usize; 0], "round {round}");
    }
    assert!(reshapes_count(&cluster) > 20);
}

#[test]
fn blocked_clients_keep_waiting_and_watched_keys_fail_the_transaction() {
    let mut cluster = Cluster::builder(3).partitions(1).build(3604);
    let [first, second, writer] = [1, 2, 3].map(|node| cluster.open_connection(node, Port::AnyKey));
    for count in [3, 2] {
        let pops = [&first, &second].map(|connection| {
            let pop = cluster.spawn_command(connection, "BLPOP jobs 0");
            cluster.wait(100 * MS);
            pop
        });
        assert_eq!(cluster.send_command(&writer, "WATCH k"), "OK");
        reshape_to(&mut cluster, count);
        assert_eq!(cluster.send_command(&writer, "MULTI\nSET k v\nEXEC"), "OK\nQUEUED\nnil");
        assert_eq!(cluster.send_command(&writer, "RPUSH jobs a b"), "2");
        assert_eq!(pops.map(|pop| cluster.wait_task(&pop)), ["[jobs a]", "[jobs b]"]);
    }
}

#[test]
fn a_blocked_client_of_another_node_is_served_first_after_a_cancelled_reshape() {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(3607);
    let (leader, controller) = (cluster.leader_of("jobs"), cluster.controller_leader());
    let late = (1..=3).find(|node| ![leader, controller].contains(node)).unwrap();
    let other = (1..=3).find(|node| ![leader, late].contains(node)).unwrap();
    let [waiter, writer] = [other, leader].map(|node| cluster.open_connection(node, Port::AnyKey));
    let pop = cluster.spawn_command(&waiter, "BLPOP jobs 0");
    cluster.wait(20 * MS);
    let leaders_count = cluster.counts().get("partition leaders");
    cluster.split(&[leader], &[late]);
    assert!(cluster.set_partitions(controller, "2"));
    // The seal has timed out, and the client has not had to renew its ticket yet.
    cluster.wait(450 * MS);
    assert!(cluster.counts().get("partition leaders") > leaders_count, "the leader has paused");
    assert_eq!(cluster.partitions_count(), 1);
    assert_eq!(cluster.send_command(&writer, "RPUSH jobs a"), "1");
    assert_eq!(cluster.send_command(&writer, "LPOP jobs"), "nil");
    assert_eq!(cluster.wait_task(&pop), "[jobs a]");
}

#[test]
fn a_tracking_client_drops_the_values_that_it_read_from_a_parent() {
    let mut cluster = Cluster::builder(3).partitions(1).build(3605);
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::Cluster);
    assert_eq!(cluster.send_command(&connection, "CLIENT TRACKING ON\nGET k"), "OK\nnil");
    reshape_to(&mut cluster, 2);
    assert_eq!(cluster.receive_push(&connection, SECOND).as_deref(), Some("[invalidate nil]"));
}

#[test]
fn no_partition_is_sealed_while_one_of_its_voters_is_cut_off() {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(3606);
    let (leader, controller) = (cluster.leader_of("k"), cluster.controller_leader());
    let follower = (1..=3).find(|node| ![leader, controller].contains(node)).unwrap();
    cluster.split(&[leader], &[follower]);
    cluster.wait(SECOND);
    let leaders_count = cluster.counts().get("partition leaders");
    assert!(cluster.set_partitions(controller, "2"));
    cluster.wait(5 * SECOND);
    let added_count = cluster.counts().get("partition leaders") - leaders_count;
    assert_eq!(added_count, 1, "the third node has taken over, and no leader has paused");
    assert_eq!(cluster.partitions_count(), 1);
    cluster.heal();
    cluster.wait_for_partitions(2);
}

/// Runs a single seed, for `scripts/mutants`.
#[test]
fn the_run_of_one_seed_passes() {
    faults::run_seed(super::random::single_seed());
}
