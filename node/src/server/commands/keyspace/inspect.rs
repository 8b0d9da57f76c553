//! `HOARD.INSPECT` and `HOARD.TOPKEYS`: information about single keys, for operators.

use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{GroupId, Slot, SlotRange};
use scatterhoard_store::{Cursor, KeyInfo, Store, Tag, UnixMillis};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::partition::{PAGE_KEYS_MAX, read};
use super::{KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::admin::context::DatabaseChoice;
use crate::origin::Origin;
use crate::partition::Partition;
use crate::server::context::ServerContext;

/// Length at which keys are truncated in [`TopKeys`] with this many keys of each kind. It limits the size to about half
/// a megabyte. A key of 4 KiB still fits into the URL of a request.
fn key_bytes_max(count: usize) -> usize {
    (256_000 / count.max(1)).clamp(256, 4096)
}

/// Fields of a reply, with their names.
pub(super) type Fields = Vec<(String, Field)>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Field {
    Text(String),
    Number(u64),
    Texts(Vec<String>),
    Missing,
}

/// The largest and the most used keys, each in descending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TopKeys {
    keys_count: u64,
    /// Less than `keys_count` if the time was too short for all keys.
    examined_count: u64,
    largest: Vec<TopKey>,
    hottest: Vec<TopKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TopKey {
    key: Vec<u8>,
    memory_bytes: u64,
    frequency: u8,
}

impl KeyspaceClient {
    /// Information about a key, and its location.
    pub(super) async fn inspect(&self, key: &[u8]) -> Result<Fields, KeyspaceError> {
        let client = Self { origin: Origin::AnyKey, ..self.clone() };
        let slot = Slot::for_key(key);
        let range = SlotRange::new(slot.number(), slot.number() + 1).expect("one slot is a range");
        let request = KeyspaceRequest::Inspect { key: Bytes::copy_from_slice(key) };
        let KeyspaceReply::Fields(mut fields) = client.query(range, &request).await? else {
            return Err(KeyspaceError::NotDone);
        };
        let map = self.core.shared.cluster_map.newest().ok_or(KeyspaceError::NotDone)?;
        let id = self.partition_of(&map, slot);
        let name = |node| map.members.get(&node).map(|member| member.name.clone());
        let leader =
            self.core.partitions.routing.load().leader_of(GroupId::Partition(id)).and_then(name);
        let placement = map.partitions.get(&id).map(|partition| &partition.placement);
        let replicas = placement.into_iter().flat_map(|it| it.nodes()).filter_map(name);
        let location = [
            ("slot", Field::Number(slot.number().into())),
            ("partition", Field::Number(id.number().into())),
            ("leader", leader.map_or(Field::Missing, Field::Text)),
            ("replicas", Field::Texts(replicas.collect())),
        ];
        fields.extend(location.map(|(name, field)| (name.to_owned(), field)));
        Ok(fields)
    }

    /// The largest and the most used keys of all partitions that this command covers.
    pub(super) async fn top_keys(&self, count: u32) -> Result<TopKeys, KeyspaceError> {
        let mut top = TopKeys::default();
        for (_, reply) in self.replies_to(KeyspaceRequest::TopKeys { count }).await? {
            let KeyspaceReply::TopKeys(part) = reply else { return Err(KeyspaceError::NotDone) };
            top.merge(part, count as usize);
        }
        Ok(top)
    }
}

/// The fields of a key in its partition.
pub(super) fn key_fields(store: &Store, key: &[u8], now: UnixMillis) -> Fields {
    let number = |number: usize| Field::Number(number as u64);
    let left = |until: Option<UnixMillis>| match until {
        Some(until) => Field::Number(until.millis().saturating_sub(now.millis())),
        None => Field::Missing,
    };
    let fields = match store.key_info(Slot::for_key(key), key, now) {
        Ok(info) => vec![
            ("type", Field::Text(info.kind.to_owned())),
            ("value-bytes", number(info.value_bytes)),
            ("memory-bytes", number(info.memory_bytes)),
            ("ttl-ms", left(info.deadline)),
            ("soft-ttl-ms", left(info.soft_deadline)),
            ("tags", number(info.tags_count)),
            ("idle-seconds", Field::Number(info.idle_secs)),
            ("frequency", Field::Number(info.frequency.into())),
        ],
        Err(removal) => {
            let cause = removal.map(|removal| Field::Text(removal.cause.name().to_owned()));
            let age = removal.map(|removal| now.millis().saturating_sub(removal.time.millis()));
            vec![
                ("type", Field::Text("none".to_owned())),
                ("removed-because", cause.unwrap_or(Field::Missing)),
                ("removed-ago-ms", age.map_or(Field::Missing, Field::Number)),
            ]
        }
    };
    fields.into_iter().map(|(name, field)| (name.to_owned(), field)).collect()
}

/// Examines all keys of a partition in slices, or as many as the time allows. The slots with the largest average go first,
/// because a large key raises that.
pub(super) async fn top_keys(
    partition: &Partition,
    deadline: Instant,
    count: u32,
) -> Result<TopKeys, KeyspaceError> {
    // Leaves time for the response.
    let stop_at = deadline - deadline.saturating_duration_since(Instant::now()) / 4;
    let averages = |store: &Store, _| {
        let usages = partition.slots.iter().map(|slot| (slot, store.slot_usage(slot)));
        let averages = usages.filter_map(|(slot, it)| {
            Some((it.expanded_bytes().checked_div(it.keys_count)?, Cursor::at_slot(slot)))
        });
        (Vec::from_iter(averages), store.keys_count() as u64)
    };
    let (mut left, keys_count) = read(partition, deadline, averages).await?;
    left.sort_unstable();
    let mut top = TopKeys { keys_count, ..TopKeys::default() };
    while !left.is_empty() {
        let page = |store: &Store, now| {
            let mut top = top.clone();
            let mut done_count = 0;
            let mut keys_left = PAGE_KEYS_MAX as usize;
            for &(_, cursor) in left.iter().rev() {
                let next = store.visit_keys_of_slot(cursor, keys_left, now, |key, info| {
                    top.add(key, &info, count as usize);
                });
                let examined = cursor.slot().map_or(0, |slot| store.count_in_slot(slot));
                keys_left = keys_left.saturating_sub(examined);
                done_count += usize::from(next.is_none());
                if next.is_some() || keys_left == 0 {
                    return (top, done_count, next);
                }
            }
            (top, done_count, None)
        };
        let (examined, done_count, next) = read(partition, deadline, page).await?;
        top = examined;
        left.truncate(left.len() - done_count);
        if let Some((last, next)) = left.last_mut().zip(next) {
            last.1 = next;
        }
        if Instant::now() >= stop_at {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(top)
}

/// Number of values with a tag in the whole cluster. `None` if a partition cannot examine all its keys in time.
pub(crate) async fn count_tagged(
    core: &Arc<ServerContext>,
    database: DatabaseChoice,
    tag: &[u8],
) -> Option<u64> {
    let client = KeyspaceClient::new(core, Origin::AnyKey, database)?;
    client.sum(KeyspaceRequest::CountTagged { tag: Bytes::copy_from_slice(tag) }).await
}

/// Counts the values with a tag in one partition, in slices.
pub(super) async fn count_tagged_in(
    partition: &Partition,
    deadline: Instant,
    tag: &[u8],
) -> Result<u64, KeyspaceError> {
    let (tag, mut total, mut cursor) = (Tag::from_name(tag), 0, Cursor::START);
    while Instant::now() < deadline {
        let page =
            |store: &Store, now| store.count_tagged(tag, cursor, PAGE_KEYS_MAX as usize, now);
        let (count, next) = read(partition, deadline, page).await?;
        (total, cursor) = (total + count, next);
        if cursor == Cursor::START {
            return Ok(total);
        }
        tokio::task::yield_now().await;
    }
    Err(KeyspaceError::Cancelled)
}

impl TopKeys {
    fn add(&mut self, key: &[u8], info: &KeyInfo, count: usize) {
        self.examined_count += 1;
        let (memory_bytes, frequency) = (info.memory_bytes as u64, info.frequency);
        let new = || TopKey {
            key: key[..key.len().min(key_bytes_max(count))].to_vec(),
            memory_bytes,
            frequency,
        };
        insert(&mut self.largest, count, memory_bytes, |it| it.memory_bytes, new);
        insert(&mut self.hottest, count, frequency, |it| it.frequency, new);
    }

    fn merge(&mut self, other: Self, count: usize) {
        self.keys_count += other.keys_count;
        self.examined_count += other.examined_count;
        for it in other.largest {
            insert(&mut self.largest, count, it.memory_bytes, |it| it.memory_bytes, || it);
        }
        for it in other.hottest {
            insert(&mut self.hottest, count, it.frequency, |it| it.frequency, || it);
        }
    }
}

/// Inserts a key into the best ones, unless there are enough with a higher rank.
fn insert<R: Ord>(
    best: &mut Vec<TopKey>,
    count: usize,
    rank: R,
    rank_of: impl Fn(&TopKey) -> R,
    new: impl FnOnce() -> TopKey,
) {
    if best.len() == count && best.last().is_none_or(|last| rank_of(last) >= rank) {
        return;
    }
    let at = best.partition_point(|it| rank_of(it) >= rank);
    best.insert(at, new());
    best.truncate(count);
}

pub(super) fn put_fields(reply: &mut Encoder<'_>, fields: &Fields) {
    reply.map(fields.len());
    for (name, field) in fields {
        reply.bulk(name.as_bytes());
        match field {
            Field::Text(text) => reply.bulk(text.as_bytes()),
            Field::Number(number) => reply.unsigned(*number),
            Field::Texts(texts) => reply.bulk_array(texts),
            Field::Missing => reply.null(),
        }
    }
}

pub(super) fn put_top_keys(reply: &mut Encoder<'_>, top: &TopKeys) {
    reply.map(4);
    reply.named_numbers(&[("keys", top.keys_count), ("examined-keys", top.examined_count)]);
    for (name, keys) in [("largest", &top.largest), ("hottest", &top.hottest)] {
        reply.bulk(name.as_bytes());
        reply.array(keys.len());
        for key in keys {
            reply.map(3);
            reply.bulk(b"key");
            reply.bulk(&key.key);
            reply.named_numbers(&[
                ("memory-bytes", key.memory_bytes),
                ("frequency", key.frequency.into()),
            ]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn top(keys: &[(&str, u64, u8)]) -> TopKeys {
        let mut top = TopKeys::default();
        for &(key, memory_bytes, frequency) in keys {
            let info = KeyInfo {
                kind: "string",
                value_bytes: 0,
                memory_bytes: memory_bytes as usize,
                deadline: None,
                soft_deadline: None,
                tags_count: 0,
                idle_secs: 0,
                frequency,
            };
            top.add(key.as_bytes(), &info, 2);
        }
        top
    }

    fn names(keys: &[TopKey]) -> Vec<&str> {
        keys.iter().map(|it| std::str::from_utf8(&it.key).unwrap()).collect()
    }

    #[test]
    fn long_keys_are_truncated() {
        assert_eq!(top(&[(&"k".repeat(1 << 20), 1, 1)]).largest[0].key.len(), 4096);
        assert_eq!(key_bytes_max(1000), 256);
    }

    #[test]
    fn the_largest_and_the_most_used_keys_are_kept() {
        let mut all = top(&[("a", 10, 1), ("b", 30, 5), ("c", 20, 9), ("d", 5, 0)]);
        assert_eq!((names(&all.largest), names(&all.hottest)), (vec!["b", "c"], vec!["c", "b"]));
        all.merge(top(&[("e", 25, 7)]), 2);
        assert_eq!((names(&all.largest), names(&all.hottest)), (vec!["b", "e"], vec!["c", "e"]));
        assert_eq!(all.examined_count, 5);
    }
}
