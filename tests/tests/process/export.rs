//! `hoard export` and `redis-cli --rdb`. A real server loads their files.

mod instants;
mod saves;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use scatterhoard_launch::{Process, Signal};
use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, hoard_path, sleep_for, wait_until};

use crate::import::contents::{Server, assert_same, fill, text};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";

/// Starts a `redis-server` that has loaded a file.
fn load(file: &Path) -> RedisServer {
    let _valid = tool::run("redis-check-rdb", [file]).expect_success();
    let (dir, name) = file.to_str().and_then(|it| it.rsplit_once('/')).expect("an absolute path");
    RedisServer::with_flags(&["--sanitize-dump-payload", "yes", "--dir", dir, "--dbfilename", name])
}

fn dump(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("dump.rdb")
}

fn export(cluster: &Cluster, flags: &[&str]) -> ToolOutput {
    let (file, http) = (dump(cluster).display().to_string(), cluster.ports(0).http().to_string());
    tool::run(hoard_path(), ["export", &file, "--http", &http].iter().chain(flags))
}

fn redis_cli(addr: SocketAddr, flags: &str, path: &Path) -> ToolOutput {
    let flags = format!("-h {} -p {} {flags}", addr.ip(), addr.port());
    tool::run("redis-cli", flags.split(' ').chain(path.to_str()))
}

#[track_caller]
fn assert_exits(output: &ToolOutput, status: i32, error: &str) {
    assert!(output.status == Some(status) && output.stderr.contains(error), "{output:?}");
}

/// Sends `SYNC`, and reads only the mark.
fn begin_sync(addr: SocketAddr) -> (TcpStream, Vec<u8>) {
    let mut stream = TcpStream::connect(addr).expect("the node runs");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    stream.write_all(b"SYNC\r\n").expect("the node reads");
    let mut line = [b'\n'; 47];
    while line[0] == b'\n' {
        stream.read_exact(&mut line[..1]).expect("a reply");
    }
    stream.read_exact(&mut line[1..]).expect("a reply");
    assert!(line.starts_with(b"$EOF:"), "{}", line.escape_ascii());
    (stream, line[5..45].to_vec())
}

/// The file, if it ends with the mark.
fn finish_sync((mut stream, mark): (TcpStream, Vec<u8>)) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("the node closes the connection");
    bytes.strip_suffix(&mark[..]).map(<[u8]>::to_vec)
}

/// Writes more bytes than the buffers of an export and its socket hold, in strings that share one slot.
fn fill_buffers(server: &mut Server) {
    for i in 0..30 {
        server.run(&format!("SETRANGE {{b}}{i} 1000000 x"));
    }
}

#[test]
fn redis_loads_all_types_databases_and_functions() {
    let cluster = Cluster::with_flags(2, &["--partitions", "4"]);
    let (addr, file) = (cluster.ports(0).any_key(), dump(&cluster));
    let mut server = Server::open(addr, 0);
    fill(&mut server);
    for key in ["a", "b", "c", "d"] {
        server.run_each(30, |i| format!("RPUSH {key} {i:050000}"));
    }
    server.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    Server::open(addr, 15).run("SADD numbers 1 -70000 5000000000");
    let count = server.number("DBSIZE");

    let out = export(&cluster, &[]).expect_success();
    assert!(out.starts_with(&format!("exported {} keys to ", count + 1)), "{out}");
    let redis = load(&file);
    [0, 15].into_iter().for_each(|database| assert_same(&[addr], redis.addr(), database));

    for (flag, count) in [("--rdb", count), ("--functions-rdb", 0)] {
        fs::remove_file(&file).unwrap();
        let _sent = redis_cli(cluster.ports(1).any_key(), flag, &file).expect_success();
        let redis = load(&file);
        let mut loaded = Server::open(redis.addr(), 0);
        assert_eq!((loaded.number("DBSIZE"), loaded.number("FCALL seven 0")), (count, 7));
    }

    let (dir, seed) = (cluster.dir().join("shards"), cluster.ports(0).listen());
    fs::create_dir(&dir).unwrap();
    wait_until("a backup without a change of leaders", TIMEOUT, || {
        let output = redis_cli(seed, &format!("--cluster backup {seed}"), &dir);
        let paths = fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path());
        let files = paths.filter(|it| it.extension().is_some_and(|it| it == "rdb"));
        let sizes = files.map(|it| load(&it)).map(|it| Server::open(it.addr(), 0).number("DBSIZE"));
        output.status == Some(0) && sizes.sum::<i64>() == count
    });
}

