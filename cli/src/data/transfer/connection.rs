//! Blocking, pipelined connection to any server with the Redis protocol. It uses RESP2, which all of them have.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::anyhow;
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};
use scatterhoard_tls::ClientStream;
use scatterhoard_url::Credentials;
use tokio::time::Instant;

use super::endpoint::Endpoint;
use super::failure::{Failure, Retries};
use super::reply::{self, Replies, error_code, temporary_error};
use super::server_info::ServerInfo;
use crate::config::address::RemoteAddr;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a byte of a reply. Much longer than a failover, after which a node answers with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Half of the shortest `timeout` of Redis. After this idle time, the server may have closed the connection.
const IDLE_TIME_MAX: Duration = Duration::from_millis(500);
/// Requests up to this size fit into the buffers of a socket, so they can be written before anything is read.
const BUFFERED_BYTES_MAX: usize = 8 << 10;
pub(super) const READ_BYTES: usize = 64 << 10;
/// Room for the longest string of Redis, and for some of them in one reply.
pub(super) const LIMITS: ReplyLimits =
    ReplyLimits { bulk_bytes_max: 1 << 30, reply_bytes_max: 2 << 30, ..ReplyLimits::DEFAULT };

/// Commands that are sent together.
#[derive(Default)]
pub(crate) struct Pipeline {
    requests: Vec<u8>,
    commands_count: usize,
}

impl Pipeline {
    pub(crate) fn of(words: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.push(words);
        pipeline
    }

