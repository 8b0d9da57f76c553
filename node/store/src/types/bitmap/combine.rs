//! `BITOP`: combines bitmaps block by block, so that the intermediate results stay in the processor's cache.

use std::borrow::Cow;

use fearless_simd::Level;

use super::kernels::{Gate, merge};
use super::{BitOperator, SOURCES_BYTES_MAX};
use crate::table::item::{Item, ValueKind};
use crate::table::reader::Reader;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::{OpError, Reply};

/// A block of the result, of a source and of a mask fit into the first-level cache together.
pub(super) const BLOCK_BYTES: usize = 4096;

/// The sources of a `BITOP`, within the limit for their length.
pub(crate) struct BitSources<'s>(pub(super) Vec<Cow<'s, [u8]>>);

impl<'s> Reader<'s> {
    /// A missing key is an empty source. Not a use of the keys.
    pub(crate) fn bit_sources(&self, keys: &[&[u8]]) -> Result<BitSources<'s>, OpError> {
        let mut items = Vec::with_capacity(keys.len());
        for key in keys {
            items.push(self.find_string(key)?);
        }
        let total: usize = items.iter().flatten().map(|item| item.value_len()).sum();
        if total > SOURCES_BYTES_MAX.max(self.value_bytes_max) {
            return Err(OpError::BitSourcesTooLarge);
        }
        Ok(BitSources(items.iter().map(|it| it.map(Item::value).unwrap_or_default()).collect()))
    }

    /// The item of a key that a write reads. Returns an error if it is not a string.
    pub(crate) fn find_string(&self, key: &[u8]) -> Result<Option<&'s Item>, OpError> {
        match self.find(key) {
            Some(item) if !item.kind().is_string() => Err(OpError::WrongType),
            item => Ok(item),
        }
    }
}

impl BitSources<'_> {
    pub(crate) fn total_bytes(&self) -> usize {
        self.0.iter().map(|source| source.len()).sum()
    }

    /// Length of the result.
    pub(crate) fn length(&self) -> usize {
        self.0.iter().map(|source| source.len()).max().unwrap_or(0)
    }

    /// Appends the result to `output`. The cost of a source depends only on its own length.
    pub(crate) fn combine(mut self, level: Level, operator: BitOperator, output: &mut Vec<u8>) {
        let length = self.length();
        if length == 0 {
            return;
        }
        output.reserve_exact(length);
        let first = self.0.remove(0);
        let mut others = self.0;
        let mut combiner = Combiner::new(level, operator, others.len());
        for start in (0..length).step_by(BLOCK_BYTES) {
            let at = output.len();
            let end = length.min(start + BLOCK_BYTES);
            output.extend_from_slice(block_of(&first, start));
            output.resize(at + end - start, 0);
            others.retain(|source| source.len() > start);
            combiner.combine(&mut output[at..], others.iter().map(|it| block_of(it, start)));
        }
    }
}

fn block_of(source: &[u8], start: usize) -> &[u8] {
    &source[start.min(source.len())..source.len().min(start + BLOCK_BYTES)]
}

/// Combines one block of all sources.
struct Combiner {
    level: Level,
    operator: BitOperator,
    /// The number of sources after the first, including those that have ended.
    others_count: usize,
    /// For `One`, the bits that are set in several sources. Otherwise those of the sources after the first.
    mask: Vec<u8>,
    /// For `One`, the bits of a source that an earlier source has, too.
    repeated: Vec<u8>,
}

impl Combiner {
    fn new(level: Level, operator: BitOperator, others_count: usize) -> Self {
        Self { level, operator, others_count, mask: Vec::new(), repeated: Vec::new() }
    }

    /// `bits` starts as the block of the first source. `others` omits the sources that have ended.
    fn combine<'s>(&mut self, bits: &mut [u8], others: impl ExactSizeIterator<Item = &'s [u8]>) {
        let level = self.level;
        match self.operator {
            BitOperator::And if others.len() < self.others_count => bits.fill(0),
            BitOperator::And => {
                let mut length = bits.len();
                for source in others {
                    length = length.min(source.len());
                    merge(level, Gate::And, bits, source);
                }
                bits[length..].fill(0);
            }
            BitOperator::Or => others.for_each(|source| merge(level, Gate::Or, bits, source)),
            BitOperator::Xor => others.for_each(|source| merge(level, Gate::Xor, bits, source)),
            BitOperator::Not => {
                others.for_each(|source| merge(level, Gate::Or, bits, source));
                merge(level, Gate::Xor, bits, &[0xff; BLOCK_BYTES]);
            }
            // No command has such a step. Its result is the only source.
            BitOperator::Diff1 | BitOperator::AndOr if self.others_count == 0 => {}
            BitOperator::Diff => others.for_each(|it| merge(level, Gate::OnlyTarget, bits, it)),
            BitOperator::Diff1 => self.merge_union(Gate::OnlySource, bits, others),
            BitOperator::AndOr => self.merge_union(Gate::And, bits, others),
            BitOperator::One => {
                self.clear_mask(bits.len());
                for source in others {
                    source.clone_into(&mut self.repeated);
                    merge(level, Gate::And, &mut self.repeated, bits);
                    merge(level, Gate::Or, &mut self.mask, &self.repeated);
                    merge(level, Gate::Or, bits, source);
                }
                merge(level, Gate::OnlyTarget, bits, &self.mask);
            }
        }
    }

    fn merge_union<'s>(
        &mut self,
        gate: Gate,
        bits: &mut [u8],
        others: impl Iterator<Item = &'s [u8]>,
    ) {
        self.clear_mask(bits.len());
        others.for_each(|source| merge(self.level, Gate::Or, &mut self.mask, source));
        merge(self.level, gate, bits, &self.mask);
    }

    fn clear_mask(&mut self, length: usize) {
        self.mask.clear();
        self.mask.resize(length, 0);
    }
}

impl Writer<'_> {
    pub(crate) fn combine_bits(
        &mut self,
        operator: BitOperator,
        to: &[u8],
        sources: &[&[u8]],
    ) -> Outcome {
        // Like every write, it removes the expired items that it finds.
        for key in sources {
            let key_slot = self.find_key(key);
            self.string_at(key_slot)?;
        }
        let mut value = Vec::new();
        self.reader().bit_sources(sources)?.combine(Level::new(), operator, &mut value);
        let target = self.find_key(to);
        if value.is_empty() {
            self.remove(target);
        } else {
            let kind = ValueKind::Modified;
            self.put(target, NewEntry { kind, ..NewEntry::plain(&value, None) });
        }
        Ok(Reply::Int(value.len() as i64))
    }
}
