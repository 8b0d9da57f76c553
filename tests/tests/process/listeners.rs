//! The Unix socket, and the level of the log.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::{Cluster, tool, wait_until};

use crate::sentinel::{call, open};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Spaces separate the arguments.
fn over_socket(path: &str, args: &str) -> String {
    tool::run("redis-cli", ["-s", path].into_iter().chain(args.split(' '))).stdout.trim().to_owned()
}

#[test]
fn a_unix_socket_needs_the_password_but_no_tls_and_ends_with_its_node() {
    let authority = Authority::new();
    let path = authority.path("s");
    let flags = ["--unixsocket", &path, "--unixsocketperm", "660", "--requirepass", "p"];
    let mut cluster =
        Cluster::with_flags(1, &[&flags[..], &authority.server().node_flags()].concat());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
    assert!(over_socket(&path, "GET a").starts_with("NOAUTH"));
    assert_eq!(over_socket(&path, "-a p DEL a b"), "0");
    let info = over_socket(&path, "-a p CLIENT INFO");
    assert!(info.contains(&format!(" addr={path}:0 ")) && info.contains("flags=U"), "{info}");
    let settings = format!("unixsocket\n{path}\nunixsocketperm\n660");
    assert_eq!(over_socket(&path, "-a p CONFIG GET unix*"), settings);

    cluster.kill(0);
    assert!(Path::new(&path).exists());
    cluster.start(0);
    wait_until("the stale socket is replaced", TIMEOUT, || {
        over_socket(&path, "-a p PING") == "PONG"
    });
    assert!(cluster.stop(0).success());
    assert!(!Path::new(&path).exists());
}

#[test]
fn a_live_socket_or_another_file_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let [live, file, long] =
        ["live", "file", &"x".repeat(200)].map(|it| format!("{}/{it}", dir.path().display()));
    fs::write(&file, "kept").unwrap();
    let mut cluster = Cluster::with_flags(1, &["--unixsocket", &live]);
    for (path, reason) in
        [(&live, "another process listens"), (&file, "no socket"), (&long, "too long")]
    {
        let node = cluster.add_node(&["--unixsocket", path]);
        wait_until("the node exits", TIMEOUT, || cluster.exit_status(node).is_some());
        assert!(cluster.log(node).contains(reason), "{}", cluster.log(node));
    }
    assert_eq!(over_socket(&live, "PING"), "PONG");
    assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
}

#[test]
fn config_set_changes_the_log() {
    let mut cluster = Cluster::with_flags(1, &["--log", "warn"]);
    let mut client = open(cluster.ports(0).any_key());
    assert_eq!(call(&mut client, "CONFIG GET loglevel"), "loglevel warning");
    assert!(call(&mut client, "CONFIG SET loglevel loud").contains("verbose, notice"));
    assert!(!cluster.log(0).contains("INFO"));
    assert_eq!(call(&mut client, "CONFIG SET loglevel NOTICE"), "+OK");
    assert_eq!(call(&mut client, "CONFIG GET loglevel"), "loglevel notice");
    assert!(cluster.stop(0).success());
    assert!(cluster.log(0).contains("INFO"));
}
