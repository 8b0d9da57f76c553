//! Encoding of the writes in a log entry: a kind, and the fields of that kind.

mod field;
mod strings;

pub(crate) use self::field::{Field, logged};
use crate::codec::{FieldReader, put_bytes, put_count};
use crate::{
    Content, CorruptEntry, EntryOptions, ExpireCondition, Expiry, FilterArity, FilterLayout,
    LeaseToken, LongDouble, LookupMode, SetCondition, SetReply, TAGS_COUNT_MAX, UnixMillis, Write,
};

pub(crate) const KIND_REPLACE: u8 = 40;

pub(crate) fn kind_of(write: &Write<'_>) -> u8 {
    match write {
        Write::Set { .. } => 1,
        Write::SetMany { .. } => 2,
        Write::SetManyIfAbsent { .. } => 3,
        Write::GetExpire { .. } => 4,
        Write::GetDelete { .. } => 5,
        Write::Add { .. } => 6,
        Write::AddFloat { .. } => 7,
        Write::Append { .. } => 8,
        Write::SetRange { .. } => 9,
        Write::Delete { .. } => 10,
        Write::Expire { .. } => 11,
        Write::Persist { .. } => 12,
        Write::Rename { .. } => 13,
        Write::Copy { .. } => 14,
        Write::Evict { .. } => 15,
        Write::Replace { .. } => KIND_REPLACE,
        Write::SetWithOptions { .. } => 19,
        Write::AcquireLease { .. } => 20,
        Write::Fill { .. } => 21,
        Write::ReleaseLease { .. } => 22,
        Write::ReserveFilter { .. } => 23,
        Write::AddToFilter { .. } => 24,
        Write::UpdatePending { .. } => 26,
        Write::DeleteIfEqual { .. } => 27,
        Write::DeleteIf { .. } => 28,
        Write::SetManyWithExpiry { .. } => 29,
        Write::Restore { .. } => 30,
        Write::SetBit { .. } => 31,
        Write::UpdateFields { .. } => 32,
        Write::CombineBits { .. } => 33,
        Write::AddToHyperLogLog { .. } => 34,
        Write::MergeHyperLogLogs { .. } => 35,
        Write::Collection { .. } => 41,
        Write::MultiKey(_) => 42,
        Write::SetTags { .. } => 43,
    }
}

/// Returns false if a step of this kind is never rehearsed, and moves no collection.
pub(crate) const fn may_take_long(kind: u8) -> bool {
    // Filters, HyperLogLogs, and collections.
    may_move_collection(kind) || matches!(kind, 24 | 34 | 41)
}

/// Returns true if a step of this kind writes a list of keys.
pub(crate) const fn may_have_many_keys(kind: u8) -> bool {
    // The forms of `SetMany`, and `Delete`.
    matches!(kind, 2 | 3 | 29 | 10)
}

/// Returns true if a short step of this kind may put a large collection under a key.
pub(crate) const fn may_move_collection(kind: u8) -> bool {
    // `Rename`, `Copy`, `Restore`, `Replace` and `MultiKey`.
    matches!(kind, 13 | 14 | 30 | KIND_REPLACE | 42)
}

