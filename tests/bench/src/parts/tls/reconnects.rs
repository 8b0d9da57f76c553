//! Thousands of clients that reconnect at once, and the elections that their handshakes cause.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use scatterhoard_load::{Command, Control, Load, Pacing, StopWhen};
use scatterhoard_tls::ClientTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::measure::{Setup, print_progress};
use crate::process::join;
use crate::report::{Case, Metric, Row, Sample, format_thousands};
use crate::system::{System, check_outcome};

const CLIENTS_COUNT: u64 = 5000;

/// A round takes several seconds.
const ROUNDS_COUNT_MAX: u32 = 3;
/// No round starts after this time.
const LAST_START: Duration = Duration::from_secs(20);
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);

/// Pause of a client after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Open files besides the connections.
const SPARE_FILES_COUNT: u64 = 1000;

/// Writes per second of the client that stays connected.
const WRITE_RATE: NonZeroU32 = NonZeroU32::new(100).unwrap();

#[derive(Default)]
struct Rounds {
    longest: Duration,
    failures_count: u32,
}

pub(super) fn measure(setup: &Setup, cluster: &System, tls: &ClientTls) -> anyhow::Result<Case> {
    let clients_count = setup.amount(CLIENTS_COUNT);
    let targets = cluster.nodes.repeat(clients_count.try_into()?);
    let files_count = targets.len() as u64 + SPARE_FILES_COUNT;
    ensure!(
        rlimit::increase_nofile_limit(files_count)? >= files_count,
        "reconnects need {files_count} open files: raise ulimit -Hn"
    );
    let title = format!("{} clients reconnect", format_thousands(clients_count as f64));
    print_progress(&title);
    let rounds_count = setup.rounds.min(ROUNDS_COUNT_MAX);
    let writes = Load {
        clients: 1,
        pacing: Pacing::OpenLoop(WRITE_RATE),
        until: StopWhen::Elapsed(LAST_START + ROUND_TIMEOUT),
        ..super::load(setup, Command::Set)
    };
    let topology = cluster.topology()?.with_tls(Some(tls.clone()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let terms_before = sum_of_terms(&cluster.metrics()?)?;
    let (outcome, rounds) = thread::scope(|scope| {
        let mut clients = None;
        let outcome = scatterhoard_load::run(&writes, &topology, |_| {
            // They start when the writer is connected.
            let clients = clients.get_or_insert_with(|| {
                scope.spawn(|| runtime.block_on(run_rounds(&targets, tls, rounds_count)))
            });
            if clients.is_finished() { Control::Finish } else { Control::Continue }
        });
        anyhow::Ok((check_outcome(outcome?)?, join(clients.context("no client has started")?)?))
    })?;
    let sample = Sample::from([
        (Metric::WorstMs, outcome.max_us / 1e3),
        (Metric::ReconnectMs, rounds.longest.as_secs_f64() * 1e3),
        (Metric::FailedAttempts, rounds.failures_count.into()),
        (Metric::Elections, sum_of_terms(&cluster.metrics()?)? - terms_before),
    ]);
    Ok(Case::new(title, vec![Row::new(&cluster.name, vec![sample])]))
}

/// Each round opens all connections, and then closes them.
async fn run_rounds(targets: &[SocketAddr], tls: &ClientTls, count: u32) -> anyhow::Result<Rounds> {
    let mut rounds = Rounds::default();
    let first_start = Instant::now();
    for _ in (0..count).take_while(|_| first_start.elapsed() < LAST_START) {
        let start = Instant::now();
        let clients: JoinSet<_> =
            targets.iter().map(|&node| connect(node, tls.clone(), start + ROUND_TIMEOUT)).collect();
        let connections = clients.join_all().await;
        rounds.longest = rounds.longest.max(start.elapsed());
        for connection in connections {
            let (_closed, failures_count) = connection.context("a client could not connect")?;
            rounds.failures_count += failures_count;
        }
    }
    Ok(rounds)
}

/// Returns a connection that has answered, and the number of failed attempts.
async fn connect(
    node: SocketAddr,
    tls: ClientTls,
    deadline: Instant,
) -> anyhow::Result<(TlsStream<TcpStream>, u32)> {
    let mut failures_count = 0;
    loop {
        match tokio::time::timeout_at(deadline.into(), attempt(node, &tls)).await? {
            Ok(stream) => return Ok((stream, failures_count)),
            Err(error) if Instant::now() + RETRY_PAUSE > deadline => return Err(error),
            Err(_) => failures_count += 1,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn attempt(node: SocketAddr, tls: &ClientTls) -> anyhow::Result<TlsStream<TcpStream>> {
    const PONG: &[u8] = b"+PONG\r\n";
    let socket = TcpStream::connect(node).await?;
    socket.set_nodelay(true)?;
    // Closed connections must not keep their ports.
    socket.set_zero_linger()?;
    let mut stream = TlsConnector::from(tls.config()).connect(node.ip().into(), socket).await?;
    stream.write_all(b"PING\r\n").await?;
    stream.flush().await?;
    let mut reply = [0; PONG.len()];
    stream.read_exact(&mut reply).await?;
    ensure!(reply == PONG, "unexpected reply to PING: {}", reply.escape_ascii());
    Ok(stream)
}

/// Adds the highest terms of all groups. Each election increments a term, even if the leader stays.
pub(crate) fn sum_of_terms(metrics: &str) -> anyhow::Result<f64> {
    let mut terms = BTreeMap::<&str, f64>::new();
    for line in metrics.lines().filter(|line| line.starts_with("hoard_partition_term{")) {
        let (group, term) = line.rsplit_once(' ').context("invalid metrics")?;
        let highest = terms.entry(group).or_default();
        *highest = highest.max(term.parse()?);
    }
    ensure!(!terms.is_empty(), "the metrics have no terms");
    Ok(terms.values().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_counts_once_with_its_highest_term() {
        let line = |(id, term)| format!("hoard_partition_term{{partition=\"{id}\"}} {term}\n");
        assert_eq!(sum_of_terms(&[(1, 3), (2, 1), (1, 2)].map(line).concat()).unwrap(), 4.0);
        assert!(sum_of_terms("").is_err());
    }
}
