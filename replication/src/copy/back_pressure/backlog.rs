//! The ages of the recent entries of a log. Pure. An entry may count as older than it is, but never as younger.

use std::collections::VecDeque;
use std::time::Duration;

use scatterhoard_ring::LogPosition;
use tokio::time::Instant;

/// Greater ages are not distinguished.
pub(super) const AGE_MAX: Duration = Duration::from_secs(2);
/// Nearer marks are merged, which limits their number.
const RESOLUTION: Duration = Duration::from_millis(50);

/// The entries after the previous mark, up to `end`, were written at `since` or later.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) since: Instant,
    pub(super) end: Option<LogPosition>,
}

#[derive(Default)]
pub(super) struct Backlog {
    marks: VecDeque<Mark>,
    recorded_at: Option<Instant>,
}

impl Backlog {
    /// Records the end of the log. `age`: that of entries which another leader has written, and which may have arrived late.
    pub(super) fn record(&mut self, now: Instant, end: Option<LogPosition>, age: Option<Duration>) {
        let before = self.recorded_at.replace(now).unwrap_or(now);
        if age.is_some() || self.marks.back().and_then(|it| it.end) != end {
            let written_at = age.and_then(|it| now.checked_sub(it.min(AGE_MAX)));
            let mut since = written_at.map_or(before, |it| it.min(before));
            while let Some(near) = self.marks.pop_back_if(|it| it.since + RESOLUTION > since) {
                since = since.min(near.since);
            }
            self.marks.push_back(Mark { since, end });
        }
        while self.marks.get(1).is_some_and(|it| now >= it.since + AGE_MAX) {
            self.marks.pop_front();
        }
    }

    /// The oldest entries that a file with this end lacks.
    pub(super) fn first_after(&self, synced: Option<LogPosition>) -> Option<Mark> {
        self.marks.iter().find(|it| it.end > synced).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(index: u64) -> Option<LogPosition> {
        Some(LogPosition { index, ..LogPosition::default() })
    }

    #[test]
    fn entries_date_from_the_previous_check_or_from_their_leader() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        let mut backlog = Backlog::default();
        for (at, index) in [(0, 1), (100, 1), (5000, 2), (5100, 3)] {
            backlog.record(origin + ms(at), end(index), None);
        }
        let since = |it: &Backlog, synced| it.first_after(end(synced)).map(|it| it.since - origin);
        assert_eq!([1, 2, 3].map(|it| since(&backlog, it)), [Some(ms(100)), Some(ms(5000)), None]);
        backlog.record(origin + ms(5200), end(4), Some(ms(1200)));
        assert_eq!(since(&backlog, 3), Some(ms(4000)));
    }

    #[test]
    fn frequent_checks_add_few_marks_and_keep_old_entries_overdue() {
        let (mut now, mut backlog) = (Instant::now(), Backlog::default());
        for index in 1..10_000 {
            now += Duration::from_millis(1);
            backlog.record(now, end(index), None);
        }
        assert!(backlog.marks.len() <= 42);
        assert!(now - backlog.first_after(end(1)).unwrap().since >= AGE_MAX);
        assert!(now - backlog.first_after(end(9990)).unwrap().since < 2 * RESOLUTION);
    }
}
