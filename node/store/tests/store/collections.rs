//! Tests of large collections: snapshots during writes, expiry of fields, freeing in slices, and memory.
//! The replies of the commands are compared with those of Redis in the differential tests.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_ring::Slot;
use scatterhoard_store::{
    Bounds, CollectionRead, CollectionWrite, ElementScan, End, ExpireCondition, Expiry, HashRead,
    HashWrite, ListWrite, OpError, Overlay, Read, Removal, RemovalCause, Reply, Sample,
    ScoreCondition, SetRead, SetWrite, SortedSetWrite, Write,
};

use crate::partition::{Partition, contents, slots_around};
use crate::receiver::Receiver;

const HASH: &[u8] = b"{c}hash";
const LIST: &[u8] = b"{c}list";
const SET: &[u8] = b"{c}set";
const SORTED: &[u8] = b"{c}sorted";
pub(crate) const KEYS: [&[u8]; 4] = [HASH, LIST, SET, SORTED];

fn partition() -> Partition {
    Partition::of(slots_around(HASH))
}

fn names(numbers: impl Iterator<Item = u32>) -> Vec<Vec<u8>> {
    numbers.map(|number| format!("element:{number:020}").into_bytes()).collect()
}

fn slices(names: &[Vec<u8>]) -> Vec<&[u8]> {
    names.iter().map(Vec::as_slice).collect()
}

