//! Defragmentation: moves the allocations of a store, so that the allocator can free the pages that they leave.
//!
//! A move is a new allocation with the same capacity and contents. So it changes nothing that a step, a read or the
//! accounting can observe, and each replica runs it at its own time. The nodes of a tree stay while a snapshot, a long
//! read or a copy shares them. Leases and pending writes stay, because they are short-lived.
//!
//! The caller knows the allocator, and decides which allocations move.

use std::marker::PhantomData;
use std::ops::AddAssign;
use std::sync::Arc;
use std::{mem, ptr};

use crate::Store;
use crate::table::item::Item;

/// A larger allocation has its own pages, and never moves. This also limits the time of one move.
const MOVED_BYTES_MAX: usize = 256 << 10;

/// A copy of this many bytes takes as long as the examination of an allocation.
const BYTES_PER_EXAMINATION: usize = 256;

/// An allocation of the global allocator, which is not freed during `'a`. Only a store creates one, so unsafe code may
/// rely on that.
#[derive(Clone, Copy, Debug)]
pub struct Allocation<'a> {
    address: usize,
    owner: PhantomData<&'a ()>,
}

impl Allocation<'_> {
    /// An address in its first bytes.
    #[must_use]
    pub fn address(self) -> usize {
        self.address
    }
}

/// Position of a pass over a store; the default is its start. After changes of the store, the pass may omit or repeat
/// some allocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragCursor {
    slot: usize,
    pub(crate) bucket: usize,
    pub(crate) item: usize,
    /// Position in the tree of the item; 0 if the item is not examined yet.
    pub(crate) record: usize,
    /// True if an allocation of the item has moved.
    pub(crate) has_moved: bool,
}

/// Counts of defragmentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragCounts {
    /// Allocations that were moved.
    pub moved_count: u64,
    /// Allocations that were examined, and stayed.
    pub kept_count: u64,
    /// Keys with a moved allocation.
    pub moved_keys_count: u64,
    /// The other examined keys.
    pub kept_keys_count: u64,
}

impl AddAssign for DefragCounts {
    fn add_assign(&mut self, other: Self) {
        self.moved_count += other.moved_count;
        self.kept_count += other.kept_count;
        self.moved_keys_count += other.moved_keys_count;
        self.kept_keys_count += other.kept_keys_count;
    }
}

impl Store {
    /// Continues a pass that moves each allocation for which `should_move` returns true, and adds to `counts`. Does the
    /// work of about `budget` examinations, of 100 to 200 ns each. Returns `None` at the end of the pass.
    pub fn defragment(
        &mut self,
        mut cursor: DefragCursor,
        budget: usize,
        counts: &mut DefragCounts,
        should_move: &mut dyn FnMut(Allocation<'_>) -> bool,
    ) -> Option<DefragCursor> {
        let mut mover = Mover { should_move, budget, counts };
        while self.slots.get_mut(cursor.slot)?.defragment(&mut cursor, &mut mover) {
            cursor = DefragCursor { slot: cursor.slot + 1, ..DefragCursor::default() };
        }
        Some(cursor)
    }
}

/// Examines and moves allocations during one slice.
pub(crate) struct Mover<'a> {
    should_move: &'a mut dyn FnMut(Allocation<'_>) -> bool,
    budget: usize,
    pub(crate) counts: &'a mut DefragCounts,
}

impl Mover<'_> {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.budget == 0
    }

    /// Moves an item together with the box of its tree, but not the nodes.
    pub(crate) fn item(&mut self, item: &mut Item) {
        if self.decide(item.address(), item.stored_len() + item.key().len())
            || item.tree().is_some_and(|tree| self.decide_for(tree))
        {
            *item = Item::new(item.parts());
        }
    }

    pub(crate) fn vec<T>(&mut self, vec: &mut Vec<T>) {
        let bytes = vec.capacity() * size_of::<T>();
        if bytes > 0 && self.decide(vec.as_ptr().addr(), bytes) {
            let mut moved = Vec::with_capacity(vec.capacity());
            moved.append(vec);
            *vec = moved;
        }
    }

    pub(crate) fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        if self.decide_for(&**bytes) {
            *bytes = Box::from(&**bytes);
        }
    }

    pub(crate) fn boxed<T: Default>(&mut self, boxed: &mut Box<T>) {
        if self.decide_for(&**boxed) {
            let moved = Box::new(mem::take(&mut **boxed));
            drop(mem::replace(boxed, moved));
        }
    }

    /// Returns `None` for a shared value, which stays.
    pub(crate) fn unshared<'v, T: Default>(&mut self, arc: &'v mut Arc<T>) -> Option<&'v mut T> {
        match Arc::get_mut(arc) {
            None => self.budget = self.budget.saturating_sub(1),
            Some(value) => {
                if self.decide_for(&*value) {
                    *arc = Arc::new(mem::take(value));
                }
            }
        }
        Arc::get_mut(arc)
    }

    /// As [`Self::decide`], for the contents of a `Box` or an `Arc`.
    fn decide_for<T: ?Sized>(&mut self, value: &T) -> bool {
        size_of_val(value) > 0 && self.decide(ptr::from_ref(value).addr(), size_of_val(value))
    }

    /// Returns true if an allocation is to move. The caller *must* have borrowed its owner: see [`Allocation`].
    fn decide(&mut self, address: usize, bytes: usize) -> bool {
        let moves = bytes <= MOVED_BYTES_MAX
            && (self.should_move)(Allocation { address, owner: PhantomData });
        let cost = if moves { 2 + bytes / BYTES_PER_EXAMINATION } else { 1 };
        self.budget = self.budget.saturating_sub(cost);
        self.counts.moved_count += u64::from(moves);
        self.counts.kept_count += u64::from(!moves);
        moves
    }
}
