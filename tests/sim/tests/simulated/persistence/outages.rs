//! Stops, kills and power cuts of one node, a majority, or all, with working disks.

use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::Outage::{self, Kill, PowerCut, Stop};

use super::{ALL, MODES, SECOND, Scenario, builder, sample, seed, send, sizes_and_modes};

const OUTAGES: [Outage; 3] = [Stop, Kill, PowerCut];

#[test]
fn a_single_node_returns_after_each_kind_of_outage() {
    for mode in MODES {
        let mut it = Scenario::new(1, mode);
        for outage in OUTAGES {
            it.end(&[1], outage);
            it.start(&[1]);
            it.verify();
            it.make_durable();
        }
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn the_first_pong_after_a_restart_means_that_all_keys_are_served() {
    for (count, mode) in sizes_and_modes() {
        let mut it = Scenario::new(count, mode);
        assert_eq!(send(&mut it.cluster, 1, "SET first 1\nSELECT 1\nSET first 2"), "OK\nOK\nOK");
        it.make_durable();
        for outage in OUTAGES {
            let nodes = it.cluster.nodes();
            it.end(&nodes, outage);
            it.start(&nodes);
            it.cluster.wait(SECOND / 2);
            it.cluster.wait_until("PONG", |cluster| send(cluster, 1, "PING") == "PONG");
            assert_eq!(send(&mut it.cluster, 1, "GET first\nSELECT 1\nGET first"), "1\nOK\n2");
            it.verify();
            it.make_durable();
        }
    }
}

#[test]
fn a_node_that_waits_for_its_keys_is_loading_but_serves_operators() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, Kill);
    it.start(&[1]);
    it.cluster.wait(15 * SECOND);
    assert!(send(&mut it.cluster, 1, "PING").contains("LOADING"));
    assert!(send(&mut it.cluster, 1, "INFO persistence").contains("loading:1"));
    assert_eq!(send(&mut it.cluster, 1, "CONFIG SET slowlog-max-len 7\nECHO a"), "OK\na");
    it.start(&[2, 3]);
    it.verify();

    // A later outage is no start, even if nobody has asked in between.
    it.cluster.wait(SECOND);
    it.cluster.isolate(1);
    it.cluster.wait(3 * SECOND);
    assert_eq!(send(&mut it.cluster, 1, "PING"), "PONG");
}

#[test]
fn all_nodes_return_in_any_order_without_an_operator() {
    let orders = [[1, 2, 3], [3, 2, 1], [2, 3, 1], [1, 3, 2], [2, 1, 3], [3, 1, 2]];
    let mut orders = orders.into_iter().cycle().skip(seed() as usize % orders.len());
    for mode in MODES {
        let mut it = Scenario::new(3, mode);
        let ids = it.cluster.cluster_ids();
        for (outage, order) in OUTAGES.into_iter().zip(&mut orders) {
            it.end(&ALL, outage);
            for node in order {
                it.start(&[node]);
                it.cluster.wait(SECOND);
            }
            it.verify();
            it.make_durable();
        }
        assert_eq!(it.cluster.cluster_ids(), ids);
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn the_outage_of_one_node_loses_nothing_in_any_mode() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        for (node, outage) in ALL.into_iter().zip(OUTAGES) {
            it.cluster.end_processes(&[node], outage);
            it.start(&[node]);
            it.verify();
        }
        assert_eq!(it.cluster.counts().get("partition generations created"), 0);
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn a_majority_returns_with_the_writes_that_the_survivor_lacks() {
    for mode in sample(MODES) {
        let mut it =
            Scenario::with(builder(3, mode).replace_after(60 * SECOND).build(seed()), mode);
        for (survivor, outage) in ALL.into_iter().zip(OUTAGES) {
            let others = Vec::from_iter(ALL.into_iter().filter(|&node| node != survivor));
            it.cluster.isolate(survivor);
            it.make_durable_on(&others);
            it.end(&others, outage);
            it.cluster.heal();
            it.start(&others);
            it.verify();
        }
    }
}

#[test]
fn clusters_of_other_sizes_return_also_if_the_first_node_has_no_join_list() {
    for (count, replicas, mode) in sample([(2, 3, Always), (4, 1, EverySecond), (5, 3, Always)]) {
        let cluster = builder(count, mode).by_hand().replicas(replicas).build(seed());
        let mut it = Scenario::with(cluster, mode);
        it.cluster.delete_state(1);
        it.verify_after_power_cut();
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn nodes_that_stop_one_after_the_other_keep_their_files_and_move_no_data() {
    for mode in sample(MODES) {
        let cluster = builder(4, mode).replace_after(60 * SECOND).build(seed());
        let mut it = Scenario::with(cluster, mode);
        let installed_count = it.cluster.counts().get("snapshots installed");
        for node in it.cluster.nodes() {
            it.end(&[node], Stop);
            assert!(!it.cluster.disk(node).names(".hoard").is_empty());
        }
        assert_eq!(it.cluster.counts().get("snapshots installed"), installed_count);
        it.start(&[1, 2, 3, 4]);
        it.verify();
    }
}

#[test]
fn a_node_that_has_left_keeps_no_data_and_is_not_waited_for() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(4, mode);
        it.cluster.leave(4);
        it.cluster.wait_until("n4 has left", |it| it.members_known_to(4) == 0 && it.is_stable());
        assert_eq!(it.cluster.disk(4).names(""), ["join", "node", "redis-conf"]);
        it.end(&ALL, PowerCut);
        it.start(&ALL);
        it.verify();
    }
}

#[test]
fn the_mode_snapshot_saves_each_minute_by_itself() {
    let mut it = Scenario::new(1, Snapshot);
    it.cluster.wait(70 * SECOND);
    it.saved_at += 59 * SECOND;
    assert!(!it.verify_after_power_cut().is_zero(), "the later writes are lost");
}

#[test]
fn a_write_is_durable_when_waitaof_returns() {
    for (count, command, reply) in [(1, "WAITAOF 1 0 0", "[1 0]"), (3, "WAITAOF 1 2 0", "[1 2]")] {
        let mut it = Scenario::new(count, EverySecond);
        for round in 1..=3 {
            let replies = send(&mut it.cluster, 1, &format!("INCR n\n{command}"));
            assert_eq!(replies, format!("{round}\n{reply}"));
            it.verify_after_power_cut();
        }
    }
}