#[expect(clippy::too_many_lines, reason = "one short arm per command")]
pub(crate) fn encode_write(out: &mut Vec<u8>, write: &Write<'_>) {
    match write {
        Write::Set { key, value, expiry, when, reply } => {
            out.push(condition_code(*when) | set_reply_code(*reply) << 4);
            put_expected(out, *when);
            encode_expiry(out, *expiry);
            put_bytes(out, key);
            put_bytes(out, value);
        }
        Write::SetMany { pairs } | Write::SetManyIfAbsent { pairs } => put_pairs(out, pairs),
        Write::GetExpire { key, expiry } => {
            encode_expiry(out, *expiry);
            put_bytes(out, key);
        }
        Write::GetDelete { key } | Write::Persist { key } => put_bytes(out, key),
        Write::Add { key, delta } => {
            out.extend_from_slice(&delta.to_le_bytes());
            put_bytes(out, key);
        }
        Write::AddFloat { key, delta } => {
            out.extend_from_slice(&delta.to_bytes());
            put_bytes(out, key);
        }
        Write::Append { key, value } | Write::DeleteIfEqual { key, value } => {
            put_bytes(out, key);
            put_bytes(out, value);
        }
        Write::SetRange { key, offset, value } => {
            out.extend_from_slice(&offset.to_le_bytes());
            put_bytes(out, key);
            put_bytes(out, value);
        }
        Write::DeleteIf { key, when } => {
            strings::encode_condition(out, *when);
            put_bytes(out, key);
        }
        Write::SetManyWithExpiry { pairs, expiry, when } => {
            strings::encode_condition(out, *when);
            encode_expiry(out, *expiry);
            put_pairs(out, pairs);
        }
        Write::Restore { key, payload, expiry, replace, access } => {
            out.push(u8::from(*replace));
            strings::encode_access(out, *access);
            encode_expiry(out, *expiry);
            put_bytes(out, key);
            put_bytes(out, payload);
        }
        Write::SetBit { key, offset, bit } => {
            out.push(u8::from(*bit));
            out.extend_from_slice(&offset.to_le_bytes());
            put_bytes(out, key);
        }
        Write::UpdateFields { key, ops } => {
            put_bytes(out, key);
            put_count(out, ops.len());
            ops.iter().for_each(|op| strings::encode_field_op(out, *op));
        }
        Write::CombineBits { operator, to, sources } => {
            out.push(*operator as u8);
            put_bytes(out, to);
            put_count(out, sources.len());
            sources.iter().for_each(|key| put_bytes(out, key));
        }
        Write::AddToHyperLogLog { key, elements: words }
        | Write::MergeHyperLogLogs { to: key, sources: words } => {
            put_bytes(out, key);
            put_count(out, words.len());
            words.iter().for_each(|word| put_bytes(out, word));
        }
        Write::Delete { keys } | Write::Evict { keys } => {
            put_count(out, keys.len());
            for key in keys {
                put_bytes(out, key);
            }
        }
        Write::Replace { key, image, cause } => {
            cause.encode(out);
            put_bytes(out, key);
            put_bytes(out, image);
        }
        Write::Collection { key, op } => {
            put_bytes(out, key);
            op.encode(out);
        }
        Write::MultiKey(op) => op.encode(out),
        Write::SetTags { key, tags } => {
            put_bytes(out, key);
            tags.encode(out);
        }
        Write::Expire { key, expiry, when } => {
            out.push(expire_condition_code(*when));
            encode_expiry(out, *expiry);
            put_bytes(out, key);
        }
        Write::Rename { from, to, only_if_absent: flag }
        | Write::Copy { from, to, replace: flag } => {
            out.push(u8::from(*flag));
            put_bytes(out, from);
            put_bytes(out, to);
        }
        Write::SetWithOptions { key, content, options, when, reply } => {
            out.push(condition_code(*when) | set_reply_code(*reply) << 4);
            put_expected(out, *when);
            put_bytes(out, key);
            encode_content(out, *content);
            encode_options(out, options);
        }
        Write::AcquireLease { key, token, lease_ms, mode } => {
            out.push(lookup_mode_code(*mode));
            out.extend_from_slice(&token.0.to_le_bytes());
            out.extend_from_slice(&lease_ms.to_le_bytes());
            put_bytes(out, key);
        }
        Write::Fill { key, token, content, options } => {
            out.extend_from_slice(&token.0.to_le_bytes());
            put_bytes(out, key);
            encode_content(out, *content);
            encode_options(out, options);
        }
        Write::ReleaseLease { key, token } => {
            out.extend_from_slice(&token.0.to_le_bytes());
            put_bytes(out, key);
        }
        Write::ReserveFilter { key, layout } => {
            out.extend_from_slice(&layout.capacity.to_le_bytes());
            out.push(layout.error_bits);
            out.extend_from_slice(&layout.expansion.to_le_bytes());
            put_bytes(out, key);
        }
        Write::AddToFilter { key, items, arity } => {
            out.push(match arity {
                FilterArity::One => 0,
                FilterArity::Many => 1,
            });
            put_bytes(out, key);
            put_count(out, items.len());
            items.iter().for_each(|item| put_bytes(out, item));
        }
        Write::UpdatePending { bucket, request, bytes_max } => {
            out.extend_from_slice(&bytes_max.to_le_bytes());
            put_bytes(out, bucket);
            put_bytes(out, request);
        }
    }
}

