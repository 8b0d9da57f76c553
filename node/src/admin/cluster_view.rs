//! Cluster topology for Redis clients: all nodes are masters, each with the slots that it leads.
//!
//! Redis clients store one role per address, but a node leads some partitions and follows in others. So
//! followers are omitted. Every slot has an owner, ranges are merged and sorted, and members without slots
//! are included.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

use scatterhoard_resp::Encoder;
use scatterhoard_ring::{
    ClusterMap, Database, Epoch, Member, NodeId, Partition, PartitionId, Slot, SlotRange,
};

use crate::admin::context::AdminContext;
use crate::admin::readiness;
use crate::config::PreferredEndpoint;

/// Snapshot of the cluster topology.
pub(crate) struct ClusterView<'a> {
    me: NodeId,
    nodes: BTreeMap<NodeId, NodeView<'a>>,
    preferred: PreferredEndpoint,
    /// Owners of slot ranges, sorted by slot and merged.
    slot_owners: Vec<(SlotRange, NodeId)>,
    /// Number of slots whose partition is served, as far as this node can tell.
    slots_ok: u16,
    /// True if this node has not received anything from a majority of the members for a second.
    is_cut_off: bool,
    cluster_map: &'a ClusterMap,
}

struct NodeView<'a> {
    addr: SocketAddr,
    hostname: &'a str,
    peer_port: u16,
    alive: bool,
    slots: Vec<SlotRange>,
}

/// Address for clients, `host:port`. IPv6 addresses have no brackets: clients split at the last colon.
pub(crate) fn endpoint_of(member: &Member, preferred: PreferredEndpoint) -> String {
    let addr = member.endpoints.listen;
    let host = host_of(addr.ip(), &member.hostname, preferred);
    format!("{}:{}", host.unwrap_or_default(), addr.port())
}

/// `None`: clients use the host that they are connected to.
fn host_of(ip: IpAddr, hostname: &str, preferred: PreferredEndpoint) -> Option<Cow<'_, str>> {
    match preferred {
        PreferredEndpoint::Hostname if !hostname.is_empty() => Some(hostname.into()),
        PreferredEndpoint::Ip | PreferredEndpoint::Hostname => Some(ip.to_string().into()),
        PreferredEndpoint::Unknown => None,
    }
}

/// Node id for Redis clients, 40 hexadecimal digits: those of the id, repeated.
pub(crate) fn hex_of(node: NodeId) -> String {
    let digits = format!("{:016x}", node.number());
    digits.chars().cycle().take(40).collect()
}

/// The node with this id of 40 digits.
pub(crate) fn node_of(hex: &[u8]) -> Option<NodeId> {
    let digits = str::from_utf8(hex.get(..16)?).ok()?;
    let node = NodeId::new(u64::from_str_radix(digits, 16).ok()?);
    hex_of(node).as_bytes().eq_ignore_ascii_case(hex).then_some(node)
}

/// The owner of each partition for the replies to clients: its leader, or the planned leader if none is
/// known, so that every slot has an owner. If this node is cut off, it names other nodes for partitions
/// that it does not serve: they may have elected a leader.
fn partition_owners(core: &AdminContext, map: &ClusterMap) -> BTreeMap<PartitionId, NodeId> {
    let routes = core.partitions.routing.load();
    let is_cut_off = readiness::is_cut_off(core, map);
    let owner = |(&id, partition): (&PartitionId, &Partition)| {
        let placement = &partition.placement;
        let may_lead = |node: &NodeId| {
            map.members.contains_key(node) && !(is_cut_off && *node == core.shared.node)
        };
        let planned = || placement.leader_node().filter(may_lead);
        let any = || placement.nodes().find(may_lead).or_else(|| placement.nodes().next());
        let node = routes.server_of(id).or_else(planned).or_else(any)?;
        map.members.contains_key(&node).then_some((id, node))
    };
    map.partitions_of(Database::ZERO).filter_map(owner).collect()
}

