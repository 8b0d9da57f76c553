//! Entries with unique names: the common format of hashes, sets and sorted sets.
//!
//! ```text
//! entry    length of the name × 2 + has rank, name, [rank], value      numbers in LEB128; the rank with reversed bits
//! packed   entry*
//! tree     (hash of the name u32 < 2^31, entry)*, (0x80, rank u64, name)*           big-endian, so sorted as bytes
//! ```
//! The *rank* of an entry is a score or a deadline. The second part of a tree is an index of the entries that have
//! one. Packed entries are in the order of insertion, except in sorted sets. The index of a sorted set has
//! references instead of [long names](long_names).

mod long_names;

use std::cmp::Ordering;
use std::ops::Range;

use self::long_names::{needs_reference, push_reference};
use super::Collection;
use super::cursor::{Cursor, Path};
use super::editor::Editor;
use super::integer_set::INTEGERS_MAX;
use super::op::End;
use super::records::{RecordBuffer, Records};
use super::sequence::{Iter, Sequence};
use super::tree::{PathPrefetch, Tree, prefix_of};
use crate::table::item::ValueKind;
use crate::table::key_hash::KeyHash;

/// Limits of packed entries. Redis, `hash-max-listpack-entries` and so on.
const PACKED_FIELDS_MAX: usize = 512;
const PACKED_MEMBERS_MAX: usize = 128;
const PACKED_STRING_BYTES_MAX: usize = 64;

const HASH_BYTES: usize = size_of::<u32>();
/// First byte of the records of the index. It is above that of every hash.
const INDEX_TAG: u8 = 0x80;
/// Upper bound of the bytes before the name in a record of the index, including its length.
pub(super) const INDEXED_BYTES_MAX: usize = 16;

/// A field of a hash, or a member of a set or a sorted set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) rank: Option<u64>,
    pub(crate) value: &'a [u8],
}

/// A number in LEB128.
struct Varint {
    bytes: [u8; 10],
    length: usize,
}

impl Varint {
    #[inline]
    fn new(mut number: u64) -> Self {
        let (mut bytes, mut length) = ([0; 10], 0);
        while number >= 0x80 {
            (bytes[length], length, number) = (number as u8 | 0x80, length + 1, number >> 7);
        }
        bytes[length] = number as u8;
        Self { bytes, length: length + 1 }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Removes a number from the start of the bytes.
    #[inline]
    fn take(bytes: &mut &[u8]) -> u64 {
        if let [byte @ ..0x80, rest @ ..] = *bytes {
            *bytes = rest;
            return u64::from(*byte);
        }
        let (mut number, mut shift) = (0, 0);
        while let Some(&byte) = bytes.split_off_first() {
            number |= u64::from(byte & 0x7f).unbounded_shl(shift);
            if byte < 0x80 {
                break;
            }
            shift = shift.saturating_add(7);
        }
        number
    }
}

impl<'a> Entry<'a> {
    pub(crate) const fn named(name: &'a [u8]) -> Self {
        Self { name, rank: None, value: &[] }
    }

    /// Accepts any bytes, so that a defective snapshot cannot cause a panic.
    #[inline]
    fn parse(mut bytes: &'a [u8]) -> Self {
        let header = Varint::take(&mut bytes);
        let (name, mut value) = bytes.split_at_checked((header >> 1) as usize).unwrap_or_default();
        // Reversed, because most scores end with many zero bits.
        let rank = (header & 1 == 1).then(|| Varint::take(&mut value).reverse_bits());
        Self { name, rank, value }
    }

