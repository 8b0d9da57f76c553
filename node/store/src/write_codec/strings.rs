//! Encoding of conditional writes, of `RESTORE`, and of writes to bitmaps and HyperLogLogs.

use super::{condition_code, decode_condition, decode_expiry, put_expected};
use crate::codec::FieldReader;
use crate::{
    BitField, BitOperator, CorruptEntry, FieldOp, FieldOverflow, FieldType, InitialAccess,
    SetCondition, Write,
};

pub(super) fn encode_condition(out: &mut Vec<u8>, when: SetCondition<'_>) {
    out.push(condition_code(when));
    put_expected(out, when);
}

pub(super) fn encode_access(out: &mut Vec<u8>, access: InitialAccess) {
    match access {
        InitialAccess::IdleSecs(secs) => {
            out.push(0);
            out.extend(secs.to_le_bytes());
        }
        InitialAccess::Frequency(frequency) => out.extend([1, frequency]),
    }
}

pub(super) fn encode_field_op(out: &mut Vec<u8>, (field, op): (BitField, FieldOp)) {
    out.extend([field.kind.is_signed.into(), field.kind.bits()]);
    out.extend(field.offset.to_le_bytes());
    let (code, number, overflow) = match op {
        FieldOp::Get => return out.push(0),
        FieldOp::Set(number, overflow) => (1, number, overflow),
        FieldOp::Add(number, overflow) => (2, number, overflow),
    };
    out.extend([code, overflow as u8]);
    out.extend(number.to_le_bytes());
}

pub(super) fn decode<'a>(
    kind: u8,
    fields: &mut FieldReader<'a>,
) -> Result<Write<'a>, CorruptEntry> {
    Ok(match kind {
        27 => Write::DeleteIfEqual { key: fields.bytes()?, value: fields.bytes()? },
        28 => Write::DeleteIf {
            when: decode_condition(fields.byte()?, fields)?,
            key: fields.bytes()?,
        },
        29 => Write::SetManyWithExpiry {
            when: decode_condition(fields.byte()?, fields)?,
            expiry: decode_expiry(fields)?,
            pairs: fields.list(|it| Ok((it.bytes()?, it.bytes()?)))?,
        },
        30 => Write::Restore {
            replace: fields.flag()?,
            access: decode_access(fields)?,
            expiry: decode_expiry(fields)?,
            key: fields.bytes()?,
            payload: fields.bytes()?,
        },
        31 => Write::SetBit {
            bit: fields.flag()?,
            offset: fields.fixed().map(u64::from_le_bytes)?,
            key: fields.bytes()?,
        },
        32 => Write::UpdateFields { key: fields.bytes()?, ops: fields.list(decode_field_op)? },
        33 => Write::CombineBits {
            operator: decode_operator(fields.byte()?)?,
            to: fields.bytes()?,
            sources: fields.list(FieldReader::bytes)?,
        },
        34 => Write::AddToHyperLogLog {
            key: fields.bytes()?,
            elements: fields.list(FieldReader::bytes)?,
        },
        35 => Write::MergeHyperLogLogs {
            to: fields.bytes()?,
            sources: fields.list(FieldReader::bytes)?,
        },
        _ => return Err(CorruptEntry("unknown write command")),
    })
}

fn decode_access(fields: &mut FieldReader<'_>) -> Result<InitialAccess, CorruptEntry> {
    if fields.flag()? {
        fields.byte().map(InitialAccess::Frequency)
    } else {
        fields.fixed().map(u64::from_le_bytes).map(InitialAccess::IdleSecs)
    }
}

fn decode_operator(code: u8) -> Result<BitOperator, CorruptEntry> {
    use BitOperator::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
    let mut all = [And, Or, Xor, Not, Diff, Diff1, AndOr, One].into_iter();
    all.find(|&operator| operator as u8 == code).ok_or(CorruptEntry("unknown bit operator"))
}

fn decode_field_op(fields: &mut FieldReader<'_>) -> Result<(BitField, FieldOp), CorruptEntry> {
    let kind = if fields.flag()? { FieldType::signed } else { FieldType::unsigned };
    let kind = kind(fields.byte()?).ok_or(CorruptEntry("invalid width of a bit field"))?;
    let field = BitField { kind, offset: fields.fixed().map(u64::from_le_bytes)? };
    let op = match fields.byte()? {
        0 => return Ok((field, FieldOp::Get)),
        1 => FieldOp::Set,
        2 => FieldOp::Add,
        _ => return Err(CorruptEntry("unknown operation on a bit field")),
    };
    let overflow = match fields.byte()? {
        0 => FieldOverflow::Wrap,
        1 => FieldOverflow::Saturate,
        2 => FieldOverflow::Fail,
        _ => return Err(CorruptEntry("unknown overflow mode")),
    };
    Ok((field, op(fields.fixed().map(i64::from_le_bytes)?, overflow)))
}
