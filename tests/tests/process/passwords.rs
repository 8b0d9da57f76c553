//! Passwords between nodes without a secret, and in the list of processes.

use std::fs;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, hoard_path, wait_until};

use crate::release::LAST;

const TIMEOUT: Duration = Duration::from_secs(60);
const DIFFER: &str = "the passwords of the two nodes differ";

/// Sends commands on a new connection, and returns the last reply.
fn send(cluster: &Cluster, node: usize, commands: &str) -> Value {
    let mut connection =
        Connection::open(cluster.any_key_addrs()[node], TIMEOUT).expect("the port is open");
    let call = |line: &str| {
        connection
            .call(&Vec::from_iter(line.split(' ').map(str::as_bytes)))
            .expect("it is answered")
    };
    Vec::from_iter(commands.split("; ").map(call)).pop().expect("there is a command")
}

#[track_caller]
fn change(cluster: &Cluster, node: usize, commands: &str) {
    assert_eq!(send(cluster, node, commands), Value::Simple("OK".to_owned()), "{commands}");
}

/// Starts a node that knows only this member. Returns true if it joins, and false if it lacks the password.
fn joins(cluster: &mut Cluster, member: usize, flags: &[&str]) -> bool {
    let peer = cluster.ports(member).peer().to_string();
    let node = cluster.add_node(&[&["--join", &peer], flags].concat());
    wait_until("an answer", TIMEOUT, || {
        [DIFFER, "is up"].iter().any(|it| cluster.log(node).contains(it))
    });
    let has_joined = cluster.log(node).contains("is up");
    cluster.stop(node);
    has_joined
}

/// Restarts one of three nodes with this release.
fn restart(cluster: &mut Cluster, node: usize, password: &str) {
    let peers = [0, 1, 2].map(|it| cluster.ports(it).peer().to_string()).join(",");
    cluster.stop(node);
    cluster.set_flags(node, &["--join", &peers, "--requirepass", password]);
    cluster.start_binary(node, hoard_path());
    cluster.wait_ready();
}

#[test]
fn a_new_node_needs_a_current_password_of_an_administrator() {
    let mut cluster = Cluster::with_flags(1, &["--requirepass", "old"]);
    assert!(!joins(&mut cluster, 0, &[]));
    change(&cluster, 0, "AUTH old; ACL SETUSER app on >app ~* +@all -@admin");
    change(&cluster, 0, "AUTH old; ACL SETUSER default >new <old -flushall");
    for (password, expected) in [("old", false), ("app", false), ("new", true)] {
        assert_eq!(joins(&mut cluster, 0, &["--requirepass", password]), expected, "{password}");
    }
}

#[test]
fn a_password_from_a_command_closes_the_peer_port() {
    let mut cluster = Cluster::new(1);
    change(&cluster, 0, "CONFIG SET requirepass pw");
    assert!(!joins(&mut cluster, 0, &[]));
    change(&cluster, 0, "AUTH pw; CONFIG SET requirepass ");
    assert!(joins(&mut cluster, 0, &[]));
}

#[test]
fn restarts_set_and_rotate_the_password_but_do_not_drop_it() {
    let mut cluster = Cluster::new(3);
    change(&cluster, 0, "SET key value");
    for password in ["one", "two"] {
        (0..3).for_each(|node| restart(&mut cluster, node, password));
    }
    assert_eq!(send(&cluster, 2, "AUTH two; EXISTS key"), Value::Integer(1));
    assert!(!joins(&mut cluster, 1, &["--requirepass", "one"]));

    let peer = cluster.ports(0).peer().to_string();
    cluster.stop(2);
    cluster.set_flags(2, &["--join", &peer]);
    cluster.start(2);
    wait_until("the refusal", TIMEOUT, || cluster.log(2).contains("this node has none"));
    assert_eq!(cluster.members_count(0), 2);
}

#[test]
fn the_password_is_set_and_rotated_beside_the_last_release() {
    for flags in [&[][..], &["--requirepass", "old"]] {
        let mut cluster = Cluster::of_binary(&LAST.binary(), 3, flags);
        change(&cluster, 0, "AUTH default old; SET key value");
        restart(&mut cluster, 0, "new");
        assert!(!joins(&mut cluster, 0, &[]));
        restart(&mut cluster, 1, "new");
        restart(&mut cluster, 2, "new");
        assert_eq!(send(&cluster, 2, "AUTH new; EXISTS key"), Value::Integer(1));
    }
}

#[test]
fn the_list_of_processes_shows_no_password() {
    let flags =
        ["--requirepass", "secret-1", "--name", "shown", "HOARD_SENTINEL_PASSWORD=secret-2"];
    let cluster = Cluster::with_flags(1, &flags);
    change(&cluster, 0, "AUTH secret-1");
    let read = |file| fs::read(format!("/proc/{}/{file}", cluster.pid(0))).unwrap();
    let shown = [read("cmdline"), read("environ")].concat().escape_ascii().to_string();
    assert!(shown.contains("--name\\x00shown") && !shown.contains("secret-"), "{shown}");
}
