//! `XCLAIM` and `XAUTOCLAIM`: the transfer of pending entries to another consumer.
//!
//! Both remove a pending entry if they find that its entry was deleted from the stream.

use super::groups::{open_consumer, record_attempt};
use super::id::StreamId;
use super::layout::{Entry, Group, Pending};
use super::op::{Claim, ClaimOptions, DeliveryTime};
use super::replies::{WriteBudget, limit};
use crate::collection::editor::Editor;
use crate::operation::limits::FIRST_ELEMENTS_MAX;
use crate::table::writer::Outcome;
use crate::{ListShape, OpError, Reply};

/// `XAUTOCLAIM` examines at most this many pending entries for each one that it may claim. Redis, `XAUTOCLAIM`.
const ATTEMPTS_PER_ENTRY: usize = 10;

/// `XCLAIM`.
pub(super) fn listed(
    editor: &mut Editor<'_>,
    (name, group): (&[u8], Group),
    claim: Claim<'_>,
    ids: &[StreamId],
    options: &ClaimOptions,
) -> Outcome {
    editor.limits.check_changed(ids.len())?;
    let (stream, now) = (editor.stream(), editor.stamp.millis());
    let is_claimed =
        |pending: Option<Pending>| pending.map_or(options.is_forced, |it| claim.is_due(it, now));
    let mut budget = WriteBudget::new(editor.value_bytes_max);
    let claimed = ids.iter().filter(|&&id| is_claimed(stream.pending(group, id)));
    if !claimed.filter_map(|&id| stream.entry(id)).all(|entry| budget.take(claim.returned(entry))) {
        return Err(OpError::ReplyTooLarge);
    }
    if options.last_id > group.last_id {
        editor.put_group(name, Group { last_id: options.last_id, ..group });
    }
    let consumer = open_consumer(editor, group, claim.consumer);
    let (delivered_at, mut replies) = (options.delivered.resolve(now), Vec::new());
    for &id in ids {
        let before = editor.stream().pending(group, id);
        let Some(entry) = editor.stream().entry(id) else {
            editor.remove_pending(group, id);
            continue;
        };
        if is_claimed(before) {
            replies.push(claim.reply(entry));
            let counted = claim.count_delivery(before.map_or(1, |it| it.deliveries_count));
            let deliveries_count = options.deliveries_count.unwrap_or(counted);
            editor.put_pending(
                group,
                id,
                Pending { consumer: consumer.number, delivered_at, deliveries_count },
            );
        }
    }
    record_attempt(editor, group, (claim.consumer, consumer), replies.len());
    Ok(ListShape::Tuple.of(replies))
}

/// `XAUTOCLAIM`. It stops early if the reply is full.
pub(super) fn scan(
    editor: &mut Editor<'_>,
    group: Group,
    claim: Claim<'_>,
    first: StreamId,
    count: u64,
) -> Reply<'static> {
    let consumer = open_consumer(editor, group, claim.consumer);
    let (stream, now, count) = (editor.stream(), editor.stamp.millis(), limit(count));
    let attempts_max = count.saturating_mul(ATTEMPTS_PER_ENTRY).min(FIRST_ELEMENTS_MAX);
    let mut budget = WriteBudget::new(editor.value_bytes_max);
    let (mut claimed, mut replies, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
    let (mut next, mut attempts_count) = (StreamId::MIN, 0);
    for (id, pending) in stream.pending_from(group, None, first) {
        let (entry, is_due) = (stream.entry(id), claim.is_due(pending, now));
        let is_returned = is_due || entry.is_none();
        if attempts_count == attempts_max
            || claimed.len() + deleted.len() == count
            || is_returned && !budget.take(entry.and_then(|entry| claim.returned(entry)))
        {
            next = id;
            break;
        }
        attempts_count += 1;
        match entry {
            None => deleted.push(id),
            Some(entry) if is_due => {
                let deliveries_count = claim.count_delivery(pending.deliveries_count);
                claimed.push((
                    id,
                    Pending { consumer: consumer.number, delivered_at: now, deliveries_count },
                ));
                replies.push(claim.reply(entry));
            }
            Some(_) => {}
        }
    }
    editor.count_examined(attempts_count);
    claimed.into_iter().for_each(|(id, pending)| editor.put_pending(group, id, pending));
    for &id in &deleted {
        editor.remove_pending(group, id);
    }
    record_attempt(editor, group, (claim.consumer, consumer), replies.len());
    let deleted = ListShape::Tuple.of(deleted.into_iter().map(StreamId::reply));
    Reply::Tuple(vec![next.reply(), ListShape::Tuple.of(replies), deleted])
}

impl Claim<'_> {
    fn is_due(self, pending: Pending, now: u64) -> bool {
        now.saturating_sub(pending.delivered_at) >= self.idle_ms_min
    }

    fn count_delivery(self, deliveries_count: u64) -> u64 {
        deliveries_count.wrapping_add(u64::from(!self.only_ids))
    }

    /// The entry, if its fields are returned.
    fn returned(self, entry: Entry<'_>) -> Option<Entry<'_>> {
        (!self.only_ids).then_some(entry)
    }

    fn reply(self, entry: Entry<'_>) -> Reply<'static> {
        if self.only_ids { entry.id.reply() } else { entry.reply().into_owned() }
    }
}

impl DeliveryTime {
    fn resolve(self, now: u64) -> u64 {
        let time = match self {
            Self::Ago { millis } => {
                u64::try_from(millis).ok().and_then(|millis| now.checked_sub(millis))
            }
            Self::At { millis } => u64::try_from(millis).ok(),
        };
        time.map_or(now, |time| time.min(now))
    }
}
