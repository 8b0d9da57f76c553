//! The names that running nodes show: over HTTP, in `INFO` and `CONFIG`, and in the JSON output of `hoard`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use scatterhoard_pending::Request;
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::resp::{self, Connection};
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{
    Cluster, PortBlock, Ports, hoard_path, http_get, http_request, sleep_for,
};
use serde_json::Value;

use super::{Names, is_recording, of_kind};
use crate::encrypted_peers::SecretFile;
use crate::import::contents::{Server, text};
use crate::persistence::Stored;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of attempts to observe the names of one state of a cluster, and the pause between them.
const ATTEMPTS_MAX: usize = 60;
const PAUSE: Duration = Duration::from_millis(500);

/// Enough attempts for the names that nodes collect every few seconds.
const RECORDING_ATTEMPTS_MIN: usize = 5;

pub(super) fn add_names(released: &Names, names: &mut Names) {
    // Some names appear only with a data folder, a certificate or a limit.
    let authority = Authority::new();
    let identity = authority.server();
    let secret = SecretFile::new("names");
    let flags = ["--tls=optional", "--maxmemory=1gb", "--secret-file", secret.path()];
    let sentinels = PortBlock::reserve();
    let mut stored = Stored::create(hoard_path(), Ipv4Addr::LOCALHOST, 3, |node, _| {
        let flags = flags.into_iter().chain(identity.node_flags()).map(str::to_owned);
        flags.chain([format!("--sentinel={}", sentinels.ports(node).listen())]).collect()
    });
    let cluster = &mut stored.cluster;
    let nodes = [0, 1, 2].map(|node| cluster.ports(node));
    let addr = nodes[0].http();
    add_routes(&get_json(addr, "/api/openapi.json"), names);
    let bench =
        ["bench", &nodes[0].listen().to_string(), "--requests=1", "--keys=1", "--clients=1"];
    add_output(&bench, names);
    let _listed_client = use_cluster(cluster);

    let queries: Vec<_> = of_kind(names, "route GET").map(str::to_owned).collect();
    let needs_failure =
        |name: &str| ["[].error", "lost_groups[]"].iter().any(|it| name.contains(it));
    let is_observed = |name: &str| {
        ["field ", "metric ", "info ", "config "].iter().any(|kind| name.starts_with(kind))
    };
    observe(released.iter().filter(|it| is_observed(it) && !needs_failure(it)), names, |names| {
        for node in nodes {
            queries.iter().for_each(|path| add_response(node.http(), path, names));
            add_redis_names(node, names);
        }
        add_sections("sentinel-port ", sentinels.ports(0).listen(), names);
        add_output(&["status", "--http", &addr.to_string()], names);
        for (path, query) in [("/api/invalidate", "key=none"), ("/api/scale", "nodes=3&dry_run")] {
            let response = http_request(addr, "POST", &format!("{path}?{query}"), "");
            let value =
                serde_json::from_str(&response.expect("it answers").body).unwrap_or_default();
            add_fields(&format!("field POST {path} "), &value, names);
        }
    });
    cluster.kill(1);
    cluster.kill(2);
    observe(released.iter().filter(|it| is_observed(it) && needs_failure(it)), names, |names| {
        let mut found = Names::new();
        queries.iter().for_each(|path| add_response(addr, path, &mut found));
        names.extend(found.into_iter().filter(|it| needs_failure(it)));
    });
}

/// Repeats `add` until all expected names were found, or the attempts are used up.
fn observe<'a>(
    expected: impl Iterator<Item = &'a String> + Clone,
    names: &mut Names,
    add: impl Fn(&mut Names),
) {
    for attempt in 0..ATTEMPTS_MAX {
        add(names);
        // A recording does not know which names to wait for.
        let may_end = !is_recording() || attempt >= RECORDING_ATTEMPTS_MIN;
        if may_end && expected.clone().all(|name| names.contains(name)) {
            return;
        }
        sleep_for(PAUSE);
    }
}

