//! The deprecated subcommands, routes, fields, metrics and library names of release e9a73d1, on real processes.

#![allow(deprecated, reason = "they are tested here")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_client::bloom::Guard;
use scatterhoard_client::level::{HoardLevel, LevelConfig, suite};
use scatterhoard_client::lock::{Locks, Unlocked};
use scatterhoard_client::register::ClusterRegister;
use scatterhoard_client::{Cluster as Client, Config};
use scatterhoard_node::{Environment, Node, NodeConfig};
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{
    Cluster, PortBlock, hoard_chaos_path, hoard_path, http_get, http_request, runtime, wait_until,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

fn status(addr: SocketAddr, query: &str) -> Value {
    let response = http_get(addr, &format!("/api/status{query}")).expect("it answers");
    serde_json::from_str(&response.body).expect("JSON")
}

/// Adds a node that waits for an address at which no process listens. Returns its HTTP address.
fn add_waiting_node(cluster: &mut Cluster, nobody: &PortBlock) -> SocketAddr {
    let node = cluster.add_node(&["--join", &nobody.ports(0).peer().to_string()]);
    let addr = cluster.ports(node).http();
    wait_until("it listens", TIMEOUT, || http_get(addr, "/health").is_ok());
    addr
}

#[test]
fn found_creates_a_cluster() {
    let (mut cluster, nobody) = (Cluster::new(1), PortBlock::reserve());
    let addr = add_waiting_node(&mut cluster, &nobody);
    assert_eq!(status(addr, "").get("members"), None, "a node without a cluster has no members");
    let found = || run(hoard_path(), ["found", "--http", &addr.to_string()]);
    let output = found();
    assert_eq!((output.status, output.stderr.as_str()), (Some(0), ""));
    assert!(status(addr, "")["cluster"].is_string());
    assert_eq!(found().status, Some(1));

    let addr = add_waiting_node(&mut cluster, &nobody);
    let post = || send(addr, "POST /api/found", &["Host: localhost", "X-Hoard: 1"]);
    assert_eq!(post(), 202);
    wait_until("it has a cluster", TIMEOUT, || status(addr, "")["cluster"].is_string());
    assert_eq!(post(), 409);
}

#[test]
fn lost_quorums_are_shown_and_recovered_through_the_old_routes() {
    let mut cluster = Cluster::new(3);
    let addr = cluster.ports(2).http();
    let losses = || http_get(addr, "/api/losses").ok().filter(|it| it.status == 200);
    wait_until("nothing is lost", TIMEOUT, || losses().is_some_and(|it| it.body.is_empty()));
    cluster.kill(0);
    cluster.kill(1);
    wait_until("the loss is listed", TIMEOUT, || {
        losses().is_some_and(|it| it.body.lines().any(|line| line.starts_with("council ")))
    });
    wait_until("the loss is in the status", TIMEOUT, || {
        let status = status(addr, "");
        let (old, new) = (&status["losses"][0], &status["lost_groups"][0]);
        new["group"] == "controller" && *old == json!({ "group": "council", "why": new["reason"] })
    });
    let ended = |query: &str| {
        http_request(addr, "POST", &format!("/api/ended{query}"), "").map(|it| it.status).ok()
    };
    assert_eq!((ended(""), ended("?node=nobody")), (Some(400), Some(409)));
    for node in [0, 1] {
        let query = format!("?node={}", cluster.ports(node).peer());
        wait_until("the report is accepted", TIMEOUT, || ended(&query) == Some(202));
    }
    wait_until("all have recovered", TIMEOUT, || losses().is_some_and(|it| it.body.is_empty()));

    let page = http_get(addr, "/metrics").expect("it answers").body;
    let metric = |name: &str| {
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{name} is missing"))
    };
    for (old, new) in [
        ("hoard_ready", "hoard_cluster_ready"),
        ("hoard_table_epoch", "hoard_cluster_map_epoch"),
        ("hoard_refounded_total", "hoard_partitions_recovered_total"),
        ("hoard_replicas_dead", "hoard_replicas_failed"),
        ("hoard_replicas_died_total", "hoard_replica_failures_total"),
        ("hoard_near_copies", "hoard_near_entries"),
    ] {
        assert_eq!(metric(old), metric(new), "{old}");
        assert_eq!(metric(&format!("# TYPE {old}")), metric(&format!("# TYPE {new}")), "{old}");
    }
    assert_ne!(metric("hoard_refounded_total"), "0");
}

#[test]
fn the_status_has_the_old_fields() {
    let cluster = Cluster::new(2);
    for query in ["", "?cluster"] {
        let status = status(cluster.ports(0).http(), query);
        for (old, new) in [
            ("/losses", "/lost_groups"),
            ("/council", "/controller"),
            ("/died", "/failed_replicas_count"),
            ("/dead", "/failed_replicas"),
            ("/members/1/standing", "/members/1/state"),
            ("/partitions/0/wanted", "/partitions/0/planned"),
            ("/partitions/0/below_replicas", "/partitions/0/under_replicated"),
        ] {
            assert!(status.pointer(old).is_some(), "{old}: {status:#}");
            assert_eq!(status.pointer(old), status.pointer(new), "{old}");
        }
    }
}

/// Sends a request with exactly these headers, and returns the status.
fn send(addr: SocketAddr, request: &str, headers: &[&str]) -> u16 {
    let mut stream = TcpStream::connect(addr).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    write!(stream, "{request} HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n")).expect("it is read");
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).expect("it answers");
    String::from_utf8_lossy(&start["HTTP/1.1 ".len()..]).parse().expect("a status")
}

