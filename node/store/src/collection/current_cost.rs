//! Estimates from the current contents of collections: a search that ends early, or a small operand beside a large one.
//!
//! They hold only for the state in which the operation runs. After one `LREM` near the head of a list, an equal one may
//! search all of it. For any other state, use the estimates of [`super::cost`], which are also the default here.

use super::Collection;
use super::cost::{Extent, SEARCH_SPEEDUP};
use super::replies::ELEMENT_BYTES;
use crate::table::item::Item;
use crate::table::reader::Reader;
use crate::types::list::ListSearch;
use crate::{
    CollectionRead, CollectionWrite, Derivation, GeoRead, GeoSearch, GroupCursor, GroupWrite,
    HashRead, MultiKeyRead, MultiKeyWrite, Read, SetOperator, SetRead, Sort, SortedSetRead,
    StreamRead, StreamWrite, ValueType, Write,
};

/// A search is tried on this many elements to find out if it is short. A longer one costs more than another thread does.
pub(crate) const PROBED_COUNT_MAX: usize = 1024;

/// Upper bound of the bytes of this many elements of an item.
fn elements_bytes(item: &Item, count: usize) -> usize {
    Extent::Returned(count as u64).bytes_in(item)
}

impl<'s> Reader<'s> {
    /// Upper bound of the bytes of collections that a write processes now. `None`: only their size is known.
    pub(crate) fn currently_written_bytes(&self, write: &Write<'_>) -> Option<usize> {
        match write {
            Write::Collection { key, op: CollectionWrite::List { op } } => {
                let search = op.search()?;
                let changed_bytes = search.value.len() + ELEMENT_BYTES;
                let changed_bytes = search.matches_count.saturating_mul(changed_bytes);
                Some(self.searched_bytes(key, search)?.saturating_add(changed_bytes))
            }
            Write::Collection {
                key,
                op: CollectionWrite::Stream { op: StreamWrite::Group { group, op } },
            } => self.group_bytes(key, group, op),
            Write::MultiKey(MultiKeyWrite::ReadGroups { keys, cursors, group, delivery }) => {
                keys.iter().zip(cursors).try_fold(0_usize, |sum, (key, &cursor)| {
                    let op = GroupWrite::Read { cursor, delivery: *delivery };
                    Some(sum.saturating_add(self.group_bytes(key, group, &op)?))
                })
            }
            // The old value of the target is freed in slices.
            Write::MultiKey(MultiKeyWrite::Store { source, .. }) => self.derived_bytes(source),
            _ => None,
        }
    }

    /// As [`Self::currently_written_bytes`], for a read that may examine more elements than it returns.
    pub(crate) fn currently_read_bytes(&self, read: &Read<'_>) -> Option<usize> {
        match read {
            Read::Collection { key, op } => self.examined_bytes(key, op),
            Read::MultiKey(op) => match op {
                MultiKeyRead::CombineSets { operator, keys } => {
                    self.combined_bytes(*operator, keys)
                }
                MultiKeyRead::CombineSortedSets { combination, .. } => {
                    self.combined_bytes(combination.operator, &combination.keys)
                }
                MultiKeyRead::CountCommonInSets { keys, .. }
                | MultiKeyRead::CountCommonInSortedSets { keys, .. } => {
                    self.combined_bytes(SetOperator::Intersection, keys)
                }
                MultiKeyRead::Sort(sort) => self.sorted_bytes(sort),
                MultiKeyRead::ReadStreams { .. } => None,
            },
            _ => None,
        }
    }

    fn examined_bytes(&self, key: &[u8], op: &CollectionRead<'_>) -> Option<usize> {
        match op {
            CollectionRead::List(op) => self.searched_bytes(key, op.search()?),
            CollectionRead::Hash(HashRead::Scan(scan))
            | CollectionRead::Set(SetRead::Scan(scan))
            | CollectionRead::SortedSet(SortedSetRead::Scan(scan)) => {
                Some(Extent::Returned(scan.count).bytes_in(self.find(key)?))
            }
            CollectionRead::SortedSet(SortedSetRead::CountRange { .. }) => {
                self.typed(key, ValueType::SortedSet)?.1.ranking().has_one_rank().then_some(0)
            }
            CollectionRead::SortedSet(SortedSetRead::Geo(GeoRead::Search { search, .. })) => {
                self.area_bytes(key, search)
            }
            CollectionRead::Stream(StreamRead::Pending { group, .. }) => {
                Some(self.typed(key, ValueType::Stream)?.1.count_pending(group) * ELEMENT_BYTES)
            }
            _ => None,
        }
    }

