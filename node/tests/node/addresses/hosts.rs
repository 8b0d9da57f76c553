//! An in-memory network whose hosts have several addresses, and can change them. `10.N.0.0/16` has no route to another `N`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use scatterhoard_cluster::{BoxStream, Datagrams, Listener, Network};
use tokio::io::{copy_bidirectional, duplex};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The open sockets, by host and port.
type Ports<T> = BTreeMap<(u8, u16), mpsc::Sender<(T, SocketAddr)>>;

#[derive(Default)]
pub(crate) struct Hosts {
    /// The host of each address, and the end of its connections.
    owners: BTreeMap<IpAddr, (u8, CancellationToken)>,
    pub(crate) names: BTreeMap<String, Vec<IpAddr>>,
    pub(crate) lookup_time: std::time::Duration,
    tcp: Ports<BoxStream>,
    udp: Ports<Vec<u8>>,
}

impl Hosts {
    /// Replaces the addresses of a host, and of its name.
    pub(crate) fn assign(&mut self, host: u8, ips: &[IpAddr]) {
        self.owners.extract_if(.., |_, it| it.0 == host).for_each(|(_, it)| it.1.cancel());
        self.owners.extend(ips.iter().map(|&ip| (ip, (host, CancellationToken::new()))));
        self.names.insert(format!("n{host}"), ips.to_vec());
    }
}

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) all: Arc<Mutex<Hosts>>,
    pub(crate) number: u8,
}

struct Socket<T> {
    host: Host,
    addr: SocketAddr,
    inbox: tokio::sync::Mutex<mpsc::Receiver<(T, SocketAddr)>>,
}

impl Host {
    fn bind<T>(
        &self,
        addr: SocketAddr,
        ports: fn(&mut Hosts) -> &mut Ports<T>,
    ) -> io::Result<Socket<T>> {
        let mut all = self.all.lock();
        if !addr.ip().is_unspecified()
            && all.owners.get(&addr.ip()).is_none_or(|it| it.0 != self.number)
        {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let (sender, inbox) = mpsc::channel(64);
        ports(&mut all).insert((self.number, addr.port()), sender);
        Ok(Socket { host: self.clone(), addr, inbox: inbox.into() })
    }

    /// Returns the tokens of both addresses.
    fn deliver<T>(
        &self,
        item: T,
        port: u16,
        to: SocketAddr,
        ports: fn(&mut Hosts) -> &mut Ports<T>,
    ) -> io::Result<[CancellationToken; 2]> {
        let from = self.source_for(to).ok_or(ErrorKind::NetworkUnreachable)?;
        let mut all = self.all.lock();
        let (host, token) = all.owners.get(&to.ip()).ok_or(ErrorKind::HostUnreachable)?.clone();
        let socket = ports(&mut all).get(&(host, to.port()));
        socket
            .and_then(|it| it.try_send((item, (from, port).into())).ok())
            .ok_or(ErrorKind::ConnectionRefused)?;
        Ok([token, all.owners[&from].1.clone()])
    }
}

impl Network for Host {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move { Ok(Box::new(self.bind(addr, |it| &mut it.tcp)?) as Box<dyn Listener>) }.boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        async move { Ok(Box::new(self.bind(addr, |it| &mut it.udp)?) as Box<dyn Datagrams>) }
            .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let (caller, mut left) = duplex(1 << 16);
            let (callee, mut right) = duplex(1 << 16);
            let [one, other] =
                self.deliver(Box::new(callee) as BoxStream, 1, addr, |it| &mut it.tcp)?;
            let relay = async move { copy_bidirectional(&mut left, &mut right).await };
            tokio::spawn(one.run_until_cancelled_owned(other.run_until_cancelled_owned(relay)));
            Ok(Box::new(caller) as BoxStream)
        }
        .boxed()
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        if let Ok(addr) = host.parse() {
            return std::future::ready(Ok(vec![addr])).boxed();
        }
        let (name, port) = host.split_once(':').unwrap();
        let ips = self.all.lock().names.get(name).cloned().unwrap_or_default();
        let addrs = ips.into_iter().map(|ip| SocketAddr::new(ip, port.parse().unwrap()));
        let addrs = addrs.collect();
        tokio::time::sleep(self.all.lock().lookup_time).map(|()| Ok(addrs)).boxed()
    }

    fn source_for(&self, to: SocketAddr) -> Option<IpAddr> {
        let network = |ip| match ip {
            IpAddr::V4(ip) => ip.octets()[1],
            IpAddr::V6(_) => unreachable!("all hosts have IPv4"),
        };
        let all = self.all.lock();
        let mut own = all.owners.iter().filter(|(_, it)| it.0 == self.number).map(|it| *it.0);
        own.find(|&ip| network(ip) == network(to.ip()))
    }
}

impl Listener for Socket<BoxStream> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move { Ok(self.inbox.get_mut().recv().await.ok_or(ErrorKind::BrokenPipe)?) }.boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl Datagrams for Socket<Vec<u8>> {
    fn send_to<'a>(
        &'a self,
        payload: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>> {
        let sent = self.host.deliver(payload.to_vec(), self.addr.port(), to, |it| &mut it.udp);
        std::future::ready(sent.map(|_| payload.len())).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let (payload, from) =
                self.inbox.lock().await.recv().await.ok_or(ErrorKind::BrokenPipe)?;
            Ok((io::Read::read(&mut &payload[..], buffer)?, from))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}
