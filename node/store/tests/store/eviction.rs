//! Tests of the choice of keys to evict.

use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{EvictionSlice, Policy, Reply, UnknownPolicy, Victim, Write};

use crate::partition::Partition;

/// Uniformly distributed numbers, the same in each run.
pub(crate) fn rolls() -> impl FnMut() -> u64 {
    let mut state = 1_u64;
    move || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state ^ state >> 29
    }
}

pub(crate) fn victims(p: &Partition, policy: Policy, bytes: u64) -> Vec<Victim> {
    let slice = EvictionSlice { bytes, bytes_min: bytes, keys_count_max: 0 };
    p.store.select_victims(policy, slice, &mut rolls(), p.now)
}

/// Percentage of victims whose key starts with this prefix.
pub(crate) fn share(victims: &[Victim], start: &[u8]) -> usize {
    assert!(!victims.is_empty());
    victims.iter().filter(|victim| victim.key.starts_with(start)).count() * 100 / victims.len()
}

/// 1000 old keys, then 1000 new keys that were read often; every fourth has a deadline.
fn partition() -> Partition {
    let mut p = Partition::new();
    for (age, wait) in [("old", 60_000), ("young", 0)] {
        for number in 0..1000_u64 {
            let key = format!("{age}{number}");
            match number % 4 {
                0 => p.set_until(key.as_bytes(), &[7; 54], 1_000_000 + number * 1000),
                _ => p.set(key.as_bytes(), &[7; 54]),
            };
            for _ in 0..if age == "young" { 60 } else { 0 } {
                p.wait(1);
                p.get(key.as_bytes());
            }
        }
        p.wait(wait);
    }
    p
}

#[test]
fn policies_have_the_names_of_redis() {
    for policy in Policy::ALL {
        assert_eq!(policy.to_string().parse(), Ok(policy));
    }
    assert_eq!("ALLKEYS-LRU".parse(), Ok(Policy::AllKeysLru));
    assert_eq!("lru".parse::<Policy>(), Err(UnknownPolicy));
}

#[test]
fn each_policy_prefers_whom_it_should() {
    let p = partition();
    assert_eq!(victims(&p, Policy::NoEviction, 10_000), []);
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        assert!(share(&victims(&p, policy, 10_000), b"old") > 95, "{policy}");
    }
    for policy in [Policy::VolatileLru, Policy::VolatileLfu] {
        assert!(share(&victims(&p, policy, 5000), b"old") > 90, "{policy}");
    }
    assert!((35..65).contains(&share(&victims(&p, Policy::AllKeysRandom, 20_000), b"old")));
    let early = victims(&p, Policy::VolatileTtl, 3000);
    let has_early = |victim: &&Victim| {
        let text = String::from_utf8_lossy(&victim.key).into_owned();
        text.trim_start_matches(char::is_alphabetic).parse::<u32>().unwrap() < 500
    };
    assert!(early.iter().filter(has_early).count() * 100 > early.len() * 90);
}

#[test]
fn victims_are_as_many_as_needed_and_none_comes_twice() {
    let mut p = partition();
    for policy in Policy::ALL.into_iter().skip(1) {
        let chosen = victims(&p, policy, 10_000);
        let mut keys: Vec<_> = chosen.iter().map(|victim| &victim.key).collect();
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), chosen.len(), "{policy}");
        assert_eq!(chosen.len(), 10_000_usize.div_ceil(80), "{policy}");
    }
    // The request exceeds the total size: nearly all candidates are returned.
    let volatile = victims(&p, Policy::VolatileRandom, u64::MAX);
    assert!((450..=500).contains(&volatile.len()), "{}", volatile.len());
    for victim in &volatile {
        assert_eq!(p.write(Write::Evict { keys: vec![&victim.key] }), Reply::Int(1));
    }
    assert_eq!(p.store.expires_count(), 500 - volatile.len());
    assert_eq!(victims(&Partition::new(), Policy::AllKeysLru, 1), []);
}

#[test]
fn a_slice_ends_after_so_many_keys_once_it_has_freed_what_it_must() {
    let p = partition();
    let chosen = |bytes_min| {
        let slice = EvictionSlice { bytes: 20_000, bytes_min, keys_count_max: 10 };
        p.store.select_victims(Policy::AllKeysLru, slice, &mut rolls(), p.now).len()
    };
    assert_eq!(chosen(0), 10);
    assert!((50..120).contains(&chosen(8_000)), "{}", chosen(8_000));
}

#[test]
fn a_crowded_slot_gives_most_victims() {
    let mut p = Partition::new();
    for number in 0..2000 {
        p.set(format!("{{tag}}{number}").as_bytes(), b"v");
        if number % 20 == 0 {
            p.set(format!("k{number}").as_bytes(), b"v");
        }
    }
    assert!(share(&victims(&p, Policy::AllKeysRandom, 10_000), b"{tag}") > 85);
}

#[test]
fn a_few_keys_with_a_deadline_are_found_in_a_crowded_slot() {
    let mut p = Partition::new();
    for number in 0..20_000 {
        match number % 100 {
            0 => p.set_until(format!("volatile{number}{{tag}}").as_bytes(), b"v", 9000),
            _ => p.set(format!("{number}{{tag}}").as_bytes(), b"v"),
        };
    }
    for count in [1, 200] {
        let slice = EvictionSlice { bytes: u64::MAX, bytes_min: 0, keys_count_max: count };
        let chosen = p.store.select_victims(Policy::VolatileLru, slice, &mut rolls(), p.now);
        assert_eq!((chosen.len(), share(&chosen, b"volatile")), (count, 100));
    }
}

#[test]
fn victims_are_the_keys_that_a_flush_of_some_slots_has_left() {
    let mut p = partition();
    p.flush(SlotRange::new(100, Slot::COUNT - 7).unwrap());
    let left = [p.store.keys_count(), p.store.expires_count()];
    let chosen = [Policy::AllKeysLru, Policy::VolatileLru].map(|it| victims(&p, it, u64::MAX));
    assert!(left[0] > 0);
    assert_eq!(chosen.map(|it| it.len()), left);
}
