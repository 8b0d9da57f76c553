//! Blocking, pipelined connection to any server with the Redis protocol. It uses RESP2, which all of them have.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::anyhow;
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};
use scatterhoard_url::{Credentials, Url};

use super::failure::{Failure, Retries};
use super::reply::{self, Replies, error_code, temporary_error};
use crate::address::RemoteAddr;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a byte of a reply. Much longer than a failover, after which a node answers with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests up to this size fit into the buffers of a socket, so they can be written before anything is read.
const BUFFERED_BYTES_MAX: usize = 8 << 10;
const READ_BYTES: usize = 64 << 10;
/// Room for the longest string of Redis, and for some of them in one reply.
const LIMITS: ReplyLimits =
    ReplyLimits { bulk_bytes_max: 1 << 30, reply_bytes_max: 2 << 30, ..ReplyLimits::DEFAULT };

/// Commands that are sent together.
#[derive(Default)]
pub(super) struct Pipeline {
    requests: Vec<u8>,
    commands_count: usize,
}

impl Pipeline {
    pub(super) fn of(words: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.push(words);
        pipeline
    }

    pub(super) fn push(&mut self, words: &[&[u8]]) {
        Encoder::new(&mut self.requests, Protocol::Resp2).request(Args::from(words));
        self.commands_count += 1;
    }

    pub(super) fn bytes(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn commands_count(&self) -> usize {
        self.commands_count
    }
}

/// A number as an argument.
pub(super) fn word(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// An authenticated connection. It is unusable after a [`Failure`].
pub(super) struct Connection {
    addr: RemoteAddr,
    stream: TcpStream,
}

impl Connection {
    /// Connects to the server of the URL, with database 0 selected.
    pub(super) fn open(url: &Url) -> Result<Self, Failure> {
        let stream = connect(&url.addr)
            .map_err(|error| Failure::Interrupted(format!("cannot connect to {url}: {error}")))?;
        let mut connection = Self { addr: url.addr.clone(), stream };
        match connection.authenticate(url.credentials.as_ref()) {
            Ok(()) => Ok(connection),
            // No write has been sent.
            Err(Failure::TimedOut(reason) | Failure::Interrupted(reason)) => {
                Err(Failure::Interrupted(format!("{reason}; is it a Redis port without TLS?")))
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// The error of `AUTH` is not shown, because it may repeat the password. Credentials that the server does not need are
    /// no mistake.
    fn authenticate(&mut self, credentials: Option<&Credentials>) -> Result<(), Failure> {
        let has_code = |replies: &[Value], code| matches!(replies, [Value::Error(text)] if error_code(text) == code);
        let mut is_rejected = false;
        if let Some(Credentials { user, password }) = credentials {
            let words = [Some(&b"AUTH"[..]), user.as_deref(), Some(password)];
            let replies =
                self.send(&Pipeline::of(&words.into_iter().flatten().collect::<Vec<_>>()))?;
            is_rejected = has_code(&replies, "WRONGPASS");
        }
        if !is_rejected && !has_code(&self.send(&Pipeline::of(&[b"PING"]))?, "NOAUTH") {
            return Ok(());
        }
        let addr = &self.addr;
        Err(Failure::Fatal(match credentials {
            Some(_) => anyhow!("{addr} rejected the user or the password"),
            None => anyhow!("{addr} needs a password: write redis://:PASSWORD@{addr}"),
        }))
    }

    pub(super) fn select(&mut self, database: u32) -> Result<(), Failure> {
        let reply = reply::success(self.query_one(&[b"SELECT", &word(database)])?);
        let context =
            |error| anyhow!("cannot select database {database} of {}: {error}", self.addr);
        Ok(reply.map(drop).map_err(context)?)
    }

    /// Sends commands that can be repeated, until none of them has a temporary error.
    pub(super) fn query(&mut self, pipeline: &Pipeline) -> Result<Replies, Failure> {
        let mut retries = Retries::default();
        loop {
            let replies = self.send(pipeline)?;
            let Some(error) = temporary_error(&replies) else { return Ok(Replies::new(replies)) };
            retries.wait(&format!("{} replied: {error}", self.addr))?;
        }
    }

    pub(super) fn query_one(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        Ok(self.query(&Pipeline::of(words))?.take())
    }

    /// Sends the commands once, and returns a reply for each.
    pub(super) fn send(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        let mut stream = &self.stream;
        let replies = if pipeline.bytes() <= BUFFERED_BYTES_MAX {
            stream
                .write_all(&pipeline.requests)
                .and_then(|()| self.receive(pipeline.commands_count))
        } else {
            // A server may stop reading until its replies are read.
            std::thread::scope(|scope| {
                // If this fails, replies are missing, which is reported.
                scope.spawn(move || stream.write_all(&pipeline.requests));
                self.receive(pipeline.commands_count).inspect_err(|_| {
                    let _already_closed = self.stream.shutdown(Shutdown::Both);
                })
            })
        };
        replies.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => Failure::TimedOut(format!(
                "no answer from {} for {} s",
                self.addr,
                REPLY_TIMEOUT.as_secs()
            )),
            _ => Failure::Interrupted(format!("the connection to {} failed: {error}", self.addr)),
        })
    }

    fn receive(&self, count: usize) -> io::Result<Vec<Value>> {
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
            match (&self.stream).read(&mut chunk) {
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

/// Tries each address of the host.
fn connect(addr: &RemoteAddr) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the name has no address"));
    for resolved in addr.to_string().to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT));
    }
    let stream = result?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    Ok(stream)
}
