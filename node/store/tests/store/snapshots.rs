//! Tests of snapshots that are taken while the store changes.

use proptest::prelude::*;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Content, CorruptSnapshot, EntryOptions, Expiry, LeaseToken, LookupMode, SetCondition, SetReply,
    SnapshotInstall, Store, Write,
};

use crate::partition::{Partition, SEED, VALUE_BYTES_MAX, contents, slots_around};
use crate::pending::{Queue, pending_contents};
use crate::properties::{Change, changes};
use crate::receiver::Receiver;

fn empty() -> Store {
    Store::new(SlotRange::ALL, SEED, VALUE_BYTES_MAX)
}

fn install(store: &mut Store, piece: &[u8]) -> Result<(), CorruptSnapshot> {
    store.install_piece(&mut SnapshotInstall::default(), 1, piece)
}

#[track_caller]
fn check_same(store: &mut Store, partition: &Partition) {
    store.run_active_expiry(usize::MAX);
    assert_eq!(store.stamp(), partition.store.stamp());
    assert_eq!(contents(store, partition.now), contents(&partition.store, partition.now));
    assert_eq!(
        pending_contents(store, partition.now),
        pending_contents(&partition.store, partition.now)
    );
    assert_eq!(store.usage(), store.recount());
}

#[track_caller]
fn finish(receiver: Receiver, partition: &mut Partition) {
    let mut store = receiver.complete(partition);
    check_same(&mut store, partition);
    // Both continue with the same versions, so either can lead.
    let (key, answer) = (&b"{tag}version"[..], SetReply::Version);
    let write = Write::Set {
        key,
        value: b"",
        expiry: Expiry::Clear,
        when: SetCondition::Always,
        reply: answer,
    };
    let (expected, mut replies) = (partition.write(write), Vec::new());
    let entry = partition.log.last().expect("it was logged");
    store.apply(partition.log.len() as u64, entry, Some(&mut replies)).expect("we wrote it");
    assert_eq!(replies, [expected]);
}

fn tagged(number: usize) -> Vec<u8> {
    format!("{{tag}}{number}").into_bytes()
}

#[test]
fn a_piece_that_is_newer_than_its_index_says_so() {
    let mut p = Partition::new();
    for key in [b"a", b"b", b"c"] {
        p.set(key, b"v");
    }
    let (mut piece, mut install) = (Vec::new(), SnapshotInstall::default());
    assert_eq!(p.store.snapshot_piece(0, &mut piece), None);
    empty().install_piece(&mut install, 1, &piece).unwrap();
    assert_eq!(install.newest_index(), 3);
}

#[test]
fn a_store_of_many_small_slots_comes_over_in_full_pieces() {
    let mut p = Partition::new();
    for number in 0..6000 {
        p.set_until(format!("k{number}").as_bytes(), &[7; 100], 1000 + number);
    }
    let mut receiver = Receiver::of(&p);
    let mut lengths = Vec::new();
    while receiver.position.is_some() {
        lengths.push(receiver.receive(&mut p));
    }
    assert!(lengths.iter().all(|&length| length <= 256 << 10), "{lengths:?}");
    assert!(lengths[..lengths.len() - 1].iter().all(|&length| length > 100 << 10), "{lengths:?}");
    p.set(b"after", b"v");
    finish(receiver, &mut p);
}

#[test]
fn a_long_slot_is_cut_and_a_long_value_is_not() {
    let mut p = Partition::new();
    for number in 0..40 {
        p.set(&tagged(number), &vec![7; if number == 3 { 700 << 10 } else { 60 << 10 }]);
    }
    let mut receiver = Receiver::of(&p);
    while receiver.position.is_some() {
        let length = receiver.receive(&mut p);
        assert!(length < (256 << 10) + (700 << 10), "{length}");
    }
    assert!(receiver.pieces > 8, "{}", receiver.pieces);
    finish(receiver, &mut p);
}

