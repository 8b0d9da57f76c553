//! Errors of single statements, by what a repetition can achieve.

use scatterhoard_pending::ApplyError;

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
    /// The same statement can succeed later, perhaps only on another connection.
    #[error("{0}")]
    Unavailable(String),
}

impl StatementError {
    /// Classifies the error of a statement that reads or changes rows of the application.
    pub(super) fn new<D: Dialect>(error: sqlx::Error) -> Self {
        let message = error.to_string();
        match error {
            sqlx::Error::Database(error) => D::classify(&*error)(message),
            sqlx::Error::Encode(_) | sqlx::Error::Decode(_) | sqlx::Error::ColumnDecode { .. } => {
                Self::Rejected(message)
            }
            _ => Self::Unavailable(message),
        }
    }

    /// For a statement of this crate, whose errors are never those of a row.
    pub(super) fn unavailable(error: impl ToString) -> Self {
        Self::Unavailable(error.to_string())
    }

    pub(super) fn of_column(name: &str, error: impl std::fmt::Display) -> Self {
        Self::Rejected(format!("column {name}: {error}"))
    }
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
