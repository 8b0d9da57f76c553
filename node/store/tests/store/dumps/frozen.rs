//! Pins the effect of the step `RESTORE`, which replicas of all releases must share.
//!
//! The digests were recorded with the decoders of release 5a03514. If one changes, so has the step, or the corpus.

use std::collections::BTreeSet;

use scatterhoard_store::{EntryVersion, Step, Store, UnixMillis, encode_header_of, encode_step};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::*;

const LOGGED_DIGEST: u64 = 8_436_556_915_987_055_694;
const CONVERTED_DIGEST: u64 = 12_517_139_793_049_432_541;

/// The second limit is below some strings of the corpus, so that a payload can have two faults.
const LIMITS: [(EntryVersion, usize); 3] = [
    (EntryVersion::V1, VALUE_BYTES_MAX),
    (EntryVersion::V2, VALUE_BYTES_MAX),
    (EntryVersion::V2, 8),
];
/// The first bytes of the encodings of lengths, strings and compact elements.
const MARKERS: &[u8] = b"\0\x01\x02\x40\x7f\x80\x81\xc0\xc2\xc3\xe0\xf0\xf4\xfd\xfe\xff";
/// At and above the limits of elements, and of their memory.
const COUNTS: [u32; 4] = [1_000_000, 1_000_001, 2_000_001, 50_000_001];
const DOUBLE_DAMAGES_COUNT: usize = 500;

/// Adds to [`BODIES`]: strings, and numbers in the spellings that only some parsers accept.
fn bodies() -> Vec<Vec<u8>> {
    let scores = listpack("a 0x1.8p1 b -inf c 1e999 d +.5 123456789 -0");
    let deadlines = listpack("a b 2199023255552 c 123456789 0 e f 1");
    let others = [
        b"\0\x09123456789".to_vec(),
        b"\0\xc1\x01\x80".to_vec(),
        [&b"\0"[..], &compressed(1)].concat(),
        [&b"\x11"[..], &scores].concat(),
        [&b"\x19\0\0\0\0\0\0\0\0"[..], &deadlines].concat(),
        b"\x04\x02\x01b\x09123456789\x01a\x01c".to_vec(),
    ];
    let streams = [15, 19, 21].map(stream);
    BODIES.map(<[u8]>::to_vec).into_iter().chain(others).chain(streams).collect()
}

/// A string with a listpack, in which all words are strings.
fn listpack(words: &str) -> Vec<u8> {
    let element = |word: &str| {
        [&[0x80 | word.len() as u8], word.as_bytes(), &[word.len() as u8 + 1]].concat()
    };
    let elements: Vec<u8> = words.split(' ').flat_map(element).collect();
    let (size, count) = (elements.len() as u8 + 7, words.split(' ').count() as u8);
    [&[0x40, size, size, 0, 0, 0, count, 0], &elements[..], b"\xff"].concat()
}

/// Two nodes with shared names, a deleted entry and one with its own names; two groups.
fn stream(kind: u8) -> Vec<u8> {
    let since = |first: u8, bytes: &[u8]| if kind >= first { bytes.to_vec() } else { Vec::new() };
    let id = |millis: u8| (u128::from(millis) << 64).to_be_bytes().to_vec();
    let time = |millis: u64| millis.to_le_bytes().to_vec();
    let consumer = |name: &[u8], owned: u8| {
        [&[name.len() as u8], name, &time(7), &since(21, &time(u64::MAX)), &[1], &id(owned)]
            .concat()
    };
    let released = if kind == 27 { [vec![1], id(4)] } else { [vec![], vec![]] };
    let pending = |millis| [id(millis), time(9), vec![2]].concat();
    [
        [vec![kind, 2, 16], id(1)].concat(),
        listpack("2 1 1 f 0 2 0 0 a 4 3 1 0 b 4 0 2 0 1 x 7 6"),
        [vec![16], id(5), listpack("1 0 1 g 0 2 -1 0 123456789 4")].concat(),
        [vec![3, 5, 0], since(19, &[1, 0, 2, 0, 4])].concat(),
        [b"\x02\x01h\x05\0".to_vec(), since(19, &[4]), vec![2 + u8::from(kind == 27)]].concat(),
        [pending(1), pending(3), since(27, &pending(4))].concat(),
        [vec![2], consumer(b"", 3), consumer(b"c", 1), released.concat()].concat(),
        [b"\x01g\x01\0".to_vec(), since(19, &[1]), vec![0, 0], since(27, &[0])].concat(),
        since(26, b"\x32\x07\x01\x01p\x01\x01i\x05\0\x01\0"),
    ]
    .concat()
}

