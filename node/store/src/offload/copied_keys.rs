//! The keys of an overlay, each with its changes. All names share one allocation.

use std::ops::Range;

use hashbrown::HashTable;

use crate::observe::watch::Change;
use crate::table::key_hash::KeyHash;

/// Initial room, which suffices for the usual pipeline.
const KEYS_COUNT_MIN: usize = 28;
const NAMES_BYTES_MIN: usize = 1024;

/// The changes that an overlay has made to one key.
#[derive(Clone, Copy)]
pub(super) struct KeyChanges {
    /// `None`: a step of an earlier entry.
    pub(super) last_step: Option<usize>,
    pub(super) strongest: Change,
}

struct CopiedKey {
    hash: KeyHash,
    name: Range<usize>,
    changes: Option<KeyChanges>,
}

#[derive(Default)]
pub(super) struct CopiedKeys {
    keys: HashTable<CopiedKey>,
    names: Vec<u8>,
}

impl CopiedKeys {
    /// Returns false if the key is present already.
    pub(super) fn insert(&mut self, hash: KeyHash, key: &[u8]) -> bool {
        if self.keys.is_empty() {
            self.keys = HashTable::with_capacity(KEYS_COUNT_MIN);
            self.names = Vec::with_capacity(NAMES_BYTES_MIN);
        } else if self.contains(hash, key) {
            return false;
        }
        let name = self.names.len()..self.names.len() + key.len();
        self.names.extend_from_slice(key);
        self.keys.insert_unique(hash.0, CopiedKey { hash, name, changes: None }, |it| it.hash.0);
        true
    }

    pub(super) fn contains(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.find(hash, key).is_some()
    }

    pub(super) fn changes_of(&self, hash: KeyHash, key: &[u8]) -> Option<KeyChanges> {
        self.find(hash, key)?.changes
    }

    pub(super) fn record_change(&mut self, hash: KeyHash, key: &[u8], step: usize, change: Change) {
        let found = self.keys.find_mut(hash.0, |it| self.names[it.name.clone()] == *key);
        let changes = &mut found.expect("each key of a write is prepared").changes;
        let strongest = changes.map_or(change, |it| it.strongest.max(change));
        *changes = Some(KeyChanges { last_step: Some(step), strongest });
    }

    /// Keeps the changes, but not the numbers of their steps, which start again.
    pub(super) fn end_entry(&mut self) {
        self.keys.iter_mut().flat_map(|it| &mut it.changes).for_each(|it| it.last_step = None);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|it| &self.names[it.name.clone()])
    }

    pub(super) fn bytes(&self) -> usize {
        self.names.len() + self.keys.len() * size_of::<CopiedKey>()
    }

    fn find(&self, hash: KeyHash, key: &[u8]) -> Option<&CopiedKey> {
        self.keys.find(hash.0, |it| self.names[it.name.clone()] == *key)
    }
}
