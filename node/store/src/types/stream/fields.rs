//! The fields of stream entries. Entries with the same names share one copy of them.
//!
//! ```text
//! in memory   number of a list of names u8, value*  |  0, number of fields u32, (name, value)*
//! plain       number of fields u32, (name, value)*
//! ```
//! The lists belong to the tree, but not to its records or to the replicated state: replicas may share other names.

use std::sync::Arc;

use super::id::StreamId;
use super::layout::{Entry, split_entry};
use crate::collection::element::Element;
use crate::collection::plain::{plain_bytes, plain_records};
use crate::collection::records::{RecordBuffer, Records};
use crate::collection::tree::Tree;
use crate::log::codec::{put_bytes, put_count};
use crate::reclaim::defrag::Mover;
use crate::table::item::size_class;

/// Each new entry is compared with at most this many lists.
const LISTS_COUNT_MAX: usize = if cfg!(test) { 3 } else { 64 };
/// Longer lists are not shared. A write in a script copies all lists.
const LIST_BYTES_MAX: usize = 2048;

const UNSHARED: u8 = 0;
const COUNT_BYTES: usize = size_of::<u32>();

/// An iterator over names, each followed by its value.
#[derive(Clone, Copy, Default)]
pub(super) struct Fields<'s> {
    /// Empty if `values` has the names, too.
    names: Records<'s>,
    values: Records<'s>,
}

impl<'s> Fields<'s> {
    pub(super) fn unshared(fields: Records<'s>) -> Self {
        Self { names: Records::default(), values: fields }
    }

    /// The fields in the value of a record.
    pub(super) fn decode(value: &'s [u8], shared: Option<&'s SharedNames>) -> Self {
        let (&number, rest) = value.split_first().unwrap_or((&UNSHARED, &[]));
        if let Some(list) = shared.and_then(|shared| shared.get(number)) {
            return Self { names: list.names(), values: Records::new(rest, list.count) };
        }
        let (count, bytes) = split_count(rest);
        Self::unshared(Records::new(bytes, count))
    }

    /// The size of the plain records.
    pub(super) fn plain_bytes(self) -> usize {
        self.map(plain_bytes).sum()
    }

    fn encoded_count(self) -> [u8; COUNT_BYTES] {
        u32::try_from(self.len()).expect("entries are smaller than 4 GiB").to_be_bytes()
    }
}

impl<'s> Iterator for Fields<'s> {
    type Item = Element<'s>;

    #[inline]
    fn next(&mut self) -> Option<Element<'s>> {
        let is_name = self.names.len() >= self.values.len().max(1);
        if is_name { self.names.next_element() } else { self.values.next_element() }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let count = self.names.len() + self.values.len();
        (count, Some(count))
    }
}

impl ExactSizeIterator for Fields<'_> {}

fn split_count(value: &[u8]) -> (usize, &[u8]) {
    let (count, bytes) = value.split_first_chunk().unwrap_or((&[0; COUNT_BYTES], &[]));
    (bytes.len().min(u32::from_be_bytes(*count) as usize), bytes)
}

/// The lists of names of one stream.
#[derive(Clone, Default)]
pub(crate) struct SharedNames {
    lists: Vec<NameList>,
    lists_bytes: usize,
}

#[derive(Clone)]
struct NameList {
    records: Box<[u8]>,
    count: usize,
    /// No entry with a greater ID uses this list.
    last_id: StreamId,
}

impl NameList {
    fn names(&self) -> Records<'_> {
        Records::new(&self.records, self.count)
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + size_class(self.records.len())
    }
}

impl SharedNames {
    /// Their memory.
    pub(crate) fn bytes(&self) -> usize {
        size_class(size_of::<Self>() + 2 * size_of::<usize>()) + self.lists_bytes
    }

