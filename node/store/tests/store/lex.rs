//! Tests of ranges by names in sorted sets whose scores differ.

use std::collections::BTreeMap;

use proptest::collection::btree_map;
use proptest::prelude::*;
use scatterhoard_store::{
    Bounds, CollectionRead, CollectionWrite, Derivation, End, LexBound, MultiKeyWrite, Read, Reply,
    ScoreCondition, Selection, SortedSetRead, SortedSetWrite, Write,
};

use crate::partition::{Partition, slots_around};

const KEY: &[u8] = b"{z}from";
const TO: &[u8] = b"{z}to";
const ALL: Bounds<'_> = Bounds::Rank { first: 0, last: -1 };

fn of_set(op: SortedSetWrite<'_>) -> Write<'_> {
    Write::Collection { key: KEY, op: CollectionWrite::SortedSet { op } }
}

/// Each name is one byte.
fn filled(scores: &BTreeMap<u8, u8>) -> Partition {
    let members = scores.iter().map(|(name, &score)| (score.into(), std::slice::from_ref(name)));
    let (members, when) = (members.collect(), ScoreCondition::ALWAYS);
    let mut p = Partition::of(slots_around(KEY));
    p.write(of_set(SortedSetWrite::Add { members, when, counts_changed: false }));
    p
}

const fn between<'a>(min: &'a [u8], max: &'a [u8]) -> Bounds<'a> {
    Bounds::Lex { min: LexBound::Included { member: min }, max: LexBound::Included { member: max } }
}

const fn selection(bounds: Bounds<'_>, from: End) -> Selection<'_> {
    Selection { bounds, from, offset: 0, limit: -1 }
}

fn range(p: &Partition, key: &[u8], selection: Selection<'_>) -> Vec<u8> {
    let op = CollectionRead::SortedSet(SortedSetRead::Range { selection, with_scores: false });
    let Reply::Tuple(names) = p.read(key, Read::Collection { key, op }) else { panic!("a list") };
    names.iter().map(|it| if let Reply::Bulk(name) = it { name[0] } else { panic!() }).collect()
}

#[test]
fn only_the_unchecked_step_removes_a_member_outside_of_the_bounds() {
    let mut p = filled(&[(b'a', 3), (b'z', 1), (b'm', 2)].into());
    let remove = of_set(SortedSetWrite::RemoveRange { bounds: between(b"a", b"n") });
    assert_eq!(p.write(remove.with_checked_bounds().unwrap()), Reply::Int(0));
    assert_eq!(p.write(remove), Reply::Int(3));
}

proptest! {
    #[test]
    fn a_range_is_within_its_bounds_and_complete_if_the_names_are_in_order(
        mut scores in btree_map(any::<u8>(), 0..4_u8, 1..200),
        order in 0..3_u8,
        min: [u8; 1],
        max: [u8; 1],
        from in prop_oneof![Just(End::Front), Just(End::Back)],
    ) {
        scores.iter_mut().filter(|_| order < 2).for_each(|(name, score)| *score = name * order);
        let (mut p, bounds) = (filled(&scores), between(&min, &max));
        let is_inside = |name: &u8| (min[0]..=max[0]).contains(name);
        let mut selected = range(&p, KEY, selection(bounds, from));
        prop_assert!(selected.iter().all(is_inside));
        if from == End::Back {
            selected.reverse();
        }
        if order < 2 {
            prop_assert!(selected.iter().copied().eq(scores.keys().copied().filter(is_inside)));
        }

        let source = Box::new(Derivation::Range { key: KEY, selection: selection(bounds, from) });
        p.write(Write::MultiKey(MultiKeyWrite::Store { to: TO, source }).with_checked_bounds().unwrap());
        prop_assert_eq!(range(&p, TO, selection(ALL, End::Front)), selected);

        let removed = range(&p, KEY, selection(bounds, End::Front));
        let op = CollectionRead::SortedSet(SortedSetRead::CountRange { bounds });
        let count = p.read(KEY, Read::Collection { key: KEY, op }).into_owned();
        prop_assert_eq!(&count, &Reply::Int(removed.len() as i64));
        let mut kept = range(&p, KEY, selection(ALL, End::Front));
        kept.retain(|name| !removed.contains(name));
        let remove = of_set(SortedSetWrite::RemoveRange { bounds });
        prop_assert_eq!(p.write(remove.with_checked_bounds().unwrap()), count);
        prop_assert_eq!(range(&p, KEY, selection(ALL, End::Front)), kept);
    }
}
