//! Clusters that are full and cannot evict.
//!
//! The random ones lack the faults that precede this in a random run. `SCALE=10` adds more of them.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode;
use scatterhoard_sim::{Cluster, Outage, getrandom, random_run};
use scatterhoard_store::Policy;

use crate::random::{run_campaign, seeds, single_seed};

const SECOND: Duration = Duration::from_secs(1);
const LIMIT_BYTES: u64 = 1 << 20;

/// Pushes jobs until one gets `-OOM`.
fn fill(cluster: &mut Cluster) {
    let push = |at| format!("RPUSH jobs:{at} {}", "v".repeat(30_000));
    assert!((0..200).any(|at| cluster.send_once(1, &push(at)).contains("OOM")));
    cluster.wait(2 * SECOND);
}

fn check_complete(cluster: &mut Cluster) {
    cluster.wait_stable();
    assert_eq!(cluster.send_once(1, "DEL jobs:0"), "1");
}

#[test]
fn full_nodes_get_their_replicas_back_after_a_restart_of_all() {
    let builder = Cluster::builder(4).partitions(4).persistence(PersistenceMode::Always);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, Policy::NoEviction).build(8300);
    fill(&mut cluster);
    cluster.end_processes(&cluster.nodes(), Outage::PowerCut);
    (1..=4).for_each(|node| cluster.restart(node));
    check_complete(&mut cluster);
}

#[test]
fn an_equal_node_replaces_a_full_one() {
    let builder = Cluster::builder(3).partitions(2);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, Policy::NoEviction).build(8301);
    fill(&mut cluster);
    cluster.join();
    cluster.wait(3 * SECOND);
    assert!(cluster.drain(1, 3));
    cluster.wait_until("it has left", |it| it.members_known_to(1) == 3);
    check_complete(&mut cluster);
}

#[test]
fn the_smallest_node_gets_its_replicas_back_after_its_removal() {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(3 * SECOND).build(8302);
    cluster.set_memory(3, LIMIT_BYTES, Policy::NoEviction);
    fill(&mut cluster);
    cluster.crash(3);
    cluster.wait_until("it is removed", |it| it.members_known_to(1) == 2);
    cluster.restart(3);
    check_complete(&mut cluster);
}

#[test]
fn a_smaller_node_gets_the_second_copy_that_deletions_need() {
    let builder = Cluster::builder(1).partitions(1).persistence(PersistenceMode::Always);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, Policy::NoEviction).build(8303);
    cluster.set_memory(1, 2 * LIMIT_BYTES, Policy::NoEviction);
    fill(&mut cluster);
    cluster.join();
    cluster.update_join_lists();
    cluster.wait(5 * SECOND);
    assert_eq!(cluster.metric(2, "hoard_memory_used_bytes"), 0);
    cluster.end_processes(&[1, 2], Outage::Stop);
    (1..=2).for_each(|node| cluster.restart(node));
    check_complete(&mut cluster);
}

#[test]
fn a_client_can_delete_in_random_full_clusters() {
    let (from, count) = seeds(4, 500);
    run_campaign("full_memory", from..from + count, &["restarts of all full nodes"]);
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign runs this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        let seed = single_seed();
        getrandom::run_seeded(seed, move || {
            let counts = random_run::run_ending(seed, "full=true operator=false");
            println!("seed {seed}: full\ncounts: {counts}");
        });
    }
}
