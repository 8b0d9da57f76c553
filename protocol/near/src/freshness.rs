//! Freshness of one partition's cached values at a subscriber. Shared by all threads that load and serve.
//!
//! All state only increases: the change counters, and the time until which cached values may be served. A
//! cached value is stored with the counters from before its load began ([`Validator`]). As long as they are
//! the same, no change was reported. So storing and removing cached values needs no synchronization: a value
//! that is stored after its invalidation arrived is never served, and removing invalid values only frees
//! memory.
//!
//! **Memory orderings.** Two orders are required.
//! - *A thread that sees a proof also sees the changes that it covers.* The thread that receives the
//!   invalidations counts changes (relaxed) before it raises `serve_until` (release); `may_serve` loads
//!   `serve_until` first (acquire) and the counters after it. `serve_until` is raised by read-modify-write
//!   only, so that a later proof by another thread continues the release sequence of the earlier one.
//! - *The counters of a ticket never include an invalidation of the value that it will load.* A ticket reads
//!   the counters (relaxed) before the load is sent. An invalidation of that value is sent by a leader that
//!   has already received the load. So it is counted afterwards, ordered by the channels and sockets in
//!   between, and an atomic load cannot see a write that happens after it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use scatterhoard_slots::{Slot, SlotRange};

use crate::MonotonicNanos;

/// Identifies a key in counters and between nodes. If two keys have the same hash, this costs an extra load
/// at times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The hash of a key: XXH3, 64 bits. Leader and subscriber must use the same seed.
    #[must_use]
    pub fn from_key(key: &[u8], seed: u64) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed))
    }

    /// Creates a hash from its bits.
    #[must_use]
    pub const fn new(bits: u64) -> Self {
        Self(bits)
    }

    /// The bits of the hash.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }
}

/// Change counters by key hash and by slot, for any number of partitions. Keys that share a counter
/// invalidate each other, so there should be a few times as many counters as cached values.
///
/// Several partitions may share the counters. If a slot moves from one partition to another, validators of
/// the first are also correct for the second, provided that the slot was
/// [invalidated](PartitionFreshness::invalidate_slot) in between.
#[derive(Debug)]
pub struct ChangeCounters {
    key_changes: Box<[AtomicU64]>,
    shift: u32,
    slot_changes: Box<[AtomicU64]>,
}

impl ChangeCounters {
    /// Maximum number of counters, as a power of two: 512 MiB.
    pub const BITS_MAX: u32 = 26;

    /// Creates 2 to the power of `bits` counters of 8 bytes, and one for each slot, 128 KiB in all. `bits` is
    /// clamped to `[1, 26]`.
    #[must_use]
    pub fn new(bits: u32) -> Self {
        let bits = bits.clamp(1, Self::BITS_MAX);
        let slot_changes = new_counters(usize::from(Slot::COUNT));
        Self { key_changes: new_counters(1 << bits), shift: u64::BITS - bits, slot_changes }
    }

    /// Uses the high bits, because hash tables in the caches tend to use the low ones.
    fn counter_index(&self, key: KeyHash) -> u32 {
        u32::try_from(key.0 >> self.shift).expect("there are at most 2^26 cells")
    }
}

/// Freshness state of one partition at a subscriber: the changes, and the time until which cached values may
/// be served.
///
/// Exists once per partition, as long as there are cached values of its keys. Only one [`crate::FreshnessProver`]
/// updates it at a time.
#[derive(Debug)]
pub struct PartitionFreshness {
    /// The first slot in the high half, and the number of slots in the low half.
    slots: AtomicU32,
    counters: Arc<ChangeCounters>,
    serve_until: AtomicU64,
}

/// Permission to store the result of a load. Created before the load is sent.
#[derive(Clone, Copy, Debug)]
pub struct LoadTicket {
    sent: MonotonicNanos,
    slot: Slot,
    counter_index: u32,
    slot_changes: u64,
    key_changes: u64,
}

/// Stored with a cached value; determines if the value may be served.
#[derive(Clone, Copy, Debug)]
pub struct Validator {
    expires: MonotonicNanos,
    slot: Slot,
    counter_index: u32,
    slot_changes: u64,
    key_changes: u64,
}

impl PartitionFreshness {
    /// Creates the state for the partition with these slots. Nothing may be served yet.
    #[must_use]
    pub fn new(slots: SlotRange, cells: Arc<ChangeCounters>) -> Self {
        Self { slots: AtomicU32::new(pack(slots)), counters: cells, serve_until: AtomicU64::new(0) }
    }

    /// Reuses the state for another partition, after a reshape has replaced its own. Only for the thread that updates it.
    pub fn reassign(&self, slots: SlotRange) {
        self.reset();
        self.slots.store(pack(slots), Ordering::Relaxed);
        self.reset();
    }

    /// The numbers of its slots.
    fn slot_numbers(&self) -> std::ops::Range<u16> {
        let packed = self.slots.load(Ordering::Relaxed);
        let (first, count) = ((packed >> u16::BITS) as u16, packed as u16);
        first..first + count
    }

