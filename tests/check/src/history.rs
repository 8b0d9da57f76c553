//! Operation histories: requests of clients, their times and their outcomes.
//!
//! A history is recorded during fault injection, and checked afterwards by [`crate::linear`]. This module
//! does not read a clock: the caller provides all times, in nanoseconds or logical ticks, from one clock for
//! the whole history.

mod collection;
mod command;
mod format;
mod summary;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

pub use collection::CollectionCommand;
pub use format::write_lines;
pub use summary::{LostWrite, LostWrites, Summary, lost_writes, summarize};

/// A request of a client, with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Id of the client. Only for display; a client may have several concurrent operations.
    pub client: u32,
    /// The request.
    pub action: Action,
    /// Time directly before the request was sent.
    pub invoked: u64,
    /// The outcome.
    pub outcome: Outcome,
}

/// Outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Answered. The operation took effect exactly once between its invocation and `at`.
    Done {
        /// The answer.
        answer: Answer,
        /// Time at which the answer had been read.
        at: u64,
    },
    /// Answered as not done: the operation never takes effect.
    Refused {
        /// Time at which the answer had been read.
        at: u64,
    },
    /// In doubt: the operation takes effect once, at any time after its invocation, or never.
    Unknown,
}

/// A request for one key, or an atomic request for several keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// `GET`: answers [`Answer::Value`].
    Get {
        /// The key.
        key: Bytes,
    },
    /// `MGET`: answers [`Answer::Values`], all read atomically.
    GetMany {
        /// The keys, in the order of the answer.
        keys: Vec<Bytes>,
    },
    /// `SET`: answers [`Answer::Done`] with [`When::Always`], else [`Answer::Bool`]. Without `ttl` it removes
    /// the deadline of the key.
    Set {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
        /// The condition.
        when: When,
        /// TTL of the key, in the time unit of the history.
        ttl: Option<u64>,
    },
    /// `MSET`: answers [`Answer::Done`]. Sets all keys atomically and removes their deadlines.
    SetMany {
        /// Keys and values. If a key occurs twice, the last value is used.
        pairs: Vec<(Bytes, Bytes)>,
    },
    /// `SET … GET`: answers the previous value as [`Answer::Value`]. Removes the deadline.
    Swap {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// `INCRBY`: answers the new value as [`Answer::Number`], or [`Answer::Failed`]. Keeps the deadline.
    Incr {
        /// The key; a missing key counts as 0.
        key: Bytes,
        /// The increment.
        by: i64,
    },
    /// `APPEND`: answers the new length in bytes as [`Answer::Number`]. Keeps the deadline.
    Append {
        /// The key; a missing key counts as empty.
        key: Bytes,
        /// The appended value.
        value: Bytes,
    },
    /// `DEL`: answers as [`Answer::Bool`] whether the key existed.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// `GETDEL`: answers the previous value as [`Answer::Value`].
    GetDelete {
        /// The key.
        key: Bytes,
    },
    /// The effect of `FLUSHALL` on this key: removes it, and answers [`Answer::Done`]. Different keys are
    /// removed at different times.
    Flush {
        /// The key.
        key: Bytes,
    },
    /// `RENAME`: moves the value and its deadline to the target. Answers [`Answer::Done`], or
    /// [`Answer::Failed`] if the source does not exist.
    Rename {
        /// The source key, which is removed.
        source: Bytes,
        /// Another key of the same slot.
        target: Bytes,
    },
    /// `COPY … REPLACE`: copies the value and its deadline to the target. Answers as [`Answer::Bool`] whether
    /// the source existed.
    Copy {
        /// The source key.
        source: Bytes,
        /// Another key of the same slot.
        target: Bytes,
    },
    /// A command on a list, a set or a sorted set.
    Collection {
        /// The key.
        key: Bytes,
        /// The command, which determines the type of the answer.
        command: CollectionCommand,
    },
}

/// Condition of a set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum When {
    /// Unconditional.
    Always,
    /// Only if the key does not exist (`NX`).
    Absent,
    /// Only if the key exists (`XX`).
    Present,
    /// Only if the key has exactly this value (`IFEQ`): compare and set.
    Equal(Bytes),
}

/// The answer to an action. An answer of the wrong type for its action is a violation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// Success, without a value.
    Done,
    /// Whether the key was set, or existed.
    Bool(bool),
    /// A value, or `None` if the key does not exist.
    Value(Option<Bytes>),
    /// Several values.
    Values(Vec<Option<Bytes>>),
    /// A number or a length.
    Number(i64),
    /// Not possible with the current value (not an integer, overflow); nothing was changed.
    Failed,
}

impl Operation {
    /// Time at which the answer had been read, if there was one.
    #[must_use]
    pub const fn completed(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Done { at, .. } | Outcome::Refused { at } => Some(at),
            Outcome::Unknown => None,
        }
    }
}

impl Action {
    /// `GET key`.
    pub fn get(key: impl Into<Bytes>) -> Self {
        Self::Get { key: key.into() }
    }

    /// `MGET key…`.
    pub fn get_many<K: Into<Bytes>>(keys: impl IntoIterator<Item = K>) -> Self {
        Self::GetMany { keys: keys.into_iter().map(Into::into).collect() }
    }

    /// `SET key value`.
    pub fn set(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::set_when(key, value, When::Always)
    }

    /// `SET key value NX`.
    pub fn set_if_absent(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::set_when(key, value, When::Absent)
    }

    /// `SET key value XX`.
    pub fn set_if_present(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::set_when(key, value, When::Present)
    }