impl<'a> ClusterView<'a> {
    pub(crate) fn new(core: &AdminContext, map: &'a ClusterMap) -> Self {
        let owners = partition_owners(core, map);
        let view = std::sync::Arc::clone(&core.partitions.views.borrow());
        let alive = |node: NodeId| {
            node == core.shared.node
                || view.alive.contains_key(&node)
                || core.shared.peers.is_connected(node)
        };
        let is_cut_off = readiness::is_cut_off(core, map);
        // Gossip still names a leader for some seconds after its last message.
        let is_responsive =
            |node| node == core.shared.node || !core.shared.peers.is_unresponsive(node);
        let routes = core.partitions.routing.load();
        let starting = readiness::observe(core, map).starting;
        let is_served = |id| match routes.server_of(id) {
            Some(leader) => !is_cut_off || is_responsive(leader),
            None => !is_cut_off && starting.contains(&id),
        };
        let seen_by = (core.shared.node, core.shared.config.preferred_endpoint);
        let view = Self::from_parts(seen_by, map, &owners, alive, is_served);
        Self { is_cut_off, ..view }
    }

    /// Returns true if clients should get the slot map from another node: this one is cut off and no slot is
    /// served.
    ///
    /// A node that is cut off but sees a leader (two of four nodes may be a majority of a partition's
    /// replicas) still replies: there may be no better one.
    pub(crate) fn is_unusable(&self) -> bool {
        self.is_cut_off && self.slots_ok == 0
    }

    fn from_parts(
        (me, preferred): (NodeId, PreferredEndpoint),
        map: &'a ClusterMap,
        owners: &BTreeMap<PartitionId, NodeId>,
        alive: impl Fn(NodeId) -> bool,
        is_served: impl Fn(PartitionId) -> bool,
    ) -> Self {
        // The reply needs an owner even if no remaining member can serve the slot: this node then returns the
        // error.
        let owner = |id| owners.get(&id).copied().unwrap_or(me);
        let slots =
            map.partitions_of(Database::ZERO).map(|(&id, partition)| (partition.slots, owner(id)));
        let rows = merge_ranges(slots.collect());
        let nodes = map.members.iter().map(|(&node, member)| {
            let slots = rows.iter().filter(|&&(_, owner)| owner == node).map(|&(slots, _)| slots);
            let view = NodeView {
                addr: member.endpoints.listen,
                hostname: &member.hostname,
                peer_port: member.endpoints.peer.port(),
                alive: alive(node),
                slots: slots.collect(),
            };
            (node, view)
        });
        let led = map.partitions_of(Database::ZERO).filter(|&(&id, _)| is_served(id));
        let slots_ok = led.map(|(_, partition)| partition.slots.len()).sum();
        Self {
            me,
            nodes: nodes.collect(),
            preferred,
            slot_owners: rows,
            slots_ok,
            is_cut_off: false,
            cluster_map: map,
        }
    }

    /// `CLUSTER SLOTS`. The map contains the address or host name that is not the preferred endpoint. Redis,
    /// `addNodeToNodeReply`.
    pub(crate) fn put_slots(&self, reply: &mut Encoder<'_>) {
        let rows = self
            .slot_owners
            .iter()
            .filter_map(|&(slots, node)| Some((slots, node, self.nodes.get(&node)?)));
        let rows: Vec<_> = rows.collect();
        reply.array(rows.len());
        for (slots, node, view) in rows {
            reply.array(3);
            put_range(reply, slots);
            reply.array(4);
            let (ip, endpoint) = (
                view.addr.ip().to_string(),
                host_of(view.addr.ip(), view.hostname, self.preferred),
            );
            reply.bulk_or_null(endpoint.as_deref());
            reply.integer(view.addr.port().into());
            reply.bulk(hex_of(node).as_bytes());
            let others = [("ip", &*ip), ("hostname", view.hostname)];
            let others = others
                .into_iter()
                .filter(|&(_, host)| !host.is_empty() && endpoint.as_deref() != Some(host));
            reply.map(others.clone().count());
            others.for_each(|(name, host)| put_text(reply, name, host));
        }
    }

