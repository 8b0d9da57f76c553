//! Consumer groups and their consumers: creation, removal, and the progress of a group.

use super::id::StreamId;
use super::layout::{Consumer, Group, Header, Key, Stream};
use super::op::GroupWrite;
use super::replies::{WriteBudget, no_group, no_key_or_group};
use super::{claim, delivery};
use crate::collection::editor::Editor;
use crate::collection::replies::{flag, integer};
use crate::table::writer::Outcome;
use crate::{End, OpError, Reply};

pub(super) fn write(
    editor: &mut Editor<'_>,
    key: &[u8],
    name: &[u8],
    op: &GroupWrite<'_>,
) -> Outcome {
    let stream = editor.stream();
    let Some(group) = stream.group(name) else { return write_missing(editor, key, name, op) };
    match *op {
        GroupWrite::Create { .. } => Err(OpError::GroupExists),
        GroupWrite::SetId { cursor, entries_read } => {
            editor.put_group(name, Group { last_id: cursor.id_in(stream), entries_read, ..group });
            editor.notify("xgroup-setid");
            Ok(Reply::Ok)
        }
        GroupWrite::Destroy => {
            editor.remove(stream.all(group.contents()));
            editor.remove_record(&Key::groups().name(name));
            editor.notify("xgroup-destroy");
            Ok(flag(true))
        }
        GroupWrite::CreateConsumer { consumer } => {
            let is_new = stream.consumer(group, consumer).is_none();
            open_consumer(editor, group, consumer);
            Ok(flag(is_new))
        }
        GroupWrite::DeleteConsumer { consumer } => {
            delete_consumer(editor, group, consumer).map(integer)
        }
        GroupWrite::Read { cursor, delivery } => {
            let budget = &mut WriteBudget::for_group(editor.value_bytes_max, editor.limits);
            Ok(delivery::read(editor, (name, group), cursor, delivery, budget))
        }
        GroupWrite::Acknowledge { ref ids } => {
            editor.limits.check_changed(ids.len())?;
            Ok(integer(ids.iter().filter(|&&id| editor.remove_pending(group, id)).count()))
        }
        GroupWrite::Claim { claim, ref ids, ref options } => {
            claim::listed(editor, (name, group), claim, ids, options)
        }
        GroupWrite::AutoClaim { claim, first, count } => {
            Ok(claim::scan(editor, group, claim, first, count))
        }
    }
}

/// A write to a group that does not exist.
fn write_missing(editor: &mut Editor<'_>, key: &[u8], name: &[u8], op: &GroupWrite<'_>) -> Outcome {
    let stream = editor.stream();
    match *op {
        GroupWrite::Acknowledge { .. } => Ok(integer(0)),
        GroupWrite::Read { .. } => Ok(delivery::no_group(key, name)),
        GroupWrite::Claim { .. } | GroupWrite::AutoClaim { .. } => {
            Ok(no_key_or_group(key, name, ""))
        }
        GroupWrite::Create { cursor, entries_read, creates_stream }
            if creates_stream || stream.exists() =>
        {
            let last_id = cursor.id_in(stream);
            let group = Group { number: editor.assign_number(), last_id, entries_read };
            editor.put_group(name, group);
            editor.notify("xgroup-create");
            Ok(Reply::Ok)
        }
        GroupWrite::Create { .. } => Err(OpError::GroupWithoutStream),
        _ if !stream.exists() => Err(OpError::GroupWithoutStream),
        GroupWrite::Destroy => Ok(flag(false)),
        GroupWrite::SetId { .. }
        | GroupWrite::CreateConsumer { .. }
        | GroupWrite::DeleteConsumer { .. } => Ok(no_group(key, name)),
    }
}

/// Finds a consumer, or creates it.
pub(super) fn open_consumer(editor: &mut Editor<'_>, group: Group, name: &[u8]) -> Consumer {
    editor.stream().consumer(group, name).unwrap_or_else(|| {
        let number = editor.assign_number();
        let consumer = Consumer { number, seen_at: editor.stamp.millis(), active_at: None };
        editor.put_consumer(group, name, consumer);
        editor.put_record(&group.name_of(number), name);
        editor.notify("xgroup-createconsumer");
        consumer
    })
}

