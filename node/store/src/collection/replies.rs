//! Replies with many elements, and their limits.

use std::borrow::Cow;
use std::ops::{Deref, Range};

use super::editor::Editor;
use super::op::End;
use crate::operation::limits::{FIRST_ELEMENTS_MAX, Limits};
use crate::{LONG_REPLY_BYTES_MAX, OpError, Reply};

/// With the first limits, a write returns at most this many bytes more than the longest value, so that its reply fits
/// into one message to a peer.
pub(crate) const WRITE_REPLY_EXTRA_BYTES: usize = 8 << 20;

/// Upper bound of the header of an element in RESP, or of a score.
pub(crate) const ELEMENT_BYTES: usize = 32;

pub(crate) fn bulk(bytes: &[u8]) -> Reply<'_> {
    Reply::Bulk(Cow::Borrowed(bytes))
}

pub(crate) fn owned(bytes: &[u8]) -> Reply<'static> {
    Reply::Bulk(Cow::Owned(bytes.to_vec()))
}

pub(crate) fn integer(number: usize) -> Reply<'static> {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// 1 or 0.
pub(crate) fn flag(is_true: bool) -> Reply<'static> {
    Reply::Int(is_true.into())
}

impl Editor<'_> {
    /// Checks the elements that a write would remove and return. Call it before the write changes anything.
    pub(crate) fn check_returned(
        &self,
        values: impl Iterator<Item: Deref<Target = [u8]>>,
    ) -> Result<(), OpError> {
        match self.limits {
            Limits::First => self.check_repeated(values),
            _ => check_room(values, ELEMENT_BYTES, LONG_REPLY_BYTES_MAX),
        }
    }

    /// As [`Self::check_returned`], for values that a request can name many times.
    pub(crate) fn check_repeated(
        &self,
        values: impl Iterator<Item: Deref<Target = [u8]>>,
    ) -> Result<(), OpError> {
        check_room(values, 2 * ELEMENT_BYTES, self.value_bytes_max + WRITE_REPLY_EXTRA_BYTES)
    }
}

fn check_room(
    mut values: impl Iterator<Item: Deref<Target = [u8]>>,
    element_bytes: usize,
    room: usize,
) -> Result<(), OpError> {
    let left = values.try_fold(room, |left, value| left.checked_sub(value.len() + element_bytes));
    left.map(drop).ok_or(OpError::ReplyTooLarge)
}

/// Checks the elements of a collection that a write creates at once. Returns their size.
pub(super) fn check_stored<'v>(
    elements: impl Iterator<Item = &'v [u8]>,
    bytes_max: usize,
) -> Result<usize, OpError> {
    let bytes = elements.map(|element| element.len() + ELEMENT_BYTES).sum();
    if bytes > bytes_max { Err(OpError::ResultTooLarge) } else { Ok(bytes) }
}

/// Maximum size of a collection that a write creates from its own step, with [`ELEMENT_BYTES`] for each element.
pub(crate) fn stored_bytes_max(value_bytes_max: usize) -> usize {
    value_bytes_max.max(FIRST_ELEMENTS_MAX * 2 * ELEMENT_BYTES)
}

/// The positions from `first` to `last` among `count` elements. Negative indexes count from the end.
pub(crate) fn index_range(count: usize, first: i64, last: i64) -> Range<usize> {
    let absolute = |index: i64| i128::from(index) + if index < 0 { count as i128 } else { 0 };
    let (start, end) = (absolute(first).max(0), (absolute(last) + 1).min(count as i128));
    if start < end { start as usize..end as usize } else { 0..0 }
}

/// At most `count` positions at one end of a range.
pub(crate) fn at_end(range: Range<usize>, end: End, count: u64) -> Range<usize> {
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(range.len());
    match end {
        End::Front => range.start..range.start + count,
        End::Back => range.end - count..range.end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_indexes_are_clipped() {
        for (first, last, range) in [
            (0, -1, 0..5),
            (-2, 9, 3..5),
            (3, 2, 0..0),
            (5, 9, 0..0),
            (0, -6, 0..0),
            (i64::MIN, i64::MAX, 0..5),
        ] {
            assert_eq!(index_range(5, first, last), range, "{first} {last}");
        }
    }
}
