//! Divides a pipeline by partition, finds the leaders, and retries.

pub(crate) mod batch;
pub(crate) mod forwarded;
pub(crate) mod leader;
pub(crate) mod plan;
pub(crate) mod retry;
