//! Changes of the number of replicas, and of the minimum, in simulated time.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_ring::{ClusterVersion, PersistenceMode};
use scatterhoard_sim::{Cluster, CommandResult, DiskFault, Outage, Port};
use scatterhoard_store::Policy;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// One in each of three partitions.
const KEYS: [&str; 3] = ["b", "c", "a"];

fn write_all(cluster: &mut Cluster, value: &str) {
    for key in KEYS {
        cluster.wait_until("the key is written", |it| it.set(key, value).is_acked());
    }
}

#[track_caller]
fn assert_all(cluster: &mut Cluster, value: &str) {
    for key in KEYS {
        assert_eq!(cluster.get(key).as_deref(), Some(value), "{key}");
    }
}

/// Waits until the cluster is stable, which includes the voters of all partitions, and checks its numbers.
#[track_caller]
fn assert_settles_at(cluster: &mut Cluster, counts: (u64, u64)) {
    cluster.wait_stable();
    assert_eq!(cluster.replica_counts(), vec![counts; cluster.nodes_count()]);
}

#[test]
fn writes_continue_while_the_numbers_rise_and_fall() {
    let mut cluster = Cluster::builder(5).replicas(1).build(5801);
    for (count, min) in [(3, 2), (5, 5), (2, 2), (1, 1), (4, 3)] {
        cluster.set_replicas(2, count, min).unwrap();
        for round in 0..50 {
            for key in KEYS {
                cluster.set(key, &format!("{count} {round}")).acked();
            }
            cluster.wait(20 * MS);
        }
        assert_settles_at(&mut cluster, (count.into(), min.into()));
        assert_all(&mut cluster, &format!("{count} 49"));
    }
}

#[test]
fn nodes_with_the_old_flags_restart_and_join() {
    let mut cluster = Cluster::builder(3).replicas(1).build(5802);
    write_all(&mut cluster, "v");
    cluster.set_replicas(1, 3, 2).unwrap();
    assert_settles_at(&mut cluster, (3, 2));
    for node in cluster.nodes() {
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait(SECOND);
        assert_settles_at(&mut cluster, (3, 2));
    }
    cluster.join();
    cluster.wait(SECOND);
    assert_settles_at(&mut cluster, (3, 2));
    assert_all(&mut cluster, "v");
}

#[test]
fn a_higher_minimum_applies_once_it_was_met_and_a_lower_one_at_once() {
    let mut cluster = Cluster::builder(3).build(5803);
    cluster.set_replicas(3, 4, 4).unwrap();
    assert_settles_at(&mut cluster, (4, 1));
    cluster.set("k", "three nodes").acked();
    let fourth = cluster.join();
    cluster.wait(SECOND);
    assert_settles_at(&mut cluster, (4, 4));
    cluster.crash(fourth);
    cluster.wait_until("writes are refused", |it| {
        matches!(it.set("k", "v"), CommandResult::Refused(reason) if reason.contains("NOREPLICAS"))
    });
    cluster.wait_until("the minimum is lowered", |it| it.set_replicas(1, 4, 3).is_ok());
    cluster.wait_until("writes are accepted", |it| it.set("k", "w").is_acked());
}

#[test]
fn a_start_from_folders_during_a_change_keeps_the_writes_and_the_numbers() {
    for (before, after, min) in [(1, 3, 2), (3, 1, 1)] {
        for delay_ms in [0, 60, 200, 1000] {
            let builder = Cluster::builder(3).replicas(before).persistence(PersistenceMode::Always);
            let mut cluster = builder.build(5804 + u64::from(delay_ms));
            write_all(&mut cluster, "before");
            cluster.set_replicas(1, after, min).unwrap();
            cluster.wait(delay_ms * MS);
            write_all(&mut cluster, "during");
            let nodes = cluster.nodes();
            cluster.end_processes(&nodes, Outage::PowerCut);
            nodes.into_iter().for_each(|node| cluster.restart(node));
            cluster.wait(SECOND);
            assert_settles_at(&mut cluster, (after.into(), min.into()));
            assert_all(&mut cluster, "during");
            cluster.wait_for_old_files_deleted();
        }
    }
}

#[test]
fn the_only_copy_does_not_stay_on_a_disk_that_has_just_hung_or_filled_up() {
    for hangs in [true, false] {
        let builder = Cluster::builder(3).partitions(1).persistence(PersistenceMode::EverySecond);
        let mut cluster = builder.build(5808);
        write_all(&mut cluster, &"v".repeat(30_000));
        cluster.wait(2 * SECOND);
        let leader = cluster.leader_of("a");
        match hangs {
            true => cluster.disk(leader).fail(DiskFault::Stalled),
            false => cluster.disk(leader).set_free_bytes(60_000),
        }
        cluster.set_replicas(leader % 3 + 1, 1, 1).unwrap();
        cluster.wait_until("one voter is left", |it| {
            it.voters_of("a").iter().any(|(_, voters)| voters.len() == 1)
        });
        assert_ne!(cluster.leader_of("a"), leader, "{Durability} hangs: {hangs}");
        assert_all(&mut cluster, &"v".repeat(30_000));
        write_all(&mut cluster, "after");
    }
}

#[test]
fn a_node_that_misses_changes_follows_the_last_one() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(5805);
    write_all(&mut cluster, "before");
    let leader = cluster.controller_leader();
    let late = leader % 3 + 1;
    cluster.set_replicas(leader, 1, 1).unwrap();
    cluster.isolate(late);
    cluster.wait(3 * SECOND);
    cluster.set_replicas(leader, 2, 2).unwrap();
    cluster.wait(3 * SECOND);
    cluster.heal();
    assert_settles_at(&mut cluster, (2, 2));
    assert_all(&mut cluster, "before");
}

#[test]
fn a_number_that_does_not_fit_is_refused_with_any_policy() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut cluster = Cluster::builder(3).replicas(1).maxmemory(4 << 20, policy).build(5806);
        let connection = cluster.open_connection(1, Port::AnyKey);
        let set = |key| format!("SET key:{key} {}", "v".repeat(4000));
        let replies = cluster.send_command_per_key(&connection, 0..1500, set);
        assert!(replies.iter().all(|it| it == "OK"));
        cluster.wait(2 * SECOND);
        let refusal = cluster.set_replicas(2, 3, 1).unwrap_err();
        assert!(refusal.contains("3 replicas do not fit in memory"), "{refusal}");
        assert_settles_at(&mut cluster, (1, 1));
        assert!(cluster.limit_memory(16 << 20));
        cluster.wait(2 * SECOND);
        cluster.set_replicas(2, 3, 1).unwrap();
        assert_settles_at(&mut cluster, (3, 1));
        assert_eq!(cluster.send_command(&connection, "DBSIZE"), "1500");
    }
}

#[test]
fn a_change_waits_for_the_cluster_version() {
    let mut cluster = Cluster::builder(3).version_max(ClusterVersion::new(2)).build(5807);
    let refusal = cluster.set_replicas(1, 5, 1).unwrap_err();
    assert!(refusal.contains("needs cluster version 3"), "{refusal}");
    assert_settles_at(&mut cluster, (3, 1));
}
