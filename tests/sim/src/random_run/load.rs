//! Background data of a random run, in addition to the few keys whose history is checked.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use scatterhoard_ring::Slot;
use scatterhoard_store::Policy;

use super::workload::{Order, Phase, WorkloadState};
use crate::client::Client;

/// The background data of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) data: Data,
    /// If set, the cluster also gets as much data as `maxmemory` allows, and that limit changes.
    pub(super) policy: Option<Policy>,
}

/// Type of background data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data {
    /// A few hundred keys.
    Light,
    /// Keys that are written only once. Snapshots then have several pieces, and data missing on a replica is
    /// detected at the end.
    Large,
    /// Thousands of keys with short TTLs.
    Expiring,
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

/// TTL of data that a policy may evict. It goes first under every policy: the checked keys have no TTL, or a longer one.
const EVICTABLE_TTL_MS: u32 = 500_000;

impl Load {
    /// Returns true if keys without a deadline may be evicted.
    pub(super) fn evicts_all(self) -> bool {
        self.evicts() && !self.policy.is_some_and(Policy::is_volatile)
    }

    /// Returns true if keys with a deadline may be evicted.
    pub(super) fn evicts(self) -> bool {
        self.policy.is_some_and(|it| it != Policy::NoEviction)
    }
}

/// Keeps partitions filled until the run ends.
pub(super) async fn fill(mut client: Client, mut rng: StdRng, shared: WorkloadState) {
    let (load, mut round) = (shared.workloads.load, 0);
    while shared.phase.get() != Phase::Stopped {
        if shared.phase.get() == Phase::Running {
            shared.active_count.set(shared.active_count.get() + 1);
            client.prefer(rng.random_range(0..3));
            let mut commands = commands(&mut rng, load, round);
            if shared.order != Order::WithinPartitions {
                // Each change of the partition takes a round, so the batch would time out.
                commands.sort_by_cached_key(|words| Slot::for_key(words[1].as_bytes()).number());
            }
            let refused_count = client.send_all(&commands).await;
            shared.oom_count.set(shared.oom_count.get() + refused_count as u64);
            round += 1;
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

/// Returns the commands of one round.
fn commands(rng: &mut StdRng, load: Load, round: u32) -> Vec<Vec<String>> {
    let ttl = load.policy.is_some_and(Policy::is_volatile).then_some(EVICTABLE_TTL_MS);
    let mut commands = match load.data {
        Data::Light => Vec::new(),
        Data::Large => {
            let count = 10 * round;
            let filled = count as usize * LARGE_VALUE_BYTES >= LARGE_BYTES;
            let length = if filled { 10 } else { LARGE_VALUE_BYTES };
            let once = |key| set_command(format!("once-{key}"), "v".repeat(length), ttl);
            (count..count + 10).map(once).collect()
        }
        Data::Expiring => {
            let key = |_| {
                let (key, ttl) = (rng.random_range(0..100_000), rng.random_range(50..1500));
                set_command(format!("moment-{key}"), "v".to_owned(), Some(ttl))
            };
            (0..50).map(key).collect()
        }
    };
    commands.push(trim_command(round));
    commands.extend(group_command(round));
    let set = |key| set_command(format!("fill-{key}"), "v".repeat(60), ttl);
    let count = FILL_COUNT * round;
    match load.policy {
        None => {}
        Some(_) if count < KEYS_COUNT => commands.extend((count..count + FILL_COUNT).map(set)),
        Some(_) => commands.extend((0..50).map(|_| set(rng.random_range(0..KEYS_COUNT)))),
    }
    commands
}

/// A write to a capped stream with entries of many sizes, which all replicas must trim alike.
fn trim_command(round: u32) -> Vec<String> {
    let value = "v".repeat(1 << (round % 13));
    let line = match round % 30 {
        29 => "XTRIM capped MAXLEN ~ 5 LIMIT 12".to_owned(),
        _ => format!("XADD capped MAXLEN ~ 10 * f{} {value}", round % 3),
    };
    line.split(' ').map(str::to_owned).collect()
}

/// A consumer of that stream that never acknowledges, so that all replicas must claim its entries alike.
fn group_command(round: u32) -> Option<Vec<String>> {
    let line = match round % 30 {
        1 => "XGROUP DESTROY capped readers",
        2 => "XGROUP CREATE capped readers 0",
        5 | 15 | 25 => "XREADGROUP GROUP readers c COUNT 3 CLAIM 300 STREAMS capped >",
        _ => return None,
    };
    Some(line.split(' ').map(str::to_owned).collect())
}

fn set_command(key: String, value: String, ttl_ms: Option<u32>) -> Vec<String> {
    let mut words = vec!["SET".to_owned(), key, value];
    if let Some(ttl_ms) = ttl_ms {
        words.extend(["PX".to_owned(), ttl_ms.to_string()]);
    }
    words
}
