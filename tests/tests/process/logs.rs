//! The log of a node, as a collector of logs reads it.

use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{Cluster, hoard_path};
use serde_json::Value;

/// The level and the message of each line, which must be JSON.
fn messages(log: &str) -> Vec<String> {
    let message = |line: &str| {
        let event: Value = serde_json::from_str(line).expect(line);
        assert!(event["timestamp"].is_string(), "{line}");
        let [level, message] = ["level", "message"].map(|name| event[name].as_str().expect(line));
        format!("{level} {message}")
    };
    log.lines().map(message).collect()
}

#[test]
fn all_output_of_a_node_is_json_also_its_warnings_and_its_last_error() {
    let flags = ["--log-format", "json", "HOARD_MAX_MEMORY=hunter2", "HOARD_SERVICE_PORT=1"];
    let mut cluster = Cluster::with_flags(1, &flags);
    let taken = cluster.listen_addrs()[0].to_string();
    let second = run(hoard_path(), ["node", "--log-format", "json", "--listen", &taken]);
    let last = messages(&(second.stdout + &second.stderr)).pop().expect("an error");
    assert!(second.status == Some(1) && last.starts_with("ERROR cannot listen"), "{last}");

    assert!(cluster.stop(0).success());
    let log = cluster.log(0);
    let messages = messages(&log);
    let warning = "WARN the variable HOARD_MAX_MEMORY is no setting, and is ignored; the nearest is HOARD_MAXMEMORY";
    assert!(messages.iter().any(|it| it == warning), "{log}");
    assert!(messages.iter().any(|it| it == "INFO node is up"), "{log}");
    assert!(!log.contains("hunter2") && !log.contains("HOARD_SERVICE_PORT"), "{log}");
}
