//! The mean latency of concurrent clients, in round trips between nodes.
//!
//! Clients pause for random times. Otherwise they would run in lockstep, and always share one log entry.

use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{iter, thread};

use anyhow::ensure;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_connection::{Client, Pipeline};
use scatterhoard_resp::Value;

use super::{REPLY_TIMEOUT, ROUND_TRIP, check_reply, connect_locally};
use crate::measure::{Setup, next_seed};
use crate::process::join;
use crate::report::{Metric, Sample, Section};
use crate::system::{Kind, System};

const DATABASE: u32 = 1;

const INCREMENT: &[u8] = b"return redis.call('incr', KEYS[1])";

/// Limit of the unanswered commands on a shared connection. Far more than a few round trips need.
const UNANSWERED_MAX: usize = 1000;

#[derive(Clone, Copy)]
enum Work {
    Set,
    Script,
    ScriptOnOneKey,
    SharedConnection,
    Queue,
}

/// Each with its title and its number of clients.
const CASES: [(&str, usize, Work); 6] = [
    ("SET, 1 client", 1, Work::Set),
    ("SET, 12 clients", 12, Work::Set),
    ("script, 12 clients, different keys", 12, Work::Script),
    ("script, 12 clients, one key", 12, Work::ScriptOnOneKey),
    ("GET and SET, 4 shared connections", 4, Work::SharedConnection),
    ("from LPUSH to a worker in BRPOP, 8 queues", 8, Work::Queue),
];

pub(super) fn run(
    setup: &Setup,
    section: &mut Section,
    cluster: &System,
    redis: &System,
) -> anyhow::Result<()> {
    let names = ["database 1, leader", "database 1, follower", "Redis with WAIT 1"];
    for (title, clients_count, work) in CASES {
        let names = match work {
            Work::Set | Work::Script | Work::ScriptOnOneKey => &names[..],
            // WAIT would block the other tasks of a connection, and does not delay a worker.
            Work::SharedConnection | Work::Queue => &names[..2],
        };
        let case = setup.interleave_rows(title.into(), names, |row| {
            let (system, address) = match row {
                0 => (cluster, cluster.leader_of(DATABASE)?),
                1 => (cluster, cluster.follower_of(DATABASE)?),
                _ => (redis, redis.any_key_address()),
            };
            let round = Round { system, address, end: Instant::now() + setup.seconds(4) };
            let latency = round.mean_latency(clients_count, work)?;
            Ok(Sample::from([(Metric::RoundTrips, latency.div_duration_f64(ROUND_TRIP))]))
        });
        section.cases.push(case?.without_ratios());
    }
    Ok(())
}

/// One measurement at one server.
struct Round<'a> {
    system: &'a System,
    address: SocketAddr,
    end: Instant,
}

impl Round<'_> {
    fn mean_latency(&self, clients_count: usize, work: Work) -> anyhow::Result<Duration> {
        let latencies = thread::scope(|scope| {
            let start = |number| scope.spawn(move || self.run_client(number, work));
            let clients: Vec<_> = (0..clients_count).map(start).collect();
            clients.into_iter().map(join).collect::<anyhow::Result<Vec<_>>>()
        });
        let latencies = latencies?.concat();
        ensure!(!latencies.is_empty(), "the round was too short");
        Ok(latencies.iter().sum::<Duration>() / u32::try_from(latencies.len())?)
    }

    fn run_client(&self, number: usize, work: Work) -> anyhow::Result<Vec<Duration>> {
        let key = |name| format!("{name}:{number}").into_bytes();
        match work {
            Work::Set => self.write(&[b"SET", &key("written"), b"1"]),
            Work::Script => self.write(&[b"EVAL", INCREMENT, b"1", &key("counter")]),
            Work::ScriptOnOneKey => self.write(&[b"EVAL", INCREMENT, b"1", b"counter"]),
            Work::SharedConnection => self.share_connection(&key("read"), &key("written")),
            Work::Queue => self.deliver_jobs(&key("queue")),
        }
    }

    fn write(&self, words: &[&[u8]]) -> anyhow::Result<Vec<Duration>> {
        let (mut client, _) = self.connect()?;
        let mut pipeline = Pipeline::of(words);
        if self.system.kind == Kind::Replicated {
            pipeline.push(&[b"WAIT", b"1", b"0"]);
        }
        let measure = |started: Instant| {
            client.exchange(&pipeline)?.iter().try_for_each(check_reply)?;
            Ok(started.elapsed())
        };
        self.arrivals(ROUND_TRIP / 2).map(measure).collect()
    }

    /// Sends commands without waiting for replies, like the tasks of a process that has one connection.
    fn share_connection(&self, read: &[u8], written: &[u8]) -> anyhow::Result<Vec<Duration>> {
        let (mut client, mut stream) = self.connect()?;
        check_reply(&client.call(&[b"SET", read, b"1"])?)?;
        let commands = [Pipeline::of(&[b"GET", read]), Pipeline::of(&[b"SET", written, b"1"])];
        let (sent, unanswered) = mpsc::sync_channel(UNANSWERED_MAX);
        thread::scope(|scope| {
            let sender = scope.spawn(move || {
                for (started, command) in self.arrivals(ROUND_TRIP / 2).zip(commands.iter().cycle())
                {
                    command.write_to(&mut stream)?;
                    sent.send(started)?;
                }
                anyhow::Ok(())
            });
            let measure = |started: Instant| {
                check_reply(&client.receive()?)?;
                Ok(started.elapsed())
            };
            let latencies = unanswered.into_iter().map(measure).collect::<anyhow::Result<_>>()?;
            join(sender).map(|()| latencies)
        })
    }

    fn deliver_jobs(&self, queue: &[u8]) -> anyhow::Result<Vec<Duration>> {
        let (mut producer, mut producer_stream) = self.connect()?;
        let (mut worker, mut worker_stream) = self.connect()?;
        let job = Value::Array(vec![Value::Bulk(queue.into()), Value::Bulk(b"job".into())]);
        let measure = |_| {
            Pipeline::of(&[b"BRPOP", queue, b"0"]).write_to(&mut worker_stream)?;
            // Until the worker is blocked, also through a follower.
            thread::sleep(4 * ROUND_TRIP);
            let started = Instant::now();
            Pipeline::of(&[b"LPUSH", queue, b"job"]).write_to(&mut producer_stream)?;
            let reply = worker.receive()?;
            let latency = started.elapsed();
            ensure!(reply == job, "unexpected reply to BRPOP: {reply:?}");
            check_reply(&producer.receive()?).map(|()| latency)
        };
        self.arrivals(ROUND_TRIP).map(measure).collect()
    }

    /// Yields the current time after each random pause, until the round ends.
    fn arrivals(&self, pause_max: Duration) -> impl Iterator<Item = Instant> {
        let mut rng = StdRng::seed_from_u64(next_seed());
        let pause = move || {
            thread::sleep(pause_max.mul_f64(rng.random()));
            Instant::now()
        };
        iter::repeat_with(pause).take_while(|&now| now < self.end)
    }

    /// Also returns the client's socket, for commands whose replies are received later.
    fn connect(&self) -> anyhow::Result<(Client, TcpStream)> {
        let stream = connect_locally(self.system, self.address)?;
        stream.set_nodelay(true)?;
        let name = self.address.to_string();
        let mut client = Client::new(stream.try_clone()?, &name, None, Some(REPLY_TIMEOUT))?;
        check_reply(&client.call(&[b"SELECT", DATABASE.to_string().as_bytes()])?)?;
        Ok((client, stream))
    }
}
