//! Balancing as an operator sees it: `hoard partitions`, `hoard rebalance`, weights, and the progress of moves.

use std::net::Ipv4Addr;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value as Reply};
use scatterhoard_tests::process::tool::{ToolOutput, run};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, http_request, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command line of `hoard` against a node.
fn hoard(cluster: &Cluster, node: usize, line: &str) -> ToolOutput {
    let http = cluster.ports(node).http().to_string();
    run(hoard_path(), line.split(' ').chain(["--http", &http]))
}

fn get(cluster: &Cluster, node: usize, path: &str) -> Value {
    let response = http_get(cluster.ports(node).http(), path).expect("the node answers");
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    serde_json::from_str(&response.body).expect("JSON")
}

fn elements(array: &Value) -> &[Value] {
    array.as_array().expect("an array")
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

#[test]
fn the_number_of_partitions_is_previewed_and_changed_at_any_node() {
    let cluster = Cluster::new(3);
    let _progress = hoard(&cluster, 0, "rebalance --wait 1m").expect_success();
    let shown = hoard(&cluster, 0, "partitions").expect_success();
    assert_eq!(shown, "partitions: 3 (setting: auto), virtual nodes: 64\n");
    let (mut client, keys) =
        (cluster.client(), Vec::from_iter((0..100).map(|it| format!("key:{it}"))));
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"v"]), Reply::ok());
    }

    let preview = hoard(&cluster, 0, "rebalance --dry-run --partitions 6").expect_success();
    assert_contains(&preview, &["SLOTS STORED", "partitions: 3 now, 6 after (setting: 6)"]);
    assert_eq!(cluster.status(0)["partitioning"]["setting"], "auto", "a preview changes nothing");

    for (node, setting, count) in [(0, "6", 6), (1, "6", 6), (2, "1", 1), (1, "auto", 3)] {
        let output =
            hoard(&cluster, node, &format!("partitions {setting} --wait 1m")).expect_success();
        assert_contains(&output, &[&format!("partitions: {count} (setting: {setting})")]);
        let status = cluster.status(node);
        let starts = elements(&status["partitions"]).iter().map(|it| it["slots"][0].clone());
        let expected = (0..count).map(|at| json!(at * 16_384 / count));
        assert_eq!(Vec::from_iter(starts), Vec::from_iter(expected));
        // Events come from samples, which could miss a setting that is soon changed back.
        wait_until("the events have a reshape", TIMEOUT, || {
            let events = get(&cluster, 1, "/api/events").to_string();
            let kinds = ["partition-split", "partitions-merged", "partitions-reshaped"];
            events.contains("partition-count-set") && kinds.iter().any(|kind| events.contains(kind))
        });
    }
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"GET", key.as_bytes()]), Reply::bulk("v"));
    }
    let status = hoard(&cluster, 1, "status").expect_success();
    assert!(status.contains("SLOTS LED") && !status.contains("generation"), "{status}");
    let metrics = http_get(cluster.ports(1).http(), "/metrics").expect("it answers").body;
    assert_eq!(metrics.matches("\nhoard_partition_keys{").count(), 3, "{metrics}");
}

#[test]
fn an_invalid_number_of_partitions_is_rejected() {
    let cluster = Cluster::new(1);
    for (method, path, reason) in [
        ("POST", "/api/partitions", "missing parameter"),
        ("POST", "/api/partitions?count=0", "from 1 to 1024, or auto"),
        ("POST", "/api/partitions?count=1025", "from 1 to 1024, or auto"),
        ("POST", "/api/partitions?count=2&dry_run", "unknown parameter"),
        ("GET", "/api/rebalance?partitions=many", "from 1 to 1024, or auto"),
        ("GET", "/api/rebalance?count=2", "unknown parameter"),
    ] {
        let response = http_request(cluster.ports(0).http(), method, path, "").expect("it answers");
        assert_eq!(response.status, 400, "{path}");
        assert_contains(&response.body, &[reason]);
    }
    assert_eq!(cluster.status(0)["partitioning"]["setting"], "auto");
}

