//! String commands.

use scatterhoard_store::{Expiry, LongDouble, Read, SetCondition, SetReply, Write};

use super::{
    Pair, Parsed, Request, compare::comparison, expiry::TimeUnit, increment::increx, is_option,
    read, table, write,
};
use crate::{Command, CommandError, number};

table! { String;
    get "key" [Readonly Fast] [RO access] "1.0.0" "Returns the value of a key";
    set "key value [NX|XX|IFEQ comparison-value|IFNE other-value|IFDEQ digest|IFDNE other-digest] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"
        [Write DenyOom] [RW access update variable_flags]
        "1.0.0" "Sets a key, optionally with a condition and an expiry time";
    getset "key value" [Write DenyOom Fast] [RW access update] "1.0.0" "Sets a key and returns the old value"
        deprecated "6.2.0" "SET with the GET option";
    getex "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]"
        [Write Fast] [RW access update] "6.2.0" "Returns the value of a key, and optionally changes its expiry time";
    getdel "key" [Write Fast] [RW access delete] "6.2.0" "Deletes a key and returns its value";
    setex "key seconds value" [Write DenyOom] [OW update] "2.0.0" "Sets a key with a time to live in seconds";
    psetex "key milliseconds value" [Write DenyOom] [OW update]
        "2.6.0" "Sets a key with a time to live in milliseconds";
    setnx "key value" [Write DenyOom Fast] [OW insert] "1.0.0" "Sets a key if it does not exist";
    mget "key [key ...]" [Readonly Fast] [RO access] "1.0.0" "Returns the values of several keys"
        complexity "O(n) in the number of keys" tips request_policy:multi_shard;
    mset "key value [key value ...]" [Write DenyOom] [OW update] "1.0.1" "Sets several keys"
        complexity "O(n) in the number of keys" tips request_policy:multi_shard response_policy:all_succeeded;
    msetnx "key value [key value ...]" [Write DenyOom] [OW insert] "1.0.1" "Sets several keys if none of them exists"
        complexity "O(n) in the number of keys" tips request_policy:multi_shard response_policy:agg_min;
    // Without the tips of Redis: a client that splits the command would break its condition.
    msetex "numkeys key value [key value ...] [NX|XX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"
        [Write DenyOom] [OW update] "8.4.0" "Sets several keys, optionally with a condition and an expiry time"
        complexity "O(n) in the number of keys";
    incr "key" [Write DenyOom Fast] [RW access update] "1.0.0" "Increments a number by one";
    decr "key" [Write DenyOom Fast] [RW access update] "1.0.0" "Decrements a number by one";
    incrby "key increment" [Write DenyOom Fast] [RW access update] "1.0.0" "Adds an integer to a number";
    decrby "key decrement" [Write DenyOom Fast] [RW access update] "1.0.0" "Subtracts an integer from a number";
    incrbyfloat "key fraction" [Write DenyOom Fast] [RW access update]
        "2.6.0" "Adds a floating-point number to a number";
    increx "key [BYFLOAT fraction|BYINT increment] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] [ENX]"
        [Write DenyOom Fast] [RW access update] "8.8.0" "Adds to a number within bounds, and optionally changes its expiry time";
    append "key value" [Write DenyOom Fast] [RW insert] "2.0.0" "Appends to a value"
        complexity "O(n) in the bytes of the value";
    strlen "key" [Readonly Fast] [RO] "2.2.0" "Returns the length of a value in bytes";
    getrange "key start end" [Readonly] [RO access] "2.4.0" "Returns a part of a value"
        complexity "O(n) in the bytes returned";
    substr(getrange) "key start end" [Readonly] [RO access] "1.0.0" "Returns a part of a value"
        complexity "O(n) in the bytes returned" deprecated "2.0.0" "GETRANGE";
    setrange "key offset value" [Write DenyOom] [RW update] "2.2.0" "Overwrites a part of a value"
        complexity "O(n) in the bytes of the value";
}

parsers! { request;
    get => read(Read::Get { key: request.word(1) });
    getset => plain_set(request, 2, Expiry::Clear, SetCondition::Always, SetReply::OldValue);
    getdel => write(Write::GetDelete { key: request.word(1) });
    setnx => plain_set(request, 2, Expiry::Clear, SetCondition::Absent, SetReply::Count);
    setex => set_with_ttl(request, TimeUnit::Seconds);
    psetex => set_with_ttl(request, TimeUnit::Millis);
    mget => read(Read::GetMany { keys: request.words_from(1) });
    mset => write(Write::SetMany { pairs: key_value_pairs(request)? });
    msetnx => write(Write::SetManyIfAbsent { pairs: key_value_pairs(request)? });
    incr => write(Write::Add { key: request.word(1), delta: 1 });
    decr => write(Write::Add { key: request.word(1), delta: -1 });
    incrby => write(Write::Add { key: request.word(1), delta: request.integer(2)? });
    append => write(Write::Append { key: request.word(1), value: request.word(2) });
    strlen => read(Read::Length { key: request.word(1) });
}

