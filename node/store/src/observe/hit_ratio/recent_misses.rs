//! The last misses of sampled keys, to recognize the writes that store a loaded value.

use super::Hits;

/// Keys with the same remainder replace each other.
const MISSES_COUNT: u64 = 2048;

/// A later write is not taken for a load.
const LOAD_MS_MAX: u64 = 10_000;

/// A later miss is not taken for a wait for the same load.
const REPEAT_MS_MAX: u64 = 1000;

/// Writes within this time belong to one load, such as `HSET` and `EXPIRE`.
const STORE_MS_MAX: u64 = 100;

#[derive(Default)]
pub(super) struct RecentMisses(Vec<Miss>);

#[derive(Clone, Copy, Default)]
struct Miss {
    id: u64,
    repeats_until_ms: u64,
    loads_until_ms: u64,
    load: Load,
}

/// The misses that have led to a write.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    /// The miniatures that had the key.
    pub(super) hits: Hits,
    /// Misses after the first one.
    pub(super) repeated_count: u32,
}

impl RecentMisses {
    pub(super) fn add(&mut self, id: u64, hits: Hits, now_ms: u64) {
        self.0.resize(MISSES_COUNT as usize, Miss::default());
        let miss = &mut self.0[(id % MISSES_COUNT) as usize];
        if miss.id == id && now_ms < miss.repeats_until_ms {
            miss.load.repeated_count = miss.load.repeated_count.saturating_add(1);
        } else {
            *miss = Miss {
                id,
                repeats_until_ms: now_ms + REPEAT_MS_MAX,
                loads_until_ms: now_ms + LOAD_MS_MAX,
                load: Load { hits, repeated_count: 0 },
            };
        }
    }

    /// Records a write. Returns its load, if it follows a miss.
    pub(super) fn end(&mut self, id: u64, now_ms: u64) -> Option<Load> {
        let miss = self.0.get_mut((id % MISSES_COUNT) as usize);
        let miss = miss.filter(|it| it.id == id && now_ms < it.loads_until_ms)?;
        miss.repeats_until_ms = 0;
        miss.loads_until_ms = miss.loads_until_ms.min(now_ms + STORE_MS_MAX);
        let repeated_count = std::mem::take(&mut miss.load.repeated_count);
        Some(Load { hits: miss.load.hits, repeated_count })
    }
}
