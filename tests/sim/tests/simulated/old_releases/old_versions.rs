//! Nodes of the last release in a cluster below its version. They are refused like those of an earlier release.

use scatterhoard_node::PersistenceMode::{Always, EverySecond, Snapshot};

use super::*;

const ALL: [usize; 3] = [1, 2, 3];

/// Gives a node a release with its highest version, and restarts it.
fn install(cluster: &mut Cluster, node: usize, release: &'static str) {
    cluster.restart_with(node, |config| {
        config.release = release;
        config.cluster_version_max =
            if release == CURRENT { ClusterVersion::LATEST } else { ClusterVersion::RELEASED };
    });
}

/// A cluster with a key. It has version 6, although its nodes support more.
fn cluster_of(
    count: usize,
    release: &'static str,
    mode: Option<PersistenceMode>,
    seed: u64,
) -> Cluster {
    let config = Config { release, auto_upgrade_after: None, ..Config::default() };
    let builder = Cluster::builder(count).config(config).version_max(ClusterVersion::new(6));
    let builder = builder.replace_after(30 * SECOND).by_hand();
    let mut cluster = mode.into_iter().fold(builder, |it, mode| it.persistence(mode)).build(seed);
    for node in 1..=count {
        install(&mut cluster, node, release);
        cluster.wait_stable();
    }
    assert_eq!(cluster.versions(1), (6, 6));
    cluster.set("k", "v0").acked();
    cluster
}

fn upgrade(cluster: &mut Cluster) {
    cluster.wait_until("the cluster is upgraded", |it| {
        let request = it.request_upgrade(1);
        it.wait_task(&request)
    });
}

#[track_caller]
fn assert_is_refused(cluster: &mut Cluster, node: usize) {
    let reasons = cluster.unready_reasons(node);
    let way =
        format!("cluster version 6: run `hoard upgrade` while all members have {LAST_RELEASE}");
    assert!(reasons.contains(&way) && !reasons.contains("--ended"), "n{node}: {reasons}");
    assert!(!matches!(cluster.process_state(node), ProcessState::Member));
    assert!(cluster.send_once(node, "GET k").starts_with('-'));
}

#[track_caller]
fn assert_all_have(cluster: &mut Cluster, value: &str) {
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids().len(), 1);
    for node in cluster.nodes() {
        assert_eq!(cluster.send_once(node, "GET k"), value, "{Durability} n{node}");
    }
}

#[test]
fn a_node_with_the_other_release_waits_and_can_return() {
    for mode in [None, Some(EverySecond)] {
        for (refused, members) in [(CURRENT, LAST_RELEASE), (LAST_RELEASE, CURRENT)] {
            let mut cluster = cluster_of(3, members, mode, 13_101);
            install(&mut cluster, 3, refused);
            // Longer than the others wait before they remove it.
            cluster.wait(60 * SECOND);
            assert_is_refused(&mut cluster, 3);
            assert_eq!(cluster.send_once(1, "SET k v1"), "OK", "{Liveness} {mode:?}");
            install(&mut cluster, 3, members);
            assert_all_have(&mut cluster, "v1");
            assert_eq!(cluster.generation_of("k"), 1);
        }
    }
}

#[test]
fn a_waiting_node_joins_after_the_upgrade_and_the_others_follow() {
    for mode in [None, Some(EverySecond)] {
        let mut cluster = cluster_of(4, LAST_RELEASE, mode, 13_102);
        install(&mut cluster, 4, CURRENT);
        cluster.wait(10 * SECOND);
        assert_is_refused(&mut cluster, 4);
        upgrade(&mut cluster);
        cluster.wait_until("it joins", |it| it.is_node_ready(4));
        for node in ALL {
            cluster.wait_stable();
            install(&mut cluster, node, CURRENT);
        }
        assert_all_have(&mut cluster, "v0");
        upgrade(&mut cluster);
        assert_eq!(cluster.versions(1).1, u64::from(ClusterVersion::LATEST.number()));
    }
}

#[test]
fn a_refused_node_does_not_join_through_members_that_it_has_called_during_their_start() {
    let mut cluster = cluster_of(4, CURRENT, Some(Always), 13_103);
    install(&mut cluster, 4, LAST_RELEASE);
    for node in ALL {
        // The start lasts until this node reaches a member.
        let members = Vec::from_iter(ALL.into_iter().filter(|&it| it != node));
        cluster.split(&[node], &members);
        install(&mut cluster, node, CURRENT);
        cluster.wait(3 * SECOND);
        cluster.heal();
        cluster.wait(20 * SECOND);
        assert!(matches!(cluster.process_state(node), ProcessState::Member), "{Liveness}");
    }
    assert_is_refused(&mut cluster, 4);
    assert_eq!(cluster.send_once(1, "GET k"), "v0", "{Durability}");
}

#[test]
fn folders_wait_for_the_last_member_if_each_node_skips_the_upgrade() {
    for mode in [Always, EverySecond, Snapshot] {
        let mut cluster = cluster_of(3, LAST_RELEASE, Some(mode), 13_104);
        install(&mut cluster, 3, CURRENT);
        cluster.wait_until("the others write", |it| it.send_once(1, "SET k v1") == "OK");
        install(&mut cluster, 2, CURRENT);
        cluster.wait(60 * SECOND);
        assert_is_refused(&mut cluster, 2);
        let refusal = cluster.confirm_ended(2, "n1").unwrap_err();
        assert!(refusal.contains("n1 is alive"), "{refusal}");
        cluster.end_processes(&[1], Outage::Stop);
        install(&mut cluster, 1, CURRENT);
        assert_all_have(&mut cluster, "v1");
    }
}

#[test]
fn folders_start_together_only_with_one_release() {
    for (seed, upgraded) in [(13_105, &ALL[..1]), (13_106, &ALL[1..])] {
        for release in [CURRENT, LAST_RELEASE] {
            let mut cluster = cluster_of(3, LAST_RELEASE, Some(Snapshot), seed);
            cluster.end_processes(&ALL, Outage::Stop);
            let first = |node| if upgraded.contains(&node) { CURRENT } else { LAST_RELEASE };
            ALL.into_iter().for_each(|node| install(&mut cluster, node, first(node)));
            cluster.wait(20 * SECOND);
            upgraded.iter().for_each(|&node| assert_is_refused(&mut cluster, node));
            let others = Vec::from_iter(ALL.into_iter().filter(|&it| first(it) != release));
            cluster.end_processes(&others, Outage::Stop);
            others.into_iter().for_each(|node| install(&mut cluster, node, release));
            assert_all_have(&mut cluster, "v0");
        }
    }
}

#[test]
fn an_old_copy_of_a_folder_does_not_start_alone_beside_its_cluster() {
    for (refused, members) in [(CURRENT, LAST_RELEASE), (LAST_RELEASE, CURRENT)] {
        let mut cluster = cluster_of(1, members, Some(Always), 13_107);
        let copy = cluster.disk(1).duplicate();
        (0..2).for_each(|_| _ = cluster.join());
        cluster.wait_stable();
        cluster.kill(1);
        cluster.mount(1, Some(copy));
        install(&mut cluster, 1, refused);
        cluster.wait(20 * SECOND);
        assert_is_refused(&mut cluster, 1);
    }
}
