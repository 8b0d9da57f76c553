//! Receives the names of changed keys as a replica, with `PSYNC`.
//!
//! This replica stores nothing, so the source must not rely on it. It acknowledges only offset 0, which satisfies neither
//! `WAIT` nor `FAILOVER`, and announces no port, so Sentinel cannot reach or promote it.
//!
//! The dump is not used, and Redis 7 is asked for an empty one. A scan is needed anyway, after flushes and for tracking,
//! and takes no disk space here and no memory of a long fork there.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use scatterhoard_import::CommandReader;
use scatterhoard_tls::ClientStream;
use tokio::time::Instant;

use super::command_keys::CommandKeys;
use super::feed::Inbox;
use crate::data::transfer::connection::{Connection, Pipeline, word};
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::reply::{self, Fields};
use crate::data::transfer::report::printable;
use crate::data::transfer::server_info::ServerInfo;

/// Acknowledgments keep the link alive, and the first one after a dump starts the stream.
const ACKNOWLEDGMENT_INTERVAL: Duration = Duration::from_millis(100);
/// The default of `repl-timeout`. A primary sends something every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The longest line, and the longest piece of a dump that is kept.
const PIECE_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Replication {
    endpoint: Endpoint,
    pub(super) id: String,
    offset: u64,
    commands: CommandKeys,
    link: BufReader<Link>,
    inbox: Arc<Inbox>,
}

impl Replication {
    pub(super) fn start(endpoint: &Endpoint, inbox: &Arc<Inbox>) -> anyhow::Result<Self> {
        let mut connection = Connection::open(endpoint)?;
        let commands =
            CommandKeys::new(connection.query_one(&[b"COMMAND"])?).context("COMMAND failed")?;
        let (mut link, reply) = synchronize(connection, "?", &word(-1), inbox)?;
        let ["+FULLRESYNC", id, offset] = reply.split(' ').collect::<Vec<_>>()[..] else {
            bail!("PSYNC failed: {}", reply.trim_start_matches('-'));
        };
        let (id, offset) = (id.to_owned(), offset.parse().context("invalid offset")?);
        skip_dump(&mut link).context("cannot receive the dump")?;
        inbox.advance(offset, |_| {});
        Ok(Self {
            endpoint: endpoint.clone(),
            id,
            offset,
            commands,
            link,
            inbox: Arc::clone(inbox),
        })
    }

    /// Receives commands until some are lost.
    pub(super) fn run(mut self) -> anyhow::Error {
        let mut resumed_at = None;
        loop {
            let (start, mut reader) = (self.offset, CommandReader::new(&mut self.link));
            while let Ok(Some(commands)) = reader.read() {
                self.offset = start + reader.offset();
                self.inbox.advance(self.offset, |changes| {
                    commands.into_iter().for_each(|words| self.commands.record(words, changes));
                });
            }
            if resumed_at.replace(self.offset) == Some(self.offset) {
                return anyhow::anyhow!("the replication stream broke twice at one offset");
            }
            if let Err(error) = self.resume() {
                return error;
            }
        }
    }

    /// Continues only with the same history. After a failover, values may have been copied that the new primary never had.
    fn resume(&mut self) -> anyhow::Result<()> {
        self.inbox.check_open()?;
        let connection = Connection::open(&self.endpoint)?;
        let (link, reply) = synchronize(connection, &self.id, &word(self.offset + 1), &self.inbox)?;
        ensure!(reply == format!("+CONTINUE {}", self.id), "its backlog no longer has them");
        self.link = link;
        Ok(())
    }
}

/// Returns true if `PSYNC` may leave a dump on the disk of a server that writes none by itself. Redis 7 sends an empty dump
/// without a file.
pub(super) fn creates_dump_file(endpoint: &Endpoint, info: &ServerInfo) -> Result<bool, Failure> {
    if info.is_at_least_version_7() {
        return Ok(false);
    }
    let mut connection = Connection::open(endpoint)?;
    let mut setting = |name: &str| -> Result<Option<String>, Failure> {
        let fields = Fields::new(connection.query_one(&[b"CONFIG", b"GET", name.as_bytes()])?);
        Ok(fields.and_then(|mut it| reply::text(it.take(name))).ok())
    };
    Ok(is_new_file(setting("repl-diskless-sync")?.as_deref(), setting("save")?.as_deref()))
}