#[test]
fn a_rename_from_the_part_sent_to_the_part_that_is_not_loses_nothing() {
    let mut p = Partition::new();
    for number in 0..200 {
        p.set(&tagged(number), &[number as u8; 5000]);
    }
    let mut receiver = Receiver::of(&p);
    loop {
        receiver.receive(&mut p);
        // No writes after the last piece: their replay would hide what the pieces missed.
        if receiver.position.is_none() {
            break;
        }
        for number in (0..200).step_by(7) {
            let other = tagged((number + 100) % 200);
            p.write(Write::Append { key: &tagged(number), value: b"!" });
            p.write(Write::Rename { from: &tagged(number), to: &other, only_if_absent: false });
            p.write(Write::Copy { from: &other, to: &tagged(number), replace: true });
        }
    }
    finish(receiver, &mut p);
}

#[test]
fn the_transfer_of_a_slot_restarts_if_it_was_emptied() {
    let mut p = Partition::new();
    for number in 0..200 {
        p.set(&tagged(number), &[1; 5000]);
    }
    let (mut receiver, mut other) = (Receiver::of(&p), Receiver::of(&p));
    receiver.receive(&mut p);
    other.receive(&mut p);
    p.flush(SlotRange::ALL);
    finish(receiver, &mut p);
    for number in 150..152 {
        p.set(&tagged(number), &[2; 50]);
    }
    finish(other, &mut p);
}

#[test]
fn what_was_changed_is_sent_again_though_a_sweep_merged_its_bin() {
    let mut p = Partition::of(slots_around(b"tag"));
    for number in 0..3000 {
        match number % 8 {
            0 => p.set(&tagged(number), &[1; 300]),
            _ => p.set_until(&tagged(number), &[1; 300], 1000),
        };
    }
    let mut receiver = Receiver::of(&p);
    receiver.receive(&mut p);
    for number in (0..3000).step_by(8 * 12) {
        p.set(&tagged(number), b"changed");
    }
    p.wait(1000);
    p.stamp();
    assert_eq!(p.store.run_active_expiry(usize::MAX).keys_count, 3000 / 8 * 7);
    finish(receiver, &mut p);
}

#[test]
fn a_discarded_cursor_restarts_and_a_piece_may_be_requested_twice() {
    let mut p = Partition::new();
    for number in 0..300 {
        p.set(&tagged(number), &[1; 5000]);
    }
    let mut receiver = Receiver::of(&p);
    receiver.receive(&mut p);
    for number in 0..300 {
        p.set(&tagged(number * 2), &[2; 100]);
    }
    for _ in 0..100 {
        let _ = p.store.snapshot_piece(1 << 48, &mut Vec::new());
    }
    let again = receiver.position;
    receiver.receive(&mut p);
    p.write(Write::Delete { keys: vec![&tagged(4), &tagged(5)] });
    receiver.position = again;
    finish(receiver, &mut p);
}

/// Keys in three slots; the slot of the second is between the others.
fn keys_in_order() -> [Vec<u8>; 3] {
    let mut keys: Vec<_> = (0..3).map(|number| format!("key{number}").into_bytes()).collect();
    keys.sort_by_key(|key| Slot::for_key(key));
    keys.try_into().expect("there are three")
}

#[test]
fn a_write_to_a_slot_that_was_empty_when_it_was_passed_is_not_lost() {
    let [first, between, last] = keys_in_order();
    let mut p = Partition::new();
    p.set(&first, &[1; 150 << 10]);
    p.set(&last, &[1; 150 << 10]);
    let mut receiver = Receiver::of(&p);
    receiver.receive(&mut p);
    assert!(receiver.position.is_some());
    p.set(&between, b"written while the snapshot is sent");
    finish(receiver, &mut p);

    // The same before a slot that is split.
    let mut p = Partition::new();
    let tagged = |number: u8| [b"{", &last[..], b"}", &[number][..]].concat();
    (0..40).for_each(|number| {
        p.set(&tagged(number), &[1; 20_000]);
    });
    let mut receiver = Receiver::of(&p);
    receiver.receive(&mut p);
    p.set(&between, b"written while the snapshot is sent");
    finish(receiver, &mut p);
}

