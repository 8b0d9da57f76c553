//! Access statistics of a key for eviction: time of the last use and use frequency, in 32 bits. They are not
//! replicated.

use crate::UnixMillis;
use crate::log::write_codec::logged;

/// The second of the last use, modulo 2^24, in the upper bits; a logarithmic counter of uses in the lower 8
/// bits. This serves LRU and LFU policies at once, so a policy change loses no data. Same as Redis
/// (`evict.c`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access(pub(crate) u32);

logged! {
    /// Access statistics of a key that `RESTORE` creates.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum InitialAccess {
        /// Seconds since the last use.
        IdleSecs(secs: u64) = 0,
        /// The logarithmic counter of uses.
        Frequency(counter: u8) = 1,
    }
}

/// Initial counter of a new key, so that it is not evicted first. Redis, `LFU_INIT_VAL`.
const FREQUENCY_INITIAL: u8 = 5;
/// Redis, `lfu-log-factor`: about a million uses saturate the counter.
const FREQUENCY_LOG_FACTOR: u64 = 10;
/// Redis, `lfu-decay-time`: the counter decreases by one per minute.
const FREQUENCY_DECAY_SECS: u64 = 60;
/// 194 days; a longer idle time wraps around, as in Redis.
const SECS_MASK: u64 = (1 << 24) - 1;

impl Access {
    /// Access statistics of a key that is created now.
    pub(crate) fn fresh(now: UnixMillis) -> Self {
        Self::from_parts(now, FREQUENCY_INITIAL)
    }

    /// Access statistics of a key that is restored now. The idle time is limited, so that it does not wrap
    /// around soon.
    pub(crate) fn restored(now: UnixMillis, access: InitialAccess) -> Self {
        match access {
            InitialAccess::IdleSecs(secs) => {
                let idle_ms = secs.min(SECS_MASK / 2) * 1000;
                Self::fresh(UnixMillis::new(now.millis().saturating_sub(idle_ms)))
            }
            InitialAccess::Frequency(frequency) => Self::from_parts(now, frequency),
        }
    }

    /// Access statistics after one more use. `random` is a uniformly distributed random number.
    pub(crate) fn touched(self, now: UnixMillis, random: u64) -> Self {
        let frequency = self.frequency(now);
        let above_fresh = u64::from(frequency.saturating_sub(FREQUENCY_INITIAL));
        let counts = random.is_multiple_of(above_fresh * FREQUENCY_LOG_FACTOR + 1);
        Self::from_parts(now, frequency.saturating_add(u8::from(counts)))
    }

    /// Whole seconds since the last use.
    pub(crate) fn idle_secs(self, now: UnixMillis) -> u64 {
        (now.millis() / 1000).wrapping_sub(u64::from(self.0 >> 8)) & SECS_MASK
    }

    /// The current counter of uses, after decay.
    pub(crate) fn frequency(self, now: UnixMillis) -> u8 {
        let now_secs = now.millis() / 1000;
        let used_secs = now_secs.saturating_sub(self.idle_secs(now));
        let decay = now_secs / FREQUENCY_DECAY_SECS - used_secs / FREQUENCY_DECAY_SECS;
        let counter = (self.0 & 0xff) as u8;
        counter.saturating_sub(u8::try_from(decay).unwrap_or(u8::MAX))
    }

    fn from_parts(now: UnixMillis, frequency: u8) -> Self {
        let secs = ((now.millis() / 1000) & SECS_MASK) as u32;
        Self((secs << 8) | u32::from(frequency))
    }
}

/// A uniformly distributed number, derived from the key and the time: a store has no random number generator.
pub(crate) fn pseudo_random(hash: u64, now: UnixMillis) -> u64 {
    let mixed = (hash ^ now.millis()).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xD6E8_FEB8_6659_FD93) >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(secs: u64) -> UnixMillis {
        UnixMillis::new(secs * 1000)
    }

    #[test]
    fn idle_time_counts_from_the_last_use() {
        let access = Access::fresh(second(1_700_000_000));
        assert_eq!(access.idle_secs(second(1_700_000_090)), 90);
        let access = access.touched(second(1_700_000_080), 0);
        assert_eq!(access.idle_secs(second(1_700_000_090)), 10);
    }

    #[test]
    fn the_counter_grows_logarithmically_and_decays_each_minute() {
        let now = second(1_700_000_000);
        let uses = |count: u64| {
            (0..count).fold(Access::fresh(now), |access, use_| {
                access.touched(now, pseudo_random(use_, now))
            })
        };
        assert_eq!(Access::fresh(now).frequency(now), 5);
        let (hundred, million) = (uses(100).frequency(now), uses(1_000_000).frequency(now));
        // `redis.conf` gives 10 and 255 for these.
        assert!((8..=13).contains(&hundred), "{hundred}");
        assert!(million > 230, "{million}");
        assert_eq!(uses(100).frequency(second(1_700_000_000 + 180)), hundred - 3);
        assert_eq!(uses(100).frequency(second(1_700_000_000 + 36_000)), 0);
    }
}
