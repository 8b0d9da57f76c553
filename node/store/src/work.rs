//! Cost estimates for operations that may take long although their request and their reply are short. Callers
//! use them to limit the work between two heartbeats. The unit is the time to write one byte of new memory.

use scatterhoard_ring::Slot;

use crate::bitfield::written_length;
use crate::bitmap::SOURCES_BYTES_MAX;
use crate::dump::restored_length;
use crate::key_hash::KeyHash;
use crate::{Read, SetCondition, Store, Write};

/// Cost of a decompressed byte, and of a cell in the table of `LCS`.
const LOOP_FACTOR: usize = 4;
/// Cost of the digest of a large value.
const DIGEST_BYTES: usize = 16 << 20;

impl Write<'_> {
    /// Estimated cost, at most 64 MiB. It assumes the worst case: values may change until the write is applied.
    #[must_use]
    pub fn work_bytes(&self) -> usize {
        use SetCondition::{DigestEqual, DigestNotEqual};
        let bytes = match self {
            Self::SetBit { offset, .. } => (offset / 8) as usize,
            Self::SetRange { offset, .. } => *offset as usize,
            Self::UpdateFields { ops, .. } => written_length(ops),
            Self::CombineBits { .. } => SOURCES_BYTES_MAX,
            Self::Restore { payload, .. } => restored_length(payload) * LOOP_FACTOR,
            Self::Set { when: DigestEqual(_) | DigestNotEqual(_), .. }
            | Self::DeleteIf { when: DigestEqual(_) | DigestNotEqual(_), .. } => DIGEST_BYTES,
            _ => 0,
        };
        bytes.min(SOURCES_BYTES_MAX)
    }
}

impl Store {
    /// Estimated cost of a read with the current values, at most 64 MiB.
    #[must_use]
    pub fn read_work_bytes(&self, read: &Read<'_>) -> usize {
        let length = |key: &[u8]| {
            let item = self.slot_table(Slot::for_key(key)).find(KeyHash::new(key, self.seed), key);
            item.map_or(0, |item| item.value_len())
        };
        let bytes = match read {
            Read::CountBits { key, .. } | Read::FindBit { key, .. } | Read::Digest { key } => {
                length(key)
            }
            Read::Lcs { keys, .. } => {
                keys.iter().map(|key| length(key) + 1).fold(LOOP_FACTOR, usize::saturating_mul)
            }
            _ => 0,
        };
        bytes.min(SOURCES_BYTES_MAX)
    }
}
