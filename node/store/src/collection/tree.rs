//! Copy-on-write B-tree of records, indexed by position: the representation of every large collection.
//!
//! A clone takes constant time and shares all nodes, so scripts, `COPY` and snapshots do not copy a collection.
//! If the records are sorted, the tree can also be searched by content. Only the sequence of the records is part of
//! the replicated state: the shape of the tree may differ between replicas.
//!
//! Rejected, because searches were not faster: leaves of 320 bytes, 16 children, and a binary search in branches.

mod defrag;
mod insert;
mod prefetch;
mod shared;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) use self::prefetch::PathPrefetch;
use super::cursor::{Cursor, Path};
use super::map::INDEXED_BYTES_MAX;
use super::records::Records;
use crate::table::item::{prefetch_all, size_class};
use crate::types::stream::fields::SharedNames;

/// A splice splits a leaf with several records above this size. A leaf is searched linearly.
const LEAF_BYTES_MAX: usize = if cfg!(test) { 48 } else { 640 };
/// Limit of a leaf with few records.
const LARGE_LEAF_BYTES_MAX: usize = if cfg!(test) { 128 } else { 4096 };
/// Average sizes of the records of a [wide](Leaves::Wide) leaf. Beside a longer record, its own node is small.
const WIDE_RECORD_BYTES: Range<usize> = LEAF_BYTES_MAX * 3 / 10..LEAF_BYTES_MAX;
const CHILDREN_COUNT_MAX: usize = if cfg!(test) { 4 } else { 32 };
const _: () = assert!(CHILDREN_COUNT_MAX <= Path::CHILDREN_COUNT_MAX);

/// Allocation of a node with its two reference counts.
const NODE_BYTES: usize = (size_of::<Node>() + 2 * size_of::<usize>()).next_multiple_of(16);

/// A sequence of records. Every operation takes logarithmic time, plus the time to copy its records.
#[derive(Clone)]
pub(crate) struct Tree {
    root: Subtree,
    /// Upper bound of the length of a record.
    record_bytes_max: u32,
    /// Upper bound of the bytes by which the [plain](super::plain) form of a record is longer.
    growth_bytes_max: u32,
    /// Only in a sorted set: upper bound of the total length of the names that its index refers to.
    long_names_bytes: usize,
    /// Only a stream has them.
    pub(crate) names: Option<Arc<SharedNames>>,
    lineage: Lineage,
}

/// The rule for the sizes of leaves after a splice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leaves {
    Narrow,
    /// Saves memory, but a change copies more: records of a few hundred bytes share larger leaves, and no leaf has
    /// spare capacity.
    Wide,
}

impl Leaves {
    /// The maximum size of a leaf that has this many records and bytes.
    #[inline]
    fn bytes_max(self, count: usize, bytes: usize) -> usize {
        let Range { start, end } = WIDE_RECORD_BYTES;
        let is_wide = self == Self::Wide && (count * start..count * end).contains(&bytes);
        if is_wide { LARGE_LEAF_BYTES_MAX } else { LEAF_BYTES_MAX }
    }
}

/// Equal for a tree and its clones, which may share nodes, even after changes. It has no meaning in another process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lineage(u64);

/// A node with a summary, so that a search reads only the nodes on its path. All leaves have the same depth, and
/// only a root may be empty.
#[derive(Clone)]
pub(crate) struct Subtree {
    node: Arc<Node>,
    /// Number of records.
    count: usize,
    /// Memory of all nodes, including shared ones.
    bytes: usize,
    /// [`prefix_of`] the first record.
    prefix: u64,
}

enum Node {
    Leaf(Vec<u8>),
    Branch(Vec<Subtree>),
}

/// A clone has the same capacity, so that copy-on-write does not change [`Subtree::bytes`].
impl Clone for Node {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(bytes) => Self::Leaf(concatenate(&[bytes], bytes.capacity())),
            Self::Branch(children) => Self::Branch(concatenate(&[children], children.capacity())),
        }
    }
}

impl Default for Tree {
    fn default() -> Self {
        static TREES_COUNT: AtomicU64 = AtomicU64::new(0);
        let lineage = Lineage(TREES_COUNT.fetch_add(1, Ordering::Relaxed));
        let root = Subtree::leaf(Records::default());
        Self {
            root,
            record_bytes_max: 0,
            growth_bytes_max: 0,
            long_names_bytes: 0,
            names: None,
            lineage,
        }
    }
}

