//! Payloads of `DUMP` and `FUNCTION DUMP`, in the RDB format of Redis. [`scatterhoard_rdb`] parses them; this module
//! has the types and the limits that `RESTORE` accepts.
//!
//! Compressed strings are read, but not written: compression of a large value would delay heartbeats.

mod convert;
pub mod export;
pub(crate) mod limits;
pub(crate) mod output;
pub mod replay;

use std::borrow::Cow;

pub use scatterhoard_rdb::compact::{CompactReader, Format as CompactFormat};
use scatterhoard_rdb::encoding::{TYPE_LIBRARY, TYPE_STRING};
pub use scatterhoard_rdb::payload::seal;
use scatterhoard_rdb::payload::{split, verify};
use scatterhoard_rdb::{Encoding, Family, LZF, LZF_RATIO_MAX, Malformed, Slice, Source};
pub(crate) use scatterhoard_rdb::{put_length, put_string};

pub use self::convert::{convert, unknown_type};
use self::limits::{ContentLimits, LimitedSource};
use crate::collection::rdb::Elements;
use crate::table::reader::Reader;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::types::stream::rdb::{StreamRecords, restored_bytes_max};
use crate::{CorruptEntry, Expiry, InitialAccess, OpError, Reply};

/// The version of Redis 7.0. All versions are read, because a new encoding gets a new type.
pub(crate) const RDB_VERSION: u16 = 10;
/// An empty library needs two bytes in a payload, but much more memory.
const LIBRARIES_COUNT_MAX: usize = 1 << 16;

/// The reply to `FUNCTION DUMP` for libraries with this source code.
#[must_use]
pub fn dump_functions(sources: &[&[u8]]) -> Vec<u8> {
    encode(TYPE_LIBRARY, sources)
}

/// The source code of each library in a payload of `FUNCTION DUMP`. Returns `None` if the payload is invalid,
/// if the sources together are longer than `bytes_max`, or if there are more than 65,536.
#[must_use]
pub fn restore_functions(payload: &[u8], bytes_max: usize) -> Option<Vec<Vec<u8>>> {
    let mut fields = Slice(verify(payload)?);
    let (mut sources, mut bytes_left) = (Vec::new(), bytes_max);
    while let Ok(kind) = fields.byte() {
        if kind != TYPE_LIBRARY || sources.len() == LIBRARIES_COUNT_MAX {
            return None;
        }
        let source = fields.raw_string().ok()?;
        bytes_left = bytes_left.checked_sub(source.length())?;
        sources.push(source.expand().ok()?.into_owned());
    }
    Some(sources)
}

/// Length of the string that a payload of `DUMP` announces, or 0. For a collection, the most that a payload of this
/// length can contain. Does not verify the payload.
pub(crate) fn restored_length(payload: &[u8]) -> usize {
    match payload {
        [TYPE_STRING, rest @ ..] => Slice(rest).raw_string().map_or(0, |it| it.length()),
        &[kind, ..]
            if logged_family(Encoding { kind, version: RDB_VERSION }) == Some(Family::Stream) =>
        {
            restored_bytes_max(payload.len().saturating_mul(LZF_RATIO_MAX))
        }
        _ => payload.len().saturating_mul(LZF_RATIO_MAX),
    }
}

/// As [`restored_length`], but lower for a short collection without much compression. It reads the payload, and takes each
/// byte that could begin a compressed string for one.
pub(crate) fn inspected_length(payload: &[u8]) -> usize {
    const INSPECTED_BYTES_MAX: usize = 16 << 10;
    /// Two bytes can be a whole element.
    const ELEMENTS_FACTOR: usize = 4;
    let length_max = restored_length(payload);
    let family =
        payload.first().and_then(|&kind| logged_family(Encoding { kind, version: RDB_VERSION }));
    if family != Some(Family::Collection) || payload.len() > INSPECTED_BYTES_MAX {
        return length_max;
    }
    let strings =
        memchr::memchr_iter(LZF, payload).flat_map(|at| Slice(&payload[at..]).raw_string());
    let length = strings.fold(payload.len(), |sum, it| sum.saturating_add(it.length()));
    length.saturating_mul(ELEMENTS_FACTOR).min(length_max)
}

/// The types that the step `RESTORE` decodes. All releases must agree, so no type is ever added: see [`convert()`].
fn logged_family(encoding: Encoding) -> Option<Family> {
    let is_logged = matches!(
        (encoding.kind, encoding.is_valkey()),
        (0..=2 | 4 | 5 | 10..=21, _) | (22, true) | (24 | 25, false)
    );
    encoding.family().filter(|_| is_logged)
}

/// The content of a valid payload.
enum Restored<'a> {
    String(Cow<'a, [u8]>),
    Collection(Elements),
    Stream(StreamRecords),
}

fn decode(payload: &[u8], limits: ContentLimits) -> Result<Restored<'_>, OpError> {
    verify(payload).ok_or(OpError::DumpChecksum)?;
    let (encoding, value) = split(payload).ok_or(OpError::DumpFormat)?;
    let mut source = LimitedSource::new(value, limits);
    match logged_family(encoding).ok_or(OpError::DumpType)? {
        Family::Collection => Elements::decode(encoding, source).map(Restored::Collection),
        Family::Stream => StreamRecords::decode(encoding.kind, source).map(Restored::Stream),
        Family::String => match source.raw_string()? {
            _ if !source.rest().is_empty() => Err(OpError::DumpFormat),
            string if string.length() > limits.value_bytes_max => Err(OpError::TooLong),
            string => Ok(Restored::String(string.expand()?)),
        },
        Family::EarlyModule | Family::Module | Family::Array => Err(OpError::DumpType),
    }
}

/// For callers of [`CompactReader`].
impl From<Malformed> for CorruptEntry {
    fn from(_: Malformed) -> Self {
        Self("invalid compact encoding")
    }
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

impl<'s> Reader<'s> {
    pub(crate) fn dump(&self, key: &[u8]) -> Reply<'s> {
        match self.find_and_touch(key) {
            None => Reply::Nil,
            Some(item) if !item.kind().is_string() => self
                .dump_collection(item)
                .map_or_else(Reply::Error, |payload| Reply::Bulk(payload.into())),
            Some(item) => Reply::Bulk(encode(TYPE_STRING, &[&item.value()]).into()),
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
                item.set_access(self.counting.restored(self.stamp, access));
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
    use crate::operation::limits::Limits;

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
    fn only_compressed_strings_make_a_short_collection_expensive() {
        // A list with one element of 1,000 bytes, and the same as a literal and four references of LZF.
        let plain = seal([&[1, 1, 0x43, 0xe8][..], &[b'x'; 1000]].concat(), RDB_VERSION);
        let references = [[0xe0, 255, 0], [0xe0, 255, 0], [0xe0, 255, 0], [0xe0, 198, 0]].concat();
        let packed =
            seal([&[1, 1, 0xc3, 14, 0x43, 0xe8, 0, b'x'][..], &references].concat(), RDB_VERSION);
        assert_eq!(inspected_length(&plain), 4 * plain.len());
        assert_eq!(inspected_length(&packed), restored_length(&packed));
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
