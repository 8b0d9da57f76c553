//! Settings of a cache, and the expiry times derived from them.

use std::time::Duration;

use super::breaker::BreakerSettings;
use super::jitter::Jitter;
use super::options::{EntryLifetime, Ttl};

/// Default lifetime of "not found", unless a value would expire earlier.
const NOT_FOUND_TTL: Duration = Duration::from_mins(1);

/// Maximum jitter for entries without a value in the source; otherwise it is a tenth of their time to live.
const NOT_FOUND_JITTER_MAX: Duration = Duration::from_secs(10);

/// Default duration of a load lease in addition to the longest load: the result must be stored, too.
const LEASE_EXTRA: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct CacheSettings {
    pub(crate) ttl: Option<Duration>,
    /// Maximum random reduction of each time to live, as a fraction in `[0, 1]`.
    pub(crate) jitter: f64,
    pub(crate) soft_ttl: Option<Duration>,
    pub(crate) not_found_ttl: Option<Duration>,
    pub(crate) lease: Option<Duration>,
    pub(crate) timeout_soft: Duration,
    pub(crate) timeout_hard: Duration,
    pub(crate) lookup_timeout: Duration,
    pub(crate) breaker: BreakerSettings,
    pub(crate) pending_invalidations_max: usize,
    pub(crate) degraded_loads_max: usize,
    pub(crate) refreshes_max: usize,
    pub(crate) events_max: usize,
    /// Share of the hits that are verified.
    pub(crate) verify: f64,
    pub(crate) verify_delay: Duration,
    pub(crate) verify_concurrency: usize,
}

/// Lifetime of one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryTimes {
    /// Time until it should be refreshed.
    pub(crate) soft: Option<Duration>,
    /// Time until it expires.
    pub(crate) hard: Option<Duration>,
}

impl EntryTimes {
    /// Limits the time until the entry expires. A soft deadline remains only if it is earlier.
    pub(crate) fn at_most(self, ttl_max: Option<Duration>) -> Self {
        let hard = self.hard.into_iter().chain(ttl_max).min();
        Self { soft: self.soft.filter(|&soft| hard.is_none_or(|hard| soft < hard)), hard }
    }
}

impl Default for CacheSettings {
    fn default() -> Self {
        Self {
            ttl: Some(Duration::from_mins(10)),
            jitter: 0.1,
            soft_ttl: None,
            not_found_ttl: None,
            lease: None,
            timeout_soft: Duration::ZERO,
            timeout_hard: Duration::from_secs(10),
            lookup_timeout: Duration::from_secs(1),
            breaker: BreakerSettings { failures: 5, pause: Duration::from_secs(1) },
            pending_invalidations_max: 1 << 16,
            degraded_loads_max: 16,
            refreshes_max: 4,
            events_max: 1024,
            verify: 0.0,
            verify_delay: Duration::from_secs(5),
            verify_concurrency: 2,
        }
    }
}