/// The body itself, each of its prefixes, and copies in which one or two bytes are replaced.
fn variants(body: &[u8]) -> Vec<Vec<u8>> {
    let splice = |body: &[u8], at: usize, new: &[u8]| [&body[..at], new, &body[at + 1..]].concat();
    let replacements = |byte: u8| {
        let counts = COUNTS.map(|count| [&[0x80], &count.to_be_bytes()[..]].concat());
        let neighbours = [byte.wrapping_sub(1), byte.wrapping_add(1)];
        let bytes = MARKERS.iter().copied().chain(neighbours).map(|byte| vec![byte]);
        Vec::from_iter(bytes.chain(counts).chain([vec![], vec![byte, 0], compressed(1)]))
    };
    let mut all = vec![body.to_vec()];
    for (at, &byte) in body.iter().enumerate() {
        all.push(body[..at].to_vec());
        all.extend(replacements(byte).iter().map(|new| splice(body, at, new)));
    }
    for number in 0..DOUBLE_DAMAGES_COUNT as u64 {
        let draw = |salt: u64, count| xxh3_64(&(4 * number + salt).to_le_bytes()) as usize % count;
        let marker = |salt| &MARKERS[draw(salt, MARKERS.len())..][..1];
        let once = splice(body, draw(0, body.len()), marker(1));
        all.push(splice(&once, draw(2, body.len()), marker(3)));
    }
    all
}

/// Applies a payload to an empty store. Returns the snapshot after it.
fn outcome(payload: &[u8], limits: (EntryVersion, usize)) -> Result<Vec<u8>, OpError> {
    let (slot, mut entry, mut replies) = (Slot::for_key(KEY), Vec::new(), Vec::new());
    let slots = SlotRange::new(slot.number(), slot.number() + 1).expect("a slot");
    let mut store = Store::new(slots, 7, limits.1);
    encode_header_of(limits.0, &mut entry, UnixMillis::new(1_700_000_000_000));
    encode_step(&mut entry, &Step { slot, write: restore(payload, Expiry::Clear) });
    store.apply(1, &entry, Some(&mut replies)).expect("a valid entry");
    if let Reply::Error(error) = replies.remove(0) {
        return Err(error);
    }
    let mut snapshot = Vec::new();
    assert_eq!(store.snapshot_piece(0, &mut snapshot), None);
    Ok(snapshot)
}

#[test]
fn the_step_accepts_only_the_types_of_the_releases() {
    let common = [0, 1, 2, 4, 5].into_iter().chain(10..=21);
    for (version, own) in [(9, &[24, 25][..]), (79, &[24, 25]), (80, &[22])] {
        let is_accepted =
            |&kind: &u8| outcome(&sealed_as(&[kind], version), LIMITS[0]) != Err(OpError::DumpType);
        let expected = Vec::from_iter(common.clone().chain(own.iter().copied()));
        assert_eq!(Vec::from_iter((0..=u8::MAX).filter(is_accepted)), expected, "{version}");
    }
}

#[test]
fn valid_and_damaged_payloads_have_the_outcomes_of_the_releases() {
    let (mut digest, mut errors) = (Xxh3::new(), BTreeSet::new());
    let large =
        [&b"\x01\x01"[..], b"\x14", b"\x0f\x01"].map(|head| [head, &compressed(250_000)].concat());
    let bodies = bodies();
    for body in &bodies {
        assert!(outcome(&sealed(body), LIMITS[0]).is_ok(), "{body:x?}");
    }
    for body in bodies.iter().flat_map(|body| variants(body)).chain(large) {
        let payload = sealed(&body);
        for limits in LIMITS {
            match outcome(&payload, limits) {
                Ok(snapshot) => digest.update(&snapshot),
                Err(error) => {
                    let name = format!("{error:?}");
                    digest.update(name.as_bytes());
                    errors.insert(name);
                }
            }
        }
    }
    let expected = "DumpFormat DumpType ResultTooLarge TooLong TooManyElements TooMuchWork";
    assert_eq!(Vec::from_iter(errors).join(" "), expected);
    assert_eq!(digest.digest(), LOGGED_DIGEST);
}

/// Only the leader converts, so the kind of an error may change.
#[test]
fn converted_payloads_have_the_outcomes_of_the_releases() {
    let mut digest = Xxh3::new();
    let bodies = CONVERTED.map(|(body, _)| body.to_vec()).into_iter().chain([26, 27].map(stream));
    for body in bodies {
        assert!(outcome(&converted(&body), LIMITS[0]).is_ok(), "{body:x?}");
        for body in variants(&body) {
            digest.update(&outcome(&converted(&body), LIMITS[0]).unwrap_or_else(|_| vec![0]));
        }
    }
    assert_eq!(digest.digest(), CONVERTED_DIGEST);
}
