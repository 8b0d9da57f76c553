//! The recorded messages of Raft groups that only this crate can reach.

use bytes::{Bytes, BytesMut};
use scatterhoard_recorded::{Transcript, kinds_in};
use scatterhoard_ring::{LogPosition, ReplicaId};

use crate::copy::durability::DiskReport;
use crate::message_kind::RaftMessageKind;

#[test]
fn messages_are_those_of_0_1_1() {
    let reports = [0, 1, 2, 3, 4].map(|flag| DiskReport {
        synced: (flag == 0).then_some(LogPosition {
            term: 5,
            leader: ReplicaId::new(8),
            index: 300,
        }),
        is_appending: flag == 1,
        has_failed: flag == 2,
        is_low_on_space: flag == 3,
        defers_cross_slot_entries: flag == 4,
        ..DiskReport::default()
    });
    check_reports("0.1.1/disk-reports.txt", &reports);
}

#[test]
fn the_load_of_a_disk_is_reported_as_in_0_1_3() {
    let congested = DiskReport { is_congested: true, ..DiskReport::default() };
    let busy = DiskReport { is_busy: true, ..DiskReport::default() };
    check_reports("0.1.3/disk-reports.txt", &[congested, busy]);
}

fn check_reports(recording: &str, reports: &[DiskReport]) {
    let encode = |report: &DiskReport| {
        let mut out = BytesMut::new();
        report.encode(&mut out);
        out.to_vec()
    };
    let decode = |bytes: &[u8]| DiskReport::decode(&mut Bytes::copy_from_slice(bytes)).ok();
    Transcript::open(recording).check_each("each flag alone", reports, encode, decode);
}

#[test]
fn every_kind_of_message_is_recorded() {
    let recorded = ["raft.txt", "traffic.txt"].map(kinds_in).concat();
    let others = (0..=u8::MAX).filter(|number| !recorded.contains(number));
    assert_eq!(Vec::from_iter(others.filter_map(RaftMessageKind::from_number)), []);
}
