//! Strings. The formats of the replies and the order of checks are those of Redis 7.0.

pub(crate) mod conditional;
pub(crate) mod increment;
pub(crate) mod lcs;

use std::borrow::Cow;
use std::ops::Range;

use self::conditional::has_digest;
use crate::collection::replies::integer;
use crate::table::item::{Item, ValueKind};
use crate::table::long_value::View;
use crate::table::reader::Reader;
use crate::table::writer::{KeySlot, NewEntry, Outcome, Writer};
use crate::text::number::parse_integer;
use crate::{Expiry, LongDouble, OpError, Reply, SetCondition, SetReply};

/// The length of the lowest integer.
const INTEGER_BYTES_MAX: usize = 20;

impl Writer<'_> {
    pub(crate) fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry: Expiry,
        when: SetCondition<'_>,
        reply_kind: SetReply,
    ) -> Outcome {
        let key_slot = self.find_key(key);
        let deadline = self.deadline_after(key_slot, expiry)?;
        let is_met = self.is_condition_met(key_slot, when)?;
        let reply = self.set_reply(key_slot, is_met, reply_kind)?;
        if is_met {
            self.put(key_slot, NewEntry::plain(value, deadline));
        }
        Ok(reply)
    }

    /// The value of a key. Returns an error if it is not a string.
    pub(crate) fn string_value(
        &self,
        key_slot: KeySlot<'_>,
    ) -> Result<Option<Cow<'_, [u8]>>, OpError> {
        Ok(self.string_at(key_slot)?.map(|at| self.table.item(at).value()))
    }

    /// The reply to a set of this key. Must be called before the set.
    pub(crate) fn set_reply(&self, key_slot: KeySlot<'_>, is_met: bool, kind: SetReply) -> Outcome {
        Ok(match kind {
            SetReply::Done if is_met => Reply::Ok,
            SetReply::Version if is_met => {
                Reply::Int(i64::try_from(self.version).unwrap_or(i64::MAX))
            }
            SetReply::Done | SetReply::Version => Reply::Nil,
            SetReply::OldValue => self.value_reply(key_slot)?,
            SetReply::Count => Reply::Int(i64::from(is_met)),
        })
    }

    pub(crate) fn is_condition_met(
        &self,
        key_slot: KeySlot<'_>,
        when: SetCondition<'_>,
    ) -> Result<bool, OpError> {
        let current = || self.string_value(key_slot);
        // The lengths spare most expansions.
        let equals = |value: &[u8]| {
            let item = self.string_at(key_slot)?.map(|at| self.table.item(at));
            let is_equal =
                item.is_some_and(|it| it.value_len() == value.len() && it.value() == value);
            Ok::<_, OpError>(is_equal)
        };
        Ok(match when {
            SetCondition::Always => true,
            SetCondition::Absent => key_slot.value_at.is_none(),
            SetCondition::Present => key_slot.value_at.is_some(),
            SetCondition::Equal(value) => equals(value)?,
            SetCondition::NotEqual(value) => !equals(value)?,
            SetCondition::DigestEqual(digest) => has_digest(current()?.as_deref(), digest)?,
            SetCondition::DigestNotEqual(digest) => !has_digest(current()?.as_deref(), digest)?,
        })
    }

    pub(crate) fn set_many(&mut self, pairs: &[(&[u8], &[u8])]) -> Reply<'static> {
        for (key, value) in pairs {
            let key_slot = self.find_key(key);
            self.put(key_slot, NewEntry::plain(value, None));
        }
        Reply::Ok
    }

    pub(crate) fn set_many_if_absent(&mut self, pairs: &[(&[u8], &[u8])]) -> Reply<'static> {
        if pairs.iter().any(|(key, _)| self.find_key(key).value_at.is_some()) {
            return Reply::Int(0);
        }
        self.set_many(pairs);
        Reply::Int(1)
    }

    pub(crate) fn get_and_expire(&mut self, key: &[u8], expiry: Expiry) -> Outcome {
        let key_slot = self.find_key(key);
        let deadline = self.deadline_after(key_slot, expiry)?;
        let reply = self.value_reply(key_slot)?;
        self.put_deadline(key_slot, deadline);
        Ok(reply)
    }

    pub(crate) fn get_and_delete(&mut self, key: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let reply = self.value_reply(key_slot)?;
        self.remove(key_slot);
        Ok(reply)
    }

    pub(crate) fn add(&mut self, key: &[u8], delta: i64) -> Outcome {
        let key_slot = self.find_key(key);
        let before = match self.string_at(key_slot)? {
            Some(at) if self.table.item(at).value_len() > INTEGER_BYTES_MAX => {
                return Err(OpError::NotAnInteger);
            }
            Some(at) => parse_integer(&self.table.item(at).value()).ok_or(OpError::NotAnInteger)?,
            None => 0,
        };
        let sum = before.checked_add(delta).ok_or(OpError::Overflow)?;
        self.put_value(key_slot, itoa::Buffer::new().format(sum).as_bytes());
        Ok(Reply::Int(sum))
    }

    pub(crate) fn add_float(&mut self, key: &[u8], delta: LongDouble) -> Outcome {
        let key_slot = self.find_key(key);
        let at = self.string_at(key_slot)?;
        let before = at.map_or(Cow::Borrowed(&b"0"[..]), |at| self.table.item(at).value());
        let before = LongDouble::parse(&before).ok_or(OpError::NotAFloat)?;
        let sum = before.checked_add(delta).ok_or(OpError::NanOrInfinity)?.to_string();
        self.put_value(key_slot, sum.as_bytes());
        Ok(Reply::Bulk(Cow::Owned(sum.into_bytes())))
    }

    pub(crate) fn append(&mut self, key: &[u8], value: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let Some(at) = self.string_at(key_slot)? else {
            self.put_value(key_slot, value);
            return Ok(integer(value.len()));
        };
        let before = self.table.item(at).value_len();
        self.check_length(before, value.len())?;
        self.modify(key_slot, at, |item| item.write_value(before, value));
        Ok(integer(before + value.len()))
    }

    pub(crate) fn set_range(&mut self, key: &[u8], offset: usize, value: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let at = self.string_at(key_slot)?;
        let before = at.map_or(0, |at| self.table.item(at).value_len());
        if value.is_empty() {
            return Ok(integer(before));
        }
        self.check_length(offset, value.len())?;
        match at {
            Some(at) => self.modify(key_slot, at, |item| item.write_value(offset, value)),
            None => {
                let mut item = self.new_item(key, NewEntry::plain(b"", None));
                item.write_value(offset, value);
                self.replace_item(key_slot, item);
            }
        }
        Ok(integer(before.max(offset + value.len())))
    }

    fn check_length(&self, start: usize, more: usize) -> Result<(), OpError> {
        let fits = start.checked_add(more).is_some_and(|length| length <= self.value_bytes_max);
        if fits { Ok(()) } else { Err(OpError::TooLong) }
    }

    fn value_reply(&self, key_slot: KeySlot<'_>) -> Outcome {
        Ok(match self.string_at(key_slot)? {
            Some(at) => Reply::Bulk(Cow::Owned(self.table.item(at).value().into_owned())),
            None => Reply::Nil,
        })
    }

    /// Sets the value and keeps the deadline and the tags.
    fn put_value(&mut self, key_slot: KeySlot<'_>, value: &[u8]) {
        let Some(at) = key_slot.value_at else {
            return self.put(key_slot, NewEntry::plain(value, None));
        };
        self.modify(key_slot, at, |item| item.set_value(value, ValueKind::Plain));
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn value(&self, key: &[u8]) -> Reply<'s> {
        self.with_string_item(key, |item| {
            item.map_or(Reply::Nil, |it| Reply::Bulk(self.string_of(it)))
        })
    }

    /// Builds a reply from a string value, or from `None` if the key does not exist.
    pub(crate) fn with_string(
        &self,
        key: &[u8],
        to_reply: impl FnOnce(Option<&[u8]>) -> Reply<'s>,
    ) -> Reply<'s> {
        self.with_string_item(key, |item| to_reply(item.map(|it| self.string_of(it)).as_deref()))
    }

    /// As [`Self::with_string`], for a reply that may need only a part of the value.
    pub(crate) fn with_view(
        &self,
        key: &[u8],
        to_reply: impl FnOnce(Option<View<'_>>) -> Reply<'s>,
    ) -> Reply<'s> {
        self.with_string_item(key, |item| match item {
            Some(item) if item.is_compressed() => {
                to_reply(Some(View::Whole(&self.string_of(item))))
            }
            item => to_reply(item.map(Item::view)),
        })
    }

    /// As [`Self::with_string`], without expanding the value.
    pub(crate) fn with_string_item(
        &self,
        key: &[u8],
        to_reply: impl FnOnce(Option<&'s Item>) -> Reply<'s>,
    ) -> Reply<'s> {
        match self.find_and_touch(key) {
            Some(item) if !item.kind().is_string() => Reply::Error(OpError::WrongType),
            item => to_reply(item),
        }
    }

    pub(crate) fn value_range(&self, key: &[u8], first: i64, last: i64) -> Reply<'s> {
        self.with_string_item(key, |item| {
            let range = clip_range(item.map_or(0, Item::value_len), first, last);
            Reply::Bulk(match item {
                Some(item) if item.is_compressed() => {
                    Cow::Owned(self.string_of(item)[range].to_vec())
                }
                Some(item) => item.view().range(range),
                None => Cow::Borrowed(b""),
            })
        })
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
