//! Two histories of one cluster: from nodes that were given up, and from folders that were copied or set back.

use scatterhoard_check::failure::Failure::{Durability, Invariant};
use scatterhoard_node::storage::Disk as _;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_ring::PersistenceMode::Always;
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, DiskFault, ProcessState, SimDisk, Traffic};

use super::folders::saved_generation;
use super::{ALL, MODES, SECOND, builder, sample, seed};

const PAIR: [usize; 2] = [2, 3];
const FORK: &str = "has another history since generation 2";

fn three_nodes() -> Cluster {
    let mut cluster = builder(3, Always).partitions(1).build(seed());
    cluster.end_invariants();
    set(&mut cluster, 1, "first");
    cluster
}

#[track_caller]
fn set(cluster: &mut Cluster, node: usize, value: &str) {
    cluster.wait_until("it serves", |it| it.try_send(node, &format!("SET k {value}")) == "OK");
}

#[track_caller]
fn assert_has(cluster: &mut Cluster, node: usize, value: &str) {
    cluster.wait_until("it serves", |it| it.try_send(node, "SET probe 1") == "OK");
    assert_eq!(cluster.try_send(node, "GET k"), value, "{Durability} at n{node}");
}

fn start(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|&node| cluster.restart(node));
}

fn give_up(cluster: &mut Cluster, at: usize, nodes: &[usize]) {
    for node in nodes {
        cluster
            .wait_until("it is given up", |it| it.confirm_ended(at, &format!("n{node}")).is_ok());
    }
}

fn status(cluster: &mut Cluster, node: usize) -> String {
    cluster.http(node, "GET", "/api/status")
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, node: usize) {
    cluster.wait_until("the start ends", |it| it.process_state(node) != ProcessState::Joining);
    let state = cluster.process_state(node);
    let is_refused = matches!(&state, ProcessState::Refused(it) if it.contains(&format!("n1 {FORK}")) && it.contains("given up"));
    assert!(is_refused, "{Invariant} n{node} is {state:?}");
}

/// The pair is down, given up and cut off.
fn with_survivor() -> Cluster {
    let mut cluster = three_nodes();
    cluster.end_processes(&PAIR, PowerCut);
    give_up(&mut cluster, 1, &PAIR);
    set(&mut cluster, 1, "survivor");
    cluster.isolate(1);
    cluster
}

fn restart_alone(cluster: &mut Cluster) {
    cluster.end_processes(&[1], Stop);
    cluster.set_join_list(1, &[]);
    cluster.restart(1);
    assert_has(cluster, 1, "survivor");
}

#[test]
fn a_pair_that_was_given_up_stops_when_the_survivor_reaches_it() {
    let mut cluster = with_survivor();
    start(&mut cluster, &PAIR);
    set(&mut cluster, 2, "of-the-pair");
    cluster.heal();
    cluster.block(Traffic::Udp, &ALL, &ALL);
    cluster.block(Traffic::Tcp, &PAIR, &[1]);
    cluster.wait(4 * SECOND);
    for node in PAIR {
        assert_eq!(cluster.process_state(node), ProcessState::Removed, "{Invariant}");
    }
    cluster.heal();
    // More starts than a folder remembers.
    PAIR.into_iter().for_each(|node| cluster.set_join_list(node, &[1]));
    for _ in 0..66 {
        start(&mut cluster, &PAIR);
        PAIR.into_iter().for_each(|node| assert_refused(&mut cluster, node));
    }
    assert_has(&mut cluster, 1, "survivor");

    cluster.kill(1);
    start(&mut cluster, &PAIR);
    assert_has(&mut cluster, 2, "of-the-pair");
}

#[test]
fn a_pair_that_was_given_up_does_not_start_beside_a_survivor_with_a_new_cluster_id() {
    let mut cluster = with_survivor();
    restart_alone(&mut cluster);
    PAIR.into_iter().for_each(|node| cluster.set_join_list(node, &PAIR));
    cluster.heal();
    start(&mut cluster, &PAIR);
    PAIR.into_iter().for_each(|node| assert_refused(&mut cluster, node));
}

#[test]
fn a_member_that_was_given_up_without_a_recovery_of_the_controller_reports_the_new_cluster_id() {
    let mut cluster = builder(2, Always).replicas(1).partitions(2).build(seed());
    cluster.end_invariants();
    cluster.isolate(1);
    give_up(&mut cluster, 1, &[2]);
    set(&mut cluster, 1, "survivor");
    cluster.wait(10 * SECOND);
    restart_alone(&mut cluster);
    cluster.heal();
    cluster.wait(5 * SECOND);
    assert_eq!(cluster.cluster_ids().len(), 2);
    assert!(status(&mut cluster, 2).contains(&format!("n1 {FORK}")), "{Invariant}");
}

