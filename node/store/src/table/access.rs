//! Access statistics of a key for eviction: time of the last use and use frequency, in 32 bits. They differ between
//! replicas: see [`crate::observe::uses`].

use crate::UnixMillis;
use crate::log::write_codec::logged;
use crate::table::key_hash::KeyHash;

/// The second of the last use, modulo 2^24, in the upper bits, and the lower 8 bits as in [`Counting`]. Under both
/// meanings, a higher number stands for more uses. So a word stays useful after a change of the policy, and in a snapshot
/// for a node with another policy or of an earlier release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Access(pub(crate) u32);

/// The meaning of the lower 8 bits of an [`Access`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counting {
    /// A logarithmic counter of uses. It serves the LRU and LFU policies at once, as in Redis (`evict.c`).
    Frequency,
    /// For the adaptive policy: the hits in 3 bits, then the tick of the last use within its second. Uses in the same
    /// tick are one hit, because they usually serve one request of an application.
    Hits,
}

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
/// Further hits are not counted. Also the mask of their bits.
pub(crate) const HITS_MAX: u8 = 7;
const TICK_BITS: u32 = 5;
const TICK_MASK: u32 = (1 << TICK_BITS) - 1;

impl Counting {
    /// Access statistics of a key that is created now.
    pub(crate) fn fresh(self, now: UnixMillis) -> Access {
        match self {
            Self::Frequency => Access::fresh(now),
            Self::Hits => {
                Access::from_parts(now, (((now.millis() % 1000) << TICK_BITS) / 1000) as u8)
            }
        }
    }

    /// Access statistics of a key that is restored now. The idle time is limited, so that it does not wrap
    /// around soon.
    pub(crate) fn restored(self, now: UnixMillis, access: InitialAccess) -> Access {
        match (access, self) {
            (InitialAccess::IdleSecs(secs), _) => {
                let idle_ms = secs.min(SECS_MASK / 2) * 1000;
                self.fresh(UnixMillis::new(now.millis().saturating_sub(idle_ms)))
            }
            (InitialAccess::Frequency(count), Self::Frequency) => Access::from_parts(now, count),
            (InitialAccess::Frequency(count), Self::Hits) => self.fresh(now).with_hits(count),
        }
    }

    /// Access statistics after one more use. `nonce` must differ between the uses of one millisecond: otherwise all of them
    /// count, or none.
    #[inline]
    pub(crate) fn touched(self, access: Access, nonce: u64, now: UnixMillis) -> Access {
        match self {
            Self::Frequency => access.touched(now, pseudo_random(nonce, now)),
            Self::Hits => {
                let fresh = self.fresh(now);
                fresh.with_hits(access.hits() + u8::from(access.with_hits(0) != fresh))
            }
        }
    }

    /// The reply of `OBJECT FREQ`.
    pub(crate) fn uses(self, access: Access, now: UnixMillis) -> u8 {
        match self {
            Self::Frequency => access.frequency(now),
            Self::Hits => access.hits(),
        }
    }
}

impl Access {
    fn fresh(now: UnixMillis) -> Self {
        Self::from_parts(now, FREQUENCY_INITIAL)
    }

    /// Access statistics after one more use. `random` is a uniformly distributed random number.
    fn touched(self, now: UnixMillis, random: u64) -> Self {
        let frequency = self.frequency(now);
        let above_fresh = u64::from(frequency.saturating_sub(FREQUENCY_INITIAL));
        let counts = random.is_multiple_of(above_fresh * FREQUENCY_LOG_FACTOR + 1);
        Self::from_parts(now, frequency.saturating_add(u8::from(counts)))
    }

    /// Whole seconds since the last use.
    pub(crate) fn idle_secs(self, now: UnixMillis) -> u64 {
        (now.millis() / 1000).wrapping_sub(u64::from(self.0 >> 8)) & SECS_MASK
    }

    /// Returns true if the last use was in a later second. The seconds wrap around, so the nearer direction counts.
    pub(crate) fn is_later_than(self, other: Self) -> bool {
        ((self.0 & !0xff).wrapping_sub(other.0 & !0xff)).cast_signed() > 0
    }

    /// Returns true if the last use was before this second.
    pub(crate) fn is_before_second_of(self, now: UnixMillis) -> bool {
        Self::fresh(now).is_later_than(self)
    }

    /// Milliseconds since the last use, with [`Counting::Hits`].
    pub(crate) fn idle_ms(self, now: UnixMillis) -> u64 {
        let used_ms = (u64::from(self.0 & TICK_MASK) * 1000) >> TICK_BITS;
        (self.idle_secs(now) * 1000 + now.millis() % 1000).saturating_sub(used_ms)
    }

    /// The hits, with [`Counting::Hits`].
    pub(crate) fn hits(self) -> u8 {
        self.0 as u8 >> TICK_BITS
    }

    /// The same time with these hits, or with the maximum.
    pub(crate) fn with_hits(self, hits: u8) -> Self {
        let time = self.0 & !(u32::from(HITS_MAX) << TICK_BITS);
        Self(time | u32::from(hits.min(HITS_MAX)) << TICK_BITS)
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

/// The nonce for a use with this number. Successive numbers are spread, or they would cancel the change of the time.
#[inline]
pub(crate) fn nonce(hash: KeyHash, number: u64) -> u64 {
    hash.0.wrapping_add(number.wrapping_mul(0xD6E8_FEB8_6659_FD93))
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
    fn hits_count_once_in_a_tick_and_keep_the_idle_time_of_other_policies() {
        let at = |ms: u64| UnixMillis::new(1_700_000_000_000 + ms);
        let mut access = Counting::Hits.fresh(at(500));
        for (used_ms, hits) in [(500, 0), (531, 0), (532, 1), (540, 1), (1532, 2), (1999, 3)] {
            access = Counting::Hits.touched(access, 0, at(used_ms));
            assert_eq!(access.hits(), hits, "{used_ms}");
            assert!((5000..5033).contains(&access.idle_ms(at(used_ms + 5000))), "{used_ms}");
            assert_eq!(access.idle_secs(at(used_ms + 5000)), 5);
        }
        let busiest = Counting::Hits.touched(access.with_hits(HITS_MAX), 0, at(3000));
        assert_eq!((busiest.hits(), busiest.idle_ms(at(3000))), (HITS_MAX, 0));
        assert_eq!(Counting::Frequency.fresh(at(0)).hits(), 0);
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
