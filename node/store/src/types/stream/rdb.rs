//! Streams in the payloads of `DUMP` and `RESTORE`, and in RDB files. [`scatterhoard_rdb::stream`] describes their
//! format.

mod decode;
pub(crate) mod replay;

use scatterhoard_rdb::compact::ListpackWriter;
use scatterhoard_rdb::encoding::{TYPE_STREAM_7_0, TYPE_STREAM_7_2};
use scatterhoard_rdb::stream::{FLAG_SAME_NAMES, UNKNOWN};

pub(crate) use self::decode::StreamRecords;
use super::NODE_ENTRIES_COUNT;
use super::id::StreamId;
use super::layout::{Entry, Group, Key, Stream};
use crate::End;
use crate::collection::Collection;
use crate::collection::replies::stored_bytes_max;
use crate::dump::export::Cancelled;
use crate::dump::output::Output;

/// All servers encode shorter strings alike.
const AMBIGUOUS_BYTES_MIN: usize = 16_000;
/// A node ends at this size. The default `stream-node-max-bytes` of Redis.
const NODE_BYTES: usize = 4096;
/// The smallest entry in a node has five elements of two bytes.
const ENTRY_BYTES_MIN: usize = 10;

/// Estimate of the largest stream in a payload with this many bytes after decompression. At worst, one half is a
/// name, and the other half are entries that repeat it.
pub(crate) fn restored_bytes_max(bytes: usize) -> usize {
    let repeated = (bytes / 2).saturating_mul(bytes / 2 / ENTRY_BYTES_MIN);
    bytes.max(repeated.min(stored_bytes_max(0)))
}

impl Collection<'_> {
    /// Returns true if a stream has a string that earlier servers cannot read: see [`ListpackWriter::needs_redis_8_8`].
    pub(crate) fn needs_redis_8_8(self) -> bool {
        let strings = entries(self.stream()).flat_map(|entry| entry.fields).map(|it| it.text());
        strings.filter(|it| it.len() >= AMBIGUOUS_BYTES_MIN).any(|string| {
            let mut listpack = ListpackWriter::default();
            listpack.push_string(&string);
            listpack.needs_redis_8_8()
        })
    }

    /// Writes a stream in the type `kind`.
    pub(crate) fn put_stream(self, kind: u8, out: &mut Output<'_>) -> Result<(), Cancelled> {
        let (stream, header) = (self.stream(), self.stream().header());
        out.charge(|size| size.add_elements(stream.entries_count()))?;
        out.put_number(nodes(entries(stream)).count() as u64);
        nodes(entries(stream)).try_for_each(|node| put_node(&node, out))?;
        out.put_number(stream.entries_count() as u64);
        put_id(header.last_id, out);
        if kind >= TYPE_STREAM_7_0 {
            put_id(entries(stream).next().map_or(StreamId::MIN, |entry| entry.id), out);
            put_id(header.max_deleted, out);
            out.put_number(header.entries_added);
        }
        put_count(stream.all(Key::groups()).len(), out)?;
        for (name, group) in stream.groups() {
            put_name(&name, out)?;
            put_group(stream, group, kind, out)?;
        }
        Ok(())
    }
}

fn entries(stream: Stream<'_>) -> impl Iterator<Item = Entry<'_>> {
    stream.entries_at(stream.all(Key::entries()), End::Front)
}

/// The first entry provides the base ID and the names.
fn put_node(entries: &[Entry<'_>], out: &mut Output<'_>) -> Result<(), Cancelled> {
    let (base, mut node) = (entries[0].id, ListpackWriter::default());
    let names = entries[0].fields.step_by(2);
    for count in [entries.len(), 0, names.len()] {
        node.push_number(count as u64);
    }
    for name in names.clone() {
        out.charge(|size| size.add_text(name.text_bytes()))?;
        node.push_string(&name.text());
    }
    node.push_number(0);
    for &Entry { id, mut fields } in entries {
        let all = fields;
        out.charge(|size| fields.try_for_each(|field| size.add_text(field.text_bytes())))?;
        let has_same_names = all.step_by(2).eq(names.clone());
        let start = node.count();
        node.push_number(if has_same_names { FLAG_SAME_NAMES } else { 0 });
        node.push_number(id.millis.wrapping_sub(base.millis));
        node.push_number(id.sequence.wrapping_sub(base.sequence));
        if has_same_names {
            all.skip(1).step_by(2).for_each(|value| node.push_string(&value.text()));
        } else {
            node.push_number(all.len() as u64 / 2);
            all.for_each(|field| node.push_string(&field.text()));
        }
        node.push_number((node.count() - start) as u64);
    }
    out.needs_redis_8_8 |= node.needs_redis_8_8();
    out.put_string(&base.number().to_be_bytes())?;
    // Only an entry that is larger than any reply fails. A file stays incomplete then.
    out.put_string(&node.finish().ok_or(Cancelled)?)
}

fn put_group(
    stream: Stream<'_>,
    group: Group,
    kind: u8,
    out: &mut Output<'_>,
) -> Result<(), Cancelled> {
    put_id(group.last_id, out);
    if kind >= TYPE_STREAM_7_0 {
        out.put_number(group.entries_read.unwrap_or(UNKNOWN));
    }
    put_count(stream.all(group.pending()).len(), out)?;
    for (id, pending) in stream.pending_from(group, None, StreamId::MIN) {
        out.bytes.extend(id.number().to_be_bytes());
        out.bytes.extend(pending.delivered_at.to_le_bytes());
        out.put_number(pending.deliveries_count);
        out.flush()?;
    }
    put_count(stream.all(group.consumers()).len(), out)?;
    for (name, consumer) in stream.consumers(group) {
        put_name(&name, out)?;
        out.bytes.extend(consumer.seen_at.to_le_bytes());
        if kind >= TYPE_STREAM_7_2 {
            out.bytes.extend(consumer.active_at.unwrap_or(UNKNOWN).to_le_bytes());
        }
        let owned = group.owned_by(consumer.number);
        out.put_number(stream.all(owned).len() as u64);
        for (id, _) in stream.scan(owned, StreamId::MIN) {
            out.bytes.extend(id.number().to_be_bytes());
            out.flush()?;
        }
    }
    Ok(())
}

fn put_count(count: usize, out: &mut Output<'_>) -> Result<(), Cancelled> {
    out.charge(|size| size.add_elements(count)).map(|()| out.put_number(count as u64))
}

fn put_name(name: &[u8], out: &mut Output<'_>) -> Result<(), Cancelled> {
    out.charge(|size| size.add_text(name.len())).and_then(|()| out.put_string(name))
}

fn put_id(id: StreamId, out: &mut Output<'_>) {
    out.put_number(id.millis);
    out.put_number(id.sequence);
}

/// Divides entries into nodes of about the size that Redis creates. No node is empty.
fn nodes<'s>(entries: impl Iterator<Item = Entry<'s>>) -> impl Iterator<Item = Vec<Entry<'s>>> {
    let mut entries = entries.peekable();
    std::iter::from_fn(move || {
        let mut node = vec![entries.next()?];
        let mut bytes = node[0].fields.plain_bytes();
        while node.len() < NODE_ENTRIES_COUNT
            && let Some(entry) = entries.next_if(|it| bytes + it.fields.plain_bytes() <= NODE_BYTES)
        {
            bytes += entry.fields.plain_bytes();
            node.push(entry);
        }
        Some(node)
    })
}
