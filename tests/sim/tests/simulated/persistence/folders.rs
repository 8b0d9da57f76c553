//! Starts with new addresses, and with absent, empty, stale, cloned, swapped and foreign folders.

use scatterhoard_check::failure::Failure::Invariant;
use scatterhoard_node::ClusterVersion;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond};
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, SimDisk};

use super::{ALL, MODES, SECOND, Scenario, builder, sample, seed, send};

/// Three nodes that wait for an absent folder for longer than any test.
fn patient(mode: super::PersistenceMode) -> Scenario {
    Scenario::with(builder(3, mode).replace_after(600 * SECOND).build(seed()), mode)
}

pub(super) fn saved_generation(cluster: &Cluster, node: usize) -> u32 {
    let map = cluster.disk(node).inspect().ok().and_then(|it| it.map);
    map.expect("the folder has a map").epoch.generation.number()
}

#[test]
fn a_single_node_starts_at_a_new_address_with_a_new_cluster_id() {
    for mode in MODES {
        let mut it = Scenario::with(builder(1, mode).by_hand().build(seed()), mode);
        let ids = it.cluster.cluster_ids();
        it.end(&[1], Kill);
        let second = it.cluster.move_to_new_host(1);
        it.verify();
        assert_ne!(it.cluster.cluster_ids(), ids);
        it.end(&[second], Stop);
        let renamed = it.cluster.join();
        it.cluster.set_join_list(renamed, &[]);
        it.cluster.mount(renamed, Some(it.cluster.disk(second)));
        it.verify();
    }
}

#[test]
fn pods_with_exclusive_names_start_at_new_addresses() {
    let mut cluster = builder(3, Always).pods().start(seed());
    ALL.into_iter().for_each(|node| cluster.publish(node));
    cluster.wait_stable();
    let mut it = Scenario::with(cluster, Always);
    it.end(&ALL, PowerCut);
    for node in [3, 1, 2] {
        let new = it.cluster.recreate_pod(node);
        it.cluster.mount(new, Some(it.cluster.disk(node)));
        it.cluster.wait(SECOND);
        it.cluster.publish(new);
    }
    it.verify();
}

#[test]
fn other_nodes_at_new_addresses_wait_until_an_operator_confirms_the_end_of_the_old_ones() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, PowerCut);
    let new = ALL.map(|node| it.cluster.move_to_new_host(node));
    new.iter().for_each(|&node| it.cluster.set_join_list(node, &new));
    it.assert_waits(new[0], "since its folder is at another address");
    for name in ["n1", "n2", "n3"] {
        // A majority is enough in this mode, so the last name may be in use again.
        let result = it.cluster.confirm_ended(new[0], name);
        assert!(result.is_ok() || name == "n3", "{result:?}");
    }
    it.verify();
}

#[test]
fn the_startup_probe_ignores_an_absent_node_only_after_a_stop_of_all() {
    let passes = |cluster: &mut Cluster, node, query: &str| {
        cluster.http(node, "GET", &format!("/ready?{query}")).starts_with("HTTP/1.1 200")
    };
    let mut cluster = builder(5, Always).replicas(5).replace_after(20 * SECOND).build(seed());
    cluster.end_processes(&[1, 2], Kill);
    cluster.restart(1);
    cluster.wait_until("it serves", |it| passes(it, 1, ""));
    assert!(!passes(&mut cluster, 1, "cluster&startup"), "an update must wait");
    cluster.restart(2);
    cluster.wait_stable();

    cluster.end_processes(&[1, 2, 3, 4, 5], Kill);
    (1..=4).for_each(|node| cluster.restart(node));
    cluster.wait_until("they start", |it| (1..=4).all(|node| passes(it, node, "cluster&startup")));
    assert!(!passes(&mut cluster, 1, "cluster"), "the fifth node is still missed");
}

#[test]
fn in_the_mode_always_a_majority_of_the_folders_continues_without_a_loss() {
    let mut it = Scenario::new(3, Always);
    it.cluster.isolate(1);
    it.cluster.wait(2 * SECOND);
    it.end(&ALL, PowerCut);
    it.cluster.heal();
    it.start(&[1]);
    it.assert_waits(1, "--ended");
    it.start(&[2]);
    it.appenders.verify(&mut it.cluster);
    it.start(&[3]);
    it.verify();
    it.cluster.wait_for_old_files_deleted();
}

