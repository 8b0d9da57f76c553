//! The simulated operating system of a host: it owns the sockets of the host's process.
//!
//! The process has its own runtime, and accesses turmoil's network only through this module. So a suspended
//! process's sockets still receive data, as after `SIGSTOP`, and data that a process sent before it was
//! killed is still delivered.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_cluster::{BoxStream, Datagrams, Listener, Network};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::Instant;
use turmoil::net::{TcpListener, TcpStream, UdpSocket};

use super::cluster::Names;
use super::firewall::{Firewall, Traffic};

/// Buffer size of a socket in bytes, for each direction.
const SOCKET_BYTES: usize = 256 << 10;

/// Maximum number of connections waiting to be accepted, and of datagrams waiting to be received.
const WAITING_COUNT_MAX: usize = 1024;

/// Maximum size of a datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// Maximum delay of a reordered or duplicated datagram.
const DELAY_MS_MAX: u64 = 60;

/// Faults applied to the datagrams that a host sends. Outlives the host's processes.
#[derive(Debug, Default)]
pub(super) struct DatagramFaults {
    /// Duplicated datagrams per thousand; the duplicate is sent later.
    pub(super) duplicate_permille: Cell<u32>,
    /// Delayed datagrams per thousand; later ones overtake them.
    pub(super) delay_permille: Cell<u32>,
    /// Number of datagrams affected.
    pub(super) affected_count: Cell<u64>,
}

/// A system call of a process.
pub(super) enum Syscall {
    Listen(SocketAddr, oneshot::Sender<io::Result<(SocketAddr, Incoming)>>),
    Connect(SocketAddr, oneshot::Sender<io::Result<Socket>>),
    Bind(SocketAddr, oneshot::Sender<io::Result<DatagramSocket>>),
}

type Incoming = mpsc::Receiver<(Socket, SocketAddr)>;

/// Executes the process's system calls while the host has power.
pub(super) async fn run(
    mut calls: mpsc::UnboundedReceiver<Syscall>,
    seed: u64,
    datagram_faults: Rc<DatagramFaults>,
    firewall: Rc<Firewall>,
) {
    let mut seeds = StdRng::seed_from_u64(seed);
    while let Some(call) = calls.recv().await {
        match call {
            Syscall::Listen(addr, reply) => {
                let (accepted, incoming) = mpsc::channel(WAITING_COUNT_MAX);
                let listening = TcpListener::bind(unspecified_addr(addr)).await;
                let answer = listening.and_then(|listener| {
                    let bound = SocketAddr::new(addr.ip(), listener.local_addr()?.port());
                    spawn_local(accept(listener, accepted));
                    Ok((bound, incoming))
                });
                let _gone = reply.send(answer);
            }
            Syscall::Connect(addr, reply) if firewall.blocks(Traffic::Tcp, addr.ip()) => {
                let _gone = reply.send(Err(io::ErrorKind::TimedOut.into()));
            }
            Syscall::Connect(addr, mut reply) => {
                let firewall = Rc::clone(&firewall);
                let open = move |stream| {
                    let (socket, relay) = socket(stream);
                    spawn_local(firewall.guard(addr.ip(), relay));
                    socket
                };
                spawn_local(async move {
                    tokio::select! {
                        biased;
                        () = reply.closed() => {}
                        connected = connect(addr) => {
                            let _gone = reply.send(connected.map(open));
                        }
                    }
                });
            }
            Syscall::Bind(addr, reply) => {
                let answer = UdpSocket::bind(unspecified_addr(addr)).await.and_then(|socket| {
                    let addr = SocketAddr::new(addr.ip(), socket.local_addr()?.port());
                    let (sender, sent) = mpsc::unbounded_channel();
                    let (arrived, receiver) = mpsc::channel(WAITING_COUNT_MAX);
                    let rng = StdRng::seed_from_u64(seeds.random());
                    let post = Post {
                        socket,
                        rng,
                        datagram_faults: Rc::clone(&datagram_faults),
                        firewall: Rc::clone(&firewall),
                    };
                    spawn_local(post.run(sent, arrived));
                    Ok(DatagramSocket { sender, receiver: Mutex::new(receiver), addr })
                });
                let _gone = reply.send(answer);
            }
        }
    }
}

