//! The logical content of a store as one number, and replies as short texts. Recordings contain both, so their
//! definitions must not change. Neither depends on the layout in memory.

use std::collections::BTreeSet;

use scatterhoard_command::{Command, encode_reply, parse};
use scatterhoard_recorded::to_hex;
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::Slot;
use scatterhoard_store::{Cursor, Reply, Store};
use xxhash_rust::xxh3::xxh3_64;

pub(super) type Keys = BTreeSet<Vec<u8>>;

/// The fields of `XINFO` and `BF.INFO` that count. Others describe memory, or were added later.
const FIELDS: &str = "length,last-generated-id,max-deleted-entry-id,entries-added,recorded-first-entry-id,\
    entries,groups,name,last-delivered-id,entries-read,lag,pel-count,pending,consumers,seen-time,active-time,\
    Capacity,Number of filters,Number of items inserted,Expansion rate";

/// Longer texts are cut, and end with their hash.
const SUMMARY_BYTES_MAX: usize = 160;

/// The digest of all keys and pending writes. Negative entries and load leases are found only for `named` keys.
pub(super) fn digest(store: &Store, named: &Keys) -> String {
    let (now, mut keys, mut out) = (store.stamp(), named.clone(), Vec::new());
    let end = store.visit_keys(Cursor::START, usize::MAX, now, |key, _| {
        keys.insert(key.to_vec());
    });
    assert_eq!(end, Cursor::START);
    for key in &keys {
        describe_key(&mut out, store, key);
    }
    for (name, bucket) in store.pending_buckets(now) {
        out.extend(name);
        out.extend(bucket.statistics().bytes.to_le_bytes());
        bucket.encode(&mut out);
    }
    format!("{:016x}", xxh3_64(&out))
}

fn describe_key(out: &mut Vec<u8>, store: &Store, key: &[u8]) {
    let (slot, now) = (Slot::for_key(key), store.stamp());
    let run = |command: &str| {
        let word = |word: &str| if word == "KEY" { key.to_vec() } else { word.into() };
        read(store, &command.split(' ').map(word).collect::<Vec<_>>())
    };
    out.extend(key);
    flatten(out, &run("hoard.wait KEY 0"));
    let Ok(info) = store.key_info(slot, key, now) else { return };
    for time in [info.deadline, info.soft_deadline] {
        out.extend(time.map_or(0, |time| time.millis()).to_le_bytes());
    }
    out.extend(format!("{}{:?}", info.kind, store.deadline_and_tags(slot, key, now).1).bytes());
    let commands: &[&str] = match info.kind {
        "string" => &["get KEY"],
        "hash" => &["hgetall KEY"],
        "list" => &["lrange KEY 0 -1"],
        "set" => &["smembers KEY"],
        "zset" => &["zrange KEY 0 -1 withscores"],
        "stream" => &["xinfo stream KEY full count 0"],
        "filter" => &["bf.info KEY", "bf.mexists KEY a b c d e f g h i j k l m n o p q r s t"],
        "negative" => &[],
        other => panic!("no digest is defined for a {other}"),
    };
    commands.iter().for_each(|command| flatten(out, &run(command)));
    if info.kind == "hash" {
        let (Reply::Array(fields) | Reply::Tuple(fields)) = run("hkeys KEY") else {
            unreachable!()
        };
        for field in fields {
            let Reply::Bulk(field) = field else { unreachable!() };
            let words = [b"hpexpiretime", key, b"fields", b"1", &field];
            flatten(out, &read(store, &words.map(<[u8]>::to_vec)));
        }
    }
}

/// Executes a read at the time of the last entry.
pub(super) fn read(store: &Store, words: &[Vec<u8>]) -> Reply<'static> {
    let parsed = parse(Args::from(words), store.stamp());
    let Ok(Command::Read(read)) = parsed else { panic!("{parsed:?} is not a read") };
    let slot = scatterhoard_command::slot_of_read(&read).expect("its keys are in one slot");
    store.read(slot, &read, store.stamp()).into_owned()
}

fn flatten(out: &mut Vec<u8>, reply: &Reply<'_>) {
    match reply {
        Reply::Map(fields) | Reply::BulkMap(fields) => {
            let known = fields.iter().filter(|(name, _)| FIELDS.split(',').any(|it| it == *name));
            known.for_each(|(_, value)| flatten(out, value));
        }
        Reply::Array(items) | Reply::Tuple(items) => {
            out.extend((items.len() as u64).to_le_bytes());
            items.iter().for_each(|item| flatten(out, item));
        }
        other => encode_reply(&mut Encoder::new(out, Protocol::Resp3), other),
    }
}

/// The replies of one entry in RESP3, with spaces in place of line breaks. Equal neighbours are counted.
pub(super) fn summary(replies: &[Reply<'_>]) -> String {
    let texts: Vec<_> = replies.iter().map(text).collect();
    let groups = texts.chunk_by(String::eq).map(|group| match group.len() {
        1 => group[0].clone(),
        count => format!("{} ({count} times)", group[0]),
    });
    let all = groups.collect::<Vec<_>>().join(" | ");
    if all.len() <= SUMMARY_BYTES_MAX {
        return all;
    }
    format!("{} ... {:016x}", &all[..SUMMARY_BYTES_MAX / 2], xxh3_64(all.as_bytes()))
}

fn text(reply: &Reply<'_>) -> String {
    if let Reply::Bulk(bytes) = reply
        && bytes.iter().any(|byte| !byte.is_ascii_graphic())
    {
        return format!("0x{}", to_hex(bytes));
    }
    let mut out = Vec::new();
    encode_reply(&mut Encoder::new(&mut out, Protocol::Resp3), reply);
    out.escape_ascii().to_string().replace("\\r\\n", " ").trim_end().to_owned()
}
