//! The keys and buckets whose data the steps of a run may return.
//!
//! The reply to a step is made when its entry is applied, and cannot be refused then. Its size is only estimated, because
//! any client's earlier writes may still enlarge the value. So the steps of a run return each value once, and their replies
//! are no larger than the data. A run that repeats one becomes a job, which measures its replies, or else it ends.

use std::collections::BTreeSet;

use scatterhoard_store::{Write, keys_of_write};
use xxhash_rust::xxh3::xxh3_64;

/// It keeps hashes of the names. A collision counts as a repetition, which is only slower.
#[derive(Default)]
pub(super) struct ReturnedKeys(BTreeSet<u64>);

impl ReturnedKeys {
    /// It needs the write as it was parsed: the admitted form depends on the cluster version.
    #[inline]
    pub(super) fn add(&mut self, write: &Write<'_>) {
        if is_repeatable(write) {
            self.0.extend(hashes(write));
        }
    }

    /// Returns true if the write may return the same data as an earlier one. Only the first may name several elements,
    /// because the names could be equal.
    #[inline]
    pub(super) fn are_repeated_by(&self, write: &Write<'_>) -> bool {
        !self.0.is_empty()
            && is_repeatable(write)
            && (write.arguments_count() > 1 || hashes(write).any(|it| self.0.contains(&it)))
    }
}

/// Returns true if the reply may be as long as the bucket of the write.
#[inline]
pub(super) fn returns_bucket(write: &Write<'_>) -> bool {
    matches!(write, Write::UpdatePending { request, .. } if scatterhoard_pending::Request::has_long_reply(request))
}

#[inline]
fn is_repeatable(write: &Write<'_>) -> bool {
    write.may_return_kept_data() || returns_bucket(write)
}

/// A target counts, too: `LMOVE` could return its element again from there.
fn hashes(write: &Write<'_>) -> impl Iterator<Item = u64> {
    keys_of_write(write).map(xxh3_64).chain(write.bucket().map(xxh3_64))
}
