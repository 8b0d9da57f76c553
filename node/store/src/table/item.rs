//! Item of a slot: header, key and value in one heap allocation behind a pointer of 8 bytes.
//!
//! This is the only module of the crate with `unsafe`. A `Box<[u8]>` would need 8 more bytes per item, and
//! readers that share the store could not record the time of an access.
//!
//! ```text
//! 0       4      5        6          8
//! access  flags  key_len  value_len  long lengths (0|8)  tree (0|8)  deadline (0|8)  entry metadata (rare), key, value
//! ```
//! If a length does not fit into its one or two bytes, both follow with four bytes each.
//! The allocation has the size class of its content, so the class follows from the header, and a value can
//! change in place if the class stays the same. A [long value](crate::table::long_value) has its own allocation.
#![allow(unsafe_code)]

mod compressed;
mod long;

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc};
use std::borrow::Cow;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

pub(crate) use self::compressed::{Frame, ItemValue};
use self::long::{LONG_CODES, LONG_FILTER, LONG_MODIFIED, long_code};
use crate::UnixMillis;
use crate::collection::tree::Tree;
use crate::table::access::Access;
use crate::table::entry_meta::EntryMeta;
use crate::table::long_value::{LongValue, View};
pub(crate) use crate::table::value_type::ValueKind;

/// Fields of an item.
#[derive(Clone, Copy)]
pub(crate) struct ItemParts<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: ItemValue<'a>,
    /// The records of a large collection, whose value is empty. A new item gets a clone.
    pub(crate) tree: Option<&'a Tree>,
    pub(crate) deadline: Option<UnixMillis>,
    pub(crate) kind: ValueKind,
    pub(crate) access: Access,
    pub(crate) meta: EntryMeta<'a>,
}

/// An item. Owns its allocation.
///
/// Invariants: `0` points to an allocation with [`layout_of`] of this header; its bytes up to
/// [`Item::bytes_used`] are initialised; the first four bytes are only accessed as an [`AtomicU32`], unless
/// the item is borrowed mutably. With [`FLAG_TREE`], the header has a pointer from `Box<Tree>`, which the item owns.
pub(crate) struct Item(NonNull<u8>);

// SAFETY: an item is the only owner of its allocation and its box, a tree is `Send`, and codecs and long values are `Send`
// and `Sync`.
unsafe impl Send for Item {}
// SAFETY: through `&Item` only the access word changes, which is atomic, and trees, codecs and long values are `Sync`.
unsafe impl Sync for Item {}

const CACHE_LINE_BYTES: usize = 64;
/// Up to this size, a copy is faster than `realloc`, which has cache misses in the tables of the allocator.
const COPIED_BYTES_MAX: usize = 1024;
const ALIGN: usize = 4;
const FLAGS_AT: usize = 4;
const KEY_LEN_AT: usize = 5;
const VALUE_LEN_AT: usize = 6;
const LONG_KEY_LEN_AT: usize = 8;
const LONG_VALUE_LEN_AT: usize = 12;
const DEADLINE_BYTES: usize = 8;

const FLAG_DEADLINE: u8 = 1;
const FLAG_LONG: u8 = 2;
const FLAG_TREE: u8 = 4;
const FLAG_META: u8 = 8;
/// The upper bits of the flags are the [`ValueKind`].
const KIND_SHIFT: u32 = 4;

impl Item {
    #[inline]
    pub(crate) fn new(parts: ItemParts<'_>) -> Self {
        match parts.value {
            ItemValue::Plain(value) if long_code(parts.kind, value.len()).is_some() => {
                Self::with_long(parts, Arc::new(LongValue::new(View::Whole(value))))
            }
            ItemValue::Plain(value) => Self::with_value_len(parts, value, value.len()),
            ItemValue::Compressed(frame) => Self::with_frame(parts, frame),
            ItemValue::Long(long) => Self::with_long(parts, long.share()),
        }
    }

