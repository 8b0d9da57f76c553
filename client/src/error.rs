//! Errors of requests, by their effect on the data.

/// Error of a request. It shows if the request was executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request was not executed and will not be: it was never sent, or the nodes reported that they did
    /// not execute it. It is safe to retry.
    #[error("not done: {0}")]
    NotDone(String),
    /// Unknown outcome: the request may have been executed, may be executed later, or never. Read the data to
    /// find out.
    #[error("in doubt: {0}")]
    InDoubt(String),
    /// The server refused the request. It was not executed; a retry without changes fails again.
    #[error("{code} {text}")]
    Refused {
        /// The first word of the error, such as `WRONGTYPE`.
        code: String,
        /// The rest of the error message.
        text: String,
    },
    /// The server does not support this operation. The request was not executed.
    /// When connecting: the server is Redis instead of Scatterhoard, or the reverse.
    #[error("wrong server: {0}")]
    WrongServer(String),
    /// The reply does not match the command. A write was executed.
    #[error("unexpected reply: {0}")]
    BadReply(String),
    /// The settings are invalid. Returned only when connecting; nothing was sent.
    #[error("invalid settings: {0}")]
    InvalidConfig(String),
}

impl Error {
    /// Returns true if the cluster has not answered, or has too few nodes for a write (`NOREPLICAS`). That can pass by itself.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::NotDone(_) | Self::InDoubt(_))
            || matches!(self, Self::Refused { code, .. } if code == "NOREPLICAS")
    }

    /// Returns true if the rules of the user forbid the command or one of its keys (`NOPERM`).
    #[must_use]
    pub fn is_permission_denied(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code == "NOPERM")
    }
}
