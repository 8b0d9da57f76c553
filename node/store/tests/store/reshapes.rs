//! Seals, and the move of slots from parents into children.

use scatterhoard_ring::{Epoch, Slot, SlotRange};
use scatterhoard_store::{
    LogEntry, SnapshotInstall, Step, Store, encode_header, encode_seal, encode_step,
};

use crate::partition::{Partition, contents, set};
use crate::receiver::Receiver;

fn range(first: u16, end: u16) -> SlotRange {
    SlotRange::new(first, end).expect("a valid range")
}

fn attempt(index: u64) -> Epoch {
    Epoch { index, ..Epoch::default() }
}

fn seal(partition: &mut Partition, index: u64) {
    let mut entry = Vec::new();
    encode_seal(&mut entry, partition.now, attempt(index));
    assert_eq!(partition.log(entry), []);
}

fn filled(slots: SlotRange, keys_count: usize) -> Partition {
    let mut partition = Partition::of(slots);
    let keys = (0..keys_count).map(|number| number.to_string().into_bytes());
    for key in keys.filter(|key| slots.contains(Slot::for_key(key))) {
        partition.set(&key, &[b'v'; 2000]);
    }
    partition
}

#[test]
fn a_snapshot_has_the_latest_seal_from_before_or_during_its_transfer() {
    let mut partition = filled(SlotRange::ALL, 300);
    seal(&mut partition, 7);
    assert_eq!(Receiver::of(&partition).complete(&mut partition).seal(), Some(attempt(7)));
    let mut receiver = Receiver::of(&partition);
    receiver.receive(&mut partition);
    seal(&mut partition, 9);
    seal(&mut partition, 8);
    assert_eq!(receiver.complete(&mut partition).seal(), Some(attempt(9)));
    let with_steps = [&partition.log.last().unwrap()[..], &[0]].concat();
    assert!(LogEntry::parse(&with_steps).is_err());
}

#[test]
fn children_have_the_keys_and_the_latest_time_of_their_parents_and_apply_the_next_entry() {
    let (mut low, mut high) = (filled(range(0, 8192), 600), filled(range(8192, 16_384), 100));
    high.wait(50);
    seal(&mut low, 1);
    seal(&mut high, 1);
    let (now, start_index) = (high.now, low.log.len() as u64 + 1);
    let mut expected = [contents(&low.store, now), contents(&high.store, now)].concat();
    let first = Store::from_parents(range(0, 5000), start_index, &mut [&mut low.store]);
    let mut second = Store::from_parents(
        range(5000, 16_384),
        start_index,
        &mut [&mut low.store, &mut high.store],
    );
    let mut found = [contents(&first, now), contents(&second, now)].concat();
    [&mut expected, &mut found].into_iter().for_each(|all| all.sort_by(|a, b| a.0.cmp(&b.0)));
    assert_eq!(found, expected);
    assert_eq!((first.stamp(), second.stamp(), second.seal()), (low.now, high.now, None));
    for store in [&low.store, &high.store, &first, &second] {
        assert_eq!(store.usage(), store.recount());
    }
    assert_eq!(low.store.keys_count() + high.store.keys_count(), 0);
    let (mut piece, mut follower) = (Vec::new(), Receiver::behind(&low, 10).store);
    low.store.snapshot_piece(0, &mut piece);
    assert!(follower.install_piece(&mut SnapshotInstall::default(), start_index, &piece).is_err());
    let (key, mut entry, bytes) = (contents(&second, now).remove(0).0, Vec::new(), second.bytes());
    encode_header(&mut entry, now);
    encode_step(&mut entry, &Step { slot: Slot::for_key(&key), write: set(&key, b"short") });
    second.apply(start_index + 1, &entry, None).unwrap();
    assert!(second.bytes() < bytes, "the slot has not skipped the entry");
}
