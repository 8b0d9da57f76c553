//! Decodes and validates the elements of a collection in a payload.

use std::borrow::Cow;
use std::collections::HashSet;

use super::compact::{CompactReader, Format};
use super::{
    TYPE_EXPIRING_HASH, TYPE_EXPIRING_LISTPACK, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET,
    VALKEY_VERSION_MIN,
};
use crate::collection::map::Entry;
use crate::collection::records::RecordBuffer;
use crate::collection::replies::ELEMENT_BYTES;
use crate::dump::{ContentLimits, RdbString, parse_length};
use crate::log::codec::FieldReader;
use crate::text::number::parse_integer;
use crate::{CorruptEntry, OpError, UnixMillis, ValueType, float};

/// Kinds of the nodes of a quicklist.
const NODE_PLAIN: usize = 1;
const NODE_LISTPACK: usize = 2;

/// The structure of a payload.
#[derive(Clone, Copy)]
enum Layout {
    /// A count, and the fields of each element.
    Plain,
    /// One string.
    Compact(Format),
    /// A count, and a ziplist for each node.
    Ziplists,
    /// A count, and a kind and a string for each node.
    Nodes,
}

/// The place of the deadlines of fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deadlines {
    None,
    /// The payload starts with the earliest one. In a listpack, each follows its value. Otherwise, its offset from the
    /// earliest one plus 1 comes before the name. 0 is no deadline.
    Redis,
    /// An `i64` follows each value. -1 is no deadline.
    Valkey,
}

fn format_of(kind: u8, version: u16) -> Option<(ValueType, Layout, Deadlines)> {
    use Format::{Intset, Listpack, Ziplist};
    use ValueType::{Hash, List, Set, SortedSet};
    let is_valkey = version >= VALKEY_VERSION_MIN;
    let (value_type, layout) = match kind {
        TYPE_LIST => (List, Layout::Plain),
        TYPE_SET => (Set, Layout::Plain),
        TYPE_HASH => (Hash, Layout::Plain),
        TYPE_SORTED_SET => (SortedSet, Layout::Plain),
        10 => (List, Layout::Compact(Ziplist)),
        11 => (Set, Layout::Compact(Intset)),
        12 => (SortedSet, Layout::Compact(Ziplist)),
        13 => (Hash, Layout::Compact(Ziplist)),
        14 => (List, Layout::Ziplists),
        16 => (Hash, Layout::Compact(Listpack)),
        17 => (SortedSet, Layout::Compact(Listpack)),
        18 => (List, Layout::Nodes),
        20 => (Set, Layout::Compact(Listpack)),
        22 if is_valkey => return Some((Hash, Layout::Plain, Deadlines::Valkey)),
        TYPE_EXPIRING_HASH if !is_valkey => return Some((Hash, Layout::Plain, Deadlines::Redis)),
        TYPE_EXPIRING_LISTPACK if !is_valkey => {
            return Some((Hash, Layout::Compact(Listpack), Deadlines::Redis));
        }
        _ => return None,
    };
    Some((value_type, layout, Deadlines::None))
}

/// The elements of a valid collection: at least one, and with different names unless it is a list.
pub(crate) struct Elements {
    pub(super) value_type: ValueType,
    pub(super) names: RecordBuffer,
    values: RecordBuffer,
    ranks: Vec<Option<u64>>,
}

impl Elements {
    /// Decodes the part of a payload between its type and its version.
    pub(crate) fn decode(
        (kind, version): (u8, u16),
        fields: FieldReader<'_>,
        content: ContentLimits,
    ) -> Result<Self, OpError> {
        let (value_type, layout, deadlines) = format_of(kind, version).ok_or(OpError::DumpType)?;
        let (names, values) = (RecordBuffer::default(), RecordBuffer::default());
        let elements = Self { value_type, names, values, ranks: Vec::new() };
        let mut decoder =
            Decoder { fields, deadlines, content, strings_bytes: 0, elements_bytes: 0, elements };
        decoder.read(layout).map_err(|Rejected(error)| error)?;
        let is_valid = decoder.fields.0.is_empty() && decoder.elements.is_valid();
        is_valid.then_some(decoder.elements).ok_or(OpError::DumpFormat)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let parts = self.names.records().zip(self.values.records()).zip(&self.ranks);
        parts.map(|((name, value), &rank)| Entry { name, rank, value })
    }

    fn is_valid(&self) -> bool {
        let count = self.ranks.len();
        let distinct_count = || self.names.records().collect::<HashSet<_>>().len();
        count > 0 && (self.value_type == ValueType::List || distinct_count() == count)
    }
}

/// The reason to reject a payload.
pub(crate) struct Rejected(pub(crate) OpError);

pub(crate) const MALFORMED: Rejected = Rejected(OpError::DumpFormat);

