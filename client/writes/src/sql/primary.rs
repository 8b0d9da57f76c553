//! Keeps writes, and the reads that guide them, away from a read-only server.
//!
//! After a switchover, the former primary still answers, and accounts of MySQL with `SUPER` can even write to it. The error is
//! [`StatementError::Unavailable`], so the connection is closed, and the next one may reach the new primary.

use super::dialect::Dialect;
use super::render::Rendered;
use super::session::Session;
use super::statement_error::StatementError;

pub(super) const READ_ONLY: &str = "the server is read-only, or a standby; this needs the primary";

pub(super) async fn is_read_only<D: Dialect>(
    connection: &mut D::Connection,
) -> Result<bool, sqlx::Error> {
    let Some(sql) = D::READ_ONLY else { return Ok(false) };
    Ok(!D::fetch(connection, Rendered { sql: sql.to_owned(), values: Vec::new() })
        .await?
        .is_empty())
}

impl<D: Dialect> Session<'_, D> {
    pub(super) async fn check_primary(&mut self) -> Result<(), StatementError> {
        match is_read_only::<D>(self.connection()).await.map_err(StatementError::unavailable)? {
            true => Err(StatementError::Unavailable(READ_ONLY.to_owned())),
            false => Ok(()),
        }
    }

    /// Makes a read-only server refuse the writes of this new transaction, whatever the account is. Its queries still work.
    pub(super) async fn guard_writes(&mut self) -> Result<(), StatementError> {
        if !D::CAN_IGNORE_READ_ONLY {
            return Ok(());
        }
        if is_read_only::<D>(self.connection()).await.map_err(StatementError::unavailable)? {
            return self.execute_text(D::BEGIN_READ).await;
        }
        self.commits_on_primary_only = true;
        Ok(())
    }
}
