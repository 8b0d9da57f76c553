//! Bloom filters: a value type that grows by layers.
//!
//! ```text
//! value   expansion u16, error_bits u8, layers u8, layer+
//! layer   capacity u64, items u64, bytes u64, bits
//! ```
//! A layer holds `capacity` items. The next item creates another layer, which is `expansion` times as large
//! and has half the error rate. So the error rate of all layers together stays within the requested one.
//! Items are never removed and a set bit stays set: an added item is found as long as the filter exists.
//!
//! All computations use integers and a fixed hash function: replicas build the same bits from the same log on
//! any machine.

use xxhash_rust::xxh3::xxh3_128;

use crate::log::write_codec::logged;
use crate::table::item::{Item, ValueKind};
use crate::table::long_value::View;
use crate::table::reader::Reader;
use crate::table::slot_table::EntryRef;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::{CorruptEntry, OpError, Reply};

logged! {
    /// Layout of a Bloom filter. RedisBloom, `BF.RESERVE`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct FilterLayout {
        /// Number of items in the first layer: `[1, 2^30]`.
        pub capacity: u32,
        /// The false positive rate over all layers is at most 1 in 2^`error_bits`: `[1, 40]`.
        pub error_bits: u8,
        /// Capacity of each further layer relative to the previous one; 0: no further layers.
        pub expansion: u16,
    } where FilterLayout::check
}

logged! {
    /// Number of items in a filter command.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum FilterArity {
        /// One item and one reply.
        One = 0,
        /// Several items and one reply for each.
        Many = 1,
    }
}

/// Fields of `BF.INFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterField {
    /// Total capacity of all layers, in items.
    Capacity,
    /// Size in bytes.
    Size,
    /// Number of layers.
    Filters,
    /// Number of added items.
    Items,
    /// Growth factor of the next layer; `Nil` if there is none.
    Expansion,
}

/// Maximum number of layers of a filter: a lookup checks each of them. RedisBloom has the same limit.
const LAYERS_MAX: usize = 32;
const HEADER_BYTES: usize = 4;
const LAYER_HEADER_BYTES: usize = 24;
const LAYERS_COUNT_OFFSET: usize = 3;
/// Bits per item and per halving of the error rate: 1 / ln 2, rounded up.
const BITS_PER_HALVING: (u128, u128) = (1443, 1000);

impl FilterLayout {
    /// Maximum of `error_bits`.
    pub const ERROR_BITS_MAX: u8 = 40;
    /// Maximum of `capacity`.
    pub const CAPACITY_MAX: u32 = 1 << 30;

    /// Layout of a filter that `BF.ADD` creates: 100 items, an error rate of 1 %, each layer twice as large
    /// as the one before. Same as RedisBloom.
    pub const DEFAULT: Self = Self { capacity: 100, error_bits: 7, expansion: 2 };

    fn check(&self) -> Result<(), CorruptEntry> {
        let is_valid = (1..=Self::CAPACITY_MAX).contains(&self.capacity)
            && (1..=Self::ERROR_BITS_MAX).contains(&self.error_bits);
        if is_valid { Ok(()) } else { Err(CorruptEntry("invalid filter layout")) }
    }
}

/// Read access to a filter.
#[derive(Clone, Copy)]
pub(crate) struct BloomFilter<'a> {
    expansion: u16,
    error_bits: u8,
    layers_count: usize,
    value: View<'a>,
}

#[derive(Clone, Copy)]
struct Layer {
    capacity: u64,
    items: u64,
    /// Number of bits that each item sets.
    hashes_count: u32,
    /// Position of the bit array in the value.
    offset: usize,
    bytes: usize,
}

impl<'a> BloomFilter<'a> {
    /// Returns `None` if the value is not a valid filter.
    pub(crate) fn parse(value: &'a [u8]) -> Option<Self> {
        let filter = Self::new(View::Whole(value));
        let mut layers_read = 0;
        let mut bytes_read = HEADER_BYTES;
        for layer in filter.layers() {
            let is_valid = layer.bytes > 0 && layer.capacity > 0 && layer.items <= layer.capacity;
            layers_read += usize::from(is_valid);
            bytes_read += LAYER_HEADER_BYTES + layer.bytes;
        }
        let is_valid = (1..=FilterLayout::ERROR_BITS_MAX).contains(&filter.error_bits)
            && (1..=LAYERS_MAX).contains(&filter.layers_count)
            && (layers_read, bytes_read) == (filter.layers_count, value.len());
        is_valid.then_some(filter)
    }

