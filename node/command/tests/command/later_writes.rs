//! Executes `INCREX`, and the stream commands of Redis 8.2 and 8.4, and compares all their effects with those in Redis.

use scatterhoard_command::{
    Command, encode_error, encode_reply, keys_of_read, keys_of_write, parse,
};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Overlay, Reply, Step, Store, UnixMillis, Write, encode_header, encode_step,
};

const NOW: UnixMillis = UnixMillis::new(1_700_000_000_000);

fn with_command<T>(request: &str, run: impl FnOnce(Result<Command<'_>, Vec<u8>>) -> T) -> T {
    let words: Vec<_> = request.split(' ').map(str::as_bytes).collect();
    run(parse(Args::from(&words), NOW).map_err(|error| {
        let mut out = Vec::new();
        encode_error(&mut Encoder::new(&mut out, Protocol::Resp2), &error);
        out
    }))
}

fn with_write<T>(request: &str, run: impl FnOnce(&Write<'_>) -> T) -> T {
    with_command(request, |command| match command {
        Ok(Command::Write(write)) => run(&write),
        other => panic!("{request}: {other:?}"),
    })
}

/// Returns the reply, and the effects in the notation of the recorded file.
fn apply(store: &mut Store, write: &Write<'_>) -> (Reply<'static>, Vec<&'static str>) {
    let key = keys_of_write(write).next().expect("a key");
    let (mut entry, mut replies) = (Vec::new(), Vec::new());
    encode_header(&mut entry, NOW);
    encode_step(&mut entry, &Step { slot: Slot::for_key(key), write: write.clone() });
    let watch = Overlay::new(store, NOW).watch(store, key);
    store.record_events("EAn".parse().expect("a filter"));
    store.apply(store.applied_index() + 1, &entry, Some(&mut replies)).expect("we wrote it");
    let mut effects: Vec<_> = store.take_events().iter().map(|event| event.name).collect();
    if !Overlay::new(store, NOW).is_unchanged(store, key, watch) {
        assert_eq!(write.changed_keys(&replies[0]).next(), Some(key), "{write:?} invalidates");
        effects.push("!");
    }
    (replies.remove(0), effects)
}

fn execute(store: &mut Store, request: &str, protocol: Protocol) -> String {
    let (mut out, mut effects) = (Vec::new(), Vec::new());
    with_command(request, |command| match command {
        Ok(Command::Read(read)) => {
            let slot = Slot::for_key(keys_of_read(&read).next().expect("a key"));
            encode_reply(&mut Encoder::new(&mut out, protocol), &store.read(slot, &read, NOW));
        }
        Ok(Command::Write(write)) => {
            let reply;
            (reply, effects) = apply(store, &write);
            encode_reply(&mut Encoder::new(&mut out, protocol), &reply);
        }
        Ok(other) => panic!("{other:?} is not for a store"),
        Err(error) => out = error,
    });
    let reply = String::from_utf8_lossy(&out).trim_end().replace("\r\n", " ");
    if effects.is_empty() { reply } else { format!("{reply} # {}", effects.join(" ")) }
}

fn new_store() -> Store {
    Store::new(SlotRange::ALL, 1, 1 << 20)
}

#[test]
fn replies_events_and_watches_are_those_of_redis() {
    replay(include_str!("redis-8.8.0-writes.txt"));
}

#[test]
fn a_read_claims_the_same_entries_as_in_redis() {
    replay(include_str!("redis-8.8.0-claims.txt"));
}

fn replay(session: &str) {
    let (mut store, mut protocol) = (new_store(), Protocol::Resp3);
    for line in session.lines().filter(|it| !it.starts_with('#')) {
        match line.split_once(" => ") {
            Some((request, expected)) => {
                assert_eq!(execute(&mut store, request, protocol), expected, "{request}");
            }
            None if line == "hello 2" => protocol = Protocol::Resp2,
            None => panic!("{line} has no reply"),
        }
    }
}

#[test]
fn a_float_that_overflows_is_out_of_bounds() {
    let mut store = new_store();
    let mut run = |request| execute(&mut store, request, Protocol::Resp3);
    run("set k 1e4932");
    assert!(run("increx k byfloat 1e4932 ubound inf").ends_with(" ,0"));
    assert!(run("increx k byfloat 1e4932 saturate").starts_with("*2 ,1189731495357231765021"));
}

#[test]
fn trimming_with_references_proceeds_in_blocks() {
    // Recorded from redis-server 8.8.0, for 250 entries, all read, of which the first 100 and entry 150 are pending.
    for (options, expected) in [
        ("maxlen 200 acked", 0),
        ("maxlen 150 acked", 100),
        ("maxlen 0 acked", 149),
        ("minid 160 acked", 58),
        ("maxlen ~ 120 delref", 130),
        ("maxlen ~ 0 limit 150 delref", 100),
    ] {
        let mut store = new_store();
        let mut run = |request: &str| with_write(request, |write| apply(&mut store, write).0);
        (1..=250).for_each(|id| drop(run(&format!("xadd s {id} f v"))));
        run("xgroup create s g 0");
        run("xreadgroup group g c streams s >");
        (101..=250).filter(|&id| id != 150).for_each(|id| drop(run(&format!("xack s g {id}"))));
        assert_eq!(run(&format!("xtrim s {options}")), Reply::Int(expected), "{options}");
    }
}

#[test]
fn a_write_without_effect_invalidates_nothing() {
    let mut store = new_store();
    for (request, is_changed) in [
        ("increx k ubound 1", true),
        ("increx k ubound 1 ex 5", false),
        ("xadd s 1 f v", true),
        ("xgroup create s g 0", true),
        ("xdelex s ids 1 2", false),
        ("xdelex s acked ids 1 1", false),
        ("xackdel s g ids 1 1", false),
        ("xtrim s maxlen 0 acked", false),
    ] {
        let changes =
            |write: &Write<'_>| write.changed_keys(&apply(&mut store, write).0).next().is_some();
        assert_eq!(with_write(request, changes), is_changed, "{request}");
    }
}

#[test]
fn only_new_steps_need_a_later_version_and_removals_need_no_memory() {
    for (request, version, needs_memory) in [
        ("increx k", Some(3), true),
        ("increx k byfloat 1", Some(3), true),
        ("bf.insert f items a", Some(3), true),
        ("xdelex s ids 1 1", Some(3), false),
        ("xackdel s g ids 1 1", Some(3), false),
        ("xtrim s maxlen 1 acked", Some(3), false),
        ("xtrim s maxlen 1 keepref", None, false),
        ("xadd s delref maxlen 1 * f v", Some(3), true),
        ("xadd s keepref maxlen 1 * f v", None, true),
        ("xadd s acked * f v", None, true),
        ("xreadgroup group g c claim 5 streams s >", Some(6), false),
        ("xreadgroup group g c claim 5 streams s 0", None, false),
    ] {
        let needs = |write: &Write<'_>| {
            (write.feature().map(|it| it.version().number()), write.needs_memory())
        };
        assert_eq!(with_write(request, needs), (version, needs_memory), "{request}");
    }
}
