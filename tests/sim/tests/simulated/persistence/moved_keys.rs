//! `MOVE` in the mode `snapshot`: its cost, and its result after a power cut.

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_ring::PersistenceMode::Snapshot;
use scatterhoard_sim::Cluster;
use scatterhoard_sim::Outage::PowerCut;

use super::every_operation::{cuts_count, for_each_cut};
use super::{SECOND, builder, fill, seed, send};
use crate::databases::connect;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// A cluster whose files have [`KEYS`] in database 1, and much other data in databases 1 and 2.
fn saved_cluster(count: usize, version: ClusterVersion) -> Cluster {
    let mut cluster = builder(count, Snapshot).version_max(version).build(seed());
    [1, 2].into_iter().for_each(|database| fill(&mut cluster, database));
    assert_eq!(send(&mut cluster, 1, "SELECT 1\nMSET a a b b c c"), "OK\nOK");
    cluster.wait_stable();
    cluster.wait(SECOND);
    cluster.save_all();
    cluster.wait_for_old_files_deleted();
    cluster
}

fn restart(cluster: &mut Cluster) {
    cluster.assert_intact_folders();
    cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_stable();
}

/// Checks that the key is in exactly one database, and returns that.
#[track_caller]
fn database_of(cluster: &mut Cluster, key: &str) -> u8 {
    let (commands, mut replies) =
        (format!("SELECT 1\nGET {key}\nSELECT 2\nGET {key}"), String::new());
    cluster.wait_until("the key is not locked", |it| {
        replies = send(it, 1, &commands);
        replies.lines().count() == 4 && !replies.contains('-')
    });
    match Vec::from_iter(replies.lines())[..] {
        ["OK", value, "OK", "nil"] if value == key => 1,
        ["OK", "nil", "OK", value] if value == key => 2,
        _ => panic!("{Durability} {key} is {replies:?}"),
    }
}

#[test]
fn moves_between_other_writes_need_no_new_files_and_survive_a_power_cut() {
    let latest = ClusterVersion::LATEST;
    for (count, version) in [(1, latest), (3, latest), (1, ClusterVersion::new(2))] {
        let mut cluster = saved_cluster(count, version);
        let nodes = cluster.nodes();
        let files =
            |it: &Cluster| Vec::from_iter(nodes.iter().map(|&at| it.disk(at).names("partition")));
        // Without excerpts, the writes of a sole replica are logged only after its first move.
        if version != latest {
            assert_eq!(send(&mut cluster, 1, "SELECT 2\nSET x 1\nMOVE x 1"), "OK\nOK\n1");
            cluster.wait_for_old_files_deleted();
        }
        let before = files(&cluster);
        for (key, from, to) in [("a", 1, 2), ("b", 1, 2), ("a", 2, 1), ("c", 1, 2)] {
            let lines = format!("SELECT {to}\nSET n 1\nSELECT {from}\nSET n 1\nMOVE {key} {to}");
            assert_eq!(send(&mut cluster, 1, &lines), "OK\nOK\nOK\nOK\n1");
            cluster.wait(SECOND);
        }
        assert_eq!(files(&cluster), before, "{count} nodes, version {version}");
        cluster.end_processes(&nodes, PowerCut);
        restart(&mut cluster);
        assert_eq!(KEYS.map(|key| database_of(&mut cluster, key)), [1, 2, 2]);
    }
}

#[test]
fn a_move_does_not_destroy_a_saved_value_that_has_another_name_now() {
    let renames = [
        "RENAME a old",
        "RENAME a {a}old",
        "COPY a old\nDEL a",
        "EVAL redis.call('SET','old',redis.call('GETDEL','a')) 0",
    ];
    for rename in renames {
        for moving in ["SELECT 2\nSET a new\nMOVE a 1", "SET a new\nMOVE a 2"] {
            let mut cluster = builder(1, Snapshot).partitions(1).build(seed());
            let lines =
                format!("SELECT 2\nSET n 1\nSELECT 1\nSET a saved\nSAVE\n{rename}\n{moving}");
            let replies = send(&mut cluster, 1, &lines);
            assert!(replies.ends_with("\n1") && !replies.contains('-'), "{replies}");
            cluster.end_processes(&[1], PowerCut);
            restart(&mut cluster);
            let values = send(&mut cluster, 1, "SELECT 1\nMGET a old {a}old\nSELECT 2\nGET a");
            let is_whole = values.contains("saved") && values.matches("new").count() == 1;
            assert!(is_whole, "{Durability} {lines}: {values}");
        }
    }
}

/// Before version 3, a move needs the whole log, as a reshape or a change of the voters does in any version.
#[test]
fn a_sync_after_writes_without_the_log_gets_a_new_file() {
    let mut cluster = saved_cluster(1, ClusterVersion::new(2));
    let lines = "SELECT 2\nSET n 2\nSELECT 1\nSET n 1\nMOVE a 2";
    assert_eq!(send(&mut cluster, 1, lines), "OK\nOK\nOK\nOK\n1");
    cluster.end_processes(&[1], PowerCut);
    restart(&mut cluster);
    assert_eq!(database_of(&mut cluster, "a"), 2);
    assert_eq!(send(&mut cluster, 1, "SELECT 1\nGET n\nSELECT 2\nGET n"), "OK\n1\nOK\n2");
}

/// Files are rewritten one after the other, so a cut finds either database with the newer snapshot.
#[test]
fn a_key_is_in_one_database_after_a_power_cut_during_moves_and_snapshots() {
    for count in [1, 3] {
        for_each_cut(2 * cuts_count(count), move |cut| {
            let mut cluster = saved_cluster(count, ClusterVersion::LATEST);
            let nodes = cluster.nodes();
            let [mover, saver] = [1, 0].map(|database| connect(&mut cluster, 1, database));
            let round = "SET n 1\nMOVE a 2\nMOVE b 2\nSELECT 2\nSET n 1\nMOVE a 1\nMOVE c 1\nSELECT 1\nMOVE c 2";
            let back = "SELECT 2\nMOVE b 1\nSELECT 1";
            cluster.plan_outage(&nodes, PowerCut, cut);
            cluster.spawn_command(&mover, &[round, back, round, back, round].join("\n"));
            cluster.spawn_command(&saver, "SAVE\nSAVE");
            let end = cluster.elapsed() + 3 * SECOND;
            let operations_count = cluster.wait_for_outage(|it| it.elapsed() >= end);
            restart(&mut cluster);
            for key in KEYS {
                database_of(&mut cluster, key);
            }
            operations_count
        });
    }
}
