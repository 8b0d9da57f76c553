//! The records of a stream. Each is a key followed by a value; no key is a prefix of another one.
//!
//! ```text
//! key                                   value
//! HEADER                                last ID, highest deleted ID, entries added, numbers assigned
//! ENTRY id                              fields: see the module `fields`
//! GROUP name                            number, last delivered ID, entries read
//! IN_GROUP group CONSUMER name          number, time of the last attempt, time of the last delivery
//! IN_GROUP group NAME consumer          name
//! IN_GROUP group PENDING id             consumer, time of the last delivery, deliveries
//! IN_GROUP group OWNED consumer id
//! ```
//! A number is its length in one byte, then its bytes from the highest on, so records sort by their numbers. An ID is
//! two numbers. A name in a key has `0, 255` for each zero byte, and ends with `0, 0`. Groups and consumers have
//! numbers, so that the size of a pending entry does not depend on their names.
//!
//! Records from a defective snapshot may have any content and order. They result in wrong replies, but not in a panic.

use std::ops::{Deref, Range, RangeInclusive};

use super::fields::{Fields, SharedNames};
use super::id::StreamId;
use crate::End;
use crate::collection::editor::Editor;
use crate::collection::records::{RecordBuffer, Records};
use crate::collection::sequence::Sequence;

const HEADER: u8 = 0;
const ENTRY: u8 = 1;
const GROUP: u8 = 2;
const IN_GROUP: u8 = 3;

const CONSUMER: u8 = 0;
const NAME: u8 = 1;
const PENDING: u8 = 2;
const OWNED: u8 = 3;

/// The longest sequence of numbers is the value of the header.
const KEY_BYTES_MAX: usize = 6 * (1 + size_of::<u64>());

/// Encoded tags and numbers: a key, a prefix of keys, or a value.
#[derive(Clone, Copy)]
pub(super) struct Key {
    bytes: [u8; KEY_BYTES_MAX],
    length: usize,
}

impl Key {
    const EMPTY: Self = Self { bytes: [0; KEY_BYTES_MAX], length: 0 };

    pub(super) fn entries() -> Self {
        Self::EMPTY.tag(ENTRY)
    }

    pub(super) fn groups() -> Self {
        Self::EMPTY.tag(GROUP)
    }

    fn header() -> Self {
        Self::EMPTY.tag(HEADER)
    }

    fn tag(mut self, tag: u8) -> Self {
        self.bytes[self.length] = tag;
        self.length += 1;
        self
    }

    fn number(self, number: u64) -> Self {
        let length = size_of::<u64>() - number.leading_zeros() as usize / 8;
        let mut key = self.tag(length as u8);
        key.bytes[key.length..][..length].copy_from_slice(&number.to_be_bytes()[8 - length..]);
        key.length += length;
        key
    }

    fn optional(self, number: Option<u64>) -> Self {
        self.number(number.map_or(0, |number| number.saturating_add(1)))
    }

    pub(super) fn id(self, id: StreamId) -> Self {
        self.number(id.millis).number(id.sequence)
    }

    pub(super) fn name(self, name: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(self.length + name.len() + 2);
        key.extend_from_slice(&self);
        for part in name.split(|&byte| byte == 0) {
            key.extend_from_slice(part);
            key.extend([0, u8::MAX]);
        }
        key.pop();
        key.push(0);
        key
    }

    /// The lowest key above all those with this prefix.
    fn successor(mut self) -> Self {
        self.length = self.iter().rposition(|&byte| byte < u8::MAX).expect("a key has a tag") + 1;
        self.bytes[self.length - 1] += 1;
        self
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Reader of the remaining bytes of a record. A missing number is 0.
struct Decoder<'s>(&'s [u8]);

impl Decoder<'_> {
    fn number(&mut self) -> u64 {
        let Some((&length, rest)) = self.0.split_first() else { return 0 };
        let bytes;
        (bytes, self.0) = rest.split_at(rest.len().min(length.into()));
        bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte))
    }

    fn optional(&mut self) -> Option<u64> {
        self.number().checked_sub(1)
    }

    fn id(&mut self) -> StreamId {
        StreamId { millis: self.number(), sequence: self.number() }
    }

    fn name(&mut self) -> Vec<u8> {
        let (mut name, mut bytes) = (Vec::new(), self.0.iter());
        while let Some(&byte) = bytes.next()
            && (byte != 0 || bytes.next() == Some(&u8::MAX))
        {
            name.push(byte);
        }
        self.0 = bytes.as_slice();
        name
    }
}

/// The state of a stream that does not follow from its entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    /// No entry has a greater ID, and every new one must have.
    pub(super) last_id: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub(super) max_deleted: StreamId,
    pub(super) entries_added: u64,
    /// The last number that a group or a consumer has got.
    pub(super) last_number: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Entry<'s> {
    pub(super) id: StreamId,
    pub(super) fields: Fields<'s>,
}

