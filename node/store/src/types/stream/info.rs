//! `XINFO` and `XPENDING`: information about a stream and its groups.

use std::borrow::Cow;

use super::groups::Progress;
use super::id::StreamId;
use super::layout::{Consumer, Group, Key, Pending, Stream};
use super::op::PendingRange;
use super::replies::{ReadBudget, limit, unsigned};
use super::{NODE_ENTRIES_COUNT, entries};
use crate::collection::current_cost::PROBED_COUNT_MAX;
use crate::collection::replies::{bulk, integer};
use crate::{End, OpError, Reply, UnixMillis};

/// Upper bound of the names and values that describe a group or a consumer.
const DESCRIPTION_WIDTH: usize = 14;
/// Upper bound of the values that describe a pending entry.
const PENDING_WIDTH: usize = 4;

/// The time of the last delivery to a consumer that has had none.
const NEVER: Reply<'static> = Reply::Int(-1);

type Answer<'s> = Result<Reply<'s>, OpError>;

/// `XINFO STREAM`.
pub(super) fn summary<'s>(stream: Stream<'s>, budget: &mut ReadBudget) -> Answer<'s> {
    let mut entry_at = |end| {
        let entry = stream.entries_at(stream.all(Key::entries()), end).next();
        entry.map_or(Ok(Reply::Nil), |entry| budget.entry(entry))
    };
    let mut fields = common_fields(stream);
    fields.extend([
        ("groups", integer(stream.all(Key::groups()).len())),
        ("first-entry", entry_at(End::Front)?),
        ("last-entry", entry_at(End::Back)?),
    ]);
    Ok(Reply::BulkMap(fields))
}

/// `XINFO STREAM … FULL`.
pub(super) fn full<'s>(stream: Stream<'s>, count: u64, budget: &mut ReadBudget) -> Answer<'s> {
    let entries = entries::range(stream, StreamId::MIN..=StreamId::MAX, End::Front, count, budget)?;
    let progress = Progress::of(stream);
    let groups = budget.list(stream.groups(), DESCRIPTION_WIDTH, |budget, (name, group)| {
        let pending = stream.pending_from(group, None, StreamId::MIN).take(limit(count));
        let pending = budget.list(pending, PENDING_WIDTH, |_, (id, pending)| {
            Ok(owned_pending(stream, group, (id, pending), pending.delivered_at))
        })?;
        let consumers =
            budget.list(stream.consumers(group), DESCRIPTION_WIDTH, |budget, consumer| {
                full_consumer(stream, group, consumer, count, budget)
            })?;
        let mut fields = vec![("name", text(name))];
        fields.extend(progress_fields(progress, group));
        let pending_count = integer(stream.all(group.pending()).len());
        fields.extend([
            ("pel-count", pending_count),
            ("pending", pending),
            ("consumers", consumers),
        ]);
        Ok(Reply::BulkMap(fields))
    })?;
    let mut fields = common_fields(stream);
    fields.extend([("entries", entries), ("groups", groups)]);
    Ok(Reply::BulkMap(fields))
}

fn full_consumer<'s>(
    stream: Stream<'s>,
    group: Group,
    (name, consumer): (Vec<u8>, Consumer),
    count: u64,
    budget: &mut ReadBudget,
) -> Answer<'s> {
    let pending =
        stream.pending_from(group, Some(consumer.number), StreamId::MIN).take(limit(count));
    let pending = budget.list(pending, PENDING_WIDTH, |_, (id, pending)| {
        Ok(Reply::Tuple(vec![
            id.reply(),
            unsigned(pending.delivered_at),
            unsigned(pending.deliveries_count),
        ]))
    })?;
    Ok(Reply::BulkMap(vec![
        ("name", text(name)),
        ("seen-time", unsigned(consumer.seen_at)),
        ("active-time", consumer.active_at.map_or(NEVER, unsigned)),
        ("pel-count", integer(owned_count(stream, group, consumer))),
        ("pending", pending),
    ]))
}

/// `XINFO GROUPS`.
pub(super) fn groups<'s>(stream: Stream<'s>, budget: &mut ReadBudget) -> Answer<'s> {
    let progress = Progress::of(stream);
    budget.list(stream.groups(), DESCRIPTION_WIDTH, |_, (name, group)| {
        let mut fields = vec![
            ("name", text(name)),
            ("consumers", integer(stream.all(group.consumers()).len())),
            ("pending", integer(stream.all(group.pending()).len())),
        ];
        fields.extend(progress_fields(progress, group));
        Ok(Reply::BulkMap(fields))
    })
}

