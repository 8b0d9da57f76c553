//! Tests of the policy `allkeys-adaptive`: hit ratios of typical workloads, and its state.

use std::ops::Range;

use scatterhoard_ring::SlotRange;
use scatterhoard_store::{EvictionSlice, Policy, Read, Reply, Write};

use crate::eviction::{rolls, share, victims};
use crate::partition::{Partition, contents};

const KEYS_COUNT_MAX: usize = 2000;

/// A cache of [`KEYS_COUNT_MAX`] keys that gets three requests in a millisecond.
struct Cache {
    p: Partition,
    policy: Policy,
    random: Box<dyn FnMut() -> u64>,
    requests_count: u64,
}

impl Cache {
    fn new(policy: Policy) -> Self {
        let mut p = Partition::new();
        p.store.follow_policy(policy);
        Self { p, policy, random: Box::new(rolls()), requests_count: 0 }
    }

    /// Reads each key, and writes it if it is missing. Returns the percentage of hits.
    fn request(&mut self, keys: impl Iterator<Item = u64>) -> usize {
        let are_hits: Vec<_> = keys.map(|key| self.is_hit(key.to_string().as_bytes())).collect();
        are_hits.iter().filter(|&&is_hit| is_hit).count() * 100 / are_hits.len()
    }

    fn is_hit(&mut self, key: &[u8]) -> bool {
        let Self { p, policy, random, requests_count } = self;
        *requests_count += 1;
        p.wait(u64::from(requests_count.is_multiple_of(3)));
        if p.get(key).is_some() {
            return true;
        }
        if p.store.keys_count() == KEYS_COUNT_MAX {
            let slice = EvictionSlice { bytes: u64::MAX, bytes_min: 0, keys_count_max: 16 };
            let victims = p.store.select_victims(*policy, slice, random, p.now);
            p.write_all(victims.iter().map(|it| Write::Evict { keys: vec![&it.key] }).collect());
        }
        p.set(key, b"v");
        p.store.follow_policy(*policy);
        false
    }
}

fn random_keys(keys: Range<u64>, count: usize) -> impl Iterator<Item = u64> {
    std::iter::repeat_with(rolls())
        .take(count)
        .map(move |random| keys.start + (random >> 16) % (keys.end - keys.start))
}

fn hits(p: &Partition, key: &[u8]) -> Reply<'static> {
    p.read(key, Read::Frequency { key }).into_owned()
}

#[test]
fn keys_that_were_used_again_outlast_a_scan() {
    let [adaptive, lru] = [Policy::AllKeysAdaptive, Policy::AllKeysLru].map(|policy| {
        let mut cache = Cache::new(policy);
        cache.request(random_keys(0..1400, 8000));
        cache.request(10_000..16_000);
        cache.request(0..1400)
    });
    assert!(adaptive > 70 && lru < 20, "{adaptive}, {lru}");
}

#[test]
fn a_new_hot_set_replaces_the_old_one() {
    let mut cache = Cache::new(Policy::AllKeysAdaptive);
    let ratios =
        [0, 2000, 4000].map(|first| cache.request(random_keys(first..first + 1700, 15_000)));
    // First uses are 11 %. The weight of hits falls during the first change.
    assert!(ratios[1] >= 72 && ratios[2] >= 82, "{ratios:?}");
}

#[test]
fn a_loop_over_more_keys_than_fit_has_hits() {
    let mut cache = Cache::new(Policy::AllKeysAdaptive);
    let ratio = cache.request((0..30_000).map(|number| number % 2500));
    assert!(ratio > 40, "{ratio}");
}

#[test]
fn an_evicted_key_returns_with_its_hits_and_a_deleted_one_without() {
    let mut cache = Cache::new(Policy::AllKeysAdaptive);
    cache.request(0..2100);
    let p = &mut cache.p;
    for key in [b"evicted", b"deleted"] {
        p.set(key, b"v");
        for _ in 0..9 {
            p.wait(100);
            p.get(key);
        }
        assert_eq!(hits(p, key), Reply::Int(7));
    }
    p.write(Write::Evict { keys: vec![b"evicted"] });
    p.write(Write::Delete { keys: vec![b"deleted"] });
    p.set(b"evicted", b"v");
    p.set(b"deleted", b"v");
    assert_eq!([hits(p, b"evicted"), hits(p, b"deleted")], [Reply::Int(7), Reply::Int(0)]);
}

#[test]
fn the_history_grows_with_evictions_and_ends_with_the_keys_or_the_policy() {
    for is_flushed in [false, true] {
        let mut cache = Cache::new(Policy::AllKeysAdaptive);
        cache.request(0..2000);
        assert_eq!(cache.p.store.history_bytes(), 0);
        cache.request(2000..6000);
        let p = &mut cache.p;
        let bytes = p.store.history_bytes();
        assert!((8000..9000).contains(&bytes), "four bytes for each key: {bytes}");
        if is_flushed {
            p.flush(SlotRange::ALL);
            p.store.follow_policy(Policy::AllKeysAdaptive);
        } else {
            p.store.follow_policy(Policy::AllKeysLru);
        }
        assert_eq!(p.store.history_bytes(), 0);
    }
}

#[test]
fn a_replica_with_another_policy_has_the_same_contents_and_size() {
    let (mut cache, mut follower) = (Cache::new(Policy::AllKeysAdaptive), Partition::new());
    cache.request(random_keys(0..4000, 8000));
    for entry in std::mem::take(&mut cache.p.log) {
        follower.log(entry);
    }
    let leader = &cache.p;
    assert_eq!(follower.store.usage(), leader.store.usage());
    assert_eq!(contents(&follower.store, leader.now), contents(&leader.store, leader.now));
}

#[test]
fn a_new_leader_keeps_old_keys_with_hits_whose_reads_it_has_not_seen() {
    let Cache { mut p, .. } = Cache::new(Policy::AllKeysAdaptive);
    for age in ["old", "old", "young"] {
        p.wait(if age == "old" { 1000 } else { 60_000 });
        for number in 0..500 {
            p.set(format!("{age}{number}").as_bytes(), b"v");
        }
    }
    p.wait(1000);
    assert_eq!(share(&victims(&p, Policy::AllKeysAdaptive, 2000), b"old"), 100);
    p.store.note_leadership(p.now);
    p.wait(100);
    assert_eq!(share(&victims(&p, Policy::AllKeysAdaptive, 2000), b"old"), 0);
}
