//! Network abstraction: the only module that opens tokio's sockets. A simulation implements its own
//! [`Network`]. The implementation is selected at run time, so the simulated code is the released code.

#[cfg(unix)]
mod unix;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum number of connections that the kernel queues for a listener until they are accepted.
const BACKLOG: u32 = 1024;

/// A connected, ordered stream of bytes.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A stream of any network implementation.
pub type BoxStream = Box<dyn Stream>;

/// The connection of a client, before a [`SocketBatcher`](crate::SocketBatcher) serves it.
pub enum Accepted {
    /// A non-blocking socket of the operating system that belongs to no runtime.
    Socket(std::net::TcpStream),
    /// A stream of another network.
    Stream(BoxStream),
}

/// Accepts connections on one address.
pub trait Listener: Send {
    /// Returns the next connection and its remote address. Cancel safe.
    ///
    /// An error means that this attempt failed, not that the listener is unusable: a process out of file
    /// descriptors gets one for each attempt. The caller waits before it retries.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;

    /// As [`Self::accept`], with TCP keepalive if the network has it: the connection fails if the other machine has
    /// vanished for twice the time that `idle` returns when the connection arrives. Zero: no keepalive.
    fn accept_with_keepalive<'a>(
        &'a mut self,
        idle: &'a (dyn Fn() -> Duration + Sync),
    ) -> BoxFuture<'a, io::Result<(BoxStream, SocketAddr)>> {
        let _ = idle;
        self.accept()
    }

    /// As [`Self::accept_with_keepalive`], for a connection that any thread may serve.
    fn accept_client<'a>(
        &'a mut self,
        idle: &'a (dyn Fn() -> Duration + Sync),
    ) -> BoxFuture<'a, io::Result<(Accepted, SocketAddr)>> {
        let accepted = self.accept_with_keepalive(idle);
        accepted.map(|result| result.map(|(stream, from)| (Accepted::Stream(stream), from))).boxed()
    }

    /// The local address; with the port that the system chose if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// Sends and receives datagrams on one address.
pub trait Datagrams: Send + Sync {
    /// Sends one datagram, which may be lost. Returns its size.
    fn send_to<'a>(&'a self, payload: &'a [u8], to: SocketAddr)
    -> BoxFuture<'a, io::Result<usize>>;

    /// Receives one datagram into `buffer`, truncated to its size. Cancel safe.
    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;

    /// The local address; with the port that the system chose if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A network: the system's, or a simulated one.
pub trait Network: Send + Sync + 'static {
    /// Listens for TCP connections.
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;

    /// As [`Self::bind_tcp`], but `[::]` leaves the IPv4 addresses to other listeners.
    fn bind_tcp_one_family(
        &self,
        addr: SocketAddr,
    ) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.bind_tcp(addr)
    }

    /// Listens on a Unix socket with these permissions, or those of the umask. Replaces the socket file of a process that
    /// has ended, and no other file. The file is removed with the listener. All its addresses are `127.0.0.1:0`.
    ///
    /// # Errors
    /// The path cannot be used, or this network has no Unix sockets.
    fn bind_unix(&self, _path: &Path, _mode: Option<u32>) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Connects over TCP. Has no timeout: callers set a deadline.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>>;

    /// Listens for UDP datagrams.
    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>>;

    /// The addresses of `host:port`, in the resolver's order.
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// The local address from which packets to `to` would be sent, if it is known. Sends nothing.
    fn source_for(&self, _to: SocketAddr) -> Option<IpAddr> {
        None
    }
}

pub use system::SystemNet;

#[expect(clippy::disallowed_types, reason = "this abstraction wraps tokio's sockets")]
mod system {
    use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
    use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

    use super::{
        Accepted, BACKLOG, BoxFuture, BoxStream, Datagrams, Duration, FutureExt, IpAddr, Listener,
        Network, SocketAddr, io,
    };

    /// The operating system's network.
    ///
    /// Streams send small segments immediately (`TCP_NODELAY`). A listener may bind an address on which
    /// closed connections linger (`SO_REUSEADDR`). Other processes may also listen on the port of one of our
    /// outgoing connections: the system may assign a listener's port to a connection.
    #[derive(Clone, Copy, Debug, Default)]
    pub struct SystemNet;

    impl Network for SystemNet {
        fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            async move { listen(socket_for(addr)?, addr) }.boxed()
        }

