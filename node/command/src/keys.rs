//! The keys of a read or a write, and their common slot.

use scatterhoard_ring::Slot;
use scatterhoard_store::{Read, Write};

/// The keys are in different slots, and the command cannot be split. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("CROSSSLOT Keys in request don't hash to the same slot")]
pub struct CrossSlot;

/// The keys of a read or a write, in the order of the request. Duplicates are kept.
#[derive(Clone, Debug)]
pub struct Keys<'r, 'a>(Source<'r, 'a>);

#[derive(Clone, Debug)]
enum Source<'r, 'a> {
    /// At most two keys, the next one first.
    Few(Option<&'a [u8]>, Option<&'a [u8]>),
    Listed(std::slice::Iter<'r, &'a [u8]>),
    OneAndListed(Option<&'a [u8]>, std::slice::Iter<'r, &'a [u8]>),
    Paired(std::slice::Iter<'r, (&'a [u8], &'a [u8])>),
}

impl<'a> Iterator for Keys<'_, 'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        match &mut self.0 {
            Source::Few(first, second) => std::mem::replace(first, second.take()),
            Source::Listed(keys) => keys.next().copied(),
            Source::OneAndListed(first, keys) => first.take().or_else(|| keys.next().copied()),
            Source::Paired(pairs) => pairs.next().map(|&(key, _)| key),
        }
    }
}

/// The keys of a read.
#[must_use]
pub fn keys_of_read<'r, 'a>(read: &'r Read<'a>) -> Keys<'r, 'a> {
    Keys(match read {
        Read::Get { key }
        | Read::Length { key }
        | Read::GetRange { key, .. }
        | Read::Digest { key }
        | Read::Dump { key }
        | Read::GetBit { key, .. }
        | Read::GetFields { key, .. }
        | Read::CountBits { key, .. }
        | Read::FindBit { key, .. }
        | Read::Type { key }
        | Read::Deadline { key, .. }
        | Read::Encoding { key }
        | Read::IdleTime { key }
        | Read::Frequency { key }
        | Read::RefCount { key }
        | Read::MemoryUsage { key }
        | Read::Lookup { key, .. }
        | Read::Collection { key, .. }
        | Read::FilterContains { key, .. }
        | Read::FilterInfo { key, .. } => Source::Few(Some(key), None),
        Read::Lcs { keys, .. } => Source::Listed(keys.iter()),
        Read::MultiKey(op) => Source::Listed(op.keys().iter()),
        Read::Pending { .. } => Source::Few(None, None),
        Read::CountDistinct { keys } => Source::Listed(keys.iter()),
        Read::GetMany { keys } | Read::Exists { keys } | Read::Touch { keys } => {
            Source::Listed(keys.iter())
        }
    })
}

/// The keys of a write.
#[must_use]
pub fn keys_of_write<'r, 'a>(write: &'r Write<'a>) -> Keys<'r, 'a> {
    Keys(match write {
        Write::Set { key, .. }
        | Write::GetExpire { key, .. }
        | Write::GetDelete { key }
        | Write::Add { key, .. }
        | Write::AddFloat { key, .. }
        | Write::Append { key, .. }
        | Write::SetRange { key, .. }
        | Write::DeleteIfEqual { key, .. }
        | Write::DeleteIf { key, .. }
        | Write::Restore { key, .. }
        | Write::SetBit { key, .. }
        | Write::UpdateFields { key, .. }
        | Write::AddToHyperLogLog { key, .. }
        | Write::Expire { key, .. }
        | Write::Persist { key }
        | Write::Collection { key, .. }
        | Write::SetWithOptions { key, .. }
        | Write::AcquireLease { key, .. }
        | Write::Fill { key, .. }
        | Write::Replace { key, .. }
        | Write::ReleaseLease { key, .. }
        | Write::SetTags { key, .. }
        | Write::ReserveFilter { key, .. }
        | Write::AddToFilter { key, .. } => Source::Few(Some(key), None),
        Write::MultiKey(op) => {
            let (first, others) = op.keys();
            Source::OneAndListed(first, others.iter())
        }
        Write::UpdatePending { .. } => Source::Few(None, None),
        Write::CombineBits { to, sources, .. } | Write::MergeHyperLogLogs { to, sources } => {
            Source::OneAndListed(Some(to), sources.iter())
        }
        Write::Rename { from, to, .. } | Write::Copy { from, to, .. } => {
            Source::Few(Some(from), Some(to))
        }
        Write::SetMany { pairs }
        | Write::SetManyIfAbsent { pairs }
        | Write::SetManyWithExpiry { pairs, .. } => Source::Paired(pairs.iter()),
        Write::Delete { keys } | Write::Evict { keys } => Source::Listed(keys.iter()),
    })
}

/// The common slot of all keys of a read, or the slot of its bucket. It is slot 0 if there are no keys, which no
/// request produces.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_read(read: &Read<'_>) -> Result<Slot, CrossSlot> {
    match read {
        Read::Pending { bucket, .. } => Ok(Slot::for_key(bucket)),
        _ => slot_of_keys(keys_of_read(read)),
    }
}

/// The common slot of all keys of a write, or the slot of its bucket. It is slot 0 if there are no keys, which no
/// request produces.
///
/// # Errors
/// The keys are in more than one slot.
pub fn slot_of_write(write: &Write<'_>) -> Result<Slot, CrossSlot> {
    match write {
        Write::UpdatePending { bucket, .. } => Ok(Slot::for_key(bucket)),
        _ => slot_of_keys(keys_of_write(write)),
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
