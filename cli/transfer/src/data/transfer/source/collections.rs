//! Reads a collection in parts, with the commands of its type. The parts are from different times.

use scatterhoard_resp::Value;

use super::keys::KeyReader;
use crate::data::transfer::connection::word;
use crate::data::transfer::destination::PutPart;
use crate::data::transfer::failure::KeyFailure;
use crate::data::transfer::record::{HashField, Part};
use crate::data::transfer::reply;

/// A part has this many elements, or fewer if they would exceed this size.
pub(super) const PART_ELEMENTS_MAX: u64 = 1000;
const PART_BYTES: u64 = 1 << 20;
/// Assumed size of an element if the source does not report it.
const UNKNOWN_ELEMENT_BYTES: u64 = 1 << 10;

/// The type of a collection.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
}

impl Kind {
    pub(super) fn length_command(self) -> &'static [u8] {
        match self {
            Self::List => b"LLEN",
            Self::Set => b"SCARD",
            Self::SortedSet => b"ZCARD",
            Self::Hash => b"HLEN",
            Self::Stream => b"XLEN",
        }
    }
}

/// The size of a value. The bytes of a collection are an estimate.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) elements_count: u64,
    pub(super) bytes: u64,
}

impl Size {
    pub(super) fn of_collection(elements_count: u64, bytes: Option<u64>) -> Self {
        let bytes = bytes.unwrap_or(elements_count.saturating_mul(UNKNOWN_ELEMENT_BYTES));
        Self { elements_count, bytes }
    }

    pub(super) fn part_elements_count(self) -> u64 {
        let element_bytes = self.bytes / self.elements_count.max(1);
        (PART_BYTES / element_bytes.max(1)).clamp(1, PART_ELEMENTS_MAX)
    }
}

impl KeyReader<'_> {
    pub(super) fn read_parts(
        &mut self,
        key: &[u8],
        kind: Kind,
        size: Size,
        put: &mut PutPart<'_>,
    ) -> Result<(), KeyFailure> {
        match kind {
            Kind::List => self.read_list(key, size, put),
            Kind::Set => self.scan(b"SSCAN", key, size, put, |_, words| Ok(Part::Set(words))),
            Kind::SortedSet => self.scan(b"ZSCAN", key, size, put, |_, words| {
                Ok(Part::SortedSet(reply::pairs(words).collect()))
            }),
            Kind::Hash => self.scan(b"HSCAN", key, size, put, |reader, words| {
                reader.add_deadlines(key, words).map(Part::Hash)
            }),
            Kind::Stream => self.read_stream(key, size, put),
        }
    }

    pub(super) fn query(&mut self, words: &[&[u8]]) -> Result<Value, KeyFailure> {
        self.connection.query_one(words).map_err(KeyFailure::Source)
    }

    /// Ends at the initial length, so that it also ends for a list that grows.
    fn read_list(
        &mut self,
        key: &[u8],
        size: Size,
        put: &mut PutPart<'_>,
    ) -> Result<(), KeyFailure> {
        let (length, count) =
            (reply::number(self.query(&[b"LLEN", key])?)?, size.part_elements_count());
        for first in (0..length).step_by(count as usize) {
            self.report.show_elements(first, length);
            let elements = self.query(&[b"LRANGE", key, &word(first), &word(first + count - 1)])?;
            put(Part::List(reply::strings(elements)?))?;
        }
        Ok(())
    }

    /// An element may be returned twice, which does no harm in a set or a hash.
    fn scan(
        &mut self,
        command: &[u8],
        key: &[u8],
        size: Size,
        put: &mut PutPart<'_>,
        mut to_part: impl FnMut(&mut Self, Vec<Vec<u8>>) -> Result<Part, KeyFailure>,
    ) -> Result<(), KeyFailure> {
        let (mut cursor, count, mut read_count) = (word(0), word(size.part_elements_count()), 0);
        loop {
            self.report.show_elements(read_count, size.elements_count);
            let [next, words] =
                reply::tuple(self.query(&[command, key, &cursor, b"COUNT", &count])?)?;
            let part = to_part(self, reply::strings(words)?)?;
            read_count += part.elements_count() as u64;
            put(part)?;
            cursor = reply::bytes(next)?;
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    /// Reads the deadlines of these names and values of a hash. Omits the fields that have expired meanwhile.
    fn add_deadlines(
        &mut self,
        key: &[u8],
        words: Vec<Vec<u8>>,
    ) -> Result<Vec<HashField>, KeyFailure> {
        const MISSING: Value = Value::Integer(-2);
        let field = |(name, value)| HashField { name, value, deadline_ms: None };
        let fields: Vec<_> = reply::pairs(words).map(field).collect();
        if fields.is_empty() || !self.dialect.has_expire_time {
            return Ok(fields);
        }
        let count = word(fields.len());
        let mut command: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", &count];
        command.extend(fields.iter().map(|field| &field.name[..]));
        let deadlines = self.query(&command)?;
        if reply::is_unknown_command(&deadlines) {
            return Ok(fields);
        }
        let live =
            fields.into_iter().zip(reply::array(deadlines)?).filter(|(_, it)| *it != MISSING);
        live.map(|(field, it)| Ok(HashField { deadline_ms: reply::optional_number(it)?, ..field }))
            .collect()
    }
}
