//! Every command on collections does little work per turn of the event loop, however many elements it has.

use std::collections::BTreeSet;

use scatterhoard_resp::Value;
use scatterhoard_sim::{Cluster, Connection};
use scatterhoard_store::SHORT_READ_ELEMENTS_MAX;

use super::{SECOND, connect, fill, leader_of};

/// Elements of the hash, the set and the sorted sets.
const MAP_COUNT: usize = 40_000;

/// Elements of the lists and the stream, which are faster to search.
const SEQUENCE_COUNT: usize = 90_000;

/// Elements that a tick may process: two attempts of a read, which are given up.
const TURN_WORK_MAX: usize = 2 * SHORT_READ_ELEMENTS_MAX;

/// A line has the source of the copy `{t}k`, a command, and the summary of its reply. `…` stands for 20,000 names, `=…`
/// for as many pairs.
const HASHES: &str = "
    h HGETALL {t}k > 80000 items|h HKEYS {t}k > 40000 items|h HVALS {t}k > 40000 items|h HLEN {t}k > 40000
    h HRANDFIELD {t}k 39000 WITHVALUES > 78000 items|h HRANDFIELD {t}k -50000 > 50000 items
    h HSCAN {t}k 0 COUNT 100000 MATCH x* > 2 items|h HMGET {t}k … > 20000 items|h HGET {t}k 1 > text
    h HEXISTS {t}k 1 > 1|h HSTRLEN {t}k 1 > 1|h HSET {t}k =… > 0|h HMSET {t}k =… > OK|h HSETNX {t}k 1 1 > 0
    h HSETEX {t}k EX 100 FIELDS 20000 =… > 1|h HDEL {t}k … > 20000|h HINCRBY {t}k 1 1 > 2
    h HINCRBYFLOAT {t}k 1 1 > text|h HGETDEL {t}k FIELDS 20000 … > 20000 items
    h HGETEX {t}k EX 100 FIELDS 20000 … > 20000 items|h HEXPIRE {t}k 100 FIELDS 20000 … > 20000 items
    h HPEXPIRE {t}k 100000 FIELDS 1 1 > 1 items|h HEXPIREAT {t}k 1 FIELDS 1 1 > 1 items
    h HPEXPIREAT {t}k 1 FIELDS 1 1 > 1 items|h HPERSIST {t}k FIELDS 20000 … > 20000 items
    h HTTL {t}k FIELDS 20000 … > 20000 items|h HPTTL {t}k FIELDS 1 1 > 1 items
    h HEXPIRETIME {t}k FIELDS 1 1 > 1 items|h HPEXPIRETIME {t}k FIELDS 1 1 > 1 items
    h DUMP {t}k > text|h RENAME {t}k other > OK|h COPY {t}k other REPLACE > 1|h DEL {t}k > 1";

const LISTS: &str = "
    l LRANGE {t}k 0 -1 > 90000 items|l LLEN {t}k > 90000|l LINDEX {t}k 45000 > text|l LSET {t}k 45000 x > OK
    l LPOS {t}k 1 COUNT 0 > 45000 items|l LPOS {t}k x > nil|w LINSERT {t}k AFTER x y > -1|w LREM {t}k 1 x > 0
    l LREM {t}k 0 1 > 45000|l LTRIM {t}k 40000 40001 > OK|l LPOP {t}k 80000 > 80000 items
    l RPOP {t}k 80000 > 80000 items|l LMPOP 1 {t}k LEFT COUNT 80000 > 2 items
    l BLMPOP 0 2 none {t}k LEFT COUNT 80000 > 2 items|l LPUSH {t}k … > 110000|l RPUSH {t}k … > 110000
    l LPUSHX {t}k … > 110000|l RPUSHX {t}k … > 110000|l BLPOP {t}k 0 > 2 items|l BRPOP {t}k 0 > 2 items
    l LMOVE {t}k {t}k LEFT LEFT > text|l BLMOVE {t}k {t}k LEFT LEFT 0 > text|l RPOPLPUSH {t}k {t}k > text
    l BRPOPLPUSH {t}k {t}k 0 > text|l SORT {t}k > 90000 items|l SORT_RO {t}k BY w* GET w* > 90000 items
    l SORT {t}k STORE {t}d > 90000|l SORT {t}k BY w* STORE other > 90000";

const SETS: &str = "
    s SMEMBERS {t}k > 40000 items|s SCARD {t}k > 40000|s SISMEMBER {t}k 1 > 1|s SMISMEMBER {t}k … > 20000 items
    s SRANDMEMBER {t}k 39000 > 39000 items|s SSCAN {t}k 0 COUNT 100000 > 2 items|s SADD {t}k … > 0
    s SREM {t}k … > 20000|s SPOP {t}k 39000 > 39000 items|s SMOVE {t}k {t}k 1 > 1
    s SINTER {t}k s > 40000 items|s SUNION {t}k s > 40000 items|s SDIFF {t}k s > 0 items
    s SINTERCARD 2 {t}k s > 40000|s SINTERSTORE {t}d {t}k {t}k > 40000|s SUNIONSTORE other {t}k s > 40000
    s SDIFFSTORE {t}d {t}k {t}k > 0";

