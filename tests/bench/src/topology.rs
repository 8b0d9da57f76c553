//! Slot map: assignment of keys to nodes.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use scatterhoard_chaos::resp::{Connection, Value};
use scatterhoard_ring::Slot;

use crate::workload::KEY_BYTES;

/// Timeout for connecting to a server, and for each reply to a control command.
pub(crate) const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of nodes.
pub const NODES_MAX: usize = 256;

/// Index of a node. The index of an address stays the same during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIndex(usize);

impl NodeIndex {
    /// Creates an index: `[0, NODES_MAX)`.
    #[must_use]
    pub const fn new(number: usize) -> Self {
        Self(number)
    }

    /// The index as a number: `[0, NODES_MAX)`.
    #[must_use]
    pub const fn number(self) -> usize {
        self.0
    }
}

/// The nodes, and the owner of each slot.
#[derive(Debug)]
pub struct Topology {
    seeds: Vec<SocketAddr>,
    nodes: Vec<SocketAddr>,
    /// Empty if every node serves all keys, so that no slots are computed.
    owners: Vec<u16>,
    database: u8,
}

impl Topology {
    /// A single server for all keys.
    #[must_use]
    pub fn single(address: SocketAddr) -> Self {
        Self::any_key(vec![address], 0)
    }

    /// Servers that each serve all keys of a database. The clients are spread evenly over them.
    #[must_use]
    pub fn any_key(nodes: Vec<SocketAddr>, database: u8) -> Self {
        Self { seeds: Vec::new(), nodes, owners: Vec::new(), database }
    }

    /// The database that each connection selects.
    #[must_use]
    pub fn database(&self) -> u8 {
        self.database
    }

    /// The only node that a client uses; `None` in a cluster, where the key decides.
    #[must_use]
    pub fn node_of_client(&self, client: usize) -> Option<NodeIndex> {
        self.owners.is_empty().then(|| NodeIndex(client % self.nodes.len()))
    }

    /// Reads `CLUSTER SLOTS` from the first seed that answers.
    ///
    /// # Errors
    /// If no seed answers, or a slot has no owner.
    pub fn discover(seeds: &[SocketAddr]) -> anyhow::Result<Self> {
        let seeds = seeds.to_vec();
        let mut topology = Self { seeds, nodes: Vec::new(), owners: Vec::new(), database: 0 };
        topology.refresh()?;
        Ok(topology)
    }

    /// Updates the map. Known nodes keep their index.
    ///
    /// # Errors
    /// If no seed and no known node returns a complete map. The old map is kept.
    pub fn refresh(&mut self) -> anyhow::Result<()> {
        let mut last = None;
        for address in self.nodes.clone().iter().chain(&self.seeds.clone()) {
            match fetch_slots(*address).and_then(|rows| self.update_owners(&rows)) {
                Ok(()) => return Ok(()),
                Err(error) => {
                    last = Some(error.context(format!("CLUSTER SLOTS failed on {address}")))
                }
            }
        }
        Err(last.unwrap_or_else(|| anyhow::anyhow!("no seed addresses")))
    }

    /// Applies a `MOVED slot host:port` reply and returns the node.
    ///
    /// # Errors
    /// If the reply is malformed.
    pub fn apply_redirect(&mut self, moved: &str) -> anyhow::Result<NodeIndex> {
        let mut words = moved.split(' ').skip(1);
        let slot: usize = words.next().context("MOVED without a slot")?.parse()?;
        let address = resolve(words.next().context("MOVED without an address")?)?;
        let node = self.node_index(address)?;
        if let Some(owner) = self.owners.get_mut(slot) {
            *owner = u16::try_from(node.0).expect("NODES_MAX fits into u16");
        }
        Ok(node)
    }

    /// Returns the node that serves a key.
    #[must_use]
    pub fn node_of(&self, key: &[u8; KEY_BYTES]) -> NodeIndex {
        if self.owners.is_empty() {
            return NodeIndex(0);
        }
        NodeIndex(usize::from(self.owners[usize::from(Slot::for_key(key).number())]))
    }

