//! Converts the keys of a store into commands. Collections travel as elements, since their stored form depends on the hash
//! seed; large ones in parts, so that no command delays heartbeats.
//!
//! Counters for eviction start anew, and so do the idle times of consumers in a stream that is written in parts.

use scatterhoard_store::{
    KeyAttributes, StoredCollection, StoredElements, StoredField, StoredKey, StoredStream,
    StoredValue, UnixMillis,
};

use crate::data::transfer::KeyWriter;
use crate::data::transfer::record::{
    Content, Group, HashField, Part, PendingEntry, StreamEntry, StreamId, StreamState,
    restore_command,
};

/// A collection with more memory, or with a longer payload, is written in parts.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// A part ends with the element that reaches one of these sizes.
const PART_ELEMENTS_COUNT: usize = 1000;
const PART_BYTES: usize = 1 << 20;

/// Returns true if the commands of Redis cannot write a key.
pub(super) fn needs_hoard_restore(key: &StoredKey<'_>) -> bool {
    matches!(key.value, StoredValue::Filter(_))
        || key.attributes.soft_deadline.is_some()
        || !key.attributes.tags.is_empty()
}

/// The length of the longest argument that a key needs, or `known_bytes` if that is more.
pub(super) fn longest_word(key: &StoredKey<'_>, known_bytes: usize) -> usize {
    let longest = match key.value {
        StoredValue::String(bytes) | StoredValue::Filter(bytes) => Some(bytes.len()),
        StoredValue::Collection(collection) if collection.bytes() <= known_bytes => None,
        StoredValue::Collection(collection) => match collection.elements() {
            StoredElements::List(all) | StoredElements::Set(all) => all.map(|it| it.len()).max(),
            StoredElements::SortedSet(all) => all.map(|(member, _)| member.len()).max(),
            StoredElements::Hash(all) => all.map(|it| it.name.len().max(it.value.len())).max(),
            StoredElements::Stream(stream) => {
                stream.entries().flat_map(|it| it.1).map(|it| it.len()).max()
            }
        },
    };
    longest.unwrap_or(0).max(key.key.len()).max(known_bytes)
}

/// Writes a key to a target with this `--max-value`.
pub(super) fn write(
    writer: &mut KeyWriter,
    stored: &StoredKey<'_>,
    value_bytes_max: usize,
) -> anyhow::Result<()> {
    let StoredKey { key, value, ref attributes } = *stored;
    let (deadline_ms, is_plain) =
        (attributes.deadline.map(UnixMillis::millis), !needs_hoard_restore(stored));
    let command =
        |value: &[&[u8]]| Content::Commands(vec![restore_command(key, value, attributes)]);
    let content = match value {
        StoredValue::String(value) if is_plain => {
            Content::String { value: value.to_vec(), fresh_ms: None }
        }
        StoredValue::String(value) => command(&[b"STRING", value]),
        StoredValue::Filter(bytes) => command(&[b"FILTER", bytes]),
        StoredValue::Collection(collection) => match small_payload(collection, value_bytes_max) {
            Some(payload) if is_plain => Content::Payload(payload),
            // The sink must see deadlines of fields, or it would miss the hash when they have passed.
            Some(payload) if !collection.has_field_deadlines() => command(&[b"DUMP", &payload]),
            Some(_) | None => return write_parts(writer, stored, collection),
        },
    };
    writer.put(key.to_vec(), content, deadline_ms)
}

fn small_payload(collection: StoredCollection<'_>, value_bytes_max: usize) -> Option<Vec<u8>> {
    let payload = (collection.bytes() <= SMALL_BYTES_MAX).then(|| collection.dump())?.ok()?;
    (payload.len() <= SMALL_BYTES_MAX.min(value_bytes_max)).then_some(payload)
}

fn write_parts(
    writer: &mut KeyWriter,
    stored: &StoredKey<'_>,
    collection: StoredCollection<'_>,
) -> anyhow::Result<()> {
    writer.put_parts(stored.key, stored.attributes.deadline.map(UnixMillis::millis), |upload| {
        parts(collection).try_for_each(|part| upload.put(part))?;
        if needs_hoard_restore(stored) {
            // The upload sets the deadline, after it has counted the elements.
            let attributes = KeyAttributes { deadline: None, ..stored.attributes.clone() };
            upload.end_with(restore_command(stored.key, &[b"KEEP"], &attributes));
        }
        Ok(())
    })
}

fn parts(collection: StoredCollection<'_>) -> Box<dyn Iterator<Item = Part> + '_> {
    match collection.elements() {
        StoredElements::List(elements) => Box::new(chunks(elements, Vec::len).map(Part::List)),
        StoredElements::Set(members) => Box::new(chunks(members, Vec::len).map(Part::Set)),
        StoredElements::SortedSet(members) => {
            let members =
                members.map(|(member, score)| (member.to_vec(), format!("{score:e}").into_bytes()));
            Box::new(chunks(members, |it| it.0.len()).map(Part::SortedSet))
        }
        StoredElements::Hash(fields) => {
            let fields = fields.map(|StoredField { name, value, deadline }| HashField {
                name: name.to_vec(),
                value: value.to_vec(),
                deadline_ms: deadline.map(UnixMillis::millis),
            });
            Box::new(chunks(fields, |it| it.name.len() + it.value.len()).map(Part::Hash))
        }
        StoredElements::Stream(stream) => {
            let entries =
                stream.entries().map(|(id, fields)| StreamEntry { id: stream_id(id), fields });
            let entries = chunks(entries, |it| it.fields.iter().map(Vec::len).sum());
            let state = Part::StreamState(stream_state(stream));
            Box::new(std::iter::once(state).chain(entries.map(Part::StreamEntries)))
        }
    }
}

fn chunks<T>(
    elements: impl Iterator<Item = T>,
    bytes_of: fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut elements = elements.fuse();
    std::iter::from_fn(move || {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < PART_ELEMENTS_COUNT
            && bytes < PART_BYTES
            && let Some(element) = elements.next()
        {
            bytes += bytes_of(&element);
            chunk.push(element);
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

fn stream_state(stream: StoredStream<'_>) -> StreamState {
    let groups = stream.groups().map(|group| {
        let pending = group.pending.iter().map(|it| PendingEntry {
            id: stream_id(it.id),
            consumer: it.consumer.to_vec(),
            delivered_at_ms: it.delivered_at_ms,
            deliveries_count: it.deliveries_count,
        });
        Group {
            pending: pending.collect(),
            name: group.name,
            last_delivered_id: stream_id(group.last_delivered_id),
            entries_read: group.entries_read,
            consumers: group.consumers,
        }
    });
    StreamState {
        last_id: stream_id(stream.last_id),
        max_deleted_id: Some(stream_id(stream.max_deleted_id)),
        entries_added: Some(stream.entries_added),
        groups: groups.collect(),
    }
}

fn stream_id(id: scatterhoard_store::StreamId) -> StreamId {
    StreamId::new(id.millis, id.sequence)
}
