//! Insertion that leaves full leaves behind, for collections that grow at the same places: lists and streams.
//!
//! A splice halves a leaf that is too large, and the half away from the next insertions never fills again. Here, a leaf
//! is cut at the insertion. A leaf with few records grows further, so that its node is a small part of its memory.

use std::sync::Arc;

use super::{LARGE_LEAF_BYTES_MAX, LEAF_BYTES_MAX, Leaves, Node, Subtree, Tree, locate};
use crate::End;
use crate::collection::cursor::Cursor;
use crate::collection::records::Records;
use crate::table::item::size_class;

/// A leaf with fewer records may exceed [`LEAF_BYTES_MAX`], up to [`LARGE_LEAF_BYTES_MAX`].
const FEW_RECORDS_COUNT: usize = if cfg!(test) { 3 } else { 32 };
/// Limits the search for the last one of very short records.
const RECORDS_COUNT_MAX: usize = if cfg!(test) { 20 } else { 256 };

/// The content of a leaf.
#[derive(Clone, Copy, Default)]
struct Fill {
    count: usize,
    bytes: usize,
}

impl Fill {
    fn of(records: Records<'_>) -> Self {
        Self { count: records.len(), bytes: records.as_bytes().len() }
    }

    /// The content with another record of this size, if it fits.
    fn with(self, record_bytes: usize) -> Option<Self> {
        let bytes_max = match self.count {
            0 => usize::MAX,
            1..FEW_RECORDS_COUNT => LARGE_LEAF_BYTES_MAX,
            FEW_RECORDS_COUNT..RECORDS_COUNT_MAX => size_class(self.bytes).max(LEAF_BYTES_MAX),
            _ => 0,
        };
        let bytes = self.bytes + record_bytes;
        (bytes <= bytes_max).then_some(Self { count: self.count + 1, bytes })
    }

    fn has_room_for(self, new: Records<'_>) -> bool {
        new.sizes().try_fold(self, Self::with).is_some()
    }
}

impl Tree {
    /// Inserts records before this position.
    pub(crate) fn insert(&mut self, position: usize, new: Records<'_>) {
        assert!(position <= self.count(), "the position is in the tree");
        if new.len() == 0 {
            return;
        }
        crate::table::visits::add(1 + new.len());
        self.count_sizes(new);
        // Between two leaves, the first one is continued until it is full.
        let is_in_previous = position > 0
            && (position == self.count()
                || Fill::of(self.leaf_at(position - 1).1).has_room_for(new));
        let mut siblings = self.root.insert(position, usize::from(is_in_previous), new);
        if !siblings.is_empty() {
            siblings.insert(0, self.root.clone());
            self.root = Subtree::branch(siblings);
            while self.root.is_too_large(Leaves::Narrow) {
                self.root = Subtree::branch(self.root.split(Leaves::Narrow));
            }
        }
    }
}

impl Subtree {
    /// Inserts into the leaf with the record `position - back`. Returns new nodes that must follow this one.
    fn insert(&mut self, position: usize, back: usize, new: Records<'_>) -> Vec<Self> {
        if let Node::Leaf(bytes) = &*self.node {
            let old = Records::new(bytes, self.count);
            let is_at_end = position == 0 || position == self.count;
            let is_small = bytes.len() + new.as_bytes().len() <= LEAF_BYTES_MAX;
            if (is_at_end || is_small) && Fill::of(old).has_room_for(new) {
                self.splice(Cursor::at(position), 0, new, Leaves::Narrow, &mut Vec::new());
                return Vec::new();
            }
            let parts = self.leaves_with(old, position, new);
            return self.replace_by_first(parts);
        }
        let Node::Branch(children) = Arc::make_mut(&mut self.node) else {
            unreachable!("it is not a leaf")
        };
        let (at, start) = locate(children, self.count, position - back);
        let child_bytes = children[at].bytes;
        let siblings = children[at].insert(position - start, back, new);
        self.count += new.len();
        self.prefix = children[0].prefix;
        if siblings.is_empty() {
            self.bytes = self.bytes - child_bytes + children[at].bytes;
            return siblings;
        }
        children.reserve_exact(siblings.len());
        children.splice(at + 1..at + 1, siblings);
        self.bytes = self.node.own_bytes() + self.node.children_bytes();
        if self.is_too_large(Leaves::Narrow) {
            self.replace_by_first(self.split(Leaves::Narrow))
        } else {
            Vec::new()
        }
    }

    fn replace_by_first(&mut self, mut parts: Vec<Self>) -> Vec<Self> {
        *self = parts.remove(0);
        parts
    }

    /// The leaves for an insertion into this one, which has the records `old`.
    fn leaves_with(&self, old: Records<'_>, position: usize, new: Records<'_>) -> Vec<Self> {
        let joined = |one: Records<'_>, other: Records<'_>, from| {
            let bytes = [one.as_bytes(), other.as_bytes()].concat();
            full_leaves(Records::new(&bytes, one.len() + other.len()), from)
        };
        // It is not copied.
        let is_full = new.len() == 1 || old.as_bytes().len() >= LARGE_LEAF_BYTES_MAX;
        match position {
            _ if old.len() == 0 => full_leaves(new, End::Front),
            0 if is_full => [full_leaves(new, End::Back), vec![self.clone()]].concat(),
            0 => joined(new, old, End::Back),
            _ if position == old.len() && is_full => {
                [vec![self.clone()], full_leaves(new, End::Front)].concat()
            }
            _ => {
                let before = Records::new(&old.as_bytes()[..old.offset_of(position)], position);
                let mut leaves = joined(before, new, End::Front);
                leaves.extend((position < old.len()).then(|| Self::leaf(old.after(position))));
                leaves
            }
        }
    }
}

/// Leaves with these records, filled from one end.
fn full_leaves(records: Records<'_>, from: End) -> Vec<Subtree> {
    let mut fills: Vec<Fill> = Vec::new();
    let add = |bytes| match fills.last_mut() {
        Some(last) if let Some(larger) = last.with(bytes) => *last = larger,
        _ => fills.push(Fill { count: 1, bytes }),
    };
    match from {
        End::Front => records.sizes().for_each(add),
        End::Back => {
            let sizes: Vec<_> = records.sizes().collect();
            sizes.into_iter().rev().for_each(add);
            fills.reverse();
        }
    }
    let mut rest = records.as_bytes();
    let leaf = |fill: Fill| {
        let bytes;
        (bytes, rest) = rest.split_at(fill.bytes);
        Subtree::leaf(Records::new(bytes, fill.count))
    };
    fills.into_iter().map(leaf).collect()
}
