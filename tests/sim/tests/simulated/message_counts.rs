//! The packets between three nodes. Each costs two system calls and a wake-up, which are most of the time of a write.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Trace, getrandom};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the packets that peers send during an action, and its duration.
fn count_packets(action: fn(&mut Cluster, usize)) -> (f64, f64) {
    getrandom::run_seeded(7300, move || {
        let trace = Trace::start("turmoil=trace");
        let count = || {
            trace
                .text()
                .lines()
                .filter(|it| it.contains(" Send ") && it.contains(":16379 "))
                .count()
        };
        let mut cluster = Cluster::builder(3).partitions(1).build(7300);
        cluster.wait(5 * SECOND);
        let leader = cluster.leader_of("k");
        let (before, start) = (count(), cluster.elapsed());
        action(&mut cluster, leader);
        ((count() - before) as f64, (cluster.elapsed() - start).as_secs_f64())
    })
}

fn idle_packets_per_second() -> f64 {
    let (count, seconds) = count_packets(|cluster, _| cluster.wait(10 * SECOND));
    count / seconds
}

#[test]
fn an_idle_cluster_sends_few_packets() {
    let count = idle_packets_per_second();
    assert!((100.0..170.0).contains(&count), "{count} in a second");
}

#[test]
fn a_write_needs_one_exchange_with_each_follower() {
    // `INFO` makes each write wait for the one before.
    let (count, seconds) = count_packets(|cluster, leader| {
        let replies = cluster.send_once(leader, &["SET k v\nINFO cluster"; 50].join("\n"));
        assert_eq!(replies.lines().filter(|&it| it == "OK").count(), 50);
    });
    let count = (count - seconds * idle_packets_per_second()) / 50.0;
    assert!((3.0..4.5).contains(&count), "{count} for a write");
}
