//! Commands for keys with values of any type.

use scatterhoard_ring::Database;
use scatterhoard_store::{Read, TtlForm, ValueType, Write};

use super::{
    Parsed, Request,
    expiry::{TimeUnit, set_deadline},
    is_option, keyspace, read, session, table, write,
};
use crate::{
    Command, CommandError, DatabaseCommand, DiskWait, Glob, KeyspaceCommand, Scan, ScanKind,
    ServerCommand, SessionCommand, number,
};

table! { Generic;
    del "key [key ...]" [Write] [RM delete] "1.0.0" "Deletes keys" complexity "O(n) in the number of keys"
        tips request_policy:multi_shard response_policy:agg_sum;
    unlink(del) "key [key ...]" [Write Fast] [RM delete] "4.0.0" "Deletes keys; memory may be freed later"
        complexity "O(n) in the number of keys" tips request_policy:multi_shard response_policy:agg_sum;
    exists "key [key ...]" [Readonly Fast] [RO] "1.0.0" "Returns how many of the keys exist"
        complexity "O(n) in the number of keys" tips request_policy:multi_shard response_policy:agg_sum;
    touch "key [key ...]" [Readonly Fast] [RO] "3.2.1" "Marks keys as used" complexity "O(n) in the number of keys"
        tips request_policy:multi_shard response_policy:agg_sum;
    type(type_of) "key" [Readonly Fast] [RO] "1.0.0" "Returns the type of a value";
    expire "key seconds [NX|XX|GT|LT]" [Write Fast] [RW update] "1.0.0" "Sets the time to live of a key in seconds";
    pexpire "key milliseconds [NX|XX|GT|LT]" [Write Fast] [RW update]
        "2.6.0" "Sets the time to live of a key in milliseconds";
    expireat "key unix-time-seconds [NX|XX|GT|LT]" [Write Fast] [RW update]
        "1.2.0" "Sets the expiry time of a key, in seconds since the epoch";
    pexpireat "key unix-time-milliseconds [NX|XX|GT|LT]" [Write Fast] [RW update]
        "2.6.0" "Sets the expiry time of a key, in milliseconds since the epoch";
    ttl "key" [Readonly Fast] [RO access] "1.0.0" "Returns the time to live of a key in seconds"
        tips nondeterministic_output;
    pttl "key" [Readonly Fast] [RO access] "2.6.0" "Returns the time to live of a key in milliseconds"
        tips nondeterministic_output;
    expiretime "key" [Readonly Fast] [RO access]
        "7.0.0" "Returns the expiry time of a key, in seconds since the epoch";
    pexpiretime "key" [Readonly Fast] [RO access]
        "7.0.0" "Returns the expiry time of a key, in milliseconds since the epoch";
    persist "key" [Write Fast] [RW update] "2.2.0" "Removes the expiry time of a key";
    rename "key newkey" [Write] [RW access delete] [OW update] "1.0.0" "Renames a key";
    renamenx "key newkey" [Write Fast] [RW access delete] [OW insert]
        "1.0.0" "Renames a key if the new name does not exist";
    copy "source destination [DB destination-db] [REPLACE]" [Write DenyOom] [RO access] [OW update]
        "6.2.0" "Copies a value to another key" complexity "O(n) in the bytes of the value";
    "move"(move_to) "key db" [Write Fast] [RW access update] "1.0.0" "Moves a key to another database";
    keys "pattern" [Readonly @Keyspace @Dangerous] "1.0.0" "Returns all keys that match a pattern"
        complexity "O(n) in the number of all keys" tips request_policy:all_shards nondeterministic_output_order;
    scan "cursor [MATCH pattern] [COUNT count] [TYPE type]" [Readonly]
        "2.8.0" "Iterates over the keys; returns some keys and the next cursor"
        complexity "O(1) for each call, O(n) for a whole scan" tips nondeterministic_output request_policy:special;
    randomkey [Readonly] "1.0.0" "Returns a random key" tips request_policy:all_shards nondeterministic_output;
    wait "numreplicas timeout" [@Blocking @Connection]
        "3.0.0" "Waits until replicas have the writes of this connection; the timeout is in milliseconds"
        tips request_policy:all_shards response_policy:agg_min;
    waitaof "numlocal numreplicas timeout" [@Blocking @Connection]
        "7.2.0" "Waits until nodes have the writes of this connection on disk; the timeout is in milliseconds"
        tips request_policy:all_shards response_policy:agg_min;
}

