//! Long strings and filters: an overlay changes them without a copy, and with the same results as the store.

use proptest::prelude::*;
use scatterhoard_ring::Slot;
use scatterhoard_store::{
    BitField, BitOperator, BitRange, BitUnit, ExpireCondition, Expiry, FieldOp, FieldOverflow,
    FieldType, FilterArity, FilterLayout, LogEntry, Overlay, Read, ReplayBudget, Reply,
    SetCondition, SetReply, Step, TtlForm, Write, encode_header, encode_step, keys_of_write,
};

use crate::partition::{Partition, contents, set, slots_around};
use crate::receiver::Receiver;

/// The length from which a value is shared.
const LONG: usize = (256 << 10) + 1;
const KEY: &[u8] = b"{k}a";
const OTHER: &[u8] = b"{k}b";
const FILTER: &[u8] = b"{k}f";

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

fn with_values(length: usize, capacity: u32) -> Partition {
    let mut p = Partition::of(slots_around(b"k"));
    p.set(KEY, &pattern(length));
    let layout = FilterLayout { capacity, error_bits: 7, expansion: 1 };
    assert_eq!(p.write(Write::ReserveFilter { key: FILTER, layout }), Reply::Ok);
    p
}

fn write(overlay: &mut Overlay, p: &Partition, write: &Write<'_>) -> Reply<'static> {
    keys_of_write(write).for_each(|key| overlay.prepare(&p.store, key, write));
    overlay.write(write, 0)
}

fn field(offset: usize) -> BitField {
    BitField { kind: FieldType::signed(61).expect("a valid width"), offset: offset as u64 * 8 + 5 }
}

fn add_field(offset: usize) -> Write<'static> {
    let ops = vec![(field(offset), FieldOp::Add(0x0123_4567_89ab, FieldOverflow::Wrap))];
    Write::UpdateFields { key: KEY, ops }
}

fn add_item(item: &[u8]) -> Write<'_> {
    Write::AddToFilter { key: FILTER, items: vec![item], arity: FilterArity::One }
}

fn expire(key: &[u8]) -> Write<'_> {
    Write::Expire { key, expiry: Expiry::After(5000), when: ExpireCondition::Always }
}

fn short_writes() -> Vec<Write<'static>> {
    let expiry = Expiry::Clear;
    let reply = SetReply::Done;
    vec![
        Write::SetBit { key: KEY, offset: 8_000_000, bit: true },
        Write::Append { key: KEY, value: b"line" },
        Write::SetRange { key: KEY, offset: 1000, value: b"text" },
        add_field(60),
        expire(KEY),
        Write::Persist { key: KEY },
        Write::SetTags { key: KEY, tags: vec![b"tag"] },
        Write::Set { key: KEY, value: b"v", expiry, when: SetCondition::Absent, reply },
        set(KEY, b"short"),
        add_item(b"item"),
        expire(FILTER),
    ]
}

fn entry_of(p: &Partition, writes: Vec<Write<'_>>) -> Vec<u8> {
    let mut entry = Vec::new();
    encode_header(&mut entry, p.now);
    for write in writes {
        encode_step(&mut entry, &Step { slot: Slot::for_key(b"k"), write });
    }
    entry
}

fn can_replay(p: &Partition, writes: Vec<Write<'_>>) -> bool {
    let earlier = entry_of(p, writes);
    let next = entry_of(p, Vec::new());
    let earlier = [(p.log.len() as u64 + 1, &earlier[..])].into_iter();
    let next = LogEntry::parse(&next).expect("we wrote it");
    Overlay::after(&p.store, earlier, &next, ReplayBudget::of_steps(100)).is_some()
}

