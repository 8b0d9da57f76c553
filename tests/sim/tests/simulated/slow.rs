//! Nodes that are running but too slow: they lose their leaderships once, and get them back after they have
//! recovered.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::failure::Failure::{History, Liveness};
use scatterhoard_check::history::Action;
use scatterhoard_check::linear;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::ClusterSettings;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Cluster, Port, getrandom};

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

/// Number of times that a replica became leader of a partition.
fn leaders_count(cluster: &Cluster) -> u64 {
    cluster.counts().get("partition leaders")
}

/// Returns true if other nodes lead all partitions.
fn leads_nothing(cluster: &mut Cluster, node: usize) -> bool {
    ["a", "b", "c", "d", "e", "f"].iter().all(|key| cluster.leader_of(key) != node)
}

#[test]
fn a_node_without_cpu_time_loses_its_leaderships_until_it_has_recovered() {
    let mut cluster = Cluster::builder(3).build(51);
    let starved = cluster.leader_of("a");
    cluster.starve(starved, Duration::from_millis(900));
    cluster.wait(15 * SECOND);
    assert!(leads_nothing(&mut cluster, starved));
    let other = 1 + starved % 3;
    assert_eq!(cluster.slow_members_known_to(other), [format!("n{starved}")]);

    // The invariant on handovers is checked during this time.
    let before = leaders_count(&cluster);
    cluster.wait(30 * SECOND);
    assert_eq!(leaders_count(&cluster), before, "nothing is handed to it, so nothing is lost");
    for count in 0..20 {
        cluster.set(&format!("key-{count}"), "v").acked();
    }

    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.metric(starved, "hoard_slow"), 0);
    assert!(!leads_nothing(&mut cluster, starved), "it leads its share again");
}

#[test]
fn followers_replace_a_starved_leader_that_sends_only_heartbeats() {
    let mut cluster = Cluster::builder(3).partitions(1).build(56);
    let starved = cluster.leader_of("a");
    cluster.set("a", "old").acked();
    // A real node needs several turns of its event loop to renew a lease or to start a transfer. A simulated one would
    // do all of that in one turn.
    cluster.hold_tasks_at(starved, Failpoint::BeforeLeaseRenewal);
    cluster.starve(starved, Duration::from_millis(100));
    let before = leaders_count(&cluster);
    cluster.wait(1500 * MILLISECOND);
    assert_eq!(leaders_count(&cluster), before + 1);
    assert!(cluster.execute_on(1 + starved % 3, Port::AnyKey, Action::set("a", "new")).is_acked());
    cluster.resume(starved);
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("a").as_deref(), Some("new"));
}

#[test]
fn nodes_without_a_replica_learn_of_a_new_leader_at_once() {
    const NODES_COUNT: usize = 8;
    for step in 0..4 {
        let mut cluster =
            Cluster::builder(NODES_COUNT).partitions(1).clients(1).build(57 + u64::from(step));
        // With an open connection to the old leader, a forwarded write would have an unknown outcome.
        for node in 1..=NODES_COUNT {
            cluster.execute_on(node, Port::AnyKey, Action::set("a", "v")).acked();
        }
        // The failure has different distances to the regular rounds of gossip.
        cluster.wait(step * 70 * MILLISECOND);
        let (old, before) = (cluster.leader_of("a"), leaders_count(&cluster));
        cluster.pause(old);
        while leaders_count(&cluster) == before {
            assert!(cluster.elapsed() < 300 * SECOND, "no new leader");
            cluster.wait(5 * MILLISECOND);
        }
        cluster.wait(40 * MILLISECOND);
        let mut writes = Vec::new();
        for node in (1..=NODES_COUNT).filter(|&node| node != old) {
            let mut client = cluster.client_for_node(node, node, Port::AnyKey);
            writes
                .push(cluster.spawn(0, async move { client.execute(Action::set("a", "v")).await }));
        }
        for write in writes {
            cluster.wait_task(&write).acked();
        }
    }
}

