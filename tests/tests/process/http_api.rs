//! HTTP interface: each operation of its OpenAPI document, on a real cluster.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value as Reply};
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, http_request, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Gets a path and parses the response.
fn get(addr: SocketAddr, path: &str) -> Value {
    let response = http_get(addr, path).expect("the node answers");
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    serde_json::from_str(&response.body).expect("JSON")
}

/// Sends all queries that return JSON. With the feature `long`, checks the responses against their schemas.
fn check_responses(addr: SocketAddr) {
    let document = get(addr, "/api/openapi.json");
    let paths = document["paths"].as_object().expect("an object");
    let mut checked_count = 0;
    for (path, operations) in paths {
        let content = &operations["get"]["responses"]["200"]["content"];
        let schema = &content["application/json"]["schema"];
        if !schema.is_object() {
            continue;
        }
        let parameters = operations["get"]["parameters"].as_array().into_iter().flatten();
        let examples = parameters.filter(|parameter| parameter["required"] == true).map(|it| {
            format!(
                "{}={}",
                it["name"].as_str().expect("a name"),
                it["example"].as_str().expect("an example")
            )
        });
        let response = get(addr, &format!("{path}?{}", examples.collect::<Vec<_>>().join("&")));
        assert!(response.is_object() || response.is_array(), "{path}: {response}");
        #[cfg(feature = "long")]
        check_schema(path, &response, schema, &document);
        checked_count += 1;
    }
    assert!(checked_count >= 9, "{checked_count}");
}

#[cfg(feature = "long")]
fn check_schema(path: &str, response: &Value, schema: &Value, document: &Value) {
    // References in the schema start at the document.
    let mut schema = schema.clone();
    schema["components"] = document["components"].clone();
    let validator = jsonschema::validator_for(&schema).expect("a valid schema");
    let errors: Vec<_> = validator
        .iter_errors(response)
        .map(|error| format!("{}: {error}", error.instance_path()))
        .collect();
    assert!(errors.is_empty(), "{path}: {errors:#?}\n{response:#}");
}

#[test]
fn each_node_reports_the_whole_cluster_as_documented() {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.client();
    for number in 0..100 {
        client.execute_with_retries(&[b"SET", format!("key:{number}").as_bytes(), b"value"]);
    }
    let addr = cluster.ports(1).http();
    check_responses(addr);
    let statistics = get(addr, "/api/statistics");
    let keys = |member: &Value| member["report"]["leader_keys"].as_u64().expect("a number");
    let members = statistics.as_array().expect("an array");
    assert_eq!(members.iter().map(keys).sum::<u64>(), 100);
    let mut connection = Connection::open(cluster.listen_addrs()[1], TIMEOUT).expect("it is open");
    let slow: [&[u8]; 4] = [b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"];
    assert_eq!(connection.call(&slow).expect("it answers"), Reply::Simple("OK".to_owned()));

    cluster.kill(0);
    let level = |level: &str| get(addr, "/api/status")["summary"]["level"] == level;
    wait_until("the failure is reported", TIMEOUT, || level("warning"));
    check_responses(addr);
    let statistics = get(addr, "/api/statistics");
    let with_error = |member: &&Value| member["error"].is_string();
    let members = statistics.as_array().expect("an array");
    assert_eq!(members.iter().filter(with_error).count(), 1, "{statistics:#}");
    cluster.start(0);
    cluster.wait_ready();
    wait_until("the cluster is healthy again", TIMEOUT, || level("ok"));

    let events = get(addr, "/api/events");
    let texts: Vec<_> = events
        .as_array()
        .expect("an array")
        .iter()
        .flat_map(|member| member["report"]["events"].as_array().into_iter().flatten())
        .map(|event| event["kind"].as_str().expect("a text"))
        .collect();
    for kind in ["failed", "leader-changed", "joined", "level-changed", "setting-changed"] {
        assert!(texts.contains(&kind), "{kind}: {events:#}");
    }
}

#[test]
fn persistence_is_changed_and_reported_also_before_a_node_is_admitted() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), 2, |node, _| {
        vec![format!("--data-dir={}/{node}", root.path().display())]
    });
    let addr = cluster.ports(0).http();
    let post = |path| http_request(addr, "POST", path, "").unwrap().status;
    let set = |mode| run(hoard_path(), ["persistence", mode, "--http", &addr.to_string()]);
    assert_eq!(post("/api/persistence?mode=sometimes"), 400);
    assert!(set("off").stderr.contains("--yes"));
    assert!(set("always").expect_success().contains("Persistence: always"));
    check_responses(addr);
    wait_until("the other folder is shown", TIMEOUT, || {
        cluster.hoard(0, "status").stdout.contains(&format!("{}/1", root.path().display()))
    });
    let metrics = http_get(addr, "/metrics").unwrap().body;
    assert!(metrics.contains("hoard_persistence_mode{mode=\"always\"} 1"), "{metrics}");

    (0..2).for_each(|node| cluster.kill(node));
    cluster.start(0);
    wait_until("it waits for the other folder", TIMEOUT, || {
        http_get(addr, "/ready").is_ok_and(|it| it.status == 503 && it.body.contains("waits for"))
    });
    let status = get(addr, "/api/status?cluster");
    assert!(status["members"].is_null() && status["data_folders"][0].is_object(), "{status:#}");
    assert_eq!(http_get(addr, "/metrics").unwrap().status, 200);
    let changes = ["/api/bootstrap", "/api/leave", "/api/upgrade", "/api/persistence?mode=off"];
    assert_eq!(changes.map(post), [409, 503, 503, 503]);
}

