//! Slot map of the client: the leader of each slot, as reported by the nodes. Does not handle connections.

use std::fmt;
use std::sync::Arc;

use scatterhoard_slots::Slot;

use crate::{Error, Value};

/// Client address of a node: `host:port`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddr(Arc<str>);

impl NodeAddr {
    /// The node at this address.
    #[must_use]
    pub fn new(address: &str) -> Self {
        Self(address.into())
    }

    /// The address as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Resolves an address reported by this node: without a host, the host is that of this node.
    fn resolve(&self, host: &str, port: &str) -> Self {
        let own = self.0.rsplit_once(':').map_or(&*self.0, |(host, _)| host);
        let host = if host.is_empty() { own } else { host };
        // IPv6 addresses are reported without brackets.
        if host.contains(':') && !host.starts_with('[') {
            Self(format!("[{host}]:{port}").into())
        } else {
            Self(format!("{host}:{port}").into())
        }
    }

    /// Parses the text of a `MOVED` or `ASK` from this node: the slot, and the target address.
    pub(crate) fn parse_redirect(&self, text: &str) -> Option<(Slot, Self)> {
        let (slot, address) = text.split_once(' ')?;
        let (host, port) = address.trim_end().rsplit_once(':')?;
        Some((Slot::new(slot.parse().ok()?)?, self.resolve(host, port)))
    }
}

impl fmt::Debug for NodeAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// No node is known for a slot.
const NO_NODE: u16 = u16::MAX;

/// Index of a node in one slot map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeIndex(u16);

/// Map from slots to their leaders.
#[derive(Clone, Debug)]
pub(crate) struct SlotMap {
    nodes: Vec<NodeAddr>,
    /// For each slot, the index of its leader in `nodes`.
    leaders: Box<[u16]>,
    is_single_server: bool,
}

impl SlotMap {
    /// A map without leaders.
    pub(crate) fn empty() -> Self {
        let leaders = vec![NO_NODE; usize::from(Slot::COUNT)].into();
        Self { nodes: Vec::new(), leaders, is_single_server: false }
    }

    /// A map for a single server with all slots, which is not a cluster, or is the any-key port of one.
    pub(crate) fn single_node(node: NodeAddr) -> Self {
        let leaders = vec![0; usize::from(Slot::COUNT)].into();
        Self { nodes: vec![node], leaders, is_single_server: true }
    }

    /// The server of a map from [`Self::single_node`], unless it has redirected a request.
    pub(crate) fn single_server(&self) -> Option<&NodeAddr> {
        self.nodes.first().filter(|_| self.is_single_server)
    }

    /// Parses the answer of a node to `CLUSTER SLOTS`.
    ///
    /// # Errors
    /// The answer is invalid.
    pub(crate) fn from_slots_reply(
        reporting_node: &NodeAddr,
        reply: &Value,
    ) -> Result<Self, Error> {
        let invalid = || reply.unexpected("ranges of slots");
        let Value::Array(ranges) = reply else { return Err(invalid()) };
        let mut slot_map = Self::empty();
        for range in ranges {
            let Value::Array(range) = range else { return Err(invalid()) };
            let [Value::Integer(first), Value::Integer(last), Value::Array(leader), ..] =
                &range[..]
            else {
                return Err(invalid());
            };
            let [host, Value::Integer(port), ..] = &leader[..] else { return Err(invalid()) };
            let host = match host {
                Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                Value::Text(text) => text.clone(),
                // From old servers: the address of the server itself.
                Value::Nil => String::new(),
                _ => return Err(invalid()),
            };
            let slot = |number: i64| u16::try_from(number).ok().and_then(Slot::new);
            let (first, last) = slot(*first).zip(slot(*last)).ok_or_else(invalid)?;
            let node = slot_map.get_or_add_node(reporting_node.resolve(&host, &port.to_string()));
            for leader in
                slot_map.leaders.get_mut(index(first)..=index(last)).ok_or_else(invalid)?
            {
                *leader = node;
            }
        }
        Ok(slot_map)
    }

    pub(crate) fn leader(&self, slot: Slot) -> Option<&NodeAddr> {
        self.leader_index(slot).map(|leader| self.node(leader))
    }

    /// Leader of a slot, as an index that is valid only in this map.
    pub(crate) fn leader_index(&self, slot: Slot) -> Option<NodeIndex> {
        let leader = self.leaders[index(slot)];
        (usize::from(leader) < self.nodes.len()).then_some(NodeIndex(leader))
    }

