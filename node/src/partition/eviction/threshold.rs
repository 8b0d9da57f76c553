//! Decides which keys a node wants to have evicted, from a sample of each of its partitions.

use serde::{Deserialize, Serialize};

/// Keys from this coldest part of the memory may be evicted. Each leader takes its coldest keys first, so this only
/// has to exclude the partitions without cold keys. It must also last until the next round.
const COLD_PARTS: u64 = 4;

/// A random policy frees this much in addition to the excess, so that not every write needs a round.
const RANDOM_MARGIN_BYTES: u64 = 64 << 10;

/// Keys that a partition can evict in one round. With more, small partitions would get ahead of large ones.
const RANDOM_KEYS_COUNT_MAX: f64 = 2048.0;

/// The keys of a partition that the policy may evict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(super) keys_count: u64,
    pub(super) bytes: u64,
    /// Scores of random keys, ascending. The key with the highest score is the coldest.
    pub(super) scores: Vec<u64>,
}

/// Returns the minimum score for freeing this many bytes; 0 without samples.
///
/// All sampled keys of a partition stand for the same part of its memory. With their own sizes, one large key that
/// was drawn by chance would outweigh all others.
pub(super) fn score_min(samples: &[&Sample], excess_bytes: u64) -> u64 {
    let mut weighted = Vec::new();
    for Sample { bytes, scores, .. } in samples {
        weighted.extend(scores.iter().map(|&score| (score, bytes.div_ceil(scores.len() as u64))));
    }
    weighted.sort_unstable();
    let total_bytes = weighted.iter().fold(0, |sum, &(_, bytes)| bytes.saturating_add(sum));
    let score_for = |mut missing: u64| {
        let last = weighted.iter().rfind(|&&(_, bytes)| {
            missing = missing.saturating_sub(bytes);
            missing == 0
        });
        last.map_or(0, |&(score, _)| score)
    };
    // A small partition that is colder than the rest comes first, as in Redis, which samples each database.
    let medians = samples.iter().filter_map(|it| it.scores.get(it.scores.len() / 2).copied());
    let preferred = medians.fold(score_for(total_bytes / COLD_PARTS), u64::max);
    // At most half of the memory at once: a sample is not exact, and the next one shows the rest better.
    preferred.min(score_for(excess_bytes.min(total_bytes / 2)))
}

/// Returns the part of the keys that a random policy evicts in one round: on average, at least one key.
pub(super) fn random_part(samples: &[&Sample], excess_bytes: u64) -> f64 {
    let keys_counts = samples.iter().map(|it| it.keys_count as f64);
    let bytes: f64 = samples.iter().map(|it| it.bytes as f64).sum();
    let needed = excess_bytes.saturating_add(RANDOM_MARGIN_BYTES) as f64 / bytes;
    let part_min = 1.0 / keys_counts.clone().sum::<f64>();
    let part_max = RANDOM_KEYS_COUNT_MAX / keys_counts.fold(0.0, f64::max);
    needed.max(part_min).min(part_max).min(1.0)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// A partition with 1000 bytes for each score.
    fn sample(scores: Range<u64>) -> Sample {
        let keys_count = scores.end - scores.start;
        Sample { keys_count, bytes: keys_count * 1000, scores: scores.collect() }
    }

    #[test]
    fn equal_partitions_evict_from_their_coldest_quarter() {
        assert_eq!(score_min(&[&sample(0..64), &sample(0..64)], 1), 48);
        assert_eq!(score_min(&[], 1), 0);
    }

    #[test]
    fn a_small_cold_partition_comes_first_if_it_covers_the_excess() {
        let samples = [&sample(0..64), &sample(100..104)];
        assert_eq!(score_min(&samples, 1000), 102);
        assert_eq!(score_min(&samples, 6000), 62);
    }

    #[test]
    fn a_hot_key_is_spared_even_if_it_has_most_of_the_memory() {
        let hot = Sample { keys_count: 1, bytes: 10_000_000, scores: vec![7; 64] };
        assert_eq!(score_min(&[&hot, &sample(100..164)], 1000), 132);
    }

    #[test]
    fn the_random_part_covers_the_excess_within_the_limits_of_a_round() {
        let keys_for = |keys_count, bytes, excess_bytes| {
            let sample = Sample { keys_count, bytes, scores: vec![0] };
            (random_part(&[&sample, &sample], excess_bytes) * keys_count as f64 * 2.0).round()
                as u64
        };
        assert_eq!(keys_for(1024, 1 << 20, 36 << 10), 100);
        assert_eq!(keys_for(10, 1 << 30, 1), 1);
        assert_eq!(keys_for(1 << 20, 1 << 30, 1 << 30), 4096);
    }

    #[test]
    fn a_large_excess_takes_at_most_half_of_the_memory_in_one_round() {
        assert_eq!(score_min(&[&sample(0..64)], 20_000), 44);
        assert_eq!(score_min(&[&sample(0..64), &sample(0..64)], u64::MAX), 32);
    }
}
