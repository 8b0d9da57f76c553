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
    match read.bucket() {
        Some(bucket) => Ok(Slot::for_key(bucket)),
        None => slot_of_keys(keys_of_read(read)),
    }
}

/// The common slot of all keys of a write, or the slot of its bucket. It is slot 0 if there are no keys, which no
/// request produces.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_write(write: &Write<'_>) -> Result<Slot, CrossSlot> {
    match write.bucket() {
        Some(bucket) => Ok(Slot::for_key(bucket)),
        None => slot_of_keys(keys_of_write(write)),
    }
}

/// The common slot of keys; slot 0 if there are none.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_keys<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> Result<Slot, CrossSlot> {
    let slot = Slot::for_key(keys.next().unwrap_or_default());
    if keys.all(|key| Slot::for_key(key) == slot) { Ok(slot) } else { Err(CrossSlot) }
}
