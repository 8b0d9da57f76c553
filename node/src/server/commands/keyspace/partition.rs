//! Execution of a keyspace command on one partition, on the node that leads it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::Glob;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Cursor, Reply, SlotPart, Store, UnixMillis, encode_flush, encode_invalidate_prefix_in,
    encode_invalidate_tag,
};
use tokio::time::Instant;

use super::databases::size_of;
use super::inspect::{count_tagged_in, key_fields, top_keys};
use super::sample::sample;
use super::{InvalidateScope, KeyFilter, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::partition::admission::Rejection;
use crate::partition::wait_queue::Hold;
use crate::partition::{Partition, Source, WriteError, queues};
use crate::server::context::ServerContext;

/// Maximum number of keys that are examined while a store is locked: a few hundred microseconds.
pub(super) const PAGE_KEYS_MAX: u32 = 2048;

/// Maximum number of pages for one request if most keys have expired: a few milliseconds, in which other
/// requests are served.
const PAGES_COUNT_MAX: usize = 64;

/// Maximum number of entries that one step of an invalidation by prefix examines: a few hundred microseconds.
const PREFIX_ENTRIES_MAX: usize = 4096;

/// Maximum size of the keys in one page. A page is sent to another node in one message.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Serves a request to a partition that this node leads.
pub(super) async fn execute(
    core: &ServerContext,
    partition: &Arc<Partition>,
    request: &KeyspaceRequest,
    deadline: Instant,
) -> Result<KeyspaceReply, KeyspaceError> {
    let (slots, request) = match request {
        KeyspaceRequest::Limited { slots, change } => (*slots, &**change),
        whole => (partition.slots, whole),
    };
    if partition.slots.intersection(slots) != Some(slots) {
        return Err(KeyspaceError::Reshaped);
    }
    if partition.may_have_waiters() {
        let removes_keys =
            matches!(request, KeyspaceRequest::Flush | KeyspaceRequest::Invalidate(_));
        partition.hold_if_needed(&Hold::for_all_keys(removes_keys), Some(deadline)).await;
    }
    match request {
        KeyspaceRequest::Count => {
            read(partition, deadline, |store, _| KeyspaceReply::Count(store.keys_count() as u64))
                .await
        }
        KeyspaceRequest::Size => size(core, partition, deadline).await,
        KeyspaceRequest::Page { cursor, count, filter } => {
            pages(partition, deadline, (*cursor, *count), filter).await
        }
        KeyspaceRequest::Random { random_number } => {
            random_key(partition, deadline, *random_number).await
        }
        KeyspaceRequest::Flush => {
            let mut steps = Vec::new();
            encode_flush(&mut steps, slots);
            change(partition, steps, 1, deadline).await.map(|_| KeyspaceReply::Flushed)
        }
        KeyspaceRequest::Limited { .. } => unreachable!("a request is limited once"),
        KeyspaceRequest::Invalidate(InvalidateScope::Tags(tags)) => {
            invalidate_tags(partition, slots, tags, deadline).await
        }
        KeyspaceRequest::Invalidate(InvalidateScope::Prefix(prefix)) => {
            invalidate_prefix(core, (partition, slots), prefix, deadline).await
        }
        KeyspaceRequest::Queues { queue } => {
            let statistics = read(partition, deadline, |store, now| match queue {
                None => queues::queues(store, now),
                Some(queue) => queues::buckets_of(store, &String::from_utf8_lossy(queue), now),
            });
            statistics.await.map(KeyspaceReply::Queues)
        }
        KeyspaceRequest::Inspect { key } => {
            let fields = read(partition, deadline, |store, now| key_fields(store, key, now));
            fields.await.map(KeyspaceReply::Fields)
        }
        KeyspaceRequest::CountTagged { tag } => {
            count_tagged_in(partition, deadline, tag).await.map(KeyspaceReply::Count)
        }
        KeyspaceRequest::TopKeys { count } => {
            top_keys(partition, deadline, *count).await.map(KeyspaceReply::TopKeys)
        }
        KeyspaceRequest::Sample(share) => {
            sample(core, partition, deadline, *share).await.map(KeyspaceReply::Sample)
        }
    }
}

async fn size(
    core: &ServerContext,
    partition: &Partition,
    deadline: Instant,
) -> Result<KeyspaceReply, KeyspaceError> {
    read(partition, deadline, |store, now| KeyspaceReply::Size(size_of(core, store, now))).await
}

async fn invalidate_tags(
    partition: &Partition,
    slots: SlotRange,
    tags: &[Bytes],
    deadline: Instant,
) -> Result<KeyspaceReply, KeyspaceError> {
    let mut steps = Vec::new();
    tags.iter().for_each(|tag| encode_invalidate_tag(&mut steps, slots, tag));
    change(partition, steps, tags.len(), deadline).await.map(|_| KeyspaceReply::Invalidated(0))
}

/// Linearizable read of a partition that this node leads: under the lease, or confirmed by a quorum.
pub(super) async fn read<T>(
    partition: &Partition,
    deadline: Instant,
    query: impl Fn(&Store, UnixMillis) -> T,
) -> Result<T, KeyspaceError> {
    let read =
        partition.read(deadline, |store, now| query(store, partition.time_of_scan(store, now)));
    read.await.ok_or(KeyspaceError::NotDone)
}

/// Keys of one page, copied.
struct FoundKeys {
    next: Cursor,
    keys: Vec<Vec<u8>>,
    /// Number of examined keys that have not expired.
    live_count: usize,
}

fn page(
    store: &Store,
    cursor: Cursor,
    count: u32,
    filter: &KeyFilter,
    time: UnixMillis,
) -> FoundKeys {
    let pattern = Glob::new(&filter.pattern);
    let matches_all = pattern.is_everything();
    let matches = |key: &[u8]| {
        (matches_all || pattern.matches(key))
            && filter.value_type.is_none_or(|wanted| store.value_type(key, time) == Some(wanted))
    };
    let mut count = count.clamp(1, PAGE_KEYS_MAX) as usize;
    loop {
        let page = store.scan(cursor, count, &matches, time);
        let bytes: usize = page.keys.iter().map(|key| key.len()).sum();
        if bytes <= PAGE_BYTES_MAX || count == 1 {
            let keys = page.keys.into_iter().map(<[u8]>::to_vec).collect();
            return FoundKeys { next: page.next, keys, live_count: page.live_count };
        }
        count = (count / 8).max(1);
    }
}

/// Returns one page. If nearly all of its keys have expired, continues with the next pages, because a client
/// would otherwise have to request each of them.
async fn pages(
    partition: &Partition,
    deadline: Instant,
    (mut cursor, count): (Cursor, u32),
    filter: &KeyFilter,
) -> Result<KeyspaceReply, KeyspaceError> {
    let (mut keys, mut bytes, mut left) = (Vec::new(), 0, count.clamp(1, PAGE_KEYS_MAX));
    for _ in 0..PAGES_COUNT_MAX {
        let query = |store: &Store, time| page(store, cursor, left, filter, time);
        let page_keys = read(partition, deadline, query).await?;
        bytes += page_keys.keys.iter().map(Vec::len).sum::<usize>();
        keys.extend(page_keys.keys);
        cursor = page_keys.next;
        left = left.saturating_sub(u32::try_from(page_keys.live_count).unwrap_or(u32::MAX));
        if cursor == Cursor::START || left == 0 || bytes >= PAGE_BYTES_MAX {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(KeyspaceReply::Page { next: cursor, keys })
}

/// A random key that has not expired. If random draws find only expired keys, returns the first valid key
/// after a random position.
async fn random_key(
    partition: &Partition,
    deadline: Instant,
    random_number: u64,
) -> Result<KeyspaceReply, KeyspaceError> {
    let draw = |store: &Store, time| {
        (store.random_key(random_number, time).map(<[u8]>::to_vec), store.keys_count() == 0)
    };
    let (key, is_empty) = read(partition, deadline, draw).await?;
    if key.is_some() || is_empty {
        return Ok(KeyspaceReply::Random(key));
    }
    let (slots, any_key) = (partition.slots, KeyFilter { pattern: "*".into(), value_type: None });
    let first = slots.first().number() + (random_number % u64::from(slots.len())) as u16;
    let first = Slot::new(first).map_or(Cursor::START, Cursor::at_slot);
    let (mut cursor, mut is_second_part) = (first, false);
    while !(is_second_part && cursor >= first) {
        let query = |store: &Store, time| page(store, cursor, 1, &any_key, time);
        let mut page_keys = read(partition, deadline, query).await?;
        if let Some(key) = page_keys.keys.pop() {
            return Ok(KeyspaceReply::Random(Some(key)));
        }
        cursor = page_keys.next;
        if cursor == Cursor::START {
            if is_second_part {
                break;
            }
            (cursor, is_second_part) = (Cursor::at_slot(slots.first()), true);
        }
        tokio::task::yield_now().await;
    }
    Ok(KeyspaceReply::Random(None))
}

/// Invalidates keys by prefix in steps of several slots, or of a part of one slot, so that other requests are
/// served in between. The deadline applies to the first step. After that, the invalidation is completed.
async fn invalidate_prefix(
    core: &ServerContext,
    (partition, range): (&Partition, SlotRange),
    prefix: &[u8],
    deadline: Instant,
) -> Result<KeyspaceReply, KeyspaceError> {
    let (mut removed, mut is_begun, mut next) = (0, false, Some(range.first()));
    while let Some(first) = next {
        let (slots, usage) = {
            let store = partition.store.lock();
            (store.slots_within_limit(first, PREFIX_ENTRIES_MAX), store.slot_usage(first))
        };
        let slots = slots.intersection(range).expect("both have the first slot");
        for part in SlotPart::split(usage.keys_count + usage.negatives_count, PREFIX_ENTRIES_MAX) {
            let mut steps = Vec::new();
            encode_invalidate_prefix_in(&mut steps, slots, part, prefix);
            let replies = match is_begun {
                true => continue_change(core, partition, &steps).await?,
                false => change(partition, steps, 1, deadline).await?,
            };
            removed += match replies.first() {
                Some(Reply::Int(count)) => count.unsigned_abs(),
                Some(_) | None => return Err(KeyspaceError::InDoubt),
            };
            is_begun = true;
        }
        next = Slot::new(slots.last().number() + 1).filter(|&slot| range.contains(slot));
    }
    Ok(KeyspaceReply::Invalidated(removed))
}

/// Logs a later step, which may have to wait for a `MOVE`. The earlier ones are not undone, so any failure is in doubt.
async fn continue_change(
    core: &ServerContext,
    partition: &Partition,
    step: &[u8],
) -> Result<Vec<Reply<'static>>, KeyspaceError> {
    const RETRY_PAUSE: Duration = Duration::from_millis(5);
    let deadline = Instant::now() + core.shared.config.write_timeout;
    loop {
        match change(partition, step.to_vec(), 1, deadline).await {
            Err(KeyspaceError::NotDone) if partition.leads() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            result => return result.or(Err(KeyspaceError::InDoubt)),
        }
    }
}

async fn change(
    partition: &Partition,
    steps: Vec<u8>,
    steps_count: usize,
    deadline: Instant,
) -> Result<Vec<Reply<'static>>, KeyspaceError> {
    let steps = partition.admit_removals(steps, steps_count).map_err(|it| match it {
        Rejection::Disk(_) => KeyspaceError::DisksBehind,
        _ => KeyspaceError::TooFewReplicas,
    })?;
    match partition.submit(steps, Source::default()).outcome_by(deadline).await {
        Ok(replies) => Ok(replies),
        Err(WriteError::NotDone) => Err(KeyspaceError::NotDone),
        Err(WriteError::Cancelled | WriteError::Busy) => Err(KeyspaceError::Cancelled),
        Err(WriteError::DisksFailed) => Err(KeyspaceError::DisksBehind),
        Err(WriteError::InDoubt) => Err(KeyspaceError::InDoubt),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use scatterhoard_store::{
        Expiry, SetCondition, SetReply, Step, Write, encode_header, encode_step,
    };

    use super::*;

    fn store_of(keys: &[String]) -> Store {
        let mut store = Store::new(SlotRange::ALL, 7, 1 << 20);
        let mut bytes = Vec::new();
        encode_header(&mut bytes, UnixMillis::new(1));
        for key in keys {
            let write = Write::Set {
                key: key.as_bytes(),
                value: b"v",
                expiry: Expiry::Clear,
                when: SetCondition::Always,
                reply: SetReply::Done,
            };
            encode_step(&mut bytes, &Step { slot: Slot::for_key(key.as_bytes()), write });
        }
        store.apply(1, &bytes, None).unwrap();
        store
    }

    fn walk(store: &Store, count: u32, pattern: &str) -> (usize, BTreeSet<Vec<u8>>) {
        let (mut cursor, mut pages_count, mut found) = (Cursor::START, 0, BTreeSet::new());
        loop {
            let filter = KeyFilter {
                pattern: bytes::Bytes::copy_from_slice(pattern.as_bytes()),
                value_type: None,
            };
            let page = page(store, cursor, count, &filter, UnixMillis::new(1));
            found.extend(page.keys);
            pages_count += 1;
            cursor = page.next;
            if cursor == Cursor::START {
                return (pages_count, found);
            }
        }
    }

    #[test]
    fn the_pages_contain_every_matching_key() {
        let keys: Vec<_> = (0..5000).map(|number| format!("key:{number}")).collect();
        let store = store_of(&keys);
        let (pages_count, found) = walk(&store, 100, "*");
        assert_eq!(found.len(), 5000);
        assert!(pages_count > 10, "{pages_count}");
        assert_eq!(walk(&store, u32::MAX, "key:*").1.len(), 5000);
        assert_eq!(walk(&store, 1000, "key:123?").1.len(), 10);
    }

    #[test]
    fn large_keys_make_small_pages() {
        let keys: Vec<_> =
            (0..20).map(|number| number.to_string() + &"k".repeat(1 << 20)).collect();
        let store = store_of(&keys);
        let (pages_count, found) = walk(&store, 2048, "*");
        assert_eq!(found.len(), 20);
        assert!(pages_count >= 5, "{pages_count}");
    }
}
