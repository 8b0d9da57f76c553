//! Sets: entries with only a name, or [integers](crate::collection::integer_set).

use crate::collection::Collection;
use crate::collection::editor::Editor;
use crate::collection::element::Text;
use crate::collection::map::Entry;
use crate::collection::op::{ElementScan, Sample};
use crate::collection::replies::{flag, integer, owned};
use crate::collection::select::{Random, Visible};
use crate::collection::sequence::Sequence;
use crate::log::write_codec::logged;
use crate::offload::work::{Cost, ReadCost};
use crate::operation::description::{WriteDescription, write_description};
use crate::table::item::ValueKind;
use crate::table::reader::Reader;
use crate::table::writer::Outcome;
use crate::{CollectionWrite, ListShape, OpError, Reply, Write};

logged! {
    /// A change to a set.
    #[derive(Clone, Debug, PartialEq)]
    pub enum SetWrite<'a> {
        /// `SADD`.
        Add { members: Vec<&'a [u8]> } = 0,
        /// `SREM`.
        Remove { members: Vec<&'a [u8]> } = 1,
        /// `SPOP`. `nonce` selects the members; the leader sets it, see [`crate::Write::with_nonce`].
        Pop { count: Option<u64>, nonce: u64 } = 2,
    }
}

impl<'a> SetWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Add { members } => write_description! {
                keys: One(key), value: Element(members.first().copied()), memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Arguments(members.len()), version: First,
            },
            Self::Remove { members } => write_description! {
                keys: One(key), value: Element(members.first().copied()), memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Arguments(members.len()), version: First,
            },
            Self::Pop { count, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Cost::of_pop(*count), version: First,
            },
        }
    }
}

/// A read of a set.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum SetRead<'a> {
    /// `SCARD`.
    Count,
    /// `SMEMBERS`.
    Members,
    /// `SISMEMBER`.
    Contains { member: &'a [u8] },
    /// `SMISMEMBER`.
    ContainsMany { members: Vec<&'a [u8]> },
    /// `SRANDMEMBER`.
    Random(Sample),
    /// `SSCAN`.
    Scan(ElementScan<'a>),
}

impl SetRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Count | Self::Members | Self::Contains { .. } | Self::Random(_) => {
                ReadCost::Elements
            }
            Self::ContainsMany { members } => ReadCost::Named(members.len()),
            Self::Scan(scan) => scan.cost(),
        }
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn read_set(
        &self,
        set: Collection<'s>,
        op: &SetRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        let count = set.entries_count();
        let contains = |member: &&[u8]| flag(set.contains(member));
        Ok(match op {
            SetRead::Count => integer(count),
            SetRead::Members => {
                self.limits.check_read(count)?;
                ListShape::Set.limited(set.names(0..count).map(Text::reply))?
            }
            SetRead::Contains { member } => contains(member),
            SetRead::ContainsMany { members } => {
                Reply::Tuple(members.iter().map(contains).collect())
            }
            SetRead::Random(Sample { count: None, .. }) => {
                let position = Random::new(self.random_seed()).shuffled(count).next();
                position.and_then(|at| set.names(at..at + 1).next()).map_or(Reply::Nil, Text::reply)
            }
            SetRead::Random(sample) => select(set, |visible| {
                visible.sample(*sample, Random::new(self.random_seed()), self.limits)
            })?,
            SetRead::Scan(scan) => select(set, |visible| visible.scan(*scan, self.limits))?,
        })
    }
}

/// Selects from the entries of a set. Integers are converted to entries for that.
fn select<'s>(
    set: Collection<'s>,
    read: impl for<'v> FnOnce(&Visible<'v, '_>) -> Result<Reply<'v>, OpError>,
) -> Result<Reply<'s>, OpError> {
    fn visible<'v>(collection: Collection<'v>) -> Visible<'v, 'v> {
        let count = collection.entries_count();
        Visible { collection, count, is_live: &|_| true, value_of: |_| Reply::Nil }
    }
    let Some(integers) = set.integers() else { return read(&visible(set)) };
    let entries = integers.to_entries();
    let set = Collection { records: Sequence::from_value(&entries), kind: ValueKind::Set, ..set };
    read(&visible(set)).map(Reply::into_owned)
}

pub(crate) fn write(editor: &mut Editor<'_>, op: &SetWrite<'_>) -> Outcome {
    match op {
        SetWrite::Add { members } => Ok(integer(add(editor, members))),
        SetWrite::Remove { members } => Ok(integer(remove(editor, members))),
        SetWrite::Pop { count, nonce } => pop(editor, *count, *nonce),
    }
}

/// Returns the number of new members.
pub(crate) fn add(editor: &mut Editor<'_>, members: &[&[u8]]) -> usize {
    let mut added_count = 0;
    for member in members {
        if let Some(is_new) = editor.add_integer(member) {
            added_count += usize::from(is_new);
            continue;
        }
        let found = editor.collection().find(member);
        if found.entry.is_none() {
            editor.put(found.place(), Entry::named(member));
            added_count += 1;
        }
    }
    editor.notify("sadd");
    added_count
}

/// Returns the number of removed members.
pub(crate) fn remove(editor: &mut Editor<'_>, members: &[&[u8]]) -> usize {
    let mut removed_count = 0;
    for member in members {
        let Some(integers) = editor.collection().integers() else {
            removed_count = editor.remove_named(members);
            break;
        };
        if let Some(position) = integers.position_of(member) {
            editor.remove_member(position);
            removed_count += 1;
        }
    }
    editor.notify("srem");
    removed_count
}

/// Selects members by position, which is equal on all replicas.
fn pop(editor: &mut Editor<'_>, count: Option<u64>, nonce: u64) -> Outcome {
    let set = editor.collection();
    let length = set.entries_count();
    let popped_count = usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX).min(length);
    editor.limits.check_changed(popped_count)?;
    let mut positions: Vec<_> = match popped_count == length {
        true => (0..length).collect(),
        false => {
            Random::new(editor.random_seed(nonce)).shuffled(length).take(popped_count).collect()
        }
    };
    let members: Vec<_> = positions.iter().flat_map(|&at| set.names(at..at + 1)).collect();
    editor.check_returned(members.iter().copied())?;
    let mut members = members.into_iter().map(|member| owned(&member));
    let reply = match count {
        None => members.next().unwrap_or(Reply::Nil),
        Some(_) => ListShape::Set.of(members),
    };
    positions.sort_unstable();
    positions.into_iter().rev().for_each(|at| editor.remove_member(at));
    editor.notify("spop");
    Ok(reply)
}

impl Write<'_> {
    /// Returns true if [`Self::with_nonce`] changes the write.
    #[must_use]
    pub const fn needs_nonce(&self) -> bool {
        matches!(
            self,
            Self::Collection { op: CollectionWrite::Set { op: SetWrite::Pop { .. } }, .. }
        )
    }

    /// The same write with the number from which it derives random choices, if it makes any. The number must be random: a
    /// counter can cancel out the time, with which it is combined.
    #[must_use]
    pub fn with_nonce(mut self, next_nonce: impl FnOnce() -> u64) -> Self {
        if let Self::Collection {
            op: CollectionWrite::Set { op: SetWrite::Pop { nonce, .. } },
            ..
        } = &mut self
        {
            *nonce = next_nonce();
        }
        self
    }
}
