//! Blocking connection to the any-key port of a node, for commands that its HTTP interface does not have.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, bail};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};

use crate::admin;
use crate::args::AdminArgs;

/// Timeout for a reply. Longer than any write takes.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct RedisConnection {
    stream: TcpStream,
    received: Vec<u8>,
    decoder: ReplyDecoder,
}

impl RedisConnection {
    /// Connects to the node, and authenticates. Asks its HTTP interface for the address.
    pub(crate) fn open(admin: &AdminArgs) -> anyhow::Result<Self> {
        let addr = any_key_addr(admin)?;
        let no_answer = || format!("no answer from the Redis port {addr}");
        let stream = TcpStream::connect_timeout(&addr, TIMEOUT).with_context(no_answer)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let decoder = ReplyDecoder::new(ReplyLimits::DEFAULT);
        let mut connection = Self { stream, received: Vec::new(), decoder };
        let mut hello: Vec<&[u8]> = vec![b"HELLO", b"3"];
        if let Some(password) = admin.password.as_deref().filter(|password| !password.is_empty()) {
            hello.extend([&b"AUTH"[..], b"default", password.as_bytes()]);
        }
        connection.call(&hello).with_context(no_answer)?;
        Ok(connection)
    }

    /// Sends a command and returns its reply. An error reply is an error.
    pub(crate) fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        let mut request = Vec::new();
        Encoder::new(&mut request, Protocol::Resp2).request(Args::from(words));
        self.stream.write_all(&request)?;
        let mut chunk = [0; 16 * 1024];
        loop {
            if let Some((reply, length)) = self.decoder.decode(&self.received)? {
                self.received.drain(..length);
                return match reply {
                    Value::Error(text) => bail!(text),
                    reply => Ok(reply),
                };
            }
            match self.stream.read(&mut chunk)? {
                0 => bail!("the connection was closed"),
                length => self.received.extend_from_slice(&chunk[..length]),
            }
        }
    }
}

fn any_key_addr(admin: &AdminArgs) -> anyhow::Result<SocketAddr> {
    let status = admin::get_status(&admin.http, "/api/status")?;
    let mut members = status.details.iter().flat_map(|details| &details.members);
    let own = members.find(|member| member.node == status.node);
    let addr = own.and_then(|member| member.any_key.parse().ok());
    addr.context("this node is not a member of a cluster yet")
}
