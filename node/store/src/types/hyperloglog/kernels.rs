//! Loops over all registers of a HyperLogLog, with the vector instructions of a [`Level`]. All levels give equal
//! results.
//!
//! A vector has 64 ranks, which the dense encoding packs into 48 bytes. Each word of 32 bits has four of them.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, i8x64, u8x16, u8x64, u32x16};

const _: () = assert!(cfg!(target_endian = "little"), "bytes are cast to words");

const PACKED_BYTES: usize = 48;
/// A counter of one byte cannot overflow in this many vectors.
const COUNTED_VECTORS_MAX: usize = 128;

/// Raises each rank to that in the dense encoding. The number of ranks is a multiple of 64.
pub(super) fn merge_packed(level: Level, ranks: &mut [u8], packed: &[u8]) {
    dispatch!(level, simd => {
        for (ranks, packed) in ranks.as_chunks_mut().0.iter_mut().zip(packed.as_chunks().0) {
            u8x64::load_array_ref(simd, ranks).max(unpack(simd, packed)).store_array(ranks);
        }
    });
}

#[inline(always)]
fn unpack<S: Simd>(simd: S, packed: &[u8; PACKED_BYTES]) -> u8x64<S> {
    /// Moves each three bytes to a word. The last quarter is loaded four bytes early, to stay within the array.
    const SPREAD: [u8; 64] = {
        let mut indices = [0; 64];
        let mut at = 0;
        while at < 64 {
            let within_word = if at % 4 == 3 { 2 } else { at % 4 };
            indices[at] = (at % 16 / 4 * 3 + within_word + at / 48 * 4) as u8;
            at += 1;
        }
        indices
    };
    let low =
        u8x16::from_slice(simd, &packed[..16]).combine(u8x16::from_slice(simd, &packed[12..28]));
    let high =
        u8x16::from_slice(simd, &packed[24..40]).combine(u8x16::from_slice(simd, &packed[32..]));
    let words: u32x16<S> = low.combine(high).swizzle_dyn_within_blocks(SPREAD).bitcast();
    ((words & 0x3f) | (words << 2 & 0x3f00) | (words << 4 & 0x3f_0000) | (words << 6 & 0x3f00_0000))
        .bitcast()
}

/// Writes the dense encoding of the ranks. Their number is a multiple of 64, and each is below 64.
pub(super) fn pack_all(level: Level, ranks: &[u8], packed: &mut [u8]) {
    dispatch!(level, simd => {
        for (ranks, packed) in ranks.as_chunks().0.iter().zip(packed.as_chunks_mut().0) {
            pack(u8x64::load_array_ref(simd, ranks), packed);
        }
    });
}

#[inline(always)]
fn pack<S: Simd>(ranks: u8x64<S>, packed: &mut [u8; PACKED_BYTES]) {
    /// Drops the highest byte of each word.
    const GATHER: [u8; 16] = [0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 15, 15, 15, 15];
    let words: u32x16<S> = ranks.bitcast();
    let words =
        (words & 0x3f) | (words >> 2 & 0xfc0) | (words >> 4 & 0x3_f000) | (words >> 6 & 0xfc_0000);
    let indices = u8x64::block_splat(u8x16::load_array(ranks.token(), GATHER));
    let bytes = words.bitcast::<u8x64<S>>().swizzle_dyn_within_blocks(indices).to_array();
    // Each copy overwrites the four unused bytes of the previous one.
    packed[..16].copy_from_slice(&bytes[..16]);
    packed[12..28].copy_from_slice(&bytes[16..32]);
    packed[24..40].copy_from_slice(&bytes[32..48]);
    packed[36..].copy_from_slice(&bytes[48..60]);
}

/// The number of registers with each rank. Their number is a multiple of 64, and each rank is below 64.
pub(super) fn histogram(level: Level, ranks: &[u8]) -> [u32; 64] {
    dispatch!(level, simd => histogram_with(simd, ranks))
}

/// Makes one pass for each two ranks, from the lowest to the highest. These are about eight passes, which together cost
/// less than an increment in memory for each register.
#[inline(always)]
fn histogram_with<S: Simd>(simd: S, ranks: &[u8]) -> [u32; 64] {
    let mut counts = [0; 64];
    for vectors in ranks.as_chunks().0.chunks(COUNTED_VECTORS_MAX) {
        let mut lowest = u8x64::splat(simd, u8::MAX);
        let mut highest = u8x64::splat(simd, 0);
        for vector in vectors {
            let vector = u8x64::load_array_ref(simd, vector);
            (lowest, highest) = (lowest.min(vector), highest.max(vector));
        }
        for pair in lowest.reduce_min() / 2..highest.reduce_max() / 2 + 1 {
            let even = u8x64::splat(simd, 2 * pair);
            let odd = u8x64::splat(simd, 2 * pair + 1);
            let mut evens = i8x64::splat(simd, 0);
            let mut odds = i8x64::splat(simd, 0);
            for vector in vectors {
                let vector = u8x64::load_array_ref(simd, vector);
                // A match is -1.
                evens -= vector.simd_eq(even).to_vector();
                odds -= vector.simd_eq(odd).to_vector();
            }
            counts[usize::from(2 * pair)] += sum(evens.cast_unsigned());
            counts[usize::from(2 * pair + 1)] += sum(odds.cast_unsigned());
        }
    }
    counts
}

#[inline(always)]
fn sum<S: Simd>(counters: u8x64<S>) -> u32 {
    let (low, high) = counters.widen();
    (low + high).reduce_sum().into()
}
