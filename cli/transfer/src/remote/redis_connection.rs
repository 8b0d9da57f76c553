//! Blocking connection to the any-key port of a node, for commands that its HTTP interface does not have.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use scatterhoard_connection::{Client, connect_tcp};
use scatterhoard_resp::Value;

use crate::options::Contact;
use crate::remote::http_client::{HttpClient, Login};
use crate::remote::queries;

/// Timeout for a reply. Longer than any write takes.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A connection with RESP3.
pub struct RedisConnection {
    client: Client,
}

impl RedisConnection {
    /// Connects to the node, and authenticates. Asks its HTTP interface for the address.
    pub fn open(admin: impl Into<Contact>) -> anyhow::Result<Self> {
        let client = HttpClient::new(admin)?;
        let (node, addr) = any_key_addr(&client)?;
        let no_answer = || format!("no answer from the Redis port {addr}");
        let socket = connect_tcp(addr).with_context(no_answer)?;
        let opened = Client::new(socket, &addr.to_string(), client.tls.as_ref(), Some(TIMEOUT));
        let mut connection = Self { client: opened.with_context(no_answer)? };
        let mut hello: Vec<&[u8]> = vec![b"HELLO", b"3"];
        if let Some(Login { user, password }) = &client.login {
            hello.extend([&b"AUTH"[..], user.as_bytes(), password.as_bytes()]);
        }
        let login =
            || format!("cannot log in at the Redis port {addr} (see --user and --password)");
        connection.call(&hello).with_context(login)?;
        // Behind a tunnel, the address may belong to another cluster. A user without `INFO` cannot check that.
        if let Ok(Value::Bulk(info) | Value::Verbatim { text: info, .. }) =
            connection.call(&[b"INFO", b"server"])
            && !String::from_utf8_lossy(&info).contains(&node)
        {
            bail!("from this machine, {addr} is not the Redis port of the node at {client}");
        }
        Ok(connection)
    }

    /// Sends a command and returns its reply. An error reply is an error.
    pub fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        match self.client.call(words)? {
            Value::Error(text) => bail!(text),
            reply => Ok(reply),
        }
    }
}

/// The id of the node, and its address.
fn any_key_addr(client: &HttpClient) -> anyhow::Result<(String, SocketAddr)> {
    let status = queries::get_status(client, "/api/status")?;
    let mut members = status.details.iter().flat_map(|details| &details.members);
    let own = members.find(|member| member.node == status.node);
    let addr = own.and_then(|member| member.any_key.parse().ok());
    Ok((status.node, addr.context("this node is not a member of a cluster yet")?))
}
