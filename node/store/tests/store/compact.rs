//! Tests of the forms that exist only in memory: binary integers, and shared names in streams.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_store::{
    CollectionRead, CollectionWrite, End, ListWrite, MultiKeyRead, NewStreamId, Read, Reply,
    SetOperator, SetRead, SetWrite, StreamId, StreamRead, StreamWrite, Trim, TrimThreshold,
    ValueType, Write,
};

use crate::partition::{Partition, contents, slots_around};
use crate::receiver::Receiver;

const LIST: &[u8] = b"{c}list";
const SET: &[u8] = b"{c}set";
const STREAM: &[u8] = b"{c}stream";
const OTHER: &[u8] = b"{c}other";

fn slices(texts: &[String]) -> Vec<&[u8]> {
    texts.iter().map(String::as_bytes).collect()
}

fn list(op: ListWrite<'_>) -> Write<'_> {
    Write::Collection { key: LIST, op: CollectionWrite::List { op } }
}

fn push(end: End, texts: &[String]) -> Write<'_> {
    list(ListWrite::Push { end, values: slices(texts), only_if_exists: false })
}

fn set(op: SetWrite<'_>) -> Write<'_> {
    Write::Collection { key: SET, op: CollectionWrite::Set { op } }
}

const fn stream<'a>(key: &'a [u8], op: StreamWrite<'a>) -> Write<'a> {
    Write::Collection { key, op: CollectionWrite::Stream { op } }
}

fn add<'a>(key: &'a [u8], millis: u64, fields: &'a [String]) -> Write<'a> {
    let id = NewStreamId::Exact { id: StreamId { millis, sequence: 0 } };
    stream(key, StreamWrite::Add { id, fields: slices(fields), trim: None, only_if_exists: false })
}

fn texts(reply: &Reply<'_>) -> Vec<String> {
    match reply {
        Reply::Tuple(items) | Reply::Set(items) => items.iter().flat_map(texts).collect(),
        Reply::Bulk(bytes) => vec![String::from_utf8(bytes.to_vec()).expect("valid")],
        Reply::Packed(list) => list.items().flat_map(|item| texts(&item)).collect(),
        Reply::NilArray => Vec::new(),
        other => panic!("unexpected reply {other:?}"),
    }
}

fn memory(p: &Partition, key: &[u8]) -> usize {
    let Reply::Int(bytes) = p.read(key, Read::MemoryUsage { key }) else { panic!("it exists") };
    bytes as usize
}

fn number() -> impl Strategy<Value = String> {
    (any::<i64>(), 0..64_u32).prop_map(|(bits, shift)| (bits >> shift).to_string())
}

fn element() -> impl Strategy<Value = String> {
    prop_oneof![10 => number(), 2 => "[-+]?0?[0-9]{0,20}", 1 => "é?x{0,200}"]
}

fn check_copy(p: &mut Partition, receiver: Receiver) {
    let copy = receiver.complete(p);
    assert!(contents(&copy, p.now) == contents(&p.store, p.now));
    assert_eq!((copy.usage(), p.store.usage()), (copy.recount(), p.store.recount()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn a_list_acts_as_a_queue_of_texts_also_during_its_snapshot(
        start in vec(element(), 100),
        repeats in prop_oneof![0..2_usize, Just(400)],
        changes in vec((0..7_u8, any::<u16>(), vec(element(), 1..80)), 20),
    ) {
        let mut model: VecDeque<_> = vec![start; repeats].concat().into();
        let mut p = Partition::of(slots_around(LIST));
        model.make_contiguous().chunks(1000).for_each(|part| drop(p.write(push(End::Back, part))));
        let mut receiver = Receiver::of(&p);
        for (kind, place, new) in changes {
            let (at, value) = (usize::from(place) % model.len().max(1), new[0].as_bytes());
            match (kind, model.get(at).cloned()) {
                (0, _) | (_, None) => {
                    p.write(push(End::Front, &new));
                    new.into_iter().for_each(|it| model.push_front(it));
                }
                (1, _) => {
                    p.write(push(End::Back, &new));
                    model.extend(new);
                }
                (2, _) => {
                    let popped = p.write(list(ListWrite::Pop { end: End::Back, count: Some(new.len() as u64) }));
                    prop_assert!(texts(&popped).into_iter().eq(model.drain(model.len().saturating_sub(new.len())..).rev()));
                }
                (3, _) => {
                    let popped = p.write(list(ListWrite::Pop { end: End::Front, count: None }));
                    prop_assert_eq!(texts(&popped).pop(), model.pop_front());
                }
                (4, _) => {
                    p.write(list(ListWrite::Set { index: at as i64, value }));
                    model[at].clone_from(&new[0]);
                }
                (5, Some(pivot)) => {
                    p.write(list(ListWrite::Insert { side: End::Front, pivot: pivot.as_bytes(), value }));
                    model.insert(model.iter().position(|it| *it == pivot).unwrap(), new[0].clone());
                }
                (_, Some(removed)) => {
                    p.write(list(ListWrite::Remove { count: 0, value: removed.as_bytes() }));
                    model.retain(|it| *it != removed);
                }
            }
            receiver.receive(&mut p);
        }
        prop_assert!(model == texts(&p.read(LIST, ValueType::List.read_all(LIST))));
        check_copy(&mut p, receiver);
    }

    #[test]
    fn a_set_of_integers_acts_as_a_set_of_texts(
        changes in vec((0..5_u8, prop_oneof![30 => vec(number(), 1..200), 1 => vec(element(), 9)]), 1..14),
    ) {
        let (mut p, mut model) = (Partition::of(slots_around(SET)), BTreeSet::<String>::new());
        for (kind, members) in changes {
            let count_before = model.len();
            if kind == 0 {
                let popped = texts(&p.write(set(SetWrite::Pop { count: Some(9), nonce: 1 })));
                prop_assert!(popped.len() == count_before.min(9) && popped.iter().all(|it| model.remove(it)));
            } else {
                let is_addition = kind > 1;
                let op = match is_addition {
                    true => SetWrite::Add { members: slices(&members) },
                    false => SetWrite::Remove { members: slices(&members) },
                };
                let reply = p.write(set(op));
                model.extend(members.iter().filter(|_| is_addition).cloned());
                model.retain(|it| is_addition || !members.contains(it));
                prop_assert_eq!(reply, Reply::Int(model.len().abs_diff(count_before) as i64));
            }
            let all = texts(&p.read(SET, ValueType::Set.read_all(SET)));
            prop_assert_eq!(&all.iter().cloned().collect::<BTreeSet<_>>(), &model);
            let common = MultiKeyRead::CombineSets { operator: SetOperator::Intersection, keys: vec![SET; 2] };
            prop_assert_eq!(texts(&p.read(SET, Read::MultiKey(common))), all);
            let op = CollectionRead::Set(SetRead::ContainsMany { members: slices(&members) });
            let flags = members.iter().map(|it| Reply::Int(model.contains(it).into())).collect();
            prop_assert_eq!(p.read(SET, Read::Collection { key: SET, op }), Reply::Tuple(flags));
            let receiver = Receiver::of(&p);
            check_copy(&mut p, receiver);
        }
    }

    /// It has more lists of names than can be shared, and exchanges its key with a list.
    #[test]
    fn a_stream_keeps_the_names_of_its_entries_also_during_its_snapshot(
        changes in vec((0..8_u8, 1..400_u64, 1..90_u64, element()), 25),
    ) {
        let (mut p, mut model, mut next) = (Partition::of(slots_around(STREAM)), BTreeMap::<u64, [String; 4]>::new(), 1_u64);
        p.write(push(End::Back, &Vec::from_iter((0..50_000).map(|it| it.to_string()))));
        let mut receiver = Receiver::of(&p);
        let start = (0, 8000, 1, "first".to_owned());
        for (kind, count, kinds_count, value) in [start].into_iter().chain(changes) {
            match kind {
                0..=3 => {
                    let fields = |it: u64| [format!("{:n<20}", next + it % kinds_count), value.clone(), "5".into(), it.to_string()];
                    let added: Vec<_> = (next..next + count).map(|it| (it, fields(it))).collect();
                    p.write_all(added.iter().map(|(millis, fields)| add(STREAM, *millis, fields)).collect());
                    next += count;
                    model.extend(added);
                }
                4 | 5 => {
                    let id = StreamId { millis: next.saturating_sub(count * 20), sequence: 0 };
                    let threshold = TrimThreshold::From { id };
                    let trim = Trim { threshold, approximate_limit: None, block_entries_count: 100 };
                    p.write(stream(STREAM, StreamWrite::Trim { trim }));
                    model = model.split_off(&id.millis);
                }
                6 => {
                    let ids = vec![StreamId { millis: next - count, sequence: 0 }];
                    p.write(stream(STREAM, StreamWrite::Delete { ids }));
                    model.remove(&(next - count));
                }
                _ => for _ in 0..2 {
                    for (from, to) in [(STREAM, OTHER), (LIST, STREAM), (OTHER, LIST)] {
                        p.write(Write::Rename { from, to, only_if_absent: false });
                    }
                    receiver.receive(&mut p);
                },
            }
            receiver.receive(&mut p);
        }
        let range = StreamRead::Range { first: StreamId::MIN, last: StreamId::MAX, from: End::Front, count: u64::MAX };
        let stored = texts(&p.read(STREAM, Read::Collection { key: STREAM, op: CollectionRead::Stream(range) }));
        let expected = model.into_iter().flat_map(|(millis, fields)| [format!("{millis}-0")].into_iter().chain(fields));
        prop_assert!(stored.into_iter().eq(expected));
        check_copy(&mut p, receiver);
    }
}

/// The two versions of the entry differ only in the list that their number stands for.
#[test]
fn a_snapshot_tells_apart_entries_that_differ_only_in_their_shared_names() {
    let mut p = Partition::of(slots_around(STREAM));
    let fields = |name: &str| [name.to_owned(), "v".repeat(100)];
    let old = fields("old");
    p.write_all((1..3000).map(|millis| add(STREAM, millis, &old)).collect());
    p.write(Write::Copy { from: STREAM, to: OTHER, replace: true });
    for (key, name) in [(STREAM, "one"), (OTHER, "other")] {
        let new = fields(name);
        p.write_all((3000..6000).map(|millis| add(key, millis, &new)).collect());
    }
    let mut receiver = Receiver::of(&p);
    while receiver.position.is_some() && receiver.pieces < 40 {
        receiver.receive(&mut p);
        for (from, to) in [(STREAM, LIST), (OTHER, STREAM), (LIST, OTHER)] {
            p.write(Write::Rename { from, to, only_if_absent: false });
        }
    }
    check_copy(&mut p, receiver);
}

/// The limits are the bytes per element in the encodings of Redis, plus a tenth.
#[test]
fn integers_and_repeated_names_need_no_more_memory_than_in_redis() {
    for (first, list_bytes, set_bytes) in [(1000, 3, 2), (1 << 30, 6, 4), (1_i64 << 62, 10, 8)] {
        let numbers: Vec<_> = (0..3000).map(|it| (first + it).to_string()).collect();
        for (end, batch_count) in
            [(End::Front, 1), (End::Back, 1), (End::Front, 70), (End::Back, 70)]
        {
            let mut p = Partition::of(slots_around(LIST));
            p.write_all(numbers.chunks(batch_count).map(|part| push(end, part)).collect());
            p.write(set(SetWrite::Add { members: slices(&numbers[..500]) }));
            assert!(memory(&p, LIST) <= 3300 * list_bytes, "{first}: {}", memory(&p, LIST));
            assert!(memory(&p, SET) <= 550 * set_bytes, "{first}: {}", memory(&p, SET));
        }
    }
    let mut p = Partition::of(slots_around(STREAM));
    let fields = (0..6).flat_map(|at| [format!("measurement:{at}"), (at * 1000).to_string()]);
    let fields: Vec<_> = fields.collect();
    let now = p.now.millis();
    p.write_all((0..3000).map(|at| add(STREAM, now + at, &fields)).collect());
    assert!(memory(&p, STREAM) <= 3300 * 26, "{}", memory(&p, STREAM));
}
