//! Replacement of leaders.

mod elections;
pub(crate) mod followers;
pub(crate) mod hold;
pub(crate) mod lease_monitor;
mod probation;
pub(crate) mod slow_node;
mod transfer;
