//! Facts about a server that both ends of a transfer need.

use std::collections::BTreeMap;

use anyhow::Context as _;
use scatterhoard_api::DatabaseSettings;
use scatterhoard_resp::Value;
use scatterhoard_url::RemoteAddr;

use super::connection::Connection;
use super::failure::Failure;
use super::record::Library;
use super::reply::{self, BadReply, Fields};

/// The fields of `INFO`.
pub(crate) struct ServerInfo(BTreeMap<String, String>);

impl ServerInfo {
    pub(crate) fn read(connection: &mut Connection) -> Result<Self, Failure> {
        Self::parse(connection.query_one(&[b"INFO"])?)
    }

    pub(crate) fn parse(info: Value) -> Result<Self, Failure> {
        let text = reply::text(info).context("INFO failed")?;
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    /// Empty if it is missing.
    pub(super) fn field(&self, name: &str) -> &str {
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

    /// Returns true for a port that serves all keys. Unlike [`Self::is_cluster`], it needs only the section `server`.
    pub(crate) fn is_standalone(&self) -> bool {
        self.field("redis_mode") == "standalone"
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.0.contains_key("sentinel_masters")
    }

    pub(super) fn is_primary(&self) -> bool {
        self.field("role") == "master"
    }

    /// Returns true for a replica that does not get the writes of its primary. No node of Scatterhoard serves old data.
    pub(super) fn is_stale_replica(&self) -> bool {
        !self.is_scatterhoard() && self.0.get("master_link_status").is_some_and(|it| it != "up")
    }

    pub(super) fn replication_id(&self) -> &str {
        self.field("master_replid")
    }

    /// Returns true if `min-replicas-to-write` is in effect.
    pub(super) fn requires_replicas(&self) -> bool {
        self.0.contains_key("min_slaves_good_slaves")
    }

    /// The primary of a replica.
    pub(super) fn primary(&self) -> Option<RemoteAddr> {
        join_addr(self.0.get("master_host")?, self.field("master_port"))
    }

    /// The replicas that have announced a port.
    pub(super) fn replicas(&self) -> impl Iterator<Item = RemoteAddr> {
        let lines = (0..).map_while(|index| self.0.get(&format!("slave{index}")));
        lines.filter_map(|it| join_addr(part(it, "ip")?, part(it, "port").filter(|&it| it != "0")?))
    }

    /// A lower bound on the number of keys of a database that cannot expire.
    pub(super) fn lasting_keys_count(&self, database: u32) -> u64 {
        let line = self.field(&format!("db{database}"));
        let count = |name| part(line, name).and_then(|it| it.parse().ok()).unwrap_or(0);
        let expiring = ["expires", "subexpiry", "keys_with_volatile_items"].map(count);
        expiring.into_iter().fold(count("keys"), u64::saturating_sub)
    }

    pub(super) fn is_at_least_version_7(&self) -> bool {
        let major = self.field("redis_version").split('.').next();
        major.and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major >= 7)
    }

    /// The number of keys in each database that has some.
    pub(crate) fn keyspace(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let count = part(value, "keys")?;
            Some((name.strip_prefix("db")?.parse().ok()?, count.parse().ok()?))
        })
    }
}

/// A setting of a node. Earlier releases have it only in `CONFIG`, which may be disabled.
pub(crate) fn setting(connection: &mut Connection, name: &str) -> Result<String, Failure> {
    let info = ServerInfo::parse(connection.query_one(&[b"INFO", b"server"])?);
    if let Some(value) = info.ok().and_then(|mut it| it.0.remove(&name.replace('-', "_"))) {
        return Ok(value);
    }
    let settings = Fields::new(connection.query_one(&[b"CONFIG", b"GET", name.as_bytes()])?);
    let value = settings.and_then(|mut it| reply::text(it.take(name)));
    Ok(value.with_context(|| format!("cannot read the setting {name}"))?)
}

/// The settings of the databases of a node. Earlier releases have none.
pub(super) fn database_settings(connection: &mut Connection) -> Result<DatabaseSettings, Failure> {
    let info = ServerInfo::read(connection)?;
    let field = |name: &str| info.0.get(name).map_or("", String::as_str);
    Ok(DatabaseSettings {
        sharded_database: field("sharded_database").parse().ok(),
        noeviction_databases: field("noeviction_databases")
            .split(',')
            .flat_map(str::parse)
            .collect(),
        divide_plain_multi: field("divide_plain_multi") == "1",
    })
}

/// A value in a field such as `keys=1,expires=0`.
fn part<'a>(field: &'a str, name: &str) -> Option<&'a str> {
    field.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// Servers print an IPv6 address without brackets.
pub(super) fn join_addr(host: &str, port: &str) -> Option<RemoteAddr> {
    let addr =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    addr.parse().ok()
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