    /// An item whose value begins with `start`. The caller must write the rest of it before any read.
    fn with_value_len(parts: ItemParts<'_>, start: &[u8], value_len: usize) -> Self {
        let flags = (if parts.deadline.is_some() { FLAG_DEADLINE } else { 0 })
            | long_flag(parts.key.len(), value_len)
            | (if parts.meta.is_none() { 0 } else { FLAG_META })
            | (if parts.tree.is_some() { FLAG_TREE } else { 0 })
            | (parts.kind as u8) << KIND_SHIFT;
        let entry_meta = parts.meta.as_bytes();
        let key_at = header_bytes(flags) + entry_meta.len();
        let total = key_at + parts.key.len() + value_len;
        let mut item = Self(allocate(layout_of(total)));
        item.write(0, &parts.access.0.to_ne_bytes());
        item.write(FLAGS_AT, &[flags, parts.key.len() as u8, 0, 0]);
        if flags & FLAG_LONG != 0 {
            item.write(LONG_KEY_LEN_AT, &long_len(parts.key.len()));
        }
        item.write_value_len(value_len);
        if let Some(deadline) = parts.deadline {
            item.write(header_bytes(flags) - DEADLINE_BYTES, &deadline.millis().to_le_bytes());
        }
        if let Some(tree) = parts.tree {
            let pointer = Box::into_raw(Box::new(tree.clone()));
            // SAFETY: with this flag, the header has room for a pointer at this offset.
            unsafe {
                item.0.as_ptr().add(tree_at(flags)).cast::<*mut Tree>().write_unaligned(pointer)
            }
        }
        item.write(header_bytes(flags), entry_meta);
        item.write(key_at, parts.key);
        item.write(key_at + parts.key.len(), &start[..value_len.min(start.len())]);
        item
    }