impl Tree {
    pub(crate) fn new(records: Records<'_>) -> Self {
        let mut tree = Self::default();
        tree.splice(0..0, records, &mut Vec::new());
        tree
    }

    /// Number of records.
    pub(crate) fn count(&self) -> usize {
        self.root.count
    }

    /// Memory of the tree in a box, by the size classes of the allocator.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let names_bytes = self.names.as_ref().map_or(0, |names| names.bytes());
        size_class(size_of::<Self>()) + self.root.bytes + names_bytes
    }

    /// Upper bound of [`Self::bytes`] if all records were [plain](super::plain).
    pub(crate) fn plain_bytes_max(&self) -> usize {
        // The count includes removed names. Each of the others is in the tree once.
        let long_names_bytes = self.long_names_bytes.min(self.bytes());
        self.bytes() + self.count() * self.growth_bytes_max as usize + long_names_bytes
    }

    /// Upper bound of the length of a plain record.
    pub(crate) fn record_bytes_max(&self) -> usize {
        let indexed_bytes = if self.has_long_names() { INDEXED_BYTES_MAX } else { 0 };
        self.record_bytes_max as usize + self.growth_bytes_max as usize + indexed_bytes
    }

    /// Records that the plain form of a new record is longer by this many bytes.
    pub(crate) fn count_growth(&mut self, bytes: usize) {
        self.growth_bytes_max = self.growth_bytes_max.max(bytes.try_into().unwrap_or(u32::MAX));
    }

    /// Records that the index refers to new names with this total length.
    pub(super) fn count_long_names(&mut self, bytes: usize) {
        self.long_names_bytes = self.long_names_bytes.saturating_add(bytes);
    }

    /// Returns false if the index has no references.
    #[inline]
    pub(super) fn has_long_names(&self) -> bool {
        self.long_names_bytes > 0
    }

    #[inline]
    fn count_sizes(&mut self, mut new: Records<'_>) {
        let mut bytes_before = new.as_bytes().len();
        while let Some(element) = new.next_element() {
            let bytes = bytes_before - new.as_bytes().len();
            self.record_bytes_max = self.record_bytes_max.max(bytes.try_into().unwrap_or(u32::MAX));
            self.count_growth((1 + element.text_bytes()).saturating_sub(bytes));
            bytes_before -= bytes;
        }
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.lineage
    }

    pub(crate) fn into_root(self) -> Subtree {
        self.root
    }

    /// Replaces a range of records. Whole subtrees are moved to `removed`, because freeing them may take long.
    ///
    /// # Panics
    /// If the range is beyond the last record.
    pub(crate) fn splice(
        &mut self,
        range: Range<usize>,
        new: Records<'_>,
        removed: &mut Vec<Subtree>,
    ) {
        assert!(range.start <= range.end, "the range is not reversed");
        self.splice_at(Cursor::at(range.start), range.len(), new, removed);
    }

    /// As [`Self::splice`], for `count` records from a cursor on. They must be in the subtree of its path.
    pub(crate) fn splice_at(
        &mut self,
        cursor: Cursor,
        count: usize,
        new: Records<'_>,
        removed: &mut Vec<Subtree>,
    ) {
        assert!(cursor.position + count <= self.count(), "the range is in the tree");
        crate::table::visits::add(1 + new.len());
        self.count_sizes(new);
        if self.root.is_large_leaf() {
            self.root = Subtree::branch(vec![self.root.clone()]);
        }
        let leaves = if self.has_long_names() { Leaves::Wide } else { Leaves::Narrow };
        if self.count() == 0 && new.len() > 1 && new.as_bytes().len() > LARGE_LEAF_BYTES_MAX {
            // Without a copy into one leaf, which would be split at once.
            self.root = Subtree::branch(Subtree::leaves_of(new, leaves));
        } else if !self.root.splice(cursor, count, new, leaves, removed) {
            return;
        }
        while self.root.is_too_large(leaves) {
            self.root = Subtree::branch(self.root.split(leaves));
        }
        while let Node::Branch(children) = &*self.root.node {
            self.root = match children.as_slice() {
                [] => Subtree::leaf(Records::default()),
                [only] => only.clone(),
                _ => break,
            };
        }
    }

    /// Replaces the last bytes of a record, which must have that many.
    pub(super) fn overwrite_end(&mut self, cursor: Cursor, new: &[u8]) {
        assert!(cursor.position < self.count(), "the record is in the tree");
        self.root.overwrite_end(cursor, new);
    }

    /// In sorted records: the last leaf that starts below this [prefix](prefix_of), or the first leaf. Faster than
    /// [`Self::seek`], because it counts no records. Returns `None` if the tree is too high for a path.
    pub(super) fn leaf_below(&self, prefix: u64) -> Option<(Path, Records<'_>)> {
        crate::table::visits::add(1);
        let (mut subtree, mut path) = (&self.root, Path::ROOT);
        loop {
            match &*subtree.node {
                Node::Leaf(bytes) => {
                    prefetch_leaf(bytes);
                    return Some((path, Records::new(bytes, subtree.count)));
                }
                Node::Branch(children) => {
                    let at = count_lower(children, prefix).saturating_sub(1);
                    (subtree, path) = (&children[at], path.join(at)?);
                }
            }
        }
    }

    /// The leaf with the record at this position, and the position of its first record.
    pub(super) fn leaf_at(&self, position: usize) -> (usize, Records<'_>) {
        let (mut subtree, mut start) = (&self.root, 0);
        loop {
            match &*subtree.node {
                Node::Leaf(bytes) => {
                    crate::table::visits::add(subtree.count);
                    return (start, Records::new(bytes, subtree.count));
                }
                Node::Branch(children) => {
                    let (at, offset) = locate(children, subtree.count, position - start);
                    (subtree, start) = (&children[at], start + offset);
                }
            }
        }
    }

    /// In sorted records: the number of those below the target, and the following ones in the same leaf.
    pub(crate) fn seek(&self, target: &[u8]) -> (usize, Records<'_>) {
        crate::table::visits::add(1);
        let target_prefix = prefix_of(target);
        let (mut subtree, mut position) = (&self.root, 0);
        let mut rest = loop {
            match &*subtree.node {
                Node::Leaf(bytes) => break Records::new(bytes, subtree.count),
                Node::Branch(children) => {
                    let lower = count_lower(children, target_prefix);
                    let equal = children[lower..]
                        .iter()
                        .take_while(|it| it.prefix == target_prefix)
                        .count();
                    let below =
                        children[lower..][..equal].partition_point(|it| it.first_record() < target);
                    let at = (lower + below).saturating_sub(1);
                    position += children[..at].iter().map(|child| child.count).sum::<usize>();
                    subtree = &children[at];
                }
            }
        };
        prefetch_leaf(rest.as_bytes());
        let mut ahead = rest;
        while ahead.next().is_some_and(|record| match prefix_of(record) {
            prefix if prefix == target_prefix => record < target,
            prefix => prefix < target_prefix,
        }) {
            (rest, position) = (ahead, position + 1);
        }
        (position, rest)
    }

    /// As [`Self::seek`], for an order that is expensive to evaluate. `is_below` decides for the records with this
    /// [prefix](prefix_of).
    pub(super) fn partition_point(&self, prefix: u64, is_below: impl Fn(&[u8]) -> bool) -> usize {
        crate::table::visits::add(1);
        let mut subtree = &self.root;
        let mut position = 0;
        let mut rest = loop {
            match &*subtree.node {
                Node::Leaf(bytes) => break Records::new(bytes, subtree.count),
                Node::Branch(children) => {
                    let below = children.partition_point(|it| {
                        it.prefix < prefix || it.prefix == prefix && is_below(it.first_record())
                    });
                    let at = below.saturating_sub(1);
                    position += children[..at].iter().map(|child| child.count).sum::<usize>();
                    subtree = &children[at];
                }
            }
        };
        let mut count = rest.len();
        while count > 0
            && let Some((record, after)) = rest.after(count / 2).split_first()
        {
            let half = count / 2;
            if prefix_of(record) < prefix || prefix_of(record) == prefix && is_below(record) {
                (rest, position, count) = (after, position + half + 1, count - half - 1);
            } else {
                count = half;
            }
        }
        position
    }

    /// In sorted records: visits the leaves that may have a record with one of these [prefixes](prefix_of).
    pub(super) fn visit_leaves<'t>(
        &'t self,
        prefixes: Range<u64>,
        visit: &mut impl FnMut(Records<'t>),
    ) {
        crate::table::visits::add(1);
        self.root.visit_leaves(&prefixes, visit);
    }
}

