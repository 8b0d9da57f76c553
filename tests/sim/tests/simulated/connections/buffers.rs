//! The memory of connections that wait.

use scatterhoard_sim::{Cluster, Port};

use super::{SECOND, fields};

const VALUE_BYTES: usize = 50_000;

fn clients_bytes(cluster: &mut Cluster) -> usize {
    let info = cluster.send_once(1, "INFO memory");
    let bytes = info.lines().find_map(|line| line.strip_prefix("mem_clients_normal:"));
    bytes.and_then(|it| it.parse().ok()).expect("a number")
}

#[test]
fn the_buffers_of_idle_blocked_and_subscribed_clients_are_reported_and_freed() {
    let mut cluster = Cluster::builder(1).build(6810);
    let value = "v".repeat(VALUE_BYTES);
    let pool = [(); 3].map(|()| cluster.open_connection(1, Port::AnyKey));
    for connection in &pool {
        cluster.send_command(connection, &format!("SET page {value}"));
        assert!(cluster.send_command(connection, "GET page") == value);
    }
    assert!(clients_bytes(&mut cluster) > pool.len() * VALUE_BYTES);
    let [idle, blocked, subscribed] = &pool;
    assert!(fields(&mut cluster, idle, "CLIENT INFO", "tot-mem").iter().all(|it| it != "0"));
    let pop = cluster.spawn_command(blocked, "BLPOP jobs 0");
    cluster.send_without_reply(subscribed, "SUBSCRIBE news");
    cluster.wait(3 * SECOND);
    assert_eq!(cluster.send_once(1, &format!("PUBLISH news {value}")), "1");
    cluster.wait(3 * SECOND);
    assert!(clients_bytes(&mut cluster) < VALUE_BYTES);
    assert_eq!(cluster.send_command(idle, "RPUSH jobs a"), "1");
    assert_eq!(cluster.wait_task(&pop), "[jobs a]");
}
