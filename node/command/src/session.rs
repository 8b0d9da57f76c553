//! Commands for client connections.

use scatterhoard_resp::Protocol;

use crate::{ChannelKind, ClientCommand, CommandError, PubSubQuery, TopicKind};

/// A command for client connections: this one or others.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionCommand<'a> {
    /// `PING [message]`: `+PONG`, or the message as a bulk string.
    Ping {
        /// The message to return.
        message: Option<&'a [u8]>,
    },
    /// `ECHO message`
    Echo {
        /// The message to return.
        message: &'a [u8],
    },
    /// `HELLO`: returns the properties of the server.
    Hello(Hello<'a>),
    /// `AUTH [user] password`
    Auth(Credentials<'a>),
    /// `SELECT index`. For a database that does not exist, the caller must return
    /// [`CommandError::DatabaseOutOfRange`](crate::CommandError::DatabaseOutOfRange).
    Select {
        /// Any `i32`.
        database: i32,
    },
    /// `QUIT`: `+OK`, then the connection closes.
    Quit,
    /// `RESET`: `+RESET`; resets the connection to its initial state, with RESP2.
    Reset,
    /// `MONITOR`: `+OK`, then a line for each command that the node receives.
    Monitor,
    /// `READONLY`: `+OK`.
    ReadOnly,
    /// `READWRITE`: `+OK`.
    ReadWrite,
    /// `ASKING`: `+OK`.
    Asking,
    /// `HOARD.PROBE`: partitions with the terms of their leaders. The reply is sent on this connection after the
    /// invalidations for all earlier writes to them.
    Probe,
    /// `WAIT replicas milliseconds`: the number of replicas that have this connection's writes.
    Wait {
        /// Requested number of replicas. Like in Redis, it may be negative, which never waits.
        replicas: i64,
        /// Milliseconds: `[0, 2^63)`. 0 means no timeout.
        timeout_ms: u64,
    },
    /// `WAITAOF 0 0 milliseconds`: as [`ServerCommand::WaitForDisks`](crate::ServerCommand::WaitForDisks), without a wait.
    WaitForFiles,
    /// `SUBSCRIBE`, `PSUBSCRIBE` and `SSUBSCRIBE`
    Subscribe {
        /// Kind of the names.
        kind: TopicKind,
        /// At least one.
        names: Vec<&'a [u8]>,
    },
    /// `UNSUBSCRIBE`, `PUNSUBSCRIBE` and `SUNSUBSCRIBE`
    Unsubscribe {
        /// Kind of the names.
        kind: TopicKind,
        /// Empty: all of this kind.
        names: Vec<&'a [u8]>,
    },
    /// `PUBLISH` and `SPUBLISH`: the number of receivers.
    Publish {
        /// Kind of the channel.
        kind: ChannelKind,
        /// The channel.
        channel: &'a [u8],
        /// The message.
        message: &'a [u8],
    },
    /// `PUBSUB …`
    PubSub(PubSubQuery<'a>),
    /// `CLIENT …`
    Client(ClientCommand<'a>),
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`. The options are applied in the order of the fields,
/// all of them or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The new protocol version. `None`: unchanged.
    pub version: Option<Protocol>,
    /// The credentials, if given.
    pub credentials: Option<Credentials<'a>>,
    /// The new, valid name of the connection. An empty name removes it.
    pub name: Option<&'a [u8]>,
    /// An error in the options after the credentials. Redis parses option by option, so a failed
    /// authentication must be reported instead of this error.
    pub option_error: Option<CommandError>,
}

/// Credentials of a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credentials<'a> {
    /// `None`: not specified, which means `default`.
    pub user: Option<&'a [u8]>,
    /// In plain text.
    pub password: &'a [u8],
}

/// Omits the password.
impl std::fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}