    /// Returns true for a cluster, where MOVED replies are expected.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        !self.owners.is_empty()
    }

    /// All nodes known so far, by index.
    #[must_use]
    pub fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    fn update_owners(&mut self, rows: &[Row]) -> anyhow::Result<()> {
        let mut owners = vec![u16::MAX; usize::from(Slot::COUNT)];
        for row in rows {
            let node = self.node_index(row.address)?;
            let range = owners.get_mut(row.first..=row.last).context("slots out of range")?;
            range.fill(u16::try_from(node.0).expect("NODES_MAX fits into u16"));
        }
        ensure!(!owners.contains(&u16::MAX), "a slot has no owner");
        self.owners = owners;
        Ok(())
    }

    fn node_index(&mut self, address: SocketAddr) -> anyhow::Result<NodeIndex> {
        if let Some(index) = self.nodes.iter().position(|node| *node == address) {
            return Ok(NodeIndex(index));
        }
        ensure!(self.nodes.len() < NODES_MAX, "more than {NODES_MAX} nodes");
        self.nodes.push(address);
        Ok(NodeIndex(self.nodes.len() - 1))
    }
}

/// A row of `CLUSTER SLOTS`: `[first, last]`, both inclusive.
struct Row {
    first: usize,
    last: usize,
    address: SocketAddr,
}

fn fetch_slots(address: SocketAddr) -> anyhow::Result<Vec<Row>> {
    match Connection::open(address, CONTROL_TIMEOUT)?.call(&[b"CLUSTER", b"SLOTS"])? {
        Value::Array(rows) => rows.iter().map(|row| read_row(row, address)).collect(),
        other => bail!("unexpected reply to CLUSTER SLOTS: {other:?}"),
    }
}

fn read_row(row: &Value, answering: SocketAddr) -> anyhow::Result<Row> {
    let Value::Array(row) = row else { bail!("CLUSTER SLOTS row is not an array") };
    let [Value::Integer(first), Value::Integer(last), Value::Array(node), ..] = row.as_slice()
    else {
        bail!("CLUSTER SLOTS row without slots and node")
    };
    let [Value::Bulk(Some(host)), Value::Integer(port), ..] = node.as_slice() else {
        bail!("CLUSTER SLOTS node without host and port")
    };
    let host = std::str::from_utf8(host)?;
    // An empty host is the queried node. Redis documentation, CLUSTER SLOTS.
    let host = if host.is_empty() { answering.ip().to_string() } else { host.to_owned() };
    let address = (host.as_str(), u16::try_from(*port)?).to_socket_addrs()?.next();
    Ok(Row {
        first: usize::try_from(*first)?,
        last: usize::try_from(*last)?,
        address: address.context("host does not resolve to an address")?,
    })
}

fn resolve(address: &str) -> anyhow::Result<SocketAddr> {
    address
        .to_socket_addrs()?
        .next()
        .with_context(|| format!("{address} does not resolve to an address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn of_two() -> Topology {
        let mut topology =
            Topology { seeds: Vec::new(), nodes: Vec::new(), owners: Vec::new(), database: 0 };
        let rows = [
            Row { first: 0, last: 8191, address: node(7001) },
            Row { first: 8192, last: 16383, address: node(7002) },
        ];
        topology.update_owners(&rows).unwrap();
        topology
    }

    #[test]
    fn a_key_is_sent_to_the_owner_of_its_slot() {
        let topology = of_two();
        let key = b"key:000000000001";
        let upper = usize::from(Slot::for_key(key).number() >= 8192);
        assert_eq!(topology.node_of(key).number(), upper);
    }

    #[test]
    fn an_incomplete_slot_map_is_rejected() {
        let mut topology = of_two();
        assert!(
            topology.update_owners(&[Row { first: 0, last: 100, address: node(7003) }]).is_err()
        );
        assert_eq!(topology.owners.len(), 16384);
    }

    #[test]
    fn a_redirection_changes_the_owner_of_its_slot() {
        let mut topology = of_two();
        let slot = Slot::for_key(b"key:000000000001").number();
        let moved = format!("MOVED {slot} 127.0.0.1:7003");
        assert_eq!(topology.apply_redirect(&moved).unwrap().number(), 2);
        assert_eq!(topology.node_of(b"key:000000000001").number(), 2);
        assert!(topology.apply_redirect("MOVED nonsense").is_err());
    }
}
