//! Changes of the mode in a running cluster.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond, Off, Snapshot};
use scatterhoard_sim::Outage::{PowerCut, Stop};
use scatterhoard_sim::{Cluster, SimDisk};

use super::{ALL, Scenario, sample, seed, send};

impl Scenario {
    /// Returns when the promise of the mode holds.
    fn set_mode(&mut self, mode: PersistenceMode) -> Result<(), String> {
        let (start, request) = (self.cluster.elapsed(), self.cluster.request_mode(1, mode));
        self.cluster.wait_task(&request)?;
        self.cluster.wait_until("the mode is promised", |it| it.has_promised(1, mode));
        (self.mode, self.saved_at) = (mode, if mode == Off { Duration::ZERO } else { start });
        Ok(())
    }

    fn restart_with_disk(&mut self, node: usize, disk: Option<SimDisk>) {
        self.end(&[node], Stop);
        self.cluster.mount(node, disk);
        self.start(&[node]);
        self.verify();
    }
}

#[test]
fn persistence_is_turned_on_when_all_members_have_disks_and_then_needs_them() {
    let mut it = Scenario::with(Cluster::builder(3).partitions(2).build(seed()), Off);
    for node in ALL {
        let error = it.set_mode(Always).unwrap_err();
        assert!(error.contains("--data-dir") && error.contains(&format!("n{node}")), "{error}");
        it.restart_with_disk(node, Some(SimDisk::new(node as u64)));
    }
    it.cluster.wait_until("the default mode applies", |it| it.has_promised(1, EverySecond));
    it.set_mode(Always).unwrap();
    it.verify_after_power_cut();
    let node = it.cluster.join();
    it.assert_refused(node, &["--data-dir"]);
}

#[test]
fn persistence_is_turned_on_when_the_last_member_without_a_disk_leaves() {
    let mut it = Scenario::with(Cluster::builder(3).build(seed()), Off);
    for node in [1, 2] {
        it.restart_with_disk(node, Some(SimDisk::new(node as u64)));
    }
    it.cluster.leave(3);
    it.cluster.wait_until("the default mode applies", |it| it.has_promised(1, EverySecond));
}

#[test]
fn only_an_edited_flag_overrides_the_command() {
    for count in [1, 3] {
        let mut cluster = Cluster::builder(count).persistence(EverySecond).build(seed());
        let request = cluster.request_mode(1, Snapshot);
        cluster.wait_task(&request).unwrap();
        for (flag, expected) in [
            (Some(EverySecond), Snapshot),
            (Some(Always), Always),
            (None, Always),
            (Some(Off), Always),
        ] {
            cluster.restart_with(1, |config| config.fsync = flag);
            cluster.wait_stable();
            cluster.wait(Duration::from_secs(5));
            assert!(cluster.has_promised(1, expected), "{count} nodes with {flag:?}");
        }
    }
}

#[test]
fn only_an_added_folder_turns_persistence_on_again() {
    let mut it = Scenario::new(3, Always);
    it.set_mode(Off).unwrap();
    it.restart_with_disk(2, Some(SimDisk::new(7)));
    it.cluster.wait(Duration::from_secs(5));
    assert!(it.cluster.has_promised(1, Off), "a replaced disk is no edit");
    it.cluster.restart_with(2, |config| config.fsync = None);
    it.verify();
    it.restart_with_disk(2, None);
    it.restart_with_disk(2, Some(SimDisk::new(8)));
    it.cluster.wait_until("the default mode applies", |it| it.has_promised(1, EverySecond));
}

#[test]
fn a_promise_holds_from_the_moment_of_its_announcement() {
    for count in sample([1, 3]) {
        let mut it = Scenario::new(count, Off);
        for mode in [Snapshot, EverySecond, Always, Snapshot, Always, EverySecond] {
            it.set_mode(mode).unwrap();
            it.verify_after_power_cut();
        }
    }
}

#[test]
fn turning_persistence_off_deletes_the_files() {
    let mut it = Scenario::new(3, Always);
    send(&mut it.cluster, 1, "SET key value");
    it.set_mode(Off).unwrap();
    it.cluster.wait_until("the files are deleted", |it| {
        ALL.iter().all(|&node| it.disk(node).names(".hoard").is_empty())
    });
    it.verify();
    it.end(&ALL, PowerCut);
    it.cluster.reset_invariants();
    it.start(&ALL);
    it.verify();
    assert_eq!(send(&mut it.cluster, 1, "GET key"), "nil");
}

#[test]
fn a_folder_that_has_missed_the_end_of_persistence_brings_no_keys_back() {
    for others_run in [true, false] {
        let mut it = Scenario::new(3, Always);
        it.end(&[3], Stop);
        it.set_mode(Off).unwrap();
        it.verify();
        if others_run {
            it.start(&[3]);
            it.verify();
            it.cluster
                .wait_until("n3 has no data files", |it| it.disk(3).names(".hoard").is_empty());
        } else {
            it.end(&[1, 2], PowerCut);
            it.cluster.reset_invariants();
            it.start(&ALL);
            it.assert_refused(3, &["/data", "void"]);
        }
    }
}
