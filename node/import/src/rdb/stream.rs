//! Decodes a stream. `node/store/src/types/stream/rdb.rs` and `dump/convert.rs` there describe its formats.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use scatterhoard_store::dump::{CompactFormat, CompactReader};

use super::Encoding;
use crate::error::require;
use crate::input::{Input, parse};
use crate::{Element, Group, PendingEntry, Problem, StreamId, StreamState};

const TYPE_REDIS_5: u8 = 15;
const TYPE_REDIS_7_0: u8 = 19;
const TYPE_REDIS_7_2: u8 = 21;
const TYPE_REDIS_8_6: u8 = 26;
const TYPE_REDIS_8_8: u8 = 27;

const FLAG_DELETED: u64 = 1;
const FLAG_SAME_NAMES: u64 = 2;
/// Each pending entry gets a copy of the name of its consumer. The copies may be this many times as large as their input.
const NAMES_EXPANSION_MAX: u64 = 1024;

const INVALID_NODE: &str = "invalid entries of a stream";
const INVALID_GROUP: &str = "inconsistent consumer group";

/// The part of a stream after its entries.
#[derive(Debug)]
pub(super) struct StreamEnd {
    pub(super) state: StreamState,
    /// The position of the number of groups in the value.
    pub(super) groups_offset: usize,
}

/// The entries so far that are not deleted.
#[derive(Default)]
struct Entries {
    count: u64,
    first_id: Option<StreamId>,
    last_id: Option<StreamId>,
}

pub(super) const fn is_stream(encoding: Encoding) -> bool {
    match encoding.kind {
        TYPE_REDIS_5 | TYPE_REDIS_7_0 | TYPE_REDIS_7_2 => true,
        TYPE_REDIS_8_6 | TYPE_REDIS_8_8 => !encoding.is_valkey(),
        _ => false,
    }
}

/// The bytes before the groups of a stream that never had an entry.
pub(super) const fn without_entries(encoding: Encoding) -> &'static [u8] {
    if encoding.kind == TYPE_REDIS_5 { &[0; 4] } else { &[0; 9] }
}

pub(super) fn walk<E: From<Problem>>(
    input: &mut Input<impl BufRead>,
    Encoding { kind, .. }: Encoding,
    each: &mut dyn FnMut(Element<'_>) -> Result<(), E>,
) -> Result<StreamEnd, E> {
    let (start, mut entries) = (input.offset, Entries::default());
    for _ in 0..input.number()? {
        let base = input.string()?.try_into().map_err(|_| Problem::Damaged(INVALID_NODE))?;
        walk_node(u128::from_be_bytes(base), &input.string()?, &mut entries, each)?;
    }
    require(input.number()? == entries.count, "the length of a stream differs from its entries")?;
    let last_id = read_id(input)?;
    let (mut max_deleted_id, mut entries_added) = (None, None);
    if kind >= TYPE_REDIS_7_0 {
        let _first_id = read_id(input)?;
        (max_deleted_id, entries_added) = (Some(read_id(input)?), Some(input.number()?));
    }
    let is_consistent =
        Some(last_id) >= entries.last_id && entries_added.is_none_or(|it| it >= entries.count);
    require(is_consistent, "the last ID or a counter of a stream is below its entries")?;
    let (groups_offset, mut groups) = ((input.offset - start) as usize, BTreeMap::new());
    for _ in 0..input.number()? {
        let mut group = read_group(input, kind)?;
        if kind == TYPE_REDIS_5 {
            group.entries_read = entries.added_until(group.last_delivered_id, last_id);
        }
        require(groups.insert(group.name.clone(), group).is_none(), INVALID_GROUP)?;
    }
    if kind >= TYPE_REDIS_8_6 {
        skip_producers(input)?;
    }
    let groups = groups.into_values().collect();
    Ok(StreamEnd {
        state: StreamState { last_id, max_deleted_id, entries_added, groups },
        groups_offset,
    })
}

impl Entries {
    /// The counter that later servers give to a group of Redis 5. They know it only at the ends of the stream.
    fn added_until(&self, id: StreamId, last_added_id: StreamId) -> Option<u64> {
        match self.first_id {
            Some(first) if id != last_added_id => (id <= first).then_some(u64::from(id == first)),
            _ => Some(self.count),
        }
    }
}

fn walk_node<E: From<Problem>>(
    base: u128,
    bytes: &[u8],
    entries: &mut Entries,
    each: &mut dyn FnMut(Element<'_>) -> Result<(), E>,
) -> Result<(), E> {
    /// The flags and the two parts of the ID.
    const HEAD_COUNT: u64 = 3;
    let node = &mut CompactReader::new(CompactFormat::Listpack, bytes).map_err(Problem::from)?;
    let (live_count, deleted_count, names_count) = (number(node)?, number(node)?, number(node)?);
    let (names, count_before) = (strings(node, names_count)?, entries.count);
    let count = live_count.saturating_add(deleted_count);
    require(number(node)? == 0 && count > 0, INVALID_NODE)?;
    for _ in 0..count {
        let flags = number(node)?;
        let millis = ((base >> 64) as u64).wrapping_add(number(node)?);
        let id = StreamId::new(millis, (base as u64).wrapping_add(number(node)?));
        let has_names = flags & FLAG_SAME_NAMES == 0;
        let own_count = if has_names { number(node)?.saturating_mul(2) } else { names_count };
        let own = strings(node, own_count)?;
        require(number(node)? == HEAD_COUNT + u64::from(has_names) + own_count, INVALID_NODE)?;
        if flags & FLAG_DELETED != 0 {
            continue;
        }
        require(id > entries.last_id.unwrap_or(StreamId::MIN) && own_count > 0, INVALID_NODE)?;
        let fields: Vec<&[u8]> = match has_names {
            true => own.iter().map(|field| &field[..]).collect(),
            false => names.iter().zip(&own).flat_map(|(name, value)| [&name[..], value]).collect(),
        };
        each(Element::Entry(id, &fields))?;
        let first_id = entries.first_id.or(Some(id));
        *entries = Entries { count: entries.count + 1, first_id, last_id: Some(id) };
    }
    let is_whole = entries.count - count_before == live_count && matches!(node.read(), Ok(None));
    Ok(require(is_whole, INVALID_NODE)?)
}

/// Negative numbers wrap around.
fn number(node: &mut CompactReader<'_>) -> Result<u64, Problem> {
    parse(&node.require()?).map(i64::cast_unsigned).ok_or(Problem::Damaged(INVALID_NODE))
}

fn strings<'a>(node: &mut CompactReader<'a>, count: u64) -> Result<Vec<Cow<'a, [u8]>>, Problem> {
    let mut strings = Vec::new();
    for _ in 0..count {
        strings.push(node.require()?);
    }
    Ok(strings)
}

