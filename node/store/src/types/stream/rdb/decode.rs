//! Decodes and validates a stream in a payload.

use std::borrow::Cow;
use std::collections::HashSet;

use super::{FLAG_DELETED, FLAG_SAME_NAMES, Size, TYPE_REDIS_7_0, TYPE_REDIS_7_2, UNKNOWN};
use crate::collection::element::Element;
use crate::collection::rdb::compact::{CompactReader, Format};
use crate::collection::rdb::decode::{MALFORMED, Rejected};
use crate::collection::records::{RecordBuffer, Records};
use crate::collection::replies::ELEMENT_BYTES;
use crate::dump::{ContentLimits, RdbString, parse_length};
use crate::log::codec::FieldReader;
use crate::table::item::Item;
use crate::table::writer::Writer;
use crate::text::number::parse_integer;
use crate::types::stream::fields::Fields;
use crate::types::stream::groups::Progress;
use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Consumer, Entry, Group, Header, Key, Pending};
use crate::types::stream::replies::WriteBudget;
use crate::{OpError, ValueType};

/// The records of a valid stream.
pub(crate) struct StreamRecords {
    header: Header,
    /// The ID of each entry and its number of fields.
    entries: Vec<(StreamId, usize)>,
    /// The fields of each entry.
    fields: RecordBuffer,
    /// All records of groups, sorted.
    groups: RecordBuffer,
}

impl StreamRecords {
    /// Decodes the part of a payload between its type and its version.
    pub(crate) fn decode(
        kind: u8,
        fields: FieldReader<'_>,
        content: ContentLimits,
    ) -> Result<Self, OpError> {
        let decoder = Decoder {
            kind,
            fields,
            size: Size::new(content),
            strings_bytes: 0,
            first_id: None,
            last_id: StreamId::MIN,
            last_number: 0,
            entries: Vec::new(),
            entry_fields: RecordBuffer::default(),
            groups: RecordBuffer::default(),
        };
        decoder.stream().map_err(|Rejected(error)| error)
    }
}

impl Writer<'_> {
    /// A new item with this stream.
    pub(crate) fn restore_stream(
        &mut self,
        key: &[u8],
        stream: &StreamRecords,
    ) -> Result<Option<Item>, OpError> {
        let ((), item) = self.edit_new(key, ValueType::Stream, |editor| {
            editor.put_header(stream.header);
            let entries = stream.entries.iter().zip(stream.fields.records());
            editor.add_entries(entries.map(|(&(id, count), bytes)| Entry {
                id,
                fields: Fields::unshared(Records::new(bytes, count)),
            }));
            let (end, groups) = (editor.records().count(), stream.groups.records());
            editor.splice(end..end, groups);
            editor.count_examined((stream.entries.len() + groups.len()) * ELEMENT_BYTES);
            Ok(())
        })?;
        Ok(item)
    }
}

/// A pending entry, whose owner follows later in the payload.
struct Delivered {
    id: StreamId,
    at: u64,
    count: u64,
    has_owner: bool,
}

/// No count in the payload is used to allocate memory, and each turn of a loop consumes input or adds to `size`.
struct Decoder<'a> {
    kind: u8,
    fields: FieldReader<'a>,
    size: Size,
    /// Length of all strings so far, after decompression.
    strings_bytes: usize,
    /// The IDs of the first and the last live entry so far.
    first_id: Option<StreamId>,
    last_id: StreamId,
    /// The last number that a group or a consumer has got.
    last_number: u64,
    entries: Vec<(StreamId, usize)>,
    entry_fields: RecordBuffer,
    groups: RecordBuffer,
}

impl<'a> Decoder<'a> {
    fn stream(mut self) -> Result<StreamRecords, Rejected> {
        (0..self.number()?).try_for_each(|_| self.node())?;
        let progress = self.metadata()?;
        let mut names = HashSet::new();
        for _ in 0..self.count()? {
            let name = self.name(&mut names)?;
            self.group(&name, progress)?;
        }
        require(self.fields.0.is_empty())?;
        let mut groups: Vec<_> = self.groups.records().collect();
        groups.sort();
        Ok(StreamRecords {
            header: Header { last_number: self.last_number, ..progress.header },
            entries: self.entries,
            fields: self.entry_fields,
            groups: groups.into_iter().collect(),
        })
    }

