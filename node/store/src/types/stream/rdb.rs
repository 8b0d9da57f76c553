//! Streams in the payloads of `DUMP` and `RESTORE`. [`scatterhoard_rdb::stream`] describes their format.

mod decode;
mod export;
pub(crate) mod replay;

use scatterhoard_rdb::compact::ListpackWriter;
use scatterhoard_rdb::encoding::TYPE_STREAM_7_2;
use scatterhoard_rdb::stream::{FLAG_SAME_NAMES, UNKNOWN};

pub(crate) use self::decode::StreamRecords;
use super::NODE_ENTRIES_COUNT;
use super::id::StreamId;
use super::layout::{Entry, Group, Key, Stream};
use crate::collection::Collection;
use crate::collection::replies::stored_bytes_max;
use crate::dump::limits::{CONTENT_BYTES_MAX, ContentLimits, Size};
use crate::dump::{check_dumped, put_length, put_string, seal};
use crate::offload::detached::BYTES_PER_ELEMENT;
use crate::operation::limits::Limits;
use crate::{End, OpError};

/// The RDB version of Redis 7.2.
const VERSION: u16 = 11;
/// The RDB version of Redis 8.8. Servers that would abort on its listpacks reject a payload with this version.
const VERSION_REDIS_8_8: u16 = 14;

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

impl StreamId {
    fn to_raw(self) -> [u8; 16] {
        self.number().to_be_bytes()
    }
}

impl Collection<'_> {
    /// The payload for a stream.
    pub(crate) fn dump_stream(
        self,
        limits: Limits,
        value_bytes_max: usize,
    ) -> Result<Vec<u8>, OpError> {
        // A small stream can have much content, because its entries share their names.
        let (limits, bytes_max, error) = match limits {
            Limits::Attempt { elements_max } => {
                (limits, elements_max * BYTES_PER_ELEMENT, OpError::Interrupted)
            }
            Limits::First | Limits::Raised => {
                (Limits::Raised, CONTENT_BYTES_MAX, OpError::DumpTooLarge)
            }
        };
        let content = ContentLimits { limits, value_bytes_max, bytes_max };
        let (out, size) = (vec![TYPE_STREAM_7_2], Size::new(content));
        let mut encoder = Encoder { stream: self.stream(), out, size, version: VERSION };
        encoder.put_stream().map_err(|_| error)?;
        Ok(seal(encoder.out, encoder.version))
    }
}

struct Encoder<'s> {
    stream: Stream<'s>,
    out: Vec<u8>,
    size: Size,
    version: u16,
}

impl Encoder<'_> {
    fn put_stream(&mut self) -> Result<(), OpError> {
        let (stream, header) = (self.stream, self.stream.header());
        let positions = stream.all(Key::entries());
        self.size.add_elements(positions.len())?;
        let entries = || stream.entries_at(positions.clone(), End::Front);
        put_length(&mut self.out, nodes(entries()).count() as u64);
        nodes(entries()).try_for_each(|node| self.put_node(&node))?;
        put_length(&mut self.out, positions.len() as u64);
        self.put_id(header.last_id);
        self.put_id(entries().next().map_or(StreamId::MIN, |entry| entry.id));
        self.put_id(header.max_deleted);
        put_length(&mut self.out, header.entries_added);
        self.put_count(Key::groups())?;
        stream.groups().try_for_each(|(name, group)| self.put_group(&name, group))
    }

    /// The first entry provides the base ID and the names.
    fn put_node(&mut self, entries: &[Entry<'_>]) -> Result<(), OpError> {
        let (base, mut node) = (entries[0].id, ListpackWriter::default());
        let names = entries[0].fields.step_by(2);
        for count in [entries.len(), 0, names.len()] {
            node.push_number(count as u64);
        }
        for name in names.clone() {
            self.size.add_text(name.text_bytes())?;
            node.push_string(&name.text());
        }
        node.push_number(0);
        for &Entry { id, mut fields } in entries {
            let all = fields;
            fields.try_for_each(|field| self.size.add_text(field.text_bytes()))?;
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
        if node.needs_redis_8_8() {
            self.version = VERSION_REDIS_8_8;
        }
        put_string(&mut self.out, &base.to_raw());
        put_string(&mut self.out, &node.finish().ok_or(OpError::DumpTooLarge)?);
        check_dumped(&self.out)
    }

    fn put_group(&mut self, name: &[u8], group: Group) -> Result<(), OpError> {
        let stream = self.stream;
        self.put_name(name)?;
        self.put_id(group.last_id);
        put_length(&mut self.out, group.entries_read.unwrap_or(UNKNOWN));
        self.put_count(group.pending())?;
        for (id, pending) in stream.pending_from(group, None, StreamId::MIN) {
            self.out.extend(id.to_raw());
            self.out.extend(pending.delivered_at.to_le_bytes());
            put_length(&mut self.out, pending.deliveries_count);
        }
        self.put_count(group.consumers())?;
        for (name, consumer) in stream.consumers(group) {
            self.put_name(&name)?;
            self.out.extend(consumer.seen_at.to_le_bytes());
            self.out.extend(consumer.active_at.unwrap_or(UNKNOWN).to_le_bytes());
            let owned = group.owned_by(consumer.number);
            put_length(&mut self.out, stream.all(owned).len() as u64);
            self.out.extend(stream.scan(owned, StreamId::MIN).flat_map(|(id, _)| id.to_raw()));
        }
        Ok(())
    }

    /// Writes the number of records with this prefix.
    fn put_count(&mut self, prefix: Key) -> Result<(), OpError> {
        let count = self.stream.all(prefix).len();
        self.size.add_elements(count).map(|()| put_length(&mut self.out, count as u64))
    }

    fn put_name(&mut self, name: &[u8]) -> Result<(), OpError> {
        self.size.add_text(name.len()).map(|()| put_string(&mut self.out, name))
    }

    fn put_id(&mut self, id: StreamId) {
        put_length(&mut self.out, id.millis);
        put_length(&mut self.out, id.sequence);
    }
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
