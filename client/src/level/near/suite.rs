//! Conformance tests for near levels, also for your own: [`check`] runs all of them.
//!
//! Each function panics if the level violates the contract. None takes more than about a second.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use super::{CachedCopy, NearLevel, Validity};
use crate::level::MonotonicNanos;

/// Value type of the tests: the version of its key.
pub type Version = u64;

/// Enough for all values of the tests, if nothing should be evicted.
const AMPLE_BYTES: u64 = 64 << 20;
/// Weight of a cached value, in bytes.
const WEIGHT: u32 = 100;

/// Runs all tests. `make` creates a level with a limit in bytes.
///
/// # Panics
/// If a test fails.
pub fn check<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    returns_what_was_inserted(&make);
    agrees_with_a_map(&make);
    respects_its_size_limit(&make);
    keeps_frequently_used_values(&make);
    never_returns_an_older_version(&make);
    removes_only_the_given_value(&make);
}

/// Checks that a cached value is found until it is replaced or removed.
///
/// # Panics
/// If the check fails.
pub fn returns_what_was_inserted<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    let level = make(AMPLE_BYTES);
    assert!(level.get(&1).is_none(), "a new level is empty");
    let (first, second) = (copy(1), copy(2));
    level.insert(1, Arc::clone(&first));
    for _ in 0..100 {
        assert_eq!(found(&level, 1), Some(1), "repeated reads return the value");
    }
    let reference = level.get(&1).expect("it is still there");
    assert!(Arc::ptr_eq(reference.copy(), &first), "a read returns the inserted value");

    level.insert(1, Arc::clone(&second));
    assert_eq!(found(&level, 1), Some(2), "a new value replaces the old one");
    assert_eq!(reference.value, Some(1), "a returned value does not change");
    level.remove_if_same(&1, &first);
    assert_eq!(found(&level, 1), Some(2), "a different cached value is not removed");
    level.remove_if_same(&1, &second);
    assert_eq!(found(&level, 1), None, "the same cached value is removed");

    level.insert(1, copy(3));
    level.insert(2, copy(4));
    assert_eq!(level.usage().count, 2, "usage reports the number of values");
    assert_eq!(level.usage().bytes, u64::from(2 * WEIGHT), "usage reports the total weight");
    level.remove(&1);
    assert_eq!((found(&level, 1), found(&level, 2)), (None, Some(4)), "only one key is removed");
    level.clear();
    assert_eq!(found(&level, 2), None, "clear removes all keys");
    level.insert(2, copy(5));
    assert_eq!(found(&level, 2), Some(5), "a cleared level accepts new values");
    assert_eq!(level.usage().evicted_count, 0, "no evictions below the limit");

    level.insert(2, Arc::new(CachedCopy { weight: u32::MAX, ..(*copy(6)).clone() }));
    assert_ne!(found(&level, 2), Some(5), "a value above the limit still removes the previous one");
}

/// Checks that after any sequence of calls the level has the content of a map; a full level may have less,
/// but nothing else.
///
/// # Panics
/// If the check fails.
pub fn agrees_with_a_map<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    for seed in 0..16 {
        run_random_calls(&make(AMPLE_BYTES), TestRng(seed), Room::Ample);
        run_random_calls(&make(u64::from(WEIGHT) * 20), TestRng(seed), Room::Scarce);
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Room {
    Ample,
    Scarce,
}

fn run_random_calls<L: NearLevel<u64, Version>>(level: &L, mut rng: TestRng, room: Room) {
    let seed = rng.0;
    let mut map = HashMap::<u64, Arc<CachedCopy<Version>>>::new();
    for version in 0..2000 {
        let key = rng.below(40);
        match rng.below(100) {
            0 => {
                level.clear();
                map.clear();
            }
            1..10 => {
                level.remove(&key);
                map.remove(&key);
            }
            10..20 => {
                let this = map.get(&rng.below(40)).cloned().unwrap_or_else(|| copy(version));
                level.remove_if_same(&key, &this);
                if map.get(&key).is_some_and(|cached| Arc::ptr_eq(cached, &this)) {
                    map.remove(&key);
                }
            }
            20..40 => {
                let copy = copy(version);
                level.insert(key, Arc::clone(&copy));
                map.insert(key, copy);
            }
            _ => {
                let (is, should) = (found(level, key), map.get(&key).and_then(|it| it.value));
                let nothing = is.is_none() && room == Room::Scarce;
                assert!(nothing || is == should, "seed {seed}, key {key}: {is:?}, not {should:?}");
            }
        }
    }
}

/// Checks that the level stays within its limit in bytes after inserts of many times that size, and that it
/// counts its evictions. The values that are not dropped yet never weigh more than twice the limit.
///
/// # Panics
/// If the check fails.
pub fn respects_its_size_limit<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    let (bytes_max, count) = (1 << 20, 50_000);
    let level = make(bytes_max);
    let mut inserted = Vec::new();
    for key in 0..count {
        let cached = copy(key);
        inserted.push(Arc::downgrade(&cached));
        level.insert(key, cached);
        // Repeated reads make some keys important to the eviction policy.
        for _ in 0..key % 8 {
            let _any = level.get(&(key / 2));
        }
        if key % 10_000 == 0 {
            let alive = inserted.iter().filter(|copy| copy.strong_count() > 0).count() as u64;
            let bytes = alive * u64::from(WEIGHT);
            assert!(bytes <= 2 * bytes_max, "cached values of {bytes} bytes are alive");
        }
    }
    let holds = level.usage();
    assert!(holds.bytes <= bytes_max, "it holds {} bytes", holds.bytes);
    assert!(holds.bytes >= bytes_max / 2, "it holds {} bytes, and could hold more", holds.bytes);
    assert_eq!(holds.count * u64::from(WEIGHT), holds.bytes, "each weighs the same");
    assert_eq!(holds.count + holds.evicted_count, count, "missing values are counted as evicted");
}

