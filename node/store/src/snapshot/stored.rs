//! The complete content of a store, in a form that does not depend on its hash seed or its log: for a restore into
//! another cluster. Nothing here is limited in time or expands values, so it is not for the store of a running replica.

use scatterhoard_ring::Slot;

use crate::collection::Collection;
use crate::table::item::{Item, ValueKind};
use crate::table::reader::Tables;
use crate::types::hash;
use crate::{KeyAttributes, OpError, Store, StoredStream, UnixMillis, ValueType};

/// A key with everything that it has.
pub struct StoredKey<'s> {
    /// The name.
    pub key: &'s [u8],
    /// The value.
    pub value: StoredValue<'s>,
    /// The deadlines and tags.
    pub attributes: KeyAttributes,
}

/// The value of a [`StoredKey`].
#[derive(Clone, Copy)]
pub enum StoredValue<'s> {
    /// A string, bitmap or HyperLogLog.
    String(&'s [u8]),
    /// The encoding of a Bloom filter.
    Filter(&'s [u8]),
    /// A value of any other type.
    Collection(StoredCollection<'s>),
}

/// A collection at one time.
#[derive(Clone, Copy)]
pub struct StoredCollection<'s> {
    store: &'s Store,
    item: &'s Item,
    now: UnixMillis,
}

type Each<'s, T> = Box<dyn Iterator<Item = T> + 's>;

/// The elements of a [`StoredCollection`].
pub enum StoredElements<'s> {
    /// The elements, from the left.
    List(Each<'s, Vec<u8>>),
    /// The members.
    Set(Each<'s, Vec<u8>>),
    /// The members with their scores.
    SortedSet(Each<'s, (&'s [u8], f64)>),
    /// The fields that have not expired.
    Hash(Each<'s, StoredField<'s>>),
    /// The entries and the groups.
    Stream(StoredStream<'s>),
}

/// A field of a hash.
pub struct StoredField<'s> {
    /// The name.
    pub name: &'s [u8],
    /// The value.
    pub value: &'s [u8],
    /// Time at which the field expires.
    pub deadline: Option<UnixMillis>,
}

impl Store {
    /// The keys of a slot of this store, without those that are expired or invalidated, and without negative entries.
    pub fn stored_keys(&self, slot: Slot, now: UnixMillis) -> impl Iterator<Item = StoredKey<'_>> {
        let (table, now) = (self.slot_table(slot), now.max(self.stamp));
        let items = table.buckets_from(0).flat_map(|(_, items)| items);
        items.filter(move |item| table.is_visible(item, now)).map(move |item| StoredKey {
            key: item.key(),
            value: match item.kind() {
                ValueKind::Filter => StoredValue::Filter(item.uncompressed_value()),
                kind if kind.is_string() => StoredValue::String(item.uncompressed_value()),
                _ => StoredValue::Collection(StoredCollection { store: self, item, now }),
            },
            attributes: KeyAttributes {
                deadline: item.deadline(),
                soft_deadline: item.meta().soft_deadline(),
                tags: item.meta().tags().collect(),
            },
        })
    }
}

impl<'s> StoredCollection<'s> {
    /// Its memory in the store.
    #[must_use]
    pub fn bytes(self) -> usize {
        self.item.bytes()
    }

    /// Returns true for a hash with a field that will expire.
    #[must_use]
    pub fn has_field_deadlines(self) -> bool {
        self.item.next_field_deadline(self.now).is_some()
    }

    /// The payload of `DUMP`.
    ///
    /// # Errors
    /// It would be too large.
    pub fn dump(self) -> Result<Vec<u8>, OpError> {
        self.store.reader(Tables::Store(self.store), self.now).dump_collection(self.item)
    }

    /// All elements, however many there are.
    #[must_use]
    pub fn elements(self) -> StoredElements<'s> {
        let collection = Collection::new(self.item, self.store.seed);
        let names =
            || Box::new(collection.names(0..collection.entries_count()).map(|it| it.to_vec()));
        match self.item.kind().value_type() {
            ValueType::List => StoredElements::List(names()),
            ValueType::Set => StoredElements::Set(names()),
            ValueType::SortedSet => StoredElements::SortedSet(Box::new(
                collection.entries().map(|it| (it.name, it.score())),
            )),
            ValueType::Hash => {
                let live = collection.entries().filter(move |it| hash::is_live(it, self.now));
                StoredElements::Hash(Box::new(live.map(|it| StoredField {
                    name: it.name,
                    value: it.value,
                    deadline: it.rank.map(UnixMillis::new),
                })))
            }
            ValueType::Stream => StoredElements::Stream(StoredStream::of(collection)),
            ValueType::String | ValueType::Filter => unreachable!("these are no collections"),
        }
    }
}
