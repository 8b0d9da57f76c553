//! Requests with the values of a set. The usual load generator repeats one value, which a dictionary would contain.

use std::collections::VecDeque;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scatterhoard_connection::{Client, Pipeline, connect_tcp};
use scatterhoard_load::{Outcome, Tally};
use scatterhoard_resp::Value;

use super::values::{Values, zipf};
use crate::measure::next_seed;

const CLIENTS_COUNT: usize = 50;
const PIPELINE_BYTES: usize = 128 << 10;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(super) enum Access {
    UniformGet,
    ZipfGet,
    /// The keys take turns, so that no value is replaced before it is compressed.
    Set,
}

/// A load on the keys that [`fill`] has written.
pub(super) struct Requests<'v> {
    pub(super) values: &'v Values,
    pub(super) keys_count: usize,
    pub(super) access: Access,
}

impl Requests<'_> {
    /// Keeps one request in flight on each connection. Fails after a wrong reply.
    pub(super) fn run(&self, address: SocketAddr, time: Duration) -> anyhow::Result<Outcome> {
        let (mut rng, mut number) = (StdRng::seed_from_u64(next_seed()), 0);
        let mut send = |socket: &mut TcpStream| {
            number = match self.access {
                Access::UniformGet => rng.random_range(0..self.keys_count),
                Access::ZipfGet => zipf(&mut rng, self.keys_count),
                Access::Set => (number + 1) % self.keys_count,
            };
            let (key, value) = (key(number), self.values.get(number));
            let request = match self.access {
                Access::UniformGet | Access::ZipfGet => Pipeline::of(&[b"GET", &key]),
                Access::Set => Pipeline::of(&[b"SET", &key, value]),
            };
            request.write_to(socket).map(|()| (Instant::now(), value.len()))
        };
        let mut waiting = VecDeque::new();
        for _ in 0..CLIENTS_COUNT {
            let mut socket = connect_tcp(address)?;
            waiting.push_back((send(&mut socket)?, client(socket.try_clone()?)?, socket));
        }
        let (mut tally, end) = (Tally::start(), Instant::now() + time);
        while let Some(((sent, length), mut client, mut socket)) = waiting.pop_front() {
            match client.receive()? {
                Value::Bulk(value) => ensure!(value.len() == length, "GET returned another value"),
                other => check_written(&other)?,
            }
            tally.answered(1, sent.elapsed());
            if sent < end {
                waiting.push_back((send(&mut socket)?, client, socket));
            }
        }
        Ok(tally.outcome())
    }
}

/// Sets the keys with these numbers.
pub(super) fn fill(
    address: SocketAddr,
    values: &Values,
    numbers: Range<usize>,
) -> anyhow::Result<()> {
    let (mut client, mut pipeline) = (client(connect_tcp(address)?)?, Pipeline::default());
    for number in numbers.clone() {
        pipeline.push(&[b"SET", &key(number), values.get(number)]);
        if pipeline.bytes() >= PIPELINE_BYTES || number + 1 == numbers.end {
            client.exchange(&std::mem::take(&mut pipeline))?.iter().try_for_each(check_written)?;
        }
    }
    Ok(())
}

pub(super) fn entries_count(address: SocketAddr) -> anyhow::Result<usize> {
    match client(connect_tcp(address)?)?.call(&[b"DBSIZE"])? {
        Value::Integer(count) => Ok(count.try_into()?),
        other => bail!("unexpected reply to DBSIZE: {other:?}"),
    }
}

fn check_written(reply: &Value) -> anyhow::Result<()> {
    ensure!(matches!(reply, Value::Simple(_)), "unexpected reply: {reply:?}");
    Ok(())
}

fn client(socket: TcpStream) -> anyhow::Result<Client> {
    let name = socket.peer_addr()?.to_string();
    Ok(Client::new(socket, &name, None, Some(REPLY_TIMEOUT))?)
}

fn key(number: usize) -> Vec<u8> {
    format!("key:{number:012}").into_bytes()
}
