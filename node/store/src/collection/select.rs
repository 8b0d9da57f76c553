//! Scans and random choices in hashes, sets and sorted sets.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Collection;
use super::map::Entry;
use super::op::{ElementScan, Sample};
use super::replies::bulk;
use crate::operation::limits::Limits;
use crate::table::key_hash::KeyHash;
use crate::{LONG_REPLY_BYTES_MAX, ListShape, OpError, Reply};

/// Maximum number of entries that one step of a scan examines, even if the client requests more.
const SCANNED_ENTRIES_MAX: u64 = 100_000;

/// Maximum size of a sample with repetitions, unless the collection has as many elements. A short request could otherwise
/// take much memory.
const REPEATED_BYTES_MAX: usize = 256 << 20;

/// Pseudo-random numbers: the hashes of a counter.
pub(crate) struct Random {
    seed: u64,
    drawn_count: u64,
}

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed, drawn_count: 0 }
    }

    /// A number in `[0, end)`. `end` is not 0.
    fn below(&mut self, end: usize) -> usize {
        self.drawn_count += 1;
        (KeyHash::new(&self.drawn_count.to_le_bytes(), self.seed).0 % end as u64) as usize
    }

    /// The numbers in `[0, end)` in random order. A Fisher-Yates shuffle that stores only the moved numbers.
    pub(crate) fn shuffled(mut self, end: usize) -> impl Iterator<Item = usize> {
        let mut moved = BTreeMap::new();
        (0..end).rev().map(move |last| {
            let (at, replacement) = (self.below(last + 1), moved.remove(&last).unwrap_or(last));
            if at == last { replacement } else { moved.insert(at, replacement).unwrap_or(at) }
        })
    }
}

/// The entries of a collection as a client sees them.
pub(crate) struct Visible<'s, 'f> {
    pub(crate) collection: Collection<'s>,
    /// Number of the entries for which `is_live` is true.
    pub(crate) count: usize,
    pub(crate) is_live: &'f dyn Fn(&Entry<'s>) -> bool,
    /// The value or the score of an entry.
    pub(crate) value_of: fn(Entry<'s>) -> Reply<'s>,
}

impl<'s> Visible<'s, '_> {
    pub(crate) fn sample(
        &self,
        sample: Sample,
        random: Random,
        limits: Limits,
    ) -> Result<Reply<'s>, OpError> {
        let wanted = sample.count.unwrap_or(1);
        let bytes_max = match wanted.unsigned_abs() <= self.count as u64 {
            true => LONG_REPLY_BYTES_MAX,
            false => REPEATED_BYTES_MAX,
        };
        let mut entries = self.draw(wanted, random, limits)?;
        match sample {
            Sample { count: None, .. } => Ok(entries.next().map_or(Reply::Nil, |it| bulk(it.name))),
            Sample { with_values: true, .. } => {
                ListShape::Pairs.within(bytes_max, self.with_values(entries))
            }
            Sample { with_values: false, .. } => {
                ListShape::Tuple.within(bytes_max, entries.map(|entry| bulk(entry.name)))
            }
        }
    }

    /// Random entries, as many as [`Sample::count`] requests.
    fn draw(
        &self,
        wanted: i64,
        mut random: Random,
        limits: Limits,
    ) -> Result<Box<dyn Iterator<Item = Entry<'s>> + '_>, OpError> {
        let stored_count = self.collection.entries_count();
        let entry_at = |position| self.collection.entries_in(position..position + 1).next();
        let all = || {
            limits.check_read(stored_count)?;
            Ok::<_, OpError>(self.collection.entries().filter(self.is_live))
        };
        Ok(match usize::try_from(wanted) {
            _ if self.count == 0 => Box::new(std::iter::empty()),
            Ok(wanted) if wanted >= self.count => Box::new(all()?),
            Ok(wanted) if self.count >= stored_count / 2 => {
                limits.check_changed(wanted)?;
                let shuffled = random.shuffled(stored_count).filter_map(entry_at);
                Box::new(shuffled.filter(self.is_live).take(wanted))
            }
            Ok(wanted) => {
                let live: Vec<_> = all()?.collect();
                Box::new(random.shuffled(live.len()).take(wanted).map(move |at| live[at]))
            }
            Err(_) => {
                let wanted = usize::try_from(wanted.unsigned_abs()).unwrap_or(usize::MAX);
                limits.check_changed(wanted)?;
                if self.count == stored_count && wanted < stored_count {
                    Box::new((0..wanted).filter_map(move |_| entry_at(random.below(stored_count))))
                } else {
                    let live: Vec<_> = all()?.collect();
                    let next = move |_| live.get(random.below(live.len().max(1))).copied();
                    Box::new((0..wanted).filter_map(next))
                }
            }
        })
    }

    /// One step of a scan. The cursor is the hash of the next name, so an entry that exists during the whole scan is
    /// returned exactly once. As in Redis, a packed collection is returned at once.
    pub(crate) fn scan(&self, scan: ElementScan<'_>, limits: Limits) -> Result<Reply<'s>, OpError> {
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
        limits.check_read(range.len())?;
        let matches =
            |entry: &Entry<'_>| scan.pattern.is_none_or(|pattern| pattern.matches(entry.name));
        let entries = collection.entries_in(range).filter(self.is_live).filter(matches);
        let items = match scan.with_values {
            true => ListShape::Tuple.limited(self.with_values(entries).map(as_text))?,
            false => ListShape::Tuple.limited(entries.map(|entry| bulk(entry.name)))?,
        };
        Ok(Reply::Tuple(vec![Reply::Bulk(Cow::Owned(next.to_string().into_bytes())), items]))
    }

    /// Each name, followed by its value.
    pub(crate) fn with_values<E: Iterator<Item = Entry<'s>>>(
        &self,
        entries: E,
    ) -> impl Iterator<Item = Reply<'s>> + use<'s, E> {
        let value_of = self.value_of;
        entries.flat_map(move |entry| [bulk(entry.name), value_of(entry)])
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
