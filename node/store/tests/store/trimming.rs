//! Trimming of streams in blocks that also end by size.

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_store::{
    CollectionRead, CollectionWrite, Expiry, InitialAccess, NewStreamId, Read, References, Reply,
    StreamId, StreamRead, StreamWrite, Trim, TrimThreshold, Write,
};

use crate::partition::{Partition, contents, slots_around};
use crate::receiver::Receiver;

const KEY: &[u8] = b"s";
const TEXT: &[u8] = &[b'v'; 5000];
const ALL_REFERENCES: [References; 3] = [References::Keep, References::Delete, References::Respect];

const fn stream(op: StreamWrite<'_>) -> Write<'_> {
    Write::Collection { key: KEY, op: CollectionWrite::Stream { op } }
}

const fn id(millis: u64) -> StreamId {
    StreamId { millis, sequence: 0 }
}

const fn about(count: u64) -> Trim {
    let threshold = TrimThreshold::Newest { count };
    Trim { threshold, approximate_limit: Some(u64::MAX), block_entries_count: 100 }
}

fn add(millis: u64, fields: [&[u8]; 2], trim: Option<Trim>) -> Write<'_> {
    let id = NewStreamId::Exact { id: id(millis) };
    stream(StreamWrite::Add { id, fields: fields.to_vec(), trim, only_if_exists: false })
        .with_sized_blocks()
}

fn filled(count: u64, bytes: usize) -> Partition {
    let mut p = Partition::of(slots_around(KEY));
    p.write_all((1..=count).map(|millis| add(millis, [b"f", &TEXT[..bytes]], None)).collect());
    p
}

fn length(p: &Partition) -> u64 {
    let read = Read::Collection { key: KEY, op: CollectionRead::Stream(StreamRead::Count) };
    let Reply::Int(count) = p.read(KEY, read) else { panic!("not a number") };
    count as u64
}

/// The numbers in this test and the next are those of Redis 8.8.
#[test]
fn a_capped_stream_exceeds_its_length_by_less_than_a_block() {
    for (bytes, longest) in [(1, 102), (30, 102), (40, 83), (100, 38), (1000, 6), (2100, 3)] {
        let mut p = Partition::of(slots_around(KEY));
        let lengths = (1..=400).map(|millis| {
            p.write(add(millis, [b"f", &TEXT[..bytes]], Some(about(3))));
            length(&p)
        });
        assert_eq!(lengths.max(), Some(longest), "{bytes} bytes");
    }
}

#[test]
fn limits_and_thresholds_apply_to_whole_blocks() {
    let trims = [
        Trim { approximate_limit: Some(10), ..about(0) },
        Trim { threshold: TrimThreshold::From { id: id(155) }, ..about(0) },
        about(7),
    ];
    for (bytes, references, removed) in [
        (1, References::Keep, [0, 100, 200]),
        (40, References::Keep, [0, 81, 243]),
        (500, References::Keep, [7, 147, 238]),
        (5000, References::Keep, [10, 144, 239]),
        (100, References::Delete, [0, 154, 239]),
        (500, References::Delete, [7, 147, 239]),
        (1000, References::Respect, [8, 146, 239]),
    ] {
        let mut p = filled(400, bytes);
        let replies =
            trims.map(|trim| p.write(stream(StreamWrite::TrimSized { trim, references })));
        assert_eq!(replies, removed.map(Reply::Int), "{bytes} bytes, {references:?}");
    }
}

#[test]
fn large_entries_do_not_pile_up_behind_small_ones() {
    let mut p = filled(40, 1);
    (41..=44).for_each(|millis| drop(p.write(add(millis, [b"f", TEXT], Some(about(3))))));
    assert_eq!(length(&p), 3);
}

/// A name and the length of a value. There are more names than a stream can share.
fn field() -> impl Strategy<Value = (String, usize)> {
    let name = prop_oneof![Just("f".to_owned()), "[0-9]{1,3}", "n{1,99}"];
    (name, prop_oneof![20 => 0..20_usize, 5 => 0..300_usize, 1 => 0..TEXT.len()])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn copies_from_a_snapshot_and_from_a_dump_are_trimmed_alike(
        start in vec(field(), 1..400),
        changes in vec((0..40_usize, field(), 0..60_u64), 100),
    ) {
        let mut p = Partition::of(slots_around(KEY));
        for (millis, (name, bytes)) in (1..).zip(&start) {
            p.write(add(millis, [name.as_bytes(), &TEXT[..*bytes]], Some(about(200))));
        }
        let mut receiver = Receiver::of(&p);
        while receiver.receive(&mut p) > 0 {}
        let Reply::Bulk(payload) = p.read(KEY, Read::Dump { key: KEY }).into_owned() else { panic!("no payload") };
        let mut restored = Partition::of(slots_around(KEY));
        let access = InitialAccess::IdleSecs(0);
        restored.write(Write::Restore { key: KEY, payload: &payload, expiry: Expiry::Clear, replace: true, access });
        for (millis, (kind, (name, bytes), excess)) in (400..).zip(changes) {
            let kept = length(&p).saturating_sub(if kind < 6 { excess } else { 1 });
            let trim = Trim { approximate_limit: Some(30), ..about(kept) };
            let write = match ALL_REFERENCES.get(kind) {
                Some(&references) => stream(StreamWrite::TrimSized { trim, references }),
                None if kind == 9 => stream(StreamWrite::Delete { ids: vec![id(millis - excess)] }),
                None => add(millis, [name.as_bytes(), &TEXT[..bytes]], Some(trim)),
            };
            prop_assert_eq!(p.write(write.clone()), restored.write(write));
            prop_assert_eq!(length(&p), length(&restored));
            prop_assert!(length(&p) >= kept);
        }
        let copy = receiver.complete(&mut p);
        prop_assert!(contents(&copy, p.now) == contents(&p.store, p.now));
    }
}
