//! Parses lists, sets, sorted sets and hashes. The caller decides about empty ones and repeated names.

use crate::compact::{CompactReader, Format};
use crate::encoding::{
    TYPE_EARLY_EXPIRING_HASH, TYPE_EARLY_EXPIRING_LISTPACK, TYPE_EXPIRING_HASH,
    TYPE_EXPIRING_LISTPACK, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET, TYPE_TEXT_SCORES,
    TYPE_VALKEY_EXPIRING_HASH, TYPE_ZIPMAP,
};
use crate::float::float;
use crate::number::parse_integer;
use crate::source::require;
use crate::{Cost, Element, Encoding, Malformed, Slice, Source};

const NODE_PLAIN: u64 = 1;
const NODE_LISTPACK: u64 = 2;
const INVALID_DEADLINE: &str = "invalid deadline of a field";

/// The fields of one element.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Listed,
    Member,
    TextScore,
    BinaryScore,
    Field,
    /// In a listpack, the deadline follows the value. Otherwise, its offset from the earliest one plus 1 precedes the
    /// name. 0 is no deadline.
    RedisField,
    /// An `i64` follows the value. -1 is no deadline.
    ValkeyField,
}

#[derive(Clone, Copy)]
pub(crate) enum Layout {
    /// A count, and the fields of each element.
    Plain,
    /// One string.
    Compact(Format),
    /// One string: `count u8, (length, name, length, padding u8, value, padding bytes)*, 0xff`.
    Zipmap,
    /// A count, and a ziplist for each node.
    Ziplists,
    /// A count, and a kind and a string for each node.
    Nodes,
}

pub(crate) const fn format_of(encoding: Encoding) -> Option<(Shape, Layout)> {
    use Format::{Intset, Listpack, Ziplist};
    use Layout::{Compact, Plain};
    Some(match (encoding.kind, encoding.is_valkey()) {
        (TYPE_LIST, _) => (Shape::Listed, Plain),
        (TYPE_SET, _) => (Shape::Member, Plain),
        (TYPE_TEXT_SCORES, _) => (Shape::TextScore, Plain),
        (TYPE_HASH, _) => (Shape::Field, Plain),
        (TYPE_SORTED_SET, _) => (Shape::BinaryScore, Plain),
        (TYPE_ZIPMAP, _) => (Shape::Field, Layout::Zipmap),
        (10, _) => (Shape::Listed, Compact(Ziplist)),
        (11, _) => (Shape::Member, Compact(Intset)),
        (12, _) => (Shape::TextScore, Compact(Ziplist)),
        (13, _) => (Shape::Field, Compact(Ziplist)),
        (14, _) => (Shape::Listed, Layout::Ziplists),
        (16, _) => (Shape::Field, Compact(Listpack)),
        (17, _) => (Shape::TextScore, Compact(Listpack)),
        (18, _) => (Shape::Listed, Layout::Nodes),
        (20, _) => (Shape::Member, Compact(Listpack)),
        (TYPE_VALKEY_EXPIRING_HASH, true) => (Shape::ValkeyField, Plain),
        (TYPE_EARLY_EXPIRING_HASH | TYPE_EXPIRING_HASH, false) => (Shape::RedisField, Plain),
        (TYPE_EARLY_EXPIRING_LISTPACK | TYPE_EXPIRING_LISTPACK, false) => {
            (Shape::RedisField, Compact(Listpack))
        }
        _ => return None,
    })
}