#[test]
fn a_node_with_a_slow_link_does_not_lead() {
    let mut cluster = Cluster::builder(3).build(52);
    let slow = cluster.leader_of("a");
    cluster.slow_down(slow, Duration::from_millis(200));
    cluster.wait_until("it is found to be slow", |cluster| cluster.metric(slow, "hoard_slow") == 1);
    cluster.wait_until("others lead", |cluster| leads_nothing(cluster, slow));
    for other in (1..=3).filter(|&node| node != slow) {
        assert_eq!(cluster.metric(other, "hoard_slow"), 0, "they reach each other quickly");
    }
    cluster.heal();
    cluster.wait_stable();
    assert!(!leads_nothing(&mut cluster, slow));
}

/// Four nodes, and the number of replicas on the last one.
fn four_nodes(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::builder(4).partitions(4).build(seed);
    let count = cluster.partitions_on(4);
    (cluster, count)
}

/// Starves a node until it is slow and healthy again, so that its next probation takes 80 s.
fn relapse_four_times(cluster: &mut Cluster, node: usize) {
    for _ in 0..4 {
        cluster.starve(node, 200 * MILLISECOND);
        cluster.wait(4 * SECOND);
        cluster.heal();
        cluster.wait_until("it is healthy", |it| it.metric(node, "hoard_slow") == 0);
    }
}

#[test]
fn a_node_loses_its_replicas_only_while_it_is_late() {
    let (mut cluster, count) = four_nodes(58);
    relapse_four_times(&mut cluster, 4);
    cluster.starve(4, 200 * MILLISECOND);
    cluster.wait(50 * SECOND);
    cluster.heal();
    cluster.wait(30 * SECOND);
    assert_eq!(cluster.metric(4, "hoard_slow"), 1);
    assert_eq!(cluster.partitions_on(4), count, "it is only on probation");

    cluster.starve(4, 200 * MILLISECOND);
    cluster.wait(65 * SECOND);
    cluster.wait_until("it is relieved", |it| it.partitions_on(4) == 0);
}

#[test]
fn the_last_node_of_a_common_overload_keeps_its_replicas() {
    let (mut cluster, count) = four_nodes(59);
    (1..=4).for_each(|node| cluster.starve(node, 100 * MILLISECOND));
    cluster.wait(70 * SECOND);
    cluster.heal();
    cluster.starve(4, 100 * MILLISECOND);
    cluster.wait(30 * SECOND);
    assert_eq!(cluster.slow_members_known_to(1), ["n4"]);
    assert_eq!(cluster.partitions_on(4), count);
}

#[test]
fn leaderships_do_not_move_if_all_nodes_are_slow() {
    let mut cluster = Cluster::builder(3).build(53);
    (1..=3).for_each(|node| cluster.starve(node, Duration::from_millis(200)));
    let handed_over = |cluster: &Cluster| cluster.counts().get("leadership transfers");
    let before = handed_over(&cluster);
    cluster.wait_until("all are slow", |cluster| cluster.slow_members_known_to(1).len() == 3);
    cluster.wait(20 * SECOND);
    assert_eq!(handed_over(&cluster), before, "whoever was elected leads");
}

#[test]
fn a_former_sole_voter_with_a_delayed_lease_renewal_serves_no_stale_read() {
    let mut cluster =
        Cluster::builder(1).partitions(1).clients(1).replace_after(60 * SECOND).build(54);
    cluster.set("k", "old").acked();
    // The lease of a sole voter has no deadline. The task that would replace the lease is suspended.
    cluster.hold_tasks_at(1, Failpoint::BeforeLeaseRenewal);
    cluster.wait(SECOND);
    cluster.join();
    cluster.join();
    cluster.wait_until("all three vote", |cluster| {
        let voters = cluster.voters_of("k");
        voters.len() == 3 && voters.iter().all(|(_, voters)| voters.len() == 3)
    });
    cluster.isolate(1);
    cluster.wait_until("another leads and takes a write", |cluster| {
        [2, 3]
            .iter()
            .any(|&node| cluster.execute_on(node, Port::AnyKey, Action::set("k", "new")).is_acked())
    });
    let result = cluster.execute_on(1, Port::Cluster, Action::get("k"));
    assert!(!result.is_acked(), "it leads no longer, and must not answer: {result:?}");
    cluster.resume(1);
    cluster.heal();
    cluster.wait_stable();
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
}