fn put_pairs(out: &mut Vec<u8>, pairs: &[(&[u8], &[u8])]) {
    put_count(out, pairs.len());
    for (key, value) in pairs {
        put_bytes(out, key);
        put_bytes(out, value);
    }
}

fn encode_content(out: &mut Vec<u8>, content: Content<'_>) {
    match content {
        Content::Negative => out.push(0),
        Content::Value(value) => {
            out.push(1);
            put_bytes(out, value);
        }
    }
}

fn encode_options(out: &mut Vec<u8>, options: &EntryOptions<'_>) {
    encode_expiry(out, options.expiry);
    out.push(u8::from(options.soft_ttl_ms.is_some()));
    if let Some(millis) = options.soft_ttl_ms {
        out.extend_from_slice(&millis.to_le_bytes());
    }
    put_count(out, options.tags.len());
    options.tags.iter().for_each(|tag| put_bytes(out, tag));
}

fn lookup_mode_code(mode: LookupMode) -> u8 {
    match mode {
        LookupMode::Peek => 0,
        LookupMode::Lease => 1,
        LookupMode::LeaseOrStale => 2,
        LookupMode::Wait => 3,
    }
}

fn encode_expiry(out: &mut Vec<u8>, expiry: Expiry) {
    let (code, millis) = match expiry {
        Expiry::Clear => (0, None),
        Expiry::Keep => (1, None),
        Expiry::At(time) => (2, Some(time.millis())),
        Expiry::After(millis) => (3, Some(millis)),
    };
    out.push(code);
    if let Some(millis) = millis {
        out.extend_from_slice(&millis.to_le_bytes());
    }
}

fn condition_code(when: SetCondition<'_>) -> u8 {
    match when {
        SetCondition::Always => 0,
        SetCondition::Absent => 1,
        SetCondition::Present => 2,
        SetCondition::Equal(_) => 3,
        SetCondition::NotEqual(_) => 4,
        SetCondition::DigestEqual(_) => 5,
        SetCondition::DigestNotEqual(_) => 6,
    }
}

fn put_expected(out: &mut Vec<u8>, when: SetCondition<'_>) {
    match when {
        SetCondition::Equal(value)
        | SetCondition::NotEqual(value)
        | SetCondition::DigestEqual(value)
        | SetCondition::DigestNotEqual(value) => put_bytes(out, value),
        SetCondition::Always | SetCondition::Absent | SetCondition::Present => {}
    }
}

fn set_reply_code(reply: SetReply) -> u8 {
    match reply {
        SetReply::Done => 0,
        SetReply::OldValue => 1,
        SetReply::Count => 2,
        SetReply::Version => 3,
    }
}

fn expire_condition_code(when: ExpireCondition) -> u8 {
    match when {
        ExpireCondition::Always => 0,
        ExpireCondition::Absent => 1,
        ExpireCondition::Present => 2,
        ExpireCondition::Later => 3,
        ExpireCondition::Earlier => 4,
        ExpireCondition::PresentEarlier => 5,
    }
}

