//! Errors of the start of a node.

use std::io;
use std::net::SocketAddr;

use crate::config::Config;

/// Reason why a node did not start or did not join.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A port cannot be bound. If it was in use, the node has waited for it.
    #[error("cannot listen on {addr}: {error}")]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// The error of the operating system.
        error: io::Error,
    },
    /// Other machines could use the node without a password or a secret: see [`NodeOptions::protected_mode`](crate::NodeOptions::protected_mode).
    #[error(
        "protected mode: other machines can reach {addr}. Then the Redis and HTTP ports need --requirepass, and \
         the peer port needs --secret-file, unless --protected-mode no allows everyone"
    )]
    Unprotected {
        /// An address without authentication.
        addr: SocketAddr,
    },
    /// Rejected by the cluster or the configuration.
    #[error("{0}")]
    Refused(String),
    /// The node was stopped while it waited to join.
    #[error("stopped before it joined a cluster")]
    Stopped,
}

impl StartError {
    /// A refusal because of the data folder, with the flag that selects it.
    pub(crate) fn of_folder(config: &Config, error: impl std::fmt::Display) -> Self {
        Self::Refused(match config.data_dir {
            Some(_) => format!("--data-dir: {error}"),
            None => format!("the keys in --state-dir (--fsync off starts without them): {error}"),
        })
    }
}
