//! Every name that a release had still exists: subcommands, flags, variables, keys of the configuration file, routes,
//! JSON fields, metrics, and features of the libraries.
//!
//! `released_names.txt` lists them. A change never removes a line; new names need none. At a release, add the current
//! names: `RECORD_NAMES=1 cargo test --workspace --test process released_names`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use scatterhoard_pending::Request;
use scatterhoard_tests::process::resp::Connection;
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{
    Cluster, hoard_chaos_path, hoard_path, hoard_writer_path, http_get, http_request, sleep_for,
};
use serde_json::Value;

const LIST: &str = "tests/tests/process/released_names.txt";

const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of attempts to observe the names of one state of a cluster, and the pause between them.
const ATTEMPTS_MAX: usize = 60;
const PAUSE: Duration = Duration::from_millis(500);

/// Lines of the list. Each starts with the kind of the name.
type Names = BTreeSet<String>;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn is_recording() -> bool {
    std::env::var_os("RECORD_NAMES").is_some()
}

#[test]
fn every_released_name_still_exists() {
    let list = repository().join(LIST);
    let text = fs::read_to_string(&list).expect("the list exists");
    let (header, names) = text.split_once("\n\n").expect("an empty line ends the header");
    let released: Names = names.lines().map(str::to_owned).collect();

    let mut current = Names::new();
    add_command_lines(&released, &mut current);
    add_configuration_keys(&released, &mut current);
    add_features(&mut current);
    add_names_in_sources(&released, &mut current);
    add_http_names(&released, &mut current);

    let missing: Vec<_> = released.difference(&current).collect();
    assert!(missing.is_empty(), "keep these as deprecated aliases: {missing:#?}");
    if is_recording() {
        let lines: Vec<_> = current.into_iter().collect();
        fs::write(list, format!("{header}\n\n{}\n", lines.join("\n"))).expect("writable");
    }
}

/// The released names of one kind, without the kind.
fn of_kind<'a>(names: &'a Names, kind: &'a str) -> impl Iterator<Item = &'a str> {
    names.iter().filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(' '))
}

/// Runs a command, such as `hoard node`, with `--help`. Returns its output, and its error message.
fn help(command: &str) -> (String, String) {
    let mut words = command.split(' ');
    let program = match words.next() {
        Some("hoard-chaos") => hoard_chaos_path(),
        Some("hoard-writer") => hoard_writer_path(),
        _ => hoard_path(),
    };
    let output = run(program, words.chain(["--help"]));
    (output.stdout, output.stderr)
}

/// Adds the names in the help of all programs, and released ones that are accepted although they are hidden.
fn add_command_lines(released: &Names, names: &mut Names) {
    let programs = ["hoard", "hoard-chaos", "hoard-writer"].into_iter();
    let mut commands: Vec<_> =
        programs.chain(of_kind(released, "command")).map(str::to_owned).collect();
    while let Some(command) = commands.pop() {
        let (text, error) = help(&command);
        if !error.is_empty() || !names.insert(format!("command {command}")) {
            continue;
        }
        let subcommands = text.lines().skip_while(|line| *line != "Commands:").skip(1);
        let subcommands = subcommands.take_while(|line| !line.is_empty());
        let subcommands = subcommands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let subcommands = subcommands.filter(|name| !["", "help"].contains(name));
        commands.extend(subcommands.map(|name| format!("{command} {name}")));

        // A description can start with a flag, too, but it is indented further.
        let options = text.lines().filter(|it| it.starts_with("  -") || it.starts_with("      --"));
        for line in options {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            names.extend(flags.map(|it| format!("flag {command} {}", it.trim_end_matches(','))));
        }
        let variables = text.split("[env:").skip(1);
        let variables = variables.filter_map(|it| it.trim_start().split(['=', ']']).next());
        names.extend(variables.map(|name| format!("variable {command} {name}")));
    }
    for flag in of_kind(released, "flag") {
        let line = format!("flag {flag}");
        let is_accepted = |error: String| error.is_empty() || error.contains("a value is required");
        if !names.contains(&line) && is_accepted(help(flag).1) {
            names.insert(line);
        }
    }
}

/// Adds the keys that the configuration file accepts, among the flags of `hoard node` and the released keys.
fn add_configuration_keys(released: &Names, names: &mut Names) {
    let file = tempfile::NamedTempFile::new().expect("writable");
    let is_known = |key: &&str| {
        // The second key is an error in any case, so no node is started.
        fs::write(&file, format!("{key} = {{}}\nzz = 1\n")).expect("writable");
        let args = ["node".as_ref(), "--config".as_ref(), file.path().as_os_str()];
        !run(hoard_path(), args).stderr.contains(&format!("unknown key `{key}`"))
    };
    assert!(!is_known(&"no-such-key"));
    let flags = of_kind(names, "flag hoard node").filter_map(|flag| flag.strip_prefix("--"));
    let keys: BTreeSet<_> = flags.chain(of_kind(released, "key")).collect();
    let lines: Vec<_> = keys.into_iter().filter(is_known).map(|key| format!("key {key}")).collect();
    names.extend(lines);
}

