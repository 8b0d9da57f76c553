//! A private `redis-server` without persistence, which is ended with the test.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::process::resp::Connection;
use crate::process::{PortBlock, wait_until};

/// Start timeout. A start takes a few milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running `redis-server`.
#[derive(Debug)]
pub struct RedisServer {
    addr: SocketAddr,
    process: Child,
    _block: PortBlock,
}

impl RedisServer {
    /// Starts a server and waits until it answers. Values are limited to 1 MiB.
    ///
    /// # Panics
    /// If `redis-server` is not installed (`scripts/test setup` installs it), or does not start.
    #[must_use]
    pub fn start() -> Self {
        let block = PortBlock::reserve();
        let addr = block.ports(0).listen();
        let port = addr.port().to_string();
        let process = Command::new("redis-server")
            .args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .args(["--proto-max-bulk-len", "1mb", "--loglevel", "warning"])
            // Blocked clients time out only at a tick.
            .args(["--hz", "200"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("redis-server starts; `scripts/test setup` installs it");
        let server = Self { addr, process, _block: block };
        wait_until("redis-server answers", START_TIMEOUT, || {
            let connection = Connection::open(addr, START_TIMEOUT);
            connection.is_ok_and(|mut connection| connection.call(&[b"PING"]).is_ok())
        });
        server
    }

    /// Its listen address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ended = self.process.kill();
        let _ended = self.process.wait();
    }
}