impl Subtree {
    /// Memory of all nodes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Releases the top node, and returns the children that have to be released next.
    pub(crate) fn release(self) -> Vec<Self> {
        match Arc::into_inner(self.node) {
            Some(Node::Branch(children)) => children,
            Some(Node::Leaf(_)) | None => Vec::new(),
        }
    }

    fn leaf(records: Records<'_>) -> Self {
        let bytes = concatenate(&[records.as_bytes()], size_class(records.as_bytes().len()));
        Self::summarize(Arc::new(Node::Leaf(bytes)), records.len())
    }

    fn branch(children: Vec<Self>) -> Self {
        let count = children.iter().map(|child| child.count).sum();
        Self::summarize(Arc::new(Node::Branch(children)), count)
    }

    fn summarize(node: Arc<Node>, count: usize) -> Self {
        Self { count, bytes: node.own_bytes() + node.children_bytes(), prefix: node.prefix(), node }
    }

    fn first_record(&self) -> &[u8] {
        match &*self.node {
            Node::Leaf(bytes) => Records::new(bytes, self.count).next().unwrap_or_default(),
            Node::Branch(children) => children[0].first_record(),
        }
    }

    fn visit_leaves<'t>(&'t self, prefixes: &Range<u64>, visit: &mut impl FnMut(Records<'t>)) {
        match &*self.node {
            Node::Leaf(bytes) => visit(Records::new(bytes, self.count)),
            Node::Branch(children) => {
                let first = count_lower(children, prefixes.start).saturating_sub(1);
                let near = children[first..].iter().take_while(|it| it.prefix < prefixes.end);
                // The prefix of a single record is known without a cache miss.
                near.filter(|it| it.count > 1 || it.prefix >= prefixes.start)
                    .for_each(|child| child.visit_leaves(prefixes, visit));
            }
        }
    }

