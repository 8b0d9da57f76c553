//! Errors of single statements, by what a repetition can achieve.

use scatterhoard_pending::{ApplyError, Row, Value};

use super::dialect::Dialect;
use crate::SinkError;

/// Error of a statement.
#[derive(Debug, thiserror::Error)]
pub(super) enum StatementError {
    /// It fails each time.
    #[error("{0}")]
    Rejected(String),
    /// A table or a right is missing. A deployment can still add it.
    #[error("{0}")]
    Missing(String),
    /// It took too long, or waited too long for a lock. The connection is still usable.
    #[error("{0}")]
    Timeout(String),
    /// The same statement can succeed later, perhaps only on another connection.
    #[error("{0}")]
    Unavailable(String),
}

impl StatementError {
    /// Classifies the error of a statement that reads or changes rows of the application.
    pub(super) fn new<D: Dialect>(error: sqlx::Error) -> Self {
        let message = message(&error);
        match error {
            sqlx::Error::Database(error) => D::classify(&*error)(message),
            sqlx::Error::Encode(_) | sqlx::Error::Decode(_) | sqlx::Error::ColumnDecode { .. } => {
                Self::Rejected(message)
            }
            _ => Self::Unavailable(message),
        }
    }

    /// For a statement of this crate, whose errors are never those of a row.
    pub(super) fn unavailable(error: sqlx::Error) -> Self {
        Self::Unavailable(message(&error))
    }

    /// Names the place of a timeout. Its whole bucket waits for it.
    pub(super) fn at(self, place: impl std::fmt::Display) -> Self {
        match self {
            Self::Timeout(error) => Self::Timeout(format!("{place}: {error}")),
            other => other,
        }
    }

    pub(super) fn at_row(self, row: &Row<'_>) -> Self {
        let key = row.key().map(|(name, value)| match value {
            Value::Int(number) => format!(" {name}={number}"),
            Value::Text(text) => format!(" {name}={text:?}"),
            other => format!(" {name}={other:?}"),
        });
        self.at(format_args!("row {}{:.200}", row.table(), key.collect::<String>()))
    }

    pub(super) fn of_column(name: &str, error: impl std::fmt::Display) -> Self {
        Self::Rejected(format!("column {name}: {error}"))
    }
}

/// The text of an error, without the line in PostgreSQL's source code that sqlx appends.
pub(super) fn message(error: &sqlx::Error) -> String {
    let text = error.to_string();
    let without_line = error
        .as_database_error()
        .and_then(|it| Some(text[..text.rfind(it.message())? + it.message().len()].to_owned()));
    without_line.unwrap_or(text)
}

impl From<ApplyError> for StatementError {
    fn from(error: ApplyError) -> Self {
        Self::Rejected(error.to_string())
    }
}

impl From<StatementError> for SinkError {
    fn from(error: StatementError) -> Self {
        Self::Unavailable(error.to_string())
    }
}
