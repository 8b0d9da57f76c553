//! Parses and validates streams.
//!
//! ```text
//! stream     count, (base raw ID as a string, node)*, header, count, group*, producers³
//! header     length, last ID, first ID¹, highest deleted ID¹, entries added¹
//! group      name, last delivered ID, entries read¹, count, (raw ID, time of delivery, deliveries)*,
//!            count, consumer*, (count, raw ID*)⁴
//! consumer   name, time of the last attempt, time of the last delivery², count, raw ID*
//! producers  duration, size, count, (producer, count, (message, ID)*)*, added, duplicates
//! node       a listpack: count of live entries, count of deleted entries, count, name*, 0, entry*
//! entry      flags, ID minus base ID, (value* | count, (name, value)*), number of the previous elements
//! ```
//! Since Redis ¹ 7.0, ² 7.2, ³ 8.6, ⁴ 8.8. An ID is two numbers, and a raw ID is two big-endian `u64`. A time is a
//! little-endian `u64`. An entry with the same names as its node has only values.

use std::collections::HashSet;

use crate::compact::{CompactReader, Format};
use crate::encoding::{TYPE_STREAM_7_0, TYPE_STREAM_7_2, TYPE_STREAM_8_6, TYPE_STREAM_8_8};
use crate::number::parse_integer;
use crate::source::require;
use crate::{Cost, Element, Malformed, Source, StreamId};

const FLAG_DELETED: u64 = 1;
/// The flag of an entry that has only values.
pub const FLAG_SAME_NAMES: u64 = 2;
/// An unknown number of read entries, or the time of a delivery that has not happened.
pub const UNKNOWN: u64 = u64::MAX;

const INVALID_NODE: &str = "invalid entries of a stream";
const INVALID_GROUP: &str = "inconsistent consumer group";

/// The counters of a stream. Redis 6 does not record the optional ones.
#[derive(Debug)]
pub struct Header {
    entries: Entries,
    /// The highest ID that was added.
    pub last_id: StreamId,
    /// The highest ID that was deleted.
    pub max_deleted_id: Option<StreamId>,
    /// The number of entries that were ever added.
    pub entries_added: Option<u64>,
}

/// The entries that are not deleted.
#[derive(Debug, Default)]
struct Entries {
    count: u64,
    first_id: Option<StreamId>,
    last_id: Option<StreamId>,
}

/// A consumer group.
pub struct Group {
    /// Unique in its stream.
    pub name: Vec<u8>,
    /// Its position.
    pub last_id: StreamId,
    /// The number of added entries up to its position.
    pub entries_read: Option<u64>,
    /// In ascending order. Each is also in one consumer, or in `released`.
    pub pending: Vec<Pending>,
    /// In the order of the source.
    pub consumers: Vec<Consumer>,
    /// The pending entries without a consumer, after `XNACK`.
    pub released: Vec<Pending>,
}