#[test]
fn the_old_routes_are_protected() {
    let cluster = Cluster::with_flags(1, &["--requirepass", "p"]);
    let addr = cluster.ports(0).http();
    let [host, change, password] = ["Host: localhost", "X-Hoard: 1", "Authorization: Bearer p"];
    for (method, path, allowed) in [
        ("GET", "/api/losses", 200),
        ("POST", "/api/found", 409),
        ("POST", "/api/ended?node=x", 409),
    ] {
        let request = format!("{method} {path}");
        let status = |headers: &[&str]| send(addr, &request, headers);
        assert_eq!(status(&[host, change, password]), allowed, "{path}");
        assert_eq!(status(&["Host: other.example", change, password]), 403, "{path}");
        assert_eq!(status(&[host, change, password, "Origin: http://other.example"]), 403);
        let absolute = format!("{method} http://other.example{path}");
        assert_eq!(send(addr, &absolute, &[host, change, password]), 403, "{path}");
        assert_eq!(send(addr, &format!("PUT {path}"), &[host, change, password]), 405, "{path}");
        if method == "POST" {
            assert_eq!((status(&[host, password]), status(&[host, change])), (403, 401), "{path}");
        }
    }
}

#[test]
fn old_subcommands_are_not_advertised() {
    let dir = tempfile::tempdir().expect("writable");
    assert_eq!(run(hoard_path(), ["man".as_ref(), dir.path().as_os_str()]).status, Some(0));
    let man = fs::read_to_string(dir.path().join("hoard.1")).expect("it was written");
    let output = |args: &[&str]| run(hoard_path(), args).expect_success();
    for text in [man, output(&["--help"]), output(&["completions", "bash"])] {
        let words: Vec<_> = text.split(|it: char| !it.is_alphabetic()).collect();
        assert!(words.contains(&"bootstrap"), "{text}");
        assert!(!words.contains(&"found") && !words.contains(&"prove"), "{text}");
    }
}

/// Runs `hoard prove` in a directory, from a copy of the binary in it.
fn prove(dir: &Path, path_variable: &Path, args: &str) -> Output {
    let hoard = dir.join("hoard");
    if !hoard.exists() {
        // With `cp`: children of other test threads could inherit the open file, which then cannot be executed.
        assert_eq!(run("cp", [hoard_path(), &hoard]).status, Some(0));
    }
    let mut command = Command::new(hoard);
    command.current_dir(dir).env("PATH", path_variable).arg("prove").args(args.split(' '));
    command.output().expect("the binary can be started")
}

