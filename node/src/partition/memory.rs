//! Memory limit (`maxmemory`): accounts for the memory of the replicas on this node.
//!
//! The limit applies to the whole node: a partition may use all memory that the others do not use. If it is
//! exceeded, each partition gets a share of the excess in proportion to its size. Only leaders evict, so every replica
//! reports its share to its leader with each append response ([`MemoryPressure`]). [`super::eviction`] decides which
//! keys are cold enough.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use scatterhoard_cluster::{MemoryAdvert, View};
use scatterhoard_replication::MemoryPressure;
use scatterhoard_store::{PENDING_BUCKET_BYTES_MAX, Policy, Store, Usage};
use tokio::sync::Notify;

use crate::config::RuntimeConfig;

/// Lower bound of the memory that expired and invalidated keys may use; otherwise it is a tenth of
/// `maxmemory` (see `sweeper.rs`).
const RECLAIMABLE_BYTES_MIN: u64 = 10 << 20;

/// A lower limit is always exceeded, even without keys. Redis counts its own memory, so that `maxmemory 1` is the
/// usual way to reject all writes that need memory.
const LIMIT_BYTES_MIN: u64 = 64;

/// The savings of a smaller replica count as if it had this size.
const SMALL_REPLICA_BYTES: usize = 256 << 10;

/// Protected writes may exceed the limit by this part of it while other partitions cannot evict, as in a failover.
const STALLED_EXCESS_PARTS: u64 = 4;

/// Memory used by the replicas on this node.
pub(crate) struct NodeMemory {
    settings: Arc<RuntimeConfig>,
    used_bytes: AtomicU64,
    /// The part of `used_bytes` in protected databases.
    protected_bytes: AtomicU64,
    /// Pending writes to databases. Not part of `used_bytes`.
    pending_bytes: AtomicU64,
    /// Keys that a volatile policy may evict.
    volatile_count: AtomicU64,
    /// Replicas with expired or invalidated keys that are not freed yet.
    reclaiming_count: AtomicU64,
    /// See [`MemoryAdvert::saved_percent`].
    saved_percent: AtomicU64,
    saved_bytes: AtomicU64,
    /// True if any member may have compressed strings.
    has_compression: AtomicBool,
    /// True while no partition evicts for this node.
    pub(super) is_stalled: AtomicBool,
    /// True while all cold keys are in replicas that are still being added.
    pub(super) awaits_snapshots: AtomicBool,
    /// Wakes the task for eviction.
    pub(super) over_limit: Notify,
}

/// Memory use of one replica. It is subtracted from the total on drop.
pub(crate) struct ReplicaMemory {
    memory: Arc<NodeMemory>,
    is_protected: AtomicBool,
    used_bytes: AtomicU64,
    protected_bytes: AtomicU64,
    pending_bytes: AtomicU64,
    volatile_count: AtomicU64,
    reclaiming_count: AtomicU64,
}

impl NodeMemory {
    pub(crate) fn new(settings: Arc<RuntimeConfig>) -> Self {
        Self {
            settings,
            used_bytes: AtomicU64::new(0),
            protected_bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            volatile_count: AtomicU64::new(0),
            reclaiming_count: AtomicU64::new(0),
            saved_percent: AtomicU64::new(0),
            saved_bytes: AtomicU64::new(0),
            has_compression: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            awaits_snapshots: AtomicBool::new(false),
            over_limit: Notify::new(),
        }
    }

    /// Bytes by which this node exceeds its limit.
    pub(super) fn excess_bytes(&self) -> u64 {
        match self.settings.maxmemory() {
            0 => 0,
            limit => self.used_bytes().saturating_sub(limit),
        }
    }

    /// Starts eviction if this node exceeds its limit.
    pub(crate) fn check_limit(&self) {
        if self.excess_bytes() > 0 {
            self.over_limit.notify_one();
        }
    }

