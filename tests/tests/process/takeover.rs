//! A node with a `redis.conf` imports the files of the stopped Redis, once and completely.

mod restores;
mod saves;
mod shutdown;
mod stops;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value, encode_command};
use scatterhoard_tests::process::{Cluster, hoard_path, http_request, tool, wait_until};

use crate::import::contents::{STACK_DUMP, Server, assert_same, fill, text};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

const AOF: &str = "appendonly.aof";
const RECORD: &str = "redis-files-written";
const UP: &str = " is up, node ";

/// The folder of a Redis, and the node that replaces it, with the number 0.
struct Site {
    cluster: Cluster,
    /// Length of the log before the last start.
    log_start: usize,
}

impl Site {
    fn new(directives: &str) -> Self {
        let site = Self { cluster: Cluster::new(0), log_start: 0 };
        site.configure(directives);
        site
    }

    fn configure(&self, directives: &str) {
        self.write(
            "redis.conf",
            format!("bind 127.0.0.1\ndir {:?}\n{directives}\n", self.cluster.dir()),
        );
    }

    fn path(&self, name: &str) -> String {
        self.cluster.dir().join(name).display().to_string()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the folder is writable");
    }

    fn data_dir(&self) -> PathBuf {
        let entries = fs::read_dir(self.cluster.dir()).expect("the folder exists").flatten();
        entries.map(|it| it.path()).find(|it| it.join("map").exists()).expect("a data folder")
    }

    fn launch(&mut self, flags: &[&str]) {
        let config = self.path("redis.conf");
        let flags = [&["--config", &config], flags].concat();
        if self.cluster.len() == 0 {
            self.cluster.add_node(&flags);
        } else {
            self.log_start = self.cluster.log(0).len();
            self.cluster.set_flags(0, &flags);
            self.cluster.start(0);
        }
    }

    fn start(&mut self) {
        self.launch(&[]);
        self.wait_for_log(UP);
    }

    fn restart(&mut self) {
        self.cluster.kill(0);
        self.start();
    }

    fn stop(&mut self) {
        assert!(self.cluster.stop(0).success());
    }

    fn stop_without_dump(&mut self) {
        let mut client = Connection::open(self.addr(), TIMEOUT).expect("the node listens");
        assert_eq!(client.call(&[b"SHUTDOWN", b"NOSAVE"]).ok(), None);
        wait_until("the node exits", TIMEOUT, || self.cluster.exit_status(0).is_some());
    }

    fn end_persistence(&self) {
        let http = self.cluster.ports(0).http().to_string();
        let output = tool::run(hoard_path(), ["persistence", "off", "--yes", "--http", &http]);
        assert_eq!(self.cluster.status(0)["persistence"]["mode"], "off", "{output:?}");
    }

    fn wait_for_log(&mut self, text: &str) {
        wait_until(text, TIMEOUT, || {
            self.cluster.assert_alive();
            self.cluster.log(0)[self.log_start..].contains(text)
        });
    }

    #[track_caller]
    fn assert_refused(&mut self, reason: &str) {
        self.launch(&[]);
        let mut status = None;
        wait_until("the node exits", TIMEOUT, || {
            status = self.cluster.exit_status(0);
            status.is_some()
        });
        let log = &self.cluster.log(0)[self.log_start..];
        assert!(status.and_then(|it| it.code()) == Some(1) && log.contains(reason), "{log}");
    }

    fn addr(&self) -> SocketAddr {
        self.cluster.ports(0).any_key()
    }

    fn server(&self) -> Server {
        Server::open(self.addr(), 0)
    }
}

