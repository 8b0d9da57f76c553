//! Redis connections: accepts clients, parses pipelines of commands, executes or forwards them, and replies.
//!
//! A request passes five folders, and each uses only those after it: [`connection`], [`commands`], [`dispatch`],
//! [`forward`], [`execute`]. All of them use the other modules here.

pub(crate) mod buffer;
pub(crate) mod clients;
pub(crate) mod commands;
pub(crate) mod connection;
pub(crate) mod context;
mod cursor;
pub(crate) mod dispatch;
pub(crate) mod errors;
mod execute;
pub(crate) mod forward;
#[cfg(test)]
mod recorded;
mod request;
mod request_limits;

pub(crate) use clients::login::watch_users;
