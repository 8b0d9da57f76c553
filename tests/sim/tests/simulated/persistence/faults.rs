//! Disks that are slow, full or failing, and files that are damaged.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::time::Duration;

use scatterhoard_node::storage::Disk as _;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::DiskFault::{
    NewPartitionFiles, OneSync, ReadOnly, Stalled, Syncs, SyncsStalled, Writes,
};
use scatterhoard_sim::Outage::{PowerCut, Stop};
use scatterhoard_sim::{ProcessState, SimDisk};

use super::{ALL, MODES, SECOND, Scenario, builder, fill, sample, seed, send};

/// A flipped bit, a truncation and a removal.
const DAMAGES: [fn(&SimDisk, &str); 3] = [
    SimDisk::flip_bit,
    |disk, name| disk.edit(name, |bytes| bytes.truncate(bytes.len() / 2)),
    |disk, name| disk.remove(name).and_then(|()| disk.sync_folder()).expect("the file exists"),
];

impl Scenario {
    fn damage(&self, node: usize, part_of_name: &str, damage: fn(&SimDisk, &str)) {
        let disk = self.cluster.disk(node);
        disk.names(part_of_name).iter().for_each(|name| damage(&disk, name));
    }

    #[track_caller]
    pub(super) fn assert_writes_rejected(&mut self, cause: &str) {
        let reply = send(&mut self.cluster, 1, "SET rejected 1");
        assert!(reply.starts_with("-MISCONF") && reply.contains(cause), "{reply}");
        assert_eq!(send(&mut self.cluster, 1, "GET rejected"), "nil");
    }
}

#[test]
fn the_simulated_disk_loses_tears_and_reorders_only_unsynced_changes() {
    let mut seen = BTreeSet::new();
    for disk in (0..100).map(SimDisk::new) {
        let file = disk.create("old").unwrap();
        file.append(&[1; 100]).and(file.sync()).and(disk.sync_folder()).unwrap();
        file.append(&[2; 100]).and(disk.rename("old", "new")).and(disk.create("second")).unwrap();
        assert!(disk.lose_power());
        let (names, mut bytes) = (disk.names(""), Vec::new());
        disk.open(&names[0]).unwrap().read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes[..100], [1; 100]);
        let data = match bytes.len() {
            100 => "lost",
            200 if bytes[100..] == [2; 100] => "kept",
            200 => "holes",
            _ => "torn",
        };
        seen.extend([data.to_owned(), names.join("+")]);
    }
    assert_eq!(
        Vec::from_iter(seen).join(" "),
        "holes kept lost new new+second old old+second torn"
    );
}

#[test]
fn the_fault_of_one_disk_stops_no_writes() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        for fault in [ReadOnly, Writes, Syncs, Stalled] {
            ALL.into_iter().for_each(|node| it.cluster.disk(node).repair());
            it.cluster.wait(2 * SECOND);
            let leader = it.cluster.leader_of("a");
            it.cluster.disk(leader).fail(fault);
            it.cluster.wait(3 * SECOND);
            it.appenders.wait_for_progress(&mut it.cluster);
        }
        it.verify_after_power_cut();
    }
}

#[test]
fn writes_are_rejected_while_the_disks_of_a_majority_fail() {
    for (count, mode) in sample([(1, Always), (1, EverySecond), (3, Always), (3, EverySecond)]) {
        let mut it = Scenario::new(count, mode);
        for fault in [ReadOnly, Writes, Syncs, Stalled] {
            let disks = Vec::from_iter((1..=count / 2 + 1).map(|node| it.cluster.disk(node)));
            disks.iter().for_each(|disk| disk.fail(fault));
            it.cluster.wait(if fault == Stalled { 30 * SECOND } else { 3 * SECOND });
            it.assert_writes_rejected("fail or are too slow");
            disks.iter().for_each(SimDisk::repair);
            it.verify();
        }
        it.verify_after_power_cut();
    }
}

#[test]
fn everysec_loses_at_most_two_seconds_of_writes_however_long_the_disks_stall() {
    for count in [1, 3] {
        let mut it = Scenario::new(count, EverySecond);
        let start = it.cluster.elapsed();
        (1..=count).for_each(|node| it.cluster.disk(node).fail(SyncsStalled));
        it.cluster.wait(15 * SECOND);
        it.appenders.allow_loss(start - SECOND..=it.cluster.elapsed());
        let lost = it.verify_after_power_cut();
        assert!((SECOND..=2 * SECOND).contains(&lost), "{lost:?}");
    }
}

