//! Sockets and sessions: turns bytes into commands, and replies into bytes.

pub(crate) mod internal;
pub(crate) mod listener;
pub(crate) mod sentinel;
pub(crate) mod session;
mod socket;
