//! Change log of a slot: records which items change while the slot is sent to other replicas in parts.
//!
//! Without it, each part would have to repeat everything that *may* have changed in the earlier parts. At a
//! high write rate this is more than the part itself, so the transfer would never finish.

use std::collections::VecDeque;

/// Maximum number of changes kept for one slot: 2 MiB. If more changes than this are made while a receiver
/// fetches a part of 192 KiB, the receiver is too slow and restarts the slot.
const CHANGES_COUNT_MAX: usize = 1 << 18;

/// The places of changed items, in the order of the changes. Changes are numbered.
pub(crate) struct Changes {
    places: VecDeque<u64>,
    /// Number of the last dropped change: every receiver has it.
    dropped: u64,
}

impl Changes {
    /// Creates an empty change log. Change numbers start above `start`, so that a receiver that has seen
    /// earlier changes, which were discarded since, is not assumed to have seen the new ones.
    pub(crate) fn starting_after(start: u64) -> Self {
        Self { places: VecDeque::new(), dropped: start }
    }

    /// Number of the last change.
    pub(crate) fn count(&self) -> u64 {
        self.dropped + self.places.len() as u64
    }

    /// Adds a change. Returns false if the limit is exceeded.
    pub(crate) fn push(&mut self, place: u64) -> bool {
        self.places.push_back(place);
        self.places.len() <= CHANGES_COUNT_MAX
    }

    /// Returns the places below `before`, or all, that were changed after the first `seen` changes, without
    /// duplicates. Returns `None` if some of these changes were dropped.
    pub(crate) fn since(&self, seen: u64, before: Option<u64>) -> Option<Vec<u64>> {
        let known = usize::try_from(seen.checked_sub(self.dropped)?).ok()?;
        let newer = self.places.iter().skip(known).copied();
        let mut places: Vec<_> =
            newer.filter(|&place| before.is_none_or(|before| place < before)).collect();
        places.sort_unstable();
        places.dedup();
        Some(places)
    }

    /// Drops the first `seen` changes, which every receiver has.
    pub(crate) fn drop_before(&mut self, seen: u64) {
        let known = seen.saturating_sub(self.dropped).min(self.places.len() as u64);
        self.places.drain(..usize::try_from(known).unwrap_or(0));
        self.dropped += known;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_returns_each_later_change_once() {
        let mut changes = Changes::starting_after(0);
        for place in [5, 9, 5, 7, 20] {
            assert!(changes.push(place));
        }
        assert_eq!(changes.since(0, Some(10)), Some(vec![5, 7, 9]));
        assert_eq!(changes.since(3, None), Some(vec![7, 20]));
        changes.drop_before(3);
        assert_eq!((changes.count(), changes.since(4, None)), (5, Some(vec![20])));
        assert_eq!(changes.since(2, None), None);
    }

    #[test]
    fn too_many_changes_are_rejected() {
        let mut changes = Changes::starting_after(0);
        assert!((0..CHANGES_COUNT_MAX as u64).all(|place| changes.push(place)));
        assert!(!changes.push(0));
    }
}
