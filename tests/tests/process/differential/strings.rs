//! Random scripts with commands for strings, keys, the connection and the server.

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_tests::process::differential::{Request, Script};

pub(super) fn script() -> impl Strategy<Value = Script> {
    let optional = |line: &str| prop::option::of(Just(Request::parse(line)));
    let pieces = prop_oneof![Just(Vec::new()), vec(1..40_usize, 1..6)];
    let parts = (optional("HELLO 3"), optional("SELECT 1"), vec(step(), 1..25), pieces);
    parts.prop_map(|(hello, select, steps, write_sizes)| {
        let mut requests: Vec<Request> =
            hello.into_iter().chain(select).chain(steps.into_iter().flatten()).collect();
        if requests.iter().any(|request| request.is_command("client reply")) {
            // If replies are off, Redis does not close the connection on `QUIT`, and truncates the array of `EXEC`.
            requests.retain(|request| !request.is_command("quit") && !request.is_command("multi"));
        }
        Script { requests, write_sizes }
    })
}

/// A command, a command in a Lua script, or a transaction.
fn step() -> impl Strategy<Value = Vec<Request>> {
    fn uses_key(shape: &Shape) -> bool {
        shape.2.iter().any(|slot| matches!(slot, Key | Near))
    }
    let transaction = vec(request(|_| true), 0..5).prop_map(|queued| {
        [vec![Request::parse("MULTI")], queued, vec![Request::parse("EXEC")]].concat()
    });
    prop_oneof![
        12 => request(|_| true).prop_map(|it| vec![it]),
        2 => request(uses_key).prop_map(|it| vec![it.in_lua()]),
        1 => transaction,
    ]
}

/// Type of an argument.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Key,
    /// One of a few keys that share a slot.
    Near,
    Value,
    Integer,
    Float,
    /// Seconds or milliseconds from now: either in the past, or far enough not to expire during the script.
    Ttl,
    /// Seconds since 1970, with the same property.
    Second,
    /// Milliseconds since 1970, with the same property.
    Milli,
    /// A position or an offset.
    Position,
    Pattern,
    Word(&'static str),
    OneOf(&'static [&'static [u8]]),
    Bit,
    /// A payload of `DUMP`.
    Payload,
}

use Slot::{
    Bit, Float, Integer, Key, Milli, Near, OneOf, Pattern, Payload, Position, Second, Ttl, Value,
    Word,
};

/// Weight of a command, its name, its arguments, and its optional arguments.
type Shape = (u32, &'static str, &'static [Slot], &'static [&'static [Slot]]);

