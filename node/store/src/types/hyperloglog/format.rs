//! The `HYLL` format of Redis: a header, and 16,384 registers in one of two encodings.
//!
//! The header has the magic word, the encoding, three unused bytes, and a cached count in little-endian order
//! whose highest bit means that it is outdated. The dense encoding has six bits for each register, the lowest first.
//! The sparse encoding is a sequence of runs; each stores its length and its rank minus one:
//!
//! | bits | run |
//! |---|---|
//! | `00llllll` | up to 64 zeros |
//! | `01llllll llllllll` | up to 16,384 zeros |
//! | `1rrrrrll` | up to 4 registers with a rank of 1 to 32 |
//!
//! Redis edits runs in place, which reads the value once for each element. Here a write decodes and encodes it once.
//! So the runs can differ from those of Redis, and a value can become dense a few elements later.

use std::ops::Range;

use fearless_simd::Level;

use super::kernels;
use crate::OpError;
use crate::types::bitmap::kernels::run_length;

pub(super) const INDEX_BITS: usize = 14;
pub(super) const REGISTERS_COUNT: usize = 1 << INDEX_BITS;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const HEADER_BYTES: usize = 16;
/// In the last byte of the header.
const OUTDATED: u8 = 0x80;

/// Length of a dense value.
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS_COUNT / 4 * 3;
const RANK_MASK: u32 = 0x3f;

/// Maximum length of a sparse value that a write creates. Redis, `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;
const SHORT_ZEROS_MAX: usize = 64;
const RANK_RUN_MAX: usize = 4;
const LONG_ZEROS: u8 = 0x40;
const RANK_RUN: u8 = 0x80;

/// Encoding of the registers. A value never returns from the greater one to the lesser one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    Sparse,
    Dense,
}

/// A register and its content.
#[derive(Clone, Copy, Debug)]
pub(super) struct Register {
    /// Below [`REGISTERS_COUNT`].
    pub(super) index: usize,
    /// Below 64.
    pub(super) rank: u8,
}

/// A value with a valid header. Sparse runs are checked when they are read.
#[derive(Clone, Copy)]
pub(super) struct HyperLogLog<'a> {
    header: &'a [u8; HEADER_BYTES],
    body: &'a [u8],
}

