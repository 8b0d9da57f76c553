//! Expired and invalidated keys are freed on every replica, even without further writes, in simulated time.

use std::time::Duration;

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Connection, Port};

const SECOND: Duration = Duration::from_secs(1);

const KEYS_COUNT: u64 = 30_000;

/// Sends one command for each key.
fn send_for_all_keys(
    cluster: &mut Cluster,
    connection: &Connection,
    words: impl Fn(usize) -> String,
) {
    let replies = cluster.send_command_per_key(connection, 0..KEYS_COUNT as usize, words);
    assert!(replies.iter().all(|reply| reply == "OK"), "{:?}", replies.first());
}

/// Returns the number of keys in each node's replica of the only partition.
fn keys_counts(cluster: &mut Cluster) -> [u64; 3] {
    [1, 2, 3].map(|node| cluster.metric(node, "hoard_partition_keys{partition=\"0\"}"))
}

#[test]
fn keys_that_expire_together_are_freed_on_every_replica() {
    let mut cluster = Cluster::builder(3).partitions(1).build(500);
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(cluster.send_command(&connection, "SET live v"), "OK");
    let time = cluster.send_command(&connection, "TIME");
    let seconds = time.trim_start_matches('[').split(' ').next();
    let deadline = seconds.and_then(|it| it.parse::<u64>().ok()).expect("a number") + 20;
    send_for_all_keys(&mut cluster, &connection, |key| format!("SET k{key} v EXAT {deadline}"));
    cluster.wait(SECOND);
    assert_eq!(keys_counts(&mut cluster), [KEYS_COUNT + 1; 3]);
    // The first replies after the keys have expired: most are not freed yet.
    let replies = loop {
        let replies = cluster.send_command(&connection, "EXISTS k0\nDBSIZE\nRANDOMKEY\nSCAN 0");
        if let Some(replies) = replies.strip_prefix("0\n") {
            break replies.to_owned();
        }
        cluster.wait(Duration::from_millis(1));
    };
    let (keys_count, live) = replies.split_once('\n').expect("three replies");
    assert!(keys_count.parse::<u64>().expect("a number") > 1, "none is freed at once");
    assert_eq!(live, "live\n[0 [live]]");
    cluster.wait(3 * SECOND);
    assert_eq!(keys_counts(&mut cluster), [1; 3]);
    assert_eq!(cluster.send_command(&connection, "DBSIZE"), "1");
}

#[test]
fn keys_with_an_invalidated_tag_are_freed_on_every_replica() {
    let mut cluster = Cluster::builder(3).partitions(1).build(501);
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(cluster.send_command(&connection, "SET live v"), "OK");
    send_for_all_keys(&mut cluster, &connection, |key| format!("HOARD.SET k{key} v TAGS 1 t"));
    assert_eq!(cluster.send_command(&connection, "HOARD.INVALIDATE TAG t"), "OK");
    // Must hold whether or not the keys are freed by now.
    assert_eq!(cluster.send_command(&connection, "RANDOMKEY"), "live");
    assert_eq!(cluster.send_command(&connection, "SCAN 0"), "[0 [live]]");
    cluster.wait(5 * SECOND);
    assert_eq!(keys_counts(&mut cluster), [1; 3]);
}

#[test]
fn a_key_does_not_expire_while_a_write_that_extends_it_is_replicated() {
    for extend in ["PERSIST k", "EVAL return(redis.call('persist',KEYS[1])) 1 k"] {
        let mut cluster = Cluster::builder(3).partitions(1).build(502);
        let leader = cluster.leader_of("k");
        let [writer, reader] = [(); 2].map(|()| cluster.open_connection(leader, Port::Cluster));
        assert_eq!(cluster.send_command(&writer, "SET k v PX 200"), "OK");
        cluster.hold_tasks_at(leader, Failpoint::BeforePropose);
        let extending = cluster.spawn_command(&writer, extend);
        cluster.wait(SECOND / 2);
        assert_eq!(cluster.send_command(&reader, "GET k"), "v");
        cluster.resume(leader);
        assert_eq!(cluster.wait_task(&extending), "1");
        assert_eq!(cluster.send_command(&reader, "GET k"), "v");
    }
}

#[test]
fn many_expired_fields_do_not_delay_the_events_of_other_keys() {
    let mut cluster = Cluster::builder(1).partitions(1).build(503);
    let connection = cluster.open_connection(1, Port::AnyKey);
    cluster.send_command(&connection, "CONFIG SET notify-keyspace-events Exh");
    let fields = (0..40_000).map(|field| format!("{field} v")).collect::<Vec<_>>().join(" ");
    // Keys before, in and after the slot of the hash.
    let keys = "SET b v PX 2000\nSET {c}k v PX 2000\nSET a v PX 2000";
    let writes = format!("MULTI\nHSETEX c PX 2000 FIELDS 40000 {fields}\n{keys}\nEXEC");
    cluster.send_command(&connection, &format!("SELECT 1\nHSET c kept v\n{writes}"));
    cluster.send_without_reply(&connection, "PSUBSCRIBE __keyevent@1__:*expired");
    cluster.wait(3 * SECOND);
    cluster.send_command(&connection, "PING");
    let events = connection.take_earlier_pushes();
    assert_eq!(events[..20].iter().filter(|it| it.contains(":expired")).count(), 3);
    assert_eq!(cluster.receive_push(&connection, SECOND), None, "all fields are freed");
}
