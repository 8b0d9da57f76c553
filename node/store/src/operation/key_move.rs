//! The records of `MOVE`: the lock of a key in its source, and the decision of its target.
//!
//! They belong to a slot, and are sent and reshaped with it, but flushes and evictions keep them. A slot has one lock at a
//! time, and the ids of its moves increase. So a target needs only its last decision for each source to reject a late
//! request. Replicas only store records; the leader keeps commands away from a locked key.

use std::collections::BTreeMap;

use scatterhoard_ring::{Database, Slot};

use crate::log::codec::FieldReader;
use crate::log::write_codec::{Field, logged};
use crate::snapshot::{decode_item, encode_item};
use crate::table::item::{Item, ItemParts};
use crate::{CorruptEntry, Overlay, Store};

logged! {
    /// The final answer of the target of a move.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum MoveDecision {
        /// It has the value, and the source must remove it.
        Inserted = 0,
        /// It has another value.
        Exists = 1,
        /// The move has no effect, and may be started again.
        Declined = 2,
    }
}

logged! {
    /// A change of the records of a slot.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum MoveRecord {
        /// The key begins to move.
        Lock { id: u64, to: Database } = 0,
        /// The move from this slot has ended.
        Unlock = 1,
        /// The last move from another database has this result.
        Decide { from: Database, id: u64, decision: MoveDecision } = 2,
    }
}

impl<'a> Field<'a> for Database {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.number());
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        Self::new(fields.byte()?).ok_or(CorruptEntry("unknown database"))
    }
}

/// A key that is moving out of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveLock {
    /// Higher than that of all earlier moves from its slot.
    pub id: u64,
    /// The target.
    pub to: Database,
    /// The key.
    pub key: Box<[u8]>,
}

/// Records with their keys, which rebuild the state of one slot.
pub(crate) type SlotRecords<'a> = Vec<(&'a [u8], MoveRecord)>;

/// The records of all slots of a store.
#[derive(Default)]
pub(crate) struct MoveRecords {
    locks: BTreeMap<Slot, MoveLock>,
    decisions: BTreeMap<(Slot, Database), (u64, MoveDecision)>,
}

impl MoveRecords {
    #[cold]
    pub(crate) fn apply(&mut self, slot: Slot, key: &[u8], record: MoveRecord) {
        match record {
            MoveRecord::Lock { id, to } => {
                self.locks.insert(slot, MoveLock { id, to, key: key.into() });
            }
            MoveRecord::Unlock => drop(self.locks.remove(&slot)),
            MoveRecord::Decide { from, id, decision } => {
                self.decisions.insert((slot, from), (id, decision));
            }
        }
    }

    pub(crate) fn of_slot(&self, slot: Slot) -> SlotRecords<'_> {
        let mut records = Vec::new();
        if let Some(&MoveLock { id, to, ref key }) = self.locks.get(&slot) {
            records.push((&**key, MoveRecord::Lock { id, to }));
        }
        let decisions = self.decisions.range((slot, Database::ZERO)..);
        for (&(_, from), &(id, decision)) in decisions.take_while(|(at, _)| at.0 == slot) {
            records.push((&[], MoveRecord::Decide { from, id, decision }));
        }
        records
    }

    pub(crate) fn replace_slot(&mut self, slot: Slot, records: SlotRecords<'_>) {
        self.locks.remove(&slot);
        while let Some((&at, _)) = self.decisions.range((slot, Database::ZERO)..).next()
            && at.0 == slot
        {
            self.decisions.remove(&at);
        }
        records.into_iter().for_each(|(key, record)| self.apply(slot, key, record));
    }
}

impl Store {
    /// Returns true if any key is moving to another database.
    #[must_use]
    #[inline]
    pub fn has_move_locks(&self) -> bool {
        !self.moves.locks.is_empty()
    }

    /// The keys that are moving to other databases, by their slots.
    #[must_use]
    pub fn move_locks(&self) -> &BTreeMap<Slot, MoveLock> {
        &self.moves.locks
    }

