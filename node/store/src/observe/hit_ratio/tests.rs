//! Compares estimates with exact LRU caches of each size.

use std::collections::{BTreeMap, HashMap};

use super::tracked::{KEYS_COUNT_MAX, Tags};
use super::*;

fn mix(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ mixed >> 31
}

/// The key of a request, out of `count`, with about the distribution of Zipf.
fn zipf(request: u64, count: u64) -> u64 {
    (count as f64).powf(mix(request << 20) as f64 / u64::MAX as f64) as u64
}

fn key(number: u64) -> SampledKey<'static> {
    SampledKey { id: mix(number), name: b"", database: 0, slot: (number % 2) as u16 }
}

#[derive(Default)]
struct ExactLru {
    values: HashMap<u64, (u64, SampledValue)>,
    by_use: BTreeMap<u64, u64>,
    uses_count: u64,
    bytes: u64,
    capacity: u64,
    hits: u64,
}

impl ExactLru {
    fn remove(&mut self, key: u64) -> Option<SampledValue> {
        let (used, value) = self.values.remove(&key)?;
        self.by_use.remove(&used);
        self.bytes -= value.bytes;
        Some(value)
    }

    /// Reads a key, and stores `loaded` after a miss.
    fn read(&mut self, key: u64, loaded: SampledValue, now_ms: u64) -> Option<SampledValue> {
        let found = self.remove(key).filter(|value| value.deadline_ms > now_ms);
        let value = found.unwrap_or(loaded);
        self.hits += u64::from(found.is_some());
        self.uses_count += 1;
        self.values.insert(key, (self.uses_count, value));
        self.by_use.insert(self.uses_count, key);
        self.bytes += value.bytes;
        while self.bytes > self.capacity {
            self.remove(*self.by_use.values().next().unwrap());
        }
        found
    }

    fn expire(&mut self, now_ms: u64) {
        let expired = self.values.iter().filter(|(_, it)| it.1.deadline_ms <= now_ms);
        for key in expired.map(|(&key, _)| key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }
}

/// Clients that load each missing key, an exact cache of each size, and an estimator that observes the current one.
struct Replay {
    estimator: HitEstimator,
    exact: [ExactLru; SIZES_COUNT],
    reads: ReadCounts,
    reads_count: u64,
    reads_per_ms: u64,
    ttl_ms: u64,
    now_ms: u64,
}

impl Replay {
    fn new(bytes: u64) -> Self {
        let mut estimator = HitEstimator::default();
        estimator.set_memory(bytes, 0);
        let exact =
            estimator.capacities.map(|capacity| ExactLru { capacity, ..ExactLru::default() });
        let reads = ReadCounts::default();
        Self {
            estimator,
            exact,
            reads,
            reads_count: 0,
            reads_per_ms: 4,
            ttl_ms: u64::MAX,
            now_ms: 0,
        }
    }

    fn read(&mut self, number: u64, bytes: u64) {
        let deadline_ms = self.now_ms.saturating_add(self.ttl_ms);
        let loaded = SampledValue { bytes, deadline_ms, tags: Tags::default() };
        let found = self.exact.each_mut().map(|it| it.read(number, loaded, self.now_ms))[CURRENT];
        self.estimator.read(key(number), found.as_ref(), self.now_ms);
        if found.is_none() {
            self.estimator.write(key(number), &loaded, self.now_ms);
        }
        self.reads.hits += u64::from(found.is_some());
        self.reads.misses += u64::from(found.is_none());
        self.reads_count += 1;
        if self.reads_count.is_multiple_of(self.reads_per_ms) {
            self.now_ms += 1;
            if self.now_ms.is_multiple_of(500) {
                self.ratios();
            }
        }
    }

    fn delete(&mut self, number: u64) {
        for exact in &mut self.exact {
            exact.remove(number);
        }
        self.estimator.remove(key(number).id);
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_ms += 1000;
            self.ratios();
        }
    }

    fn ratios(&mut self) -> Option<[f64; SIZES_COUNT]> {
        self.exact.iter_mut().for_each(|it| it.expire(self.now_ms));
        self.estimator.update(std::mem::take(&mut self.reads), self.now_ms);
        self.estimator.curve().ratios
    }

