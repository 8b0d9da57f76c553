//! Tests of sorted sets with long members, which are stored once in memory and twice in snapshots.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_ring::Slot;
use scatterhoard_store::{
    Bounds, CollectionRead, CollectionWrite, Derivation, ElementScan, End, LexBound, MultiKeyWrite,
    Overlay, Read, ReplaceCause, Reply, ScoreCondition, Selection, SortedSetRead, SortedSetWrite,
    Store, Write,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::partition::{Partition, SEED, contents, slots_around};
use crate::receiver::Receiver;

const KEY: &[u8] = b"{c}sorted";
const OTHER: &[u8] = b"{c}other";

type Member = (u32, Vec<u8>);

fn partition() -> Partition {
    Partition::of(slots_around(KEY))
}

const fn sorted(op: SortedSetWrite<'_>) -> Write<'_> {
    Write::Collection { key: KEY, op: CollectionWrite::SortedSet { op } }
}

fn add(members: &[Member]) -> Write<'_> {
    let members = members.iter().map(|(score, name)| (f64::from(*score), &name[..])).collect();
    sorted(SortedSetWrite::Add { members, when: ScoreCondition::ALWAYS, counts_changed: false })
}

fn remove(members: &[Member]) -> Write<'_> {
    sorted(SortedSetWrite::Remove { members: members.iter().map(|it| &it.1[..]).collect() })
}

