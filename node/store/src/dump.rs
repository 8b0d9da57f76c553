//! Payloads of `DUMP` and `FUNCTION DUMP`, in the RDB format of Redis.
//!
//! ```text
//! payload   (type u8, string | collection)*, RDB version u16, CRC-64 of all previous bytes
//! string    length, bytes | integer marker, integer | LZF marker, compressed length, length, bytes
//! ```
//! Compressed strings are read, but not written: compression of a large value would delay heartbeats.

mod convert;
pub mod export;
pub mod replay;

use std::borrow::Cow;

use crc::{CRC_64_REDIS, Crc, Table};

pub use self::convert::{convert, unknown_type};
use crate::collection::rdb::Elements;
pub use crate::collection::rdb::compact::{CompactReader, Format as CompactFormat};
use crate::collection::replies::stored_bytes_max;
use crate::log::codec::FieldReader;
use crate::operation::limits::Limits;
use crate::table::access::Access;
use crate::table::reader::Reader;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::text::number::parse_integer;
use crate::types::stream::rdb::{StreamRecords, is_stream, restored_bytes_max};
use crate::{Expiry, InitialAccess, LONG_REPLY_BYTES_MAX, OpError, Reply};

/// The version of Redis 7.0. All versions are read, because a new encoding gets a new type.
pub(crate) const RDB_VERSION: u16 = 10;
const TYPE_STRING: u8 = 0;
const TYPE_LIBRARY: u8 = 0xf5;

const LENGTH_14: u8 = 0x40;
const LENGTH_32: u8 = 0x80;
const LENGTH_64: u8 = 0x81;
const INTEGER_8: u8 = 0xc0;
const INTEGER_16: u8 = 0xc1;
const INTEGER_32: u8 = 0xc2;
const LZF: u8 = 0xc3;

/// The best possible compression: a reference of 3 bytes stands for at most 264 bytes.
const LZF_RATIO_MAX: usize = 88;
/// The content of a payload is at most this many times as large. An element of two bytes counts as 33.
const EXPANSION_MAX: usize = 128;
/// Enough for ten million entries of a stream with six fields.
pub(crate) const CONTENT_BYTES_MAX: usize = 8_usize.saturating_mul(1 << 30);
/// The decompressor has positions of 31 bits.
const LZF_BYTES_MAX: usize = i32::MAX as usize;
/// An empty library needs two bytes in a payload, but much more memory.
const LIBRARIES_COUNT_MAX: usize = 1 << 16;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The reply to `FUNCTION DUMP` for libraries with this source code.
#[must_use]
pub fn dump_functions(sources: &[&[u8]]) -> Vec<u8> {
    encode(TYPE_LIBRARY, sources)
}

/// The source code of each library in a payload of `FUNCTION DUMP`. Returns `None` if the payload is invalid,
/// if the sources together are longer than `bytes_max`, or if there are more than 65,536.
#[must_use]
pub fn restore_functions(payload: &[u8], bytes_max: usize) -> Option<Vec<Vec<u8>>> {
    let (mut fields, _) = verify(payload)?;
    let (mut sources, mut bytes_left) = (Vec::new(), bytes_max);
    while let Ok(kind) = fields.byte() {
        if kind != TYPE_LIBRARY || sources.len() == LIBRARIES_COUNT_MAX {
            return None;
        }
        let source = RdbString::parse(&mut fields)?;
        bytes_left = bytes_left.checked_sub(source.len())?;
        sources.push(source.into_bytes()?.into_owned());
    }
    Some(sources)
}

/// Length of the string that a payload of `DUMP` announces, or 0. For a collection, the most that a payload of this
/// length can contain. Does not verify the payload.
pub(crate) fn restored_length(payload: &[u8]) -> usize {
    match payload {
        [TYPE_STRING, rest @ ..] => {
            RdbString::parse(&mut FieldReader(rest)).map_or(0, |it| it.len())
        }
        [kind, ..] if is_stream(*kind) => {
            restored_bytes_max(payload.len().saturating_mul(LZF_RATIO_MAX))
        }
        _ => payload.len().saturating_mul(LZF_RATIO_MAX),
    }
}

/// The limits of the content of one payload.
#[derive(Clone, Copy)]
pub(crate) struct ContentLimits {
    pub(crate) limits: Limits,
    pub(crate) value_bytes_max: usize,
    /// Of all elements, with the overhead of each.
    pub(crate) bytes_max: usize,
}

impl ContentLimits {
    /// A short payload may not stand for much memory, although the entries of a stream repeat their names.
    fn new(limits: Limits, value_bytes_max: usize, payload: &[u8]) -> Self {
        let expanded_bytes = match limits {
            Limits::First => 0,
            _ => payload.len().saturating_mul(EXPANSION_MAX).min(CONTENT_BYTES_MAX),
        };
        let bytes_max = stored_bytes_max(value_bytes_max).max(expanded_bytes);
        Self { limits, value_bytes_max, bytes_max }
    }
}

