//! The level and the form of the log.

use std::process::Command;

use serde_json::Value;

/// The standard error of a replay that fails.
fn errors(flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hoard-writer"));
    command.args(["replay", "--database", "sqlite::memory:", "--table", "t", "missing\n.log"]);
    let output = command.args(flags).output().expect("it can be started");
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn each_line_is_json_also_the_last_error() {
    let log = errors(&["--log-format", "json", "--log", "debug"]);
    let events = log.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    let last = Vec::from_iter(events).pop().expect("an error");
    assert!(last["level"] == "ERROR" && last["timestamp"].is_string(), "{last}");
    assert!(last["message"].is_string(), "{last}");
}

#[test]
fn the_last_error_is_printed_without_a_log() {
    assert_eq!(errors(&["--log", "off", "--log-format", "json"]), errors(&["--log", "ERROR"]));
    assert!(errors(&["--log", "loud"]).contains("expected error, warn, info, debug, trace or off"));
}