    /// Returns true if the [`Self::fill`] of this node may have changed. It may be empty or too large then: the caller
    /// repairs that.
    fn splice(
        &mut self,
        cursor: Cursor,
        count: usize,
        new: Records<'_>,
        leaves: Leaves,
        removed: &mut Vec<Self>,
    ) -> bool {
        let count_before = self.count;
        self.count = count_before - count + new.len();
        let children = match Arc::make_mut(&mut self.node) {
            Node::Leaf(bytes) => {
                let offsets = cursor.offsets(Records::new(bytes, count_before), count);
                let is_resized = offsets.len() != new.as_bytes().len();
                replace_bytes(bytes, offsets, new.as_bytes(), leaves);
                (self.bytes, self.prefix) = (self.node.own_bytes(), self.node.prefix());
                // Only a leaf with one record may exceed the maximum. That of a wide one depends on the count.
                return is_resized || count_before == 1 || count != new.len();
            }
            Node::Branch(children) => children,
        };
        let (first, cursor) = descend(children, count_before, cursor);
        let (start, end) = (cursor.position, cursor.position + count);
        let child = &mut children[first];
        let (child_count, child_bytes) = (child.count, child.bytes);
        if count == 0 && child.is_large_leaf() {
            // Beside the record, so that it is not copied.
            children.insert(first + start, Self::leaf(new));
            repair(children, first + start, leaves);
        } else if end > child_count {
            remove_front(children, first + 1, end - child_count, leaves, removed);
            children[first].splice(cursor, child_count - start, new, leaves, removed);
            repair(children, first, leaves);
        } else if !(child.splice(cursor, count, new, leaves, removed)
            && repair(children, first, leaves))
        {
            // The common case: this node has the same children.
            self.bytes = self.bytes - child_bytes + children[first].bytes;
            self.prefix = children[0].prefix;
            return false;
        }
        self.bytes = self.node.own_bytes() + self.node.children_bytes();
        self.prefix = self.node.prefix();
        true
    }

