//! Hit and miss counters. They are updated for every read, so threads must not share their cache lines.

use std::cell::Cell;
use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use scatterhoard_store::{Read, Reply, keys_of_read};

/// More than the number of threads on most machines. Additional threads share a shard.
const SHARDS_COUNT: usize = 16;

/// The keys that reads have found and missed. As in Redis, a key without the requested element is a hit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lookups {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl Lookups {
    pub(crate) const NONE: Self = Self { hits: 0, misses: 0 };

    /// Those of a read. Calls `exists` only if the reply does not show which keys exist.
    #[inline]
    pub(crate) fn of(read: &Read<'_>, reply: &Reply<'_>, exists: impl Fn(&[u8]) -> bool) -> Self {
        match (read, reply) {
            (Read::Get { .. } | Read::GetMany { .. }, _) => Self::of_values(reply),
            (Read::Exists { keys } | Read::Touch { keys }, Reply::Int(count)) => {
                Self::among(keys.len(), *count as usize)
            }
            (Read::Collection { .. }, Reply::Bulk(_) | Reply::Double(_) | Reply::Int(1..)) => {
                Self::among(1, 1)
            }
            _ => Self::of_keys(read, exists),
        }
    }

    /// Those of the `GET` or `MGET` with this reply.
    #[inline]
    pub(crate) fn of_values(reply: &Reply<'_>) -> Self {
        let is_hit = |it: &&Reply<'_>| !matches!(it, Reply::Nil);
        match reply {
            Reply::Array(values) => Self::among(values.len(), values.iter().filter(is_hit).count()),
            _ => Self::among(1, is_hit(&reply).into()),
        }
    }

    /// Those of a read without a reply.
    #[inline(never)]
    pub(crate) fn of_keys(read: &Read<'_>, exists: impl Fn(&[u8]) -> bool) -> Self {
        let mut lookups = Self::NONE;
        if !matches!(read, Read::Pending { .. }) {
            keys_of_read(read).for_each(|key| lookups += Self::among(1, exists(key).into()));
        }
        lookups
    }

    fn among(keys_count: usize, hits: usize) -> Self {
        Self { hits: hits as u64, misses: keys_count.saturating_sub(hits) as u64 }
    }
}

impl AddAssign for Lookups {
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
    }
}

#[derive(Default)]
pub(super) struct KeyspaceStats {
    shards: [Shard; SHARDS_COUNT],
}

/// Aligned to two cache lines of its own, because processors fetch them in pairs.
#[derive(Default)]
#[repr(align(128))]
struct Shard {
    hits: AtomicU64,
    misses: AtomicU64,
}

static THREADS_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: Cell<usize> =
        Cell::new(THREADS_COUNT.fetch_add(1, Ordering::Relaxed) % SHARDS_COUNT);
}

impl KeyspaceStats {
    pub(super) fn count(&self, hits: u64, misses: u64) {
        let shard = &self.shards[SHARD.get()];
        if hits > 0 {
            shard.hits.fetch_add(hits, Ordering::Relaxed);
        }
        if misses > 0 {
            shard.misses.fetch_add(misses, Ordering::Relaxed);
        }
    }

    pub(super) fn hits(&self) -> u64 {
        self.shards.iter().map(|shard| shard.hits.load(Ordering::Relaxed)).sum()
    }

    pub(super) fn misses(&self) -> u64 {
        self.shards.iter().map(|shard| shard.misses.load(Ordering::Relaxed)).sum()
    }

    pub(super) fn reset(&self) {
        for shard in &self.shards {
            shard.hits.store(0, Ordering::Relaxed);
            shard.misses.store(0, Ordering::Relaxed);
        }
    }
}
