//! Execution of reads. The formats of the replies are those of Redis 7.0.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use scatterhoard_ring::{Slot, SlotRange};

use crate::access::pseudo_random;
use crate::collection::Collection;
use crate::item::{Item, ValueKind};
use crate::key_hash::KeyHash;
use crate::limits::Limits;
use crate::lookup::Lookup;
use crate::number::parse_integer;
use crate::pending;
use crate::slot_table::SlotTable;
use crate::types::bitmap;
use crate::types::bloom::filter_of;
use crate::types::string::conditional::digest_reply;
use crate::{
    FilterArity, FilterField, LookupMode, OpError, Overlay, Read, Reply, Store, Tag, TtlForm,
    UnixMillis, ValueType,
};

/// Redis stores strings up to this length together with their header (`embstr`).
const EMBEDDED_BYTES_MAX: usize = 44;
/// A pointer to the item and one byte of its hash.
const TABLE_BYTES_PER_ENTRY: usize = 9;

impl Store {
    /// Executes a read on one slot of this store at this time. The reply borrows the values.
    ///
    /// A read that uses a value records the use, for eviction. Only the leader serves reads, so only its
    /// access statistics matter.
    #[must_use]
    pub fn read(&self, slot: Slot, read: &Read<'_>, now: UnixMillis) -> Reply<'_> {
        self.reader(Tables::Slot(self.slot_table(slot)), now).read(read)
    }

    /// As [`Self::read`], for keys in any slots of this store.
    #[must_use]
    pub fn read_across_slots(&self, read: &Read<'_>, now: UnixMillis) -> Reply<'_> {
        self.reader(Tables::Store(self), now).read(read)
    }

    pub(crate) fn reader<'s>(&'s self, tables: Tables<'s>, now: UnixMillis) -> Reader<'s> {
        let draws_count = Some(&self.draws_count);
        let Self { seed, value_bytes_max, .. } = *self;
        Reader { tables, seed, now, value_bytes_max, limits: Limits::Raised, draws_count }
    }

    /// The type of a key of this store, if it exists. Not a use of the key.
    #[must_use]
    pub fn value_type(&self, key: &[u8], now: UnixMillis) -> Option<ValueType> {
        self.reader(Tables::Store(self), now).value_type(key)
    }

    /// Returns the state of a key and its load lease. The caller uses it to decide whether to log a
    /// [`crate::Write::AcquireLease`] or to wait. Records a use of the value.
    #[must_use]
    pub fn lookup(&self, slot: Slot, key: &[u8], now: UnixMillis) -> Lookup<'_> {
        let table = self.slot_table(slot);
        self.reader(Tables::Slot(table), now).find_and_touch(key);
        let at = table.locate(KeyHash::new(key, self.seed), key);
        table.lookup(at, key, now)
    }

    /// Returns the conditions that change a value without a write of its key: the next deadline of the key or of a
    /// field, and its tags. Both are empty if the key does not exist.
    #[must_use]
    pub fn deadline_and_tags(
        &self,
        slot: Slot,
        key: &[u8],
        now: UnixMillis,
    ) -> (Option<UnixMillis>, Vec<Tag>) {
        let table = self.slot_table(slot);
        let item = table.find(KeyHash::new(key, self.seed), key);
        let item = item.filter(|item| table.is_live(item, now));
        let deadline =
            item.and_then(|it| it.deadline().into_iter().chain(it.next_field_deadline(now)).min());
        (deadline, item.map_or_else(Vec::new, |it| it.meta().tags().collect()))
    }
}

/// The tables in which a read finds its keys.
#[derive(Clone, Copy)]
pub(crate) enum Tables<'s> {
    /// All keys are in this slot.
    Slot(&'s SlotTable),
    /// Copies of all keys that the read needs.
    Detached(&'s SlotTable),
    Store(&'s Store),
    Overlay(&'s Overlay, &'s Store),
}

pub(crate) struct Reader<'s> {
    pub(crate) tables: Tables<'s>,
    pub(crate) value_bytes_max: usize,
    pub(crate) limits: Limits,
    pub(crate) seed: u64,
    pub(crate) now: UnixMillis,
    /// `None` inside a write, which must be deterministic.
    pub(crate) draws_count: Option<&'s AtomicU64>,
}

impl<'s> Reader<'s> {
    /// A number that differs for each read of a client.
    pub(crate) fn random_seed(&self) -> u64 {
        let number = self.draws_count.map_or(0, |count| count.fetch_add(1, Ordering::Relaxed));
        KeyHash::new(&number.to_le_bytes(), self.seed ^ self.now.millis()).0
    }

    pub(crate) fn value_type(&self, key: &[u8]) -> Option<ValueType> {
        self.find(key).map(|item| item.kind().value_type())
    }

    #[expect(clippy::too_many_lines, reason = "one short arm per command")]
    pub(crate) fn read(&self, read: &Read<'_>) -> Reply<'s> {
        match read {
            Read::Get { key } => self.value(key),
            Read::GetMany { keys } => {
                // As in Redis, `MGET` returns `Nil` for a value that is not a string.
                let value = |key: &&[u8]| match self.value(key) {
                    Reply::Error(_) => Reply::Nil,
                    value => value,
                };
                Reply::Array(keys.iter().map(value).collect())
            }
            Read::Length { key } => {
                self.with_string(key, |value| count_reply(value.map_or(0, <[u8]>::len)))
            }
            Read::GetRange { key, first, last } => self.with_string(key, |value| {
                let value = value.unwrap_or_default();
                Reply::Bulk(Cow::Borrowed(&value[clip_range(value.len(), *first, *last)]))
            }),
            Read::Digest { key } => self.with_string(key, digest_reply),
            Read::Dump { key } => self.dump(key),
            Read::Lcs { keys, form } => self.lcs(*keys, *form, self.value_bytes_max),
            Read::GetBit { key, offset } => self.get_bit(key, *offset, self.value_bytes_max),
            Read::GetFields { key, fields } => self.get_fields(key, fields, self.value_bytes_max),
            Read::CountBits { key, range } => self.with_string(key, |it| bitmap::count(it, *range)),
            Read::FindBit { key, bit, range } => {
                self.with_string(key, |it| bitmap::position(it, *bit, *range))
            }
            Read::CountDistinct { keys } => self.count_distinct(keys),
            Read::Exists { keys } => {
                count_reply(keys.iter().filter_map(|key| self.find(key)).count())
            }
            Read::Touch { keys } => {
                count_reply(keys.iter().filter_map(|key| self.find_and_touch(key)).count())
            }
            Read::Type { key } => {
                Reply::Status(self.value_type(key).map_or("none", ValueType::name))
            }
            Read::Deadline { key, form } => self.deadline(key, *form),
            Read::Encoding { key } => self.with_item(key, |item| {
                Reply::Bulk(Cow::Borrowed(encoding(item, self.seed).as_bytes()))
            }),
            Read::IdleTime { key } => {
                self.with_item(key, |item| Reply::Int(item.access().idle_secs(self.now) as i64))
            }
            Read::Frequency { key } => {
                self.with_item(key, |item| Reply::Int(i64::from(item.access().frequency(self.now))))
            }
            Read::RefCount { key } => self.with_item(key, |_| Reply::Int(1)),
            Read::MemoryUsage { key } => {
                self.with_item(key, |item| count_reply(item.bytes() + TABLE_BYTES_PER_ENTRY))
            }
            Read::Collection { key, op } => {
                self.read_collection(key, op).unwrap_or_else(Reply::Error)
            }
            Read::MultiKey(op) => self.read_multi_key(op).unwrap_or_else(Reply::Error),
            Read::Lookup { key, mode } => self.lookup(key, *mode),
            Read::FilterContains { key, items, arity } => self.filter_contains(key, items, *arity),
            Read::FilterInfo { key, field } => self.filter_info(key, *field),
            Read::Pending { bucket, query } => Reply::Bulk(Cow::Owned(pending::answer(
                self.table(bucket).pending(),
                bucket,
                query,
                self.now,
            ))),
        }
    }

    /// Returns true if every key may be looked up.
    pub(crate) fn has_all_slots(&self) -> bool {
        match self.tables {
            Tables::Slot(_) => false,
            Tables::Detached(_) => true,
            Tables::Store(store) | Tables::Overlay(_, store) => store.range == SlotRange::ALL,
        }
    }

    fn table(&self, key: &[u8]) -> &'s SlotTable {
        crate::visits::add(1);
        let in_store = |store: &'s Store| store.slot_table(Slot::for_key(key));
        match self.tables {
            Tables::Slot(table) | Tables::Detached(table) => table,
            Tables::Store(store) => in_store(store),
            Tables::Overlay(overlay, store) => {
                overlay.table_of(key).unwrap_or_else(|| in_store(store))
            }
        }
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<&'s Item> {
        let table = self.table(key);
        let item = table.find(KeyHash::new(key, self.seed), key)?;
        table.is_visible(item, self.now).then_some(item)
    }

    pub(crate) fn find_and_touch(&self, key: &[u8]) -> Option<&'s Item> {
        let hash = KeyHash::new(key, self.seed);
        let table = self.table(key);
        let item = table.find(hash, key)?;
        if !table.is_visible(item, self.now) {
            return None;
        }
        item.set_access(item.access().touched(self.now, pseudo_random(hash.0, self.now)));
        Some(item)
    }

    fn value(&self, key: &[u8]) -> Reply<'s> {
        self.with_string(key, |value| value.map_or(Reply::Nil, |it| Reply::Bulk(Cow::Borrowed(it))))
    }