fn read_group<R: BufRead>(input: &mut Input<R>, kind: u8) -> Result<Group, Problem> {
    let (start, name, last_delivered_id) = (input.offset, input.string()?, read_id(input)?);
    let entries_read = if kind >= TYPE_REDIS_7_0 { input.number()? } else { u64::MAX };
    let (mut unowned, mut pending, mut consumers) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
    for _ in 0..input.number()? {
        let id = read_raw_id(input)?;
        require(unowned.last_key_value().is_none_or(|(&last, _)| last < id), INVALID_GROUP)?;
        unowned.insert(id, (input.time()?, input.number()?));
    }
    let mut names_bytes = 0;
    let mut read_owned = |input: &mut Input<R>, consumer: &[u8]| {
        (0..input.number()?).try_for_each(|_| {
            let (id, consumer) = (read_raw_id(input)?, consumer.to_vec());
            let (delivered_at_ms, deliveries_count) =
                unowned.remove(&id).ok_or(Problem::Damaged(INVALID_GROUP))?;
            names_bytes += consumer.len() as u64;
            pending.push(PendingEntry { id, consumer, delivered_at_ms, deliveries_count });
            let fits = names_bytes / NAMES_EXPANSION_MAX <= input.offset - start;
            require(fits, "the name of a consumer is too long for so many pending entries")
        })
    };
    for _ in 0..input.number()? {
        let (consumer, _seen_at) = (input.string()?, input.time()?);
        if kind >= TYPE_REDIS_7_2 {
            let _active_at = input.time()?;
        }
        read_owned(input, &consumer)?;
        require(consumers.insert(consumer), INVALID_GROUP)?;
    }
    if kind >= TYPE_REDIS_8_8 {
        read_owned(input, b"")?;
    }
    require(unowned.is_empty(), INVALID_GROUP)?;
    let entries_read = (entries_read != u64::MAX).then_some(entries_read);
    Ok(Group {
        name,
        last_delivered_id,
        entries_read,
        consumers: consumers.into_iter().collect(),
        pending,
    })
}

/// Skips `duration, size, count, (producer, count, (message, ID)*)*, added, duplicates`.
fn skip_producers(input: &mut Input<impl BufRead>) -> Result<(), Problem> {
    input.skip_numbers(2)?;
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            input.string()?;
            read_id(input)?;
        }
    }
    input.skip_numbers(2)
}

fn read_id(input: &mut Input<impl BufRead>) -> Result<StreamId, Problem> {
    Ok(StreamId::new(input.number()?, input.number()?))
}

fn read_raw_id(input: &mut Input<impl BufRead>) -> Result<StreamId, Problem> {
    Ok(StreamId(u128::from_be_bytes(input.fixed()?)))
}
