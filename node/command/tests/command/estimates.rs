//! A small operation on a large collection is estimated as short and visits few elements. No long one seems short.

use scatterhoard_command::{Command, parse};
use scatterhoard_resp::Args;
use scatterhoard_ring::SlotRange;
use scatterhoard_store::{
    EntryVersion, EventFilter, LogEntry, Overlay, Reply, Store, Write, visits_count,
};

use crate::long_commands::{entry, read, words};

/// More elements than an attempt of a read may compare.
const COUNT: usize = 90_000;

/// A sole replica executes a write of this cost at once.
const SHORT_WORK_BYTES: usize = 64 << 10;

/// A few leaves of a tree.
const SHORT_VISITS_COUNT: usize = 3000;

fn apply(store: &mut Store, lines: &[impl AsRef<str>]) -> Vec<Reply<'static>> {
    let index = store.applied_index() + 1;
    let mut replies = Vec::new();
    store
        .apply(index, &entry(EntryVersion::V2, 1, lines), Some(&mut replies))
        .expect("it is valid");
    assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
    replies
}

fn filled(command: &str, count: usize, element: impl Fn(usize) -> String) -> String {
    format!("{command} {}", Vec::from_iter((0..count).map(element)).join(" "))
}

fn element(at: usize) -> String {
    format!("m{at:063}")
}

fn lists() -> Store {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    apply(&mut store, &[filled("RPUSH {t}l", COUNT, element)]);
    apply(&mut store, &["LPUSH {t}l a b b first", "RPUSH {t}l y y last"]);
    store
}

fn sets() -> Store {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let lines = [
        filled("SADD {t}s", 30_000, |at| format!("m{at}")),
        filled("ZADD {t}z", 30_000, |at| format!("{at} m{at}")),
        filled("ZADD {t}e", 30_000, |at| format!("0 m{at}")),
        filled("GEOADD {t}g", 30_000, |at| format!("{} {} m{at}", at % 170, at / 400)),
        "SADD {t}few m1 m2 other".to_owned(),
    ];
    apply(&mut store, &lines);
    store
}

/// The group `g` has read everything and has one pending entry. All entries are pending in the group `all`.
fn streams() -> Store {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let mut lines = Vec::from_iter((1..=COUNT).map(|id| format!("XADD {{t}}x {id} f v")));
    let others = [
        "XGROUP CREATE {t}x g $",
        "XGROUP CREATE {t}y g $ MKSTREAM",
        "XGROUP CREATE {t}x all 0",
        "XADD {t}x 100000 f v",
        "XREADGROUP GROUP g c STREAMS {t}x >",
        "XREADGROUP GROUP all c STREAMS {t}x >",
    ];
    lines.extend(others.map(str::to_owned));
    apply(&mut store, &lines);
    store.apply(2, &entry(EntryVersion::V2, 9, &[""; 0]), None).expect("it is valid");
    store
}