/// `None`: the server does not show the setting.
fn is_new_file(diskless_sync: Option<&str>, save: Option<&str>) -> bool {
    diskless_sync != Some("yes") && save.is_none_or(str::is_empty)
}

/// Sends `PSYNC`, and returns the first line of its reply.
fn synchronize(
    mut connection: Connection,
    id: &str,
    offset: &[u8],
    inbox: &Arc<Inbox>,
) -> anyhow::Result<(BufReader<Link>, String)> {
    let reply = connection.query_one(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
    reply::success(reply).context("REPLCONF failed")?;
    let _unknown_to_redis_6 = connection.query_one(&[b"REPLCONF", b"rdb-filter-only", b""])?;
    let mut stream = connection.into_client().into_stream();
    stream.socket().set_read_timeout(Some(ACKNOWLEDGMENT_INTERVAL))?;
    Pipeline::of(&[b"PSYNC", id.as_bytes(), offset]).write_to(&mut stream)?;
    let mut link = BufReader::new(Link { stream, acknowledged_at: None, inbox: Arc::clone(inbox) });
    let reply = read_line(&mut link).context("PSYNC failed")?;
    link.get_mut().acknowledged_at = Some(Instant::now());
    Ok((link, reply))
}

/// Skips the empty lines that a primary sends while it prepares a dump.
fn read_line(input: &mut impl BufRead) -> anyhow::Result<String> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        read_piece(input, b'\n', &mut line)?;
    }
    Ok(printable(line.trim_ascii()))
}

fn read_piece(input: &mut impl BufRead, last: u8, piece: &mut Vec<u8>) -> anyhow::Result<()> {
    ensure!(input.take(PIECE_BYTES_MAX).read_until(last, piece)? > 0, "closed by the server");
    Ok(())
}

/// A dump starts with its length, or with the mark that ends it.
fn skip_dump(input: &mut impl BufRead) -> anyhow::Result<()> {
    let header = read_line(input)?;
    if let Some(mark @ [.., last]) = header.as_bytes().strip_prefix(b"$EOF:") {
        let mut tail = Vec::new();
        while !tail.ends_with(mark) {
            tail.drain(..tail.len().saturating_sub(mark.len()));
            read_piece(input, *last, &mut tail)?;
        }
        return Ok(());
    }
    let length = header.strip_prefix('$').and_then(|it| it.parse().ok()).context(header)?;
    ensure!(io::copy(&mut input.take(length), &mut io::sink())? == length, "closed by the server");
    Ok(())
}

/// A connection that sends acknowledgments while it is read.
struct Link {
    stream: ClientStream<TcpStream>,
    /// `None` until the server treats the connection as a replica.
    acknowledged_at: Option<Instant>,
    inbox: Arc<Inbox>,
}

impl Read for Link {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        const RETRIED: [ErrorKind; 3] =
            [ErrorKind::WouldBlock, ErrorKind::TimedOut, ErrorKind::Interrupted];
        let deadline = Instant::now() + SILENCE_MAX;
        loop {
            self.inbox.check_open()?;
            if self.acknowledged_at.is_some_and(|at| at.elapsed() >= ACKNOWLEDGMENT_INTERVAL) {
                Pipeline::of(&[b"REPLCONF", b"ACK", b"0"]).write_to(&mut self.stream)?;
                self.acknowledged_at = Some(Instant::now());
            }
            match self.stream.read(buffer) {
                Err(error) if RETRIED.contains(&error.kind()) && Instant::now() < deadline => {}
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{is_new_file, skip_dump};

    #[test]
    fn a_dump_is_new_only_on_a_server_that_may_not_save() {
        for (diskless_sync, save, is_new) in [
            (Some("no"), Some(""), true),
            (None, None, true),
            (Some("no"), Some("3600 1"), false),
            (Some("yes"), Some(""), false),
        ] {
            assert_eq!(is_new_file(diskless_sync, save), is_new, "{diskless_sync:?} {save:?}");
        }
    }

    #[test]
    fn a_dump_is_skipped_up_to_the_first_command() {
        for text in ["\n\n$5\r\nREDIS*1", "\n$EOF:abab\r\nREDISabaabab*1"] {
            let mut input = text.as_bytes();
            skip_dump(&mut input).unwrap();
            assert_eq!(input, b"*1");
            assert!(skip_dump(&mut &text.as_bytes()[..text.len() - 3]).is_err());
        }
    }
}
