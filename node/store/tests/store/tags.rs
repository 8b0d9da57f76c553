//! The index of tags: an invalidation reaches every value with its tag, and visits few other slots.

use std::collections::BTreeMap;

use proptest::prelude::*;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Content, EntryOptions, Expiry, Read, Reply, SetCondition, SetReply, Store, Write, visits_count,
};

use crate::partition::{Partition, slots_around};
use crate::receiver::Receiver;

fn tagged<'a>(key: &'a [u8], tags: Vec<&'a [u8]>) -> Write<'a> {
    let options = EntryOptions { expiry: Expiry::Clear, soft_ttl_ms: None, tags };
    let content = Content::Value(b"v");
    Write::SetWithOptions {
        key,
        content,
        options,
        when: SetCondition::Always,
        reply: SetReply::Done,
    }
}

fn name(prefix: &str, number: usize) -> Vec<u8> {
    format!("{prefix}{number}").into_bytes()
}

/// Each key is its own tag.
fn fill(p: &mut Partition, prefix: &str, count: usize) {
    let keys = Vec::from_iter((0..count).map(|number| name(prefix, number)));
    p.write_all(keys.iter().map(|key| tagged(key, vec![key])).collect());
}

/// Invalidates the tags of these keys, and returns the mean number of visited slots.
fn invalidate(p: &mut Partition, prefix: &str, numbers: std::ops::Range<usize>) -> usize {
    let mut visits = 0;
    for key in numbers.clone().map(|number| name(prefix, number)) {
        assert!(p.get(&key).is_some());
        let before = visits_count();
        p.invalidate_tag(&key);
        visits += visits_count() - before;
        assert_eq!(p.get(&key), None);
    }
    visits / numbers.len()
}

#[test]
fn an_invalidation_visits_few_slots_also_after_a_snapshot_and_a_reshape() {
    let mut p = Partition::new();
    fill(&mut p, "k", 100_000);
    assert!(invalidate(&mut p, "k", 0..100) < 60);
    p.store = Receiver::of(&p).complete(&mut p);
    assert!(invalidate(&mut p, "k", 100..200) < 60);
    p.stamp();
    p.log.push(Vec::new());
    p.store = Store::from_parents(SlotRange::ALL, p.log.len() as u64, &mut [&mut p.store]);
    invalidate(&mut p, "k", 200..456);
    assert!(invalidate(&mut p, "k", 456..556) < 60);
    let stats = p.store.run_active_expiry(usize::MAX);
    assert_eq!((stats.keys_count, p.store.keys_count()), (556, 100_000 - 556));
    assert!(stats.examined_count < 20 * 556, "only slots with stale values are swept: {stats:?}");
}

#[test]
fn a_slot_with_many_tags_is_swept_only_for_its_own_and_freed_in_slices() {
    let mut p = Partition::new();
    fill(&mut p, "{one}", 20_000);
    p.invalidate_tag(b"another tag");
    assert!(!p.store.may_reclaim());
    invalidate(&mut p, "{one}", 19_900..20_000);
    invalidate(&mut p, "{one}", 0..100);
    p.flush(SlotRange::ALL);
    let rounds_count = (0..).take_while(|_| !p.store.run_active_expiry(1000).is_done).count();
    assert!(rounds_count >= 38, "{rounds_count}");
    assert_eq!(p.store.garbage_bytes(), 0);
}

#[test]
fn the_index_counts_as_memory_for_each_distinct_tag_of_a_slot() {
    let bytes_with = |tags_count: usize| {
        let mut p = Partition::new();
        for number in 0..1000 {
            p.write(tagged(&name("{one}", number), vec![&name("t", number % tags_count)]));
        }
        p.store.bytes()
    };
    assert_eq!(bytes_with(1000) - bytes_with(500), 500 * 16);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Few slots and many changes, so that the filters are built again many times.
    #[test]
    fn an_invalidation_removes_exactly_the_values_with_its_tag(
        steps in prop::collection::vec((0..40_u8, 0..60_usize, prop::collection::vec(0..300_usize, 0..4)), 1500),
    ) {
        let slots = slots_around(b"one");
        let keys = (0..).map(|number| name("k", number));
        let keys = Vec::from_iter(keys.filter(|key| slots.contains(Slot::for_key(key))).take(60));
        let mut p = Partition::of(slots);
        let mut model = BTreeMap::new();
        for (kind, number, tags) in steps {
            let key = &keys[number][..];
            let names = Vec::from_iter(tags.iter().map(|&it| name("t", it)));
            let names = Vec::from_iter(names.iter().map(Vec::as_slice));
            match kind {
                0 => p.store = Receiver::of(&p).complete(&mut p),
                1..4 => drop(p.store.run_active_expiry(number + 1)),
                4..7 => {
                    p.write(Write::Delete { keys: vec![key] });
                    model.remove(key);
                }
                7..12 => {
                    p.write(Write::SetTags { key, tags: names });
                    model.entry(key).and_modify(|it| *it = tags);
                }
                12..18 => {
                    let Some(&tag) = model.get(key).and_then(|it| it.last()) else { continue };
                    p.invalidate_tag(&name("t", tag));
                    model.retain(|_, tags| !tags.contains(&tag));
                    for key in &keys {
                        let exists = Reply::Int(model.contains_key(&key[..]).into());
                        prop_assert_eq!(p.read(key, Read::Exists { keys: vec![key] }), exists);
                    }
                    prop_assert_eq!(p.store.usage(), p.store.recount());
                }
                _ => {
                    p.write(tagged(key, names));
                    model.insert(key, tags);
                }
            }
        }
    }
}
