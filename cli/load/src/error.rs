//! Errors that abort a run.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Reason why a run or a single command failed. Requests that were already sent may have been executed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A connection could not be opened, was closed, or timed out.
    #[error("the connection to {0} failed")]
    Connection(SocketAddr, #[source] io::Error),
    /// A single command, such as `AUTH`, got an error reply.
    #[error("the server rejected {command}: {reply}")]
    Rejected {
        /// Name of the command.
        command: String,
        /// The error reply, with its code.
        reply: String,
    },
    /// The server does not follow the Redis protocol.
    #[error("invalid Redis reply: {0}")]
    Protocol(String),
    /// The slot map of a cluster cannot be used.
    #[error("invalid slot map: {0}")]
    SlotMap(String),
    /// Requests were in flight, and none was answered for this time.
    #[error("no reply for {0:?}")]
    Stalled(Duration),
    /// A system call of the event loop failed.
    #[error("the event loop failed")]
    EventLoop(#[from] io::Error),
}
