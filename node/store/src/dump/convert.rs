//! Conversion of payloads to the types that a step of `RESTORE` can decode.
//!
//! Replicas decode a payload when they apply its step, and all releases must get the same result. So a step never
//! learns another type: the leader converts the payload before it logs it. The conversion checks only the structure,
//! and leaves the content to the step.
//!
//! ```text
//! type   content                                                                              becomes
//!  3     count, (member, length u8, score as text)*                                            5
//!  9     a string: count u8, (length, name, length, padding u8, value, padding bytes)*, 0xff   4
//! 22     as 24, with absolute deadlines and without the earliest one                          24
//! 23     as 25, without the earliest deadline                                                 25
//! 26     as 21, then the state of idempotent producers                                        21
//! 27     as 26; each group ends with the raw IDs of pending entries without a consumer        21
//! ```

use super::{RdbString, parse_length, put_length, put_string, seal, verify};
use crate::collection::rdb::{
    TYPE_EXPIRING_HASH, TYPE_EXPIRING_LISTPACK, TYPE_HASH, TYPE_SORTED_SET, VALKEY_VERSION_MIN,
};
use crate::float;
use crate::log::codec::FieldReader;
use crate::types::stream::rdb::TYPE_REDIS_7_2;

const TYPE_TEXT_SCORES: u8 = 3;
const TYPE_MODULE: u8 = 7;
const TYPE_ZIPMAP: u8 = 9;
const TYPE_ABSOLUTE_DEADLINES: u8 = 22;
const TYPE_EARLY_EXPIRING_LISTPACK: u8 = 23;
const TYPE_STREAM_8_6: u8 = 26;
const TYPE_STREAM_8_8: u8 = 27;
const TYPE_ARRAY: u8 = 28;

/// A payload grows by at most this much, so that it fits into a log entry. A million scores grow by less.
const GROWTH_BYTES_MAX: usize = 8 << 20;

const RAW_ID_BYTES: usize = 16;
const TIME_BYTES: usize = 8;

/// The type and the version of an intact payload, if `RESTORE` does not know which kind of value it contains. It may
/// be a new encoding of a supported one.
#[must_use]
pub fn unknown_type(payload: &[u8]) -> Option<(u8, u16)> {
    let (&kind, (_, &[low, high, ..])) = (payload.first()?, payload.split_last_chunk::<10>()?);
    let is_valkey = u16::from_le_bytes([low, high]) >= VALKEY_VERSION_MIN;
    match kind {
        ..=TYPE_MODULE | TYPE_ZIPMAP..=TYPE_ABSOLUTE_DEADLINES | super::TYPE_LIBRARY => None,
        TYPE_EARLY_EXPIRING_LISTPACK..=TYPE_ARRAY if !is_valkey => None,
        _ => verify(payload).filter(|it| !it.0.0.is_empty()).map(|(_, version)| (kind, version)),
    }
}

/// A payload of this size is converted in a few milliseconds.
const SHORT_BYTES_MAX: usize = 1 << 20;

fn conversion_of<'a>(kind: u8) -> Option<fn(&mut Converter<'a>) -> Option<()>> {
    Some(match kind {
        TYPE_TEXT_SCORES => Converter::text_scores,
        TYPE_ZIPMAP => Converter::zipmap,
        TYPE_ABSOLUTE_DEADLINES => Converter::absolute_deadlines,
        TYPE_EARLY_EXPIRING_LISTPACK => Converter::expiring_listpack,
        TYPE_STREAM_8_6 | TYPE_STREAM_8_8 => Converter::stream,
        _ => return None,
    })
}

impl crate::Write<'_> {
    /// Returns true for a `RESTORE` whose payload must not be converted on the event loop.
    #[must_use]
    #[inline]
    pub fn has_long_conversion(&self) -> bool {
        matches!(self, Self::Restore { payload, .. }
            if payload.len() > SHORT_BYTES_MAX && conversion_of(payload[0]).is_some())
    }
}

/// The payload to log instead of this one. Returns `None` if it needs no conversion, or has a wrong checksum.
#[must_use]
pub fn convert(payload: &[u8]) -> Option<Vec<u8>> {
    let kind = *payload.first()?;
    let run = conversion_of(kind)?;
    let (mut fields, version) = verify(payload)?;
    if kind >= TYPE_ABSOLUTE_DEADLINES && version >= VALKEY_VERSION_MIN {
        return None;
    }
    fields.byte().ok()?;
    let mut converter = Converter { kind, fields, out: Vec::with_capacity(payload.len()) };
    let is_valid = run(&mut converter).is_some()
        && converter.fields.0.is_empty()
        && converter.out.len() <= payload.len() + GROWTH_BYTES_MAX;
    // The step rejects a hash without a count as malformed, after it has checked the key.
    Some(seal(if is_valid { converter.out } else { vec![TYPE_HASH] }, version))
}

/// Each method returns `None` if the payload is malformed. Each turn of a loop consumes input.
struct Converter<'a> {
    kind: u8,
    fields: FieldReader<'a>,
    out: Vec<u8>,
}

impl<'a> Converter<'a> {
    fn text_scores(&mut self) -> Option<()> {
        self.out.push(TYPE_SORTED_SET);
        for _ in 0..self.copy(parse_length)? {
            self.copy(RdbString::parse)?;
            let score = match self.fields.byte().ok()? {
                253 => f64::NAN,
                254 => f64::INFINITY,
                255 => f64::NEG_INFINITY,
                length => float::float(self.fields.take(length.into()).ok()?)?,
            };
            self.out.extend(score.to_le_bytes());
        }
        Some(())
    }