/// A consumer of a [`Group`].
#[derive(Default)]
pub struct Consumer {
    /// Unique in its group.
    pub name: Vec<u8>,
    /// The time of its last attempt.
    pub seen_at_ms: u64,
    /// The time of its last delivery.
    pub active_at_ms: Option<u64>,
    /// In the order of the source.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered, but not acknowledged.
#[derive(Clone, Copy)]
pub struct Pending {
    /// The entry, which may have been deleted.
    pub id: StreamId,
    /// The time of its last delivery.
    pub delivered_at_ms: u64,
    /// The number of its deliveries.
    pub deliveries_count: u64,
}

/// Reads a stream of the type `kind` up to its groups. Passes each entry to `each`, and ends at its first error.
pub fn walk_entries<S: Source, E: From<S::Error> + From<Malformed>>(
    source: &mut S,
    kind: u8,
    each: &mut impl FnMut(Element<'_>) -> Result<(), E>,
) -> Result<Header, E> {
    let mut entries = Entries::default();
    for _ in 0..source.number()? {
        walk_node(source, &mut entries, each)?;
    }
    require(source.number()? == entries.count, "the length of a stream differs from its entries")?;
    let header = read_header(source, kind, entries)?;
    let is_consistent = Some(header.last_id) >= header.entries.last_id
        && header.entries_added.is_none_or(|it| it >= header.entries.count);
    require(is_consistent, "the last ID or a counter of a stream is below its entries")?;
    Ok(header)
}

/// As [`walk_entries`] for Redis 7.0 and later, but neither decompresses nor validates the entries.
pub fn skip_entries<S: Source>(source: &mut S, kind: u8) -> Result<Header, S::Error> {
    for _ in 0..source.number()? {
        let _base_and_node = (source.raw_string()?, source.raw_string()?);
    }
    let count = source.number()?;
    read_header(source, kind, Entries { count, ..Entries::default() })
}

fn read_header<S: Source>(source: &mut S, kind: u8, entries: Entries) -> Result<Header, S::Error> {
    let last_id = read_id(source)?;
    let mut header = Header { entries, last_id, max_deleted_id: None, entries_added: None };
    if kind >= TYPE_STREAM_7_0 {
        let _first_id = read_id(source)?;
        header.max_deleted_id = Some(read_id(source)?);
        header.entries_added = Some(source.number()?);
    }
    Ok(header)
}

impl Header {
    /// The counter that later servers give to a group of Redis 5. They know it only at the ends of the stream.
    fn added_until(&self, id: StreamId) -> Option<u64> {
        match self.entries.first_id {
            Some(first) if id != self.last_id => (id <= first).then_some(u64::from(id == first)),
            _ => Some(self.entries.count),
        }
    }
}

fn walk_node<S: Source, E: From<S::Error> + From<Malformed>>(
    source: &mut S,
    entries: &mut Entries,
    each: &mut impl FnMut(Element<'_>) -> Result<(), E>,
) -> Result<(), E> {
    /// The flags and the two parts of the ID.
    const HEAD_COUNT: u64 = 3;
    let base = (*source.string()?).try_into().map_err(|_| Malformed::Invalid(INVALID_NODE))?;
    let (base_millis, base_sequence) = StreamId::from_raw(base).parts();
    let bytes = source.string()?;
    let node = &mut CompactReader::new(Format::Listpack, &bytes)?;
    let (live_count, deleted_count, names_count) = (number(node)?, number(node)?, number(node)?);
    let (mut names, mut own) = (Texts::default(), Texts::default());
    names.read(source, node, names_count, &[])?;
    let names = Vec::from_iter(names.iter());
    let count = live_count.checked_add(deleted_count).ok_or(Malformed::Invalid(INVALID_NODE))?;
    require(number(node)? == 0 && count > 0, INVALID_NODE)?;
    let count_before = entries.count;
    for _ in 0..count {
        source.admit(Cost::Records(1))?;
        let has_names = |flags| flags & FLAG_SAME_NAMES == 0;
        let (flags, millis) = (number(node)?, base_millis.wrapping_add(number(node)?));
        let id = StreamId::new(millis, base_sequence.wrapping_add(number(node)?));
        let (own_count, shared) = match has_names(flags) {
            true => (number(node)?.saturating_mul(2), &[][..]),
            false => (names_count, &names[..]),
        };
        own.read(source, node, own_count, shared)?;
        let elements_count = HEAD_COUNT + u64::from(has_names(flags)) + own_count;
        require(number(node)? == elements_count, INVALID_NODE)?;
        // After `XSETID` in Redis 7.0, a deleted entry may have a higher ID than the next one.
        if flags & FLAG_DELETED != 0 {
            continue;
        }
        require(id > entries.last_id.unwrap_or(StreamId::MIN) && own_count > 0, INVALID_NODE)?;
        let fields: Vec<&[u8]> = match shared {
            [] => own.iter().collect(),
            _ => shared.iter().zip(own.iter()).flat_map(|(&name, value)| [name, value]).collect(),
        };
        each(Element::Entry(id, &fields))?;
        let first_id = entries.first_id.or(Some(id));
        *entries = Entries { count: entries.count + 1, first_id, last_id: Some(id) };
    }
    let is_whole = entries.count - count_before == live_count && matches!(node.read(), Ok(None));
    Ok(require(is_whole, INVALID_NODE)?)
}

/// Negative numbers wrap around.
fn number(node: &mut CompactReader<'_>) -> Result<u64, Malformed> {
    parse_integer(&node.require()?).map(i64::cast_unsigned).ok_or(Malformed::Invalid(INVALID_NODE))
}

/// Names or values in one buffer: an allocation for each would need more memory than a source charges for it.
#[derive(Default)]
struct Texts {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Texts {
    /// Replaces them by the next `count` elements of a node. Admits each after its shared name, if there are any.
    fn read<S: Source>(
        &mut self,
        source: &mut S,
        node: &mut CompactReader<'_>,
        count: u64,
        shared: &[&[u8]],
    ) -> Result<(), S::Error> {
        self.bytes.clear();
        self.ends.clear();
        for _ in 0..count {
            if let Some(name) = shared.get(self.ends.len()) {
                source.admit(Cost::Text(name.len()))?;
            }
            let text = node.require()?;
            source.admit(Cost::Text(text.len()))?;
            self.bytes.extend_from_slice(&text);
            self.ends.push(self.bytes.len());
        }
        Ok(())
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |&end| &self.bytes[std::mem::replace(&mut start, end)..end])
    }
}

/// Reads the rest of a stream after its header. Drops the state of idempotent producers.
pub fn read_groups<S: Source>(
    source: &mut S,
    kind: u8,
    header: &Header,
) -> Result<Vec<Group>, S::Error> {
    let (mut groups, mut names) = (Vec::new(), HashSet::new());
    for _ in 0..read_count(source)? {
        let (name, last_id) = (read_name(source, &mut names)?, read_id(source)?);
        let entries_read = match kind >= TYPE_STREAM_7_0 {
            true => known(source.number()?),
            false => header.added_until(last_id),
        };
        let pending = read_pending(source)?;
        let mut unowned = Unowned { pending: &pending, is_owned: vec![false; pending.len()] };
        let consumers = read_consumers(source, kind, &mut unowned)?;
        let released = if kind >= TYPE_STREAM_8_8 { unowned.claim(source)? } else { Vec::new() };
        require(!unowned.is_owned.contains(&false), INVALID_GROUP)?;
        groups.push(Group { name, last_id, entries_read, pending, consumers, released });
    }
    if kind >= TYPE_STREAM_8_6 {
        skip_producers(source)?;
    }
    Ok(groups)
}

fn read_pending<S: Source>(source: &mut S) -> Result<Vec<Pending>, S::Error> {
    let mut pending: Vec<Pending> = Vec::new();
    for _ in 0..read_count(source)? {
        let id = StreamId::from_raw(source.fixed()?);
        require(pending.last().is_none_or(|last| last.id < id), INVALID_GROUP)?;
        let delivered_at_ms = source.time()?;
        pending.push(Pending { id, delivered_at_ms, deliveries_count: source.number()? });
    }
    Ok(pending)
}

fn read_consumers<S: Source>(
    source: &mut S,
    kind: u8,
    unowned: &mut Unowned<'_>,
) -> Result<Vec<Consumer>, S::Error> {
    let (mut consumers, mut names) = (Vec::new(), HashSet::new());
    for _ in 0..read_count(source)? {
        let (name, seen_at_ms) = (read_name(source, &mut names)?, source.time()?);
        let active_at_ms = known(if kind >= TYPE_STREAM_7_2 { source.time()? } else { seen_at_ms });
        consumers.push(Consumer {
            name,
            seen_at_ms,
            active_at_ms,
            pending: unowned.claim(source)?,
        });
    }
    Ok(consumers)
}

/// The pending entries of a group, while their owners are read.
struct Unowned<'g> {
    pending: &'g [Pending],
    is_owned: Vec<bool>,
}

impl Unowned<'_> {
    /// Reads the IDs of one owner.
    fn claim<S: Source>(&mut self, source: &mut S) -> Result<Vec<Pending>, S::Error> {
        let mut owned = Vec::new();
        for _ in 0..source.number()? {
            let id = StreamId::from_raw(source.fixed()?);
            let found = self.pending.binary_search_by_key(&id, |it| it.id).ok();
            let at =
                found.filter(|&at| !self.is_owned[at]).ok_or(Malformed::Invalid(INVALID_GROUP))?;
            self.is_owned[at] = true;
            owned.push(self.pending[at]);
        }
        Ok(owned)
    }
}

fn skip_producers<S: Source>(source: &mut S) -> Result<(), S::Error> {
    source.skip_numbers(2)?;
    for _ in 0..source.number()? {
        source.raw_string()?;
        for _ in 0..source.number()? {
            source.raw_string()?;
            read_id(source)?;
        }
    }
    source.skip_numbers(2)
}

/// The name of a group or a consumer, which must differ from the previous ones.
fn read_name<S: Source>(source: &mut S, names: &mut HashSet<Vec<u8>>) -> Result<Vec<u8>, S::Error> {
    let name: Vec<u8> = source.string()?.into();
    source.admit(Cost::Text(name.len()))?;
    require(names.insert(name.clone()), INVALID_GROUP)?;
    Ok(name)
}

fn read_count<S: Source>(source: &mut S) -> Result<u64, S::Error> {
    let count = source.number()?;
    source.admit(Cost::Records(count.try_into().unwrap_or(usize::MAX))).map(|()| count)
}

fn read_id<S: Source>(source: &mut S) -> Result<StreamId, S::Error> {
    Ok(StreamId::new(source.number()?, source.number()?))
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}
