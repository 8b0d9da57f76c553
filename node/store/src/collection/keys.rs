//! The keys of operations that may have several.

use std::slice;

use super::op::{Derivation, MultiKeyRead, MultiKeyWrite};

impl<'a> MultiKeyWrite<'a> {
    /// The keys in the order of the request: one, then the others.
    #[must_use]
    pub fn keys(&self) -> (Option<&'a [u8]>, &[&'a [u8]]) {
        match self {
            Self::MoveElement { from, to, .. } | Self::MoveMember { from, to, .. } => {
                (Some(from), slice::from_ref(to))
            }
            Self::PopFirstList { keys, .. }
            | Self::PopFirstSortedSet { keys, .. }
            | Self::ReadGroups { keys, .. } => (None, keys),
            Self::Store { to, source } => (Some(to), source.keys()),
        }
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let (first, others) = self.keys();
        first.into_iter().chain(others.iter().copied())
    }
}

impl<'a> MultiKeyRead<'a> {
    /// The keys in the order of the request.
    #[must_use]
    pub fn keys(&self) -> &[&'a [u8]] {
        match self {
            Self::CombineSets { keys, .. }
            | Self::CountCommonInSets { keys, .. }
            | Self::CountCommonInSortedSets { keys, .. }
            | Self::ReadStreams { keys, .. } => keys,
            Self::CombineSortedSets { combination, .. } => &combination.keys,
            Self::Sort(sort) => slice::from_ref(&sort.key),
        }
    }
}

impl<'a> Derivation<'a> {
    /// The keys that are read.
    pub(crate) fn keys(&self) -> &[&'a [u8]] {
        match self {
            Self::CombineSets { keys, .. } => keys,
            Self::CombineSortedSets { combination } => &combination.keys,
            Self::Range { key, .. } | Self::GeoSearch { key, .. } => slice::from_ref(key),
            Self::Sort { sort } => slice::from_ref(&sort.key),
            Self::Sorted { .. } => &[],
        }
    }
}
