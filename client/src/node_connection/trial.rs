//! Trials of long writes on a separate connection.
//!
//! A server closes the connection if an argument exceeds its limit, which would fail the requests of all other
//! callers. The user may lack the permission to read that limit. So a write with a longer argument than any that
//! the server has accepted is sent over a second connection, one at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Mutex;
use tokio::time::timeout_at;

use super::{NodeConnection, RequestDeadline, SendOutcome};
use crate::Value;

/// Length that needs no trial. Lower limits are rare, and most clients then need no second connection.
const ASSUMED_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Trials {
    accepted_bytes_max: AtomicUsize,
    /// Not kept after a failed or cancelled trial: the server may be about to close it.
    connection: Mutex<Option<Box<NodeConnection>>>,
}

impl NodeConnection {
    /// Returns true if the server may close the connection because of the length of an argument.
    pub(crate) fn needs_trial(&self, command: &redis::Cmd) -> bool {
        argument_bytes_max(command)
            > self.trials.accepted_bytes_max.load(Ordering::Relaxed).max(ASSUMED_BYTES)
    }

    /// As [`Self::send_all`], but an argument that is too long affects no other request.
    pub(crate) async fn send_writes(
        &self,
        commands: &redis::Pipeline,
        deadline: RequestDeadline,
    ) -> SendOutcome<Vec<Value>> {
        let needs_trial = || commands.cmd_iter().any(|command| self.needs_trial(command));
        if needs_trial() {
            let Ok(mut kept) = timeout_at(deadline.deadline, self.trials.connection.lock()).await
            else {
                return SendOutcome::NotSent(format!("{:?}: deadline exceeded", self.address));
            };
            // The previous trial may have been as long.
            if needs_trial() {
                let new =
                    || Box::new(Self::new(self.address.clone(), Arc::clone(&self.config), None));
                let connection = kept.take().unwrap_or_else(new);
                let sent = connection.send_all(commands, deadline).await;
                if let SendOutcome::Answered(replies, _) = &sent
                    && !matches!(replies.last(), Some(Value::Error(code, _)) if code == "ERR")
                {
                    let bytes = commands.cmd_iter().map(argument_bytes_max).max().unwrap_or(0);
                    self.trials.accepted_bytes_max.fetch_max(bytes, Ordering::Relaxed);
                    *kept = Some(connection);
                } else if matches!(sent, SendOutcome::NotSent(_)) {
                    // With its pause between attempts to connect.
                    *kept = Some(connection);
                }
                return sent;
            }
        }
        self.send_all(commands, deadline).await
    }
}

fn argument_bytes_max(command: &redis::Cmd) -> usize {
    let lengths = command.args_iter().map(|argument| match argument {
        redis::Arg::Simple(bytes) => bytes.len(),
        _ => 0,
    });
    lengths.max().unwrap_or(0)
}
