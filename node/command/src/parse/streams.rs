//! Commands for the entries of streams. [`super::stream_groups`] has those for consumer groups.

use scatterhoard_store::{
    CollectionRead, CollectionWrite, End, NewStreamId, Read, References, StreamId, StreamRead,
    StreamWrite, Trim, TrimThreshold, Write,
};

use super::{
    Options, Parsed, Request,
    collections::{PER_ARGUMENT, PER_RETURNED},
    find_option, is_option,
    stream_reads::xread,
    table,
};
use crate::{CommandError, number};

const INVALID_ID: CommandError =
    CommandError::Argument("Invalid stream ID specified as stream command argument");

table! { Stream;
    xadd "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [<MAXLEN|MINID> [=|~] threshold [LIMIT count]] <*|id> field value [field value ...]"
        [Write DenyOom Fast] [RW update] "5.0.0" "Appends an entry to a stream and returns its ID"
        complexity "O(log n)" tips nondeterministic_output;
    xlen "key" [Readonly Fast] [RO] "5.0.0" "Returns the number of entries in a stream" complexity "O(log n)";
    xrange "key first-id last-id [COUNT count]" [Readonly] [RO access] "5.0.0"
        "Returns the entries of a stream in a range of IDs" complexity PER_RETURNED;
    xrevrange "key last-id first-id [COUNT count]" [Readonly] [RO access] "5.0.0"
        "Returns the entries of a stream in a range of IDs, the newest first" complexity PER_RETURNED;
    xread "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]" [Readonly Blocking] [RO access]
        "5.0.0" "Returns the entries of streams after the given IDs, or waits for one" complexity PER_RETURNED;
    xdel "key id [id ...]" [Write Fast] [RW delete] "5.0.0" "Removes entries from a stream" complexity PER_ARGUMENT;
    xdelex "key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]" [Write Fast] [RW delete] "8.2.0"
        "Removes entries from a stream, optionally with regard to its groups" complexity PER_ARGUMENT;
    xackdel "key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]" [Write Fast] [RW update delete] "8.2.0"
        "Acknowledges pending entries of a group, and removes them from the stream" complexity PER_ARGUMENT;
    xtrim "key <MAXLEN|MINID> [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]" [Write] [RW delete] "5.0.0"
        "Removes the oldest entries of a stream" complexity "O(log n)" tips nondeterministic_output;
    xsetid "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]" [Write DenyOom Fast] [RW update]
        "5.0.0" "Sets the last ID and the counters of a stream" complexity "O(log n)";
}

parsers! { request;
    xlen => read(request.word(1), StreamRead::Count);
    xrange => range(request, (request.word(2), request.word(3)), End::Front);
    xrevrange => range(request, (request.word(3), request.word(2)), End::Back);
    xdel => write(request.word(1), StreamWrite::Delete { ids: ids(request.options_from(2))? });
    xdelex => delete(request, None, request.options_from(2));
    xackdel => delete(request, Some(request.word(2)), request.options_from(3));
}

pub(super) const fn read<'a>(key: &'a [u8], op: StreamRead<'a>) -> Parsed<'a> {
    super::read(Read::Collection { key, op: CollectionRead::Stream(op) })
}

pub(super) const fn write<'a>(key: &'a [u8], op: StreamWrite<'a>) -> Parsed<'a> {
    super::write(Write::Collection { key, op: CollectionWrite::Stream { op } })
}

pub(super) fn id(word: &[u8]) -> Result<StreamId, CommandError> {
    StreamId::parse(word).ok_or(INVALID_ID)
}

pub(super) fn ids(words: Options<'_>) -> Result<Vec<StreamId>, CommandError> {
    words.map(id).collect()
}

/// Parses an ID, `-` or `+`. `sequence` completes an ID that has only a time.
pub(super) fn id_or_extreme(word: &[u8], sequence: u64) -> Result<StreamId, CommandError> {
    match word {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => StreamId::parse_with_default(word, sequence).ok_or(INVALID_ID),
    }
}

/// Parses the start of a range, which `(` excludes. Returns the lowest ID in the range.
pub(super) fn first_id(word: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = word.strip_prefix(b"(") else { return id_or_extreme(word, 0) };
    id(excluded)?.next().ok_or(CommandError::Argument("invalid start ID for the interval"))
}