/// The content of a valid payload.
enum Restored<'a> {
    String(Cow<'a, [u8]>),
    Collection(Elements),
    Stream(StreamRecords),
}

fn decode(payload: &[u8], limits: ContentLimits) -> Result<Restored<'_>, OpError> {
    let (mut fields, version) = verify(payload).ok_or(OpError::DumpChecksum)?;
    let kind = fields.byte().map_err(|_| OpError::DumpFormat)?;
    if is_stream(kind) {
        return StreamRecords::decode(kind, fields, limits).map(Restored::Stream);
    }
    if kind != TYPE_STRING {
        return Elements::decode((kind, version), fields, limits).map(Restored::Collection);
    }
    match RdbString::parse(&mut fields).filter(|_| fields.0.is_empty()) {
        Some(string) if string.len() > limits.value_bytes_max => Err(OpError::TooLong),
        string => {
            string.and_then(RdbString::into_bytes).map(Restored::String).ok_or(OpError::DumpFormat)
        }
    }
}

/// The part before the version, and the version, if the checksum is correct.
fn verify(payload: &[u8]) -> Option<(FieldReader<'_>, u16)> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, version) = checked.split_last_chunk()?;
    let is_intact = CHECKSUM.checksum(checked) == u64::from_le_bytes(*checksum);
    is_intact.then_some((FieldReader(body), u16::from_le_bytes(*version)))
}

fn encode(kind: u8, strings: &[&[u8]]) -> Vec<u8> {
    const FRAME_BYTES_MAX: usize = 16;
    let mut out = Vec::with_capacity(strings.iter().map(|it| it.len() + FRAME_BYTES_MAX).sum());
    for string in strings {
        out.push(kind);
        put_string(&mut out, string);
    }
    seal(out, RDB_VERSION)
}

/// Appends the version and the checksum.
#[must_use]
pub fn seal(mut out: Vec<u8>, version: u16) -> Vec<u8> {
    out.extend(version.to_le_bytes());
    out.extend(CHECKSUM.checksum(&out).to_le_bytes());
    out
}

/// Checks the part of a payload that has been written.
pub(crate) fn check_dumped(out: &[u8]) -> Result<(), OpError> {
    (out.len() <= LONG_REPLY_BYTES_MAX).then_some(()).ok_or(OpError::DumpTooLarge)
}

pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    if let Some(number) = parse_integer(string).and_then(|it| i32::try_from(it).ok()) {
        let (marker, bytes) = match number {
            _ if i8::try_from(number).is_ok() => (INTEGER_8, 1),
            _ if i16::try_from(number).is_ok() => (INTEGER_16, 2),
            _ => (INTEGER_32, 4),
        };
        out.push(marker);
        return out.extend_from_slice(&number.to_le_bytes()[..bytes]);
    }
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

pub(crate) fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend([LENGTH_14 | (length >> 8) as u8, length as u8]),
        0x4000..0x1_0000_0000 => {
            out.extend([LENGTH_32].into_iter().chain((length as u32).to_be_bytes()))
        }
        _ => out.extend([LENGTH_64].into_iter().chain(length.to_be_bytes())),
    }
}

/// A string whose length can be checked before its memory is allocated.
pub(crate) enum RdbString<'a> {
    Plain(Cow<'a, [u8]>),
    Compressed { bytes: &'a [u8], length: usize },
}

impl<'a> RdbString<'a> {
    pub(crate) fn parse(fields: &mut FieldReader<'a>) -> Option<Self> {
        if *fields.0.first()? < INTEGER_8 {
            let length = parse_length(fields)?;
            return Some(Self::Plain(fields.take(length).ok()?.into()));
        }
        let number: i32 = match fields.byte().ok()? {
            INTEGER_8 => i8::from_le_bytes(fields.fixed().ok()?).into(),
            INTEGER_16 => i16::from_le_bytes(fields.fixed().ok()?).into(),
            INTEGER_32 => i32::from_le_bytes(fields.fixed().ok()?),
            LZF => {
                let (compressed_length, length) = (parse_length(fields)?, parse_length(fields)?);
                let bytes = fields.take(compressed_length).ok()?;
                let is_possible = length <= LZF_BYTES_MAX.min(bytes.len() * LZF_RATIO_MAX);
                return is_possible.then_some(Self::Compressed { bytes, length });
            }
            _ => return None,
        };
        Some(Self::Plain(number.to_string().into_bytes().into()))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Compressed { length, .. } => *length,
        }
    }

    pub(crate) fn into_bytes(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Plain(bytes) => Some(bytes),
            Self::Compressed { bytes, length } => {
                lzf::decompress(bytes, length).ok().filter(|it| it.len() == length).map(Cow::Owned)
            }
        }
    }
}

