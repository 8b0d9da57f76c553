//! `hoard shard`: the sharded database under a number of the any-key port, in simulated time.

use std::time::Duration;

use scatterhoard_node::settings::Config;
use scatterhoard_node::{ClusterVersion, Sharding};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Port};

use super::databases::{connect, send};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn standalone() -> Config {
    Config {
        any_key_database_0: Sharding::Unsharded,
        partitions: 3,
        active_defrag: false,
        ..Config::default()
    }
}

fn sharded(nodes_count: usize, seed: u64) -> Cluster {
    Cluster::builder(nodes_count)
        .config(Config { sharded_database: Some(1), ..standalone() })
        .build(seed)
}

fn send_to_cluster_port(cluster: &mut Cluster, commands: &str) -> String {
    let connection = cluster.open_connection(1, Port::Cluster);
    cluster.send_command(&connection, commands)
}

fn request(cluster: &mut Cluster, query: &str) -> String {
    let request = cluster.request_database_settings(1, query);
    cluster.wait_task(&request).err().unwrap_or_else(|| "accepted".to_owned())
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[test]
fn a_node_with_an_older_map_serves_the_number_as_the_sharded_database() {
    let mut cluster = Cluster::builder(3).config(standalone()).partitions(1).build(6900);
    assert_eq!(send(&mut cluster, (1, 0), "SET in v"), "OK");
    cluster.wait_stable();
    let first = cluster.controller_leader();
    let is_follower = |cluster: &mut Cluster, node| {
        let connection = cluster.open_connection(node, Port::Cluster);
        node != first && cluster.send_command(&connection, "GET k").starts_with("-MOVED")
    };
    let behind = (1..=3).find(|&node| is_follower(&mut cluster, node)).unwrap();
    let cases = [
        ("GET k", "v"),
        ("MGET k missing", "[v nil]"),
        ("KEYS k", "[k]"),
        ("SCAN 0 MATCH k COUNT 100000", "[0 [k]]"),
        ("HOARD.INVALIDATE PREFIX old", "1"),
        ("INCR n", "2"),
        ("MOVE out 0", "1"),
        ("SELECT 0\nMOVE in 1\nSELECT 1\nGET in", "OK\n1\nOK\nv"),
        ("COPY k k DB 0", "1"),
        ("BLPOP list 0", "[list v]"),
        ("CLIENT TRACKING ON\nGET k", "OK\nv"),
        ("WATCH k\nMULTI\nGET k\nEXEC", "OK\nOK\nQUEUED\n[v]"),
        ("MULTI\nGET k\nEXEC", "OK\nQUEUED\n[v]"),
        ("CONFIG GET sharded-database", "[sharded-database ]"),
    ];
    let connections = cases.map(|_| connect(&mut cluster, behind, 1));
    let writer = connect(&mut cluster, first, 1);
    cluster.hold(behind);
    let sharding = cluster.request_database_settings(first, "sharded_database=1");
    let has_number =
        |_| cluster.send_command(&writer, "CONFIG GET sharded-database").ends_with("1]");
    assert!((0..1000).any(has_number));
    assert_eq!(cluster.send_command(&writer, "MSET k v n 1 out v old v\nRPUSH list v"), "OK\n1");
    let sent = Vec::from_iter(
        connections
            .iter()
            .zip(cases)
            .map(|(it, (commands, _))| cluster.spawn_command(it, commands)),
    );
    cluster.wait(20 * MS);
    cluster.heal();
    let replies = Vec::from_iter(sent.iter().map(|it| cluster.wait_task(it)));
    assert_eq!(replies, cases.map(|(_, expected)| expected));
    assert_eq!(cluster.wait_task(&sharding), Ok(()));
}

#[test]
fn sharding_and_the_creation_of_that_database_exclude_each_other() {
    for is_write_first in [true, false] {
        let mut cluster = Cluster::builder(3).config(standalone()).build(6901);
        let controller = cluster.controller_leader();
        let writer = connect(&mut cluster, 2, 1);
        // Both requests pass their checks before either one is proposed.
        cluster.hold_tasks_at(controller, Failpoint::BeforeMapChange);
        let early = is_write_first.then(|| cluster.spawn_command(&writer, "SET k v"));
        cluster.wait(100 * MS);
        let sharding = cluster.request_database_settings(3, "sharded_database=1");
        cluster.wait(100 * MS);
        let write = early.unwrap_or_else(|| cluster.spawn_command(&writer, "SET k v"));
        cluster.wait(100 * MS);
        cluster.resume(controller);
        assert_eq!(cluster.wait_task(&write), "OK");
        let refusal = cluster.wait_task(&sharding).err();
        cluster.wait_stable();
        assert_eq!(refusal.is_some_and(|it| it.contains("choose another number")), is_write_first);
        assert_eq!(cluster.leaders_in(1, "k").len(), usize::from(is_write_first));
        (1..=3).for_each(|node| assert_eq!(send(&mut cluster, (node, 1), "GET k"), "v"));
    }
}

#[test]
fn connections_that_have_selected_the_number_continue() {
    let mut cluster = Cluster::builder(3).config(standalone()).build(6902);
    let [open, crossing, blocked, tracking] =
        [1, 2, 3, 1].map(|node| connect(&mut cluster, node, 1));
    cluster.send_command(&open, "MULTI\nINCR n");
    cluster.send_command(&crossing, "MULTI\nINCR a\nINCR b");
    cluster.send_command(&tracking, "CLIENT TRACKING ON BCAST PREFIX n");
    let read = cluster.spawn_command(&blocked, "XREAD BLOCK 0 STREAMS s 0");
    cluster.wait(100 * MS);
    while cluster.receive_push(&tracking, SECOND).is_some() {}
    assert_eq!(cluster.shard(2, 1), Ok(()));
    assert_eq!(cluster.receive_push(&tracking, SECOND).unwrap(), "[invalidate nil]");
    assert_eq!(cluster.send_command(&open, "INCR n\nEXEC\nXADD s 1-1 f v"), "QUEUED\n[1 2]\n1-1");
    assert_has(&cluster.send_command(&crossing, "EXEC"), "-CROSSSLOT");
    assert_has(&cluster.wait_task(&read), "1-1");
    let mut pushes = std::iter::from_fn(|| cluster.receive_push(&tracking, SECOND));
    assert!(pushes.any(|it| it == "[invalidate [n]]"));
    assert_eq!(send(&mut cluster, (3, 1), "MGET n a b"), "[2 nil nil]");
}

#[test]
fn a_request_is_refused_with_its_reason_and_can_be_repeated() {
    let mut cluster = Cluster::builder(1).config(standalone()).build(6903);
    send(&mut cluster, (1, 1), "WATCH k");
    send_to_cluster_port(&mut cluster, "SET k v");
    for (query, part) in [
        ("confirm=true", "missing parameter"),
        ("sharded_database=16", "from 1 to 15"),
        ("sharded_database=2&confirm&noeviction_databases=jobs", "noeviction_databases: expected"),
        ("divide_plain_multi=", "expected yes or no"),
        ("sharded_database=0", "choose another number, such as 2"),
        ("sharded_database=1&confirm", "choose another number, such as 2"),
        ("sharded_database=2", "confirm with --yes"),
        ("sharded_database=3&confirm&divide_plain_multi=no&noeviction_databases=0,2", "accepted"),
        ("sharded_database=3", "accepted"),
        ("sharded_database=2&noeviction_databases=none", "database 3 is the sharded one"),
    ] {
        assert_has(&request(&mut cluster, query), part);
    }
    assert_eq!(
        send(
            &mut cluster,
            (1, 3),
            "GET k\nCONFIG GET divide-plain-multi\nCONFIG GET noeviction-databases"
        ),
        "v\n[divide-plain-multi no]\n[noeviction-databases 0,2]"
    );
}

#[test]
fn a_sharded_cluster_and_an_earlier_version_refuse_a_number() {
    let earlier = Config { cluster_version_max: ClusterVersion::new(3), ..standalone() };
    for (config, part) in
        [(Config::default(), "database 0 is the sharded"), (earlier, "hoard upgrade")]
    {
        assert_has(&Cluster::builder(1).config(config).build(6904).shard(1, 1).unwrap_err(), part);
    }
}

#[test]
fn commands_that_name_a_database_use_the_number() {
    let mut cluster = sharded(3, 6905);
    for node in 1..=3 {
        for (database, commands, end) in [
            (0, "SET job 1\nMULTI\nSELECT 1\nSET a 1\nEXEC\nGET a", "[OK OK]\n1"),
            (1, "MULTI\nCOPY a {a}2 DB 1\nCLIENT SETNAME x\nEXEC", "[1 OK]"),
            (1, "MULTI\nCOPY a {a}3 DB 0\nEXEC\nEXISTS {a}3", "any-key port]\n0"),
            (1, "EVAL return(redis.call('select',1)) 1 a", "OK"),
            (1, "EVAL return(redis.pcall('select',0)) 1 a", "replicated separately"),
            (0, "COPY job b DB 1\nMOVE job 1\nDBSIZE", "1\n1\n0"),
            (1, "MOVE job 0\nCOPY a a DB 0\nDBSIZE", "1\n1\n3"),
        ] {
            let replies = send(&mut cluster, (node, database), commands);
            assert!(replies.ends_with(end), "{commands}: {replies}");
        }
        let info = send(&mut cluster, (node, 1), "INFO keyspace\nCLIENT LIST\nMEMORY STATS");
        for part in ["db0:keys=2,", "db1:keys=3,", " db=1 ", " db.1 "] {
            assert_has(&info, part);
        }
        assert_eq!(
            send(
                &mut cluster,
                (node, 1),
                "FLUSHDB\nINCR a\nSELECT 0\nDBSIZE\nFLUSHALL\nSELECT 1\nDBSIZE"
            ),
            "OK\n1\nOK\n2\nOK\nOK\n0"
        );
    }
}

#[test]
fn the_cluster_port_has_one_database_under_both_numbers() {
    let mut cluster = sharded(3, 6906);
    let setting = cluster.send_once(1, "CONFIG GET cluster-announce-ip");
    let ip = setting.trim_end_matches(']').rsplit(' ').next().unwrap();
    let migrate = format!("MIGRATE {ip} 6379 a 0 1000 REPLACE");
    for key in ["a", "b", "c"] {
        let commands = format!("SELECT 1\nMULTI\nSET {key} v\nEXEC");
        assert_eq!(send_to_cluster_port(&mut cluster, &commands), "OK\nOK\nQUEUED\n[OK]");
    }
    for (command, part) in [
        ("MOVE a 0", "-ERR source and destination objects are the same"),
        ("COPY a a DB 0 REPLACE", "-ERR source and destination objects are the same"),
        (&migrate, "the selected database of this cluster"),
        ("INFO keyspace", "Keyspace\r\ndb1:keys=3,"),
    ] {
        assert_has(&send_to_cluster_port(&mut cluster, &format!("SELECT 1\n{command}")), part);
    }
}

#[test]
fn notifications_and_monitors_use_the_number() {
    let mut cluster = sharded(3, 6907);
    let [subscriber, monitor] = [1, 2].map(|node| connect(&mut cluster, node, 0));
    cluster.send_command(&subscriber, "CONFIG SET notify-keyspace-events E$");
    cluster.send_without_reply(&subscriber, "PSUBSCRIBE __key*");
    cluster.receive_push(&subscriber, SECOND).unwrap();
    let writer = connect(&mut cluster, 3, 1);
    assert_eq!(cluster.send_command(&monitor, "MONITOR"), "OK");
    cluster.wait(SECOND);
    cluster.send_command(&writer, "EVAL return(redis.call('set','k','v')) 1 k");
    assert_has(&cluster.receive_push(&subscriber, SECOND).unwrap(), "__keyevent@1__:set k");
    cluster.wait(SECOND);
    // The two lines precede the replies.
    let lines = cluster.send_command(&monitor, "PING\nPING");
    assert!(lines.contains("[1 lua]") && lines.matches(" [1 ").count() == 2, "{lines}");
}

#[test]
fn near_reads_hit_and_see_the_writes_of_their_node() {
    let mut cluster = sharded(3, 6908);
    let reader = connect(&mut cluster, 1, 1);
    cluster.send_command(&reader, "CLIENT NEAR ON\nSET a 1\nSET b 1\nSET c 1");
    cluster.wait_until("a read is a near hit", |it| {
        assert_eq!(it.send_command(&reader, "GET a\nGET b\nGET c"), "1\n1\n1");
        it.metric(1, "hoard_near_hits_total") > 1
    });
    assert_eq!(
        cluster
            .send_command(&reader, "SELECT 0\nMGET a b c\nSELECT 1\nFLUSHDB\nGET a\nGET b\nGET c"),
        "OK\n[nil nil nil]\nOK\nOK\nnil\nnil\nnil"
    );
}
