//! `HOARD.RESTORE`, with which `hoard restore` writes Bloom filters, soft deadlines and tags.

use scatterhoard_store::{KeyAttributes, RestoredValue, TAGS_COUNT_MAX, Tag, UnixMillis, Write};

use super::{Options, Parsed, Request, is_option, table, write};
use crate::CommandError;

table! { Module "hoard.";
    restore "key <STRING value|DUMP serialized-value|FILTER filter|KEEP> [PXAT unix-time-milliseconds] [SOFTAT unix-time-milliseconds] [TAGS numtags hash [hash ...]]"
        [Write DenyOom @Keyspace @Dangerous] [RW update] "1.0.0" "Sets a key from a backup, with its deadlines and tags"
        complexity "O(n) in the bytes of the value" arity -3;
}

fn restore(request: Request<'_>) -> Parsed<'_> {
    let mut options = request.options_from(2);
    let (value, mut attributes) = (value(&mut options)?, KeyAttributes::default());
    let time = |millis: i64| {
        u64::try_from(millis)
            .map(UnixMillis::new)
            .map_err(|_| CommandError::BadExpire(request.spec.name))
    };
    while let Some(word) = options.next() {
        if is_option(word, "PXAT") && attributes.deadline.is_none() {
            attributes.deadline = Some(time(options.integer()?)?);
        } else if is_option(word, "SOFTAT") && attributes.soft_deadline.is_none() {
            attributes.soft_deadline = Some(time(options.integer()?)?);
        } else if is_option(word, "TAGS") && attributes.tags.is_empty() {
            attributes.tags = tags(&mut options)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    write(Write::RestoreWithAttributes { key: request.word(1), value, attributes })
}

fn value<'a>(options: &mut Options<'a>) -> Result<RestoredValue<'a>, CommandError> {
    match options.value()? {
        word if is_option(word, "KEEP") => Ok(RestoredValue::Keep),
        word if is_option(word, "STRING") => Ok(RestoredValue::String(options.value()?)),
        word if is_option(word, "DUMP") => Ok(RestoredValue::Dump(options.value()?)),
        word if is_option(word, "FILTER") => {
            RestoredValue::checked_filter(options.value()?).ok_or(CommandError::RestoreFilter)
        }
        _ => Err(CommandError::Syntax),
    }
}

/// Parses a count and that many hashes, which are signed like all integers of the protocol.
fn tags(options: &mut Options<'_>) -> Result<Vec<Tag>, CommandError> {
    let count = usize::try_from(options.integer()?).ok();
    let count =
        count.filter(|it| (1..=TAGS_COUNT_MAX).contains(it)).ok_or(CommandError::TagsCount)?;
    (0..count).map(|_| Ok(Tag::from_hash(options.integer()?.cast_unsigned()))).collect()
}
