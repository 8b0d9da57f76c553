//! Clients with caches, during random writes and faults. A lost invalidation leaves an old value in a cache, and so does
//! one that overtakes its read.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Appenders, Cluster, Connection, Task};

use super::{BOUND, MS, connect, earlier_keys, send, track};

const KEYS_COUNT: u32 = 12;

/// Node 3 has no clients, so that it can be paused and killed.
pub(super) const FAULTS: [fn(&mut Cluster, usize); 8] = [
    |_, _| {},
    Cluster::isolate,
    Cluster::hold,
    |cluster, node| cluster.cut(node, node % 3 + 1),
    |cluster, node| cluster.slow_down(node, 40 * MS),
    |cluster, _| cluster.pause(3),
    |cluster, _| {
        cluster.kill(3);
        cluster.restart(3);
    },
    |cluster, node| _ = cluster.set_partitions(1, &(2 * node).to_string()),
];

/// A client that keeps the counters in its replies until they are invalidated.
struct Client {
    connection: Connection,
    values: BTreeMap<String, u64>,
    running: Option<(Vec<String>, Task<String>)>,
}

impl Client {
    fn new(connection: Connection) -> Self {
        Self { connection, values: BTreeMap::new(), running: None }
    }

    /// Sends a command with keys, unless the last one is still running.
    fn start(&mut self, cluster: &mut Cluster, command: &str, keys: &[String]) {
        if self.running.as_ref().is_none_or(|(_, task)| task.is_done()) {
            self.finish(cluster);
            let line = format!("{command} {}", keys.join(" "));
            self.running =
                Some((keys.to_vec(), cluster.spawn_command(&self.connection, line.trim())));
        }
    }

    fn finish(&mut self, cluster: &mut Cluster) {
        let Some((keys, task)) = self.running.take() else { return };
        let reply = cluster.wait_task(&task);
        assert_ne!(reply, "lost");
        let invalidated = earlier_keys(&self.connection);
        self.values.retain(|key, _| !invalidated.contains(key) && !invalidated.contains("nil"));
        if !reply.starts_with('-') {
            let values = reply.trim_matches(['[', ']']).split(' ');
            self.values.extend(keys.into_iter().zip(values.map(|it| it.parse().unwrap_or(0))));
        }
    }
}

fn run(seed: u64) {
    let mut cluster = Cluster::builder(3).slow_links(has_slow_links(seed)).build(seed);
    let mut rng = StdRng::seed_from_u64(seed);
    let database = u8::from(seed % 3 == 2);
    send(&mut cluster, (1, database), "SET k 0");
    // The entries of the other writers would rarely overlap.
    let _appenders = cluster.has_slow_links().then(|| Appenders::start(&mut cluster));
    let mut writers = [1, 2].map(|node| Client::new(connect(&mut cluster, node, database)));
    let mut readers = [(1, ""), (2, "NOLOOP"), (1, "BCAST"), (2, "BCAST PREFIX k")]
        .map(|(node, options)| Client::new(track(&mut cluster, (node, database), options)));
    let mut checked_count = 0;
    for (round, fault) in FAULTS.iter().enumerate() {
        for step in 0..60 {
            if step == 20 {
                fault(&mut cluster, rng.random_range(1..=3));
            }
            let keys = [(); 2].map(|()| format!("k{}", rng.random_range(0..KEYS_COUNT)));
            writers[rng.random_range(0..2)].start(&mut cluster, "INCR", &keys[..1]);
            for reader in &mut readers {
                match rng.random_range(0..4) {
                    0 => reader.start(&mut cluster, "GET", &keys[..1]),
                    1 => reader.start(&mut cluster, "MGET", &keys),
                    2 => reader.start(
                        &mut cluster,
                        "EVAL_RO return(redis.call('GET',KEYS[1])) 1",
                        &keys[..1],
                    ),
                    _ => {}
                }
            }
            cluster.wait(rng.random_range(1..100) * MS);
        }
        writers.iter_mut().for_each(|writer| writer.finish(&mut cluster));
        cluster.wait(BOUND);
        for (number, reader) in readers.iter_mut().enumerate() {
            reader.finish(&mut cluster);
            reader.start(&mut cluster, "PING", &[]);
            reader.finish(&mut cluster);
            for (key, cached) in &reader.values {
                let written = writers.iter().filter_map(|writer| writer.values.get(key)).max();
                assert!(
                    Some(cached) >= written,
                    "seed {seed}, round {round}: reader {number} has an old {key}"
                );
                checked_count += 1;
            }
        }
        cluster.heal();
        cluster.resume(3);
        cluster.wait_stable();
    }
    assert!(checked_count >= 20, "seed {seed}: the caches had only {checked_count} values");
    crate::random::assert_overlap(&cluster);
}

#[test]
fn no_cache_has_an_old_value_after_the_bound_while_a_fault_lasts() {
    (4020..4026).for_each(run);
}