        fn bind_tcp_one_family(
            &self,
            addr: SocketAddr,
        ) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            async move {
                let socket = socket_for(addr)?;
                if addr.is_ipv6() {
                    SockRef::from(&socket).set_only_v6(true)?;
                }
                listen(socket, addr)
            }
            .boxed()
        }

        #[cfg(unix)]
        fn bind_unix(
            &self,
            path: &super::Path,
            mode: Option<u32>,
        ) -> io::Result<Box<dyn Listener>> {
            super::unix::bind(path, mode)
        }

        fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
            async move {
                let socket = socket_for(addr)?;
                // Linux lets a listener bind a connection's port only if both sockets have this option.
                socket.set_reuseaddr(true)?;
                let stream = socket.connect(addr).await?;
                if stream.local_addr()? == addr {
                    // Nobody listens there, and the system has assigned this same port to the connection, so
                    // TCP connected it to itself. RFC 9293, "Simultaneous Connection Synchronization".
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                stream.set_nodelay(true)?;
                Ok(Box::new(stream) as BoxStream)
            }
            .boxed()
        }

        fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
            async move { Ok(Box::new(UdpSocket::bind(addr).await?) as Box<dyn Datagrams>) }.boxed()
        }

        fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            async move { Ok(tokio::net::lookup_host(host).await?.collect()) }.boxed()
        }

        fn source_for(&self, to: SocketAddr) -> Option<IpAddr> {
            let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None).ok()?;
            socket.connect(&to.into()).ok()?;
            Some(socket.local_addr().ok()?.as_socket()?.ip())
        }
    }

    fn socket_for(addr: SocketAddr) -> io::Result<TcpSocket> {
        if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
    }

    fn listen(socket: TcpSocket, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        socket.set_reuseaddr(true)?;
        socket.bind(addr)?;
        Ok(Box::new(socket.listen(BACKLOG)?))
    }

    /// Three probes within the idle time, as in Redis. Linux counts whole seconds, up to 32,767.
    fn keepalive(idle: Duration) -> Option<TcpKeepalive> {
        let seconds = |time: Duration| Duration::from_secs(time.as_secs().clamp(1, 32_767));
        let probes = TcpKeepalive::new().with_time(seconds(idle)).with_interval(seconds(idle / 3));
        (!idle.is_zero()).then(|| probes.with_retries(3))
    }

    impl Accepted {
        /// Returns a plain stream for the current runtime.
        ///
        /// # Errors
        /// The runtime cannot watch the socket.
        pub fn into_stream(self) -> io::Result<BoxStream> {
            match self {
                Self::Socket(socket) => Ok(Box::new(TcpStream::from_std(socket)?)),
                Self::Stream(stream) => Ok(stream),
            }
        }
    }

    async fn accept(
        listener: &TcpListener,
        idle: &(dyn Fn() -> Duration + Sync),
    ) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, from) = listener.accept().await?;
        stream.set_nodelay(true)?;
        if let Some(keepalive) = keepalive(idle()) {
            SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        }
        Ok((stream, from))
    }

    impl Listener for TcpListener {
        fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
            self.accept_with_keepalive(&|| Duration::ZERO)
        }

        fn accept_with_keepalive<'a>(
            &'a mut self,
            idle: &'a (dyn Fn() -> Duration + Sync),
        ) -> BoxFuture<'a, io::Result<(BoxStream, SocketAddr)>> {
            async move {
                let (stream, from) = accept(self, idle).await?;
                Ok((Box::new(stream) as BoxStream, from))
            }
            .boxed()
        }

        fn accept_client<'a>(
            &'a mut self,
            idle: &'a (dyn Fn() -> Duration + Sync),
        ) -> BoxFuture<'a, io::Result<(Accepted, SocketAddr)>> {
            async move {
                let (stream, from) = accept(self, idle).await?;
                Ok((Accepted::Socket(stream.into_std()?), from))
            }
            .boxed()
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Self::local_addr(self)
        }
    }

    impl Datagrams for UdpSocket {
        fn send_to<'a>(
            &'a self,
            payload: &'a [u8],
            to: SocketAddr,
        ) -> BoxFuture<'a, io::Result<usize>> {
            self.send_to(payload, to).boxed()
        }

        fn recv_from<'a>(
            &'a self,
            buffer: &'a mut [u8],
        ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
            self.recv_from(buffer).boxed()
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Self::local_addr(self)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    /// Returns true if the port of a new connection can be bound while it is open, and after it was closed.
    async fn can_bind_the_port_of_a_connection() -> bool {
        let mut listener = SystemNet.bind_tcp(LOCAL).await.unwrap();
        let outgoing = SystemNet.connect(listener.local_addr().unwrap()).await.unwrap();
        let (_incoming, port) = listener.accept().await.unwrap();
        let while_open = SystemNet.bind_tcp(port).await.is_ok();
        drop(outgoing);
        while_open && SystemNet.bind_tcp(port).await.is_ok()
    }

    #[tokio::test]
    async fn a_connection_does_not_block_a_listener_on_its_port() {
        // Connections to different addresses share ports, so one of another process may block this port. If ours
        // blocked it, every attempt would fail.
        for _ in 0..1000 {
            if can_bind_the_port_of_a_connection().await {
                return;
            }
        }
        panic!("the port of every connection was blocked");
    }

    #[tokio::test]
    async fn a_connection_to_itself_is_an_error() {
        // Linux prefers even ports for connections, and odd ones for listeners.
        let free = SystemNet.bind_tcp(LOCAL).await.unwrap().local_addr().unwrap();
        let addr = SocketAddr::new(free.ip(), free.port() & !1);
        // With as many attempts as there are ports, one connection gets its own target port.
        for _ in 0..u16::MAX {
            assert!(SystemNet.connect(addr).await.is_err(), "no listener on {addr}");
        }
    }
}