    /// The name in [`Self::parse`], without the work for the other parts.
    #[inline]
    pub(super) fn parse_name(mut bytes: &'a [u8]) -> &'a [u8] {
        let header = Varint::take(&mut bytes);
        bytes.get(..(header >> 1) as usize).unwrap_or_default()
    }

    fn parse_indexed(record: &'a [u8]) -> Self {
        let parts = record.get(1..).and_then(<[u8]>::split_first_chunk);
        parts.map_or_else(Self::default, |(rank, name)| Self {
            rank: Some(u64::from_be_bytes(*rank)),
            ..Self::named(name)
        })
    }

    /// Appends the entry as a record. `prefix` is the hash of the name in a tree.
    #[inline]
    pub(crate) fn encode(self, prefix: &[u8], out: &mut RecordBuffer) {
        let header = Varint::new((self.name.len() as u64) << 1 | u64::from(self.rank.is_some()));
        let rank = self.rank.map(|rank| Varint::new(rank.reverse_bits()));
        let rank = rank.as_ref().map_or(&[][..], Varint::as_bytes);
        out.push(&[prefix, header.as_bytes(), self.name, rank, self.value]);
    }
}

/// The order of names in a tree.
#[inline]
fn name_hash(name: &[u8], seed: u64) -> u32 {
    (KeyHash::new(name, seed).0 >> 33) as u32
}

/// In a tree with long names: the number of records before the one of the index with this rank and name. `own` is that
/// record if its entry may be removed already.
fn seek_resolved(tree: &Tree, rank: u64, name: &[u8], own: Option<&[u8]>) -> usize {
    let prefix = u64::from(INDEX_TAG) << 56 | rank >> 8;
    tree.partition_point(prefix, |record| {
        let other = Entry::parse_indexed(record);
        other.rank < Some(rank)
            || other.rank == Some(rank) && own != Some(record) && tree.resolve(other.name) < name
    })
}

/// The result of a search for a name.
#[derive(Clone, Copy)]
pub(crate) struct Found<'s> {
    /// Place of the entry, or where to insert it if the order does not depend on its rank.
    cursor: Cursor,
    pub(crate) entry: Option<Entry<'s>>,
}

/// The part of a [`Found`] that a change needs. Valid until the next change.
#[derive(Clone, Copy)]
pub(crate) struct EntryPlace {
    cursor: Cursor,
    exists: bool,
    rank: Option<u64>,
    value_bytes: usize,
}

impl Found<'_> {
    pub(crate) fn place(self) -> EntryPlace {
        let (cursor, exists) = (self.cursor, self.entry.is_some());
        let Entry { rank, value, .. } = self.entry.unwrap_or_default();
        EntryPlace { cursor, exists, rank, value_bytes: value.len() }
    }
}

impl<'s> Collection<'s> {
    /// Number of entries, including expired ones.
    pub(crate) fn entries_count(self) -> usize {
        match (self.records, self.kind) {
            (Sequence::Tree(tree), ValueKind::SortedSet) => tree.count() / 2,
            (Sequence::Tree(_), ValueKind::ExpiringHash) => self.records.seek(&[INDEX_TAG]).0,
            _ => self.records.count(),
        }
    }