    #[track_caller]
    fn assert_ratios(&mut self, expected: [f64; SIZES_COUNT], error_max: f64) {
        let ratios = self.ratios().expect("there are enough samples");
        let is_close = ratios.iter().zip(expected).all(|(a, b)| (a - b).abs() <= error_max);
        assert!(is_close, "{ratios:.3?} is not {expected:.3?}");
    }

    #[track_caller]
    fn assert_exact(&mut self, error_max: f64) {
        let exact = self.exact.each_ref().map(|it| it.hits as f64 / self.reads_count as f64);
        self.assert_ratios(exact, error_max);
    }
}

#[test]
fn with_all_keys_in_the_sample_the_estimate_is_exact() {
    let mut replay = Replay::new(50_000);
    (0..30_000).map(|it| zipf(it, 20_000)).for_each(|key| replay.read(key, 20 + key % 200));
    assert_eq!(replay.estimator.halvings, 0);
    replay.assert_exact(0.002);
}

#[test]
fn a_sample_is_within_three_points_despite_hot_keys_and_unequal_sizes() {
    for (first_key, reads_per_ms) in [(0, 4), (1 << 20, 100), (2 << 20, 100), (3 << 20, 200)] {
        let mut replay = Replay { reads_per_ms, ..Replay::new(4 << 20) };
        for key in (0..120_000).map(|it| first_key + zipf(it, 100_000)) {
            replay.read(key, 100 << (key % 6));
        }
        assert!(replay.estimator.halvings > 0);
        assert!(replay.estimator.keys.matching(|_| true).len() <= KEYS_COUNT_MAX);
        replay.assert_exact(0.03);
    }
}

#[test]
fn first_uses_and_deleted_keys_are_no_gains() {
    let (mut new, mut deleted) = (Replay::new(1000), Replay::new(1000));
    for request in 0..3000 {
        new.read(request, 10);
        deleted.read(request % 150, 10);
        deleted.delete((request + 10) % 150);
    }
    new.assert_ratios([0.0; SIZES_COUNT], 0.0);
    deleted.assert_ratios([0.0; SIZES_COUNT], 0.0);
}

#[test]
fn a_load_does_not_extend_the_life_of_a_value_in_larger_caches() {
    // Each key is read every 750 ms. The current cache never has it, and larger ones every second time.
    let mut replay = Replay { ttl_ms: 1000, ..Replay::new(20_000) };
    (0..30_000).for_each(|request| replay.read(request % 3000, 10));
    replay.assert_ratios([0.0, 0.0, 0.5, 0.5], 0.01);
    replay.assert_exact(0.01);
}

#[test]
fn expired_keys_leave_room_for_others() {
    let mut replay = Replay::new(10_000);
    for request in 0..40_000 {
        replay.ttl_ms = if request % 8 == 0 { u64::MAX } else { 100 };
        replay.read(if request % 8 == 0 { zipf(request, 3000) } else { 3000 + request }, 10);
    }
    replay.assert_exact(0.01);
}

#[test]
fn hits_that_another_policy_already_has_are_no_gains() {
    // It keeps 100 keys of a loop over 150, of which LRU keeps none.
    let mut replay = Replay::new(1000);
    let value = SampledValue { bytes: 10, deadline_ms: u64::MAX, tags: Tags::default() };
    for number in 0..150 {
        replay.estimator.write(key(number), &value, 0);
    }
    for number in (0..3000).map(|it| it % 150) {
        replay.estimator.read(key(number), (number < 100).then_some(&value), 0);
        if number >= 100 {
            replay.estimator.write(key(number), &value, 0);
        }
    }
    // As many reads of keys that never exist.
    replay.reads = ReadCounts { hits: 2000, misses: 1000 + 3000 };
    replay.assert_ratios([1.0 / 3.0, 1.0 / 3.0, 0.5, 0.5], 0.001);
}

#[test]
fn each_order_keeps_its_keys_during_a_scan() {
    let orders = [
        (Order::Recency, 0..=0),
        (Order::Frequency, 20..=20),
        (Order::Deadline, 20..=20),
        (Order::Random, 1..=17),
    ];
    for (order, expected) in orders {
        let mut miniature = Miniature::default();
        miniature.order = order;
        for at in 0..300 {
            miniature.put(at, 1, if at < 20 { u64::MAX } else { 5000 }, 1000);
            assert!(at >= 20 || miniature.promote(at, 1000));
            if let Some(victim) = miniature.victim(150, 1000) {
                miniature.remove(victim);
            }
        }
        let kept_count = (0..20).filter(|&at| miniature.contains(at)).count();
        assert!(expected.contains(&kept_count), "{kept_count} is not in {expected:?}");
    }
}

