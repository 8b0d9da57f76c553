//! Connection to the any-key port of a node, for commands that its HTTP interface does not have.

use anyhow::{Context as _, bail, ensure};
use scatterhoard_connection::Client;
use scatterhoard_resp::Value;

use super::http_client::HttpClient;
use super::{any_key, queries};
use crate::data::transfer::connection::Connection;
use crate::options::Contact;

/// A connection with RESP3, which repeats no command.
pub struct RedisConnection {
    pub(crate) client: Client,
}

impl RedisConnection {
    /// Connects to the node, and authenticates. Asks its HTTP interface for the address.
    pub fn open(admin: impl Into<Contact>) -> anyhow::Result<Self> {
        Self::new(find(&admin.into())?)
    }

    pub(crate) fn new(connection: Connection) -> anyhow::Result<Self> {
        let mut connection = Self { client: connection.into_client() };
        let Value::Map(facts) = connection.call(&[b"HELLO", b"3"]).context("HELLO failed")? else {
            bail!("the node sent an unexpected reply");
        };
        let cluster_mode = (Value::Bulk(b"mode".into()), Value::Bulk(b"cluster".into()));
        ensure!(
            !facts.contains(&cluster_mode),
            "this is a cluster port, which has only the keys of its node; use the any-key port"
        );
        Ok(connection)
    }

    /// For a conversation in which the node sends without a request.
    #[must_use]
    pub fn into_client(self) -> Client {
        self.client
    }

    /// Sends a command and returns its reply. An error reply is an error.
    pub fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        match self.client.call(words).context("the connection to the node failed")? {
            Value::Error(text) => bail!(text),
            reply => Ok(reply),
        }
    }
}

/// Connects to the any-key port of the node at `--http`.
pub(crate) fn find(contact: &Contact) -> anyhow::Result<Connection> {
    let client = HttpClient::new(contact.clone())?;
    let found = any_key::find(contact, &client, &queries::get_status(&client, "/api/status")?);
    Ok(found.context("cannot use the any-key port")?.1)
}
