//! Changes of many rows with few statements, for the databases that have `UPDATE … FROM`.
//!
//! This is only faster than [one row after the other](super::rows), never different. Whenever the effect could differ, or a
//! row is invalid, the result is [`StatementError::Rejected`]: the caller rolls back, and writes the rows one by one.

use std::collections::BTreeMap;

use scatterhoard_pending::{Change, Columns, Identifier, Row, Value};

use super::catalog::{ColumnType, Table};
use super::dialect::{Dialect, Usage};
use super::plan::{Group, Item, Plan};
use super::render::Template;
use super::rows::{
    Conflict, NewValue, Update, ambiguous_key, linear, parameter, read_columns, selected, target,
};
use super::session::{Session, TableRow, Write};
use super::statement_error::StatementError;
use crate::Reason;

/// SQLite has a limit of 32,766 values in a statement.
const ROWS_MAX: usize = 1000;

/// From this number of groups on, statements probably repeat. To prepare them once costs one more request.
const REPEATED_GROUPS_MIN: usize = 4;

/// The position of a row in its group.
const POSITION: &str = "CAST(input.column1 AS BIGINT)";

pub(super) trait Bulk: Dialect {
    /// True if `RETURNING` can use the tables in `FROM`.
    const RETURNS_INPUT: bool;

    /// A relation `input` for `FROM`, with these rows of equal length. Its columns are `column1`, `column2`, …
    fn input(rows: Vec<Vec<Value>>) -> Result<Template, Reason>;

    /// Gives an expression the type that a bound value for this column would have.
    fn cast(expression: &str, column: &ColumnType) -> String;
}

