//! Reads of many keys give the same results as reads of one key each.

use scatterhoard_ring::Slot;
use scatterhoard_store::{
    CollectionWrite, Overlay, PREFETCH_KEYS_MAX, Read, Reply, SetWrite, Write,
};

use crate::partition::{Partition, set};

/// Enough for several buckets in one slot, and for keys with equal tags in a bucket.
const KEYS_COUNT: usize = 600;

/// Keys with this prefix that in turn have a string, have a set, have expired, and are missing.
fn filled(prefix: &str) -> (Partition, Vec<Vec<u8>>) {
    let mut partition = Partition::new();
    let keys: Vec<_> = (0..KEYS_COUNT).map(|it| format!("{prefix}{it}").into_bytes()).collect();
    for [string, members, expired, _missing] in keys.as_chunks().0 {
        partition.set(string, string);
        let op = CollectionWrite::Set { op: SetWrite::Add { members: vec![b"member"] } };
        partition.write(Write::Collection { key: members, op });
        partition.set_until(expired, b"value", 10);
    }
    partition.wait(5000);
    (partition, keys)
}

fn check<'s>(keys: &[Vec<u8>], read: impl Fn(&Read<'_>) -> Reply<'s>) {
    for count in [1, 2, PREFETCH_KEYS_MAX, PREFETCH_KEYS_MAX + 1, KEYS_COUNT + 5] {
        let keys: Vec<_> = keys.iter().map(Vec::as_slice).cycle().take(count).collect();
        let values = keys.iter().map(|key| read(&Read::Get { key }));
        let values = values.map(|value| if value.is_error() { Reply::Nil } else { value });
        assert_eq!(read(&Read::GetMany { keys: keys.clone() }), Reply::Array(values.collect()));
        let existing = keys.iter().filter(|key| read(&Read::Type { key }) != Reply::Status("none"));
        let existing = Reply::Int(existing.count().try_into().expect("few keys"));
        assert_eq!(read(&Read::Exists { keys: keys.clone() }), existing);
        assert_eq!(read(&Read::Touch { keys }), existing);
    }
}

#[test]
fn many_keys_are_found_in_a_slot_in_a_store_and_in_an_overlay() {
    let (Partition { store, now, .. }, keys) = filled("{tag}");
    check(&keys, |read| store.read(Slot::for_key(b"tag"), read, now));

    let (Partition { store, now, .. }, keys) = filled("key");
    check(&keys, |read| store.read_across_slots(read, now));

    let mut overlay = Overlay::new(&store, now);
    for (step, key) in keys.iter().step_by(3).enumerate() {
        let write =
            if step % 5 == 0 { Write::Delete { keys: vec![key] } } else { set(key, b"new") };
        overlay.prepare(&store, key, &write);
        overlay.write(&write, step);
    }
    check(&keys, |read| overlay.read(&store, read));
}

#[test]
fn mget_and_touch_record_uses_and_exists_does_not() {
    let (Partition { store, now, .. }, keys) = filled("key");
    let idle_secs_after = |no_touch, read: Read<'_>, key| {
        store.untouched_if(no_touch, || drop(store.read_across_slots(&read, now)));
        store.read_across_slots(&Read::IdleTime { key }, now)
    };
    let [first, second] = [&keys[0][..], &keys[4]];
    let twice = |key| vec![key, key];
    assert_eq!(idle_secs_after(false, Read::Exists { keys: twice(first) }, first), Reply::Int(5));
    assert_eq!(idle_secs_after(true, Read::GetMany { keys: twice(first) }, first), Reply::Int(5));
    assert_eq!(idle_secs_after(false, Read::GetMany { keys: twice(first) }, first), Reply::Int(0));
    assert_eq!(idle_secs_after(true, Read::Touch { keys: twice(second) }, second), Reply::Int(0));
}
