//! Parts for pipelines that mix commands: their time, and their round trips between nodes.

mod beside_writers;
pub(super) mod client;
mod concurrent;
pub(super) mod families;

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::Context;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use scatterhoard_chaos::net::netem::Netem;
use scatterhoard_chaos::net::switch::Switch;

pub(super) use self::beside_writers::run as beside_writers;
use self::client::{Client, REPLY_TIMEOUT, check_reply, connect};
use crate::measure::Setup;
use crate::process::CpuPin;
use crate::report::{Metric, Sample, Section};
use crate::system::System;

/// Delay in each direction: much longer than the work for a pipeline, and much shorter than a lease.
const DELAY_MS: u32 = 20;

const ROUND_TRIP: Duration = Duration::from_millis(2 * DELAY_MS as u64);

const SET: &str = "SET $key $value";

/// The row of a sharded database without `divide-plain-multi`.
const DEFAULT_ORDER: &str = "three nodes, default order";

/// A pipeline that repeats a group of commands, with the placeholders of [`Client`].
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
    let mut ordered = setup.launcher.hoard_cluster_with(&["--divide-plain-multi", "no"])?;
    let mut redis = setup.launcher.redis_with(&[])?;
    for system in node.iter_mut().chain(&mut cluster).chain(&mut ordered).chain([&mut redis]) {
        client.fill(setup, system)?;
    }
    let rows = [
        ("one node", node.as_ref(), Route::Default),
        ("one node, database 1", node.as_ref(), Route::Leader),
        ("three nodes, database 1, leader", cluster.as_ref(), Route::Leader),
        ("three nodes, independent keys", cluster.as_ref(), Route::Default),
        (DEFAULT_ORDER, ordered.as_ref(), Route::Default),
        ("Redis", Some(&redis), Route::Default),
    ];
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
        // Only independent keys allow it across slots.
        let has_mset = mix.commands.iter().any(|it| it.starts_with("MSET"));
        let rows = rows.into_iter().filter(|(name, ..)| !has_mset || *name != DEFAULT_ORDER);
        let (names, routes): (Vec<_>, Vec<_>) =
            rows.filter_map(|(name, system, route)| Some((name, (system?, route)))).unzip();
        let case = setup.interleave_rows(mix.title.clone(), &names, |row| {
            let (system, route) = routes[row];
            let (address, database) = route.resolve(system)?;
            let mut measure = |mix: &Mix| {
                client.median_us(
                    &mut connect(TcpStream::connect(address)?, database)?,
                    &mix.commands,
                    duration,
                )
            };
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
    delay_nodes(switch);
    let names = ["database 1, leader", "database 1, follower", "sharded"];
    let routes = [Route::Leader, Route::Follower, Route::Default];
    for mix in Mix::all(40) {
        let case = setup.interleave_rows(mix.title.clone(), &names, |row| {
            let (address, database) = routes[row].resolve(&cluster)?;
            let stream = &mut connect(connect_locally(&cluster, address)?, database)?;
            let time_us = client.median_us(stream, &mix.commands, setup.seconds(2))?;
            Ok(Sample::from([(Metric::RoundTrips, time_us / 1e6 / ROUND_TRIP.as_secs_f64())]))
        });
        section.cases.push(case?.without_ratios());
    }
    // Last, because nodes need some seconds to notice that their links are slow.
    concurrent::run(setup, section, &cluster, &redis)
}

/// Gives the links between nodes a [`ROUND_TRIP`].
fn delay_nodes(switch: &Switch) {
    switch.set_netem(|source, target| {
        let delay_ms = if source == 0 || target == 0 { 0 } else { DELAY_MS };
        Netem { delay_ms_min: delay_ms, delay_ms_max: delay_ms, ..Netem::default() }
    });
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
