//! Latency of the clients of database 0 while one client runs commands on large collections in database 1.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use scatterhoard_load::{Command, Control, Load, Pacing, StopWhen, Workload};

use crate::measure::{Setup, print_progress};
use crate::process::{CpuPin, join};
use crate::report::{Metric, Sample, Section, format_thousands};
use crate::system::{System, check_outcome};

/// Requests per second of the other clients.
const PROBE_RATE: u32 = 1000;

/// Time after a command in which replicas may still be busy, and memory is freed.
const MARGIN: Duration = Duration::from_secs(2);

/// Valkey answers nobody during a command.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// Number of elements that one request or pipeline adds.
const BATCH_COUNT: u64 = 1000;

/// The measured commands, each with one that restores the keys. `#` stands for 90 % of the elements.
const COMMANDS: [(&str, &str); 8] = [
    ("ZREMRANGEBYSCORE {z}copy -inf (#", "COPY {z} {z}copy REPLACE"),
    ("ZUNIONSTORE {z}copy 2 {z} none{z}", "UNLINK {z}copy"),
    ("RENAME {z}copy live", "COPY {z} {z}copy REPLACE"),
    ("ZPOPMIN live #", "COPY {z} live REPLACE"),
    ("ZRANGE {z} 0 -1 WITHSCORES", "UNLINK live"),
    ("XRANGE stream - +", "PING"),
    ("SORT list", "PING"),
    ("LREM copy 0 0", "COPY list copy REPLACE"),
];

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let count = setup.amount(10_000_000);
    section.note = format!(
        "Worst latency of SET in database 0, at {PROBE_RATE} requests per second in an open loop, while a command runs \
         on {} elements in database 1.",
        format_thousands(count as f64)
    );
    let workload = Workload { keys: 1000, ..setup.load(Command::Set).workload };
    let pacing = Pacing::OpenLoop(PROBE_RATE.try_into()?);
    let probe =
        Load { workload, clients: 8, pipeline: 1, pacing, until: StopWhen::Elapsed(Duration::MAX) };
    let mut add_cases = |title: &str, systems: Vec<System>| {
        systems.iter().try_for_each(|system| fill(system, count))?;
        for (command, preparation) in COMMANDS {
            let command = command.replace('#', &(count / 10 * 9).to_string());
            let round = |system: &System| {
                Client::connect(system)?.call(&[preparation])?;
                measure(system, &probe, &command)
            };
            section.cases.push(setup.interleave(format!("{title}, {command}"), &systems, round)?);
        }
        anyhow::Ok(())
    };
    // Not pinned: a long command needs a second thread.
    let node = setup.launcher.hoard_node(CpuPin::Anywhere, &[])?;
    let valkey = setup.launcher.valkey(CpuPin::Anywhere)?;
    add_cases("one node", node.into_iter().chain([valkey]).collect())?;
    add_cases("three nodes", Vec::from_iter(setup.launcher.hoard_cluster()?))
}

fn fill(system: &System, count: u64) -> anyhow::Result<()> {
    print_progress(&format!("long commands: filling {}", system.name));
    let mut client = Client::connect(system)?;
    client.call(&["CONFIG SET maxmemory 8gb"])?;
    for start in (0..count).step_by(BATCH_COUNT as usize) {
        let each = |words: fn(u64) -> String| (start..start + BATCH_COUNT).map(words);
        let mut lines: Vec<_> = each(|at| format!("XADD stream {} f v", at + 1)).collect();
        lines.push(format!("ZADD {{z}}{}", each(|at| format!(" {at} m{at}")).collect::<String>()));
        lines.push(format!("RPUSH list{}", each(|at| format!(" {}", at % 3)).collect::<String>()));
        client.call(&lines)?;
    }
    Ok(())
}

fn measure(system: &System, probe: &Load, command: &str) -> anyhow::Result<Sample> {
    let (topology, mut client) = (system.topology()?, Client::connect(system)?);
    thread::scope(|scope| {
        let long = scope.spawn(move || {
            // Lowers the priority of this thread only, so that its parsing does not delay the other clients.
            rustix::process::nice(10)?;
            thread::sleep(MARGIN / 10);
            let start = Instant::now();
            client.call(&[command])?;
            let elapsed = start.elapsed();
            thread::sleep(MARGIN);
            anyhow::Ok(elapsed)
        });
        let outcome = scatterhoard_load::run_with_timeout(probe, &topology, STALL_TIMEOUT, |_| {
            if long.is_finished() { Control::Finish } else { Control::Continue }
        });
        Ok(Sample::from([
            (Metric::CommandMs, join(long)?.as_secs_f64() * 1e3),
            (Metric::WorstMs, check_outcome(outcome?)?.max_us / 1e3),
        ]))
    })
}

/// A connection that waits without a timeout, and keeps no replies.
pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(system: &System) -> anyhow::Result<Self> {
        Self::of_database(system, 1)
    }

    pub(super) fn of_database(system: &System, database: u32) -> anyhow::Result<Self> {
        let mut client = Self(BufReader::new(TcpStream::connect(system.any_key_address())?));
        client.call(&[format!("SELECT {database}")]).map(|()| client)
    }

    /// Sends inline commands, and skips their replies. No value may contain a line break.
    pub(super) fn call(&mut self, commands: &[impl AsRef<str>]) -> anyhow::Result<()> {
        let requests: String = commands.iter().flat_map(|it| [it.as_ref(), "\r\n"]).collect();
        self.0.get_mut().write_all(requests.as_bytes())?;
        let (mut values_count, mut line) = (commands.len(), String::new());
        while values_count > 0 {
            line.clear();
            self.0.read_line(&mut line)?;
            match line.trim_end().split_at_checked(1).context("the connection was closed")? {
                ("-", error) => bail!("{:.60}: {error}", commands[0].as_ref()),
                ("*", count) => values_count += count.parse().unwrap_or(0),
                ("$", length) if length != "-1" => drop(self.0.skip_until(b'\n')?),
                _ => {}
            }
            values_count -= 1;
        }
        Ok(())
    }
}
