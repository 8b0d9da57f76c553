//! Clusters in a Kubernetes StatefulSet, in simulated time: pods find each other by names that resolve with a
//! delay, and return under the same names at other addresses. The cluster needs no manual help.

use std::time::Duration;

use scatterhoard_check::history::Action;
use scatterhoard_sim::{Cluster, Port, ProcessState};

const SECOND: Duration = Duration::from_secs(1);

/// Creates a cluster of three pods.
fn pods(seed: u64) -> Cluster {
    let mut cluster = Cluster::builder(3).pods().replace_after(30 * SECOND).start(seed);
    (1..=3).for_each(|pod| cluster.publish(pod));
    cluster.wait_stable();
    cluster
}

#[test]
fn pods_whose_names_are_resolved_late_form_one_cluster() {
    for (seed, order) in [(80, [1, 2, 3]), (81, [3, 2, 1])] {
        let mut cluster = Cluster::builder(3).pods().start(seed);
        for pod in order {
            cluster.wait(5 * SECOND);
            let reason = cluster.unready_reasons(order[0]);
            let missing = format!("n{pod}:16379");
            assert!(reason.contains("cannot resolve") && reason.contains(&missing), "{reason}");
            cluster.publish(pod);
        }
        cluster.wait_stable();
        assert_eq!(cluster.cluster_ids().len(), 1);
    }
}

#[test]
fn a_recreated_pod_replaces_the_member_with_its_name() {
    for node in 1..=3 {
        let mut cluster = pods(81 + node as u64);
        cluster.set("k", "v").acked();
        let created = cluster.cluster_ids();
        cluster.crash(node);
        let recreated = cluster.recreate_pod(node);
        cluster.wait(SECOND);
        cluster.publish(recreated);
        // Long before a member would be removed.
        let started = cluster.elapsed();
        cluster.wait_stable();
        assert!(cluster.elapsed() - started < 25 * SECOND, "it did not wait for a dismissal");
        assert_eq!((cluster.cluster_ids(), cluster.members_known_to(recreated)), (created, 3));
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
    }
}

#[test]
fn two_of_three_recreated_pods_recover_the_data_of_the_third() {
    // Soon after the failure, and long after the time at which they would have been removed.
    for (seed, downtime) in [(85, SECOND), (86, 300 * SECOND)] {
        let mut cluster = pods(seed);
        cluster.set("k", "v").acked();
        cluster.wait(SECOND);
        let created = cluster.cluster_ids();
        cluster.crash(1);
        cluster.crash(2);
        cluster.wait(downtime);
        for node in [1, 2] {
            assert_eq!(cluster.generation_of("k"), 1, "one of two may have the majority");
            let recreated = cluster.recreate_pod(node);
            cluster.publish(recreated);
            cluster.wait(5 * SECOND);
        }
        cluster.wait_stable();
        assert_eq!(cluster.cluster_ids(), created);
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
    }
}

#[test]
fn pods_form_one_cluster_after_all_were_recreated() {
    let mut cluster = pods(87);
    let created = cluster.cluster_ids();
    cluster.kill_all();
    for node in 1..=3 {
        let recreated = cluster.recreate_pod(node);
        cluster.wait(5 * SECOND);
        cluster.publish(recreated);
    }
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids().len(), 1);
    assert_ne!(cluster.cluster_ids(), created);
}

#[test]
fn an_isolated_pod_creates_no_cluster() {
    let mut cluster = pods(88);
    let created = cluster.cluster_ids();
    cluster.crash(1);
    let recreated = cluster.recreate_pod(1);
    cluster.publish(recreated);
    cluster.isolate(recreated);
    cluster.wait(60 * SECOND);
    assert_eq!(cluster.process_state(recreated), ProcessState::Joining);
    // A pod that can only resolve its own name does not create a cluster either.
    [2, 3].iter().for_each(|&pod| cluster.unpublish(pod));
    cluster.heal();
    cluster.isolate(recreated);
    cluster.wait(60 * SECOND);
    assert_eq!(cluster.process_state(recreated), ProcessState::Joining);
    cluster.heal();
    [2, 3].iter().for_each(|&pod| cluster.publish(pod));
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created);
}

#[test]
fn pods_form_one_cluster_if_the_first_one_crashes_while_it_creates_it() {
    for step in 0..8 {
        let mut cluster = Cluster::builder(3).pods().start(100 + u64::from(step));
        (1..=3).for_each(|pod| cluster.publish(pod));
        // The first pod has the lowest address, so it creates the cluster. It fails at a different moment in
        // each iteration.
        cluster.wait(SECOND + step * Duration::from_millis(50));
        cluster.crash(1);
        if [2, 3].iter().all(|&pod| cluster.process_state(pod) == ProcessState::Joining) {
            cluster.reset_invariants();
        }
        cluster.wait(10 * SECOND);
        let recreated = cluster.recreate_pod(1);
        cluster.publish(recreated);
        cluster.wait_stable();
        assert_eq!(cluster.cluster_ids().len(), 1);
    }
}

#[test]
fn added_pods_keep_the_cluster_when_all_initial_pods_are_recreated() {
    let mut cluster = pods(95);
    cluster.set("k", "v").acked();
    for _ in 0..2 {
        let pod = cluster.add_pod();
        cluster.publish(pod);
    }
    cluster.wait_stable();
    let created = cluster.cluster_ids();
    (1..=3).for_each(|pod| cluster.crash(pod));
    cluster.wait(5 * SECOND);
    for pod in 1..=3 {
        let recreated = cluster.recreate_pod(pod);
        cluster.publish(recreated);
    }
    cluster.wait_stable();
    assert_eq!(
        cluster.cluster_ids(),
        created,
        "the first three find the others by the name of all"
    );
}

#[test]
fn a_reachable_old_pod_keeps_its_membership() {
    // The pod was force-deleted, but its process is still running.
    for pod in 1..=3 {
        let mut cluster = pods(95 + pod as u64);
        cluster.set("k", "v").acked();
        let name = format!("n{pod}");
        let duplicate = cluster.join_as(Some(&name));
        cluster.wait(60 * SECOND);
        assert_eq!(
            (cluster.process_state(pod), cluster.process_state(duplicate)),
            (ProcessState::Member, ProcessState::Joining)
        );
        let result = cluster.execute_on(pod, Port::AnyKey, Action::get("k"));
        assert!(result.is_acked(), "{result:?}");
        let reason = cluster.unready_reasons(duplicate);
        assert!(reason.contains(&format!("the exclusive name {name:?} belongs to")), "{reason}");
        cluster.kill(pod);
        cluster.wait_stable();
        assert_eq!(cluster.members_known_to(duplicate), 3);
    }
}

#[test]
fn members_discover_pods_that_cannot_resolve_them() {
    let mut cluster = pods(99);
    for _ in 0..2 {
        let pod = cluster.add_pod();
        cluster.publish(pod);
    }
    cluster.wait_stable();
    let created = cluster.cluster_ids();
    // The first three pods are re-created, and cannot resolve the two remaining ones.
    (1..=3).for_each(|pod| cluster.crash(pod));
    (4..=5).for_each(|pod| cluster.unpublish(pod));
    cluster.wait(5 * SECOND);
    for pod in 1..=3 {
        let recreated = cluster.recreate_pod(pod);
        cluster.publish(recreated);
    }
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created);
}