    /// `CLUSTER SHARDS`: one shard per node.
    pub(crate) fn put_shards(&self, reply: &mut Encoder<'_>) {
        reply.array(self.nodes.len());
        for (&node, view) in &self.nodes {
            reply.map(2);
            reply.bulk(b"slots");
            reply.array(2 * view.slots.len());
            for &slots in &view.slots {
                put_range(reply, slots);
            }
            reply.bulk(b"nodes");
            reply.array(1);
            let ip = view.addr.ip().to_string();
            reply.map(if view.hostname.is_empty() { 7 } else { 8 });
            put_text(reply, "id", &hex_of(node));
            reply.bulk(b"port");
            reply.integer(view.addr.port().into());
            put_text(reply, "ip", &ip);
            reply.bulk(b"endpoint");
            reply.bulk_or_null(host_of(view.addr.ip(), view.hostname, self.preferred).as_deref());
            if !view.hostname.is_empty() {
                put_text(reply, "hostname", view.hostname);
            }
            put_text(reply, "role", "master");
            reply.bulk(b"replication-offset");
            reply.integer(0);
            put_text(reply, "health", if view.alive { "online" } else { "fail" });
        }
    }

    /// `CLUSTER NODES`. Both ping times are 0, since they are not measured as in Redis.
    pub(crate) fn nodes_text(&self) -> String {
        let epoch = epoch_of(self.cluster_map.epoch);
        let mut text = String::new();
        for (&node, view) in &self.nodes {
            let myself = if node == self.me { "myself," } else { "" };
            let (suspected, link) =
                if view.alive { ("", "connected") } else { (",fail?", "disconnected") };
            let (id, ip, port) = (hex_of(node), view.addr.ip(), view.addr.port());
            let (peer_port, hostname) = (view.peer_port, view.hostname);
            let comma = if hostname.is_empty() { "" } else { "," };
            write!(
                text,
                "{id} {ip}:{port}@{peer_port}{comma}{hostname} {myself}master{suspected} - 0 0 {epoch} {link}"
            )
            .expect("a String accepts all writes");
            for slots in &view.slots {
                let (first, last) = (slots.first(), slots.last());
                let written = match slots.len() {
                    1 => write!(text, " {first}"),
                    _ => write!(text, " {first}-{last}"),
                };
                written.expect("a String accepts all writes");
            }
            text.push('\n');
        }
        text
    }

    /// `CLUSTER INFO`
    pub(crate) fn info_text(&self) -> String {
        let epoch = epoch_of(self.cluster_map.epoch);
        // As with `cluster-require-full-coverage no`: a node that reaches a majority serves the remaining
        // partitions.
        let state = if self.slots_ok > 0 && !self.is_cut_off { "ok" } else { "fail" };
        let slots = (Slot::COUNT, self.slots_ok);
        let size = self.nodes.values().filter(|view| !view.slots.is_empty()).count();
        info_text(state, slots, (self.nodes.len(), size), epoch)
    }
}

/// `CLUSTER INFO` of a node that is not a member of a cluster yet.
pub(crate) fn info_text_without_cluster() -> String {
    info_text("fail", (0, 0), (1, 0), 0)
}

fn info_text(
    state: &str,
    (assigned, ok): (u16, u16),
    (nodes_count, size): (usize, usize),
    epoch: u64,
) -> String {
    let failed = assigned - ok;
    format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\n\
         cluster_slots_ok:{ok}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\n\
         cluster_known_nodes:{nodes_count}\r\ncluster_size:{size}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n\
         cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
         total_cluster_links_buffer_limit_exceeded:0\r\n"
    )
}

/// Merges adjacent ranges and sorts them by slot.
fn merge_ranges(mut slots: Vec<(SlotRange, NodeId)>) -> Vec<(SlotRange, NodeId)> {
    slots.sort_unstable();
    let mut rows: Vec<(SlotRange, NodeId)> = Vec::new();
    for (range, node) in slots {
        let (first, end) = (range.first().number(), range.last().number() + 1);
        let adjacent = rows
            .last()
            .filter(|&&(last, owner)| owner == node && last.last().number() + 1 == first);
        match adjacent.and_then(|&(last, _)| SlotRange::new(last.first().number(), end)) {
            Some(longer) => {
                rows.pop();
                rows.push((longer, node));
            }
            None => rows.push((range, node)),
        }
    }
    rows
}