#[test]
fn short_writes_to_long_values_copy_little_and_count_as_little_work() {
    let p = with_values(1_000_010, 600_000);
    for short in short_writes() {
        let mut overlay = Overlay::new(&p.store, p.now);
        assert!(!write(&mut overlay, &p, &short).is_error(), "{short:?}");
        assert!(overlay.bytes() < 4096, "{short:?}: {}", overlay.bytes());
        assert_eq!(overlay.read_work_bytes(&short), 0, "{short:?}");
    }
    assert!(can_replay(&p, vec![Write::Append { key: KEY, value: b"line" }, add_item(b"item")]));
}

#[test]
fn writes_that_read_a_whole_long_value_count_its_length() {
    let p = with_values(1_000_000, 1);
    let get = Write::GetExpire { key: KEY, expiry: Expiry::Clear };
    for long in [get, Write::Copy { from: KEY, to: OTHER, replace: true }] {
        let mut overlay = Overlay::new(&p.store, p.now);
        keys_of_write(&long).for_each(|key| overlay.prepare(&p.store, key, &long));
        assert_eq!(overlay.read_work_bytes(&long), 1_000_000, "{long:?}");
        assert!(!can_replay(&p, vec![expire(KEY), long]));
    }
}

#[test]
fn a_write_at_an_offset_costs_only_the_growth_of_its_value() {
    let mut p = with_values(900_000, 1);
    let work_at = |p: &Partition, offset: u32| {
        let bit = Write::SetBit { key: KEY, offset: u64::from(offset) * 8, bit: true };
        [bit, Write::SetRange { key: KEY, offset, value: b"x" }]
            .map(|it| p.store.string_work_bytes(&it, p.now))
    };
    assert_eq!(work_at(&p, 800_000), [0; 2]);
    assert_eq!(work_at(&p, 1_000_000), [100_000; 2]);
    assert_eq!(p.store.string_work_bytes(&add_field(800_000), p.now), 0);
    p.write(expire(KEY));
    p.wait(5000);
    assert_eq!(work_at(&p, 800_000), [800_000; 2]);
}

#[test]
fn a_read_of_bits_costs_only_the_bytes_that_it_examines() {
    let mut p = with_values(1, 1);
    p.set(KEY, &[&[0, 0, 1][..], &[0; 900_000]].concat());
    let from = |first| BitRange { first, ..BitRange::ALL };
    let cases = [
        (Read::CountBits { key: KEY, range: from(-10) }, 10),
        (Read::CountBits { key: KEY, range: from(0) }, 900_003),
        (Read::FindBit { key: KEY, bit: true, range: from(0) }, 4096),
        (Read::FindBit { key: KEY, bit: true, range: from(3) }, 900_000),
    ];
    for (read, bytes) in cases {
        assert_eq!(p.store.read_work_bytes(&read), bytes, "{read:?}");
    }
}

#[test]
fn an_overlay_keeps_its_value_when_the_store_changes() {
    let mut p = with_values(LONG, 1);
    let mut overlay = Overlay::new(&p.store, p.now);
    write(&mut overlay, &p, &Write::Append { key: KEY, value: b"x" });
    p.write(Write::SetRange { key: KEY, offset: 0, value: b"changed" });
    p.set(KEY, &vec![1; LONG]);
    let expected = [&pattern(LONG)[..], b"x"].concat();
    assert!(overlay.read(&p.store, &Read::Get { key: KEY }) == Reply::Bulk(expected.into()));
}

#[test]
fn a_long_filter_grows_in_an_overlay_as_in_the_store() {
    let mut p = with_values(1, 200_000);
    let items = Vec::from_iter((0..201_000_u32).map(u32::to_le_bytes));
    let mut known = items.iter();
    let mut later = Vec::new();
    while p.read(FILTER, Read::FilterCount { key: FILTER }) != Reply::Int(199_995) {
        p.write_all(vec![add_item(known.next().expect("few items are false positives"))]);
        p.log.last_mut().expect("it was just logged").clear();
    }
    let mut overlay = Overlay::new(&p.store, p.now);
    known.clone().take(10).for_each(|it| later.push(write(&mut overlay, &p, &add_item(it))));
    assert_eq!(p.write_all(known.take(10).map(|it| add_item(it)).collect()), later);
    for read in [Read::FilterInfo { key: FILTER, field: None }, Read::Dump { key: FILTER }] {
        assert!(overlay.read(&p.store, &read) == p.read(FILTER, read.clone()));
    }
}