    /// Starts to load the header, the key and a short value into the processor's caches.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_line(self.0.as_ptr());
        prefetch_line(self.0.as_ptr().wrapping_add(CACHE_LINE_BYTES));
    }

    /// Starts to load the header into the processor's caches.
    #[inline]
    pub(crate) fn prefetch_header(&self) {
        prefetch_line(self.0.as_ptr());
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.slice(self.key_at(), self.key_len())
    }

    /// The plain value.
    #[inline]
    pub(crate) fn value(&self) -> Cow<'_, [u8]> {
        self.stored_value().expand()
    }

    #[inline]
    fn stored_value(&self) -> ItemValue<'_> {
        if !self.has_pointer() {
            return ItemValue::Plain(self.slice(self.value_at(), self.stored_len()));
        }
        let long = || ItemValue::Long(self.long().expect("no other form has a pointer"));
        self.frame().map_or_else(long, ItemValue::Compressed)
    }

    /// The value of an item that is not compressed.
    #[inline]
    pub(crate) fn view(&self) -> View<'_> {
        match self.stored_value() {
            ItemValue::Plain(value) => View::Whole(value),
            ItemValue::Long(long) => long.get().view(),
            ItemValue::Compressed(_) => unreachable!("a frame is no value"),
        }
    }

    /// Returns true if [`Self::value`] makes a copy: the value is compressed or patched.
    #[inline]
    pub(crate) fn needs_expansion(&self) -> bool {
        self.has_pointer() && (self.is_compressed() || matches!(self.view(), View::Patched(_)))
    }

    /// The value of an item that [needs no expansion](Self::needs_expansion), such as a collection.
    #[inline]
    pub(crate) fn uncompressed_value(&self) -> &[u8] {
        match self.view() {
            View::Whole(value) => value,
            View::Patched(_) => unreachable!("patches are no value"),
        }
    }

    /// The length of the value in its present form.
    #[inline]
    pub(crate) fn stored_len(&self) -> usize {
        match self.flags() & FLAG_LONG {
            0 => u16::from_ne_bytes(self.header(VALUE_LEN_AT)).into(),
            _ => u32::from_ne_bytes(self.header(LONG_VALUE_LEN_AT)) as usize,
        }
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Option<UnixMillis> {
        if self.flags() & FLAG_DEADLINE == 0 {
            return None;
        }
        let bytes = self.slice(header_bytes(self.flags()) - DEADLINE_BYTES, DEADLINE_BYTES);
        Some(UnixMillis::new(u64::from_le_bytes(
            bytes.try_into().expect("the slice has eight bytes"),
        )))
    }

    /// The time at which the item has expired, if that is not after `now`. A hash also expires with its last field.
    pub(crate) fn expired_at(&self, now: UnixMillis) -> Option<UnixMillis> {
        let has_passed = |deadline: &UnixMillis| *deadline <= now;
        self.deadline().filter(has_passed).or_else(|| self.last_field_deadline().filter(has_passed))
    }

    #[inline]
    pub(crate) fn is_expired(&self, now: UnixMillis) -> bool {
        !self.never_expires() && self.expired_at(now).is_some()
    }

    /// The earliest deadline of the item and its fields.
    #[inline]
    pub(crate) fn first_deadline(&self) -> Option<UnixMillis> {
        self.deadline().into_iter().chain(self.first_field_deadline()).min()
    }

    pub(crate) fn kind(&self) -> ValueKind {
        match self.flags() >> KIND_SHIFT {
            LONG_MODIFIED => ValueKind::Modified,
            LONG_FILTER => ValueKind::Filter,
            code => ValueKind::from_code(code).unwrap_or(ValueKind::Plain),
        }
    }

    /// Returns true for a negative entry.
    pub(crate) fn is_negative(&self) -> bool {
        self.flags() >> KIND_SHIFT == ValueKind::Negative as u8
    }

    /// Returns true if the item can neither expire nor become stale by a tag. This is the common case.
    pub(crate) fn never_expires(&self) -> bool {
        let flags = self.flags();
        flags & (FLAG_DEADLINE | FLAG_META) == 0
            && flags >> KIND_SHIFT != ValueKind::ExpiringHash as u8
    }

    /// The records of a large collection.
    #[inline]
    pub(crate) fn tree(&self) -> Option<&Tree> {
        // SAFETY: the item owns the box, which is borrowed as long as `self` is.
        self.tree_pointer().map(|pointer| unsafe { &*pointer })
    }

    #[inline]
    pub(crate) fn tree_mut(&mut self) -> Option<&mut Tree> {
        // SAFETY: the item owns the box, which is borrowed mutably as long as `self` is.
        self.tree_pointer().map(|pointer| unsafe { &mut *pointer })
    }

    /// Frees the item, but not the nodes of its tree.
    pub(crate) fn into_tree(self) -> Option<Tree> {
        self.tree().cloned()
    }

    #[inline]
    pub(crate) fn meta(&self) -> EntryMeta<'_> {
        if self.flags() & FLAG_META == 0 {
            return EntryMeta::NONE;
        }
        let at = header_bytes(self.flags());
        EntryMeta::from_encoded(self.slice(at, self.meta_bytes()))
    }

    pub(crate) fn access(&self) -> Access {
        Access(self.access_word().load(Ordering::Relaxed))
    }

    /// Records a use. Writes only if the value changes, to avoid contention of readers on the cache line.
    #[inline]
    pub(crate) fn set_access(&self, access: Access) {
        if self.access() != access {
            self.access_word().store(access.0, Ordering::Relaxed);
        }
    }

    /// Size of the allocation, and of the tree or the long value.
    #[inline(always)]
    pub(crate) fn bytes(&self) -> usize {
        item_class(self.bytes_used())
            + self.tree().map_or(0, Tree::bytes)
            + self.long().map_or(0, |long| long.get().bytes())
    }

    /// As [`Self::expanded_bytes`], with an upper bound of the [plain](crate::collection::plain) form of a tree.
    pub(crate) fn plain_bytes(&self) -> usize {
        size_class(self.expanded_bytes_used()) + self.tree().map_or(0, Tree::plain_bytes_max)
    }

    /// Address of the item: unique among the items that exist at the same time.
    pub(crate) fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    pub(crate) fn parts(&self) -> ItemParts<'_> {
        ItemParts {
            key: self.key(),
            value: self.stored_value(),
            tree: self.tree(),
            deadline: self.deadline(),
            kind: self.kind(),
            access: self.access(),
            meta: self.meta(),
        }
    }

    /// Sets the log index at which an item with tags was written. 0 is before any log index.
    pub(crate) fn set_written_index(&mut self, index: u64) {
        if let Some(written) = self.meta().written_range() {
            let at = header_bytes(self.flags()) + written.start;
            self.write(at, &index.to_le_bytes());
        }
    }

    /// The value, for changes in place. A long one is copied: see [`Self::write_bytes`].
    #[inline]
    pub(crate) fn value_mut(&mut self) -> &mut [u8] {
        self.make_plain();
        let (at, len) = (self.value_at(), self.stored_len());
        // SAFETY: within the initialised bytes, as for `slice`; borrowed mutably as long as `self` is.
        unsafe { std::slice::from_raw_parts_mut(self.0.as_ptr().add(at), len) }
    }

    /// Appends these bytes to the value, then `zeros_count` zeros.
    fn extend_value(&mut self, bytes: &[u8], zeros_count: usize) {
        self.make_plain();
        let before = self.stored_len();
        self.resize_value(before + bytes.len() + zeros_count);
        let at = self.value_at() + before;
        self.write(at, bytes);
        self.write_zeros(at + bytes.len(), zeros_count);
    }

    /// Replaces a range of the value by bytes of any length.
    pub(crate) fn splice_value(&mut self, range: Range<usize>, bytes: &[u8]) {
        self.make_plain();
        let before = self.stored_len();
        if bytes.len() > range.len() {
            self.extend_value(&[], bytes.len() - range.len());
        }
        let value = self.value_mut();
        if bytes.len() != range.len() {
            value.copy_within(range.end..before, range.start + bytes.len());
        }
        value[range.start..][..bytes.len()].copy_from_slice(bytes);
        if bytes.len() < range.len() {
            self.resize_value(before + bytes.len() - range.len());
        }
    }

    /// The item must not have a tree.
    #[inline]
    pub(crate) fn set_value(&mut self, value: &[u8], kind: ValueKind) {
        debug_assert!(self.tree().is_none(), "a tree has no value");
        if let Some(code) = long_code(kind, value.len()) {
            return self.set_long(value, kind, code);
        }
        self.release_pointer();
        self.resize_value(value.len());
        let at = self.value_at();
        self.write(at, value);
        self.write_kind(kind as u8);
    }

    /// As [`Self::write_bytes`], for a string, which then counts as modified.
    pub(crate) fn write_value(&mut self, offset: usize, bytes: &[u8]) {
        self.write_bytes(offset, bytes);
        self.write_kind(if self.is_long() { LONG_MODIFIED } else { ValueKind::Modified as u8 });
    }

    /// Writes `bytes` at `offset` of the value. The value grows if necessary; a gap is filled with zeros.
    pub(crate) fn write_bytes(&mut self, offset: usize, bytes: &[u8]) {
        if self.is_long() || long_code(self.kind(), offset + bytes.len()).is_some() {
            return self.write_long(offset, bytes);
        }
        self.make_plain();
        let before = self.stored_len();
        if offset + bytes.len() > before {
            self.resize_value(offset + bytes.len());
            let at = self.value_at() + before;
            self.write_zeros(at, offset.saturating_sub(before));
        }
        let at = self.value_at() + offset;
        self.write(at, bytes);
    }

    pub(crate) fn set_deadline(&mut self, deadline: Option<UnixMillis>) {
        let has_deadline = self.flags() & FLAG_DEADLINE != 0;
        match deadline {
            Some(deadline) if has_deadline => {
                let at = header_bytes(self.flags()) - DEADLINE_BYTES;
                self.write(at, &deadline.millis().to_le_bytes());
            }
            None if !has_deadline => {}
            Some(_) | None => *self = Self::new(ItemParts { deadline, ..self.parts() }),
        }
    }

    pub(crate) fn set_kind(&mut self, kind: ValueKind) {
        self.make_plain();
        self.write_kind(kind as u8);
    }

    /// Returns true if the stored value starts with a pointer: to a codec, or to a long value.
    #[inline]
    fn has_pointer(&self) -> bool {
        self.flags() >> KIND_SHIFT >= LONG_CODES.start
    }

    /// Gives up that pointer. The value is then meaningless, and the caller must replace or free it.
    #[inline]
    fn release_pointer(&mut self) {
        if self.has_pointer() {
            self.release_codec();
            self.release_long();
        }
    }

    /// Moves the plain value into the item. Must precede each change of the stored value or of its kind.
    #[inline]
    fn make_plain(&mut self) {
        if self.has_pointer() {
            *self = self.inlined();
        }
    }

    #[cold]
    fn inlined(&self) -> Self {
        let value = self.value();
        Self::with_value_len(self.parts(), &value, value.len())
    }

    fn write_kind(&mut self, code: u8) {
        let flags = self.flags() & !(u8::MAX << KIND_SHIFT) | code << KIND_SHIFT;
        self.write(FLAGS_AT, &[flags]);
    }

    /// Changes the length of the value and of the allocation. The new part of the value is not initialised:
    /// the caller must write all of it before any read.
    fn resize_value(&mut self, value_len: usize) {
        let (before, after) =
            (layout_of(self.bytes_used()), layout_of(self.value_at() + value_len));
        if self.flags() & FLAG_LONG != long_flag(self.key_len(), value_len)
            || before != after && after.size() <= COPIED_BYTES_MAX && self.tree_pointer().is_none()
        {
            *self = Self::with_value_len(self.parts(), self.uncompressed_value(), value_len);
        } else if before != after {
            // SAFETY: the item was allocated with `before` (invariant), whose alignment is that of `after`;
            // the new size is not zero, and `layout_of` has checked it.
            let pointer = unsafe { realloc(self.0.as_ptr(), before, after.size()) };
            self.0 = NonNull::new(pointer).unwrap_or_else(|| handle_alloc_error(after));
        }
        self.write_value_len(value_len);
    }

    fn write_value_len(&mut self, value_len: usize) {
        if self.flags() & FLAG_LONG == 0 {
            let value_len = u16::try_from(value_len).expect("a longer value has the flag");
            self.write(VALUE_LEN_AT, &value_len.to_ne_bytes());
        } else {
            self.write(LONG_VALUE_LEN_AT, &long_len(value_len));
        }
    }

    #[inline]
    fn header<const BYTES: usize>(&self, offset: usize) -> [u8; BYTES] {
        self.slice(offset, BYTES).try_into().expect("the slice has this length")
    }

    fn flags(&self) -> u8 {
        // SAFETY: within the initialised header.
        unsafe { self.0.as_ptr().add(FLAGS_AT).read() }
    }

    #[inline]
    fn tree_pointer(&self) -> Option<*mut Tree> {
        let flags = self.flags();
        // SAFETY: with this flag, the initialised header has a pointer at this offset.
        let read =
            || unsafe { self.0.as_ptr().add(tree_at(flags)).cast::<*mut Tree>().read_unaligned() };
        (flags & FLAG_TREE != 0).then(read)
    }

    #[inline]
    fn key_len(&self) -> usize {
        match self.flags() & FLAG_LONG {
            0 => u8::from_ne_bytes(self.header(KEY_LEN_AT)).into(),
            _ => u32::from_ne_bytes(self.header(LONG_KEY_LEN_AT)) as usize,
        }
    }

    #[inline]
    fn key_at(&self) -> usize {
        let flags = self.flags();
        let extra_bytes = if flags & FLAG_META == 0 { 0 } else { self.meta_bytes() };
        header_bytes(flags) + extra_bytes
    }

    /// Length of the entry metadata of an item that has some; its first byte contains the length.
    #[cold]
    fn meta_bytes(&self) -> usize {
        EntryMeta::len_from_head(self.slice(header_bytes(self.flags()), 1)[0])
    }

    #[inline]
    fn value_at(&self) -> usize {
        self.key_at() + self.key_len()
    }

    #[inline]
    fn bytes_used(&self) -> usize {
        self.value_at() + self.stored_len()
    }

    fn access_word(&self) -> &AtomicU32 {
        // SAFETY: aligned to four, valid as long as the item, and by the invariant accessed only as an atomic
        // while the item is shared.
        unsafe { AtomicU32::from_ptr(self.0.as_ptr().cast()) }
    }

    /// Bytes after the access word. `offset` and `len` follow from the header.
    fn slice(&self, offset: usize, len: usize) -> &[u8] {
        debug_assert!(offset >= FLAGS_AT);
        // SAFETY: the callers take offset and length from the header, so the range is within the initialised
        // bytes; it excludes the access word, so nothing in it changes while borrowed.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().add(offset), len) }
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        // SAFETY: the callers keep offset + length within the size that they have just allocated; the source
        // cannot overlap, since `self` is borrowed mutably.
        unsafe { self.0.as_ptr().add(offset).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) }
    }

    fn write_zeros(&mut self, offset: usize, count: usize) {
        // SAFETY: as for `write`.
        unsafe { self.0.as_ptr().add(offset).write_bytes(0, count) }
    }
}