#[test]
fn a_weight_multiplies_points_and_slots() {
    let flags = |node: usize, _| {
        let line = format!("--name n{node} --weight {} --virtual-nodes 10", [1, 3][node]);
        line.split(' ').map(str::to_owned).collect()
    };
    let cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), 2, flags);
    let of_members = |path: &str, field: &str| {
        let response = get(&cluster, 0, path);
        ["n0", "n1"].map(|name| {
            let member = elements(&response["members"]).iter().find(|it| it["name"] == name);
            member.expect("a member")[field].clone()
        })
    };
    assert_eq!(of_members("/api/ring", "points_count"), [10, 30]);
    assert_eq!(of_members("/api/status", "weight"), [1.0, 3.0]);
    assert_eq!(of_members("/api/status", "version"), [env!("CARGO_PKG_VERSION"); 2]);
    wait_until("each leads its share", TIMEOUT, || {
        of_members("/api/status", "led_slots") == [4096, 12_288]
    });
    assert_contains(&hoard(&cluster, 0, "status").expect_success(), &["WEIGHT"]);
}

#[test]
fn a_slow_move_is_visible_until_its_rate_is_raised() {
    // At this rate, the move takes minutes.
    let mut cluster = Cluster::with_flags(1, &["--partitions", "1", "--transfer-rate", "64kb"]);
    let mut client = cluster.client();
    for number in 0..1000 {
        let key = format!("key:{number}");
        assert_eq!(
            client.execute_with_retries(&[b"SET", key.as_bytes(), &[b'v'; 10_000]]),
            Reply::ok()
        );
    }
    let seed = cluster.ports(0).peer().to_string();
    let new = cluster.add_node(&["--join", &seed, "--name", "new"]);
    wait_until("the receiver shows the rate", TIMEOUT, || {
        let response = http_get(cluster.ports(new).http(), "/api/status?cluster");
        let status = response.ok().and_then(|it| it.body.parse::<Value>().ok()).unwrap_or_default();
        let transfer = &status["partitions"][0]["transfers"][0];
        transfer["member"] == "new" && transfer["seconds_left"].is_u64()
    });
    for line in ["status", "top --once --show moves"] {
        let output = hoard(&cluster, new, line).expect_success();
        assert_contains(&output, &["TIME LEFT", "copying 1 replica: "]);
    }
    let status = hoard(&cluster, new, "status").expect_success();
    assert_contains(&status, &["  1000  "]);
    assert!(!status.contains("state unknown") && !status.contains(" 0 voters"), "{status}");
    let preview = hoard(&cluster, new, "rebalance --dry-run").expect_success();
    assert_contains(&preview, &["add replica", "in progress", "to copy: "]);
    let metrics = http_get(cluster.ports(0).http(), "/metrics").expect("it answers").body;
    assert_contains(
        &metrics,
        &["\nhoard_transfers 1\n", "\nhoard_transfer_max_bytes_per_second 65536\n"],
    );
    let unfinished = hoard(&cluster, 0, "rebalance --wait 1ms");
    assert_eq!(unfinished.status, Some(1));
    assert_contains(&unfinished.stdout, &["Balancing is automatic", "not finished yet"]);

    let mut connection = Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it is open");
    let reply = connection.call(&[b"CONFIG", b"SET", b"transfer-rate", b"0"]);
    assert_eq!(reply.expect("it answers"), Reply::ok());
    assert_contains(
        &hoard(&cluster, 0, "rebalance --wait 1m").expect_success(),
        &["nothing is left to do"],
    );
    assert!(elements(&cluster.status(0)["partitions"][0]["voters"]).contains(&json!("new")));
}

#[test]
fn the_busiest_slot_is_reported_by_every_node() {
    let cluster = Cluster::new(2);
    let mut client = cluster.client();
    // The key `foo` is in slot 12182.
    assert_eq!(client.execute_with_retries(&[b"SET", b"foo", b"v"]), Reply::ok());
    for node in 0..2 {
        wait_until("the slot is listed", TIMEOUT, || {
            assert_eq!(client.execute_with_retries(&[b"GET", b"foo"]), Reply::bulk("v"));
            let output = hoard(&cluster, node, "top --once --show slots").expect_success();
            output.lines().any(|line| line.starts_with("12182 "))
        });
    }
}