#[test]
fn a_value_that_does_not_fit_is_named_and_never_dropped_silently() {
    let cluster = Cluster::new(1);
    let (addr, file) = (cluster.ports(0).any_key(), dump(&cluster));
    let mut server = Server::open(addr, 0);
    server.run("HOARD.SET kept 1 TAGS 1 t");
    assert_exits(&export(&cluster, &[]), 0, "ignore the tags of 1 key");
    assert!(fs::read(&file).unwrap().starts_with(b"REDIS0009"));

    for (line, reason, format) in [
        ("BF.ADD k\x1b a", "is a Bloom filter", None),
        (
            "HSETEX k\x1b EX 9999 FIELDS 1 f v",
            "has deadlines of fields",
            Some(("valkey-9", "VALKEY080")),
        ),
        (&format!("XADD k\x1b * f {:016378}", 0), "is a stream", Some(("redis-8.8", "REDIS0014"))),
    ] {
        server.run(line);
        let (error, before) =
            (format!("the key \"k\\x1b\" in database 0 {reason}"), fs::read(&file).unwrap());
        assert_exits(&export(&cluster, &[]), 1, &error);
        assert_exits(&redis_cli(addr, "--rdb", &file), 1, &error);
        assert_eq!(fs::read(&file).unwrap(), before);
        assert_exits(&export(&cluster, &["--skip-unsupported"]), 0, &error);
        assert_eq!(Server::open(load(&file).addr(), 0).number("DBSIZE"), 1);
        if let Some((format, signature)) = format {
            assert!(export(&cluster, &["--format", format]).expect_success().contains("2 keys"));
            assert!(fs::read(&file).unwrap().starts_with(signature.as_bytes()));
        }
        server.run("DEL k\x1b");
    }

    // This database is copied after the survey, and after the reader has taken database 0.
    fill_buffers(&mut server);
    let mut later = Server::open(addr, 1);
    later.run("SET k v");
    let sync = begin_sync(addr);
    later.run("BF.ADD a late");
    assert!(finish_sync(sync).is_none());
}

#[test]
fn a_slow_reader_gets_each_key_once_during_writes_and_a_failover() {
    let mut cluster = Cluster::with_flags(3, &["--partitions", "6"]);
    let addr = cluster.ports(0).any_key();
    let mut server = Server::open(addr, 0);
    fill_buffers(&mut server);
    server.run_each(2000, |i| format!("SET old{i} 1"));
    server.run_each(2000, |i| format!("SET old{{b}}{i} 1"));

    let sync = begin_sync(addr);
    server.run_each(3000, |i| format!("SET new{{b}}{i} 1"));
    cluster.kill(1);
    fs::write(dump(&cluster), finish_sync(sync).expect("a complete file")).unwrap();

    // Redis aborts on a repeated key.
    let redis = load(&dump(&cluster));
    for (pattern, count) in [("old*", 4000), ("{b}*", 30)] {
        let keys = Server::open(redis.addr(), 0).run(&format!("KEYS {pattern}"));
        assert!(matches!(keys, Value::Array(keys) if keys.len() == count), "{pattern}");
    }
}

#[test]
fn replicas_and_users_without_all_keys_are_refused() {
    let (cluster, redis) = (Cluster::new(1), RedisServer::start());
    let addr = cluster.ports(0).any_key();
    let (mut server, mut replica) = (Server::open(addr, 0), Server::open(redis.addr(), 0));
    replica.run("SET own 1");
    replica.run("CONFIG SET repl-diskless-load swapdb");
    replica.run(&format!("REPLICAOF {} {}", addr.ip(), addr.port()));
    wait_until("a refused SYNC", TIMEOUT, || {
        let stats = text(&server.run("INFO commandstats"));
        stats.lines().any(|it| it.starts_with("cmdstat_sync:") && !it.contains("failed_calls=0"))
    });
    assert!(text(&replica.run("INFO replication")).contains("master_link_status:down"));
    assert_eq!(replica.number("EXISTS own"), 1);

    for (rules, status, error) in
        [("~a:* +@all", 1, "NOPERM"), ("%R~* +sync +replconf +hoard.export", 0, "")]
    {
        server.run(&format!("ACL SETUSER u reset on >p {rules}"));
        assert_exits(&redis_cli(addr, "--user u --pass p --rdb", &dump(&cluster)), status, error);
        assert_exits(&export(&cluster, &["--user", "u", "--password", "p"]), status, error);
    }
}

