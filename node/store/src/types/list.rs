//! Lists: each record is an element. Every integer is stored as a number.

use crate::collection::cost::Extent;
use crate::collection::current_cost::PROBED_COUNT_MAX;
use crate::collection::editor::Editor;
use crate::collection::element::Element;
use crate::collection::op::End;
use crate::collection::plain::plain_bytes;
use crate::collection::records::{NUMBER_GROWTH_BYTES_MAX, RecordBuffer, Records};
use crate::collection::replies::{at_end, index_range, integer};
use crate::collection::sequence::Sequence;
use crate::log::write_codec::logged;
use crate::offload::work::{Cost, ReadCost};
use crate::operation::description::{WriteDescription, write_description};
use crate::operation::limits::Limits;
use crate::table::writer::Outcome;
use crate::{ListShape, OpError, Reply};

logged! {
    /// A change to a list.
    #[derive(Clone, Debug, PartialEq)]
    pub enum ListWrite<'a> {
        /// `LPUSH`, `RPUSH`, and with `only_if_exists` `LPUSHX`, `RPUSHX`.
        Push { end: End, values: Vec<&'a [u8]>, only_if_exists: bool } = 0,
        /// `LPOP`, `RPOP`.
        Pop { end: End, count: Option<u64> } = 1,
        /// `LSET`.
        Set { index: i64, value: &'a [u8] } = 2,
        /// `LINSERT`. [`End::Front`] is before the pivot.
        Insert { side: End, pivot: &'a [u8], value: &'a [u8] } = 3,
        /// `LREM`.
        Remove { count: i64, value: &'a [u8] } = 4,
        /// `LTRIM`.
        Trim { first: i64, last: i64 } = 5,
    }
}

impl<'a> ListWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Push { values, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Arguments(values.len()), version: First,
            },
            Self::Pop { count, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Cost::of_pop(*count), version: First,
            },
            Self::Set { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Own, cost: Short, version: First,
            },
            Self::Insert { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Part(Extent::Searched), version: First,
            },
            Self::Remove { count, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Part(removal_extent(*count)), version: First,
            },
            // As in Redis, it has an event even if it removes nothing.
            Self::Trim { .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: Always, events: OwnOr(('l', "ltrim")), cost: Short, version: First,
            },
        }
    }

    /// The search that precedes the change, if there is one.
    pub(crate) fn search(&self) -> Option<ListSearch<'a>> {
        match *self {
            Self::Insert { pivot, .. } => Some(ListSearch::of_count(pivot, 1)),
            Self::Remove { count, value } => Some(ListSearch::of_count(value, count)),
            Self::Push { .. } | Self::Pop { .. } | Self::Set { .. } | Self::Trim { .. } => None,
        }
    }
}

#[inline(always)]
const fn removal_extent(count: i64) -> Extent {
    /// `LREM` with a higher count may remove so many elements that the search does not matter.
    const SEARCHED_REMOVALS_MAX: u64 = 1000;
    match count.unsigned_abs() {
        1..=SEARCHED_REMOVALS_MAX => Extent::Searched,
        _ => Extent::Everything,
    }
}

/// A read of a list.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum ListRead<'a> {
    /// `LLEN`.
    Count,
    /// `LINDEX`.
    Get { index: i64 },
    /// `LRANGE`.
    Range { first: i64, last: i64 },
    /// `LPOS`. `rank` is not 0. A `count` or `compared_max` of 0 is no limit.
    Position { value: &'a [u8], rank: i64, count: Option<u64>, compared_max: u64 },
}

impl<'a> ListRead<'a> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Count | Self::Get { .. } | Self::Range { .. } => ReadCost::Elements,
            Self::Position { .. } => ReadCost::Searched,
        }
    }

    /// The search of `LPOS`.
    pub(crate) fn search(&self) -> Option<ListSearch<'a>> {
        let Self::Position { value, rank, count, compared_max } = *self else { return None };
        let search = ListSearch::of_count(value, rank);
        let matches_count = (search.matches_count - 1).saturating_add(limit(count.unwrap_or(1)));
        Some(ListSearch { matches_count, compared_max: limit(compared_max), ..search })
    }
}

/// A search for a value from one end of a list.
#[derive(Clone, Copy)]
pub(crate) struct ListSearch<'a> {
    pub(crate) value: &'a [u8],
    from: End,
    /// It ends after this many matches, at least 1.
    pub(crate) matches_count: usize,
    compared_max: usize,
}

