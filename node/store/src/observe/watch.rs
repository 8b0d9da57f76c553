//! Watched keys (`WATCH`). Each replica has its own record; it is not part of the replicated state.
//!
//! A watched key has a number, which a change of the key removes. So the record needs no list of clients, and
//! nothing has to be removed when a client or its node disappears. If the number is missing for any other reason,
//! the transaction is not executed, which is safe.
//!
//! Each write states which kind of [`Change`] it has made, and makes none where Redis does not call `signalModifiedKey`.
//! A comparison of values would not do: `SET` of the same value aborts a transaction, and `XACK` does not.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::table::key_hash::KeyHash;
use crate::{Read, Store};

/// An unchanged key keeps its number until at least this many others were watched and not changed. The record then
/// takes 6 MiB.
const KEYS_COUNT_MIN: usize = 100_000;

/// The state of a key at the time of `WATCH`. Valid only for the same store, until it installs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Identifies the period since the last change of the key.
    pub number: u64,
    /// True if the key existed. Expiry, flushes and invalidations remove keys without naming them.
    pub existed: bool,
}

/// The meaning of a write for watching transactions. Blocked clients and copies of the key notice both kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// Only the consumer groups or the ID counters of an existing stream have changed. As in Redis, this aborts no
    /// transaction, unless the stream was [dumped](Watches::record_dump).
    Bookkeeping,
    /// Any other write that has taken effect, even if the value is as before.
    Content,
}

/// The time since the last change of a watched key.
struct Period {
    number: u64,
    is_dumped: AtomicBool,
}

impl Period {
    fn is_ended_by(&self, change: Change) -> bool {
        change == Change::Content || self.is_dumped.load(Ordering::Relaxed)
    }
}

/// The periods of watched keys, by their hashes. Each key is in at most one of two generations.
#[derive(Default)]
pub(crate) struct Watches {
    recent: HashMap<u64, Period>,
    older: HashMap<u64, Period>,
    last_number: u64,
}

impl Watches {
    /// Starts to watch a key, and returns its number.
    pub(crate) fn watch(&mut self, hash: KeyHash) -> u64 {
        self.last_number += 1;
        let period = self.recent.remove(&hash.0).or_else(|| self.older.remove(&hash.0));
        let period = period
            .unwrap_or(Period { number: self.last_number, is_dumped: AtomicBool::new(false) });
        if self.recent.len() >= KEYS_COUNT_MIN {
            self.older = std::mem::take(&mut self.recent);
        }
        let number = period.number;
        self.recent.insert(hash.0, period);
        number
    }

    fn period_of(&self, hash: KeyHash) -> Option<&Period> {
        self.recent.get(&hash.0).or_else(|| self.older.get(&hash.0))
    }

    /// The number that a key has after a change that is not recorded yet, if any.
    pub(crate) fn number_after(&self, hash: KeyHash, change: Option<Change>) -> Option<u64> {
        let period = self.period_of(hash)?;
        change.is_none_or(|change| !period.is_ended_by(change)).then_some(period.number)
    }

    /// Lets any change end the period of a key. `MIGRATE` watches a key, dumps it, and deletes it in a transaction, so
    /// it would otherwise lose the deliveries and acknowledgements that follow the dump. A flag in its requests would
    /// not protect those from nodes of earlier releases.
    fn record_dump(&self, hash: KeyHash) {
        if let Some(period) = self.period_of(hash) {
            period.is_dumped.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_change(&mut self, hash: KeyHash, change: Change) {
        for periods in [&mut self.recent, &mut self.older] {
            if periods.get(&hash.0).is_some_and(|period| period.is_ended_by(change)) {
                periods.remove(&hash.0);
            }
        }
    }
}

impl Store {
    /// Must precede each read of a script or transaction: see [`Watches::record_dump`].
    #[inline]
    pub(crate) fn record_dump(&self, read: &Read<'_>) {
        if let (Read::Dump { key }, Some(watches)) = (read, &self.watches) {
            watches.record_dump(KeyHash::new(key, self.seed));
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
        watches.record_change(key, Change::Content);
        let second = watches.watch(key);
        assert_ne!(second, first);
        for other in 1..=2 * KEYS_COUNT_MIN as u64 {
            assert_eq!(watches.number_after(key, None), Some(second));
            watches.watch(KeyHash(other));
        }
        assert_eq!(watches.number_after(key, None), None);
    }

    #[test]
    fn bookkeeping_ends_a_period_only_after_a_dump() {
        let (mut watches, key) = (Watches::default(), KeyHash(0));
        let number = watches.watch(key);
        watches.record_change(key, Change::Bookkeeping);
        assert_eq!(watches.number_after(key, Some(Change::Bookkeeping)), Some(number));
        watches.record_dump(key);
        assert_eq!(watches.watch(key), number);
        assert_eq!(watches.number_after(key, Some(Change::Bookkeeping)), None);
        watches.record_change(key, Change::Bookkeeping);
        assert_eq!(watches.number_after(key, None), None);
    }
}
