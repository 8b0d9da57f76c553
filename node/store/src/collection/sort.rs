//! `SORT`: orders the elements of a list, a set or a sorted set, optionally by the values of other keys.
//!
//! The keys of patterns are not known before the elements are read, and a step of the log sees only its own slot. So
//! the leader evaluates a write with patterns, and logs the elements: see [`Overlay::evaluate`].
//!
//! Elements with equal weights are compared as bytes, except that `ALPHA` keeps their order in a list. A weight with a
//! NUL byte is rejected; Redis reads the number before it.

use std::cmp::Ordering;
use std::ops::Range;

use scatterhoard_ring::Slot;

use super::Collection;
use super::element::{Element, Text};
use super::records::RecordBuffer;
use super::replies::{check_stored, stored_bytes_max};
use crate::log::write_codec::logged;
use crate::operation::limits::Limits;
use crate::table::reader::Reader;
use crate::{
    Derivation, End, ListShape, MultiKeyRead, MultiKeyWrite, OpError, Overlay, Read, Reply,
    SHORT_READ_ELEMENTS_MAX, Store, ValueType, Write, float,
};

/// Maximum length of all weights and of all keys from patterns. They can be much longer than the collection. The text
/// of [`OpError::SortTooLarge`] has this number.
const EXAMINED_BYTES_MAX: usize = 64 << 20;

/// With raised limits, each element adds this to [`EXAMINED_BYTES_MAX`].
const EXAMINED_BYTES_PER_ELEMENT: usize = 128;

/// With more outputs, a sort has the first limits, because each one repeats all elements.
const RAISED_OUTPUTS_COUNT_MAX: usize = 4;

logged! {
    /// The arguments of `SORT`, without its destination.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Sort<'a> {
        /// The collection.
        pub key: &'a [u8],
        /// The values that determine the order.
        pub by: SortBy<'a>,
        /// `ALPHA`: compares bytes instead of numbers.
        pub is_alphabetic: bool,
        /// [`End::Back`] for `DESC`.
        pub from: End,
        /// Number of elements to skip.
        pub offset: u64,
        /// Maximum number of elements.
        pub limit: Option<u64>,
        /// The results for each element. At least one.
        pub outputs: Vec<SortOutput<'a>>,
    }
}

logged! {
    /// The weights of a [`Sort`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SortBy<'a> {
        Element = 0,
        /// The order of the list or the sorted set. The members of a set are sorted as bytes.
        Position = 1,
        Pattern { pattern: KeyPattern<'a> } = 2,
    }
}

logged! {
    /// A result of a [`Sort`] for one element.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SortOutput<'a> {
        Element = 0,
        /// A pattern without `*`.
        Nil = 1,
        Pattern { pattern: KeyPattern<'a> } = 2,
    }
}

logged! {
    /// A string or a field of a hash, whose key contains an element: `prefix*suffix[->field]`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct KeyPattern<'a> {
        /// The key before the element.
        pub prefix: &'a [u8],
        /// The key after the element.
        pub suffix: &'a [u8],
        /// `None`: the key is a string.
        pub field: Option<&'a [u8]>,
    }
}

impl<'a> KeyPattern<'a> {
    /// Returns `None` if the text has no `*`.
    #[must_use]
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let star = memchr::memchr(b'*', text)?;
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        let arrow = memchr::memmem::find(rest, b"->").filter(|at| at + 2 < rest.len());
        let suffix = &rest[..arrow.unwrap_or(rest.len())];
        Some(Self { prefix, suffix, field: arrow.map(|at| &rest[at + 2..]) })
    }

    /// The slot of all keys, if the prefix has a hash tag.
    fn slot(self) -> Option<Slot> {
        let after_brace = &self.prefix[memchr::memchr(b'{', self.prefix)? + 1..];
        (memchr::memchr(b'}', after_brace)? > 0).then(|| Slot::for_key(self.prefix))
    }
}