impl<'a> ListSearch<'a> {
    /// A negative count searches from the back, and 0 finds all matches.
    fn of_count(value: &'a [u8], count: i64) -> Self {
        let from = if count < 0 { End::Back } else { End::Front };
        Self { value, from, matches_count: limit(count.unsigned_abs()), compared_max: usize::MAX }
    }

    /// Upper bound of the elements that it compares. It tries the search on the first ones.
    pub(crate) fn compared_count(self, list: Sequence<'_>) -> usize {
        /// Limits the time of the comparisons with a long value.
        const PROBED_BYTES_MAX: usize = 1 << 20;
        let count = self.compared_max.min(list.count());
        let probed_count =
            count.min(PROBED_COUNT_MAX).min(PROBED_BYTES_MAX / (1 + self.value.len()));
        if self.matches_count > probed_count {
            return count;
        }
        let last = find(list, self.value, self.from, probed_count).nth(self.matches_count - 1);
        last.map_or(count, |at| if self.from == End::Front { at + 1 } else { list.count() - at })
    }
}

/// Converts a limit for which 0 means none.
fn limit(number: u64) -> usize {
    usize::try_from(number).ok().filter(|&it| it > 0).unwrap_or(usize::MAX)
}

/// Maximum size of a packed list in its plain form. Redis, `list-max-listpack-size -2`.
const PACKED_BYTES_MAX: usize = 8 << 10;
/// A packed list is searched linearly, also for its last element.
const PACKED_ELEMENTS_MAX: usize = 128;

/// Returns true if Redis would keep this list in one listpack.
pub(crate) fn fits_listpack(list: Sequence<'_>) -> bool {
    const HEADER_BYTES: usize = 2;
    list.all_elements()
        .try_fold(PACKED_BYTES_MAX, |left, element| {
            left.checked_sub(HEADER_BYTES + element.text_bytes())
        })
        .is_some()
}

pub(crate) fn read<'s>(
    list: Sequence<'s>,
    op: &ListRead<'_>,
    limits: Limits,
) -> Result<Reply<'s>, OpError> {
    Ok(match *op {
        ListRead::Count => integer(list.count()),
        ListRead::Get { index } => {
            let found = position_of(list, index).and_then(|at| list.element_with_cursor(at));
            found.map_or(Reply::Nil, |(element, _)| element.reply())
        }
        ListRead::Range { first, last } => {
            let range = index_range(list.count(), first, last);
            limits.check_read(range.len())?;
            ListShape::Tuple.limited(list.elements(range, End::Front).map(Element::reply))?
        }
        ListRead::Position { value, rank, count, compared_max } => {
            if limits.check_examined(limit(compared_max).min(list.count())).is_err()
                && let Some(search) = op.search()
            {
                limits.check_examined(search.compared_count(list))?;
            }
            let matches = find(
                list,
                value,
                if rank < 0 { End::Back } else { End::Front },
                limit(compared_max),
            );
            let mut matches = matches.skip(limit(rank.unsigned_abs()) - 1).map(integer);
            let Some(count) = count else { return Ok(matches.next().unwrap_or(Reply::Nil)) };
            ListShape::Tuple.limited(matches.take(limit(count)))?
        }
    })
}

pub(crate) fn write(editor: &mut Editor<'_>, op: &ListWrite<'_>) -> Outcome {
    let length = editor.records().count();
    match *op {
        ListWrite::Push { only_if_exists: true, .. } | ListWrite::Insert { .. } if length == 0 => {
            Ok(Reply::Int(0))
        }
        ListWrite::Push { end, ref values, .. } => {
            push(editor, end, values);
            Ok(integer(length + values.len()))
        }
        ListWrite::Pop { end, count } => pop(editor, end, count),
        ListWrite::Set { .. } if length == 0 => Err(OpError::NoSuchKey),
        ListWrite::Set { index, value } => {
            let at = position_of(editor.records(), index).ok_or(OpError::IndexOutOfRange)?;
            replace(editor, at..at + 1, [value]);
            editor.notify("lset");
            Ok(Reply::Ok)
        }
        ListWrite::Insert { side, pivot, value } => {
            let found = find(editor.records(), pivot, End::Front, length).next();
            editor.count_examined(found.unwrap_or(length));
            let Some(at) = found.map(|at| at + usize::from(side == End::Back)) else {
                return Ok(Reply::Int(-1));
            };
            replace(editor, at..at, [value]);
            editor.notify("linsert");
            Ok(integer(length + 1))
        }
        ListWrite::Remove { count, value } => remove(editor, count, value),
        ListWrite::Trim { first, last } => {
            let kept = index_range(length, first, last);
            editor.remove(kept.end..length);
            editor.remove(0..kept.start);
            // As in Redis, even if it removes nothing.
            editor.count_as_written();
            editor.notify("ltrim");
            Ok(Reply::Ok)
        }
    }
}

