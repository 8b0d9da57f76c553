//! The clients of the part `sql`. The usual generator cannot number the requests of each sender.

use std::cell::RefCell;
use std::io::{self, BufRead, Write};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use scatterhoard_connection::Pipeline;
use scatterhoard_launch::Process;
use scatterhoard_load::{Outcome, Tally};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::measure::next_seed;
use crate::system::System;

pub(super) const CLIENTS_COUNT: usize = 64;
pub(super) const HOT_ROWS_COUNT: u64 = 10;

/// The command that adds a like.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Like {
    WriteWithId,
    Write,
    Hash,
}

impl Like {
    fn encode(self, sender: u64, number: u64) -> Vec<u8> {
        let id = 1 + (sender + number) % HOT_ROWS_COUNT;
        let text = match self {
            Self::WriteWithId => {
                format!(r#"HOARD.WRITE default hot {{"id":{id}}} ID {sender} {number} ADD likes 1"#)
            }
            Self::Write => format!(r#"HOARD.WRITE default hot {{"id":{id}}} ADD likes 1"#),
            Self::Hash => format!("HINCRBY hot:{id} likes 1"),
        };
        Pipeline::of(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>()).into_requests()
    }
}

/// Each client has its own connection, and one request in flight.
pub(super) fn send_likes(cluster: &System, like: Like, time: Duration) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let servers = cluster.servers.iter().cycle().take(CLIENTS_COUNT);
    let streams = try_join_all(servers.map(|it| TcpStream::connect(it.ports.any_key())));
    let streams = runtime.block_on(streams)?;
    let tally = &RefCell::new(Tally::start());
    let end = Instant::now() + time;
    let clients = streams.into_iter().map(BufReader::new).map(|mut stream| async move {
        let sender = next_seed();
        for number in (0..).take_while(|_| Instant::now() < end) {
            let sent = Instant::now();
            stream.write_all(&like.encode(sender, number)).await?;
            let mut reply = String::new();
            stream.read_line(&mut reply).await?;
            ensure!(reply.starts_with(['+', ':']), "unexpected reply: {reply:?}");
            tally.borrow_mut().answered(1, sent.elapsed());
        }
        Ok(())
    });
    runtime.block_on(try_join_all(clients))?;
    Ok(tally.borrow().outcome())
}

/// Updates random rows for at least a second, and returns the commits per second. `sync` is `synchronous_commit`.
pub(super) fn pgbench(
    url: &str,
    table: &str,
    rows_count: u64,
    clients_count: usize,
    sync: &str,
    time: Duration,
) -> anyhow::Result<f64> {
    let mut script = tempfile::NamedTempFile::new()?;
    writeln!(script, "\\set id random(1, {rows_count})")?;
    writeln!(script, "UPDATE {table} SET likes = likes + 1 WHERE id = :id")?;
    let mut command = Command::new("pgbench");
    command.env("PGOPTIONS", format!("-c synchronous_commit={sync}"));
    command.args(["--no-vacuum", "--protocol=prepared", "--file"]).arg(script.path());
    command.arg(format!("--client={clients_count}"));
    // This time includes the connections, but the rate does not.
    command.arg(format!("--time={}", time.as_secs().max(1) + clients_count as u64 / 32));
    let output = command.arg(url).output().context("starting pgbench")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let rate = text.rsplit_once("tps = ").and_then(|(_, rest)| rest.split(' ').next());
    Ok(rate.with_context(|| format!("pgbench reports no rate: {text}"))?.parse()?)
}

/// A connection to PostgreSQL. Its commits do not wait for the disk, so that it can keep a rate.
pub(super) struct Psql {
    process: Process,
    lines: io::Lines<io::BufReader<ChildStdout>>,
}

impl Psql {
    pub(super) fn open(url: &str) -> anyhow::Result<Self> {
        let mut command = Command::new("psql");
        command.env("PGOPTIONS", "-c synchronous_commit=off");
        command.args(["-XAqt", "--set=ON_ERROR_STOP=1", url]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::spawn(&mut command).context("starting psql")?;
        let lines = io::BufReader::new(process.stdout.take().expect("it is piped")).lines();
        Ok(Self { process, lines })
    }

    /// Runs a query that returns one row.
    pub(super) fn select(&mut self, sql: &str) -> anyhow::Result<String> {
        writeln!(self.process.stdin.as_mut().expect("it is piped"), "{sql};")?;
        Ok(self.lines.next().with_context(|| format!("psql has failed: {sql}"))??)
    }

    pub(super) fn execute(&mut self, sql: &str) -> anyhow::Result<()> {
        self.select(&format!("{sql}; \\echo done")).map(drop)
    }
}
