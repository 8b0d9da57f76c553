//! A database of Redis while its append-only file is replayed. No replica uses this, so its effects may change.
//!
//! All keys are in one table, so any command may have any keys. Nothing expires: a later command may renew a deadline, and
//! the file has a deletion for each key that did expire. So writes run at the time 0.

use crate::observe::events::RecordedEvents;
use crate::operation::limits::Limits;
use crate::store::EntryScope;
use crate::table::access::Counting;
use crate::table::item::{Item, ItemParts};
use crate::table::reader::{Reader, Tables};
use crate::table::slot_table::SlotTable;
use crate::table::writer::Writer;
pub use crate::types::stream::rdb::replay::{Deliveries, LaterStreamWrite};
use crate::{
    CollectionWrite, EntryVersion, Expiry, HashWrite, MultiKeyWrite, OpError, Read, Reply,
    UnixMillis, ValueType, Write, keys_of_read,
};

const EPOCH: UnixMillis = UnixMillis::new(0);

/// The keys of one database.
pub struct ReplayTable {
    table: SlotTable,
    seed: u64,
    value_bytes_max: usize,
    now: UnixMillis,
}

/// A value with its deadline, on its way to a table with the same seed.
pub struct CopiedValue(Item);

impl ReplayTable {
    /// An empty table. Relative deadlines and the times of consumers refer to `now`.
    #[must_use]
    pub fn new(hash_seed: u64, value_bytes_max: u32, now: UnixMillis) -> Self {
        let value_bytes_max = value_bytes_max as usize;
        Self { table: SlotTable::new(hash_seed), seed: hash_seed, value_bytes_max, now }
    }

    /// Executes a write that Redis has.
    pub fn write(&mut self, mut write: Write<'_>) -> Reply<'static> {
        if let Some(expiry) = expiry_of(&mut write)
            && let Expiry::After(millis) = *expiry
        {
            *expiry = Expiry::At(self.now.plus(millis));
        }
        let run = |writer: &mut Writer<'_>| {
            writer.write(&write).unwrap_or(Reply::Error(OpError::DumpFormat))
        };
        match (&write, write.sort_with_patterns()) {
            (Write::MultiKey(MultiKeyWrite::Store { to, .. }), Some(sort)) => {
                match self.reader(EPOCH).sorted_list(sort) {
                    Ok(list) => self.write(list.store_to(to)),
                    Err(error) => Reply::Error(error),
                }
            }
            (Write::Collection { key, op: CollectionWrite::Stream { .. } }, _) => {
                self.with_stream(key, run)
            }
            _ => self.with_writer(EPOCH, run),
        }
    }

    /// Executes a write to a stream that has no [`Write`].
    pub fn write_stream(&mut self, key: &[u8], write: &LaterStreamWrite<'_>) -> Reply<'static> {
        self.with_stream(key, |writer| {
            let result = writer.edit(key, ValueType::Stream, |editor| write.apply(editor));
            result.map_or_else(Reply::Error, |()| Reply::Ok)
        })
    }

    /// Executes a read now, or just before one of its keys expires.
    #[must_use]
    pub fn read(&self, read: &Read<'_>) -> Reply<'_> {
        let deadlines = keys_of_read(read).filter_map(|key| self.find(key)?.first_deadline());
        let alive = deadlines.map(|deadline| UnixMillis::new(deadline.millis().saturating_sub(1)));
        let latest = read.sort_with_patterns().map_or(self.now, |_| EPOCH);
        self.reader(alive.fold(latest, Ord::min)).read(read)
    }

    /// Returns true if the key exists.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    /// The value of a key, if it is a string.
    #[must_use]
    pub fn string(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).filter(|item| item.kind().is_string()).map(Item::uncompressed_value)
    }

    /// Copies the value of a key, for a key with the name `to`.
    #[must_use]
    pub fn copy(&self, key: &[u8], to: &[u8]) -> Option<CopiedValue> {
        self.find(key).map(|item| CopiedValue(Item::new(ItemParts { key: to, ..item.parts() })))
    }

    /// Adds or replaces a key.
    pub fn insert(&mut self, CopiedValue(item): CopiedValue) {
        let key = item.key().to_vec();
        self.with_writer(EPOCH, |writer| {
            let key_slot = writer.find_key(&key);
            writer.replace_item(key_slot, item);
        });
    }

    /// The names of all keys.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.items().map(Item::key)
    }

    /// Each key as in an RDB file of Redis 8.8, with its deadline. The table must have no Bloom filter.
    pub fn encoded_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.items().map(|item| super::export::encode_key(item, self.seed))
    }

    fn items(&self) -> impl Iterator<Item = &Item> {
        self.table.buckets_unordered().flat_map(|(items, _)| items)
    }

    fn find(&self, key: &[u8]) -> Option<&Item> {
        self.table.find(self.table.hash_of(key), key)
    }

    fn reader(&self, now: UnixMillis) -> Reader<'_> {
        let Self { seed, value_bytes_max, .. } = *self;
        let tables = Tables::Detached(&self.table);
        Reader {
            tables,
            seed,
            now,
            value_bytes_max,
            limits: Limits::Raised,
            draws_count: None,
            touches: true,
            uses: None,
            counting: Counting::Frequency,
            sampler: None,
            compression: None,
        }
    }

    /// Groups record the current time. So a stream is written at that time, and has no past deadline meanwhile.
    fn with_stream<T>(&mut self, key: &[u8], run: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        let passed = self.find(key).and_then(Item::deadline).filter(|&it| it <= self.now);
        let set_deadline = |table: &mut SlotTable, deadline| {
            if let Some(at) = passed.and_then(|_| table.locate(table.hash_of(key), key)) {
                table.modify(at, |item| item.set_deadline(deadline));
            }
        };
        set_deadline(&mut self.table, None);
        let result = self.with_writer(self.now, run);
        set_deadline(&mut self.table, passed);
        result
    }

    fn with_writer<T>(&mut self, stamp: UnixMillis, run: impl FnOnce(&mut Writer<'_>) -> T) -> T {
        let entry_version = EntryVersion::V2;
        let scope = EntryScope {
            step_number: 0,
            entry_version,
            index: 1,
            stamp,
            version: 1,
            slots_count: 1,
            is_logged: true,
        };
        let (settings, events) =
            ((self.seed, self.value_bytes_max), &mut RecordedEvents::default());
        let result =
            run(&mut Writer::new(&mut self.table, settings, scope, events, &mut |_, _, _| {}));
        let mut budget = u32::MAX as usize;
        self.table.free_garbage(&mut budget);
        result
    }
}

fn expiry_of<'w>(write: &'w mut Write<'_>) -> Option<&'w mut Expiry> {
    match write {
        Write::Set { expiry, .. }
        | Write::GetExpire { expiry, .. }
        | Write::SetManyWithExpiry { expiry, .. }
        | Write::Restore { expiry, .. }
        | Write::Expire { expiry, .. } => Some(expiry),
        Write::Increment { increment, .. } => Some(&mut increment.expiry),
        Write::Collection {
            op:
                CollectionWrite::Hash {
                    op:
                        HashWrite::SetWithExpiry { expiry, .. }
                        | HashWrite::Expire { expiry, .. }
                        | HashWrite::GetExpire { expiry, .. },
                },
            ..
        } => Some(expiry),
        _ => None,
    }
}