#[test]
fn a_survivor_with_a_read_only_disk_does_not_prevent_a_recovery() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        let survivor = it.cluster.controller_leader();
        let others = Vec::from_iter(ALL.into_iter().filter(|&node| node != survivor));
        it.cluster.disk(survivor).fail(ReadOnly);
        it.cluster.wait(2 * SECOND);
        // The survivor has the earlier writes in memory.
        it.saved_at = it.cluster.elapsed() - SECOND;
        it.end(&others, PowerCut);
        it.start(&others);
        it.appenders.verify(&mut it.cluster);
        it.cluster.disk(survivor).repair();
        it.verify();
    }
}

#[test]
fn disks_that_are_two_thirds_full_suffice_for_a_stop_and_a_cold_start() {
    for (count, mode) in sample([(1, Snapshot), (3, Snapshot), (1, Always), (3, EverySecond)]) {
        let mut it = Scenario::with(builder(count, mode).partitions(6).build(seed()), mode);
        let nodes = it.cluster.nodes();
        fill(&mut it.cluster, 0);
        it.cluster.save_all();
        it.cluster.wait_for_old_files_deleted();
        let disks = nodes.iter().map(|&node| it.cluster.disk(node));
        disks.for_each(|disk| disk.set_free_bytes(disk.used_bytes() / 2));
        let lines = Vec::from_iter((0..30).map(|key| format!("INCR n{key}"))).join("\n");
        assert_eq!(send(&mut it.cluster, 1, &lines), ["1"; 30].join("\n"));
        it.end(&nodes, Stop);
        it.start(&nodes);
        it.cluster.wait_stable();
        it.cluster.wait_for_old_files_deleted();
        it.cluster.wait(2 * SECOND);
        it.verify();
        assert_eq!(send(&mut it.cluster, 1, &lines), ["2"; 30].join("\n"));
    }
}

#[test]
fn slow_disks_cause_no_elections() {
    let mut it = Scenario::new(3, Always);
    let leaders_count = it.cluster.counts().get("partition leaders");
    ALL.into_iter().for_each(|node| it.cluster.disk(node).slow_down(SECOND * 4 / 5));
    it.cluster.wait(10 * SECOND);
    it.appenders.wait_for_progress(&mut it.cluster);
    assert_eq!(it.cluster.counts().get("partition leaders"), leaders_count);
    it.verify_after_power_cut();
}

#[test]
fn a_file_is_not_continued_after_a_failed_sync() {
    for mode in [Always, EverySecond] {
        let mut it = Scenario::new(1, mode);
        let names = it.cluster.disk(1).names("partition");
        it.cluster.disk(1).fail(OneSync);
        it.cluster.wait(4 * SECOND);
        assert_ne!(it.cluster.disk(1).names("partition"), names);
        it.verify_after_power_cut();
    }
}

#[test]
fn a_failed_save_is_reported_and_keeps_the_earlier_snapshot() {
    let mut it = Scenario::new(1, Snapshot);
    it.cluster.disk(1).fail(Writes);
    let reply = send(&mut it.cluster, 1, "SAVE");
    assert!(reply.starts_with('-') && reply.contains("/data/"), "{reply}");
    it.cluster.wait(SECOND);
    it.assert_writes_rejected("fail");
    it.verify_after_power_cut();
}

#[test]
fn nearly_full_disks_accept_deletions_and_so_get_room_again() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        fill(&mut it.cluster, 0);
        it.cluster.save_all();
        it.cluster.wait_for_old_files_deleted();
        ALL.into_iter().for_each(|node| it.cluster.disk(node).set_free_bytes(200_000));
        it.cluster.wait(2 * SECOND);
        it.assert_writes_rejected("nearly full");
        for key in 0..super::FILL_COUNT {
            assert_eq!(send(&mut it.cluster, 1, &format!("DEL fill{key}")), "1");
        }
        it.verify();
        it.verify_after_power_cut();
    }
}

#[test]
fn a_disk_that_is_suddenly_full_loses_nothing() {
    let mut it = Scenario::new(1, Always);
    it.cluster.disk(1).set_free_bytes(100);
    it.cluster.wait(3 * SECOND);
    it.assert_writes_rejected("disks");
    it.verify_after_power_cut();
}

#[test]
fn a_node_does_not_start_on_a_read_only_disk() {
    let mut it = Scenario::new(1, Always);
    let disk = it.cluster.disk(1);
    it.end(&[1], Stop);
    disk.fail(ReadOnly);
    it.start(&[1]);
    it.assert_refused(1, &["/data/", "mount it writable"]);
    it.verify_after_power_cut();
}

#[test]
fn a_replica_without_a_file_does_not_replace_one_with_a_file() {
    for mode in sample([EverySecond, Snapshot, Always]) {
        let mut it = Scenario::with(builder(2, mode).replicas(1).build(seed()), mode);
        it.cluster.disk(2).fail(NewPartitionFiles);
        it.cluster.leave(1);
        it.cluster.wait_until("n1 exits", |it| it.process_state(1) == ProcessState::Left);
        it.verify_after_power_cut();
    }
}

