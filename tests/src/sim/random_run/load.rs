//! Background data of a random run, in addition to the few keys whose history is checked.
//!
//! In a full cluster, the checker accepts a missing value only for keys that the eviction policy may evict.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_ring::Slot;
use scatterhoard_store::Policy;

use super::workload::{Phase, WorkloadState};
use crate::sim::client::Client;

/// Type of background data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// A few hundred keys.
    Light,
    /// Keys that are written only once. Snapshots then have several pieces, and data missing on a replica is
    /// detected at the end.
    Large,
    /// Thousands of keys with short TTLs.
    Expiring,
    /// As much data as `maxmemory` allows; the limit changes.
    Full(Policy),
}

/// `maxmemory` of each node when a full cluster is created: enough for [`KEYS_COUNT`] keys.
pub(super) const LIMIT_BYTES: u64 = 3 << 20;

/// A memory limit that no run reaches.
pub(super) const LIMIT_BYTES_AMPLE: u64 = 64 << 20;

/// Number of keys of a full cluster.
const KEYS_COUNT: u32 = 16_000;

/// Bytes written to a large cluster before values become small: about 20 snapshot pieces.
const LARGE_BYTES: usize = 4 << 20;
const LARGE_VALUE_BYTES: usize = 8 << 10;

/// Number of keys that expire together at the end: more than a node frees in one step.
const BURST_COUNT: u32 = 10_000;

/// Their time to live.
const BURST_TTL_MS: u32 = 2000;

/// Number of keys per batch.
const FILL_COUNT: u32 = 1000;

impl Load {
    /// Uses its own random numbers, so that the rest of the run does not depend on it.
    pub(super) fn draw(seed: u64, is_full: bool) -> Self {
        let mut rng = StdRng::seed_from_u64(!seed);
        let policy = *Policy::ALL.choose(&mut rng).expect("there are some");
        match rng.random_range(0..10) {
            // The only policy that refuses writes.
            0..3 if is_full => Self::Full(Policy::NoEviction),
            3..5 if is_full => Self::Full(Policy::AllKeysAdaptive),
            _ if is_full => Self::Full(policy),
            0..3 => Self::Large,
            3..5 => Self::Expiring,
            _ => Self::Light,
        }
    }

    /// Returns true if keys without a deadline may be evicted.
    pub(super) const fn evicts_all(self) -> bool {
        matches!(self, Self::Full(policy) if !matches!(policy, Policy::NoEviction) && !policy.is_volatile())
    }

    /// Returns true if clients use lists, sets and sorted sets. Other runs send `FLUSHALL`, which is recorded for
    /// a fixed set of keys.
    pub(super) const fn has_collections(self) -> bool {
        matches!(self, Self::Light | Self::Large)
    }

    /// Returns true if keys with a deadline may be evicted.
    pub(super) fn evicts(self) -> bool {
        matches!(self, Self::Full(policy) if policy != Policy::NoEviction)
    }
}

/// Keeps partitions filled until the run ends.
pub(super) async fn fill(mut client: Client, mut rng: StdRng, shared: WorkloadState) {
    let mut count = 0;
    while shared.phase.get() != Phase::Stopped {
        if shared.phase.get() == Phase::Running && shared.load != Load::Light {
            shared.active_count.set(shared.active_count.get() + 1);
            client.prefer(rng.random_range(0..3));
            let mut commands = commands(&mut rng, shared.load, count);
            if shared.is_strict {
                // Each change of the partition takes a round, so the batch would time out.
                commands.sort_by_cached_key(|words| Slot::for_key(words[1].as_bytes()).number());
            }
            let refused_count = client.send_all(&commands).await;
            shared.oom_count.set(shared.oom_count.get() + refused_count as u64);
            count += u32::try_from(commands.len()).expect("there are few");
            shared.active_count.set(shared.active_count.get() - 1);
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(10..80))).await;
    }
}

/// Writes many keys that expire at the same time, and waits until all replicas know that they have expired.
pub(super) async fn write_expiring_keys(mut client: Client) {
    for first in (0..BURST_COUNT).step_by(FILL_COUNT as usize) {
        let set = |key| set_command(format!("{{burst}}{key}"), "v".to_owned(), Some(BURST_TTL_MS));
        client.send_all(&(first..first + FILL_COUNT).map(set).collect::<Vec<_>>()).await;
    }
    tokio::time::sleep(Duration::from_millis(2 * u64::from(BURST_TTL_MS))).await;
}

/// Returns the next commands; `count` is the number of earlier ones.
fn commands(rng: &mut StdRng, load: Load, count: u32) -> Vec<Vec<String>> {
    match load {
        Load::Light => Vec::new(),
        Load::Large => {
            let filled = count as usize * LARGE_VALUE_BYTES >= LARGE_BYTES;
            let length = if filled { 10 } else { LARGE_VALUE_BYTES };
            let once = |key| set_command(format!("once-{key}"), "v".repeat(length), None);
            (count..count + 10).map(once).collect()
        }
        Load::Expiring => {
            let key = |_| {
                let (key, ttl) = (rng.random_range(0..100_000), rng.random_range(50..1500));
                set_command(format!("moment-{key}"), "v".to_owned(), Some(ttl))
            };
            (0..50).map(key).collect()
        }
        Load::Full(_) => {
            // Evicted first under every policy: the checked keys have no TTL, or a longer one.
            let ttl = if load.evicts_all() { None } else { Some(500_000) };
            let set = |key| set_command(format!("fill-{key}"), "v".repeat(60), ttl);
            if count < KEYS_COUNT {
                (count..count + FILL_COUNT).map(set).collect()
            } else {
                (0..50).map(|_| set(rng.random_range(0..KEYS_COUNT))).collect()
            }
        }
    }
}

fn set_command(key: String, value: String, ttl_ms: Option<u32>) -> Vec<String> {
    let mut words = vec!["SET".to_owned(), key, value];
    if let Some(ttl_ms) = ttl_ms {
        words.extend(["PX".to_owned(), ttl_ms.to_string()]);
    }
    words
}