fn with_write<T>(store: &Store, line: &str, inspect: impl FnOnce(&Write<'_>) -> T) -> T {
    let words = words(line);
    match parse(Args::from(&words), store.stamp()).expect(line) {
        Command::Write(write) => inspect(&write),
        _ => unreachable!("{line}"),
    }
}

/// Returns true if a replica rehearses the entry. A sole replica must agree.
fn is_rehearsed(store: &Store, lines: &[impl AsRef<str>]) -> bool {
    let index = store.applied_index() + 1;
    let entry = entry(EntryVersion::V2, 9, lines);
    let is_rehearsed = store.plan_rehearsal((index, &entry), None, EventFilter::default).is_some();
    assert_eq!(store.is_long_entry(&LogEntry::parse(&entry).expect("it is valid")), is_rehearsed);
    is_rehearsed
}

/// The decisions that a write is long: at a sole replica, in a job, and in an entry.
fn long_verdicts(store: &Store, line: &str) -> [bool; 3] {
    let header = entry(EntryVersion::V2, 9, &[""; 0]);
    let overlay = Overlay::for_entry(store, &LogEntry::parse(&header).expect("it is valid"));
    with_write(store, line, |write| {
        let is_queued = store.immediate_work_bytes(write) > SHORT_WORK_BYTES;
        [is_queued, overlay.is_long(store, write), is_rehearsed(store, &[line])]
    })
}

fn check_writes(mut store: Store, long: &[&str], short: &[&str]) {
    for line in long {
        assert_eq!(long_verdicts(&store, line), [true; 3], "{line}");
    }
    let is_wrong = |line: &&&str| {
        let before = visits_count();
        let verdicts = long_verdicts(&store, line);
        apply(&mut store, &[line]);
        verdicts != [false; 3] || visits_count() - before > SHORT_VISITS_COUNT
    };
    assert_eq!(Vec::from_iter(short.iter().filter(is_wrong)), [&""; 0]);
}

#[test]
fn a_write_to_a_list_is_short_if_its_search_ends_early() {
    let far = format!("LREM {{t}}l 1 {}", element(COUNT / 2));
    check_writes(
        lists(),
        &[
            &far,
            "LREM {t}l 0 a",
            "LREM {t}l 3 b",
            "LREM {t}l -1 a",
            "LREM {t}l 1 last",
            "LINSERT {t}l BEFORE last x",
        ],
        &["LREM {t}l 1 a", "LREM {t}l 2 b", "LREM {t}l -2 y", "LINSERT {t}l AFTER first x"],
    );
}

#[test]
fn a_stored_result_is_short_if_it_needs_few_members_of_its_sources() {
    check_writes(
        sets(),
        &[
            "SINTERSTORE {t}d {t}s {t}s",
            "SUNIONSTORE {t}d {t}few {t}s",
            "SDIFFSTORE {t}d {t}s {t}few",
            "ZINTERSTORE {t}d 2 {t}z {t}s",
            "ZRANGESTORE {t}d {t}z 0 -1",
            "ZRANGESTORE {t}d {t}z 5 +inf BYSCORE LIMIT 1 -1",
            "GEOSEARCHSTORE {t}d {t}g FROMLONLAT 80 40 BYRADIUS 9000 km COUNT 1",
            "SORT {t}z ALPHA LIMIT 0 1 STORE {t}d",
            "SORT {t}s BY nosort LIMIT 0 1 STORE {t}d",
        ],
        &[
            "SINTERSTORE {t}d {t}s {t}few",
            "SINTERSTORE {t}d {t}s {t}none",
            "SDIFFSTORE {t}d {t}few {t}s",
            "ZINTERSTORE {t}d 3 {t}z {t}few {t}s",
            "ZDIFFSTORE {t}d 2 {t}few {t}z",
            "ZRANGESTORE {t}d {t}z 100 109",
            "ZRANGESTORE {t}d {t}z 5 +inf BYSCORE LIMIT 20000 3",
            "GEOSEARCHSTORE {t}d {t}g FROMLONLAT 80 40 BYRADIUS 10 km",
            "SORT {t}z BY nosort LIMIT 0 3 STORE {t}d",
            "SUNIONSTORE {t}s {t}few {t}few",
        ],
    );
}

#[test]
fn a_write_to_a_group_is_short_if_it_has_few_entries_to_process() {
    check_writes(
        streams(),
        &[
            "XREADGROUP GROUP all c STREAMS {t}x 0",
            "XREADGROUP GROUP all d CLAIM 0 STREAMS {t}x >",
            "XAUTOCLAIM {t}x all d 0 0 COUNT 50000",
            "XGROUP DELCONSUMER {t}x all c",
        ],
        &[
            "XREADGROUP GROUP g c STREAMS {t}x {t}y > >",
            "XREADGROUP GROUP g c STREAMS {t}x 0",
            "XREADGROUP GROUP g d CLAIM 0 STREAMS {t}x >",
            "XREADGROUP GROUP all idle STREAMS {t}x 0",
            "XAUTOCLAIM {t}x g d 0 0 COUNT 50000",
            "XGROUP DELCONSUMER {t}x g d",
            "XGROUP DELCONSUMER {t}x all idle",
        ],
    );
}

#[test]
fn steps_that_change_their_own_keys_are_short_if_each_one_is_short_in_its_turn() {
    let lists = lists();
    let sets = sets();
    assert!(!is_rehearsed(&lists, &["LPUSH {t}l new", "LREM {t}l 1 new"]));
    assert!(!is_rehearsed(&lists, &["LREM {t}l 1 a", "LPUSH {t}l a"].repeat(50)));
    assert!(!is_rehearsed(&sets, &["SADD {t}few m3", "SINTERSTORE {t}d {t}few {t}s"]));
    assert!(!is_rehearsed(&sets, &["SADD {t}few m3", "derive SINTERSTORE far {t}few {t}s"]));
}

#[test]
fn a_short_write_is_long_after_steps_that_change_what_it_finds() {
    let lists = lists();
    let sets = sets();
    let grow = filled("SADD {t}few", 10_000, |at| format!("m{at}"));
    let intersect = "SINTERSTORE {t}d {t}few {t}s";
    for (store, lines) in [
        (&lists, vec!["LREM {t}l 1 a"; 2]),
        (&lists, vec!["LREM {t}l 1 a"; 1000]),
        (&lists, vec!["LTRIM {t}l 10 -1", "LINSERT {t}l AFTER a x"]),
        (&lists, vec!["LSET {t}l 0 other", "LREM {t}l 1 first"]),
        (&lists, vec!["LMOVE {t}l {t}l LEFT RIGHT", "LREM {t}l 1 first"]),
        (&sets, vec!["COPY {t}s {t}few REPLACE", intersect]),
        (&sets, vec!["SUNIONSTORE {t}few {t}s", intersect]),
        (&sets, [vec![&*grow], vec![intersect; 20]].concat()),
        (&sets, vec!["ZRANGESTORE {t}d {t}z 0 999"; 100]),
    ] {
        let before = visits_count();
        assert!(is_rehearsed(store, &lines), "{:.50}", lines[0]);
        assert!(visits_count() - before < 50_000, "{:.50}", lines[0]);
    }
}

#[test]
fn a_write_that_waits_behind_others_is_estimated_by_the_size_of_its_collection() {
    let store = lists();
    let line = "LREM {t}l 1 a";
    assert!(with_write(&store, line, |write| store.write_cost(write).work_bytes) > 4 << 20);
    let entry = entry(EntryVersion::V2, 9, &[line]);
    assert!(store.may_begin_long_work(&LogEntry::parse(&entry).unwrap()));
}

/// Whether an attempt succeeds, the estimate, and the visits of both.
fn attempt(store: &Store, line: &str) -> (bool, usize, usize) {
    let words = words(line);
    let before = visits_count();
    let Ok(Command::Read(op)) = parse(Args::from(&words), store.stamp()) else { panic!("{line}") };
    let reply = store.try_read(None, &op, store.stamp()).map(|it| it.0.into_owned());
    let result = (reply.is_some(), store.read_work_bytes(&op), visits_count() - before);
    assert!(reply.is_none_or(|it| !it.is_error() && it == read(store, line)), "{line}");
    result
}

fn check_reads(store: &Store, long: &[&str], short: &[&str]) {
    for line in long {
        let (is_served, work_bytes, visits_count) = attempt(store, line);
        assert!(!is_served && work_bytes > 1 << 20 && visits_count < 10_000, "{line}");
    }
    let is_wrong = |line: &&&str| {
        let (is_served, work_bytes, visits_count) = attempt(store, line);
        !is_served || work_bytes > SHORT_WORK_BYTES || visits_count > SHORT_VISITS_COUNT
    };
    assert_eq!(Vec::from_iter(short.iter().filter(is_wrong)), [&""; 0]);
}

#[test]
fn a_search_in_a_list_is_short_if_it_ends_early() {
    check_reads(
        &lists(),
        &["LPOS {t}l last", "LPOS {t}l b COUNT 0", "LPOS {t}l b COUNT 3", "LPOS {t}l b RANK 3"],
        &[
            "LPOS {t}l a",
            "LPOS {t}l b RANK 2",
            "LPOS {t}l y RANK -1 COUNT 2",
            "LPOS {t}l none MAXLEN 100",
            "LPOS {t}l b COUNT 0 MAXLEN 100",
        ],
    );
}

#[test]
fn a_read_of_sets_is_short_if_it_needs_few_members() {
    check_reads(
        &sets(),
        &[
            "SINTER {t}s {t}s",
            "SDIFF {t}s {t}few",
            "SUNION {t}few {t}s",
            "SSCAN {t}s 0 MATCH x* COUNT 50000",
            "ZLEXCOUNT {t}z [m +",
        ],
        &[
            "SINTER {t}s {t}few",
            "SINTERCARD 2 {t}s {t}few",
            "SDIFF {t}few {t}s",
            "ZINTER 2 {t}z {t}few",
            "ZINTERCARD 2 {t}z {t}few",
            "ZDIFF 2 {t}few {t}z",
            "SSCAN {t}s 0 MATCH x*",
            "ZSCAN {t}z 0 MATCH x*",
            "ZLEXCOUNT {t}e [m1 [m2",
            "GEOSEARCH {t}g FROMLONLAT 80 40 BYRADIUS 10 km",
            "SORT_RO {t}z BY nosort LIMIT 0 3",
        ],
    );
}

#[test]
fn a_search_for_idle_entries_is_short_if_it_ends_early() {
    check_reads(
        &streams(),
        &["XPENDING {t}x all IDLE 9999 - + 1"],
        &["XPENDING {t}x g IDLE 9999 - + 10"],
    );
    assert!(attempt(&streams(), "XPENDING {t}x all IDLE 1 - + 10").0);
}
