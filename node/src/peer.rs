//! Requests between nodes: their kinds, and the forwarding of commands.

pub(crate) mod fence;
pub(crate) mod foreign;
pub(crate) mod forward;
pub(crate) mod kind;
