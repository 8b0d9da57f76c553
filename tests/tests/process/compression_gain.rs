//! The gain of compression and its estimate, as an operator sees them.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use scatterhoard_launch::redis;
use scatterhoard_tests::process::resp::Value as Reply;
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
const ESTIMATE: &str = "compression --estimate";

fn output(cluster: &Cluster, node: usize, line: &str) -> String {
    let http = cluster.ports(node).http().to_string();
    run(hoard_path(), line.split(' ').chain(["--http", &http])).expect_success()
}

#[track_caller]
fn check(cluster: &Cluster, line: &str, part: &str) {
    let text = output(cluster, 0, line);
    assert!(text.contains(part), "{text}");
}

fn get(cluster: &Cluster, path: &str) -> String {
    http_get(cluster.ports(0).http(), path).expect("the node answers").body
}

fn estimate(cluster: &Cluster) -> Value {
    get(cluster, "/api/compression-estimate").parse().expect("JSON")
}

fn call(cluster: &Cluster, line: &str) -> String {
    redis::call(cluster.ports(0), line).expect("the node answers")
}

fn info(cluster: &Cluster, name: &str) -> f64 {
    let info = call(cluster, "INFO memory");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {name} in {info}"))
}

fn random_bytes(seed: usize, count: usize) -> Vec<u8> {
    let mut hasher = DefaultHasher::new();
    let words = std::iter::repeat_with(|| {
        seed.hash(&mut hasher);
        hasher.finish().to_le_bytes()
    });
    words.flatten().take(count).collect()
}

/// One part never shrinks, one only with a dictionary, and one always.
fn mixed_value(number: usize) -> Vec<u8> {
    [random_bytes(number + 1, 100), random_bytes(0, 300), vec![b' '; 300 + number % 200]].concat()
}

fn fill(cluster: &Cluster, count: usize, value: fn(usize) -> Vec<u8>) {
    let mut client = cluster.client();
    for number in 0..count {
        let key = format!("key:{number}");
        let reply = client.execute_with_retries(&[b"SET", key.as_bytes(), &value(number)]);
        assert_eq!(reply, Reply::ok());
    }
}

#[test]
fn each_mode_saves_what_was_estimated_and_all_views_show_it() {
    let cluster = Cluster::new(1);
    check(&cluster, ESTIMATE, "this node has no keys");
    call(&cluster, &format!("HSET hash field {}", "v".repeat(2000)));
    check(&cluster, ESTIMATE, "would not help: collections");
    fill(&cluster, 5, mixed_value);
    check(&cluster, ESTIMATE, "few strings");
    fill(&cluster, 300, |number| random_bytes(number, 500));
    check(&cluster, ESTIMATE, "compressed or encrypted them already");
    fill(&cluster, 1500, mixed_value);
    call(&cluster, "SETRANGE too-long 1000000 v");
    check(&cluster, ESTIMATE, "CONFIG SET compression");
    assert!(!output(&cluster, 0, "status").contains("compression"));

    let (before, plain_bytes) = (estimate(&cluster), info(&cluster, "compression_plain_bytes"));
    assert_eq!(before["plain_bytes"], plain_bytes);
    for mode in ["zstd", "dictionary"] {
        let saved_bytes = || info(&cluster, "compression_saved_bytes");
        fill(&cluster, 1500, mixed_value);
        call(&cluster, &format!("CONFIG SET compression {mode}"));
        wait_until("it is compressed", TIMEOUT, || {
            saved_bytes() > 0.0 && info(&cluster, "compression_running") == 0.0
        });
        for estimate in [&before, &estimate(&cluster)] {
            let expected = plain_bytes - estimate[format!("{mode}_bytes")].as_f64().unwrap();
            assert!((expected / saved_bytes() - 1.0).abs() < 0.1, "{} {estimate}", saved_bytes());
        }
        let gauge = format!("\nhoard_compression_saved_bytes {}\n", saved_bytes());
        assert!(get(&cluster, "/metrics").contains(&gauge));
        let ratio = format!("{:.2}", info(&cluster, "compression_ratio"));
        check(&cluster, "compression", &ratio);
        wait_until("the status has it", TIMEOUT, || {
            output(&cluster, 0, "status").contains(&format!("ratio {ratio}"))
        });
        check(&cluster, ESTIMATE, "(at present)");
        call(&cluster, "CONFIG SET compression no");
        check(&cluster, "compression", "needs the plain size after a restart");
    }
    assert!(info(&cluster, "compression_dictionaries") >= 1.0);
}

#[test]
fn an_estimate_includes_the_keys_of_other_nodes_or_names_them() {
    let mut cluster = Cluster::with_flags(2, &["--replicas", "1", "--min-replicas", "1"]);
    fill(&cluster, 1, mixed_value);
    let texts = [0, 1].map(|node| output(&cluster, node, ESTIMATE));
    let holder = texts.iter().position(|it| it.contains("keys: 1,")).expect("one has the key");
    let command = format!("{ESTIMATE} --http {}", cluster.ports(holder).http());
    assert!(texts[1 - holder].contains(&command), "{texts:?}");

    fill(&cluster, 200, |_| vec![0; 900]);
    let estimate = estimate(&cluster);
    assert_eq!(estimate["keys"], 200);
    assert!(estimate["eligible_bytes"].as_u64() > Some(200 * 900), "{estimate}");
    cluster.kill(1);
    check(&cluster, "compression", "does not respond");
}

#[test]
fn a_restore_waits_for_compression_before_it_fails_or_succeeds() {
    let source = Cluster::new(1);
    fill(&source, 6000, mixed_value);
    let backup = source.dir().join("backup").display().to_string();
    output(&source, 0, &format!("backup {backup}"));
    let restore = |limit, policy| {
        let flags =
            ["--compression", "dictionary", "--maxmemory", limit, "--maxmemory-policy", policy];
        let target = Cluster::with_flags(1, &flags);
        run(hoard_path(), ["restore", &backup, "--http", &target.ports(0).http().to_string()])
    };
    assert!(restore("1600kb", "noeviction").expect_success().contains("6000 keys"));
    let evicted = restore("600kb", "allkeys-lru");
    assert!(evicted.stderr.contains("were evicted"), "{}", evicted.stderr);
}
