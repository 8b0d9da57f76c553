//! Scans and random choices in hashes, sets and sorted sets.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Collection;
use super::map::Entry;
use super::op::{ElementScan, Sample};
use super::replies::{bulk, check_changed};
use crate::key_hash::KeyHash;
use crate::{OpError, Reply};

/// Maximum number of entries that one step of a scan examines, even if the client requests more.
const SCANNED_ENTRIES_MAX: u64 = 100_000;

/// Pseudo-random numbers: the hashes of a counter.
pub(super) struct Random {
    seed: u64,
    drawn_count: u64,
}

impl Random {
    pub(super) const fn new(seed: u64) -> Self {
        Self { seed, drawn_count: 0 }
    }

    /// A number in `[0, end)`. `end` is not 0.
    fn below(&mut self, end: usize) -> usize {
        self.drawn_count += 1;
        (KeyHash::new(&self.drawn_count.to_le_bytes(), self.seed).0 % end as u64) as usize
    }

    /// The numbers in `[0, end)` in random order. A Fisher-Yates shuffle that stores only the moved numbers.
    pub(super) fn shuffled(mut self, end: usize) -> impl Iterator<Item = usize> {
        let mut moved = BTreeMap::new();
        (0..end).rev().map(move |last| {
            let (at, replacement) = (self.below(last + 1), moved.remove(&last).unwrap_or(last));
            if at == last { replacement } else { moved.insert(at, replacement).unwrap_or(at) }
        })
    }
}

/// The entries of a collection as a client sees them.
pub(super) struct Visible<'s, 'f> {
    pub(super) collection: Collection<'s>,
    /// Number of the entries for which `is_live` is true.
    pub(super) count: usize,
    pub(super) is_live: &'f dyn Fn(&Entry<'s>) -> bool,
    /// The value or the score of an entry.
    pub(super) value_of: fn(Entry<'s>) -> Reply<'s>,
}

impl<'s> Visible<'s, '_> {
    pub(super) fn sample(&self, sample: Sample, mut random: Random) -> Result<Reply<'s>, OpError> {
        let (stored_count, wanted) = (self.collection.entries_count(), sample.count.unwrap_or(1));
        let entry_at = |position| self.collection.entries_in(position..position + 1).next();
        let entries: Vec<_> = match usize::try_from(wanted) {
            _ if self.count == 0 => Vec::new(),
            Ok(wanted) if wanted >= self.count => {
                check_changed(self.count)?;
                self.collection.entries().filter(self.is_live).collect()
            }
            Ok(wanted) if self.count >= stored_count / 2 => {
                check_changed(wanted)?;
                random
                    .shuffled(stored_count)
                    .filter_map(entry_at)
                    .filter(self.is_live)
                    .take(wanted)
                    .collect()
            }
            Ok(wanted) => {
                check_changed(wanted)?;
                let live: Vec<_> = self.collection.entries().filter(self.is_live).collect();
                random.shuffled(live.len()).take(wanted).map(|at| live[at]).collect()
            }
            Err(_) => {
                let wanted = usize::try_from(wanted.unsigned_abs()).unwrap_or(usize::MAX);
                check_changed(wanted)?;
                if self.count == stored_count && wanted < stored_count {
                    (0..wanted).filter_map(|_| entry_at(random.below(stored_count))).collect()
                } else {
                    let live: Vec<_> = self.collection.entries().filter(self.is_live).collect();
                    (0..wanted)
                        .filter_map(|_| live.get(random.below(live.len().max(1))).copied())
                        .collect()
                }
            }
        };
        Ok(match sample {
            Sample { count: None, .. } => {
                entries.first().map_or(Reply::Nil, |entry| bulk(entry.name))
            }
            Sample { with_values: true, .. } => Reply::Pairs(self.with_values(entries)),
            Sample { with_values: false, .. } => {
                Reply::Tuple(entries.iter().map(|it| bulk(it.name)).collect())
            }
        })
    }

    /// One step of a scan. The cursor is the hash of the next name, so an entry that exists during the whole scan is
    /// returned exactly once. As in Redis, a packed collection is returned at once.
    pub(super) fn scan(&self, scan: ElementScan<'_>) -> Reply<'s> {
        let collection = self.collection;
        let (mut range, mut next) = (0..collection.entries_count(), 0);
        if !collection.is_packed() {
            let position_of = |cursor: u64| match u32::try_from(cursor) {
                Ok(hash) => collection.records.seek(&hash.to_be_bytes()).0.min(range.end),
                Err(_) => range.end,
            };
            let start = position_of(scan.cursor);
            let last = start + scan.count.clamp(1, SCANNED_ENTRIES_MAX) as usize - 1;
            let last = collection.entries_in(last..range.end.min(last + 1)).next();
            let after =
                last.map_or(u64::MAX, |entry| u64::from(collection.hash_of(entry.name)) + 1);
            let end = position_of(after);
            (next, range) = (if end < range.end { after } else { 0 }, start..end);
        }
        let matches =
            |entry: &Entry<'_>| scan.pattern.is_none_or(|pattern| pattern.matches(entry.name));
        let entries = collection.entries_in(range).filter(self.is_live).filter(matches);
        let items = match scan.with_values {
            true => self.with_values(entries).into_iter().map(as_text).collect(),
            false => entries.map(|entry| bulk(entry.name)).collect(),
        };
        Reply::Tuple(vec![
            Reply::Bulk(Cow::Owned(next.to_string().into_bytes())),
            Reply::Tuple(items),
        ])
    }

    /// Each name, followed by its value.
    pub(super) fn with_values(
        &self,
        entries: impl IntoIterator<Item = Entry<'s>>,
    ) -> Vec<Reply<'s>> {
        entries.into_iter().flat_map(|entry| [bulk(entry.name), (self.value_of)(entry)]).collect()
    }
}

/// Scans return scores as strings in both protocols.
fn as_text(reply: Reply<'_>) -> Reply<'_> {
    if let Reply::Double(score) = reply { Reply::DoubleText(score) } else { reply }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shuffle_returns_each_number_once_and_each_first_equally_often() {
        let mut first_counts = [0; 10];
        for seed in 0..10_000 {
            let mut numbers: Vec<_> = Random::new(seed).shuffled(10).collect();
            first_counts[numbers[0]] += 1;
            numbers.sort_unstable();
            assert!(numbers.into_iter().eq(0..10));
        }
        assert!(first_counts.iter().all(|count| (900..1100).contains(count)), "{first_counts:?}");
    }
}
