//! Single writes: each id has one effect, and the record of senders is limited.

use scatterhoard_pending::{
    Bucket, Context, Outcome, SENDERS_MAX, SenderRefusal, SingleWrite, WriteId,
};

use crate::harness::{Harness, add, post};

fn like(harness: &mut Harness, sender: usize, number: u64) -> Result<Outcome, SenderRefusal> {
    let id = Some(WriteId::new(&sender.to_le_bytes(), number));
    let mut encoded = Vec::new();
    SingleWrite { id, row: post(17), operation: add("likes", 1).into() }.encode(&mut encoded);
    let context = Context { now_ms: harness.now_ms, version: 1, bytes_max: harness.bytes_max };
    harness.bucket.write_single(SingleWrite::decode(&encoded).expect("encoded above"), &context)
}

fn replace_by_snapshot(harness: &mut Harness) {
    let mut snapshot = Vec::new();
    harness.bucket.encode(&mut snapshot);
    let copy = Bucket::decode(&snapshot).expect("encoded above");
    assert_eq!(copy.memory_bytes(), harness.bucket.memory_bytes());
    harness.bucket = copy;
}

#[test]
fn only_a_higher_number_has_an_effect_also_after_its_batch_and_a_snapshot() {
    let mut harness = Harness::new();
    assert_eq!(like(&mut harness, 1, 70), Ok(Outcome::Accepted));
    let batch = harness.take_batch(1);
    harness.confirm(&batch);
    replace_by_snapshot(&mut harness);
    assert_eq!(like(&mut harness, 1, 70), Ok(Outcome::Accepted));
    assert_eq!(like(&mut harness, 1, 69), Err(SenderRefusal::Overtaken(70)));
    assert_eq!(harness.statistics().operations_count, 0);
    assert_eq!(like(&mut harness, 1, 900), Ok(Outcome::Accepted));
    assert_eq!(like(&mut harness, 2, 0), Ok(Outcome::Accepted));
    assert_eq!(harness.statistics().operations_count, 2);
}

#[test]
fn a_refused_write_stays_refused_when_there_is_room() {
    let mut harness = Harness { bytes_max: 1, ..Harness::new() };
    assert_eq!(like(&mut harness, 1, 1), Ok(Outcome::Full));
    assert!(!harness.bucket.is_idle(harness.now_ms));
    harness.bytes_max = 0;
    assert_eq!(like(&mut harness, 2, 1), Err(SenderRefusal::NoMemory));
    harness.bytes_max = 1000;
    replace_by_snapshot(&mut harness);
    assert_eq!(like(&mut harness, 1, 1), Ok(Outcome::Full));
    assert_eq!(like(&mut harness, 1, 2), Ok(Outcome::Accepted));
}

#[test]
fn senders_are_kept_for_a_minute_and_displace_no_producer() {
    let mut harness = Harness::new();
    for sender in 1..=SENDERS_MAX {
        assert_eq!(like(&mut harness, sender, 1), Ok(Outcome::Accepted));
    }
    harness.now_ms += 60_000;
    assert_eq!(like(&mut harness, 0, 1), Err(SenderRefusal::TooMany));
    assert_eq!(like(&mut harness, 1, 2), Ok(Outcome::Accepted));
    harness.add_likes(&[18]);
    harness.bucket.set_time_back(500_000);
    harness.now_ms -= 499_999;
    assert_eq!(like(&mut harness, 0, 1), Ok(Outcome::Accepted));
    assert_eq!(like(&mut harness, 1, 1), Err(SenderRefusal::Overtaken(2)));
    harness.now_ms += 602_000;
    harness.take(1);
    assert_eq!(harness.bucket.senders_bytes(), 0);
}