/// A single number that increases with every version of the cluster map.
fn epoch_of(epoch: Epoch) -> u64 {
    (u64::from(epoch.generation.number().saturating_sub(1)) << 32) + epoch.index
}

fn put_range(reply: &mut Encoder<'_>, slots: SlotRange) {
    reply.integer(slots.first().number().into());
    reply.integer(slots.last().number().into());
}

fn put_text(reply: &mut Encoder<'_>, name: &str, value: &str) {
    reply.bulk(name.as_bytes());
    reply.bulk(value.as_bytes());
}

#[cfg(test)]
mod tests {
    use scatterhoard_resp::{Protocol, ReplyLimits, Value};
    use scatterhoard_ring::{
        ClusterId, ClusterSettings, Endpoints, Generation, Member, MemberState,
    };

    use super::*;

    fn member(node: u64) -> Member {
        let addr = |port: u16| SocketAddr::from(([10, 0, 0, node as u8], port));
        Member {
            node: NodeId::new(node),
            name: format!("n{node}"),
            zone: String::new(),
            endpoints: Endpoints {
                peer: addr(16_379),
                listen: addr(6379),
                any_key: addr(7379),
                http: addr(8379),
            },
            state: MemberState::Active,
            admitted: Epoch::default(),
            version: "1".into(),
            hostname: String::new(),
        }
    }

    /// A cluster map with four partitions and two members.
    fn map() -> ClusterMap {
        let epoch = Epoch { generation: Generation::new(1), index: 1 };
        let (cluster, settings) = (ClusterId::new(1), ClusterSettings::default());
        let mut map = ClusterMap::create(cluster, settings, member(1), 4, epoch).unwrap();
        map.members.insert(NodeId::new(2), member(2));
        map
    }