impl Sort<'_> {
    /// Checks that all keys of patterns are in the slot of the collection.
    ///
    /// # Errors
    /// The error of Redis Cluster for an option whose keys may be in other slots.
    pub fn check_single_slot(&self) -> Result<(), OpError> {
        let slot = Some(Slot::for_key(self.key));
        let foreign = self.patterns().find(|(pattern, _)| pattern.slot() != slot);
        foreign.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Each pattern, with the error if it is not allowed.
    pub(super) fn patterns(&self) -> impl Iterator<Item = (KeyPattern<'_>, OpError)> {
        let by = match self.by {
            SortBy::Pattern { pattern } => Some((pattern, OpError::SortByDenied)),
            SortBy::Element | SortBy::Position => None,
        };
        by.into_iter().chain(self.outputs.iter().filter_map(|output| match *output {
            SortOutput::Pattern { pattern } => Some((pattern, OpError::SortGetDenied)),
            SortOutput::Element | SortOutput::Nil => None,
        }))
    }

    /// The number of elements that it reads from this collection.
    pub(super) fn examined_count(&self, collection: Collection<'_>) -> usize {
        let count = collection.entries_count();
        let has_order = collection.kind.value_type() != ValueType::Set;
        if has_order && self.by == SortBy::Position { self.range_in(count).len() } else { count }
    }

    /// The positions that `LIMIT` selects among this many elements.
    fn range_in(&self, count: usize) -> Range<usize> {
        let clipped = |position: u64| position.min(count as u64) as usize;
        clipped(self.offset)..clipped(self.offset.saturating_add(self.limit.unwrap_or(u64::MAX)))
    }
}

impl Read<'_> {
    /// The arguments of a `SORT` that reads keys by patterns.
    #[must_use]
    pub fn sort_with_patterns(&self) -> Option<&Sort<'_>> {
        let Self::MultiKey(MultiKeyRead::Sort(sort)) = self else { return None };
        sort.patterns().next().map(|_| &**sort)
    }
}

impl Write<'_> {
    /// The arguments of a `SORT` that reads keys by patterns. Such a write needs [`Overlay::evaluate`].
    #[must_use]
    pub fn sort_with_patterns(&self) -> Option<&Sort<'_>> {
        let Self::MultiKey(MultiKeyWrite::Store { source, .. }) = self else { return None };
        let Derivation::Sort { sort } = &**source else { return None };
        sort.patterns().next().map(|_| sort)
    }
}

/// A part of a sort that reads keys by patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortPhase {
    /// `BY`, for all elements.
    Weights,
    /// `GET`, for the elements that their weights select.
    Outputs,
}

/// The result of a [`Sort`] that is stored, or the keys of its patterns.
pub struct SortedList(RecordBuffer);

impl SortedList {
    /// The elements in their order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.0.records()
    }

    /// The write that stores the result. It has no other key.
    #[must_use]
    pub fn store_to<'a>(&'a self, to: &'a [u8]) -> Write<'a> {
        let source = Box::new(Derivation::Sorted { elements: self.0.records().collect() });
        Write::MultiKey(MultiKeyWrite::Store { to, source })
    }
}

impl Overlay {
    /// Computes the list that a sort stores. Unlike [`Self::write`], it sees all keys. `None`: the sort is long, and
    /// needs [detached keys](crate::DetachedKeys).
    ///
    /// # Errors
    /// The reply to the write, which has no effect then.
    pub fn evaluate(&self, store: &Store, sort: &Sort<'_>) -> Result<Option<SortedList>, OpError> {
        let limits = Limits::Attempt { elements_max: SHORT_READ_ELEMENTS_MAX };
        match (Reader { limits, ..self.reader(store) }).sorted_list(sort) {
            Err(OpError::Interrupted) => Ok(None),
            result => result.map(Some),
        }
    }
}

/// The value that determines the place of an element. A missing text comes first.
#[derive(PartialEq, PartialOrd)]
enum Weight<'s> {
    Number(f64),
    Text(Option<Text<'s>>),
}