    /// The entries at these positions, in the order of their storage.
    pub(super) fn entries_in(
        self,
        range: Range<usize>,
    ) -> impl ExactSizeIterator<Item = Entry<'s>> {
        debug_assert!(self.integers().is_none() || range.is_empty(), "integers are not entries");
        self.records.iter(range, End::Front).map(move |record| self.entry_of(record))
    }

    #[inline]
    pub(super) fn entry_of(self, record: &'s [u8]) -> Entry<'s> {
        let skipped = if self.is_packed() { 0 } else { HASH_BYTES };
        Entry::parse(record.get(skipped..).unwrap_or_default())
    }

    pub(crate) fn entries(self) -> impl ExactSizeIterator<Item = Entry<'s>> {
        self.entries_in(0..self.entries_count())
    }

    /// The order of names in a tree.
    pub(super) fn hash_of(self, name: &[u8]) -> u32 {
        name_hash(name, self.seed)
    }

    /// Returns true if the index has a reference instead of this name.
    #[inline]
    fn refers_to(self, name: &[u8]) -> bool {
        needs_reference(name) && self.kind == ValueKind::SortedSet
    }

    #[inline]
    fn push_indexed(self, out: &mut RecordBuffer, rank: u64, name: &[u8]) {
        match self.refers_to(name) {
            true => push_reference(out, rank, name, self.seed),
            false => out.push(&[&[INDEX_TAG], &rank.to_be_bytes(), name]),
        }
    }

    pub(crate) fn get(self, name: &[u8]) -> Option<Entry<'s>> {
        self.find(name).entry
    }

    pub(crate) fn find(self, name: &[u8]) -> Found<'s> {
        debug_assert!(self.integers().is_none(), "integers are not entries");
        match self.records {
            Sequence::Packed(records) => find_packed(records, name),
            Sequence::Tree(tree) => find_in_leaf(tree, self.hash_of(name), name)
                .unwrap_or_else(|| self.find_position(name)),
        }
    }

    /// As [`Self::find`] in a tree, but the position is relative to its root.
    fn find_position(self, name: &[u8]) -> Found<'s> {
        let hash = self.hash_of(name).to_be_bytes();
        let (mut position, records) = self.records.seek(&hash);
        let entries = records.map_while(|record| record.strip_prefix(&hash)).map(Entry::parse);
        for entry in entries {
            if entry.name == name {
                return Found { cursor: Cursor::at(position), entry: Some(entry) };
            }
            position += 1;
        }
        Found { cursor: Cursor::at(position), entry: None }
    }

    /// As [`Sequence::seek`], for the record of the index that stands for this name.
    #[inline]
    fn seek_indexed(self, record: &[u8], name: &[u8]) -> (usize, Iter<'s>) {
        match self.records {
            Sequence::Tree(tree) if tree.has_long_names() => {
                let rank = Entry::parse_indexed(record).rank.unwrap_or(0);
                let position = seek_resolved(tree, rank, name, Some(record));
                (position, self.records.iter(position..usize::MAX, End::Front))
            }
            _ => self.records.seek(record),
        }
    }

    /// The entries that have a rank. The collection must be a sorted set, or a hash with deadlines.
    pub(crate) fn ranking(self) -> Ranking<'s> {
        Ranking {
            records: self.records,
            start: if self.is_packed() { 0 } else { self.entries_count() },
        }
    }
}

fn find_packed<'s>(records: Records<'s>, name: &[u8]) -> Found<'s> {
    let (mut rest, mut entry) = (records, None);
    while let Some((record, after)) = rest.split_first() {
        let other = Entry::parse_name(record);
        // Names often differ only at their end.
        if other.len() == name.len() && other.last() == name.last() && other == name {
            entry = Some(Entry::parse(record));
            break;
        }
        rest = after;
    }
    Found { cursor: Cursor::before(rest, records, Path::ROOT), entry }
}

/// Searches the last leaf that may have this hash. Returns `None` if that is not sufficient.
fn find_in_leaf<'s>(tree: &'s Tree, hash: u32, name: &[u8]) -> Option<Found<'s>> {
    let (path, leaf) = tree.leaf_below(prefix_after(hash))?;
    let (mut rest, mut entry) = (leaf, None);
    while let Some((record, after)) = rest.split_first() {
        let (other_hash, other) = record.split_first_chunk()?;
        match u32::from_be_bytes(*other_hash).cmp(&hash) {
            Ordering::Less => {}
            Ordering::Equal if Entry::parse_name(other) == name => {
                entry = Some(Entry::parse(other));
                break;
            }
            // The previous leaf may have this hash, too.
            Ordering::Equal if rest.len() == leaf.len() => return None,
            Ordering::Equal => {}
            Ordering::Greater => break,
        }
        rest = after;
    }
    Some(Found { cursor: Cursor::before(rest, leaf, path), entry })
}

/// The lowest [prefix](prefix_of) above those of the records with this hash.
pub(super) fn prefix_after(hash: u32) -> u64 {
    (u64::from(hash) + 1) << u32::BITS
}

/// Entries in the order of their ranks, then of their names. Their values are not available.
#[derive(Clone, Copy)]
pub(crate) struct Ranking<'s> {
    records: Sequence<'s>,
    /// Position of the first of these entries in `records`.
    start: usize,
}

impl<'s> Ranking<'s> {
    pub(crate) fn count(self) -> usize {
        self.records.count() - self.start
    }

    pub(crate) const fn is_packed(self) -> bool {
        matches!(self.records, Sequence::Packed(_))
    }

