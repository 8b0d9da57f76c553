//! Snapshots during writes: a replica applies no entry twice, although a piece may be newer than the entries before it.
//!
//! The sender reads its applied index, sends the entries up to it, and then makes a piece. If it waits for the receiver
//! in between, the piece has later entries, which are sent again after it. An entry that is larger than a frame forces
//! that wait: it is sent alone, and takes a round trip.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scatterhoard_check::failure::Failure::{Inconclusive, Liveness, WrongReply};
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Cluster, Connection, getrandom};

use super::databases::connect;
use super::random::single_seed;

/// Each hash tag has a counter and a filler. Two fillers make a piece, so every piece has counters, and the snapshot
/// takes several round trips.
const TAGS_COUNT: usize = 96;
const FILLER_BYTES: usize = 80_000;

/// More than a frame of a peer connection.
const LARGE_BYTES: usize = 300_000;
const LARGE_WRITES_COUNT_MAX: usize = 3;

/// Each round is one log entry, and takes about 25 ms.
const ROUNDS_COUNT_MAX: usize = 4000;

/// `scripts/mutants` runs this with other seeds.
#[test]
fn the_run_of_one_seed_passes() {
    let seed = single_seed();
    getrandom::run_seeded(seed, move || {
        let mut cluster =
            Cluster::builder(3).partitions(1).slow_links(has_slow_links(seed)).build(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let leader = cluster.leader_of("k");
        let writer = connect(&mut cluster, leader, 0);
        let fill = |tag| format!("SETRANGE {{{tag}}}filler {FILLER_BYTES} x");
        cluster.send_command_per_key(&writer, 0..TAGS_COUNT, fill);

        let follower = (leader + rng.random_range(0..2)) % 3 + 1;
        cluster.kill(follower);
        cluster.restart(follower);
        // Several rounds of writes fit into one round trip.
        cluster.slow_down(follower, Duration::from_millis(rng.random_range(30..45)));
        let large_writes_count = increment_until_stable(&mut cluster, &writer);
        assert!(large_writes_count > 0, "{Inconclusive} no entry was sent between two pieces");

        cluster.heal();
        // Only to make the comparison fast.
        cluster.send_command_per_key(&writer, 0..TAGS_COUNT, |tag| format!("DEL {{{tag}}}filler"));
        cluster.wait_converged();
        println!("counts: {}", cluster.counts());
    });
}

/// Increments all counters in rounds. Adds large writes while a snapshot is sent, and returns their number.
fn increment_until_stable(cluster: &mut Cluster, writer: &Connection) -> usize {
    let interleaved = |it: &Cluster| it.counts().get("log entries between snapshot chunks");
    let (mut seen_count, mut large_writes_count) = (interleaved(cluster), 0);
    for round in 1..=ROUNDS_COUNT_MAX {
        let increment = |tag| format!("INCR {{{tag}}}counter");
        let replies = cluster.send_command_per_key(writer, 0..TAGS_COUNT, increment);
        assert_eq!(replies, vec![round.to_string(); TAGS_COUNT], "{WrongReply} round {round}");
        if interleaved(cluster) > seen_count && large_writes_count < LARGE_WRITES_COUNT_MAX {
            let command = format!("SET large {}", "x".repeat(LARGE_BYTES));
            assert_eq!(cluster.send_command(writer, &command), "OK", "{WrongReply} round {round}");
            (seen_count, large_writes_count) = (interleaved(cluster), large_writes_count + 1);
        }
        if round % 50 == 0 && cluster.is_stable() {
            return large_writes_count;
        }
    }
    panic!("{Liveness} the cluster is not settled within the writes");
}
