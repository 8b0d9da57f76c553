//! Redis connections: accepts clients, parses pipelines of commands, executes or forwards them, and replies.

pub(crate) mod batch;
pub(crate) mod blocking;
pub(crate) mod buffer;
pub(crate) mod clients;
pub(crate) mod commands;
pub(crate) mod context;
pub(crate) mod errors;
mod evaluation;
pub(crate) mod export;
pub(crate) mod forwarded;
pub(crate) mod forwarding;
mod functions;
pub(crate) mod internal;
mod job_request;
pub(crate) mod key_move;
pub(crate) mod keyspace;
pub(crate) mod listener;
mod local_read;
mod login;
mod long_reads;
mod long_replies;
mod long_runs;
mod metadata_change;
mod migrate;
pub(crate) mod monitoring;
mod no_touch;
pub(crate) mod persistence;
mod plan;
mod push_turns;
#[cfg(test)]
mod recorded;
pub(crate) mod reply_size;
pub(crate) mod retry;
mod script_user;
pub(crate) mod scripts;
pub(crate) mod sentinel;
pub(crate) mod session;
mod transaction;
pub(crate) mod wait;

pub(crate) use commands::pubsub::watch_shard_channels;
pub(crate) use login::watch_users;