/// Parses the end of a range, which `(` excludes. Returns the highest ID in the range.
pub(super) fn last_id(word: &[u8]) -> Result<StreamId, CommandError> {
    let Some(excluded) = word.strip_prefix(b"(") else { return id_or_extreme(word, u64::MAX) };
    let excluded = StreamId::parse_with_default(excluded, u64::MAX).ok_or(INVALID_ID)?;
    excluded.previous().ok_or(CommandError::Argument("invalid end ID for the interval"))
}

/// A negative number counts as 0.
pub(super) fn not_negative(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

/// A limit of 0 is no limit.
pub(super) const fn or_unlimited(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

fn range<'a>(request: Request<'a>, (first, last): (&[u8], &[u8]), from: End) -> Parsed<'a> {
    let (first, last, mut count) = (first_id(first)?, last_id(last)?, u64::MAX);
    let mut options = request.options_from(4);
    while let Some(word) = options.next() {
        if !is_option(word, "COUNT") {
            return Err(CommandError::Syntax);
        }
        count = not_negative(options.integer()?);
    }
    read(request.word(1), StreamRead::Range { first, last, from, count })
}

/// `XDELEX` and `XACKDEL`. As in Redis, only the last list of IDs counts.
fn delete<'a>(request: Request<'a>, group: Option<&'a [u8]>, mut words: Options<'a>) -> Parsed<'a> {
    let (mut references, mut listed) = (None, None);
    while let Some(word) = words.next() {
        if parse_references(word, &mut references) {
            continue;
        }
        if !is_option(word, "IDS") {
            return Err(CommandError::Syntax);
        }
        let count = number::integer(words.value()?).and_then(|it| usize::try_from(it).ok());
        let count = count.filter(|&count| count > 0);
        let count =
            count.ok_or(CommandError::Argument("Number of IDs must be a positive integer"))?;
        if count > words.remaining() {
            let text = "The `numids` parameter must match the number of arguments";
            return Err(CommandError::Argument(text));
        }
        listed = Some((words.next, count));
        words.next += count;
    }
    let (first, count) = listed.ok_or(CommandError::Argument("IDS option is required"))?;
    let ids = request.options_from(first).take(count).map(id).collect::<Result<_, _>>()?;
    let references = references.unwrap_or(References::Keep);
    write(request.word(1), StreamWrite::DeleteWithReferences { group, ids, references })
}

/// Returns false if the word is no such option, or if one was given before.
fn parse_references(word: &[u8], given: &mut Option<References>) -> bool {
    let options = [
        ("KEEPREF", References::Keep),
        ("DELREF", References::Delete),
        ("ACKED", References::Respect),
    ];
    let found = find_option(word, &options).filter(|_| given.is_none());
    *given = given.or(found);
    found.is_some()
}

