//! Bucket: a few dozen items whose hashes have the same first bits. A slot grows, is scanned and is sent in
//! units of buckets.

use crate::reclaim::defrag::Mover;
use crate::table::item::{Item, prefetch, size_class};
use crate::table::key_hash::KeyHash;

/// Unsorted items, found by one byte of their hash.
///
/// Two dense vectors instead of a hash table: at 61 keys per slot, a table that doubles its size is half
/// empty.
pub(crate) struct Bucket {
    /// `tags[i]` is [`KeyHash::tag`] of the key of `items[i]`.
    tags: Vec<u8>,
    items: Vec<Item>,
    /// Lower bound of the deadlines of all items, in milliseconds; `u64::MAX` if no item has one.
    pub(crate) deadline_min: u64,
}

/// Value of `deadline_min` for "no deadline".
pub(crate) const NEVER: u64 = u64::MAX;

impl Bucket {
    pub(crate) const fn new() -> Self {
        Self { tags: Vec::new(), items: Vec::new(), deadline_min: NEVER }
    }

    pub(crate) fn items(&self) -> &[Item] {
        &self.items
    }

    pub(crate) fn into_items(self) -> Vec<Item> {
        self.items
    }

    pub(crate) fn item_mut(&mut self, at: usize) -> &mut Item {
        &mut self.items[at]
    }

    pub(crate) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        memchr::memchr_iter(hash.tag(), &self.tags).find(|&at| self.items[at].key() == key)
    }

    #[inline]
    pub(crate) fn prefetch_tags(&self) {
        prefetch(self.tags.as_slice());
    }

    /// The items with this tag.
    pub(crate) fn tagged(&self, tag: u8) -> impl Iterator<Item = &Item> {
        memchr::memchr_iter(tag, &self.tags).map(|at| &self.items[at])
    }

    pub(crate) fn push(&mut self, tag: u8, item: Item) {
        if self.items.len() == self.items.capacity() {
            // Grows only to the next size class: every bucket pays for unused capacity.
            let bytes = size_class((self.items.len() + 4) * size_of::<Item>());
            let more = bytes / size_of::<Item>() - self.items.len();
            self.items.reserve_exact(more);
            self.tags.reserve_exact(more);
        }
        self.note_deadline(&item);
        self.tags.push(tag);
        self.items.push(item);
    }

    pub(crate) fn remove(&mut self, at: usize) -> Item {
        self.tags.swap_remove(at);
        let item = self.items.swap_remove(at);
        if self.items.len() + 16 < self.items.capacity() / 2 {
            self.shrink();
        }
        item
    }

    /// Removes the items that `keep` rejects and returns them with their tags.
    pub(crate) fn remove_unless(&mut self, mut keep: impl FnMut(&Item) -> bool) -> Vec<(u8, Item)> {
        let mut removed = Vec::new();
        for at in (0..self.items.len()).rev() {
            if !keep(&self.items[at]) {
                removed.push((self.tags.swap_remove(at), self.items.swap_remove(at)));
            }
        }
        if !removed.is_empty() {
            // Does not shrink for a few free places: the next keys use them.
            if self.items.capacity() > self.items.len() * 5 / 4 + 8 {
                self.shrink();
            }
            self.deadline_min = self.earliest_deadline();
        }
        removed
    }

    pub(crate) fn note_deadline(&mut self, item: &Item) {
        if let Some(deadline) = item.first_deadline() {
            self.deadline_min = self.deadline_min.min(deadline.millis());
        }
    }

    pub(crate) fn earliest_deadline(&self) -> u64 {
        let deadlines = self.items.iter().filter_map(Item::first_deadline);
        deadlines.map(|deadline| deadline.millis()).min().unwrap_or(NEVER)
    }

    /// Reads the headers of all items, which loads them into the processor's caches for the next access. The
    /// latencies of these reads overlap; between other work, each read would stall (see [`crate::table::prefetch`]).
    pub(crate) fn prefetch(&self) {
        std::hint::black_box(self.items.iter().fold(0, |sum, item| sum ^ item.stored_len()));
    }

    /// Examines the two vectors, but not the items.
    pub(crate) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.vec(&mut self.tags);
        mover.vec(&mut self.items);
    }

    /// Memory of the two vectors, without the items.
    pub(crate) fn vector_bytes(&self) -> usize {
        self.tags.capacity() + self.items.capacity() * size_of::<Item>()
    }

    /// Memory of the items and of the vectors that hold them.
    pub(crate) fn bytes(&self) -> usize {
        self.vector_bytes() + self.items.iter().map(Item::bytes).sum::<usize>()
    }

    fn shrink(&mut self) {
        let capacity = self.items.len() + 4;
        self.tags.shrink_to(capacity);
        self.items.shrink_to(capacity);
    }
}
