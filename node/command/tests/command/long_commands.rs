//! A rehearsal changes no result, and long reads return what short ones would.

use proptest::prelude::*;
use scatterhoard_command::{Command, encode_reply, parse, slot_of_write};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    EntryVersion, EventFilter, LeaseToken, OpError, ReplaceCause, Reply, SnapshotInstall, Step,
    Store, UnixMillis, Write, encode_flush, encode_header_of, encode_invalidate_prefix,
    encode_invalidate_tag, encode_step, reply_bytes,
};

const KEYS: [&str; 3] = ["{t}a", "{t}b", "{t}c"];

/// `1` and `2` stand for keys, and `{t}z` is a large sorted set.
const STEPS: [&str; 21] = [
    "ZUNIONSTORE 1 2 2 {t}z",
    "ZDIFFSTORE 1 2 {t}z {t}z",
    "ZREMRANGEBYRANK 1 5 -5",
    "ZPOPMIN 1 20000",
    "ZMPOP 2 1 2 MAX COUNT 11000",
    "COPY {t}z 1 REPLACE",
    "COPY {t}z 1 REPLACE",
    "RENAME 1 2",
    "ZADD 1 -1 new",
    "SET 1 text",
    "DEL 1",
    "PEXPIRE 1 15",
    "HOARD.TAG 1 tag",
    "HOARD.GET 1 LEASE 1000",
    "HOARD.GET 1 LEASE 1000",
    "derive ZUNIONSTORE far 2 1 {t}z",
    "derive COPY far 1 REPLACE",
    "flush",
    "tag",
    "prefix",
    "ZREMRANGEBYRANK {t}z 0 0",
];

pub(crate) fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

pub(crate) fn entry(version: EntryVersion, millis: u64, lines: &[impl AsRef<str>]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_header_of(version, &mut out, UnixMillis::new(millis));
    for line in lines.iter().map(AsRef::as_ref) {
        match line {
            "flush" => encode_flush(&mut out, SlotRange::ALL),
            "tag" => encode_invalidate_tag(&mut out, SlotRange::ALL, b"tag"),
            "prefix" => encode_invalidate_prefix(&mut out, SlotRange::ALL, b"{t}a"),
            _ => encode_command(&mut out, line),
        }
    }
    out
}

fn encode_command(out: &mut Vec<u8>, line: &str) {
    let words = words(line.trim_start_matches("derive "));
    let write = match parse(Args::from(&words), UnixMillis::new(1)).expect(line) {
        Command::Write(write) => write,
        Command::Lease(load) => load.write(LeaseToken(7)).expect(line),
        _ => unreachable!("{line}"),
    };
    let derived = write.derived_image().filter(|_| line.starts_with("derive "));
    let write = match &derived {
        Some((key, image)) => Write::Replace { key, image, cause: ReplaceCause::Copy },
        None => write,
    };
    encode_step(out, &Step { slot: slot_of_write(&write).expect(line), write });
}

pub(crate) fn read(store: &Store, line: &str) -> Reply<'static> {
    let words = words(line);
    let read = match parse(Args::from(&words), store.stamp()).expect(line) {
        Command::Read(read) => read,
        _ => unreachable!("{line}"),
    };
    store.read_across_slots(&read, store.stamp()).into_owned()
}

/// A store in which the first entry has created a sorted set.
fn store_with(key: &str, count: usize) -> Store {
    let members: Vec<_> = (0..count).map(|at| format!("{at} m{at}")).collect();
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let entry = entry(EntryVersion::V2, 1, &[format!("ZADD {key} {}", members.join(" "))]);
    store.apply(1, &entry, None).expect("it is valid");
    store
}

