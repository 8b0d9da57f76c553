//! A file has each partition at one instant.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

const LISTS_COUNT: usize = 20;
const JOBS_COUNT: usize = 2000;

/// Moves jobs between slots, and counts each move in two other slots, in one transaction.
fn move_jobs(addr: SocketAddr, is_done: &AtomicBool) {
    let mut worker = Server::open(addr, 1);
    for i in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let (from, to) = (i * 7 % LISTS_COUNT, (i * 7 + 1) % LISTS_COUNT);
        let lines = [
            "MULTI",
            &format!("LMOVE stage:{from} stage:{to} LEFT RIGHT"),
            "INCR count",
            "RPUSH {b}moves x",
            "EXEC",
        ];
        worker.run_each(lines.len(), |at| lines[at - 1].to_owned());
    }
}

#[test]
fn moving_jobs_appear_once_and_transactions_are_whole() {
    let cluster = Cluster::new(2);
    let addr = cluster.ports(0).any_key();
    let mut server = Server::open(addr, 1);
    // The copy is then on a disk, and is converted in several ranges. Some of them end inside a slot.
    fill_buffers(&mut server);
    server.run_each(20_000, |i| format!("SET session:{i} {i:0500}"));
    server.run_each(JOBS_COUNT, |i| format!("RPUSH stage:{} {i}", i % LISTS_COUNT));

    let is_done = AtomicBool::new(false);
    let files = std::thread::scope(|scope| {
        scope.spawn(|| move_jobs(addr, &is_done));
        // One of the nodes leads the partition.
        let files = [0, 1].map(|node| {
            let file = cluster.dir().join(format!("{node}.rdb"));
            (redis_cli(cluster.ports(node).any_key(), "--rdb", &file), file)
        });
        is_done.store(true, Ordering::Relaxed);
        files
    });
    for (output, file) in files {
        let _sent = output.expect_success();
        let redis = load(&file);
        let (mut loaded, mut jobs) = (Server::open(redis.addr(), 1), Vec::new());
        for list in 0..LISTS_COUNT {
            let Value::Array(all) = loaded.run(&format!("LRANGE stage:{list} 0 -1")) else {
                panic!("no list")
            };
            jobs.extend(all.iter().map(|it| text(it).parse::<usize>().unwrap()));
        }
        jobs.sort_unstable();
        assert!(jobs.iter().copied().eq(1..=JOBS_COUNT), "{} jobs", jobs.len());
        assert_eq!(loaded.number("INCRBY count 0"), loaded.number("LLEN {b}moves"));
        for (pattern, count) in [("session:*", 20_000), ("{b}[0-9]*", 30)] {
            let keys = loaded.run(&format!("KEYS {pattern}"));
            assert!(matches!(keys, Value::Array(keys) if keys.len() == count), "{pattern}");
        }
    }
}