    /// The node with this index.
    pub(crate) fn node(&self, node_index: NodeIndex) -> &NodeAddr {
        &self.nodes[usize::from(node_index.0)]
    }

    pub(crate) fn nodes(&self) -> &[NodeAddr] {
        &self.nodes
    }

    /// Sets the leader of a slot after a redirection.
    pub(crate) fn set_leader(&mut self, slot: Slot, node: NodeAddr) {
        self.is_single_server = false;
        self.leaders[index(slot)] = self.get_or_add_node(node);
    }

    fn get_or_add_node(&mut self, node: NodeAddr) -> u16 {
        let position = self.nodes.iter().position(|known| *known == node).unwrap_or_else(|| {
            self.nodes.push(node);
            self.nodes.len() - 1
        });
        u16::try_from(position).unwrap_or(NO_NODE)
    }
}

fn index(slot: Slot) -> usize {
    usize::from(slot.number())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn address() -> NodeAddr {
        NodeAddr::new("10.0.0.1:7001")
    }

    fn range(first: i64, last: i64, host: &str, port: i64) -> Value {
        let host = Value::Bytes(host.to_owned().into());
        let leader = Value::Array(vec![host, Value::Integer(port)]);
        Value::Array(vec![Value::Integer(first), Value::Integer(last), leader])
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).expect("a slot")
    }

    #[test]
    fn slot_ranges_define_the_leaders() {
        let reply =
            Value::Array(vec![range(0, 99, "10.0.0.2", 7001), range(200, 16_383, "", 7003)]);
        let mut slot_map = SlotMap::from_slots_reply(&address(), &reply).expect("a valid reply");
        let leader = |topology: &SlotMap, number| {
            topology.leader(slot(number)).map(|node| node.as_str().to_owned())
        };
        assert_eq!(leader(&slot_map, 99).as_deref(), Some("10.0.0.2:7001"));
        assert_eq!(leader(&slot_map, 100), None);
        assert_eq!(leader(&slot_map, 16_383).as_deref(), Some("10.0.0.1:7003"));
        slot_map.set_leader(slot(100), NodeAddr::new("10.0.0.2:7001"));
        assert_eq!(leader(&slot_map, 100).as_deref(), Some("10.0.0.2:7001"));
        assert_eq!(slot_map.nodes().len(), 2);
    }

    #[test]
    fn redirections_are_parsed() {
        let redirect = |text: &str| {
            address().parse_redirect(text).map(|(slot, to)| (slot.number(), to.as_str().to_owned()))
        };
        assert_eq!(redirect("17 10.0.0.3:7002"), Some((17, "10.0.0.3:7002".to_owned())));
        assert_eq!(redirect("17 :7002"), Some((17, "10.0.0.1:7002".to_owned())));
        assert_eq!(redirect("17 ::1:7002"), Some((17, "[::1]:7002".to_owned())));
        assert_eq!(redirect("17 [::1]:7002"), Some((17, "[::1]:7002".to_owned())));
        for text in ["", "17", "x 10.0.0.3:7002", "16384 10.0.0.3:7002", "1 nowhere"] {
            assert_eq!(redirect(text), None, "{text:?}");
        }
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Nil),
            any::<i64>().prop_map(Value::Integer),
            (0..20_000_i64).prop_map(Value::Integer),
            "[a-z]{0,3}".prop_map(|text| Value::Bytes(text.into())),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop::collection::vec(inner, 0..5).prop_map(Value::Array)
        })
    }

    proptest! {
        #[test]
        fn parsing_any_reply_does_not_panic(reply in value()) {
            let _whatever = SlotMap::from_slots_reply(&address(), &reply);
        }

        #[test]
        fn every_slot_of_a_range_has_its_leader(first in 0..16_384_i64, length in 0..16_384_i64) {
            let last = (first + length).min(16_383);
            let reply = Value::Array(vec![range(first, last, "h", 1)]);
            let slot_map = SlotMap::from_slots_reply(&address(), &reply).expect("a valid reply");
            for number in 0..Slot::COUNT {
                let leads = slot_map.leader(slot(number)).is_some();
                prop_assert_eq!(leads, (first..=last).contains(&i64::from(number)));
            }
        }
    }
}
