//! Facts about a server that both ends of a transfer need.

use std::collections::BTreeMap;

use anyhow::Context as _;
use scatterhoard_resp::Value;

use super::connection::Connection;
use super::failure::Failure;
use super::record::Library;
use super::reply::{self, BadReply, Fields};

/// The fields of `INFO`.
pub(crate) struct ServerInfo(BTreeMap<String, String>);

impl ServerInfo {
    pub(crate) fn read(connection: &mut Connection) -> Result<Self, Failure> {
        let text = reply::text(connection.query_one(&[b"INFO"])?).context("INFO failed")?;
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    fn field(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Identifies the process. Proxies may have none.
    pub(crate) fn run_id(&self) -> Option<&str> {
        self.0.get("run_id").map(String::as_str)
    }

    pub(crate) fn is_scatterhoard(&self) -> bool {
        self.field("server_name") == "scatterhoard"
    }

    /// Returns true for a port that serves only the slots of its node.
    pub(crate) fn is_cluster(&self) -> bool {
        self.field("cluster_enabled") == "1"
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.0.contains_key("sentinel_masters")
    }

    /// Returns true if the server has `PEXPIRETIME`, which came with Redis 7.
    pub(crate) fn has_expire_time(&self) -> bool {
        let major = self.field("redis_version").split('.').next();
        major.and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major >= 7)
    }

    /// The number of keys in each database that has some.
    pub(crate) fn keyspace(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let count = value.split(',').find_map(|part| part.strip_prefix("keys="))?;
            Some((name.strip_prefix("db")?.parse().ok()?, count.parse().ok()?))
        })
    }
}

/// The command that [`libraries`] needs.
pub(crate) const LIST_LIBRARIES: &[&[u8]] = &[b"FUNCTION", b"LIST", b"WITHCODE"];

/// The function libraries in the reply to [`LIST_LIBRARIES`]. A server without that command has none.
pub(crate) fn libraries(reply: Value) -> Result<Vec<Library>, BadReply> {
    if reply::is_unknown_command(&reply) {
        return Ok(Vec::new());
    }
    let library = |reply| {
        let mut fields = Fields::new(reply)?;
        let name = reply::bytes(fields.take("library_name"))?;
        Ok(Library { name, code: reply::bytes(fields.take("library_code"))? })
    };
    reply::array(reply)?.into_iter().map(library).collect()
}
