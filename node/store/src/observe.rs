//! Observers of changes: watching transactions, blocked clients, keyspace notifications, the record of removed
//! keys, and the estimate of the hit ratio. None of them is part of the replicated state.

pub(crate) mod awaited;
pub(crate) mod events;
pub(crate) mod hit_ratio;
pub(crate) mod removals;
pub(crate) mod uses;
pub(crate) mod watch;
