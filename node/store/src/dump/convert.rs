//! Conversion of payloads to the types that a step of `RESTORE` can decode.
//!
//! Replicas decode a payload when they apply its step, and all releases must get the same result. So a step never
//! learns another type: the leader converts the payload before it logs it. The conversion leaves the entries of
//! streams and the limits of the cluster to the step.

use scatterhoard_rdb::encoding::{
    TYPE_EARLY_EXPIRING_HASH, TYPE_EARLY_EXPIRING_LISTPACK, TYPE_EXPIRING_HASH,
    TYPE_EXPIRING_LISTPACK, TYPE_HASH, TYPE_LIBRARY, TYPE_SORTED_SET, TYPE_STREAM_7_2,
    TYPE_STREAM_8_6, TYPE_STREAM_8_8, TYPE_TEXT_SCORES, TYPE_ZIPMAP,
};
use scatterhoard_rdb::payload::{seal, split, verify};
use scatterhoard_rdb::stream::{self, Consumer, Group, UNKNOWN};
use scatterhoard_rdb::{Element, Encoding, Source, collection, put_length, put_string};

use super::limits::{ContentLimits, LimitedSource};
use super::logged_family;
use crate::OpError;
use crate::operation::limits::Limits;

/// A payload grows by at most this much, so that it fits into a log entry. A million scores grow by less.
const GROWTH_BYTES_MAX: usize = 8 << 20;
/// A payload of this size is converted in a few milliseconds.
const SHORT_BYTES_MAX: usize = 1 << 20;
/// An empty group of nine bytes counts as 67.
const OVERHEAD_FACTOR: usize = 8;

/// The type and the version of an intact payload, if `RESTORE` does not know which kind of value it contains. It may
/// be a new encoding of a supported one.
#[must_use]
pub fn unknown_type(payload: &[u8]) -> Option<(u8, u16)> {
    let (encoding, _) = split(payload)?;
    let is_unknown = encoding.family().is_none() && encoding.kind != TYPE_LIBRARY;
    (is_unknown && verify(payload).is_some()).then_some((encoding.kind, encoding.version))
}

type Conversion<'a> = fn(&mut Converter<'a>) -> Result<(), OpError>;

fn conversion_of<'a>(kind: u8) -> Option<Conversion<'a>> {
    Some(match kind {
        TYPE_TEXT_SCORES => Converter::text_scores,
        TYPE_ZIPMAP => Converter::zipmap,
        // An offset from 1, plus 1, is an absolute time.
        TYPE_EARLY_EXPIRING_HASH => |it| it.prepend_deadline(TYPE_EXPIRING_HASH, 1),
        TYPE_EARLY_EXPIRING_LISTPACK => |it| it.prepend_deadline(TYPE_EXPIRING_LISTPACK, 0),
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
    let (encoding, value) = split(payload)?;
    let run = conversion_of(encoding.kind)?;
    if encoding.family().is_none() || logged_family(encoding).is_some() {
        return None;
    }
    verify(payload)?;
    let bytes_max = match encoding.kind {
        TYPE_ZIPMAP => GROWTH_BYTES_MAX,
        _ => payload.len().saturating_mul(OVERHEAD_FACTOR).saturating_add(GROWTH_BYTES_MAX),
    };
    let limits = ContentLimits { limits: Limits::Raised, value_bytes_max: usize::MAX, bytes_max };
    let source = LimitedSource::new(value, limits);
    let mut converter = Converter { encoding, source, out: Vec::with_capacity(payload.len()) };
    let is_valid = run(&mut converter).is_ok()
        && converter.source.rest().is_empty()
        && converter.out.len() <= payload.len() + GROWTH_BYTES_MAX;
    // The step rejects a hash without a count as malformed, after it has checked the key.
    Some(seal(if is_valid { converter.out } else { vec![TYPE_HASH] }, encoding.version))
}

struct Converter<'a> {
    encoding: Encoding,
    source: LimitedSource<'a>,
    out: Vec<u8>,
}

impl<'a> Converter<'a> {
    /// Members stay compressed.
    fn text_scores(&mut self) -> Result<(), OpError> {
        self.out.push(TYPE_SORTED_SET);
        for _ in 0..self.copy(Source::number)? {
            self.copy(Source::raw_string)?;
            let score = collection::text_score(&mut self.source)?.ok_or(OpError::DumpFormat)?;
            self.out.extend(score.to_le_bytes());
        }
        Ok(())
    }

    fn zipmap(&mut self) -> Result<(), OpError> {
        let (mut pairs, mut count) = (Vec::new(), 0);
        collection::walk(&mut self.source, self.encoding, &mut |element| {
            let Element::Field(name, value, _) = element else { return Err(OpError::DumpType) };
            put_string(&mut pairs, name);
            put_string(&mut pairs, value);
            count += 1;
            Ok(())
        })?;
        self.out.push(TYPE_HASH);
        put_length(&mut self.out, count);
        self.out.extend(pairs);
        Ok(())
    }

    fn prepend_deadline(&mut self, kind: u8, earliest: u64) -> Result<(), OpError> {
        self.out.push(kind);
        self.out.extend(earliest.to_le_bytes());
        self.copy(|source| source.bytes(source.rest().len() as u64)).map(drop)
    }

    fn stream(&mut self) -> Result<(), OpError> {
        let kind = self.encoding.kind;
        self.out.push(TYPE_STREAM_7_2);
        let header = self.copy(|source| stream::skip_entries(source, kind))?;
        let groups = stream::read_groups(&mut self.source, kind, &header)?;
        put_length(&mut self.out, groups.len() as u64);
        groups.into_iter().for_each(|group| put_group(&mut self.out, group));
        Ok(())
    }

    /// Appends the bytes that `read` consumes.
    fn copy<T>(
        &mut self,
        read: impl FnOnce(&mut LimitedSource<'a>) -> Result<T, OpError>,
    ) -> Result<T, OpError> {
        let start = self.source.rest();
        let result = read(&mut self.source)?;
        self.out.extend_from_slice(&start[..start.len() - self.source.rest().len()]);
        Ok(result)
    }
}

/// Pending entries without a consumer get the one with an empty name, which is how Redis shows them.
fn put_group(out: &mut Vec<u8>, mut group: Group) {
    let unnamed = group.consumers.extract_if(.., |it| it.name.is_empty()).next();
    if let Some(mut unnamed) = unnamed.or((!group.released.is_empty()).then(Consumer::default)) {
        unnamed.pending.extend(group.released);
        group.consumers.push(unnamed);
    }
    put_string(out, &group.name);
    let (millis, sequence) = group.last_id.parts();
    for number in
        [millis, sequence, group.entries_read.unwrap_or(UNKNOWN), group.pending.len() as u64]
    {
        put_length(out, number);
    }
    for pending in group.pending {
        out.extend(pending.id.to_raw());
        out.extend(pending.delivered_at_ms.to_le_bytes());
        put_length(out, pending.deliveries_count);
    }
    put_length(out, group.consumers.len() as u64);
    for consumer in group.consumers {
        put_string(out, &consumer.name);
        out.extend(consumer.seen_at_ms.to_le_bytes());
        out.extend(consumer.active_at_ms.unwrap_or(UNKNOWN).to_le_bytes());
        put_length(out, consumer.pending.len() as u64);
        out.extend(consumer.pending.iter().flat_map(|it| it.id.to_raw()));
    }
}
