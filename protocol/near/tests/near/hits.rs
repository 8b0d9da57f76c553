//! The log of hits: rounds and limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use scatterhoard_near::{
    ChangeCounters, HitLog, KeyHash, MonotonicNanos, PartitionFreshness, Validator,
};
use scatterhoard_slots::{Slot, SlotRange};

/// Keys with this prefix, and their validators.
fn cached(prefix: &str, count: usize) -> Vec<(Vec<u8>, Validator)> {
    let freshness = PartitionFreshness::new(SlotRange::ALL, Arc::new(ChangeCounters::new(16)));
    let load = |number| {
        let key = format!("{prefix}{number}").into_bytes();
        let (slot, hash) = (Slot::for_key(&key), KeyHash::from_key(&key, 0));
        let ticket = freshness.begin_load(slot, hash, MonotonicNanos::default());
        (key, ticket.and_then(|it| freshness.complete_load(it, None)).expect("nothing changes"))
    };
    (0..count).map(load).collect()
}

/// Hits each key once. Returns the number of wake-ups.
fn hit(log: &HitLog, cached: &[(Vec<u8>, Validator)]) -> usize {
    cached.iter().filter(|(key, validator)| log.record(validator, |it| it.extend(key))).count()
}

/// Hits all keys before each of this many reports.
fn reports(log: &HitLog, cached: &[(Vec<u8>, Validator)], count: usize) -> Vec<Vec<Vec<u8>>> {
    let report = |_| {
        hit(log, cached);
        log.take(<[u8]>::to_vec).expect("there was a hit in this round")
    };
    (0..count).map(report).collect()
}

#[test]
fn a_key_is_reported_once_in_ten_reports() {
    let reports = reports(&HitLog::new(8), &cached("k", 2), 30);
    for (number, report) in reports.iter().enumerate() {
        let expected: &[&[u8]] = if number % 10 == 0 { &[b"k0", b"k1"] } else { &[] };
        assert_eq!(report, expected, "report {number}");
    }
}

#[test]
fn the_sender_is_woken_once_in_a_round_and_rests_without_hits() {
    let (log, cached) = (HitLog::new(8), cached("k", 3));
    for _ in 0..3 {
        assert_eq!(log.take(<[u8]>::len), None);
        assert_eq!(hit(&log, &cached), 1);
        assert_eq!(std::iter::from_fn(|| log.take(<[u8]>::len)).count(), 10);
    }
}

#[test]
fn full_reports_reach_other_keys_before_they_repeat_the_hottest() {
    let reports = reports(&HitLog::new(4), &cached("k", 1000), 101);
    assert!(reports.iter().all(|report| report.len() == 4));
    assert_eq!(reports[..100].iter().flatten().collect::<BTreeSet<_>>().len(), 400);
    assert_eq!(reports[100][0], b"k0");
}

#[test]
fn long_keys_fill_a_report_sooner() {
    assert_eq!(reports(&HitLog::new(8), &cached(&"k".repeat(600), 8), 1)[0].len(), 2);
}

#[test]
fn keys_that_share_a_mark_are_reported_in_a_later_round() {
    let (log, cached) = (HitLog::new(5000), cached("k", 4000));
    let reports = reports(&log, &cached, 50);
    assert!(reports[0].len() < cached.len(), "some keys share a mark");
    assert_eq!(reports.iter().flatten().collect::<BTreeSet<_>>().len(), cached.len());
}