#[test]
fn both_receivers_restart_a_slot_that_is_emptied_and_filled_again() {
    let mut p = Partition::new();
    for number in 0..200 {
        p.set(&tagged(number), &[1; 5000]);
    }
    let (mut one, mut other) = (Receiver::of(&p), Receiver::of(&p));
    one.receive(&mut p);
    other.receive(&mut p);
    p.flush(SlotRange::ALL);
    for number in 200..400 {
        p.set(&tagged(number), &[2; 5000]);
    }
    other.receive(&mut p);
    finish(one, &mut p);
    finish(other, &mut p);
}

#[test]
fn a_sender_that_has_applied_less_takes_nothing_away_for_good() {
    let mut p = Partition::new();
    p.set(b"old", b"v");
    let mut behind = Partition::new();
    behind.set(b"old", b"v");
    p.set(b"new", b"v");
    // One leader sends half a snapshot. The next leader does not have the last log entry yet and sends a
    // whole one.
    let mut piece = Vec::new();
    p.store.snapshot_piece(0, &mut piece);
    let mut receiver = Receiver::of(&p);
    let installed = receiver.store.install_piece(&mut SnapshotInstall::default(), 2, &piece);
    installed.expect("we wrote it");
    let mut store = Receiver::with(receiver.store).complete(&mut behind);
    store.apply(2, &p.log[1], None).expect("we wrote it");
    check_same(&mut store, &p);
}

#[test]
fn garbage_is_an_error() {
    let mut p = Partition::new();
    p.set_until(b"k", b"v", 1000);
    let mut piece = Vec::new();
    assert_eq!(p.store.snapshot_piece(0, &mut piece), None);
    for length in 0..piece.len() {
        // The record of the partition ends at 34 bytes, where a valid snapshot could end too.
        let is_good = length == 1 || length == 34;
        assert_eq!(install(&mut empty(), &piece[..length]).is_ok(), is_good, "{length}");
    }
    for at in 0..piece.len() {
        piece[at] ^= 0x55;
        let _ = install(&mut empty(), &piece);
        piece[at] ^= 0x55;
    }
    let slots = SlotRange::new(0, 1).expect("a range");
    assert!(install(&mut Store::new(slots, SEED, 100), &piece).is_err());
    assert_eq!(p.store.snapshot_piece(u64::MAX, &mut piece), None);
}

#[test]
fn the_golden_bytes() {
    let mut p = Partition::new();
    p.set_until(b"k", b"v", 1000);
    let mut piece = Vec::new();
    p.store.snapshot_piece(0, &mut piece);
    let hex: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN);
}

const GOLDEN: &str = "\
    06000068e5cf8b0100000000402b7f5e0c000100000000000000000000000000000001cd1d010000\
    000000000003010000000000000000ffffffffffffffff01010500f153e86be5cf8b010000016b01\
    76000000000000";

#[test]
fn the_golden_bytes_of_what_few_slots_have() {
    let mut p = Partition::new();
    let entry_options =
        |tags| EntryOptions { expiry: Expiry::After(500), soft_ttl_ms: Some(300), tags };
    let (key, when) = (&b"k"[..], SetCondition::Always);
    let content = Content::Value(b"v");
    let answer = SetReply::Done;
    p.write(Write::SetWithOptions {
        key,
        content,
        options: entry_options(vec![b"t", b"u"]),
        when,
        reply: answer,
    });
    let content = Content::Negative;
    p.write(Write::SetWithOptions {
        key: b"{k}n",
        content,
        options: entry_options(vec![]),
        when,
        reply: answer,
    });
    let (token, wants) = (LeaseToken(77), LookupMode::Lease);
    p.write(Write::AcquireLease { key: b"{k}l", token, lease_ms: 1000, mode: wants });
    p.invalidate_tag(b"u");
    let mut piece = Vec::new();
    p.store.snapshot_piece(0, &mut piece);
    let hex: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN_OF_FEW);
}

const GOLDEN_OF_FEW: &str = "\
    06000068e5cf8b0100000300402b7f5e0c000400000000000000000000000000000001cd1d040000\
    000000000003010000000000000000ffffffffffffffff02030500f153f469e5cf8b01000021822c\
    69e5cf8b01000002000000000000002df9acf0853e03762269e7f1cef3e00d016b0176230500f153\
    f469e5cf8b01000009802c69e5cf8b010000047b6b7d6e0000000001047b6b7d6c4d000000000000\
    00e86be5cf8b0100000600000000000000012269e7f1cef3e00d0800000000000000012269e7f1ce\
    f3e00d0800000000000000";