#[test]
fn keys_are_described_changed_and_invalidated() {
    let cluster = Cluster::new(3);
    let addr = cluster.ports(0).http();
    let send = |method: &str, path: &str, body: &str| {
        let response = http_request(addr, method, path, body).expect("the node answers");
        (response.status, response.body)
    };
    let done = |text: &str| (200, format!("{text}\n"));
    assert_eq!(send("PUT", "/api/value?key=user%3A1&ttl_ms=600000", "Ada Lovelace"), done("ok"));
    assert_eq!(send("GET", "/api/value?key=user:1", ""), (200, "Ada Lovelace".to_owned()));
    let key = get(addr, "/api/key?key=user:1");
    assert_eq!((&key["type"], &key["value_bytes"]), (&json!("string"), &json!(12)), "{key:#}");
    assert!(key["ttl_ms"].as_u64().is_some_and(|ms| (1..=600_000).contains(&ms)), "{key:#}");
    assert_eq!(key["replicas"].as_array().map(Vec::len), Some(3));
    let top = get(addr, "/api/top-keys");
    assert_eq!((&top["keys"], &top["largest"][0]["key"]), (&json!(1), &json!("user:1")), "{top:#}");

    assert_eq!(send("DELETE", "/api/value?key=user:1", ""), done("deleted"));
    assert_eq!(send("GET", "/api/value?key=user:1", "").0, 404);
    cluster.client().execute_with_retries(&[b"SADD", b"set", b"member"]);
    let (status, text) = send("GET", "/api/value?key=set", "");
    assert!(status == 400 && text.starts_with("the value is not a string"), "{status} {text}");
    assert_eq!(send("DELETE", "/api/value?key=set", ""), done("deleted"));
    let removed_because = |key: &str| {
        let key = get(addr, &format!("/api/key?key={key}"));
        assert_eq!(key["type"], "none", "{key:#}");
        key["removed_because"].as_str().map(str::to_owned)
    };
    assert_eq!(removed_because("user:1").as_deref(), Some("deleted"));
    assert_eq!(removed_because("user:2"), None);

    let mut client = cluster.client();
    for number in 0..30 {
        let (key, tag) = (format!("post:{number}"), ["a", "b"][number % 2]);
        let tagged: [&[u8]; 6] =
            [b"HOARD.SET", key.as_bytes(), b"v", b"TAGS", b"1", tag.as_bytes()];
        assert_eq!(client.execute_with_retries(&tagged), Reply::ok());
    }
    let invalidate = |parameter: &str| {
        let (status, body) = send("POST", &format!("/api/invalidate?{parameter}"), "");
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).expect("JSON")["removed_count"].clone()
    };
    assert_eq!(invalidate("tag=a"), json!(15));
    assert_eq!(removed_because("post:0").as_deref(), Some("tag-invalidated"));
    assert_eq!(invalidate("prefix=post:"), json!(15));
    assert_eq!(removed_because("post:1").as_deref(), Some("prefix-invalidated"));
    assert_eq!(invalidate("key=post:1"), json!(0));
    assert_eq!(send("POST", "/api/invalidate", "").0, 400);
    assert_eq!(send("POST", "/api/invalidate?key=a&tag=b", "").0, 400);
}