    fn new(value: View<'a>) -> Self {
        let [low, high, error_bits, layers_count] = value.array::<HEADER_BYTES>(0);
        let expansion = u16::from_le_bytes([low, high]);
        Self { expansion, error_bits, layers_count: layers_count.into(), value }
    }

    /// Returns true if the item may have been added. There are no false negatives.
    fn contains(self, hash: ItemHash) -> bool {
        let is_set = |(offset, mask)| self.value.byte(offset) & mask != 0;
        self.layers().any(|layer| layer.bits_of(hash).all(is_set))
    }

    pub(crate) fn info_field(self, field: FilterField) -> Reply<'static> {
        let number = |number: u64| Reply::Int(i64::try_from(number).unwrap_or(i64::MAX));
        match field {
            FilterField::Capacity => {
                number(self.layers().fold(0, |sum, it| sum.saturating_add(it.capacity)))
            }
            FilterField::Size => number(self.value.len() as u64),
            FilterField::Filters => number(self.layers_count as u64),
            FilterField::Items => {
                number(self.layers().fold(0, |sum, it| sum.saturating_add(it.items)))
            }
            FilterField::Expansion if self.expansion == 0 => Reply::Nil,
            FilterField::Expansion => number(self.expansion.into()),
        }
    }

    /// Names and order as in RedisBloom.
    pub(crate) fn info(self) -> Reply<'static> {
        let fields = [
            ("Capacity", FilterField::Capacity),
            ("Size", FilterField::Size),
            ("Number of filters", FilterField::Filters),
            ("Number of items inserted", FilterField::Items),
            ("Expansion rate", FilterField::Expansion),
        ];
        Reply::Map(fields.map(|(name, field)| (name, self.info_field(field))).into())
    }

    /// The layers in order, up to the first truncated one.
    fn layers(self) -> impl Iterator<Item = Layer> {
        let mut end = HEADER_BYTES;
        let numbers = 0..self.layers_count;
        numbers.map_while(move |number| {
            let head = self.value.array::<LAYER_HEADER_BYTES>(end);
            let (fields, _) = head.as_chunks::<8>();
            let [capacity, items, bytes] = [0, 1, 2].map(|at| u64::from_le_bytes(fields[at]));
            let offset = end + LAYER_HEADER_BYTES;
            let bytes = usize::try_from(bytes).ok()?;
            end = offset.checked_add(bytes).filter(|&end| end <= self.value.len())?;
            let hashes = hashes_count(self.expansion, self.error_bits, number);
            Some(Layer { capacity, items, hashes_count: hashes, offset, bytes })
        })
    }

    fn last_layer(self) -> Layer {
        self.layers().last().expect("a filter has at least one layer")
    }

    /// Capacity and size of the next layer, or an error if the filter cannot grow.
    fn next_layer(self) -> Result<(u64, usize), OpError> {
        if self.expansion == 0 {
            return Err(OpError::FilterFull);
        }
        if self.layers_count == LAYERS_MAX {
            return Err(OpError::FilterTooLarge);
        }
        let capacity = self.last_layer().capacity.saturating_mul(self.expansion.into());
        let bytes =
            layer_bytes(capacity, hashes_count(self.expansion, self.error_bits, self.layers_count));
        Ok((capacity, bytes.ok_or(OpError::FilterTooLarge)?))
    }
}

impl Layer {
    /// The bits of an item: for each one the offset of its byte in the value, and its mask.
    fn bits_of(self, hash: ItemHash) -> impl Iterator<Item = (usize, u8)> {
        let positions = hash.bit_positions(self.hashes_count, self.bytes);
        positions.map(move |position| (self.offset + position / 8, 1 << (position % 8)))
    }
}

/// Two hashes from which all bit positions are derived: Kirsch and Mitzenmacher, "Less Hashing, Same
/// Performance", with the third term of their section 5, without which many positions would repeat.
#[derive(Clone, Copy)]
struct ItemHash(u64, u64);

impl ItemHash {
    fn new(item: &[u8]) -> Self {
        let hash = xxh3_128(item);
        Self(hash as u64, (hash >> 64) as u64)
    }