parsers! { request;
    del => write(Write::Delete { keys: request.words_from(1) });
    exists => read(Read::Exists { keys: request.words_from(1) });
    touch => read(Read::Touch { keys: request.words_from(1) });
    type_of => read(Read::Type { key: request.word(1) });
    expire => set_deadline(request, TimeUnit::Seconds);
    pexpire => set_deadline(request, TimeUnit::Millis);
    expireat => set_deadline(request, TimeUnit::UnixSeconds);
    pexpireat => set_deadline(request, TimeUnit::UnixMillis);
    ttl => deadline(request, TtlForm::SecondsLeft);
    pttl => deadline(request, TtlForm::MillisLeft);
    expiretime => deadline(request, TtlForm::AtSecond);
    pexpiretime => deadline(request, TtlForm::AtMilli);
    persist => write(Write::Persist { key: request.word(1) });
    rename => move_key(request, false);
    renamenx => move_key(request, true);
    move_to => Ok(Command::Database(DatabaseCommand::Move { database: database(request.word(2))? }));
    keys => keyspace(KeyspaceCommand::Keys { pattern: Glob::new(request.word(1)) });
    randomkey => keyspace(KeyspaceCommand::RandomKey);
    wait => session(SessionCommand::Wait { replicas: request.integer(1)?, timeout_ms: request.timeout_ms(2)? });
}

fn waitaof(request: Request<'_>) -> Parsed<'_> {
    let needs_leader = super::persistence::zero_or_one(request.integer(1)?)?;
    let followers_count = u64::try_from(request.integer(2)?)
        .map_err(|_| CommandError::Argument("value is out of range, must be positive"))?;
    let wait = DiskWait { needs_leader, followers_count, timeout_ms: request.timeout_ms(3)? };
    match needs_leader || followers_count > 0 {
        true => super::server(ServerCommand::WaitForDisks(wait)),
        false => session(SessionCommand::WaitForFiles),
    }
}

fn deadline(request: Request<'_>, form: TtlForm) -> Parsed<'_> {
    read(Read::Deadline { key: request.word(1), form })
}

fn move_key(request: Request<'_>, only_if_absent: bool) -> Parsed<'_> {
    write(Write::Rename { from: request.word(1), to: request.word(2), only_if_absent })
}

pub(super) fn database(word: &[u8]) -> Result<Database, CommandError> {
    Database::with_index(number::int32(word)?).ok_or(CommandError::DatabaseOutOfRange)
}

fn copy(request: Request<'_>) -> Parsed<'_> {
    let (from, to) = (request.word(1), request.word(2));
    let (mut replace, mut target) = (false, None);
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        if is_option(word, "REPLACE") {
            replace = true;
        } else if is_option(word, "DB") {
            target = Some(database(options.value()?)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    if let Some(database) = target {
        return Ok(Command::Database(DatabaseCommand::Copy { from, to, database, replace }));
    }
    if from == to {
        return Err(CommandError::SameObject);
    }
    write(Write::Copy { from, to, replace })
}

/// Default number of examined keys in Redis, as of 7.0.
pub(super) const SCAN_COUNT_DEFAULT: u64 = 10;

/// Parses the value of the option `COUNT` of a scan.
pub(super) fn scan_count(word: &[u8]) -> Result<u64, CommandError> {
    let number = number::integer(word).ok_or(CommandError::NotAnInteger)?;
    u64::try_from(number).ok().filter(|&number| number > 0).ok_or(CommandError::Syntax)
}

fn scan(request: Request<'_>) -> Parsed<'_> {
    let cursor = number::cursor(request.word(1)).ok_or(CommandError::BadCursor)?;
    let (mut pattern, mut count, mut kind) = (None, SCAN_COUNT_DEFAULT, ScanKind::Any);
    let mut options = request.options_from(2);
    while let Some(word) = options.next() {
        let value = options.value()?;
        if is_option(word, "COUNT") {
            count = scan_count(value)?;
        } else if is_option(word, "MATCH") {
            pattern = Some(Glob::new(value));
        } else if is_option(word, "TYPE") {
            kind = ValueType::from_name(value).map_or(ScanKind::Absent, ScanKind::Only);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    keyspace(KeyspaceCommand::Scan(Scan { cursor, pattern, count, kind }))
}