    fn view<'a>(map: &'a ClusterMap, owners: &[u64]) -> ClusterView<'a> {
        preferring(PreferredEndpoint::Ip, map, owners)
    }

    fn preferring<'a>(
        preferred: PreferredEndpoint,
        map: &'a ClusterMap,
        owners: &[u64],
    ) -> ClusterView<'a> {
        let owner = |(&id, &node): (&PartitionId, &u64)| (id, NodeId::new(node));
        let owners = map.partitions.keys().zip(owners).map(owner).collect();
        let alive = |node| node == NodeId::new(1);
        ClusterView::from_parts((NodeId::new(1), preferred), map, &owners, alive, |id| {
            id.number() != 3
        })
    }

    fn encoded_value(protocol: Protocol, encode: impl FnOnce(&mut Encoder<'_>)) -> Value {
        let mut out = Vec::new();
        encode(&mut Encoder::new(&mut out, protocol));
        let (value, bytes) = Value::decode(&out, ReplyLimits::DEFAULT).unwrap().unwrap();
        assert_eq!(bytes, out.len());
        value
    }

    #[test]
    fn a_node_id_has_forty_digits_and_can_be_decoded() {
        let node = NodeId::new(0x1234_5678_9abc_def0);
        let hex = hex_of(node);
        assert_eq!(hex, "123456789abcdef0123456789abcdef012345678");
        assert_eq!(node_of(hex.as_bytes()), Some(node));
        for invalid in ["", "aaaa", &hex[..39], "123456789abcdef0123456789abcdef012345679"] {
            assert_eq!(node_of(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn slots_are_merged_in_order_and_without_holes() {
        let map = map();
        let view = view(&map, &[1, 1, 2, 1]);
        let row = |first: i64, last: i64, node: u64| {
            let view = Value::Array(vec![
                Value::Bulk(format!("10.0.0.{node}").into()),
                Value::Integer(6379),
                Value::Bulk(hex_of(NodeId::new(node)).into()),
                Value::Array(vec![]),
            ]);
            Value::Array(vec![Value::Integer(first), Value::Integer(last), view])
        };
        let rows = vec![row(0, 8191, 1), row(8192, 12_287, 2), row(12_288, 16_383, 1)];
        assert_eq!(encoded_value(Protocol::Resp2, |out| view.put_slots(out)), Value::Array(rows));
    }

    #[test]
    fn a_member_without_slots_is_listed_without_a_range() {
        let map = map();
        let view = view(&map, &[1, 1, 1]);
        assert_eq!(
            view.slot_owners,
            [(SlotRange::ALL, NodeId::new(1))],
            "slots without an owner count as slots of this node"
        );
        let (one, two) = (hex_of(NodeId::new(1)), hex_of(NodeId::new(2)));
        let expected = format!(
            "{one} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-16383\n\
             {two} 10.0.0.2:6379@16379 master,fail? - 0 0 1 disconnected\n"
        );
        assert_eq!(view.nodes_text(), expected);
        let Value::Array(shards) = encoded_value(Protocol::Resp3, |out| view.put_shards(out))
        else {
            panic!("an array of shards");
        };
        let slots: Vec<_> = shards
            .iter()
            .map(|shard| match shard {
                Value::Map(pairs) => pairs[0].1.clone(),
                other => panic!("{other:?}"),
            })
            .collect();
        let all = [0, 16_383].map(Value::Integer).to_vec();
        assert_eq!(slots, [Value::Array(all), Value::Array(vec![])]);
    }

    #[test]
    fn host_names_and_ipv6_addresses_are_formatted_as_in_redis() {
        let mut map = map();
        let (one, two) = (NodeId::new(1), NodeId::new(2));
        map.members.get_mut(&one).unwrap().hostname = "one.example".to_owned();
        map.members.get_mut(&two).unwrap().endpoints.listen = "[::1]:7002".parse().unwrap();
        let text = view(&map, &[1, 2]).nodes_text();
        assert!(text.contains(" 10.0.0.1:6379@16379,one.example myself,master "), "{text}");
        assert!(text.contains(" ::1:7002@16379 master,fail? "), "{text}");

        let is_number = |part: &str| {
            part.strip_prefix(['*', '$', ':']).is_some_and(|number| number.parse::<i64>().is_ok())
        };
        let addresses = |preferred| {
            let view = preferring(preferred, &map, &[1, 2, 2, 2]);
            let mut out = Vec::new();
            view.put_slots(&mut Encoder::new(&mut out, Protocol::Resp2));
            let parts = String::from_utf8(out).unwrap();
            let parts = parts.split("\r\n").filter(|part| !is_number(part));
            let ids = [hex_of(one), hex_of(two)];
            let parts: Vec<_> = parts.filter(|&part| !ids.iter().any(|id| id == part)).collect();
            let endpoints = [one, two].map(|node| endpoint_of(&map.members[&node], preferred));
            (parts.join(" "), endpoints.join(" "))
        };
        for (preferred, slots, endpoints) in [
            (PreferredEndpoint::Ip, "10.0.0.1 hostname one.example ::1 ", "10.0.0.1:6379 ::1:7002"),
            (
                PreferredEndpoint::Hostname,
                "one.example ip 10.0.0.1 ::1 ",
                "one.example:6379 ::1:7002",
            ),
            (PreferredEndpoint::Unknown, "ip 10.0.0.1 hostname one.example ip ::1 ", ":6379 :7002"),
        ] {
            assert_eq!(
                addresses(preferred),
                (slots.to_owned(), endpoints.to_owned()),
                "{preferred:?}"
            );
        }
    }

    #[test]
    fn slots_without_a_leader_count_as_failed() {
        let map = map();
        let text = view(&map, &[1, 1, 2, 1]).info_text();
        for line in [
            "cluster_state:ok",
            "cluster_slots_assigned:16384",
            "cluster_slots_ok:12288",
            "cluster_slots_fail:4096",
            "cluster_known_nodes:2",
            "cluster_size:2",
        ] {
            assert!(text.split("\r\n").any(|it| it == line), "{line} in {text}");
        }
    }
}
