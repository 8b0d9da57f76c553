//! Slot map: assignment of keys to nodes.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;

use scatterhoard_resp::Value;
use scatterhoard_slots::Slot;
use scatterhoard_tls::ClientTls;

use crate::{Connection, LoadError, Session};

/// Maximum number of nodes, so that a node and a client fit into one token of the event loop.
pub(crate) const NODES_MAX: usize = 1024;

/// Lets an any-key port of Scatterhoard execute commands for different partitions side by side.
const INDEPENDENT: &[&[u8]] = &[b"CLIENT", b"INDEPENDENT", b"ON"];

/// Index of a node: `[0, NODES_MAX)`. The index of an address stays the same during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeIndex(pub(crate) usize);

/// The nodes, the settings of connections to them, and the owner of each slot.
#[derive(Clone)]
pub struct Topology {
    nodes: Vec<SocketAddr>,
    /// Empty if every node serves all keys, so that no slots are computed.
    owners: Vec<NodeIndex>,
    session: Session,
    tls: Option<ClientTls>,
    /// The `host:port` from which each address was resolved, for the check of its certificate.
    names: BTreeMap<SocketAddr, String>,
    /// The node that reported the first map. It may own no slots.
    seed: SocketAddr,
    /// True if each connection sends [`INDEPENDENT`].
    is_independent: bool,
}

impl Topology {
    /// Servers that each serve all keys. The clients are spread evenly over them.
    ///
    /// # Panics
    /// If there are no servers, or more than 1024.
    #[must_use]
    pub fn any_key(nodes: Vec<SocketAddr>, session: Session) -> Self {
        assert!((1..=NODES_MAX).contains(&nodes.len()), "number of nodes out of range");
        Self {
            seed: nodes[0],
            nodes,
            owners: Vec::new(),
            session,
            tls: None,
            names: BTreeMap::new(),
            is_independent: false,
        }
    }

    /// Enables or disables TLS for all nodes.
    #[must_use]
    pub fn with_tls(self, tls: Option<ClientTls>) -> Self {
        Self { tls, ..self }
    }

    /// Declares on each connection that its requests need no order, if the first server accepts that. It is asked on a
    /// connection of its own, because some proxies close one after an unknown command.
    #[must_use]
    pub fn with_independent_requests(self) -> Self {
        let is_independent = !self.is_cluster()
            && self.connect(self.seed).and_then(|mut it| it.call(INDEPENDENT)).is_ok();
        Self { is_independent, ..self }
    }

    /// Returns the cluster of a server, or only the server if it does not support `CLUSTER SLOTS`.
    ///
    /// # Errors
    /// If the server cannot be reached or rejects the session, or if a slot has no owner.
    pub fn discover(seed: SocketAddr, session: Session) -> Result<Self, LoadError> {
        Self::discover_with_tls(seed, &seed.to_string(), session, None)
    }

    /// As [`Self::discover`], optionally with TLS. `name` is the `host:port` that was resolved to `seed`.
    ///
    /// # Errors
    /// As [`Self::discover`].
    pub fn discover_with_tls(
        seed: SocketAddr,
        name: &str,
        session: Session,
        tls: Option<ClientTls>,
    ) -> Result<Self, LoadError> {
        let mut topology = Self::any_key(vec![seed], session).with_tls(tls);
        topology.names.insert(seed, name.to_owned());
        let mut connection = topology.connect(seed)?;
        // Detects a missing password, which must not be mistaken for missing cluster support.
        connection.call(&[b"PING"])?;
        match fetch_slots(&mut connection, seed) {
            Ok(rows) => {
                topology.nodes.clear();
                topology.update_owners(&rows)?;
                Ok(topology)
            }
            // Some proxies close the connection after an unknown command.
            Err(LoadError::Rejected { .. } | LoadError::Connection(..)) => Ok(topology),
            Err(error) => Err(error),
        }
    }

