//! Strings and Bloom filters that are too long to copy for each transaction. Their bytes are outside their items, so
//! that the copies of an item share them.
//!
//! A store changes such a value in place. An overlay records its changes as patches, and leaves the shared bytes alone.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::item::size_class;

/// A shorter value is inside its item: its copy takes a few microseconds, and it may be compressed.
pub(crate) const LONG_VALUE_BYTES_MIN: usize = (256 << 10) + 1;

/// Length and alignment of a patch.
const PATCH_BYTES: usize = 64;
/// Memory of a patch, with its share of the map.
const PATCH_MEMORY_BYTES: usize = 2 * PATCH_BYTES;
/// If patches would cover more than this part of a value, a copy is faster.
const PATCHED_PARTS: usize = 32;
/// Memory of a [`LongValue`] itself, in its `Arc`.
const HEADER_BYTES: usize = 64;

static ZEROS: [u8; 4096] = [0; 4096];

#[derive(Clone)]
pub(crate) enum LongValue {
    Whole(Whole),
    /// Only in overlays, and in copies from them.
    Patched(Patched),
}

/// Invariant: the capacity is the size class of the length.
pub(crate) struct Whole(Vec<u8>);

/// A shared value, then zeros up to `len`, with patches over both.
#[derive(Clone)]
pub(crate) struct Patched {
    base: Arc<LongValue>,
    len: usize,
    /// By their offsets. Bytes from `len` on are 0.
    patches: BTreeMap<usize, [u8; PATCH_BYTES]>,
}

impl LongValue {
    pub(crate) fn new(value: View<'_>) -> Self {
        Self::Whole(Whole::new(value))
    }

    /// A value with the same bytes, whose changes copy only the parts that they touch.
    pub(crate) fn tentative(base: Arc<Self>) -> Self {
        Self::Patched(Patched { len: base.view().len(), base, patches: BTreeMap::new() })
    }

    pub(crate) fn view(&self) -> View<'_> {
        match self {
            Self::Whole(Whole(bytes)) => View::Whole(bytes),
            Self::Patched(it) if it.patches.is_empty() && it.grown_bytes() == 0 => it.base.view(),
            Self::Patched(patched) => View::Patched(patched),
        }
    }

    /// Memory. Patches count with the growth of their value, which costs a store time and memory.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Whole(_) => self.whole_bytes(),
            Self::Patched(it) => {
                HEADER_BYTES + it.patches.len() * PATCH_MEMORY_BYTES + it.grown_bytes()
            }
        }
    }

    /// Memory of the same value in a store.
    pub(crate) fn whole_bytes(&self) -> usize {
        HEADER_BYTES + size_class(self.view().len())
    }

    /// Writes `bytes` at `offset`. The value grows if necessary; a gap is filled with zeros.
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        match self {
            Self::Whole(whole) => whole.write(offset, bytes),
            Self::Patched(patched) if patched.has_room_for(bytes) => patched.write(offset, bytes),
            Self::Patched(_) => {
                *self = Self::new(self.view());
                self.write(offset, bytes);
            }
        }
    }

    /// Replaces all bytes.
    pub(crate) fn set(&mut self, value: &[u8]) {
        match self {
            Self::Whole(Whole(bytes)) if bytes.capacity() == size_class(value.len()) => {
                bytes.clear();
                bytes.extend_from_slice(value);
            }
            Self::Whole(_) | Self::Patched(_) => *self = Self::new(View::Whole(value)),
        }
    }
}

impl Whole {
    fn new(value: View<'_>) -> Self {
        let mut bytes = Vec::with_capacity(size_class(value.len()));
        value.pieces(0..value.len()).for_each(|piece| bytes.extend_from_slice(piece));
        Self(bytes)
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let value = &mut self.0;
        let end = offset + bytes.len();
        if end > value.len() {
            value.reserve_exact(size_class(end) - value.len());
            value.resize(end, 0);
        }
        value[offset..end].copy_from_slice(bytes);
    }
}

impl Clone for Whole {
    fn clone(&self) -> Self {
        Self::new(View::Whole(&self.0))
    }
}

impl Patched {
    fn grown_bytes(&self) -> usize {
        self.len - self.base.view().len()
    }

    fn has_room_for(&self, bytes: &[u8]) -> bool {
        self.patches.len() * PATCH_BYTES + bytes.len() <= self.len / PATCHED_PARTS
    }

    fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        self.len = self.len.max(offset + bytes.len());
        while !bytes.is_empty() {
            let start = offset - offset % PATCH_BYTES;
            let within = offset % PATCH_BYTES;
            let patch = self.patches.entry(start).or_insert_with(|| self.base.view().array(start));
            let (part, rest) = bytes.split_at(bytes.len().min(PATCH_BYTES - within));
            patch[within..][..part.len()].copy_from_slice(part);
            offset += part.len();
            bytes = rest;
        }
    }

    /// Contiguous bytes from this offset on: at least one. They may end after the value.
    fn piece_at(&self, offset: usize) -> &[u8] {
        let within = offset % PATCH_BYTES;
        let unpatched_bytes = match self.patches.range(offset - within..).next() {
            Some((&start, patch)) if start <= offset => return &patch[within..],
            Some((&start, _)) => start - offset,
            None => usize::MAX,
        };
        let piece = self.base.view().pieces(offset..usize::MAX).next().unwrap_or(&ZEROS);
        &piece[..piece.len().min(unpatched_bytes)]
    }
}

/// Read access to the parts of a value that is not compressed.
#[derive(Clone, Copy)]
pub(crate) enum View<'a> {
    Whole(&'a [u8]),
    Patched(&'a Patched),
}

impl<'a> View<'a> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Patched(patched) => patched.len,
        }
    }

    /// The bytes of the range that are in the value, in pieces that are not empty.
    #[inline]
    pub(crate) fn pieces(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let mut offset = range.start;
        let end = range.end.min(self.len());
        std::iter::from_fn(move || {
            let left = end.checked_sub(offset).filter(|&left| left > 0)?;
            let piece = match self {
                Self::Whole(bytes) => &bytes[offset..],
                Self::Patched(patched) => patched.piece_at(offset),
            };
            let piece = &piece[..piece.len().min(left)];
            offset += piece.len();
            Some(piece)
        })
    }

    /// The range must be in the value.
    #[inline]
    pub(crate) fn range(self, range: Range<usize>) -> Cow<'a, [u8]> {
        match self {
            Self::Whole(bytes) => Cow::Borrowed(&bytes[range]),
            Self::Patched(_) => Cow::Owned(self.pieces(range).collect::<Vec<_>>().concat()),
        }
    }

    /// 0 after the end of the value.
    #[inline]
    pub(crate) fn byte(self, offset: usize) -> u8 {
        u8::from_ne_bytes(self.array(offset))
    }

    /// The bytes from this offset on. Those after the end of the value are 0.
    #[inline]
    pub(crate) fn array<const BYTES: usize>(self, offset: usize) -> [u8; BYTES] {
        if let Self::Whole(bytes) = self
            && let Some(array) = bytes.get(offset..).and_then(<[u8]>::first_chunk)
        {
            return *array;
        }
        let mut array = [0; BYTES];
        let mut length = 0;
        for piece in self.pieces(offset..offset.saturating_add(BYTES)) {
            array[length..][..piece.len()].copy_from_slice(piece);
            length += piece.len();
        }
        array
    }
}
