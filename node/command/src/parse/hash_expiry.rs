//! Commands for the deadlines of hash fields, and others with a `FIELDS` argument. Their grammar and error texts
//! are those of Redis 8.8.

use scatterhoard_store::{ExpireCondition, Expiry, HashRead, HashWrite, Presence, TtlForm};

use super::{
    Options, Parsed, Request,
    collections::{PER_ARGUMENT, at_least},
    expiry::TimeUnit,
    find_option,
    hashes::{read, write},
    is_option, table,
};
use crate::{
    CommandError,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

table! { Hash;
    hexpire "key seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]" [Write Fast] [RW update]
        "7.4.0" "Sets the time to live of fields in seconds" complexity PER_ARGUMENT;
    hpexpire "key milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]" [Write Fast] [RW update]
        "7.4.0" "Sets the time to live of fields in milliseconds" complexity PER_ARGUMENT;
    hexpireat "key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]" [Write Fast] [RW update]
        "7.4.0" "Sets the expiry time of fields, in seconds since the epoch" complexity PER_ARGUMENT;
    hpexpireat "key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]" [Write Fast] [RW update]
        "7.4.0" "Sets the expiry time of fields, in milliseconds since the epoch" complexity PER_ARGUMENT;
    hpersist "key FIELDS numfields field [field ...]" [Write Fast] [RW update]
        "7.4.0" "Removes the expiry time of fields" complexity PER_ARGUMENT;
    httl "key FIELDS numfields field [field ...]" [Readonly Fast] [RO access]
        "7.4.0" "Returns the time to live of fields in seconds" complexity PER_ARGUMENT tips nondeterministic_output;
    hpttl "key FIELDS numfields field [field ...]" [Readonly Fast] [RO access]
        "7.4.0" "Returns the time to live of fields in milliseconds" complexity PER_ARGUMENT
        tips nondeterministic_output;
    hexpiretime "key FIELDS numfields field [field ...]" [Readonly Fast] [RO access]
        "7.4.0" "Returns the expiry time of fields, in seconds since the epoch" complexity PER_ARGUMENT;
    hpexpiretime "key FIELDS numfields field [field ...]" [Readonly Fast] [RO access]
        "7.4.0" "Returns the expiry time of fields, in milliseconds since the epoch" complexity PER_ARGUMENT;
    hgetex "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] FIELDS numfields field [field ...]"
        [Write Fast] [RW access update]
        "8.0.0" "Returns the values of fields, and optionally changes their expiry time" complexity PER_ARGUMENT;
    hsetex "key [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL] FIELDS numfields field value [field value ...]"
        [Write DenyOom Fast] [RW update]
        "8.0.0" "Sets fields, optionally with a condition and an expiry time" complexity PER_ARGUMENT;
    hgetdel "key FIELDS numfields field [field ...]" [Write Fast] [RW access delete]
        "8.0.0" "Deletes fields and returns their values" complexity PER_ARGUMENT;
}

parsers! { request;
    hexpire => set_deadlines(request, TimeUnit::Seconds);
    hpexpire => set_deadlines(request, TimeUnit::Millis);
    hexpireat => set_deadlines(request, TimeUnit::UnixSeconds);
    hpexpireat => set_deadlines(request, TimeUnit::UnixMillis);
    httl => deadlines(request, TtlForm::SecondsLeft);
    hpttl => deadlines(request, TtlForm::MillisLeft);
    hexpiretime => deadlines(request, TtlForm::AtSecond);
    hpexpiretime => deadlines(request, TtlForm::AtMilli);
    hgetdel => write(request, HashWrite::GetDelete { fields: only_fields(request)? });
}

const FIELDS_TWICE: CommandError =
    CommandError::Argument("FIELDS keyword specified multiple times");
const FIELDS_MISSING: CommandError = CommandError::Argument("missing FIELDS argument");
const FIELDS_TOO_FEW: CommandError = CommandError::Argument("wrong number of arguments");

fn unknown_argument(word: &[u8]) -> CommandError {
    CommandError::UnknownArgument(printable(word, ECHO_CHARS_MAX))
}

/// Parses the `numfields` of a command with options. Any invalid word results in this error text.
fn fields_count(word: &[u8], text: &'static str) -> Result<u64, CommandError> {
    number::int32(word).map_err(|_| CommandError::Argument(text))?;
    at_least(1, word, text)
}

/// Parses `key FIELDS numfields field [field ...]`.
fn only_fields(request: Request<'_>) -> Result<Vec<&[u8]>, CommandError> {
    if !is_option(request.word(2), "FIELDS") {
        return Err(CommandError::Argument(
            "Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let count = at_least(1, request.word(3), "Number of fields must be a positive integer")?;
    let fields = request.words_from(4);
    if fields.len() as u64 != count {
        return Err(CommandError::Argument(
            "The `numfields` parameter must match the number of arguments",
        ));
    }
    Ok(fields)
}

fn deadlines(request: Request<'_>, form: TtlForm) -> Parsed<'_> {
    read(request, HashRead::Deadlines { fields: only_fields(request)?, form })
}

fn hpersist(request: Request<'_>) -> Parsed<'_> {
    let (fields, when) = (only_fields(request)?, ExpireCondition::Always);
    write(request, HashWrite::Expire { fields, expiry: Expiry::Clear, when })
}

const CONDITIONS: [(&str, ExpireCondition); 4] = [
    ("NX", ExpireCondition::Absent),
    ("XX", ExpireCondition::Present),
    ("GT", ExpireCondition::Later),
    ("LT", ExpireCondition::Earlier),
];

fn set_deadlines(request: Request<'_>, unit: TimeUnit) -> Parsed<'_> {
    let expiry = request.field_expiry(unit, request.word(2))?;
    let (mut fields, mut when, mut has_conflict) = (None, None, false);
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        if let Some(condition) = find_option(word, &CONDITIONS) {
            has_conflict |= when.replace(condition).is_some_and(|other| other != condition);
        } else if !is_option(word, "FIELDS") {
            return Err(unknown_argument(word));
        } else if fields.is_some() {
            return Err(FIELDS_TWICE);
        } else if options.remaining() < 2 {
            return Err(CommandError::Argument(
                "FIELDS requires at least numfields and one field argument",
            ));
        } else {
            let text = "Parameter `numFields` should be greater than 0";
            let count = fields_count(options.value()?, text)?;
            fields = Some(options.values(count).ok_or(FIELDS_TOO_FEW)?);
        }
    }
    let fields = fields.ok_or(FIELDS_MISSING)?;
    if has_conflict {
        return Err(CommandError::Argument("Multiple condition flags specified"));
    }
    let when = when.unwrap_or(ExpireCondition::Always);
    write(request, HashWrite::Expire { fields, expiry, when })
}

fn hgetex(request: Request<'_>) -> Parsed<'_> {
    let Access { words: fields, expiry, .. } = Access::parse(request, &GET)?;
    match expiry {
        Some(expiry) => write(request, HashWrite::GetExpire { fields, expiry }),
        None => read(request, HashRead::GetMany { fields }),
    }
}

fn hsetex(request: Request<'_>) -> Parsed<'_> {
    let Access { words, expiry, when } = Access::parse(request, &SET)?;
    let pairs = words.as_chunks().0.iter().map(|&[field, value]| (field, value)).collect();
    let expiry = expiry.unwrap_or(Expiry::Clear);
    write(request, HashWrite::SetWithExpiry { pairs, expiry, when })
}

/// The differences between the arguments of `HGETEX` and `HSETEX`.
struct Grammar {
    words_per_field: u64,
    conditions: &'static [(&'static str, Presence)],
    /// The option for the deadline that has no value.
    expiry_flag: (&'static str, Expiry),
    expiry_twice: &'static str,
}

const GET: Grammar = Grammar {
    words_per_field: 1,
    conditions: &[],
    expiry_flag: ("PERSIST", Expiry::Clear),
    expiry_twice: "Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
};

const SET: Grammar = Grammar {
    words_per_field: 2,
    conditions: &[("FNX", Presence::Absent), ("FXX", Presence::Present)],
    expiry_flag: ("KEEPTTL", Expiry::Keep),
    expiry_twice: "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
};

/// The arguments of `HGETEX` or `HSETEX`, which may have any order.
struct Access<'a> {
    /// The words after `numfields`.
    words: Vec<&'a [u8]>,
    expiry: Option<Expiry>,
    when: Presence,
}

impl<'a> Access<'a> {
    fn parse(request: Request<'a>, grammar: &Grammar) -> Result<Self, CommandError> {
        let mut access = Self { words: Vec::new(), expiry: None, when: Presence::Any };
        let mut options = request.options_from(2);
        while let Some(word) = options.next() {
            if is_option(word, "FIELDS") {
                if !access.words.is_empty() {
                    return Err(FIELDS_TWICE);
                }
                let count = options.next().ok_or(CommandError::WrongArity(request.spec.name))?;
                let count = fields_count(count, "invalid number of fields")?;
                let words = options.values(count * grammar.words_per_field);
                access.words = words.ok_or(FIELDS_TOO_FEW)?;
            } else if let Some(when) = find_option(word, grammar.conditions) {
                if std::mem::replace(&mut access.when, when) != Presence::Any {
                    let text = "Only one of FXX or FNX arguments can be specified";
                    return Err(CommandError::Argument(text));
                }
            } else {
                access.parse_expiry(request, grammar, word, &mut options)?;
            }
        }
        if access.words.is_empty() { Err(FIELDS_MISSING) } else { Ok(access) }
    }

    fn parse_expiry(
        &mut self,
        request: Request<'a>,
        grammar: &Grammar,
        word: &[u8],
        options: &mut Options<'a>,
    ) -> Result<(), CommandError> {
        let (unit, (flag, flagged)) = (TimeUnit::of_option(word), grammar.expiry_flag);
        if unit.is_none() && !is_option(word, flag) {
            return Err(unknown_argument(word));
        }
        if self.expiry.is_some() {
            return Err(CommandError::Argument(grammar.expiry_twice));
        }
        self.expiry = Some(match unit {
            Some(unit) => {
                let time = options.next().ok_or(CommandError::Argument("missing expire time"))?;
                request.field_expiry(unit, time)?
            }
            None => flagged,
        });
        Ok(())
    }
}
