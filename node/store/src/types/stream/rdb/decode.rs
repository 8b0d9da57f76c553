//! Builds the records of a stream in a payload.

use scatterhoard_rdb::{self as rdb, stream};

use crate::collection::element::Element;
use crate::collection::records::{RecordBuffer, Records};
use crate::collection::replies::ELEMENT_BYTES;
use crate::dump::limits::LimitedSource;
use crate::table::item::Item;
use crate::table::writer::Writer;
use crate::types::stream::fields::Fields;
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
    pub(crate) fn decode(kind: u8, mut source: LimitedSource<'_>) -> Result<Self, OpError> {
        let (mut entries, mut fields) = (Vec::new(), RecordBuffer::default());
        let value_bytes_max = source.limits().value_bytes_max;
        let header = stream::walk_entries(&mut source, kind, &mut |element| {
            let rdb::Element::Entry(id, texts) = element else { return Err(OpError::DumpType) };
            let mut own = RecordBuffer::default();
            texts.iter().for_each(|text| own.push_element(Element::of(text)));
            let entry = Entry { id: id_of(id), fields: Fields::unshared(own.records()) };
            if !WriteBudget::new(value_bytes_max).take(Some(entry)) {
                return Err(OpError::EntryTooLarge);
            }
            entries.push((entry.id, texts.len()));
            fields.push(&[own.records().as_bytes()]);
            Ok(())
        })?;
        let groups = stream::read_groups(&mut source, kind, &header)?;
        if !source.rest().is_empty() {
            return Err(OpError::DumpFormat);
        }
        let (groups, last_number) = group_records(groups);
        let header = Header {
            last_id: id_of(header.last_id),
            max_deleted: header.max_deleted_id.map_or(StreamId::MIN, id_of),
            entries_added: header.entries_added.unwrap_or(entries.len() as u64),
            last_number,
        };
        Ok(Self { header, entries, fields, groups })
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

/// The sorted records, and the last number. Groups and consumers are numbered in the order of the payload.
fn group_records(groups: Vec<stream::Group>) -> (RecordBuffer, u64) {
    let (mut records, mut number) = (RecordBuffer::default(), 0);
    for stream::Group { name, last_id, entries_read, consumers, .. } in groups {
        number += 1;
        let group = Group { number, last_id: id_of(last_id), entries_read };
        records.push(&[&Key::groups().name(&name), &group.encode()]);
        for stream::Consumer { name, seen_at_ms, active_at_ms, pending } in consumers {
            number += 1;
            let consumer = Consumer { number, seen_at: seen_at_ms, active_at: active_at_ms };
            records.push(&[&group.consumers().name(&name), &consumer.encode()]);
            records.push(&[&group.name_of(number), &name]);
            for stream::Pending { id, delivered_at_ms: delivered_at, deliveries_count } in pending {
                let pending = Pending { consumer: number, delivered_at, deliveries_count };
                records.push(&[&group.pending().id(id_of(id)), &pending.encode()]);
                records.push(&[&group.owned_by(number).id(id_of(id))]);
            }
        }
    }
    let mut sorted: Vec<_> = records.records().collect();
    sorted.sort();
    (sorted.into_iter().collect(), number)
}

const fn id_of(id: rdb::StreamId) -> StreamId {
    let (millis, sequence) = id.parts();
    StreamId { millis, sequence }
}
