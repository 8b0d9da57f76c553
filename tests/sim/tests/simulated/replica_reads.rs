//! Reads from followers. Most clusters have the longest bound, so that no expiry of a proof hides a broken rule.

use std::time::Duration;

use scatterhoard_node::DatabaseSet;
use scatterhoard_node::settings::Config;
use scatterhoard_sim::{Cluster, ClusterBuilder, Connection, Port};
use scatterhoard_store::Policy;

use super::databases::{leader_of, send};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const LONGEST_BOUND: Duration = Duration::from_secs(60);

/// Three nodes with `--replica-reads 1`, and a client of database 1 at one of its followers.
struct Setup {
    cluster: Cluster,
    leader: usize,
    follower: usize,
    reader: Connection,
}

fn listed() -> DatabaseSet {
    DatabaseSet::new([1]).expect("it is a database")
}

fn builder(near_staleness_max: Duration) -> ClusterBuilder {
    let config = Config { replica_reads: listed(), near_staleness_max, ..Config::default() };
    Cluster::builder(3).config(config).partitions(1).replace_after(60 * SECOND)
}

impl Setup {
    fn new(builder: ClusterBuilder, seed: u64) -> Self {
        let mut cluster = builder.build(seed);
        assert_eq!(send(&mut cluster, (1, 1), "SET k 1"), "OK");
        let leader = leader_of(&mut cluster, 1);
        let follower = 1 + leader % 3;
        let reader = cluster.open_connection(follower, Port::AnyKey);
        assert_eq!(cluster.send_command(&reader, "SELECT 1"), "OK");
        Self { cluster, leader, follower, reader }
    }

    fn send(&mut self, commands: &str) -> String {
        self.cluster.send_command(&self.reader, commands)
    }

    fn local_count(&mut self) -> u64 {
        self.cluster.metric(self.follower, "hoard_replica_reads_total")
    }

    fn forwarded_count(&mut self, reason: &str) -> u64 {
        let name = format!("hoard_replica_reads_forwarded_total{{reason=\"{reason}\"}}");
        self.cluster.metric(self.follower, &name)
    }

    /// Returns true if the follower answers a read, at the latest when it is sent for the third time.
    #[track_caller]
    fn is_local(&mut self, command: &str, reply: &str) -> bool {
        let before = self.local_count();
        for _ in 0..3 {
            assert_eq!(self.send(command), reply, "{command}");
        }
        self.local_count() > before
    }

    /// Cuts the follower off. It has answered `GET k` just before.
    fn isolate(&mut self) {
        assert!(self.is_local("GET k", "1"));
        self.cluster.isolate(self.follower);
    }
}

#[test]
fn a_follower_answers_the_listed_reads_and_forwards_the_others() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_301);
    it.send("HSET h f v\nRPUSH l a\nSADD s a\nZADD z 1 a\nXADD x 1-1 f v\nPFADD p a");
    for (command, reply, is_local) in [
        ("GET k", "1", true),
        ("MGET k none", "[1 nil]", true),
        ("EXISTS k h none", "2", true),
        ("HGET h f", "v", true),
        ("LRANGE l 0 -1", "[a]", true),
        ("SINTER s s", "[a]", true),
        ("ZRANK z a", "0", true),
        ("PFCOUNT p", "1", true),
        ("TTL k", "-1", false),
        ("TOUCH k", "1", false),
        ("XLEN x", "1", false),
        ("SSCAN s 0", "[0 [a]]", false),
        ("EVAL_RO return(redis.call('GET',KEYS[1])) 1 k", "1", false),
        ("MULTI\nGET k\nEXEC", "OK\nQUEUED\n[1]", false),
    ] {
        assert_eq!(it.is_local(command, reply), is_local, "{command}");
    }
    assert_eq!(it.forwarded_count("command"), 12);
    assert_eq!(it.send("TTL k\nGET k"), "-1\n1");
    assert_eq!(it.forwarded_count("pipeline"), 1);
}

#[test]
fn the_database_and_client_near_select_the_followers() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_302);
    for (setup, is_local) in [
        ("CLIENT NEAR OFF", false),
        ("SELECT 0\nSELECT 1", false),
        ("RESET\nSELECT 1", true),
        ("WATCH k", false),
        ("UNWATCH", true),
        ("HELLO 3\nCLIENT TRACKING ON", false),
        ("CLIENT TRACKING OFF\nREADONLY", true),
    ] {
        assert!(!it.send(setup).starts_with('-'), "{setup}");
        assert_eq!(it.is_local("GET k", "1"), is_local, "{setup}");
    }
    it.follower = 1 + it.cluster.leader_of("k") % 3;
    it.reader = it.cluster.open_connection(it.follower, Port::AnyKey);
    assert!(!it.is_local("GET k", "nil"));
    assert_eq!(it.send("CLIENT NEAR REPLICA"), "OK");
    assert!(it.is_local("GET k", "nil"));
}