impl CacheSettings {
    /// Returns the first invalid setting, if any.
    pub(crate) fn first_invalid(&self) -> Option<&'static str> {
        if !(0.0..=1.0).contains(&self.jitter) {
            return Some("the jitter must be between 0 and 1 (a fraction of the time to live)");
        }
        if !(0.0..=1.0).contains(&self.verify) {
            return Some("verify must be between 0 and 1 (a share of the hits)");
        }
        if self.verify_concurrency == 0 {
            return Some("verify_concurrency must not be zero");
        }
        if self.timeout_hard.is_zero() || self.lookup_timeout.is_zero() {
            return Some("timeouts must not be zero");
        }
        if self.lease().as_millis() < self.timeout_hard.as_millis().max(1) {
            return Some("the load lease must not be shorter than the load timeout");
        }
        if self.degraded_loads_max == 0 || self.refreshes_max == 0 || self.events_max == 0 {
            return Some("limits must not be zero");
        }
        (self.breaker.failures == 0)
            .then_some("the number of failures that open the breaker must not be zero")
    }

    pub(crate) fn lease(&self) -> Duration {
        self.lease.unwrap_or(self.timeout_hard + LEASE_EXTRA)
    }

    fn ttl_of(&self, lifetime: &EntryLifetime) -> Option<Duration> {
        match lifetime.ttl {
            Some(Ttl::For(ttl)) => Some(ttl),
            Some(Ttl::Forever) => None,
            None => self.ttl,
        }
    }

    /// Lifetime of a value. The soft and the hard deadline have the same relative jitter.
    pub(crate) fn times(&self, lifetime: &EntryLifetime, jitter: &Jitter) -> EntryTimes {
        let hard = self.ttl_of(lifetime);
        let soft = lifetime.soft_ttl.or(self.soft_ttl);
        // One random number for both deadlines keeps their ratio.
        let fraction =
            self.jitter * f64::from((jitter.next_random() >> 32) as u32) / f64::from(u32::MAX);
        let jittered = |time: Duration| time - time.mul_f64(fraction).min(time);
        let hard = hard.map(jittered);
        let soft = lifetime.refresh_interval.or(soft.map(jittered));
        EntryTimes { soft, hard: None }.at_most(hard)
    }

    /// Lifetime of the information that the source has no value.
    pub(crate) fn not_found_times(&self, lifetime: &EntryLifetime, jitter: &Jitter) -> EntryTimes {
        let default = self.ttl_of(lifetime).map_or(NOT_FOUND_TTL, |ttl| ttl.min(NOT_FOUND_TTL));
        let ttl = self.not_found_ttl.unwrap_or(default);
        let hard = jitter.shorten(ttl, (ttl / 10).min(NOT_FOUND_JITTER_MAX));
        // There is no stale value to serve during a refresh, so it expires at the refresh time.
        EntryTimes {
            soft: None,
            hard: Some(lifetime.refresh_interval.map_or(hard, |interval| interval.min(hard))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn spread(mut of: impl FnMut() -> Duration) -> (Duration, Duration) {
        let mut times: Vec<_> = (0..10_000).map(|_| of()).collect();
        times.sort();
        (times[0], times[times.len() - 1])
    }

    #[test]
    fn a_time_to_live_is_never_longer_than_configured() {
        let (settings, jitter) = (CacheSettings::default(), Jitter::with_seed(1));
        let lifetime =
            EntryLifetime { ttl: Some(Ttl::For(SECOND / 4)), ..EntryLifetime::default() };
        let (shortest, longest) =
            spread(|| settings.times(&lifetime, &jitter).hard.expect("it has an expiry"));
        assert!((SECOND * 225 / 1000..SECOND * 23 / 100).contains(&shortest), "{shortest:?}");
        assert!((SECOND * 245 / 1000..=SECOND / 4).contains(&longest), "{longest:?}");
    }

    #[test]
    fn a_negative_entry_lives_for_a_minute_with_limited_jitter() {
        let jitter = Jitter::with_seed(1);
        let minute = CacheSettings::default();
        let (shortest, longest) = spread(|| hard_of(&minute, &jitter));
        assert!(
            shortest >= SECOND * 54 && longest <= SECOND * 60 && longest - shortest > SECOND * 5
        );
        let hour = CacheSettings { not_found_ttl: Some(SECOND * 3600), ..minute };
        let (shortest, longest) = spread(|| hard_of(&hour, &jitter));
        assert!(shortest >= SECOND * 3590 && longest <= SECOND * 3600);
    }

    fn hard_of(settings: &CacheSettings, jitter: &Jitter) -> Duration {
        settings.not_found_times(&EntryLifetime::default(), jitter).hard.expect("it has an expiry")
    }

    #[test]
    fn soft_and_hard_deadline_have_the_same_jitter_and_refreshes_have_none() {
        let settings = CacheSettings {
            soft_ttl: Some(SECOND),
            ttl: Some(SECOND * 2),
            ..CacheSettings::default()
        };
        let jitter = Jitter::with_seed(1);
        let times = settings.times(&EntryLifetime::default(), &jitter);
        assert_eq!(
            times.soft.map(|soft| soft.as_millis() / 10),
            times.hard.map(|hard| hard.as_millis() / 20)
        );
        let lifetime =
            EntryLifetime { refresh_interval: Some(SECOND / 3), ..EntryLifetime::default() };
        assert_eq!(settings.times(&lifetime, &jitter).soft, Some(SECOND / 3));
    }

    #[test]
    fn a_lease_covers_the_longest_load() {
        assert_eq!(CacheSettings::default().first_invalid(), None);
        assert!(
            CacheSettings { lease: Some(SECOND), ..CacheSettings::default() }
                .first_invalid()
                .is_some()
        );
    }
}
