//! Collects the elements of a collection in a payload, within the limits of `RESTORE`.

use std::collections::HashSet;

use scatterhoard_rdb::{Element, Encoding, collection};

use crate::collection::map::Entry;
use crate::collection::records::RecordBuffer;
use crate::dump::limits::{LimitedSource, Size};
use crate::{OpError, ValueType};

/// The elements of a valid collection: at least one, and with different names unless it is a list.
pub(crate) struct Elements {
    pub(super) value_type: ValueType,
    pub(super) names: RecordBuffer,
    values: RecordBuffer,
    ranks: Vec<Option<u64>>,
}

impl Elements {
    pub(crate) fn decode(
        encoding: Encoding,
        mut source: LimitedSource<'_>,
    ) -> Result<Self, OpError> {
        let (names, values) = (RecordBuffer::default(), RecordBuffer::default());
        let mut elements = Self { value_type: ValueType::List, names, values, ranks: Vec::new() };
        let mut size = Size::new(source.limits());
        collection::walk(&mut source, encoding, &mut |element| elements.add(element, &mut size))?;
        (source.rest().is_empty() && elements.is_valid())
            .then_some(elements)
            .ok_or(OpError::DumpFormat)
    }

    fn add(&mut self, element: Element<'_>, size: &mut Size) -> Result<(), OpError> {
        let (value_type, entry) = match element {
            Element::Listed(name) => (ValueType::List, Entry::named(name)),
            Element::Member(name) => (ValueType::Set, Entry::named(name)),
            Element::Scored(name, score) => (ValueType::SortedSet, Entry::scored(name, score)),
            Element::Field(name, value, rank) => (ValueType::Hash, Entry { name, rank, value }),
            Element::Entry(..) => return Err(OpError::DumpType),
        };
        size.add_pair(entry.name, entry.value)?;
        self.value_type = value_type;
        self.names.push(&[entry.name]);
        self.values.push(&[entry.value]);
        self.ranks.push(entry.rank);
        Ok(())
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let parts = self.names.records().zip(self.values.records()).zip(&self.ranks);
        parts.map(|((name, value), &rank)| Entry { name, rank, value })
    }

    fn is_valid(&self) -> bool {
        let count = self.ranks.len();
        let distinct_count = || self.names.records().collect::<HashSet<_>>().len();
        count > 0 && (self.value_type == ValueType::List || distinct_count() == count)
    }
}