    fn node(&mut self) -> Result<(), Rejected> {
        let base = StreamId::from_raw((*self.string()?).try_into().map_err(|_| MALFORMED)?);
        let bytes = self.string()?;
        let node = &mut CompactReader::new(Format::Listpack, &bytes)?;
        let (live_count, deleted_count) = (number_in(node)?, number_in(node)?);
        let mut names = RecordBuffer::default();
        for _ in 0..number_in(node)? {
            self.add_field(&mut names, &node.require()?)?;
        }
        let count = live_count.checked_add(deleted_count).ok_or(MALFORMED)?;
        require(number_in(node)? == 0 && count > 0)?;
        let count_before = self.entries.len();
        (0..count).try_for_each(|_| self.entry(node, base, names.records()))?;
        let added_count = self.entries.len() - count_before;
        require(added_count as u64 == live_count && node.read()?.is_none())
    }

    fn entry(
        &mut self,
        node: &mut CompactReader<'_>,
        base: StreamId,
        names: Records<'_>,
    ) -> Result<(), Rejected> {
        /// The flags and the two parts of the ID.
        const HEAD_COUNT: usize = 3;
        self.size.add_elements(1).map_err(Rejected)?;
        let flags = number_in(node)?;
        let millis = base.millis.wrapping_add(number_in(node)?);
        let id = StreamId { millis, sequence: base.sequence.wrapping_add(number_in(node)?) };
        let mut fields = RecordBuffer::default();
        let elements_count = if flags & FLAG_SAME_NAMES == 0 {
            for _ in 0..number_in(node)?.saturating_mul(2) {
                self.add_field(&mut fields, &node.require()?)?;
            }
            HEAD_COUNT + 1 + fields.records().len()
        } else {
            for name in names.elements() {
                self.add_field(&mut fields, &name.text())?;
                self.add_field(&mut fields, &node.require()?)?;
            }
            HEAD_COUNT + names.len()
        };
        require(number_in(node)? == elements_count as u64)?;
        // After `XSETID` in Redis 7.0, a deleted entry may have a higher ID than the next one.
        if flags & FLAG_DELETED != 0 {
            return Ok(());
        }
        let entry = Entry { id, fields: Fields::unshared(fields.records()) };
        require(id > self.last_id && entry.fields.len() > 0)?;
        if !WriteBudget::new(self.size.content.value_bytes_max).take(Some(entry)) {
            return Err(Rejected(OpError::EntryTooLarge));
        }
        (self.first_id, self.last_id) = (self.first_id.or(Some(id)), id);
        self.entries.push((id, entry.fields.len()));
        self.entry_fields.push(&[fields.records().as_bytes()]);
        Ok(())
    }

    fn add_field(&mut self, fields: &mut RecordBuffer, field: &[u8]) -> Result<(), Rejected> {
        self.size
            .add_string(field)
            .map(|()| fields.push_element(Element::of(field)))
            .map_err(Rejected)
    }

    /// Reads the part between the entries and the groups.
    fn metadata(&mut self) -> Result<Progress, Rejected> {
        let (entries_count, last_id) = (self.number()?, self.id()?);
        let mut header = Header { last_id, entries_added: entries_count, ..Header::default() };
        if self.kind >= TYPE_REDIS_7_0 {
            // The first ID follows from the entries.
            self.id()?;
            (header.max_deleted, header.entries_added) = (self.id()?, self.number()?);
        }
        require(entries_count == self.entries.len() as u64)?;
        require(last_id >= self.last_id && header.entries_added >= entries_count)?;
        Ok(Progress { header, first_id: self.first_id, entries_count })
    }