/// An append-only file with one command for each line.
fn commands(lines: &str) -> Vec<u8> {
    let encode = |line: &str| encode_command(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    lines.lines().flat_map(encode).collect()
}

fn many_keys(count: usize) -> Vec<u8> {
    (0..count).flat_map(|i| commands(&format!("SET key:{i} {i:0100}"))).collect()
}

fn dump(redis: &RedisServer, site: &Site) {
    Server::open(redis.addr(), 0).run("CONFIG SET repl-diskless-sync-delay 0");
    let port = redis.addr().port().to_string();
    let _saved =
        tool::run("redis-cli", ["-p", &port, "--rdb", &site.path("dump.rdb")]).expect_success();
}

#[test]
fn a_dump_is_imported_once_and_no_start_changes_it() {
    let (redis, mut site) = (RedisServer::start(), Site::new("save 3600 1"));
    let mut source = Server::open(redis.addr(), 15);
    fill(&mut Server::open(redis.addr(), 0));
    source.run("SET last 1 EX 10000");
    source.call(&[
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=lib\nredis.register_function('seven', function() return 7 end)",
    ]);
    dump(&redis, &site);
    let path = site.path("dump.rdb");
    let state = || (fs::read(&path).unwrap(), fs::metadata(&path).unwrap().modified().unwrap());
    let before = state();

    site.start();
    site.restart();
    for database in [0, 15] {
        assert_same(&[redis.addr()], site.addr(), database);
    }
    assert_eq!(site.server().number("FCALL seven 0"), 7);
    site.server().run("FLUSHALL");
    site.stop_without_dump();
    // The map alone prevents a second import.
    fs::remove_file(site.data_dir().join(RECORD)).unwrap();
    site.start();
    assert_eq!(site.server().number("DBSIZE"), 0);
    assert!(state() == before);
}

#[test]
fn the_dump_of_a_second_shard_stops_the_start_of_its_node() {
    let (redis, mut site) = (RedisServer::start(), Site::new("cluster-enabled yes"));
    let first = Cluster::with_flags(1, &["--max-value", "512mb"]);
    Server::open(redis.addr(), 0).run("SET k second");
    dump(&redis, &site);
    site.configure(&format!("cluster-enabled yes\nsave \"\"\njoin {}", first.ports(0).peer()));
    site.assert_refused("may have the keys of another shard");

    fs::rename(site.path("dump.rdb"), site.path("shard.rdb")).unwrap();
    site.start();
    let words = [
        "import",
        "--replace",
        "--from",
        &site.path("shard.rdb"),
        "--to",
        &site.addr().to_string(),
    ];
    let _copied = tool::run(hoard_path(), words).expect_success();
    assert_eq!(site.server().run("GET k"), Value::bulk("second"));
}

#[test]
fn clients_and_nodes_are_kept_out_until_an_interrupted_import_is_repeated() {
    let mut site = Site::new("appendonly yes");
    // Its replay takes minutes.
    site.write(AOF, encode_command(&[b"EVAL", b"while true do end", b"0"]));
    site.launch(&[]);
    site.wait_for_log("importing the files");
    let (ports, folder) = (site.cluster.ports(0), site.path("second"));
    site.cluster.add_node(&[
        "--join",
        &ports.peer().to_string(),
        "--data-dir",
        &folder,
        "--max-value",
        "512mb",
    ]);
    for addr in [ports.any_key(), ports.listen()] {
        let mut client = Connection::open(addr, TIMEOUT).unwrap();
        for line in ["PING", "GET a", "SET a 1", "DBSIZE", "SYNC", "CONFIG SET maxmemory 1"] {
            client.send_raw(&commands(line)).unwrap();
            assert!(
                matches!(client.receive(), Ok(Value::Error(it)) if it.starts_with("LOADING")),
                "{line}"
            );
        }
    }
    assert!(text(&site.server().run("INFO persistence")).contains("loading:1"));
    for (method, path) in [
        ("GET", "/ready"),
        ("GET", "/ready?cluster"),
        ("PUT", "/api/value?key=a"),
        ("GET", "/api/backup"),
    ] {
        wait_until(path, TIMEOUT, || {
            let response = http_request(ports.http(), method, path, "");
            response.is_ok_and(|it| it.status == 503 && it.body.contains("not imported yet"))
        });
    }
    wait_until("a refused join", TIMEOUT, || site.cluster.log(1).contains("not imported yet"));
    site.wait_for_log("import: replaying");
    site.stop();

    fs::remove_file(site.path(AOF)).unwrap();
    site.assert_refused("was not finished");
    site.assert_refused("was not finished");
    site.write(AOF, commands("SET a 1"));
    site.start();
    wait_until("a second member", TIMEOUT, || site.cluster.log(1).contains(UP));
    assert_eq!(Server::open(site.cluster.ports(1).any_key(), 0).run("GET a"), Value::bulk("1"));
}

#[test]
fn kills_during_and_after_the_import_lose_nothing() {
    for mode in ["always", "everysec"] {
        let mut site = Site::new(&format!("appendonly yes\nappendfsync {mode}"));
        site.write(AOF, many_keys(30_000));
        site.launch(&[]);
        site.wait_for_log("importing the files");
        let mut server = site.server();
        wait_until("the first keys", TIMEOUT, || {
            text(&server.run("INFO keyspace")).contains("keys=")
        });
        site.restart();
        fs::remove_file(site.path(AOF)).unwrap();
        site.restart();
        assert_eq!(site.server().number("DBSIZE"), 30_000, "{mode}");
    }
}

#[test]
fn bad_files_stop_the_start_and_leave_no_keys() {
    let mut site = Site::new("appendonly yes\nproto-max-bulk-len 1mb\naof-load-truncated no");
    let truncated = [commands("SET a 1"), b"*3\r\n$3\r\nSET".to_vec()].concat();
    for (content, reason) in [
        (b"REDIS0009\xff12345678".to_vec(), "checksum"),
        (commands("JSON.SET a $ 1"), "unsupported data"),
        (truncated.clone(), "aof-load-truncated yes"),
        (
            commands("SET written 1\nSELECT 1\nSETRANGE large 2000000 x"),
            "key \"large\" of database 1",
        ),
    ] {
        site.write(AOF, content);
        site.assert_refused(reason);
    }
    site.configure("appendonly yes");
    site.write(AOF, truncated);
    site.start();
    assert_eq!(site.server().run("KEYS *"), Value::Array(vec![Value::bulk("a")]));
}

#[test]
fn a_dump_of_redis_stack_needs_the_flag_that_the_error_names() {
    let mut site = Site::new("save 3600 1");
    site.write("dump.rdb", STACK_DUMP);
    site.assert_refused("with --skip-module-data");
    site.launch(&["--skip-module-data"]);
    site.wait_for_log("left out the global data of the module type scdtype00");
    site.wait_for_log(UP);
    assert_eq!(site.server().run("GET a"), Value::bulk("1"));
}

#[test]
fn limits_for_clients_do_not_apply_to_the_import() {
    let mut site = Site::new(
        "appendonly yes\nmaxmemory 100kb\nrename-command SLOWLOG \"\"\nrename-command TIME \"\"\nuser default off\nuser app on >pw ~* +@all",
    );
    let authority = Authority::new();
    site.write(AOF, many_keys(5000));
    site.launch(&[&authority.server().node_flags()[..], &["--min-replicas", "2"]].concat());
    site.wait_for_log("exceed maxmemory");
    let (url, ca) = (format!("rediss://app:pw@{}", site.addr()), authority.ca());
    let run = |line: &str| {
        tool::run("redis-cli", ["-u", &url, "--cacert", &ca].into_iter().chain(line.split(' ')))
            .stdout
    };
    assert_eq!(run("DBSIZE"), "5000\n");
    assert_eq!(run("CONFIG GET maxmemory"), "maxmemory\n102400\n");
    assert!(run("SET a 1").starts_with("NOREPLICAS"));
}

#[test]
fn files_that_redis_has_written_since_need_a_decision() {
    let mut site = Site::new("appendonly yes");
    let write_later = |site: &Site, line| {
        site.write(AOF, commands(line));
        let last_run = fs::metadata(site.data_dir().join("node")).unwrap().modified().unwrap();
        File::open(site.path(AOF))
            .unwrap()
            .set_modified(last_run + Duration::from_secs(1))
            .unwrap();
    };
    site.write(AOF, commands("SET a 1"));
    site.start();
    // A clean stop would replace the file.
    site.cluster.kill(0);
    // As after a copy of the whole folder.
    write_later(&site, "SET a 1");
    site.start();
    site.cluster.kill(0);
    write_later(&site, "SET a 2");
    site.assert_refused("written by another program");
    site.assert_refused("written by another program");
    fs::remove_dir_all(site.data_dir()).unwrap();
    site.start();
    assert_eq!(site.server().run("GET a"), Value::bulk("2"));
}

#[test]
fn a_running_redis_a_join_list_and_an_earlier_start_each_prevent_the_import() {
    let (redis, mut site) = (RedisServer::start(), Site::new(""));
    site.configure(&format!("save \"\"\npidfile {:?}", site.path("redis.pid")));
    let mut source = Server::open(redis.addr(), 0);
    source.run("SET a 1");
    dump(&redis, &site);
    let info = text(&source.run("INFO server"));
    let pid = info.split_once("process_id:").unwrap().1.chars().take_while(char::is_ascii_digit);
    site.write("redis.pid", String::from_iter(pid));
    site.assert_refused("Redis still runs");
    drop(redis);

    site.launch(&["--join", &site.cluster.ports(0).peer().to_string()]);
    site.wait_for_log("creates no cluster");
    site.restart();
    assert_eq!(site.server().number("DBSIZE"), 1);
    assert_eq!(
        fs::read_to_string(site.path("redis.pid")).unwrap().trim(),
        site.cluster.pid(0).to_string()
    );
    site.restart();
    site.wait_for_log("does not import it");
    assert_eq!(site.server().number("DBSIZE"), 0);
    site.stop();
    assert!(!fs::exists(site.path("redis.pid")).unwrap());
}

#[test]
fn persistence_stays_off_after_a_restart_if_the_file_asks_for_none() {
    let mut site = Site::new("");
    site.start();
    site.configure("save \"\"");
    site.server().run("SET a 1");
    site.stop();
    site.start();
    site.end_persistence();
    site.server().run("SAVE");
    for _ in 0..2 {
        site.stop();
        site.start();
        assert_eq!(site.cluster.status(0)["persistence"]["mode"], "off");
        assert_eq!(site.server().run("GET a"), Value::bulk("1"));
    }

    // Beside another member, a stop is a leave.
    let seed = site.cluster.ports(0).peer().to_string();
    site.cluster.add_node(&["--join", &seed, "--max-value", "512mb"]);
    site.cluster.wait_ready();
    site.stop();
    site.cluster.stop(1);
    site.start();
    assert_eq!(site.cluster.status(0)["persistence"]["mode"], "off");
}

#[test]
fn an_edit_of_dbfilename_names_the_folder_with_the_keys() {
    let mut site = Site::new("");
    site.start();
    site.server().run("SET a 1");
    site.stop();
    site.configure("dbfilename b.rdb");
    site.start();
    site.wait_for_log("hoard-data are not loaded");
    site.stop();
    fs::remove_dir_all(site.path("hoard-data-b")).unwrap();
    fs::rename(site.path("hoard-data"), site.path("hoard-data-b")).unwrap();
    site.start();
    assert_eq!(site.server().run("GET a"), Value::bulk("1"));
}
