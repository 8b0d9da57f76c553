//! `HOARD.RESTORE`: sets a key from a backup, with the parts that no command of Redis can express: the bits of a Bloom
//! filter, an absolute soft deadline, and tags of which only the hashes are known.
//!
//! Tags get the index of this step. With that of another log, later invalidations could count as earlier ones. An invalid
//! value is an error reply, never a corrupt entry, which would stop all replicas.

use crate::log::codec::FieldReader;
use crate::log::write_codec::{Field, logged};
use crate::table::entry_meta::EntryMetaBuf;
use crate::table::item::{Item, ItemParts, ValueKind};
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::types::bloom::BloomFilter;
use crate::{CorruptEntry, Expiry, InitialAccess, OpError, Reply, TAGS_COUNT_MAX, Tag, UnixMillis};

logged! {
    /// The value that `HOARD.RESTORE` sets.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum RestoredValue<'a> {
        /// The present one, such as a collection that was written in parts.
        Keep = 0,
        /// A string.
        String(value: &'a [u8]) = 1,
        /// A payload of [`crate::Read::Dump`].
        Dump(payload: &'a [u8]) = 2,
        /// A Bloom filter, as in [`crate::StoredValue::Filter`].
        Filter(bytes: &'a [u8]) = 3,
    }
}

logged! {
    /// The deadlines and tags that `HOARD.RESTORE` sets. They replace those of the key.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct KeyAttributes {
        /// Time at which the key expires.
        pub deadline: Option<UnixMillis>,
        /// Time from which on the value needs a reload.
        pub soft_deadline: Option<UnixMillis>,
        /// At most [`TAGS_COUNT_MAX`].
        pub tags: Vec<Tag>,
    } where KeyAttributes::check
}

impl<'a> RestoredValue<'a> {
    /// Returns `None` if the bytes are not a valid filter.
    #[must_use]
    pub fn checked_filter(bytes: &'a [u8]) -> Option<Self> {
        BloomFilter::parse(bytes).map(|_| Self::Filter(bytes))
    }
}

impl KeyAttributes {
    fn check(&self) -> Result<(), CorruptEntry> {
        if self.tags.len() > TAGS_COUNT_MAX { Err(CorruptEntry("too many tags")) } else { Ok(()) }
    }
}

impl<'a> Field<'a> for Tag {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        u64::decode(fields).map(Self)
    }
}

impl Writer<'_> {
    pub(crate) fn restore_with_attributes(
        &mut self,
        key: &[u8],
        value: RestoredValue<'_>,
        attributes: &KeyAttributes,
    ) -> Outcome {
        let KeyAttributes { deadline, soft_deadline, ref tags } = *attributes;
        let meta = EntryMetaBuf::with_tags(soft_deadline, self.index, tags.iter().copied());
        let meta = meta.as_meta();
        let bytes = match value {
            RestoredValue::Keep => None,
            RestoredValue::String(value) => Some((value, ValueKind::Plain)),
            RestoredValue::Dump(payload) => {
                self.restore(key, payload, Expiry::Clear, true, InitialAccess::IdleSecs(0))?;
                None
            }
            RestoredValue::Filter(bytes) => {
                BloomFilter::parse(bytes).ok_or(OpError::DumpFormat)?;
                Some((bytes, ValueKind::Filter))
            }
        };
        let key_slot = self.find_key(key);
        match (bytes, key_slot.value_at) {
            (Some((value, _)), _) if value.len() > self.value_bytes_max => {
                return Err(OpError::TooLong);
            }
            (Some((value, kind)), _) => {
                self.put(key_slot, NewEntry { value, deadline, kind, meta })
            }
            // A hash ends with its last field.
            (None, None) => {}
            (None, Some(_)) if deadline.is_some_and(|it| it <= self.stamp) => self.remove(key_slot),
            (None, Some(at)) => self.modify(key_slot, at, |item| {
                *item = Item::new(ItemParts { deadline, meta, ..item.parts() });
            }),
        }
        Ok(Reply::Ok)
    }
}
