//! Entry metadata that few items have: a soft deadline and tags.
//!
//! ```text
//! metadata   head u8: soft? 0x80 | number of tags, [soft deadline u64], [written u64, (tag u64)+]
//! ```
//! It is stored inside the item, behind a flag. So every operation that moves, copies, evicts, sends or
//! counts items includes it, and an item without metadata needs no extra byte. Rejected: a separate table,
//! which each of these operations would have to keep consistent.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::UnixMillis;
use crate::operation::op::TAGS_COUNT_MAX;

/// Invalidation tag, stored as a hash of its name. Two names with the same hash are invalidated together; the
/// only effect is an unnecessary reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub(crate) u64);

impl Tag {
    /// The tag with this name.
    #[must_use]
    pub fn from_name(name: &[u8]) -> Self {
        Self(xxh3_64(name))
    }

    /// The tag with this [hash](Self::hash).
    #[must_use]
    pub const fn from_hash(hash: u64) -> Self {
        Self(hash)
    }

    /// The hash of its name. It is the same in all clusters.
    #[must_use]
    pub const fn hash(self) -> u64 {
        self.0
    }

    pub(crate) const fn digest(self) -> TagDigest {
        TagDigest(self.0 as u32)
    }
}

/// A part of the hash of a tag, for indexes. Equal digests of different tags only cost time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TagDigest(pub(crate) u32);

/// For each tag, the index of the last log entry that invalidated it.
pub(crate) type InvalidatedTags = BTreeMap<Tag, u64>;

const HAS_SOFT: u8 = 0x80;
const _: () = assert!(TAGS_COUNT_MAX < HAS_SOFT as usize, "the tag count must leave this bit free");

/// Maximum size of entry metadata.
const BYTES_MAX: usize = 1 + 8 + 8 + TAGS_COUNT_MAX * 8;

/// Encoded entry metadata. Empty if the item has none.
#[derive(Clone, Copy, Default, Eq)]
pub(crate) struct EntryMeta<'a>(&'a [u8]);

impl PartialEq for EntryMeta<'_> {
    /// With AVX-512, `memcmp` takes hundreds of cycles for an empty slice, whose address is not mapped.
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && (self.0.is_empty() || self.0 == other.0)
    }
}

/// Buffer for new entry metadata, without a heap allocation.
pub(crate) struct EntryMetaBuf {
    bytes: [u8; BYTES_MAX],
    len: usize,
}

impl EntryMetaBuf {
    /// `written` is the index of the log entry that wrote the value. Tags beyond [`TAGS_COUNT_MAX`] are
    /// dropped: the decoders of requests and of the log reject them.
    pub(crate) fn new(soft: Option<UnixMillis>, written: u64, tags: &[&[u8]]) -> Self {
        Self::with_tags(soft, written, tags.iter().map(|name| Tag::from_name(name)))
    }

    pub(crate) fn with_tags(
        soft: Option<UnixMillis>,
        written: u64,
        tags: impl ExactSizeIterator<Item = Tag>,
    ) -> Self {
        let mut entry_meta = Self { bytes: [0; BYTES_MAX], len: 0 };
        if soft.is_none() && tags.len() == 0 {
            return entry_meta;
        }
        let tags = tags.take(TAGS_COUNT_MAX);
        entry_meta.push(&[if soft.is_some() { HAS_SOFT } else { 0 } | tags.len() as u8]);
        if let Some(soft) = soft {
            entry_meta.push(&soft.millis().to_le_bytes());
        }
        if tags.len() > 0 {
            entry_meta.push(&written.to_le_bytes());
            tags.for_each(|tag| entry_meta.push(&tag.0.to_le_bytes()));
        }
        entry_meta
    }

    pub(crate) fn as_meta(&self) -> EntryMeta<'_> {
        EntryMeta(&self.bytes[..self.len])
    }

    fn push(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }
}

impl<'a> EntryMeta<'a> {
    pub(crate) const NONE: Self = Self(&[]);

