//! Observers of changes: watching transactions, blocked clients, keyspace notifications, and the record of removed
//! keys. None of them is part of the replicated state.

pub(crate) mod awaited;
pub(crate) mod events;
pub(crate) mod removals;
pub(crate) mod watch;