/// As in Redis, a missing or empty value is 0.
fn number_of(text: Option<&[u8]>) -> Result<f64, OpError> {
    let number = match text.unwrap_or_default() {
        [] => Some(0.0),
        text => float::float_in_range(text.trim_ascii_start()),
    };
    number.filter(|number| !number.is_subnormal()).ok_or(OpError::SortNotANumber)
}

/// One execution of a [`Sort`].
struct Sorter<'r, 's> {
    reader: &'r Reader<'s>,
    sort: &'r Sort<'r>,
    /// Buffer for the keys of patterns.
    key: Vec<u8>,
    /// The bytes that it may still examine.
    bytes_left: usize,
}

impl<'s> Reader<'s> {
    pub(super) fn sort_reply(&self, sort: &Sort<'_>) -> Result<Reply<'s>, OpError> {
        ListShape::Tuple
            .limited(self.sort(sort)?.into_iter().map(|it| it.map_or(Reply::Nil, Text::reply)))
    }

    pub(crate) fn sorted_list(&self, sort: &Sort<'_>) -> Result<SortedList, OpError> {
        let texts = self.sort(sort)?;
        let elements = texts.iter().map(|text| text.as_deref().unwrap_or_default());
        check_stored(elements.clone(), stored_bytes_max(self.value_bytes_max))?;
        Ok(SortedList(elements.collect()))
    }

    /// The keys that a sort reads in one of its phases.
    pub(crate) fn pattern_keys(
        &self,
        sort: &Sort<'_>,
        phase: SortPhase,
    ) -> Result<SortedList, OpError> {
        let (mut sorter, collection) = self.sorter(sort)?;
        let is_weight = |error| error == OpError::SortByDenied;
        let patterns =
            sort.patterns().filter(|it| is_weight(it.1) == (phase == SortPhase::Weights));
        let patterns: Vec<_> = patterns.map(|(pattern, _)| pattern).collect();
        let elements = match phase {
            _ if patterns.is_empty() => Vec::new(),
            SortPhase::Outputs => sorter.select(collection)?,
            SortPhase::Weights => collection.names(0..collection.entries_count()).collect(),
        };
        let mut keys = RecordBuffer::default();
        for KeyPattern { prefix, suffix, .. } in patterns {
            for element in &elements {
                sorter.examine(prefix.len() + element.len() + suffix.len())?;
                keys.push(&[prefix, element, suffix]);
            }
        }
        Ok(SortedList(keys))
    }

    fn sorter<'r>(
        &'r self,
        sort: &'r Sort<'r>,
    ) -> Result<(Sorter<'r, 's>, Collection<'s>), OpError> {
        if !self.has_all_slots() {
            sort.check_single_slot()?;
        }
        let collection = match self.value_type(sort.key) {
            Some(kind @ (ValueType::Set | ValueType::SortedSet)) => {
                self.collection(sort.key, kind)?
            }
            _ => self.collection(sort.key, ValueType::List)?,
        };
        let bytes_left = match self.limits {
            Limits::First => EXAMINED_BYTES_MAX,
            _ => EXAMINED_BYTES_MAX + collection.entries_count() * EXAMINED_BYTES_PER_ELEMENT,
        };
        Ok((Sorter { reader: self, sort, key: Vec::new(), bytes_left }, collection))
    }