impl<D: Bulk> Session<'_, D> {
    pub(super) async fn write_together(
        &mut self,
        writes: &[Write<'_>],
    ) -> Result<(), StatementError> {
        let (mut plan, mut new_rows) = (Plan::default(), None);
        for write in writes {
            let items = match *write {
                Write::Changes(row, changes) => Item::all(row, changes),
                Write::Insert(table, row) => {
                    new_rows.get_or_insert((table, Vec::new())).1.push(row);
                    continue;
                }
            };
            plan.start_row();
            for item in items {
                let table = match item.change {
                    Change::Statement { .. } => None,
                    _ => Some(self.writable_table(item.row.table()).await?),
                };
                plan.push(item, table);
            }
        }
        if plan.groups.len() >= REPEATED_GROUPS_MIN {
            self.start_repetitions();
        }
        let written = self.write_groups(&plan.groups).await;
        let ended = self.end_repetitions().await;
        // A failure to end them comes first: it closes the connection.
        ended.and(written)?;
        if let Some((name, rows)) = new_rows {
            let table = self.writable_table(name).await?;
            if table.has_triggers {
                return Err(one_by_one());
            }
            let runs: Vec<_> = rows.chunk_by(|a, b| names(a) == names(b)).collect();
            for run in runs {
                self.insert_all(&table, run, Conflict::Fail).await?;
            }
        }
        Ok(())
    }

    async fn write_groups(&mut self, groups: &[Group<'_>]) -> Result<(), StatementError> {
        for Group { table, items } in groups {
            for items in items.chunks(ROWS_MAX) {
                match table {
                    Some(table) if items.len() > 1 => {
                        let written = self.write_group(table, items).await;
                        written.map_err(|error| error.at(format_args!("table {}", table.name)))?;
                    }
                    _ => self.write_change(items[0]).await?,
                }
            }
        }
        Ok(())
    }

    async fn write_group(
        &mut self,
        table: &Table,
        items: &[Item<'_>],
    ) -> Result<(), StatementError> {
        let mut updates = Vec::with_capacity(items.len());
        for &Item { row, change, factors, initial } in items {
            self.check_key(table, row)?;
            if let Change::Update(columns) | Change::Put(columns) = change {
                updates.push(Update { row, columns, factors, initial });
            }
        }
        if updates.is_empty() {
            let rows: Vec<_> = items.iter().map(|item| item.row).collect();
            return self.delete_all(table, &rows).await;
        }
        let missing = self.update_all(table, &updates).await?;
        let unmatched = match items[0].change {
            Change::Put(_) => self.create_all(table, &missing).await?,
            _ => rows_of(&missing),
        };
        for row in unmatched {
            self.check_unmatched(table, row, items[0].change).await?;
        }
        Ok(())
    }

    async fn delete_all(&mut self, table: &Table, rows: &[&Row<'_>]) -> Result<(), StatementError> {
        // Only to detect an ambiguous key.
        self.find_all(table, rows, &[]).await?;
        let (input, key) = Input::with_keys::<D>(table, rows)?;
        let (names, values): (Vec<_>, Vec<_>) = key.into_iter().unzip();
        let (names, values) = (names.join(", "), values.join(", "));
        let delete = input.statement::<D>(|input| {
            let table = &table.name;
            format!(
                "DELETE FROM {table} AS target WHERE ({names}) IN (SELECT {values} FROM {input})"
            )
        })?;
        let is_partial = self.execute(&delete).await? < rows.len() as u64;
        if is_partial && self.has_row_security(table).await? { Err(one_by_one()) } else { Ok(()) }
    }

    /// Returns the positions of the rows that exist, in the order of their keys. `lock`: the end of the statement.
    pub(super) async fn sorted_positions(
        &mut self,
        table: &Table,
        rows: &[&Row<'_>],
        lock: &str,
    ) -> Result<Vec<usize>, StatementError> {
        let (input, key) = Input::with_keys::<D>(table, rows)?;
        let order = key.iter().map(|(column, _)| column.as_str()).collect::<Vec<_>>().join(", ");
        let select = input.statement::<D>(|input| {
            let join = format!("{input} JOIN {} AS target ON {}", table.name, condition(&key));
            format!("SELECT {POSITION} FROM {join} ORDER BY {order}{lock}")
        })?;
        let position = |row: Vec<Value>| match row[..] {
            [Value::Int(position)] => usize::try_from(position).ok(),
            _ => None,
        };
        Ok(self.fetch(&select).await?.into_iter().filter_map(position).collect())
    }

    /// Locks the rows, and returns the result of [`selected`] for each one that exists.
    async fn find_all(
        &mut self,
        table: &Table,
        rows: &[&Row<'_>],
        read: &[&Identifier<'_>],
    ) -> Result<Vec<Option<Vec<Value>>>, StatementError> {
        let (input, key) = Input::with_keys::<D>(table, rows)?;
        let (list, key, name) = (selected::<D>(table, read)?, condition(&key), &table.name);
        let select = input.statement::<D>(|input| {
            let lock = D::FOR_UPDATE;
            format!("SELECT {list}, {POSITION} FROM {input} JOIN {name} AS target ON {key}{lock}")
        })?;
        by_position(self.fetch(&select).await?, rows.len())
    }

    /// Returns the updates whose rows do not exist.
    async fn update_all<'u>(
        &mut self,
        table: &Table,
        updates: &[Update<'u>],
    ) -> Result<Vec<Update<'u>>, StatementError> {
        let assigned: Vec<_> = updates.iter().map(|update| update.assigned::<D>(table)).collect();
        let mut read = read_columns::<D>(&assigned.concat());
        read.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        read.dedup();
        if D::RETURNS_INPUT && read.is_empty() && !assigned.iter().any(Vec::is_empty) {
            return self.update_unread(table, updates).await;
        }
        let found = self.find_all(table, &rows_of(updates), &read).await?;
        let (mut existing, mut missing) = (Vec::new(), Vec::new());
        for ((update, current), assigned) in updates.iter().zip(found).zip(&assigned) {
            match current {
                Some(_) if assigned.is_empty() => {}
                Some(current) => existing.push((*update, current)),
                None => missing.push(*update),
            }
        }
        if !existing.is_empty() {
            let statement = update_statement::<D>(table, &existing, &read)?;
            if self.execute(&statement).await? != existing.len() as u64 {
                // Two keys, such as "17" and "017", name one row. It got only one of their changes.
                return Err(one_by_one());
            }
        }
        Ok(missing)
    }

    /// As [`Self::update_all`], with one statement if all rows exist.
    async fn update_unread<'u>(
        &mut self,
        table: &Table,
        updates: &[Update<'u>],
    ) -> Result<Vec<Update<'u>>, StatementError> {
        let unread: Vec<_> = updates.iter().map(|update| (*update, Vec::new())).collect();
        let mut statement = update_statement::<D>(table, &unread, &[])?;
        statement.sql += &format!(" RETURNING {POSITION}");
        let updated = by_position(self.fetch(&statement).await?, updates.len())?;
        let missing: Vec<_> = (0..updates.len())
            .filter(|&position| updated[position].is_none())
            .map(|position| updates[position])
            .collect();
        // A row with two keys is updated only for one of them.
        let is_partial = !missing.is_empty() && missing.len() < updates.len();
        if is_partial
            && self.find_all(table, &rows_of(&missing), &[]).await?.iter().any(Option::is_some)
        {
            return Err(one_by_one());
        }
        Ok(missing)
    }

    /// Returns the rows that an update did not match after their insertion.
    async fn create_all<'u>(
        &mut self,
        table: &Table,
        puts: &[Update<'u>],
    ) -> Result<Vec<&'u Row<'u>>, StatementError> {
        // Columns that a row does not set get their defaults, so each set of columns needs its own statement.
        let mut by_columns = BTreeMap::<(String, Conflict), Vec<TableRow>>::new();
        let mut relative = Vec::<(Update<'_>, Columns)>::new();
        for put in puts {
            let (row, columns) = put.for_new_row()?;
            by_columns.entry((names(&row).join(","), put.conflict())).or_default().push(row);
            if !columns.is_empty() {
                relative.push((*put, columns));
            }
        }
        for ((_, conflict), rows) in &by_columns {
            self.insert_all(table, &Vec::from_iter(rows), *conflict).await?;
        }
        if relative.is_empty() {
            return Ok(Vec::new());
        }
        let updates: Vec<_> =
            relative.iter().map(|(put, columns)| Update { columns, ..*put }).collect();
        let missing = rows_of(&self.update_all(table, &updates).await?);
        Ok(rows_of(puts).into_iter().filter(|row| missing.contains(row)).collect())
    }

    /// Inserts rows with equal columns: see [`Dialect::insert`].
    async fn insert_all(
        &mut self,
        table: &Table,
        rows: &[&TableRow],
        conflict: Conflict,
    ) -> Result<(), StatementError> {
        for rows in rows.chunks(ROWS_MAX) {
            self.check_new_row(table, rows[0])?;
            let (mut input, mut list) = (Input::new(rows.len()), Vec::new());
            for (index, (name, _)) in rows[0].iter().enumerate() {
                let value = |row: &&TableRow| {
                    fitting::<D>(table, name, row[index].1.clone(), Usage::Stored)
                };
                let column = input.push(rows.iter().map(value).collect::<Result<_, _>>()?);
                list.push(cast::<D>(&column, table, name)?);
            }
            // Without `WHERE`, SQLite would read `ON CONFLICT` as the condition of a join.
            let mut insert = input.statement::<D>(|input| {
                format!("SELECT {} FROM {input} WHERE TRUE", list.join(", "))
            })?;
            insert.sql = D::insert(table, rows[0], conflict, &insert.sql)?;
            self.execute(&insert).await?;
        }
        Ok(())
    }
}

/// The rows of the relation `input`. The first column is the position.
struct Input(Vec<Vec<Value>>);

/// Expressions for the key columns: in the table, and in the input.
type Key = Vec<(String, String)>;

impl Input {
    fn new(rows_count: usize) -> Self {
        Self((0..).take(rows_count).map(|position| vec![Value::Int(position)]).collect())
    }

    /// `rows`: at least one, with the same key columns.
    fn with_keys<D: Bulk>(table: &Table, rows: &[&Row<'_>]) -> Result<(Self, Key), StatementError> {
        let (mut input, mut key) = (Self::new(rows.len()), Key::new());
        for (index, (name, _)) in rows[0].key().enumerate() {
            let values = rows.iter().filter_map(|row| row.key().nth(index));
            let values =
                values.map(|(_, value)| fitting::<D>(table, &name, value, Usage::Compared));
            let column = input.push(values.collect::<Result<_, _>>()?);
            key.push((target::<D>(&name), cast::<D>(&column, table, &name)?));
        }
        Ok((input, key))
    }

    /// Adds a column, and returns its name.
    fn push(&mut self, values: Vec<Value>) -> String {
        self.0.iter_mut().zip(values).for_each(|(row, value)| row.push(value));
        format!("input.column{}", self.0[0].len())
    }

    /// `sql`: returns a statement that contains the given relation once, and no other placeholders.
    fn statement<D: Bulk>(
        self,
        sql: impl FnOnce(&str) -> String,
    ) -> Result<Template, StatementError> {
        let input =
            D::input(self.0).map_err(|error| StatementError::Rejected(error.to_string()))?;
        Ok(Template { sql: sql(&input.sql), values: input.values })
    }
}

/// `updates`: each with the current values of the columns `read`.
fn update_statement<D: Bulk>(
    table: &Table,
    updates: &[(Update<'_>, Vec<Value>)],
    read: &[&Identifier<'_>],
) -> Result<Template, StatementError> {
    let rows: Vec<_> = updates.iter().map(|(update, _)| update.row).collect();
    let (mut input, key) = Input::with_keys::<D>(table, &rows)?;
    let mut columns = BTreeMap::new();
    for (position, (update, current)) in updates.iter().enumerate() {
        for (name, change) in update.assigned::<D>(table) {
            // The row could get the key of another row of this statement.
            if update.row.key().any(|(key, _)| key == *name) {
                return Err(one_by_one());
            }
            let unchanged = || (name, updates.iter().map(|_| None).collect::<Vec<_>>());
            let (_, values) = columns.entry(name.as_str()).or_insert_with(unchanged);
            values[position] = Some(update.new_value::<D>(name, change, read, current)?);
        }
    }
    let mut assignments = Vec::new();
    for (name, values) in columns.into_values() {
        let expression = expression::<D>(&mut input, table, name, values)?;
        assignments.push(format!("{} = {expression}", D::quoted(name.as_str())));
    }
    let (name, assignments, key) = (&table.name, assignments.join(", "), condition(&key));
    input.statement::<D>(|input| {
        format!("UPDATE {name} AS target SET {assignments} FROM {input} WHERE {key}")
    })
}

/// Adds the new values of a column to the input, and returns their expression. `None`: the row keeps its value.
fn expression<D: Bulk>(
    input: &mut Input,
    table: &Table,
    name: &Identifier<'_>,
    new_values: Vec<Option<NewValue>>,
) -> Result<String, StatementError> {
    // The factor of the current value selects the case: 0 sets the column, and NULL keeps it.
    let (mut values, mut factors) = (Vec::new(), Vec::new());
    for new_value in new_values {
        let (value, factor) = match new_value {
            None => (Value::Null, None),
            Some(NewValue::Set(value)) => {
                (fitting::<D>(table, name, value, Usage::Stored)?, Some(0))
            }
            Some(NewValue::Linear { factor, amount }) => (amount.into(), factor.or(Some(1))),
        };
        values.push(value);
        factors.push(factor);
    }
    let column = input.push(values);
    let (set, amount) = (cast::<D>(&column, table, name)?, format!("CAST({column} AS BIGINT)"));
    let added = linear::<D>(table, name, None, &amount)?;
    let is_uniform = factors.iter().all(|factor| *factor == factors[0]);
    match factors[0] {
        Some(0) if is_uniform => return Ok(set),
        Some(1) if is_uniform => return Ok(added),
        _ => {}
    }
    let factor = input.push(factors.iter().map(|&factor| factor.into()).collect());
    let factor = format!("CAST({factor} AS BIGINT)");
    let mut cases = format!("CASE WHEN {factor} = 0 THEN {set}");
    if factors.contains(&Some(1)) {
        cases += &format!(" WHEN {factor} = 1 THEN {added}");
    }
    if factors.iter().flatten().any(|factor| !matches!(factor, 0 | 1)) {
        let multiplied = linear::<D>(table, name, Some(&factor), &amount)?;
        cases += &format!(" WHEN {factor} IS NOT NULL THEN {multiplied}");
    }
    Ok(format!("{cases} ELSE {} END", cast::<D>(&target::<D>(name), table, name)?))
}

/// Converts a value for a column of the input, in which all values have one type.
fn fitting<D: Bulk>(
    table: &Table,
    name: &Identifier<'_>,
    value: Value,
    usage: Usage,
) -> Result<Value, StatementError> {
    let parameter = parameter::<D>(table, name, value, usage)?;
    if parameter.fits { Ok(parameter.value) } else { Err(one_by_one()) }
}

fn cast<D: Bulk>(
    expression: &str,
    table: &Table,
    name: &Identifier<'_>,
) -> Result<String, StatementError> {
    Ok(D::cast(expression, table.column(name.as_str())?))
}

fn condition(key: &Key) -> String {
    key.iter()
        .map(|(column, value)| format!("{column} = {value}"))
        .collect::<Vec<_>>()
        .join(" AND ")
}

/// Orders the rows of a result by their last column, which is [`POSITION`].
fn by_position(
    rows: Vec<Vec<Value>>,
    count: usize,
) -> Result<Vec<Option<Vec<Value>>>, StatementError> {
    let mut ordered = vec![None; count];
    for mut row in rows {
        let Some(Value::Int(position)) = row.pop() else { return Err(one_by_one()) };
        let place = usize::try_from(position).ok().and_then(|position| ordered.get_mut(position));
        if place.ok_or_else(one_by_one)?.replace(row).is_some() {
            return Err(ambiguous_key());
        }
    }
    Ok(ordered)
}

fn rows_of<'a>(updates: &[Update<'a>]) -> Vec<&'a Row<'a>> {
    updates.iter().map(|update| update.row).collect()
}

fn names(row: &TableRow) -> Vec<&str> {
    row.iter().map(|(name, _)| name.as_str()).collect()
}

fn one_by_one() -> StatementError {
    StatementError::Rejected("the rows need statements of their own".to_owned())
}
