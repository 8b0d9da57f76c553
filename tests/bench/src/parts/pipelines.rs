//! Parts for pipelines that mix commands: their time, and their round trips between nodes.

mod concurrent;

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use scatterhoard_chaos::net::netem::Netem;
use scatterhoard_load::{Command, Keys, Workload};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};

use crate::measure::Setup;
use crate::process::CpuPin;
use crate::report::{Metric, Sample, Section, median};
use crate::system::System;

const KEYS_COUNT: u64 = 20_000;

/// Delay in each direction: much longer than the work for a pipeline, and much shorter than a lease.
const DELAY_MS: u32 = 20;

const ROUND_TRIP: Duration = Duration::from_millis(2 * DELAY_MS as u64);

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

const SET: &str = "SET $key $value";

/// A pipeline that repeats a group of commands. `$key` and `$counter` stand for a random key with a string or a
/// number, `$same` for the previous key, and `$value` for a string.
struct Mix {
    title: String,
    commands: Vec<String>,
}

impl Mix {
    fn new(count: usize, name: &str, group: &[&str]) -> Self {
        let commands = group.repeat(count).into_iter().map(String::from).collect();
        Self { title: format!("{count} × {name}"), commands }
    }

    /// All mixes. Those without `MGET` have this number of commands.
    fn all(count: usize) -> [Self; 9] {
        let mget = |keys_count| format!("MGET{}", " $key".repeat(keys_count));
        let mostly_reads = [&["GET $key"; 9][..], &[SET]].concat();
        let script = "EVAL return(redis.call('incr',KEYS[1])) 1 $counter";
        let transaction = ["MULTI", "INCR $counter", "EXPIRE $same 3600", "EXEC"];
        [
            Self::new(count, "GET", &["GET $key"]),
            Self::new(count, "SET", &[SET]),
            Self::new(count / 10, "(9 GET, SET)", &mostly_reads),
            Self::new(count / 2, "(GET, EXPIRE)", &["GET $key", "EXPIRE $same 3600"]),
            Self::new(count / 2, "(SET, PUBLISH)", &[SET, "PUBLISH changes $same"]),
            Self::new(count / 2, "(EVAL, GET)", &[script, "GET $key"]),
            Self::new(count / 4, "(MULTI, INCR, EXPIRE, EXEC)", &transaction),
            Self::new(1, "MGET of 100", &[&mget(100)]),
            Self::new(20, "MGET of 5", &[&mget(5)]),
        ]
    }
}

/// Sends one pipeline at a time, each with new keys.
struct Client {
    workload: Workload,
    keys: Keys,
    value: Vec<u8>,
}

impl Client {
    fn new(setup: &Setup) -> Self {
        let workload = Workload { keys: KEYS_COUNT, ..setup.load(Command::Set).workload };
        Self { keys: Keys::new(&workload), value: workload.value(), workload }
    }

    /// Writes all keys to the databases 0 and 1.
    fn fill(&self, setup: &Setup, system: &mut System) -> anyhow::Result<()> {
        for database in [1, 0] {
            system.database = database;
            setup.fill(system, &self.workload)?;
        }
        system.wait_until_ready()
    }

    /// Returns the median time of the pipelines that start within `duration`, in microseconds.
    fn median_us(
        &mut self,
        mut stream: TcpStream,
        database: u32,
        mix: &Mix,
        duration: Duration,
    ) -> anyhow::Result<f64> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        self.send(&mut stream, &[format!("SELECT {database}")])?;
        let (started, mut times_us) = (Instant::now(), Vec::new());
        while times_us.is_empty() || started.elapsed() < duration {
            times_us.push(self.send(&mut stream, &mix.commands)?.as_secs_f64() * 1e6);
        }
        Ok(median(times_us))
    }

    /// Returns the time from the write until the last byte of the replies. It excludes the encoding and the last
    /// decoding, which would bring all ratios closer to 1.
    fn send(&mut self, stream: &mut TcpStream, commands: &[String]) -> anyhow::Result<Duration> {
        let request = self.encode(commands);
        let mut decoder = ReplyDecoder::new(ReplyLimits::DEFAULT);
        let (mut received, mut chunk) = (Vec::new(), [0; 1 << 14]);
        let (mut decoded_bytes, mut elapsed) = (0, Duration::ZERO);
        let started = Instant::now();
        stream.write_all(&request)?;
        for command in commands {
            let (reply, length) = loop {
                if let Some(decoded) = decoder.decode(&received[decoded_bytes..])? {
                    break decoded;
                }
                let length = stream.read(&mut chunk)?;
                elapsed = started.elapsed();
                ensure!(length > 0, "the server closed the connection");
                received.extend_from_slice(&chunk[..length]);
            };
            decoded_bytes += length;
            check_reply(&reply).with_context(|| command.clone())?;
        }
        Ok(elapsed)
    }

    fn encode(&mut self, commands: &[String]) -> Vec<u8> {
        let (mut request, mut key) = (Vec::new(), Vec::new());
        for command in commands {
            let expand = |word: &str| {
                match word {
                    "$key" => key = self.workload.key(self.keys.next_key()),
                    "$counter" => {
                        key = [&b"counter:"[..], &self.workload.key(self.keys.next_key())].concat();
                    }
                    "$same" => {}
                    "$value" => return self.value.clone(),
                    _ => return word.into(),
                }
                key.clone()
            };
            let words: Vec<_> = command.split(' ').map(expand).collect();
            let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
            Encoder::new(&mut request, Protocol::Resp2).request(Args::from(&words[..]));
        }
        request
    }
}

