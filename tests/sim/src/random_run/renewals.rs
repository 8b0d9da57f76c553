//! The renewals of a random run: several clients extend and read the deadline of one key while it is about to expire.
//!
//! The linearizable history must tolerate the errors of clocks, which are much longer than a round trip. This check depends
//! on no clock: no command shortens the deadline or creates the key again, so its [`Lifetime`] never goes back. That also
//! holds if the key is evicted or flushed.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::resp::Value;
use scatterhoard_chaos::transactions::{Command, Transport};
use scatterhoard_check::failure::Failure::{History, WrongReply};
use tokio::time::sleep;

use super::workload::{Phase, WorkloadState};
use super::{CLIENTS_FIRST, RandomRun};
use crate::transaction_transport::SimTransport;
use crate::{Coverage, Port, Task};

const CLIENTS_COUNT: u64 = 4;

/// Number of requests of each client for one key.
const REQUESTS_COUNT: usize = 4;

/// A few round trips, so that renewals are in flight at the deadline.
const TTL_MS: Range<u64> = 20..70;

/// Pause before a request, so that the requests get different log entries.
const REQUEST_PAUSE_MS: Range<u64> = 0..12;

/// Pause between two keys. Not shorter, because writes are expensive to simulate.
const KEY_PAUSE_MS: Range<u64> = 200..1200;

const SCRIPT_READ: &str = "return(redis.call('PEXPIRETIME',KEYS[1]))";

/// A reply of `PEXPIRETIME`, in the only order in which a key can have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lifetime {
    Until(i64),
    Unlimited,
    Ended,
}

struct RenewalClient {
    transport: SimTransport,
    is_connected: bool,
    rng: StdRng,
}

impl RandomRun {
    /// Starts the clients. The task returns the counts of their events.
    pub(super) fn start_renewals(&mut self, seed: u64) -> Task<Coverage> {
        let client = |number| RenewalClient {
            transport: SimTransport::new(&self.cluster, Port::AnyKey),
            is_connected: false,
            rng: StdRng::seed_from_u64(seed ^ (number << 56)),
        };
        let clients = (1..=CLIENTS_COUNT).map(client).collect();
        self.cluster.spawn(CLIENTS_FIRST, run(clients, self.shared.clone()))
    }
}

async fn run(mut clients: Vec<RenewalClient>, shared: WorkloadState) -> Coverage {
    let mut counts = Coverage::default();
    for number in (0_u64..).take_while(|_| shared.phase.get() != Phase::Stopped) {
        if shared.phase.get() == Phase::Running {
            shared.active_count.set(shared.active_count.get() + 1);
            match race(&mut clients, &format!("renewed:{number}")).await {
                Some(Lifetime::Until(_) | Lifetime::Unlimited) => counts.add("renewals in time"),
                Some(Lifetime::Ended) => counts.add("renewals too late"),
                None => {}
            }
            shared.active_count.set(shared.active_count.get() - 1);
        }
        clients[0].pause(KEY_PAUSE_MS).await;
    }
    counts
}

/// Creates a key, and lets all clients renew it. Returns the last lifetime that one has read.
async fn race(clients: &mut [RenewalClient], key: &str) -> Option<Lifetime> {
    join_all(clients.iter_mut().map(RenewalClient::connect)).await;
    let create = format!("SET {key} v PX {}", clients[0].rng.random_range(TTL_MS));
    clients[0].exchange(&create).await.filter(|replies| *replies == [Value::ok()])?;
    let latest = Cell::new(None);
    join_all(clients.iter_mut().map(|client| client.renew(key, &latest))).await;
    latest.get()
}

impl RenewalClient {
    async fn connect(&mut self) {
        if !self.is_connected || self.rng.random_ratio(1, 10) {
            self.is_connected = self.transport.connect(self.rng.random::<u16>().into()).await;
        }
    }

    /// Sends requests until one fails, and compares each result with the latest one that a client had before.
    async fn renew(&mut self, key: &str, latest: &Cell<Option<Lifetime>>) {
        for _ in 0..REQUESTS_COUNT {
            self.pause(REQUEST_PAUSE_MS).await;
            let (request, reads_count) = self.draw_request(key);
            let mut before = latest.get();
            let Some(replies) = self.exchange(&request).await else { return };
            for reply in &replies[replies.len() - reads_count..] {
                let Some(read) = parse_lifetime(reply) else { return };
                assert!(
                    before <= Some(read),
                    "{History} the lifetime went back from {before:?} to {read:?} at {:?}: {request:?}",
                    self.transport.now()
                );
                before = Some(read);
            }
            latest.set(latest.get().max(before));
        }
    }

    /// Returns the lines of a pipeline, and the number of its last replies that have a lifetime.
    fn draw_request(&mut self, key: &str) -> (String, usize) {
        let ttl_ms = self.rng.random_range(TTL_MS);
        let read = format!("PEXPIRETIME {key}");
        let renew = format!("PEXPIRE {key} {ttl_ms} GT");
        let script_renew = format!("redis.call('PEXPIRE',KEYS[1],{ttl_ms},'GT')");
        match self.rng.random_range(0..32) {
            0 => (format!("PERSIST {key}\n{read}"), 1),
            1..8 => (format!("{renew}\n{read}"), 1),
            8..11 => (format!("MULTI\n{renew}\n{read}\nEXEC\n{read}"), 2),
            11..14 => (format!("EVAL {script_renew};{SCRIPT_READ} 1 {key}\n{read}"), 2),
            14..22 => (format!("EVAL {SCRIPT_READ} 1 {key}\n{read}"), 2),
            _ => (read, 1),
        }
    }

    async fn exchange(&mut self, lines: &str) -> Option<Vec<Value>> {
        if !self.is_connected {
            return None;
        }
        let command = |line: &str| Command::from_iter(line.split(' ').map(str::to_owned));
        let replies = self.transport.exchange(&Vec::from_iter(lines.lines().map(command))).await;
        self.is_connected = replies.is_some();
        replies
    }

    async fn pause(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.rng.random_range(ms))).await;
    }
}

/// Returns `None` if the command has failed because of a fault.
fn parse_lifetime(reply: &Value) -> Option<Lifetime> {
    match reply {
        Value::Integer(-2) => Some(Lifetime::Ended),
        Value::Integer(-1) => Some(Lifetime::Unlimited),
        Value::Integer(deadline) => Some(Lifetime::Until(*deadline)),
        Value::Array(replies) => parse_lifetime(replies.last()?),
        Value::Error(text) if !text.starts_with("ERR") => None,
        _ => panic!("{WrongReply} {reply:?} is not a deadline"),
    }
}
