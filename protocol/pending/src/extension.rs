//! The parts of a change that later cluster versions have added: factors of counters, the value of a statement, and initial values.
//!
//! They stand beside a [`Change`], and are no variants of it, because sinks of applications match these exhaustively.

use std::collections::BTreeMap;

use crate::codec::{InvalidEncoding, Reader, put_count};
use crate::counter::{linear, multiply_add};
use crate::operation::{identifier, put_identifier};
use crate::sizes::{FACTOR_BYTES, NAME_BYTES, heap_bytes};
use crate::{ApplyError, Change, ColumnChange, Columns, Identifier, MergeError, Value};

/// Factors of the columns of one [`Change`]. A column with a factor has the change [`ColumnChange::Add`], and its new
/// value is `COALESCE(column, 0) * factor + amount`. Only this result must fit the column, not the product.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Factors(Vec<(Identifier<'static>, i64)>);

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Extension {
    pub(crate) factors: Factors,
    /// Of a statement: a [`Change::Put`] with the same effect, according to the application.
    pub(crate) effect: Option<Change>,
    /// Of a [`Change::Put`]: see [`CompleteChange::initial`](crate::CompleteChange::initial).
    pub(crate) initial: Vec<(Identifier<'static>, Value)>,
}

impl Factors {
    /// Returns true if no column has a factor.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The factor of a column: never 0 or 1.
    #[must_use]
    pub fn of(&self, column: &Identifier<'_>) -> Option<i64> {
        self.find(column).ok().map(|at| self.0[at].1)
    }

    /// The new value of a column, with its factor if it has one.
    ///
    /// # Errors
    /// See [`ColumnChange::apply_to`].
    pub fn apply_to(
        &self,
        column: &Identifier<'_>,
        change: &ColumnChange,
        current: &Value,
    ) -> Result<Value, ApplyError> {
        match (self.of(column), change) {
            (Some(factor), ColumnChange::Add(amount)) => linear(current, factor, *amount),
            _ => change.apply_to(current),
        }
    }

    /// Merges a later change of a column, with its factor, into the earlier one. An error has no effect.
    pub(crate) fn merge(
        &mut self,
        (column, earlier): &mut (Identifier<'static>, ColumnChange),
        later: ColumnChange,
        later_factor: Option<i64>,
    ) -> Result<(), MergeError> {
        match (&mut *earlier, later, later_factor) {
            (ColumnChange::Add(sum), ColumnChange::Add(amount), Some(factor)) => {
                let product = self.of(column).unwrap_or(1).checked_mul(factor);
                let merged = product.zip(multiply_add(*sum, factor, amount));
                let (product, merged_sum) = merged.ok_or(MergeError::Overflow)?;
                *sum = merged_sum;
                self.set(column, product);
            }
            (ColumnChange::Set(Value::Int(number)), ColumnChange::Add(amount), Some(factor)) => {
                *number = multiply_add(*number, factor, amount).ok_or(MergeError::Overflow)?;
            }
            // Any factor leaves `NULL` at 0, and all other values are of another kind.
            (_, later, _) => {
                earlier.merge(later)?;
                if earlier.is_absolute() {
                    self.set(column, 1);
                }
            }
        }
        Ok(())
    }

    /// Sets the factor of a column; 1 removes it.
    pub(crate) fn set(&mut self, column: &Identifier<'static>, factor: i64) {
        match (self.find(column), factor) {
            (Ok(at), 1) => drop(self.0.remove(at)),
            (Ok(at), _) => self.0[at].1 = factor,
            (Err(_), 1) => {}
            (Err(at), _) => self.0.insert(at, (column.clone(), factor)),
        }
    }

    /// Removes the factors of all other columns.
    pub(crate) fn retain(&mut self, columns: &Columns) {
        self.0.retain(|(column, _)| columns.iter().any(|(name, _)| name == column));
    }

    fn find(&self, column: &Identifier<'_>) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.as_str().cmp(column.as_str()))
    }
}

impl Extension {
    pub(crate) const NONE: &'static Self =
        &Self { factors: Factors(Vec::new()), effect: None, initial: Vec::new() };

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_encoding() && self.initial.is_empty()
    }

    /// Returns true if it has a part for [`Self::encode`]. Initial values precede their change instead.
    pub(crate) fn has_encoding(&self) -> bool {
        !self.factors.is_empty() || self.effect.is_some()
    }

    /// Of two values for a column, the last counts.
    pub(crate) fn set_initial(&mut self, values: Vec<(Identifier<'_>, Value)>) {
        let owned = values.into_iter().map(|(name, value)| (name.into_owned(), value));
        self.initial = BTreeMap::from_iter(owned).into_iter().collect();
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let factors = self.factors.0.iter();
        let factors = factors.map(|(name, _)| FACTOR_BYTES + heap_bytes(name.as_str().len()));
        let initial = self.initial.iter();
        let initial = initial.map(|(name, value)| {
            NAME_BYTES + heap_bytes(name.as_str().len()) + value.memory_bytes()
        });
        factors.chain(initial).sum::<usize>() + self.effect.as_ref().map_or(0, Change::memory_bytes)
    }

    /// Its change determines which part is encoded.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        if let Some(effect) = &self.effect {
            return effect.encode(out);
        }
        put_count(out, self.factors.0.len());
        for (column, factor) in &self.factors.0 {
            put_identifier(out, column);
            out.extend_from_slice(&factor.to_le_bytes());
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>, of: &Change) -> Result<Self, InvalidEncoding> {
        match of {
            Change::Update(columns) | Change::Put(columns) => {
                let factors =
                    reader.list(|reader| Ok((identifier(reader)?.into_owned(), reader.i64()?)))?;
                let is_valid = |(column, factor): &(Identifier<'_>, i64)| {
                    let at =
                        columns.binary_search_by(|(name, _)| name.as_str().cmp(column.as_str()));
                    at.is_ok_and(|at| matches!(columns[at].1, ColumnChange::Add(_)))
                        && !matches!(factor, 0 | 1)
                };
                let is_sorted = factors.is_sorted_by(|(a, _), (b, _)| a < b);
                if factors.is_empty() || !is_sorted || !factors.iter().all(is_valid) {
                    return Err(InvalidEncoding("invalid factors"));
                }
                Ok(Self { factors: Factors(factors), ..Self::default() })
            }
            Change::Statement { .. } => match Change::decode(reader)? {
                effect @ Change::Put(_) => Ok(Self { effect: Some(effect), ..Self::default() }),
                _ => Err(InvalidEncoding("invalid value of a statement")),
            },
            Change::Delete => Err(InvalidEncoding("extension of a deletion")),
        }
    }
}
