//! The sampled keys that some miniature has, with the properties by which many keys are removed at once.
//!
//! Names and tags are truncated. In case of doubt a key counts as removed, so that no gain is promised for it.

use std::collections::HashMap;

/// Each takes about 250 bytes, with its nodes in the miniatures. With more, removals would make the index double.
pub(super) const KEYS_COUNT_MAX: usize = 7168;

const NAME_BYTES_MAX: usize = 32;
const TAGS_COUNT_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct SampledKey<'a> {
    /// A uniformly distributed hash of the name and the database.
    pub(super) id: u64,
    pub(super) name: &'a [u8],
    pub(super) database: u8,
    pub(super) slot: u16,
}

#[derive(Clone, Copy)]
pub(super) struct SampledValue {
    /// Memory of the key and the value, as it counts for the limit.
    pub(super) bytes: u64,
    /// `u64::MAX`: none.
    pub(super) deadline_ms: u64,
    pub(super) tags: Tags,
}

/// The first tags of a value, by a part of their hashes.
#[derive(Clone, Copy, Default)]
pub(super) struct Tags {
    first: [u32; TAGS_COUNT_MAX],
    count: u8,
}

impl Tags {
    pub(super) fn new(hashes: impl Iterator<Item = u64>) -> Self {
        let mut tags = Self::default();
        for hash in hashes.take(TAGS_COUNT_MAX + 1) {
            if let Some(kept) = tags.first.get_mut(usize::from(tags.count)) {
                *kept = hash as u32;
            }
            tags.count += 1;
        }
        tags
    }

    pub(super) fn may_contain(&self, hash: u64) -> bool {
        self.first.get(..usize::from(self.count)).is_none_or(|all| all.contains(&(hash as u32)))
    }
}

pub(super) struct KeyTraits {
    pub(super) id: u64,
    pub(super) database: u8,
    pub(super) slot: u16,
    pub(super) tags: Tags,
    /// The time to live at the last write. 0: no write was observed.
    ttl_ms: u64,
    name: [u8; NAME_BYTES_MAX],
    name_bytes: u8,
    is_truncated: bool,
}

impl KeyTraits {
    pub(super) fn may_start_with(&self, prefix: &[u8]) -> bool {
        let name = &self.name[..usize::from(self.name_bytes)];
        name.starts_with(prefix) || self.is_truncated && prefix.starts_with(name)
    }
}

/// Each key has a small number as its position, until it is removed.
#[derive(Default)]
pub(super) struct TrackedKeys {
    positions: HashMap<u64, u16>,
    traits: Vec<Option<KeyTraits>>,
    free: Vec<u16>,
}

impl TrackedKeys {
    pub(super) fn is_full(&self) -> bool {
        self.positions.len() >= KEYS_COUNT_MAX
    }

    pub(super) fn find(&self, id: u64) -> Option<u16> {
        self.positions.get(&id).copied()
    }

    pub(super) fn ttl_ms(&self, at: u16) -> Option<u64> {
        self.traits[usize::from(at)].as_ref().map(|it| it.ttl_ms).filter(|&ttl_ms| ttl_ms > 0)
    }

    /// Adds or replaces a key, and returns its position. There must be room for it.
    pub(super) fn put(&mut self, key: SampledKey<'_>, tags: Tags, ttl_ms: Option<u64>) -> u16 {
        let at = *self.positions.entry(key.id).or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.traits.push(None);
                (self.traits.len() - 1) as u16
            })
        });
        let (mut name, name_bytes) = ([0; NAME_BYTES_MAX], key.name.len().min(NAME_BYTES_MAX));
        name[..name_bytes].copy_from_slice(&key.name[..name_bytes]);
        self.traits[usize::from(at)] = Some(KeyTraits {
            id: key.id,
            database: key.database,
            slot: key.slot,
            tags,
            ttl_ms: ttl_ms.unwrap_or(0),
            name,
            name_bytes: name_bytes as u8,
            is_truncated: name_bytes < key.name.len(),
        });
        at
    }

    pub(super) fn remove(&mut self, at: u16) {
        if let Some(key) = self.traits[usize::from(at)].take() {
            self.positions.remove(&key.id);
            self.free.push(at);
        }
    }

    pub(super) fn matching(&self, matches: impl Fn(&KeyTraits) -> bool) -> Vec<u16> {
        let keys = self.traits.iter().zip(0..);
        keys.filter(|(key, _)| key.as_ref().is_some_and(&matches)).map(|(_, at)| at).collect()
    }
}
