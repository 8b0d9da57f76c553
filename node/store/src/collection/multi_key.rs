//! Writes to several collections.

use scatterhoard_ring::Feature;

use super::Collection;
use super::combine::DerivedTexts;
use super::cost::Extent;
use super::map::Entry;
use super::records::RecordBuffer;
use super::replies::{check_stored, flag, integer, owned, stored_bytes_max};
use crate::log::write_codec::logged;
use crate::observe::events::NEW;
use crate::operation::description::{Memory, WriteDescription, write_description};
use crate::operation::limits::Limits;
use crate::table::writer::{Outcome, Writer};
use crate::types::{list, set, sorted_set, stream};
use crate::{
    CollectionWrite, Delivery, Derivation, End, GroupCursor, ListShape, ListWrite, OpError, Reply,
    SetWrite, SortedSetWrite, ValueType, Write,
};

logged! {
    /// A write that may have several keys.
    #[derive(Clone, Debug, PartialEq)]
    pub enum MultiKeyWrite<'a> {
        /// `LMOVE`, `RPOPLPUSH`, and one attempt of their blocking forms.
        MoveElement { from: &'a [u8], to: &'a [u8], from_end: End, to_end: End } = 0,
        /// `SMOVE`.
        MoveMember { from: &'a [u8], to: &'a [u8], member: &'a [u8] } = 1,
        /// Pops from the first list that exists. With a count: `LMPOP`, `BLMPOP`. Without: `BLPOP`, `BRPOP`.
        PopFirstList { keys: Vec<&'a [u8]>, end: End, count: Option<u64> } = 2,
        /// The same for sorted sets. With a count: `ZMPOP`, `BZMPOP`. Without: `BZPOPMIN`, `BZPOPMAX`.
        PopFirstSortedSet { keys: Vec<&'a [u8]>, end: End, count: Option<u64> } = 3,
        /// `SINTERSTORE`, `ZRANGESTORE` and so on: replaces a key. Returns the number of elements.
        Store { to: &'a [u8], source: Box<Derivation<'a>> } = 4,
        /// One attempt of `XREADGROUP`, with a cursor for each key. Returns `NilArray` if it has to wait.
        ReadGroups { keys: Vec<&'a [u8]>, cursors: Vec<GroupCursor>, group: &'a [u8], delivery: Delivery<'a> } = 5,
    }
}

impl<'a> MultiKeyWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self) -> WriteDescription<'_, 'a> {
        match self {
            Self::MoveElement { from, to, .. } => write_description! {
                keys: Moved { from, to }, value: Examined, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Part(Extent::Returned(1)), version: First,
            },
            Self::MoveMember { from, to, .. } => write_description! {
                keys: Moved { from, to }, value: Examined, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::PopFirstList { keys, count, .. }
            | Self::PopFirstSortedSet { keys, count, .. } => write_description! {
                keys: FirstOf(keys), value: Examined, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Popped(count.unwrap_or(1)), version: First,
            },
            Self::Store { to, source } => source.describe(to),
            Self::ReadGroups { keys, cursors, group, delivery }
                if matches!(cursors[..], [GroupCursor::Undelivered]) =>
            {
                write_description! {
                    keys: All(keys), value: Examined, memory: NotNeeded,
                    changed: UnlessEmpty, events: Own, cost: Undelivered { group, count: delivery.count }, version: First,
                }
            }
            Self::ReadGroups { keys, cursors, group, delivery }
                if cursors.iter().any(|it| it.idle_ms_min().is_some()) =>
            {
                write_description! {
                    keys: All(keys), value: Examined, memory: NotNeeded, changed: UnlessEmpty, events: Own,
                    cost: IdleOrUndelivered { group, count: delivery.count }, version: Needs(Feature::ClaimingReads),
                }
            }
            Self::ReadGroups { keys, delivery, .. } => write_description! {
                keys: All(keys), value: Examined, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Part(Extent::Returned(delivery.count)), version: First,
            },
        }
    }

    /// The keys in the order of the request: one, then the others.
    #[must_use]
    pub fn keys(&self) -> (Option<&'a [u8]>, &[&'a [u8]]) {
        self.describe().keys.keys().into_parts()
    }

    /// As [`Write::needs_memory`].
    #[must_use]
    pub fn may_grow(&self) -> bool {
        self.describe().memory == Memory::Needed
    }
}

impl Writer<'_> {
    pub(crate) fn write_multi_key(&mut self, op: &MultiKeyWrite<'_>) -> Outcome {
        match *op {
            MultiKeyWrite::MoveElement { from, to, from_end, to_end } => {
                self.move_element(from, to, from_end, to_end)
            }
            MultiKeyWrite::MoveMember { from, to, member } => {
                self.move_member(from, to, member).map(flag)
            }
            MultiKeyWrite::PopFirstList { ref keys, end, count } => {
                let Some(key) = self.first_existing(keys, ValueType::List)? else {
                    return Ok(Reply::NilArray);
                };
                let popped =
                    self.edit(key, ValueType::List, |editor| list::pop(editor, end, count))?;
                Ok(Reply::Tuple(vec![owned(key), popped]))
            }
            MultiKeyWrite::PopFirstSortedSet { ref keys, end, count } => {
                let Some(key) = self.first_existing(keys, ValueType::SortedSet)? else {
                    return Ok(Reply::NilArray);
                };
                self.edit(key, ValueType::SortedSet, |editor| {
                    sorted_set::pop(editor, end, count.unwrap_or(1), |members| {
                        let mut items = vec![owned(key)];
                        match count {
                            Some(_) => {
                                let pairs = members.map(|pair| Reply::Tuple(pair.into()));
                                items.push(ListShape::Tuple.of(pairs));
                            }
                            None => items.extend(members.flatten()),
                        }
                        Reply::Tuple(items)
                    })
                })
            }
            MultiKeyWrite::Store { to, ref source } => self.store(to, source),
            MultiKeyWrite::ReadGroups { ref keys, ref cursors, group, delivery } => {
                self.read_groups((keys, cursors), group, delivery)
            }
        }
    }

    fn collection(&self, key: &[u8], value_type: ValueType) -> Result<Collection<'_>, OpError> {
        Collection::of_type(self.reader().find(key), value_type, self.seed)
    }

    fn first_existing<'k>(
        &self,
        keys: &[&'k [u8]],
        value_type: ValueType,
    ) -> Result<Option<&'k [u8]>, OpError> {
        for key in keys {
            if !self.collection(key, value_type)?.is_empty() {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    fn move_element(&mut self, from: &[u8], to: &[u8], from_end: End, to_end: End) -> Outcome {
        let source = self.collection(from, ValueType::List)?.records;
        let position = if from_end == End::Front { 0 } else { source.count().saturating_sub(1) };
        let Some(element) = source.element_with_cursor(position).map(|it| it.0.text().to_vec())
        else {
            return Ok(Reply::Nil);
        };
        // The push comes first: it may fail, and a list that is rotated must not become empty.
        self.edit(to, ValueType::List, |editor| {
            list::push(editor, to_end, &[&element]);
            Ok(())
        })?;
        self.edit(from, ValueType::List, |editor| list::pop(editor, from_end, None))
    }

    fn move_member(&mut self, from: &[u8], to: &[u8], member: &[u8]) -> Result<bool, OpError> {
        let source = self.collection(from, ValueType::Set)?;
        if source.is_empty() {
            return Ok(false);
        }
        self.collection(to, ValueType::Set)?;
        let exists = source.contains(member);
        if exists && from != to {
            self.edit(from, ValueType::Set, |editor| Ok(set::remove(editor, &[member])))?;
            self.edit(to, ValueType::Set, |editor| Ok(set::add(editor, &[member])))?;
        }
        Ok(exists)
    }

    fn store(&mut self, to: &[u8], source: &Derivation<'_>) -> Outcome {
        let mut texts = DerivedTexts::default();
        let (value_type, entries) = self.reader().derive(source, &mut texts)?;
        let count = entries.len();
        let repeats = matches!(source, Derivation::Sort { sort } if sort.outputs.len() > 1);
        // Other results are not larger than their sources.
        let is_limited = repeats || self.limits == Limits::First;
        let bytes_max =
            if is_limited { stored_bytes_max(self.value_bytes_max) } else { usize::MAX };
        let bytes = check_stored(entries.iter().map(|entry| entry.name), bytes_max)?;
        // Copied, because the sources are in the same table as the result.
        let mut names = RecordBuffer::with_capacity(bytes);
        entries.iter().for_each(|entry| names.push(&[entry.name]));
        let ranks: Vec<_> = entries.iter().map(|entry| entry.rank).collect();
        let entries =
            names.records().zip(ranks).map(|(name, rank)| Entry { name, rank, value: &[] });
        let key_slot = self.find_key(to);
        let ((), item) = self.edit_new(to, value_type, |editor| {
            match value_type {
                ValueType::List => list::replace(editor, 0..0, names.records()),
                _ => editor.fill(entries.collect()),
            }
            editor.count_examined(bytes);
            Ok(())
        })?;
        match item {
            Some(item) => {
                let before = key_slot.value_at.map(|at| self.table.item(at).kind().value_type());
                self.replace_item(key_slot, item);
                let event = source.command().event();
                match before {
                    Some(before) => self.events.add_to_existing(event, to, before != value_type),
                    None => [NEW, event].into_iter().for_each(|it| self.events.add(it, to)),
                }
            }
            None => self.remove_emptied(key_slot),
        }
        Ok(integer(count))
    }
}

impl<'a> MultiKeyWrite<'a> {
    /// Writes to one key each that together have the effect of this write, which has returned `reply`. `None`: there
    /// are no such writes, because the first key was replaced by a computed value.
    #[must_use]
    pub fn effects(&self, reply: &'a Reply<'_>) -> Option<Vec<Write<'a>>> {
        let of_list = |key, op| Write::Collection { key, op: CollectionWrite::List { op } };
        let of_set = |key, op| Write::Collection { key, op: CollectionWrite::Set { op } };
        let popped_key = match reply {
            Reply::Tuple(items) if let Some(Reply::Bulk(key)) = items.first() => Some(&**key),
            _ => None,
        };
        Some(match (self, reply) {
            (Self::Store { .. }, _) => return None,
            (Self::ReadGroups { keys, cursors, group, delivery }, _) => {
                stream::read_effects((keys, cursors), group, *delivery, reply)
            }
            (&Self::MoveElement { from, to, from_end, to_end }, Reply::Bulk(element)) => vec![
                of_list(
                    to,
                    ListWrite::Push { end: to_end, values: vec![element], only_if_exists: false },
                ),
                of_list(from, ListWrite::Pop { end: from_end, count: None }),
            ],
            (&Self::MoveMember { from, to, member }, Reply::Int(1)) if from != to => vec![
                of_set(from, SetWrite::Remove { members: vec![member] }),
                of_set(to, SetWrite::Add { members: vec![member] }),
            ],
            (Self::MoveElement { .. } | Self::MoveMember { .. }, _) => Vec::new(),
            (&Self::PopFirstList { end, count, .. }, _) => {
                Vec::from_iter(popped_key.map(|key| of_list(key, ListWrite::Pop { end, count })))
            }
            (&Self::PopFirstSortedSet { end, count, .. }, _) => {
                let op = CollectionWrite::SortedSet { op: SortedSetWrite::Pop { end, count } };
                Vec::from_iter(popped_key.map(|key| Write::Collection { key, op }))
            }
        })
    }
}