impl<'a> HyperLogLog<'a> {
    pub(super) const EMPTY: Self =
        Self { header: b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0", body: b"\x7f\xff" };

    pub(super) fn parse(value: &'a [u8]) -> Result<Self, OpError> {
        let (header, body) = value.split_first_chunk().ok_or(OpError::NotAHyperLogLog)?;
        let is_valid = header.starts_with(MAGIC)
            && matches!((header[ENCODING_AT], value.len()), (0, DENSE_BYTES) | (1, _));
        if is_valid { Ok(Self { header, body }) } else { Err(OpError::NotAHyperLogLog) }
    }

    pub(super) fn encoding(self) -> Encoding {
        if self.header[ENCODING_AT] == 0 { Encoding::Dense } else { Encoding::Sparse }
    }

    /// The count that Redis has stored, unless it is outdated.
    pub(super) fn cached_count(self) -> Option<i64> {
        Some(i64::from_le_bytes(*self.header.last_chunk()?)).filter(|&count| count >= 0)
    }

    /// A register of a dense value.
    pub(super) fn dense_rank(self, index: usize) -> u8 {
        unpack(self.body.as_chunks().0[index / 4])[index % 4]
    }

    /// The number of registers with each rank.
    pub(super) fn histogram(self) -> Result<Histogram, OpError> {
        if self.encoding() == Encoding::Dense {
            let mut registers = Registers::new();
            return registers.merge(self).map(|()| registers.histogram());
        }
        let mut counts = [0; 64];
        for_each_run(self.body, |run, rank| counts[usize::from(rank)] += run.len() as u32)?;
        Ok(counts)
    }
}

/// The number of registers with each rank.
pub(super) type Histogram = [u32; 64];

/// Visits the registers and the rank of each sparse run. Returns an error unless they cover exactly all registers.
fn for_each_run(runs: &[u8], mut visit: impl FnMut(Range<usize>, u8)) -> Result<(), OpError> {
    let mut bytes = runs.iter();
    let mut start = 0;
    while let Some(&first) = bytes.next() {
        let (last, rank) = match first {
            ..LONG_ZEROS => (usize::from(first), 0),
            LONG_ZEROS..RANK_RUN => {
                let &second = bytes.next().ok_or(OpError::CorruptHyperLogLog)?;
                (usize::from(u16::from_be_bytes([first - LONG_ZEROS, second])), 0)
            }
            RANK_RUN.. => (usize::from(first & 3), ((first - RANK_RUN) >> 2) + 1),
        };
        let end = start + last + 1;
        if end > REGISTERS_COUNT {
            return Err(OpError::CorruptHyperLogLog);
        }
        visit(start..end, rank);
        start = end;
    }
    if start == REGISTERS_COUNT { Ok(()) } else { Err(OpError::CorruptHyperLogLog) }
}

/// Raises registers of a dense value to at least these ranks.
pub(super) fn raise_dense(value: &mut [u8], updates: impl Iterator<Item = Register>) {
    value[HEADER_BYTES - 1] |= OUTDATED;
    let (groups, _) = value[HEADER_BYTES..].as_chunks_mut();
    for Register { index, rank } in updates {
        let mut ranks = unpack(groups[index / 4]);
        ranks[index % 4] = ranks[index % 4].max(rank);
        groups[index / 4] = pack(ranks);
    }
}

fn unpack([low, middle, high]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([low, middle, high, 0]);
    let rank = |shift: u32| (bits >> shift & RANK_MASK) as u8;
    [rank(0), rank(6), rank(12), rank(18)]
}

fn pack(ranks: [u8; 4]) -> [u8; 3] {
    let bits = ranks.iter().rfold(0, |bits, &rank| bits << 6 | u32::from(rank));
    let [low, middle, high, _] = bits.to_le_bytes();
    [low, middle, high]
}

/// Decoded registers: one rank below 64 in each byte.
pub(super) struct Registers(Vec<u8>);

impl Registers {
    pub(super) fn new() -> Self {
        Self(vec![0; REGISTERS_COUNT])
    }

    /// Returns true if the register had a lower rank.
    pub(super) fn raise(&mut self, Register { index, rank }: Register) -> bool {
        let is_lower = self.0[index] < rank;
        self.0[index] = self.0[index].max(rank);
        is_lower
    }

    /// Raises each register to that of the source. After an error, the registers are undefined.
    pub(super) fn merge(&mut self, source: HyperLogLog<'_>) -> Result<(), OpError> {
        if source.encoding() == Encoding::Dense {
            kernels::merge_packed(Level::new(), &mut self.0, source.body);
            return Ok(());
        }
        for_each_run(source.body, |run, rank| {
            if rank > 0 {
                self.0[run].iter_mut().for_each(|register| *register = rank.max(*register));
            }
        })
    }

    pub(super) fn histogram(&self) -> Histogram {
        kernels::histogram(Level::new(), &self.0)
    }

    /// The value that replaces `before`. It is dense if the registers do not fit into the requested encoding.
    pub(super) fn encode(&self, before: HyperLogLog<'_>, encoding: Encoding) -> Vec<u8> {
        let is_dense = encoding.max(before.encoding()) == Encoding::Dense;
        let mut value =
            Vec::with_capacity(if is_dense { DENSE_BYTES } else { SPARSE_BYTES_MAX + 2 });
        value.extend_from_slice(before.header);
        value[HEADER_BYTES - 1] |= OUTDATED;
        if is_dense || !self.append_runs(&mut value) {
            value.resize(DENSE_BYTES, 0);
            value[ENCODING_AT] = 0;
            kernels::pack_all(Level::new(), &self.0, &mut value[HEADER_BYTES..]);
        }
        value
    }