#[test]
fn a_client_reads_its_own_writes_also_if_the_log_of_its_node_is_late() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_304);
    for (write, reply) in [
        ("SET k 2", "2"),
        ("EVAL redis.call('SET',KEYS[1],3) 1 k", "3"),
        ("FLUSHDB", "nil"),
        ("HOARD.INVALIDATE PREFIX k", "nil"),
        ("MOVE k 2", "nil"),
    ] {
        // A large entry takes longer to arrive than the response to a write.
        for round in 0..10 {
            send(&mut it.cluster, (it.leader, 2), "DEL k");
            it.send("SET k 1");
            it.cluster.wait(50 * MS);
            assert!(it.is_local("GET k", "1"));
            let writer = it.cluster.open_connection(it.leader, Port::AnyKey);
            let filler = format!("SELECT 1\nSET other {}", "v".repeat(round * 20_000));
            it.cluster.spawn_command(&writer, &filler);
            assert!(!it.send(write).starts_with('-'), "{write}");
            assert_eq!(it.send("GET k"), reply, "{write}");
        }
    }
}

#[test]
fn a_cut_off_follower_answers_only_within_the_bound() {
    let it = &mut Setup::new(builder(SECOND), 12_305);
    it.isolate();
    assert_eq!(send(&mut it.cluster, (it.leader, 1), "SET k 2"), "OK");
    assert_eq!(it.send("GET k"), "1");
    it.cluster.wait(SECOND);
    assert!(it.send("GET k").starts_with("-CLUSTERDOWN"));
}

/// Leaves the follower and its leader in a minority, and writes `k` at the others.
fn depose_leader(near_staleness_max: Duration) -> Setup {
    let config = Config { replica_reads: listed(), near_staleness_max, ..Config::default() };
    let builder = Cluster::builder(5).config(config).replicas(5).partitions(1);
    let mut it = Setup::new(builder.replace_after(60 * SECOND), 12_312);
    assert!(it.is_local("GET k", "1"));
    let minority = [it.leader, it.follower];
    let majority = Vec::from_iter((1..=5).filter(|node| !minority.contains(node)));
    it.cluster.split(&minority, &majority);
    while send(&mut it.cluster, (majority[0], 1), "SET k 2") != "OK" {}
    it.cluster.wait(200 * MS);
    it
}

#[test]
fn a_deposed_leader_keeps_no_follower_fresh() {
    let mut it = depose_leader(200 * MS);
    for _ in 0..3 {
        assert!(it.send("GET k").starts_with("-CLUSTERDOWN"));
    }
}

#[test]
fn a_response_without_a_position_ends_the_proofs() {
    let mut it = depose_leader(LONGEST_BOUND);
    assert_eq!(it.send("GET k"), "1");
    for read in ["TTL k", "GET k"] {
        assert!(it.send(read).starts_with("-CLUSTERDOWN"), "{read}");
    }
}

#[test]
fn a_response_that_takes_longer_than_the_bound_proves_nothing() {
    let it = &mut Setup::new(builder(100 * MS), 12_313);
    it.cluster.slow_down(it.follower, 60 * MS);
    assert!(!it.is_local("GET k", "1"));
}

#[test]
fn a_follower_that_is_beyond_the_last_response_asks_again() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_314);
    assert!(it.is_local("GET k", "1"));
    assert_eq!(send(&mut it.cluster, (it.leader, 1), "SET other 1"), "OK");
    it.cluster.wait(SECOND);
    assert!(it.is_local("GET k", "1"));
    assert_eq!(it.forwarded_count("position"), 1);
}

#[test]
fn a_follower_shows_no_part_of_a_snapshot() {
    let it = &mut Setup::new(builder(LONGEST_BOUND).log_bytes_max(1 << 10), 12_315);
    // Their slots are in the first and in the last quarter.
    assert_eq!(it.send("MSET b 1 a 1"), "OK");
    it.cluster.wait(SECOND);
    it.isolate();
    let writer = it.cluster.open_connection(it.leader, Port::AnyKey);
    it.cluster.send_command(&writer, "SELECT 1");
    for key in 0..400 {
        let set = format!("SET filler:{key} {}", "v".repeat(30_000));
        assert_eq!(it.cluster.send_command(&writer, &set), "OK");
    }
    assert_eq!(it.cluster.send_command(&writer, "MSET b 2 a 2"), "OK");
    it.cluster.heal();
    loop {
        match it.send("MGET b a").as_str() {
            "[2 2]" => break,
            reply => assert!(reply == "[1 1]" || reply.starts_with("-CLUSTERDOWN"), "{reply}"),
        }
    }
}