/// Connects, and reports a lost packet as a timeout. turmoil reports it at once, as a refused connection; a
/// real refusal takes as long as a message.
async fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
    let began = Instant::now();
    let connected = TcpStream::connect(addr).await;
    let is_lost = began.elapsed().is_zero();
    connected.map_err(|error| if is_lost { io::ErrorKind::TimedOut.into() } else { error })
}

/// Another address of the same socket, as on a second network. These addresses are in the opposite order.
pub(super) fn second_address(addr: SocketAddr) -> SocketAddr {
    let IpAddr::V4(ip) = addr.ip() else { return addr };
    SocketAddr::from((!ip, addr.port()))
}

/// The address that turmoil knows: its hosts are in 192.168.0.0/16.
fn first_address(addr: SocketAddr) -> SocketAddr {
    let other = second_address(addr);
    if matches!(other.ip(), IpAddr::V4(ip) if ip.octets()[..2] == [192, 168]) {
        other
    } else {
        addr
    }
}

/// turmoil's hosts have one address each, so sockets bind to the unspecified address.
fn unspecified_addr(addr: SocketAddr) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::UNSPECIFIED, addr.port()))
}

async fn accept(listener: TcpListener, accepted: mpsc::Sender<(Socket, SocketAddr)>) {
    loop {
        let (stream, from) = tokio::select! {
            biased;
            () = accepted.closed() => return,
            next = listener.accept() => match next {
                Ok(next) => next,
                Err(_) => continue,
            },
        };
        let (socket, relay) = socket(stream);
        spawn_local(relay);
        if accepted.send((socket, from)).await.is_err() {
            return;
        }
    }
}

/// The process's side of a connection.
pub(super) struct Socket {
    stream: DuplexStream,
    /// Dropped with the socket, which signals that the process has closed it.
    _open: oneshot::Sender<()>,
}

/// Returns the socket, and the task that carries its bytes.
fn socket(stream: TcpStream) -> (Socket, impl Future<Output = ()>) {
    let (local, remote) = tokio::io::duplex(SOCKET_BYTES);
    let (open, closed) = oneshot::channel();
    (Socket { stream: remote, _open: open }, relay(stream, local, closed))
}

/// Copies bytes between the network and a process until either side closes. Data that the process wrote
/// before it closed is still sent.
async fn relay(network: TcpStream, process: DuplexStream, closed: oneshot::Receiver<()>) {
    let (mut arriving, mut leaving) = network.into_split();
    let (mut written, mut unread) = tokio::io::split(process);
    let out = async {
        tokio::io::copy(&mut written, &mut leaving).await?;
        leaving.shutdown().await
    };
    let into = async {
        let carried = tokio::io::copy(&mut arriving, &mut unread).await;
        let _gone = unread.shutdown().await;
        carried
    };
    let mut out = std::pin::pin!(out);
    let mut into = std::pin::pin!(into.fuse());
    let mut closed = closed.fuse();
    let mut arrives = true;
    loop {
        tokio::select! {
            biased;
            sent = &mut out => {
                if sent.is_ok() && arrives {
                    // Half closed: the other direction stays open until either side closes it.
                    tokio::select! {
                        biased;
                        _ = &mut closed => {}
                        _ = &mut into => {}
                    }
                }
                return;
            }
            carried = &mut into, if arrives => {
                arrives = false;
                if carried.is_err() {
                    return;
                }
            }
            // Only the data that the process has written remains to be sent.
            _ = &mut closed, if arrives => arrives = false,
        }
    }
}

/// Sends and receives the datagrams of a socket.
struct Post {
    socket: UdpSocket,
    rng: StdRng,
    datagram_faults: Rc<DatagramFaults>,
    firewall: Rc<Firewall>,
}

type QueuedDatagram = (Vec<u8>, SocketAddr);