#[test]
fn a_survivor_restarts_beside_a_pair_that_was_given_up() {
    let mut cluster = with_survivor();
    restart_alone(&mut cluster);
    start(&mut cluster, &PAIR);
    set(&mut cluster, 2, "pair");
    cluster.end_processes(&[1], Stop);
    cluster.heal();
    cluster.set_join_list(1, &ALL);
    cluster.restart(1);
    assert_has(&mut cluster, 1, "survivor");
}

#[test]
fn a_pair_waits_for_a_survivor_that_only_calls_it_and_then_joins() {
    let mut cluster = with_survivor();
    cluster.heal();
    cluster.block(Traffic::Tcp, &PAIR, &[1]);
    start(&mut cluster, &PAIR);
    cluster.wait(10 * SECOND);
    assert!(cluster.unready_reasons(2).contains("n1 has given this node up"), "{Invariant}");
    cluster.heal();
    assert_has(&mut cluster, 2, "survivor");
}

/// Lets one of the nodes 4 and 5 promise a recovery to the other one, which then loses its power. Returns the first.
fn promise_in_minority(cluster: &mut Cluster) -> usize {
    give_up(cluster, 4, &ALL);
    let winner = (0..20_000).find_map(|_| {
        cluster.wait(SECOND / 1000);
        [4, 5].into_iter().find(|&node| saved_generation(cluster, node) == 2)
    });
    let winner = winner.expect("the minority recovers the controller");
    cluster.end_processes(&[winner], PowerCut);
    9 - winner
}

#[test]
fn a_promise_to_another_history_does_not_block_the_next_start() {
    for is_of_same_process in [false, true] {
        let mut cluster = builder(5, Always).partitions(1).build(seed());
        cluster.end_invariants();
        set(&mut cluster, 1, "first");
        cluster.split(&ALL, &[4, 5]);
        if is_of_same_process {
            cluster.end_processes(&[4, 5], Kill);
            [4, 5].into_iter().for_each(|node| cluster.restart(node));
            cluster.wait(5 * SECOND);
        }
        let supporter = promise_in_minority(&mut cluster);
        if !is_of_same_process {
            cluster.end_processes(&[supporter], PowerCut);
        }
        assert_eq!(saved_generation(&cluster, supporter), 1, "it has only its promise");

        cluster.heal();
        if !is_of_same_process {
            cluster.restart(supporter);
        }
        cluster.wait_until("the winner is gone", |it| {
            // The supporter may pass the operator's word on.
            for node in ALL {
                if it.process_state(node) == ProcessState::Removed {
                    it.restart(node);
                }
            }
            it.is_stable() && it.members_known_to(1) == 4
        });
        set(&mut cluster, supporter, "of-the-majority");
        let members = [1, 2, 3, supporter];
        cluster.end_processes(&members, PowerCut);
        start(&mut cluster, &members);
        assert_has(&mut cluster, supporter, "of-the-majority");
    }
}