    /// `SET key value IFEQ expected`.
    pub fn compare_and_set(
        key: impl Into<Bytes>,
        expected: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Self {
        Self::set_when(key, value, When::Equal(expected.into()))
    }

    /// `SET key value` with a condition.
    pub fn set_when(key: impl Into<Bytes>, value: impl Into<Bytes>, when: When) -> Self {
        Self::Set { key: key.into(), value: value.into(), when, ttl: None }
    }

    /// `SET key value PX ttl`, with `ttl` in the time unit of the history.
    pub fn set_for(key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: u64) -> Self {
        Self::Set { key: key.into(), value: value.into(), when: When::Always, ttl: Some(ttl) }
    }

    /// `MSET key value…`.
    pub fn set_many<K: Into<Bytes>, V: Into<Bytes>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        Self::SetMany { pairs: pairs.into_iter().map(|(k, v)| (k.into(), v.into())).collect() }
    }

    /// `SET key value GET`.
    pub fn swap(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::Swap { key: key.into(), value: value.into() }
    }

    /// `INCRBY key by`.
    pub fn incr(key: impl Into<Bytes>, by: i64) -> Self {
        Self::Incr { key: key.into(), by }
    }

    /// `APPEND key value`.
    pub fn append(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::Append { key: key.into(), value: value.into() }
    }

    /// `DEL key`.
    pub fn delete(key: impl Into<Bytes>) -> Self {
        Self::Delete { key: key.into() }
    }

    /// `GETDEL key`.
    pub fn get_delete(key: impl Into<Bytes>) -> Self {
        Self::GetDelete { key: key.into() }
    }

    /// The effect of `FLUSHALL` on this key.
    pub fn flush(key: impl Into<Bytes>) -> Self {
        Self::Flush { key: key.into() }
    }

    /// `RENAME source target`.
    pub fn rename(source: impl Into<Bytes>, target: impl Into<Bytes>) -> Self {
        Self::Rename { source: source.into(), target: target.into() }
    }

    /// `COPY source target REPLACE`.
    pub fn copy(source: impl Into<Bytes>, target: impl Into<Bytes>) -> Self {
        Self::Copy { source: source.into(), target: target.into() }
    }

    /// The keys, in the order of the request.
    #[must_use]
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            Self::Get { key }
            | Self::Set { key, .. }
            | Self::Swap { key, .. }
            | Self::Incr { key, .. }
            | Self::Append { key, .. }
            | Self::Delete { key }
            | Self::GetDelete { key }
            | Self::Flush { key }
            | Self::Collection { key, .. } => vec![key],
            Self::Rename { source, target } | Self::Copy { source, target } => {
                vec![source, target]
            }
            Self::GetMany { keys } => keys.iter().collect(),
            Self::SetMany { pairs } => pairs.iter().map(|(key, _)| key).collect(),
        }
    }

    /// Returns each key with the action that reads its whole value.
    pub fn full_reads(&self) -> impl Iterator<Item = (&Bytes, Self)> {
        self.keys().into_iter().map(move |key| match self {
            Self::Collection { command, .. } => {
                (key, Self::Collection { key: key.clone(), command: command.read_all() })
            }
            _ => (key, Self::get(key.clone())),
        })
    }

    /// Returns true if the action never changes a value.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Self::Collection { command, .. } => command.is_read(),
            Self::Get { .. } | Self::GetMany { .. } => true,
            Self::Set { .. }
            | Self::SetMany { .. }
            | Self::Swap { .. }
            | Self::Incr { .. }
            | Self::Append { .. }
            | Self::Delete { .. }
            | Self::GetDelete { .. }
            | Self::Flush { .. }
            | Self::Rename { .. }
            | Self::Copy { .. } => false,
        }
    }
}

impl Answer {
    /// An existing value.
    pub fn value(value: impl Into<Bytes>) -> Self {
        Self::Value(Some(value.into()))
    }

    /// Several existing values.
    pub fn values<V: Into<Bytes>>(values: impl IntoIterator<Item = V>) -> Self {
        Self::Values(values.into_iter().map(|value| Some(value.into())).collect())
    }

    /// A missing key.
    #[must_use]
    pub const fn nil() -> Self {
        Self::Value(None)
    }
}

/// Records the history of any number of clients. Clones share the same history.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    history: Arc<Mutex<Vec<Operation>>>,
}

impl Recorder {
    /// Creates an empty history.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a request directly before it is sent. Without a later outcome it stays in doubt, so a client
    /// may be dropped or killed at any time.
    #[must_use = "the token records the outcome; dropping it leaves the operation in doubt"]
    pub fn begin(&self, client: u32, action: Action, now: u64) -> Pending {
        let mut history = self.history.lock();
        let position = history.len();
        history.push(Operation { client, action, invoked: now, outcome: Outcome::Unknown });
        Pending { history: Arc::clone(&self.history), position }
    }

    /// Returns the operations recorded so far, in order of their start.
    #[must_use]
    pub fn history(&self) -> Vec<Operation> {
        self.history.lock().clone()
    }
}

/// An active operation. If it is dropped, the operation stays in doubt.
#[derive(Debug)]
pub struct Pending {
    history: Arc<Mutex<Vec<Operation>>>,
    position: usize,
}

impl Pending {
    /// Records an answer.
    pub fn done(self, answer: Answer, now: u64) {
        self.settle(Outcome::Done { answer, at: now });
    }

    /// Records that the operation was answered as not done.
    pub fn refused(self, now: u64) {
        self.settle(Outcome::Refused { at: now });
    }

    /// Records that the operation stays in doubt.
    pub fn unknown(self) {
        self.settle(Outcome::Unknown);
    }

    fn settle(self, outcome: Outcome) {
        self.history.lock()[self.position].outcome = outcome;
    }
}
