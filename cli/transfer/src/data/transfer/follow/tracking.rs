//! Receives the names of changed keys with `CLIENT TRACKING … BCAST`, where `PSYNC` cannot be used.
//!
//! Invalidations name no database. None is sent for `SWAPDB`, or for changes of the groups of a stream: the caller counts
//! the former, and copies all streams again at the cutover.

use std::time::Duration;

use anyhow::Context as _;
use scatterhoard_connection::Client;
use scatterhoard_resp::Value;

use super::changes::Changes;
use super::feed::Inbox;
use crate::data::transfer::connection::Connection;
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
    client: Client,
}

impl Tracking {
    /// `psync_error` is the reason why tracking is needed.
    pub(super) fn start(endpoint: &Endpoint, psync_error: &str) -> Result<Self, Failure> {
        let mut tracking = Self { client: Connection::open(endpoint)?.into_client() };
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
        let mut reply = self.client.call(words)?;
        while let Value::Push(push) = reply {
            on_push(push);
            reply = self.client.receive()?;
        }
        Ok(reply)
    }
}

fn record(mut push: Vec<Value>, changes: &mut Changes) {
    match push.pop().map(reply::strings) {
        Some(Ok(keys)) => keys.into_iter().for_each(|key| changes.add_key(None, key)),
        // A flush.
        _ => changes.add_slots(None, &Slots::all()),
    }
}
