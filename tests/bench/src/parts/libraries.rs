//! The part for libraries of Node.js, whose concurrent tasks share a connection and so form mixed pipelines.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use anyhow::Context;
use scatterhoard_launch::Process;
use scatterhoard_load::{Connection, Session};

use crate::measure::Setup;
use crate::report::{Metric, Sample, Section};

/// Relative to the root of the repository, which is the working directory of `scripts/bench`.
const PROGRAM: &str = "tests/libraries/node/rates.js";

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "Requests or jobs per second of one Node.js process. Three nodes with an unsharded database 0, and \
                    Redis with two asynchronous replicas. All processes share all CPUs.".into();
    let mut cluster = setup.launcher.hoard_cluster_with(&["--any-key-database-0", "unsharded"])?;
    if let Some(cluster) = &mut cluster {
        // The first write creates the database.
        let mut connection = Connection::open(cluster.any_key_address(), &Session::default())?;
        connection.call(&[b"SET", b"ready", b"yes"])?;
        cluster.wait_until_ready()?;
    }
    let redis = setup.launcher.replicated_redis()?;
    let names = if cluster.is_some() { &["leader", "follower", "Redis"][..] } else { &["Redis"] };
    for library in ["connect-redis", "ioredis", "rate-limiter-flexible", "BullMQ"] {
        let mut command = Command::new("node");
        command.args([PROGRAM, library]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::spawn(&mut command).context("starting node")?;
        let mut input = process.stdin.take().expect("it is piped");
        let mut output = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let mut measure = |row: usize| {
            let address = match (&cluster, row) {
                (Some(cluster), 0) => cluster.leader_of(0)?,
                (Some(cluster), 1) => cluster.follower_of(0)?,
                _ => redis.any_key_address(),
            };
            writeln!(input, "redis://{address} {}", setup.seconds(5).as_secs_f64())?;
            let rate = output.next().with_context(|| format!("{PROGRAM} failed"))??;
            Ok(Sample::from([(Metric::RequestsPerSecond, rate.parse()?)]))
        };
        // Not counted: Node.js compiles the library meanwhile.
        (0..names.len()).try_for_each(|row| measure(row).map(drop))?;
        let case = setup.interleave_rows(library.into(), names, measure)?;
        section.cases.push(case.relative_to_redis(Metric::RequestsPerSecond));
    }
    Ok(())
}
