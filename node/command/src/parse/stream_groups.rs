//! Commands for the consumer groups of streams, and `XINFO …`.

use scatterhoard_store::{
    Claim, ClaimOptions, DeliveryTime, GroupWrite, PendingRange, StreamCursor, StreamId,
    StreamRead, StreamWrite,
};

use super::{
    Parsed, Request,
    collections::{PER_ARGUMENT, PER_RETURNED, at_least},
    container, help, is_option,
    stream_reads::xreadgroup,
    streams::{first_id, id, id_or_extreme, ids, last_id, not_negative, or_unlimited, read},
    table,
};
use crate::{
    CommandError,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

/// Default number of entries of `XAUTOCLAIM`, and the maximum that Redis accepts.
const CLAIM_COUNT_DEFAULT: u64 = 100;
const CLAIM_COUNT_MAX: u64 = i64::MAX as u64 / 16;

/// Default length of the lists of `XINFO STREAM … FULL`.
const INFO_COUNT_DEFAULT: u64 = 10;

table! { Stream;
    xreadgroup "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]"
        [Write Blocking] [RO access] "5.0.0" "Delivers new or pending entries to a consumer, or waits for one"
        complexity PER_RETURNED;
    xack "key group id [id ...]" [Write Fast] [RW update] "5.0.0" "Removes entries from the pending ones of a group"
        complexity PER_ARGUMENT;
    xpending "key group [[IDLE min-idle-time] first-id last-id count [consumer]]" [Readonly] [RO access] "5.0.0"
        "Returns the pending entries of a group, or their summary"
        complexity "O(n) in the number of examined entries or consumers" tips nondeterministic_output;
    xclaim "key group consumer min-idle-time id [id ...] [IDLE milliseconds] [TIME unix-time-milliseconds] \
        [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID last-id]" [Write Fast] [RW update] "5.0.0"
        "Transfers pending entries to a consumer" complexity PER_ARGUMENT tips nondeterministic_output;
    xautoclaim "key group consumer min-idle-time first-id [COUNT count] [JUSTID]" [Write Fast] [RW delete] "6.2.0"
        "Finds idle pending entries and transfers them to a consumer"
        complexity "O(n) in the count" tips nondeterministic_output;
    xgroup(container) [] "5.0.0" "Manages consumer groups" {
        create "key group <id|$> [MKSTREAM] [ENTRIESREAD entries-read]" [Write DenyOom] [RW insert] "5.0.0"
            "Creates a group that reads the entries after an ID" complexity "O(log n)";
        setid "key group <id|$> [ENTRIESREAD entries-read]" [Write] [RW update] "5.0.0"
            "Sets the last delivered ID of a group" complexity "O(log n)";
        destroy "key group" [Write] [RW delete] "5.0.0" "Removes a group with its consumers and pending entries"
            complexity "O(log n)";
        createconsumer "key group consumer" [Write DenyOom] [RW insert] "6.2.0" "Creates a consumer in a group"
            complexity "O(log n)";
        delconsumer "key group consumer" [Write] [RW delete] "5.0.0" "Removes a consumer with its pending entries"
            complexity "O(n) in the number of its pending entries";
        help [Loading Stale] "5.0.0" "Prints this help";
    };
    xinfo(container) [] "5.0.0" "Information about a stream" {
        stream "key [FULL [COUNT count]]" [Readonly] [RO access] "5.0.0" "Returns the state of a stream"
            complexity PER_RETURNED;
        groups "key" [Readonly] [RO access] "5.0.0" "Returns the groups of a stream" complexity PER_RETURNED;
        consumers "key group" [Readonly] [RO access] "5.0.0" "Returns the consumers of a group"
            complexity PER_RETURNED tips nondeterministic_output;
        help [Loading Stale] "5.0.0" "Prints this help";
    };
}

parsers! { request;
    xack => write(request, 1, GroupWrite::Acknowledge { ids: ids(request.options_from(3))? });
    destroy => write(request, 2, GroupWrite::Destroy);
    createconsumer => write(request, 2, GroupWrite::CreateConsumer { consumer: request.word(4) });
    delconsumer => write(request, 2, GroupWrite::DeleteConsumer { consumer: request.word(4) });
    groups => read(request.word(2), StreamRead::Groups);
    consumers => read(request.word(2), StreamRead::Consumers { group: request.word(3) });
}

/// A write to the group whose name follows the key.
fn write<'a>(request: Request<'a>, key_index: usize, op: GroupWrite<'a>) -> Parsed<'a> {
    let group = request.word(key_index + 1);
    super::streams::write(request.word(key_index), StreamWrite::Group { group, op })
}

fn create(request: Request<'_>) -> Parsed<'_> {
    let (entries_read, creates_stream) = group_options(request)?;
    if request.len() > 8 {
        return Err(request.subcommand_arity());
    }
    let cursor = match request.word(4) {
        b"$" => StreamCursor::Last,
        word => StreamCursor::After { id: id(word)? },
    };
    write(request, 2, GroupWrite::Create { cursor, entries_read, creates_stream })
}

fn setid(request: Request<'_>) -> Parsed<'_> {
    let (entries_read, _) = group_options(request)?;
    if request.len() > 7 {
        return Err(request.subcommand_arity());
    }
    let cursor = match request.word(4) {
        b"$" => StreamCursor::Last,
        word => StreamCursor::After { id: id_or_extreme(word, 0)? },
    };
    write(request, 2, GroupWrite::SetId { cursor, entries_read })
}

/// Returns the value of `ENTRIESREAD`, and true if there is a `MKSTREAM`.
fn group_options(request: Request<'_>) -> Result<(Option<u64>, bool), CommandError> {
    let (mut entries_read, mut creates_stream) = (None, false);
    let mut options = request.options_from(5);
    while let Some(word) = options.next() {
        if is_option(word, "MKSTREAM") && request.spec.words().1 == "create" {
            creates_stream = true;
        } else if is_option(word, "ENTRIESREAD") && options.remaining() > 0 {
            entries_read = match options.integer()? {
                ..-1 => {
                    return Err(CommandError::Argument(
                        "value for ENTRIESREAD must be positive or -1",
                    ));
                }
                count => count.try_into().ok(),
            };
        } else {
            return Err(request.subcommand_arity());
        }
    }
    Ok((entries_read, creates_stream))
}

fn xpending(request: Request<'_>) -> Parsed<'_> {
    let range = match request.len() {
        3 => None,
        6..=9 => Some(pending_range(request)?),
        _ => return Err(CommandError::Syntax),
    };
    read(request.word(1), StreamRead::Pending { group: request.word(2), range })
}

/// As in Redis, words after the consumer are ignored.
fn pending_range(request: Request<'_>) -> Result<PendingRange<'_>, CommandError> {
    let (idle_ms_min, start) = if is_option(request.word(3), "IDLE") {
        (not_negative(request.integer(4)?), 5)
    } else {
        (0, 3)
    };
    let mut words = request.options_from(start);
    let (first, last, count) = (words.value()?, words.value()?, not_negative(words.integer()?));
    Ok(PendingRange {
        first: first_id(first)?,
        last: last_id(last)?,
        count,
        idle_ms_min,
        consumer: words.next(),
    })
}

fn xclaim(request: Request<'_>) -> Parsed<'_> {
    let mut claim = claim(request, "Invalid min-idle-time argument for XCLAIM")?;
    let ids: Vec<_> = request.options_from(5).map_while(StreamId::parse).collect();
    let (mut options, mut words) = (ClaimOptions::NONE, request.options_from(5 + ids.len()));
    while let Some(word) = words.next() {
        let has_value = words.remaining() > 0;
        if is_option(word, "FORCE") {
            options.is_forced = true;
        } else if is_option(word, "JUSTID") {
            claim.only_ids = true;
        } else if is_option(word, "IDLE") && has_value {
            let millis = integer(words.value()?, "Invalid IDLE option argument for XCLAIM")?;
            options.delivered = DeliveryTime::Ago { millis };
        } else if is_option(word, "TIME") && has_value {
            let millis = integer(words.value()?, "Invalid TIME option argument for XCLAIM")?;
            options.delivered = DeliveryTime::At { millis };
        } else if is_option(word, "RETRYCOUNT") && has_value {
            let count = integer(words.value()?, "Invalid RETRYCOUNT option argument for XCLAIM")?;
            options.deliveries_count = count.try_into().ok();
        } else if is_option(word, "LASTID") && has_value {
            options.last_id = id(words.value()?)?;
        } else {
            return Err(CommandError::ClaimOption(printable(word, ECHO_CHARS_MAX)));
        }
    }
    write(request, 1, GroupWrite::Claim { claim, ids, options: Box::new(options) })
}

fn xautoclaim(request: Request<'_>) -> Parsed<'_> {
    const INVALID_COUNT: &str = "COUNT must be > 0";
    let mut claim = claim(request, "Invalid min-idle-time argument for XAUTOCLAIM")?;
    let (first, mut count) = (first_id(request.word(5))?, CLAIM_COUNT_DEFAULT);
    let mut options = request.options_from(6);
    while let Some(word) = options.next() {
        if is_option(word, "COUNT") {
            count = at_least(1, options.value()?, INVALID_COUNT)?;
        } else if is_option(word, "JUSTID") {
            claim.only_ids = true;
        } else {
            return Err(CommandError::Syntax);
        }
        if count > CLAIM_COUNT_MAX {
            return Err(CommandError::Argument(INVALID_COUNT));
        }
    }
    write(request, 1, GroupWrite::AutoClaim { claim, first, count })
}

/// Parses `consumer min-idle-time`. An invalid time results in this error text.
fn claim<'a>(request: Request<'a>, text: &'static str) -> Result<Claim<'a>, CommandError> {
    let idle_ms_min = not_negative(integer(request.word(4), text)?);
    Ok(Claim { consumer: request.word(3), idle_ms_min, only_ids: false })
}

fn integer(word: &[u8], text: &'static str) -> Result<i64, CommandError> {
    number::integer(word).ok_or(CommandError::Argument(text))
}

fn stream(request: Request<'_>) -> Parsed<'_> {
    let op = match request.words_from(3)[..] {
        [] => StreamRead::Info,
        [full] if is_option(full, "FULL") => StreamRead::FullInfo { count: INFO_COUNT_DEFAULT },
        [full, count, _] if is_option(full, "FULL") && is_option(count, "COUNT") => {
            StreamRead::FullInfo {
                count: request.integer(5)?.try_into().map_or(INFO_COUNT_DEFAULT, or_unlimited),
            }
        }
        _ => return Err(request.subcommand_arity()),
    };
    read(request.word(2), op)
}
