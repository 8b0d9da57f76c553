//! Watched keys (`WATCH`). Each replica has its own record; it is not part of the replicated state.
//!
//! A watched key has a number, which a change of the key removes. So the record needs no list of clients, and
//! nothing has to be removed when a client or its node disappears. If the number is missing for any other reason,
//! the transaction is not executed, which is safe.

use std::collections::HashMap;

use crate::table::key_hash::KeyHash;

/// An unchanged key keeps its number until at least this many others were watched and not changed. The record then
/// takes 4 MiB.
const KEYS_COUNT_MIN: usize = 100_000;

/// The state of a key at the time of `WATCH`. Valid only for the same store, until it installs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Identifies the period since the last change of the key.
    pub number: u64,
    /// True if the key existed. Expiry, flushes and invalidations remove keys without naming them.
    pub existed: bool,
}

/// The numbers of watched keys, by their hashes, in two generations.
#[derive(Default)]
pub(crate) struct Watches {
    recent: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
    last_number: u64,
}

impl Watches {
    /// Starts to watch a key, and returns its number.
    pub(crate) fn watch(&mut self, hash: KeyHash) -> u64 {
        self.last_number += 1;
        let number = self.number_of(hash).unwrap_or(self.last_number);
        if self.recent.len() >= KEYS_COUNT_MIN {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(hash.0, number);
        number
    }

    pub(crate) fn number_of(&self, hash: KeyHash) -> Option<u64> {
        self.recent.get(&hash.0).or_else(|| self.older.get(&hash.0)).copied()
    }

    pub(crate) fn record_change(&mut self, hash: KeyHash) {
        for numbers in [&mut self.recent, &mut self.older] {
            if !numbers.is_empty() {
                numbers.remove(&hash.0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_number_until_it_changes_or_many_others_are_watched() {
        let (mut watches, key) = (Watches::default(), KeyHash(0));
        let first = watches.watch(key);
        assert_eq!(watches.watch(key), first);
        watches.record_change(key);
        let second = watches.watch(key);
        assert_ne!(second, first);
        for other in 1..=2 * KEYS_COUNT_MIN as u64 {
            assert_eq!(watches.number_of(key), Some(second));
            watches.watch(KeyHash(other));
        }
        assert_eq!(watches.number_of(key), None);
    }
}
