//! Read access to a store, an overlay or copies: finds the items of keys, and records their use.

use std::sync::atomic::{AtomicU64, Ordering};

use scatterhoard_ring::{Slot, SlotRange};

use crate::compression::schedule::Schedule;
use crate::observe::hit_ratio::sampler::Sampler;
use crate::observe::uses::KnownUses;
use crate::operation::limits::Limits;
use crate::operation::lookup::Lookup;
use crate::table::access::{Counting, nonce};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::slot_table::SlotTable;
use crate::{LookupMode, Overlay, Read, Reply, Store, Tag, UnixMillis, ValueType};

impl Store {
    /// Executes a read on one slot of this store at this time. The reply borrows the values.
    ///
    /// A read that uses a value records the use, for eviction.
    #[must_use]
    pub fn read(&self, slot: Slot, read: &Read<'_>, now: UnixMillis) -> Reply<'_> {
        self.reader(Tables::Slot(self.slot_table(slot)), now).read(read)
    }

    /// As [`Self::read`], for keys in any slots of this store.
    #[must_use]
    pub fn read_across_slots(&self, read: &Read<'_>, now: UnixMillis) -> Reply<'_> {
        self.reader(Tables::Store(self), now).read(read)
    }

    pub(crate) fn reader<'s>(&'s self, tables: Tables<'s>, now: UnixMillis) -> Reader<'s> {
        let draws_count = Some(&self.draws_count);
        let Self { seed, value_bytes_max, .. } = *self;
        let touches = self.touches.load(Ordering::Relaxed);
        let (limits, counting) = (Limits::Raised, self.counting());
        Reader {
            tables,
            seed,
            now,
            value_bytes_max,
            limits,
            draws_count,
            touches,
            uses: Some(&self.uses),
            counting,
            sampler: self.sampler.as_deref(),
            compression: self.compression.as_deref(),
        }
    }

    pub(crate) fn counting(&self) -> Counting {
        if self.adaptive.is_some() { Counting::Hits } else { Counting::Frequency }
    }

    /// Runs reads. If `no_touch` is set, only `TOUCH` records a use of its keys. No other thread may read meanwhile.
    #[inline]
    pub fn untouched_if<T>(&self, no_touch: bool, read: impl FnOnce() -> T) -> T {
        self.touches.store(!no_touch, Ordering::Relaxed);
        let result = read();
        self.touches.store(true, Ordering::Relaxed);
        result
    }

    /// The type of a key of this store, if it exists. Not a use of the key.
    #[must_use]
    pub fn value_type(&self, key: &[u8], now: UnixMillis) -> Option<ValueType> {
        self.reader(Tables::Store(self), now).value_type(key)
    }

    /// Returns the state of a key and its load lease. The caller uses it to decide whether to log a
    /// [`crate::Write::AcquireLease`] or to wait. Records a use of the value.
    #[must_use]
    pub fn lookup(&self, slot: Slot, key: &[u8], now: UnixMillis) -> Lookup<'_> {
        let table = self.slot_table(slot);
        self.reader(Tables::Slot(table), now).touch_entry(key);
        let at = table.locate(KeyHash::new(key, self.seed), key);
        table.lookup(at, key, now)
    }

    /// Returns the conditions that change a value without a write of its key: the next deadline of the key or of a
    /// field, and its tags. Both are empty if the key does not exist.
    #[must_use]
    pub fn deadline_and_tags(
        &self,
        slot: Slot,
        key: &[u8],
        now: UnixMillis,
    ) -> (Option<UnixMillis>, Vec<Tag>) {
        let table = self.slot_table(slot);
        let item = table.find(KeyHash::new(key, self.seed), key);
        let item = item.filter(|item| table.is_live(item, now));
        let deadline =
            item.and_then(|it| it.deadline().into_iter().chain(it.next_field_deadline(now)).min());
        (deadline, item.map_or_else(Vec::new, |it| it.meta().tags().collect()))
    }
}

/// The tables in which a read finds its keys.
#[derive(Clone, Copy)]
pub(crate) enum Tables<'s> {
    /// All keys are in this slot.
    Slot(&'s SlotTable),
    /// Copies of all keys that the read needs.
    Detached(&'s SlotTable),
    Store(&'s Store),
    Overlay(&'s Overlay, &'s Store),
}

pub(crate) struct Reader<'s> {
    pub(crate) tables: Tables<'s>,
    pub(crate) value_bytes_max: usize,
    pub(crate) limits: Limits,
    pub(crate) seed: u64,
    pub(crate) now: UnixMillis,
    /// `None` inside a write, which must be deterministic.
    pub(crate) draws_count: Option<&'s AtomicU64>,
    /// False for a client with `CLIENT NO-TOUCH`.
    pub(crate) touches: bool,
    /// `None` for copies of keys, and inside a write.
    pub(crate) uses: Option<&'s KnownUses>,
    pub(crate) counting: Counting,
    /// `None`: reads do not count for the hit ratio.
    pub(crate) sampler: Option<&'s Sampler>,
    /// `None`: no key becomes hot.
    pub(crate) compression: Option<&'s Schedule>,
}

impl<'s> Reader<'s> {
    /// A number that differs for each read of a client.
    pub(crate) fn random_seed(&self) -> u64 {
        let number = self.draws_count.map_or(0, |count| count.fetch_add(1, Ordering::Relaxed));
        KeyHash::new(&number.to_le_bytes(), self.seed ^ self.now.millis()).0
    }

    pub(crate) fn value_type(&self, key: &[u8]) -> Option<ValueType> {
        self.find(key).map(|item| item.kind().value_type())
    }

    /// Returns true if every key may be looked up.
    pub(crate) fn has_all_slots(&self) -> bool {
        match self.tables {
            Tables::Slot(_) => false,
            Tables::Detached(_) => true,
            Tables::Store(store) | Tables::Overlay(_, store) => store.range == SlotRange::ALL,
        }
    }

    pub(crate) fn table(&self, key: &[u8]) -> &'s SlotTable {
        crate::table::visits::add(1);
        let in_store = |store: &'s Store| store.slot_table(Slot::for_key(key));
        match self.tables {
            Tables::Slot(table) | Tables::Detached(table) => table,
            Tables::Store(store) => in_store(store),
            Tables::Overlay(overlay, store) => {
                overlay.table_of(key).unwrap_or_else(|| in_store(store))
            }
        }
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<&'s Item> {
        let table = self.table(key);
        let item = table.find(KeyHash::new(key, self.seed), key)?;
        table.is_visible(item, self.now).then_some(item)
    }

    pub(crate) fn find_and_touch(&self, key: &[u8]) -> Option<&'s Item> {
        let hash = KeyHash::new(key, self.seed);
        let table = self.table(key);
        let found = table.find(hash, key).filter(|item| table.is_visible(item, self.now));
        self.count_read(key, hash, found);
        self.touch(found?, hash);
        found
    }

