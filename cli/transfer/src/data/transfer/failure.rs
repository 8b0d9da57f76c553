//! Failures of a transfer, by what they affect, and the limit on retries.

use std::time::Duration;

use anyhow::bail;
use tokio::time::Instant;

use super::reply::{BadReply, error_code};
use crate::output::progress::pause;

/// Time for which an operation is retried: enough for a failover of Redis Cluster, or a restart of a node.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// One attempt to copy a large key can take longer than [`RETRY_TIME`].
const ATTEMPTS_COUNT_MIN: u32 = 5;
const PAUSE_STEP: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A failure of a server or of the connection to it. Any of the commands that were sent may have been executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A later attempt may succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The server does not answer, and may still execute the commands at any later time.
    #[error("{0}")]
    TimedOut(String),
    /// The transfer cannot continue.
    #[error("{0:#}")]
    Fatal(anyhow::Error),
}

/// The reason why one key was not copied.
#[derive(Debug)]
pub(crate) enum KeyFailure {
    /// It has expired or was deleted in the source.
    Gone,
    /// Another shard of the source has it now.
    Moved,
    /// Scatterhoard cannot store it, or cannot export it.
    Unsupported(String),
    /// One of the servers has rejected it.
    Rejected(String),
    Source(Failure),
    Target(Failure),
}

// Not `#[from]`: the error would also be the source, and be printed twice.
impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Fatal(error)
    }
}

impl From<BadReply> for Failure {
    fn from(reply: BadReply) -> Self {
        Self::Fatal(reply.into())
    }
}

/// For replies of the source.
impl From<BadReply> for KeyFailure {
    fn from(reply: BadReply) -> Self {
        match &reply {
            BadReply::Error(text) if matches!(error_code(text), "MOVED" | "ASK") => Self::Moved,
            _ => Self::Rejected(format!("the source replied: {reply}")),
        }
    }
}

/// The failed attempts of one operation.
#[derive(Default)]
pub(crate) struct Retries {
    first_failed_at: Option<Instant>,
    failures_count: u32,
}

impl Retries {
    /// Returns true until the first call of [`Self::wait`].
    pub(crate) fn is_first_failure(&self) -> bool {
        self.failures_count == 0
    }

    /// Pauses before the next attempt, or returns the reason of the failure if there have been enough.
    pub(crate) fn wait(&mut self, reason: &str) -> anyhow::Result<()> {
        let elapsed = self.first_failed_at.get_or_insert_with(Instant::now).elapsed();
        self.failures_count += 1;
        if elapsed > RETRY_TIME && self.failures_count >= ATTEMPTS_COUNT_MIN {
            bail!("{reason} (retried for {} s)", elapsed.as_secs());
        }
        pause(PAUSE_MAX.min(PAUSE_STEP * self.failures_count));
        Ok(())
    }
}