    /// Begins a load of a key, immediately before it is sent; `None` if the slot is not in this partition.
    ///
    /// The load request must also register the key for invalidations.
    #[must_use]
    pub fn begin_load(&self, slot: Slot, key: KeyHash, now: MonotonicNanos) -> Option<LoadTicket> {
        let cell = self.counters.counter_index(key);
        let (slot_changes, cell_changes) = self.change_counts(slot, cell)?;
        Some(LoadTicket {
            sent: now,
            slot,
            counter_index: cell,
            slot_changes,
            key_changes: cell_changes,
        })
    }

    /// Completes a load. Returns the validator to store with the value, or `None` if the value may already be
    /// stale.
    ///
    /// `lives_for` is the remaining TTL of the entry at the leader, `None` if it does not expire. It is
    /// counted from the time when the request was sent, which is before the leader read the entry.
    #[must_use]
    pub fn complete_load(
        &self,
        ticket: LoadTicket,
        lives_for: Option<Duration>,
    ) -> Option<Validator> {
        let LoadTicket {
            slot, counter_index: cell, slot_changes, key_changes: cell_changes, ..
        } = ticket;
        let expires = lives_for.map_or(MonotonicNanos::NEVER, |rest| ticket.deadline(rest));
        let unchanged = self.change_counts(slot, cell) == Some((slot_changes, cell_changes));
        unchanged.then_some(Validator {
            expires,
            slot,
            counter_index: cell,
            slot_changes,
            key_changes: cell_changes,
        })
    }

    /// Returns true if a cached value may be served. Must be called *after* the value was found, with a `now`
    /// from after the caller's request. Three atomic loads, no lock, no allocation, from any thread.
    ///
    /// A value that may not be served now may be served after the next proof, unless [`Self::is_dead`].
    #[must_use]
    pub fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        let serve_until = self.serve_until.load(Ordering::Acquire);
        now.nanos() < serve_until && !self.is_dead(validator, now)
    }

    /// Returns true if a cached value can be removed: it has expired or changed, or the state was reset since
    /// its load began.
    #[must_use]
    pub fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        now >= validator.expires
            || self.change_counts(validator.slot, validator.counter_index)
                != Some((validator.slot_changes, validator.key_changes))
    }

    /// Reports a changed key: invalidates its cached values and loads, and those of keys that share its
    /// counter.
    pub fn invalidate_key(&self, key: KeyHash) {
        let cell = self.counters.counter_index(key) as usize;
        self.counters.key_changes[cell].fetch_add(1, Ordering::Relaxed);
    }

    /// Reports that any key of a slot may have changed: invalidates all its cached values and loads. Slots of
    /// other partitions are ignored.
    pub fn invalidate_slot(&self, slot: Slot) {
        if let Some(changes) = self.slot_counter(slot) {
            changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reports that everything may have changed: invalidates all cached values and loads of the partition.
    ///
    /// `serve_until` stays as it is: it comes from probes that were sent before, so it is at most the bound
    /// later than the start of any later load.
    pub fn reset(&self) {
        for slot in self.slot_numbers().filter_map(Slot::new) {
            self.invalidate_slot(slot);
        }
    }

    /// Extends the serving time. All changes acknowledged before `until` minus the bound must be counted
    /// here.
    pub(crate) fn extend_serve_until(&self, until: MonotonicNanos) {
        self.serve_until.fetch_max(until.nanos(), Ordering::Release);
    }

    fn change_counts(&self, slot: Slot, cell: u32) -> Option<(u64, u64)> {
        let of_slot = self.slot_counter(slot)?;
        let of_cell = self.counters.key_changes.get(cell as usize)?;
        Some((of_slot.load(Ordering::Relaxed), of_cell.load(Ordering::Relaxed)))
    }

    /// The counter of a slot; `None` if the slot is not in this partition.
    fn slot_counter(&self, slot: Slot) -> Option<&AtomicU64> {
        let mine = self.slot_numbers().contains(&slot.number());
        mine.then(|| self.counters.slot_changes.get(usize::from(slot.number()))).flatten()
    }
}

impl LoadTicket {
    /// Converts a remaining time at the leader into a local time. Counted from when the request was sent, so
    /// it is never too late.
    #[must_use]
    pub fn deadline(&self, rest: Duration) -> MonotonicNanos {
        self.sent.after(rest)
    }
}

impl Validator {
    /// The slot of the key; determines the partition whose state must be checked.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// Expiry time of the cached value; [`MonotonicNanos::NEVER`] if it does not expire.
    #[must_use]
    pub fn expires(&self) -> MonotonicNanos {
        self.expires
    }

    /// A number that is the same for all values of a key, and seldom for two keys.
    #[inline]
    pub(crate) fn fingerprint(&self) -> u64 {
        u64::from(self.counter_index) << u16::BITS | u64::from(self.slot.number())
    }
}

fn pack(slots: SlotRange) -> u32 {
    u32::from(slots.first().number()) << u16::BITS | u32::from(slots.len())
}

fn new_counters(count: usize) -> Box<[AtomicU64]> {
    (0..count).map(|_| AtomicU64::new(0)).collect()
}
