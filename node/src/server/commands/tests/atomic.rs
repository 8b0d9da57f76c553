//! Transactions, long scripts and databases on one node.

use scatterhoard_ring::Sharding;

use super::*;

const QUEUED: &str = "+QUEUED";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.";
const ENDLESS: &str = "EVAL \"redis.call('incr', KEYS[1]) while true do end\" 1 n";

#[tokio::test]
async fn nothing_of_a_failed_transaction_is_executed() {
    let node = node().await;
    let endings: [&[(&str, &str)]; 8] = [
        &[
            ("GET", "-ERR wrong number of arguments for 'get' command"),
            ("INCR n", QUEUED),
            ("EXEC", ABORTED),
        ],
        &[("SINTER a b", CROSS_SLOT), ("INCR n", QUEUED), ("EXEC", ABORTED)],
        &[("HOARD.WAIT n 1", "-ERR Command not allowed inside a transaction"), ("EXEC", ABORTED)],
        &[("SAVE", "-ERR Command not allowed inside a transaction"), ("EXEC", ABORTED)],
        &[("INCR other", QUEUED), ("EXEC", CROSS_SLOT)],
        &[("MULTI", "-ERR MULTI calls can not be nested"), ("DISCARD", "+OK")],
        &[("WATCH n", "-ERR WATCH inside MULTI is not allowed"), ("DISCARD", "+OK")],
        &[("RESET", "+RESET"), ("EXEC", "-ERR EXEC without MULTI")],
    ];
    for addr in [node.listen, node.any_key] {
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
async fn a_transaction_of_short_commands_that_allocate_much_is_rolled_back() {
    let lines = Vec::from_iter((0..8).map(|it| format!("BF.RESERVE {{t}}{it} 0.01 40000000")));
    let queued = Vec::from_iter(lines.iter().map(|line| (line.as_str(), QUEUED)));
    let error = "-ERR too many or too large writes for one atomic operation; nothing was changed";
    let node = started(Config { script_timeout: Duration::from_mins(5), ..config() }).await;
    // After its first entry, a sole replica may write without the log.
    check(node.any_key, &[("SET {t} 1", "+OK")]).await;
    let end = [("EXEC", error), ("DBSIZE", ":1")];
    check(node.any_key, &[&[("MULTI", "+OK")][..], &queued, &end].concat()).await;
    node.shutdown().await;
}

#[tokio::test]
async fn commands_for_the_connection_keep_their_place_in_a_transaction() {
    let queued = ["SELECT 2", "MSET a 1 b 2", "CLIENT GETNAME", "INCR a", "SELECT 3", "PING"]
        .map(|it| (it, QUEUED));
    let after = [
        ("EXEC", "*6\r\n+OK\r\n+OK\r\n$-1\r\n:2\r\n+OK\r\n+PONG"),
        ("DBSIZE", ":0"),
        ("SELECT 2", "+OK"),
        ("DBSIZE", ":2"),
    ];
    check_new_node(config(), AnyKey, &[&[("MULTI", "+OK")][..], &queued, &after].concat()).await;
}

#[tokio::test]
async fn a_long_script_blocks_only_writes_and_has_no_effect_if_it_is_killed() {
    let script_timeout = Duration::from_mins(5);
    let node =
        started(Config { script_timeout, clients_max: 100, partitions: 8, ..config() }).await;
    check(node.any_key, &[("SET n 1", "+OK")]).await;
    let script = tokio::spawn(replies_to(node.any_key, &[ENDLESS, "GET n"]));
    while !replies_to(node.any_key, &["SET {n}x 1"]).await.starts_with("-BUSY") {}
    check(node.any_key, &[("GET n", "$1\r\n1"), ("SET other 1", "+OK"), ("SCRIPT KILL", "+OK")])
        .await;
    let replies = script.await.unwrap();
    assert!(
        replies.starts_with("-ERR Script killed") && replies.ends_with("$1\r\n1\r\n+OK\r\n"),
        "{replies}"
    );
    check(node.any_key, &[("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.")]).await;
    node.shutdown().await;
}

/// Starts a node that is busy after a millisecond, and a request that does not end. Returns its replies.
async fn busy_node(lines: &'static [&str]) -> (TestNode, tokio::task::JoinHandle<String>) {
    let config = Config { script_timeout: Duration::from_mins(5), clients_max: 100, ..config() };
    let node = started(config).await;
    check(node.any_key, &[("CONFIG SET busy-reply-threshold 1", "+OK")]).await;
    let replies = tokio::spawn(replies_to(node.any_key, lines));
    while !replies_to(node.any_key, &["PING"]).await.starts_with("-BUSY") {}
    (node, replies)
}

#[tokio::test]
async fn with_a_busy_threshold_a_long_script_rejects_the_commands_of_all_clients() {
    const BUSY: &str = "-BUSY Redis is busy running a script. You can only call SCRIPT KILL.";
    let (node, replies) = busy_node(&[ENDLESS, "GET n", "PING"]).await;
    let discarded = format!("-EXECABORT Transaction discarded because of: {}", &BUSY[1..]);
    let exchanges = [
        ("GET other", BUSY),
        ("FUNCTION KILL", BUSY),
        ("MULTI", "+OK"),
        ("INCR other", BUSY),
        ("EXEC", &discarded),
        ("DISCARD", "-ERR DISCARD without MULTI"),
        ("SCRIPT KILL", "+OK"),
    ];
    check(node.listen, &exchanges).await;
    let killed = "-ERR Script killed by user with SCRIPT KILL... Nothing was changed";
    assert_eq!(replies.await.unwrap(), format!("{killed}\r\n$-1\r\n+PONG\r\n+OK\r\n"));
    node.shutdown().await;
}

#[tokio::test]
async fn a_long_function_is_shown_and_killed() {
    const LOAD: &str = "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() while 1 do end end)\"";
    let (node, replies) = busy_node(&[LOAD, "FCALL f 1 k a"]).await;
    let stats = replies_to(node.any_key, &["FUNCTION STATS"]).await.replace("\r\n", " ");
    assert!(stats.contains("name $1 f $7 command *5 $5 fcall $1 f $1 1 $1 k $1 a $11"), "{stats}");
    let busy = "-BUSY Redis is busy running a script. You can only call FUNCTION KILL.";
    check(node.any_key, &[("SCRIPT KILL", busy), ("FUNCTION KILL", "+OK")]).await;
    assert!(replies.await.unwrap().contains("-ERR Script killed by user with FUNCTION KILL"));
    node.shutdown().await;
}

#[tokio::test]
async fn commands_that_wait_return_at_once_in_scripts() {
    let call = |words: &str| format!("EVAL \"return redis.pcall(unpack(ARGV))\" 0 {words}");
    let exchanges = [
        (&*call("XREAD BLOCK 0 STREAMS s $"), "$-1"),
        ("XGROUP CREATE s g 0 MKSTREAM", "+OK"),
        (&call("XREADGROUP GROUP g c BLOCK 0 STREAMS s >"), "$-1"),
        (&call("WAIT 1 0"), ":0"),
        (&call("WAITAOF 0 1 0"), "*2\r\n:0\r\n:0"),
        ("WAITAOF 0 1 0", "*2\r\n:0\r\n:0"),
        (&call("SELECT 0"), "+OK"),
        (&call("SLOWLOG GET 0"), "*0"),
        (&call("MEMORY PURGE"), "+OK"),
        (&call("CLUSTER RESET"), "-ERR This Redis command is not allowed from script"),
    ];
    check_new_node(config(), AnyKey, &exchanges).await;
}

#[tokio::test]
async fn commands_and_scripts_trim_streams_in_blocks_of_the_configured_size() {
    let fill = "EVAL \"for i = 1, 20 do redis.call('xadd', 's', i, 'f', 'v') end\" 1 s";
    let exchanges = [
        (fill, "$-1"),
        ("XTRIM s MAXLEN ~ 15", ":0"),
        ("CONFIG SET stream-node-max-entries 4", "+OK"),
        ("XTRIM s MAXLEN ~ 15", ":4"),
        ("EVAL \"return redis.call('xtrim', 's', 'maxlen', '~', 5)\" 1 s", ":8"),
        ("DEL s", ":1"),
        (&fill.replace("20", "500"), "$-1"),
        ("XTRIM s MAXLEN ~ 0", ":400"),
    ];
    check_new_node(config(), AnyKey, &exchanges).await;
}

/// The bulk strings among the replies in database 1 that are numbers.
async fn numbers_from(node: &TestNode, lines: &[&str]) -> Vec<u64> {
    let replies = replies_to(node.any_key, &[&["SELECT 1"], lines].concat()).await;
    replies.lines().filter_map(|line| line.parse().ok()).collect()
}

#[tokio::test]
async fn times_increase_in_the_order_of_the_commands() {
    let node = node().await;
    let script = "EVAL \"for i = 1, 2000 do end return redis.call('time')\" 1 k";
    let transaction = ["MULTI", "PUBLISH c m", "PING", "TIME", "PUBLISH c m", script, "EXEC"];
    let numbers = numbers_from(&node, &[&transaction[..], &[script; 50]].concat()).await;
    assert_eq!(numbers.len(), 2 * 52);
    assert!(numbers.chunks(2).is_sorted_by(|one, next| one < next), "{numbers:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn draws_of_a_sole_replica_are_independent() {
    let node = node().await;
    let fill = "EVAL \"for i = 1, 300 do redis.call('sadd', 's', i) redis.call('hset', 'h', i, i) \
                redis.call('zadd', 'z', i, i) end\" 0";
    numbers_from(&node, &[fill]).await;
    for body in [
        "local it = redis.call('spop', 's') redis.call('sadd', 's', it) return it",
        "return redis.call('srandmember', 's')",
        "return redis.call('hrandfield', 'h')",
        "return redis.call('zrandmember', 'z')",
        "return tostring(math.random(300))",
    ] {
        // `CLIENT LIST` ends the batch, so that each script has its own entry.
        let script = format!("EVAL \"{body}\" 0");
        let draws = numbers_from(&node, &[script.as_str(), "CLIENT LIST"].repeat(200)).await;
        let repeats_count = draws.windows(2).filter(|pair| pair[0] == pair[1]).count();
        assert!(draws.len() == 200 && repeats_count < 12, "{body}: {draws:?}");
    }
    node.shutdown().await;
}

#[tokio::test]
async fn random_keys_have_equal_chances_after_the_writes_of_their_script() {
    let node = node().await;
    let script = "EVAL \"redis.call('incr', 1) for i = 3, 8 do redis.call('del', i) end local keys = {} \
                  for i = 1, 400 do keys[i] = redis.call('randomkey') end return keys\" 0";
    numbers_from(&node, &["MSET 1 0 2 0 3 0 4 0 5 0 6 0 7 0 8 0 9 0 10 0"]).await;
    let keys = numbers_from(&node, &[script]).await;
    let counts = [1, 2, 9, 10].map(|key| keys.iter().filter(|&&it| it == key).count());
    assert!(counts.iter().all(|count| (50..=155).contains(count)), "{counts:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn the_calls_and_errors_of_scripts_are_counted() {
    let node = node().await;
    let script = "EVAL \"redis.pcall('get') return redis.pcall('select', 99)\" 1 k";
    check(node.listen, &[(script, "-ERR DB index is out of range")]).await;
    let info = replies_to(node.listen, &["INFO commandstats errorstats"]).await;
    let count = |field: &str| {
        let (_, rest) = info.split_once(field).unwrap_or_else(|| panic!("{field} in {info}"));
        rest.split(['\r', ',']).next().unwrap().parse::<u64>().unwrap()
    };
    // On a slow machine, the script starts again in the background.
    assert!((1..=2).contains(&count("cmdstat_select:calls=")), "{info}");
    assert!((2..=4).contains(&count("errorstat_ERR:count=")), "{info}");
    assert_eq!((count("cmdstat_get:calls="), count("cmdstat_eval:calls=")), (0, 1));
    node.shutdown().await;
}

#[tokio::test]
async fn cached_scripts_are_shown_and_counted() {
    const SHOW: &str = "SCRIPT SHOW e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let node = node().await;
    let exchanges = [("EVAL \"return 1\" 0", ":1"), (SHOW, "$8\r\nreturn 1"), ("SET k v", "+OK")];
    check(node.any_key, &exchanges).await;
    let info = replies_to(node.any_key, &["INFO"]).await;
    assert!(info.contains("number_of_cached_scripts:1\r"), "{info}");
    assert!(info.contains("rdb_changes_since_last_save:1\r"), "{info}");
    let missing = "-NOSCRIPT No matching script. Please use EVAL.";
    check(node.any_key, &[("SCRIPT FLUSH", "+OK"), (SHOW, missing)]).await;
    assert!(replies_to(node.any_key, &["INFO"]).await.contains("number_of_cached_scripts:0\r"));
    node.shutdown().await;
}

#[tokio::test]
async fn an_empty_node_with_a_tiny_limit_rejects_all_that_needs_memory() {
    const FULL: &str = "-OOM command not allowed when used memory > 'maxmemory'.";
    let exchanges = [
        ("CONFIG SET maxmemory 1", "+OK"),
        ("SET k v", FULL),
        ("EVAL \"return redis.pcall('set', 'k', 'v')\" 1 k", FULL),
        ("FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', type)\"", FULL),
        ("MULTI", "+OK"),
        ("DEL k", QUEUED),
        ("SET k v", FULL),
        ("EXEC", ABORTED),
        ("DEL k", ":0"),
    ];
    check_new_node(config(), AnyKey, &exchanges).await;
}

#[tokio::test]
async fn a_script_beyond_its_time_has_no_effect_and_its_pipeline_continues() {
    let config = Config { script_timeout: Duration::from_secs(3), ..config() };
    let slow = "EVAL \"local n = redis.call('incr', KEYS[1]) for i = 1, 3e6 do end return n\" 1 n";
    let timeout = "-ERR stopped after --script-timeout; nothing was changed";
    check_new_node(config, Cluster, &[(slow, ":1"), (ENDLESS, timeout), ("INCR n", ":2")]).await;
}

#[tokio::test]
async fn a_script_beyond_its_memory_or_its_writes_has_no_effect() {
    let config =
        Config { value_bytes_max: 1 << 20, script_timeout: Duration::from_mins(5), ..config() };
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
            "EVAL \"local t = {} for i = 1, 7000 do t[i] = 'n' end for i = 1, 1000 do redis.call('del', unpack(t)) end\" 1 n",
            "-ERR too many or too large writes for one atomic operation; nothing was changed",
        ),
        ("GET n", "$-1"),
    ];
    check_new_node(config, Cluster, &exchanges).await;
}

#[tokio::test]
async fn an_unsharded_database_0_is_separate_from_that_of_cluster_clients() {
    let node = started(Config { any_key_database_0: Sharding::Unsharded, ..config() }).await;
    check(node.listen, &[("SET a sharded", "+OK")]).await;
    check(node.any_key, &[("GET a", "$-1"), ("MSETNX a 1 b 2", ":1"), ("RENAME a c", "+OK")]).await;
    check(node.listen, &[("DBSIZE", ":1")]).await;
    check(node.any_key, &[("DBSIZE", ":2"), ("FLUSHALL", "+OK"), ("DBSIZE", ":0")]).await;
    check(node.listen, &[("GET a", "$7\r\nsharded")]).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_pipeline_of_scripts_may_take_longer_than_a_write() {
    let script = "EVAL \"local function now() local t = redis.call('time') return t[1] + t[2] / 1e6 end \
        local stop = now() + 0.3 while now() < stop do end return 1\" 1 n";
    check_new_node(config(), Cluster, &[(script, ":1"); 12]).await;
}

#[tokio::test]
async fn the_error_of_a_script_is_no_redirection() {
    let script = "EVAL \"redis.call('incr', 'n') return redis.error_reply('HOARD.REDIRECT 1')\" 0";
    check_new_node(config(), AnyKey, &[(script, "-HOARD.REDIRECT 1"), ("INCR n", ":2")]).await;
}

#[tokio::test]
async fn a_transaction_fails_if_its_script_uses_an_undeclared_key_of_another_partition() {
    let node = started(Config { partitions: 8, ..config() }).await;
    let exchanges = [
        ("MULTI", "+OK"),
        ("EVAL \"return redis.call('incr', 'a')\" 0", QUEUED),
        ("INCR b", QUEUED),
        ("EXEC", CROSS_SLOT),
        ("EXISTS a", ":0"),
        ("EXISTS b", ":0"),
    ];
    check(node.listen, &exchanges).await;
    check(node.any_key, &exchanges).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_script_can_query_subscriptions() {
    let node = node().await;
    let mut subscriber = SystemNet.connect(node.any_key).await.unwrap();
    subscriber.write_all(b"SUBSCRIBE ch\r\n").await.unwrap();
    subscriber.read_exact(&mut [0; 31]).await.unwrap();
    let exchanges = [
        ("EVAL \"return redis.call('PUBSUB', 'NUMSUB', 'ch')\" 0", "*2\r\n$2\r\nch\r\n:1"),
        ("EVAL \"return redis.call('PUBSUB', 'CHANNELS', 'c*')\" 0", "*1\r\n$2\r\nch"),
        ("EVAL \"return redis.call('PUBSUB', 'CHANNELS', 'x*')\" 0", "*0"),
        ("EVAL \"return redis.call('PUBSUB', 'NUMPAT')\" 0", ":0"),
    ];
    check(node.any_key, &exchanges).await;
    node.shutdown().await;
}

#[tokio::test]
async fn only_a_change_of_bits_fails_a_watching_transaction() {
    let node = node().await;
    check(node.any_key, &[("SETBIT k 1 1", ":0")]).await;
    for (write, executed) in [
        (("SETBIT k 1 1", ":1"), "*0"),
        (("BITFIELD k INCRBY u4 0 0", "*1\r\n:4"), "*0"),
        (("SETBIT k 2 1", ":0"), "*-1"),
        (("SETBIT k 99 0", ":0"), "*-1"),
    ] {
        check(node.any_key, &[("WATCH k", "+OK"), write, ("MULTI", "+OK"), ("EXEC", executed)])
            .await;
    }
    node.shutdown().await;
}
