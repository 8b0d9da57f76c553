//! Compares the operations on bitmaps with references that handle one bit or byte at a time.

use std::borrow::Cow;

use proptest::collection::vec;
use proptest::prelude::*;

use super::combine::{BLOCK_BYTES, BitSources};
use super::kernels::{Gate, merge, supported_levels};
use super::*;

/// More than two rounds of the widest loop.
const LENGTH_MAX: usize = 600;
const VECTOR_BYTES: usize = 64;

fn is_set(value: &[u8], bit: usize) -> bool {
    value.get(bit / 8).is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0)
}

fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let byte = |at: usize| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed) as u8;
    (0..length).map(byte).collect()
}

/// Every length at every alignment, with every level.
fn for_each_window(mut check: impl FnMut(Level, Range<usize>)) {
    for level in supported_levels() {
        for start in 0..VECTOR_BYTES {
            (0..=LENGTH_MAX).for_each(|length| check(level, start..start + length));
        }
    }
}

#[test]
fn all_instruction_sets_count_the_same_bits() {
    let length = VECTOR_BYTES + LENGTH_MAX;
    for bytes in [random_bytes(1, length), vec![0xff; length]] {
        for_each_window(|level, window| {
            let bytes = &bytes[window.clone()];
            let expected: u64 = bytes.iter().map(|byte| u64::from(byte.count_ones())).sum();
            assert_eq!(ones_count(level, bytes), expected, "{level:?} {window:?}");
        });
    }
}

#[test]
fn all_instruction_sets_find_the_end_of_a_run() {
    for byte in [0, 0xff] {
        let mut bytes = vec![byte; 2 * LENGTH_MAX];
        for_each_window(|level, window| {
            bytes[window.end] ^= 1 << (window.start % 8);
            for end in [window.end, window.end + 1, window.end + 20, bytes.len()] {
                let length = run_length(level, &bytes[window.start..end], byte);
                assert_eq!(length, window.len(), "{level:?} {window:?} {end}");
            }
            bytes[window.end] = byte;
        });
    }
}

#[test]
fn all_instruction_sets_merge_only_the_common_bytes() {
    let before = random_bytes(2, VECTOR_BYTES + LENGTH_MAX);
    let source = random_bytes(3, LENGTH_MAX);
    for gate in [Gate::And, Gate::Or, Gate::Xor, Gate::OnlyTarget, Gate::OnlySource] {
        let reference = |target: u8, source: u8| match gate {
            Gate::And => target & source,
            Gate::Or => target | source,
            Gate::Xor => target ^ source,
            Gate::OnlyTarget => target & !source,
            Gate::OnlySource => !target & source,
        };
        for_each_window(|level, window| {
            let mut actual = before.clone();
            let mut expected = before.clone();
            let pairs = expected[window.clone()].iter_mut().zip(&source);
            pairs.for_each(|(target, &source)| *target = reference(*target, source));
            match window.start % 2 {
                0 => merge(level, gate, &mut actual[window.clone()], &source),
                _ => merge(level, gate, &mut actual[window.start..], &source[..window.len()]),
            }
            assert!(actual == expected, "{level:?} {gate:?} {window:?}");
        });
    }
}

fn combined_bit(operator: BitOperator, sources: &[Vec<u8>], at: usize) -> bool {
    let first = is_set(&sources[0], at);
    let count = sources.iter().filter(|source| is_set(source, at)).count();
    match operator {
        BitOperator::And => count == sources.len(),
        BitOperator::Or => count > 0,
        BitOperator::Xor => count % 2 == 1,
        BitOperator::Not => count == 0,
        BitOperator::Diff1 | BitOperator::AndOr if sources.len() == 1 => first,
        BitOperator::Diff => first && count == 1,
        BitOperator::Diff1 => !first && count > 0,
        BitOperator::AndOr => first && count > 1,
        BitOperator::One => count == 1,
    }
}

fn source() -> impl Strategy<Value = Vec<u8>> {
    let length = (0..3_usize, prop_oneof![0..3_usize, 0..200_usize])
        .prop_map(|(blocks_count, more)| (blocks_count * BLOCK_BYTES + more).saturating_sub(1));
    (any::<u64>(), length).prop_map(|(seed, length)| random_bytes(seed, length))
}

/// Long runs of equal bits.
fn runs() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![Just(0), Just(0xff), any::<u8>()];
    vec((byte, prop_oneof![1..3_usize, 0..300_usize]), 0..4)
        .prop_map(|runs| runs.into_iter().flat_map(|(byte, length)| vec![byte; length]).collect())
}

fn range() -> impl Strategy<Value = BitRange> {
    let position = || prop_oneof![-20..20_i64, -3000..3000_i64];
    let unit = prop_oneof![Just(BitUnit::Byte), Just(BitUnit::Bit)];
    (position(), prop::option::of(position()), unit).prop_map(|(first, last, unit)| BitRange {
        first,
        last,
        unit,
    })
}

proptest! {
    #[test]
    fn each_operator_combines_sources_of_any_lengths(
        operator in prop::sample::select(&[
            BitOperator::And, BitOperator::Or, BitOperator::Xor, BitOperator::Not,
            BitOperator::Diff, BitOperator::Diff1, BitOperator::AndOr, BitOperator::One,
        ][..]),
        sources in vec(source(), 1..5),
    ) {
        let length = sources.iter().map(Vec::len).max().unwrap();
        let byte = |at: usize| {
            (0..8).fold(0, |byte, bit| byte << 1 | u8::from(combined_bit(operator, &sources, at * 8 + bit)))
        };
        let expected = Vec::from_iter([7].into_iter().chain((0..length).map(byte)));
        for level in supported_levels() {
            let mut output = vec![7];
            BitSources(sources.iter().map(Cow::from).collect()).combine(level, operator, &mut output);
            prop_assert!(output == expected, "{level:?}");
        }
    }

    #[test]
    fn counts_and_positions_cover_exactly_their_range(value in runs(), ranges in vec(range(), 20)) {
        for range in ranges {
            let bits = range.clip(View::Whole(&value));
            let is_reversed = range.first < 0 && range.last.is_some_and(|last| last < range.first);
            let counted = bits.clone().filter(|_| !is_reversed).unwrap_or_default();
            let expected = counted.filter(|&at| is_set(&value, at)).count();
            prop_assert_eq!(count(Some(View::Whole(&value)), range), Reply::Int(expected as i64));
            let searched = bits.map_or(0..0, |it| it.start..it.end + usize::from(range.last.is_none()));
            for bit in [false, true] {
                let found = searched.clone().find(|&at| is_set(&value, at) == bit);
                let expected = Reply::Int(found.map_or(-1, |at| at as i64));
                prop_assert_eq!(position(Some(View::Whole(&value)), bit, range), expected);
            }
        }
    }
}
