//! Port allocation for clusters that run at the same time in any number of processes, and for nodes with
//! their own address.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// Below the range of outgoing connections (Linux: from 32,768), which could otherwise use the port of a node
/// while it is down.
const PORT_MIN: u16 = 11_000;
const PORT_MAX: u16 = 32_000;

/// Ports of a block: one guard port and the ports of ten nodes.
const BLOCK_PORTS: u16 = 41;
const NODE_PORTS: u16 = 4;

const BLOCKS_COUNT: u16 = (PORT_MAX - PORT_MIN) / BLOCK_PORTS;

/// Ports reserved for one cluster until this is dropped. The process that holds the first port owns the
/// block.
#[derive(Debug)]
pub struct PortBlock {
    first: u16,
    _guard: TcpListener,
}

/// Addresses at which a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    ip: IpAddr,
    first: u16,
    offsets: [u16; 4],
}

/// Distances from the first port of a node to each of its ports: in a block, and by the defaults of `hoard node`.
const ADJACENT_OFFSETS: [u16; 4] = [0, 1, 2, 3];
const DEFAULT_OFFSETS: [u16; 4] = [0, 1000, 2000, 10_000];

/// First port of a node with its own address.
const OWN_FIRST: u16 = 7001;

impl PortBlock {
    /// Reserves a block whose ports are all free.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn reserve() -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let salt = std::process::id();
        for _ in 0..BLOCKS_COUNT {
            // Processes that start together have adjacent ids, so spread them.
            let offset = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
            let block = (salt.wrapping_mul(97).wrapping_add(offset)) % u32::from(BLOCKS_COUNT);
            let block = u16::try_from(block).expect("block numbers are less than BLOCKS_COUNT");
            let first = PORT_MIN + block * BLOCK_PORTS;
            let Ok(guard) = TcpListener::bind((Ipv4Addr::LOCALHOST, first)) else { continue };
            if (first + 1..first + BLOCK_PORTS).all(is_free) {
                return Self { first, _guard: guard };
            }
        }
        panic!("no free ports from {PORT_MIN} to {PORT_MAX}");
    }

    /// Returns the ports of the node with this number, `0..10`.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn ports(&self, node: usize) -> Ports {
        let node = u16::try_from(node).expect("node numbers fit into u16");
        let first = self.first + 1 + node * NODE_PORTS;
        assert!(first + NODE_PORTS <= self.first + BLOCK_PORTS, "a block has ports for ten nodes");
        Ports { ip: Ipv4Addr::LOCALHOST.into(), first, offsets: ADJACENT_OFFSETS }
    }
}

impl Ports {
    /// Returns the ports of a node with its own address.
    #[must_use]
    pub const fn for_ip(ip: IpAddr) -> Self {
        Self { ip, first: OWN_FIRST, offsets: ADJACENT_OFFSETS }
    }

    /// Returns the ports that a node derives from this address by default.
    #[must_use]
    pub const fn derived_from(listen: SocketAddr) -> Self {
        Self { ip: listen.ip(), first: listen.port(), offsets: DEFAULT_OFFSETS }
    }

    /// Returns true if none of these ports is in use on loopback.
    #[must_use]
    pub fn are_free(self) -> bool {
        self.offsets.iter().all(|offset| is_free(self.first + offset))
    }

    /// Returns the same ports at another address.
    #[must_use]
    pub const fn with_ip(self, ip: IpAddr) -> Self {
        Self { ip, ..self }
    }

    /// Redis protocol, cluster mode.
    #[must_use]
    pub fn listen(self) -> SocketAddr {
        self.addr(0)
    }

    /// Redis protocol, any key.
    #[must_use]
    pub fn any_key(self) -> SocketAddr {
        self.addr(1)
    }

    /// HTTP.
    #[must_use]
    pub fn http(self) -> SocketAddr {
        self.addr(2)
    }

    /// Peers and gossip.
    #[must_use]
    pub fn peer(self) -> SocketAddr {
        self.addr(3)
    }

    /// Command-line flags for these ports.
    #[must_use]
    pub fn flags(self) -> Vec<String> {
        [
            ("--listen", self.listen()),
            ("--any-key", self.any_key()),
            ("--http", self.http()),
            ("--peer", self.peer()),
        ]
        .into_iter()
        .flat_map(|(flag, addr)| [flag.to_owned(), addr.to_string()])
        .collect()
    }

    fn addr(self, index: usize) -> SocketAddr {
        SocketAddr::from((self.ip, self.first + self.offsets[index]))
    }
}

fn is_free(port: u16) -> bool {
    let addr = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(addr).is_ok() && UdpSocket::bind(addr).is_ok()
}
