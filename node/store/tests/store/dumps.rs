//! Tests of `DUMP` and `RESTORE` with collections.

mod frozen;

use crc::{CRC_64_REDIS, Crc};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::dump::{convert, unknown_type};
use scatterhoard_store::{
    CollectionRead, CollectionWrite, End, ExpireCondition, Expiry, HashRead, HashWrite,
    InitialAccess, ListWrite, OpError, Read, Reply, ScoreCondition, SetWrite, SortedSetWrite,
    TtlForm, Write,
};

use crate::partition::{Partition, VALUE_BYTES_MAX};

const KEY: &[u8] = b"k";
const VALKEY_HASH: u8 = 22;

/// A valid payload of each type, without its version and checksum. A part of the corpus in [`frozen`].
const BODIES: [&[u8]; 16] = [
    b"\x01\x02\x01a\xc3\x05\x41\x09\0a\xe0\xff\0",
    b"\x02\x02\x01a\xc0\x07",
    b"\x04\x01\x01a\x01b",
    b"\x05\x01\x01a\0\0\0\0\0\0\xf0\x7f",
    b"\x0a\x11\x11\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xfe\x80\xff",
    b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
    b"\x0c\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\x0d\x10\x10\0\0\0\x0d\0\0\0\xff\xff\0\x01a\x03\xf2\xff",
    b"\x0e\x01\x0e\x0e\0\0\0\x0a\0\0\0\x01\0\0\x01a\xff",
    b"\x10\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x11\x0d\x0d\0\0\0\x02\0\x81a\x02\xdf\xff\x02\xff",
    b"\x12\x02\x01\x01a\x02\x0b\x0b\0\0\0\x01\0\xf1\0\x80\x03\xff",
    b"\x14\x0d\x0d\0\0\0\xff\xff\x81a\x02\x81b\x02\xff",
    b"\x16\x01\x01a\x01b\0\0\0\0\0\x02\0\0",
    b"\x18\0\0\0\0\0\x02\0\0\x02\x01\x01a\x01b\0\x01c\x01d",
    b"\x19\0\0\0\0\0\0\0\0\x0e\x0e\0\0\0\x03\0\x81a\x02\x01\x01\0\x01\xff",
];

fn sealed(body: &[u8]) -> Vec<u8> {
    sealed_as(body, if body.first() == Some(&VALKEY_HASH) { 80 } else { 12 })
}

fn sealed_as(body: &[u8], version: u16) -> Vec<u8> {
    let checked = [body, &version.to_le_bytes()].concat();
    [&checked[..], &Crc::<u64>::new(&CRC_64_REDIS).checksum(&checked).to_le_bytes()].concat()
}

fn restore(payload: &[u8], expiry: Expiry) -> Write<'_> {
    Write::Restore { key: KEY, payload, expiry, replace: true, access: InitialAccess::IdleSecs(0) }
}

fn dump(partition: &Partition) -> Result<Vec<u8>, Reply<'_>> {
    match partition.read(KEY, Read::Dump { key: KEY }) {
        Reply::Bulk(payload) => Ok(payload.into_owned()),
        other => Err(other),
    }
}

/// An LZF string with `1 + 264 * references_count` equal bytes.
fn compressed(references_count: u32) -> Vec<u8> {
    let lengths = [2 + 3 * references_count, 1 + 264 * references_count].map(u32::to_be_bytes);
    let references = b"\xe0\xff\0".repeat(references_count as usize);
    [&b"\xc3\x80"[..], &lengths[0], b"\x80", &lengths[1], b"\0a", &references].concat()
}

#[test]
fn small_and_large_collections_are_restored_from_their_dumps() {
    for count in [1, 200, 3000] {
        let names: Vec<_> = (0..count).map(|number| (number * 37 - 99).to_string()).collect();
        let names = || names.iter().map(String::as_bytes);
        let (values, members) = (names().collect(), (-5..).map(f64::from).zip(names()).collect());
        let when = ScoreCondition::ALWAYS;
        for op in [
            CollectionWrite::List {
                op: ListWrite::Push { end: End::Back, values, only_if_exists: false },
            },
            CollectionWrite::Set { op: SetWrite::Add { members: names().collect() } },
            CollectionWrite::Hash { op: HashWrite::Set { pairs: names().zip(names()).collect() } },
            CollectionWrite::SortedSet {
                op: SortedSetWrite::Add { members, when, counts_changed: false },
            },
        ] {
            let (mut source, mut target) = (Partition::new(), Partition::new());
            source.write(Write::Collection { key: KEY, op });
            let payload = dump(&source).unwrap();
            assert_eq!(target.write(restore(&payload, Expiry::After(7))), Reply::Ok);
            assert_eq!(dump(&target), Ok(payload));
            let encoding = Read::Encoding { key: KEY };
            assert_eq!(target.read(KEY, encoding.clone()), source.read(KEY, encoding));
            let deadline = Read::Deadline { key: KEY, form: TtlForm::MillisLeft };
            assert_eq!(target.read(KEY, deadline), Reply::Int(7));
        }
    }
}