#[test]
fn a_slow_replica_leads_soon_if_the_other_one_lacks_entries() {
    let mut cluster = Cluster::builder(3).partitions(1).build(55);
    let leader = cluster.leader_of("a");
    let (slow, outdated) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.starve(slow, Duration::from_millis(900));
    cluster.wait_until("it is found to be slow", |cluster| cluster.metric(slow, "hoard_slow") == 1);
    cluster.wait(SECOND);
    // It counts as slow for some more seconds.
    cluster.heal();
    cluster.split(&[leader], &[outdated]);
    cluster.set("a", "new").acked();
    cluster.isolate(leader);
    let start = cluster.elapsed();
    // Only the slow one can be elected. It may have handed over again before it is asked.
    cluster.wait_until("it has led", |cluster| {
        cluster.leaders_of("a").iter().any(|&(node, _)| node != leader)
    });
    // It would lead in any case two maximum election timeouts after the last heartbeat.
    let settings = ClusterSettings::default();
    let deferral =
        Duration::from_millis((2 * settings.election_ms_max - settings.heartbeat_ms).into());
    let elapsed = cluster.elapsed() - start;
    assert!(elapsed < deferral, "{elapsed:?}");
}

/// A fault of a leader whose messages still prevent an election.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Its node finds itself slow.
    Starved,
    /// Responses are too late for its lease.
    SlowLink,
    /// It is starved, and can neither renew its lease nor notice that it should transfer the leadership.
    OnlyHeartbeats,
}

#[test]
fn the_run_of_one_seed_passes() {
    let seed = super::random::single_seed();
    println!("replay: SEED={seed} cargo test --test simulated slow::the_run");
    getrandom::run_seeded(seed, move || {
        let mut rng = StdRng::seed_from_u64(seed);
        for fault in [Fault::OnlyHeartbeats, Fault::Starved, Fault::SlowLink] {
            replace_leader(fault, seed, &mut rng);
        }
    });
}

/// Checks that another node leads sooner than the controller would assign the leadership to it.
fn replace_leader(fault: Fault, seed: u64, rng: &mut StdRng) {
    let count = if rng.random() { 3 } else { 5 };
    let mut cluster = Cluster::builder(count)
        .replicas(count as u8)
        .partitions(1)
        .slow_links(has_slow_links(seed))
        .build(rng.random());
    let old = cluster.leader_of("a");
    cluster.set("a", "old").acked();
    cluster.wait(rng.random_range(2000..3000) * MILLISECOND);
    let (before, start) = (leaders_count(&cluster), cluster.elapsed());
    let mut limit = 2 * SECOND;
    match fault {
        Fault::Starved => {
            let turn = rng.random_range(100..150) * MILLISECOND;
            // A leader that keeps its lease marks no appends. It finds itself slow within six turns of its event loop, and
            // a transfer takes it ten more.
            limit = limit.max(16 * turn);
            cluster.starve(old, turn);
        }
        Fault::SlowLink => cluster.slow_down(old, rng.random_range(170..210) * MILLISECOND),
        Fault::OnlyHeartbeats => {
            cluster.hold_tasks_at(old, Failpoint::BeforeLeaseRenewal);
            cluster.starve(old, rng.random_range(100..150) * MILLISECOND);
        }
    }
    while leaders_count(&cluster) == before {
        assert!(cluster.elapsed() < start + limit, "{Liveness} {fault:?}: the leader stays");
        cluster.wait(10 * MILLISECOND);
    }
    println!("{fault:?}, {count} nodes: replaced after {:?}", cluster.elapsed() - start);
    cluster.wait(100 * MILLISECOND);
    let write = cluster.execute_on(1 + old % count, Port::AnyKey, Action::set("a", "new"));
    assert!(write.is_acked(), "{Liveness} {fault:?}: {write:?}");
    cluster.resume(old);
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("a").as_deref(), Some("new"), "{History} {fault:?}");
}
