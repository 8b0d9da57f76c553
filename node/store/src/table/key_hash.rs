//! Hashes of keys, and the linear hashing that maps them to buckets.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of a key, with the seed that all replicas share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(pub(crate) u64);

impl KeyHash {
    pub(crate) fn new(key: &[u8], seed: u64) -> Self {
        Self(xxh3_64_with_seed(key, seed))
    }

    /// Hash bits that never select the bucket: a slot cannot have 2^56 buckets.
    pub(crate) fn tag(self) -> u8 {
        (self.0 >> 56) as u8
    }

    /// The hash of keys at this place.
    pub(crate) const fn from_place(place: u64) -> Self {
        Self(place.reverse_bits())
    }

    /// Position of the key in the order of its slot.
    pub(crate) fn place(self) -> u64 {
        self.0.reverse_bits()
    }
}

/// A range of places, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HashRange {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl HashRange {
    pub(crate) fn contains(self, place: u64) -> bool {
        self.first <= place && place <= self.last
    }
}

/// Index of the bucket, out of `count`, for a hash. Buckets are split in turn: those before `count - half`
/// and those from `half` on use one more hash bit than the others.
pub(crate) fn bucket_index(hash: KeyHash, count: usize) -> usize {
    let half = previous_power(count);
    let at = hash.0 as usize & (half * 2 - 1);
    if at < count { at } else { at & (half - 1) }
}

/// The range of places of one bucket, out of `count`.
pub(crate) fn bucket_range(bucket: usize, count: usize) -> HashRange {
    let half = previous_power(count);
    let is_split = bucket < count - half || bucket >= half;
    let bits = half.ilog2() + u32::from(is_split);
    let first = (bucket as u64).reverse_bits();
    HashRange { first, last: first | u64::MAX.checked_shr(bits).unwrap_or(0) }
}

/// The largest power of two that is not above `count`. `count` must not be zero.
pub(crate) fn previous_power(count: usize) -> usize {
    1 << count.ilog2()
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_ranges_are_contiguous() {
        for count in 1..200 {
            let mut ranges: Vec<_> = (0..count).map(|bucket| bucket_range(bucket, count)).collect();
            ranges.sort_by_key(|range| range.first);
            assert_eq!(ranges[0].first, 0);
            assert_eq!(ranges[count - 1].last, u64::MAX);
            for pair in ranges.windows(2) {
                assert_eq!(pair[0].last.checked_add(1), Some(pair[1].first), "{count} buckets");
            }
            for number in 0..50_u64 {
                let hash = KeyHash(number.wrapping_mul(0x9E37_79B9_7F4A_7C15));
                assert!(bucket_range(bucket_index(hash, count), count).contains(hash.place()));
            }
        }
    }
}
