//! Executes commands at their leader.

pub(crate) mod evaluation;
pub(crate) mod function_cache;
pub(crate) mod job_request;
pub(crate) mod local_read;
pub(crate) mod long_reads;
pub(crate) mod long_replies;
pub(crate) mod long_runs;
pub(crate) mod order;
pub(crate) mod plain;
pub(crate) mod reply_size;
pub(crate) mod result;
pub(crate) mod round;
pub(crate) mod run;
pub(crate) mod script_cache;
pub(crate) mod script_user;
pub(crate) mod sequence;
