//! Nodes of a release before the last one. The others refuse them, which counts as a cut link, and never as their end.

mod old_versions;

use std::time::Duration;

use scatterhoard_check::failure::Failure::{Durability, Liveness};
use scatterhoard_node::settings::Config;
use scatterhoard_node::{ClusterVersion, PersistenceMode};
use scatterhoard_ring::LAST_RELEASE;
use scatterhoard_sim::{Cluster, Outage, ProcessState};

const OLD: &str = "0.1.5";
const CURRENT: &str = env!("CARGO_PKG_VERSION");
const SECOND: Duration = Duration::from_secs(1);
const MODES: [Option<PersistenceMode>; 2] = [None, Some(PersistenceMode::Always)];

/// A cluster of three with these releases, and a key.
fn cluster_of(releases: [&'static str; 3], mode: Option<PersistenceMode>, seed: u64) -> Cluster {
    let builder =
        Cluster::builder(3).version_max(ClusterVersion::RELEASED).replace_after(30 * SECOND);
    let mut cluster = match mode {
        Some(mode) => builder.persistence(mode).build(seed),
        None => builder.build(seed),
    };
    for (node, release) in (1..).zip([LAST_RELEASE; 3]).chain((1..).zip(releases)) {
        install(&mut cluster, node, release);
        cluster.wait_stable();
    }
    cluster.set("k", "v0").acked();
    cluster
}

fn install(cluster: &mut Cluster, node: usize, release: &'static str) {
    cluster.restart_with(node, |config| config.release = release);
}

#[track_caller]
fn assert_names_the_last_release(cluster: &mut Cluster, node: usize) {
    let reasons = cluster.unready_reasons(node);
    assert!(reasons.contains(&format!("upgrade all nodes to {LAST_RELEASE} first")), "{reasons}");
    assert!(!reasons.contains("--ended"), "the other nodes run: {reasons}");
}

#[test]
fn a_node_that_skips_the_last_release_waits_and_can_return() {
    for mode in MODES {
        for (refused, members) in [(CURRENT, OLD), (OLD, CURRENT)] {
            let mut cluster = cluster_of([members; 3], mode, 11_701);
            install(&mut cluster, 3, refused);
            // Longer than the others wait before they remove it.
            cluster.wait(60 * SECOND);
            assert_names_the_last_release(&mut cluster, 3);
            assert_eq!(cluster.send_once(1, "SET k v1"), "OK", "{Liveness} {mode:?}");
            assert!(cluster.send_once(3, "GET k").starts_with('-'));
            install(&mut cluster, 3, LAST_RELEASE);
            cluster.wait_stable();
            assert_eq!((cluster.cluster_ids().len(), cluster.generation_of("k")), (1, 1));
            assert_eq!(cluster.send_once(3, "GET k"), "v1");
        }
    }
}

#[test]
fn a_node_does_not_join_while_one_old_member_runs() {
    for mode in MODES {
        let mut cluster = cluster_of([OLD, LAST_RELEASE, LAST_RELEASE], mode, 11_704);
        // Only then would the node be admitted.
        while cluster.controller_leader() != 2 {
            let leader = cluster.controller_leader();
            cluster.restart_with(leader, |_| {});
            cluster.wait_stable();
        }
        install(&mut cluster, 3, CURRENT);
        cluster.wait(10 * SECOND);
        assert_names_the_last_release(&mut cluster, 3);
        install(&mut cluster, 3, LAST_RELEASE);
        cluster.wait_stable();

        // The map still lists it, which is no reason to wait.
        cluster.kill(1);
        cluster.wait(5 * SECOND);
        let added = cluster.join();
        cluster.wait_until("it joins", |it| it.is_node_ready(added));
    }
}

#[test]
fn a_member_restarts_beside_an_old_node_that_was_refused() {
    for mode in MODES {
        let mut cluster = cluster_of([CURRENT; 3], mode, 11_706);
        let stray = cluster.join();
        cluster.wait_stable();
        install(&mut cluster, stray, OLD);
        cluster.wait(5 * SECOND);
        install(&mut cluster, 1, CURRENT);
        cluster.wait(10 * SECOND);
        assert!(matches!(cluster.process_state(1), ProcessState::Member), "{Liveness} {mode:?}");
    }
}

#[test]
fn an_old_folder_does_not_start_alone_beside_its_refused_cluster() {
    let config = Config { release: OLD, ..Config::default() };
    let builder = Cluster::builder(1).config(config).by_hand().persistence(PersistenceMode::Always);
    let mut cluster = builder.build(11_705);
    let copy = cluster.disk(1).duplicate();
    (0..2).for_each(|_| _ = cluster.join());
    cluster.wait_stable();
    cluster.kill(1);
    cluster.mount(1, Some(copy));
    install(&mut cluster, 1, CURRENT);
    cluster.wait(20 * SECOND);
    assert_names_the_last_release(&mut cluster, 1);
}

#[test]
fn a_refused_member_is_never_taken_for_ended() {
    let mut cluster = cluster_of([OLD, LAST_RELEASE, LAST_RELEASE], None, 11_702);
    // It joins while it cannot ask the old member.
    cluster.split(&[1], &[3]);
    install(&mut cluster, 3, CURRENT);
    cluster.wait_until("it joins", |it| it.is_node_ready(3));
    cluster.heal();
    cluster.wait(10 * SECOND);
    // The second node leads, because only it reaches both others.
    for node in 1..=3 {
        assert_eq!(cluster.send_once(node, "SET k v1"), "OK", "{Liveness} n{node}");
    }
    // Only the old member survives with this write.
    cluster.split(&[2], &[3]);
    cluster.wait_until("the others write", |it| it.send_once(1, "SET k v2") == "OK");
    install(&mut cluster, 2, CURRENT);
    cluster.heal();
    cluster.wait(90 * SECOND);
    assert_eq!(cluster.generation_of("k"), 1, "{Durability} recovered without the old member");
    install(&mut cluster, 2, LAST_RELEASE);
    cluster.wait_until("it is ready", |it| it.is_node_ready(2));
    assert_eq!(cluster.send_once(2, "GET k"), "v2", "{Durability}");
}

#[test]
fn folders_wait_for_the_last_old_member_if_each_node_skips_the_last_release() {
    for mode in [PersistenceMode::Always, PersistenceMode::Snapshot] {
        let mut cluster = cluster_of([OLD; 3], Some(mode), 11_703);
        install(&mut cluster, 3, CURRENT);
        cluster.wait_until("the others write", |it| it.send_once(1, "SET k v1") == "OK");
        install(&mut cluster, 2, CURRENT);
        cluster.wait(60 * SECOND);
        assert_names_the_last_release(&mut cluster, 2);
        let refusal = cluster.confirm_ended(2, "n1").unwrap_err();
        assert!(refusal.contains("n1 is alive"), "{refusal}");
        cluster.end_processes(&[1], Outage::Stop);
        cluster.restart_with(1, |config| config.release = CURRENT);
        cluster.wait_stable();
        assert_eq!(cluster.get("k"), Some("v1".to_owned()), "{Durability} {mode:?}");
    }
}
