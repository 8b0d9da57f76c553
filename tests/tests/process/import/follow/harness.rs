//! A running live import, writers for its source, and a proxy that stops it within the cutover.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use scatterhoard_launch::{Process, Signal};
use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, hoard_path, sleep_for, wait_until};

use crate::import::contents::{Server, text};
use crate::import::{TIMEOUT, any_key};

/// `hoard import --follow`, which is killed when this is dropped.
pub(super) struct Follow {
    process: Process,
    output: PathBuf,
}

impl Follow {
    /// Returns when the import is in sync. Its pause outlasts any test.
    pub(super) fn start(from: SocketAddr, cluster: &Cluster, flags: &[&str]) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let output = cluster.dir().join(format!("follow-{}", COUNT.fetch_add(1, SeqCst)));
        let (file, mut command) =
            (File::create(&output).expect("a file"), Command::new(hoard_path()));
        command.args([
            "import",
            "--from",
            &from.to_string(),
            "--to",
            &any_key(cluster).to_string(),
        ]);
        if !flags.contains(&"--cutover-timeout") {
            command.args(["--cutover-timeout", "600s"]);
        }
        command.arg("--follow").args(flags).stdin(Stdio::piped());
        command.stdout(file.try_clone().expect("a file")).stderr(file);
        let mut follow =
            Self { process: Process::spawn(&mut command).expect("hoard starts"), output };
        follow.wait_for("in sync;");
        follow
    }

    pub(super) fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    pub(super) fn status(&mut self) -> Option<i32> {
        self.process.exit_status().map(|status| status.code().unwrap_or(-1))
    }

    pub(super) fn wait_for(&mut self, text: &str) {
        wait_until(text, TIMEOUT, || self.output().contains(text) || self.status().is_some());
        assert!(self.output().contains(text), "{text}");
    }

    pub(super) fn type_cutover(&mut self) {
        writeln!(self.process.stdin.as_ref().expect("a pipe"), "cutover")
            .expect("the import reads");
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("the import runs");
    }

    #[track_caller]
    pub(super) fn expect_exit(mut self, status: i32, text: &str) -> String {
        wait_until("the import exits", TIMEOUT, || self.status().is_some());
        assert!(self.status() == Some(status) && self.output().contains(text), "{status}, {text}");
        self.output()
    }

    #[track_caller]
    pub(super) fn cut_over(mut self) -> String {
        self.type_cutover();
        self.expect_exit(0, "cutover complete")
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}

/// A Redis that synchronizes at once, and writes no dump.
pub(super) fn start_redis() -> (RedisServer, Server) {
    let redis = RedisServer::start();
    let mut server = Server::open(redis.addr(), 0);
    server.run("CONFIG SET repl-diskless-sync-delay 0 repl-diskless-load swapdb");
    (redis, server)
}

pub(super) fn start_replica(primary: &RedisServer) -> (RedisServer, Server) {
    let (redis, mut server) = start_redis();
    server.run(&format!("REPLICAOF 127.0.0.1 {}", primary.addr().port()));
    wait_for_reply(&mut server, "INFO", "master_link_status:up");
    (redis, server)
}

pub(super) fn wait_for_reply(server: &mut Server, command: &str, part: &str) {
    wait_until(part, TIMEOUT, || text(&server.run(command)).contains(part));
}

fn is_fence(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.contains("NOREPLICAS"))
}

#[track_caller]
pub(super) fn assert_fenced(addr: SocketAddr, key: &str) {
    let mut connection = Connection::open(addr, TIMEOUT).expect("the server runs");
    let reply = connection.call(&[b"SET", key.as_bytes(), b"late"]).expect("a reply");
    assert!(is_fence(&reply), "{reply:?}");
}

/// `#` is the number of the round, and `%` its last digit.
const WRITES: &[&str] = &[
    "INCR rounds",
    "MSET new# # key# changed",
    "DEL key1#",
    "PEXPIREAT new# 400000000000%",
    "RPUSH large-list #",
    "LMOVE large-list list% LEFT RIGHT",
    "SORT list% LIMIT 0 3 STORE sorted",
    "HINCRBY large-hash n 1",
    "SADD set% # a#",
    "SPOP set%",
    "RENAME sorted retyped",
    "ZADD zset% #.5 m#",
    "ZUNIONSTORE retyped 2 zset% small-zset",
    "PFADD visitors #",
    "BITOP NOT inverse new#",
    "XADD new-stream * n #",
    "XREADGROUP GROUP group c% STREAMS new-stream >",
    "XACK large-deleted busy #-1",
    "COPY rounds copied DB 2 REPLACE",
    "EVAL redis.call('SET','script#',#) 0",
    "MOVE script# 3",
];

/// Writes all types until the source is fenced. Returns the last acknowledged value of `rounds`.
pub(super) fn start_writer(addr: SocketAddr) -> JoinHandle<i64> {
    let (mut connection, mut round) = (Connection::open(addr, TIMEOUT).expect("Redis runs"), 0);
    thread::spawn(move || {
        loop {
            for &write in WRITES {
                let line =
                    write.replace('#', &round.to_string()).replace('%', &(round % 10).to_string());
                let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                match connection.call(&words).expect("a reply") {
                    reply if is_fence(&reply) => return round,
                    Value::Error(error) => panic!("{line}: {error}"),
                    _ => round += i64::from(write == WRITES[0]),
                }
            }
            sleep_for(Duration::from_millis(20));
        }
    })
}

/// A proxy that delays each `INFO` after a `CLIENT PAUSE`, until it is opened.
pub(super) struct Gate {
    pub(super) addr: SocketAddr,
    state: Arc<GateState>,
}

#[derive(Default)]
struct GateState {
    is_closed: AtomicBool,
    is_holding: AtomicBool,
    successor: OnceLock<SocketAddr>,
}

impl Gate {
    pub(super) fn before(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let gate = Self { addr: listener.local_addr().expect("bound"), state: Arc::default() };
        let state = Arc::clone(&gate.state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, state) =
                    (*state.successor.get().unwrap_or(&server), Arc::clone(&state));
                thread::spawn(move || state.relay(client, server));
            }
        });
        gate
    }

    pub(super) fn wait_for_pause(&self) {
        wait_until("the source is paused", TIMEOUT, || self.state.is_holding.swap(false, SeqCst));
    }

    /// Leads new connections to another server.
    pub(super) fn switch_to(&self, server: SocketAddr) {
        self.state.successor.set(server).expect("one switch");
    }

    pub(super) fn open(&self) {
        self.state.is_closed.store(false, SeqCst);
    }
}

impl GateState {
    fn relay(&self, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let (mut server, mut buffer) = (TcpStream::connect(server)?, [0; 4096]);
        client.set_nodelay(true)?;
        let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            let request = String::from_utf8_lossy(&buffer[..length]);
            if request.contains("\nPAUSE") && !request.contains("-1") {
                self.is_closed.store(true, SeqCst);
            } else if request.contains("INFO") && self.is_closed.load(SeqCst) {
                self.is_holding.store(true, SeqCst);
                wait_until("the gate opens", TIMEOUT, || !self.is_closed.load(SeqCst));
            }
            server.write_all(&buffer[..length])?;
        }
        server.shutdown(Shutdown::Both)
    }
}
