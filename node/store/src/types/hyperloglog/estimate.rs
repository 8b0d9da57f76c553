//! The hash of an element, and the estimate of the number of elements. Both must equal those of Redis.

use super::format::{Histogram, INDEX_BITS, REGISTERS_COUNT, Register};

/// Seed of the hash in Redis.
const SEED: u64 = 0xadc8_3b19;

/// Number of bits of a hash that determine the rank.
const RANK_BITS: usize = 64 - INDEX_BITS;

/// The register of an element: the low bits of its hash are the index, and the rank is the position of the lowest
/// 1 in the others.
pub(super) fn register_of(element: &[u8]) -> Register {
    let hash = murmur_hash_64a(element);
    let zeros_count = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS as u32);
    Register { index: hash as usize % REGISTERS_COUNT, rank: zeros_count as u8 + 1 }
}

/// Austin Appleby, MurmurHash2 for 64 bits.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    let multiply = |number: u64| number.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for &word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)));
    }
    fold(multiply(fold(hash)))
}

/// Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (arXiv:1702.01284), algorithm 6.
pub(super) fn estimate(histogram: &Histogram) -> i64 {
    const M: f64 = REGISTERS_COUNT as f64;
    const ALPHA: f64 = std::f64::consts::LOG2_E / 2.0;
    let counts = histogram.map(f64::from);
    let saturated = M * tau(1.0 - counts[RANK_BITS + 1] / M);
    let sum = counts[1..=RANK_BITS].iter().rfold(saturated, |sum, count| (sum + count) / 2.0);
    (ALPHA * M * M / (sum + M * sigma(counts[0] / M))).round() as i64
}

/// Correction for the fraction of registers that are 0: x + Σ x^(2^k) · 2^(k-1).
fn sigma(fraction: f64) -> f64 {
    if fraction == 1.0 {
        return f64::INFINITY;
    }
    let powers = std::iter::successors(Some((fraction * fraction, 1.0)), |&(power, factor)| {
        Some((power * power, factor * 2.0))
    });
    sum_series(fraction, powers.map(|(power, factor)| power * factor))
}

/// Correction for the fraction of registers below the highest rank: (1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3.
fn tau(fraction: f64) -> f64 {
    if fraction == 0.0 {
        return 0.0;
    }
    let roots = std::iter::successors(Some((fraction.sqrt(), 0.5)), |&(root, factor)| {
        Some((root.sqrt(), factor / 2.0))
    });
    let terms = roots.map(|(root, factor)| -(1.0 - root) * (1.0 - root) * factor);
    sum_series(1.0 - fraction, terms) / 3.0
}

/// Adds terms until one no longer changes the sum.
fn sum_series(mut sum: f64, terms: impl Iterator<Item = f64>) -> f64 {
    for term in terms {
        if sum + term == sum {
            break;
        }
        sum += term;
    }
    sum
}