#[test]
fn prove_runs_hoard_chaos() {
    let dir = tempfile::tempdir().expect("writable");
    let dir = dir.path();
    let stderr = |output: &Output| String::from_utf8_lossy(&output.stderr).into_owned();
    let missing = prove(dir, dir, "--loopback");
    assert_eq!(missing.status.code(), Some(1));
    assert!(stderr(&missing).contains("needs the program hoard-chaos"), "{missing:?}");
    assert_eq!(prove(dir, dir, "--no-such-flag").status.code(), Some(2));

    let in_path = prove(dir, hoard_chaos_path().parent().expect("a directory"), "--nodes 2");
    assert!(in_path.status.code() == Some(2) && stderr(&in_path).contains("3..=9"), "{in_path:?}");

    // A program next to `hoard` is preferred. This one prints its arguments; `chaos.rs` runs a campaign with them.
    std::os::unix::fs::symlink("/bin/echo", dir.join("hoard-chaos")).expect("writable");
    let passed = |args| {
        let output = prove(dir, hoard_chaos_path().parent().expect("a directory"), args);
        let hoard = fs::canonicalize(dir.join("hoard")).expect("it exists");
        let text = String::from_utf8_lossy(&output.stdout);
        let rest = text.trim_end().strip_prefix(&format!("--hoard {} ", hoard.display()));
        rest.unwrap_or_else(|| panic!("{output:?}")).to_owned()
    };
    assert_eq!(
        passed("--seed 4 --seed 5 --minutes 0.2 --faults kill,pause --nodes 4 --loopback"),
        "--out hoard-proof-5 --seed=5 --minutes=0.2 --faults=kill,pause --nodes=4 --loopback"
    );
    assert_eq!(passed("--seed=1 --out there"), "--out there --seed=1");
    let default = passed("--loopback");
    let seed = default.split(['=', ' ']).nth(3).expect("a seed");
    assert_eq!(default, format!("--out hoard-proof-{seed} --seed={seed} --loopback"));
}

fn node_config(block: &PortBlock) -> NodeConfig {
    let ports = block.ports(0);
    let (listen, any_key, http, peer) =
        (ports.listen(), ports.any_key(), ports.http(), ports.peer());
    NodeConfig { listen, any_key, http, peer, ..NodeConfig::default() }
}

#[test]
fn a_node_enters_a_cluster_and_is_asked_to_leave() {
    let (block, runtime) = (PortBlock::reserve(), runtime());
    let node = runtime.block_on(Node::listen(node_config(&block), Environment::system()));
    let node = node.expect("it listens");
    runtime.block_on(node.enter()).expect("it creates a cluster");
    let addr = block.ports(0).http();
    assert!(status(addr, "")["cluster"].is_string());
    let is_asked = |timeout| {
        runtime
            .block_on(async { tokio::time::timeout(timeout, node.asked_to_leave()).await.is_ok() })
    };
    assert!(!is_asked(Duration::ZERO));
    assert_eq!(http_request(addr, "POST", "/api/leave", "").expect("it answers").status, 202);
    assert!(is_asked(TIMEOUT));
    runtime.block_on(node.shutdown());
}

#[test]
fn old_names_of_the_library_work_with_a_cluster() {
    let cluster = Cluster::new(1);
    runtime().block_on(async {
        let mut config = Config::new(cluster.addresses());
        config.patience = 2 * TIMEOUT;
        let client = Client::connect_with(config).await.expect("it is ready");
        assert!(client.request_deadline() > tokio::time::Instant::now() + TIMEOUT);
        let locks = Locks::over(Arc::new(ClusterRegister::new(client)));
        let guard = locks.lock("lock", TIMEOUT).await.expect("it is free");
        assert!(matches!(guard.unlock().await, Unlocked::Released));

        let config = LevelConfig::new(cluster.addresses());
        let connect = async || Arc::new(HoardLevel::connect(config.clone()).await.expect("ready"));
        let (ours, theirs) = (connect().await, connect().await);
        let filter = Guard::keeping(Arc::clone(&ours), "filter", 10);
        filter.add("a").await.expect("it is added");
        filter.seal().await.expect("it is sealed");
        assert_eq!(filter.may_exist_many(&["a", "b"]).await, Ok(vec![true, false]));

        let pair = suite::Pair { ours, theirs, bound: config.bound };
        suite::set(&*pair.ours, "k", &suite::plain("v")).await;
        let marks =
            [suite::mark(&*pair.ours, "k").await, suite::served_mark(&*pair.ours, "k").await];
        assert_eq!(marks[0].slot(), marks[1].slot());
        assert_eq!(suite::stories().len(), 23);
        for suite::Story { tell, .. } in suite::stories() {
            tell(&pair).await;
        }
    });
}
