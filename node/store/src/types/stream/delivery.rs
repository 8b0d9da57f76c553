//! `XREADGROUP`: the delivery of entries to a consumer.

use super::groups::{Progress, open_consumer, record_attempt};
use super::id::StreamId;
use super::layout::{Entry, Group, Pending, Stream};
use super::op::{Delivery, GroupCursor, GroupWrite, StreamWrite};
use super::replies::{WriteBudget, limit, no_key_or_group, unsigned};
use crate::collection::Collection;
use crate::collection::cost::SEARCH_SPEEDUP;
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
        GroupCursor::Undelivered | GroupCursor::IdleOrUndelivered { .. } => {
            let Selection { idle, mut new_ids, reply } =
                select(editor.stream(), (group, cursor), count, editor.stamp.millis(), budget);
            advance(editor, (name, group), &new_ids);
            if cursor != GroupCursor::Undelivered {
                let pending_count = editor.stream().all(group.pending()).len();
                editor.count_examined(idle.len() + pending_count / SEARCH_SPEEDUP);
            }
            let delivered_at = editor.stamp.millis();
            let pending = Pending { consumer: consumer.number, delivered_at, deliveries_count: 1 };
            for &(id, deliveries_count) in &idle {
                let deliveries_count = deliveries_count.saturating_add(1).min(i64::MAX as u64);
                editor.put_pending(group, id, Pending { deliveries_count, ..pending });
            }
            if !delivery.needs_acknowledgement {
                new_ids.clear();
            }
            editor.put_all_pending(group, &new_ids, pending);
            (reply, idle.len() + new_ids.len())
        }
    };
    record_attempt(editor, group, (delivery.consumer, consumer), pending_count);
    reply
}

/// The entries that a read with `>` delivers.
struct Selection {
    /// The pending ones, with their deliveries so far.
    idle: Vec<(StreamId, u64)>,
    new_ids: Vec<StreamId>,
    /// `Nil` without entries.
    reply: Reply<'static>,
}

/// Selects the entries until the first one that does not fit. So a read with their number as its count selects the same.
fn select(
    stream: Stream<'_>,
    (group, cursor): (Group, GroupCursor),
    count: usize,
    now: u64,
    budget: &mut WriteBudget,
) -> Selection {
    let idle_ms_min = cursor.idle_ms_min();
    let idle_entries = idle_ms_min.into_iter().flat_map(|it| idle_entries(stream, group, it, now));
    let all = idle_entries.map(|(entry, pending)| (entry, Some(pending)));
    let all = all.chain(stream.entries_after(group.last_id).map(|entry| (entry, None)));
    let fits = |&(entry, _): &(Entry<'_>, _)| match idle_ms_min {
        Some(_) => budget.take_with_numbers(entry),
        None => budget.take(Some(entry)),
    };
    let mut idle = Vec::new();
    let mut new_ids = Vec::new();
    let replies = all.take(count).take_while(fits).map(|(entry, pending)| {
        match pending {
            Some(pending) => idle.push((entry.id, pending.deliveries_count)),
            None => new_ids.push(entry.id),
        }
        let mut reply = entry.reply();
        if let (Some(_), Reply::Tuple(parts)) = (idle_ms_min, &mut reply) {
            parts.push(unsigned(pending.map_or(0, |it| now.saturating_sub(it.delivered_at))));
            parts.push(unsigned(pending.map_or(0, |it| it.deliveries_count)));
        }
        reply
    });
    let replies = ListShape::Tuple.of(replies).into_owned();
    let reply = if idle.is_empty() && new_ids.is_empty() { Reply::Nil } else { replies };
    Selection { idle, new_ids, reply }
}

/// The pending entries that were not delivered for this time, oldest delivery first. As in Redis, deleted ones stay pending.
fn idle_entries(
    stream: Stream<'_>,
    group: Group,
    idle_ms_min: u64,
    now: u64,
) -> impl Iterator<Item = (Entry<'_>, Pending)> {
    let pending = stream.pending_from(group, None, StreamId::MIN);
    let mut idle =
        Vec::from_iter(pending.filter(|it| now.saturating_sub(it.1.delivered_at) >= idle_ms_min));
    idle.sort_by_key(|(_, pending)| pending.delivered_at);
    idle.into_iter().filter_map(move |(id, pending)| Some((stream.entry(id)?, pending)))
}

/// Moves the group past its next entries.
fn advance(editor: &mut Editor<'_>, (name, group): (&[u8], Group), ids: &[StreamId]) {
    if !ids.is_empty() {
        let progress = Progress::of(editor.stream());
        editor.put_group(name, ids.iter().fold(group, |group, &id| progress.advance(group, id)));
        editor.count_examined(ids.len());
    }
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
