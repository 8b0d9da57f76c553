//! Commands for bitmaps and bit fields.

use scatterhoard_store::{
    BitField, BitOperator, BitRange, BitUnit, FieldOp, FieldOverflow, FieldType, Read, Write,
};

use super::{Options, Parsed, Request, find_option, is_option, read, table, write};
use crate::{CommandError, number};

table! { Bitmap;
    getbit "key offset" [Readonly Fast] [RO access] "2.2.0" "Returns one bit of a value";
    setbit "key offset value" [Write DenyOom] [RW access update] "2.2.0" "Sets one bit and returns the old one";
    bitcount "key [start end [BYTE|BIT]]" [Readonly] [RO access] "2.6.0" "Returns the number of bits that are 1"
        complexity "O(n) in the bytes of the range";
    bitpos "key bit [start [end [BYTE|BIT]]]" [Readonly] [RO access]
        "2.8.7" "Returns the position of the first 0 or 1" complexity "O(n) in the bytes of the range";
    bitop "operation destkey key [key ...]" [Write DenyOom] [OW update] [RO access]
        "2.6.0" "Sets a key to a bitwise combination of values" complexity "O(n) in the bytes of the values";
    bitfield "key [<GET encoding offset|SET encoding offset value|INCRBY encoding offset increment|OVERFLOW <WRAP|SAT|FAIL>> ...]"
        [Write DenyOom] [RW access update variable_flags] "3.2.0" "Reads and changes integers at bit offsets"
        complexity "O(n) in the number of fields";
    bitfield_ro "key [GET encoding offset [GET encoding offset ...]]" [Readonly Fast] [RO access]
        "6.0.0" "Reads integers at bit offsets" complexity "O(n) in the number of fields";
}

parsers! { request;
    getbit => read(Read::GetBit { key: request.word(1), offset: offset(request.word(2))? });
}

/// The store checks the upper limit, which depends on the maximum length of values.
fn offset(word: &[u8]) -> Result<u64, CommandError> {
    number::integer(word).and_then(|it| it.try_into().ok()).ok_or(CommandError::BitOffset)
}

fn setbit(request: Request<'_>) -> Parsed<'_> {
    let offset = offset(request.word(2))?;
    let bit = find_option(request.word(3), &[("0", false), ("1", true)]);
    write(Write::SetBit { key: request.word(1), offset, bit: bit.ok_or(CommandError::BitValue)? })
}

fn unit_at(request: Request<'_>, index: usize) -> Result<BitUnit, CommandError> {
    let Some(word) = request.args.get(index) else { return Ok(BitUnit::Byte) };
    find_option(word, &[("BYTE", BitUnit::Byte), ("BIT", BitUnit::Bit)]).ok_or(CommandError::Syntax)
}

fn bitcount(request: Request<'_>) -> Parsed<'_> {
    let range = match request.len() {
        2 => BitRange::ALL,
        4 | 5 => BitRange {
            first: request.integer(2)?,
            last: Some(request.integer(3)?),
            unit: unit_at(request, 4)?,
        },
        _ => return Err(CommandError::Syntax),
    };
    read(Read::CountBits { key: request.word(1), range })
}

fn bitpos(request: Request<'_>) -> Parsed<'_> {
    let bit = match request.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::SearchedBit),
    };
    let range = match request.len() {
        3 => BitRange::ALL,
        4 => BitRange { first: request.integer(3)?, ..BitRange::ALL },
        5 | 6 => BitRange {
            first: request.integer(3)?,
            unit: unit_at(request, 5)?,
            last: Some(request.integer(4)?),
        },
        _ => return Err(CommandError::Syntax),
    };
    read(Read::FindBit { key: request.word(1), bit, range })
}

fn bitop(request: Request<'_>) -> Parsed<'_> {
    use BitOperator::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
    let operators = [
        ("AND", And),
        ("OR", Or),
        ("XOR", Xor),
        ("NOT", Not),
        ("DIFF", Diff),
        ("DIFF1", Diff1),
        ("ANDOR", AndOr),
        ("ONE", One),
    ];
    let found = operators.into_iter().find(|(name, _)| is_option(request.word(1), name));
    let (name, operator) = found.ok_or(CommandError::Syntax)?;
    let sources = request.words_from(3);
    match (operator, sources.len()) {
        (Not, 2..) => Err(CommandError::BitOpTooManySources),
        (Diff | Diff1 | AndOr, 1) => Err(CommandError::BitOpTooFewSources(name)),
        _ => write(Write::CombineBits { operator, to: request.word(2), sources }),
    }
}

/// Without `SET` and `INCRBY`, the command is a read.
fn bitfield(request: Request<'_>) -> Parsed<'_> {
    let (key, ops) = (request.word(1), field_ops(request)?);
    match read_only_fields(&ops) {
        Some(fields) => read(Read::GetFields { key, fields }),
        None => write(Write::UpdateFields { key, ops }),
    }
}

fn bitfield_ro(request: Request<'_>) -> Parsed<'_> {
    let fields = read_only_fields(&field_ops(request)?).ok_or(CommandError::FieldReadOnly)?;
    read(Read::GetFields { key: request.word(1), fields })
}

fn read_only_fields(ops: &[(BitField, FieldOp)]) -> Option<Vec<BitField>> {
    ops.iter().map(|&(field, op)| (op == FieldOp::Get).then_some(field)).collect()
}

fn field_ops(request: Request<'_>) -> Result<Vec<(BitField, FieldOp)>, CommandError> {
    use FieldOverflow::{Fail, Saturate, Wrap};
    let (mut ops, mut overflow) = (Vec::new(), Wrap);
    let mut options = request.options_from(2);
    while let Some(word) = options.next() {
        if is_option(word, "OVERFLOW") {
            let modes = [("WRAP", Wrap), ("SAT", Saturate), ("FAIL", Fail)];
            overflow = find_option(options.value()?, &modes).ok_or(CommandError::FieldOverflow)?;
        } else if is_option(word, "GET") && options.remaining() >= 2 {
            ops.push((field(&mut options)?, FieldOp::Get));
        } else if is_option(word, "SET") && options.remaining() >= 3 {
            ops.push((field(&mut options)?, FieldOp::Set(options.integer()?, overflow)));
        } else if is_option(word, "INCRBY") && options.remaining() >= 3 {
            ops.push((field(&mut options)?, FieldOp::Add(options.integer()?, overflow)));
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(ops)
}

/// Parses a type and an offset. After `#`, the offset is in fields of that type.
fn field(options: &mut Options<'_>) -> Result<BitField, CommandError> {
    let bits = |digits| number::integer(digits).and_then(|it| u8::try_from(it).ok());
    let kind = match options.value()? {
        [b'i', digits @ ..] => bits(digits).and_then(FieldType::signed),
        [b'u', digits @ ..] => bits(digits).and_then(FieldType::unsigned),
        _ => None,
    };
    let kind = kind.ok_or(CommandError::FieldType)?;
    let offset = match options.value()? {
        [b'#', index @ ..] => offset(index)?.saturating_mul(kind.bits().into()),
        word => offset(word)?,
    };
    Ok(BitField { offset, kind })
}
