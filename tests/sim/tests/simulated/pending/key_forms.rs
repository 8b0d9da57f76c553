//! A row that is named both by `17` and by `"17"`.

use scatterhoard_pending::{Identifier, Operation, Request, Row};
use scatterhoard_resp::Value;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_sim::{Cluster, Port};

use super::{Producer, SECOND, any_key, write_batch};

const NUMBER: &str = r#"{"id":17}"#;
const TEXT: &str = r#"{"id":"17"}"#;

fn unlike(table: &str, key: &str) -> String {
    format!("HOARD.WRITE likes {table} {key} ADD likes -1")
}

fn write_row(cluster: &mut Cluster, table: &str, key: &str) -> i64 {
    let bucket = cluster.send_once(1, &format!("HOARD.ROW likes {table} {key}"));
    write_batch(cluster, &[1], &bucket)
}

#[test]
fn an_operation_waits_for_those_in_another_form_of_its_key() {
    let mut cluster = Cluster::builder(3).partitions(2).build(720);
    let pairs = [
        (NUMBER, TEXT),
        (TEXT, NUMBER),
        (r#"{"a":"-1","b":0,"c":"x"}"#, r#"{"a":-1,"b":"0","c":"x"}"#),
        (
            r#"{"id":"0a1b2c3d-0000-4000-8000-00000000000f"}"#,
            r#"{"id":"0A1B2C3D00004000800000000000000F"}"#,
        ),
        (r#"{"id":17} GROUP 3"#, r#"{"id":"17"} GROUP 3"#),
        (r#"{"id":17} GROUP 17"#, r#"{"id":"17"} GROUP "17""#),
    ];
    for (at, (first, second)) in pairs.into_iter().enumerate() {
        let table = format!("t{at}");
        let replies =
            cluster.send_once(1, &[first, second].map(|it| unlike(&table, it)).join("\n"));
        assert!(replies.starts_with("OK\n-KEYFORM"), "{first}: {replies}");
        let connection = cluster.open_connection(2, Port::Cluster);
        let waiting = cluster.spawn_command(&connection, &unlike(&table, second));
        cluster.wait(SECOND);
        assert_eq!(write_row(&mut cluster, &table, first), -1);
        assert_eq!(cluster.wait_task(&waiting), "OK");
        assert_eq!(write_row(&mut cluster, &table, second), -1);
    }
}

#[test]
fn increments_wait_for_nothing_but_other_kinds_of_operations() {
    let mut cluster = Cluster::builder(1).build(725);
    let mut send = |table: &str, key: &str, rest: &str| {
        let reply = cluster.send_once(1, &format!("HOARD.WRITE likes {table} {key} {rest}"));
        reply.split(' ').next().expect("a word").to_owned()
    };
    let creating = r#"INIT {"likes":0} ADD likes 1"#;
    for (table, first, second, expected) in [
        ("a", "ADD likes 1", "ADD likes 2", "OK"),
        ("b", creating, creating, "OK"),
        ("c", creating, "ADD likes 1", "-KEYFORM"),
        ("d", "SET likes 5", "ADD likes 1", "-KEYFORM"),
        ("e", "ADD likes 1", "ADD likes -1", "-KEYFORM"),
        ("f", "ADD likes 1", "ID sender 1 DELETE", "-TRYAGAIN"),
    ] {
        assert_eq!(send(table, NUMBER, first), "OK");
        assert_eq!(send(table, TEXT, second), expected, "{first}, then {second}");
    }
}

#[test]
fn the_lease_of_another_node_ends_before_a_second_form_is_accepted() {
    let mut cluster = Cluster::builder(3).partitions(2).build(721);
    let [first, second] = [1, 2].map(|node| any_key(&mut cluster, node));
    assert_eq!(cluster.send_command(&first, &unlike("posts", r#"{"id":1}"#)), "OK");
    assert_eq!(cluster.send_command(&second, &unlike("posts", TEXT)), "OK");
    assert!(cluster.send_command(&first, &unlike("posts", NUMBER)).starts_with("-KEYFORM"));
}

#[test]
fn a_lease_does_not_cover_the_writes_behind_a_long_wait() {
    for (wait, seconds) in [("BLPOP go 2", 2), ("HOARD.WRITTEN likes 5000", 5)] {
        let mut cluster = Cluster::builder(3).build(727);
        let connection = any_key(&mut cluster, 1);
        let commands = [unlike("posts", r#"{"id":1}"#), wait.to_owned(), unlike("posts", NUMBER)];
        let waiting = cluster.spawn_command(&connection, &commands.join("\n"));
        cluster.wait(SECOND / 2);
        assert_eq!(cluster.send_once(2, &unlike("posts", TEXT)), "OK");
        cluster.wait(seconds * SECOND);
        let replies = cluster.wait_task(&waiting);
        assert!(replies.contains("-KEYFORM"), "{wait}: {replies}");
    }
}

#[test]
fn a_uuid_without_letters_does_not_wait_for_itself() {
    let mut cluster = Cluster::builder(1).build(728);
    for end in ["A", "1", "1"] {
        let key = format!(r#"{{"id":"00000000-0000-0000-0000-00000000000{end}"}}"#);
        assert_eq!(cluster.send_once(1, &unlike("posts", &key)), "OK");
    }
}

#[test]
fn a_node_that_has_just_started_checks_the_forms() {
    let mut cluster = Cluster::builder(3).build(726);
    cluster.kill(2);
    cluster.isolate(2);
    cluster.restart(2);
    cluster.wait(2 * SECOND);
    assert_eq!(cluster.send_once(1, &unlike("posts", NUMBER)), "OK");
    let connection = any_key(&mut cluster, 2);
    let waiting = cluster.spawn_command(&connection, &unlike("posts", TEXT));
    cluster.wait(SECOND / 10);
    cluster.heal();
    let reply = cluster.wait_task(&waiting);
    assert!(reply.starts_with("-KEYFORM"), "{reply}");
}

#[test]
fn a_producer_is_told_to_repeat_its_request() {
    let mut cluster = Cluster::builder(3).build(722);
    let row = Row::new("posts", [("id", 17)]).expect("a valid row");
    let bucket = format!("likes:{}", row.bucket().number());
    let producer = Producer::register(&mut cluster, &[1], &bucket);
    assert_eq!(cluster.send_once(1, &unlike("posts", TEXT)), "OK");
    let operations = vec![(row, Operation::add(Identifier::new("likes").expect("a name"), 1))];
    let mut encoded = Vec::new();
    Request::Write { producer: producer.id, sequence: 1, operations }.encode(&mut encoded);
    let connection = any_key(&mut cluster, 2);
    let words = [b"HOARD.PENDING", bucket.as_bytes(), &encoded];
    let reply = cluster.send_binary_command(&connection, &words);
    assert!(matches!(&reply, Some(Value::Error(it)) if it.starts_with("TRYAGAIN")), "{reply:?}");
    assert_eq!(write_row(&mut cluster, "posts", TEXT), -1);
    assert!(matches!(cluster.send_binary_command(&connection, &words), Some(Value::Bulk(_))));
    assert_eq!(write_row(&mut cluster, "posts", NUMBER), 1);
}

#[test]
fn a_form_is_remembered_for_as_long_as_its_operations_are_pending() {
    let mut cluster = Cluster::builder(3).build(723);
    assert_eq!(cluster.send_once(1, &unlike("posts", TEXT)), "OK");
    for node in 1..=3 {
        let reply = cluster.send_once(node, &unlike("posts", NUMBER));
        assert!(reply.starts_with("-KEYFORM"), "{reply}");
        cluster.wait(70 * SECOND);
        cluster.crash(node);
        cluster.restart(node);
        cluster.wait_stable();
    }
}

#[test]
fn a_program_that_always_sends_texts_keeps_its_buckets() {
    let buckets = [6, 7].map(|version| {
        let mut cluster = Cluster::builder(2).version_max(ClusterVersion::new(version)).build(724);
        for node in [1, 2, 1] {
            assert_eq!(cluster.send_once(node, &unlike("posts", TEXT)), "OK");
        }
        assert_eq!(write_row(&mut cluster, "posts", TEXT), -3);
        cluster.send_once(1, &format!("HOARD.ROW likes posts {TEXT}"))
    });
    assert_eq!(buckets[0], buckets[1]);
}
