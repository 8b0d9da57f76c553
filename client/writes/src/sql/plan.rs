//! Groups the changes of a batch for common statements, without a visible change of their order. Pure.
//!
//! A change moves forward to the earliest group of its table, key columns and kind. It never passes an earlier change of its
//! row, or one whose effects are unknown: a statement, a change that fires triggers, a change that cascades. If the new order
//! violates a constraint, the batch is written again in its own order.

use std::mem::discriminant;
use std::sync::Arc;

use scatterhoard_pending::{Change, Changes, Factors, Identifier, Row, Value};

use super::catalog::Table;

/// One change of a row.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) row: &'a Row<'a>,
    pub(super) change: &'a Change,
    pub(super) factors: &'a Factors,
    pub(super) initial: &'a [(Identifier<'static>, Value)],
}

/// Changes of one kind to different rows of a table.
pub(super) struct Group<'a> {
    /// `None` for a statement.
    pub(super) table: Option<Arc<Table>>,
    pub(super) items: Vec<Item<'a>>,
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) groups: Vec<Group<'a>>,
    /// The first group that the next row can join.
    first_open: usize,
    /// The first group that the next change of the current row can join.
    first_for_row: usize,
}

impl<'a> Plan<'a> {
    pub(super) fn start_row(&mut self) {
        self.first_for_row = 0;
    }

    /// Adds the next change of the current row. `table`: `None` for a statement.
    pub(super) fn push(&mut self, item: Item<'a>, table: Option<Arc<Table>>) {
        let count = self.groups.len();
        let (first, is_barrier) = match &table {
            None => (count, true),
            Some(table) if table.has_triggers => (count, true),
            Some(table) if table.has_cascades && *item.change == Change::Delete => {
                (count.saturating_sub(1), true)
            }
            Some(table) if item.changes_reference_in(table) => (count, true),
            Some(_) => (self.first_open, false),
        };
        let is_alike = |&index: &usize| self.groups[index].items[0].is_like(&item);
        let index = (first.max(self.first_for_row)..count).find(is_alike).unwrap_or(count);
        if index == count {
            self.groups.push(Group { table, items: Vec::new() });
        }
        self.groups[index].items.push(item);
        self.first_for_row = index + 1;
        if is_barrier {
            self.first_open = index + 1;
        }
    }
}

impl<'a> Item<'a> {
    pub(super) fn all(row: &'a Row<'a>, changes: &'a Changes) -> Vec<Self> {
        changes
            .complete()
            .map(|it| Self { row, change: it.change, factors: it.factors, initial: it.initial })
            .collect()
    }

    /// True if it sets a column whose new value cascades to other rows.
    fn changes_reference_in(&self, table: &Table) -> bool {
        let (Change::Update(columns) | Change::Put(columns)) = self.change else { return false };
        columns.iter().any(|(name, _)| table.column(name.as_str()).is_ok_and(|it| it.has_cascades))
    }

    fn is_like(&self, other: &Self) -> bool {
        discriminant(self.change) == discriminant(other.change)
            && self.row.table() == other.row.table()
            && self.row.key().map(|(name, _)| name).eq(other.row.key().map(|(name, _)| name))
    }
}
