//! `BITOP` and `PFMERGE` with keys in several slots: computes the [`Write::Replace`] for the destination, and reads
//! the sources in place.
//!
//! The step is the one that [`Overlay::write`] and [`Overlay::image_after`] would give, but these copy every key first.

use fearless_simd::Level;

use crate::snapshot::encode_string_head;
use crate::table::entry_meta::EntryMeta;
use crate::table::item::{Item, ItemParts, ItemValue, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::types::bitmap::combine::BitSources;
use crate::{BitOperator, OpError, Overlay, ReplaceCause, Reply, Store, Write};

/// The result of a write that [combines strings](Write::combines_strings).
pub struct CombinedString<'a> {
    key: &'a [u8],
    cause: ReplaceCause,
    /// `None`: the key does not change.
    image: Option<Vec<u8>>,
    /// The reply to the write.
    pub reply: Reply<'static>,
    /// Cost of reading the sources, as [`Write::work_bytes`].
    pub work_bytes: usize,
}

impl CombinedString<'_> {
    /// The step with the effect of the write, if it has one.
    #[must_use]
    pub fn step(&self) -> Option<Write<'_>> {
        let Self { key, cause, .. } = *self;
        self.image.as_deref().map(|image| Write::Replace { key, image, cause })
    }
}

impl Write<'_> {
    /// Returns true for `BITOP` and `PFMERGE`.
    #[must_use]
    #[inline]
    pub const fn combines_strings(&self) -> bool {
        matches!(self, Self::CombineBits { .. } | Self::MergeHyperLogLogs { .. })
    }
}

impl Overlay {
    /// Computes the result of a write, without changing the overlay. Its keys need not be prepared.
    /// `None` unless it [combines strings](Write::combines_strings).
    #[must_use]
    pub fn combine_strings<'a>(
        &self,
        store: &Store,
        write: &Write<'a>,
    ) -> Option<CombinedString<'a>> {
        self.reader(store).combine_strings(write)
    }
}

impl Reader<'_> {
    pub(crate) fn combine_strings<'a>(&self, write: &Write<'a>) -> Option<CombinedString<'a>> {
        let mut work_bytes = write.work_bytes();
        let (key, result) = match *write {
            Write::CombineBits { operator, to, ref sources } => {
                let sources = self.bit_sources(sources);
                work_bytes = sources.as_ref().map_or(0, BitSources::total_bytes);
                (to, sources.map(|sources| self.image_of_bits(operator, to, sources)))
            }
            Write::MergeHyperLogLogs { to, ref sources } => {
                (to, self.image_of_union(to, sources).map(|it| (Some(it), Reply::Ok)))
            }
            _ => return None,
        };
        let (image, reply) = result.unwrap_or_else(|error| (None, Reply::Error(error)));
        Some(CombinedString { key, cause: write.replace_cause(), image, reply, work_bytes })
    }

    fn image_of_bits(
        &self,
        operator: BitOperator,
        to: &[u8],
        sources: BitSources<'_>,
    ) -> (Option<Vec<u8>>, Reply<'static>) {
        let before = self.find(to);
        let length = sources.length();
        if length == 0 {
            return (before.map(|_| Vec::new()), Reply::Int(0));
        }
        let parts = self.parts_after(to, before.filter(|item| item.tree().is_none()));
        let mut image = encode_string_head(
            ItemParts { deadline: None, meta: EntryMeta::NONE, ..parts },
            length,
        );
        sources.combine(Level::new(), operator, &mut image);
        (Some(image), Reply::Int(length as i64))
    }

    fn image_of_union(&self, to: &[u8], sources: &[&[u8]]) -> Result<Vec<u8>, OpError> {
        let value = self.merged_hyperloglog(to, sources)?;
        let mut image = encode_string_head(self.parts_after(to, self.find(to)), value.len());
        image.extend_from_slice(&value);
        Ok(image)
    }

    /// The fields of a string after a write to it, without its key and its value.
    fn parts_after<'i>(&self, key: &[u8], before: Option<&'i Item>) -> ItemParts<'i> {
        let touched = |item: &Item| {
            self.counting.touched(item.access(), KeyHash::new(key, self.seed).0, self.now)
        };
        ItemParts {
            key: b"",
            value: ItemValue::Plain(b""),
            tree: None,
            deadline: before.and_then(Item::deadline),
            kind: ValueKind::Modified,
            access: before.map_or_else(|| self.counting.fresh(self.now), touched),
            meta: before.map_or(EntryMeta::NONE, Item::meta),
        }
    }
}
