//! Defragmentation with the real allocator.

use std::time::Duration;

use scatterhoard_launch::{Ports, redis};
use scatterhoard_tests::process::{Cluster, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Number of strings, and of fields of one hash. After nine tenths are deleted, each of the two kinds wastes 16 MiB.
const COUNT: usize = 25_000;
const BATCH_COUNT: usize = 100;

fn call(node: Ports, line: &str) -> String {
    redis::call(node, line).unwrap_or_else(|error| panic!("{line:.40}: {error}"))
}

fn info(node: Ports, name: &str) -> u64 {
    let info = call(node, "INFO");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {name} in {info}"))
}

fn value(number: usize) -> String {
    format!("{number:0700}")
}

/// Sends each command with the words of all numbers, a batch at a time.
fn send_all(node: Ports, commands: [&str; 2], words: impl Fn(usize) -> Option<String>) {
    for command in commands {
        for start in (0..COUNT).step_by(BATCH_COUNT) {
            let words: String = (start..start + BATCH_COUNT).filter_map(&words).collect();
            call(node, &format!("{command}{words}"));
        }
    }
}

#[test]
fn the_pages_of_deleted_strings_and_fields_return_to_the_system_unless_it_is_disabled() {
    let cluster = Cluster::with_flags(1, &["--activedefrag", "no"]);
    let node = cluster.ports(0);
    send_all(node, ["MSET", "HSET hash"], |at| Some(format!(" {{k}}{at} {}", value(at))));
    send_all(node, ["DEL", "HDEL hash"], |at| (at % 10 > 0).then(|| format!(" {{k}}{at}")));
    wait_until("memory is fragmented", TIMEOUT, || info(node, "allocator_frag_bytes") > 24 << 20);
    assert_eq!(info(node, "active_defrag_hits") + info(node, "active_defrag_misses"), 0);

    let resident_bytes = info(node, "used_memory_rss");
    call(node, "CONFIG SET activedefrag yes active-defrag-cycle-min 25");
    wait_until("the pages are returned", TIMEOUT, || {
        info(node, "allocator_frag_bytes") < 12 << 20
            && info(node, "used_memory_rss") < resident_bytes - (12 << 20)
            && info(node, "active_defrag_running") == 0
    });
    assert!(info(node, "active_defrag_key_hits") > 1000);
    for at in (0..COUNT).step_by(500) {
        assert_eq!(call(node, &format!("GET {{k}}{at}")), value(at));
        assert_eq!(call(node, &format!("HGET hash {{k}}{at}")), value(at));
    }
    call(node, "CONFIG RESETSTAT");
    assert_eq!(info(node, "active_defrag_hits"), 0);
}
