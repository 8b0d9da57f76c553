//! Reports the reads and writes of a store to a [`HitEstimator`], which all stores of a node share.
//!
//! For a key outside the sample, a read costs an increment and a comparison, and a write costs comparisons.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use scatterhoard_ring::{Database, Slot};

use super::miniature::Order;
use super::tracked::{KeyTraits, SampledKey, SampledValue, Tags};
use super::{HitEstimator, ReadCounts};
use crate::table::bucket::{Bucket, NEVER};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::reader::{Reader, Tables};
use crate::table::slot_table::SlotTable;
use crate::{LoggedStep, Policy, Store, Tag, UnixMillis, Write, keys_of_write};

/// The estimator of a node.
#[derive(Clone, Default)]
pub struct SharedEstimator(Arc<Mutex<HitEstimator>>);

impl SharedEstimator {
    /// Locks the estimator. No store may be locked until it is released.
    pub fn lock(&self) -> MutexGuard<'_, HitEstimator> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Sampler {
    /// The highest hash of a sampled key. The estimator may have lowered it since.
    hash_max: AtomicU64,
    /// Misses, and hits.
    reads: [AtomicU64; 2],
    estimator: SharedEstimator,
    database: u8,
    /// True if keys without a deadline are never evicted, and so are left out.
    is_volatile: bool,
}

impl Sampler {
    #[inline(always)]
    fn count(&self, is_hit: bool) {
        // A locked addition would take longer than all the rest, and a node locks a store for each read.
        let count = &self.reads[usize::from(is_hit)];
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    #[inline(always)]
    fn includes(&self, hash: KeyHash) -> bool {
        hash.0 <= self.hash_max.load(Ordering::Relaxed)
    }

    fn report(&self, observe: impl FnOnce(&mut HitEstimator)) {
        let mut estimator = self.estimator.lock();
        observe(&mut estimator);
        self.hash_max.store(estimator.id_max(), Ordering::Relaxed);
    }

    /// The database changes only the lowest bits, which do not decide whether a key is sampled.
    fn id(&self, hash: KeyHash) -> u64 {
        hash.0 ^ u64::from(self.database)
    }

    fn key<'k>(&self, name: &'k [u8], hash: KeyHash) -> SampledKey<'k> {
        let slot = Slot::for_key(name).number();
        SampledKey { id: self.id(hash), name, database: self.database, slot }
    }

    /// `None`: the policy never evicts this item.
    fn value(&self, table: &SlotTable, hash: KeyHash, item: &Item) -> Option<SampledValue> {
        let deadline = item.deadline();
        if self.is_volatile && deadline.is_none() && !item.is_negative() {
            return None;
        }
        let share =
            |it: &Bucket| (size_of::<Bucket>() + it.vector_bytes()) / it.items().len().max(1);
        let meta = table.slot_meta().filter(|_| item.meta().has_tags());
        let meta_bytes = meta.map_or(0, |it| it.bytes() / table.usage().entries_count().max(1));
        Some(SampledValue {
            bytes: (item.expanded_bytes() + table.bucket_for(hash).map_or(0, share) + meta_bytes)
                as u64,
            deadline_ms: deadline.map_or(NEVER, UnixMillis::millis),
            tags: Tags::new(item.meta().tags().map(Tag::hash)),
        })
    }

    /// Reports a step that removes many keys at once.
    pub(crate) fn sample_bulk_step(&self, step: &LoggedStep<'_>) {
        let (slots, tag, prefix) = match *step {
            LoggedStep::Write(_) | LoggedStep::Receipt(_) => return,
            LoggedStep::Flush { slots } => (slots, None, None),
            LoggedStep::InvalidateTag { slots, tag } => (slots, Some(Tag::from_name(tag)), None),
            LoggedStep::InvalidatePrefix { slots, prefix, .. } => (slots, None, Some(prefix)),
        };
        let slots = slots.first().number()..=slots.last().number();
        self.estimator.lock().remove_if(|key: &KeyTraits| {
            tag.is_none_or(|tag| key.tags.may_contain(tag.hash()))
                && key.database == self.database
                && slots.contains(&key.slot)
                && prefix.is_none_or(|prefix| key.may_start_with(prefix))
        });
    }
}