    pub(crate) fn iter(
        self,
        range: Range<usize>,
        from: End,
    ) -> impl ExactSizeIterator<Item = Entry<'s>> {
        let records = self.records.iter(self.start + range.start..self.start + range.end, from);
        records.map(move |record| match self.records {
            Sequence::Packed(_) => Entry::parse(record),
            Sequence::Tree(tree) => {
                let entry = Entry::parse_indexed(record);
                Entry { name: tree.resolve(entry.name), ..entry }
            }
        })
    }

    pub(crate) fn get(self, index: usize) -> Option<Entry<'s>> {
        self.iter(index..index + 1, End::Front).next()
    }

    /// Number of entries before the one with this rank and name, whether it exists or not.
    pub(crate) fn count_before(self, rank: u64, name: &[u8]) -> usize {
        if let Sequence::Packed(records) = self.records {
            return records
                .map(Entry::parse)
                .take_while(|it| it.rank < Some(rank) || it.rank == Some(rank) && it.name < name)
                .count();
        }
        if let Sequence::Tree(tree) = self.records
            && tree.has_long_names()
        {
            return seek_resolved(tree, rank, name, None).saturating_sub(self.start);
        }
        let target = [&[INDEX_TAG], &rank.to_be_bytes()[..], name].concat();
        self.records.seek(&target).0.saturating_sub(self.start)
    }
}

/// To look an entry up takes as long as to scan this many.
const LOOKUP_COST: usize = 16;

/// The ascending positions of the entries in a range of the ranking, in a tree.
impl Collection<'_> {
    fn look_up_ranked(self, range: Range<usize>) -> Vec<usize> {
        let ranking = self.ranking();
        let found = ranking.iter(range, End::Front).map(|entry| self.find_position(entry.name));
        let mut positions: Vec<_> =
            found.filter(|it| it.entry.is_some()).map(|it| it.cursor.position).collect();
        positions.retain(|&position| position < ranking.start);
        positions.sort_unstable();
        positions.dedup();
        positions
    }

    fn scan_ranked(self, range: Range<usize>) -> Vec<usize> {
        let place = |position| self.ranking().get(position).map(|it| (it.rank, it.name));
        let Some((first, last)) = place(range.start).zip(place(range.end - 1)) else {
            return Vec::new();
        };
        let entries = self.entries().enumerate();
        entries
            .filter(|(_, it)| (first..=last).contains(&(it.rank, it.name)))
            .map(|it| it.0)
            .collect()
    }
}

