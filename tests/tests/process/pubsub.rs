//! Differential tests of pub/sub commands and of keyspace notifications against `redis-server`.

use scatterhoard_tests::process::differential::{Pair, Request, Script};

fn script(lines: &str) -> Script {
    Script { requests: lines.split("; ").map(Request::parse).collect(), write_sizes: Vec::new() }
}

const COMMANDS: &str = "UNSUBSCRIBE; PUNSUBSCRIBE; SUNSUBSCRIBE; SUBSCRIBE a b a; PSUBSCRIBE a* ?; SSUBSCRIBE a s; \
    PING; PING x; GET a; PUBLISH none m; SPUBLISH b m; PUBSUB NUMSUB a c; PUBSUB NUMSUB; PUBSUB NUMPAT; \
    PUBSUB CHANNELS [b]; PUBSUB CHANNELS a b; PUBSUB SHARDCHANNELS s*; PUBSUB SHARDNUMSUB s b; PUBSUB NO; \
    UNSUBSCRIBE b c; UNSUBSCRIBE; UNSUBSCRIBE; PUNSUBSCRIBE ?; PUNSUBSCRIBE; GET a; SUNSUBSCRIBE s; RESET; \
    PUBSUB SHARDCHANNELS; COMMAND GETKEYS SPUBLISH a m; CONFIG SET notify-keyspace-events q; \
    CONFIG SET client-output-buffer-limit pubsub";

const WRITES: &str = "SET a 1; SET a 2 NX GET; SET a 2 XX EX 100; SET a 3 KEEPTTL; SET b 1 XX; SETNX b 1; \
    GETSET b x; INCR b; DECR a; INCR n; INCRBYFLOAT f 1.5; APPEND p x; SETRANGE r 1 x; SETRANGE r 1 \"\"; \
    GETEX a PERSIST; GETEX a PERSIST; GETEX a EX 100; GETEX no EX 100; EXPIRE a 50 GT; EXPIRE a 50; PERSIST a; \
    PERSIST a; EXPIRE a -1; GETEX b EXAT 1; GETDEL n; GETDEL n; MSET {t}a 1 {t}b 2 {t}a 3; MSETNX {t}a 1 {t}c 1; \
    MSETNX {t}c 1; RENAME {t}a {t}b; RENAME {t}b {t}b; RENAMENX {t}b {t}c; RENAMENX {t}b {t}d; COPY {t}c {t}d; \
    COPY {t}c {t}d REPLACE; COPY {t}c {t}e; DEL {t}c {t}no {t}c {t}d; UNLINK {t}e; \
    PFADD {t}h a; PFADD {t}h a; PFMERGE {t}i {t}h; PFMERGE {t}i; FLUSHALL";