    fn overwrite_end(&mut self, cursor: Cursor, new: &[u8]) {
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(bytes) => {
                let end = cursor.offsets(Records::new(bytes, self.count), 1).end;
                bytes[end - new.len()..end].copy_from_slice(new);
            }
            Node::Branch(children) => {
                let (at, cursor) = descend(children, self.count, cursor);
                children[at].overwrite_end(cursor, new);
            }
        }
        if cursor.position == 0 {
            self.prefix = self.node.prefix();
        }
    }

    /// Returns true for a leaf whose only record exceeds the size of a leaf.
    fn is_large_leaf(&self) -> bool {
        self.count == 1 && matches!(&*self.node, Node::Leaf(bytes) if bytes.len() > LEAF_BYTES_MAX)
    }

    /// The size of the node, and its maximum, in bytes or in children.
    fn fill(&self, leaves: Leaves) -> (usize, usize) {
        match &*self.node {
            Node::Leaf(bytes) => (bytes.len(), leaves.bytes_max(self.count, bytes.len())),
            Node::Branch(children) => (children.len(), CHILDREN_COUNT_MAX),
        }
    }

    fn is_too_large(&self, leaves: Leaves) -> bool {
        let (size, size_max) = self.fill(leaves);
        size > size_max && self.count > 1
    }

    /// Nodes of about equal size that are not too large.
    fn split(&self, leaves: Leaves) -> Vec<Self> {
        match &*self.node {
            Node::Leaf(bytes) => Self::leaves_of(Records::new(bytes, self.count), leaves),
            Node::Branch(children) => children
                .chunks(part_size(children.len(), CHILDREN_COUNT_MAX))
                .map(|part| Self::branch(part.to_vec()))
                .collect(),
        }
    }

    /// Leaves of about equal size that are not too large.
    fn leaves_of(mut rest: Records<'_>, leaves: Leaves) -> Vec<Self> {
        let mut parts = Vec::new();
        let [narrow_size, wide_size] =
            [LEAF_BYTES_MAX, LARGE_LEAF_BYTES_MAX].map(|it| part_size(rest.as_bytes().len(), it));
        while rest.len() > 0 {
            let start = rest;
            let length_until = |rest: Records<'_>| start.as_bytes().len() - rest.as_bytes().len();
            rest.next();
            while rest.len() > 0 {
                let longer = rest.after(1);
                let size_max = leaves.bytes_max(start.len() - longer.len(), length_until(longer));
                let part_size = if size_max == LEAF_BYTES_MAX { narrow_size } else { wide_size };
                if length_until(rest) >= part_size || length_until(longer) > size_max {
                    break;
                }
                rest = longer;
            }
            let part = &start.as_bytes()[..length_until(rest)];
            parts.push(Self::leaf(Records::new(part, start.len() - rest.len())));
        }
        parts
    }

    fn merge(&self, next: &Self) -> Self {
        match (&*self.node, &*next.node) {
            (Node::Leaf(one), Node::Leaf(other)) => {
                Self::leaf(Records::new(&[&one[..], other].concat(), self.count + next.count))
            }
            (Node::Branch(one), Node::Branch(other)) => Self::branch([&one[..], other].concat()),
            _ => unreachable!("siblings have the same height"),
        }
    }
}

impl Node {
    fn own_bytes(&self) -> usize {
        let capacity = match self {
            Self::Leaf(bytes) => bytes.capacity(),
            Self::Branch(children) => children.capacity() * size_of::<Subtree>(),
        };
        NODE_BYTES + size_class(capacity)
    }

    fn children_bytes(&self) -> usize {
        match self {
            Self::Leaf(_) => 0,
            Self::Branch(children) => children.iter().map(|child| child.bytes).sum(),
        }
    }

    fn prefix(&self) -> u64 {
        match self {
            Self::Leaf(bytes) => Records::new(bytes, 1).next().map_or(0, prefix_of),
            Self::Branch(children) => children.first().map_or(0, |child| child.prefix),
        }
    }
}

/// The first eight bytes as a number. Records with different prefixes have the order of their prefixes.
#[inline]
pub(super) fn prefix_of(record: &[u8]) -> u64 {
    u64::from_be_bytes(record.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 8];
        padded[..record.len()].copy_from_slice(record);
        padded
    }))
}

/// Number of children whose prefix is below this one. Unlike those of a binary search, the reads in each of the two
/// rounds overlap their cache misses.
#[inline]
fn count_lower(children: &[Subtree], prefix: u64) -> usize {
    const STEP: usize = 4;
    let groups = children.as_chunks::<STEP>().0;
    let start = STEP * groups.iter().filter(|group| group[STEP - 1].prefix < prefix).count();
    start + children[start..].iter().take(STEP - 1).filter(|child| child.prefix < prefix).count()
}

#[inline]
fn prefetch_leaf(bytes: &[u8]) {
    prefetch_all(&bytes[..bytes.len().min(LEAF_BYTES_MAX)]);
}