/// `XINFO CONSUMERS`.
pub(super) fn consumers<'s>(
    stream: Stream<'s>,
    group: Group,
    now: UnixMillis,
    budget: &mut ReadBudget,
) -> Answer<'s> {
    let since = |time| unsigned(now.millis().saturating_sub(time));
    budget.list(stream.consumers(group), DESCRIPTION_WIDTH, |_, (name, consumer)| {
        Ok(Reply::BulkMap(vec![
            ("name", text(name)),
            ("pending", integer(owned_count(stream, group, consumer))),
            ("idle", since(consumer.seen_at)),
            ("inactive", consumer.active_at.map_or(NEVER, since)),
        ]))
    })
}

/// `XPENDING` without a range.
pub(super) fn pending_summary<'s>(
    stream: Stream<'s>,
    group: Group,
    budget: &mut ReadBudget,
) -> Answer<'s> {
    let id_at = |end| stream.id_at(group.pending(), end).map_or(Reply::Nil, StreamId::reply);
    let count = stream.all(group.pending()).len();
    let owners = if count == 0 {
        Reply::NilArray
    } else {
        budget.spend(2 * stream.all(group.consumers()).len())?;
        let counts =
            stream.consumers(group).map(|(name, it)| (name, owned_count(stream, group, it)));
        let owner = |(name, count): (_, usize)| {
            Reply::Tuple(vec![text(name), text(count.to_string().into())])
        };
        Reply::Tuple(counts.filter(|&(_, count)| count > 0).map(owner).collect())
    };
    Ok(Reply::Tuple(vec![integer(count), id_at(End::Front), id_at(End::Back), owners]))
}

/// `XPENDING` with a range.
pub(super) fn pending<'s>(
    stream: Stream<'s>,
    group: Group,
    range: PendingRange<'_>,
    now: UnixMillis,
    budget: &mut ReadBudget,
) -> Answer<'s> {
    let consumer = match range.consumer.map(|name| stream.consumer(group, name)) {
        Some(None) => return Ok(Reply::Tuple(Vec::new())),
        consumer => consumer.flatten().map(|consumer| consumer.number),
    };
    let idle_ms = |pending: Pending| now.millis().saturating_sub(pending.delivered_at);
    let in_range = || {
        stream.pending_from(group, consumer, range.first).take_while(|&(id, _)| id <= range.last)
    };
    let is_idle = |&(_, pending): &(StreamId, Pending)| idle_ms(pending) >= range.idle_ms_min;
    let count = limit(range.count);
    let ends_early = || {
        in_range().take(PROBED_COUNT_MAX).filter(is_idle).take(count).count() == count
            || in_range().nth(PROBED_COUNT_MAX).is_none()
    };
    if range.idle_ms_min > 0
        && let Err(error) = budget.limits.check_examined(stream.all(group.pending()).len())
        && !ends_early()
    {
        return Err(error);
    }
    let selected = in_range().filter(is_idle).take(count);
    budget
        .list(selected, PENDING_WIDTH, |_, it| Ok(owned_pending(stream, group, it, idle_ms(it.1))))
}

fn common_fields(stream: Stream<'_>) -> Vec<(&'static str, Reply<'_>)> {
    let (header, count) = (stream.header(), stream.entries_count());
    let first_id = stream.id_at(Key::entries(), End::Front).unwrap_or_default();
    // Estimates for Redis: the shape of our tree may differ between replicas, and a script must not see that.
    let nodes_count = count.div_ceil(NODE_ENTRIES_COUNT);
    vec![
        ("length", integer(count)),
        ("radix-tree-keys", integer(nodes_count)),
        ("radix-tree-nodes", integer(nodes_count + 1)),
        ("last-generated-id", header.last_id.reply()),
        ("max-deleted-entry-id", header.max_deleted.reply()),
        ("entries-added", unsigned(header.entries_added)),
        ("recorded-first-entry-id", first_id.reply()),
    ]
}

fn progress_fields(progress: Progress, group: Group) -> [(&'static str, Reply<'static>); 3] {
    [
        ("last-delivered-id", group.last_id.reply()),
        ("entries-read", group.entries_read.map_or(Reply::Nil, unsigned)),
        ("lag", progress.lag(group).map_or(Reply::Nil, unsigned)),
    ]
}

/// A pending entry with its owner. `millis` is the time of its last delivery, or the time since then.
fn owned_pending(
    stream: Stream<'_>,
    group: Group,
    (id, pending): (StreamId, Pending),
    millis: u64,
) -> Reply<'_> {
    let owner = bulk(stream.consumer_name(group, pending.consumer));
    Reply::Tuple(vec![id.reply(), owner, unsigned(millis), unsigned(pending.deliveries_count)])
}

fn owned_count(stream: Stream<'_>, group: Group, consumer: Consumer) -> usize {
    stream.all(group.owned_by(consumer.number)).len()
}

const fn text(bytes: Vec<u8>) -> Reply<'static> {
    Reply::Bulk(Cow::Owned(bytes))
}
