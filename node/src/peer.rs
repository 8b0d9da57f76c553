//! Requests between nodes: their kinds, typed calls, paged responses, and the forwarding of commands.

pub(crate) mod fence;
pub(crate) mod foreign;
pub(crate) mod format;
pub(crate) mod forward;
pub(crate) mod incoming;
pub(crate) mod kind;
pub(crate) mod paged;
pub(crate) mod request;
#[cfg(test)]
mod tests;
