//! The entries that were invalidated once, and stay in the outbox until their second invalidation. Pure.
//!
//! The delay counts from the first one, because the time of an entry can be long before its commit. A relay that has forgotten
//! an entry, as after a crash, invalidates it twice again.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tokio::time::Instant;

use crate::outbox::entries::{Entry, Identity};

/// Each poll skips the waiting entries in the database. Further ones count as backlog.
const WAITING_COUNT_MAX: usize = 100_000;

/// With the time at which each is due.
#[derive(Default)]
pub(super) struct Repeats(BTreeMap<Identity, Instant>);

impl Repeats {
    /// The ids that are not due, in order.
    pub(super) fn waiting(&self, now: Instant) -> Vec<RangeInclusive<i64>> {
        let mut ranges: Vec<RangeInclusive<i64>> = Vec::new();
        for (&Identity { id, .. }, _) in self.0.iter().filter(|(_, due)| **due > now) {
            match ranges.last_mut() {
                Some(last) if id - 1 <= *last.end() => *last = *last.start()..=id,
                _ => ranges.push(id..=id),
            }
        }
        ranges
    }

    pub(super) fn contains(&self, entry: &Entry) -> bool {
        self.0.contains_key(&entry.identity)
    }

    /// Forgets the entries up to an id that were due at a read of all templates, but were not found.
    pub(super) fn forget_deleted(&mut self, found: &[Entry], last_id: i64, read_at: Instant) {
        let is_found = |id| found.binary_search_by_key(&id, |it| it.identity.id).is_ok();
        self.0.retain(|it, due| *due > read_at || it.id > last_id || is_found(it.id));
    }

    /// Returns true if one of them has found room. The lowest ids stay, because they are read first.
    pub(super) fn add(&mut self, entries: &[&Entry], due: Instant) -> bool {
        self.0.extend(entries.iter().map(|it| (it.identity, due)));
        while self.0.len() > WAITING_COUNT_MAX {
            self.0.pop_last();
        }
        entries.iter().any(|it| self.contains(it))
    }
}
