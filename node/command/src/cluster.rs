//! `CLUSTER …`: commands for the topology of the cluster.

use scatterhoard_ring::{Slot, SlotRange};

/// A command for the topology of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum ClusterCommand<'a> {
    /// `CLUSTER SLOTS`
    Slots,
    /// `CLUSTER SHARDS`
    Shards,
    /// `CLUSTER NODES`
    Nodes,
    /// `CLUSTER INFO`
    Info,
    /// `CLUSTER MYID`
    MyId,
    /// `CLUSTER MYSHARDID`
    MyShardId,
    /// `CLUSTER KEYSLOT key`: the slot number. The key need not exist.
    KeySlot {
        /// Any key.
        key: &'a [u8],
    },
    /// `CLUSTER COUNTKEYSINSLOT slot`
    CountKeysInSlot {
        /// The slot.
        slot: Slot,
    },
    /// `CLUSTER GETKEYSINSLOT slot count`
    GetKeysInSlot {
        /// The slot.
        slot: Slot,
        /// Maximum number of keys: `[0, 2^63)`.
        count: u64,
    },
    /// `CLUSTER SLOT-STATS …`
    SlotStats(SlotSelection),
    /// `CLUSTER LINKS`
    Links,
    /// `CLUSTER REPLICAS node`, also called `SLAVES`.
    Replicas {
        /// 40 hexadecimal digits, or any other text from the client. The reply to an unknown id is
        /// [`CommandError::unknown_node`](crate::CommandError::unknown_node).
        node: &'a [u8],
    },
    /// `CLUSTER MEET host port [peer-port]`
    Meet {
        /// An IP address or a host name.
        host: &'a [u8],
        /// The node's client port: `[0, 65535]`.
        port: u16,
        /// The node's peer port, if given.
        peer_port: Option<u16>,
    },
    /// `CLUSTER FORGET node`
    Forget {
        /// Like in `Replicas`.
        node: &'a [u8],
    },
    /// `CLUSTER FAILOVER [FORCE|TAKEOVER]`
    Failover(FailoverMode),
}

/// The slots in the reply to `CLUSTER SLOT-STATS`, among those that the node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotSelection {
    /// `SLOTSRANGE start-slot end-slot`: in ascending order.
    Range(SlotRange),
    /// `ORDERBY metric [LIMIT limit] [ASC|DESC]`. Slots with equal values are in ascending order.
    Ordered {
        /// The value by which the slots are sorted.
        metric: SlotMetric,
        /// Maximum number of slots: `[1, 16384]`.
        limit: u16,
        /// True for `ASC`.
        is_ascending: bool,
    },
}

/// A value in the statistics of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotMetric {
    /// Number of keys.
    Keys,
    /// Memory in bytes.
    Memory,
    /// Number of executed commands.
    Commands,
}

impl SlotMetric {
    /// All metrics with their names, in the order of the reply.
    pub const NAMED: [(&str, Self); 3] = [
        ("key-count", Self::Keys),
        ("memory-bytes", Self::Memory),
        ("command-count", Self::Commands),
    ];
}

/// Mode of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverMode {
    /// Coordinated with the leader.
    Coordinated,
    /// `FORCE`: without the leader.
    Force,
    /// `TAKEOVER`: without a majority.
    Takeover,
}
