//! Decodes the elements of lists, sets, sorted sets and hashes. Each turn of a loop consumes input.

use std::io::BufRead;

use scatterhoard_store::dump::{CompactFormat, CompactReader};
use scatterhoard_store::float::float;

use super::Encoding;
use crate::error::require;
use crate::input::{Input, parse};
use crate::{Element, Problem};

const NODE_PLAIN: u64 = 1;
const NODE_LISTPACK: u64 = 2;
const INVALID_DEADLINE: &str = "invalid deadline of a field";

/// The fields of one element.
#[derive(Clone, Copy)]
enum Shape {
    Listed,
    Member,
    TextScore,
    BinaryScore,
    Field,
    /// Redis. In a listpack, the deadline follows the value. Otherwise, its offset from `earliest` plus 1 precedes the
    /// name. 0 is no deadline.
    RedisField {
        earliest: u64,
    },
    /// An `i64` follows the value. -1 is no deadline.
    ValkeyField,
}

#[derive(Clone, Copy)]
enum Layout {
    /// A count, and the fields of each element.
    Plain,
    /// One string.
    Compact(CompactFormat),
    /// One string: `count u8, (length, name, length, padding u8, value, padding bytes)*, 0xff`.
    Zipmap,
    /// A count, and a ziplist for each node.
    Ziplists,
    /// A count, and a kind and a string for each node.
    Nodes,
}