    /// Returns the current state of a cluster, without nodes that own no slots any more. Returns a copy if this is
    /// not a cluster, or no known node has a complete map.
    #[must_use]
    pub fn rediscover(&self) -> Self {
        let known = self.nodes.iter().chain([&self.seed]).filter(|_| self.is_cluster());
        let mut current = known.filter_map(|&node| {
            Self::discover_with_tls(node, &self.name(node), self.session.clone(), self.tls.clone())
                .ok()
        });
        current.find(Self::is_cluster).unwrap_or_else(|| self.clone())
    }

    /// Returns true for a cluster, where MOVED replies are expected.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        !self.owners.is_empty()
    }

    /// The nodes that serve keys.
    #[must_use]
    pub fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    /// The node that serves a slot; `None` outside a cluster.
    #[must_use]
    pub fn owner(&self, slot: Slot) -> Option<SocketAddr> {
        self.owners.get(usize::from(slot.number())).map(|node| self.nodes[node.0])
    }

    /// Opens a connection to a node, with the session and TLS.
    ///
    /// # Errors
    /// As [`Connection::open`].
    pub fn connect(&self, node: SocketAddr) -> Result<Connection, LoadError> {
        let mut connection =
            Connection::open_as(node, &self.name(node), &self.session, self.tls.as_ref())?;
        match self.is_independent.then(|| connection.call(INDEPENDENT)) {
            // Another server may have an earlier release.
            None | Some(Ok(_) | Err(LoadError::Rejected { .. })) => Ok(connection),
            Some(Err(error)) => Err(error),
        }
    }

    fn name(&self, node: SocketAddr) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    /// Returns the node for a request. In a cluster the key decides, otherwise the client.
    pub(crate) fn route(&self, client: usize, key: &[u8]) -> NodeIndex {
        if self.is_cluster() {
            self.owners[usize::from(Slot::for_key(key).number())]
        } else {
            NodeIndex(client % self.nodes.len())
        }
    }

    /// Updates the map. Returns false, and keeps the old map, if no known node has a complete one.
    pub(crate) fn refresh(&mut self) -> bool {
        self.nodes.clone().into_iter().chain([self.seed]).any(|address| {
            self.connect(address)
                .and_then(|mut connection| fetch_slots(&mut connection, address))
                .and_then(|rows| self.update_owners(&rows))
                .is_ok()
        })
    }

    /// Applies a `MOVED slot host:port` reply of a node in a cluster.
    pub(crate) fn apply_redirect(&mut self, moved: &str, from: NodeIndex) -> Result<(), LoadError> {
        let (slot, host, port) =
            parse_moved(moved).ok_or_else(|| LoadError::Protocol(moved.into()))?;
        let node = self.node_index(resolve(host, port, self.nodes[from.0])?, host)?;
        self.owners[usize::from(slot.number())] = node;
        Ok(())
    }

    fn update_owners(&mut self, rows: &[Row]) -> Result<(), LoadError> {
        let invalid = |reason: &str| LoadError::SlotMap(reason.into());
        let mut owners = vec![None; usize::from(Slot::COUNT)];
        for row in rows {
            let range =
                owners.get_mut(row.slots.clone()).ok_or_else(|| invalid("slots out of range"))?;
            range.fill(Some(self.node_index(row.address, &row.host)?));
        }
        let owners: Option<_> = owners.into_iter().collect();
        self.owners =
            owners.ok_or_else(|| invalid("a slot has no owner; the cluster is not ready"))?;
        Ok(())
    }

    fn node_index(&mut self, address: SocketAddr, host: &str) -> Result<NodeIndex, LoadError> {
        if let Some(index) = self.nodes.iter().position(|node| *node == address) {
            return Ok(NodeIndex(index));
        }
        if self.nodes.len() == NODES_MAX {
            return Err(LoadError::SlotMap(format!("more than {NODES_MAX} nodes")));
        }
        if !host.is_empty() {
            self.names.entry(address).or_insert_with(|| format!("{host}:{}", address.port()));
        }
        self.nodes.push(address);
        Ok(NodeIndex(self.nodes.len() - 1))
    }
}