impl Editor<'_> {
    /// Adds or replaces an entry.
    pub(crate) fn put(&mut self, mut place: EntryPlace, entry: Entry<'_>) {
        if place.exists && place.rank == entry.rank && place.value_bytes == entry.value.len() {
            return self.overwrite_end(place.cursor, entry.value);
        }
        if self.collection().is_packed() && !self.fits_packed(place, entry) {
            let entries = self.collection().entries().collect();
            let (records, long_names_bytes) = tree_records(self.collection(), entries);
            self.convert_map(&records);
            self.count_long_names(long_names_bytes);
            place = self.collection().find(entry.name).place();
        }
        let (collection, mut record) = (self.collection(), RecordBuffer::default());
        let (cursor, replaced_count) = (place.cursor, usize::from(place.exists));
        if !collection.is_packed() {
            entry.encode(&collection.hash_of(entry.name).to_be_bytes(), &mut record);
            if collection.refers_to(entry.name) && !place.exists {
                self.count_long_names(entry.name.len());
            }
            self.splice_at(cursor, replaced_count, record.records());
            return self.update_index(entry.name, place.rank, entry.rank);
        }
        entry.encode(&[], &mut record);
        let position = match collection.kind {
            ValueKind::SortedSet => {
                collection.ranking().count_before(entry.rank.unwrap_or(0), entry.name)
            }
            _ => cursor.position,
        };
        if (cursor.position..=cursor.position + replaced_count).contains(&position) {
            return self.splice_at(cursor, replaced_count, record.records());
        }
        let position =
            if position > cursor.position { position - replaced_count } else { position };
        self.splice_at(cursor, replaced_count, Records::default());
        self.splice(position..position, record.records());
    }

    /// Removes an entry, if it exists.
    pub(crate) fn remove_entry(&mut self, place: EntryPlace, name: &[u8]) {
        if place.exists {
            self.splice_at(place.cursor, 1, Records::default());
            if !self.collection().is_packed() {
                self.update_index(name, place.rank, None);
            }
        }
    }

    /// Removes the entries with these names. Returns how many existed.
    pub(crate) fn remove_named(&mut self, names: &[impl AsRef<[u8]>]) -> usize {
        let remove = |name: &&[u8]| {
            let place = self.collection().find(name).place();
            self.remove_entry(place, name);
            place.exists
        };
        names.iter().map(AsRef::as_ref).filter(remove).count()
    }

    /// Removes a range of the [`Ranking`].
    pub(crate) fn remove_ranked(&mut self, range: Range<usize>) {
        let collection = self.collection();
        let ranking = collection.ranking();
        if collection.is_packed() {
            return self.remove(range);
        }
        if range.len() >= collection.entries_count() {
            return self.remove(0..collection.records.count());
        }
        let positions = match range.len() > collection.entries_count() / LOOKUP_COST {
            true => collection.scan_ranked(range.clone()),
            false => collection.look_up_ranked(range.clone()),
        };
        self.remove(ranking.start + range.start..ranking.start + range.end);
        for run in positions.chunk_by(|one, next| one + 1 == *next).rev() {
            self.remove(run[0]..run[0] + run.len());
        }
    }

    /// Adds entries with different names to an empty collection.
    pub(crate) fn fill(&mut self, entries: Vec<Entry<'_>>) {
        if entries.len() > PACKED_FIELDS_MAX.max(INTEGERS_MAX) {
            if self.collection().kind == ValueKind::Hash
                && entries.iter().any(|it| it.rank.is_some())
            {
                self.set_kind(ValueKind::ExpiringHash);
            }
            let (records, long_names_bytes) = tree_records(self.collection(), entries);
            self.convert_map(&RecordBuffer::default());
            self.count_long_names(long_names_bytes);
            return self.splice(0..0, records.records());
        }
        for entry in entries {
            if self.add_integer(entry.name).is_none() {
                self.put(self.collection().find(entry.name).place(), entry);
            }
        }
    }

    /// Returns false if the collection cannot stay packed with this entry.
    fn fits_packed(&self, place: EntryPlace, entry: Entry<'_>) -> bool {
        let Collection { records, kind, .. } = self.collection();
        let count_max = match kind {
            ValueKind::Hash if entry.rank.is_some() => 0,
            ValueKind::Hash => PACKED_FIELDS_MAX,
            _ => PACKED_MEMBERS_MAX,
        };
        records.count() + usize::from(!place.exists) <= count_max
            && entry.name.len().max(entry.value.len()) <= PACKED_STRING_BYTES_MAX
    }

    fn convert_map(&mut self, records: &RecordBuffer) {
        self.convert_to_tree(records.records());
        if self.collection().kind == ValueKind::IntegerSet {
            self.set_kind(ValueKind::Set);
        }
    }

    fn count_long_names(&mut self, bytes: usize) {
        self.tree_mut().expect("only a tree has an index").count_long_names(bytes);
    }

    fn update_index(&mut self, name: &[u8], before: Option<u64>, after: Option<u64>) {
        if before == after {
            return;
        }
        if self.collection().kind == ValueKind::Hash {
            self.set_kind(ValueKind::ExpiringHash);
        }
        let mut buffer = RecordBuffer::with_capacity(2 * (INDEXED_BYTES_MAX + name.len()));
        let collection = self.collection();
        let ranks = before.into_iter().chain(after);
        ranks.for_each(|rank| collection.push_indexed(&mut buffer, rank, name));
        let mut records = buffer.records();
        if let Sequence::Tree(tree) = self.records() {
            let mut targets = records.map(|record| PathPrefetch::new(tree, prefix_of(record)));
            PathPrefetch::run_all(&mut [targets.next(), targets.next()]);
        }
        if let Some(old) = before.and_then(|_| records.next()) {
            let (position, mut following) = self.collection().seek_indexed(old, name);
            if following.next() == Some(old) {
                self.remove(position..position + 1);
            }
        }
        if let Some(new) = { records }.next() {
            let position = self.collection().seek_indexed(new, name).0;
            self.splice(position..position, records);
        }
    }
}

