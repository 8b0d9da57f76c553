//! Transfer of large collections in several pieces.
//!
//! ```text
//! trees   count, removed key*, [2, count, (key, source key)*], (1, key, splice*, 0)*, 0
//! splice  1, position u64, removed u64, plain records
//! ```
//! The item of a large collection is sent without its records, as a *shell*. For each such key, the receiver has a
//! prefix of the records, and the sender has a clone of the version that this prefix belongs to. Each piece brings
//! the prefix up to date and extends it. Clones share their nodes, so the changes are found without a log, and
//! writes have no additional work. Both sides keep this state until the slot is complete, or the key has no large tree.
//!
//! After a `RENAME` or `COPY`, the new key continues with the state of its *source*. Otherwise the transfer would not
//! end while a collection is renamed more often than it can be sent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{CorruptSnapshot, PIECE_BYTES};
use crate::collection::sequence::Sequence;
use crate::collection::tree::Tree;
use crate::log::codec::{FieldReader, put_bytes, put_count};
use crate::table::item::{Item, ValueKind};
use crate::table::slot_table::SlotTable;
use crate::{CorruptEntry, End};

/// A smaller tree is sent as a whole, like a string.
const LARGE_TREE_BYTES: usize = if cfg!(test) { 2 << 10 } else { 64 << 10 };

/// Size by which changes may enlarge a piece, plus one record. If a collection has changed more, the rest of it is
/// sent again.
const CHANGES_BYTES_MAX: usize = 4 << 20;

const SOURCES_TAG: u8 = 2;

/// The tree of an item, if it is sent in parts.
pub(super) fn large_tree(item: &Item) -> Option<&Tree> {
    item.tree().filter(|tree| tree.plain_bytes_max() > LARGE_TREE_BYTES)
}

/// The sender's state for one slot and one receiver.
#[derive(Default)]
pub(super) struct SentTrees {
    sent: BTreeMap<Box<[u8]>, SentTree>,
    /// Keys whose records the receiver may not have completely.
    due: BTreeSet<Box<[u8]>>,
    /// True if the last piece has started again for a key, because it has another collection.
    has_restarted: bool,
}

#[derive(Clone)]
struct SentTree {
    version: Tree,
    /// The receiver has this many records of `version`.
    count: usize,
}

impl SentTrees {
    /// Records that the shell of this key was sent.
    pub(super) fn add_shell(&mut self, key: &[u8]) {
        self.due.insert(key.into());
    }

    pub(super) fn is_complete(&self) -> bool {
        self.due.is_empty()
    }

    /// Returns true if further items wait until the due keys are complete. They do not after a restart: the previous
    /// collection may now have one of their keys, and its state is only kept if that key is due.
    pub(super) fn delays_items(&self) -> bool {
        !self.is_complete() && !self.has_restarted
    }