fn random_write(kind: u8, offset: usize, bytes: &[u8]) -> Write<'_> {
    match kind {
        0..3 => Write::SetBit {
            key: KEY,
            offset: offset as u64 * 8 + 3,
            bit: bytes.len().is_multiple_of(2),
        },
        3..5 => Write::Append { key: KEY, value: bytes },
        5..8 => Write::SetRange { key: KEY, offset: offset as u32, value: bytes },
        8..10 => add_field(offset),
        10 => expire(KEY),
        11 => Write::Persist { key: KEY },
        12 => Write::Rename { from: KEY, to: OTHER, only_if_absent: false },
        13 => Write::Copy { from: OTHER, to: KEY, replace: true },
        14 => {
            Write::CombineBits { operator: BitOperator::Xor, to: OTHER, sources: vec![KEY, OTHER] }
        }
        15 => Write::GetExpire { key: KEY, expiry: Expiry::After(9) },
        16 => set(KEY, bytes),
        _ => add_item(bytes),
    }
}

fn reads(offset: usize, item: &[u8]) -> Vec<Read<'_>> {
    let first = offset as i64;
    let key = KEY;
    let bits = BitRange { first: 8 * first - 3, last: Some(8 * first + 1001), unit: BitUnit::Bit };
    let tail = BitRange { first, ..BitRange::ALL };
    let mut reads = vec![
        Read::GetMany { keys: vec![KEY, OTHER, FILTER] },
        Read::Length { key },
        Read::GetRange { key, first: first - 70, last: first + 5000 },
        Read::GetBit { key, offset: offset as u64 * 8 + 3 },
        Read::GetFields { key, fields: vec![field(offset)] },
        Read::Digest { key },
        Read::Encoding { key },
        Read::MemoryUsage { key },
        Read::Deadline { key, form: TtlForm::AtMilli },
        Read::FilterContains { key: FILTER, items: vec![item, b"?"], arity: FilterArity::Many },
        Read::FilterInfo { key: FILTER, field: None },
    ];
    for range in [bits, tail, BitRange::ALL] {
        reads.push(Read::CountBits { key, range });
        reads.extend([false, true].map(|bit| Read::FindBit { key, bit, range }));
    }
    reads
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn an_overlay_has_the_results_of_the_store(
        length in prop::sample::select(&[LONG - 70, LONG, LONG + 63, 327_680][..]),
        steps in prop::collection::vec(
            (
                0..19_u8,
                prop_oneof![0..200_usize, LONG - 200..LONG + 200, 327_600..340_000_usize],
                prop_oneof![8 => 0..200_usize, 1 => 4000..12_000_usize, 1 => LONG - 2..LONG + 2],
            ),
            1..16,
        ),
    ) {
        let [base, mut p] = [(); 2].map(|()| with_values(length, 200_000));
        let before = contents(&base.store, base.now);
        let mut overlay = Overlay::new(&base.store, base.now);
        for (kind, offset, bytes_count) in steps {
            let bytes = vec![bytes_count as u8; bytes_count];
            let next = random_write(kind, offset, &bytes);
            prop_assert!(write(&mut overlay, &base, &next) == p.write(next), "write {kind}");
            for (number, read) in reads(offset, &bytes).into_iter().enumerate() {
                prop_assert!(overlay.read(&base.store, &read) == p.read(KEY, read), "read {number}");
            }
            prop_assert_eq!(p.store.usage(), p.store.recount());
        }
        prop_assert!(contents(&base.store, base.now) == before);
        let copy = Receiver::of(&p).complete(&mut p);
        prop_assert!(contents(&copy, p.now) == contents(&p.store, p.now));
        prop_assert_eq!(copy.usage(), p.store.usage());
    }
}