#[test]
fn the_old_files_stay_until_a_recovered_replica_has_its_own() {
    let mut it = Scenario::new(3, EverySecond);
    it.end(&ALL, PowerCut);
    ALL.into_iter().for_each(|node| it.cluster.disk(node).fail(NewPartitionFiles));
    it.start(&ALL);
    it.cluster.wait(10 * SECOND);
    it.assert_writes_rejected("fail");
    it.appenders.allow_loss_of_last(2 * SECOND, it.cluster.elapsed());
    it.verify_after_power_cut();
}

#[test]
fn a_new_file_that_fails_after_it_was_listed_does_not_replace_the_old_one() {
    let mut it = Scenario::with(builder(1, EverySecond).partitions(1).build(seed()), EverySecond);
    it.end(&[1], Stop);
    let (disk, start) = (it.cluster.disk(1), it.cluster.elapsed());
    let old = disk.names("partition");
    disk.slow_down(SECOND / 2);
    it.start(&[1]);
    let is_new = |name: &String| name.ends_with(".hoard") && !old.contains(name);
    it.cluster.wait_until("a new file is listed", |_| disk.names("partition").iter().any(is_new));
    for (fault, time) in [(Stalled, 3 * SECOND), (Syncs, SECOND), (NewPartitionFiles, 8 * SECOND)] {
        disk.fail(fault);
        it.cluster.wait(time);
    }
    it.appenders.allow_loss(start..=it.cluster.elapsed());
    it.verify_after_power_cut();
}

#[test]
fn files_that_are_deleted_under_a_running_node_are_written_again() {
    let mut it = Scenario::new(1, Always);
    it.damage(1, "", DAMAGES[2]);
    it.cluster.wait(4 * SECOND);
    it.verify_after_power_cut();
}

#[test]
fn files_that_are_deleted_just_before_a_stop_are_written_again() {
    for mode in [Always, Snapshot] {
        let mut it = Scenario::new(1, mode);
        it.damage(1, "", DAMAGES[2]);
        it.end(&[1], Stop);
        it.start(&[1]);
        it.verify();
    }
}

#[test]
fn the_other_copies_replace_the_damaged_files_of_one_node() {
    let mut it = Scenario::new(3, Always);
    for (node, damage) in ALL.into_iter().zip(DAMAGES) {
        it.end(&ALL, PowerCut);
        it.damage(node, ".hoard", damage);
        it.start(&ALL);
        it.verify();
        it.cluster.wait_for_old_files_deleted();
    }
    assert!(!it.cluster.disk(1).names(".damaged").is_empty(), "they are kept for the operator");
}

#[test]
fn damaged_files_are_no_part_of_a_majority_of_the_folders() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, Stop);
    it.damage(1, "partition", SimDisk::flip_bit);
    it.start(&[1, 2]);
    it.assert_waits(2, "n3");
    it.start(&[3]);
    it.verify();
}

#[test]
fn without_enough_intact_copies_an_operator_decides() {
    let damages = |count| sample(DAMAGES.map(|damage| (count, damage)));
    for (count, damage) in [1, 3].into_iter().flat_map(damages) {
        let mut it = Scenario::new(count, Always);
        it.cluster.wait(2 * SECOND);
        let nodes = it.cluster.nodes();
        it.end(&nodes, Stop);
        let lost_from = if count == 1 { Duration::ZERO } else { it.cluster.elapsed() - 3 * SECOND };
        it.appenders.allow_loss(lost_from..=it.cluster.elapsed());
        (1..=count / 2 + 1).for_each(|node| it.damage(node, "partition", damage));
        it.start(&nodes);
        it.assert_waits(1, "hoard recover --accept-damage");
        assert!(it.cluster.lost_groups(1).contains("/data/0"));
        it.cluster.accept_damage(1).unwrap();
        it.verify();
        it.cluster.wait_for_old_files_deleted();
        it.verify_after_power_cut();
    }
}

#[test]
fn a_flipped_bit_in_a_small_file_is_repaired_and_its_absence_stops_the_start() {
    for name in ["node", "map"] {
        let mut it = Scenario::new(1, Always);
        it.end(&[1], Stop);
        it.damage(1, name, SimDisk::flip_bit);
        it.start(&[1]);
        it.verify();
        it.end(&[1], Stop);
        it.cluster.assert_intact_folders();
        it.damage(1, name, DAMAGES[2]);
        it.start(&[1]);
        it.assert_refused(1, &[&format!("/data/{name}: missing"), "put the file back"]);
    }
}