    /// The outputs of each selected element.
    pub(crate) fn sort(&self, sort: &Sort<'_>) -> Result<Vec<Option<Text<'s>>>, OpError> {
        let (mut sorter, collection) = self.sorter(sort)?;
        let mut results = Vec::new();
        for element in sorter.select(collection)? {
            for output in &sort.outputs {
                results.push(match *output {
                    SortOutput::Element => Some(element),
                    SortOutput::Nil => None,
                    SortOutput::Pattern { pattern } => {
                        sorter.look_up(pattern, &element)?.map(Text::Borrowed)
                    }
                });
            }
        }
        Ok(results)
    }
}

impl<'s> Sorter<'_, 's> {
    /// The elements within the limit, in their order.
    fn select(&mut self, collection: Collection<'s>) -> Result<Vec<Text<'s>>, OpError> {
        let (count, from) = (collection.entries_count(), self.sort.from);
        let range = self.sort.range_in(count);
        let outputs_count = range.len().saturating_mul(self.sort.outputs.len());
        self.reader.limits.check_changed(outputs_count)?;
        if self.sort.outputs.len() > RAISED_OUTPUTS_COUNT_MAX {
            Limits::First.check_changed(outputs_count)?;
        }
        let positions = match from {
            End::Front => range.clone(),
            End::Back => count - range.end..count - range.start,
        };
        let (value_type, is_unsorted) =
            (collection.kind.value_type(), self.sort.by == SortBy::Position);
        let sorted = match value_type {
            ValueType::List if is_unsorted => {
                return Ok(collection
                    .records
                    .elements(positions, from)
                    .map(Element::text)
                    .collect());
            }
            ValueType::SortedSet if is_unsorted => {
                return Ok(collection
                    .ranking()
                    .iter(positions, from)
                    .map(|it| Text::Borrowed(it.name))
                    .collect());
            }
            _ => {
                let ties_keep_order = value_type == ValueType::List && self.sort.is_alphabetic;
                self.sorted(collection.names(0..count), ties_keep_order)?
            }
        };
        Ok(sorted[range].iter().map(|&(_, element)| element).collect())
    }

    /// Elements with equal weights are compared as bytes, unless they keep their order.
    fn sorted(
        &mut self,
        elements: impl ExactSizeIterator<Item = Text<'s>>,
        ties_keep_order: bool,
    ) -> Result<Vec<(Weight<'s>, Text<'s>)>, OpError> {
        self.reader.limits.check_changed(elements.len())?;
        let mut weighted = Vec::with_capacity(elements.len());
        for element in elements {
            weighted.push((self.weight_of(element)?, element));
        }
        weighted.sort_by(|one, other| {
            let order = one.0.partial_cmp(&other.0).expect("no weight is NaN");
            let tie = || if ties_keep_order { Ordering::Equal } else { (*one.1).cmp(&*other.1) };
            match self.sort.from {
                End::Front => order.then_with(tie),
                End::Back => order.then_with(tie).reverse(),
            }
        });
        Ok(weighted)
    }

    fn weight_of(&mut self, element: Text<'s>) -> Result<Weight<'s>, OpError> {
        let text = match self.sort.by {
            SortBy::Element | SortBy::Position => Some(element),
            SortBy::Pattern { pattern } => self.look_up(pattern, &element)?.map(Text::Borrowed),
        };
        self.examine(text.map_or(0, |text| text.len()))?;
        match self.sort.is_alphabetic || self.sort.by == SortBy::Position {
            true => Ok(Weight::Text(text)),
            false => number_of(text.as_deref()).map(Weight::Number),
        }
    }

    /// `None` if the value does not exist or has another type.
    fn look_up(
        &mut self,
        KeyPattern { prefix, suffix, field }: KeyPattern<'_>,
        element: &[u8],
    ) -> Result<Option<&'s [u8]>, OpError> {
        self.examine(prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len))?;
        self.key.clear();
        [prefix, element, suffix].iter().for_each(|part| self.key.extend_from_slice(part));
        let reader = self.reader;
        Ok(match field {
            None => match reader.find_and_touch(&self.key).filter(|it| it.kind().is_string()) {
                // Every sort with patterns is an attempt first, and then runs on plain copies.
                Some(item) if item.needs_expansion() => return Err(OpError::Interrupted),
                item => item.map(|it| it.uncompressed_value()),
            },
            Some(name) => {
                let hash = reader.collection(&self.key, ValueType::Hash).ok();
                hash.and_then(|hash| hash.field(name, reader.now)).map(|field| field.value)
            }
        })
    }

    fn examine(&mut self, bytes: usize) -> Result<(), OpError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(OpError::SortTooLarge)?;
        Ok(())
    }
}