    /// Records a use of an item, unless the client has `CLIENT NO-TOUCH`.
    #[inline(always)]
    pub(crate) fn touch(&self, item: &Item, hash: KeyHash) {
        if self.touches {
            let nonce = nonce(hash, self.uses.map_or(0, KnownUses::count_read));
            item.set_access(self.counting.touched(item.access(), nonce, self.now));
        }
    }

    /// Records a use of a value or a negative entry.
    fn touch_entry(&self, key: &[u8]) {
        let (hash, table) = (KeyHash::new(key, self.seed), self.table(key));
        if let Some(item) = table.find(hash, key).filter(|item| table.is_live(item, self.now)) {
            self.touch(item, hash);
        }
    }

    pub(crate) fn lookup(&self, key: &[u8], mode: LookupMode) -> Reply<'s> {
        self.touch_entry(key);
        let (table, hash) = (self.table(key), KeyHash::new(key, self.seed));
        let at = table.locate(hash, key);
        // A negative entry is a hit. A wait follows a miss that was counted.
        if mode != LookupMode::Wait {
            let found = at.map(|at| table.item(at)).filter(|item| table.is_live(item, self.now));
            self.count_read(key, hash, found);
            found.into_iter().for_each(|item| self.record_expansion(item));
        }
        let reply = |mode| table.lookup(at, key, self.now).reply(mode);
        let missed = || Lookup::Missing.reply(LookupMode::Peek);
        reply(mode).or_else(missed).expect("the mode Peek always has a reply")
    }
}