/// Records an attempt of a consumer, in which it has got this many pending entries.
pub(super) fn record_attempt(
    editor: &mut Editor<'_>,
    group: Group,
    (name, before): (&[u8], Consumer),
    entries_count: usize,
) {
    let now = editor.stamp.millis();
    let active_at = if entries_count > 0 { Some(now) } else { before.active_at };
    let consumer = Consumer { seen_at: now, active_at, ..before };
    if consumer != before {
        editor.put_consumer(group, name, consumer);
    }
}

/// Returns the number of its pending entries, which are removed with it.
fn delete_consumer(editor: &mut Editor<'_>, group: Group, name: &[u8]) -> Result<usize, OpError> {
    let stream = editor.stream();
    let Some(consumer) = stream.consumer(group, name) else { return Ok(0) };
    let owned = group.owned_by(consumer.number);
    let positions = stream.all(owned);
    editor.limits.check_changed(positions.len())?;
    let ids: Vec<_> = stream.scan(owned, StreamId::MIN).map(|(id, _)| id).collect();
    editor.remove(positions);
    for &id in &ids {
        editor.remove_record(&group.pending().id(id));
    }
    editor.remove_record(&group.name_of(consumer.number));
    editor.remove_record(&group.consumers().name(name));
    editor.notify("xgroup-delconsumer");
    Ok(ids.len())
}

/// The facts from which the progress of a group is derived.
///
/// The tree could count the undelivered entries exactly. But clients expect the numbers of Redis, which are unknown
/// if entries were deleted in the middle of the stream. Redis, `XINFO GROUPS`, "Consumer group lag".
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) header: Header,
    pub(super) first_id: Option<StreamId>,
    pub(super) entries_count: u64,
}

impl Progress {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let entries = stream.all(Key::entries());
        let entries_count = entries.len() as u64;
        let first_id = stream.entries_at(entries, End::Front).next().map(|entry| entry.id);
        Self { header: stream.header(), first_id, entries_count }
    }

    /// The group after the delivery of its next entry.
    pub(super) fn advance(self, group: Group, id: StreamId) -> Group {
        let entries_read = match self.counted(group) {
            Some(count) => Some(count.saturating_add(1)),
            None if self.header.entries_added == 0 => group.entries_read,
            None => self.added_until(id),
        };
        Group { last_id: id, entries_read, ..group }
    }

    /// The number of entries that the group has not read, if it is known.
    pub(super) fn lag(self, group: Group) -> Option<u64> {
        if self.header.entries_added == 0 || self.entries_count == 0 {
            return Some(0);
        }
        let read = self.counted(group).or_else(|| self.added_until(group.last_id));
        read.map(|count| self.header.entries_added.wrapping_sub(count))
    }

    /// The counter of a group, unless entries that it has not read may have been removed.
    fn counted(self, group: Group) -> Option<u64> {
        let is_valid = Some(group.last_id) >= self.first_id && !self.has_gap_from(group.last_id);
        group.entries_read.filter(|_| is_valid)
    }

    /// Returns true if an entry with at least this ID was deleted, and an earlier entry exists.
    fn has_gap_from(self, id: StreamId) -> bool {
        self.first_id.is_some_and(|first| first.max(id) <= self.header.max_deleted)
    }

    /// The number of added entries up to this ID. It is only known at the ends of the stream.
    pub(super) fn added_until(self, id: StreamId) -> Option<u64> {
        let Header { last_id, entries_added, .. } = self.header;
        if entries_added == 0 || id == last_id {
            return Some(entries_added);
        }
        let first = self.first_id.filter(|&first| id <= first && !self.has_gap_from(first))?;
        Some(entries_added.wrapping_sub(self.entries_count).wrapping_add(u64::from(id == first)))
    }
}
