//! The item of a [`LongValue`]: its stored value is only a pointer.
//!
//! Invariant: an item with one of [`LONG_CODES`] has a pointer from `Arc<LongValue>` there, and owns one strong reference.

use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use super::compressed::COMPRESSED;
use super::{Item, ItemParts, ItemValue, KIND_SHIFT, ValueKind};
use crate::table::long_value::{LONG_VALUE_BYTES_MIN, LongValue, View};

/// They stand in place of the codes of `Plain`, `Modified` and `Filter`.
pub(super) const LONG_CODES: Range<u8> = LONG_PLAIN..COMPRESSED;
const LONG_PLAIN: u8 = 12;
pub(super) const LONG_MODIFIED: u8 = 13;
pub(super) const LONG_FILTER: u8 = 14;

/// A borrowed `Arc<LongValue>`. Invariant: it has a strong reference during `'a`.
#[derive(Clone, Copy)]
pub(crate) struct LongRef<'a> {
    pointer: *const LongValue,
    owner: PhantomData<&'a Arc<LongValue>>,
}

impl<'a> LongRef<'a> {
    pub(super) fn get(self) -> &'a LongValue {
        // SAFETY: alive during `'a` (invariant). Only its sole owner changes it, and that one is borrowed.
        unsafe { &*self.pointer }
    }

    pub(super) fn share(self) -> Arc<LongValue> {
        // SAFETY: the pointer is from a live `Arc` (invariant), and the result owns the added reference.
        unsafe {
            Arc::increment_strong_count(self.pointer);
            Arc::from_raw(self.pointer)
        }
    }
}

/// The code of a long value of this kind. `None` if the value stays inside its item.
#[inline]
pub(super) fn long_code(kind: ValueKind, value_len: usize) -> Option<u8> {
    match kind {
        _ if value_len < LONG_VALUE_BYTES_MIN => None,
        ValueKind::Plain => Some(LONG_PLAIN),
        ValueKind::Modified => Some(LONG_MODIFIED),
        ValueKind::Filter => Some(LONG_FILTER),
        _ => None,
    }
}

impl Item {
    /// Ignores the value of the parts.
    #[cold]
    pub(super) fn with_long(parts: ItemParts<'_>, value: Arc<LongValue>) -> Self {
        let code = long_code(parts.kind, usize::MAX).expect("only strings and filters are long");
        let mut item = Self::with_value_len(parts, &[], size_of::<*const LongValue>());
        item.write_long_pointer(Arc::into_raw(value));
        item.write_kind(code);
        item
    }

    /// A copy for an overlay. Neither it nor its changes copy the bytes of a long value.
    pub(crate) fn tentative(parts: ItemParts<'_>) -> Self {
        match parts.value {
            ItemValue::Long(long) => {
                Self::with_long(parts, Arc::new(LongValue::tentative(long.share())))
            }
            ItemValue::Plain(_) | ItemValue::Compressed(_) => Self::new(parts),
        }
    }

    /// A copy that shares no long value. Otherwise the next short write to one of both would take long.
    pub(crate) fn unshared(&self) -> Self {
        if self.is_long() { self.expanded() } else { Self::new(self.parts()) }
    }

    #[inline]
    pub(crate) fn is_long(&self) -> bool {
        LONG_CODES.contains(&(self.flags() >> KIND_SHIFT))
    }

    #[inline]
    pub(super) fn long(&self) -> Option<LongRef<'_>> {
        self.is_long().then(|| {
            // SAFETY: the stored value is the pointer (invariant).
            let pointer = unsafe {
                self.0.as_ptr().add(self.value_at()).cast::<*const LongValue>().read_unaligned()
            };
            LongRef { pointer, owner: PhantomData }
        })
    }

    /// As [`Self::write_bytes`], for a value that is or becomes long.
    pub(super) fn write_long(&mut self, offset: usize, bytes: &[u8]) {
        if !self.is_long() {
            let value = LongValue::new(View::Whole(&self.value()));
            *self = Self::with_long(self.parts(), Arc::new(value));
        }
        self.update_long(|value| Arc::make_mut(value).write(offset, bytes));
    }

    /// As [`Self::set_value`], for a long value with this code.
    #[cold]
    pub(super) fn set_long(&mut self, value: &[u8], kind: ValueKind, code: u8) {
        if !self.is_long() {
            *self = Self::new(ItemParts { value: ItemValue::Plain(value), kind, ..self.parts() });
            return;
        }
        self.update_long(|long| match Arc::get_mut(long) {
            Some(long) => long.set(value),
            None => *long = Arc::new(LongValue::new(View::Whole(value))),
        });
        self.write_kind(code);
    }

    /// Gives up the long value. The stored value is then meaningless, and the caller must replace or free it.
    pub(super) fn release_long(&mut self) {
        if let Some(LongRef { pointer, .. }) = self.long() {
            self.write_kind(ValueKind::Plain as u8);
            // SAFETY: the item has owned this reference (invariant), and without its code never uses it again.
            unsafe { Arc::decrement_strong_count(pointer) }
        }
    }

    fn update_long(&mut self, change: impl FnOnce(&mut Arc<LongValue>)) {
        let LongRef { pointer, .. } = self.long().expect("the callers have checked the code");
        let code = self.flags() >> KIND_SHIFT;
        // If `change` panics, the item must not keep a pointer that it may have freed.
        self.write_kind(ValueKind::Plain as u8);
        // SAFETY: the item has owned this reference (invariant), and gets it back below.
        let mut value = unsafe { Arc::from_raw(pointer) };
        change(&mut value);
        self.write_long_pointer(Arc::into_raw(value));
        self.write_kind(code);
    }

    fn write_long_pointer(&mut self, pointer: *const LongValue) {
        assert_eq!(self.stored_len(), size_of::<*const LongValue>());
        let at = self.value_at();
        // SAFETY: the value has room for a pointer.
        unsafe { self.0.as_ptr().add(at).cast::<*const LongValue>().write_unaligned(pointer) }
    }
}
