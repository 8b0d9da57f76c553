//! Connections of the commands to a running node.

pub(crate) mod http_client;
pub(crate) mod redis_connection;
pub(crate) mod tls;