pub(crate) fn push(editor: &mut Editor<'_>, end: End, values: &[&[u8]]) {
    let (length, values) = (editor.records().count(), values.iter().copied());
    match end {
        End::Front => replace(editor, 0..0, values.rev()),
        End::Back => replace(editor, length..length, values),
    }
    editor.notify(if end == End::Front { "lpush" } else { "rpush" });
}

/// Without a count, returns one element instead of an array.
pub(crate) fn pop(editor: &mut Editor<'_>, end: End, count: Option<u64>) -> Outcome {
    let list = editor.records();
    let range = at_end(0..list.count(), end, count.unwrap_or(1));
    let reply = match count {
        None => {
            let Some((element, cursor)) = list.element_with_cursor(range.start) else {
                return Ok(Reply::Nil);
            };
            let reply = element.reply().into_owned();
            editor.splice_at(cursor, 1, Records::default());
            reply
        }
        Some(_) if list.count() == 0 => Reply::NilArray,
        Some(_) => {
            let elements = || list.elements(range.clone(), end);
            editor.check_returned(elements().map(Element::text))?;
            let reply = ListShape::Tuple.of(elements().map(Element::reply)).into_owned();
            editor.remove(range);
            reply
        }
    };
    editor.notify(if end == End::Front { "lpop" } else { "rpop" });
    Ok(reply)
}

fn remove(editor: &mut Editor<'_>, count: i64, value: &[u8]) -> Outcome {
    let length = editor.records().count();
    let ListSearch { from, matches_count: count_max, .. } = ListSearch::of_count(value, count);
    let matches = find(editor.records(), value, from, length);
    let mut positions: Vec<_> =
        matches.take(count_max.min(editor.limits.changed_max() + 1)).collect();
    editor.count_examined(match (positions.last(), from) {
        (Some(&last), End::Front) if positions.len() == count_max => last,
        (Some(&last), End::Back) if positions.len() == count_max => length - last,
        _ => length,
    });
    editor.limits.check_changed(positions.len())?;
    positions.sort_unstable();
    for run in positions.chunk_by(|one, next| one + 1 == *next).rev() {
        editor.remove(run[0]..run[0] + run.len());
    }
    editor.notify("lrem");
    Ok(integer(positions.len()))
}

/// Replaces elements, and converts the list to a tree if it becomes too large.
pub(crate) fn replace<'v>(
    editor: &mut Editor<'_>,
    range: std::ops::Range<usize>,
    values: impl IntoIterator<Item = &'v [u8]>,
) {
    let new = RecordBuffer::of_elements(values);
    if let Sequence::Packed(old) = editor.records()
        && !fit_packed([old, new.records()])
    {
        let (bytes, count) = (old.as_bytes().to_vec(), old.len());
        editor.convert_to_tree(Records::new(&bytes, count));
    }
    editor.splice(range, new.records());
}

fn fit_packed([old, new]: [Records<'_>; 2]) -> bool {
    let (count, bytes) = (old.len() + new.len(), old.as_bytes().len() + new.as_bytes().len());
    let plain_bytes = || old.elements().chain(new.elements()).map(plain_bytes).sum::<usize>();
    count <= PACKED_ELEMENTS_MAX
        && (bytes + count * NUMBER_GROWTH_BYTES_MAX <= PACKED_BYTES_MAX
            || plain_bytes() <= PACKED_BYTES_MAX)
}

/// The positions of a value among the first `compared_max` elements from one end.
fn find(
    list: Sequence<'_>,
    value: &[u8],
    from: End,
    compared_max: usize,
) -> impl Iterator<Item = usize> {
    let value = Element::of(value);
    let elements = list.elements(0..list.count(), from).take(compared_max).enumerate();
    elements.filter(move |&(_, element)| element == value).map(move |(at, _)| match from {
        End::Front => at,
        End::Back => list.count() - 1 - at,
    })
}

fn position_of(list: Sequence<'_>, index: i64) -> Option<usize> {
    index_range(list.count(), index, index).next()
}