#[test]
fn requests_about_keys_use_only_their_database() {
    let cluster = Cluster::with_flags(3, &["--any-key-database-0", "unsharded"]);
    let send = |node: usize, method: &str, path: &str, body: &str| {
        let response = http_request(cluster.ports(node).http(), method, path, body);
        response.expect("the node answers").body
    };
    let (addr, databases) = (cluster.ports(0).http(), ["sharded", "0", "1"]);
    for db in databases {
        for key in ["k", db] {
            assert_eq!(send(0, "PUT", &format!("/api/value?key={key}&db={db}"), db), "ok\n");
        }
    }
    assert_eq!(send(0, "GET", "/api/value?key=k", ""), "0");
    assert_eq!(cluster.client().execute_with_retries(&[b"GET", b"k"]), Reply::bulk("sharded"));
    assert_eq!(get(addr, "/api/key?key=k&db=2")["type"], "none");
    let http = addr.to_string();
    for (table, row) in [("keys", "1 "), ("keys", "sharded "), ("partitions", "db 1 ")] {
        let args = ["top", "--once", "--show", table, "--http", &http];
        let output = run(hoard_path(), args).expect_success();
        assert!(output.lines().any(|line| line.starts_with(row)), "{output}");
    }
    for db in databases {
        for node in 0..3 {
            assert_eq!(send(node, "GET", &format!("/api/value?key=k&db={db}"), ""), db);
        }
        assert_eq!(get(addr, &format!("/api/key?key={db}&db={db}"))["type"], "string");
        assert_eq!(send(1, "DELETE", &format!("/api/value?key=k&db={db}"), ""), "deleted\n");
        assert_eq!(get(addr, &format!("/api/top-keys?db={db}"))["largest"][0]["key"], db);
        let removed = send(2, "POST", &format!("/api/invalidate?prefix={db}&db={db}"), "");
        assert_eq!(removed, r#"{"removed_count":1}"#);
    }
    for db in ["16", "-1", "x", ""] {
        let response = http_get(addr, &format!("/api/key?key=k&db={db}"));
        assert_eq!(response.expect("it answers").status, 400, "{db}");
    }
}

#[test]
fn a_cluster_is_scaled_and_a_node_releases_its_leaderships() {
    let name = |node, _| vec!["--name".to_owned(), format!("hoard-{}", 7 + node)];
    let mut cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), 4, name);
    let addr = cluster.ports(0).http();
    let scale = |query: &str| {
        let path = format!("/api/scale?{query}");
        let response = http_request(addr, "POST", &path, "").expect("the node answers");
        (response.status, serde_json::from_str::<Value>(&response.body).unwrap_or_default())
    };
    assert_eq!(scale("nodes=1").0, 409, "--min-replicas");
    assert_eq!(scale("nodes=6").1["missing_count"], 2);
    let (status, planned) = scale("nodes=3&dry_run");
    assert_eq!((status, planned["leaving"].as_array().map(Vec::len)), (200, Some(1)));
    let members = || get(addr, "/api/status")["members"].as_array().expect("an array").clone();
    assert!(members().iter().all(|member| member["state"] == "active"), "nothing was changed");
    // On a busy machine, a slow member may be selected instead.
    wait_until("the last one is selected", TIMEOUT, || {
        scale("nodes=3&dry_run").1["leaving"] == json!(["hoard-10"])
    });
    assert_eq!(scale("nodes=3").1["leaving"], json!(["hoard-10"]));
    wait_until("it has stopped", TIMEOUT, || cluster.exit_status(3).is_some());
    wait_until("three members are left", TIMEOUT, || members().len() == 3);

    let release = |minutes| {
        let path = format!("/api/release-leaderships?minutes={minutes}");
        assert_eq!(http_request(addr, "POST", &path, "").expect("it answers").status, 202);
    };
    let name = get(addr, "/api/status")["name"].clone();
    let leads = || members().iter().find(|it| it["name"] == name).map(|it| it["leads"].clone());
    wait_until("it leads partitions", TIMEOUT, || leads().is_some_and(|count| count != 0));
    release(5);
    wait_until("it leads nothing", TIMEOUT, || leads() == Some(json!(0)));
    release(0);
    wait_until("it leads again", TIMEOUT, || leads().is_some_and(|count| count != 0));
}

