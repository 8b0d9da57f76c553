//! `hoard import --from FILE`, with the files of a real server.

use std::fs;
use std::path::Path;

use scatterhoard_launch::redis::RedisServer;
use scatterhoard_tests::process::resp::{Value, encode_command};
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, hoard_path, wait_until};

use super::contents::{STACK_DUMP, Server, assert_same, fill, text};
use super::{LIBRARY, TIMEOUT, any_key, assert_fails, import};

/// Starts a `redis-server` with its files in the folder of a cluster.
fn start_redis(cluster: &Cluster, flags: &[&str]) -> RedisServer {
    let dir = cluster.dir().display().to_string();
    RedisServer::with_flags(&[&["--dir", &dir, "--appendfsync", "no"], flags].concat())
}

fn import_file(cluster: &Cluster, name: &str, flags: &[&str]) -> ToolOutput {
    import(cluster.dir().join(name).display(), any_key(cluster), flags)
}

fn write(cluster: &Cluster, name: &str, bytes: &[u8]) {
    fs::write(cluster.dir().join(name), bytes).expect("the folder is writable");
}

fn commands(lines: &str) -> Vec<u8> {
    let words = lines.split('|').map(|line| line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    words.flat_map(|words| encode_command(&words)).collect()
}

fn read(folder: &Path, name: &str) -> Vec<u8> {
    fs::read(folder.join(name)).expect("the server has written it")
}

#[test]
fn a_dump_is_imported_only_if_it_is_intact() {
    let cluster = Cluster::new(1);
    let redis = start_redis(&cluster, &["--maxmemory-policy", "allkeys-lfu"]);
    let (mut source, mut target) =
        (Server::open(redis.addr(), 0), Server::open(any_key(&cluster), 0));
    fill(&mut source);
    Server::open(redis.addr(), 15).run("SADD numbers 1 2 3");
    source.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    source.run("SAVE");

    let mut bytes = read(cluster.dir(), "dump.rdb");
    *bytes.last_mut().unwrap() ^= 1;
    for (bytes, error) in [
        (&bytes[..], "wrong checksum"),
        (&bytes[..bytes.len() - 9], "truncated"),
        (&bytes[1..], "neither an RDB file nor"),
        (&[], "bad.rdb is empty"),
    ] {
        write(&cluster, "bad.rdb", bytes);
        assert_fails(&import_file(&cluster, "bad.rdb", &["--allow-truncated"]), 1, error);
    }
    assert_fails(&import_file(&cluster, "missing.rdb", &[]), 1, "cannot open");
    assert_eq!((target.number("DBSIZE"), target.run("FUNCTION LIST")), (0, Value::Array(vec![])));

    let _copied = import_file(&cluster, "dump.rdb", &[]).expect_success();
    assert_fails(&import_file(&cluster, "dump.rdb", &[]), 1, "the target has");
    let _copied = import_file(&cluster, "dump.rdb", &["--replace"]).expect_success();
    for database in [0, 15] {
        assert_same(&[redis.addr()], any_key(&cluster), database);
    }
    assert_eq!(target.number("FCALL seven 0"), 7);
}

#[test]
fn a_folder_of_append_only_files_gives_what_redis_loads_from_it() {
    let (cluster, flags) =
        (Cluster::new(2), ["--appendonly", "yes", "--aof-timestamp-enabled", "yes"]);
    let redis = start_redis(&cluster, &flags);
    let mut source = Server::open(redis.addr(), 0);
    fill(&mut source);
    source.run("BGREWRITEAOF");
    wait_until("the rewrite", TIMEOUT, || {
        text(&source.run("INFO persistence")).contains("aof_rewrite_in_progress:0")
    });
    source.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    let lines = "RENAME large-list renamed|ZUNIONSTORE union 2 large-zset small-set|SPOP large-set 9|\
        SORT small-list BY key* GET key* STORE sorted|MULTI|MOVE large-hash 1|COPY key1 copy DB 2|\
        SWAPDB 1 3|SELECT 2|FLUSHDB|SET left 1|SELECT 0|EXEC|PFCOUNT visitors|\
        XADD large-deleted MAXLEN ~ 9 LIMIT 200 * a b|XAUTOCLAIM small-deleted busy third 0 0";
    for line in lines.split('|') {
        source.run(line);
    }
    drop(redis);
    let name = "appendonlydir/appendonly.aof.2.incr.aof";
    let old = "SET renewed 1 PXAT 5|INCR renewed|PERSIST renewed|SET expired 1 PXAT 5|INCR expired|\
        EVAL redis.call('lmove',KEYS[1],'moved','left','left') 1 renamed";
    write(&cluster, name, &[read(cluster.dir(), name), commands(old)].concat());

    let out = import_file(&cluster, "appendonlydir", &[]).expect_success();
    assert!(out.contains("1 function library") && out.contains("1 other key has expired"), "{out}");
    let redis = start_redis(&cluster, &flags);
    for database in [0, 2, 3] {
        assert_same(&[redis.addr()], any_key(&cluster), database);
    }
    fs::remove_file(cluster.dir().join(name)).unwrap();
    let output = import_file(&cluster, "appendonlydir/appendonly.aof.manifest", &["--replace"]);
    assert_fails(&output, 1, name);
}

#[test]
fn auxiliary_data_of_modules_has_its_own_flag() {
    let cluster = Cluster::new(1);
    write(&cluster, "stack.rdb", STACK_DUMP);
    write(&cluster, "json.aof", &[STACK_DUMP, &commands("JSON.SET j $ 1")].concat());
    assert_fails(&import_file(&cluster, "stack.rdb", &[]), 1, "--skip-module-data imports");
    let flags = ["--skip-module-data"];
    assert_fails(&import_file(&cluster, "json.aof", &flags), 1, "--skip-unsupported imports");

    let output = import_file(&cluster, "stack.rdb", &flags);
    assert!(output.stderr.contains("scdtype00 (RediSearch)"), "{output:?}");
    let _copied = output.expect_success();
    assert_eq!(Server::open(any_key(&cluster), 0).run("GET a"), Value::bulk("1"));
}

#[test]
fn a_truncated_end_and_unsupported_data_need_their_flags() {
    let cluster = Cluster::new(1);
    let mut target = Server::open(any_key(&cluster), 0);
    let preamble = b"REDIS0009\0\x01a\x011\x07\x02k\x1b\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\0\xff\0\0\0\0\0\0\0\0";
    let tail = commands("INCR a|SELECT 20|SET high 1|MULTI|FLUSHALL");
    write(&cluster, "old.aof", &[&preamble[..], &tail].concat());

    assert_fails(
        &import_file(&cluster, "old.aof", &[]),
        1,
        "--allow-truncated imports it without the last 33 bytes",
    );
    let output = import_file(&cluster, "old.aof", &["--allow-truncated"]);
    assert_fails(&output, 1, r#"the key "k\x1b" of the module type ReJSON-RL"#);
    assert_fails(&output, 1, "database 20");
    assert_eq!(target.number("DBSIZE"), 0);

    let output = import_file(&cluster, "old.aof", &["--allow-truncated", "--skip-unsupported"]);
    assert!(output.expect_success().contains("2 items were left out"));
    assert_eq!((target.number("DBSIZE"), target.run("GET a")), (1, Value::bulk("2")));

    let pipe =
        r#"cat "$1" | "$0" import --from - --from-database 20 --to "$2/4" --allow-truncated"#;
    let [hoard, file] = [hoard_path().as_os_str(), cluster.dir().join("old.aof").as_os_str()]
        .map(|it| it.display().to_string());
    let _copied = tool::run("sh", ["-c", pipe, &hoard, &file, &any_key(&cluster).to_string()])
        .expect_success();
    assert_eq!(Server::open(any_key(&cluster), 4).number("EXISTS high"), 1);
}