#[test]
fn repeated_misses_count_once_only_if_a_load_follows() {
    for (is_loaded, expected) in [(true, 0.5), (false, 0.25)] {
        let mut replay = Replay::new(1 << 20);
        replay.read(0, 10);
        for number in 1..1000 {
            replay.read(0, 10);
            for _ in 0..if is_loaded { 2 } else { 3 } {
                replay.estimator.read(key(number), None, replay.now_ms);
                replay.reads.misses += 1;
            }
            if is_loaded {
                replay.read(number, 10);
            }
        }
        replay.assert_ratios([expected; SIZES_COUNT], 0.001);
    }
}

#[test]
fn old_observations_fade() {
    let mut replay = Replay::new(1000);
    (0..900).for_each(|request| replay.read(request % 10, 10));
    assert_eq!(replay.ratios(), None);
    (0..3100).for_each(|request| replay.read(request % 10, 10));
    replay.wait(600);
    (0..2000).for_each(|request| replay.read(10 + request, 10));
    replay.assert_ratios([0.5; SIZES_COUNT], 0.01);
    replay.wait(1800);
    assert_eq!(replay.ratios(), None);
}

#[test]
fn a_new_leader_gives_no_estimate_before_it_knows_the_keys() {
    let mut replay = Replay::new(100_000);
    (0..2000).for_each(|key| replay.read(key, 10));
    replay.estimator.retain_slots(|_, slot| slot == 0);
    replay.estimator.reset_counts();
    (0..2000).for_each(|key| replay.read(key, 10));
    assert_eq!(replay.ratios(), None);
    (0..30_000).for_each(|request| replay.read(request % 2000, 10));
    replay.assert_ratios([1.0; SIZES_COUNT], 0.0);
}

#[test]
fn a_burst_shrinks_the_sample_and_a_quiet_minute_restores_it() {
    let mut replay = Replay { reads_per_ms: 1000, ..Replay::new(1000) };
    (0..100_000).for_each(|request| replay.read(request % 150, 10));
    assert_eq!(replay.ratios(), None);
    replay.wait(61);
    (0..3000).for_each(|request| replay.read(1000 + request % 150, 10));
    replay.assert_ratios([0.0, 0.0, 0.95, 0.95], 0.001);
}

#[test]
fn keys_that_cannot_be_evicted_do_not_grow_with_the_memory() {
    let mut replay = Replay::new(1000);
    replay.estimator.set_memory(3000, 2000);
    (0..3500).for_each(|request| replay.read(request % 350, 10));
    replay.assert_ratios([0.0, 0.0, 0.9, 0.9], 0.001);
}

#[test]
fn truncated_names_and_tags_match_in_case_of_doubt() {
    let mut keys = TrackedKeys::default();
    let long = [b'a'; 40];
    keys.put(SampledKey { name: b"aa", ..key(0) }, Tags::new(1..5), None);
    keys.put(SampledKey { name: &long, ..key(1) }, Tags::new(1..6), None);
    let prefixes: [(&[u8], &[u16]); 4] =
        [(b"a", &[0, 1]), (b"aaa", &[1]), (&long, &[1]), (b"b", &[])];
    for (prefix, expected) in prefixes {
        assert_eq!(keys.matching(|key| key.may_start_with(prefix)), expected);
    }
    assert_eq!(keys.matching(|key| key.tags.may_contain(4)), [0, 1]);
    assert_eq!(keys.matching(|key| key.tags.may_contain(9)), [1]);
}

#[test]
fn a_full_sample_takes_less_than_two_mebibytes() {
    // The index has two buckets for each key, with a control byte each.
    let (index, free, misses) = (2 * (size_of::<(u64, u16)>() + 1), size_of::<u16>(), 64 << 10);
    let nodes = SIZES_COUNT * (size_of::<miniature::Node>() + size_of::<u16>());
    let key_bytes = size_of::<Option<KeyTraits>>() + index + nodes + free;
    assert!(KEYS_COUNT_MAX.next_power_of_two() * key_bytes + misses < 2 << 20, "{key_bytes}");
}
