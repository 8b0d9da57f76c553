//! Collections in the payloads of `DUMP` and `RESTORE`: see [`crate::dump`].
//!
//! ```text
//! list, set        count, string*
//! sorted set       count, (member, score f64)*
//! hash             count, (name, value)*
//! with deadlines   earliest deadline u64, count, (deadline - earliest + 1, or 0; name, value)*      Redis 7.4
//! ```
//! Only these forms are written. The compact ones of Redis and Valkey are also read. Streams have their own
//! module, [`crate::types::stream::rdb`].

mod decode;

use scatterhoard_rdb::encoding::{
    TYPE_EXPIRING_HASH, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET,
};

pub(crate) use self::decode::Elements;
use super::Collection;
use super::map::Entry;
use super::op::End;
use super::replies::ELEMENT_BYTES;
use crate::dump::{RDB_VERSION, check_dumped, put_length, put_string, seal};
use crate::table::item::Item;
use crate::table::reader::Reader;
use crate::table::writer::Writer;
use crate::types::{hash, list};
use crate::{OpError, ValueType};

/// The version of Redis 7.4. Older ones do not have deadlines of fields.
const EXPIRING_HASH_VERSION: u16 = 12;

impl Reader<'_> {
    /// The payload for an item that is not a string.
    pub(crate) fn dump_collection(&self, item: &Item) -> Result<Vec<u8>, OpError> {
        let kind = match item.kind().value_type() {
            ValueType::List => TYPE_LIST,
            ValueType::Set => TYPE_SET,
            ValueType::Hash => TYPE_HASH,
            ValueType::SortedSet => TYPE_SORTED_SET,
            ValueType::Stream => {
                return Collection::new(item, self.seed)
                    .dump_stream(self.limits, self.value_bytes_max);
            }
            ValueType::String | ValueType::Filter => return Err(OpError::DumpType),
        };
        let collection = Collection::new(item, self.seed);
        let all = 0..collection.entries_count();
        let live_fields = || collection.entries().filter(|it| hash::is_live(it, self.now));
        let earliest = item.next_field_deadline(self.now).map(|deadline| deadline.millis());
        let mut out = vec![if earliest.is_some() { TYPE_EXPIRING_HASH } else { kind }];
        out.extend(earliest.into_iter().flat_map(u64::to_le_bytes));
        put_length(
            &mut out,
            if kind == TYPE_HASH { live_fields().count() } else { all.len() } as u64,
        );
        let mut put = |entry: Entry<'_>| {
            if let Some(earliest) = earliest {
                put_length(&mut out, entry.rank.map_or(0, |it| it.saturating_sub(earliest) + 1));
            }
            put_string(&mut out, entry.name);
            match kind {
                TYPE_HASH => put_string(&mut out, entry.value),
                TYPE_SORTED_SET => out.extend(entry.score().to_le_bytes()),
                _ => {}
            }
            check_dumped(&out)
        };
        match kind {
            TYPE_HASH => live_fields().try_for_each(put)?,
            // Redis inserts fastest at the front.
            TYPE_SORTED_SET => collection.ranking().iter(all, End::Back).try_for_each(put)?,
            _ => collection.names(all).try_for_each(|name| put(Entry::named(&name)))?,
        }
        Ok(seal(out, if earliest.is_some() { EXPIRING_HASH_VERSION } else { RDB_VERSION }))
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
