//! Cutover: the pause that clients see when a busy Redis is replaced, and the loss of acknowledged writes.
//!
//! Every write has a new key, so that a later write cannot hide a lost one, and the import cannot combine any.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use scatterhoard_launch::Process;
use scatterhoard_load::{Connection, LoadError, Session};
use scatterhoard_resp::{Args, Encoder, Protocol, Value};

use crate::measure::Setup;
use crate::process::join;
use crate::report::{Metric, Sample, Section};
use crate::system::SCATTERHOARD;

const WRITES_PER_SECOND: u32 = 10_000;
const CLIENTS_COUNT: u32 = 10;
/// Single requests would take much of the CPU time that the servers share with the clients.
const PIPELINE_COUNT: usize = 10;
const VALUE: [u8; 100] = [b'v'; 100];
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Keys of one `EXISTS`.
const CHECKED_KEYS_COUNT: usize = 1000;

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = format!(
        "{CLIENTS_COUNT} clients write new keys in pipelines of {PIPELINE_COUNT} to a Redis, which is then replaced: \
         by three nodes with `hoard import --follow`, or by its replica with `FAILOVER`. \
         A client whose write is rejected repeats it at the new server \
         when the switch is complete. The time is that of the slowest write from the request for the switch on. All \
         acknowledged writes are read at the end."
    );
    let workload = setup.load(scatterhoard_load::Command::Set).workload;
    let title = format!("{} keys, {WRITES_PER_SECOND} writes/s", workload.keys);
    let mut names = Vec::from_iter(setup.launcher.hoard_tool().is_ok().then_some(SCATTERHOARD));
    names.push("Redis, FAILOVER");
    section.cases.push(setup.interleave_rows(title, &names, |index| {
        let source = setup.launcher.redis_with(&[])?;
        setup.fill(&source, &workload)?;
        let replace = if names[index] == SCATTERHOARD { import } else { fail_over };
        replace(setup, source.nodes[0])
    })?);
    Ok(())
}

fn import(setup: &Setup, old: SocketAddr) -> anyhow::Result<Sample> {
    let cluster = setup.launcher.hoard_cluster()?.context("no hoard binary")?;
    let (new, mut command) = (cluster.any_key_address(), setup.launcher.hoard_tool()?);
    command.args(["import", "--follow", "--from", &old.to_string(), "--to", &new.to_string()]);
    let sample = measure(old, new, |requested| {
        let mut import = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let mut lines = BufReader::new(import.stdout.take().context("no output")?).lines();
        let started = Instant::now();
        while !lines.next().context("the import has failed")??.starts_with("in sync") {
            ensure!(started.elapsed() < WAIT_MAX, "the import does not catch up");
        }
        thread::sleep(setup.seconds(5));
        requested.get_or_init(Instant::now);
        writeln!(import.stdin.as_ref().context("no input")?, "cutover")?;
        ensure!(import.wait().success(), "the cutover has failed");
        Ok(())
    })?;
    let lost = sample[&Metric::LostWrites];
    ensure!(lost == 0.0, "{lost} acknowledged writes were lost");
    Ok(sample)
}

fn fail_over(setup: &Setup, old: SocketAddr) -> anyhow::Result<Sample> {
    let system = setup.launcher.redis_with(&[])?;
    let (mut primary, mut replica) = (connect(old)?, connect(system.nodes[0])?);
    measure(old, system.nodes[0], |requested| {
        let [ip, port] = [old.ip().to_string(), old.port().to_string()];
        replica.call(&[b"REPLICAOF", ip.as_bytes(), port.as_bytes()])?;
        wait_for_info(&mut replica, "master_link_status:up")?;
        thread::sleep(setup.seconds(5));
        requested.get_or_init(Instant::now);
        primary.call(&[b"FAILOVER"])?;
        wait_for_info(&mut replica, "role:master")
    })
}