pub(crate) fn parse_length(fields: &mut FieldReader<'_>) -> Option<usize> {
    match fields.byte().ok()? {
        length @ ..LENGTH_14 => Some(length.into()),
        high @ LENGTH_14..LENGTH_32 => {
            Some(u16::from_be_bytes([high - LENGTH_14, fields.byte().ok()?]).into())
        }
        LENGTH_32 => u32::from_be_bytes(fields.fixed().ok()?).try_into().ok(),
        LENGTH_64 => u64::from_be_bytes(fields.fixed().ok()?).try_into().ok(),
        _ => None,
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn dump(&self, key: &[u8]) -> Reply<'s> {
        match self.find_and_touch(key) {
            None => Reply::Nil,
            Some(item) if !item.kind().is_string() => self
                .dump_collection(item)
                .map_or_else(Reply::Error, |payload| Reply::Bulk(payload.into())),
            Some(item) => Reply::Bulk(encode(TYPE_STRING, &[item.value()]).into()),
        }
    }
}

impl Writer<'_> {
    pub(crate) fn restore(
        &mut self,
        key: &[u8],
        payload: &[u8],
        expiry: Expiry,
        replace: bool,
        access: InitialAccess,
    ) -> Outcome {
        let key_slot = self.find_key(key);
        if key_slot.value_at.is_some() && !replace {
            return Err(OpError::BusyKey);
        }
        let limits = ContentLimits::new(self.limits, self.value_bytes_max, payload);
        let restored = decode(payload, limits)?;
        let deadline = self.deadline_after(key_slot, expiry)?;
        let item = match restored {
            _ if deadline.is_some_and(|deadline| deadline <= self.stamp) => None,
            Restored::String(value) => Some(self.new_item(key, NewEntry::plain(&value, deadline))),
            Restored::Collection(elements) => self.restore_collection(key, &elements)?,
            Restored::Stream(stream) => self.restore_stream(key, &stream)?,
        };
        match item {
            Some(mut item) => {
                item.set_deadline(deadline);
                item.set_access(Access::restored(self.stamp, access));
                self.replace_item(key_slot, item);
            }
            None => self.remove(key_slot),
        }
        Ok(Reply::Ok)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Recorded from redis-server 7.0.15.
    const FUNCTIONS: &[u8] =
        b"\xf5\xc3@D@`\x1f#!lua name=a\nredis.register_func\x08tion('f',\xe0\x00\x0c\n\
        ) return 'a\xe0\x14\x00\x05' end)\n\x00\x86\x97\xa1\xb9W\x87\xa7\xb1";

    fn with_checksum(body: &[u8]) -> Vec<u8> {
        seal(body.to_vec(), RDB_VERSION)
    }

    fn restore_string(payload: &[u8], bytes_max: usize) -> Result<Cow<'_, [u8]>, OpError> {
        decode(payload, ContentLimits::new(Limits::Raised, bytes_max, payload)).map(|restored| {
            match restored {
                Restored::String(value) => value,
                Restored::Collection(_) | Restored::Stream(_) => {
                    panic!("the payload has another type")
                }
            }
        })
    }

    #[test]
    fn compressed_functions_of_redis_are_restored() {
        let text = "a".repeat(30);
        let source =
            format!("#!lua name=a\nredis.register_function('f',function() return '{text}' end)");
        assert_eq!(restore_functions(FUNCTIONS, source.len()), Some(vec![source.into_bytes()]));
        assert_eq!(restore_string(FUNCTIONS, 1000), Err(OpError::DumpType));
    }

    #[test]
    fn strings_of_all_encodings_are_restored_within_the_limit() {
        let strings = [0, 1, 3, 9, 63, 64, 16_383, 16_384].map(|length| vec![b'7'; length]);
        let payload = dump_functions(&strings.each_ref().map(Vec::as_slice));
        let bytes = strings.iter().map(Vec::len).sum();
        assert_eq!(restore_functions(&payload, bytes), Some(strings.to_vec()));
        assert_eq!(restore_functions(&payload, bytes - 1), None);
        assert_eq!(restore_functions(&dump_functions(&[]), 0), Some(Vec::new()));
    }

    #[test]
    fn announced_lengths_are_checked_before_decompression() {
        let impossible = with_checksum(b"\0\xc3\x02\x81\x0f\0\0\0\0\0\0\0\0a");
        assert_eq!(restore_string(&impossible, usize::MAX), Err(OpError::DumpFormat));
        let long = with_checksum(b"\0\xc3\x05\x41\x09\0a\xe0\xff\0");
        assert_eq!(restored_length(&long), 265);
        assert_eq!(restore_string(&long, 265), Ok(vec![b'a'; 265].into()));
        assert_eq!(restore_string(&long, 264), Err(OpError::TooLong));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        /// A fuzzer does not find valid checksums.
        #[test]
        fn no_payload_with_a_valid_checksum_panics(
            bytes in vec(prop_oneof![0..3_u8, any::<u8>()], 0..20),
            length in 0..64_u8,
        ) {
            for head in [&[TYPE_STRING][..], &[TYPE_STRING, LZF, bytes.len() as u8, length]] {
                let payload = with_checksum(&[head, &bytes].concat());
                if let Ok(value) = restore_string(&payload, 50) {
                    prop_assert_eq!(value.len(), restored_length(&payload));
                }
            }
        }
    }
}