    pub(crate) fn push(&mut self, words: &[&[u8]]) {
        Encoder::new(&mut self.requests, Protocol::Resp2).request(Args::from(words));
        self.commands_count += 1;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn commands_count(&self) -> usize {
        self.commands_count
    }
}

/// A number as an argument.
pub(crate) fn word(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// An authenticated connection. It is unusable after a [`Failure`].
pub(crate) struct Connection {
    addr: RemoteAddr,
    stream: ClientStream<TcpStream>,
    database: u32,
    used_at: Instant,
    /// `None`: the connection is never replaced.
    origin: Option<Box<Origin>>,
}

/// The only process that a replacement of a connection may lead to.
struct Origin {
    endpoint: Endpoint,
    run_id: String,
}

impl Connection {
    /// Connects to the server, with database 0 selected.
    pub(crate) fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let url = &endpoint.url;
        let stream = connect(endpoint)
            .map_err(|error| Failure::Interrupted(format!("cannot connect to {url}: {error}")))?;
        let mut connection = Self {
            addr: url.addr.clone(),
            stream,
            database: 0,
            used_at: Instant::now(),
            origin: None,
        };
        match connection.authenticate(endpoint) {
            Ok(()) => Ok(connection),
            // No write has been sent.
            Err(Failure::TimedOut(reason) | Failure::Interrupted(reason)) => {
                let hint = match endpoint.tls {
                    Some(_) => "",
                    None => "; is it a Redis port? If it requires TLS, use rediss://",
                };
                Err(Failure::Interrupted(format!("{reason}{hint}")))
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// The error of `AUTH` is not shown, because it may repeat the password. Credentials that the server does not need are
    /// no mistake.
    fn authenticate(&mut self, endpoint: &Endpoint) -> Result<(), Failure> {
        let credentials = endpoint.url.credentials.as_ref();
        let has_code = |replies: &[Value], code| matches!(replies, [Value::Error(text)] if error_code(text) == code);
        let mut is_rejected = false;
        if let Some(Credentials { user, password }) = credentials {
            let words = [Some(&b"AUTH"[..]), user.as_deref(), Some(password)];
            let replies =
                self.send(&Pipeline::of(&words.into_iter().flatten().collect::<Vec<_>>()))?;
            is_rejected = has_code(&replies, "WRONGPASS");
        }
        if !is_rejected {
            let ping = Pipeline::of(&[b"PING"]);
            let replies = self.send(&ping)?;
            if let [Value::Error(text)] = &replies[..]
                && error_code(text) == "ERR"
                && self.send(&ping).is_err()
            {
                // It has refused the connection, for example because it requires TLS.
                return Err(Failure::Interrupted(format!("{} replied: {text}", self.addr)));
            }
            if !has_code(&replies, "NOAUTH") {
                return Ok(());
            }
        }
        let addr = &self.addr;
        let scheme = if endpoint.tls.is_some() { "rediss" } else { "redis" };
        Err(Failure::Fatal(match credentials {
            Some(_) => anyhow!("{addr} rejected the user or the password"),
            None => anyhow!("{addr} needs a password: write {scheme}://:PASSWORD@{addr}"),
        }))
    }

    /// Makes the connection replace itself if the server closes it while it is idle, as `timeout` and proxies do. No
    /// command is repeated. Only the selected database is restored, so a transaction must be within one pipeline.
    pub(super) fn reopen_after_idle(&mut self, endpoint: &Endpoint, run_id: &str) {
        self.origin =
            Some(Box::new(Origin { endpoint: endpoint.clone(), run_id: run_id.to_owned() }));
    }

    /// `PING` also restarts the timer of the server, which a look at the socket would not.
    fn reopen_if_closed(&mut self) -> Result<(), Failure> {
        if self.origin.is_none() || self.used_at.elapsed() < IDLE_TIME_MAX {
            return Ok(());
        }
        match (self.round_trip(&Pipeline::of(&[b"PING"])), &self.origin) {
            (Err(Failure::Interrupted(reason)), Some(origin)) => {
                let failed = |failure| Failure::Interrupted(format!("{reason}; {failure}"));
                self.stream = origin.connect(self.database).map_err(failed)?.stream;
                Ok(())
            }
            (result, _) => result.map(drop),
        }
    }

    /// For a conversation in which the server sends without a request.
    pub(super) fn into_stream(self) -> ClientStream<TcpStream> {
        self.stream
    }

    pub(crate) fn select(&mut self, database: u32) -> Result<(), Failure> {
        let reply = reply::success(self.query_one(&[b"SELECT", &word(database)])?);
        let context =
            |error| anyhow!("cannot select database {database} of {}: {error}", self.addr);
        reply.map_err(context)?;
        self.database = database;
        Ok(())
    }

    /// Sends commands that can be repeated, until none of them has a temporary error.
    pub(crate) fn query(&mut self, pipeline: &Pipeline) -> Result<Replies, Failure> {
        let mut retries = Retries::default();
        loop {
            let replies = self.send(pipeline)?;
            let Some(error) = temporary_error(&replies) else { return Ok(Replies::new(replies)) };
            retries.wait(&format!("{} replied: {error}", self.addr))?;
        }
    }

    pub(crate) fn query_one(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        Ok(self.query(&Pipeline::of(words))?.take())
    }

    /// Sends the commands once, and returns a reply for each.
    pub(crate) fn send(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        self.reopen_if_closed()?;
        self.round_trip(pipeline)
    }

    fn round_trip(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        // Before the exchange: the timer of the server may run while this process is slow to read.
        self.used_at = Instant::now();
        self.exchange(pipeline).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => Failure::TimedOut(format!(
                "no answer from {} for {} s",
                self.addr,
                REPLY_TIMEOUT.as_secs()
            )),
            _ => Failure::Interrupted(format!("the connection to {} failed: {error}", self.addr)),
        })
    }

    fn exchange(&mut self, pipeline: &Pipeline) -> io::Result<Vec<Value>> {
        if pipeline.bytes() <= BUFFERED_BYTES_MAX {
            self.stream.write_all(&pipeline.requests)?;
            self.stream.flush()?;
            return self.receive(pipeline.commands_count);
        }
        let mut socket = self.stream.socket().try_clone()?;
        let encoded = self.stream.encode(&pipeline.requests)?;
        // A server may stop reading until its replies are read.
        std::thread::scope(|scope| {
            // If this fails, replies are missing, which is reported.
            scope.spawn(move || socket.write_all(&encoded));
            self.receive(pipeline.commands_count).inspect_err(|_| {
                let _already_closed = self.stream.socket().shutdown(Shutdown::Both);
            })
        })
    }

    fn receive(&mut self, count: usize) -> io::Result<Vec<Value>> {
        let (mut replies, mut decoder) = (Vec::with_capacity(count), ReplyDecoder::new(LIMITS));
        let (mut received, mut start, mut chunk) = (Vec::new(), 0, vec![0; READ_BYTES]);
        while replies.len() < count {
            if let Some((reply, length)) =
                decoder.decode(&received[start..]).map_err(io::Error::other)?
            {
                replies.push(reply);
                start += length;
                continue;
            }
            received.drain(..std::mem::take(&mut start));
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(io::Error::other("closed by the server")),
                Ok(length) => received.extend_from_slice(&chunk[..length]),
                // This process was suspended and resumed.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(replies)
    }
}

impl Origin {
    fn connect(&self, database: u32) -> Result<Connection, Failure> {
        let mut connection = Connection::open(&self.endpoint)?;
        if ServerInfo::read(&mut connection)?.run_id() != Some(&self.run_id) {
            return Err(Failure::Interrupted(
                "it was restarted, or is another server now".to_owned(),
            ));
        }
        if database != 0 {
            connection.select(database)?;
        }
        Ok(connection)
    }
}

/// Tries each address of the host.
fn connect(endpoint: &Endpoint) -> io::Result<ClientStream<TcpStream>> {
    let addr = endpoint.to_string();
    if let Some(dial) = &endpoint.dial {
        return ClientStream::open(dial()?, &addr, None);
    }
    let mut result = Err(io::Error::other("the name has no address"));
    for resolved in addr.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT));
    }
    let stream = result?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let mut stream = ClientStream::open(stream, &addr, endpoint.tls.as_ref())?;
    stream.socket().set_read_timeout(Some(REPLY_TIMEOUT))?;
    Ok(stream)
}
