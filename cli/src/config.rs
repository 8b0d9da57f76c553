//! The configuration of a node: its settings from all sources, the files of Redis, and `hoard check-config`.

pub(crate) mod address;
pub(crate) mod check_config;
#[cfg(test)]
pub(crate) mod fuzz;
pub(crate) mod redis_conf;
pub(crate) mod settings;