#[test]
fn both_sides_serve_and_report_it_if_both_gave_up_nodes_or_their_cluster_ids_differ() {
    for do_both_give_up in [true, false] {
        let mut cluster = with_survivor();
        start(&mut cluster, &PAIR);
        match do_both_give_up {
            true => give_up(&mut cluster, 2, &[1]),
            false => restart_alone(&mut cluster),
        }
        set(&mut cluster, 2, "pair");
        cluster.heal();
        cluster.wait(10 * SECOND);
        for (node, value) in [(1, "survivor"), (2, "pair"), (3, "pair")] {
            assert_has(&mut cluster, node, value);
            assert!(status(&mut cluster, node).contains(FORK), "{Invariant} at n{node}");
            assert!(cluster.is_ready_as_seen_by(node), "a warning changes no status code");
            assert!(status(&mut cluster, node).contains(r#""kind":"fork","level":"critical""#));
            assert_eq!(cluster.metric(node, "hoard_forks"), 1);
        }
        cluster.end_processes(&PAIR, Kill);
        cluster.wait(3 * SECOND);
        assert!(!status(&mut cluster, 1).contains(FORK));
        assert_eq!(cluster.metric(1, "hoard_forks"), 0);
    }
}

/// Starts nodes with these disks at new addresses. They have only each other in `--join`.
fn start_copies(cluster: &mut Cluster, disks: &[SimDisk]) -> Vec<usize> {
    let copies = Vec::from_iter(disks.iter().map(|_| cluster.join()));
    for (&node, disk) in copies.iter().zip(disks) {
        cluster.mount(node, Some(disk.clone()));
        cluster.set_join_list(node, &copies);
    }
    copies
}

#[test]
fn copies_beside_their_originals_become_another_cluster() {
    let mut cluster = three_nodes();
    cluster.end_processes(&ALL, Stop);
    let mut disks = Vec::from(ALL.map(|node| cluster.disk(node).duplicate()));
    disks.push(SimDisk::new(seed()));
    start(&mut cluster, &ALL);
    set(&mut cluster, 1, "original");
    let copies = start_copies(&mut cluster, &disks);
    cluster.set_join_list(copies[0], &[]);
    cluster.kill(copies[1]);
    cluster.wait(3 * SECOND);
    assert!(cluster.unready_reasons(copies[0]).contains("its cluster answers at"), "{Invariant}");
    cluster.restart(copies[1]);
    assert_has(&mut cluster, copies[3], "first");
    set(&mut cluster, copies[0], "copy");
    assert_has(&mut cluster, 1, "original");
    assert_eq!(cluster.members_known_to(1), 3, "{Invariant}");
}

#[test]
fn copies_at_a_reused_address_do_not_touch_their_original() {
    for is_in_their_map in [false, true] {
        let mut cluster = three_nodes();
        let copy_all = |cluster: &mut Cluster, nodes: [usize; 3]| {
            cluster.end_processes(&nodes, Stop);
            let disks = nodes.map(|node| cluster.disk(node).duplicate());
            start(cluster, &nodes);
            set(cluster, 1, "original");
            cluster.wait_stable();
            disks
        };
        let early = is_in_their_map.then(|| copy_all(&mut cluster, ALL));
        cluster.end_processes(&[3], Stop);
        let moved = cluster.move_to_new_host(3);
        cluster.set_join_list(moved, &[1]);
        assert_has(&mut cluster, moved, if is_in_their_map { "original" } else { "first" });
        cluster.wait_stable();
        let disks = early.unwrap_or_else(|| copy_all(&mut cluster, [1, 2, moved]));
        if !is_in_their_map {
            // The members call the address of a former one.
            cluster.mount(3, Some(SimDisk::new(seed())));
            cluster.restart_with(3, |it| it.name = Some("spare".to_owned()));
            cluster.wait_until("it has joined", |it| it.members_known_to(1) == 4);
            cluster.request_leave_by_http(3).unwrap();
            cluster.wait_until("it has left", |it| it.process_state(3) != ProcessState::Member);
            cluster.kill(3);
        }
        let mut copies = start_copies(&mut cluster, &disks[..2]);
        copies.push(3);
        cluster.mount(3, Some(disks[2].clone()));
        copies.iter().for_each(|&node| cluster.set_join_list(node, &copies));
        cluster.restart_with(3, |it| it.name = Some("copy".to_owned()));
        set(&mut cluster, 3, "copy");
        assert_has(&mut cluster, 1, "original");
        assert_eq!(cluster.members_known_to(1), 3, "{Invariant}");
    }
}

#[test]
fn a_cluster_starts_after_a_new_node_was_added_to_its_seeds() {
    let mut cluster = builder(3, Always).partitions(1).by_hand().build(seed());
    set(&mut cluster, 1, "first");
    cluster.end_processes(&ALL, Stop);
    let new = cluster.join();
    cluster.nodes().into_iter().for_each(|node| cluster.set_join_list(node, &[1, new]));
    start(&mut cluster, &ALL);
    assert_has(&mut cluster, 3, "first");
}

#[test]
fn a_first_node_that_has_lost_its_folder_stops_its_own_cluster_for_the_earlier_one() {
    let mut cluster = builder(3, Always).partitions(1).by_hand().build(seed());
    cluster.end_invariants();
    set(&mut cluster, 1, "first");
    cluster.end_processes(&ALL, PowerCut);
    cluster.delete_state(1);
    let own = SimDisk::new(seed());
    cluster.mount(1, Some(own.clone()));
    cluster.restart(1);
    set(&mut cluster, 1, "mistake");
    for node in PAIR {
        cluster.restart(node);
        cluster.wait(3 * SECOND);
    }
    assert_eq!(cluster.process_state(1), ProcessState::Removed, "{Invariant} two clusters serve");
    assert_has(&mut cluster, 2, "first");
    cluster.restart_with(1, |_| {});
    cluster.wait_until("the start ends", |it| it.process_state(1) != ProcessState::Joining);
    let state = cluster.process_state(1);
    assert!(matches!(&state, ProcessState::Refused(it) if it.contains("earlier one")), "{state:?}");
    assert!(own.contains("mistake"), "{Durability} its folder is kept");
    cluster.mount(1, Some(SimDisk::new(seed())));
    cluster.restart_with(1, |_| {});
    assert_has(&mut cluster, 1, "first");
}

#[test]
fn a_moved_folder_joins_without_a_list_if_it_has_no_successor() {
    let mut cluster = three_nodes();
    cluster.end_processes(&[1], Kill);
    // Until then, gossip keeps its name in use.
    cluster.wait(4 * SECOND);
    let moved = cluster.move_to_new_host(1);
    assert_has(&mut cluster, moved, "first");
}

#[test]
fn a_moved_folder_whose_seed_is_gone_returns_only_with_its_old_list() {
    let mut cluster = builder(4, Always).partitions(1).by_hand().build(seed());
    set(&mut cluster, 2, "first");
    assert!(cluster.drain(2, 1));
    cluster.wait_until("the seed has left", |it| it.process_state(1) != ProcessState::Member);
    cluster.wait_stable();
    cluster.end_processes(&[2], Stop);
    let moved = cluster.move_to_new_host(2);
    cluster.set_join_list(moved, &[1, 2]);
    cluster.wait(10 * SECOND);
    let reason = cluster.unready_reasons(moved);
    assert!(
        reason.contains("answers at n") && reason.contains("to --join"),
        "{Invariant} {reason}"
    );
    cluster.kill(moved);
    cluster.set_join_list(moved, &[1]);
    cluster.restart(moved);
    assert_has(&mut cluster, moved, "first");
}

#[test]
fn copies_that_start_before_their_originals_report_no_fork() {
    let mut cluster = three_nodes();
    cluster.end_processes(&ALL, Stop);
    let disks = ALL.map(|node| cluster.disk(node).duplicate());
    let copies = start_copies(&mut cluster, &disks);
    // Until this copy has joined, the others query the address of its original.
    cluster.wait_until("one starts", |it| {
        copies.iter().any(|&at| it.process_state(at) == ProcessState::Member)
    });
    let late =
        *copies.iter().find(|&&it| cluster.process_state(it) != ProcessState::Member).unwrap();
    cluster.pause(late);
    start(&mut cluster, &ALL);
    set(&mut cluster, 1, "original");
    cluster.resume(late);
    assert_has(&mut cluster, late, "first");
    for node in cluster.nodes() {
        assert!(!status(&mut cluster, node).contains(FORK), "{Invariant} at n{node}");
    }
}

#[test]
fn a_pair_that_was_given_up_stops_at_new_addresses_only_if_the_lists_are_mutual() {
    for is_mutual in [true, false] {
        let mut cluster = builder(3, Always).partitions(1).pods().start(seed());
        ALL.into_iter().for_each(|node| cluster.publish(node));
        cluster.wait_stable();
        cluster.end_invariants();
        cluster.end_processes(&ALL, PowerCut);
        let recreate = |cluster: &mut Cluster, old| {
            let new = cluster.recreate_pod(old);
            cluster.mount(new, Some(cluster.disk(old)));
            cluster.publish(new);
            new
        };
        let survivor = recreate(&mut cluster, 1);
        if !is_mutual {
            cluster.set_join_list(survivor, &[]);
        }
        give_up(&mut cluster, survivor, &PAIR);
        set(&mut cluster, survivor, "survivor");
        let pair = PAIR.map(|old| recreate(&mut cluster, old));
        cluster.isolate(survivor);
        set(&mut cluster, pair[0], "pair");
        cluster.heal();
        if is_mutual {
            cluster.block(Traffic::Udp, &pair, &[survivor]);
            cluster.block(Traffic::Tcp, &pair, &[survivor]);
            cluster.wait_until("the pair stops", |it| {
                pair.map(|at| it.process_state(at) == ProcessState::Removed) == [true; 2]
            });
        } else {
            cluster.wait_until("the pair knows", |it| status(it, pair[0]).contains(FORK));
            cluster.wait(3 * SECOND);
            assert_has(&mut cluster, pair[0], "pair");
        }
        assert_has(&mut cluster, survivor, "survivor");
    }
}

#[test]
fn a_start_that_waits_on_purpose_names_the_node_and_the_way_out() {
    let says = |cluster: &mut Cluster, node, parts: &[&str]| {
        cluster.wait_until(&parts.join(", "), |it| {
            let status = status(it, node);
            parts.iter().all(|part| status.contains(part))
        });
    };
    let mut cluster = three_nodes();
    cluster.end_processes(&ALL, PowerCut);
    ALL.into_iter().for_each(|node| cluster.change_peer_address(node));
    cluster.restart(1);
    says(&mut cluster, 1, &["add a member to --join", "Start each node", "--ended n2 --ended n3"]);
    start(&mut cluster, &PAIR);
    says(&mut cluster, 1, &["proof that n2", "proof that n3", "--ended n1 --ended n2 --ended n3"]);
    cluster.wait_until("the command succeeds", |it| it.run_named_command(1));
    assert_has(&mut cluster, 1, "first");
    drop(cluster);

    let mut cluster = builder(1, Always).build(seed());
    cluster.restart_with(1, |it| it.peer.set_port(it.peer.port() + 1));
    says(&mut cluster, 1, &["no answer from", ":16379; to start alone, remove them from --join"]);
}

/// A copy of the first folder serves with the id of the original, which it does not reach.
fn with_isolated_copy() -> (Cluster, usize) {
    let mut cluster = three_nodes();
    let disk = cluster.disk(1).duplicate();
    let copy = start_copies(&mut cluster, &[disk])[0];
    cluster.isolate(copy);
    give_up(&mut cluster, copy, &ALL);
    set(&mut cluster, copy, "copy");
    (cluster, copy)
}

#[test]
fn a_quorum_proves_that_a_descendant_is_a_fork() {
    let (mut cluster, copy) = with_isolated_copy();
    // The node with the original folder would recognize its copy.
    cluster.kill(1);
    cluster.wait(2 * SECOND);
    cluster.heal();
    cluster.wait_until("both know", |it| [2, copy].iter().all(|&at| status(it, at).contains(FORK)));
    cluster.wait(3 * SECOND);
    cluster.freeze(&[2], 5 * SECOND);
    assert_has(&mut cluster, 3, "first");
    assert_has(&mut cluster, copy, "copy");
}

#[test]
fn a_copy_that_still_lists_an_original_cannot_write_to_it() {
    let mut cluster = builder(3, Always).replicas(1).partitions(1).build(seed());
    cluster.end_invariants();
    set(&mut cluster, 1, "first");
    let leader = cluster.leader_of("k");
    let others = Vec::from_iter(ALL.into_iter().filter(|&it| it != leader));
    let disks = Vec::from_iter(others.iter().map(|&it| cluster.disk(it).duplicate()));
    let copies = start_copies(&mut cluster, &disks);
    cluster.split(&ALL, &copies);
    give_up(&mut cluster, copies[0], &others);
    cluster
        .wait_until("the copies start", |it| it.process_state(copies[0]) == ProcessState::Member);
    cluster.heal();
    for _ in 0..10 {
        cluster.try_send(copies[0], "SET k copy");
        cluster.wait(SECOND / 2);
    }
    assert_has(&mut cluster, leader, "first");
}

#[test]
fn an_original_does_not_follow_its_copy_after_a_power_cut() {
    let (mut cluster, copy) = with_isolated_copy();
    cluster.end_processes(&ALL, PowerCut);
    cluster.heal();
    start(&mut cluster, &PAIR);
    cluster.wait(8 * SECOND);
    assert!(cluster.unready_reasons(2).contains("stop it if it is a copy"), "{Durability}");
    // Only this node can recognize the copy of its folder.
    cluster.restart(1);
    ALL.into_iter().for_each(|node| assert_has(&mut cluster, node, "first"));
    assert_has(&mut cluster, copy, "copy");
}

#[test]
fn the_only_newer_folder_is_set_aside_and_can_be_started() {
    let mut cluster = three_nodes();
    cluster.wait(SECOND);
    let old = PAIR.map(|node| (node, cluster.disk(node).duplicate()));
    set(&mut cluster, 1, "only-here");
    cluster.wait(SECOND);
    cluster.end_processes(&ALL, PowerCut);
    old.into_iter().for_each(|(node, disk)| cluster.mount(node, Some(disk)));
    start(&mut cluster, &PAIR);
    assert_has(&mut cluster, 2, "first");

    let disk = cluster.disk(1);
    disk.fail(DiskFault::NewPartitionFiles);
    cluster.restart(1);
    cluster.wait(8 * SECOND);
    assert!(disk.contains("only-here"), "{Durability} without room, it deletes nothing");
    assert!(status(&mut cluster, 1).contains("/data/set-aside: "), "{Durability}");
    disk.repair();
    judged_sets(&mut cluster, 1);
    assert!(status(&mut cluster, 2).contains("/data/set-aside/1-epoch-1."), "{Durability}");

    let copy = start_copies(&mut cluster, &disk.sets_aside())[0];
    cluster.isolate(copy);
    give_up(&mut cluster, copy, &ALL);
    assert_has(&mut cluster, copy, "only-here");
}

/// Waits until a node has judged its sets. Returns those that stay.
fn judged_sets(cluster: &mut Cluster, node: usize) -> Vec<SimDisk> {
    cluster.wait_stable();
    cluster.wait_for_old_files_deleted();
    let disk = cluster.disk(node);
    let is_kept = |name: &String| name.ends_with(char::is_numeric);
    cluster
        .wait_until("the sets are judged", |_| disk.sets().is_ok_and(|it| it.iter().all(is_kept)));
    disk.sets_aside()
}

#[test]
fn the_oldest_set_stays_and_only_one_with_lost_writes_replaces_another() {
    let mut cluster = three_nodes();
    for (value, is_lost) in
        [("zeroth", false), ("oldest", true), ("second", true), ("newest", true), ("last", false)]
    {
        let old = PAIR.map(|node| (node, cluster.disk(node).duplicate()));
        set(&mut cluster, 1, value);
        cluster.wait(SECOND);
        cluster.end_processes(&ALL, PowerCut);
        old.into_iter()
            .filter(|_| is_lost)
            .for_each(|(node, disk)| cluster.mount(node, Some(disk)));
        start(&mut cluster, &PAIR);
        assert_has(&mut cluster, 2, if is_lost { "zeroth" } else { value });
        cluster.restart(1);
        judged_sets(&mut cluster, 1);
    }
    assert_eq!(ALL.map(|node| cluster.disk(node).sets_aside().len()), [2, 0, 0], "{Durability}");
    let sets = cluster.disk(1).sets_aside();
    assert!(sets[0].contains("oldest") && sets[1].contains("newest"), "{Durability}");
}

#[test]
fn a_late_start_leaves_no_set_even_after_a_split_two_recoveries_and_a_crash() {
    for mode in sample(MODES) {
        let mut cluster = builder(3, mode).partitions(1).build(seed());
        set(&mut cluster, 1, "first");
        cluster.end_processes(&ALL, Stop);
        start(&mut cluster, &PAIR);
        cluster.wait_stable();
        assert!(cluster.set_partitions(2, "2"));
        cluster.wait_for_partitions(2);
        cluster.end_processes(&PAIR, Stop);
        start(&mut cluster, &PAIR);
        assert_has(&mut cluster, 2, "first");
        cluster.restart(1);
        cluster.wait_until("it makes a set", |it| !it.disk(1).sets_aside().is_empty());
        assert!(!status(&mut cluster, 1).contains("has set aside"));
        cluster.crash(1);
        cluster.restart(1);
        assert!(judged_sets(&mut cluster, 1).is_empty());
    }
}

#[test]
fn a_set_stays_in_version_5_and_after_damage_was_accepted() {
    for version in [ClusterVersion::new(5), ClusterVersion::LATEST] {
        let mut cluster = builder(3, Always).partitions(1).version_max(version).build(seed());
        cluster.end_processes(&ALL, Stop);
        start(&mut cluster, &PAIR);
        set(&mut cluster, 2, "later");
        match version {
            ClusterVersion::LATEST => cluster.accept_damage(2).unwrap(),
            _ => assert_eq!(cluster.disk(2).names("join"), [""; 0]),
        }
        cluster.restart(1);
        assert_eq!(judged_sets(&mut cluster, 1).len(), 1, "{Durability}");
    }
}

#[test]
fn a_folder_is_set_aside_if_only_its_partition_was_recovered_without_it() {
    let mut cluster = builder(3, Always).replicas(1).partitions(1).build(seed());
    set(&mut cluster, 1, "only-here");
    let node = cluster.leader_of("k");
    cluster.crash(node);
    give_up(&mut cluster, node % 3 + 1, &[node]);
    assert_has(&mut cluster, node % 3 + 1, "nil");
    cluster.restart(node);
    judged_sets(&mut cluster, node);
    assert!(cluster.disk(node).contains("only-here"), "{Durability}");
}