    /// Bytes of keys and values of all replicas here, with their histories of evicted keys.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// The part of [`Self::used_bytes`] in protected databases.
    pub(crate) fn protected_bytes(&self) -> u64 {
        self.protected_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of pending writes to databases of all replicas here.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Ordering::Relaxed)
    }

    /// Creates the accounting of a new replica.
    pub(crate) fn add_replica(self: &Arc<Self>) -> ReplicaMemory {
        ReplicaMemory {
            memory: Arc::clone(self),
            is_protected: AtomicBool::new(false),
            used_bytes: AtomicU64::new(0),
            protected_bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            volatile_count: AtomicU64::new(0),
            reclaiming_count: AtomicU64::new(0),
        }
    }

    /// Memory use and limit, for the node metadata. Rounded up, so that gossip does not carry every change.
    pub(crate) fn metadata(&self) -> MemoryAdvert {
        let limit_bytes = self.settings.maxmemory();
        let step = advert_step_bytes(limit_bytes);
        // Below the limit, a volatile policy needs no key with a deadline yet: new replicas may bring some.
        let has_room = self.used_bytes() < limit_bytes && !self.settings.refuses_when_full();
        MemoryAdvert {
            used_bytes: self.used_bytes().next_multiple_of(step),
            limit_bytes,
            evicts: has_room || self.can_evict(),
            compression: self.settings.compression() as u8,
            saved_percent: self.saved_percent.load(Ordering::Relaxed),
            saved_bytes: self.saved_bytes.load(Ordering::Relaxed).next_multiple_of(step),
            protected_bytes: self.protected_bytes() / step * step,
            policy: None,
        }
    }

    /// Records the gain of compression in the local replicas, and if any member has one.
    pub(crate) fn observe_compression(&self, replicas: impl Iterator<Item = Usage>, view: &View) {
        let (mut percent_max, mut all_bytes) = (0, 0);
        for usage in replicas {
            let bytes = usage.expanded_bytes().saturating_sub(usage.bytes);
            percent_max = percent_max.max(100 * bytes / usage.bytes.max(SMALL_REPLICA_BYTES));
            all_bytes += bytes;
        }
        self.saved_percent.store(percent_max.next_multiple_of(10) as u64, Ordering::Relaxed);
        self.saved_bytes.store(all_bytes as u64, Ordering::Relaxed);
        let mut members = view.alive.values().map(|it| it.meta.memory).chain([self.metadata()]);
        self.has_compression.store(members.any(MemoryAdvert::has_compression), Ordering::Relaxed);
    }

    /// Returns true if a write may have to expand values on some replica.
    #[inline]
    pub(crate) fn has_compression(&self) -> bool {
        self.has_compression.load(Ordering::Relaxed)
    }

    /// Bytes that expired and invalidated keys may use until they are freed. No write is rejected because of
    /// them.
    fn reclaimable_bytes(&self) -> u64 {
        match self.reclaiming_count.load(Ordering::Relaxed) {
            0 => 0,
            _ => (self.settings.maxmemory() / 10).max(RECLAIMABLE_BYTES_MIN),
        }
    }

    /// Returns true if this node rejects writes that need memory.
    pub(crate) fn is_full(&self) -> bool {
        match self.settings.maxmemory() {
            0 => false,
            1..LIMIT_BYTES_MIN => true,
            limit => {
                self.used_bytes().saturating_sub(limit) > self.reclaimable_bytes()
                    && !self.can_evict()
            }
        }
    }

    /// Returns true if protected keys have grown far into the memory of partitions that do not evict. The writes of other
    /// databases evict their own keys then.
    fn is_overrun(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
            && self.excess_bytes().min(self.protected_bytes())
                > self.settings.maxmemory() / STALLED_EXCESS_PARTS
    }

    /// Returns true if the protected databases alone exceed the limit.
    pub(crate) fn is_full_of_protected_keys(&self) -> bool {
        (1..self.protected_bytes()).contains(&self.settings.maxmemory())
    }

    /// Returns true if evictions can make room on this node.
    pub(crate) fn can_evict(&self) -> bool {
        let policy = self.settings.policy();
        policy != Policy::NoEviction
            && !self.is_full_of_protected_keys()
            && !self.is_overrun()
            && (!policy.is_volatile() || self.volatile_count.load(Ordering::Relaxed) > 0)
    }
}

