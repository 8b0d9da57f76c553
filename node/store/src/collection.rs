//! The container of hashes, lists, sets, sorted sets and streams, and the operations on several of them. Each
//! type has its own operations in [`crate::types`].
//!
//! Every collection is a sequence of records, and every change replaces a range of them. So accounting, snapshots
//! and deferred freeing do not depend on the type. A small collection is packed into its item; a large one is a
//! [`Tree`](tree::Tree). The limits between the two are the defaults of Redis, and *must* be equal on all replicas.
//! Snapshots have the [`plain`] form of both.

pub(crate) mod combine;
pub(crate) mod cost;
pub(crate) mod current_cost;
mod cursor;
pub(crate) mod editor;
pub(crate) mod element;
mod hash_order;
pub(crate) mod integer_set;
pub(crate) mod map;
pub(crate) mod multi_key;
pub(crate) mod op;
pub(crate) mod plain;
pub(crate) mod rdb;
pub(crate) mod records;
pub(crate) mod replies;
pub(crate) mod select;
pub(crate) mod sequence;
pub(crate) mod sort;
pub(crate) mod tree;

use self::op::{CollectionRead, CollectionWrite};
use self::sequence::Sequence;
use self::tree::PathPrefetch;
use crate::offload::work::ReadCost;
use crate::table::item::{Item, ValueKind, prefetch_all};
use crate::table::reader::Reader;
use crate::table::writer::{Outcome, Writer};
use crate::types::{hash, list, set, sorted_set, stream};
use crate::{OpError, Reply, ValueType};

/// Read access to a collection. It is empty if the key does not exist.
#[derive(Clone, Copy)]
pub(crate) struct Collection<'s> {
    pub(crate) records: Sequence<'s>,
    pub(crate) kind: ValueKind,
    /// Seed of the hashes of names.
    pub(crate) seed: u64,
}

impl<'s> Collection<'s> {
    /// The item must be a collection.
    #[inline]
    pub(crate) fn new(item: &'s Item, seed: u64) -> Self {
        let records = item
            .tree()
            .map_or_else(|| Sequence::from_value(item.uncompressed_value()), Sequence::Tree);
        Self { records, kind: item.kind(), seed }
    }

    /// The collection of an item that must have this type, or an empty one.
    pub(crate) fn of_type(
        item: Option<&'s Item>,
        value_type: ValueType,
        seed: u64,
    ) -> Result<Self, OpError> {
        match item {
            Some(item) if item.kind().value_type() == value_type => Ok(Self::new(item, seed)),
            Some(_) => Err(OpError::WrongType),
            None => Ok(Self {
                records: Sequence::from_value(&[]),
                kind: ValueKind::initial(value_type),
                seed,
            }),
        }
    }

    /// Starts to load the records that an access to the element with this name needs. For a tree, the caller
    /// continues.
    pub(crate) fn prefetch(self, name: &[u8]) -> Option<PathPrefetch<'s>> {
        /// More would displace the records of the other keys of a pipeline.
        const PACKED_BYTES_MAX: usize = 1024;
        match (self.records, self.kind) {
            (Sequence::Packed(records), _) => {
                let bytes = records.as_bytes();
                prefetch_all(&bytes[..bytes.len().min(PACKED_BYTES_MAX)]);
                None
            }
            (Sequence::Tree(_), ValueKind::List | ValueKind::Stream) => None,
            (Sequence::Tree(tree), _) => {
                Some(PathPrefetch::new(tree, map::prefix_after(self.hash_of(name))))
            }
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.records.count() == 0
    }

    pub(crate) fn is_packed(self) -> bool {
        matches!(self.records, Sequence::Packed(_))
    }

    /// The name of the encoding that Redis would use.
    pub(crate) fn encoding(self) -> &'static str {
        match self.kind {
            ValueKind::List if list::fits_listpack(self.records) => "listpack",
            ValueKind::List => "quicklist",
            ValueKind::IntegerSet => "intset",
            ValueKind::Stream => "stream",
            _ if self.is_packed() => "listpack",
            ValueKind::SortedSet => "skiplist",
            _ => "hashtable",
        }
    }
}

impl<'s> Reader<'s> {
    /// Finds a collection, and records a use.
    pub(crate) fn collection(
        &self,
        key: &[u8],
        value_type: ValueType,
    ) -> Result<Collection<'s>, OpError> {
        Collection::of_type(self.find_and_touch(key), value_type, self.seed)
    }

    pub(crate) fn read_collection(
        &self,
        key: &[u8],
        op: &CollectionRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        if let ReadCost::Named(count) = op.cost() {
            self.limits.check_read(count)?;
        }
        match op {
            CollectionRead::Hash(op) => self.read_hash(self.collection(key, ValueType::Hash)?, op),
            CollectionRead::List(op) => {
                list::read(self.collection(key, ValueType::List)?.records, op, self.limits)
            }
            CollectionRead::Set(op) => self.read_set(self.collection(key, ValueType::Set)?, op),
            CollectionRead::SortedSet(op) => {
                self.read_sorted_set(self.collection(key, ValueType::SortedSet)?, op)
            }
            CollectionRead::Stream(op) => self.read_stream(key, op),
        }
    }
}

impl Writer<'_> {
    pub(crate) fn write_collection(&mut self, key: &[u8], op: &CollectionWrite<'_>) -> Outcome {
        match op {
            CollectionWrite::Hash { op } => {
                self.edit(key, ValueType::Hash, |editor| hash::write(editor, op))
            }
            CollectionWrite::List { op } => {
                self.edit(key, ValueType::List, |editor| list::write(editor, op))
            }
            CollectionWrite::Set { op } => {
                self.edit(key, ValueType::Set, |editor| set::write(editor, op))
            }
            CollectionWrite::SortedSet { op } => {
                self.edit(key, ValueType::SortedSet, |editor| sorted_set::write(editor, op))
            }
            CollectionWrite::Stream { op } => {
                self.edit(key, ValueType::Stream, |editor| stream::write(editor, key, op))
            }
        }
    }
}
