//! Long reads: they run on copies of their keys, while the store is unlocked and may change.
//!
//! A read is first *attempted* with a small limit, so short ones need no estimate. The copy of a large collection shares
//! its nodes with the original.

use std::sync::atomic::AtomicU64;

use scatterhoard_ring::Slot;

use crate::offload::work::ReadCost;
use crate::operation::description::ReadDescription;
use crate::operation::limits::Limits;
use crate::table::access::Counting;
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::reader::{Reader, Tables};
use crate::table::slot_table::SlotTable;
use crate::{
    LONG_REPLY_BYTES_MAX, MANY_KEYS_COUNT, MultiKeyRead, OpError, Overlay, Read, Reply,
    SLICE_KEYS_COUNT, Sort, SortPhase, SortedList, Store, UnixMillis, keys_of_read, reply_bytes,
};

/// Elements that a read may process while the store is locked: a few milliseconds if they are combined.
pub const SHORT_READ_ELEMENTS_MAX: usize = 10_000;

/// An attempt is also given up if its reply has more bytes than this for each element of the limit.
pub(crate) const BYTES_PER_ELEMENT: usize = 400;

/// A larger collection is not dumped in an attempt: see [`BYTES_PER_ELEMENT`].
const DUMPED_BYTES_PER_ELEMENT: usize = 32;

/// Maximum size of the keys that are copied while the store is locked.
const SLICE_BYTES: usize = 2 << 20;

/// A reply, and an upper bound of its encoded size.
pub type MeasuredReply<'s> = (Reply<'s>, usize);

/// Copies of keys at one time. Dropping them may free large collections.
pub struct DetachedKeys {
    table: SlotTable,
    seed: u64,
    now: UnixMillis,
    value_bytes_max: usize,
    draws_count: AtomicU64,
    /// Size of the keys and values, without shared nodes.
    copied_bytes: usize,
    expanded_bytes: usize,
}

impl Store {
    /// As [`Self::read`]; without a slot, as [`Self::read_across_slots`]. `None`: the read is long, or must wait for
    /// the slices of an entry, or [is delayed](Self::delays_read).
    #[must_use]
    #[inline]
    pub fn try_read(
        &self,
        slot: Option<Slot>,
        read: &Read<'_>,
        now: UnixMillis,
    ) -> Option<MeasuredReply<'_>> {
        if self.is_between_slices() || self.delays_read(read, now) {
            return None;
        }
        let tables = slot.map_or(Tables::Store(self), |slot| Tables::Slot(self.slot_table(slot)));
        self.reader(tables, now).attempt(read, SHORT_READ_ELEMENTS_MAX)
    }

    /// Returns true if a read has to wait, because its key may already be in another database, or is
    /// [undecided](Self::set_undecided).
    #[must_use]
    #[inline]
    pub fn delays_read(&self, read: &Read<'_>, now: UnixMillis) -> bool {
        (self.has_move_locks() || self.has_undecided()) && self.has_delayed_key(read, now)
    }

    #[cold]
    fn has_delayed_key(&self, read: &Read<'_>, now: UnixMillis) -> bool {
        // Its patterns may name any key.
        let is_sort = matches!(read, Read::MultiKey(MultiKeyRead::Sort(_)));
        let may_have_expired =
            |slot| self.is_undecided(slot) && self.slot_table(slot).deadline_min() <= now.millis();
        is_sort && self.undecided_time().is_some()
            || keys_of_read(read)
                .any(|it| self.is_moving(it) || may_have_expired(Slot::for_key(it)))
    }

    /// Copies the keys of a read, without those of the patterns of `SORT`.
    #[must_use]
    pub fn detach(&self, read: &Read<'_>, now: UnixMillis) -> DetachedKeys {
        DetachedKeys::new(&self.reader(Tables::Store(self), now), keys_of_read(read))
    }
}

impl Overlay {
    /// As [`Store::try_read`].
    #[must_use]
    pub fn try_read<'s>(&'s self, store: &'s Store, read: &Read<'_>) -> Option<MeasuredReply<'s>> {
        store.record_dump(read);
        self.reader(store).attempt(read, SHORT_READ_ELEMENTS_MAX)
    }

    /// Copies keys.
    #[must_use]
    pub fn detach<'k>(&self, store: &Store, keys: impl Iterator<Item = &'k [u8]>) -> DetachedKeys {
        DetachedKeys::new(&self.reader(store), keys)
    }

    /// Adds copies of the next keys, as many as take about a millisecond. Neither the overlay nor the store may have changed since the first ones.
    ///
    /// # Errors
    /// The copies take too much memory.
    pub fn detach_more<'k>(
        &self,
        store: &Store,
        keys: &mut impl Iterator<Item = &'k [u8]>,
        detached: &mut DetachedKeys,
    ) -> Result<(), OpError> {
        let (reader, end_bytes) = (self.reader(store), detached.copied_bytes + SLICE_BYTES);
        for key in keys.take(SLICE_KEYS_COUNT) {
            // A sort borrows the values of its patterns.
            detached.add(&reader, key, Item::expanded);
            if detached.copied_bytes >= end_bytes {
                break;
            }
        }
        if detached.copied_bytes > LONG_REPLY_BYTES_MAX {
            Err(OpError::ReplyTooLarge)
        } else {
            Ok(())
        }
    }
}