fn xadd(request: Request<'_>) -> Parsed<'_> {
    let (mut trim, mut only_if_exists) = (TrimOptions::default(), false);
    let mut words = request.options_from(2);
    let id = loop {
        match words.next() {
            // Without an ID there are no fields either, which is reported below.
            None | Some(b"*") => break NewStreamId::Automatic,
            Some(word) if is_option(word, "NOMKSTREAM") => only_if_exists = true,
            Some(word) if trim.parse(word, &mut words)? => {}
            Some(word) => break new_id(word)?,
        }
    };
    let (references, trim) = (trim.references, trim.finish()?);
    if words.remaining() == 0 || words.remaining() % 2 == 1 {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    if id == (NewStreamId::Exact { id: StreamId::MIN }) {
        return Err(CommandError::Argument("The ID specified in XADD must be greater than 0-0"));
    }
    let fields = words.collect();
    let op = match (trim, references) {
        (None, _) | (_, None | Some(References::Keep)) => {
            StreamWrite::Add { id, fields, trim, only_if_exists }
        }
        (Some(trim), Some(references)) => {
            StreamWrite::AddWithReferences { id, fields, trim, references, only_if_exists }
        }
    };
    write(request.word(1), op)
}

fn new_id(word: &[u8]) -> Result<NewStreamId, CommandError> {
    Ok(match word.strip_suffix(b"-*").filter(|millis| !millis.contains(&b'-')) {
        Some(millis) => NewStreamId::NextAt { millis: id(millis)?.millis },
        None => NewStreamId::Exact { id: id(word)? },
    })
}

fn xtrim(request: Request<'_>) -> Parsed<'_> {
    const NO_THRESHOLD: CommandError =
        CommandError::Argument("syntax error, XTRIM must be called with a trimming strategy");
    let (mut trim, mut words) = (TrimOptions::default(), request.options_from(2));
    while let Some(word) = words.next() {
        if !trim.parse(word, &mut words)? {
            return Err(CommandError::Syntax);
        }
    }
    if trim.threshold.is_none() && trim.limit == Some(0) {
        return Err(NO_THRESHOLD);
    }
    let (references, trim) = (trim.references, trim.finish()?.ok_or(NO_THRESHOLD)?);
    let op = match references {
        None | Some(References::Keep) => StreamWrite::Trim { trim },
        Some(references) => StreamWrite::TrimWithReferences { trim, references },
    };
    write(request.word(1), op)
}

/// The options for trimming, in any order.
#[derive(Default)]
struct TrimOptions {
    threshold: Option<TrimThreshold>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl TrimOptions {
    /// Parses the values of an option. Returns false if the word is no such option, or lacks its value.
    fn parse(&mut self, word: &[u8], words: &mut Options<'_>) -> Result<bool, CommandError> {
        if parse_references(word, &mut self.references) {
            return Ok(true);
        }
        let is_length = is_option(word, "MAXLEN");
        if words.remaining() == 0 {
            return Ok(false);
        }
        if is_option(word, "LIMIT") {
            self.limit = Some(words.unsigned("The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        if !is_length && !is_option(word, "MINID") {
            return Ok(false);
        }
        if self.threshold.is_some() {
            return Err(CommandError::Argument(
                "syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        if words.remaining() > 1 && matches!(words.args.get(words.next), Some(b"~" | b"=")) {
            self.is_approximate = words.value()? == b"~";
        }
        self.threshold = Some(match is_length {
            true => TrimThreshold::Newest {
                count: words.unsigned("The MAXLEN argument must be >= 0.")?,
            },
            false => TrimThreshold::From { id: id(words.value()?)? },
        });
        Ok(true)
    }

    fn finish(self) -> Result<Option<Trim>, CommandError> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => Err(CommandError::Argument(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            )),
            (_, Some(_)) if !self.is_approximate => Err(CommandError::Argument(
                "syntax error, LIMIT cannot be used without the special ~ option",
            )),
            (threshold, limit) => {
                let limit = limit.map_or(Trim::LIMIT_DEFAULT, or_unlimited);
                let approximate_limit = self.is_approximate.then_some(limit);
                let block_entries_count = Trim::BLOCK_ENTRIES_COUNT_MAX;
                Ok(threshold.map(|threshold| Trim {
                    threshold,
                    approximate_limit,
                    block_entries_count,
                }))
            }
        }
    }
}

fn xsetid(request: Request<'_>) -> Parsed<'_> {
    let last = id(request.word(2))?;
    let (mut entries_added, mut max_deleted) = (None, StreamId::MIN);
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        if is_option(word, "ENTRIESADDED") {
            entries_added = Some(options.unsigned("entries_added must be positive")?);
        } else if is_option(word, "MAXDELETEDID") {
            max_deleted = id(options.value()?)?;
        } else {
            return Err(CommandError::Syntax);
        }
        if last < max_deleted {
            return Err(CommandError::Argument(
                "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
            ));
        }
    }
    let max_deleted = Some(max_deleted).filter(|&id| id != StreamId::MIN);
    write(request.word(1), StreamWrite::SetId { id: last, entries_added, max_deleted })
}

impl Options<'_> {
    /// The next word as a number. A negative one results in this error text.
    fn unsigned(&mut self, text: &'static str) -> Result<u64, CommandError> {
        self.integer()?.try_into().map_err(|_| CommandError::Argument(text))
    }
}
