//! Every setting of the table through every source, and the settings that have no effect.

use std::fs;
use std::process::Command;

use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::{Program, hoard_path, tool, wait_until};

use super::examples::{NAMES_WITHOUT_FLAG, VALUES};
use super::{Machine, TIMEOUT};

#[derive(Clone, Copy, Debug)]
enum Source {
    Flags,
    Variables,
    Toml,
    RedisConf,
}

/// Starts a node that has [`VALUES`], and the addresses and files that they need, from one source.
fn start(machine: &Machine, authority: &Authority, source: Source) -> Program {
    let server = authority.server();
    fs::write(machine.path("secret"), "a secret of at least sixteen bytes").expect("writable");
    let needed = [
        ("standalone", "Yes".to_owned()),
        ("any-key", format!("{}:40000", machine.ip)),
        ("join", format!("{}:50000", machine.ip)),
        ("data-dir", machine.path("data")),
        ("state-dir", machine.path("state")),
        ("secret-file", machine.path("secret")),
        ("tls-cert", server.cert),
        ("tls-key", server.key),
        ("tls-client-ca", authority.ca()),
        ("log", "Error".to_owned()),
    ];
    let mut command = Command::new(hoard_path());
    command.arg("node").current_dir(machine.path(""));
    let mut text = String::new();
    for (name, value) in VALUES.iter().map(|it| (it.0, it.1.to_owned())).chain(needed) {
        let upper = name.to_uppercase();
        match source {
            Source::Flags => {
                command.arg(format!("--{name}={value}"));
            }
            Source::Variables => {
                command.env(format!("HOARD_{}", upper.replace('-', "_")), value);
            }
            Source::Toml => text += &format!("{upper} = {value:?}\n"),
            Source::RedisConf => text += &format!("{upper} {value:?}\n"),
        }
    }
    if !text.is_empty() {
        fs::write(machine.path("settings"), text).expect("writable");
        command.args(["--config", "settings"]);
    }
    let node = machine.programs.start_program("first", &mut command);
    while !node.receive_line().contains("is up") {}
    node
}

/// The reply to `CONFIG` with these arguments, on one line.
fn config(machine: &Machine, args: &str) -> String {
    let line = format!("-h {} -p 40000 -a Secret CONFIG {args}", machine.ip);
    tool::run("redis-cli", line.split(' ')).stdout.trim().replace('\n', " ")
}

fn status(machine: &Machine) -> String {
    let args = ["status", "--http", &format!("{}:42000", machine.ip)];
    tool::run(hoard_path(), args).stdout
}

#[test]
fn every_setting_has_the_same_value_from_every_source() {
    let authority = Authority::new();
    for source in [Source::Flags, Source::Variables, Source::Toml, Source::RedisConf] {
        let machine = Machine::new();
        let _node = start(&machine, &authority, source);
        let all = format!(" {} ", config(&machine, "GET *"));
        for (name, _, shown) in VALUES.iter().filter(|it| it.0 != "sentinel-password") {
            assert!(all.contains(&format!(" {name} {shown} ")), "{source:?}, {name}: {all}");
        }
        assert!(!all.contains("Other") && !all.contains("Secret"), "{all}");
        let status = status(&machine);
        assert!(status.contains("First") && !status.contains("not in force"), "{status}");
    }
}

#[test]
fn config_set_changes_a_setting_or_refuses() {
    let machine = Machine::new();
    let _node = machine.start("save ''\nrequirepass Secret");
    let mut changed = Vec::new();
    for (name, value, shown) in VALUES {
        let get = || config(&machine, &format!("GET {name}"));
        let before = get();
        let reply = config(&machine, &format!("SET {} {value}", name.to_uppercase()));
        let expected = if reply == "OK" { format!("{name} {shown}") } else { before.clone() };
        assert_eq!(get(), expected, "{reply}");
        changed.extend((expected != before).then_some(*name));
    }
    let expected = "transfer-rate maxmemory maxmemory-policy pending-max max-clients tcp-keepalive timeout \
                    notify-keyspace-events activedefrag compression noeviction-databases lost-majority \
                    divide-plain-multi info-addresses slow-threshold";
    assert_eq!(changed.join(" "), expected);
    assert!(config(&machine, "SET replicas 5").ends_with("use `hoard replicas`"));
}

#[test]
fn a_file_has_the_settings_without_a_flag() {
    let machine = Machine::new();
    let line =
        |name: &str| format!("{name} {}", if name.starts_with("stop") { "no" } else { "42" });
    let lines = Vec::from_iter(NAMES_WITHOUT_FLAG.iter().copied().map(line)).join("\n");
    let _node = machine.start(&format!("requirepass Secret\n{}", lines.to_uppercase()));
    for name in NAMES_WITHOUT_FLAG {
        assert_eq!(config(&machine, &format!("GET {name}")), line(name));
    }
}

#[test]
fn config_accepts_tuning_but_no_promise_of_safety_or_access() {
    let machine = Machine::new();
    let _node =
        machine.start("save ''\nrequirepass Secret\nhz 50\nmasterauth a\nreplica-priority 0");
    for (args, expected) in [
        (
            "GET hz masterauth lfu-log-factor replica-priority",
            "hz 50 lfu-log-factor 10 replica-priority 100",
        ),
        ("SET Repl-Backlog-Size 4MB slave-lazy-flush YES repl-diskless-load SwapDB", "OK"),
        (
            "GET repl-backlog-size replica-lazy-flush repl-diskless-load",
            "repl-backlog-size 4194304 repl-diskless-load swapdb replica-lazy-flush yes",
        ),
        ("SET replica-read-only no cluster-require-full-coverage no io-threads 1", "OK"),
        ("SET min-slaves-to-write 0 min-slaves-max-lag 5 tls-session-cache-size 9", "OK"),
    ] {
        assert_eq!(config(&machine, args), expected);
    }
    for refused in [
        "maxmemory-samples 0",
        "rdbcompression maybe",
        "masterauth b",
        "replica-read-only yes",
        "slave-priority 0",
        "cluster-require-full-coverage yes",
        "min-replicas-to-write 1",
        "appendfsync always",
        "shutdown-on-sigterm save",
        "maxmemory-clients 1mb",
        "protected-mode no",
        "tls-auth-clients required",
        "peer-tls yes",
    ] {
        let reply = config(&machine, &format!("SET hz 20 {refused}"));
        assert!(reply.starts_with("ERR CONFIG SET failed"), "{refused}: {reply}");
    }
    assert_eq!(config(&machine, "GET hz"), "hz 50");
}

#[test]
fn an_explicit_default_that_is_not_in_force_is_in_the_log_and_the_status() {
    let machine = Machine::new();
    let file = machine.write("appendonly yes\nappendfsync always\nlogfile log");
    let start = |value| {
        machine.start_with("first", &["--config", &file, "--log", "warn", "--lost-majority", value])
    };
    let first = start("continue");
    machine.expect("SET k v", "OK");
    first.kill();
    let _second = start("wait");
    let advice = "the cluster has continue. To change that, send `CONFIG SET lost-majority wait`";
    let log = || fs::read_to_string(machine.path("log")).unwrap();
    wait_until("the warning", TIMEOUT, || log().contains(advice));
    assert_eq!(log().matches("not in force").count(), 1, "{}", log());
    assert!(status(&machine).contains(advice), "{}", status(&machine));
    machine.expect("CONFIG SET lost-majority wait", "OK");
    assert!(!status(&machine).contains("not in force"));
}
