//! Connections of the commands to a running node.

pub(crate) mod any_key;
pub mod databases;
pub mod http_client;
pub mod queries;
pub mod redis_connection;
mod tls;