const SHAPES: &[Shape] = &[
    (6, "get", &[Key], &[]),
    (10, "set", &[Key, Value], SET),
    (2, "getset", &[Key, Value], &[]),
    (4, "getex", &[Key], GETEX),
    (2, "getdel", &[Key], &[]),
    (2, "setex", &[Key, Ttl, Value], &[]),
    (2, "psetex", &[Key, Ttl, Value], &[]),
    (2, "setnx", &[Key, Value], &[]),
    (3, "mget", &[Key, Key], &[&[Key], &[Key]]),
    (3, "mset", &[Key, Value], &[&[Key, Value], &[Key, Value]]),
    (2, "msetnx", &[Near, Value], &[&[Near, Value], &[Near, Value]]),
    (3, "incr", &[Key], &[]),
    (3, "decr", &[Key], &[]),
    (3, "incrby", &[Key, Integer], &[]),
    (3, "decrby", &[Key, Integer], &[]),
    (3, "incrbyfloat", &[Key, Float], &[]),
    (3, "append", &[Key, Value], &[]),
    (2, "strlen", &[Key], &[]),
    (3, "getrange", &[Key, Position, Position], &[]),
    (1, "substr", &[Key, Position, Position], &[]),
    (3, "setrange", &[Key, Position, Value], &[]),
    (2, "lcs", &[Near, Near], LCS),
    (2, "dump", &[Key], &[]),
    (1, "restore", &[Key, Word("0"), Payload], RESTORE),
    (1, "restore", &[Key, Milli, Payload, Word("absttl")], RESTORE),
    (2, "setbit", &[Key, Position, Bit], &[]),
    (1, "getbit", &[Key, Position], &[]),
    (1, "bitcount", &[Key], &[]),
    (2, "bitcount", &[Key, Position, Position], BIT_UNITS),
    (1, "bitpos", &[Key, Bit], &[&[Position]]),
    (2, "bitpos", &[Key, Bit, Position, Position], BIT_UNITS),
    (3, "bitop", &[OneOf(&[b"and", b"or", b"xor", b"not"]), Near, Near], &[&[Near]]),
    (3, "bitfield", &[Key], BITFIELD),
    (1, "bitfield_ro", &[Key], BITFIELD),
    (4, "pfadd", &[Near], &[&[Value], &[Value, Value, Integer]]),
    (2, "pfcount", &[Near, Near], &[&[Near]]),
    (2, "pfmerge", &[Near], &[&[Near]]),
    (3, "del", &[Key], &[&[Key], &[Key]]),
    (1, "unlink", &[Key], &[&[Key], &[Key]]),
    (2, "exists", &[Key], &[&[Key], &[Key]]),
    (1, "touch", &[Key], &[&[Key], &[Key]]),
    (1, "type", &[Key], &[]),
    (3, "expire", &[Key, Ttl], EXPIRE),
    (2, "pexpire", &[Key, Ttl], EXPIRE),
    (3, "expireat", &[Key, Second], EXPIRE),
    (2, "pexpireat", &[Key, Milli], EXPIRE),
    (3, "ttl", &[Key], &[]),
    (3, "pttl", &[Key], &[]),
    (2, "expiretime", &[Key], &[]),
    (2, "pexpiretime", &[Key], &[]),
    (2, "persist", &[Key], &[]),
    (3, "rename", &[Near, Near], &[]),
    (2, "renamenx", &[Near, Near], &[]),
    (3, "copy", &[Near, Near], COPY),
    (2, "dbsize", &[], &[]),
    (2, "keys", &[Pattern], &[]),
    (2, "scan", &[Word("0")], SCAN),
    (1, "randomkey", &[], &[]),
    (1, "flushall", &[], FLUSH),
    (1, "flushdb", &[], FLUSH),
    (3, "object encoding", &[Key], &[]),
    (1, "object refcount", &[Key], &[]),
    (1, "object idletime", &[Key], &[]),
    (1, "object freq", &[Key], &[]),
    (1, "object help", &[], &[]),
    (1, "memory usage", &[Key], &[&[Word("samples"), Integer]]),
    (1, "ping", &[], &[&[Value]]),
    (1, "echo", &[Value], &[]),
    (3, "select", &[DATABASE], &[]),
    (1, "move", &[Key, DATABASE], &[]),
    (1, "swapdb", &[DATABASE, DATABASE], &[]),
    (1, "hello", &[], HELLO),
    (1, "hello", &[Integer], HELLO),
    (1, "auth", &[Value], &[&[Value]]),
    (1, "reset", &[], &[]),
    (1, "multi", &[], &[]),
    (1, "exec", &[], &[]),
    (1, "discard", &[], &[]),
    (4, "watch", &[Near], &[&[Near]]),
    (1, "unwatch", &[], &[]),
    (1, "script exists", &[Value], &[&[Value]]),
    (1, "script help", &[], &[]),
    (1, "function help", &[], &[]),
    (1, "quit", &[], &[]),
    (1, "client getname", &[], &[]),
    (1, "client setname", &[Value], &[]),
    (1, "client id", &[], &[]),
    (1, "client info", &[], &[]),
    (1, "client list", &[], CLIENT_LIST),
    (1, "client kill", &[Value], &[]),
    (1, "client no-evict", &[], &[&[Word("on")], &[Word("off")]]),
    (1, "client reply", &[], &[&[Word("on")], &[Word("off")], &[Word("skip")]]),
    (1, "client unpause", &[], &[]),
    (1, "client help", &[], &[]),
    (1, "command count", &[], &[]),
    (1, "command getkeys", &[Word("mset"), Key, Value], &[&[Key, Value]]),
    (1, "command getkeys", &[Word("set"), Key, Value], SET),
    (1, "command getkeysandflags", &[Word("set"), Key, Value], SET),
    (1, "acl whoami", &[], &[]),
    (1, "acl users", &[], &[]),
    (1, "acl help", &[], &[]),
    (1, "module list", &[], &[]),
    (1, "command info", &[Word("get")], &[&[Word("set")], &[Word("nosuch")]]),
    (1, "command list", &[], &[&[Word("filterby"), Word("pattern"), Word("xyz*")]]),
    (1, "command help", &[], &[]),
    (1, "config get", &[Word("nosuch*")], &[&[Word("save")], &[Word("maxmemory")]]),
    (1, "config set", &[Value, Value], &[&[Value, Value]]),
    (1, "config help", &[], &[]),
    (1, "latency latest", &[], &[]),
    (1, "latency help", &[], &[]),
    (1, "slowlog len", &[], &[]),
    (1, "slowlog help", &[], &[]),
    (1, "memory help", &[], &[]),
    (1, "memory doctor", &[], &[]),
    (1, "wait", &[Word("0"), Word("1")], &[]),
    (1, "readonly", &[], &[]),
    (1, "readwrite", &[], &[]),
    (1, "asking", &[], &[]),
    (1, "cluster info", &[], &[]),
    (1, "time", &[], &[]),
    (1, "nosuchcommand", &[Value], &[&[Value]]),
    (1, "xgroup help", &[], &[]),
    (1, "xinfo help", &[], &[]),
    (1, "object nosuch", &[Key], &[]),
];

