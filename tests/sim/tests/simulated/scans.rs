//! Scans during leadership changes, in simulated time: the any-key port returns every key, the cluster port
//! every key or an error.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_sim::{Cluster, Connection, Port};

const KEYS_COUNT: usize = 400;

/// Number of scans of all nodes.
const ROUNDS: usize = 8;

/// Longer than a leader can be unresponsive without losing its leadership.
const PAUSE: Duration = Duration::from_millis(1500);

/// Creates three nodes that share the leadership of all keys.
fn filled(seed: u64) -> Cluster {
    fill(Cluster::builder(3).build(seed))
}

fn fill(mut cluster: Cluster) -> Cluster {
    let connection = cluster.open_connection(1, Port::AnyKey);
    let replies =
        cluster.send_command_per_key(&connection, 0..KEYS_COUNT, |key| format!("SET k{key} v"));
    assert!(replies.iter().all(|reply| reply == "OK"), "{:?}", replies.first());
    cluster
}

/// Reads the next page. Adds its keys to `found`, and returns its cursor.
fn scan(
    cluster: &mut Cluster,
    connection: &Connection,
    cursor: &str,
    found: &mut BTreeSet<String>,
) -> Result<String, String> {
    let reply = cluster.send_command(connection, &format!("SCAN {cursor} COUNT 10"));
    let page = reply.strip_prefix('[').and_then(|page| page.strip_suffix("]]"));
    let Some((next, keys)) = page.and_then(|page| page.split_once(" [")) else {
        return Err(reply);
    };
    found.extend(keys.split(' ').filter(|key| !key.is_empty()).map(str::to_owned));
    Ok(next.to_owned())
}

/// Moves the leaderships of this node to others. The node resumes at once, and leads again after a few
/// seconds.
fn depose(cluster: &mut Cluster, node: usize) {
    cluster.pause(node);
    cluster.wait(PAUSE);
    cluster.resume(node);
}

#[test]
fn a_cursor_is_rejected_after_a_leader_change() {
    let mut cluster = filled(700);
    let leader = cluster.leader_of("k1");
    let connection = cluster.open_connection(leader, Port::Cluster);
    let cursor = scan(&mut cluster, &connection, "0", &mut BTreeSet::new()).expect("a page");
    assert_ne!(cursor, "0");
    let next =
        scan(&mut cluster, &connection, &cursor, &mut BTreeSet::new()).expect("another page");
    depose(&mut cluster, leader);
    let refused =
        scan(&mut cluster, &connection, &next, &mut BTreeSet::new()).expect_err("an error");
    assert!(refused.starts_with("-ERR invalid cursor"), "{refused}");
}

/// Scans like a cluster client: the first page of each node, then the next pages in turn. Before a random
/// step, a node loses its leaderships, unless the scan has ended by then: it takes about forty steps.
fn scan_all_nodes(cluster: &mut Cluster, rng: &mut StdRng) -> Result<BTreeSet<String>, String> {
    let (deposed, mut steps_left) = (rng.random_range(1..=3), rng.random_range(0..80_u32));
    let mut found = BTreeSet::new();
    let mut cursors: Vec<_> = (1..=3)
        .map(|node| (cluster.open_connection(node, Port::Cluster), "0".to_owned()))
        .collect();
    while !cursors.is_empty() {
        for (connection, cursor) in &mut cursors {
            if steps_left == 0 {
                depose(cluster, deposed);
            }
            steps_left = steps_left.wrapping_sub(1);
            *cursor = scan(cluster, connection, cursor, &mut found)?;
        }
        cursors.retain(|(_, cursor)| cursor != "0");
    }
    Ok(found)
}

#[test]
fn a_scan_of_all_nodes_finds_every_key_or_fails() {
    let mut cluster = filled(701);
    let mut rng = StdRng::seed_from_u64(701);
    let mut failures = Vec::new();
    for round in 0..ROUNDS {
        cluster.wait_stable();
        // Leadership changes before this point are not part of the test.
        cluster.wait(Duration::from_secs(1));
        match scan_all_nodes(&mut cluster, &mut rng) {
            Ok(found) => assert_eq!(found.len(), KEYS_COUNT, "round {round}"),
            Err(error) => failures.push(error),
        }
    }
    println!("{failures:#?}");
    assert!((1..ROUNDS).contains(&failures.len()), "some scans are overtaken, and some are not");
}

#[test]
fn a_scan_at_the_any_key_port_finds_every_key() {
    let mut cluster = filled(702);
    let connection = cluster.open_connection(1, Port::AnyKey);
    for deposed in [2, 3] {
        cluster.wait_stable();
        let (mut found, mut cursor, mut steps_count) = (BTreeSet::new(), "0".to_owned(), 0);
        loop {
            if steps_count % 10 == 3 {
                depose(&mut cluster, deposed);
            }
            steps_count += 1;
            match scan(&mut cluster, &connection, &cursor, &mut found) {
                Ok(next) if next == "0" => break,
                Ok(next) => cursor = next,
                // The same page may be requested again.
                Err(error) => assert!(error.starts_with("-CLUSTERDOWN"), "{error}"),
            }
        }
        assert_eq!(found.len(), KEYS_COUNT);
    }
}

#[test]
fn every_cursor_is_exact_as_a_javascript_number() {
    let mut cluster = fill(Cluster::builder(1).build(703));
    let [any_key, led, unsharded] =
        [Port::AnyKey, Port::Cluster, Port::AnyKey].map(|port| cluster.open_connection(1, port));
    cluster.send_command(&unsharded, "SELECT 1");
    cluster.send_command_per_key(&unsharded, 0..KEYS_COUNT, |at| {
        format!("SET k{{t}}{at} v\nHSET h k{at:070} v\nSADD s k{at}\nZADD z 1 k{at}")
    });
    let script = "EVAL return(redis.call('SCAN',tostring(tonumber(ARGV[1])))) 0";
    let others = ["SCAN", script, "HSCAN h", "SSCAN s", "ZSCAN z"].map(|it| (&unsharded, it));
    for (connection, command) in [(&any_key, "SCAN"), (&led, "SCAN")].into_iter().chain(others) {
        let (mut cursor, mut found_count) = (0_u64, 0);
        loop {
            let reply = cluster.send_command(connection, &format!("{command} {cursor}"));
            cursor = reply[1..].split(' ').next().unwrap().parse().expect(&reply);
            found_count += reply.matches('k').count();
            assert!(cursor < 1 << 53 && found_count <= KEYS_COUNT, "{command}: {cursor}");
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(found_count, KEYS_COUNT, "{command}");
    }
}