impl ReplicaMemory {
    /// Records the memory use of the replica. Called with its store locked, after each change.
    #[inline(always)]
    pub(crate) fn update(&self, store: &Store) {
        let usage = store.usage();
        let volatile_count = usage.expires_count + usage.negatives_count;
        let used_bytes = store.bytes() + store.history_bytes() - store.uncounted_bytes();
        update_with_total(&self.used_bytes, &self.memory.used_bytes, used_bytes);
        update_with_total(
            &self.pending_bytes,
            &self.memory.pending_bytes,
            usage.pending_bytes as u64,
        );
        if self.is_protected.load(Ordering::Relaxed) {
            update_with_total(&self.protected_bytes, &self.memory.protected_bytes, used_bytes);
        } else {
            update_with_total(
                &self.volatile_count,
                &self.memory.volatile_count,
                volatile_count as u64,
            );
        }
        let is_reclaiming = u64::from(store.may_reclaim());
        update_with_total(&self.reclaiming_count, &self.memory.reclaiming_count, is_reclaiming);
        self.memory.check_limit();
    }

    /// As [`Self::update`], after the store has adjusted to the eviction policy of the node.
    #[inline]
    pub(crate) fn follow_policy(&self, store: &mut Store) {
        store.follow_policy(self.settings().policy());
        self.update(store);
    }

    /// As [`Self::follow_policy`], and records if the database is protected from eviction.
    pub(crate) fn follow_protection(&self, store: &mut Store, is_protected: bool) {
        if self.is_protected.swap(is_protected, Ordering::Relaxed) != is_protected {
            update_with_total(&self.protected_bytes, &self.memory.protected_bytes, 0);
            update_with_total(&self.volatile_count, &self.memory.volatile_count, 0);
        }
        self.follow_policy(store);
    }

    /// The settings of the node.
    pub(crate) fn settings(&self) -> &RuntimeConfig {
        &self.memory.settings
    }

    /// Returns true if the pending writes on this node use up their memory.
    pub(crate) fn is_pending_full(&self) -> bool {
        self.memory.pending_bytes() >= self.memory.settings.pending_max()
    }

    /// Memory limit of a bucket of pending writes.
    pub(crate) fn pending_bucket_bytes_max(&self) -> u32 {
        if self.is_pending_full() { 0 } else { PENDING_BUCKET_BYTES_MAX }
    }

    /// Returns true if the node lacks memory, and evictions can free it before a snapshot ends.
    pub(crate) fn is_making_room(&self) -> bool {
        self.memory.excess_bytes() > 0
            && !self.memory.is_full()
            && !self.memory.awaits_snapshots.load(Ordering::Relaxed)
    }

    /// This replica's share of the memory excess of the node.
    pub(crate) fn pressure(&self) -> MemoryPressure {
        let limit = self.memory.settings.maxmemory();
        let used = self.memory.used_bytes();
        if limit == 0 || used <= limit {
            return MemoryPressure { excess_bytes: 0, is_full: self.memory.is_full() };
        }
        let own = self.used_bytes.load(Ordering::Relaxed);
        let evictable = used.saturating_sub(self.memory.protected_bytes()).max(own).max(1);
        let excess = u128::from(used - limit) * u128::from(own) / u128::from(evictable);
        MemoryPressure {
            excess_bytes: u64::try_from(excess).unwrap_or(u64::MAX).max(1),
            is_full: self.memory.is_full(),
        }
    }
}

impl Drop for ReplicaMemory {
    fn drop(&mut self) {
        update_with_total(&self.used_bytes, &self.memory.used_bytes, 0);
        update_with_total(&self.protected_bytes, &self.memory.protected_bytes, 0);
        update_with_total(&self.pending_bytes, &self.memory.pending_bytes, 0);
        update_with_total(&self.volatile_count, &self.memory.volatile_count, 0);
        update_with_total(&self.reclaiming_count, &self.memory.reclaiming_count, 0);
    }
}

/// The precision of the sizes that a node with this limit gossips.
pub(super) fn advert_step_bytes(limit_bytes: u64) -> u64 {
    (limit_bytes / 64).max(1 << 20)
}

/// Sets a part, and changes the total by the difference. Each part has one writer at a time.
fn update_with_total(part: &AtomicU64, total: &AtomicU64, now: u64) {
    let before = part.load(Ordering::Relaxed);
    if before != now {
        part.store(now, Ordering::Relaxed);
        total.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }
}