const DATABASE: Slot = OneOf(&[b"0", b"1", b"2", b"16", b"x"]);
const SET: &[&[Slot]] = &[
    &[Word("nx")],
    &[Word("xx")],
    &[Word("get")],
    &[Word("keepttl")],
    &[Word("ex"), Ttl],
    &[Word("px"), Ttl],
    &[Word("exat"), Second],
    &[Word("pxat"), Milli],
];
const GETEX: &[&[Slot]] = &[
    &[Word("persist")],
    &[Word("ex"), Ttl],
    &[Word("px"), Ttl],
    &[Word("exat"), Second],
    &[Word("pxat"), Milli],
];
const EXPIRE: &[&[Slot]] = &[&[Word("nx")], &[Word("xx")], &[Word("gt")], &[Word("lt")]];
const COPY: &[&[Slot]] = &[&[Word("replace")], &[Word("db"), DATABASE], &[Word("db"), Value]];
const SCAN: &[&[Slot]] = &[
    &[Word("match"), Pattern],
    &[Word("count"), Word("1000")],
    &[Word("count"), Integer],
    &[Word("type"), Word("string")],
    &[Word("type"), Word("list")],
];
const LCS: &[&[Slot]] =
    &[&[Word("len")], &[Word("idx")], &[Word("withmatchlen")], &[Word("minmatchlen"), Integer]];
const RESTORE: &[&[Slot]] =
    &[&[Word("replace")], &[Word("idletime"), Integer], &[Word("freq"), Integer]];
const BIT_UNITS: &[&[Slot]] = &[&[Word("byte")], &[Word("bit")]];
const FIELD_TYPE: Slot = OneOf(&[b"u1", b"i5", b"u8", b"i16", b"u63", b"i64", b"u64"]);
const FIELD_OFFSET: Slot = OneOf(&[b"0", b"3", b"100", b"#2", b"-1"]);
const BITFIELD: &[&[Slot]] = &[
    &[Word("get"), FIELD_TYPE, FIELD_OFFSET],
    &[Word("set"), FIELD_TYPE, FIELD_OFFSET, OneOf(&[b"1", b"-1", b"200", b"-70000", b"x"])],
    &[Word("incrby"), FIELD_TYPE, FIELD_OFFSET, Integer],
    &[Word("overflow"), OneOf(&[b"wrap", b"sat", b"fail"])],
];
const FLUSH: &[&[Slot]] = &[&[Word("sync")], &[Word("async")]];
const HELLO: &[&[Slot]] = &[&[Word("setname"), Value], &[Word("auth"), Word("default"), Value]];
const CLIENT_LIST: &[&[Slot]] = &[&[Word("type"), Word("normal")], &[Word("id"), Integer]];