impl Drop for Item {
    fn drop(&mut self) {
        self.release_pointer();
        if let Some(pointer) = self.tree_pointer() {
            // SAFETY: the item owns the box (invariant), which is not used afterwards.
            drop(unsafe { Box::from_raw(pointer) });
        }
        let layout = layout_of(self.bytes_used());
        // SAFETY: allocated with this layout (invariant), and not used afterwards.
        unsafe { dealloc(self.0.as_ptr(), layout) }
    }
}

/// Starts to load the first and the last byte of a value into the processor's caches.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    prefetch_line(start);
    prefetch_line(start.wrapping_add(size_of_val(value).saturating_sub(1)));
}

/// Starts to load all bytes into the processor's caches.
#[inline]
pub(crate) fn prefetch_all(bytes: &[u8]) {
    let Range { start, end } = bytes.as_ptr_range();
    let mut line = start.wrapping_sub(start.addr() % CACHE_LINE_BYTES);
    while line < end {
        prefetch_line(line);
        line = line.wrapping_add(CACHE_LINE_BYTES);
    }
}

#[inline]
fn prefetch_line(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint that accepts any address, and every x86-64 processor has SSE.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a prefetch is a hint that accepts any address.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _unused = address;
}

/// Offset of the entry metadata, or of the key if there is none.
fn header_bytes(flags: u8) -> usize {
    let tree_bytes = if flags & FLAG_TREE == 0 { 0 } else { size_of::<*mut Tree>() };
    let deadline_bytes = if flags & FLAG_DEADLINE == 0 { 0 } else { DEADLINE_BYTES };
    tree_at(flags) + tree_bytes + deadline_bytes
}

