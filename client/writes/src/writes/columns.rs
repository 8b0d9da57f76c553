//! Names of columns, for the operations of [`Writes`](super::Writes).

use std::borrow::Cow;
use std::marker::PhantomData;

use scatterhoard_pending::{
    ColumnOperation, Identifier, InvalidIdentifier, Operation, OperationV2, Row, Value,
};

use super::{RowOperation, WriteError, values};

/// A column with a 64-bit integer. `NULL` counts as 0.
///
/// ```
/// use scatterhoard_writes::Counter;
///
/// let likes = Counter::new("posts", "likes"); // table, column
/// let likes_of_post = likes.row("id", 17); // key column, value
/// # let _ = likes_of_post;
/// ```
pub type Counter = Column<kind::Counter>;
/// A column with a JSON array. `NULL` counts as an empty array.
pub type List = Column<kind::List>;
/// A column with a JSON object. `NULL` counts as an empty object.
pub type Map = Column<kind::Map>;

/// A column of a table, with operations for its content: [`Counter`], [`List`] or [`Map`].
#[derive(Clone, Debug)]
pub struct Column<K> {
    table: Cow<'static, str>,
    column: Result<Identifier<'static>, InvalidIdentifier>,
    kind: PhantomData<K>,
}

/// A column in one row.
#[derive(Clone, Debug)]
pub struct Field<K> {
    /// An invalid name is an error of the write.
    names: Result<(Row<'static>, Identifier<'static>), WriteError>,
    initial: Option<Vec<(Identifier<'static>, Value)>>,
    kind: PhantomData<K>,
}

/// Contents of columns.
pub mod kind {
    /// An integer.
    #[derive(Clone, Copy, Debug)]
    pub enum Counter {}
    /// A JSON array.
    #[derive(Clone, Copy, Debug)]
    pub enum List {}
    /// A JSON object.
    #[derive(Clone, Copy, Debug)]
    pub enum Map {}
}

/// Contents that can be cleared.
pub trait Clear {
    /// The operation for it.
    #[doc(hidden)]
    const CLEAR: ColumnOperation;
}

impl Clear for kind::Counter {
    const CLEAR: ColumnOperation = ColumnOperation::Set(0);
}

impl Clear for kind::List {
    const CLEAR: ColumnOperation = ColumnOperation::Clear;
}

impl<K> Column<K> {
    /// Names a column of a table. The table can have a schema: `schema.table`.
    pub fn new(table: impl Into<Cow<'static, str>>, column: impl Into<Cow<'static, str>>) -> Self {
        Self { table: table.into(), column: Identifier::new(column), kind: PhantomData }
    }

    /// The row with this value in its key column.
    #[must_use]
    pub fn row(&self, key_column: &str, value: impl Into<Value>) -> Field<K> {
        self.row_by([(key_column, value)])
    }

    /// The row with these values in its key columns. They need a unique index in the database.
    #[must_use]
    pub fn row_by<C: AsRef<str>, V: Into<Value>>(
        &self,
        key: impl IntoIterator<Item = (C, V)>,
    ) -> Field<K> {
        let names = || Ok((Row::new(&self.table, key)?, self.column.clone()?));
        Field { names: names(), initial: None, kind: PhantomData }
    }
}

impl<K> Field<K> {
    /// See [`Row::with_group`].
    #[must_use]
    pub fn with_group(self, group: impl Into<Value>) -> Self {
        let names = self.names.map(|(row, column)| (row.with_group(group), column));
        Self { names, ..self }
    }

    /// If the row does not exist, the operation first creates it with these columns, and the defaults of the table in all
    /// others. The key columns need a unique index.
    ///
    /// ```
    /// let views = scatterhoard_writes::Counter::new("daily", "views");
    /// let today = views.row("day", "2026-01-31").or_insert([("views", 0)]);
    /// # let _ = today;
    /// ```
    ///
    /// It needs cluster version 5. Your own `TransactionalSink` reads the values from `Changes::complete`.
    #[must_use]
    pub fn or_insert<C: AsRef<str>, V: Into<Value>>(
        self,
        initial: impl IntoIterator<Item = (C, V)>,
    ) -> Self {
        match values(initial) {
            Ok(initial) => Self { initial: Some(initial), ..self },
            Err(error) => Self { names: Err(error.into()), ..self },
        }
    }

    pub(super) fn operation(self, operation: ColumnOperation) -> Result<RowOperation, WriteError> {
        self.any_operation(|column| Operation::Column { column, operation }.into())
    }

    pub(super) fn any_operation(
        self,
        of_column: impl FnOnce(Identifier<'static>) -> OperationV2<'static>,
    ) -> Result<RowOperation, WriteError> {
        let (row, column) = self.names?;
        let operation = match self.initial {
            Some(initial) => {
                OperationV2::WithInitial { initial, operation: Box::new(of_column(column)) }
            }
            None => of_column(column),
        };
        Ok((row, operation))
    }
}

/// Creates the columns for `put`, `update` or [`Row::new`] from values of different types.
///
/// ```
/// use scatterhoard_writes::{Value, columns};
///
/// let post = columns![("title", "Tea"), ("likes", 3), ("is_public", true)];
/// assert_eq!(post[1], ("likes", Value::Int(3)));
/// ```
#[macro_export]
macro_rules! columns {
    ($(($name:expr, $value:expr $(,)?)),+ $(,)?) => {
        [$(($name, $crate::Value::from($value))),+]
    };
}