const SORTED_SETS: &str = "
    z ZRANGE {t}k 0 -1 WITHSCORES > 80000 items|z ZREVRANGE {t}k 0 -1 > 40000 items|z ZCARD {t}k > 40000
    z ZRANGEBYSCORE {t}k -inf +inf > 40000 items|z ZREVRANGEBYSCORE {t}k +inf -inf > 40000 items
    z ZRANGEBYLEX {t}k - + > 40000 items|z ZREVRANGEBYLEX {t}k + - > 40000 items|z ZCOUNT {t}k 1 +inf > 39999
    z ZLEXCOUNT {t}k [0 + > 40000|z ZRANGEBYLEX {t}k [0 + > 40000 items|z ZREMRANGEBYLEX {t}k [0 + > 40000
    z ZLEXCOUNT {t}k - + > 40000|z ZSCORE {t}k 1 > text|z ZMSCORE {t}k … > 20000 items|z ZRANK {t}k 7 > 7
    z ZREVRANK {t}k 0 > 39999|z ZRANDMEMBER {t}k 39000 > 39000 items|z ZSCAN {t}k 0 COUNT 100000 > 2 items
    z ZADD {t}k =… > 0|z ZINCRBY {t}k 1 1 > text|z ZREM {t}k … > 20000|z ZREMRANGEBYRANK {t}k 1 -1 > 39999
    z ZREMRANGEBYSCORE {t}k -inf (39000 > 39000|e ZREMRANGEBYLEX {t}k (0 + > 39999
    z ZPOPMIN {t}k 39000 > 78000 items|z ZPOPMAX {t}k 39000 > 78000 items|z ZMPOP 1 {t}k MIN COUNT 39000 > 2 items
    z BZMPOP 0 2 none {t}k MAX COUNT 39000 > 2 items|z BZPOPMIN {t}k 0 > 3 items|z BZPOPMAX {t}k 0 > 3 items
    z ZUNION 2 {t}k s > 40000 items|z ZINTER 2 {t}k s > 40000 items|z ZDIFF 2 {t}k s > 0 items
    z ZINTERCARD 2 {t}k s > 40000|z ZUNIONSTORE {t}d 2 {t}k {t}k > 40000|z ZINTERSTORE other 2 {t}k s > 40000
    z ZDIFFSTORE {t}d 1 {t}k > 40000|z ZRANGESTORE {t}d {t}k 0 -1 > 40000
    g GEOSEARCH {t}k FROMMEMBER 1 BYRADIUS 500 km ASC WITHCOORD > 40000 items
    g GEOSEARCHSTORE {t}d {t}k FROMMEMBER 1 BYBOX 900 900 km > 40000|g GEOADD {t}k 1 1 new > 1
    g GEORADIUS {t}k 0 0 500 km STORE other > 40000|g GEORADIUS_RO {t}k 0 0 500 km > 40000 items
    g GEORADIUSBYMEMBER {t}k 1 500 km > 40000 items|g GEORADIUSBYMEMBER_RO {t}k 1 500 km COUNT 1 > 1 items
    g GEOPOS {t}k … > 20000 items|g GEOHASH {t}k … > 20000 items|g GEODIST {t}k 1 2 > text";

const STREAMS: &str = "
    x XRANGE {t}k - + > 90000 items|x XREVRANGE {t}k + - > 90000 items|x XLEN {t}k > 90000
    x XREAD BLOCK 0 STREAMS {t}k 0 > 1 items|x XADD {t}k MAXLEN 5 * f v > text|x XTRIM {t}k MAXLEN 5 > 89995
    x XDEL {t}k … > 19999|x XSETID {t}k 100000 > OK|x XREADGROUP GROUP new c STREAMS {t}k > > 1 items
    x XREADGROUP GROUP g c STREAMS {t}k 0 > 1 items|x XPENDING {t}k g - + 100000 > 90000 items
    x XPENDING {t}k g IDLE 9999999 - + 1 > 0 items|x XACK {t}k g … > 19999|x XCLAIM {t}k g d 0 … > 19999 items
    x XAUTOCLAIM {t}k g d 0 0 COUNT 90000 > 3 items|x XINFO STREAM {t}k FULL COUNT 0 > 18 items
    x DUMP {t}k > text|x XGROUP DELCONSUMER {t}k g c > 90000|x XGROUP DESTROY {t}k g > 1
    x XDELEX {t}k DELREF IDS 20000 … > 20000 items|x XACKDEL {t}k g IDS 20000 … > 20000 items
    x XTRIM {t}k MAXLEN 5 DELREF > 89995|x XADD {t}k DELREF MINID 80000 * f v > text|x XTRIM {t}k MAXLEN 5 ACKED > 0";

fn lines(catalog: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    catalog.split(['\n', '|']).filter_map(|line| {
        let (source, rest) = line.trim().split_once(' ')?;
        let (command, summary) = rest.rsplit_once(" > ").expect(line);
        Some((source, command, summary))
    })
}

fn summary(reply: &Value) -> String {
    match reply {
        Value::Array(items) => format!("{} items", items.len()),
        Value::Integer(number) => number.to_string(),
        Value::Simple(text) | Value::Error(text) => text.clone(),
        Value::Null => "nil".to_owned(),
        _ => "text".to_owned(),
    }
}

fn create(cluster: &mut Cluster, connection: &Connection, key: &str) {
    let mut add = |command: &str, count, words: fn(usize) -> String| {
        fill(cluster, connection, (&format!("{command} {key}"), count), words);
    };
    match key {
        "h" => add("HSET", MAP_COUNT, |at| format!("{at} {at}")),
        "s" => add("SADD", MAP_COUNT, |at| at.to_string()),
        "z" => add("ZADD", MAP_COUNT, |at| format!("{at} {at}")),
        "e" => add("ZADD", MAP_COUNT, |at| format!("0 {at}")),
        "g" => add("GEOADD", MAP_COUNT, |at| format!("0.{at:05} 0 {at}")),
        "l" => add("RPUSH", SEQUENCE_COUNT, |at| (at % 2).to_string()),
        "w" => add("RPUSH", SEQUENCE_COUNT, |at| format!("{at:064}")),
        _ => {
            let add = |at| format!("XADD x {} f v", at + 1);
            cluster.send_command_per_key(connection, 0..SEQUENCE_COUNT, add);
            let groups =
                "XGROUP CREATE x new 0\nXGROUP CREATE x g 0\nXREADGROUP GROUP g c STREAMS x >";
            assert!(cluster.send_command(connection, groups).starts_with("OK\nOK\n[[x"));
        }
    }
}

/// Sends the commands through all nodes in turn, and every fourth one in a transaction.
fn check(catalog: &str, keys: &[&str]) {
    let mut cluster = Cluster::builder(3).build(3220);
    let connections = [1, 2, 3].map(|node| connect(&mut cluster, node, 1));
    connections.iter().for_each(|it| drop(cluster.send_command(it, "HELLO 2")));
    keys.iter().for_each(|key| create(&mut cluster, &connections[0], key));
    leader_of(&mut cluster, 1);
    let names: Vec<_> = (0..20_000).map(|at: usize| at.to_string()).collect();
    for (number, (source, command, expected)) in lines(catalog).enumerate() {
        let connection = &connections[number % 3];
        let mut words = Vec::new();
        for word in command.split(' ') {
            match word {
                "…" => words.extend(names.iter().map(String::as_bytes)),
                "=…" => words.extend(names.iter().flat_map(|name| [name.as_bytes(); 2])),
                _ => words.push(word.as_bytes()),
            }
        }
        let copy = format!("COPY {source} {{t}}k REPLACE");
        assert_eq!(cluster.send_command(connection, &copy), "1");
        // A list of small numbers is short enough to pass through the log.
        cluster.wait(SECOND / 4);
        cluster.take_turn_work_max();
        let is_queued = number % 4 == 3 && cluster.send_command(connection, "MULTI") == "OK";
        let mut reply = cluster.send_binary_command(connection, &words).expect(command);
        if is_queued {
            reply = match cluster.send_binary_command(connection, &[b"EXEC"]) {
                Some(Value::Array(mut replies)) => replies.remove(0),
                other => panic!("{command}: {other:?}"),
            };
        }
        assert_eq!(summary(&reply), expected, "{command}");
        cluster.wait(SECOND / 4);
        let work = cluster.take_turn_work_max();
        assert!(work <= TURN_WORK_MAX, "{command} processes {work} elements in one turn");
    }
    cluster.wait_converged();
}

#[test]
fn hashes() {
    check(HASHES, &["h"]);
}

#[test]
fn lists() {
    check(LISTS, &["l", "w"]);
}

#[test]
fn sets() {
    check(SETS, &["s"]);
}

#[test]
fn sorted_sets() {
    check(SORTED_SETS, &["s", "z", "e", "g"]);
}

#[test]
fn streams() {
    check(STREAMS, &["x"]);
}

#[test]
fn the_catalog_has_every_command_on_collections() {
    let all = [HASHES, LISTS, SETS, SORTED_SETS, STREAMS].into_iter().flat_map(lines);
    let known: BTreeSet<_> = all.filter_map(|it| it.1.split(' ').next()).collect();
    let mut cluster = Cluster::builder(1).build(3221);
    let connection = connect(&mut cluster, 1, 0);
    for category in ["hash", "list", "set", "sortedset", "geo", "stream"] {
        let list = format!("COMMAND LIST FILTERBY ACLCAT {category}");
        let names = cluster.send_command(&connection, &list).to_uppercase();
        for name in names.trim_matches(['[', ']']).split(' ') {
            assert!(
                known.contains(name.split('|').next().unwrap()),
                "{name} is not in the catalog"
            );
        }
    }
}