/// The key, the ID and the value of a record, if it is an entry.
pub(super) fn split_entry(record: &[u8]) -> Option<(&[u8], StreamId, &[u8])> {
    let mut rest = Decoder(record.strip_prefix(&[ENTRY])?);
    let id = rest.id();
    (!rest.0.is_empty()).then(|| (&record[..record.len() - rest.0.len()], id, rest.0))
}

#[derive(Clone, Copy)]
pub(super) struct Group {
    pub(super) number: u64,
    /// The ID of the last delivered entry.
    pub(super) last_id: StreamId,
    /// The number of entries that were added up to `last_id`, if it is known.
    pub(super) entries_read: Option<u64>,
}

impl Group {
    fn decode(mut value: Decoder<'_>) -> Self {
        Self { number: value.number(), last_id: value.id(), entries_read: value.optional() }
    }

    pub(super) fn encode(self) -> Key {
        Key::EMPTY.number(self.number).id(self.last_id).optional(self.entries_read)
    }

    /// The prefix of all records in the group.
    pub(super) fn contents(self) -> Key {
        Key::EMPTY.tag(IN_GROUP).number(self.number)
    }

    pub(super) fn consumers(self) -> Key {
        self.contents().tag(CONSUMER)
    }

    pub(super) fn name_of(self, consumer: u64) -> Key {
        self.contents().tag(NAME).number(consumer)
    }

    pub(super) fn pending(self) -> Key {
        self.contents().tag(PENDING)
    }

    pub(super) fn owned_by(self, consumer: u64) -> Key {
        self.contents().tag(OWNED).number(consumer)
    }
}

/// A consumer. Times are Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Consumer {
    pub(super) number: u64,
    /// The last attempt to read or to claim.
    pub(super) seen_at: u64,
    /// The last time at which it has got a pending entry.
    pub(super) active_at: Option<u64>,
}

impl Consumer {
    fn decode(mut value: Decoder<'_>) -> Self {
        Self { number: value.number(), seen_at: value.number(), active_at: value.optional() }
    }

    pub(super) fn encode(self) -> Key {
        Key::EMPTY.number(self.number).number(self.seen_at).optional(self.active_at)
    }
}

/// An entry that was delivered, but not acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    /// The number of its owner.
    pub(super) consumer: u64,
    /// Unix milliseconds.
    pub(super) delivered_at: u64,
    pub(super) deliveries_count: u64,
}

impl Pending {
    fn decode(value: &[u8]) -> Self {
        let mut value = Decoder(value);
        Self {
            consumer: value.number(),
            delivered_at: value.number(),
            deliveries_count: value.number(),
        }
    }

    pub(super) fn encode(self) -> Key {
        Key::EMPTY.number(self.consumer).number(self.delivered_at).number(self.deliveries_count)
    }
}

/// Read access to a stream. It has no records if the key does not exist.
#[derive(Clone, Copy)]
pub(super) struct Stream<'s>(Sequence<'s>);

impl<'s> Stream<'s> {
    pub(super) const fn new(records: Sequence<'s>) -> Self {
        Self(records)
    }

    pub(super) fn exists(self) -> bool {
        self.0.count() > 0
    }

    pub(super) fn header(self) -> Header {
        let mut value = Decoder(self.0.get(0).and_then(|it| it.get(1..)).unwrap_or_default());
        Header {
            last_id: value.id(),
            max_deleted: value.id(),
            entries_added: value.number(),
            last_number: value.number(),
        }
    }

    /// The positions of the records with this prefix.
    pub(super) fn all(self, prefix: Key) -> Range<usize> {
        self.span(prefix, prefix)
    }

    /// The positions of the records with this prefix, followed by one of these IDs.
    pub(super) fn between(self, prefix: Key, ids: RangeInclusive<StreamId>) -> Range<usize> {
        self.span(prefix.id(*ids.start()), prefix.id(*ids.end()))
    }

    /// The IDs that follow a prefix, from `first` on, each with its value.
    pub(super) fn scan(
        self,
        prefix: Key,
        first: StreamId,
    ) -> impl Iterator<Item = (StreamId, &'s [u8])> {
        self.0.seek(&prefix.id(first)).1.map_while(move |record| {
            let mut rest = Decoder(record.strip_prefix(&*prefix)?);
            Some((rest.id(), rest.0))
        })
    }

    /// The lowest or the highest ID that follows a prefix.
    pub(super) fn id_at(self, prefix: Key, end: End) -> Option<StreamId> {
        let record = self.0.iter(self.all(prefix), end).next()?;
        Some(Decoder(record.strip_prefix(&*prefix)?).id())
    }