/// Fills the lists and the metrics with labels, which are empty in an unused cluster.
fn use_cluster(cluster: &Cluster) -> Connection {
    let mut connection = Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it is open");
    connection.call(&[b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"]).expect("it answers");
    connection.call(&[b"PING"]).expect("it answers");
    connection.call(&[b"NO-SUCH-COMMAND"]).expect("it answers");
    let (mut client, mut register) = (cluster.client(), Vec::new());
    Request::Register.encode(&mut register);
    client.execute_with_retries(&[b"HOARD.PENDING", b"likes:1", &register]);
    client.execute_with_retries(&[b"SET", b"k", b"v"]);
    client.execute_with_retries(&[b"ACL", b"SETUSER", b"reader", b"on", b">password", b"+get"]);
    connection
}

/// Adds the fields that a subcommand of `hoard` prints with `--json`.
fn add_output(args: &[&str], names: &mut Names) {
    let output = run(hoard_path(), args.iter().chain(&["--json"]));
    let value = serde_json::from_str(&output.stdout).unwrap_or_default();
    add_fields(&format!("field hoard {} --json ", args[0]), &value, names);
}

fn add_redis_names(node: Ports, names: &mut Names) {
    add_info("cluster-info", &text(&Server::open(node.listen(), 0).run("CLUSTER INFO")), names);
    for addr in [node.listen(), node.any_key()] {
        let mut server = Server::open(addr, 0);
        add_sections("", addr, names);
        let resp::Value::Array(pairs) = server.run("CONFIG GET *") else { panic!("not an array") };
        names.extend(pairs.iter().step_by(2).map(|name| format!("config {}", text(name))));
    }
}

fn add_sections(prefix: &str, addr: SocketAddr, names: &mut Names) {
    let mut connection = Connection::open(addr, TIMEOUT).expect("it is open");
    let info = connection.call(&[b"INFO", b"everything"]).expect("it answers");
    for section in text(&info).split("# ").skip(1) {
        let (title, lines) = section.split_once("\r\n").expect("a title");
        add_info(&format!("{prefix}{title}"), lines, names);
    }
}

/// Adds a section with its fields, and the parts of values such as `keys=1,expires=0`.
fn add_info(section: &str, lines: &str, names: &mut Names) {
    names.insert(format!("info {section}"));
    for (field, value) in lines.lines().filter_map(|line| line.split_once(':')) {
        let families = ["cmdstat_", "errorstat_", "latency_percentiles_usec_"];
        let field = families.into_iter().find(|it| field.starts_with(it)).unwrap_or(field);
        names.insert(format!("info {section} {field}"));
        let parts = value.split(',').filter_map(|part| part.split_once('='));
        names.extend(parts.map(|(part, _)| format!("info {section} {field} {part}")));
    }
}

/// Adds the fields and words of a schema. It is generated from the types, so it also has those of rare states.
fn add_schema(prefix: &str, schema: &Value, document: &Value, names: &mut Names) {
    let target = schema["$ref"].as_str().and_then(|it| document.pointer(&it[1..]));
    let variants = ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|it| schema[it].as_array());
    for part in variants.flatten().chain(target) {
        add_schema(prefix, part, document, names);
    }
    for element in ["items", "additionalProperties"].into_iter().filter_map(|it| schema.get(it)) {
        add_schema(&format!("{prefix}[]"), element, document, names);
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{prefix}.{name}");
        add_schema(&path, field, document, names);
        names.insert(path);
    }
    let words = schema["enum"].as_array().into_iter().flatten().chain(schema.get("const"));
    names.extend(words.map(|word| format!("{prefix} {word}")));
}

fn get_json(addr: SocketAddr, path: &str) -> Value {
    let response = http_get(addr, path).ok();
    response.and_then(|it| serde_json::from_str(&it.body).ok()).unwrap_or_default()
}

/// Adds the documented routes with their parameters and schemas.
fn add_routes(document: &Value, names: &mut Names) {
    for (path, methods) in document["paths"].as_object().into_iter().flatten() {
        for (method, operation) in methods.as_object().expect("an object") {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let target = parameter["$ref"].as_str().and_then(|it| document.pointer(&it[1..]));
                let name = target.unwrap_or(parameter)["name"].as_str().expect("a name");
                names.insert(format!("parameter {route} {name}"));
            }
            let schema = &operation["responses"]["200"]["content"]["application/json"]["schema"];
            add_schema(&format!("schema {route} "), schema, document, names);
            names.insert(format!("route {route}"));
        }
    }
}

/// Adds the metrics or the JSON fields in the response of a query.
fn add_response(addr: SocketAddr, path: &str, names: &mut Names) {
    let prefix = format!("field GET {path} ");
    match path {
        "/api/openapi.json" => {}
        "/metrics" => {
            add_metrics(&http_get(addr, path).map(|it| it.body).unwrap_or_default(), names)
        }
        // The fields below these are those of other routes.
        "/api/live" => {
            let update = first_update(addr).unwrap_or_default();
            let fields = update.as_object().into_iter().flatten();
            names.extend(fields.map(|(name, _)| format!("{prefix}.{name}")));
        }
        _ => {
            for query in ["", "key=k", "cluster"] {
                add_fields(&prefix, &get_json(addr, &format!("{path}?{query}")), names);
            }
        }
    }
}

fn first_update(addr: SocketAddr) -> Option<Value> {
    let mut stream = TcpStream::connect(addr).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream
        .write_all(b"GET /api/live HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.find_map(|line| line.strip_prefix("data: ")?.parse().ok())
}

/// Adds the paths of all fields, in the syntax of jq.
fn add_fields(prefix: &str, value: &Value, names: &mut Names) {
    // These have data as names, or elements only by chance.
    if [".errors", ".lagging", ".copies"].iter().any(|it| prefix.ends_with(it)) {
        return;
    }
    for element in value.as_array().into_iter().flatten() {
        add_fields(&format!("{prefix}[]"), element, names);
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}.{name}");
        add_fields(&path, value, names);
        names.insert(path);
    }
}

/// Adds each metric with its type, and with each of its labels.
fn add_metrics(page: &str, names: &mut Names) {
    let mut family = "";
    for line in page.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            family = name_and_type;
            names.insert(format!("metric {family}"));
        } else if let Some((_, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split("\",").filter_map(|label| Some(label.split_once('=')?.0));
            names.extend(labels.map(|label| format!("metric {family} {label}")));
        }
    }
}