#[test]
fn an_admin_token_replaces_the_password() {
    let mut cluster = Cluster::with_flags(1, &["--requirepass", "p"]);
    assert!(cluster.stop(0).success());
    let token = cluster.dir().join("token");
    fs::write(&token, "open sesame\n").expect("writable");
    let token = token.to_str().expect("text").to_owned();
    cluster.set_flags(0, &["--requirepass", "p", "--admin-token-file", &token]);
    cluster.start(0);
    cluster.wait_ready();
    let addr = cluster.ports(0).http();
    assert_eq!(http_request(addr, "PUT", "/api/value?key=k", "v").expect("it answers").status, 401);
    let run = |password: &str| {
        let args = ["drain", "nobody", "--http", &addr.to_string(), "--password", password];
        let output = Command::new(hoard_path()).args(args).output().expect("it can be started");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(run("p").contains("requires a password"), "{}", run("p"));
    assert!(run("open sesame").contains("no member named nobody"), "{}", run("open sesame"));
}

#[test]
fn a_password_protects_data_about_clients() {
    let cluster = Cluster::with_flags(1, &["--requirepass", "open sesame"]);
    let addr = cluster.ports(0).http();
    for path in ["/api/clients", "/api/slow-commands", "/api/key?key=k", "/api/value?key=k"] {
        assert_eq!(http_get(addr, path).expect("it answers").status, 401, "{path}");
    }
    assert_eq!(get(addr, "/api/status")["summary"]["level"], json!("ok"));
}

/// Sends a request with exactly these headers. Returns the status, and the other lines of the response.
fn send_raw(
    addr: SocketAddr,
    request: &str,
    headers: &[&str],
) -> (String, impl Iterator<Item = String> + use<>) {
    let mut stream = TcpStream::connect(addr).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    let head = format!("{request} HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n"));
    stream.write_all(head.as_bytes()).expect("it is read");
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("it answers"));
    let first = lines.next().expect("a status line");
    (first.split(' ').nth(1).expect("a status").to_owned(), lines)
}

#[test]
fn every_documented_operation_is_protected_and_has_a_documented_response() {
    let files = tempfile::tempdir().expect("writable");
    let token = files.path().join("token");
    fs::write(&token, "open sesame").expect("writable");
    let cluster = Cluster::with_flags(1, &["--admin-token-file", token.to_str().expect("text")]);
    let (addr, mut client) = (cluster.ports(0).http(), cluster.client());
    client.execute_with_retries(&[b"SET", b"k", b"v"]);
    let document = get(addr, "/api/openapi.json");
    let paths = document["paths"].as_object().expect("an object").iter();
    let operations = paths.flat_map(|(path, methods)| {
        methods.as_object().expect("an object").iter().map(move |(method, operation)| {
            let query = match path.trim_start_matches("/api/") {
                "key" | "value" | "invalidate" => "key=k",
                "drain" | "node-ended" => "node=nobody",
                "scale" => "nodes=3",
                "partitions" => "count=2",
                "replicas" => "count=4",
                "database-settings" => "noeviction_databases=3",
                "persistence" => "mode=off",
                _ => "",
            };
            (format!("{} {path}?{query}", method.to_uppercase()), operation)
        })
    });
    let mut operations: Vec<_> = operations.collect();
    operations.sort_by_key(|(request, _)| request.starts_with("POST /api/leave"));

    let [host, change, token] =
        ["Host: localhost", "X-Hoard: 1", "Authorization: Bearer open sesame"];
    for (request, operation) in &operations {
        let status = |headers: &[&str]| send_raw(addr, request, headers).0;
        assert_eq!(
            status(&[host, change, token, "Origin: http://example.com"]),
            "403",
            "{request}"
        );
        if !request.starts_with("GET") {
            assert_eq!(status(&[host, token]), "403", "{request}");
        }
        if operation["parameters"].to_string().contains("#/components/parameters/Database") {
            let request = format!("{request}&db=16");
            assert_eq!(send_raw(addr, &request, &[host, change, token]).0, "400", "{request}");
        }
        if !request.starts_with("GET") || operation["security"].is_array() {
            assert_eq!(status(&[host, change]), "401", "{request}");
            assert_eq!(status(&["Host: example.com", change, token]), "403", "{request}");
        }
    }
    assert_eq!(client.execute_with_retries(&[b"STRLEN", b"k"]), Reply::Integer(1));
    let member = &get(addr, "/api/status")["members"][0];
    assert!(member["state"] == "active" && member["released_seconds"].is_null(), "{member}");

    for (request, operation) in &operations {
        let (status, mut lines) = send_raw(addr, request, &[host, change, token]);
        assert!(operation["responses"][&status].is_object(), "{request}: {status}");
        assert!(!["400", "401", "403"].contains(&status.as_str()), "{request}: {status}");
        if request.contains("/api/live") {
            let update = lines.find_map(|line| line.strip_prefix("data: ")?.parse::<Value>().ok());
            let update = update.expect("an update");
            assert!(update["status"]["members"].is_array() && update["history"].is_array());
        }
    }
}

