//! The store's part of a reshape: the seal of a parent, and the move of its slots into children.
//!
//! Keys, tags, load leases and pending writes are in their slots, and move with them. Receipts, watches and the causes
//! of removals stay behind.

use scatterhoard_ring::{Epoch, Generation, SlotRange};

use crate::codec::FieldReader;
use crate::slot_table::SlotTable;
use crate::version::Versions;
use crate::{CorruptEntry, Store};

impl Store {
    /// The attempt of the latest seal in the log. Only the cluster map shows whether it has ended.
    #[must_use]
    pub fn seal(&self) -> Option<Epoch> {
        self.seal
    }

    /// Creates a child, whose log begins after `start_index`. Its slots are taken from the parents, which *must* have
    /// all of them, and have applied their seals. The cost does not depend on the number of keys.
    #[must_use]
    pub fn from_parents(slots: SlotRange, start_index: u64, parents: &mut [&mut Self]) -> Self {
        let mut child = Self::new(slots, parents[0].seed, parents[0].value_bytes_max);
        let (mut last, mut moved_count) = (0, 0);
        for parent in parents {
            // Otherwise slots would skip the first entries, and invalidations of tags would miss values.
            assert!(
                parent.applied_index < start_index,
                "a child's log continues those of its parents"
            );
            parent.close_all_cursors();
            parent.revision += 1;
            parent.has_lost_slots = true;
            child.stamp = child.stamp.max(parent.stamp);
            last = last.max(parent.versions.last);
            for slot in parent.range.intersection(slots).into_iter().flat_map(SlotRange::iter) {
                let (from, to) =
                    parent.slot_index(slot).zip(child.slot_index(slot)).expect("both have it");
                let empty = SlotTable::new(child.seed);
                let table = parent.update_slot(from, |table| std::mem::replace(table, empty));
                child.update_slot(to, |empty| *empty = table);
                moved_count += 1;
            }
        }
        assert_eq!(moved_count, slots.len(), "each slot of a child is in one parent");
        child.applied_index = start_index;
        child.versions = Versions { last, index: start_index };
        child
    }
}

/// Appends `generation u32, index u64`.
pub(crate) fn put_attempt(out: &mut Vec<u8>, attempt: Epoch) {
    out.extend_from_slice(&attempt.generation.number().to_le_bytes());
    out.extend_from_slice(&attempt.index.to_le_bytes());
}

pub(crate) fn read_attempt(fields: &mut FieldReader<'_>) -> Result<Epoch, CorruptEntry> {
    let generation = Generation::new(fields.fixed().map(u32::from_le_bytes)?);
    Ok(Epoch { generation, index: fields.fixed().map(u64::from_le_bytes)? })
}
