//! The limits of the content of a payload. For `RESTORE`, they and their order are a part of a logged step.

use std::borrow::Cow;

use scatterhoard_rdb::{Cost, Malformed, Slice, Source};

use crate::OpError;
use crate::collection::replies::{ELEMENT_BYTES, stored_bytes_max};
use crate::operation::limits::Limits;

/// The content of a payload is at most this many times as large. An element of two bytes counts as 33.
const EXPANSION_MAX: usize = 128;
/// Enough for ten million entries of a stream with six fields.
pub(crate) const CONTENT_BYTES_MAX: usize = 8_usize.saturating_mul(1 << 30);

/// The limits of the content of one payload.
#[derive(Clone, Copy)]
pub(crate) struct ContentLimits {
    pub(crate) limits: Limits,
    pub(crate) value_bytes_max: usize,
    /// Of all elements, with the overhead of each; and of all strings after decompression.
    pub(crate) bytes_max: usize,
}

impl ContentLimits {
    /// A short payload may not stand for much memory, although the entries of a stream repeat their names.
    pub(super) fn new(limits: Limits, value_bytes_max: usize, payload: &[u8]) -> Self {
        let expanded_bytes = match limits {
            Limits::First => 0,
            _ => payload.len().saturating_mul(EXPANSION_MAX).min(CONTENT_BYTES_MAX),
        };
        let bytes_max = stored_bytes_max(value_bytes_max).max(expanded_bytes);
        Self { limits, value_bytes_max, bytes_max }
    }

    fn check_bytes(self, bytes: usize) -> Result<(), OpError> {
        (bytes <= self.bytes_max).then_some(()).ok_or(OpError::ResultTooLarge)
    }

    fn check_value(self, bytes: usize) -> Result<(), OpError> {
        (bytes <= self.value_bytes_max).then_some(()).ok_or(OpError::TooLong)
    }
}

/// The size of a value so far. `DUMP` and `RESTORE` count a stream alike.
pub(crate) struct Size {
    content: ContentLimits,
    elements_count: usize,
    bytes: usize,
}

impl Size {
    pub(crate) const fn new(content: ContentLimits) -> Self {
        Self { content, elements_count: 0, bytes: 0 }
    }

    /// Adds an element of a list, set, sorted set or hash.
    pub(crate) fn add_pair(&mut self, name: &[u8], value: &[u8]) -> Result<(), OpError> {
        self.content.check_value(name.len().max(value.len()))?;
        self.add_bytes(name.len() + value.len() + ELEMENT_BYTES)?;
        self.add_count(1)
    }

    /// Adds entries, groups, consumers or pending entries of a stream.
    pub(crate) fn add_elements(&mut self, count: usize) -> Result<(), OpError> {
        self.add_count(count)?;
        self.add_bytes(count * ELEMENT_BYTES)
    }

    /// Adds a name or a value of a stream.
    pub(crate) fn add_text(&mut self, bytes: usize) -> Result<(), OpError> {
        self.content.check_value(bytes)?;
        self.add_bytes(bytes + ELEMENT_BYTES)
    }

    fn add_count(&mut self, count: usize) -> Result<(), OpError> {
        self.elements_count = self.elements_count.saturating_add(count);
        self.content.limits.check_changed(self.elements_count)
    }

    fn add_bytes(&mut self, bytes: usize) -> Result<(), OpError> {
        self.bytes += bytes;
        self.content.check_bytes(self.bytes)
    }
}

/// The value of a payload, for the parser.
pub(crate) struct LimitedSource<'a> {
    slice: Slice<'a>,
    size: Size,
    /// Length of all strings so far, after decompression.
    strings_bytes: usize,
}

impl<'a> LimitedSource<'a> {
    pub(super) const fn new(value: &'a [u8], limits: ContentLimits) -> Self {
        Self { slice: Slice(value), size: Size::new(limits), strings_bytes: 0 }
    }

    pub(crate) const fn limits(&self) -> ContentLimits {
        self.size.content
    }

    /// The bytes that were not read.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.slice.0
    }
}

impl<'a> Source for LimitedSource<'a> {
    type Bytes = Cow<'a, [u8]>;
    type Error = OpError;

    fn bytes(&mut self, count: u64) -> Result<Cow<'a, [u8]>, OpError> {
        Ok(self.slice.bytes(count)?)
    }

    fn fixed<const COUNT: usize>(&mut self) -> Result<[u8; COUNT], OpError> {
        Ok(self.slice.fixed()?)
    }

    fn admit(&mut self, cost: Cost) -> Result<(), OpError> {
        match cost {
            Cost::String(bytes) => {
                self.strings_bytes += bytes;
                self.limits().check_bytes(self.strings_bytes)
            }
            Cost::Parts(count) => self.limits().limits.check_changed(count),
            Cost::Records(count) => self.size.add_elements(count),
            Cost::Text(bytes) => self.size.add_text(bytes),
        }
    }
}

impl From<Malformed> for OpError {
    fn from(_: Malformed) -> Self {
        Self::DumpFormat
    }
}
