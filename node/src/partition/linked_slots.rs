//! The slots in which a write may have passed a value from one key to another, such as `RENAME` or a script.
//!
//! A `MOVE` of such a key *must not* be saved as an excerpt, without the writes before it. Otherwise it replaces or removes the
//! key's saved value, while the file lacks the key that has this value now.
//!
//! A slot stays marked, because a write may be queued during any snapshot. Its moves then cost as much as with several replicas.

use std::sync::atomic::{AtomicU64, Ordering};

use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{Write, keys_of_write};

/// One bit for each slot.
pub(crate) struct LinkedSlots(Box<[AtomicU64]>);

impl Default for LinkedSlots {
    fn default() -> Self {
        Self((0..=SlotRange::ALL.last().number() / 64).map(|_| AtomicU64::new(0)).collect())
    }
}

impl LinkedSlots {
    /// Records any write.
    #[inline]
    pub(super) fn record_command(&self, write: &Write<'_>) {
        let is_independent = matches!(
            write,
            Write::Set { .. }
                | Write::SetMany { .. }
                | Write::SetManyIfAbsent { .. }
                | Write::SetManyWithExpiry { .. }
                | Write::Delete { .. }
        );
        if !is_independent && keys_of_write(write).nth(1).is_some() {
            self.mark(write);
        }
    }

    /// Records a write that may depend on other keys, as in a script or transaction.
    pub(crate) fn mark(&self, write: &Write<'_>) {
        for (word, bit) in keys_of_write(write).map(|key| self.place_of(key)) {
            if word.load(Ordering::Relaxed) & bit == 0 {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let (word, bit) = self.place_of(key);
        word.load(Ordering::Relaxed) & bit != 0
    }

    fn place_of(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let number = usize::from(Slot::for_key(key).number());
        (&self.0[number / 64], 1 << (number % 64))
    }
}