fn read(p: &Partition, op: SortedSetRead<'_>) -> Reply<'static> {
    p.read(KEY, Read::Collection { key: KEY, op: CollectionRead::SortedSet(op) }).into_owned()
}

const fn selection(bounds: Bounds<'_>, from: End) -> Selection<'_> {
    Selection { bounds, from, offset: 0, limit: -1 }
}

const ALL: Bounds<'_> = Bounds::Rank { first: 0, last: -1 };

fn store_all(to: &'static [u8]) -> Write<'static> {
    let source = Box::new(Derivation::Range { key: KEY, selection: selection(ALL, End::Front) });
    Write::MultiKey(MultiKeyWrite::Store { to, source })
}

fn range(p: &Partition, bounds: Bounds<'_>, from: End) -> Vec<Vec<u8>> {
    fn texts(reply: &Reply<'_>) -> Vec<Vec<u8>> {
        match reply {
            Reply::Tuple(items) => items.iter().flat_map(texts).collect(),
            Reply::Packed(list) => list.items().flat_map(|item| texts(&item)).collect(),
            Reply::Bulk(bytes) => vec![bytes.to_vec()],
            other => panic!("unexpected reply {other:?}"),
        }
    }
    texts(&read(p, SortedSetRead::Range { selection: selection(bounds, from), with_scores: false }))
}

fn memory(store: &Store, p: &Partition, key: &[u8]) -> usize {
    let reply = store.read(Slot::for_key(key), &Read::MemoryUsage { key }, p.now);
    let Reply::Int(bytes) = reply else { panic!("it exists") };
    bytes as usize
}

/// Names of one length differ only at their end.
fn name(number: u32, length: usize) -> Vec<u8> {
    format!("{number:x>length$}").into_bytes()
}

/// Names of all lengths. Some are prefixes of others, and some have the form of a reference in the index.
fn mixed_name(number: u32) -> Vec<u8> {
    match number % 8 {
        0 => name(number, 10),
        1 => [&[0xff, 0][..], &name(number, 12)].concat(),
        2 => name(number, 188 + number as usize / 8 % 8),
        3 => vec![b'x'; number as usize / 4],
        4 | 5 => name(number, 300),
        6 => name(number, 1000),
        _ => name(number, 100 + number as usize % 900),
    }
}

fn mixed(numbers: std::ops::Range<u32>, scores_count: u32) -> Vec<Member> {
    numbers.map(|number| (number / 3 % scores_count, mixed_name(number))).collect()
}

/// Two long names with the same place in the order of hashes.
fn colliding_names() -> [Vec<u8>; 2] {
    let mut seen = BTreeMap::new();
    let hash = |number| xxh3_64_with_seed(&name(number, 200), SEED) >> 33;
    let pair = (0..).find_map(|number| Some([seen.insert(hash(number), number)?, number]));
    pair.expect("there are more names than hashes").map(|number| name(number, 200))
}

fn pieces(store: &mut Store) -> Vec<Vec<u8>> {
    let mut pieces = Vec::new();
    let mut position = Some(0);
    while let Some(at) = position {
        let mut piece = Vec::new();
        position = store.snapshot_piece(at, &mut piece);
        pieces.push(piece);
    }
    pieces
}

/// The bytes per member in Redis 8.8 are its `used_memory` for 5,000 members.
#[test]
fn long_members_need_little_more_memory_than_in_redis() {
    const COUNT: u32 = 2000;
    let mut ratios = Vec::new();
    for (length, redis_bytes) in [
        (200, 298),
        (215, 298),
        (280, 361),
        (340, 425),
        (400, 489),
        (470, 570),
        (600, 697),
        (720, 825),
        (850, 955),
        (980, 1113),
        (1100, 1305),
        (4000, 4125),
    ] {
        let members: Vec<_> = (0..2 * COUNT)
            .map(|it| (1_798_711_200 + it * 7919 % 10_007, name(it, length)))
            .collect();
        let (first, later) = members.split_at(COUNT as usize);
        let mut p = partition();
        p.write_all(first.chunks(1).map(add).collect());
        let added = memory(&p.store, &p, KEY);
        for member in later.chunks(1) {
            p.write_all(vec![
                add(member),
                sorted(SortedSetWrite::Pop { end: End::Front, count: None }),
            ]);
        }
        let copy = Receiver::of(&p).complete(&mut p);
        assert_eq!(p.write(store_all(OTHER)), Reply::Int(COUNT.into()));
        let [replaced, stored] = [KEY, OTHER].map(|key| memory(&p.store, &p, key));
        let percents = [added, replaced, memory(&copy, &p, KEY), stored]
            .map(|bytes| (100 * bytes).div_ceil(COUNT as usize * redis_bytes));
        ratios.push((length, percents));
    }
    println!("{ratios:?}");
    assert!(ratios.iter().flat_map(|it| it.1).all(|percent| percent <= 115), "{ratios:?}");
}

/// The digests are from a store without references. The small set is sent as one item, the large one in pieces.
#[test]
fn snapshots_dumps_and_scans_are_those_of_earlier_releases() {
    let digests = [20, 3000].map(|count| {
        let mut p = partition();
        p.write(add(&mixed(0..count, 5)));
        p.write(add(&colliding_names().map(|name| (1, name))));
        p.write(remove(&mixed(5..9, 1)));
        let snapshot = xxh3_64(&pieces(&mut p.store).concat());
        let image = Overlay::new(&p.store, p.now).moved_value(&p.store, KEY).expect("it exists");
        let image = image.into_image(usize::MAX).expect("it has no limit");
        let scan = ElementScan { cursor: 0, count: 500, pattern: None, with_values: true };
        let replies = [read(&p, SortedSetRead::Scan(scan)), p.read(KEY, Read::Dump { key: KEY })];
        [snapshot, xxh3_64(&image), xxh3_64(format!("{replies:?}").as_bytes())]
    });
    let expected = [
        [0x7e9a_3740_5990_1be8, 0x171d_e2be_5545_d2e0, 0xa62a_e255_193a_390a],
        [0x5bb4_068a_d139_8846, 0xebe5_9bbf_ac83_f9a5, 0x7cf5_f7da_521f_681b],
    ];
    assert_eq!(digests, expected);
}

#[test]
fn short_members_need_no_memory_for_references() {
    for (length, bytes_max) in [(10, 49), (14, 62), (100, 299)] {
        let members: Vec<_> = (0..3000).map(|it| (it % 100, name(it, length))).collect();
        let mut p = partition();
        p.write(add(&members));
        assert!(memory(&p.store, &p, KEY) <= 3000 * bytes_max, "{length}");
    }
}

#[test]
fn long_members_with_equal_hashes_and_scores_stay_apart() {
    let mut pair = colliding_names().map(|name| (0, name));
    for _ in 0..2 {
        let mut p = partition();
        p.write(add(&mixed(0..1000, 1)));
        let mut expected = range(&p, ALL, End::Front);
        p.write(add(&pair[..1]));
        let mut receiver = Receiver::of(&p);
        receiver.receive(&mut p);
        p.write(add(&pair[1..]));
        expected.extend(pair.iter().map(|it| it.1.clone()));
        expected.sort();
        assert!(range(&p, ALL, End::Front) == expected);
        assert!(contents(&receiver.complete(&mut p), p.now) == contents(&p.store, p.now));
        assert_eq!(p.write(remove(&pair[..1])), Reply::Int(1));
        expected.retain(|name| *name != pair[0].1);
        assert!(range(&p, ALL, End::Front) == expected);
        pair.reverse();
    }
}

#[test]
fn the_size_of_an_image_is_not_underestimated() {
    let mut p = partition();
    p.write(add(&Vec::from_iter((0..100).map(|it| (it, name(it, 1000))))));
    let overlay = Overlay::new(&p.store, p.now);
    let image = |bytes_max| overlay.moved_value(&p.store, KEY)?.into_image(bytes_max);
    let bytes = image(usize::MAX).unwrap().len();
    assert!((bytes..bytes * 5 / 4).contains(&overlay.moved_bytes(&p.store, KEY).unwrap()));
    assert_eq!(image(bytes - 1), None);
}

/// The members in their order.
fn ranked(model: &BTreeMap<Vec<u8>, u32>) -> Vec<Vec<u8>> {
    let mut members: Vec<_> = model.iter().map(|(name, score)| (score, name)).collect();
    members.sort();
    members.into_iter().map(|it| it.1.clone()).collect()
}

fn change(
    p: &mut Partition,
    model: &mut BTreeMap<Vec<u8>, u32>,
    scores_count: u32,
    (kind, first, count): (u8, u32, u32),
) {
    let mut members = mixed(first..first + count, scores_count);
    let mut remove_ranked = |start: usize, count: u32| {
        ranked(model).iter().skip(start).take(count as usize).for_each(|it| _ = model.remove(it));
    };
    match kind {
        0 => {
            let last = i64::from(first + count - 1);
            let first = i64::from(first);
            p.write(sorted(SortedSetWrite::RemoveRange { bounds: Bounds::Rank { first, last } }));
            remove_ranked(first as usize, count);
        }
        1 => {
            p.write(sorted(SortedSetWrite::Pop { end: End::Front, count: Some(count.into()) }));
            remove_ranked(0, count);
        }
        2 => {
            p.write(remove(&members));
            members.iter().for_each(|it| _ = model.remove(&it.1));
        }
        3 => drop(p.write(store_all(KEY))),
        4 => {
            p.write(Write::Copy { from: KEY, to: OTHER, replace: true });
        }
        5 => {
            let value = Overlay::new(&p.store, p.now).moved_value(&p.store, KEY);
            if let Some(image) = value.and_then(|it| it.into_image(usize::MAX)) {
                p.write(Write::Replace { cause: ReplaceCause::Move, key: KEY, image: &image });
            }
        }
        _ => {
            members.iter_mut().for_each(|it| it.0 = (it.0 + count) % scores_count);
            p.write(add(&members));
            model.extend(members.into_iter().map(|(score, name)| (name, score)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_sorted_set_of_mixed_members_acts_as_its_model_also_during_its_snapshot(
        start_count in prop_oneof![1..3_u32, Just(2500)],
        scores_count in prop_oneof![Just(1), Just(3), Just(1000_u32)],
        changes in vec((0..10_u8, 0..3000_u32, prop_oneof![1..4_u32, 1..300_u32]), 20),
    ) {
        let mut p = partition();
        let mut model = BTreeMap::new();
        change(&mut p, &mut model, scores_count, (u8::MAX, 0, start_count));
        let mut receiver = Receiver::of(&p);
        for changed in changes {
            receiver.receive(&mut p);
            change(&mut p, &mut model, scores_count, changed);
            let expected = ranked(&model);
            prop_assert!(range(&p, ALL, End::Front) == expected);
            let member = &mixed_name(changed.1);
            let rank = expected.iter().position(|it| it == member).map_or(Reply::Nil, |it| Reply::Int(it as i64));
            prop_assert_eq!(read(&p, SortedSetRead::Rank { member, from: End::Front, with_score: false }), rank);
            if scores_count == 1 {
                let last = &mixed_name(changed.2);
                let min = LexBound::Excluded { member };
                let max = LexBound::Included { member: last };
                let inside = expected.iter().rev().filter(|it| member < *it && *it <= last);
                let found = range(&p, Bounds::CheckedLex { min, max }, End::Back);
                prop_assert!(found.iter().eq(inside));
            }
        }
        let mut copy = receiver.complete(&mut p);
        prop_assert!(contents(&copy, p.now) == contents(&p.store, p.now));
        for store in [&mut copy, &mut p.store] {
            store.run_active_expiry(usize::MAX);
            prop_assert_eq!((store.usage(), store.garbage_bytes()), (store.recount(), 0));
        }
    }
}