fn tree_at(flags: u8) -> usize {
    if flags & FLAG_LONG == 0 { LONG_KEY_LEN_AT } else { LONG_VALUE_LEN_AT + size_of::<u32>() }
}

fn long_flag(key_len: usize, value_len: usize) -> u8 {
    if key_len > u8::MAX.into() || value_len > u16::MAX.into() { FLAG_LONG } else { 0 }
}

fn long_len(len: usize) -> [u8; 4] {
    u32::try_from(len).expect("keys and values are limited below 4 GiB").to_ne_bytes()
}

fn allocate(layout: Layout) -> NonNull<u8> {
    // SAFETY: the layout of an item never has size zero.
    let pointer = unsafe { alloc(layout) };
    NonNull::new(pointer).unwrap_or_else(|| handle_alloc_error(layout))
}

fn layout_of(bytes: usize) -> Layout {
    Layout::from_size_align(item_class(bytes), ALIGN).expect("an item is smaller than isize::MAX")
}

/// As [`size_class`], with steps of 8 up to 64 bytes: `hoard` builds jemalloc with these classes, as Redis does.
#[inline]
fn item_class(bytes: usize) -> usize {
    if bytes <= 64 { bytes.next_multiple_of(8) } else { size_class(bytes) }
}

/// The size class for this number of bytes: steps of 16 up to 128, then four classes per doubling. These are
/// jemalloc's classes, so the counted size equals the allocated size.
///
/// The limits of leases and pending writes count names by these classes. Replicas must agree on those, so other classes
/// need another function.
#[inline]
pub(crate) fn size_class(bytes: usize) -> usize {
    if bytes <= 128 {
        return bytes.next_multiple_of(16).max(16);
    }
    let step = (bytes - 1).ilog2() - 2;
    bytes.next_multiple_of(1 << step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts<'a>(key: &'a [u8], value: &'a [u8], deadline: Option<u64>) -> ItemParts<'a> {
        ItemParts {
            key,
            value: ItemValue::Plain(value),
            tree: None,
            deadline: deadline.map(UnixMillis::new),
            kind: ValueKind::Plain,
            access: Access(7),
            meta: EntryMeta::NONE,
        }
    }

    #[track_caller]
    fn check(item: &Item, expected: ItemParts<'_>) {
        assert_eq!(item.key(), expected.key);
        assert_eq!(item.value(), expected.value.expand());
        assert_eq!(item.deadline(), expected.deadline);
        assert_eq!(item.kind(), expected.kind);
        assert_eq!(item.access(), expected.access);
    }

    #[test]
    fn size_classes_are_those_of_jemalloc() {
        for (bytes, class) in [
            (0, 16),
            (16, 16),
            (17, 32),
            (126, 128),
            (128, 128),
            (129, 160),
            (160, 160),
            (161, 192),
            (256, 256),
            (257, 320),
            (1025, 1280),
            (14 << 10, 14 << 10),
            ((14 << 10) + 1, 16 << 10),
        ] {
            assert_eq!(size_class(bytes), class, "{bytes}");
        }
    }

    #[test]
    fn an_item_returns_the_stored_parts() {
        for key_len in [0, 1, 16, 255, 256, 70_000] {
            for value_len in [0, 1, 100, 65_535, 65_536] {
                for deadline in [None, Some(0), Some(u64::MAX)] {
                    let (key, value) = (vec![b'k'; key_len], vec![b'v'; value_len]);
                    let parts = parts(&key, &value, deadline);
                    check(&Item::new(parts), parts);
                }
            }
        }
    }

    #[test]
    fn a_value_changes_in_place_within_its_size_class() {
        let mut item = Item::new(parts(b"key", &[1; 102], None));
        let address = item.address();
        item.set_value(&[2; 105], ValueKind::Plain);
        assert_eq!(item.address(), address);
        check(&item, parts(b"key", &[2; 105], None));
        item.set_value(&[3; 4000], ValueKind::Plain);
        check(&item, parts(b"key", &[3; 4000], None));
        item.set_value(b"", ValueKind::Plain);
        check(&item, parts(b"key", b"", None));
        assert_eq!(item.bytes(), 16);
    }

    #[test]
    fn a_value_grows_by_zeros_and_bytes() {
        let mut item = Item::new(parts(b"key", b"ab", Some(5)));
        item.write_value(5, b"xy");
        let grown =
            |value| ItemParts { kind: ValueKind::Modified, ..parts(b"key", value, Some(5)) };
        check(&item, grown(b"ab\0\0\0xy"));
        item.write_value(1, b"B");
        check(&item, grown(b"aB\0\0\0xy"));
        let long = vec![b'z'; 300];
        item.write_value(6, &long);
        assert_eq!(item.value()[..6], *b"aB\0\0\0x");
        assert_eq!(item.value()[6..], long);
    }

    #[test]
    fn a_value_crosses_the_limit_of_short_lengths_in_both_directions() {
        let value: Vec<_> = (0..65_540_u32).map(|at| at as u8).collect();
        let mut item = Item::new(parts(b"key", &value[..65_530], Some(5)));
        for end in 65_531..=value.len() {
            item.extend_value(&value[end - 1..end], 0);
            check(&item, parts(b"key", &value[..end], Some(5)));
        }
        item.splice_value(0..65_500, b"");
        check(&item, parts(b"key", &value[65_500..], Some(5)));
        assert_eq!(item.bytes(), Item::new(item.parts()).bytes());
    }

    #[test]
    fn a_long_value_is_shared_until_it_changes_and_saves_no_bytes() {
        let value = vec![7; 300_000];
        let mut item = Item::new(parts(b"key", &value, None));
        let copy = Item::new(item.parts());
        assert_eq!(item.uncompressed_value().as_ptr(), copy.uncompressed_value().as_ptr());
        assert_eq!((item.saved_bytes(), item.expanded_bytes()), (0, item.bytes()));
        item.write_bytes(0, b"x");
        check(&copy, parts(b"key", &value, None));
        item.splice_value(1..300_000, b"y");
        check(&item, parts(b"key", b"xy", None));
    }

    #[test]
    fn a_short_item_has_a_header_of_eight_bytes() {
        assert_eq!(Item::new(parts(&[b'k'; 16], &[b'v'; 32], None)).bytes(), 56);
    }

    #[test]
    fn a_range_of_a_value_is_replaced() {
        let mut item = Item::new(parts(b"key", b"abcdef", None));
        item.splice_value(1..3, &[b'x'; 200]);
        item.splice_value(2..201, b"y");
        check(&item, parts(b"key", b"axydef", None));
    }

    #[test]
    fn an_item_keeps_its_tree_when_it_gets_a_deadline() {
        let tree = Tree::new(crate::collection::records::RecordBuffer::of(&[b"element"]).records());
        let mut item = Item::new(ItemParts { tree: Some(&tree), ..parts(&[b'k'; 300], b"", None) });
        item.set_deadline(Some(UnixMillis::new(9)));
        check(&item, parts(&[b'k'; 300], b"", Some(9)));
        assert_eq!(item.bytes(), 384 + tree.bytes());
        assert_eq!(item.into_tree().map(|tree| tree.count()), Some(1));
    }

    #[test]
    fn a_deadline_can_be_set_and_removed() {
        let mut item = Item::new(parts(b"key", b"value", None));
        for deadline in [None, Some(7), Some(8), None, Some(9)] {
            item.set_deadline(deadline.map(UnixMillis::new));
            check(&item, parts(b"key", b"value", deadline));
        }
        assert!(item.is_expired(UnixMillis::new(9)));
        assert!(!item.is_expired(UnixMillis::new(8)));
    }

    #[test]
    fn concurrent_readers_may_record_accesses() {
        let item = Item::new(parts(b"key", b"value", None));
        std::thread::scope(|scope| {
            for number in 0..4 {
                let item = &item;
                scope.spawn(move || {
                    for _ in 0..100 {
                        item.set_access(Access(number));
                        assert_eq!(item.uncompressed_value(), b"value");
                    }
                });
            }
        });
        assert!(item.access().0 < 4);
    }
}
