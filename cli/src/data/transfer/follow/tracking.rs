//! Receives the names of changed keys with `CLIENT TRACKING … BCAST`, where `PSYNC` cannot be used.
//!
//! Invalidations name no database. None is sent for `SWAPDB`, or for changes of the groups of a stream: the caller counts
//! the former, and copies all streams again at the cutover.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, bail};
use scatterhoard_resp::{ReplyDecoder, Value};
use scatterhoard_tls::ClientStream;

use super::changes::Changes;
use super::feed::Inbox;
use super::replication::send;
use crate::data::transfer::connection::{Connection, LIMITS, READ_BYTES};
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::reply;
use crate::data::transfer::source::Slots;
use crate::output::progress::pause;

/// After this many, the invalidations of all earlier writes have arrived. One may be under way, and the server broadcasts
/// only at the end of the turn in which it answers the next one.
pub(super) const BARRIER_ROUND_TRIPS: u64 = 3;
const PING_INTERVAL: Duration = Duration::from_millis(3);

pub(super) struct Tracking {
    stream: ClientStream<TcpStream>,
    received: Vec<u8>,
    /// The bytes before this position have been decoded.
    start: usize,
    chunk: Vec<u8>,
}

impl Tracking {
    /// `psync_error` is the reason why tracking is needed.
    pub(super) fn start(endpoint: &Endpoint, psync_error: &str) -> Result<Self, Failure> {
        let stream = Connection::open(endpoint)?.into_stream();
        let mut tracking =
            Self { stream, received: Vec::new(), start: 0, chunk: vec![0; READ_BYTES] };
        let commands: [&[&[u8]]; 2] =
            [&[b"HELLO", b"3"], &[b"CLIENT", b"TRACKING", b"ON", b"BCAST"]];
        for words in commands {
            let reply = tracking.call(words, drop).map_err(|error| {
                Failure::Interrupted(format!("the connection to {endpoint} failed: {error}"))
            })?;
            reply::success(reply).with_context(|| {
                format!("--follow needs PSYNC ({psync_error}) or CLIENT TRACKING at {endpoint}")
            })?;
        }
        Ok(tracking)
    }

    /// Receives invalidations until the connection fails.
    pub(super) fn run(mut self, inbox: &Inbox) -> anyhow::Error {
        let mut count = 0;
        loop {
            let on_push = |push| inbox.advance(count, |changes| record(push, changes));
            if let Err(error) = self.call(&[b"PING"], on_push).and_then(|_| Ok(inbox.check_open()?))
            {
                return error;
            }
            count += 1;
            inbox.advance(count, |_| {});
            pause(PING_INTERVAL);
        }
    }

    fn call(&mut self, words: &[&[u8]], on_push: impl Fn(Vec<Value>)) -> anyhow::Result<Value> {
        send(&mut self.stream, words)?;
        let mut decoder = ReplyDecoder::new(LIMITS);
        loop {
            while let Some((value, length)) = decoder.decode(&self.received[self.start..])? {
                self.start += length;
                match value {
                    Value::Push(push) => on_push(push),
                    reply => return Ok(reply),
                }
            }
            self.received.drain(..std::mem::take(&mut self.start));
            match self.stream.read(&mut self.chunk) {
                Ok(0) => bail!("closed by the server"),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                length => self.received.extend_from_slice(&self.chunk[..length?]),
            }
        }
    }
}

fn record(mut push: Vec<Value>, changes: &mut Changes) {
    match push.pop().map(reply::strings) {
        Some(Ok(keys)) => keys.into_iter().for_each(|key| changes.add_key(None, key)),
        // A flush.
        _ => changes.add_slots(None, &Slots::all()),
    }
}