#[test]
fn fields_keep_their_deadlines() {
    let mut partition = Partition::new();
    let hash = |op| Write::Collection { key: KEY, op: CollectionWrite::Hash { op } };
    let fields: Vec<&[u8]> = vec![b"a", b"b", b"c"];
    partition.write(hash(HashWrite::Set { pairs: fields.iter().map(|&it| (it, it)).collect() }));
    for (&field, millis) in fields.iter().zip([10, 20, 1 << 40]) {
        let (expiry, when) = (Expiry::After(millis), ExpireCondition::Always);
        partition.write(hash(HashWrite::Expire { fields: vec![field], expiry, when }));
    }
    partition.wait(10);
    let payload = dump(&partition).unwrap();
    partition.wait(10);
    assert_eq!(partition.write(restore(&payload, Expiry::Clear)), Reply::Ok);
    let op = CollectionRead::Hash(HashRead::Deadlines { fields, form: TtlForm::MillisLeft });
    let expected = [-2, -2, (1 << 40) - 20].map(Reply::Int).to_vec();
    assert_eq!(partition.read(KEY, Read::Collection { key: KEY, op }), Reply::Tuple(expected));
    partition.wait(1 << 40);
    assert_eq!(partition.write(restore(&payload, Expiry::Clear)), Reply::Ok);
    assert_eq!(partition.store.keys_count(), 0);
}