#[test]
fn an_operator_can_give_up_an_absent_folder_before_its_time_is_over() {
    for mode in sample(MODES.into_iter().filter(|&mode| mode != Always)) {
        let mut it = patient(mode);
        it.end(&ALL, PowerCut);
        it.start(&[1, 2]);
        it.assert_waits(1, "waits for n3");
        it.cluster.confirm_ended(1, "n3").unwrap();
        it.verify();
        it.start(&[3]);
        it.verify();
    }
}

#[test]
fn a_folder_with_a_newer_map_is_refused_after_it_was_given_up() {
    let mut it = Scenario::new(3, EverySecond);
    it.end(&ALL, Stop);
    let (start, old) =
        (it.cluster.elapsed(), [1, 2].map(|at| (at, it.cluster.disk(at).duplicate())));
    for _ in 0..2 {
        it.start(&ALL);
        it.verify();
        it.end(&ALL, Stop);
    }
    // The operator gives up these two generations, so their numbers are used again.
    it.appenders.allow_loss(start..=it.cluster.elapsed());
    it.cluster.reset_invariants();
    old.into_iter().for_each(|(node, disk)| it.cluster.mount(node, Some(disk)));
    it.start(&[1, 2]);
    it.cluster.wait(3 * SECOND);
    it.cluster.confirm_ended(1, "n3").unwrap();
    it.verify();
    it.start(&[3]);
    it.assert_refused(3, &["folder"]);
    it.verify();
    assert_eq!(saved_generation(&it.cluster, 1), 2);
}

#[test]
fn a_promise_outlasts_its_process_so_that_no_generation_is_created_twice() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, PowerCut);
    it.start(&[1, 2]);
    it.cluster.wait(4 * SECOND);
    let winner = (0..5000).find_map(|_| {
        it.cluster.wait(SECOND / 1000);
        [1, 2].into_iter().find(|&node| saved_generation(&it.cluster, node) == 2)
    });
    let winner = winner.expect("two folders start the cluster");
    let others = [3 - winner, 3];
    it.end(&[1, 2], PowerCut);
    it.start(&others);
    it.cluster.wait(10 * SECOND);
    let generations = others.map(|node| saved_generation(&it.cluster, node));
    assert_eq!(generations, [1, 1], "{Invariant} n{winner} has created generation 2 before");
    it.start(&[winner]);
    it.verify();
}

#[test]
fn nodes_that_start_before_their_volumes_are_mounted_are_waited_for() {
    for survivor_runs in [false, true] {
        let cluster = builder(3, Always).replace_after(60 * SECOND).build(seed());
        let mut it = Scenario::with(cluster, Always);
        it.cluster.isolate(3);
        it.make_durable();
        let (disks, ended) =
            (ALL.map(|node| it.cluster.disk(node)), if survivor_runs { 2 } else { 3 });
        it.end(&ALL[..ended], PowerCut);
        it.cluster.heal();
        [1, 2].into_iter().for_each(|node| it.cluster.mount(node, Some(SimDisk::new(seed()))));
        it.start(&ALL[..ended]);
        it.assert_waits(3, "is empty, older or another one");
        it.end(&[1, 2], Kill);
        [1, 2].into_iter().for_each(|node| it.cluster.mount(node, Some(disks[node - 1].clone())));
        it.start(&[1, 2]);
        it.verify();
    }
}

#[test]
fn the_only_copy_of_a_partition_is_waited_for_while_its_node_runs_with_an_empty_folder() {
    let mut it = Scenario::with(builder(3, Always).replicas(1).build(seed()), Always);
    let node = it.cluster.leader_of("a");
    let disk = it.cluster.disk(node);
    for disk in [SimDisk::new(seed()), disk] {
        it.end(&[node], PowerCut);
        it.cluster.mount(node, Some(disk));
        it.start(&[node]);
        it.cluster.wait(10 * SECOND);
    }
    it.verify();
}

#[test]
fn a_running_cluster_refills_an_empty_or_stale_folder() {
    let mut it = Scenario::new(3, Always);
    for disk in [SimDisk::new(seed()), it.cluster.disk(1).duplicate()] {
        it.end(&[1], PowerCut);
        it.cluster.mount(1, Some(disk));
        it.start(&[1]);
        it.verify();
    }
    it.cluster.wait_for_old_files_deleted();
    it.verify_after_power_cut();
}