    /// Appends the changes of all due keys, and further records up to a length of `out`.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>, table: &mut SlotTable, length_max: usize) {
        let sources = self.continue_from_sources(table);
        let is_removed =
            |key: &[u8]| table.find(table.hash_of(key), key).and_then(large_tree).is_none();
        let removed: Vec<_> = self.sent.extract_if(.., |key, _| is_removed(key)).collect();
        put_count(out, removed.len());
        removed.iter().for_each(|(key, _)| put_bytes(out, key));
        table.discard(removed.into_iter().map(|(_, sent)| sent.version.into_root()));
        if !sources.is_empty() {
            out.push(SOURCES_TAG);
            put_count(out, sources.len());
            sources.iter().flatten().for_each(|key| put_bytes(out, key));
        }
        let changes_length_max = out.len() + CHANGES_BYTES_MAX;
        let mut limits = Limits { length_max, changes_length_max, has_progress: false };
        self.has_restarted = false;
        for key in std::mem::take(&mut self.due) {
            let Some(current) = table.find(table.hash_of(&key), &key).and_then(large_tree).cloned()
            else {
                continue;
            };
            if out.len() >= changes_length_max {
                self.due.insert(key);
                continue;
            }
            out.push(1);
            put_bytes(out, &key);
            let before = self.sent.remove(&key);
            self.has_restarted |=
                before.as_ref().is_some_and(|it| it.version.lineage() != current.lineage());
            let count = encode_tree(out, before.as_ref(), &current, &mut limits);
            out.push(0);
            table.discard(before.map(|before| before.version.into_root()));
            if count < current.count() {
                self.due.insert(key.clone());
            }
            self.sent.insert(key, SentTree { version: current, count });
        }
        out.push(0);
    }

    /// Gives each due key whose tree was sent under another key the state of that source. Returns these pairs.
    fn continue_from_sources(&mut self, table: &mut SlotTable) -> Vec<[Box<[u8]>; 2]> {
        // Of several copies, the one that the receiver has most of: the last one remains in the map.
        let mut states: Vec<_> = self.sent.iter().collect();
        states.sort_by_key(|(_, sent)| sent.count);
        let sources: BTreeMap<_, _> =
            states.into_iter().map(|(key, sent)| (sent.version.lineage(), (key, sent))).collect();
        let find_source = |key: &[u8]| {
            let lineage = table.find(table.hash_of(key), key).and_then(large_tree)?.lineage();
            let is_own = self.sent.get(key).is_some_and(|own| own.version.lineage() == lineage);
            let &(source, sent) = sources.get(&lineage).filter(|_| !is_own)?;
            Some(([key.into(), source.clone()], sent.clone()))
        };
        // All are read before the first is replaced, because keys may have been swapped.
        let (pairs, states): (Vec<[Box<[u8]>; 2]>, Vec<_>) =
            self.due.iter().filter_map(|key| find_source(key)).unzip();
        for ([key, _], sent) in pairs.iter().zip(states) {
            table.discard(self.sent.insert(key.clone(), sent).map(|old| old.version.into_root()));
        }
        pairs
    }

    pub(super) fn discard(self, table: &mut SlotTable) {
        table.discard(self.sent.into_values().map(|sent| sent.version.into_root()));
    }
}

/// Limits for the length of a piece.
struct Limits {
    /// For records that bring the end of the transfer nearer.
    length_max: usize,
    /// For changes, including records that were added after the prefix.
    changes_length_max: usize,
    /// True if the piece has records of the first kind.
    has_progress: bool,
}

/// Appends the splices for one key. Returns the number of records of `new` that the receiver then has.
fn encode_tree(
    out: &mut Vec<u8>,
    before: Option<&SentTree>,
    new: &Tree,
    limits: &mut Limits,
) -> usize {
    // The receiver has the records `..new_at` of the current version, then `old_at..sent_count` of the old one.
    let (mut old_at, mut new_at) = (0, 0);
    let (sent_count, unsent_count) =
        before.map_or((0, new.count()), |it| (it.count, it.version.count() - it.count));
    if let Some(SentTree { version, .. }) = before {
        for run in new.shared_runs(version).into_iter().take_while(|run| run.old_start < sent_count)
        {
            let (removed, added) =
                trim_equal(version, old_at..run.old_start, new, new_at..run.new_start);
            let records =
                pack(new, added.clone(), limits.changes_length_max.saturating_sub(out.len()));
            if records.count < added.len() {
                break;
            }
            encode_splice(out, added.start, removed.len(), &records);
            let kept_count = run.count.min(sent_count - run.old_start);
            (old_at, new_at) = (run.old_start + kept_count, run.new_start + kept_count);
        }
    }
    // The unsent part must not grow, so that the transfer ends at any write rate.
    let room = limits.changes_length_max.saturating_sub(out.len());
    let records = pack(new, new_at..new.count().saturating_sub(unsent_count), room);
    encode_splice(out, new_at, sent_count - old_at, &records);
    new_at += records.count;

    let room = limits.length_max.saturating_sub(out.len());
    let is_first = !limits.has_progress && out.len() < limits.changes_length_max;
    let records =
        pack(new, new_at..new.count(), if is_first { room.max(PIECE_BYTES / 4) } else { room });
    encode_splice(out, new_at, 0, &records);
    limits.has_progress |= records.count > 0;
    new_at + records.count
}

/// Two ranges without the records that are equal at their start and at their end.
fn trim_equal(
    old: &Tree,
    mut removed: Range<usize>,
    new: &Tree,
    mut added: Range<usize>,
) -> (Range<usize>, Range<usize>) {
    let count_equal = |removed: &Range<usize>, added: &Range<usize>, from| {
        let [before, after] = [(old, removed), (new, added)]
            .map(|(tree, range)| Sequence::Tree(tree).elements(range.clone(), from));
        before.zip(after).take_while(|&(before, after)| old.has_equal(before, (new, after))).count()
    };
    let count = count_equal(&removed, &added, End::Front);
    (removed.start, added.start) = (removed.start + count, added.start + count);
    let count = count_equal(&removed, &added, End::Back);
    (removed.start..removed.end - count, added.start..added.end - count)
}