/// Adds the features of the libraries, and the features that each of them enables directly.
fn add_features(names: &mut Names) {
    let manifest = repository().join("Cargo.toml");
    let args = ["metadata", "--no-deps", "--offline", "--format-version=1", "--manifest-path"];
    let args = args.into_iter().chain(manifest.to_str());
    let metadata = run(env!("CARGO"), args).expect_success();
    let metadata: Value = serde_json::from_str(&metadata).expect("JSON");
    for package in metadata["packages"].as_array().expect("an array") {
        let name = package["name"].as_str().expect("a text");
        if !name.starts_with("scatterhoard-client") && name != "scatterhoard-writes" {
            continue;
        }
        let features = package["features"].as_object().expect("an object");
        for (feature, enabled) in features {
            names.insert(format!("feature {name} {feature}"));
            let enabled = enabled.as_array().into_iter().flatten().filter_map(Value::as_str);
            let enabled = enabled.filter(|other| features.contains_key(*other));
            names.extend(enabled.map(|other| format!("feature {name} {feature} enables {other}")));
        }
    }
}

/// Adds the released names that no process shows on demand, if their directory has them as string literals. The
/// names of `node/src/admin` may also be fields of its responses, which the generated OpenAPI document lists.
fn add_names_in_sources(released: &Names, names: &mut Names) {
    for line in of_kind(released, "source") {
        let (dir, name) = line.split_once(' ').expect("a directory and a name");
        let document = (dir == "node/src/admin").then_some("protocol/api/openapi.json");
        let paths: Vec<_> =
            [dir].into_iter().chain(document).map(|it| repository().join(it)).collect();
        let literal = format!("\"{name}\"");
        let options = ["-rqF", "--include=*.rs", "--include=openapi.json", &literal];
        let args = options.into_iter().chain(paths.iter().filter_map(|path| path.to_str()));
        if run("grep", args).status == Some(0) {
            names.insert(format!("source {line}"));
        }
    }
}

fn add_http_names(released: &Names, names: &mut Names) {
    let mut cluster = Cluster::new(3);
    let addr = cluster.ports(0).http();
    let document = get_json(addr, "/api/openapi.json");
    add_routes(addr, &document, released, names);

    // Lists and metrics with labels are empty in an unused cluster.
    let mut connection = Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it is open");
    connection.call(&[b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"]).expect("it answers");
    connection.call(&[b"PING"]).expect("it answers");
    let (mut client, mut register) = (cluster.client(), Vec::new());
    Request::Register.encode(&mut register);
    client.execute_with_retries(&[b"HOARD.PENDING", b"likes:1", &register]);
    client.execute_with_retries(&[b"SET", b"k", b"v"]);

    let queries: Vec<_> = of_kind(names, "route GET").map(str::to_owned).collect();
    let mut observe = |addrs: &[SocketAddr], is_expected: &dyn Fn(&str) -> bool| {
        for _ in 0..ATTEMPTS_MAX {
            for &addr in addrs {
                queries.iter().for_each(|path| add_response(addr, path, names));
            }
            // A recording does not know which names to wait for.
            if !is_recording() && released.difference(names).all(|name| !is_expected(name)) {
                return;
            }
            sleep_for(PAUSE);
        }
    };
    let is_observed = |name: &str| name.starts_with("field ") || name.starts_with("metric ");
    let needs_failure =
        |name: &str| ["[].error", "lost_groups[]", "losses[]"].iter().any(|it| name.contains(it));
    let addrs = [0, 1, 2].map(|node| cluster.ports(node).http());
    observe(&addrs, &|name| is_observed(name) && !needs_failure(name) && !name.contains("POST"));
    let mut changes = Names::new();
    for (path, query) in [("/api/invalidate", "key=none"), ("/api/scale", "nodes=3&dry_run")] {
        let response = http_request(addr, "POST", &format!("{path}?{query}"), "");
        let value = serde_json::from_str(&response.expect("it answers").body).unwrap_or_default();
        add_fields(&format!("field POST {path} "), &value, &mut changes);
    }
    cluster.kill(1);
    cluster.kill(2);
    observe(&[addr], &needs_failure);
    names.append(&mut changes);
}

fn get_json(addr: SocketAddr, path: &str) -> Value {
    let response = http_get(addr, path).ok();
    response.and_then(|it| serde_json::from_str(&it.body).ok()).unwrap_or_default()
}

/// Adds the documented routes with their parameters, and released routes that exist although they are hidden.
fn add_routes(addr: SocketAddr, document: &Value, released: &Names, names: &mut Names) {
    for (path, methods) in document["paths"].as_object().into_iter().flatten() {
        for (method, operation) in methods.as_object().expect("an object") {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let target = parameter["$ref"].as_str().and_then(|it| document.pointer(&it[1..]));
                let name = target.unwrap_or(parameter)["name"].as_str().expect("a name");
                names.insert(format!("parameter {route} {name}"));
            }
            names.insert(format!("route {route}"));
        }
    }
    for route in of_kind(released, "route") {
        let (line, (method, path)) =
            (format!("route {route}"), route.split_once(' ').expect("a method and a path"));
        let exists = |status| status != 404 && status != 405;
        // This request would stop the node.
        if route == "POST /api/leave" || names.contains(&line) {
            continue;
        }
        if exists(http_request(addr, method, path, "").expect("it answers").status) {
            names.insert(line);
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
