//! Parts of the replies for streams, and the limits of their size.

use std::borrow::Cow;

use super::id::StreamId;
use super::layout::Entry;
use crate::collection::element::Element;
use crate::collection::replies::{ELEMENT_BYTES, WRITE_REPLY_EXTRA_BYTES};
use crate::operation::limits::{FIRST_ELEMENTS_MAX, Limits};
use crate::{LONG_REPLY_BYTES_MAX, ListShape, OpError, Reply};

/// Upper bound of an ID in a reply, with the headers of its entry.
const ID_BYTES: usize = 5 * ELEMENT_BYTES;

/// The part of the reply of a write that is reserved for its keys, so that there is always room for one entry.
const KEYS_BYTES_MAX: usize = WRITE_REPLY_EXTRA_BYTES / 2;

/// An error repeats at most this many bytes of a name.
const ECHO_BYTES_MAX: usize = 1024;

impl StreamId {
    pub(super) fn reply(self) -> Reply<'static> {
        Reply::Bulk(Cow::Owned(self.to_bytes()))
    }
}

impl<'s> Entry<'s> {
    pub(super) fn reply(self) -> Reply<'s> {
        Reply::Tuple(vec![self.id.reply(), Reply::Tuple(self.fields.map(Element::reply).collect())])
    }
}

/// A counter or a time. Values above `i64::MAX` wrap around, as in Redis.
pub(super) const fn unsigned(number: u64) -> Reply<'static> {
    Reply::Int(number.cast_signed())
}

/// The number of elements in the reply of a read so far.
pub(super) struct ReadBudget {
    count: usize,
    pub(super) limits: Limits,
}

impl ReadBudget {
    pub(super) const fn new(limits: Limits) -> Self {
        Self { count: 0, limits }
    }

    /// Adds elements, before memory is allocated for them.
    pub(super) fn spend(&mut self, elements_count: usize) -> Result<(), OpError> {
        self.count += elements_count;
        self.limits.check_read(self.count)
    }

    pub(super) fn entry<'s>(&mut self, entry: Entry<'s>) -> Result<Reply<'s>, OpError> {
        self.spend(1 + entry.fields.len()).map(|()| entry.reply())
    }

    /// A list in which each item has `width` elements, in addition to those that `reply` spends.
    pub(super) fn list<'s, T>(
        &mut self,
        items: impl Iterator<Item = T>,
        width: usize,
        mut reply: impl FnMut(&mut Self, T) -> Result<Reply<'s>, OpError>,
    ) -> Result<Reply<'s>, OpError> {
        let replies = items.map(|item| self.spend(width).and_then(|()| reply(self, item)));
        let mut failure = None;
        let list = ListShape::Tuple
            .limited(replies.map_while(|it| it.map_err(|error| failure = Some(error)).ok()));
        failure.map_or(list, Err)
    }
}

/// The room that is left in the reply of a write. Every entry fits into a new budget: `XADD` rejects others.
pub(super) struct WriteBudget {
    bytes: usize,
    entries_count: usize,
    /// The room for the ID and the headers of an entry, and for the header of each name or value.
    entry_bytes: usize,
    field_bytes: usize,
}

impl WriteBudget {
    pub(super) const fn new(value_bytes_max: usize) -> Self {
        let bytes = value_bytes_max + WRITE_REPLY_EXTRA_BYTES - KEYS_BYTES_MAX - ID_BYTES;
        Self {
            bytes,
            entries_count: FIRST_ELEMENTS_MAX,
            entry_bytes: ID_BYTES,
            field_bytes: ELEMENT_BYTES,
        }
    }

    /// The room for the entries that a group reads.
    pub(super) fn for_group(value_bytes_max: usize, limits: Limits) -> Self {
        let first = Self::new(value_bytes_max);
        match limits {
            Limits::First => first,
            _ => Self {
                bytes: first.bytes.max(LONG_REPLY_BYTES_MAX),
                entries_count: limits.changed_max(),
                // A long reply is packed, so only its encoding counts.
                entry_bytes: 56,
                field_bytes: 7,
            },
        }
    }

    /// Checks the keys that a write may return.
    pub(super) fn check_keys(keys: &[&[u8]]) -> Result<(), OpError> {
        let bytes: usize = keys.iter().map(|key| key.len() + 2 * ELEMENT_BYTES).sum();
        if bytes > KEYS_BYTES_MAX { Err(OpError::ReplyTooLarge) } else { Ok(()) }
    }

    /// As [`Self::take`], for an entry with two numbers. The first entry of a reply still fits: its keys leave enough room.
    pub(super) fn take_with_numbers(&mut self, entry: Entry<'_>) -> bool {
        let fits = self.take(Some(entry));
        self.bytes = self.bytes.saturating_sub(2 * ELEMENT_BYTES);
        fits
    }

    /// Takes the room for an entry, or for only an ID. Returns false if it does not fit.
    pub(super) fn take(&mut self, entry: Option<Entry<'_>>) -> bool {
        let fields = entry.map(|entry| entry.fields).unwrap_or_default();
        let bytes = self.entry_bytes + fields.plain_bytes() + fields.len() * self.field_bytes;
        let fits = bytes <= self.bytes && self.entries_count > 0;
        if fits {
            (self.bytes, self.entries_count) = (self.bytes - bytes, self.entries_count - 1);
        }
        fits
    }
}

/// Converts a limit for [`Iterator::take`].
pub(super) fn limit(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// The error of `XGROUP` and `XINFO` for a missing group.
pub(super) fn no_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    let (key, group) = (echo(key), echo(group));
    Reply::ErrorText(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}

/// The error of the other commands for a missing group.
pub(super) fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> Reply<'static> {
    let (key, group) = (echo(key), echo(group));
    Reply::ErrorText(format!("NOGROUP No such key '{key}' or consumer group '{group}'{suffix}"))
}

fn echo(name: &[u8]) -> String {
    String::from_utf8_lossy(&name[..name.len().min(ECHO_BYTES_MAX)]).replace(['\r', '\n'], " ")
}