pub(crate) fn decode_write<'a>(
    kind: u8,
    fields: &mut FieldReader<'a>,
) -> Result<Write<'a>, CorruptEntry> {
    Ok(match kind {
        1 => {
            let code = fields.byte()?;
            let (when, reply) =
                (decode_condition(code & 0x0f, fields)?, decode_set_reply(code >> 4)?);
            let expiry = decode_expiry(fields)?;
            Write::Set { key: fields.bytes()?, value: fields.bytes()?, expiry, when, reply }
        }
        2 => Write::SetMany { pairs: fields.list(|it| Ok((it.bytes()?, it.bytes()?)))? },
        3 => Write::SetManyIfAbsent { pairs: fields.list(|it| Ok((it.bytes()?, it.bytes()?)))? },
        4 => {
            let expiry = decode_expiry(fields)?;
            Write::GetExpire { key: fields.bytes()?, expiry }
        }
        5 => Write::GetDelete { key: fields.bytes()? },
        6 => {
            let delta = fields.fixed().map(i64::from_le_bytes)?;
            Write::Add { key: fields.bytes()?, delta }
        }
        7 => {
            let delta = LongDouble::from_bytes(fields.fixed()?);
            let delta = delta.ok_or(CorruptEntry("not a number"))?;
            Write::AddFloat { key: fields.bytes()?, delta }
        }
        8 => Write::Append { key: fields.bytes()?, value: fields.bytes()? },
        9 => {
            let offset = fields.fixed().map(u32::from_le_bytes)?;
            Write::SetRange { key: fields.bytes()?, offset, value: fields.bytes()? }
        }
        10 => Write::Delete { keys: fields.list(FieldReader::bytes)? },
        11 => {
            let when = decode_expire_condition(fields.byte()?)?;
            let expiry = decode_expiry(fields)?;
            Write::Expire { key: fields.bytes()?, expiry, when }
        }
        12 => Write::Persist { key: fields.bytes()? },
        13 => {
            let only_if_absent = fields.flag()?;
            Write::Rename { from: fields.bytes()?, to: fields.bytes()?, only_if_absent }
        }
        14 => {
            let replace = fields.flag()?;
            Write::Copy { from: fields.bytes()?, to: fields.bytes()?, replace }
        }
        KIND_REPLACE => Write::Replace {
            cause: Field::decode(fields)?,
            key: fields.bytes()?,
            image: fields.bytes()?,
        },
        41 => Write::Collection { key: fields.bytes()?, op: Field::decode(fields)? },
        42 => Write::MultiKey(Field::decode(fields)?),
        15 => Write::Evict { keys: fields.list(FieldReader::bytes)? },
        19..=24 | 43 => return decode_load_or_filter(kind, fields),
        26 => {
            let bytes_max = fields.fixed().map(u32::from_le_bytes)?;
            Write::UpdatePending { bucket: fields.bytes()?, request: fields.bytes()?, bytes_max }
        }
        27..=35 => return strings::decode(kind, fields),
        _ => return Err(CorruptEntry("unknown write command")),
    })
}

/// Second half of [`decode_write`].
fn decode_load_or_filter<'a>(
    kind: u8,
    fields: &mut FieldReader<'a>,
) -> Result<Write<'a>, CorruptEntry> {
    Ok(match kind {
        19 => {
            let code = fields.byte()?;
            let (when, reply) =
                (decode_condition(code & 0x0f, fields)?, decode_set_reply(code >> 4)?);
            let (key, content) = (fields.bytes()?, decode_content(fields)?);
            Write::SetWithOptions { key, content, options: decode_options(fields)?, when, reply }
        }
        20 => {
            let mode = decode_lookup_mode(fields.byte()?)?;
            let token = decode_token(fields)?;
            let lease_ms = fields.fixed().map(u64::from_le_bytes)?;
            Write::AcquireLease { key: fields.bytes()?, token, lease_ms, mode }
        }
        21 => {
            let token = decode_token(fields)?;
            let (key, content) = (fields.bytes()?, decode_content(fields)?);
            Write::Fill { key, token, content, options: decode_options(fields)? }
        }
        22 => {
            let token = decode_token(fields)?;
            Write::ReleaseLease { key: fields.bytes()?, token }
        }
        43 => Write::SetTags { key: fields.bytes()?, tags: decode_tags(fields)? },
        23 => {
            let layout = decode_layout(fields)?;
            Write::ReserveFilter { key: fields.bytes()?, layout }
        }
        24 => {
            let arity = if fields.flag()? { FilterArity::Many } else { FilterArity::One };
            let key = fields.bytes()?;
            Write::AddToFilter { key, items: fields.list(FieldReader::bytes)?, arity }
        }
        _ => return Err(CorruptEntry("unknown write command")),
    })
}

fn decode_token(fields: &mut FieldReader<'_>) -> Result<LeaseToken, CorruptEntry> {
    fields.fixed().map(|bytes| LeaseToken(u64::from_le_bytes(bytes)))
}