fn wait_for_info(server: &mut Connection, line: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    while !matches!(server.call(&[b"INFO", b"replication"])?,
        Value::Bulk(info) if String::from_utf8_lossy(&info).contains(line))
    {
        ensure!(started.elapsed() < WAIT_MAX, "the replica does not report {line}");
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn connect(server: SocketAddr) -> Result<Connection, LoadError> {
    Connection::open(server, &Session::default())
}

/// The state that all clients share.
struct Switch {
    old: SocketAddr,
    new: SocketAddr,
    started: Instant,
    requested: OnceLock<Instant>,
    has_succeeded: OnceLock<bool>,
}

/// Writes while `replace` runs, which sets its argument when it requests the switch.
fn measure(
    old: SocketAddr,
    new: SocketAddr,
    replace: impl FnOnce(&OnceLock<Instant>) -> anyhow::Result<()>,
) -> anyhow::Result<Sample> {
    let (requested, has_succeeded) = Default::default();
    let switch = &Switch { old, new, started: Instant::now(), requested, has_succeeded };
    let clients: Vec<_> = thread::scope(|scope| {
        let clients: Vec<_> =
            (0..CLIENTS_COUNT).map(|it| scope.spawn(move || switch.write(it))).collect();
        let result = replace(&switch.requested);
        switch.has_succeeded.get_or_init(|| result.is_ok());
        result.and(clients.into_iter().map(join).collect())
    })?;
    let (mut server, mut count, mut lost, mut worst) = (connect(new)?, 0, 0, Duration::ZERO);
    for (keys, slowest) in clients {
        (count, worst) = (count + keys.len(), worst.max(slowest));
        for keys in keys.chunks(CHECKED_KEYS_COUNT) {
            let mut words = vec![&b"EXISTS"[..]];
            words.extend(keys.iter().map(String::as_bytes));
            let Value::Integer(present) = server.call(&words)? else { bail!("EXISTS has failed") };
            lost += keys.len().abs_diff(present.try_into()?);
        }
    }
    let rate = count as f64 / (*switch.requested.wait() - switch.started).as_secs_f64();
    ensure!(
        rate > 0.95 * f64::from(WRITES_PER_SECOND),
        "the clients reached only {rate:.0} writes/s"
    );
    Ok(Sample::from([
        (Metric::WorstMs, worst.as_secs_f64() * 1e3),
        (Metric::AcknowledgedWrites, count as f64),
        (Metric::LostWrites, lost as f64),
    ]))
}

impl Switch {
    /// Writes until the new server has acknowledged a key. Returns all keys, and the time of the slowest write.
    fn write(&self, client: u32) -> anyhow::Result<(Vec<String>, Duration)> {
        let interval = Duration::from_secs(1) * CLIENTS_COUNT / WRITES_PER_SECOND;
        let (old, mut keys, mut slowest) =
            (TcpStream::connect(self.old)?, Vec::new(), Duration::ZERO);
        old.set_read_timeout(Some(WAIT_MAX))?;
        loop {
            let first = keys.len();
            thread::sleep(
                (interval * (first as u32 + client)).saturating_sub(self.started.elapsed()),
            );
            keys.extend((first..first + PIPELINE_COUNT).map(|it| format!("new:{client}:{it}")));
            let (has_ended, sent) = (self.has_succeeded.get().is_some(), Instant::now());
            let rejected = set_all(&old, &keys[first..])?;
            ensure!(!rejected.is_empty() || !has_ended, "the old server still accepts writes");
            if !rejected.is_empty() && *self.has_succeeded.wait() {
                let left = set_all(&TcpStream::connect(self.new)?, &rejected)?;
                ensure!(left.is_empty(), "the new server rejects writes");
            }
            if self.requested.get().is_some() {
                slowest = slowest.max(sent.elapsed());
            }
            if !rejected.is_empty() {
                return Ok((keys, slowest));
            }
        }
    }
}

/// Writes keys in one pipeline. Returns those that were not acknowledged.
fn set_all(mut server: &TcpStream, keys: &[String]) -> anyhow::Result<Vec<String>> {
    let mut requests = Vec::new();
    for key in keys {
        let words: &[&[u8]] = &[b"SET", key.as_bytes(), &VALUE];
        Encoder::new(&mut requests, Protocol::Resp2).request(Args::from(words));
    }
    server.write_all(&requests)?;
    let mut replies = BufReader::new(server).lines();
    let is_rejected = |_: &&String| !matches!(replies.next(), Some(Ok(line)) if line == "+OK");
    Ok(keys.iter().filter(is_rejected).cloned().collect())
}