    /// Bit positions in a bit array of this many bytes.
    fn bit_positions(self, count: u32, bytes: usize) -> impl Iterator<Item = usize> {
        let Self(mut at, mut step) = self;
        let bits = bytes as u128 * 8;
        (0..count).map(move |number| {
            let position = ((u128::from(at) * bits) >> 64) as usize;
            at = at.wrapping_add(step);
            step = step.wrapping_add(number.into());
            position
        })
    }
}

/// Number of bits that an item sets in a layer. The first layer of a growing filter has half the error rate
/// of the filter, and each further layer half of the previous one: the sum stays below the limit.
fn hashes_count(expansion: u16, error_bits: u8, layer: usize) -> u32 {
    let halvings = if expansion == 0 { 0 } else { 1 + layer as u32 };
    u32::from(error_bits) + halvings
}

/// Size of the bit array for this many items, in bytes. `None` if it is not addressable.
fn layer_bytes(capacity: u64, hashes: u32) -> Option<usize> {
    let (numerator, denominator) = BITS_PER_HALVING;
    let bits = u128::from(capacity) * u128::from(hashes) * numerator;
    usize::try_from(bits.div_ceil(denominator * 8)).ok()
}

fn encode_layer_header(capacity: u64, bytes: usize) -> [u8; LAYER_HEADER_BYTES] {
    let mut head = [0; LAYER_HEADER_BYTES];
    head[..8].copy_from_slice(&capacity.to_le_bytes());
    head[16..].copy_from_slice(&(bytes as u64).to_le_bytes());
    head
}

