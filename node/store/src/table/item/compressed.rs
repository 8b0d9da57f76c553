//! The [compressed](crate::compression) form of a string: its stored value is a pointer to its codec, then its frame.
//!
//! Invariant: an item with [`COMPRESSED`] has a pointer from `Arc<Codec>` there, and owns one strong reference. So a dictionary
//! outlives all items and copies that use it, on any thread.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::sync::Arc;

use super::long::LongRef;
use super::{
    FLAG_LONG, Item, ItemParts, KIND_SHIFT, ValueKind, header_bytes, item_class, long_flag,
};
use crate::compression::codec::{Codec, plain_len};

/// Stands in place of the code of [`ValueKind::Plain`].
pub(super) const COMPRESSED: u8 = 15;
const POINTER_BYTES: usize = size_of::<*const Codec>();

/// The value of an item as it is stored. Only a new item can take it without expanding it.
#[derive(Clone, Copy)]
pub(crate) enum ItemValue<'a> {
    Plain(&'a [u8]),
    Compressed(Frame<'a>),
    Long(LongRef<'a>),
}

/// A compressed value. Invariant: `codec` is from an `Arc` that has a strong reference during `'a`.
#[derive(Clone, Copy)]
pub(crate) struct Frame<'a> {
    codec: *const Codec,
    bytes: &'a [u8],
    owner: PhantomData<&'a Arc<Codec>>,
}

impl<'a> Frame<'a> {
    pub(crate) fn new(codec: &'a Arc<Codec>, bytes: &'a [u8]) -> Self {
        Self { codec: Arc::as_ptr(codec), bytes, owner: PhantomData }
    }

    pub(crate) fn codec(self) -> &'a Codec {
        // SAFETY: alive during `'a` (invariant).
        unsafe { &*self.codec }
    }

    /// A reference that may outlive the frame.
    pub(crate) fn shared_codec(self) -> Arc<Codec> {
        // SAFETY: the pointer is from a live `Arc` (invariant), and the result owns the added reference.
        unsafe {
            Arc::increment_strong_count(self.codec);
            Arc::from_raw(self.codec)
        }
    }
}

impl<'a> ItemValue<'a> {
    #[inline]
    pub(crate) fn expand(self) -> Cow<'a, [u8]> {
        match self {
            Self::Plain(value) => Cow::Borrowed(value),
            Self::Compressed(frame) => Cow::Owned(frame.codec().expand(frame.bytes)),
            Self::Long(long) => {
                let view = long.get().view();
                view.range(0..view.len())
            }
        }
    }
}

impl Item {
    #[cold]
    pub(super) fn with_frame(parts: ItemParts<'_>, frame: Frame<'_>) -> Self {
        assert!(
            parts.kind == ValueKind::Plain && parts.tree.is_none(),
            "only strings are compressed"
        );
        let mut item = Self::with_value_len(parts, &[], POINTER_BYTES + frame.bytes.len());
        let at = item.value_at();
        item.write(at + POINTER_BYTES, frame.bytes);
        // SAFETY: the pointer is from a live `Arc` (invariant of the frame), and the value has room for it.
        unsafe {
            Arc::increment_strong_count(frame.codec);
            item.0.as_ptr().add(at).cast::<*const Codec>().write_unaligned(frame.codec);
        }
        item.write_kind(COMPRESSED);
        item
    }

    #[inline]
    pub(crate) fn is_compressed(&self) -> bool {
        self.flags() >> KIND_SHIFT == COMPRESSED
    }

    #[inline]
    pub(crate) fn frame(&self) -> Option<Frame<'_>> {
        self.is_compressed().then(|| {
            let at = self.value_at();
            // SAFETY: the stored value starts with the pointer (invariant).
            let codec = unsafe { self.0.as_ptr().add(at).cast::<*const Codec>().read_unaligned() };
            let bytes = self.slice(at + POINTER_BYTES, self.stored_len() - POINTER_BYTES);
            Frame { codec, bytes, owner: PhantomData }
        })
    }

    /// The plain length of the value.
    #[inline]
    pub(crate) fn value_len(&self) -> usize {
        if !self.has_pointer() {
            return self.stored_len();
        }
        self.frame().map_or_else(|| self.view().len(), |frame| plain_len(frame.bytes))
    }

    /// A plain copy.
    #[cold]
    pub(crate) fn expanded(&self) -> Self {
        Self::new(ItemParts { value: ItemValue::Plain(&self.value()), ..self.parts() })
    }

    /// [`Self::bytes`] of the plain form.
    pub(crate) fn expanded_bytes(&self) -> usize {
        match self.long() {
            Some(long) => item_class(self.bytes_used()) + long.get().whole_bytes(),
            None => self.bytes().wrapping_add_signed(self.saved_bytes()),
        }
    }

    /// Memory that compression saves. Only a test makes it negative.
    #[cold]
    pub(crate) fn saved_bytes(&self) -> isize {
        if !self.is_compressed() {
            return 0;
        }
        item_class(self.expanded_bytes_used()).cast_signed()
            - item_class(self.bytes_used()).cast_signed()
    }

    pub(super) fn expanded_bytes_used(&self) -> usize {
        let (flags, value_len) = (self.flags(), self.value_len());
        let plain_flags = flags & !FLAG_LONG | long_flag(self.key_len(), value_len);
        self.value_at() - header_bytes(flags) + header_bytes(plain_flags) + value_len
    }

    /// Gives up the codec. The value is then meaningless, and the caller must replace or free it.
    #[inline]
    pub(super) fn release_codec(&mut self) {
        if let Some(Frame { codec, .. }) = self.frame() {
            self.write_kind(ValueKind::Plain as u8);
            // SAFETY: the item has owned this reference (invariant), and without its code never uses it again.
            unsafe { Arc::decrement_strong_count(codec) }
        }
    }
}