#[test]
fn an_invalid_payload_changes_nothing() {
    let mut partition = Partition::new();
    for body in BODIES {
        assert_eq!(partition.write(restore(&sealed(body), Expiry::Clear)), Reply::Ok, "{body:x?}");
    }
    let before = dump(&partition).unwrap();
    let malformed: [(&str, &[u8]); 11] = [
        ("empty", b"\x02\0"),
        ("only an empty node", b"\x12\x01\x02\x07\x07\0\0\0\0\0\xff"),
        ("repeated member", b"\x02\x02\x017\xc0\x07"),
        ("repeated field", b"\x04\x02\x01a\x01b\x01a\x01c"),
        ("repeated number", b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x01\0"),
        ("NaN", b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f"),
        ("NaN as text", b"\x11\x0f\x0f\0\0\0\x02\0\x81a\x02\x83nan\x04\xff"),
        ("field without a value", b"\x10\x0a\x0a\0\0\0\x01\0\x81a\x02\xff"),
        ("wrong count", b"\x14\x0a\x0a\0\0\0\x02\0\x81a\x02\xff"),
        ("negative deadline", b"\x16\x01\x01a\x01b\0\0\0\0\0\0\0\x80"),
        ("more bytes", b"\x01\x01\x01a\0"),
    ];
    let long = [b"\x01\x01", &compressed(VALUE_BYTES_MAX as u32 / 264 + 1)[..]].concat();
    let large = [b"\x14", &compressed(250_000)[..]].concat();
    let others: [(&str, &[u8], _); 4] = [
        ("module", b"\x07\0", OpError::DumpType),
        ("many elements", b"\x01\x80\0\x0f\x42\x41", OpError::TooManyElements),
        ("long element", &long, OpError::TooLong),
        ("large listpack", &large, OpError::ResultTooLarge),
    ];
    let malformed = malformed.map(|(name, body)| (name, body, OpError::DumpFormat));
    for (name, body, error) in malformed.into_iter().chain(others) {
        assert_eq!(
            partition.write(restore(&sealed(body), Expiry::Clear)),
            Reply::Error(error),
            "{name}"
        );
    }
    assert_eq!(dump(&partition), Ok(before));
    assert!(restore(&large, Expiry::Clear).work_bytes() >= 64 << 20);
}

#[test]
fn a_collection_is_dumped_unless_its_payload_exceeds_the_longest_reply() {
    let (mut partition, long) = (Partition::new(), vec![0; VALUE_BYTES_MAX]);
    for is_dumped in [true, false] {
        let values = vec![&long[..]; if is_dumped { 70 } else { 700 }];
        let op = ListWrite::Push { end: End::Back, values, only_if_exists: false };
        partition.write(Write::Collection { key: KEY, op: CollectionWrite::List { op } });
        let error = dump(&partition).err();
        assert_eq!(error, (!is_dumped).then_some(Reply::Error(OpError::DumpTooLarge)));
    }
}

/// A body of each type that needs a conversion, and one with the same content that does not.
const CONVERTED: [(&[u8], &[u8]); 6] = [
    (
        b"\x03\x03\x01a\x031.5\x01b\xfe\xc0\x07\xff",
        b"\x05\x03\x01a\0\0\0\0\0\0\xf8\x3f\x01b\0\0\0\0\0\0\xf0\x7f\x017\0\0\0\0\0\0\xf0\xff",
    ),
    (b"\x09\x12\x02\x01a\x01\x02bxx\x01c\xfe\x01\0\0\0\0d\xff", b"\x04\x02\x01a\x01b\x01c\x01d"),
    (
        b"\x16\x02\x81\0\0\x02\0\0\0\0\0\x01a\x01b\0\x01c\x01d",
        b"\x18\0\0\0\0\0\x02\0\0\x02\x01\x01a\x01b\0\x01c\x01d",
    ),
    (
        b"\x17\x17\x17\0\0\0\x03\0\x81a\x02\x81b\x02\xf4\0\0\0\0\0\x02\0\0\x09\xff",
        b"\x18\0\0\0\0\0\x02\0\0\x01\x01\x01a\x01b",
    ),
    (
        b"\x1a\0\0\x05\0\0\0\0\0\x01\x01\x01g\0\0\0\0\0\x32\x07\x01\x01p\x01\x01i\x05\0\x01\0",
        b"\x15\0\0\x05\0\0\0\0\0\x01\x01\x01g\0\0\0\0\0",
    ),
    (
        b"\x1b\0\0\x05\0\0\0\0\0\x01\x01\x01g\0\0\0\0\0\0\x32\x07\0\0\0",
        b"\x15\0\0\x05\0\0\0\0\0\x01\x01\x01g\0\0\0\0\0",
    ),
];

fn converted(body: &[u8]) -> Vec<u8> {
    let payload = sealed_as(body, 14);
    convert(&payload).unwrap_or(payload)
}

#[test]
fn old_and_new_types_are_converted_to_those_of_the_step() {
    for (body, equivalent) in CONVERTED {
        let [mut partition, mut expected] = [(); 2].map(|()| Partition::new());
        let unconverted = partition.write(restore(&sealed_as(body, 14), Expiry::Clear));
        assert_eq!(unconverted, Reply::Error(OpError::DumpType), "the step must not change");
        assert_eq!(partition.write(restore(&converted(body), Expiry::Clear)), Reply::Ok);
        assert_eq!(expected.write(restore(&sealed(equivalent), Expiry::Clear)), Reply::Ok);
        assert_eq!(dump(&partition), dump(&expected), "{body:x?}");
        let truncated = (1..body.len()).map(|length| body[..length].to_vec());
        for malformed in truncated.chain([[body, b"\0"].concat()]) {
            let reply = partition.write(restore(&converted(&malformed), Expiry::Clear));
            assert_eq!(reply, Reply::Error(OpError::DumpFormat), "{malformed:x?}");
        }
    }
    assert_eq!(BODIES.map(|body| convert(&sealed(body))), [const { None }; BODIES.len()]);
}

#[test]
fn only_types_that_may_have_any_content_are_unknown() {
    for (kind, version, is_unknown) in [
        (7, 14, false),
        (27, 14, false),
        (28, 14, false),
        (29, 15, true),
        (22, 80, false),
        (27, 80, true),
    ] {
        let mut payload = sealed_as(&[kind, 0], version);
        assert_eq!(unknown_type(&payload), is_unknown.then_some((kind, version)));
        payload[1] = 1;
        assert_eq!((unknown_type(&payload), convert(&payload)), (None, None), "wrong checksum");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_conversion_of_a_damaged_payload_results_in_a_known_type(
        damages in vec(
            (select(&CONVERTED[..]), vec((any::<Index>(), prop_oneof![0..4_u8, any::<u8>()]), 1..4)),
            100,
        ),
    ) {
        let slot = Slot::for_key(KEY).number();
        let mut partition = Partition::of(SlotRange::new(slot, slot + 1).unwrap());
        for ((body, _), changes) in damages {
            let mut body = body.to_vec();
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut body[1..]) = byte);
            let reply = partition.write(restore(&converted(&body), Expiry::Clear));
            prop_assert_ne!(reply, Reply::Error(OpError::DumpType));
        }
    }

    /// A fuzzer does not find valid checksums.
    #[test]
    fn a_damaged_payload_with_a_valid_checksum_is_rejected_or_restored_soundly(
        damages in vec(
            (select(&BODIES[..]), vec((any::<Index>(), prop_oneof![0..26_u8, any::<u8>()]), 1..4)),
            200,
        ),
    ) {
        let slot = Slot::for_key(KEY).number();
        let mut partition = Partition::of(SlotRange::new(slot, slot + 1).unwrap());
        for (body, changes) in damages {
            let mut body = body.to_vec();
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut body) = byte);
            if partition.write(restore(&sealed(&body), Expiry::Clear)) == Reply::Ok
                && let Ok(payload) = dump(&partition)
            {
                prop_assert_eq!(partition.write(restore(&payload, Expiry::Clear)), Reply::Ok);
                prop_assert_eq!(dump(&partition), Ok(payload));
            }
            prop_assert_eq!(partition.store.usage(), partition.store.recount());
        }
    }
}
