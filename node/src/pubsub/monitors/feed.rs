//! The lines of this node for the monitors of other nodes: one log, which each reader follows by its offset.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// Maximum size of the lines that some reader has not confirmed. The same as the limit for a local monitor.
const FEED_BYTES_MAX: usize = 32 << 20;

/// A page ends with the line that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// More than the monitors of the largest cluster.
const READERS_COUNT_MAX: usize = 8192;

/// A reader that has not polled for this time is removed. Long enough to replace a broken connection.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why a reader gets no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedError {
    /// It was not added, or has been removed.
    UnknownReader,
    /// Its next lines were dropped.
    TooSlow,
}

#[derive(Default)]
pub(crate) struct Feed {
    lines: VecDeque<u8>,
    /// Offset of the first byte of `lines`.
    start: u64,
    readers: BTreeMap<u64, Reader>,
}

struct Reader {
    offset: u64,
    polled: Instant,
}

impl Feed {
    pub(super) fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    pub(crate) fn contains(&self, reader: u64) -> bool {
        self.readers.contains_key(&reader)
    }

    /// Adds a reader of all later lines, unless it exists. Returns its offset, or `None` if there are too many.
    pub(crate) fn open(&mut self, reader: u64, now: Instant) -> Option<u64> {
        let new = Reader { offset: self.end(), polled: now };
        let has_room = self.readers.len() < READERS_COUNT_MAX;
        has_room.then(|| self.readers.entry(reader).or_insert(new).offset)
    }

    pub(crate) fn close(&mut self, reader: u64) {
        self.readers.remove(&reader);
        self.drop_confirmed();
    }

    /// Removes a reader if it has timed out. Otherwise returns the time at which it will.
    pub(crate) fn expire(&mut self, reader: u64, now: Instant) -> Option<Instant> {
        let deadline = self.readers.get(&reader)?.polled + READER_TIMEOUT;
        if deadline <= now {
            self.close(reader);
        }
        (deadline > now).then_some(deadline)
    }

    pub(super) fn push(&mut self, lines: &[u8]) {
        let excess = (self.lines.len() + lines.len()).saturating_sub(FEED_BYTES_MAX);
        self.drop_before(self.start + excess as u64);
        self.lines.extend(lines);
    }

    /// Confirms the lines before an offset, and returns the next ones. A repetition returns them again.
    pub(crate) fn read(
        &mut self,
        id: u64,
        offset: u64,
        now: Instant,
    ) -> Result<Vec<u8>, FeedError> {
        let reader = self.readers.get_mut(&id).ok_or(FeedError::UnknownReader)?;
        *reader = Reader { offset: offset.max(reader.offset), polled: now };
        self.drop_confirmed();
        if !(self.start..=self.end()).contains(&offset) {
            return Err(FeedError::TooSlow);
        }
        let from = (offset - self.start) as usize;
        let full = self.lines.len().min(from + PAGE_BYTES);
        let rest = self.lines.range(full..).position(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        Ok(self.lines.range(from..full + rest).copied().collect())
    }

    fn end(&self) -> u64 {
        self.start + self.lines.len() as u64
    }

    fn drop_confirmed(&mut self) {
        self.drop_before(self.readers.values().map(|it| it.offset).min().unwrap_or(u64::MAX));
        if self.lines.is_empty() {
            self.lines = VecDeque::new();
        }
    }

    fn drop_before(&mut self, offset: u64) {
        let start = offset.clamp(self.start, self.end());
        self.lines.drain(..(start - self.start) as usize);
        self.start = start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reader_loses_its_lines_and_the_others_do_not() {
        let (mut feed, now) = (Feed::default(), Instant::now());
        assert_eq!([feed.open(1, now), feed.open(2, now)], [Some(0); 2]);
        let line = [&vec![b'+'; PAGE_BYTES + 5][..], b"\r\n"].concat();
        (0..40).for_each(|_| feed.push(&line));
        assert_eq!(feed.lines.len(), FEED_BYTES_MAX);
        assert_eq!(feed.read(1, 0, now), Err(FeedError::TooSlow));
        assert_eq!(feed.read(2, 20 * line.len() as u64, now), Ok(line));
    }

    #[test]
    fn lines_stay_until_they_are_confirmed_or_their_reader_times_out() {
        let (mut feed, now) = (Feed::default(), Instant::now());
        feed.open(1, now);
        feed.push(b"+a\r\n");
        assert_eq!(feed.read(1, 0, now).unwrap(), b"+a\r\n");
        feed.push(b"+b\r\n");
        assert_eq!(feed.read(1, 0, now).unwrap(), b"+a\r\n+b\r\n");
        assert_eq!(feed.read(1, 4, now).unwrap(), b"+b\r\n");
        let deadline = feed.expire(1, now).unwrap();
        assert_eq!(feed.expire(1, deadline), None);
        assert_eq!((feed.has_readers(), feed.lines.capacity()), (false, 0));
        assert_eq!(feed.read(1, 8, deadline), Err(FeedError::UnknownReader));
    }
}