/// Returns true if the entry needs a rehearsal.
fn rehearse(store: &mut Store, index: u64, entry: &[u8], filter: EventFilter) -> bool {
    let Some(rehearsal) = store.plan_rehearsal((index, entry), None, || filter) else {
        return false;
    };
    drop(store.accept_rehearsed(rehearsal.run(entry)));
    assert!(store.plan_rehearsal((index, entry), None, || filter).is_none());
    true
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_rehearsed_entry_has_the_replies_events_and_state_of_a_plain_one(
        entries in prop::collection::vec(
            prop::collection::vec((0..STEPS.len(), [0..KEYS.len(), 0..KEYS.len()]), 1..7),
            1..4,
        ),
    ) {
        let mut stores = [(); 2].map(|()| store_with("{t}z", 16_000));
        let filter: EventFilter = "EAn".parse().unwrap();
        for (index, steps) in (2..).zip(entries) {
            let line = |(step, keys): (usize, [usize; 2])| {
                let mut words: Vec<_> = STEPS[step].split(' ').collect();
                // The word after a key is its count in commands with several keys.
                let count_at = words.iter().position(|it| it.ends_with("STORE")).map(|at| at + 2);
                let count_at = count_at.or((words[0] == "ZMPOP").then_some(1));
                for (_, word) in words.iter_mut().enumerate().filter(|it| Some(it.0) != count_at) {
                    *word = match *word { "1" => KEYS[keys[0]], "2" => KEYS[keys[1]], other => other };
                }
                words.join(" ")
            };
            let lines: Vec<_> = steps.into_iter().map(line).collect();
            let entry = entry(EntryVersion::V2, 10 * index, &lines);
            rehearse(&mut stores[0], index, &entry, filter);
            let [rehearsed, plain] = stores.each_mut().map(|store| {
                let mut replies = Vec::new();
                KEYS.iter().for_each(|key| store.begin_awaiting(key.as_bytes()));
                store.record_events(filter);
                store.apply(index, &entry, Some(&mut replies)).unwrap();
                assert_eq!(store.usage(), store.recount());
                let keys = KEYS.iter().chain(&["far", "{t}z"]);
                let state = keys.flat_map(|key| {
                    let lookup = store.lookup(Slot::for_key(key.as_bytes()), key.as_bytes(), store.stamp());
                    let lookup = Reply::ErrorText(format!("{lookup:?}"));
                    [read(store, &format!("DUMP {key}")), read(store, &format!("PTTL {key}")), lookup]
                });
                let state: Vec<_> = state.collect();
                (replies, store.take_events(), store.take_changed_keys(), state)
            });
            prop_assert!(rehearsed == plain, "{lines:?}");
        }
    }
}

#[test]
fn a_rehearsal_is_not_used_after_the_store_has_changed() {
    let (mut store, filter) = (store_with("z", 16_000), EventFilter::default());
    let long = entry(EntryVersion::V2, 5, &["ZREMRANGEBYRANK z 1 -1"]);
    assert!(rehearse(&mut store, 2, &long, filter));
    let (mut install, mut position) = (SnapshotInstall::default(), Some(0));
    let mut other = store_with("z", 3);
    while let Some(at) = position {
        let mut piece = Vec::new();
        position = other.snapshot_piece(at, &mut piece);
        store.install_piece(&mut install, 2, &piece).unwrap();
    }
    let mut replies = Vec::new();
    store.apply(2, &long, Some(&mut replies)).unwrap();
    assert_eq!(replies, [Reply::Int(2)]);
}

#[test]
fn a_derived_value_is_an_error_if_a_snapshot_has_not_brought_its_source() {
    // The slot of `b` is before that of `a`.
    let (mut sender, mut receiver) =
        (store_with("a", 16_000), Store::new(SlotRange::ALL, 1, 1 << 20));
    let (mut install, mut piece) = (SnapshotInstall::default(), Vec::new());
    assert!(sender.snapshot_piece(0, &mut piece).is_some());
    receiver.install_piece(&mut install, 1, &piece).unwrap();
    let [first, second] =
        [EntryVersion::V1, EntryVersion::V2].map(|it| entry(it, 5, &["derive COPY a b"]));
    assert!(receiver.install_entry(&mut install, 2, &second).is_err());
    let with_write = entry(EntryVersion::V2, 5, &["SET b 1", "derive COPY a b"]);
    assert!(receiver.install_entry(&mut install, 2, &with_write).is_err());
    assert_eq!(read(&receiver, "EXISTS b"), Reply::Int(0), "no step of the entry was executed");
    assert!(sender.apply(2, &first, None).is_err());
    sender.apply(2, &second, None).unwrap();
    assert_eq!(read(&sender, "ZCARD b"), Reply::Int(16_000));
}

