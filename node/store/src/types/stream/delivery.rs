//! `XREADGROUP`: the delivery of entries to a consumer.

use super::groups::{Progress, open_consumer, record_attempt};
use super::id::StreamId;
use super::layout::{Group, Pending};
use super::op::{Delivery, GroupCursor, GroupWrite, StreamWrite};
use super::replies::{WriteBudget, limit, no_key_or_group};
use crate::collection::Collection;
use crate::collection::editor::Editor;
use crate::collection::replies::owned;
use crate::table::writer::{Outcome, Writer};
use crate::{CollectionWrite, ListShape, Reply, ValueType, Write};

impl Writer<'_> {
    pub(crate) fn read_groups(
        &mut self,
        (keys, cursors): (&[&[u8]], &[GroupCursor]),
        name: &[u8],
        delivery: Delivery<'_>,
    ) -> Outcome {
        WriteBudget::check_keys(keys)?;
        for key in keys {
            let stream =
                Collection::of_type(self.reader().find(key), ValueType::Stream, self.seed)?;
            if stream.stream().group(name).is_none() {
                return Ok(no_group(key, name));
            }
        }
        let (mut items, mut is_empty) = (Vec::with_capacity(2 * keys.len()), true);
        let budget = &mut WriteBudget::for_group(self.value_bytes_max, self.limits);
        for (key, &cursor) in keys.iter().zip(cursors) {
            let entries = self.edit(key, ValueType::Stream, |editor| {
                editor.count_as_bookkeeping();
                let group = editor.stream().group(name);
                Ok(group.map_or(Reply::Nil, |group| {
                    read(editor, (name, group), cursor, delivery, budget)
                }))
            })?;
            is_empty &= matches!(entries, Reply::Nil);
            items.extend([owned(key), entries]);
        }
        Ok(if is_empty { Reply::NilArray } else { Reply::ByKey(items) })
    }
}

/// One write for each stream of a [`Writer::read_groups`] that has returned `reply`.
pub(crate) fn read_effects<'a>(
    (keys, cursors): (&[&'a [u8]], &[GroupCursor]),
    group: &'a [u8],
    delivery: Delivery<'a>,
    reply: &Reply<'_>,
) -> Vec<Write<'a>> {
    let items = match reply {
        Reply::ByKey(items) => &items[..],
        Reply::NilArray => &[],
        _ => return Vec::new(),
    };
    let effects = keys.iter().zip(cursors).enumerate().map(|(at, (key, &cursor))| {
        // The streams share the room in the reply, so the count of the request may be too high.
        let count = match items.get(2 * at + 1) {
            Some(Reply::Tuple(entries)) => entries.len() as u64,
            Some(Reply::Packed(entries)) => entries.items().len() as u64,
            _ => 0,
        };
        let op = GroupWrite::Read { cursor, delivery: Delivery { count, ..delivery } };
        Write::Collection {
            key,
            op: CollectionWrite::Stream { op: StreamWrite::Group { group, op } },
        }
    });
    effects.collect()
}

pub(super) fn no_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    no_key_or_group(key, group, " in XREADGROUP with GROUP option")
}

/// Returns the entries of one stream, or `Nil` if the stream is omitted from the reply.
pub(super) fn read(
    editor: &mut Editor<'_>,
    (name, group): (&[u8], Group),
    cursor: GroupCursor,
    delivery: Delivery<'_>,
    budget: &mut WriteBudget,
) -> Reply<'static> {
    let consumer = open_consumer(editor, group, delivery.consumer);
    let count = limit(delivery.count);
    let (reply, pending_count) = match cursor {
        GroupCursor::PendingAfter { id } => {
            (read_again(editor, group, (consumer.number, id), count, budget), 0)
        }
        GroupCursor::Undelivered => {
            let (mut ids, entries) = read_new(editor, (name, group), count, budget);
            let reply = if ids.is_empty() { Reply::Nil } else { entries };
            if !delivery.needs_acknowledgement {
                ids.clear();
            }
            let delivered_at = editor.stamp.millis();
            let pending = Pending { consumer: consumer.number, delivered_at, deliveries_count: 1 };
            editor.put_all_pending(group, &ids, pending);
            (reply, ids.len())
        }
    };
    record_attempt(editor, group, (delivery.consumer, consumer), pending_count);
    reply
}

/// Moves the group past its next entries, and returns their IDs and their replies.
fn read_new(
    editor: &mut Editor<'_>,
    (name, group): (&[u8], Group),
    count: usize,
    budget: &mut WriteBudget,
) -> (Vec<StreamId>, Reply<'static>) {
    let stream = editor.stream();
    let entries = stream.entries_after(group.last_id).take(count);
    let (mut ids, entries) = (Vec::new(), entries.take_while(|&entry| budget.take(Some(entry))));
    let entries = entries.inspect(|entry| ids.push(entry.id));
    let replies = ListShape::Tuple.of(entries.map(|entry| entry.reply())).into_owned();
    if !ids.is_empty() {
        let progress = Progress::of(stream);
        editor.put_group(name, ids.iter().fold(group, |group, &id| progress.advance(group, id)));
        editor.count_examined(ids.len());
    }
    (ids, replies)
}

/// Returns the pending entries of a consumer after an ID. A deleted entry has no fields, and is not counted as delivered.
fn read_again(
    editor: &mut Editor<'_>,
    group: Group,
    (consumer, after): (u64, StreamId),
    count: usize,
    budget: &mut WriteBudget,
) -> Reply<'static> {
    let (stream, delivered_at) = (editor.stream(), editor.stamp.millis());
    let (mut replies_count, mut delivered) = (0, Vec::new());
    let owned = stream.pending_from(group, Some(consumer), after).skip_while(|it| it.0 == after);
    let replies = owned.take(count).map_while(|(id, pending)| {
        let entry = stream.entry(id);
        if !budget.take(entry) {
            return None;
        }
        replies_count += 1;
        let deliveries_count = pending.deliveries_count.wrapping_add(1);
        delivered.extend(entry.map(|_| (id, Pending { consumer, delivered_at, deliveries_count })));
        let deleted = || Reply::Tuple(vec![id.reply(), Reply::NilArray]);
        Some(entry.map_or_else(deleted, |entry| entry.reply()))
    });
    let replies = ListShape::Tuple.of(replies).into_owned();
    editor.count_examined(replies_count);
    delivered.into_iter().for_each(|(id, pending)| editor.put_pending(group, id, pending));
    replies
}
