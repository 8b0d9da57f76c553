//! Monotonic time of the subscriber.

use std::time::Duration;

/// A time of the subscriber's monotonic clock: nanoseconds since an origin. All components that exchange such
/// times must use the same origin. 64 bits last 584 years.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicNanos(u64);

impl MonotonicNanos {
    /// Later than any real time.
    pub const NEVER: Self = Self(u64::MAX);

    /// The time this many nanoseconds after the origin.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the origin.
    #[must_use]
    pub const fn nanos(self) -> u64 {
        self.0
    }

    /// Adds a duration; [`Self::NEVER`] on overflow.
    #[must_use]
    pub fn after(self, wait: Duration) -> Self {
        let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}