#[derive(Clone, Debug)]
enum Event {
    Write(Change),
    Wait(u64),
    Flush,
    /// Adds to a row of a queue, or takes and confirms its next batch.
    Queue {
        row: i64,
        takes: bool,
    },
    Sweep(usize),
    /// The receiver with this number receives a piece, or starts as a replica that has this fraction of the
    /// log.
    Receive(usize, f64),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        30 => changes(120, 20_000).prop_map(Event::Write),
        4 => (0..400_u64).prop_map(Event::Wait),
        1 => (0..10_u32).prop_map(|dice| if dice == 0 { Event::Flush } else { Event::Wait(1) }),
        6 => (0..9_i64, proptest::bool::weighted(0.2))
            .prop_map(|(row, takes)| Event::Queue { row, takes }),
        2 => (0..30_usize).prop_map(Event::Sweep),
        5 => (0..3_usize, 0.0..1.0).prop_map(|(number, part)| Event::Receive(number, part)),
    ];
    proptest::collection::vec(event, 1..120)
}

/// A replica with an incomplete snapshot, after it has caught up from the log.
fn give_up(receiver: Receiver, applied: usize, partition: &Partition) -> Store {
    let mut store = receiver.store;
    for (at, entry) in partition.log.iter().enumerate().skip(applied) {
        store.apply(at as u64 + 1, entry, None).expect("we wrote it");
    }
    store
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn unlogged_writes_have_the_effect_of_logged_ones_and_are_in_snapshots(
        changes in prop::collection::vec((changes(8, 50), any::<bool>(), 0..500_u64), 1..60),
    ) {
        let [mut sole, mut logged] = [(); 2].map(|()| Partition::of(slots_around(b"tag")));
        let keys: Vec<_> = (0..8).map(tagged).collect();
        sole.stamp();
        for (change, is_sole, millis) in changes {
            sole.is_sole = is_sole;
            sole.wait(millis);
            logged.wait(millis);
            prop_assert_eq!(sole.write(change.with(&keys)), logged.write(change.with(&keys)));
        }
        check_same(&mut sole.store, &logged);
        sole.is_sole = false;
        finish(Receiver::of(&sole), &mut sole);
    }

    #[test]
    fn a_snapshot_sent_while_the_store_changes_makes_the_same_store_and_half_of_one_does_no_harm(
        events in events(),
    ) {
        let mut p = Partition::of(slots_around(b"tag"));
        let keys: Vec<_> = (0..120).map(tagged).collect();
        for (number, key) in keys.iter().enumerate() {
            p.set(key, &vec![number as u8; 9000]);
        }
        let mut queue = Queue::register(&mut p, b"{tag}q");
        let mut receivers: [Option<(Receiver, usize)>; 3] = [None, None, None];
        for event in events {
            match event {
                Event::Write(change) => { p.write(change.with(&keys)); }
                Event::Wait(millis) => p.wait(millis),
                Event::Flush => { p.flush(slots_around(b"tag")); }
                Event::Queue { row, takes: false } => { queue.add(&mut p, row, 1); }
                Event::Queue { takes: true, .. } => { queue.write_batch(&mut p); }
                Event::Sweep(budget) => {
                    p.store.run_active_expiry(budget);
                    for (receiver, _) in receivers.iter_mut().flatten() {
                        receiver.store.run_active_expiry(budget);
                    }
                }
                Event::Receive(number, part) => match &mut receivers[number] {
                    Some((receiver, _)) => { receiver.receive(&mut p); }
                    none => {
                        let applied = (p.log.len() as f64 * part) as usize;
                        *none = Some((Receiver::behind(&p, applied), applied));
                    }
                },
            }
        }
        p.stamp();
        for (number, (receiver, applied)) in receivers.into_iter().flatten().enumerate() {
            let is_given_up = number == 0 && receiver.position.is_some();
            let mut store = if is_given_up {
                give_up(receiver, applied, &p)
            } else {
                receiver.complete(&mut p)
            };
            check_same(&mut store, &p);
        }
    }
}
