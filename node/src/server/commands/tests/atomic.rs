//! Transactions, long scripts and databases on one node.

use scatterhoard_ring::Sharding;

use super::*;

const QUEUED: &str = "+QUEUED";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.";
const ENDLESS: &str = "EVAL \"redis.call('incr', KEYS[1]) while true do end\" 1 n";

#[tokio::test]
async fn nothing_of_a_failed_transaction_is_executed() {
    let node = node(None).await;
    let addresses = node.addresses().endpoints();
    let endings: [&[(&str, &str)]; 7] = [
        &[
            ("GET", "-ERR wrong number of arguments for 'get' command"),
            ("INCR n", QUEUED),
            ("EXEC", ABORTED),
        ],
        &[("MGET a b", CROSS_SLOT), ("INCR n", QUEUED), ("EXEC", ABORTED)],
        &[("HOARD.WAIT n 1", "-ERR Command not allowed inside a transaction"), ("EXEC", ABORTED)],
        &[("INCR other", QUEUED), ("EXEC", CROSS_SLOT)],
        &[("MULTI", "-ERR MULTI calls can not be nested"), ("DISCARD", "+OK")],
        &[("WATCH n", "-ERR WATCH inside MULTI is not allowed"), ("DISCARD", "+OK")],
        &[("RESET", "+RESET"), ("EXEC", "-ERR EXEC without MULTI")],
    ];
    for addr in [addresses.listen, addresses.any_key] {
        for ending in endings {
            let start = [("MULTI", "+OK"), ("INCR n", QUEUED), ("CLIENT SETNAME x", QUEUED)];
            let end = [("GET n", "$-1"), ("CLIENT GETNAME", "$-1")];
            check(addr, &[&start, ending, &end].concat()).await;
        }
        let failed_watch =
            [("WATCH a b", CROSS_SLOT), ("MULTI", "+OK"), ("INCR n", QUEUED), ("EXEC", "*-1")];
        check(addr, &failed_watch).await;
    }
    node.shutdown().await;
}

#[tokio::test]
async fn commands_for_the_connection_keep_their_place_in_a_transaction() {
    let node = node(None).await;
    let queued = ["SELECT 2", "MSET a 1 b 2", "CLIENT GETNAME", "INCR a", "SELECT 3", "PING"]
        .map(|it| (it, QUEUED));
    let after = [
        ("EXEC", "*6\r\n+OK\r\n+OK\r\n$-1\r\n:2\r\n+OK\r\n+PONG"),
        ("DBSIZE", ":0"),
        ("SELECT 2", "+OK"),
        ("DBSIZE", ":2"),
    ];
    check(
        node.addresses().endpoints().any_key,
        &[&[("MULTI", "+OK")][..], &queued, &after].concat(),
    )
    .await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_long_script_blocks_only_writes_and_has_no_effect_if_it_is_killed() {
    let node =
        started(Config { script_timeout: Duration::from_mins(5), clients_max: 100, ..config() })
            .await;
    let addr = node.addresses().endpoints().any_key;
    check(addr, &[("SET n 1", "+OK"), ("CONFIG SET lua-time-limit 10", "+OK")]).await;
    let script = tokio::spawn(send_lines(addr, &[ENDLESS, "GET n", "QUIT"]));
    while !send_lines(addr, &["SET {n}x 1", "QUIT"]).await.starts_with("-BUSY") {}
    check(addr, &[("GET n", "$1\r\n1"), ("SET other 1", "+OK"), ("SCRIPT KILL", "+OK")]).await;
    let replies = script.await.unwrap();
    assert!(
        replies.starts_with("-ERR Script killed") && replies.ends_with("$1\r\n1\r\n+OK\r\n"),
        "{replies}"
    );
    check(addr, &[("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.")]).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_script_beyond_its_time_has_no_effect_and_its_pipeline_continues() {
    let node = started(Config { script_timeout: Duration::from_secs(3), ..config() }).await;
    let slow = "EVAL \"local n = redis.call('incr', KEYS[1]) for i = 1, 3e6 do end return n\" 1 n";
    let timeout = "-ERR stopped after --script-timeout; nothing was changed";
    check(
        node.addresses().endpoints().listen,
        &[(slow, ":1"), (ENDLESS, timeout), ("INCR n", ":2")],
    )
    .await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_script_beyond_its_memory_or_its_writes_has_no_effect() {
    let config =
        Config { value_bytes_max: 1 << 20, script_timeout: Duration::from_mins(5), ..config() };
    let node = started(config).await;
    let exchanges = [
        (
            "EVAL \"redis.call('incr', 'n') return #string.rep('x', 1e9)\" 1 n",
            "-ERR the script needs too much memory; nothing was changed",
        ),
        (
            "EVAL \"local v = string.rep('x', 1e5) while true do redis.pcall('set', 'n', v) end\" 1 n",
            "-ERR too many or too large writes for one atomic operation; nothing was changed",
        ),
        (
            "EVAL \"local t = {} for i = 1, 7000 do t[i] = 'n' end for i = 1, 50 do redis.call('del', unpack(t)) end\" 1 n",
            "-ERR too many or too large writes for one atomic operation; nothing was changed",
        ),
        ("GET n", "$-1"),
    ];
    check(node.addresses().endpoints().listen, &exchanges).await;
    node.shutdown().await;
}

#[tokio::test]
async fn an_unsharded_database_0_is_separate_from_that_of_cluster_clients() {
    let node = started(Config { any_key_database_0: Sharding::Unsharded, ..config() }).await;
    let Endpoints { listen, any_key, .. } = node.addresses().endpoints();
    check(listen, &[("SET a sharded", "+OK")]).await;
    check(any_key, &[("GET a", "$-1"), ("MSETNX a 1 b 2", ":1"), ("RENAME a c", "+OK")]).await;
    check(listen, &[("DBSIZE", ":1")]).await;
    check(any_key, &[("DBSIZE", ":2"), ("FLUSHALL", "+OK"), ("DBSIZE", ":0")]).await;
    check(listen, &[("GET a", "$7\r\nsharded")]).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_pipeline_of_scripts_may_take_longer_than_a_write() {
    let node = node(None).await;
    let script = "EVAL \"local function now() local t = redis.call('time') return t[1] + t[2] / 1e6 end \
        local stop = now() + 0.3 while now() < stop do end return 1\" 1 n";
    check(node.addresses().endpoints().listen, &[(script, ":1"); 12]).await;
    node.shutdown().await;
}

#[tokio::test]
async fn the_error_of_a_script_is_no_redirection() {
    let node = node(None).await;
    let script = "EVAL \"redis.call('incr', 'n') return redis.error_reply('HOARD.REDIRECT 1')\" 0";
    check(
        node.addresses().endpoints().any_key,
        &[(script, "-ERR HOARD.REDIRECT 1"), ("INCR n", ":2")],
    )
    .await;
    node.shutdown().await;
}