impl Reader<'_> {
    /// Counts a read as a hit or a miss.
    #[inline(always)]
    pub(crate) fn count_read(&self, key: &[u8], hash: KeyHash, found: Option<&Item>) {
        if let Some(sampler) = self.sampler {
            sampler.count(found.is_some());
            if sampler.includes(hash) {
                self.sample_read(sampler, key, hash, found);
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn sample_read(&self, sampler: &Sampler, key: &[u8], hash: KeyHash, found: Option<&Item>) {
        // After a write of the same job, the outcome is the same with any memory. That write is reported later.
        if matches!(self.tables, Tables::Overlay(overlay, _) if overlay.table_of(key).is_some()) {
            return;
        }
        let value = found.and_then(|item| sampler.value(self.table(key), hash, item));
        sampler.report(|estimator| match (found, &value) {
            (Some(_), None) => estimator.remove(sampler.id(hash)),
            _ => estimator.read(sampler.key(key, hash), value.as_ref(), self.now.millis()),
        });
    }

    /// Reports a use that is no read.
    #[inline]
    pub(crate) fn sample_touch(&self, hash: KeyHash) {
        if let Some(sampler) = self.sampler.filter(|it| it.includes(hash)) {
            sampler.report(|estimator| estimator.touch(sampler.id(hash), self.now.millis()));
        }
    }
}

impl Store {
    /// Reports further reads and writes to an estimator. Only a leader sees both.
    pub fn start_sampling(
        &mut self,
        estimator: &SharedEstimator,
        database: Database,
        policy: Policy,
    ) {
        let mut locked = estimator.lock();
        locked.set_order(match policy {
            Policy::AllKeysLfu | Policy::VolatileLfu => Order::Frequency,
            Policy::AllKeysRandom | Policy::VolatileRandom => Order::Random,
            Policy::VolatileTtl => Order::Deadline,
            Policy::AllKeysAdaptive => Order::Adaptive,
            _ => Order::Recency,
        });
        self.sampler = Some(Box::new(Sampler {
            hash_max: AtomicU64::new(locked.id_max()),
            reads: Default::default(),
            estimator: estimator.clone(),
            database: database.number(),
            is_volatile: policy.is_volatile(),
        }));
    }

    /// Ends [`Self::start_sampling`], and returns the reads since then.
    pub fn stop_sampling(&mut self) -> ReadCounts {
        let reads = self.sampler.take().map(|sampler| sampler.reads).unwrap_or_default();
        let [misses, hits] = reads.map(AtomicU64::into_inner);
        ReadCounts { hits, misses }
    }

    /// Reports a write that was applied to the slot at this index. `hash_min` is the lowest hash of its keys.
    #[inline]
    pub(crate) fn sample_write(&self, at: usize, write: &Write<'_>, hash_min: KeyHash) {
        let Some(sampler) = &self.sampler else { return };
        let is_read = matches!(write, Write::AcquireLease { .. } | Write::GetExpire { .. });
        if is_read || sampler.includes(hash_min) {
            self.sample_keys(sampler, &self.slots[at], write);
        }
    }

    #[cold]
    #[inline(never)]
    fn sample_keys(&self, sampler: &Sampler, table: &SlotTable, write: &Write<'_>) {
        if matches!(write, Write::Evict { .. } | Write::ReleaseLease { .. }) {
            return;
        }
        let reader = self.reader(Tables::Slot(table), self.stamp);
        for key in keys_of_write(write) {
            let hash = table.hash_of(key);
            let find = || table.find(hash, key).filter(|item| table.is_live(item, self.stamp));
            let is_written = match write {
                Write::AcquireLease { .. } => {
                    reader.count_read(key, hash, find());
                    false
                }
                Write::GetExpire { .. } => {
                    reader.count_read(key, hash, find());
                    find().is_some()
                }
                _ => true,
            };
            if is_written && sampler.includes(hash) {
                // A key that is missing now may have been evicted before. With more memory, the write would remove it.
                sampler.report(|estimator| {
                    match find().and_then(|it| sampler.value(table, hash, it)) {
                        Some(value) => {
                            estimator.write(sampler.key(key, hash), &value, self.stamp.millis())
                        }
                        None => estimator.remove(sampler.id(hash)),
                    }
                });
            }
        }
    }
}