/// Checks that frequently used values are not evicted by values that are read once.
///
/// # Panics
/// If the check fails.
pub fn keeps_frequently_used_values<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    let (bytes_max, used_count) = (1 << 20, 1000);
    let level = make(bytes_max);
    let mut loads_count = 0;
    for round in 0..30 {
        for key in 0..used_count {
            if level.get(&key).is_none() {
                loads_count += 1;
                level.insert(key, copy(key));
            }
        }
        for once in 0..1000 {
            let key = used_count + round * 1000 + once;
            if level.get(&key).is_none() {
                level.insert(key, copy(key));
            }
        }
    }
    let asked_count = 30 * used_count;
    assert!(loads_count < asked_count / 4, "{loads_count} of {asked_count} had to be loaded again");
}

/// Checks that a replaced or removed value is never returned again, on any thread.
///
/// # Panics
/// If the check fails.
pub fn never_returns_an_older_version<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    const KEYS_COUNT: u64 = 8;
    const VERSIONS_COUNT: u64 = 5000;
    let level = make(AMPLE_BYTES);
    // The oldest version of each key that may still be returned.
    let oldest: Vec<_> = (0..KEYS_COUNT).map(|_| AtomicU64::new(0)).collect();
    let ended = AtomicBool::new(false);
    let write = |keys: Range<u64>| {
        let _ends = PanicEnds(&ended);
        for version in 1..=VERSIONS_COUNT {
            for key in keys.clone() {
                let oldest = &oldest[key as usize];
                let cached = copy(version);
                level.insert(key, Arc::clone(&cached));
                oldest.store(version, Ordering::Release);
                let version_read = found(&level, key);
                assert!(
                    version_read.is_none_or(|version_read| version_read == version),
                    "its own write is not seen"
                );
                match version % 4 {
                    0 => level.remove(&key),
                    1 => level.remove_if_same(&key, &cached),
                    2 => continue,
                    _ => level.insert(key, self::copy(version + 1)),
                }
                oldest.store(version + 1, Ordering::Release);
            }
        }
    };
    let read = |seed| {
        let mut rng = TestRng(seed);
        let unfinished = || oldest.iter().any(|it| it.load(Ordering::Relaxed) < VERSIONS_COUNT);
        while unfinished() && !ended.load(Ordering::Relaxed) {
            let key = rng.below(KEYS_COUNT);
            let oldest = oldest[key as usize].load(Ordering::Acquire);
            for _ in 0..rng.below(20) {
                let version_read = found(&level, key);
                assert!(
                    version_read.is_none_or(|version_read| version_read >= oldest),
                    "stale read: {version_read:?} after {oldest}"
                );
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| write(0..KEYS_COUNT / 2));
        scope.spawn(|| write(KEYS_COUNT / 2..KEYS_COUNT));
        scope.spawn(|| read(1));
        scope.spawn(|| read(2));
    });
}

/// Checks that the removal of a value does not remove its concurrent replacement.
///
/// # Panics
/// If the check fails.
pub fn removes_only_the_given_value<L: NearLevel<u64, Version>>(make: impl Fn(u64) -> L) {
    const ROUNDS_COUNT: u64 = 1000;
    let level = make(AMPLE_BYTES);
    // The version to remove, and the progress of the removal.
    let (prepared, started, finished) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    let ended = AtomicBool::new(false);
    let wait = |reached: &AtomicU64, version| {
        while reached.load(Ordering::Acquire) < version && !ended.load(Ordering::Relaxed) {
            thread::yield_now();
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ends = PanicEnds(&ended);
            for version in 1..=ROUNDS_COUNT {
                let old = copy(version);
                level.insert(1, Arc::clone(&old));
                prepared.store(version, Ordering::Release);
                wait(&started, version);
                level.insert(1, copy(ROUNDS_COUNT + version));
                wait(&finished, version);
                let version_read = found(&level, 1);
                assert_eq!(
                    version_read,
                    Some(ROUNDS_COUNT + version),
                    "the new value was removed instead of the old one"
                );
            }
        });
        scope.spawn(|| {
            let _ends = PanicEnds(&ended);
            for version in 1..=ROUNDS_COUNT {
                wait(&prepared, version);
                let cached = level.get(&1);
                started.store(version, Ordering::Release);
                if let Some(copy) = cached {
                    level.remove_if_same(&1, copy.copy());
                }
                finished.store(version, Ordering::Release);
            }
        });
    });
}

/// Stops the other threads if this one panics.
struct PanicEnds<'a>(&'a AtomicBool);

impl Drop for PanicEnds<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

fn copy(version: Version) -> Arc<CachedCopy<Version>> {
    let valid = Validity::Until(MonotonicNanos::NEVER);
    Arc::new(CachedCopy {
        value: Some(version),
        weight: WEIGHT,
        soft: MonotonicNanos::NEVER,
        valid,
    })
}

fn found<L: NearLevel<u64, Version>>(level: &L, key: u64) -> Option<Version> {
    level.get(&key).and_then(|cached| cached.value)
}

/// Reproducible random numbers: SplitMix64.
struct TestRng(u64);

impl TestRng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % limit
    }
}
