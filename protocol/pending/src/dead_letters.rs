//! The dead letters of a bucket, and their share of its memory limit.
//!
//! The limits decide the effect of logged steps, so they *must never* change.

use std::collections::BTreeMap;

use crate::{DeadLetter, DeadLetterId};

/// The start of the error of a dead letter whose operations the database may have already.
pub const POSSIBLY_WRITTEN: &str = "possibly written";

/// A table counts as failing if its letters take this part of the limit. Healthy tables have a few letters, too.
const FAILING_TABLE_DIVISOR: usize = 16;

/// Letters of this many times the limit refuse the operations of all tables.
const LIMITS_MAX: usize = 2;

/// The way in which dead letters count towards the memory limit of their bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterBudget {
    /// As pending operations do. Cluster versions 1 to 4.
    Shared,
    /// Only for operations on the tables that cause them, until they take twice the limit.
    Separate,
}

impl LetterBudget {
    /// Returns the part of an error that is stored, if the bucket would take `bytes` with all of it.
    pub(crate) fn kept_error(self, error: &str, bytes: usize, bytes_max: usize) -> &str {
        match self {
            Self::Shared if bytes <= bytes_max => error,
            // With this margin, the letters of a full bucket of the smallest rows stay below twice the limit.
            Self::Separate if bytes <= bytes_max + bytes_max / 8 => error,
            Self::Separate if error.starts_with(POSSIBLY_WRITTEN) => POSSIBLY_WRITTEN,
            Self::Shared | Self::Separate => "",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    by_id: BTreeMap<DeadLetterId, DeadLetter>,
    bytes: usize,
    bytes_by_table: BTreeMap<String, usize>,
}

impl DeadLetters {
    pub(crate) fn by_id(&self) -> &BTreeMap<DeadLetterId, DeadLetter> {
        &self.by_id
    }

    pub(crate) fn insert(&mut self, letter: DeadLetter) {
        self.remove(letter.id);
        let bytes = letter.memory_bytes();
        self.bytes += bytes;
        *self.bytes_by_table.entry(letter.row.row.table().to_owned()).or_default() += bytes;
        self.by_id.insert(letter.id, letter);
    }

    pub(crate) fn remove(&mut self, id: DeadLetterId) -> Option<DeadLetter> {
        let letter = self.by_id.remove(&id)?;
        let table = letter.row.row.table();
        let table_bytes = self.bytes_by_table.get_mut(table).expect("counted by `insert`");
        self.bytes -= letter.memory_bytes();
        *table_bytes -= letter.memory_bytes();
        if *table_bytes == 0 {
            self.bytes_by_table.remove(table);
        }
        Some(letter)
    }

    /// Returns the memory use that does not count for an operation on this table.
    pub(crate) fn exempt_bytes(
        &self,
        table: &str,
        budget: LetterBudget,
        bytes_max: usize,
    ) -> usize {
        let table_bytes = self.bytes_by_table.get(table).copied().unwrap_or(0);
        let is_exempt = budget == LetterBudget::Separate
            && table_bytes < bytes_max / FAILING_TABLE_DIVISOR
            && self.bytes <= bytes_max.saturating_mul(LIMITS_MAX);
        if is_exempt { self.bytes } else { 0 }
    }
}
