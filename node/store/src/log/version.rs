//! Versions of writes: fencing tokens (Kleppmann, "How to do distributed locking", 2016) that increase with
//! each step of a log.
//!
//! A version consists of the time in milliseconds since the Unix epoch, 42 bits, and a sequence number, 11
//! bits. It depends on the log only, so it is the same on all replicas. Because of the time, versions
//! increase even after all replicas have lost their data, as long as the clocks of the members were not set
//! back meanwhile. Versions stay below 2^53 until the year 2109, because JavaScript and Lua have no larger
//! integers.

use crate::UnixMillis;

const MILLIS_BITS: u32 = 42;

/// 2,048 steps per partition and millisecond. Further steps use the numbers of later milliseconds.
const SEQUENCE_BITS: u32 = 11;

/// The last version of a log, and the index of its log entry. That entry may be applied again and must not
/// count twice: otherwise replicas would diverge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(crate) last: u64,
    pub(crate) index: u64,
}

impl Versions {
    /// The version of the first step of the next entry.
    pub(crate) fn next(self, stamp: UnixMillis) -> u64 {
        let millis = stamp.millis().min((1 << MILLIS_BITS) - 1);
        (self.last + 1).max(millis << SEQUENCE_BITS)
    }

    /// The time in the last version.
    pub(crate) fn time(self) -> UnixMillis {
        UnixMillis::new(self.last >> SEQUENCE_BITS)
    }

    /// Omits all versions before this time.
    pub(crate) fn skip_to(&mut self, time: UnixMillis) {
        self.last = self.next(time);
    }

    /// Records a log entry whose steps have the versions from `first` on.
    pub(crate) fn advance(&mut self, index: u64, first: u64, steps_count: u64) {
        if index > self.index {
            self.index = index;
            self.last = self.last.max((first + steps_count).saturating_sub(1));
        }
    }

    /// The later one of two states of the same log.
    pub(crate) fn or_later(self, other: Self) -> Self {
        let last = self.last.max(other.last);
        Self { last, index: self.index.max(other.index) }
    }

    /// Switches to a new log, whose indexes start again.
    pub(crate) fn begin_log(&mut self) {
        self.index = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_contain_the_time_and_fit_into_a_double() {
        let before = Versions { last: 0, index: 7 };
        let in_2026 = before.next(UnixMillis::new(1_782_000_000_000));
        assert_eq!(in_2026, 1_782_000_000_000 * 2048);
        assert!(before.next(UnixMillis::MAX) < 1 << 53);
    }

    #[test]
    fn versions_increase_after_a_clock_was_set_back() {
        let (mut versions, earlier) = (Versions::default(), UnixMillis::new(1000));
        let first = versions.next(UnixMillis::new(5000));
        versions.advance(1, first, 10_000);
        assert_eq!(versions.next(earlier), first + 10_000);
        versions.advance(1, first, 10_000);
        assert_eq!(versions.next(earlier), first + 10_000, "all steps of an entry count as one");
        assert_eq!(versions.next(UnixMillis::new(6000)), 6000 * 2048);
    }
}