type Each<'f, E> = &'f mut dyn FnMut(Element<'_>) -> Result<(), E>;

pub(super) fn walk<E: From<Problem>>(
    input: &mut Input<impl BufRead>,
    encoding: Encoding,
    each: Each<'_, E>,
) -> Result<(), E> {
    use CompactFormat::{Intset, Listpack, Ziplist};
    use Layout::{Compact, Plain};
    let (shape, layout) = match (encoding.kind, encoding.is_valkey()) {
        (1, _) => (Shape::Listed, Plain),
        (2, _) => (Shape::Member, Plain),
        (3, _) => (Shape::TextScore, Plain),
        (4, _) => (Shape::Field, Plain),
        (5, _) => (Shape::BinaryScore, Plain),
        (9, _) => (Shape::Field, Layout::Zipmap),
        (10, _) => (Shape::Listed, Compact(Ziplist)),
        (11, _) => (Shape::Member, Compact(Intset)),
        (12, _) => (Shape::TextScore, Compact(Ziplist)),
        (13, _) => (Shape::Field, Compact(Ziplist)),
        (14, _) => (Shape::Listed, Layout::Ziplists),
        (16, _) => (Shape::Field, Compact(Listpack)),
        (17, _) => (Shape::TextScore, Compact(Listpack)),
        (18, _) => (Shape::Listed, Layout::Nodes),
        (20, _) => (Shape::Member, Compact(Listpack)),
        (22, true) => (Shape::ValkeyField, Plain),
        (22, false) => (Shape::RedisField { earliest: 1 }, Plain),
        (23, false) => (Shape::RedisField { earliest: 1 }, Compact(Listpack)),
        (24, false) => (Shape::RedisField { earliest: input.time()? }, Plain),
        (25, false) => (Shape::RedisField { earliest: input.time()? }, Compact(Listpack)),
        _ => return Err(encoding.unknown().into()),
    };
    let count = if matches!(layout, Compact(_) | Layout::Zipmap) { 1 } else { input.number()? };
    (0..count).try_for_each(|_| match layout {
        Plain => plain(input, shape, each),
        Compact(format) => compact(&input.string()?, format, shape, each),
        Layout::Zipmap => zipmap(&input.string()?)?
            .iter()
            .try_for_each(|[name, value]| each(Element::Field(name, value, None))),
        Layout::Ziplists => compact(&input.string()?, Ziplist, shape, each),
        Layout::Nodes => match input.number()? {
            NODE_PLAIN => plain(input, shape, each),
            NODE_LISTPACK => compact(&input.string()?, Listpack, shape, each),
            _ => Err(Problem::Damaged("invalid node of a list").into()),
        },
    })
}

fn plain<E: From<Problem>>(
    input: &mut Input<impl BufRead>,
    shape: Shape,
    each: Each<'_, E>,
) -> Result<(), E> {
    let deadline = match shape {
        Shape::RedisField { earliest } => {
            input.number()?.checked_sub(1).map(|offset| earliest.saturating_add(offset))
        }
        _ => None,
    };
    let name = &input.string()?;
    match shape {
        Shape::Listed => each(Element::Listed(name)),
        Shape::Member => each(Element::Member(name)),
        Shape::TextScore => each(scored(name, text_score(input)?)?),
        Shape::BinaryScore => each(scored(name, Some(f64::from_le_bytes(input.fixed()?)))?),
        Shape::Field | Shape::RedisField { .. } => each(field(name, &input.string()?, deadline)?),
        Shape::ValkeyField => {
            each(field(name, &input.string()?, Some(input.time()?).filter(|&it| it != u64::MAX))?)
        }
    }
}

fn compact<E: From<Problem>>(
    bytes: &[u8],
    format: CompactFormat,
    shape: Shape,
    each: Each<'_, E>,
) -> Result<(), E> {
    let mut reader = CompactReader::new(format, bytes).map_err(Problem::from)?;
    while let Some(name) = &reader.read().map_err(Problem::from)? {
        let mut next = || reader.require().map_err(Problem::from);
        match shape {
            Shape::Listed => each(Element::Listed(name))?,
            Shape::Member => each(Element::Member(name))?,
            Shape::TextScore | Shape::BinaryScore => each(scored(name, float(&next()?))?)?,
            Shape::Field | Shape::ValkeyField => each(field(name, &next()?, None)?)?,
            Shape::RedisField { .. } => {
                let value = next()?;
                let deadline = parse(&next()?).ok_or(Problem::Damaged(INVALID_DEADLINE))?;
                each(field(name, &value, (deadline != 0).then_some(deadline))?)?;
            }
        }
    }
    Ok(())
}

fn zipmap(bytes: &[u8]) -> Result<Vec<[Vec<u8>; 2]>, Problem> {
    const LONG: u8 = 254;
    const END: u8 = 255;
    let length = |input: &mut Input<&[u8]>| match input.byte().ok()? {
        length @ ..LONG => Some(u64::from(length)),
        LONG => Some(u32::from_le_bytes(input.fixed().ok()?).into()),
        END => None,
    };
    let decode = || {
        let (&count, rest) = bytes.strip_suffix(&[END])?.split_first()?;
        let (input, mut fields) = (&mut Input::new(rest), Vec::new());
        while input.peek().ok()?.is_some() {
            let name = length(input).and_then(|length| input.bytes(length).ok())?;
            let (value_bytes, padding_bytes) = (length(input)?, input.byte().ok()?);
            fields.push([name, input.bytes(value_bytes).ok()?]);
            input.bytes(padding_bytes.into()).ok()?;
        }
        (count == LONG || usize::from(count) == fields.len()).then_some(fields)
    };
    decode().ok_or(Problem::Damaged("invalid zipmap"))
}

fn text_score(input: &mut Input<impl BufRead>) -> Result<Option<f64>, Problem> {
    Ok(match input.byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        length => float(&input.bytes(length.into())?),
    })
}

fn scored(name: &[u8], score: Option<f64>) -> Result<Element<'_>, Problem> {
    let score =
        score.filter(|it| !it.is_nan()).ok_or(Problem::Damaged("a score is not a number"))?;
    Ok(Element::Scored(name, score))
}

fn field<'a>(
    name: &'a [u8],
    value: &'a [u8],
    deadline_ms: Option<u64>,
) -> Result<Element<'a>, Problem> {
    require(deadline_ms <= Some(i64::MAX as u64), INVALID_DEADLINE)?;
    Ok(Element::Field(name, value, deadline_ms))
}