#[test]
fn a_write_is_rehearsed_if_an_earlier_step_of_its_entry_makes_it_long() {
    let (mut store, filter) = (store_with("{t}z", 16_000), EventFilter::default());
    let adds: Vec<_> = (1..40_000).map(|id| format!("XADD s {id} field value")).collect();
    store.apply(2, &entry(EntryVersion::V2, 2, &adds), None).unwrap();
    for lines in [
        ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"],
        ["RENAME {t}z {t}a", "ZREMRANGEBYRANK {t}a 1 -1"],
        ["HOARD.TAG {t}z tag", "ZREMRANGEBYRANK {t}z 1 -1"],
    ] {
        let entry = entry(EntryVersion::V2, 3, &lines);
        assert!(store.plan_rehearsal((3, &entry), None, || filter).is_some(), "{lines:?}");
    }
}

#[test]
fn only_entries_of_the_first_version_limit_a_write_to_a_million_elements() {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let push = format!("RPUSH l{}", " x".repeat(600_000));
    store.apply(1, &entry(EntryVersion::V1, 1, &[&push, &push]), None).unwrap();
    let mut replies = Vec::new();
    for (index, version) in [(2, EntryVersion::V1), (3, EntryVersion::V2)] {
        store.apply(index, &entry(version, 1, &["LREM l 0 x"]), Some(&mut replies)).unwrap();
    }
    assert_eq!(replies, [Reply::Error(OpError::TooManyElements), Reply::Int(1_200_000)]);
}

#[test]
fn only_entries_of_the_first_version_limit_a_restored_collection() {
    let mut store = Store::new(SlotRange::ALL, 1, 64 << 20);
    let push = format!("RPUSH l{}", " x".repeat(700_000));
    let adds: Vec<_> = (1..=700_000).map(|id| format!("XADD x {id} f v")).collect();
    store.apply(1, &entry(EntryVersion::V1, 1, &[&push, &push, &push]), None).unwrap();
    store.apply(2, &entry(EntryVersion::V1, 1, &adds), None).unwrap();
    for (index, key, error) in
        [(3, "l", OpError::TooManyElements), (5, "x", OpError::ResultTooLarge)]
    {
        let dump = read(&store, &format!("DUMP {key}"));
        let Reply::Bulk(payload) = &dump else { panic!("{dump:?}") };
        let (words, mut replies) =
            ([&b"RESTORE"[..], b"copy", b"0", payload, b"REPLACE"], Vec::new());
        for (index, version) in [(index, EntryVersion::V1), (index + 1, EntryVersion::V2)] {
            let Ok(Command::Write(write)) = parse(Args::from(&words[..]), store.stamp()) else {
                panic!()
            };
            let mut entry = entry(version, 1, &[""; 0]);
            encode_step(&mut entry, &Step { slot: Slot::for_key(b"copy"), write });
            store.apply(index, &entry, Some(&mut replies)).unwrap();
        }
        assert_eq!(replies, [Reply::Error(error), Reply::Ok]);
        assert!(read(&store, "DUMP copy") == dump);
    }
}

#[test]
fn a_packed_reply_is_encoded_like_a_vector_and_its_size_is_a_close_upper_bound() {
    let store = store_with("z", 20_000);
    let reply = read(&store, "ZRANGE z 0 -1 WITHSCORES");
    let Reply::Packed(list) = &reply else { panic!("it has 40,000 items") };
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let [packed, plain] = [&reply, &Reply::Pairs(list.items().collect())].map(|reply| {
            let mut out = Vec::new();
            encode_reply(&mut Encoder::new(&mut out, protocol), reply);
            out
        });
        assert!(packed == plain && plain.ends_with(b"19999\r\n"));
        assert!((plain.len()..plain.len() * 5 / 4).contains(&reply_bytes(&reply)));
    }
}