#[test]
fn a_folder_from_before_the_last_start_is_not_mistaken_for_the_newest() {
    let mut it = patient(EverySecond);
    let stale = it.cluster.disk(1).duplicate();
    it.verify_after_power_cut();
    it.make_durable();
    it.end(&ALL, PowerCut);
    it.cluster.mount(1, Some(stale));
    it.start(&ALL);
    it.assert_waits(2, "is empty, older or another one");
    it.cluster.confirm_ended(2, "n1").unwrap();
    it.verify();
}

#[test]
fn folders_that_were_set_back_and_start_first_do_not_win() {
    let mut it = patient(EverySecond);
    let old = [1, 2].map(|node| (node, it.cluster.disk(node).duplicate()));
    it.make_durable();
    it.end(&ALL, PowerCut);
    old.into_iter().for_each(|(node, disk)| it.cluster.mount(node, Some(disk)));
    it.start(&[1, 2]);
    it.assert_waits(1, "waits for n3");
    it.start(&[3]);
    it.verify();
}

#[test]
fn swapped_folders_count() {
    for (replicas, order) in [(1, [2, 3, 1]), (3, [2, 1, 3])] {
        let mut it = Scenario::with(builder(3, Always).replicas(replicas).build(seed()), Always);
        it.end(&ALL, PowerCut);
        for (node, disk) in ALL.into_iter().zip(order.map(|node| it.cluster.disk(node))) {
            it.cluster.mount(node, Some(disk));
        }
        it.start(&ALL);
        it.verify();
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn the_folder_of_a_running_node_is_refused_and_so_is_its_clone() {
    let mut it = Scenario::new(3, Always);
    let disk = it.cluster.disk(1);
    for (disk, reason) in [(disk.duplicate(), "is a copy of"), (disk, "another process uses")] {
        let node = it.cluster.join();
        it.cluster.mount(node, Some(disk));
        it.assert_refused(node, &["/data", reason]);
    }
    it.verify();
}

#[test]
fn clones_of_all_folders_start_no_generation_beside_a_cluster_that_they_cannot_reach() {
    let mut it = Scenario::new(3, Always);
    let clones = ALL.map(|node| it.cluster.move_to_new_host(node));
    for node in clones {
        it.cluster.mount(node, Some(it.cluster.disk(node).duplicate()));
        it.cluster.set_join_list(node, &clones);
    }
    it.cluster.split(&ALL, &clones);
    it.cluster.wait(10 * SECOND);
    assert_eq!(clones.map(|node| saved_generation(&it.cluster, node)), [1; 3]);
    it.cluster.heal();
    clones.into_iter().for_each(|node| it.assert_refused(node, &["is a copy of"]));
    it.verify();
}

#[test]
fn two_clones_of_one_folder_are_no_majority() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, PowerCut);
    it.cluster.mount(2, Some(it.cluster.disk(1).duplicate()));
    it.start(&[1, 2]);
    it.assert_waits(1, "the data folder of n2");
    it.start(&[3]);
    it.verify();
}

#[test]
fn a_folder_from_the_time_of_one_node_joins_the_cluster_that_has_grown_since() {
    let mut it = Scenario::with(builder(1, Always).by_hand().build(seed()), Always);
    let (old, ids) = (it.cluster.disk(1).duplicate(), it.cluster.cluster_ids());
    it.cluster.join();
    it.cluster.join();
    it.verify();
    it.end(&[1], Kill);
    it.cluster.delete_state(1);
    it.cluster.mount(1, Some(old));
    it.start(&[1]);
    it.verify();
    assert_eq!(it.cluster.cluster_ids(), ids);
}

#[test]
fn a_folder_of_another_cluster_is_refused() {
    let foreign = builder(1, Always).build(seed() + 1).disk(1).duplicate();
    let mut it = Scenario::new(2, Always);
    let node = it.cluster.join();
    it.cluster.mount(node, Some(foreign.clone()));
    let names = foreign.names(".hoard");
    it.assert_refused(node, &["/data", "belongs to cluster"]);
    assert_eq!(foreign.names(".hoard"), names);
    assert_eq!(send(&mut it.cluster, 1, "SET key value"), "OK");
}

#[test]
fn a_release_below_the_required_version_refuses_the_folder() {
    let mut it = Scenario::new(1, Always);
    it.end(&[1], Stop);
    it.cluster.install(1, ClusterVersion::OLDEST, None);
    it.start(&[1]);
    it.assert_refused(1, &["/data", "install a later release"]);
}