fn hash(op: HashWrite<'_>) -> Write<'_> {
    Write::Collection { key: HASH, op: CollectionWrite::Hash { op } }
}

fn list(op: ListWrite<'_>) -> Write<'_> {
    Write::Collection { key: LIST, op: CollectionWrite::List { op } }
}

fn set(op: SetWrite<'_>) -> Write<'_> {
    Write::Collection { key: SET, op: CollectionWrite::Set { op } }
}

fn sorted(op: SortedSetWrite<'_>) -> Write<'_> {
    Write::Collection { key: SORTED, op: CollectionWrite::SortedSet { op } }
}

/// Writes that add these elements to each of [`KEYS`].
fn additions(names: &[Vec<u8>], score: f64) -> Vec<Write<'_>> {
    let members = slices(names).into_iter().map(|name| (score, name)).collect();
    vec![
        hash(HashWrite::Set {
            pairs: slices(names).into_iter().map(|name| (name, name)).collect(),
        }),
        list(ListWrite::Push { end: End::Back, values: slices(names), only_if_exists: false }),
        set(SetWrite::Add { members: slices(names) }),
        sorted(SortedSetWrite::Add {
            members,
            when: ScoreCondition::ALWAYS,
            counts_changed: false,
        }),
    ]
}

pub(crate) fn filled(count: u32) -> Partition {
    let mut p = partition();
    p.write_all(additions(&names(0..count), 0.0));
    p
}

fn expire_fields(names: &[Vec<u8>], millis: u64) -> Write<'_> {
    hash(HashWrite::Expire {
        fields: slices(names),
        expiry: Expiry::After(millis),
        when: ExpireCondition::Always,
    })
}

fn read_hash(p: &Partition, op: HashRead<'_>) -> Reply<'static> {
    p.read(HASH, Read::Collection { key: HASH, op: CollectionRead::Hash(op) }).into_owned()
}

/// Applies one of many kinds of changes to a run of elements.
pub(crate) fn change(p: &mut Partition, (kind, first, count): (u8, u32, u32)) {
    let (names, [key, other]) =
        (names(first..first + count), [first, count].map(|it| KEYS[it as usize % 4]));
    let (first, last) = (i64::from(first), i64::from(first + count));
    let writes = match kind {
        0..=5 => additions(&names, f64::from(count)),
        6..=8 => vec![
            hash(HashWrite::Delete { fields: slices(&names) }),
            list(ListWrite::Pop { end: End::Front, count: Some(count.into()) }),
            set(SetWrite::Pop { count: Some(count.into()), nonce: 1 }),
            sorted(SortedSetWrite::RemoveRange { bounds: Bounds::Rank { first, last } }),
        ],
        9 | 10 => vec![
            list(ListWrite::Push {
                end: End::Front,
                values: slices(&names),
                only_if_exists: false,
            }),
            list(ListWrite::Set { index: first, value: b"changed" }),
            sorted(SortedSetWrite::Pop { end: End::Back, count: None }),
        ],
        11 | 12 => vec![expire_fields(&names, count.into())],
        13 => vec![list(ListWrite::Trim { first: count.into(), last: -first })],
        14 => vec![Write::Expire {
            key,
            expiry: Expiry::After(count.into()),
            when: ExpireCondition::Always,
        }],
        15 => vec![Write::Rename { from: key, to: b"{c}renamed", only_if_absent: false }],
        16 => vec![Write::Copy { from: b"{c}renamed", to: other, replace: true }],
        17 => vec![Write::Delete { keys: vec![key] }],
        _ => Vec::new(),
    };
    p.wait(30);
    p.write_all(writes);
    p.store.run_active_expiry(count as usize);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Only the sender runs active expiry, so this also shows that its timing has no effect.
    #[test]
    fn a_collection_that_changes_during_its_snapshot_is_equal_on_both_replicas(
        changes in vec(vec((0..20_u8, 0..9000_u32, 1..300_u32), 0..4), 30),
    ) {
        let mut p = filled(8000);
        let mut receiver = Receiver::of(&p);
        for between_pieces in changes {
            receiver.receive(&mut p);
            between_pieces.into_iter().for_each(|it| change(&mut p, it));
        }
        let mut store = receiver.complete(&mut p);
        prop_assert!(contents(&store, p.now) == contents(&p.store, p.now));
        for store in [&mut store, &mut p.store] {
            store.run_active_expiry(usize::MAX);
            prop_assert_eq!((store.usage(), store.garbage_bytes()), (store.recount(), 0));
        }
    }
}

#[test]
fn large_collections_are_sent_in_pieces_even_if_they_grow_faster_than_that() {
    let mut p = filled(30_000);
    let mut receiver = Receiver::of(&p);
    for first in (30_000..).step_by(5000).take(200) {
        if receiver.receive(&mut p) == 0 {
            break;
        }
        let names = names(first..first + 5000);
        p.write(list(ListWrite::Push {
            end: End::Back,
            values: slices(&names),
            only_if_exists: false,
        }));
    }
    assert_eq!(receiver.position, None);
    assert!(receiver.pieces > 20, "{}", receiver.pieces);
    assert!(contents(&receiver.complete(&mut p), p.now) == contents(&p.store, p.now));

    let mut receiver = Receiver::of(&p);
    while receiver.position.is_some() {
        assert!(receiver.receive(&mut p) < 256 << 10);
    }
}

#[test]
fn a_snapshot_ends_while_large_collections_are_renamed_between_all_pieces() {
    const OTHER: &[u8] = b"{c}other";
    let to_and_fro: [&[_]; 2] = [&[(LIST, OTHER)], &[(OTHER, LIST)]];
    let swaps: [&[_]; 2] = [&[(HASH, OTHER), (SORTED, HASH), (OTHER, SORTED)]; 2];
    for renames in [to_and_fro, swaps] {
        let mut p = filled(100_000);
        let mut receiver = Receiver::of(&p);
        for renames in renames.into_iter().cycle().take(300) {
            receiver.receive(&mut p);
            for &(from, to) in renames {
                assert_eq!(p.write(Write::Rename { from, to, only_if_absent: false }), Reply::Ok);
            }
        }
        assert_eq!(receiver.position, None);
        assert!(contents(&receiver.complete(&mut p), p.now) == contents(&p.store, p.now));
    }
}

#[test]
fn a_snapshot_ends_while_a_large_collection_with_an_incomplete_copy_is_renamed() {
    let mut p = filled(100_000);
    p.write(Write::Delete { keys: vec![HASH, SORTED, SET] });
    let mut receiver = Receiver::of(&p);
    receiver.receive(&mut p);
    // Several copies, so that some have places which were sent already.
    for number in 0..4 {
        let copy = format!("{{c}}z{number}");
        p.write(Write::Copy { from: LIST, to: copy.as_bytes(), replace: false });
    }
    for (from, to) in [(LIST, &b"{c}a"[..]), (b"{c}a", LIST)].into_iter().cycle().take(300) {
        receiver.receive(&mut p);
        assert_eq!(p.write(Write::Rename { from, to, only_if_absent: false }), Reply::Ok);
    }
    assert_eq!(receiver.position, None);
    assert!(contents(&receiver.complete(&mut p), p.now) == contents(&p.store, p.now));
}

#[test]
fn a_large_collection_is_freed_in_slices_however_it_is_removed() {
    let removals: [fn(&mut Partition); 6] = [
        |p| drop(p.write(Write::Delete { keys: vec![LIST] })),
        |p| drop(p.write(Write::Evict { keys: vec![LIST] })),
        |p| drop(p.set(LIST, b"string")),
        |p| drop(p.write(list(ListWrite::Trim { first: 0, last: 0 }))),
        |p| drop(p.flush(p.slots)),
        |p| {
            p.write(Write::Expire {
                key: LIST,
                expiry: Expiry::After(1),
                when: ExpireCondition::Always,
            });
            p.wait(1);
            p.stamp();
            p.store.run_active_expiry(100);
        },
    ];
    let names = names(0..100_000);
    for remove in removals {
        let mut p = partition();
        p.write(list(ListWrite::Push {
            end: End::Back,
            values: slices(&names),
            only_if_exists: false,
        }));
        let bytes = p.store.bytes();
        remove(&mut p);
        assert!(p.store.bytes() < 2000 && p.store.garbage_bytes() > bytes * 3 / 4);
        let slices_count = std::iter::repeat_with(|| p.store.run_active_expiry(1000))
            .take_while(|it| !it.is_done)
            .count();
        assert!(slices_count > 10, "{slices_count}");
        assert_eq!((p.store.garbage_bytes(), p.store.usage()), (0, p.store.recount()));
    }
}

#[test]
fn expired_fields_are_invisible_at_once_and_removed_in_slices() {
    let mut p = filled(5000);
    let (bytes, names) = (p.store.bytes(), names(0..5000));
    p.write_all(vec![expire_fields(&names[1..], 10), expire_fields(&names[..1], 20)]);
    assert_eq!(p.store.deadline_and_tags(Slot::for_key(HASH), HASH, p.now).0, Some(p.now.plus(10)));
    p.wait(10);
    let only_field = Reply::Bulk(names[0].clone().into());
    assert_eq!(read_hash(&p, HashRead::Count), Reply::Int(1));
    assert_eq!(read_hash(&p, HashRead::Get { field: &names[1] }), Reply::Nil);
    assert_eq!(
        read_hash(&p, HashRead::Random(Sample { count: None, with_values: false })),
        only_field
    );
    assert!(p.store.is_expiry_due(p.now));
    p.stamp();
    assert!(!p.store.run_active_expiry(1000).is_done);
    p.store.run_active_expiry(usize::MAX);
    assert!(p.store.bytes() < bytes * 3 / 4);
    assert_eq!(read_hash(&p, HashRead::Fields), Reply::Tuple(vec![only_field]));
    p.wait(10);
    assert_eq!(p.read(HASH, Read::Exists { keys: vec![HASH] }), Reply::Int(0));
}

#[test]
fn a_collection_keeps_its_tags_until_one_is_invalidated() {
    let mut p = filled(10);
    assert_eq!(p.write(Write::SetTags { key: b"{c}none", tags: vec![b"t"] }), Reply::Int(0));
    for key in KEYS {
        assert_eq!(p.write(Write::SetTags { key, tags: vec![b"t", key] }), Reply::Int(1));
    }
    p.write_all(additions(&names(10..5000), 1.0));
    p.write(Write::SetTags { key: SET, tags: Vec::new() });
    p.invalidate_tag(b"t");
    let mut copy = Receiver::of(&p).complete(&mut p);
    for store in [&mut p.store, &mut copy] {
        assert_eq!(crate::partition::keys(store, p.now), [SET]);
        store.run_active_expiry(usize::MAX);
        assert_eq!((store.keys_count(), store.usage()), (1, store.recount()));
    }
}

#[test]
fn the_removal_of_the_last_element_is_recorded_as_a_deletion() {
    let mut p = filled(1);
    p.write(list(ListWrite::Pop { end: End::Front, count: None }));
    let removal = Removal { time: p.now, cause: RemovalCause::Deleted };
    assert_eq!(p.store.key_info(Slot::for_key(LIST), LIST, p.now), Err(Some(removal)));
}

#[test]
fn the_expiry_of_a_field_counts_as_a_change_of_a_watched_key() {
    let mut p = filled(2);
    p.write(expire_fields(&names(0..1), 10));
    let watch = Overlay::new(&p.store, p.now).watch(&mut p.store, HASH);
    assert!(Overlay::new(&p.store, p.now.plus(9)).is_unchanged(&p.store, HASH, watch));
    assert!(!Overlay::new(&p.store, p.now.plus(10)).is_unchanged(&p.store, HASH, watch));
}

#[test]
fn an_overlay_does_not_copy_a_large_collection() {
    let (p, more) = (filled(20_000), names(20_000..20_001));
    let (before, mut overlay) = (contents(&p.store, p.now), Overlay::new(&p.store, p.now));
    for (write, key) in additions(&more, 1.0).iter().zip(KEYS) {
        overlay.prepare(&p.store, key, write);
        assert!(matches!(overlay.write(write, 0), Reply::Int(1..)));
    }
    assert!(overlay.bytes() < 10_000, "{}", overlay.bytes());
    assert!(contents(&p.store, p.now) == before);
}

#[test]
fn a_scan_returns_each_lasting_member_once_while_the_set_changes() {
    let (mut p, mut found, mut cursor) = (filled(3000), Vec::new(), 0);
    for first in (3000..).step_by(100) {
        let scan = ElementScan { cursor, count: 50, pattern: None, with_values: false };
        let reply = p
            .read(SET, Read::Collection { key: SET, op: CollectionRead::Set(SetRead::Scan(scan)) });
        let Reply::Tuple(parts) = reply.into_owned() else { panic!("a page") };
        let [Reply::Bulk(next), Reply::Tuple(members)] = &parts[..] else { panic!("a page") };
        found.extend(members.iter().map(|member| format!("{member:?}")));
        cursor = str::from_utf8(next).unwrap().parse().unwrap();
        if cursor == 0 {
            break;
        }
        p.write(set(SetWrite::Add { members: slices(&names(first..first + 100)) }));
        p.write(set(SetWrite::Remove { members: slices(&names(first - 100..first)[..90]) }));
    }
    let distinct: BTreeSet<_> = found.iter().collect();
    assert_eq!(distinct.len(), found.len());
    assert!(
        names(0..2900)
            .into_iter()
            .all(|name| distinct.contains(&format!("{:?}", Reply::Bulk(name.into()))))
    );
}

#[test]
fn a_pop_whose_reply_would_be_too_large_changes_nothing() {
    let (mut p, value) = (partition(), vec![7; 1 << 20]);
    p.write(list(ListWrite::Push {
        end: End::Back,
        values: vec![&value; 10],
        only_if_exists: false,
    }));
    let bytes = p.store.bytes();
    let reply = p.write(list(ListWrite::Pop { end: End::Front, count: Some(10) }));
    assert_eq!((reply, p.store.bytes()), (Reply::Error(OpError::ReplyTooLarge), bytes));
}

#[test]
fn a_small_collection_needs_two_bytes_per_element_more_than_its_content() {
    let p = filled(10);
    let name_bytes = names(0..1)[0].len();
    for (key, content_bytes) in
        KEYS.into_iter().zip([2 * name_bytes, name_bytes, name_bytes, name_bytes + 1])
    {
        let Reply::Int(bytes) = p.read(key, Read::MemoryUsage { key }) else {
            panic!("the key exists")
        };
        // The size classes of the allocator add at most a quarter.
        assert!(bytes as usize <= (32 + 10 * (content_bytes + 2)) * 5 / 4, "{bytes}");
    }
}