/// Generates a valid command with some optional arguments, ignoring case; or one with an additional, missing
/// or wrong word.
fn request(is_wanted: fn(&Shape) -> bool) -> impl Strategy<Value = Request> {
    let shapes =
        SHAPES.iter().filter(|shape| is_wanted(shape)).map(|shape| (shape.0, Just(shape).boxed()));
    let shape = prop::strategy::Union::new_weighted(shapes.collect());
    let damage = prop_oneof![
        12 => Just(None),
        1 => (any::<prop::sample::Index>(), junk()).prop_map(Some),
    ];
    (shape, damage, letters(), prop::bool::weighted(0.1)).prop_flat_map(
        |((_, name, slots, more), damage, letters, inline)| {
            let more = if more.is_empty() {
                Just(Vec::new()).boxed()
            } else {
                prop_oneof![
                    3 => Just(Vec::new()),
                    4 => vec(prop::sample::select(*more), 1..2),
                    2 => vec(prop::sample::select(*more), 1..4),
                ]
                .boxed()
            };
            let name = name.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
            more.prop_flat_map(move |more| {
                let slots = slots.iter().chain(more.into_iter().flatten());
                slots.map(|slot| word(*slot)).collect::<Vec<_>>()
            })
            .prop_map(move |args| {
                let mut words = name.clone();
                words.extend(args);
                damaged(&mut words, &damage);
                if words[0] == b"scan" && words.get(1).is_some_and(|word| is_cursor(word)) {
                    words[1] = b"0".to_vec();
                }
                if words[0] == b"pfcount" && words.len() == 2 {
                    // With one key, Redis would change the value: see the row `hll-cache`.
                    words.push(words[1].clone());
                }
                for word in &mut words {
                    letters(word);
                }
                Request { words, inline }
            })
        },
    )
}

/// Returns true if the word would be parsed as a cursor. Cursors are only valid on the server that returned
/// them.
fn is_cursor(word: &[u8]) -> bool {
    let number = str::from_utf8(word).ok().and_then(|text| text.parse::<i128>().ok());
    number.is_some_and(|number| number.unsigned_abs() <= u128::from(u64::MAX))
}

/// An error in a command: a missing, additional or replaced word.
#[derive(Clone, Debug)]
enum Junk {
    Less,
    More(Vec<u8>),
    Other(Vec<u8>),
}

fn junk() -> impl Strategy<Value = Junk> {
    let integer = prop::sample::select(INTEGERS).prop_map(<[u8]>::to_vec);
    let any_word = move || prop_oneof![word(Value), integer.clone(), word(Word("nx")), word(Key)];
    prop_oneof![Just(Junk::Less), any_word().prop_map(Junk::More), any_word().prop_map(Junk::Other)]
}

fn damaged(words: &mut Vec<Vec<u8>>, damage: &Option<(prop::sample::Index, Junk)>) {
    let Some((at, junk)) = damage else { return };
    match junk {
        Junk::Less if words.len() > 1 => drop(words.remove(at.index(words.len() - 1) + 1)),
        Junk::Less => {}
        Junk::More(word) => words.insert(at.index(words.len()) + 1, word.clone()),
        Junk::Other(word) if words.len() > 1 => {
            let index = at.index(words.len() - 1) + 1;
            words[index].clone_from(word);
        }
        Junk::Other(_) => {}
    }
}

/// Changes the case of keywords; keys and values are not changed.
fn letters() -> impl Strategy<Value = fn(&mut Vec<u8>)> {
    let keep: fn(&mut Vec<u8>) = |_| {};
    let upper: fn(&mut Vec<u8>) = |word| {
        if is_word(word) {
            word.make_ascii_uppercase();
        }
    };
    let mixed: fn(&mut Vec<u8>) = |word| {
        if is_word(word) {
            word.iter_mut().step_by(2).for_each(u8::make_ascii_uppercase);
        }
    };
    prop_oneof![3 => Just(keep), 2 => Just(upper), 1 => Just(mixed)]
}

fn is_word(word: &[u8]) -> bool {
    word.len() > 1 && word.iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'-')
}