    /// Returns false if the registers do not fit into a sparse value.
    fn append_runs(&self, value: &mut Vec<u8>) -> bool {
        let level = Level::new();
        let mut rest = &self.0[..];
        while let Some(&rank) = rest.first() {
            let length = match rank {
                0 => run_length(level, rest, 0),
                _ => rest.iter().take(RANK_RUN_MAX).take_while(|&&it| it == rank).count(),
            };
            let [high, low] = (length as u16 - 1).to_be_bytes();
            match rank {
                0 if length <= SHORT_ZEROS_MAX => value.push(low),
                0 => value.extend([LONG_ZEROS | high, low]),
                1..=SPARSE_RANK_MAX => value.push(RANK_RUN | (rank - 1) << 2 | low),
                _ => return false,
            }
            if value.len() > SPARSE_BYTES_MAX {
                return false;
            }
            rest = &rest[length..];
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::types::bitmap::kernels::supported_levels;

    fn counted(ranks: &[u8]) -> Histogram {
        let mut counts = [0; 64];
        ranks.iter().for_each(|&rank| counts[usize::from(rank)] += 1);
        counts
    }

    fn packed(ranks: &[u8]) -> Vec<u8> {
        ranks.as_chunks().0.iter().flat_map(|&ranks| pack(ranks)).collect()
    }

    /// Repeats a pattern, so that some cases have one rank in all registers.
    fn ranks() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![vec(0..64_u8, 1..3), vec(3..20_u8, 1..300), vec(0..64_u8, 1..300)]
            .prop_map(|pattern| pattern.into_iter().cycle().take(REGISTERS_COUNT).collect())
    }

    fn decode(value: &[u8]) -> Result<Registers, OpError> {
        let mut registers = Registers::new();
        registers.merge(HyperLogLog::parse(value)?).map(|()| registers)
    }

    proptest! {
        #[test]
        fn both_encodings_keep_all_registers(
            updates in vec((0..REGISTERS_COUNT, 0..4_u8), 0..4000),
            index_mask in prop::sample::select(&[0x3f, 0x3f0f, 0x3fff][..]),
            last_rank in 0..64_u8,
        ) {
            let updates = updates.into_iter().map(|(index, rank)| (index & index_mask, rank));
            let updates = updates.chain([(REGISTERS_COUNT - 1, last_rank)]);
            let updates = updates.map(|(index, rank)| Register { index, rank });
            let mut registers = Registers::new();
            let mut dense = registers.encode(HyperLogLog::EMPTY, Encoding::Dense);
            raise_dense(&mut dense, updates.clone());
            updates.for_each(|update| _ = registers.raise(update));
            prop_assert!(dense == registers.encode(HyperLogLog::EMPTY, Encoding::Dense));
            let shortest = registers.encode(HyperLogLog::EMPTY, Encoding::Sparse);
            prop_assert!(shortest == dense || shortest.len() <= SPARSE_BYTES_MAX);
            for value in [dense, shortest] {
                prop_assert!(decode(&value).unwrap().0 == registers.0);
                let histogram = HyperLogLog::parse(&value).unwrap().histogram();
                prop_assert_eq!(histogram, Ok(counted(&registers.0)));
            }
        }

        #[test]
        fn all_instruction_sets_pack_merge_and_count_like_scalar_code(
            ranks in ranks(),
            others in ranks(),
        ) {
            let highest = Vec::from_iter(ranks.iter().zip(&others).map(|(&a, &b)| a.max(b)));
            for level in supported_levels() {
                let mut body = vec![0xff; DENSE_BYTES - HEADER_BYTES];
                kernels::pack_all(level, &ranks, &mut body);
                prop_assert!(body == packed(&ranks), "{level:?}");
                let mut merged = others.clone();
                kernels::merge_packed(level, &mut merged, &body);
                prop_assert!(merged == highest, "{level:?}");
                prop_assert_eq!(kernels::histogram(level, &ranks), counted(&ranks), "{:?}", level);
            }
        }
    }

    #[test]
    fn runs_must_cover_exactly_all_registers() {
        let with_runs = |runs| {
            let value = [&HyperLogLog::EMPTY.header[..], runs].concat();
            let result = decode(&value).map(drop);
            assert_eq!(HyperLogLog::parse(&value).unwrap().histogram().map(drop), result);
            result
        };
        assert_eq!(with_runs(&b"\x7f\xfe\xfc"[..]), Ok(()));
        for runs in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xfe\x81", b"\x7f\xff\x00"] {
            assert_eq!(with_runs(runs), Err(OpError::CorruptHyperLogLog), "{runs:?}");
        }
    }
}
