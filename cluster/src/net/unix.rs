//! The listener of a Unix socket, and the lifetime of its file.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixListener;

use super::{BACKLOG, BoxStream, Listener};

/// Stands for both ends of a connection. No TCP connection has port 0.
const ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

struct UnixSocket {
    /// Dropped first: while the socket is open, no other process takes its file for a stale one.
    _file: SocketFile,
    listener: UnixListener,
}

/// Removes the file when it is dropped, unless another one has replaced it.
struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

pub(super) fn bind(path: &Path, mode: Option<u32>) -> io::Result<Box<dyn Listener>> {
    let addr = SockAddr::unix(path)
        .map_err(|_| io::Error::other("the path is too long: use at most 100 bytes"))?;
    remove_stale(path, &addr)?;
    let socket = new_socket()?;
    socket.bind(&addr)?;
    let file = SocketFile { path: std::path::absolute(path)?, identity: identity(path)? };
    // Connections are refused until `listen`, so none gets in with the permissions of the umask.
    if let Some(mode) = mode {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(BACKLOG.cast_signed())?;
    Ok(Box::new(UnixSocket { _file: file, listener: UnixListener::from_std(socket.into())? }))
}

fn new_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Removes the socket file of a process that has ended. Any other file at this path is an error.
fn remove_stale(path: &Path, addr: &SockAddr) -> io::Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata?,
    };
    if !metadata.file_type().is_socket() {
        let text = "it exists, and is no socket: move it away, or use another path";
        return Err(io::Error::new(ErrorKind::AlreadyExists, text));
    }
    match new_socket()?.connect(addr) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        Ok(()) | Err(_) => {
            let text = "another process listens there: stop it, or use another path";
            Err(io::Error::new(ErrorKind::AddrInUse, text))
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|it| (it.dev(), it.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|it| it == self.identity) {
            let _replaced_at_next_start = fs::remove_file(&self.path);
        }
    }
}

impl Listener for UnixSocket {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move { Ok((Box::new(self.listener.accept().await?.0) as BoxStream, ADDR)) }.boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(ADDR)
    }
}