fn set(request: Request<'_>) -> Parsed<'_> {
    let (expiry, when, reply) = set_options(request, 3, SetKeys::One)?;
    write(Write::Set { key: request.word(1), value: request.word(2), expiry, when, reply })
}

fn msetex(request: Request<'_>) -> Parsed<'_> {
    let count = number::int32(request.word(1)).ok().filter(|&count| count > 0);
    let count = count.ok_or(CommandError::PairsCount)? as usize;
    let mut pairs = request.pairs_from(2);
    if pairs.len() < count {
        return Err(CommandError::PairsMissing);
    }
    pairs.truncate(count);
    let (expiry, when, _) = set_options(request, 2 + 2 * count, SetKeys::Many)?;
    write(Write::SetManyWithExpiry { pairs, expiry, when })
}

/// Number of keys of a set. Comparisons and `GET` are only for one key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SetKeys {
    One,
    Many,
}

/// Parses the options of `SET` or `MSETEX`, from this index on.
#[inline(always)]
fn set_options(
    request: Request<'_>,
    first: usize,
    keys: SetKeys,
) -> Result<(Expiry, SetCondition<'_>, SetReply), CommandError> {
    let (mut when, mut keep) = (SetCondition::Always, false);
    let mut answer = SetReply::Done;
    let mut deadline = None;
    let mut options = request.options_from(first);
    while let Some(word) = options.next() {
        if is_option(word, "NX") && matches!(when, SetCondition::Always | SetCondition::Absent) {
            when = SetCondition::Absent;
        } else if is_option(word, "XX")
            && matches!(when, SetCondition::Always | SetCondition::Present)
        {
            when = SetCondition::Present;
        } else if let Some(compare) = comparison(word)
            && keys == SetKeys::One
            && when == SetCondition::Always
        {
            when = compare(options.value()?);
        } else if is_option(word, "GET") && keys == SetKeys::One {
            answer = SetReply::OldValue;
        } else if is_option(word, "KEEPTTL") && deadline.is_none() {
            keep = true;
        } else {
            let unit = TimeUnit::of_option(word).filter(|_| !keep).ok_or(CommandError::Syntax)?;
            replace_deadline(&mut deadline, unit, options.value()?)?;
        }
    }
    let expiry = match deadline {
        Some((unit, word)) => request.expiry(unit, word)?,
        None if keep => Expiry::Keep,
        None => Expiry::Clear,
    };
    Ok((expiry, when, answer))
}

/// Sets the deadline option. Like in Redis, the same option may be repeated and the last one applies, but two
/// different options are an error.
fn replace_deadline<'a>(
    deadline: &mut Option<(TimeUnit, &'a [u8])>,
    unit: TimeUnit,
    word: &'a [u8],
) -> Result<(), CommandError> {
    match deadline {
        Some((other, _)) if *other != unit => Err(CommandError::Syntax),
        Some(_) | None => {
            *deadline = Some((unit, word));
            Ok(())
        }
    }
}

fn set_with_ttl(request: Request<'_>, unit: TimeUnit) -> Parsed<'_> {
    let expiry = request.expiry(unit, request.word(2))?;
    plain_set(request, 3, expiry, SetCondition::Always, SetReply::Done)
}

fn plain_set<'a>(
    request: Request<'a>,
    value_at: usize,
    expiry: Expiry,
    when: SetCondition<'static>,
    answer: SetReply,
) -> Parsed<'a> {
    let (key, value) = (request.word(1), request.word(value_at));
    write(Write::Set { key, value, expiry, when, reply: answer })
}

/// Validates the options even if the key does not exist; Redis parses the number only if it exists.
fn getex(request: Request<'_>) -> Parsed<'_> {
    let key = request.word(1);
    let mut persist = false;
    let mut deadline = None;
    let mut options = request.options_from(2);
    while let Some(word) = options.next() {
        if is_option(word, "PERSIST") && deadline.is_none() {
            persist = true;
        } else {
            let unit =
                TimeUnit::of_option(word).filter(|_| !persist).ok_or(CommandError::Syntax)?;
            replace_deadline(&mut deadline, unit, options.value()?)?;
        }
    }
    Ok(match deadline {
        Some((unit, word)) => {
            Command::Write(Write::GetExpire { key, expiry: request.expiry(unit, word)? })
        }
        None if persist => Command::Write(Write::GetExpire { key, expiry: Expiry::Clear }),
        None => Command::Read(Read::Get { key }),
    })
}

fn key_value_pairs(request: Request<'_>) -> Result<Vec<Pair<'_>>, CommandError> {
    if request.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    Ok(request.pairs_from(1))
}

fn decrby(request: Request<'_>) -> Parsed<'_> {
    let delta = request.integer(2)?.checked_neg().ok_or(CommandError::DecrementOverflow)?;
    write(Write::Add { key: request.word(1), delta })
}

fn incrbyfloat(request: Request<'_>) -> Parsed<'_> {
    let delta = LongDouble::parse(request.word(2)).ok_or(CommandError::NotAFloat)?;
    write(Write::AddFloat { key: request.word(1), delta })
}

fn getrange(request: Request<'_>) -> Parsed<'_> {
    let (first, last) = (request.integer(2)?, request.integer(3)?);
    read(Read::GetRange { key: request.word(1), first, last })
}

/// An empty value creates nothing, and the reply is the length, so that case is a read.
fn setrange(request: Request<'_>) -> Parsed<'_> {
    let (key, value) = (request.word(1), request.word(3));
    let offset = request.integer(2)?;
    if offset < 0 {
        return Err(CommandError::OffsetOutOfRange);
    }
    if value.is_empty() {
        return read(Read::Length { key });
    }
    let offset = u32::try_from(offset).map_err(|_| CommandError::TooLong)?;
    write(Write::SetRange { key, offset, value })
}