/// A row of `CLUSTER SLOTS`.
struct Row {
    slots: RangeInclusive<usize>,
    address: SocketAddr,
    host: String,
}

fn fetch_slots(connection: &mut Connection, answering: SocketAddr) -> Result<Vec<Row>, LoadError> {
    let malformed = || LoadError::SlotMap("malformed reply to CLUSTER SLOTS".into());
    let Value::Array(rows) = connection.call(&[b"CLUSTER", b"SLOTS"])? else {
        return Err(malformed());
    };
    let read = |row| {
        let (slots, host, port) = parse_row(row).ok_or_else(malformed)?;
        Ok(Row { slots, address: resolve(host, port, answering)?, host: host.to_owned() })
    };
    rows.iter().map(read).collect()
}

fn parse_row(row: &Value) -> Option<(RangeInclusive<usize>, &str, u16)> {
    let Value::Array(row) = row else { return None };
    let [Value::Integer(first), Value::Integer(last), Value::Array(node), ..] = row.as_slice()
    else {
        return None;
    };
    let (host, port) = match node.as_slice() {
        [Value::Bulk(host), Value::Integer(port), ..] => (std::str::from_utf8(host).ok()?, port),
        [Value::Null, Value::Integer(port), ..] => ("", port),
        _ => return None,
    };
    let slots = usize::try_from(*first).ok()?..=usize::try_from(*last).ok()?;
    Some((slots, host, u16::try_from(*port).ok()?))
}

fn parse_moved(moved: &str) -> Option<(Slot, &str, u16)> {
    let (slot, address) = moved.strip_prefix("MOVED ")?.split_once(' ')?;
    let (host, port) = address.rsplit_once(':')?;
    Some((Slot::new(slot.parse().ok()?)?, host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// An empty host is that of the answering node (Redis documentation, `CLUSTER SLOTS`). For a name, the IP version of
/// that node is preferred, because it is known to work.
fn resolve(host: &str, port: u16, answering: SocketAddr) -> Result<SocketAddr, LoadError> {
    if host.is_empty() {
        return Ok(SocketAddr::new(answering.ip(), port));
    }
    let addresses = (host, port).to_socket_addrs().into_iter().flatten();
    let address = addresses.min_by_key(|address| address.is_ipv4() != answering.is_ipv4());
    address.ok_or_else(|| LoadError::SlotMap(format!("cannot resolve {host}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn of_two() -> Topology {
        let mut topology = Topology::any_key(vec![node(7001)], Session::default());
        let rows = [
            Row { slots: 0..=8191, address: node(7001), host: String::new() },
            Row { slots: 8192..=16383, address: node(7002), host: String::new() },
        ];
        topology.update_owners(&rows).unwrap();
        topology
    }

    #[test]
    fn a_key_is_sent_to_the_owner_of_its_slot() {
        let topology = of_two();
        let key = b"key:000000000001";
        let upper = usize::from(Slot::for_key(key).number() >= 8192);
        assert_eq!(topology.route(0, key).0, upper);
    }

    #[test]
    fn an_incomplete_slot_map_is_rejected() {
        let mut topology = of_two();
        assert!(
            topology
                .update_owners(&[Row { slots: 0..=100, address: node(7003), host: String::new() }])
                .is_err()
        );
        assert_eq!(topology.owners.len(), 16384);
    }

    #[test]
    fn a_redirection_changes_the_owner_of_its_slot() {
        let mut topology = of_two();
        for (target, expected) in
            [("10.0.0.1:1", "10.0.0.1:1"), (":2", "127.0.0.1:2"), ("::1:3", "[::1]:3")]
        {
            topology.apply_redirect(&format!("MOVED 0 {target}"), NodeIndex(0)).unwrap();
            assert_eq!(topology.owner(Slot::FIRST), expected.parse().ok());
        }
        for invalid in ["MOVED nonsense", "MOVED 16384 :1"] {
            assert!(topology.apply_redirect(invalid, NodeIndex(0)).is_err());
        }
    }
}
