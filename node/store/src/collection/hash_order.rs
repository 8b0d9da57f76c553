//! Lookups of all members of one set in another one, in the order of their hashes.
//!
//! The trees of a store keep their names in the order of the same hash. So two trees of similar size are read side by
//! side, which costs a fraction of a search from the root for each name.

use super::Collection;
use super::map::Entry;
use super::op::End;
use super::sequence::Iter;

/// A tree with more members per name is searched, because that is faster than to skip them.
const MEMBERS_PER_NAME_MAX: usize = 8;

/// The position of a pass through the members of a tree.
pub(super) struct MemberLookup<'s> {
    set: Collection<'s>,
    /// The record before `rest`, if a later name may be its own.
    next: Option<&'s [u8]>,
    rest: Iter<'s>,
}

impl<'s> MemberLookup<'s> {
    /// Prepares lookups in `set` for members of `names`. `None`: a search for each one is faster, or the orders differ.
    pub(super) fn new(set: Collection<'s>, names: Collection<'_>) -> Option<Self> {
        let count = set.entries_count();
        let has_same_order = !set.is_packed() && !names.is_packed() && set.seed == names.seed;
        (has_same_order && count / MEMBERS_PER_NAME_MAX <= names.entries_count()).then(|| Self {
            set,
            next: None,
            rest: set.records.iter(0..count, End::Front),
        })
    }

    /// As [`Collection::get`]. The names must differ, and their hashes must not descend.
    #[inline]
    pub(super) fn get(&mut self, name: &[u8], hash: u32) -> Option<Entry<'s>> {
        loop {
            let record = self.next.take().or_else(|| self.rest.next())?;
            let other_hash = u32::from_be_bytes(*record.first_chunk()?);
            if other_hash < hash {
                continue;
            }
            if other_hash == hash
                && let entry = self.set.entry_of(record)
                && entry.name == name
            {
                return Some(entry);
            }
            self.next = Some(record);
            // Names with equal hashes have any order.
            return if other_hash == hash { self.set.get(name) } else { None };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::collection::records::RecordBuffer;
    use crate::collection::sequence::Sequence;
    use crate::collection::tree::Tree;
    use crate::table::item::ValueKind;

    fn set_of(records: Sequence<'_>) -> Collection<'_> {
        Collection { records, kind: ValueKind::Set, seed: 7 }
    }

    /// Two names with equal hashes, and others.
    fn names() -> Vec<[u8; 4]> {
        let set = set_of(Sequence::from_value(&[]));
        let mut seen = HashMap::new();
        let mut all = (0_u32..).map(u32::to_be_bytes);
        let pair = all.find_map(|it| Some([seen.insert(set.hash_of(&it), it)?, it])).unwrap();
        pair.into_iter().chain(all.take(60)).collect()
    }

    /// Names with equal hashes keep their order, as when they are added one by one.
    fn tree_of(mut names: Vec<[u8; 4]>) -> Tree {
        let set = set_of(Sequence::from_value(&[]));
        let mut records = RecordBuffer::default();
        names.sort_by_key(|name| set.hash_of(name));
        for name in names {
            Entry::named(&name).encode(&set.hash_of(&name).to_be_bytes(), &mut records);
        }
        Tree::new(records.records())
    }

    #[test]
    fn a_pass_finds_what_searches_find_also_among_equal_hashes() {
        let names = names();
        let pairs: [&[usize]; 5] = [&[], &[0], &[1], &[0, 1], &[1, 0]];
        let tree = |pair: &[usize], step| {
            let positions = pair.iter().copied().chain((2..names.len()).step_by(step));
            tree_of(positions.map(|at| names[at]).collect())
        };
        for (first, other) in pairs.iter().flat_map(|it| pairs.map(|to| (tree(it, 2), tree(to, 3))))
        {
            let first = set_of(Sequence::Tree(&first));
            let other = set_of(Sequence::Tree(&other));
            let mut lookup = MemberLookup::new(other, first).expect("their sizes are similar");
            for Entry { name, .. } in first.entries() {
                assert_eq!(lookup.get(name, first.hash_of(name)), other.get(name));
            }
        }
    }
}