#[test]
fn a_write_without_a_response_ends_the_local_reads() {
    for write in ["SET k 2", "FLUSHDB"] {
        let it = &mut Setup::new(builder(LONGEST_BOUND), 12_306);
        assert!(it.is_local("GET k", "1"));
        for other in (1..=3).filter(|&node| node != it.follower) {
            it.cluster.cut(other, it.follower);
        }
        assert!(it.send(write).starts_with("-INDOUBT"), "{write}");
        assert_ne!(send(&mut it.cluster, (it.leader, 1), "GET k"), "1", "{write}");
        assert!(it.send("GET k").starts_with("-CLUSTERDOWN"), "{write}");
    }
}

#[test]
fn replies_without_a_position_end_the_proofs() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_311);
    for (command, reply) in [("BLPOP none 0.01", "nil"), ("MOVE none 0", "0"), ("TTL none", "-2")] {
        assert!(it.is_local("GET k", "1"));
        let before = it.forwarded_count("no_proof");
        assert_eq!(it.send(command), reply);
        assert_eq!(it.send("GET k"), "1");
        let has_position = command.starts_with("TTL");
        assert_eq!(it.forwarded_count("no_proof") == before, has_position, "{command}");
    }
}

#[test]
fn a_follower_neither_returns_a_key_after_its_deadline_nor_expires_it() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_307);
    assert_eq!(it.send("SET t 1 PX 1000\nHSETEX h PX 1000 FIELDS 1 f 1"), "OK\n1");
    assert!(it.is_local("GET t", "1") && it.is_local("HGET h f", "1"));
    it.isolate();
    assert_eq!(send(&mut it.cluster, (it.leader, 1), "PERSIST t"), "1");
    it.cluster.wait(SECOND);
    assert_eq!(it.send("GET k"), "1");
    for read in ["GET t", "HGET h f"] {
        assert!(it.send(read).starts_with("-CLUSTERDOWN"), "{read}");
    }
}

#[test]
fn a_read_after_a_write_makes_the_follower_apply_it() {
    let it = &mut Setup::new(builder(LONGEST_BOUND), 12_308);
    for value in 2..20 {
        assert_eq!(it.send(&format!("SET k {value}")), "OK");
        assert!(it.is_local("GET k", &value.to_string()));
    }
}

#[test]
fn a_failover_takes_no_longer_and_the_followers_answer_again() {
    let failover_time = |setup: &str| {
        let it = &mut Setup::new(builder(200 * MS), 12_309);
        it.send(setup);
        for value in 2..10 {
            it.send(&format!("SET k {value}\nGET k"));
        }
        it.cluster.crash(it.leader);
        let start = it.cluster.elapsed();
        while it.send("GET k\nTTL k") != "9\n-1" {}
        let time = it.cluster.elapsed() - start;
        let leader = it.cluster.leaders_in(1, "k")[0].0;
        it.follower = 6 - it.leader - leader;
        it.reader = it.cluster.open_connection(it.follower, Port::AnyKey);
        it.send("SELECT 1");
        assert!(it.is_local("GET k", "9"));
        time
    };
    // Elections begin at random times.
    assert!(failover_time("PING") < failover_time("CLIENT NEAR OFF") + 200 * MS);
}

#[test]
fn local_hits_are_uses_at_the_leader_unless_the_client_forbids_that() {
    for (setup, is_use) in [("PING", true), ("CLIENT NO-TOUCH ON", false)] {
        let builder = builder(LONGEST_BOUND).maxmemory(64 << 20, Policy::AllKeysLru);
        let it = &mut Setup::new(builder, 12_310);
        it.send(setup);
        assert!(it.is_local("GET k", "1"));
        let before = it.local_count();
        for _ in 0..40 {
            assert_eq!(it.send("GET k"), "1");
            it.cluster.wait(200 * MS);
        }
        assert_eq!(it.local_count(), before + 40);
        let idle: u32 = it.send("OBJECT IDLETIME k").parse().unwrap();
        assert_eq!(idle < 3, is_use, "{setup}: {idle}");
    }
}