    /// Builds a reply from a string value, or from `None` if the key does not exist.
    pub(crate) fn with_string(
        &self,
        key: &[u8],
        to_reply: impl FnOnce(Option<&'s [u8]>) -> Reply<'s>,
    ) -> Reply<'s> {
        match self.find_and_touch(key) {
            Some(item) if !item.kind().is_string() => Reply::Error(OpError::WrongType),
            item => to_reply(item.map(Item::value)),
        }
    }

    fn lookup(&self, key: &[u8], mode: LookupMode) -> Reply<'s> {
        self.find_and_touch(key);
        let table = self.table(key);
        let at = table.locate(KeyHash::new(key, self.seed), key);
        let reply = |mode| table.lookup(at, key, self.now).reply(mode);
        let missed = || Lookup::Missing.reply(LookupMode::Peek);
        reply(mode).or_else(missed).expect("the mode Peek always has a reply")
    }

    fn filter_contains(&self, key: &[u8], items: &[&[u8]], arity: FilterArity) -> Reply<'s> {
        let item = self.find_and_touch(key).filter(|item| item.kind() == ValueKind::Filter);
        let filter = item.map(filter_of);
        let mut results = items
            .iter()
            .map(|item| Reply::Bool(filter.is_some_and(|filter| filter.contains(item))));
        match arity {
            FilterArity::One => results.next().unwrap_or(Reply::Bool(false)),
            FilterArity::Many => Reply::Tuple(results.collect()),
        }
    }

    fn filter_info(&self, key: &[u8], field: Option<FilterField>) -> Reply<'s> {
        match (self.find(key), field) {
            (None, _) => Reply::Error(OpError::NoFilter),
            (Some(item), _) if item.kind() != ValueKind::Filter => Reply::Error(OpError::WrongType),
            (Some(item), None) => filter_of(item).info(),
            (Some(item), Some(field)) => Reply::Tuple(vec![filter_of(item).info_field(field)]),
        }
    }

    fn with_item(&self, key: &[u8], to_reply: impl FnOnce(&'s Item) -> Reply<'s>) -> Reply<'s> {
        self.find(key).map_or(Reply::Nil, to_reply)
    }

    fn deadline(&self, key: &[u8], form: TtlForm) -> Reply<'s> {
        let Some(item) = self.find(key) else {
            return Reply::Int(-2);
        };
        let Some(deadline) = item.deadline() else {
            return Reply::Int(-1);
        };
        let millis = match form {
            TtlForm::SecondsLeft | TtlForm::MillisLeft => deadline.millis() - self.now.millis(),
            TtlForm::AtSecond | TtlForm::AtMilli => deadline.millis(),
        };
        Reply::Int(match form {
            TtlForm::SecondsLeft | TtlForm::AtSecond => ((millis + 500) / 1000) as i64,
            TtlForm::MillisLeft | TtlForm::AtMilli => millis as i64,
        })
    }
}

fn count_reply(number: usize) -> Reply<'static> {
    Reply::Int(i64::try_from(number).expect("memory is smaller than 2^63 bytes"))
}

fn encoding(item: &Item, seed: u64) -> &'static str {
    match item.kind() {
        kind if kind.is_collection() => Collection::new(item, seed).encoding(),
        ValueKind::Plain if parse_integer(item.value()).is_some() => "int",
        ValueKind::Plain if item.value_len() <= EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    }
}

/// Range with both ends included; negative positions count from the end; the range is clipped to the value.
/// Redis, `getrangeCommand`.
fn clip_range(length: usize, first: i64, last: i64) -> Range<usize> {
    if first < 0 && last < 0 && first > last {
        return 0..0;
    }
    let index = |position: i64| {
        if position >= 0 {
            return usize::try_from(position).unwrap_or(usize::MAX);
        }
        let from_end = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
        length.saturating_sub(from_end)
    };
    let (first, end) = (index(first), index(last).saturating_add(1).min(length));
    if first < end { first..end } else { 0..0 }
}