#[test]
fn another_cluster_at_the_advertised_address_is_not_exported() {
    let other = Cluster::new(1);
    let cluster =
        Cluster::with_flags(1, &["--advertise-any-key", &other.ports(0).any_key().to_string()]);
    Server::open(cluster.ports(0).any_key(), 0).run("SET own v");
    assert!(export(&cluster, &[]).expect_success().starts_with("exported 1 key to"));
}

#[test]
fn a_suspended_export_continues_or_starts_again() {
    let cluster = Cluster::new(1);
    let mut server = Server::open(cluster.ports(0).any_key(), 0);
    server.run_each(20_000, |i| format!("SET key{i} v"));
    let has_partial_file = || {
        let mut paths = fs::read_dir(cluster.dir()).unwrap().map(|it| it.unwrap().path());
        paths.any(|path| path.extension().is_some_and(|it| it == "tmp"))
    };
    let mut command = Command::new(hoard_path());
    command
        .arg("export")
        .arg(dump(&cluster))
        .args(["--http", &cluster.ports(0).http().to_string()]);
    let (mut export, mut has_disconnected) = (Process::spawn(&mut command).unwrap(), false);
    let status = loop {
        if let Some(status) = export.exit_status() {
            break status;
        }
        export.signal(Signal::STOP).unwrap();
        // As the node does after a long suspension.
        if !has_disconnected && has_partial_file() {
            server.run("CLIENT KILL TYPE normal");
            has_disconnected = true;
        }
        export.signal(Signal::CONT).unwrap();
        sleep_for(Duration::from_millis(2));
    };
    assert!(status.success() && !has_partial_file());
    let redis = load(&dump(&cluster));
    assert_eq!(Server::open(redis.addr(), 0).number("DBSIZE"), 20_000);
}

#[test]
fn the_database_of_the_cluster_port_fails_the_export_only_if_it_has_keys() {
    let cluster = Cluster::with_flags(1, &["--any-key-database-0", "unsharded"]);
    Server::open(cluster.ports(0).any_key(), 0).run("SET unsharded v");
    let output = export(&cluster, &[]);
    assert!(output.status == Some(0) && !output.stderr.contains("cluster port"), "{output:?}");
    assert_eq!(cluster.client().execute_with_retries(&[b"SET", b"sharded", b"v"]), Value::ok());
    fs::remove_file(dump(&cluster)).unwrap();
    assert_exits(&export(&cluster, &[]), 1, "that of the cluster port has 1 key");
    assert!(!dump(&cluster).exists());
    assert_exits(&export(&cluster, &["--skip-unsupported"]), 0, "that of the cluster port");
    assert_eq!(Server::open(load(&dump(&cluster)).addr(), 0).number("DBSIZE"), 1);
}

#[test]
fn an_import_restores_the_tags_and_soft_deadlines_of_an_export() {
    let (old, new) = (Cluster::new(1), Cluster::new(1));
    let mut source = Server::open(old.ports(0).any_key(), 0);
    for line in
        ["HOARD.SET s 1 PX 900000 SOFT 1 TAGS 2 t u", "SET plain 1", "HSET h f v", "HOARD.TAG h u"]
    {
        source.run(line);
    }
    source.run_each(3000, |i| format!("RPUSH l {i:0100}"));
    source.run("HOARD.TAG l u");
    let _written = export(&old, &[]).expect_success();
    assert_same(&[old.ports(0).any_key()], load(&dump(&old)).addr(), 0);

    // Commands after the dump make the import replay it.
    let (file, log) = (dump(&old), old.dir().join("appendonly.aof"));
    fs::write(&log, [&fs::read(&file).unwrap()[..], b"*2\r\n$3\r\nDEL\r\n$1\r\nx\r\n"].concat())
        .unwrap();
    let to = new.ports(0).any_key();
    for (from, flags, left_count) in
        [(&file, &[][..], 1), (&log, &[], 1), (&file, &["--drop-tags"], 4)]
    {
        let words =
            ["import", "--replace", "--from", from.to_str().unwrap(), "--to", &to.to_string()];
        let _copied = tool::run(hoard_path(), words.iter().chain(flags)).expect_success();
        assert_same(&[old.ports(0).any_key()], to, 0);
        let mut target = Server::open(to, 0);
        assert!(matches!(target.run("HOARD.GET s"), Value::Array(it) if text(&it[0]) == "stale"));
        target.run("HOARD.INVALIDATE TAG u");
        assert_eq!(target.number("EXISTS s h l plain"), left_count, "{from:?} {flags:?}");
    }
}
