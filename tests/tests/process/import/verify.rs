//! `hoard import --verify`.

use scatterhoard_tests::process::Cluster;
use scatterhoard_tests::process::differential::RedisServer;

use super::contents::{Server, fill};
use super::{LIBRARY, any_key, assert_fails, import};

/// A write to the target, its key, and the difference.
const DAMAGES: [(&str, &str, &str); 13] = [
    ("DEL key1", "key1", "only in the source"),
    ("SET extra 1", "extra", "only in the target"),
    ("APPEND key2 x", "key2", "the values differ"),
    ("SET small-list 1", "small-list", "a list in the source, a string in the target"),
    ("PERSIST small-set", "small-set", "the deadline is 4000000000123 in the source, none in"),
    ("RPOPLPUSH large-list large-list", "large-list", "the values differ"),
    ("SREM large-set m1", "large-set", "the values differ"),
    ("ZINCRBY small-zset 1e-9 m1", "small-zset", "the values differ"),
    ("HSET large-hash f1 v2", "large-hash", "the values differ"),
    ("HEXPIRE small-hash 9000 FIELDS 1 f1", "small-hash", "the values differ"),
    ("XACK small-deleted busy 2-1", "small-deleted", "the values differ"),
    ("XGROUP SETID large-deleted idle 0", "large-deleted", "the values differ"),
    ("XDEL large-trimmed 9-1", "large-trimmed", "the values differ"),
];

#[test]
fn a_comparison_finds_each_difference_in_both_directions_and_writes_nothing() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    fill(&mut source);
    assert_fails(&import("-", to, &["--verify"]), 2, "need a running server");
    assert_eq!((import(from, to, &["--verify"]).status, target.number("DBSIZE")), (Some(3), 0));
    let out = import(from, to, &["--replace", "--verify"]).expect_success();
    let count = source.number("DBSIZE");
    assert!(
        out.ends_with(&format!("compared {count} keys: source and target are equal\n")),
        "{out}"
    );
    source.run("PFCOUNT visitors");
    source.run("ACL SETUSER default -dump");
    let _equal_in_parts = import(from, to, &["--verify"]).expect_success();

    let mut lines = vec![
        "database 9: has keys only in the target".to_owned(),
        "function library \"lib\": only in the target".to_owned(),
        format!("keys: {} differences", DAMAGES.len() + 2),
    ];
    Server::open(to, 9).run("SET extra 1");
    target.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    for (write, key, difference) in DAMAGES {
        target.run(write);
        lines.push(format!("differs: key \"{key}\" of database 0: {difference}"));
    }
    let output = import(from, to, &["--verify"]);
    for line in lines {
        assert!(output.status == Some(3) && output.stdout.contains(&line), "{line}: {output:?}");
    }
}

#[test]
fn a_comparison_lists_each_missing_key_among_many_other_differences() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    for number in 0..150 {
        source.run(&format!("MSET missing{number} 1 changed{number} 1"));
        target.run(&format!("SET changed{number} 2"));
    }
    let out = import(from, to, &["--verify"]).stdout;
    assert_eq!(["\"missing", "\"changed"].map(|it| out.matches(it).count()), [150, 100], "{out}");
    assert!(
        out.contains("not listed: 50 differences") && out.ends_with(": 300 differences\n"),
        "{out}"
    );
}