    /// Returns `None` if the bytes are not valid metadata or contain neither a soft deadline nor tags.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let entry_meta = Self(bytes);
        let fits = entry_meta.encoded_len() == bytes.len()
            && entry_meta.tags_count() <= TAGS_COUNT_MAX
            && entry_meta.soft_bytes() + entry_meta.tags_count() > 0;
        fits.then_some(entry_meta)
    }

    /// Interprets bytes that were written as entry metadata. Does not validate them.
    pub(crate) fn from_encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn is_none(self) -> bool {
        self.0.is_empty()
    }

    /// Soft deadline: from this time on the value needs a reload, but may still be returned.
    pub(crate) fn soft_deadline(self) -> Option<UnixMillis> {
        let soft = (self.soft_bytes() > 0).then(|| self.0.get(1..).and_then(<[u8]>::first_chunk));
        soft.flatten().map(|bytes| UnixMillis::new(u64::from_le_bytes(*bytes)))
    }

    pub(crate) fn tags(self) -> impl Iterator<Item = Tag> {
        let (chunks, _) = self.tags_part().get(8..).unwrap_or_default().as_chunks();
        chunks.iter().map(|bytes| Tag(u64::from_le_bytes(*bytes)))
    }

    pub(crate) fn digests(self) -> impl Iterator<Item = TagDigest> {
        self.tags().map(Tag::digest)
    }

    pub(crate) fn has_tags(self) -> bool {
        self.tags_count() > 0
    }

    /// Returns true if one of its tags was invalidated after the value was written.
    pub(crate) fn is_stale(self, invalidated: &InvalidatedTags) -> bool {
        let Some(written) = self.tags_part().first_chunk().map(|it| u64::from_le_bytes(*it)) else {
            return false;
        };
        self.tags().any(|tag| invalidated.get(&tag).is_some_and(|&index| index > written))
    }

    /// Length of the metadata that starts with this byte.
    pub(crate) fn len_from_head(head: u8) -> usize {
        let soft_bytes = if head & HAS_SOFT == 0 { 0 } else { 8 };
        let tags_count = usize::from(head & !HAS_SOFT);
        let tags_bytes = if tags_count > 0 { 8 + tags_count * 8 } else { 0 };
        1 + soft_bytes + tags_bytes
    }

    /// Position of the index of the log entry that wrote the value. `None` if there are no tags.
    pub(crate) fn written_range(self) -> Option<std::ops::Range<usize>> {
        let start = 1 + self.soft_bytes();
        self.has_tags().then_some(start..start + 8)
    }

    fn encoded_len(self) -> usize {
        Self::len_from_head(self.head())
    }

    fn head(self) -> u8 {
        self.0.first().copied().unwrap_or(0)
    }

    fn tags_count(self) -> usize {
        usize::from(self.head() & !HAS_SOFT)
    }

    fn soft_bytes(self) -> usize {
        if self.head() & HAS_SOFT == 0 { 0 } else { 8 }
    }

    fn tags_part(self) -> &'a [u8] {
        self.0.get(1 + self.soft_bytes()..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_returns_the_encoded_metadata() {
        let many: Vec<&[u8]> = vec![b"t"; TAGS_COUNT_MAX];
        let cases: [(Option<u64>, &[&[u8]]); 5] =
            [(None, &[]), (Some(5), &[]), (None, &[b"a"]), (Some(9), &[b"a", b""]), (None, &many)];
        for (soft, tags) in cases {
            let entry_meta = EntryMetaBuf::new(soft.map(UnixMillis::new), 77, tags);
            let read = entry_meta.as_meta();
            assert_eq!(read.soft_deadline().map(UnixMillis::millis), soft);
            let expected: Vec<_> = tags.iter().map(|tag| Tag::from_name(tag)).collect();
            assert_eq!(read.tags().collect::<Vec<_>>(), expected);
            assert_eq!(read.is_none(), soft.is_none() && tags.is_empty());
            assert_eq!(EntryMeta::parse(read.as_bytes()).is_none(), read.is_none());
            let longer = [read.as_bytes(), b"more"].concat();
            assert!(EntryMeta::parse(&longer).is_none());
            if let Some(&head) = read.as_bytes().first() {
                assert_eq!(EntryMeta::len_from_head(head), read.as_bytes().len());
            }
        }
    }

    #[test]
    fn only_a_later_invalidation_makes_an_item_stale() {
        let entry_meta = EntryMetaBuf::new(None, 10, &[b"a", b"b"]);
        for (tag, index, is_stale) in [("a", 10, false), ("b", 11, true), ("c", 99, false)] {
            let invalidated = InvalidatedTags::from([(Tag::from_name(tag.as_bytes()), index)]);
            assert_eq!(entry_meta.as_meta().is_stale(&invalidated), is_stale, "{tag} {index}");
        }
    }
}
