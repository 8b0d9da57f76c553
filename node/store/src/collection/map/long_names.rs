//! References to long names, so that the tree of a sorted set has such a name only once.
//!
//! ```text
//! reference   0xff, 0x00, hash of the name u32, fingerprint u64
//! ```
//! In the index, a reference takes the place of a long name, and of a short one that has the form of a reference. The
//! name is in the entry with that hash. References never leave the process: [plain](crate::collection::plain) records
//! have the names.
//!
//! A reference depends only on its name. So it needs no update when records move, and the receiver of a snapshot
//! creates it without the entry. Rejected: a pointer to a shared name, which has two owners in accounting and
//! defragmentation; and a reference from the entry to the index, which cannot be searched among equal scores.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::{Entry, HASH_BYTES, INDEX_TAG, name_hash, prefix_after};
use crate::collection::plain::plain_records;
use crate::collection::records::RecordBuffer;
use crate::collection::tree::Tree;

/// A shorter name is stored twice, because each access through a reference costs a search.
const LONG_NAME_BYTES_MIN: usize = 192;

/// No UTF-8 text starts with these bytes.
const MARK: [u8; 2] = [0xff, 0];
const FINGERPRINT_BYTES: usize = size_of::<u64>();
const REFERENCE_BYTES: usize = MARK.len() + HASH_BYTES + FINGERPRINT_BYTES;

/// The bytes before the name in a record of the index: its tag and its rank.
const HEAD_BYTES: usize = 1 + size_of::<u64>();

/// Tells apart names with equal hashes. Its key is secret, so that clients cannot construct a collision.
fn fingerprint(name: &[u8]) -> [u8; FINGERPRINT_BYTES] {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(name).to_le_bytes()
}

#[inline]
fn is_reference(bytes: &[u8]) -> bool {
    bytes.len() == REFERENCE_BYTES && bytes.starts_with(&MARK)
}

/// Returns true if the index of a sorted set has a reference instead of this name.
#[inline]
pub(super) fn needs_reference(name: &[u8]) -> bool {
    name.len() >= LONG_NAME_BYTES_MIN || is_reference(name)
}

/// Appends a record of the index with a reference to this name.
pub(super) fn push_reference(out: &mut RecordBuffer, rank: u64, name: &[u8], seed: u64) {
    let hash = name_hash(name, seed).to_be_bytes();
    out.push(&[&[INDEX_TAG], &rank.to_be_bytes(), &MARK, &hash, &fingerprint(name)]);
}

impl Tree {
    /// The name for the bytes after the rank in a record of the index. It is empty if a defective snapshot has omitted
    /// its entry.
    #[inline]
    pub(super) fn resolve<'t>(&'t self, stored: &'t [u8]) -> &'t [u8] {
        if self.has_long_names() && is_reference(stored) { self.find_name(stored) } else { stored }
    }

    fn find_name(&self, reference: &[u8]) -> &[u8] {
        let (hash, wanted) =
            reference[MARK.len()..].split_first_chunk().expect("a reference has a hash");
        let number = u32::from_be_bytes(*hash);
        let mut found = None;
        self.visit_leaves(u64::from(number) << u32::BITS..prefix_after(number), &mut |leaf| {
            for entry in leaf.filter_map(|record| record.strip_prefix(hash)) {
                // The last candidate needs no fingerprint, and most are the only one.
                found = found
                    .filter(|&earlier| fingerprint(earlier) == wanted)
                    .or(Some(Entry::parse_name(entry)));
            }
        });
        found.unwrap_or_default()
    }

    /// The two parts of the plain form of a record, in a tree with long names.
    pub(crate) fn plain_parts<'t>(&'t self, record: &'t [u8]) -> [&'t [u8]; 2] {
        match record.split_at_checked(HEAD_BYTES) {
            Some((head @ [INDEX_TAG, ..], stored)) => [head, self.resolve(stored)],
            _ => [record, &[]],
        }
    }

    /// The records for these plain ones of a sorted set. The caller adds them to this tree.
    pub(crate) fn encode_sorted_set(&mut self, plain: &[u8], seed: u64) -> RecordBuffer {
        let mut out = RecordBuffer::with_capacity(plain.len());
        for record in plain_records(plain) {
            let Entry { name, rank, .. } = match record {
                [INDEX_TAG, ..] => Entry::parse_indexed(record),
                _ => Entry::named(Entry::parse_name(record.get(HASH_BYTES..).unwrap_or_default())),
            };
            // Also for an entry: it arrives long before its reference, and its leaf has to be wide.
            if needs_reference(name) {
                self.count_long_names(name.len());
            }
            match rank {
                Some(rank) if needs_reference(name) => push_reference(&mut out, rank, name, seed),
                _ => out.push(&[record]),
            }
        }
        out
    }
}
