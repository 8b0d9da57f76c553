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
    let pair = Pair::start();
    // Writes to different partitions are concurrent, unless another command separates them.
    let writes = WRITES.replace("; ", "; PING; ");
    for filter in ["KEAn", "Eg", "K$x", "A"] {
        let [redis, hoard] = pair.pushes(&script(&format!(
            "HELLO 3; CONFIG SET notify-keyspace-events {filter}; PSUBSCRIBE *; {writes}; PUNSUBSCRIBE"
        )));
        assert_eq!(hoard, redis, "{filter}");
    }
}
