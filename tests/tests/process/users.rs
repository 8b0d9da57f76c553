//! Users with real processes: their file, `requirepass`, and HTTP.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends commands on a new connection, and returns the last reply.
fn send(cluster: &Cluster, node: usize, commands: &str) -> String {
    let mut connection =
        Connection::open(cluster.any_key_addrs()[node], TIMEOUT).expect("the port is open");
    let call = |line: &str| {
        connection
            .call(&Vec::from_iter(line.split(' ').map(str::as_bytes)))
            .expect("it is answered")
    };
    match Vec::from_iter(commands.split("; ").map(call)).pop() {
        Some(Value::Simple(text) | Value::Error(text)) => text,
        other => format!("{other:?}"),
    }
}

#[test]
fn edits_of_the_file_and_of_the_password_apply_at_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users.acl");
    let flags = |password| {
        ["--data-dir", "data", "--acl-file", file.to_str().unwrap(), "--requirepass", password]
    };
    fs::write(&file, "user deleted on >d\nuser edited on >e\nuser kept on >k\n").unwrap();
    let mut cluster = Cluster::with_flags(1, &flags("one"));
    let changes = "AUTH one; ACL SETUSER kept >k2; ACL SETUSER default >two";
    assert_eq!(send(&cluster, 0, changes), "OK");
    let mut restart = |password| {
        cluster.stop(0);
        cluster.set_flags(0, &flags(password));
        cluster.start(0);
        cluster.wait_ready();
        let logins = ["deleted d", "edited e", "edited e2", "kept k2", "one", "two", "three"];
        let accepted =
            logins.into_iter().filter(|it| send(&cluster, 0, &format!("AUTH {it}")) == "OK");
        Vec::from_iter(accepted).join(", ")
    };
    fs::write(&file, "user edited on >e2\nuser kept on >k\n").unwrap();
    assert_eq!(restart("one"), "edited e2, kept k2, one, two");
    assert_eq!(restart("three"), "edited e2, kept k2, three");
}

#[test]
fn an_unchanged_file_replaces_the_users_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users.acl");
    fs::write(&file, "user default off\r\nuser admin on >a ~* &* +@all\r\nuser old on >o\r\n")
        .unwrap();
    let mut cluster = Cluster::with_flags(3, &["--acl-file", file.to_str().unwrap()]);
    assert!(send(&cluster, 1, "GET k").starts_with("NOAUTH"));
    assert_eq!(send(&cluster, 1, "AUTH admin a; ACL DELUSER old; ACL SETUSER new on >n"), "OK");
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready();
    let accepted =
        |cluster: &Cluster| ["AUTH old o", "AUTH new n"].map(|it| send(cluster, 0, it) == "OK");
    assert_eq!(accepted(&cluster), [false, true]);
    assert_eq!(send(&cluster, 2, "AUTH admin a; ACL LOAD"), "OK");
    assert_eq!(accepted(&cluster), [true, false]);

    fs::write(&file, "").unwrap();
    assert!(send(&cluster, 2, "AUTH admin a; ACL LOAD").contains("defines no users"));
    fs::write(&file, "user new on >n\nuser admin +@everything\n").unwrap();
    let cause = "users.acl:2: Error in ACL SETUSER modifier '+@everything'";
    assert!(send(&cluster, 2, "AUTH admin a; ACL LOAD").contains(cause));
    assert_eq!(accepted(&cluster), [true, false]);
    cluster.kill(0);
    cluster.start(0);
    wait_until("the node has refused the file", TIMEOUT, || cluster.exit_status(0).is_some());
    assert!(cluster.log(0).contains(cause));
}

#[test]
fn requirepass_reaches_all_nodes_and_replaces_the_passwords_of_rules() {
    let cluster = Cluster::with_flags(2, &["--requirepass", "a"]);
    let accepted = || {
        [0, 1].map(|node| {
            String::from_iter(
                "abcd".chars().filter(|it| send(&cluster, node, &format!("AUTH {it}")) == "OK"),
            )
        })
    };
    assert_eq!(
        send(&cluster, 0, "AUTH a; ACL SETUSER default -keys; CONFIG SET requirepass b"),
        "OK"
    );
    assert_eq!(accepted(), ["b", "b"]);
    assert_eq!(send(&cluster, 0, "AUTH b; ACL SETUSER default >c"), "OK");
    assert_eq!(accepted(), ["bc", "bc"]);
    assert_eq!(send(&cluster, 0, "AUTH b; CONFIG SET requirepass d"), "OK");
    assert_eq!(accepted(), ["d", "d"]);
}

#[test]
fn http_requests_have_the_permissions_of_their_user() {
    // `app:p`, `app:x` and `ops:p`.
    let (app, wrong, ops) = ("Basic YXBwOnA=", "Basic YXBwOng=", "Basic b3BzOnA=");
    let cluster = Cluster::new(1);
    let users = "SET own 1; SET other 2; ACL SETUSER app on >p ~own +@all -@admin -select; ACL SETUSER ops on >p +@admin; \
        ACL SETUSER default -del";
    assert_eq!(send(&cluster, 0, users), "OK");
    let status = |request: &str, user: &str| {
        let (mut stream, mut response) =
            (TcpStream::connect(cluster.ports(0).http()).unwrap(), String::new());
        write!(stream, "{request} HTTP/1.0\r\nX-Hoard: 1\r\nAuthorization: {user}\r\n\r\n")
            .unwrap();
        stream.read_to_string(&mut response).unwrap();
        response[9..12].parse::<u16>().unwrap()
    };
    for (request, expected) in [
        ("GET /api/value?key=own", [200, 403, 200]),
        ("GET /api/value?key=other", [403, 403, 200]),
        ("GET /api/value?key=own&db=1", [403, 403, 404]),
        ("GET /api/key?key=other", [403, 403, 200]),
        ("PUT /api/value?key=other", [403, 403, 200]),
        ("DELETE /api/value?key=other", [403, 403, 403]),
        ("POST /api/invalidate?tag=t", [403, 403, 200]),
        ("GET /api/top-keys", [403, 403, 200]),
        ("GET /api/compression-estimate", [403, 403, 200]),
        ("GET /api/slow-commands", [403, 200, 200]),
        ("GET /api/clients", [403, 200, 200]),
        ("POST /api/release-leaderships?minutes=0", [403, 202, 202]),
    ] {
        assert_eq!([app, ops, ""].map(|user| status(request, user)), expected, "{request}");
        assert_eq!(status(request, wrong), 401, "{request}");
    }
    assert_eq!(send(&cluster, 0, "ACL SETUSER default off"), "OK");
    assert_eq!(["GET /api/value?key=own", "GET /api/status"].map(|it| status(it, "")), [401, 200]);
}
