//! Collections in the payloads of `DUMP` and `RESTORE`: see [`crate::dump`].
//!
//! ```text
//! list, set        count, string*
//! sorted set       count, (member, score f64)*
//! hash             count, (name, value)*
//! with deadlines   earliest deadline u64, count, (deadline - earliest + 1, or 0; name, value)*      Redis 7.4
//! ```
//! Only these forms are written. The compact ones of Redis and Valkey are also read. Streams have their own
//! module, [`super::stream::rdb`].

pub(super) mod compact;
pub(super) mod decode;

pub(crate) use self::decode::Elements;
use super::map::Entry;
use super::op::End;
use super::replies::{ELEMENT_BYTES, check_changed, stored_bytes_max};
use super::{Collection, hash, list};
use crate::dump::{RDB_VERSION, put_length, put_string, seal};
use crate::item::Item;
use crate::read::Reader;
use crate::write::Writer;
use crate::{OpError, ValueType};

const TYPE_LIST: u8 = 1;
const TYPE_SET: u8 = 2;
const TYPE_HASH: u8 = 4;
const TYPE_SORTED_SET: u8 = 5;
const TYPE_EXPIRING_HASH: u8 = 24;

/// The version of Redis 7.4. Older ones do not have deadlines of fields.
const EXPIRING_HASH_VERSION: u16 = 12;

impl Reader<'_> {
    /// The payload for an item that is not a string. It has the limits of `RESTORE`.
    pub(crate) fn dump_collection(&self, item: &Item) -> Result<Vec<u8>, OpError> {
        let kind = match item.kind().value_type() {
            ValueType::List => TYPE_LIST,
            ValueType::Set => TYPE_SET,
            ValueType::Hash => TYPE_HASH,
            ValueType::SortedSet => TYPE_SORTED_SET,
            ValueType::Stream => {
                return Collection::new(item, self.seed).dump_stream(self.value_bytes_max);
            }
            ValueType::String | ValueType::Filter => return Err(OpError::DumpType),
        };
        let entries = self.dumped_entries(Collection::new(item, self.seed))?;
        let earliest = item.next_field_deadline(self.now).map(|deadline| deadline.millis());
        let mut out = vec![if earliest.is_some() { TYPE_EXPIRING_HASH } else { kind }];
        out.extend(earliest.into_iter().flat_map(u64::to_le_bytes));
        put_length(&mut out, entries.len() as u64);
        for entry in entries {
            if let Some(earliest) = earliest {
                put_length(&mut out, entry.rank.map_or(0, |it| it.saturating_sub(earliest) + 1));
            }
            put_string(&mut out, entry.name);
            match kind {
                TYPE_HASH => put_string(&mut out, entry.value),
                TYPE_SORTED_SET => out.extend(entry.score().to_le_bytes()),
                _ => {}
            }
        }
        Ok(seal(out, if earliest.is_some() { EXPIRING_HASH_VERSION } else { RDB_VERSION }))
    }

    fn dumped_entries<'c>(&self, collection: Collection<'c>) -> Result<Vec<Entry<'c>>, OpError> {
        let count = collection.entries_count();
        check_changed(count).map_err(|_| OpError::DumpTooLarge)?;
        let entries: Vec<_> = match collection.kind.value_type() {
            ValueType::List => collection.records.all().map(Entry::named).collect(),
            ValueType::Hash => {
                collection.entries().filter(|it| hash::is_live(it, self.now)).collect()
            }
            // Redis inserts fastest at the front.
            ValueType::SortedSet => collection.ranking().iter(0..count, End::Back).collect(),
            _ => collection.entries().collect(),
        };
        let bytes: usize =
            entries.iter().map(|it| it.name.len() + it.value.len() + ELEMENT_BYTES).sum();
        (bytes <= stored_bytes_max(self.value_bytes_max))
            .then_some(entries)
            .ok_or(OpError::DumpTooLarge)
    }
}

impl Writer<'_> {
    /// A new item with these elements. `None` if they are fields that have all expired.
    pub(crate) fn restore_collection(
        &mut self,
        key: &[u8],
        elements: &Elements,
    ) -> Result<Option<Item>, OpError> {
        let ((), item) = self.edit_new(key, elements.value_type, |editor| {
            let (entries, stamp) = (elements.entries(), editor.stamp);
            match elements.value_type {
                ValueType::List => list::replace(editor, 0..0, elements.names.records()),
                ValueType::Hash => {
                    editor.fill(entries.filter(|it| hash::is_live(it, stamp)).collect())
                }
                _ => editor.fill(entries.collect()),
            }
            editor.count_examined(elements.names.records().len() * ELEMENT_BYTES);
            Ok(())
        })?;
        Ok(item)
    }
}
