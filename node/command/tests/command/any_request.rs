//! Property test: no request causes a panic in the parser, and the results of valid requests can be split or
//! encoded.

use proptest::prelude::*;
use scatterhoard_command::{
    Command, CommandSpec, ServerCommand, commands, encode_error, first_stream_id_index,
    keys_of_read, parse, resolve_name, split_read, split_write, write_help, write_query,
};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_store::UnixMillis;

/// A command with approximately its number of arguments, or random words.
fn request() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let specs: Vec<&'static CommandSpec> =
        commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)).collect();
    let words = || prop::collection::vec(word(), 12);
    let known =
        (prop::sample::select(specs), words(), 0..5_usize).prop_map(|(spec, rest, more)| {
            let mut words: Vec<_> =
                spec.name.split('|').map(|word| word.as_bytes().to_vec()).collect();
            // For commands with a fixed number of arguments, add one argument too many in some cases.
            let more = if spec.arity > 0 { more.saturating_sub(3) } else { more };
            let count = usize::from(spec.arity.unsigned_abs()) + more;
            words.extend(rest);
            words.truncate(count);
            words
        });
    prop_oneof![9 => known, 1 => prop::collection::vec(word(), 0..5)]
}

/// Options that some parser accepts, and boundary numbers.
const KNOWN: &[&str] = &[
    "",
    "NX",
    "STREAMS",
    "BLOCK",
    "MAXLEN",
    "~",
    "IDS",
    "ACKED",
    "DELREF",
    "BYINT",
    "BYFLOAT",
    "LBOUND",
    "SATURATE",
    "ENX",
    "ITEMS",
    "CAPACITY",
    "IDLE",
    "+",
    "XX",
    "GT",
    "LT",
    "GET",
    "EX",
    "PX",
    "EXAT",
    "PXAT",
    "KEEPTTL",
    "PERSIST",
    "IFNE",
    "IFDEQ",
    "IDX",
    "MINMATCHLEN",
    "ABSTTL",
    "IDLETIME",
    "FREQ",
    "BIT",
    "NOT",
    "SET",
    "OVERFLOW",
    "i64",
    "#9223372036854775807",
    "msetex",
    "DB",
    "REPLACE",
    "MATCH",
    "COUNT",
    "TYPE",
    "string",
    "LEASE",
    "STALE",
    "NEGATIVE",
    "SOFT",
    "TAGS",
    "TAG",
    "PREFIX",
    "EXPANSION",
    "NONSCALING",
    "0.01",
    "FIELDS",
    "FNX",
    "CH",
    "INCR",
    "LEFT",
    "MIN",
    "BEFORE",
    "RANK",
    "LIMIT",
    "REV",
    "BYSCORE",
    "BYLEX",
    "WEIGHTS",
    "AGGREGATE",
    "WITHSCORES",
    "WITHVALUES",
    "NOVALUES",
    "(",
    "(1",
    "[a",
    "+",
    "-",
    "0x1.8p-1074",
    "ASYNC",
    "SYNC",
    "AUTH",
    "SETNAME",
    "ID",
    "ADDR",
    "SKIPME",
    "yes",
    "no",
    "on",
    "off",
    "skip",
    "normal",
    "FILTERBY",
    "ACLCAT",
    "PATTERN",
    "FORCE",
    "SAMPLES",
    "LIB-NAME",
    "get",
    "mset",
    "0",
    "-0",
    "1",
    "-1",
    "2",
    "3",
    "16383",
    "65535",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "1e400",
    "nan",
    "inf",
    "*[",
    "[^-]",
    "\\",
];

fn word() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => prop::sample::select(KNOWN).prop_map(|word| word.as_bytes().to_vec()),
        1 => prop::collection::vec(any::<u8>(), 0..20),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn no_request_panics(
        words in request(),
        now in prop_oneof![Just(0), Just(1_700_000_000_000), any::<u64>()],
    ) {
        let mut out = Vec::new();
        let mut encoder = Encoder::new(&mut out, Protocol::Resp3);
        let args = Args::from(&words);
        if let Some(spec) = resolve_name(args) {
            let blocks = spec.is_blocking() && parse(args, UnixMillis::new(0)).is_ok();
            // Reads of streams block only with an option.
            let is_optional = first_stream_id_index(args).is_some();
            let has_timeout = spec.block_timeout(args).is_some();
            prop_assert!(has_timeout == blocks || is_optional && blocks);
        }
        match parse(args, UnixMillis::new(now)) {
            Ok(Command::Read(read)) => drop(split_read(read)),
            Ok(Command::Write(write)) => drop(split_write(write)),
            Ok(Command::Server(ServerCommand::Command(query))) => write_query(&mut encoder, &query),
            Ok(Command::Server(ServerCommand::Help(topic))) => write_help(&mut encoder, topic),
            Ok(Command::Lease(load)) => {
                prop_assert_eq!(keys_of_read(&load.read()).next(), Some(load.key()));
            }
            Ok(Command::Atomic(_) | Command::Transaction(_) | Command::Database(_)) => {}
            Ok(Command::Server(_) | Command::Session(_) | Command::Keyspace(_)) => {}
            Err(error) => {
                encode_error(&mut encoder, &error);
                let lines = out.iter().filter(|&&byte| matches!(byte, b'\r' | b'\n')).count();
                prop_assert_eq!(lines, 2, "an error is one line");
            }
        }
    }
}