    fn derived_bytes(&self, source: &Derivation<'_>) -> Option<usize> {
        match source {
            Derivation::CombineSets { operator, keys } => self.combined_bytes(*operator, keys),
            Derivation::CombineSortedSets { combination } => {
                self.combined_bytes(combination.operator, &combination.keys)
            }
            Derivation::Range { key, selection } => {
                let Some((item, set)) = self.typed(key, ValueType::SortedSet) else {
                    return Some(0);
                };
                Some(elements_bytes(item, set.ranking().search_selection(*selection).len()))
            }
            Derivation::GeoSearch { key, search, .. } => self.area_bytes(key, search),
            Derivation::Sort { sort } => self.sorted_bytes(sort),
            Derivation::Sorted { elements } => {
                Some(elements.iter().map(|element| element.len() + ELEMENT_BYTES).sum())
            }
        }
    }

    /// `None` if the key is missing or has another type. An operation then processes none of its elements.
    fn typed(&self, key: &[u8], value_type: ValueType) -> Option<(&'s Item, Collection<'s>)> {
        let item = self.find(key).filter(|item| item.kind().value_type() == value_type)?;
        Some((item, Collection::new(item, self.seed)))
    }

    fn searched_bytes(&self, key: &[u8], search: ListSearch<'_>) -> Option<usize> {
        let list = self.typed(key, ValueType::List)?.1.records;
        let count = Some(search.compared_count(list)).filter(|&count| count < list.count())?;
        // A comparison reads at most the bytes of the value.
        Some(count.saturating_mul(search.value.len() + ELEMENT_BYTES) / SEARCH_SPEEDUP)
    }

    /// An intersection looks up the members of its smallest operand in the others. A difference looks up those of its
    /// first operand in the larger ones, and reads the smaller ones.
    fn combined_bytes(&self, operator: SetOperator, keys: &[&[u8]]) -> Option<usize> {
        let size_of = |key: &&[u8]| {
            let is_set = |item: &&Item| {
                matches!(item.kind().value_type(), ValueType::Set | ValueType::SortedSet)
            };
            self.find(key).filter(is_set).map_or((0, 0), |item| {
                let count = Collection::new(item, self.seed).entries_count();
                (count, Extent::Everything.bytes_in(item))
            })
        };
        let mut sizes = keys.iter().map(size_of);
        Some(match operator {
            SetOperator::Intersection => {
                sizes.min_by_key(|&(count, _)| count)?.1.saturating_mul(keys.len())
            }
            SetOperator::Union => sizes.map(|(_, bytes)| bytes).fold(0, usize::saturating_add),
            SetOperator::Difference => {
                let (first_count, first_bytes) = sizes.next()?;
                sizes
                    .map(|(count, bytes)| if count < first_count { bytes } else { first_bytes })
                    .fold(first_bytes, usize::saturating_add)
            }
        })
    }

    fn area_bytes(&self, key: &[u8], search: &GeoSearch<'_>) -> Option<usize> {
        let found = self.typed(key, ValueType::SortedSet);
        Some(found.map_or(0, |(item, set)| elements_bytes(item, set.count_candidates(search))))
    }

    fn sorted_bytes(&self, sort: &Sort<'_>) -> Option<usize> {
        if sort.patterns().next().is_some() {
            return None;
        }
        let found = [ValueType::List, ValueType::Set, ValueType::SortedSet]
            .into_iter()
            .find_map(|value_type| self.typed(sort.key, value_type));
        let bytes = found.map_or(0, |(item, it)| elements_bytes(item, sort.examined_count(it)));
        Some(bytes.saturating_mul(sort.outputs.len()))
    }

    fn group_bytes(&self, key: &[u8], group: &[u8], op: &GroupWrite<'_>) -> Option<usize> {
        let Some((item, stream)) = self.typed(key, ValueType::Stream) else { return Some(0) };
        let at_most = |count: u64, available: usize| count.min(available as u64) as usize;
        Some(match *op {
            GroupWrite::Read { cursor, delivery } => {
                let available = match cursor {
                    GroupCursor::Undelivered => stream.count_undelivered(group).unwrap_or(0),
                    GroupCursor::IdleOrUndelivered { .. } => {
                        let count = stream.count_claiming_work(group, delivery.count);
                        return Some(elements_bytes(item, count));
                    }
                    GroupCursor::PendingAfter { .. } => {
                        stream.count_owned(group, delivery.consumer)
                    }
                };
                elements_bytes(item, at_most(delivery.count, available))
            }
            GroupWrite::DeleteConsumer { consumer } => {
                elements_bytes(item, stream.count_owned(group, consumer))
            }
            // It may look up ten entries for each one that it returns.
            GroupWrite::AutoClaim { count, .. } => {
                let pending_count = stream.count_pending(group);
                elements_bytes(item, at_most(count, pending_count))
                    + at_most(count.saturating_mul(10), pending_count) * 2 * ELEMENT_BYTES
            }
            _ => return None,
        })
    }
}
