//! Storage of cached values, with a memory limit. It does not decide about freshness.

use std::sync::Arc;

use bytes::Bytes;
use moka::sync::Cache;
use scatterhoard_near::Validator;

use super::poller::CachedPartition;

/// Overhead of a cached value besides its key and value: two reference-counted pointers, the validator, and
/// moka's entry.
const EXTRA_BYTES: usize = 320;

/// A value uses at most this share of the near cache, and at most [`VALUE_BYTES_MAX`].
const VALUE_SHARE: u64 = 16;

/// Larger values are not cached: the saving is small compared to their memory, and a load waits for all of
/// its values.
const VALUE_BYTES_MAX: u64 = 1 << 20;

/// State of a key when it was loaded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CachedValue {
    /// A string.
    Value(Box<[u8]>),
    /// The key does not exist.
    Absent,
    /// Not cacheable: the key is read from its leader each time.
    Uncacheable,
}

/// An entry of the near cache.
pub(super) struct CacheEntry {
    pub(super) value: Arc<CachedValue>,
    pub(super) validator: Validator,
    /// The partition of the key.
    pub(super) partition: Arc<CachedPartition>,
}

/// All cached values of a node.
pub(super) struct CacheStore {
    by_key: Cache<Bytes, Arc<CacheEntry>>,
    value_bytes_max: u32,
}

impl CachedValue {
    /// Bytes of the value.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Absent | Self::Uncacheable => 0,
        }
    }
}

impl CacheStore {
    pub(super) fn new(bytes_max: u64) -> Self {
        let weigh = |key: &Bytes, copy: &Arc<CacheEntry>| {
            let bytes = key.len() + copy.value.bytes() + EXTRA_BYTES;
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let by_key = Cache::builder().max_capacity(bytes_max).weigher(weigh).build();
        let value_bytes_max = (bytes_max / VALUE_SHARE).clamp(1, VALUE_BYTES_MAX);
        let value_bytes_max = u32::try_from(value_bytes_max).expect("values are limited to 1 MiB");
        Self { by_key, value_bytes_max }
    }

    /// Size of the largest value that is cached.
    pub(super) fn value_bytes_max(&self) -> u32 {
        self.value_bytes_max
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Arc<CacheEntry>> {
        self.by_key.get(key)
    }

    pub(super) fn insert(&self, key: Bytes, copy: CacheEntry) {
        self.by_key.insert(key, Arc::new(copy));
    }

    pub(super) fn count(&self) -> u64 {
        self.by_key.entry_count()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_key.weighted_size()
    }
}
