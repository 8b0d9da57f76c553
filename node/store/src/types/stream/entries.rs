//! Commands for the entries of a stream, without consumer groups.

use std::ops::RangeInclusive;

use super::blocks::{BlockEnd, Blocks};
use super::fields::Fields;
use super::id::StreamId;
use super::layout::{Entry, Header, Key, Stream};
use super::op::{NewStreamId, StreamCursor, Trim, TrimThreshold};
use super::replies::{ReadBudget, WriteBudget, limit};
use crate::collection::editor::Editor;
use crate::collection::records::RecordBuffer;
use crate::collection::replies::{at_end, owned};
use crate::table::reader::Reader;
use crate::table::writer::Outcome;
use crate::{End, LONG_REPLY_BYTES_MAX, OpError, Reply, UnixMillis, ValueType, reply_bytes};

pub(super) fn add(editor: &mut Editor<'_>, id: NewStreamId, fields: &[&[u8]]) -> Outcome {
    let header = editor.stream().header();
    let id = id.resolve(header.last_id, editor.stamp)?;
    let fields = RecordBuffer::of_elements(fields.iter().copied());
    let entry = Entry { id, fields: Fields::unshared(fields.records()) };
    if !WriteBudget::new(editor.value_bytes_max).take(Some(entry)) {
        return Err(OpError::EntryTooLarge);
    }
    let entries_added = header.entries_added.wrapping_add(1);
    editor.put_header(Header { last_id: id, entries_added, ..header });
    editor.add_entries([entry].into_iter());
    editor.notify("xadd");
    Ok(id.reply())
}

impl NewStreamId {
    fn resolve(self, last: StreamId, now: UnixMillis) -> Result<StreamId, OpError> {
        let next = last.next().ok_or(OpError::StreamExhausted)?;
        let id = match self {
            Self::Automatic => next.max(StreamId { millis: now.millis(), sequence: 0 }),
            Self::NextAt { millis } if millis == next.millis => next,
            Self::NextAt { millis } => StreamId { millis, sequence: 0 },
            Self::Exact { id } => id,
        };
        if id < next { Err(OpError::EntryIdTooLow) } else { Ok(id) }
    }
}

pub(super) fn delete(editor: &mut Editor<'_>, ids: &[StreamId]) -> Result<usize, OpError> {
    editor.limits.check_changed(ids.len())?;
    let (mut max_deleted, mut count) = (StreamId::MIN, 0);
    for &id in ids {
        if editor.remove_record(&Key::entries().id(id)) {
            (max_deleted, count) = (max_deleted.max(id), count + 1);
        }
    }
    if count > 0 {
        record_deletion(editor, max_deleted);
    }
    Ok(count)
}

/// Must follow the deletion of entries, of which this is the highest ID.
pub(super) fn record_deletion(editor: &mut Editor<'_>, id: StreamId) {
    let header = editor.stream().header();
    editor.put_header(Header { max_deleted: header.max_deleted.max(id), ..header });
    editor.notify("xdel");
}

/// Returns the number of removed entries.
pub(super) fn trim(editor: &mut Editor<'_>, trim: Trim, block_end: BlockEnd) -> usize {
    let stream = editor.stream();
    let all = stream.all(Key::entries());
    let kept_count = match trim.threshold {
        TrimThreshold::Newest { count } => limit(count),
        TrimThreshold::From { id } => stream.between(Key::entries(), id..=StreamId::MAX).len(),
    };
    let mut count = all.len().saturating_sub(kept_count);
    if trim.approximate_limit.is_some() {
        // Redis removes whole nodes. Without `XDEL`, a node ends with every block of added entries, and with the last one.
        count = count.min(trim.count_max());
        if count < all.len() && block_end == BlockEnd::Count {
            let end = stream.header().entries_added.wrapping_sub((all.len() - count) as u64);
            count = count.saturating_sub(limit(end % trim.block_entries_count.max(1)));
        } else if (1..all.len()).contains(&count) {
            let mut blocks = Blocks::new(stream, all.len(), trim, block_end);
            count = blocks.round_down(stream, all.clone(), count);
            editor.count_examined(blocks.measured_count);
        }
    }
    if count > 0 {
        editor.remove(all.start..all.start + count);
        editor.notify("xtrim");
    }
    count
}

pub(super) fn set_id(
    editor: &mut Editor<'_>,
    last_id: StreamId,
    entries_added: Option<u64>,
    max_deleted: Option<StreamId>,
) -> Outcome {
    let stream = editor.stream();
    let header = stream.header();
    if !stream.exists() {
        return Err(OpError::NoSuchKey);
    }
    if last_id < header.max_deleted {
        return Err(OpError::LastIdBelowDeleted);
    }
    if stream.id_at(Key::entries(), End::Back).is_some_and(|id| last_id < id) {
        return Err(OpError::LastIdBelowEntry);
    }
    if entries_added.is_some_and(|count| limit(count) < stream.entries_count()) {
        return Err(OpError::EntriesAddedTooLow);
    }
    let entries_added = entries_added.unwrap_or(header.entries_added);
    let max_deleted = max_deleted.unwrap_or(header.max_deleted);
    editor.put_header(Header { last_id, max_deleted, entries_added, ..header });
    editor.notify("xsetid");
    Ok(Reply::Ok)
}

pub(super) fn range<'s>(
    stream: Stream<'s>,
    ids: RangeInclusive<StreamId>,
    from: End,
    count: u64,
    budget: &mut ReadBudget,
) -> Result<Reply<'s>, OpError> {
    let positions = at_end(stream.between(Key::entries(), ids), from, count);
    budget.limits.check_read(positions.len())?;
    budget.list(stream.entries_at(positions, from), 0, ReadBudget::entry)
}

impl StreamCursor {
    /// The ID before this position.
    pub(super) fn id_in(self, stream: Stream<'_>) -> StreamId {
        match self {
            Self::After { id } => id,
            Self::Last => stream.header().last_id,
            Self::BeforeLast => {
                let before = stream.id_at(Key::entries(), End::Back).and_then(StreamId::previous);
                before.unwrap_or_else(|| stream.header().last_id)
            }
        }
    }
}

impl<'s> Reader<'s> {
    /// `XREAD`.
    pub(crate) fn read_streams(
        &self,
        keys: &[&[u8]],
        cursors: &[StreamCursor],
        count: u64,
    ) -> Result<Reply<'s>, OpError> {
        let (mut items, mut budget) = (Vec::new(), ReadBudget::new(self.limits));
        let mut bytes = 0;
        for (key, cursor) in keys.iter().zip(cursors) {
            let stream = self.collection(key, ValueType::Stream)?.stream();
            let mut entries =
                stream.entries_after(cursor.id_in(stream)).take(limit(count)).peekable();
            if entries.peek().is_some() {
                let entries = budget.list(entries, 0, ReadBudget::entry)?;
                // A request can repeat a key. Vectors need about as much memory as their estimate.
                bytes += if keys.len() > 1 { reply_bytes(&entries) } else { 0 };
                if bytes > LONG_REPLY_BYTES_MAX {
                    return Err(OpError::ReplyTooLarge);
                }
                items.extend([owned(key), entries]);
            }
        }
        Ok(if items.is_empty() { Reply::NilArray } else { Reply::ByKey(items) })
    }
}