fn word(slot: Slot) -> BoxedStrategy<Vec<u8>> {
    let from =
        |texts: &'static [&'static [u8]]| prop::sample::select(texts).prop_map(<[u8]>::to_vec);
    let number =
        |numbers: std::ops::Range<i64>| numbers.prop_map(|number| number.to_string().into_bytes());
    match slot {
        Word(text) => Just(text.as_bytes().to_vec()).boxed(),
        Near => prop_oneof![
            9 => from(&[b"{t}a", b"{t}b", b"{t}c"]),
            1 => from(KEYS),
        ]
        .boxed(),
        OneOf(words) => from(words).boxed(),
        Bit => prop_oneof![9 => number(0..2), 1 => from(VALUES)].boxed(),
        Payload => from(PAYLOADS).boxed(),
        Key => from(KEYS).boxed(),
        Value => prop_oneof![
            6 => from(VALUES),
            2 => from(INTEGERS),
            1 => from(FLOATS),
            1 => (any::<u8>(), prop::sample::select(&[20_usize, 44, 45, 200, 3000][..]))
                .prop_map(|(byte, length)| vec![byte; length]),
            1 => vec(any::<u8>(), 0..12),
        ]
        .boxed(),
        Integer => {
            prop_oneof![3 => number(-20..20), 2 => from(INTEGERS), 1 => from(VALUES)].boxed()
        }
        Float => prop_oneof![3 => number(-20..20), 3 => from(FLOATS), 1 => from(VALUES)].boxed(),
        Ttl => prop_oneof![
            // Far apart, so that no two are equal to the millisecond.
            8 => number(100_000..1_000_000_000),
            1 => number(-5..1),
            1 => from(INTEGERS),
        ]
        .boxed(),
        Second => prop_oneof![
            6 => number(4_000_000_000..5_000_000_000),
            2 => number(-5..1_500_000_000),
            1 => from(INTEGERS),
        ]
        .boxed(),
        Milli => prop_oneof![
            6 => number(4_000_000_000_000..5_000_000_000_000),
            2 => number(-5..1_500_000_000_000),
            1 => from(INTEGERS),
        ]
        .boxed(),
        Position => prop_oneof![
            6 => number(-12..12),
            1 => number(0..5000),
            1 => from(INTEGERS),
            1 => from(&[b"1048575", b"1048576", b"1048577", b"536870911", b"4294967295"]),
        ]
        .boxed(),
        Pattern => from(&[
            b"*", b"k*", b"?", b"[k-l]", b"[^k]", b"{t}*", b"\\k", b"", b"[", b"k[", b"**x", b"[a-",
        ])
        .boxed(),
    }
}

/// A string, an integer and a compressed string from redis-server 7.0.15, and a wrong checksum.
const PAYLOADS: &[&[u8]] = &[b"\x00\x01\x76\x0a\x00\x91\x08\xce\xb2\x19\x38\x8a\xce",b"\x00\xc1\x80\x00\x0a\x00\xeb\x7a\xb3\xb5\x10\xcf\x4b\x65",b"\x00\xc3\x0a\x40\x50\x02\x61\x62\x61\xe0\x42\x01\x01\x61\x62\x0a\x00\x94\x9d\x5f\x0e\xb1\xde\xa4\x45",b"\x00\x01\x76\x0a\x00\x91\x08\xce\xb2\x19\x38\x8a\x01",];

const KEYS: &[&[u8]] =
    &[b"k", b"l", b"{t}a", b"{t}b", b"{t}c", b"", b"\0\xff\r\n", b"{}x", b"a{", b"{t", b"long key"];

const VALUES: &[&[u8]] = &[
    b"v",
    b"",
    b"hello world",
    b"0",
    b"100001",
    b"-1",
    b"12000000",
    b"\r\n",
    b"\0",
    b"\xc3\xa9",
    b"abc",
    b"nx",
    b"'\"\\",
    b"+1",
    b" 1",
    b"1 ",
    b"01",
    b"-0",
];

/// Contains no TTL of less than a minute: it might expire during a script, on one server only.
const INTEGERS: &[&[u8]] = &[
    b"0",
    b"-1",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"9223372036854775808",
    b"9223372036854775806",
    b"-9223372036854775807",
    b"9223372036854775",
    b"9223372036854776",
    b"18446744073709551615",
    b"18446744073709551616",
    b"2147483648",
    b"4294967296",
    b"99999999999999999999999",
    b"1.0",
    b"0x10",
    b"1e3",
];

const FLOATS: &[&[u8]] = &[
    b"0.1",
    b"1.5",
    b"-0.5",
    b"3.0e3",
    b"1e400",
    b"-1e400",
    b"inf",
    b"-inf",
    b"nan",
    b"1e-10",
    b".5",
    b"5.",
    b"0x1p3",
    b"1e17",
    b"1e308",
    b"-0.0",
    b"3.14159265358979",
    b"10000000000000000000000",
    b"9007199254740993",
    b"-123456789012345678.9",
    b"0X.8",
    b"1e4932",
    b"1e",
];
