//! Loops over the bytes of bitmaps, with the vector instructions of a [`Level`]. All levels give equal results.
//!
//! The vectors are explicit: the compiler does not vectorize a loop that is cold in the profile of a release.

use std::ops::{BitAnd, BitOr, BitXor, Not};

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x16, u8x64, u64x8};

/// The number of set bits.
pub(super) fn ones_count(level: Level, bytes: &[u8]) -> u64 {
    dispatch!(level, simd => ones_count_with(simd, bytes))
}

#[inline(always)]
fn ones_count_with<S: Simd>(simd: S, bytes: &[u8]) -> u64 {
    let (vectors, rest) = bytes.as_chunks();
    let mut counts = u64x8::splat(simd, 0);
    for vector in vectors {
        counts += u8x64::load_array_ref(simd, vector).bitcast::<u64x8<S>>().count_ones();
    }
    let (words, rest) = rest.as_chunks();
    let mut count = counts.reduce_sum();
    for &word in words {
        count += u64::from(u64::from_ne_bytes(word).count_ones());
    }
    for byte in rest {
        count += u64::from(byte.count_ones());
    }
    count
}

/// The number of bytes at the start that equal `byte`.
#[inline]
pub(crate) fn run_length(level: Level, bytes: &[u8], byte: u8) -> usize {
    // Most runs are short, and not worth a call.
    if let Some(&word) = bytes.first_chunk()
        && word != [byte; 16]
    {
        let differences = u128::from_le_bytes(word) ^ u128::from_le_bytes([byte; 16]);
        return differences.trailing_zeros() as usize / 8;
    }
    dispatch!(level, simd => run_length_with(simd, bytes, byte))
}

#[inline(always)]
fn run_length_with<S: Simd>(simd: S, bytes: &[u8], byte: u8) -> usize {
    let expected = u8x64::splat(simd, byte);
    let mut rest = bytes;
    // Four vectors share one branch.
    while let Some((block, after)) = rest.split_first_chunk::<256>() {
        let differences = (u8x64::from_slice(simd, &block[..64]) ^ expected)
            | (u8x64::from_slice(simd, &block[64..128]) ^ expected)
            | (u8x64::from_slice(simd, &block[128..192]) ^ expected)
            | (u8x64::from_slice(simd, &block[192..]) ^ expected);
        if differences.simd_eq(0).any_false() {
            break;
        }
        rest = after;
    }
    while let Some((vector, after)) = rest.split_first_chunk() {
        let are_equal = u8x16::load_array_ref(simd, vector).simd_eq(byte);
        if are_equal.any_false() {
            return bytes.len() - rest.len() + are_equal.to_bitmask().trailing_ones() as usize;
        }
        rest = after;
    }
    bytes.len() - rest.len() + rest.iter().take_while(|&&it| it == byte).count()
}

/// A function of a bit of the target and a bit of the source.
#[derive(Clone, Copy, Debug)]
pub(super) enum Gate {
    And,
    Or,
    Xor,
    OnlyTarget,
    OnlySource,
}

impl Gate {
    #[inline(always)]
    fn apply<T>(self, target: T, source: T) -> T
    where
        T: BitAnd<Output = T> + BitOr<Output = T> + BitXor<Output = T> + Not<Output = T>,
    {
        match self {
            Self::And => target & source,
            Self::Or => target | source,
            Self::Xor => target ^ source,
            Self::OnlyTarget => target & !source,
            Self::OnlySource => !target & source,
        }
    }
}

/// Applies the gate to the bytes that both slices have.
pub(super) fn merge(level: Level, gate: Gate, target: &mut [u8], source: &[u8]) {
    // Each gate gets its own loop.
    dispatch!(level, simd => match gate {
        Gate::And => merge_with(simd, Gate::And, target, source),
        Gate::Or => merge_with(simd, Gate::Or, target, source),
        Gate::Xor => merge_with(simd, Gate::Xor, target, source),
        Gate::OnlyTarget => merge_with(simd, Gate::OnlyTarget, target, source),
        Gate::OnlySource => merge_with(simd, Gate::OnlySource, target, source),
    });
}

#[inline(always)]
fn merge_with<S: Simd>(simd: S, gate: Gate, target: &mut [u8], source: &[u8]) {
    let length = target.len().min(source.len());
    let (targets, target) = target[..length].as_chunks_mut();
    let (sources, source) = source[..length].as_chunks();
    for (target, source) in targets.iter_mut().zip(sources) {
        gate.apply(u8x64::load_array_ref(simd, target), u8x64::load_array_ref(simd, source))
            .store_array(target);
    }
    let (targets, target) = target.as_chunks_mut();
    let (sources, source) = source.as_chunks();
    for (target, &source) in targets.iter_mut().zip(sources) {
        *target = gate.apply(u64::from_ne_bytes(*target), u64::from_ne_bytes(source)).to_ne_bytes();
    }
    for (target, &source) in target.iter_mut().zip(source) {
        *target = gate.apply(*target, source);
    }
}

/// All levels that this processor has.
#[cfg(test)]
pub(crate) fn supported_levels() -> Vec<Level> {
    let best = Level::new();
    #[cfg(target_arch = "x86_64")]
    let others = [
        best.as_sse2().map(Level::Sse2),
        best.as_sse4_2().map(Level::Sse4_2),
        best.as_avx2().map(Level::Avx2).filter(|_| best.as_avx512().is_some()),
    ];
    #[cfg(not(target_arch = "x86_64"))]
    let others = [None];
    others.into_iter().flatten().chain([best, Level::fallback()]).collect()
}