struct PlainRecords {
    bytes: Vec<u8>,
    count: usize,
}

/// The first records of a range, until they have `bytes_max` or more.
fn pack(tree: &Tree, range: Range<usize>, bytes_max: usize) -> PlainRecords {
    let mut bytes = Vec::new();
    let count = tree.put_plain(&mut bytes, range, bytes_max);
    PlainRecords { bytes, count }
}

fn encode_splice(out: &mut Vec<u8>, position: usize, removed_count: usize, records: &PlainRecords) {
    if removed_count > 0 || records.count > 0 {
        out.push(1);
        out.extend((position as u64).to_le_bytes());
        out.extend((removed_count as u64).to_le_bytes());
        put_bytes(out, &records.bytes);
    }
}

/// The receiver's state for the slot that has arrived in part.
#[derive(Default)]
pub(super) struct ReceivedTrees {
    trees: BTreeMap<Box<[u8]>, Tree>,
    /// The kind of the last shell of each key. If it has changed, the next splice replaces all records.
    kinds: BTreeMap<Box<[u8]>, ValueKind>,
}

impl ReceivedTrees {
    /// Records that the shell of this key has arrived.
    pub(super) fn add_shell(&mut self, key: &[u8], kind: ValueKind) {
        self.trees.entry(key.into()).or_default();
        self.kinds.insert(key.into(), kind);
    }

    pub(super) fn install(
        &mut self,
        table: &mut SlotTable,
        fields: &mut FieldReader<'_>,
    ) -> Result<(), CorruptSnapshot> {
        let removed = fields.list(FieldReader::bytes)?;
        if let [SOURCES_TAG, rest @ ..] = fields.0 {
            fields.0 = rest;
            let copies = fields.list(|fields| {
                let (key, source) = (fields.bytes()?, self.trees.get(fields.bytes()?));
                Ok((key, source.cloned().ok_or(CorruptEntry("unknown source of a collection"))?))
            })?;
            for (key, tree) in copies {
                table.discard(self.trees.insert(key.into(), tree).map(Tree::into_root));
            }
        }
        for key in removed {
            self.kinds.remove(key);
            table.discard(self.trees.remove(key).map(Tree::into_root));
        }
        while fields.flag()? {
            let key = fields.bytes()?;
            let state = self.trees.get_mut(key).zip(self.kinds.get(key));
            let (tree, &kind) = state.ok_or(CorruptSnapshot("records without their key"))?;
            while fields.flag()? {
                let mut number = || fields.fixed().map(|bytes| u64::from_le_bytes(bytes) as usize);
                let (start, removed_count) = (number()?, number()?);
                let end = start.checked_add(removed_count).filter(|&end| end <= tree.count());
                let end = end.ok_or(CorruptSnapshot("splice beyond the last record"))?;
                let mut removed = Vec::new();
                tree.splice_plain(kind, table.seed(), start..end, fields.bytes()?, &mut removed)
                    .ok_or(CorruptSnapshot("invalid records"))?;
                table.discard(removed);
            }
        }
        Ok(())
    }

    /// Moves the trees into their shells, after the last part of the slot.
    pub(super) fn attach(self, table: &mut SlotTable) -> Result<(), CorruptSnapshot> {
        for (key, tree) in self.trees {
            let is_shell = |at: &_| table.item(*at).tree().is_some_and(|tree| tree.count() == 0);
            match table.locate(table.hash_of(&key), &key).filter(is_shell) {
                Some(_) if tree.count() == 0 => {
                    return Err(CorruptSnapshot("collection without records"));
                }
                Some(at) => {
                    table.modify(at, |item| *item.tree_mut().expect("a shell has a tree") = tree)
                }
                None => table.discard([tree.into_root()]),
            }
        }
        Ok(())
    }

    pub(super) fn discard(self, table: &mut SlotTable) {
        table.discard(self.trees.into_values().map(Tree::into_root));
    }
}
