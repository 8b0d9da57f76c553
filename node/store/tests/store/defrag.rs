//! Defragmentation moves every allocation that is not shared, in slices, and changes nothing else.

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_ring::Slot;
use scatterhoard_store::{
    CollectionWrite, DefragCounts, DefragCursor, NewStreamId, Store, StreamWrite, Write,
};

use crate::collections::{KEYS, change, filled};
use crate::partition::{Partition, contents, keys};
use crate::receiver::Receiver;

const STRINGS_COUNT: usize = 500;

/// Strings with and without a deadline, and a large collection of each type.
fn of_all_types() -> Partition {
    let mut p = filled(3000);
    for number in 0..STRINGS_COUNT {
        let (key, value) = (format!("{{c}}{number}"), vec![b'v'; number]);
        match number % 3 {
            0 => p.set_until(key.as_bytes(), &value, 1000 + number as u64),
            _ => p.set(key.as_bytes(), &value),
        };
    }
    let entry = |_| {
        let (id, fields) = (NewStreamId::Automatic, vec![&b"name"[..], b"value"]);
        let op = StreamWrite::Add { id, fields, trim: None, only_if_exists: false };
        Write::Collection { key: b"{c}stream", op: CollectionWrite::Stream { op } }
    };
    p.write_all((0..3000).map(entry).collect());
    p
}

/// Moves everything. Returns the counts of each slice.
fn pass(store: &mut Store, budget: usize) -> Vec<DefragCounts> {
    let (mut next, mut slices) = (Some(DefragCursor::default()), Vec::new());
    while let Some(cursor) = next {
        let mut counts = DefragCounts::default();
        next = store.defragment(cursor, budget, &mut counts, &mut |_| true);
        slices.push(counts);
    }
    slices
}

fn addresses(store: &mut Store) -> Vec<usize> {
    let (mut addresses, mut counts) = (Vec::new(), DefragCounts::default());
    store.defragment(DefragCursor::default(), usize::MAX, &mut counts, &mut |allocation| {
        addresses.push(allocation.address());
        false
    });
    assert_eq!((counts.moved_count, counts.kept_count), (0, addresses.len() as u64));
    addresses
}

#[test]
fn a_pass_moves_each_allocation_in_slices_of_any_size() {
    let mut p = of_all_types();
    let (expected, usage) = (contents(&p.store, p.now), p.store.usage());
    for budget in [0, 1, 100, 1000] {
        let before = addresses(&mut p.store);
        let slices = pass(&mut p.store, budget);
        let after = addresses(&mut p.store);
        // No leaf is larger than a kilobyte.
        assert!(before.len() > usage.bytes / 1024 && after.len() == before.len());
        assert!(before.iter().zip(&after).all(|(old, new)| old != new), "budget {budget}");
        assert!(slices.iter().all(|it| it.moved_count <= budget as u64 + 16), "budget {budget}");
        let keys_count: u64 = slices.iter().map(|it| it.moved_keys_count).sum();
        assert_eq!(keys_count, usage.keys_count as u64);
        assert_eq!((p.store.usage(), p.store.recount()), (usage, usage));
        assert!(contents(&p.store, p.now) == expected);
    }
}

#[test]
fn the_nodes_that_a_long_read_shares_stay_until_it_ends() {
    let mut p = filled(8000);
    let all_count = addresses(&mut p.store).len();
    let reads = KEYS.map(|key| p.store.value_type(key, p.now).unwrap().read_all(key));
    let detached = reads.each_ref().map(|read| p.store.detach(read, p.now));
    // The vectors of the slot and of its bucket, and the items with their boxes.
    assert_eq!(addresses(&mut p.store).len(), 3 + 2 * KEYS.len());
    pass(&mut p.store, 100);
    for ((key, read), detached) in KEYS.iter().zip(&reads).zip(&detached) {
        assert!(detached.read(read).0 == p.store.read(Slot::for_key(key), read, p.now));
    }
    drop(detached);
    assert_eq!(addresses(&mut p.store).len(), all_count);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn moves_between_writes_and_pieces_of_a_snapshot_have_no_effect(
        steps in vec(((0..20_u8, 0..4000_u32, 1..300_u32), 0..3000_usize, any::<u64>()), 30),
    ) {
        let (mut moved, mut unmoved) = (of_all_types(), of_all_types());
        let mut receivers = [Receiver::of(&moved), Receiver::of(&unmoved)];
        let (mut cursors, mut counts) = ([DefragCursor::default(); 2], DefragCounts::default());
        for (changed, budget, mut bits) in steps {
            for (p, receiver) in [&mut moved, &mut unmoved].into_iter().zip(&mut receivers) {
                receiver.receive(p);
                change(p, changed);
            }
            let stores = [&mut moved.store, &mut receivers[0].store];
            for (store, cursor) in stores.into_iter().zip(&mut cursors) {
                let next = store.defragment(*cursor, budget, &mut counts, &mut |_| {
                    bits = bits.rotate_left(1);
                    bits & 1 == 1
                });
                *cursor = next.unwrap_or_default();
            }
        }
        prop_assert!(counts.moved_count > 0);
        let ([receiver, _], now) = (receivers, moved.now);
        let (received, expected) = (receiver.complete(&mut moved), contents(&unmoved.store, now));
        prop_assert!(contents(&moved.store, now) == expected);
        prop_assert!(contents(&received, now) == expected);
        prop_assert!(keys(&moved.store, now) == keys(&unmoved.store, now));
        prop_assert_eq!(moved.store.usage(), unmoved.store.usage());
        prop_assert_eq!(moved.store.usage(), moved.store.recount());
    }
}
