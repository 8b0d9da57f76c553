//! Streams in RDB files. Unlike a payload of `DUMP`, a file has no size limit, and may have an earlier form.

use scatterhoard_rdb::compact::ListpackWriter;
use scatterhoard_rdb::encoding::{TYPE_STREAM_5, TYPE_STREAM_7_0, TYPE_STREAM_7_2};

use super::{Encoder, UNKNOWN, VERSION, nodes};
use crate::End;
use crate::collection::Collection;
use crate::dump::export::{Cancelled, Output, RdbVersion};
use crate::dump::limits::{ContentLimits, Size};
use crate::operation::limits::Limits;
use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Entry, Group, Key, Stream};

/// All servers encode shorter strings alike.
const AMBIGUOUS_BYTES_MIN: usize = 16_000;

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

    /// Writes the type, the key and the value of a stream.
    pub(crate) fn export_stream(self, key: &[u8], out: &mut Output<'_>) -> Result<(), Cancelled> {
        let (stream, header) = (self.stream(), self.stream().header());
        let kind = match out.version {
            RdbVersion::Redis5 => TYPE_STREAM_5,
            RdbVersion::Redis7_0 => TYPE_STREAM_7_0,
            RdbVersion::Redis7_4 | RdbVersion::Redis8_8 | RdbVersion::Valkey9 => TYPE_STREAM_7_2,
        };
        out.put_key(kind, key)?;
        put_nodes(stream, out)?;
        out.put_number(stream.entries_count() as u64);
        put_id(header.last_id, out);
        if kind >= TYPE_STREAM_7_0 {
            put_id(entries(stream).next().map_or(StreamId::MIN, |entry| entry.id), out);
            put_id(header.max_deleted, out);
            out.put_number(header.entries_added);
        }
        out.put_number(stream.all(Key::groups()).len() as u64);
        for (name, group) in stream.groups() {
            out.put_string(&name)?;
            put_group(stream, group, kind, out)?;
        }
        Ok(())
    }
}

fn entries(stream: Stream<'_>) -> impl Iterator<Item = Entry<'_>> {
    stream.entries_at(stream.all(Key::entries()), End::Front)
}

fn put_nodes(stream: Stream<'_>, out: &mut Output<'_>) -> Result<(), Cancelled> {
    let (limits, value_bytes_max, bytes_max) = (Limits::Raised, usize::MAX, usize::MAX);
    let size = Size::new(ContentLimits { limits, value_bytes_max, bytes_max });
    let mut encoder = Encoder { stream, out: Vec::new(), size, version: VERSION };
    out.put_number(nodes(entries(stream)).count() as u64);
    for node in nodes(entries(stream)) {
        // Only an entry that is larger than any reply fails. The file stays incomplete then.
        encoder.put_node(&node).map_err(|_| Cancelled)?;
        out.bytes.append(&mut encoder.out);
        out.flush()?;
    }
    Ok(())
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
    out.put_number(stream.all(group.pending()).len() as u64);
    for (id, pending) in stream.pending_from(group, None, StreamId::MIN) {
        out.bytes.extend(id.to_raw());
        out.bytes.extend(pending.delivered_at.to_le_bytes());
        out.put_number(pending.deliveries_count);
        out.flush()?;
    }
    out.put_number(stream.all(group.consumers()).len() as u64);
    for (name, consumer) in stream.consumers(group) {
        out.put_string(&name)?;
        out.bytes.extend(consumer.seen_at.to_le_bytes());
        if kind >= TYPE_STREAM_7_2 {
            out.bytes.extend(consumer.active_at.unwrap_or(UNKNOWN).to_le_bytes());
        }
        let owned = group.owned_by(consumer.number);
        out.put_number(stream.all(owned).len() as u64);
        for (id, _) in stream.scan(owned, StreamId::MIN) {
            out.bytes.extend(id.to_raw());
            out.flush()?;
        }
    }
    Ok(())
}

fn put_id(id: StreamId, out: &mut Output<'_>) {
    out.put_number(id.millis);
    out.put_number(id.sequence);
}