/// Rejects a reply whose command did not do the intended work.
fn check_reply(reply: &Value) -> anyhow::Result<()> {
    match reply {
        Value::Error(error) => bail!("error reply: {error}"),
        Value::Null => bail!("a key was missing, or a transaction was aborted"),
        Value::Array(elements) => elements.iter().try_for_each(check_reply),
        _ => Ok(()),
    }
}

/// The database and the node to which a client connects.
#[derive(Clone, Copy)]
enum Route {
    /// Database 0, at the first node.
    Default,
    /// Database 1, at its leader.
    Leader,
    /// Database 1, at another node.
    Follower,
}

impl Route {
    fn resolve(self, system: &System) -> anyhow::Result<(SocketAddr, u32)> {
        Ok(match self {
            Self::Default => (system.any_key_address(), 0),
            Self::Leader => (system.leader_of(1)?, 1),
            Self::Follower => (system.follower_of(1)?, 1),
        })
    }
}

pub(super) fn times(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "Time of a pipeline on one connection to an any-key port, with 20,000 keys. 100 SET are measured on \
                    the same route directly afterwards. All processes share all CPUs.".into();
    let mut client = Client::new(setup);
    let mut node = setup.launcher.hoard_node(CpuPin::Anywhere, &[])?;
    let mut cluster = setup.launcher.hoard_cluster()?;
    let mut redis = setup.launcher.redis_with(&[])?;
    for system in node.iter_mut().chain(&mut cluster).chain([&mut redis]) {
        client.fill(setup, system)?;
    }
    let rows = [
        ("one node", node.as_ref(), Route::Default),
        ("one node, database 1", node.as_ref(), Route::Leader),
        ("three nodes, database 1, leader", cluster.as_ref(), Route::Leader),
        ("three nodes, sharded", cluster.as_ref(), Route::Default),
        ("Redis", Some(&redis), Route::Default),
    ];
    let (names, routes): (Vec<_>, Vec<_>) =
        rows.into_iter().filter_map(|(name, system, route)| Some((name, (system?, route)))).unzip();
    let (only_set, duration) = (Mix::new(100, "SET", &[SET]), setup.seconds(1) / 2);
    // The first mix finds hardly any of its keys after a few pipelines.
    let deletions = [
        Mix::new(20, "DEL of 3", &["DEL $counter $counter $counter"]),
        Mix::new(
            20,
            "(MSET of 3, DEL of 3)",
            &["MSET $counter 1 $counter 1 $counter 1", "DEL $same $counter $counter"],
        ),
    ];
    for mix in Mix::all(100).into_iter().chain(deletions) {
        let case = setup.interleave_rows(mix.title.clone(), &names, |row| {
            let (system, route) = routes[row];
            let (address, database) = route.resolve(system)?;
            let mut measure =
                |mix| client.median_us(TcpStream::connect(address)?, database, mix, duration);
            let time_us = measure(&mix)?;
            let relative = time_us / measure(&only_set)?;
            Ok(Sample::from([(Metric::P50Us, time_us), (Metric::RelativeToSet, relative)]))
        });
        section.cases.push(case?.relative_to_redis(Metric::P50Us));
    }
    Ok(())
}

pub(super) fn round_trips(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = format!(
        "Three nodes with 20,000 keys, and {ROUND_TRIP:?} for a round trip between two of them. Times are divided by \
         that: the median of a pipeline on one connection, then the mean of single commands from clients with random \
         pauses. Clients use an any-key port, on the loopback of its node. Redis has two replicas on the same links."
    );
    let (switch, namespaces) = setup.connect_namespaces()?;
    let Some(mut cluster) = setup.launcher.hoard_in(&namespaces)? else { return Ok(()) };
    let mut client = Client::new(setup);
    client.fill(setup, &mut cluster)?;
    let redis = setup.launcher.redis_in(&namespaces)?;
    switch.set_netem(|source, target| {
        let delay_ms = if source == 0 || target == 0 { 0 } else { DELAY_MS };
        Netem { delay_ms_min: delay_ms, delay_ms_max: delay_ms, ..Netem::default() }
    });
    let names = ["database 1, leader", "database 1, follower", "sharded"];
    let routes = [Route::Leader, Route::Follower, Route::Default];
    for mix in Mix::all(40) {
        let case = setup.interleave_rows(mix.title.clone(), &names, |row| {
            let (address, database) = routes[row].resolve(&cluster)?;
            let stream = connect_locally(&cluster, address)?;
            let time_us = client.median_us(stream, database, &mix, setup.seconds(2))?;
            Ok(Sample::from([(Metric::RoundTrips, time_us / 1e6 / ROUND_TRIP.as_secs_f64())]))
        });
        section.cases.push(case?.without_ratios());
    }
    // Last, because nodes need some seconds to notice that their links are slow.
    concurrent::run(setup, section, &cluster, &redis)
}

/// Connects from the network namespace of the node. The switch would divide a pipeline into small packets, and the
/// node would sometimes begin a round for the first one alone.
fn connect_locally(cluster: &System, address: SocketAddr) -> anyhow::Result<TcpStream> {
    let server = cluster.servers.iter().find(|server| server.ports.listen().ip() == address.ip());
    let pid = server.context("unknown node")?.process()?.id();
    let namespace = File::open(format!("/proc/{pid}/ns/net"))?;
    // Only this short-lived thread changes its namespace.
    CpuPin::Anywhere.run(|| {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(TcpStream::connect(address)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_inside_a_reply_is_rejected() {
        let reply = |last| Value::Array(vec![Value::Integer(1), last]);
        assert!(check_reply(&reply(Value::Integer(1))).is_ok());
        assert!(check_reply(&reply(Value::Null)).is_err());
        assert!(check_reply(&reply(Value::Error("ERR".into()))).is_err());
    }
}
