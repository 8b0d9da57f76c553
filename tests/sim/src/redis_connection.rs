//! Connection to a Redis port inside the simulation. Asynchronous, in RESP2 or RESP3.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use turmoil::net::TcpStream;

/// A connection. After an error or a cancelled [`Self::exchange`] it must not be used any more.
pub(super) struct RedisConnection {
    stream: TcpStream,
    received: Vec<u8>,
    decoder: ReplyDecoder,
    pushed: VecDeque<Vec<Value>>,
}

impl RedisConnection {
    pub(super) async fn open(to: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            stream: TcpStream::connect(to).await?,
            received: Vec::new(),
            decoder: ReplyDecoder::new(ReplyLimits::DEFAULT),
            pushed: VecDeque::new(),
        })
    }

    /// Sends `count` encoded commands as one batch, and returns their replies. Stores the push messages that
    /// arrive before the last reply.
    pub(super) async fn exchange(
        &mut self,
        commands: &[u8],
        count: usize,
    ) -> io::Result<Vec<Value>> {
        self.stream.write_all(commands).await?;
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            match self.receive().await? {
                Value::Push(message) => self.pushed.push_back(message),
                reply => replies.push(reply),
            }
        }
        Ok(replies)
    }

    /// Sends commands as a [late reader](super::late_reader::send).
    pub(super) async fn send_unread(
        &mut self,
        commands: &[u8],
        free_bytes: usize,
    ) -> io::Result<bool> {
        super::late_reader::send(&mut self.stream, commands, free_bytes).await
    }

    /// Removes and returns the stored push messages.
    pub(super) fn pushed(&mut self) -> impl Iterator<Item = Vec<Value>> {
        self.pushed.drain(..)
    }

    /// Returns the next push message, stored or not, or line of `MONITOR`. May be cancelled.
    ///
    /// # Errors
    /// The connection was closed, or something else arrives.
    pub(super) async fn receive_push(&mut self) -> io::Result<Vec<Value>> {
        if let Some(message) = self.pushed.pop_front() {
            return Ok(message);
        }
        match self.receive().await? {
            Value::Push(message) => Ok(message),
            line @ Value::Simple(_) => Ok(vec![line]),
            other => Err(io::Error::other(format!("expected a push message, not {other:?}"))),
        }
    }

    async fn receive(&mut self) -> io::Result<Value> {
        loop {
            let decoded = self.decoder.decode(&self.received).map_err(io::Error::other)?;
            if let Some((value, length)) = decoded {
                self.received.drain(..length);
                return Ok(value);
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Encodes a command.
pub(super) fn encode_command(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
    let mut command = Vec::new();
    Encoder::new(&mut command, Protocol::Resp2).request(Args::from(&words));
    command
}