impl From<CorruptEntry> for Rejected {
    fn from(_: CorruptEntry) -> Self {
        MALFORMED
    }
}

/// No count in the payload is used to allocate memory, and each turn of a loop consumes input.
struct Decoder<'a> {
    fields: FieldReader<'a>,
    deadlines: Deadlines,
    content: ContentLimits,
    /// Length of all strings so far, after decompression.
    strings_bytes: usize,
    elements_bytes: usize,
    elements: Elements,
}

impl<'a> Decoder<'a> {
    fn read(&mut self, layout: Layout) -> Result<(), Rejected> {
        let earliest = match self.deadlines {
            Deadlines::Redis => u64::from_le_bytes(self.fields.fixed()?),
            Deadlines::None | Deadlines::Valkey => 0,
        };
        let count = if let Layout::Compact(_) = layout { 1 } else { self.length()? };
        self.content.limits.check_changed(count).map_err(Rejected)?;
        (0..count).try_for_each(|_| match layout {
            Layout::Plain => self.plain_element(earliest),
            Layout::Compact(format) => self.compact_elements(format),
            Layout::Ziplists => self.compact_elements(Format::Ziplist),
            Layout::Nodes => match self.length()? {
                NODE_PLAIN => self.plain_element(earliest),
                NODE_LISTPACK => self.compact_elements(Format::Listpack),
                _ => Err(MALFORMED),
            },
        })
    }

    fn plain_element(&mut self, earliest: u64) -> Result<(), Rejected> {
        let offset = if self.deadlines == Deadlines::Redis { self.length()? as u64 } else { 0 };
        let name = self.string()?;
        match self.elements.value_type {
            ValueType::SortedSet => {
                let score = f64::from_le_bytes(self.fields.fixed()?);
                self.add_member(&name, Some(score).filter(|score| !score.is_nan()))
            }
            ValueType::Hash => {
                let value = self.string()?;
                let deadline = match self.deadlines {
                    Deadlines::Valkey => {
                        Some(u64::from_le_bytes(self.fields.fixed()?)).filter(|&it| it != u64::MAX)
                    }
                    Deadlines::Redis | Deadlines::None => {
                        offset.checked_sub(1).map(|offset| earliest.saturating_add(offset))
                    }
                };
                self.add_field(&name, &value, deadline)
            }
            _ => self.add(Entry::named(&name)),
        }
    }

    fn compact_elements(&mut self, format: Format) -> Result<(), Rejected> {
        let bytes = self.string()?;
        let mut reader = CompactReader::new(format, &bytes)?;
        while let Some(name) = reader.read()? {
            match self.elements.value_type {
                ValueType::SortedSet => self.add_member(&name, float::float(&reader.require()?))?,
                ValueType::Hash if self.deadlines == Deadlines::None => {
                    self.add_field(&name, &reader.require()?, None)?;
                }
                ValueType::Hash => {
                    let value = reader.require()?;
                    let deadline = parse_integer(&reader.require()?).ok_or(MALFORMED)?;
                    self.add_field(&name, &value, (deadline != 0).then_some(deadline as u64))?;
                }
                _ => self.add(Entry::named(&name))?,
            }
        }
        Ok(())
    }

    fn length(&mut self) -> Result<usize, Rejected> {
        parse_length(&mut self.fields).ok_or(MALFORMED)
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, Rejected> {
        let string = RdbString::parse(&mut self.fields).ok_or(MALFORMED)?;
        self.strings_bytes += string.len();
        self.check_size()?;
        string.into_bytes().ok_or(MALFORMED)
    }

    fn add_member(&mut self, name: &[u8], score: Option<f64>) -> Result<(), Rejected> {
        self.add(Entry::scored(name, score.ok_or(MALFORMED)?))
    }

    fn add_field(
        &mut self,
        name: &[u8],
        value: &[u8],
        deadline: Option<u64>,
    ) -> Result<(), Rejected> {
        if deadline > Some(UnixMillis::MAX.millis()) {
            return Err(MALFORMED);
        }
        self.add(Entry { name, rank: deadline, value })
    }

    fn add(&mut self, Entry { name, rank, value }: Entry<'_>) -> Result<(), Rejected> {
        if name.len().max(value.len()) > self.content.value_bytes_max {
            return Err(Rejected(OpError::TooLong));
        }
        self.elements_bytes += name.len() + value.len() + ELEMENT_BYTES;
        self.check_size()?;
        self.content.limits.check_changed(self.elements.ranks.len() + 1).map_err(Rejected)?;
        self.elements.names.push(&[name]);
        self.elements.values.push(&[value]);
        self.elements.ranks.push(rank);
        Ok(())
    }

    fn check_size(&self) -> Result<(), Rejected> {
        let fits = self.strings_bytes.max(self.elements_bytes) <= self.content.bytes_max;
        fits.then_some(()).ok_or(Rejected(OpError::ResultTooLarge))
    }
}
