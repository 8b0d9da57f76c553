//! Disks that another program has filled: starts on them, and `stop-writes-on-bgsave-error`.

use scatterhoard_ring::PersistenceMode::{EverySecond, Snapshot};
use scatterhoard_sim::Outage::{PowerCut, Stop};

use super::{MODES, SECOND, Scenario, builder, fill, sample, seed, send};

const KEEP_WRITING: &str = "CONFIG SET stop-writes-on-bgsave-error no";

impl Scenario {
    /// Writes a key to two databases, and makes it durable.
    fn write_keys(&mut self) {
        assert_eq!(send(&mut self.cluster, 1, "SET k 0\nSELECT 1\nSET k 1"), "OK\nOK\nOK");
        self.cluster.wait_stable();
        self.make_durable();
    }

    #[track_caller]
    fn wait_for_keys(&mut self) {
        self.cluster.wait_until("the keys are read", |it| {
            send(it, 1, "GET k\nSELECT 1\nGET k\nSELECT 2\nGET k") == "0\nOK\n1\nOK\nnil"
        });
    }

    fn start_on_full_disk(&mut self, node: usize) {
        self.cluster.disk(node).set_free_bytes(0);
        self.start(&[node]);
        self.cluster.wait(5 * SECOND);
    }

    /// The time ceiling in the name of the note of a single node.
    fn noted_ceiling_ms(&self) -> Option<u64> {
        let notes = self.cluster.disk(1).names("started-");
        notes.iter().filter_map(|name| name.rsplit('-').next()?.parse().ok()).max()
    }
}

#[test]
fn a_single_node_starts_on_a_full_disk_and_serves_only_reads_until_there_is_space() {
    for mode in MODES {
        let mut it = Scenario::new(1, mode);
        it.write_keys();
        it.end(&[1], Stop);
        for is_last in [false, true] {
            it.start_on_full_disk(1);
            it.wait_for_keys();
            assert_eq!(send(&mut it.cluster, 1, KEEP_WRITING), "OK");
            it.assert_writes_rejected("disks");
            if !is_last {
                it.cluster.end_processes(&[1], PowerCut);
                // Nothing has recorded that generation.
                it.cluster.reset_invariants();
            }
        }
        it.cluster.disk(1).repair();
        it.verify();
        it.cluster
            .wait_until("the notes are deleted", |it| it.disk(1).names("started-").is_empty());
        it.verify_after_power_cut();
        it.wait_for_keys();
    }
}

#[test]
fn a_member_starts_on_a_full_disk_and_its_folder_counts_at_the_next_cold_start() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        it.write_keys();
        it.end(&[1], Stop);
        it.start_on_full_disk(1);
        it.wait_for_keys();
        it.verify_after_power_cut();
    }
}

#[test]
fn a_setting_lets_the_mode_snapshot_accept_writes_on_a_full_disk() {
    let mut it = Scenario::new(1, Snapshot);
    it.write_keys();
    it.cluster.disk(1).set_free_bytes(0);
    assert!(send(&mut it.cluster, 1, "SAVE").starts_with('-'));
    it.cluster.wait(2 * SECOND);
    it.assert_writes_rejected("disks");
    assert_eq!(send(&mut it.cluster, 1, &format!("{KEEP_WRITING}\nSET new 1")), "OK\nOK");
    let reply = send(&mut it.cluster, 1, "MOVE new 1");
    assert!(reply.starts_with("-MISCONF"), "a move would keep its key locked: {reply}");
    let ceiling_ms = it.noted_ceiling_ms().expect("there is a note");
    it.cluster.wait(10 * SECOND);
    assert!(it.noted_ceiling_ms() > Some(ceiling_ms + 5000), "fencing tokens could repeat");

    assert_eq!(send(&mut it.cluster, 1, "CONFIG SET stop-writes-on-bgsave-error yes"), "OK");
    it.assert_writes_rejected("disks");
    assert_eq!(send(&mut it.cluster, 1, KEEP_WRITING), "OK");
    it.cluster.disk(1).repair();
    it.cluster.wait(5 * SECOND);
    it.verify_after_power_cut();
    assert_eq!(send(&mut it.cluster, 1, "GET new"), "1");
}

#[test]
fn that_setting_does_not_weaken_a_mode_with_a_log() {
    let mut it = Scenario::new(1, EverySecond);
    assert_eq!(send(&mut it.cluster, 1, KEEP_WRITING), "OK");
    it.cluster.disk(1).set_free_bytes(0);
    it.cluster.wait(3 * SECOND);
    it.assert_writes_rejected("disks");
}

#[test]
fn a_node_with_a_nearly_full_disk_gets_its_share_when_it_has_room() {
    let mut cluster = builder(3, EverySecond).replicas(2).partitions(6).build(seed());
    fill(&mut cluster, 0);
    cluster.wait(2 * SECOND);
    let new = cluster.join();
    cluster.disk(new).set_free_bytes(20_000);
    cluster.wait(20 * SECOND);
    assert_eq!(cluster.members_known_to(new), 4);
    assert_eq!(cluster.partitions_on(new), 0);
    cluster.disk(new).repair();
    cluster.wait_stable();
    assert_ne!(cluster.partitions_on(new), 0);
}