    fn zipmap(&mut self) -> Option<()> {
        const END: [u8; 1] = [0xff];
        const LONG: u8 = 254;
        let length = |fields: &mut FieldReader<'_>| match fields.byte().ok()? {
            length @ ..LONG => Some(usize::from(length)),
            LONG => Some(u32::from_le_bytes(fields.fixed().ok()?) as usize),
            _ => None,
        };
        let string = RdbString::parse(&mut self.fields).filter(|it| it.len() <= GROWTH_BYTES_MAX);
        let bytes = string?.into_bytes()?;
        let (&announced_count, rest) = bytes.split_first()?;
        let (mut fields, mut pairs, mut count) = (FieldReader(rest), Vec::new(), 0);
        while fields.0 != END {
            let name_bytes = length(&mut fields)?;
            put_string(&mut pairs, fields.take(name_bytes).ok()?);
            let (value_bytes, padding_bytes) = (length(&mut fields)?, fields.byte().ok()?);
            put_string(&mut pairs, fields.take(value_bytes).ok()?);
            fields.take(padding_bytes.into()).ok()?;
            count += 1;
        }
        self.out.push(TYPE_HASH);
        put_length(&mut self.out, count);
        self.out.extend(pairs);
        (announced_count == LONG || u64::from(announced_count) == count).then_some(())
    }

    /// An offset from 1, plus 1, is an absolute time.
    fn absolute_deadlines(&mut self) -> Option<()> {
        self.prepend_deadline(TYPE_EXPIRING_HASH, 1)
    }

    fn expiring_listpack(&mut self) -> Option<()> {
        self.prepend_deadline(TYPE_EXPIRING_LISTPACK, 0)
    }

    fn prepend_deadline(&mut self, kind: u8, earliest: u64) -> Option<()> {
        self.out.push(kind);
        self.out.extend(earliest.to_le_bytes());
        self.copy_bytes(self.fields.0.len()).map(drop)
    }

    fn stream(&mut self) -> Option<()> {
        self.out.push(TYPE_REDIS_7_2);
        for _ in 0..self.copy(parse_length)? {
            self.copy(RdbString::parse)?;
            self.copy(RdbString::parse)?;
        }
        // The length, three IDs, and the number of added entries.
        self.copy(|fields| skip_numbers(fields, 8))?;
        for _ in 0..self.copy(parse_length)? {
            self.group()?;
        }
        skip_producers(&mut self.fields)
    }

    /// Pending entries without a consumer get the one with an empty name, which is how Redis shows them.
    fn group(&mut self) -> Option<()> {
        self.copy(RdbString::parse)?;
        self.copy(|fields| skip_numbers(fields, 3))?;
        for _ in 0..self.copy(parse_length)? {
            self.copy_bytes(RAW_ID_BYTES + TIME_BYTES)?;
            self.copy(parse_length)?;
        }
        let (mut named, mut named_count, mut unnamed) = (Vec::new(), 0, None);
        for _ in 0..parse_length(&mut self.fields)? {
            let start = self.fields.0;
            let name = RdbString::parse(&mut self.fields)?;
            let (times, ids) = (self.fields.take(2 * TIME_BYTES).ok()?, self.raw_ids()?);
            if name.len() == 0 && unnamed.is_none() {
                unnamed = Some((times, ids));
            } else {
                named.extend_from_slice(&start[..start.len() - self.fields.0.len()]);
                named_count += 1;
            }
        }
        let released = if self.kind == TYPE_STREAM_8_8 { self.raw_ids()? } else { &[] };
        let never_active = [[0; TIME_BYTES], [u8::MAX; TIME_BYTES]];
        let created = (!released.is_empty()).then_some((never_active.as_flattened(), &[][..]));
        let unnamed = unnamed.or(created);
        put_length(&mut self.out, named_count + u64::from(unnamed.is_some()));
        self.out.extend(named);
        if let Some((times, ids)) = unnamed {
            put_string(&mut self.out, b"");
            self.out.extend(times);
            put_length(&mut self.out, ((ids.len() + released.len()) / RAW_ID_BYTES) as u64);
            self.out.extend(ids.iter().chain(released));
        }
        Some(())
    }

    fn raw_ids(&mut self) -> Option<&'a [u8]> {
        let count = parse_length(&mut self.fields)?;
        self.fields.take(count.checked_mul(RAW_ID_BYTES)?).ok()
    }

    /// Appends the bytes that `read` consumes.
    fn copy<T>(&mut self, read: impl FnOnce(&mut FieldReader<'a>) -> Option<T>) -> Option<T> {
        let start = self.fields.0;
        let result = read(&mut self.fields)?;
        self.out.extend_from_slice(&start[..start.len() - self.fields.0.len()]);
        Some(result)
    }

    fn copy_bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.copy(|fields| fields.take(count).ok())
    }
}

fn skip_numbers(fields: &mut FieldReader<'_>, count: usize) -> Option<()> {
    (0..count).try_for_each(|_| parse_length(fields).map(drop))
}

/// Skips `duration, size, count, (producer, count, (message, ID)*)*, added, duplicates`.
fn skip_producers(fields: &mut FieldReader<'_>) -> Option<()> {
    skip_numbers(fields, 2)?;
    for _ in 0..parse_length(fields)? {
        RdbString::parse(fields)?;
        for _ in 0..parse_length(fields)? {
            RdbString::parse(fields)?;
            skip_numbers(fields, 2)?;
        }
    }
    skip_numbers(fields, 2)
}
