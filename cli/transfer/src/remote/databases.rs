//! Commands with a key in any database of a cluster, also in the one that only the cluster port has.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, anyhow, bail};
use scatterhoard_api::{ClusterStatus, Member};
use scatterhoard_connection::Client;
use scatterhoard_resp::Value;

use super::http_client::HttpClient;
use super::redis_connection::RedisConnection;
use super::{any_key, queries};
use crate::data::transfer::reply::error_code;
use crate::options::Contact;

const FAILED: &str = "the connection to the node failed";

/// A database, as clients select it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DatabaseName {
    /// Its number on the any-key port.
    Number(u8),
    /// Database 0 of the cluster port, if the any-key port has another one.
    Sharded,
}

impl FromStr for DatabaseName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(number @ 0..16) => Ok(Self::Number(number)),
            _ if text.eq_ignore_ascii_case("sharded") => Ok(Self::Sharded),
            _ => Err("expected a number from 0 to 15, or sharded"),
        }
    }
}

impl fmt::Display for DatabaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Sharded => f.write_str("sharded"),
        }
    }
}

/// Connections to the databases of a cluster. They repeat no command that may have had an effect.
pub struct Databases {
    contact: Contact,
    http: HttpClient,
    cluster: ClusterStatus,
    any_key: RedisConnection,
    selected: u8,
    /// By the name of the member.
    cluster_ports: BTreeMap<String, Client>,
}

impl Databases {
    /// Connects to the node at `--http`.
    pub fn open(admin: impl Into<Contact>) -> anyhow::Result<Self> {
        let contact = admin.into();
        let http = HttpClient::new(contact.clone())?;
        let any_key = RedisConnection::open(contact.clone())?;
        let (_, cluster) = queries::load_status(&http)?;
        Ok(Self { contact, http, cluster, any_key, selected: 0, cluster_ports: BTreeMap::new() })
    }

    /// The databases that exist. Nodes before 0.1.3 do not list them, so only 0 is known there.
    #[must_use]
    pub fn names(&self) -> Vec<DatabaseName> {
        let listed = self.cluster.database_usage.iter().map(|it| it.number);
        let mut names: Vec<_> =
            listed.map(|it| it.map_or(DatabaseName::Sharded, DatabaseName::Number)).collect();
        names.sort();
        if names.is_empty() { vec![DatabaseName::Number(0)] } else { names }
    }

    /// The connection to the any-key port, for commands that concern all databases.
    pub fn any_key(&mut self) -> &mut RedisConnection {
        &mut self.any_key
    }

    /// Sends a command and returns its reply. An error reply is an error.
    pub fn call(&mut self, database: DatabaseName, words: &[&[u8]]) -> anyhow::Result<Value> {
        let DatabaseName::Number(number) = database else { return self.call_leader(words) };
        if number != self.selected {
            self.any_key.call(&[b"SELECT", number.to_string().as_bytes()])?;
            self.selected = number;
        }
        self.any_key.call(words)
    }

    /// The databases that may have keys.
    #[must_use]
    pub fn used_names(&self) -> Vec<DatabaseName> {
        // Without this number, the sharded database is queried at each member.
        let mut usage = self.cluster.database_usage.iter();
        let is_unused = usage.any(|it| it.number.is_none() && it.keys == Some(0));
        let mut names = self.names();
        names.retain(|&it| it != DatabaseName::Sharded || !is_unused);
        names
    }

    /// Sends a command about all keys of a database. Each reply covers other keys. An error reply is an error.
    pub fn call_all(
        &mut self,
        database: DatabaseName,
        words: &[&[u8]],
    ) -> anyhow::Result<Vec<Value>> {
        if database != DatabaseName::Sharded {
            return Ok(vec![self.call(database, words)?]);
        }
        let members = self.alive_members();
        let call = |member: Member| match self.cluster_port(&member)?.call(words).context(FAILED)? {
            Value::Error(text) => bail!(text),
            reply => Ok(reply),
        };
        members.into_iter().map(call).collect()
    }

    /// Tries each member: a redirection may name an address that only other clients can reach.
    fn call_leader(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        let mut failure = anyhow!("no member leads the key at the moment");
        for member in self.alive_members() {
            let client = match self.cluster_port(&member) {
                Ok(client) => client,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            match client.call(words).context(FAILED)? {
                Value::Error(text) if error_code(&text) == "MOVED" => {}
                Value::Error(text) => bail!(text),
                reply => return Ok(reply),
            }
        }
        Err(failure)
    }

    fn alive_members(&self) -> Vec<Member> {
        self.cluster.members.iter().filter(|it| it.alive).cloned().collect()
    }

    fn cluster_port(&mut self, member: &Member) -> anyhow::Result<&mut Client> {
        Ok(match self.cluster_ports.entry(member.name.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let connection = any_key::find_cluster_port(&self.contact, &self.http, member)?;
                entry.insert(connection.into_client())
            }
        })
    }
}