    pub(super) fn entries_count(self) -> usize {
        self.all(Key::entries()).len()
    }

    pub(super) fn entry(self, id: StreamId) -> Option<Entry<'s>> {
        self.find(&Key::entries().id(id)).1.map(|value| self.decode_entry(id, value))
    }

    pub(super) fn entries_at(
        self,
        positions: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = Entry<'s>> {
        self.0.iter(positions, from).map(move |record| {
            let mut rest = Decoder(record.get(1..).unwrap_or_default());
            self.decode_entry(rest.id(), rest.0)
        })
    }

    pub(super) fn entries_after(self, id: StreamId) -> impl Iterator<Item = Entry<'s>> {
        let entries = self.scan(Key::entries(), id).skip_while(move |entry| entry.0 == id);
        entries.map(move |(id, value)| self.decode_entry(id, value))
    }

    pub(super) fn group(self, name: &[u8]) -> Option<Group> {
        self.find(&Key::groups().name(name)).1.map(Decoder).map(Group::decode)
    }

    /// All groups in the order of their names.
    pub(super) fn groups(self) -> impl Iterator<Item = (Vec<u8>, Group)> {
        self.named(Key::groups()).map(|(name, value)| (name, Group::decode(value)))
    }

    pub(super) fn consumer(self, group: Group, name: &[u8]) -> Option<Consumer> {
        self.find(&group.consumers().name(name)).1.map(Decoder).map(Consumer::decode)
    }

    /// All consumers of a group in the order of their names.
    pub(super) fn consumers(self, group: Group) -> impl Iterator<Item = (Vec<u8>, Consumer)> {
        self.named(group.consumers()).map(|(name, value)| (name, Consumer::decode(value)))
    }

    pub(super) fn consumer_name(self, group: Group, consumer: u64) -> &'s [u8] {
        self.find(&group.name_of(consumer)).1.unwrap_or_default()
    }

    pub(super) fn pending(self, group: Group, id: StreamId) -> Option<Pending> {
        self.find(&group.pending().id(id)).1.map(Pending::decode)
    }

    /// The pending entries of a group or of one of its consumers, from `first` on.
    pub(super) fn pending_from(
        self,
        group: Group,
        consumer: Option<u64>,
        first: StreamId,
    ) -> impl Iterator<Item = (StreamId, Pending)> {
        let prefix = consumer.map_or(group.pending(), |consumer| group.owned_by(consumer));
        self.scan(prefix, first).filter_map(move |(id, value)| match consumer {
            Some(_) => Some((id, self.pending(group, id)?)),
            None => Some((id, Pending::decode(value))),
        })
    }

    fn shared_names(self) -> Option<&'s SharedNames> {
        match self.0 {
            Sequence::Tree(tree) => tree.names.as_deref(),
            Sequence::Packed(_) => None,
        }
    }

    fn decode_entry(self, id: StreamId, value: &'s [u8]) -> Entry<'s> {
        Entry { id, fields: Fields::decode(value, self.shared_names()) }
    }

    /// The position for a key, and its value if it exists.
    fn find(self, key: &[u8]) -> (usize, Option<&'s [u8]>) {
        let (position, mut records) = self.0.seek(key);
        (position, records.next().and_then(|record| record.strip_prefix(key)))
    }

    /// The positions from the first record with one prefix to the last record with another one.
    fn span(self, first: Key, last: Key) -> Range<usize> {
        let start = self.0.seek(&first).0;
        start..self.0.seek(&last.successor()).0.max(start)
    }

    fn named(self, prefix: Key) -> impl Iterator<Item = (Vec<u8>, Decoder<'s>)> {
        self.0.seek(&prefix).1.map_while(move |record| {
            let mut rest = Decoder(record.strip_prefix(&*prefix)?);
            Some((rest.name(), rest))
        })
    }
}