impl Writer<'_> {
    pub(crate) fn reserve_filter(&mut self, key: &[u8], layout: FilterLayout) -> Outcome {
        let key_slot = self.find_key(key);
        match key_slot.value_at.map(|at| self.table.item(at).kind()) {
            Some(ValueKind::Filter) => return Err(OpError::FilterExists),
            Some(_) => return Err(OpError::WrongType),
            None => {}
        }
        let hashes = hashes_count(layout.expansion, layout.error_bits, 0);
        let bytes = layer_bytes(layout.capacity.into(), hashes);
        let bytes = bytes.ok_or(OpError::FilterTooLarge)?;
        self.check_filter_size(HEADER_BYTES, bytes)?;
        let [low, high] = layout.expansion.to_le_bytes();
        let mut value = vec![low, high, layout.error_bits, 1];
        value.extend(encode_layer_header(layout.capacity.into(), bytes));
        value.resize(value.len() + bytes, 0);
        let (deadline, entry_meta) = (None, crate::table::entry_meta::EntryMeta::NONE);
        self.put(
            key_slot,
            NewEntry { value: &value, deadline, kind: ValueKind::Filter, meta: entry_meta },
        );
        Ok(Reply::Ok)
    }

    /// Stops at the first item that does not fit; the items before it stay added. Same as RedisBloom.
    pub(crate) fn add_to_filter(
        &mut self,
        key: &[u8],
        items: &[&[u8]],
        arity: FilterArity,
        new_layout: Option<FilterLayout>,
    ) -> Outcome {
        if self.find_key(key).value_at.is_none() {
            self.reserve_filter(key, new_layout.ok_or(OpError::NoFilter)?)?;
        }
        let key_slot = self.find_key(key);
        let at = key_slot.value_at.expect("existed before or was created above");
        if self.table.item(at).kind() != ValueKind::Filter {
            return Err(OpError::WrongType);
        }
        let mut results = Vec::with_capacity(items.len());
        for item in items {
            let result = self.add_item(at, item);
            results.push(result.map_or_else(Reply::Error, Reply::Bool));
            if result.is_err() {
                break;
            }
        }
        if results.contains(&Reply::Bool(true)) {
            self.modify(key_slot, at, |_| {});
        }
        match arity {
            FilterArity::One => Ok(results.pop().unwrap_or(Reply::Bool(false))),
            FilterArity::Many => Ok(Reply::Tuple(results)),
        }
    }

    /// Returns true if the item was new.
    fn add_item(&mut self, at: EntryRef, item: &[u8]) -> Result<bool, OpError> {
        let hash = ItemHash::new(item);
        let filter = filter_of(self.table.item(at));
        if filter.contains(hash) {
            return Ok(false);
        }
        let last = filter.last_layer();
        if last.items >= last.capacity {
            let (capacity, bytes) = filter.next_layer()?;
            let end = filter.value.len();
            let layers_count = filter.layers_count as u8 + 1;
            self.check_filter_size(end, bytes)?;
            self.table.modify(at, |stored| {
                stored.write_bytes(end + LAYER_HEADER_BYTES + bytes, &[]);
                stored.write_bytes(end, &encode_layer_header(capacity, bytes));
                stored.write_bytes(LAYERS_COUNT_OFFSET, &[layers_count]);
            });
        }
        let last = filter_of(self.table.item(at)).last_layer();
        self.table.modify(at, |stored| {
            let items_offset = last.offset - LAYER_HEADER_BYTES + size_of::<u64>();
            stored.write_bytes(items_offset, &(last.items + 1).to_le_bytes());
            for (offset, mask) in last.bits_of(hash) {
                stored.write_bytes(offset, &[stored.view().byte(offset) | mask]);
            }
        });
        Ok(true)
    }

    fn check_filter_size(&self, before: usize, bytes: usize) -> Result<(), OpError> {
        let length = before.checked_add(LAYER_HEADER_BYTES).and_then(|sum| sum.checked_add(bytes));
        let fits = length.is_some_and(|length| length <= self.value_bytes_max);
        if fits { Ok(()) } else { Err(OpError::FilterTooLarge) }
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn filter_contains(
        &self,
        key: &[u8],
        items: &[&[u8]],
        arity: FilterArity,
    ) -> Reply<'s> {
        let item = self.find_and_touch(key).filter(|item| item.kind() == ValueKind::Filter);
        let filter = item.map(filter_of);
        let mut results = items.iter().map(|item| {
            Reply::Bool(filter.is_some_and(|filter| filter.contains(ItemHash::new(item))))
        });
        match arity {
            FilterArity::One => results.next().unwrap_or(Reply::Bool(false)),
            FilterArity::Many => Reply::Tuple(results.collect()),
        }
    }

    pub(crate) fn filter_count(&self, key: &[u8]) -> Reply<'s> {
        match self.find_and_touch(key) {
            None => Reply::Int(0),
            Some(item) if item.kind() != ValueKind::Filter => Reply::Error(OpError::WrongType),
            Some(item) => filter_of(item).info_field(FilterField::Items),
        }
    }

    pub(crate) fn filter_info(&self, key: &[u8], field: Option<FilterField>) -> Reply<'s> {
        match (self.find(key), field) {
            (None, _) => Reply::Error(OpError::NoFilter),
            (Some(item), _) if item.kind() != ValueKind::Filter => Reply::Error(OpError::WrongType),
            (Some(item), None) => filter_of(item).info(),
            (Some(item), Some(field)) => Reply::Tuple(vec![filter_of(item).info_field(field)]),
        }
    }
}

/// The filter in an item of that kind. Filters are validated when they are stored.
pub(crate) fn filter_of(item: &Item) -> BloomFilter<'_> {
    BloomFilter::new(item.view())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_of_an_item_are_distinct_and_within_the_filter() {
        for number in 0..100_u32 {
            let hash = ItemHash::new(&number.to_le_bytes());
            let mut positions: Vec<_> = hash.bit_positions(30, 12_500).collect();
            assert!(positions.iter().all(|&position| position < 100_000));
            positions.sort_unstable();
            positions.dedup();
            assert!(positions.len() >= 28, "{number}: {}", positions.len());
        }
    }

    #[test]
    fn truncated_and_inconsistent_filters_are_rejected() {
        let mut value = vec![2, 0, 7, 1];
        value.extend(encode_layer_header(10, 3));
        value.extend([0; 3]);
        assert!(BloomFilter::parse(&value).is_some());
        for len in 0..value.len() {
            assert!(BloomFilter::parse(&value[..len]).is_none(), "{len}");
        }
        for (at, byte) in [(2, 0), (2, 41), (3, 0), (3, 2), (3, 33), (12, 11), (20, 0), (20, 4)] {
            let mut invalid = value.clone();
            invalid[at] = byte;
            assert!(BloomFilter::parse(&invalid).is_none(), "{byte} at {at}");
        }
    }
}