    pub(crate) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.vec(&mut self.lists);
        self.lists.iter_mut().for_each(|list| mover.bytes(&mut list.records));
    }

    pub(super) fn is_full(&self) -> bool {
        self.lists.len() == LISTS_COUNT_MAX
    }

    /// Returns true if a record has the same names with both.
    pub(crate) fn agree_on(&self, other: &Self, record: &[u8]) -> bool {
        let Some((_, _, &[number, ..])) = split_entry(record) else { return true };
        self.get(number).map(|it| &it.records) == other.get(number).map(|it| &it.records)
    }

    /// The records in memory for plain ones that will be added to a tree.
    pub(crate) fn encode_plain<'p>(
        tree: &mut Tree,
        records: impl Iterator<Item = &'p [u8]>,
    ) -> RecordBuffer {
        let mut out = RecordBuffer::default();
        for record in records {
            let Some((key, id, value)) = split_entry(record) else {
                out.push(&[record]);
                continue;
            };
            let fields = RecordBuffer::of_elements(plain_records(split_count(value).1));
            let entry = Entry { id, fields: Fields::unshared(fields.records()) };
            Self::encode(tree, (key, entry), StreamId::MIN, &mut out);
        }
        out
    }

    /// Appends the record of an entry that will be added to a tree. The tree has no entry below `first_id`.
    pub(super) fn encode(
        tree: &mut Tree,
        (key, entry): (&[u8], Entry<'_>),
        first_id: StreamId,
        out: &mut RecordBuffer,
    ) {
        let number = Arc::make_mut(tree.names.get_or_insert_default()).share(entry, first_id);
        let count = entry.fields.encoded_count();
        let (head, skipped_count) = if number == UNSHARED { (&count[..], 0) } else { (&[][..], 1) };
        let Fields { names, values } = entry.fields;
        let mut stored =
            RecordBuffer::with_capacity(names.as_bytes().len() + values.as_bytes().len());
        let kept = entry.fields.skip(skipped_count).step_by(1 + skipped_count);
        kept.for_each(|field| stored.push_element(field));
        let stored = stored.records().as_bytes();
        tree.count_growth((COUNT_BYTES + entry.fields.plain_bytes()).saturating_sub(stored.len()));
        out.push(&[key, &[number], head, stored]);
    }

    fn get(&self, number: u8) -> Option<&NameList> {
        self.lists.get(usize::from(number.checked_sub(1)?))
    }

    /// The number of the list with the names of an entry. It may replace a list whose entries are all gone.
    fn share(&mut self, Entry { id, fields }: Entry<'_>, first_id: StreamId) -> u8 {
        let has_names = |list: &NameList| {
            2 * list.count == fields.len() && list.names().elements().eq(fields.step_by(2))
        };
        if let Some(at) = self.lists.iter().position(has_names) {
            self.lists[at].last_id = self.lists[at].last_id.max(id);
            return at as u8 + 1;
        }
        let unused = self.lists.iter().position(|list| list.last_id < first_id);
        let bytes: usize = fields.step_by(2).map(plain_bytes).sum();
        if self.is_full() && unused.is_none() || bytes > LIST_BYTES_MAX || fields.len() % 2 == 1 {
            return UNSHARED;
        }
        let mut names = RecordBuffer::default();
        fields.step_by(2).for_each(|name| names.push_element(name));
        let records = names.records().as_bytes().into();
        let list = NameList { records, count: fields.len() / 2, last_id: id };
        self.lists_bytes += list.bytes();
        let Some(at) = unused else {
            self.lists.reserve_exact(1);
            self.lists.push(list);
            return self.lists.len() as u8;
        };
        self.lists_bytes -= std::mem::replace(&mut self.lists[at], list).bytes();
        at as u8 + 1
    }
}

/// Appends any record of a stream in its plain form.
pub(crate) fn put_plain_record(out: &mut Vec<u8>, names: &SharedNames, record: &[u8]) {
    let Some((key, _, value)) = split_entry(record) else { return put_bytes(out, record) };
    let fields = Fields::decode(value, Some(names));
    put_count(out, key.len() + COUNT_BYTES + fields.plain_bytes());
    out.extend_from_slice(key);
    out.extend(fields.encoded_count());
    fields.for_each(|field| put_bytes(out, &field.text()));
}
