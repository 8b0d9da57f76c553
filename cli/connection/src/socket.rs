//! Opens the sockets of clients.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Also limits the handshake of TLS.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the first address of a host that accepts the connection.
///
/// # Errors
/// That of the last address.
pub fn connect_tcp(addrs: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the name has no address"));
    for addr in addrs.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT));
    }
    result.and_then(|socket| socket.set_nodelay(true).map(|()| socket))
}

/// Connects to a Unix socket.
///
/// # Errors
/// No server listens there, or this user may not use it.
pub fn connect_unix(path: &Path) -> io::Result<TcpStream> {
    UnixStream::connect(path).map(from_unix)
}

/// A client only reads, writes and closes its socket and sets timeouts, which works with any stream socket.
#[must_use]
pub fn from_unix(socket: UnixStream) -> TcpStream {
    OwnedFd::from(socket).into()
}