#[test]
fn values_and_client_names_have_limits() {
    let cluster = Cluster::with_flags(1, &["--max-value", "2kb"]);
    let put = |length| {
        let response =
            http_request(cluster.ports(0).http(), "PUT", "/api/value?key=k", &"v".repeat(length));
        response.expect("it answers").status
    };
    assert_eq!([put(2048), put(2049)], [200, 413]);
    let mut connection = Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it is open");
    let reply = connection.call(&[b"CLIENT", b"SETNAME", &[b'n'; 1025]]).expect("it answers");
    assert_eq!(reply, Reply::Error("ERR Names cannot be longer than 1024 bytes.".to_owned()));
}

#[test]
fn top_prints_the_members_and_each_table() {
    let cluster = Cluster::with_flags(1, &["--requirepass", "p"]);
    let mut connection = Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it is open");
    for command in [
        "AUTH p",
        "CLIENT SETNAME shop",
        "CONFIG SET slowlog-log-slower-than 0",
        "SET cart\x1b[2J v",
    ] {
        let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        assert_eq!(connection.call(&words).expect("it answers"), Reply::ok());
    }
    let http = cluster.ports(0).http().to_string();
    for (table, expected) in [
        ("events", "was set to 0"),
        ("partitions", "FOLLOWERS"),
        ("keys", r"cart\x1b[2J"),
        ("slow-commands", "SET cart\u{fffd}[2J v"),
        ("clients", "shop"),
        ("queues", "DEAD LETTERS"),
    ] {
        let args = ["top", "--once", "--show", table, "--http", &http, "--password", "p"];
        let output = run(hoard_path(), args).expect_success();
        assert!(output.contains("OPS/S") && output.contains(expected), "{output}");
    }
}

#[test]
fn a_change_with_input_that_would_be_ignored_is_rejected() {
    let cluster = Cluster::new(1);
    let (addr, mut client) = (cluster.ports(0).http(), cluster.client());
    assert_eq!(client.execute_with_retries(&[b"SET", b"user:1", b"v"]), Reply::ok());
    for (path, body, named) in [
        ("/api/invalidate?prefix=user:1&database=1", "", "db, key"),
        ("/api/invalidate?prefix=user:1", "db=1", "into the URL"),
        ("/api/leave?node=other", "", "has none"),
    ] {
        let response = http_request(addr, "POST", path, body).expect("it answers");
        assert_eq!(response.status, 400, "{path}");
        assert!(response.body.contains(named), "{}", response.body);
    }
    assert_eq!(client.execute_with_retries(&[b"GET", b"user:1"]), Reply::bulk("v"));
}

#[test]
fn a_listed_key_can_be_opened_whatever_its_bytes_and_length() {
    let cluster = Cluster::new(1);
    let (addr, mut client) = (cluster.ports(0).http(), cluster.client());
    for key in [&b"a\xff\n+b"[..], &[b'k'; 600]] {
        assert_eq!(client.execute_with_retries(&[b"SET", key, b"v"]), Reply::ok());
    }
    let top = get(addr, "/api/top-keys?count=10");
    let listed = top["largest"].as_array().expect("a list");
    assert_eq!(listed.len(), 2);
    for key in listed {
        let key = key["encoded_key"].as_str().expect("a text");
        assert_eq!(get(addr, &format!("/api/key?key={key}"))["type"], "string");
    }
}

#[test]
fn control_characters_in_a_name_reach_no_terminal_or_log() {
    let mut cluster = Cluster::new(1);
    let seed = cluster.ports(0).peer().to_string();
    let node = cluster.add_node(&["--join", &seed, "--name", "a\x1b[2J\nforged"]);
    wait_until("it is a member", TIMEOUT, || cluster.members_count(0) == 2);
    cluster.wait_ready();
    let status = cluster.hoard(node, "status").expect_success();
    for text in [status, cluster.log(0), cluster.log(node)] {
        assert!(!text.contains('\x1b') && !text.contains("\nforged"), "{text}");
    }
    assert!(cluster.log(0).contains("name=a\u{fffd}[2J\u{fffd}forged"));
}