    fn group(&mut self, name: &[u8], progress: Progress) -> Result<(), Rejected> {
        let last_id = self.id()?;
        let entries_read = if self.kind >= TYPE_REDIS_7_0 {
            known(self.number()?)
        } else {
            progress.added_until(last_id)
        };
        let group = Group { number: self.assign_number(), last_id, entries_read };
        self.groups.push(&[&Key::groups().name(name), &group.encode()]);
        let mut delivered: Vec<Delivered> = Vec::new();
        for _ in 0..self.count()? {
            let (id, at, count) = (self.raw_id()?, self.time()?, self.number()?);
            require(delivered.last().is_none_or(|last| last.id < id))?;
            delivered.push(Delivered { id, at, count, has_owner: false });
        }
        let mut names = HashSet::new();
        for _ in 0..self.count()? {
            let name = self.name(&mut names)?;
            self.consumer(group, &name, &mut delivered)?;
        }
        require(delivered.iter().all(|it| it.has_owner))
    }

    fn consumer(
        &mut self,
        group: Group,
        name: &[u8],
        delivered: &mut [Delivered],
    ) -> Result<(), Rejected> {
        let (number, seen_at) = (self.assign_number(), self.time()?);
        let active_at = known(if self.kind >= TYPE_REDIS_7_2 { self.time()? } else { seen_at });
        let consumer = Consumer { number, seen_at, active_at };
        self.groups.push(&[&group.consumers().name(name), &consumer.encode()]);
        self.groups.push(&[&group.name_of(number), name]);
        for _ in 0..self.number()? {
            let id = self.raw_id()?;
            let position = delivered.binary_search_by_key(&id, |it| it.id);
            let Delivered { at, count, has_owner, .. } =
                &mut delivered[position.map_err(|_| MALFORMED)?];
            require(!std::mem::replace(has_owner, true))?;
            let pending = Pending { consumer: number, delivered_at: *at, deliveries_count: *count };
            self.groups.push(&[&group.pending().id(id), &pending.encode()]);
            self.groups.push(&[&group.owned_by(number).id(id)]);
        }
        Ok(())
    }

    const fn assign_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The name of a group or a consumer, which must differ from the previous ones.
    fn name(&mut self, previous: &mut HashSet<Cow<'a, [u8]>>) -> Result<Cow<'a, [u8]>, Rejected> {
        let name = self.string()?;
        self.size.add_string(&name).map_err(Rejected)?;
        require(previous.insert(name.clone())).map(|()| name)
    }

    /// The number of groups, consumers or pending entries that follow.
    fn count(&mut self) -> Result<usize, Rejected> {
        let count = parse_length(&mut self.fields).ok_or(MALFORMED)?;
        self.size.add_elements(count).map(|()| count).map_err(Rejected)
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, Rejected> {
        let string = RdbString::parse(&mut self.fields).ok_or(MALFORMED)?;
        self.strings_bytes += string.len();
        if self.strings_bytes > self.size.content.bytes_max {
            return Err(Rejected(OpError::ResultTooLarge));
        }
        string.into_bytes().ok_or(MALFORMED)
    }

    fn number(&mut self) -> Result<u64, Rejected> {
        parse_length(&mut self.fields).map(|number| number as u64).ok_or(MALFORMED)
    }

    fn id(&mut self) -> Result<StreamId, Rejected> {
        Ok(StreamId { millis: self.number()?, sequence: self.number()? })
    }

    fn raw_id(&mut self) -> Result<StreamId, Rejected> {
        Ok(StreamId::from_raw(self.fields.fixed()?))
    }

    fn time(&mut self) -> Result<u64, Rejected> {
        Ok(u64::from_le_bytes(self.fields.fixed()?))
    }
}

/// The next element of a node as a number. Negative ones wrap around.
fn number_in(node: &mut CompactReader<'_>) -> Result<u64, Rejected> {
    parse_integer(&node.require()?).map(i64::cast_unsigned).ok_or(MALFORMED)
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}

fn require(is_valid: bool) -> Result<(), Rejected> {
    is_valid.then_some(()).ok_or(MALFORMED)
}