fn decode_content<'a>(fields: &mut FieldReader<'a>) -> Result<Content<'a>, CorruptEntry> {
    Ok(if fields.flag()? { Content::Value(fields.bytes()?) } else { Content::Negative })
}

fn decode_options<'a>(fields: &mut FieldReader<'a>) -> Result<EntryOptions<'a>, CorruptEntry> {
    let expiry = decode_expiry(fields)?;
    let soft_millis =
        if fields.flag()? { Some(fields.fixed().map(u64::from_le_bytes)?) } else { None };
    Ok(EntryOptions { expiry, soft_ttl_ms: soft_millis, tags: decode_tags(fields)? })
}

fn decode_tags<'a>(fields: &mut FieldReader<'a>) -> Result<Vec<&'a [u8]>, CorruptEntry> {
    let tags = fields.list(FieldReader::bytes)?;
    if tags.len() > TAGS_COUNT_MAX { Err(CorruptEntry("too many tags")) } else { Ok(tags) }
}

fn decode_lookup_mode(code: u8) -> Result<LookupMode, CorruptEntry> {
    match code {
        0 => Ok(LookupMode::Peek),
        1 => Ok(LookupMode::Lease),
        2 => Ok(LookupMode::LeaseOrStale),
        3 => Ok(LookupMode::Wait),
        _ => Err(CorruptEntry("unknown lookup mode")),
    }
}

fn decode_layout(fields: &mut FieldReader<'_>) -> Result<FilterLayout, CorruptEntry> {
    let capacity = fields.fixed().map(u32::from_le_bytes)?;
    let error_bits = fields.byte()?;
    let expansion = fields.fixed().map(u16::from_le_bytes)?;
    let is_valid = (1..=FilterLayout::CAPACITY_MAX).contains(&capacity)
        && (1..=FilterLayout::ERROR_BITS_MAX).contains(&error_bits);
    if !is_valid {
        return Err(CorruptEntry("invalid filter layout"));
    }
    Ok(FilterLayout { capacity, error_bits, expansion })
}

fn decode_expiry(fields: &mut FieldReader<'_>) -> Result<Expiry, CorruptEntry> {
    match fields.byte()? {
        0 => Ok(Expiry::Clear),
        1 => Ok(Expiry::Keep),
        2 => Ok(Expiry::At(UnixMillis::new(fields.fixed().map(u64::from_le_bytes)?))),
        3 => Ok(Expiry::After(fields.fixed().map(u64::from_le_bytes)?)),
        _ => Err(CorruptEntry("unknown kind of expiry")),
    }
}

fn decode_condition<'a>(
    code: u8,
    fields: &mut FieldReader<'a>,
) -> Result<SetCondition<'a>, CorruptEntry> {
    match code {
        0 => Ok(SetCondition::Always),
        1 => Ok(SetCondition::Absent),
        2 => Ok(SetCondition::Present),
        3 => Ok(SetCondition::Equal(fields.bytes()?)),
        4 => Ok(SetCondition::NotEqual(fields.bytes()?)),
        5 => Ok(SetCondition::DigestEqual(fields.bytes()?)),
        6 => Ok(SetCondition::DigestNotEqual(fields.bytes()?)),
        _ => Err(CorruptEntry("unknown condition")),
    }
}

fn decode_set_reply(code: u8) -> Result<SetReply, CorruptEntry> {
    match code {
        0 => Ok(SetReply::Done),
        1 => Ok(SetReply::OldValue),
        2 => Ok(SetReply::Count),
        3 => Ok(SetReply::Version),
        _ => Err(CorruptEntry("unknown reply")),
    }
}

fn decode_expire_condition(code: u8) -> Result<ExpireCondition, CorruptEntry> {
    match code {
        0 => Ok(ExpireCondition::Always),
        1 => Ok(ExpireCondition::Absent),
        2 => Ok(ExpireCondition::Present),
        3 => Ok(ExpireCondition::Later),
        4 => Ok(ExpireCondition::Earlier),
        5 => Ok(ExpireCondition::PresentEarlier),
        _ => Err(CorruptEntry("unknown condition of an expiry")),
    }
}