/// Passes each element of a value to `each`, and ends at its first error.
pub fn walk<S: Source, E: From<S::Error> + From<Malformed>>(
    source: &mut S,
    encoding: Encoding,
    each: &mut impl FnMut(Element<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let (shape, layout) = format_of(encoding).ok_or(Malformed::Invalid("not a collection"))?;
    // The early types have absolute deadlines, which are offsets from 1.
    let has_earliest = matches!(encoding.kind, TYPE_EXPIRING_HASH | TYPE_EXPIRING_LISTPACK);
    let earliest = if has_earliest { source.time()? } else { 1 };
    let is_one_string = matches!(layout, Layout::Compact(_) | Layout::Zipmap);
    let count = if is_one_string { 1 } else { source.number()? };
    source.admit(Cost::Parts(count.try_into().unwrap_or(usize::MAX)))?;
    (0..count).try_for_each(|_| match layout {
        Layout::Plain => plain(source, shape, earliest, each),
        Layout::Compact(format) => compact(&source.string()?, format, shape, each),
        Layout::Zipmap => zipmap(&source.string()?)
            .ok_or(Malformed::Invalid("invalid zipmap"))?
            .iter()
            .try_for_each(|[name, value]| each(Element::Field(name, value, None))),
        Layout::Ziplists => compact(&source.string()?, Format::Ziplist, shape, each),
        Layout::Nodes => match source.number()? {
            NODE_PLAIN => plain(source, shape, earliest, each),
            NODE_LISTPACK => compact(&source.string()?, Format::Listpack, shape, each),
            _ => Err(Malformed::Invalid("invalid node of a list").into()),
        },
    })
}

fn plain<S: Source, E: From<S::Error> + From<Malformed>>(
    source: &mut S,
    shape: Shape,
    earliest: u64,
    each: &mut impl FnMut(Element<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let offset = if let Shape::RedisField = shape { source.number()? } else { 0 };
    let deadline = offset.checked_sub(1).map(|offset| earliest.saturating_add(offset));
    let name = &source.string()?;
    match shape {
        Shape::Listed => each(Element::Listed(name)),
        Shape::Member => each(Element::Member(name)),
        Shape::TextScore => each(scored(name, text_score(source)?)?),
        Shape::BinaryScore => each(scored(name, Some(f64::from_le_bytes(source.fixed()?)))?),
        Shape::Field | Shape::RedisField => each(field(name, &source.string()?, deadline)?),
        Shape::ValkeyField => {
            each(field(name, &source.string()?, Some(source.time()?).filter(|&it| it != u64::MAX))?)
        }
    }
}

fn compact<E: From<Malformed>>(
    bytes: &[u8],
    format: Format,
    shape: Shape,
    each: &mut impl FnMut(Element<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut reader = CompactReader::new(format, bytes)?;
    while let Some(name) = &reader.read()? {
        match shape {
            Shape::Listed => each(Element::Listed(name))?,
            Shape::Member => each(Element::Member(name))?,
            Shape::TextScore | Shape::BinaryScore => {
                each(scored(name, float(&reader.require()?))?)?
            }
            Shape::Field | Shape::ValkeyField => each(field(name, &reader.require()?, None)?)?,
            Shape::RedisField => {
                let value = reader.require()?;
                let deadline = parse_integer(&reader.require()?)
                    .ok_or(Malformed::Invalid(INVALID_DEADLINE))?;
                each(field(name, &value, (deadline != 0).then_some(deadline.cast_unsigned()))?)?;
            }
        }
    }
    Ok(())
}

fn zipmap(bytes: &[u8]) -> Option<Vec<[&[u8]; 2]>> {
    const LONG: u8 = 254;
    const END: u8 = 255;
    let length = |source: &mut Slice<'_>| match source.byte().ok()? {
        length @ ..LONG => Some(usize::from(length)),
        LONG => Some(u32::from_le_bytes(source.fixed().ok()?) as usize),
        END => None,
    };
    let (&count, rest) = bytes.strip_suffix(&[END])?.split_first()?;
    let (source, mut fields) = (&mut Slice(rest), Vec::new());
    while !source.0.is_empty() {
        let name = length(source).and_then(|length| source.take(length).ok())?;
        let (value_bytes, padding_bytes) = (length(source)?, source.byte().ok()?);
        fields.push([name, source.take(value_bytes).ok()?]);
        source.take(padding_bytes.into()).ok()?;
    }
    (count == LONG || usize::from(count) == fields.len()).then_some(fields)
}

/// A score of [`TYPE_TEXT_SCORES`]; `None` if it is not a number.
pub fn text_score<S: Source>(source: &mut S) -> Result<Option<f64>, S::Error> {
    Ok(match source.byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        length => float(&source.bytes(length.into())?),
    })
}

fn scored(name: &[u8], score: Option<f64>) -> Result<Element<'_>, Malformed> {
    let score = score.filter(|it| !it.is_nan());
    Ok(Element::Scored(name, score.ok_or(Malformed::Invalid("a score is not a number"))?))
}

fn field<'a>(
    name: &'a [u8],
    value: &'a [u8],
    deadline_ms: Option<u64>,
) -> Result<Element<'a>, Malformed> {
    require(deadline_ms <= Some(i64::MAX as u64), INVALID_DEADLINE)?;
    Ok(Element::Field(name, value, deadline_ms))
}
