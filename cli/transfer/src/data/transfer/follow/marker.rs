//! The key that marks a target as the copy of an unfinished live import.
//!
//! A live import deletes what the source lacks. So it accepts a target with keys only if they are such a copy. The cutover
//! removes the marker, which protects the target from a repeated command.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use anyhow::{Context as _, bail, ensure};
use scatterhoard_resp::Value;
use scatterhoard_url::RemoteAddr;

use crate::data::transfer::connection::Connection;
use crate::data::transfer::key_scan::MARKER_KEY;
use crate::data::transfer::reply;
use crate::data::transfer::scope::Scope;
use crate::data::transfer::server_info::ServerInfo;
use crate::data::transfer::sink::Sink;

const KEY: &[u8] = MARKER_KEY.as_bytes();
/// The fields of the hash: the id of the process, the databases, and one for each copied library.
const OWNER: &[u8] = b"owner";
const SCOPE: &[u8] = b"scope";
const LIBRARY_PREFIX: &[u8] = b"library:";

pub(super) struct Marker {
    pub(super) database: u32,
    scope: Scope,
    owner: Vec<u8>,
    /// The nodes of the target that were examined.
    examined: Vec<RemoteAddr>,
}

impl Marker {
    pub(super) fn new(scope: Scope) -> Self {
        let owner = format!("{:016x}", RandomState::new().hash_one(0)).into_bytes();
        Self { database: scope.only.map_or(0, |it| it.to), scope, owner, examined: Vec::new() }
    }

    fn call(&self, sink: &mut Sink, words: &[&[u8]]) -> anyhow::Result<Value> {
        sink.select(self.database)?;
        reply::success(sink.call(words)?)
            .with_context(|| format!("cannot use the key {MARKER_KEY} of the target"))
    }

    /// Returns true if the target has an unfinished copy, and false if it is empty.
    pub(super) fn is_present(&self, sink: &mut Sink) -> anyhow::Result<bool> {
        match reply::text(self.call(sink, &[b"HGET", KEY, SCOPE])?) {
            Ok(scope) if scope == self.scope.to_string() => Ok(true),
            Ok(scope) => {
                bail!("the target has an unfinished import of {scope}, not {}", self.scope)
            }
            Err(_) if self.scope.used_in_target(sink)?.is_empty() => Ok(false),
            Err(_) => bail!(
                "the target has keys that are not from an unfinished --follow, so it may be in use. \
                 --follow would delete them, and refuses that even with --replace; if they are not \
                 needed, empty the target with {}",
                if self.scope.only.is_some() { "FLUSHDB" } else { "FLUSHALL" }
            ),
        }
    }

    /// An earlier import that still runs stops at its next [`Self::check`].
    pub(super) fn claim(&self, sink: &mut Sink) -> anyhow::Result<()> {
        let scope = self.scope.to_string();
        self.call(sink, &[b"HSET", KEY, OWNER, &self.owner, SCOPE, scope.as_bytes()]).map(drop)
    }

    pub(super) fn check(&self, sink: &mut Sink) -> anyhow::Result<()> {
        let Value::Bulk(owner) = self.call(sink, &[b"HGET", KEY, OWNER])? else {
            bail!(
                "the target has lost the key {MARKER_KEY}: it was flushed, restarted without its \
                 data, or evicts keys (--maxmemory), or another import has cut over"
            );
        };
        ensure!(owner == self.owner, "another import has taken over the target");
        Ok(())
    }

    pub(super) fn remove(&self, sink: &mut Sink) -> anyhow::Result<()> {
        self.check(sink)?;
        self.call(sink, &[b"DEL", KEY]).map(drop)
    }

    /// The names of the libraries that came from the source.
    pub(super) fn libraries(&self, sink: &mut Sink) -> anyhow::Result<BTreeSet<Vec<u8>>> {
        let fields = reply::strings(self.call(sink, &[b"HKEYS", KEY])?)?;
        Ok(fields.iter().filter_map(|it| Some(it.strip_prefix(LIBRARY_PREFIX)?.to_vec())).collect())
    }

    pub(super) fn add_library(&self, sink: &mut Sink, name: &[u8]) -> anyhow::Result<()> {
        self.call(sink, &[b"HSET", KEY, &[LIBRARY_PREFIX, name].concat(), b""]).map(drop)
    }

    /// Gives the sink the other nodes of its cluster. From here, an advertised address may lead elsewhere, so it counts
    /// only if the marker is there.
    pub(super) fn discover_nodes(&mut self, sink: &mut Sink) -> anyhow::Result<()> {
        let info = ServerInfo::parse(sink.call(&[b"INFO", b"cluster"])?)?;
        for addr in info.field("any_key_addresses").split(',').filter_map(|it| it.parse().ok()) {
            if self.examined.contains(&addr) {
                continue;
            }
            sink.add_node_if(&addr, |node| {
                let owner = Connection::open(node).and_then(|mut connection| {
                    connection.select(self.database)?;
                    connection.query_one(&[b"HGET", KEY, OWNER])
                });
                matches!(owner, Ok(Value::Bulk(owner)) if owner == self.owner)
            });
            self.examined.push(addr);
        }
        Ok(())
    }
}
