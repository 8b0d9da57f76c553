//! Collections in the payloads of `DUMP` and `RESTORE`, and in RDB files: see [`crate::dump`].
//!
//! ```text
//! list, set        count, string*
//! sorted set       count, (member, score f64)*
//! hash             count, (name, value)*
//! with deadlines   earliest deadline u64, count, (deadline - earliest + 1, or 0; name, value)*      Redis 7.4
//!                  count, (name, value, deadline i64 or -1)*                                         Valkey 9
//! ```
//! Only these forms are written. The compact ones of Redis and Valkey are also read. Streams have their own
//! module, [`crate::types::stream::rdb`].

mod decode;

use scatterhoard_rdb::encoding::{
    TYPE_EXPIRING_HASH, TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET, TYPE_STREAM_5,
    TYPE_STREAM_7_0, TYPE_STREAM_7_2, TYPE_STRING, TYPE_VALKEY_EXPIRING_HASH,
};

pub(crate) use self::decode::Elements;
use super::Collection;
use super::op::End;
use super::replies::ELEMENT_BYTES;
use crate::dump::export::{Cancelled, RdbVersion};
use crate::dump::limits::{CONTENT_BYTES_MAX, ContentLimits, Size};
use crate::dump::output::{Output, Target};
use crate::dump::{RDB_VERSION, seal};
use crate::offload::detached::BYTES_PER_ELEMENT;
use crate::operation::limits::Limits;
use crate::table::item::Item;
use crate::table::reader::Reader;
use crate::table::writer::Writer;
use crate::types::{hash, list};
use crate::{OpError, UnixMillis, ValueType};

/// The RDB version of Redis 7.2.
const STREAM_VERSION: u16 = 11;

impl Reader<'_> {
    /// The payload for an item that is not a string. It has the oldest version that can read it.
    pub(crate) fn dump_collection(&self, item: &Item) -> Result<Vec<u8>, OpError> {
        let kind = type_of(item, self.now, RdbVersion::Redis7_4).filter(|&it| it != TYPE_STRING);
        let kind = kind.ok_or(OpError::DumpType)?;
        // A small stream can have much content, because its entries share their names.
        let (limits, bytes_max, error) = match self.limits {
            Limits::Attempt { elements_max } if kind == TYPE_STREAM_7_2 => {
                (self.limits, elements_max * BYTES_PER_ELEMENT, OpError::Interrupted)
            }
            _ => (Limits::Raised, CONTENT_BYTES_MAX, OpError::DumpTooLarge),
        };
        let size =
            Size::new(ContentLimits { limits, value_bytes_max: self.value_bytes_max, bytes_max });
        let mut out = Output::new(RdbVersion::Redis7_4, Target::Payload(size));
        out.bytes.push(kind);
        put_value(item, self.seed, self.now, &mut out)
            .and_then(|()| out.flush())
            .map_err(|_| error)?;
        let version = match kind {
            // Servers that would abort on its listpacks reject a payload with this version.
            _ if out.needs_redis_8_8 => RdbVersion::Redis8_8.number().into(),
            TYPE_EXPIRING_HASH => RdbVersion::Redis7_4.number().into(),
            TYPE_STREAM_7_2 => STREAM_VERSION,
            _ => RDB_VERSION,
        };
        Ok(seal(out.bytes, version))
    }
}

/// The type in which [`put_value`] writes an item; `None` for a filter.
pub(crate) fn type_of(item: &Item, now: UnixMillis, version: RdbVersion) -> Option<u8> {
    Some(match (item.kind().value_type(), version) {
        (ValueType::String, _) => TYPE_STRING,
        (ValueType::List, _) => TYPE_LIST,
        (ValueType::Set, _) => TYPE_SET,
        (ValueType::SortedSet, _) => TYPE_SORTED_SET,
        (ValueType::Hash, _) if item.next_field_deadline(now).is_none() => TYPE_HASH,
        (ValueType::Hash, RdbVersion::Valkey9) => TYPE_VALKEY_EXPIRING_HASH,
        (ValueType::Hash, _) => TYPE_EXPIRING_HASH,
        (ValueType::Stream, RdbVersion::Redis5) => TYPE_STREAM_5,
        (ValueType::Stream, RdbVersion::Redis7_0) => TYPE_STREAM_7_0,
        (ValueType::Stream, _) => TYPE_STREAM_7_2,
        (ValueType::Filter, _) => return None,
    })
}

/// Writes the value of an item that is not a filter.
pub(crate) fn put_value(
    item: &Item,
    seed: u64,
    now: UnixMillis,
    out: &mut Output<'_>,
) -> Result<(), Cancelled> {
    let kind = type_of(item, now, out.version).ok_or(Cancelled)?;
    if kind == TYPE_STRING {
        return out.put_string(&item.value());
    }
    let collection = Collection::new(item, seed);
    if !matches!(kind, TYPE_LIST | TYPE_SET | TYPE_SORTED_SET) {
        return match item.kind().value_type() {
            ValueType::Stream => collection.put_stream(kind, out),
            _ => put_hash(collection, item.next_field_deadline(now), now, out),
        };
    }
    let all = 0..collection.entries_count();
    out.put_number(all.len() as u64);
    if kind != TYPE_SORTED_SET {
        return collection.names(all).try_for_each(|name| out.put_string(&name));
    }
    // Redis inserts fastest at the front.
    for entry in collection.ranking().iter(all, End::Back) {
        out.put_string(entry.name)?;
        out.bytes.extend(entry.score().to_le_bytes());
    }
    Ok(())
}

fn put_hash(
    collection: Collection<'_>,
    earliest: Option<UnixMillis>,
    now: UnixMillis,
    out: &mut Output<'_>,
) -> Result<(), Cancelled> {
    let fields = || collection.entries().filter(|it| hash::is_live(it, now));
    let is_valkey = earliest.is_some() && out.version == RdbVersion::Valkey9;
    let earliest = earliest.filter(|_| !is_valkey).map(UnixMillis::millis);
    out.bytes.extend(earliest.into_iter().flat_map(u64::to_le_bytes));
    out.put_number(fields().count() as u64);
    for field in fields() {
        if let Some(earliest) = earliest {
            out.put_number(field.rank.map_or(0, |it| it.saturating_sub(earliest) + 1));
        }
        out.put_string(field.name)?;
        out.put_string(field.value)?;
        if is_valkey {
            out.bytes.extend(field.rank.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
    Ok(())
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