impl Editor<'_> {
    pub(super) fn stream(&self) -> Stream<'_> {
        Stream(self.records())
    }

    /// Creates the stream if it does not exist. Must precede all other changes of a new stream.
    pub(super) fn put_header(&mut self, header: Header) {
        if self.collection().is_packed() {
            self.convert_to_tree(Records::default());
        }
        let ids = Key::EMPTY.id(header.last_id).id(header.max_deleted);
        let value = ids.number(header.entries_added).number(header.last_number);
        let replaced = 0..usize::from(self.stream().exists());
        self.splice(replaced, RecordBuffer::of(&[&Key::header(), &value]).records());
    }

    /// A number for a new group or consumer. Creates the stream if it does not exist.
    pub(super) fn assign_number(&mut self) -> u64 {
        let header = self.stream().header();
        let last_number = header.last_number.wrapping_add(1);
        self.put_header(Header { last_number, ..header });
        last_number
    }

    /// Adds entries with ascending IDs after the last one. The header must exist.
    pub(super) fn add_entries<'f>(&mut self, entries: impl Iterator<Item = Entry<'f>>) {
        let stream = self.stream();
        let position = stream.0.seek(&Key::groups()).0;
        let first_id = match stream.shared_names().is_some_and(SharedNames::is_full) {
            true => stream.id_at(Key::entries(), End::Front),
            false => Some(StreamId::MIN),
        };
        let (tree, mut records) =
            (self.tree_mut().expect("it has a header"), RecordBuffer::default());
        // Without entries, no list of names is in use, until one is added.
        let mut lowest_id = first_id.unwrap_or(StreamId::MAX);
        for entry in entries {
            SharedNames::encode(
                tree,
                (&Key::entries().id(entry.id), entry),
                lowest_id,
                &mut records,
            );
            lowest_id = lowest_id.min(entry.id);
        }
        self.splice(position..position, records.records());
    }

    pub(super) fn put_group(&mut self, name: &[u8], group: Group) {
        self.put_record(&Key::groups().name(name), &group.encode());
    }

    pub(super) fn put_consumer(&mut self, group: Group, name: &[u8], consumer: Consumer) {
        self.put_record(&group.consumers().name(name), &consumer.encode());
    }

    /// Makes an entry pending, or changes it. It may get another owner.
    pub(super) fn put_pending(&mut self, group: Group, id: StreamId, pending: Pending) {
        let owner = self.stream().pending(group, id).map(|before| before.consumer);
        self.put_record(&group.pending().id(id), &pending.encode());
        if owner != Some(pending.consumer) {
            if let Some(owner) = owner {
                self.remove_record(&group.owned_by(owner).id(id));
            }
            self.put_record(&group.owned_by(pending.consumer).id(id), &[]);
        }
    }

    /// As [`Self::put_pending`] for each of these ascending IDs.
    pub(super) fn put_all_pending(&mut self, group: Group, ids: &[StreamId], pending: Pending) {
        let Some(&first) = ids.first() else { return };
        // Only after a group was moved back, or after a forced claim.
        if self.stream().scan(group.pending(), first).next().is_some() {
            return ids.iter().for_each(|&id| self.put_pending(group, id, pending));
        }
        let owned = group.owned_by(pending.consumer);
        for (prefix, value) in [(group.pending(), pending.encode()), (owned, Key::EMPTY)] {
            let mut records = RecordBuffer::default();
            ids.iter().for_each(|&id| records.push(&[&prefix.id(id), &value]));
            let position = self.records().seek(&prefix.id(first)).0;
            self.splice(position..position, records.records());
        }
    }

    /// Returns true if the entry was pending.
    pub(super) fn remove_pending(&mut self, group: Group, id: StreamId) -> bool {
        let (position, Some(value)) = self.stream().find(&group.pending().id(id)) else {
            return false;
        };
        let owner = Pending::decode(value).consumer;
        self.remove(position..position + 1);
        self.remove_record(&group.owned_by(owner).id(id));
        true
    }

    pub(super) fn put_record(&mut self, key: &[u8], value: &[u8]) {
        let (position, before) = self.stream().find(key);
        let replaced = position..position + usize::from(before.is_some());
        self.splice(replaced, RecordBuffer::of(&[key, value]).records());
    }

    /// Returns true if the record existed.
    pub(super) fn remove_record(&mut self, key: &[u8]) -> bool {
        let (position, value) = self.stream().find(key);
        let exists = value.is_some();
        self.remove(position..position + usize::from(exists));
        exists
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id() -> impl Strategy<Value = StreamId> {
        let number = || (any::<u64>(), 0..64).prop_map(|(bits, shift)| (bits | 0xff) >> shift);
        (number(), number()).prop_map(|(millis, sequence)| StreamId { millis, sequence })
    }

    fn name() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&[0, 1, u8::MAX][..]), 0..4)
    }

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_ids(one in id(), other in id()) {
            let key = |id| Key::entries().id(id);
            prop_assert_eq!(key(one).cmp(&key(other)), one.cmp(&other));
            prop_assert_eq!(*key(one) < *key(other).successor(), one <= other);
            prop_assert_eq!(Decoder(&key(one)[1..]).id(), one);
        }

        #[test]
        fn keys_have_the_order_of_their_names(one in name(), other in name()) {
            let key = |name| Key::groups().name(name);
            prop_assert_eq!(key(&one).cmp(&key(&other)), one.cmp(&other));
            prop_assert_eq!(key(&one).starts_with(&key(&other)), one == other);
            prop_assert_eq!(&Decoder(&key(&one)[1..]).name(), &one);
        }
    }
}
