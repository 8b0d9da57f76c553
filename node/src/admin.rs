//! Administration: HTTP interface, status, readiness, metrics, `INFO` and `CLUSTER` replies.

pub(crate) mod auth_throttle;
pub(crate) mod cluster_view;
pub(crate) mod context;
pub(crate) mod events;
mod history;
pub(crate) mod http;
pub(crate) mod info;
pub(crate) mod inspect;
pub(crate) mod metrics;
pub(crate) mod monitor;
pub(crate) mod readiness;
mod risks;
pub(crate) mod scale;
pub(crate) mod status;
mod summary;
pub(crate) mod versions;
