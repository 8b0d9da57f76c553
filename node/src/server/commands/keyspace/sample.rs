//! `HOARD.SAMPLE`: random keys of a database, from which `hoard keys` estimates its contents.
//!
//! Each key has the same chance, also if a hash tag puts most keys into one slot. A part of a scan would not.

use scatterhoard_resp::Encoder;
use scatterhoard_store::{Cursor, KeyInfo, Store};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::partition::{PAGE_KEYS_MAX, read};
use super::{KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::partition::Partition;
use crate::server::context::ServerContext;

/// Length at which keys are truncated. The rest has no prefix that many keys share.
const KEY_BYTES_MAX: usize = 128;

/// Number of keys that are drawn while a store is locked: a few hundred microseconds.
const DRAWN_COUNT_MAX: u64 = 512;

/// The part of the keys that a sample has: `count` of `total`, or all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) count: u32,
    pub(super) total: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) keys_count: u64,
    /// The keys that were evicted from the replicas of the present leaders.
    pub(super) evicted_count: u64,
    pub(super) keys: Vec<SampledKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SampledKey {
    pub(super) key: Vec<u8>,
    pub(super) memory_bytes: u64,
    pub(super) has_deadline: bool,
}

impl Share {
    fn is_complete(self) -> bool {
        self.total <= self.count.into()
    }
}

impl SampledKey {
    fn new(key: &[u8], info: &KeyInfo) -> Self {
        Self {
            key: key[..key.len().min(KEY_BYTES_MAX)].to_vec(),
            memory_bytes: info.memory_bytes as u64,
            has_deadline: info.deadline.is_some(),
        }
    }
}

impl KeyspaceClient {
    /// Appends about `count` keys of all partitions that this command covers.
    pub(super) async fn put_sample(
        &self,
        count: u32,
        reply: &mut Encoder<'_>,
    ) -> Result<(), KeyspaceError> {
        let total = self.counts().await?.iter().map(|(_, count)| count).sum();
        let share = Share { count, total };
        let mut sample = Sample::default();
        for (_, part) in self.replies_to(KeyspaceRequest::Sample(share)).await? {
            let KeyspaceReply::Sample(part) = part else { return Err(KeyspaceError::NotDone) };
            sample.keys_count += part.keys_count;
            sample.evicted_count += part.evicted_count;
            sample.keys.extend(part.keys);
        }
        reply.map(4);
        reply.named_numbers(&[
            ("keys", sample.keys_count),
            ("evicted-keys", sample.evicted_count),
            ("complete", share.is_complete().into()),
        ]);
        reply.bulk(b"sample");
        reply.array(sample.keys.len());
        for it in &sample.keys {
            reply.array(3);
            reply.bulk(&it.key);
            reply.unsigned(it.memory_bytes);
            reply.unsigned(it.has_deadline.into());
        }
        Ok(())
    }
}

/// The sample of one partition, in slices.
pub(super) async fn sample(
    core: &ServerContext,
    partition: &Partition,
    deadline: Instant,
    share: Share,
) -> Result<Sample, KeyspaceError> {
    let totals = |store: &Store, _| Sample {
        keys_count: store.keys_count() as u64,
        evicted_count: store.evicted_count(),
        keys: Vec::new(),
    };
    let mut sample = read(partition, deadline, totals).await?;
    if share.is_complete() {
        sample.keys = all_keys(partition, deadline, share.count as usize).await?;
        return Ok(sample);
    }
    // Rounded at random, so that small partitions have their chance.
    let expected = sample.keys_count * u64::from(share.count);
    let rounded = expected.saturating_add(core.shared.rng.next_u64() % share.total) / share.total;
    let mut left = rounded.min(share.count.into());
    while left > 0 {
        let count = left.min(DRAWN_COUNT_MAX);
        let draw = |store: &Store, now| {
            let mut keys = Vec::new();
            let random = &mut || core.shared.rng.next_u64();
            store.draw_keys(count as usize, random, now, |key, info| {
                keys.push(SampledKey::new(key, &info));
            });
            keys
        };
        sample.keys.extend(read(partition, deadline, draw).await?);
        left -= count;
        tokio::task::yield_now().await;
    }
    Ok(sample)
}

/// All keys of a partition, unless it has grown beyond `count_max` meanwhile.
async fn all_keys(
    partition: &Partition,
    deadline: Instant,
    count_max: usize,
) -> Result<Vec<SampledKey>, KeyspaceError> {
    let mut all = Vec::new();
    let mut cursor = Cursor::START;
    while all.len() < count_max {
        let page = |store: &Store, now| {
            let mut keys = Vec::new();
            let next = store.visit_keys(cursor, PAGE_KEYS_MAX as usize, now, |key, info| {
                keys.push(SampledKey::new(key, &info));
            });
            (keys, next)
        };
        let (keys, next) = read(partition, deadline, page).await?;
        all.extend(keys);
        cursor = next;
        if cursor == Cursor::START {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(all)
}
