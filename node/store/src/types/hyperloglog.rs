//! Strings as HyperLogLogs: `PFADD`, `PFCOUNT` and `PFMERGE`, with the values and the counts of Redis.
//!
//! Writes use only integers. A count is a read, so unlike in Redis it is not cached in the value: that would
//! need a log entry.

mod estimate;
mod format;
mod kernels;

use self::estimate::{estimate, register_of};
use self::format::{DENSE_BYTES, Encoding, HyperLogLog, Registers, raise_dense};
use crate::table::item::{Item, ValueKind};
use crate::table::reader::Reader;
use crate::table::writer::{KeySlot, NewEntry, Outcome, Writer};
use crate::types::bitmap::SOURCES_BYTES_MAX;
use crate::{OpError, Reply};

/// Cost of processing all registers of one value, in the unit of [`crate::Write::work_bytes`].
pub(crate) const REGISTERS_WORK_BYTES: usize = 2 * DENSE_BYTES;

/// Cost of adding to a HyperLogLog of this length, in the unit of [`crate::Write::work_bytes`]. A dense value is
/// changed in place, a sparse one is decoded and encoded.
#[must_use]
pub const fn hyperloglog_add_work_bytes(value_bytes: usize) -> usize {
    if value_bytes == DENSE_BYTES { 0 } else { 2048 + 8 * value_bytes }
}

/// The union of several values.
struct Union {
    registers: Registers,
    /// Dense if one of the values is.
    encoding: Encoding,
    work_bytes: usize,
}

impl Union {
    fn new() -> Self {
        Self { registers: Registers::new(), encoding: Encoding::Sparse, work_bytes: 0 }
    }

    fn add(&mut self, value: Option<&[u8]>) -> Result<(), OpError> {
        let Some(value) = value else { return Ok(()) };
        let source = HyperLogLog::parse(value)?;
        self.encoding = self.encoding.max(source.encoding());
        self.registers.merge(source)?;
        // A short request can name a value many times, and is executed without interruption.
        self.work_bytes += value.len();
        if self.work_bytes > SOURCES_BYTES_MAX {
            return Err(OpError::TooManyHyperLogLogs);
        }
        Ok(())
    }

    /// The value that replaces `before`.
    fn encode(&self, before: Option<&[u8]>) -> Result<Vec<u8>, OpError> {
        Ok(self.registers.encode(parse_or_empty(before)?, self.encoding))
    }
}

fn parse_or_empty(value: Option<&[u8]>) -> Result<HyperLogLog<'_>, OpError> {
    value.map_or(Ok(HyperLogLog::EMPTY), HyperLogLog::parse)
}

impl Writer<'_> {
    pub(crate) fn add_to_hyperloglog(&mut self, key: &[u8], elements: &[&[u8]]) -> Outcome {
        let key_slot = self.find_key(key);
        let (at, value) = (self.string_at(key_slot)?, self.string_value(key_slot)?);
        let before = parse_or_empty(value.as_deref())?;
        let mut updates = elements.iter().map(|element| register_of(element)).peekable();
        if let (Some(at), Encoding::Dense) = (at, before.encoding()) {
            while updates.next_if(|it| it.rank <= before.dense_rank(it.index)).is_some() {}
            let has_change = updates.peek().is_some();
            if has_change {
                self.modify(key_slot, at, |item| raise_dense(item.value_mut(), updates));
            }
            return Ok(Reply::Int(has_change.into()));
        }
        let mut registers = Registers::new();
        registers.merge(before)?;
        let raised_count = updates.filter(|&update| registers.raise(update)).count();
        let has_change = raised_count > 0 || at.is_none();
        if has_change {
            self.put_hyperloglog(key_slot, &registers.encode(before, Encoding::Sparse))?;
        }
        Ok(Reply::Int(has_change.into()))
    }

    pub(crate) fn merge_hyperloglogs(&mut self, to: &[u8], sources: &[&[u8]]) -> Outcome {
        let mut union = Union::new();
        for key in std::iter::once(&to).chain(sources) {
            let key_slot = self.find_key(key);
            union.add(self.string_value(key_slot)?.as_deref())?;
        }
        let target = self.find_key(to);
        let value = union.encode(self.string_value(target)?.as_deref())?;
        self.put_hyperloglog(target, &value).map(|()| Reply::Ok)
    }

    /// Keeps the deadline and the tags.
    fn put_hyperloglog(&mut self, key_slot: KeySlot<'_>, value: &[u8]) -> Result<(), OpError> {
        if value.len() > self.value_bytes_max {
            return Err(OpError::TooLong);
        }
        let kind = ValueKind::Modified;
        match key_slot.value_at {
            Some(at) => self.modify(key_slot, at, |item| item.set_value(value, kind)),
            None => self.put(key_slot, NewEntry { kind, ..NewEntry::plain(value, None) }),
        }
        Ok(())
    }
}

impl<'s> Reader<'s> {
    /// The value that `PFMERGE` would write. Not a use of the keys.
    pub(crate) fn merged_hyperloglog(
        &self,
        to: &[u8],
        sources: &[&[u8]],
    ) -> Result<Vec<u8>, OpError> {
        let before = self.find_string(to)?.map(Item::value);
        let mut union = Union::new();
        union.add(before.as_deref())?;
        for key in sources {
            union.add(self.find_string(key)?.map(Item::value).as_deref())?;
        }
        let value = union.encode(before.as_deref())?;
        if value.len() > self.value_bytes_max { Err(OpError::TooLong) } else { Ok(value) }
    }

    pub(crate) fn count_distinct(&self, keys: &[&[u8]]) -> Reply<'s> {
        if let [key] = keys {
            return self.with_string(key, |value| {
                value.map_or(Ok(0), count_one).map_or_else(Reply::Error, Reply::Int)
            });
        }
        let mut union = Union::new();
        for key in keys {
            let add =
                |value: Option<&[u8]>| union.add(value).map_or_else(Reply::Error, |()| Reply::Ok);
            if let error @ Reply::Error(_) = self.with_string(key, add) {
                return error;
            }
        }
        Reply::Int(estimate(&union.registers.histogram()))
    }
}

fn count_one(value: &[u8]) -> Result<i64, OpError> {
    let hyperloglog = HyperLogLog::parse(value)?;
    if let Some(count) = hyperloglog.cached_count() {
        return Ok(count);
    }
    Ok(estimate(&hyperloglog.histogram()?))
}
