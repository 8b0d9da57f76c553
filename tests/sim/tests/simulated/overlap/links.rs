//! The effect of links and sizes on the overlap, and its effect on latency.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Liveness;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script};

const CLIENTS_COUNT: usize = 12;

/// Lets concurrent clients repeat a command, each as soon as it has its reply. Returns the mean latency.
fn mean_latency(it: &mut Scenario, command: &str, clients_count: usize) -> Duration {
    let Scenario { cluster, connections, .. } = it;
    let clients = &connections[..clients_count];
    let mut tasks = Vec::from_iter(clients.iter().map(|it| cluster.spawn_command(it, command)));
    let start = cluster.elapsed();
    let mut replies_count = 0;
    while replies_count < 20 * clients_count {
        cluster.wait(Duration::from_millis(1));
        for (task, client) in tasks.iter_mut().zip(clients).filter(|(task, _)| task.is_done()) {
            assert_eq!(cluster.wait_task(task), "OK");
            *task = cluster.spawn_command(client, command);
            replies_count += 1;
        }
    }
    let latency = (cluster.elapsed() - start) / 20;
    assert_eq!(it.replies(&tasks), vec!["OK"; clients_count]);
    latency
}

#[test]
fn concurrent_writes_and_scripts_take_about_one_round_trip() {
    let mut it = Scenario::new();
    // With the way to the client and back.
    let alone = mean_latency(&mut it, "SET k v", 1);
    assert!(alone < ROUND_TRIP * 4 / 3, "{Liveness} {alone:?}");
    for command in ["SET k v", &script("SET k v")] {
        let round_trips = mean_latency(&mut it, command, CLIENTS_COUNT).div_duration_f64(alone);
        println!("{command}: {round_trips:.2} round trips");
        assert!(round_trips < 1.2, "{Liveness} {command}: {round_trips}");
    }
}

#[test]
fn nothing_overlaps_on_fast_links() {
    let mut it = Scenario::with(builder().slow_links(false), 1, Duration::from_millis(8));
    let counts = |it: &Scenario| ["appends", "entries", "scripts"].map(|of| it.overlaps_count(of));
    let before = counts(&it);
    mean_latency(&mut it, "SET k v", CLIENTS_COUNT);
    mean_latency(&mut it, &script("SET k v"), CLIENTS_COUNT);
    assert_eq!(counts(&it), before);
}

#[test]
fn only_small_appends_overlap() {
    let mut it = Scenario::new();
    // The first case needs the bulk connection. In the second, heartbeats would wait behind both.
    for (sizes_kib, overlaps_count) in [([100, 1], 0), ([40, 40], 0), ([20, 20], 2)] {
        let before = it.overlaps_count("appends");
        let [first, second] = sizes_kib.map(|kib| format!("SET k {}", "v".repeat(kib << 10)));
        assert_eq!(it.stagger(&[&first, &second]), ["OK", "OK"]);
        assert_eq!(it.overlaps_count("appends") - before, overlaps_count, "{sizes_kib:?} KiB");
        it.cluster.wait(SECOND);
    }
    it.cluster.wait_converged();
}

#[test]
fn only_small_entries_overlap() {
    let mut it = Scenario::new();
    for (size_kib, overlaps_count) in [(150, 0), (100, 1)] {
        let set = format!("SET k {}", "v".repeat(size_kib << 10));
        assert_eq!(it.stagger(&[&set, &set]), ["OK", "OK"]);
        assert_eq!(it.overlaps_count("entries"), overlaps_count, "{size_kib} KiB");
    }
}

#[test]
fn scripts_that_only_read_log_nothing() {
    let mut it = Scenario::new();
    let entries_count = |it: &Scenario| it.cluster.counts().get("entries proposed to partitions");
    it.start("SET k new");
    let before = entries_count(&it);
    let reads = it.repeat(&script("GET k"), 20);
    assert_eq!(it.replies(&reads), ["new"; 20]);
    assert_eq!(entries_count(&it), before, "{Liveness} each empty entry causes the next");
    it.assert_overlap("reads");
}
