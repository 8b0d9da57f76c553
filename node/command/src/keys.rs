//! The common slot of the keys of a read or a write.

use scatterhoard_ring::Slot;
use scatterhoard_store::{Read, Write, keys_of_read, keys_of_write};

/// The keys are in different slots, and the command cannot be split. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("CROSSSLOT Keys in request don't hash to the same slot")]
pub struct CrossSlot;

/// The common slot of all keys of a read, or the slot of its bucket. It is slot 0 if there are no keys, which no
/// request produces.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_read(read: &Read<'_>) -> Result<Slot, CrossSlot> {
    let mut keys = keys_of_read(read);
    common_slot(keys.next().or_else(|| read.bucket()), keys)
}

/// The common slot of all keys of a write, or the slot of its bucket. It is slot 0 if there are no keys, which no
/// request produces.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_write(write: &Write<'_>) -> Result<Slot, CrossSlot> {
    let mut keys = keys_of_write(write);
    common_slot(keys.next().or_else(|| write.bucket()), keys)
}

/// The common slot of keys; slot 0 if there are none.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_keys<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> Result<Slot, CrossSlot> {
    common_slot(keys.next(), keys)
}

#[inline]
fn common_slot<'a>(
    first: Option<&[u8]>,
    mut others: impl Iterator<Item = &'a [u8]>,
) -> Result<Slot, CrossSlot> {
    let slot = Slot::for_key(first.unwrap_or_default());
    if others.all(|key| Slot::for_key(key) == slot) { Ok(slot) } else { Err(CrossSlot) }
}