/// The records of a tree with these entries, whose names differ, and the total length of its long names.
fn tree_records(collection: Collection<'_>, entries: Vec<Entry<'_>>) -> (RecordBuffer, usize) {
    let mut hashed: Vec<_> =
        entries.iter().map(|entry| (collection.hash_of(entry.name), entry)).collect();
    hashed.sort_unstable_by_key(|&(hash, entry)| (hash, entry.name));
    let mut ranked: Vec<_> =
        entries.iter().filter_map(|entry| Some((entry.rank?, entry.name))).collect();
    ranked.sort_unstable();
    // Otherwise the buffer would be copied whenever it grows.
    let record_bytes = |name: &[u8]| 2 * INDEXED_BYTES_MAX + name.len();
    let indexed =
        ranked.iter().map(|&(_, name)| if collection.refers_to(name) { &[] } else { name });
    let bytes = entries.iter().map(|it| record_bytes(it.name) + it.value.len());
    let mut records = RecordBuffer::with_capacity(bytes.chain(indexed.map(record_bytes)).sum());
    hashed.into_iter().for_each(|(hash, entry)| entry.encode(&hash.to_be_bytes(), &mut records));
    let mut long_names_bytes = 0;
    for (rank, name) in ranked {
        collection.push_indexed(&mut records, rank, name);
        long_names_bytes += if collection.refers_to(name) { name.len() } else { 0 };
    }
    (records, long_names_bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::UnixMillis;
    use crate::collection::editor::edit_item;
    use crate::observe::events::RecordedEvents;
    use crate::table::access::Access;
    use crate::table::entry_meta::EntryMeta;
    use crate::table::item::{Item, ItemParts};

    fn edit_large_hash(edit: impl FnOnce(&mut Editor<'_>)) {
        let mut item = Item::new(ItemParts {
            key: b"key",
            value: crate::table::item::ItemValue::Plain(&[]),
            tree: Some(&Tree::default()),
            deadline: None,
            kind: ValueKind::Hash,
            access: Access(0),
            meta: EntryMeta::NONE,
        });
        edit_item(&mut item, (7, UnixMillis::new(0)), &mut RecordedEvents::default(), edit);
    }

    fn put(editor: &mut Editor<'_>, name: &[u8], value: &[u8]) {
        editor.put(editor.collection().find(name).place(), Entry { name, rank: None, value });
    }

    #[test]
    fn names_with_equal_hashes_are_found_in_one_leaf_and_in_two() {
        for value_bytes in [1, 1000] {
            edit_large_hash(|editor| {
                let (hash, mut seen) = (editor.collection(), BTreeMap::new());
                let mut names = (0_u32..).map(u32::to_le_bytes);
                let pair = names.find_map(|it| Some([seen.insert(hash.hash_of(&it), it)?, it]));
                let [first, second] = pair.unwrap();
                for (name, byte) in [(first, 1), (second, 2), (first, 3)] {
                    put(editor, &name, &vec![byte; value_bytes]);
                }
                let values = |editor: &Editor<'_>| {
                    [first, second].map(|name| Some(editor.collection().get(&name)?.value[0]))
                };
                assert_eq!(values(editor), [Some(3), Some(2)]);
                assert_eq!(editor.remove_named(&[first, first]), 1);
                assert_eq!(values(editor), [None, Some(2)]);
            });
        }
    }

    #[test]
    fn a_tree_that_is_too_high_for_a_path_is_searched_by_position() {
        edit_large_hash(|editor| {
            let names = || (0..200_000_u32).map(u32::to_le_bytes);
            names().for_each(|name| put(editor, &name, &[name[0]; 40]));
            let Sequence::Tree(tree) = editor.records() else { panic!("it stays a tree") };
            assert!(tree.leaf_below(0).is_none());
            let hash = editor.collection();
            assert!(names().all(|name| hash.get(&name).unwrap().value == [name[0]; 40]));
        });
    }
}