impl Post {
    async fn run(
        mut self,
        mut sent: mpsc::UnboundedReceiver<QueuedDatagram>,
        arrived: mpsc::Sender<QueuedDatagram>,
    ) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let (later, mut delayed) = mpsc::unbounded_channel();
        loop {
            tokio::select! {
                biased;
                datagram = sent.recv() => match datagram {
                    Some(datagram) => self.send(datagram, &later).await,
                    None => return,
                },
                Some((bytes, to)) = delayed.recv() => {
                    let _lost = self.socket.send_to(&bytes, to).await;
                }
                received = self.socket.recv_from(&mut buffer) => {
                    if let Ok((count, from)) = received {
                        // If the receive queue is full, the datagram is dropped.
                        let _full = arrived.try_send((buffer[..count].to_vec(), from));
                    }
                }
            }
        }
    }

    async fn send(
        &mut self,
        (bytes, to): QueuedDatagram,
        later: &mpsc::UnboundedSender<QueuedDatagram>,
    ) {
        if self.firewall.blocks(Traffic::Udp, to.ip()) {
            return;
        }
        let late = self.rng.random_range(0..1000) < self.datagram_faults.delay_permille.get();
        let twice = self.rng.random_range(0..1000) < self.datagram_faults.duplicate_permille.get();
        let pause = Duration::from_millis(self.rng.random_range(1..DELAY_MS_MAX));
        if late || twice {
            self.datagram_faults.affected_count.set(self.datagram_faults.affected_count.get() + 1);
            let (later, datagram) = (later.clone(), (bytes.clone(), to));
            spawn_local(async move {
                tokio::time::sleep(pause).await;
                let _ended = later.send(datagram);
            });
        }
        if !late {
            // A lost datagram is not reported.
            let _lost = self.socket.send_to(&bytes, to).await;
        }
    }
}

/// The network of a host, as used by its process.
#[derive(Clone, Debug)]
pub(super) struct HostNet {
    syscalls: mpsc::UnboundedSender<Syscall>,
    names: Names,
}

impl HostNet {
    pub(super) fn new(calls: mpsc::UnboundedSender<Syscall>, names: Names) -> Self {
        Self { syscalls: calls, names }
    }

    async fn syscall<T>(
        &self,
        call: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Syscall,
    ) -> io::Result<T> {
        let off = || io::Error::other("the machine is off");
        let (reply, answered) = oneshot::channel();
        self.syscalls.send(call(reply)).map_err(|_| off())?;
        answered.await.map_err(|_| off())?
    }
}

impl Network for HostNet {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move {
            let (addr, incoming) = self.syscall(|reply| Syscall::Listen(addr, reply)).await?;
            Ok(Box::new(SimListener { incoming, addr }) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let socket = self.syscall(|reply| Syscall::Connect(first_address(addr), reply)).await?;
            Ok(Box::new(socket) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        async move {
            let socket = self.syscall(|reply| Syscall::Bind(addr, reply)).await?;
            Ok(Box::new(socket) as Box<dyn Datagrams>)
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        std::future::ready(self.names.resolve(host)).boxed()
    }
}

/// A listening TCP socket of a process.
struct SimListener {
    incoming: Incoming,
    addr: SocketAddr,
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            let off = || io::Error::other("the machine is off");
            let (socket, from) = self.incoming.recv().await.ok_or_else(off)?;
            Ok((super::late_reader::accepted(socket, from), from))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

/// A UDP socket of a process.
pub(super) struct DatagramSocket {
    sender: mpsc::UnboundedSender<QueuedDatagram>,
    receiver: Mutex<mpsc::Receiver<QueuedDatagram>>,
    addr: SocketAddr,
}

impl Datagrams for DatagramSocket {
    fn send_to<'a>(
        &'a self,
        payload: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>> {
        let sent = self.sender.send((payload.to_vec(), first_address(to)));
        let count = payload.len();
        async move { sent.map(|()| count).map_err(|_| io::Error::other("the machine is off")) }
            .boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let datagram = self.receiver.lock().await.recv().await;
            let (bytes, from) = datagram.ok_or_else(|| io::Error::other("the machine is off"))?;
            let count = bytes.len().min(buffer.len());
            buffer[..count].copy_from_slice(&bytes[..count]);
            Ok((count, from))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