impl DetachedKeys {
    fn new<'k>(source: &Reader<'_>, keys: impl Iterator<Item = &'k [u8]>) -> Self {
        let Reader { seed, now, value_bytes_max, .. } = *source;
        let (table, draws_count) = (SlotTable::new(seed), AtomicU64::new(source.random_seed()));
        let mut detached = Self {
            table,
            seed,
            now,
            value_bytes_max,
            draws_count,
            copied_bytes: 0,
            expanded_bytes: 0,
        };
        keys.for_each(|key| detached.add(source, key, |item| Item::new(item.parts())));
        detached
    }

    fn add(&mut self, source: &Reader<'_>, key: &[u8], copy: fn(&Item) -> Item) {
        let hash = KeyHash::new(key, self.seed);
        if self.table.locate(hash, key).is_none()
            && let Some(item) = source.find_and_touch(key)
        {
            self.copied_bytes += key.len() + item.value_len();
            if item.needs_expansion() {
                self.expanded_bytes += item.value_len();
            }
            self.table.insert(hash, copy(item));
        }
    }

    /// The plain size of the copied values that are compressed in their store, or patched.
    #[must_use]
    pub const fn expanded_bytes(&self) -> usize {
        self.expanded_bytes
    }

    /// An upper bound of the size of the reply to `MGET`. It expands no value.
    #[must_use]
    pub fn values_bytes(&self, keys: &[&[u8]]) -> usize {
        let reader = self.reader();
        let strings =
            keys.iter().filter_map(|key| reader.find(key)).filter(|it| it.kind().is_string());
        (1 + keys.len()) * reply_bytes(&Reply::Nil) + strings.map(Item::value_len).sum::<usize>()
    }

    /// Executes a read. `None`: it has more than about `elements_max` elements.
    #[must_use]
    pub fn try_read(&self, read: &Read<'_>, elements_max: usize) -> Option<MeasuredReply<'_>> {
        self.reader().attempt(read, elements_max)
    }

    /// Executes a read of any length.
    #[must_use]
    pub fn read(&self, read: &Read<'_>) -> MeasuredReply<'_> {
        let reply = self.reader().read(read);
        let bytes = reply_bytes(&reply);
        (reply, bytes)
    }

    /// The keys that a sort reads in one phase, after those of earlier phases were added by [`Overlay::detach_more`].
    ///
    /// # Errors
    /// The reply to the sort.
    pub fn pattern_keys(&self, sort: &Sort<'_>, phase: SortPhase) -> Result<SortedList, OpError> {
        self.reader().pattern_keys(sort, phase)
    }

    /// As [`Overlay::evaluate`].
    ///
    /// # Errors
    /// The reply to the write, which has no effect then.
    pub fn evaluate(&self, sort: &Sort<'_>) -> Result<SortedList, OpError> {
        self.reader().sorted_list(sort)
    }

    fn reader(&self) -> Reader<'_> {
        let Self { seed, now, value_bytes_max, .. } = *self;
        let (tables, draws_count) = (Tables::Detached(&self.table), Some(&self.draws_count));
        Reader {
            tables,
            seed,
            now,
            value_bytes_max,
            limits: Limits::Raised,
            draws_count,
            touches: true,
            uses: None,
            counting: Counting::Frequency,
            sampler: None,
            compression: None,
        }
    }
}

impl<'s> Reader<'s> {
    #[inline]
    fn attempt(mut self, read: &Read<'_>, elements_max: usize) -> Option<MeasuredReply<'s>> {
        self.limits = Limits::Attempt { elements_max };
        let ReadDescription { keys, cost } = read.describe();
        let bytes_max = match cost {
            ReadCost::Elements | ReadCost::Named(_) | ReadCost::Searched => {
                elements_max * BYTES_PER_ELEMENT
            }
            ReadCost::Dumped => {
                let item = keys_of_read(read).next().and_then(|key| self.find(key));
                let tree_bytes = item.and_then(Item::tree).map_or(0, |it| it.bytes());
                (tree_bytes <= elements_max * DUMPED_BYTES_PER_ELEMENT).then_some(usize::MAX)?
            }
            _ if keys.sliced_count() >= MANY_KEYS_COUNT => return None,
            // A string would be copied for its detachment, too.
            ReadCost::Short | ReadCost::Scanned | ReadCost::Compared | ReadCost::Registers => {
                usize::MAX
            }
        };
        let reply = self.read(read);
        let bytes = reply_bytes(&reply);
        let is_interrupted = matches!(reply, Reply::Error(OpError::Interrupted));
        (!is_interrupted && bytes <= bytes_max).then_some((reply, bytes))
    }
}