const COLLECTION_WRITES: &str = "HSET h a 1 b 2; HMSET h a 1; HSETNX h a 1; HSETNX h c 1; HINCRBY h a 1; \
    HINCRBYFLOAT h a 1.5; HDEL h no; HDEL h a; HDEL h b c; \
    LPUSHX {t}l a; RPUSH {t}l a b c d e f g h i j; LPUSH {t}l a; RPUSHX {t}l k; LSET {t}l 0 x; LPOP {t}l 0; \
    LINSERT {t}l BEFORE no y; LINSERT {t}l AFTER x y; LREM {t}l 0 no; LREM {t}l 0 y; LTRIM {t}l 0 -2; LPOP {t}l; \
    LTRIM {t}l 0 -1; LTRIM {t}no 0 -1; \
    RPOP {t}l 2; BLPOP {t}no {t}l 1; BRPOP {t}l 1; LMOVE {t}l {t}m LEFT RIGHT; RPOPLPUSH {t}m {t}m; \
    BLMOVE {t}m {t}l RIGHT LEFT 1; LMPOP 2 {t}m {t}l LEFT COUNT 2; BLMPOP 1 1 {t}l RIGHT; LTRIM {t}l 1 0; \
    SADD {t}s 1 2 3; SADD {t}s 1; SREM {t}s no; SREM {t}s 1; SMOVE {t}s {t}t 2; SMOVE {t}s {t}s 3; \
    SUNIONSTORE {t}u {t}s {t}t; SMOVE {t}s {t}u 3; SDIFFSTORE {t}s {t}u {t}t; SINTERSTORE {t}s {t}s {t}t; \
    SINTERSTORE {t}s {t}no; SPOP {t}t; SPOP {t}u 0; SPOP {t}u 5; \
    ZADD {t}z XX 1 a; ZADD {t}z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i; ZADD {t}z 1 a; ZADD {t}z INCR 0.5 a; \
    ZINCRBY {t}z 1 i; ZREM {t}z no; ZREM {t}z a; ZRANGESTORE {t}y {t}z 0 1; ZUNIONSTORE {t}y 2 {t}y {t}z; \
    ZINTERSTORE {t}x 2 {t}y {t}z; ZDIFFSTORE {t}x 2 {t}y {t}z; ZRANGESTORE {t}y {t}no 0 1; $LUA ZPOPMIN {t}z; \
    $LUA ZPOPMAX {t}z 3; $LUA ZMPOP 1 {t}z MAX; ZREMRANGEBYRANK {t}z 0 0; ZREMRANGEBYSCORE {t}z 0 1; \
    ZREMRANGEBYSCORE {t}z 0 5; RENAME {t}z {t}y; COPY {t}y {t}z; ZREMRANGEBYLEX {t}z - +; SET {t}y v; FLUSHALL";

const STREAM_WRITES: &str = "XADD x NOMKSTREAM 1 a 1; XADD x 1 a 1; XADD x 2 a 1; XADD x MAXLEN 2 3 a 1; \
    XTRIM x MAXLEN 5; XGROUP CREATE x g 0; XGROUP CREATECONSUMER x g c; $LUA XREADGROUP GROUP g d STREAMS x >; \
    XACK x g 2; XCLAIM x g c 0 3; XGROUP SETID x g 0; XGROUP DELCONSUMER x g c; XGROUP DESTROY x g; XDEL x 9; \
    XDEL x 2; XTRIM x MINID 9; XSETID x 9; XGROUP CREATE y g $ MKSTREAM; \
    GEOADD {t}g 13 38 a; GEOSEARCHSTORE {t}h {t}g FROMMEMBER a BYRADIUS 1 km; GEORADIUS {t}g 13 38 1 km STORE {t}h; \
    GEORADIUS {t}g 0 0 1 km STORE {t}h; SORT {t}g ALPHA STORE {t}l; SORT {t}no STORE {t}l; FLUSHALL";

#[test]
fn subscriptions_get_the_same_replies_as_from_redis() {
    let pair = Pair::start();
    for version in [2, 3] {
        let script = script(&format!("HELLO {version}; {COMMANDS}"));
        pair.compare(&script).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    }
}

#[test]
fn writes_have_the_same_events_as_in_redis() {
    compare_events(WRITES, &["KEAn", "Eg", "K$x", "A"]);
}

#[test]
fn writes_to_collections_have_the_same_events_as_in_redis() {
    compare_events(COLLECTION_WRITES, &["KEAn", "Eg", "Kh", "Kl", "Ks", "Kz"]);
}

#[test]
fn streams_geo_and_sort_have_the_same_events_as_in_redis() {
    compare_events(STREAM_WRITES, &["KEAn", "Kt", "Kz", "Kl"]);
}

fn compare_events(writes: &str, filters: &[&str]) {
    let pair = Pair::start();
    // Writes to different partitions are concurrent, unless another command separates them.
    let writes = writes.replace("; ", "; PING; ");
    // Redis 7.0 puts the events of some commands inside their replies, unless a script calls them.
    let writes = writes.replace("$LUA", "EVAL redis.call(unpack(ARGV)) 0");
    for filter in filters {
        let [redis, hoard] = pair.pushes(&script(&format!(
            "HELLO 3; CONFIG SET notify-keyspace-events {filter}; PSUBSCRIBE *; {writes}; PUNSUBSCRIBE"
        )));
        assert_eq!(hoard, redis, "{filter}");
    }
}
