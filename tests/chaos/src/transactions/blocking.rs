//! The transaction workload on real sockets, with one thread per client.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Waker};
use std::thread;
use std::time::{Duration, Instant};

use super::{Command, TransactionClient, TransactionWorkload, Transport};
use crate::client::{CONNECT_TIMEOUT, TIMEOUT};
use crate::keyspace::Keyspace;
use crate::resp::{Connection, Value, encode_command};

/// Number of clients: more than databases, so that some always conflict.
const CLIENTS_COUNT: u32 = 4;

/// Maximum pause of a client between two rounds in a short run, and approximate total number of rounds in a long
/// run. Their lists, which cannot be evicted, take about one MiB.
const PAUSE_MS_MAX: u64 = 20;
const ROUNDS_COUNT_MAX: u64 = 100_000;

/// Runs clients on these any-key ports until `stop` is set, after about `duration`. The cluster must be healthy
/// by then. Reads all lists, and returns the workload, in whose history `begun` is time zero.
pub(crate) fn run(
    seed: u64,
    addrs: &[SocketAddr],
    keyspace: Keyspace,
    begun: Instant,
    duration: Duration,
    stop: &AtomicBool,
) -> TransactionWorkload {
    let workload = TransactionWorkload::new(seed, [Duration::ZERO, begun.elapsed() + duration / 3]);
    let workload = match keyspace {
        Keyspace::Sharded => workload,
        Keyspace::Unsharded => workload.with_unsharded_database_0(),
    };
    let client = |number| {
        TransactionClient::new(&workload, number, TcpTransport { addrs, begun, connection: None })
    };
    let pause_ms = u64::from(CLIENTS_COUNT) * duration.as_secs() * 1000 / ROUNDS_COUNT_MAX;
    thread::scope(|scope| {
        for number in 0..CLIENTS_COUNT {
            scope.spawn(move || {
                let mut client = client(number);
                while !stop.load(Relaxed) {
                    complete(client.run_round());
                    complete(client.pause(PAUSE_MS_MAX.max(2 * pause_ms)));
                }
            });
        }
    });
    complete(client(CLIENTS_COUNT).read_all());
    workload
}

/// Runs a future of a client without a runtime.
fn complete(future: impl Future<Output = ()>) {
    let poll = pin!(future).poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll.is_ready(), "the transport blocks, and never yields");
}

struct TcpTransport<'a> {
    addrs: &'a [SocketAddr],
    begun: Instant,
    connection: Option<Connection>,
}

impl Transport for TcpTransport<'_> {
    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        thread::sleep(time);
    }

    async fn connect(&mut self, node: usize) -> bool {
        let addr = self.addrs[node % self.addrs.len()];
        self.connection = Connection::open_with_timeouts(addr, CONNECT_TIMEOUT, TIMEOUT).ok();
        self.connection.is_some()
    }

    async fn exchange(&mut self, commands: &[Command]) -> Option<Vec<Value>> {
        let encode = |words: &Command| {
            encode_command(&words.iter().map(String::as_bytes).collect::<Vec<_>>())
        };
        let connection = self.connection.as_mut()?;
        connection.send_raw(&commands.iter().flat_map(encode).collect::<Vec<_>>()).ok()?;
        commands.iter().map(|_| connection.receive().ok()).collect()
    }
}