    /// Returns true if this key is moving to another database.
    #[must_use]
    pub fn is_moving(&self, key: &[u8]) -> bool {
        self.moves.locks.get(&Slot::for_key(key)).is_some_and(|lock| *lock.key == *key)
    }

    /// The id and the result of the last move from a database to this slot.
    #[must_use]
    pub fn last_move_decision(&self, slot: Slot, from: Database) -> Option<(u64, MoveDecision)> {
        self.moves.decisions.get(&(slot, from)).copied()
    }
}

/// A copy of a value with its deadlines and tags. It shares the nodes of a large collection.
pub struct MovedValue(Item);

impl MovedValue {
    /// The image for [`crate::Write::Replace`]. `None`: it is too large.
    #[must_use]
    pub fn into_image(self, bytes_max: usize) -> Option<Vec<u8>> {
        if self.0.tree().is_some_and(|tree| tree.exceeds(bytes_max)) {
            return None;
        }
        let mut image = Vec::new();
        encode_item(&mut image, self.0.parts());
        (image.len() <= bytes_max).then_some(image)
    }

    /// Returns true if every replica can apply this image. Another one would stop them.
    #[must_use]
    pub fn is_image(bytes: &[u8]) -> bool {
        // The validity does not depend on the seed.
        decode_item(&mut FieldReader(bytes), None, 0)
            .is_ok_and(|item| item.tree().is_none_or(|tree| tree.count() > 0))
    }
}

impl Overlay {
    /// The approximate size of the image of a key, if it exists.
    #[must_use]
    pub fn moved_bytes(&self, store: &Store, key: &[u8]) -> Option<usize> {
        let item = self.reader(store).find(key)?;
        Some(item.tree().map_or(item.expanded_bytes(), |tree| tree.plain_bytes_max()))
    }

    /// Copies the value of a key, if it exists.
    #[must_use]
    pub fn moved_value(&self, store: &Store, key: &[u8]) -> Option<MovedValue> {
        let item = self.reader(store).find(key)?;
        Some(MovedValue(Item::new(ItemParts { key: b"", ..item.parts() })))
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::SlotRange;

    use super::*;
    use crate::{
        SnapshotInstall, Step, UnixMillis, Write, encode_flush, encode_header, encode_step,
    };

    /// A flushed store with a lock and a decision in the slot of this key.
    fn store_with(key: &[u8]) -> Store {
        let (mut store, mut entry) = (Store::new(SlotRange::ALL, 1, 1024), Vec::new());
        encode_header(&mut entry, UnixMillis::new(1));
        let decision =
            MoveRecord::Decide { from: Database::ZERO, id: 7, decision: MoveDecision::Exists };
        for record in [MoveRecord::Lock { id: 9, to: Database::ZERO }, decision] {
            encode_step(
                &mut entry,
                &Step { slot: Slot::for_key(key), write: Write::RecordMove { key, record } },
            );
        }
        encode_flush(&mut entry, SlotRange::ALL);
        store.apply(1, &entry, None).unwrap();
        store
    }

    fn records(store: &Store, key: &[u8]) -> (bool, Option<(u64, MoveDecision)>) {
        (store.is_moving(key), store.last_move_decision(Slot::for_key(key), Database::ZERO))
    }

    #[test]
    fn records_survive_a_flush_a_recovery_a_snapshot_and_a_reshape() {
        let (mut sender, mut receiver) = (store_with(b"new"), store_with(b"old"));
        sender.begin_log();
        let (mut piece, mut install) = (Vec::new(), SnapshotInstall::default());
        assert_eq!(sender.snapshot_piece(0, &mut piece), None);
        receiver.install_piece(&mut install, 2, &piece).unwrap();
        receiver.finish_install(install, 2);
        let child = Store::from_parents(SlotRange::ALL, 3, &mut [&mut receiver]);
        assert_eq!(records(&child, b"new"), (true, Some((7, MoveDecision::Exists))));
        assert_eq!(records(&child, b"old"), (false, None));
    }
}
