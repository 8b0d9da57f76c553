//! The connection to the target of `MIGRATE`, which may be slow or send any bytes.

use std::io;
use std::time::Duration;

use scatterhoard_cluster::{BoxStream, Network};
use scatterhoard_command::{Credentials, Migration};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyLimits, Value};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{MigrateError, Source};
use crate::origin::Origin;

/// Limits the timeout of a client: nothing else ends the wait if the client disconnects.
const TARGET_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The result is already known when the connection is closed, so the client should not wait long.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The timeout applies to each piece of this size, as in Redis.
const PIECE_BYTES: usize = 64 * 1024;

/// The longest expected reply is `INFO server`, with about 1 KiB.
const REPLY_BYTES_MAX: usize = 16 * 1024;

const CONNECTING: MigrateError = MigrateError::Connection("connecting to the client");
const WRITING: MigrateError = MigrateError::Connection("writing to target instance");
const READING: MigrateError = MigrateError::Connection("reading to target instance");

pub(super) struct Target {
    stream: BoxStream,
    timeout: Duration,
    received: Vec<u8>,
}

impl Target {
    /// Connects, authenticates and selects the database. Keys are sent only after these replies, or they could be restored
    /// in database 0.
    pub(super) async fn open(
        source: &Source<'_>,
        migration: &Migration<'_>,
    ) -> Result<Self, MigrateError> {
        let timeout = Duration::from_millis(migration.timeout_ms).min(TARGET_TIMEOUT_MAX);
        let stream =
            connect(&*source.core.shared.net, migration, timeout).await.ok_or(CONNECTING)?;
        let mut target = Self { stream, timeout, received: Vec::new() };
        if let Some(Credentials { user, password }) = migration.credentials {
            let words: Vec<_> =
                [Some(&b"AUTH"[..]), user, Some(password)].into_iter().flatten().collect();
            target.send_command(&words).await?;
            target.receive_ok().await?;
        }
        target.send_command(&[b"SELECT", migration.database.to_string().as_bytes()]).await?;
        target.receive_ok().await?;
        // A key that replaces itself would undo concurrent writes. Addresses do not identify a node behind a proxy. If
        // `INFO` is denied, the key is still not deleted, because `RESTORE` changes it.
        let ports = [Origin::AnyKey, Origin::Cluster];
        if ports.into_iter().any(|port| source.is_selected_by(port, migration.database)) {
            target.send_command(&[b"INFO", b"server"]).await?;
            if let Value::Bulk(info) = target.receive().await?
                && source.is_described_by(&String::from_utf8_lossy(&info), migration.database)
            {
                return Err(MigrateError::SameDatabase);
            }
        }
        Ok(target)
    }

    pub(super) async fn send(&mut self, requests: &[u8]) -> Result<(), MigrateError> {
        for piece in requests.chunks(PIECE_BYTES) {
            within(self.timeout, self.stream.write_all(piece)).await.ok_or(WRITING)?;
        }
        within(self.timeout, self.stream.flush()).await.ok_or(WRITING)
    }

    pub(super) async fn receive_ok(&mut self) -> Result<(), MigrateError> {
        match self.receive().await? {
            Value::Simple(text) if text == "OK" => Ok(()),
            Value::Error(text) => Err(MigrateError::Target(text)),
            _ => Err(READING),
        }
    }

    /// Lets the target close first. Otherwise each call would occupy a local port for a minute.
    pub(super) async fn close(mut self) {
        self.timeout = CLOSE_TIMEOUT;
        if self.send_command(&[b"QUIT"]).await.is_ok() && self.receive_ok().await.is_ok() {
            let _closed = self.receive().await;
        }
    }

    async fn send_command(&mut self, words: &[&[u8]]) -> Result<(), MigrateError> {
        let mut request = Vec::new();
        Encoder::new(&mut request, Protocol::Resp2).request(Args::from(words));
        self.send(&request).await
    }

    async fn receive(&mut self) -> Result<Value, MigrateError> {
        let limits = ReplyLimits { values_count_max: 1, ..ReplyLimits::DEFAULT };
        let reading = async {
            loop {
                if let Some((reply, bytes)) =
                    Value::decode(&self.received, limits).map_err(io::Error::other)?
                {
                    self.received.drain(..bytes);
                    return Ok(reply);
                }
                if self.received.len() > REPLY_BYTES_MAX
                    || self.stream.read_buf(&mut self.received).await? == 0
                {
                    return Err(io::ErrorKind::InvalidData.into());
                }
            }
        };
        within(self.timeout, reading).await.ok_or(READING)
    }
}

async fn connect(
    net: &dyn Network,
    migration: &Migration<'_>,
    timeout: Duration,
) -> Option<BoxStream> {
    let (host, port) = (str::from_utf8(migration.host).ok()?, migration.port);
    let addrs = match host.parse() {
        Ok(ip) => vec![std::net::SocketAddr::new(ip, port)],
        Err(_) => within(timeout, net.resolve(&format!("{host}:{port}"))).await?,
    };
    for addr in addrs {
        if let Some(stream) = within(timeout, net.connect(addr)).await {
            return Some(stream);
        }
    }
    None
}

async fn within<T>(timeout: Duration, operation: impl Future<Output = io::Result<T>>) -> Option<T> {
    tokio::time::timeout(timeout, operation).await.ok()?.ok()
}