/// The child with the place of a cursor, and the cursor relative to it. `count` is the number of records in all
/// children.
#[inline]
fn descend(children: &[Subtree], count: usize, cursor: Cursor) -> (usize, Cursor) {
    if let Some((at, path)) = cursor.path.split_first() {
        return (at, Cursor { path, ..cursor });
    }
    let (at, start) = locate(children, count, cursor.position);
    (at, Cursor { position: cursor.position - start, ..cursor })
}

/// The child with this position, or the last one, and the position of its first record. `count` is the number of
/// records in all children.
#[inline]
fn locate(children: &[Subtree], count: usize, position: usize) -> (usize, usize) {
    let (mut at, mut offset) = (0, 0);
    if position < count / 2 {
        while offset + children[at].count <= position {
            (at, offset) = (at + 1, offset + children[at].count);
        }
    } else {
        at = children.len() - 1;
        offset = count - children[at].count;
        while offset > position {
            (at, offset) = (at - 1, offset - children[at - 1].count);
        }
    }
    (at, offset)
}

/// Removes `count` records, from the start of the child `first` on.
fn remove_front(
    children: &mut Vec<Subtree>,
    first: usize,
    mut count: usize,
    leaves: Leaves,
    removed: &mut Vec<Subtree>,
) {
    let mut end = first;
    while end < children.len() && children[end].count <= count {
        (count, end) = (count - children[end].count, end + 1);
    }
    removed.extend(children.drain(first..end));
    if count > 0 {
        children[first].splice(Cursor::at(0), count, Records::default(), leaves, removed);
        // A large leaf was split, or must be. A merge would move the records of the previous child.
        if children[first].is_too_large(leaves) {
            repair(children, first, leaves);
        }
    }
}

/// Removes a child if it is empty, splits it if it is too large, and merges it with a sibling if it is small and both
/// fit into one node. Returns true if it has done so.
fn repair(children: &mut Vec<Subtree>, at: usize, leaves: Leaves) -> bool {
    let child = &children[at];
    let (size, size_max) = child.fill(leaves);
    if child.count == 0 {
        children.remove(at);
    } else if child.is_too_large(leaves) {
        let parts = child.split(leaves);
        children.reserve_exact(parts.len() - 1);
        children.splice(at..=at, parts);
    } else if size <= size_max / 4 {
        let fits = |other: usize| {
            children.get(other).is_some_and(|it| {
                let merged_size = it.fill(leaves).0 + size;
                let size_max = match *it.node {
                    Node::Leaf(_) => leaves.bytes_max(it.count + child.count, merged_size),
                    Node::Branch(_) => size_max,
                };
                merged_size <= size_max * 3 / 4
            })
        };
        let Some(other) = [at.wrapping_sub(1), at + 1].into_iter().find(|&other| fits(other))
        else {
            return false;
        };
        let first = at.min(other);
        let next = children.remove(first + 1);
        children[first] = children[first].merge(&next);
    } else {
        return false;
    }
    true
}

/// The size of the fewest equal parts that do not exceed the maximum.
fn part_size(size: usize, size_max: usize) -> usize {
    size.div_ceil(size.div_ceil(size_max))
}

/// Keeps the capacity at a size class near the length.
fn replace_bytes(bytes: &mut Vec<u8>, range: Range<usize>, new: &[u8], leaves: Leaves) {
    let (length_before, length) = (bytes.len(), bytes.len() - range.len() + new.len());
    let capacity_max = match leaves {
        Leaves::Narrow => 2 * length + LEAF_BYTES_MAX / 4,
        Leaves::Wide => size_class(length),
    };
    if !(length..=capacity_max).contains(&bytes.capacity()) {
        // Faster than a reallocation, which has to find the size class and to copy, too.
        *bytes =
            concatenate(&[&bytes[..range.start], new, &bytes[range.end..]], size_class(length));
        return;
    }
    if length != length_before {
        bytes.resize(length.max(length_before), 0);
        bytes.copy_within(range.end..length_before, range.start + new.len());
        bytes.truncate(length);
    }
    bytes[range.start..][..new.len()].copy_from_slice(new);
}

fn concatenate<T: Clone>(parts: &[&[T]], capacity: usize) -> Vec<T> {
    let mut all = Vec::with_capacity(capacity);
    parts.iter().for_each(|part| all.extend_from_slice(part));
    all
}

#[cfg(test)]
mod tests;
