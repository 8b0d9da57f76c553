//! Responses about the distribution of slots: partitions that split and merge, the ring, moves, and their preview.

use serde::{Deserialize, Serialize};

use crate::UnknownFields;

/// The partitions of the sharded database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Partitioning {
    /// The intended number: `auto`, or a number.
    pub setting: String,
    /// The current number.
    pub count: usize,
    /// Points on the ring of a member with weight 1.
    pub virtual_nodes: u16,
    /// Number of partitions that splits and merges can still create. Ids are never reused.
    pub ids_left: usize,
    /// The splits and merges in progress.
    pub reshapes: Vec<Reshape>,
}

impl Partitioning {
    /// Below this number of ids, operators are warned: two changes to the maximum number of partitions may use them up.
    const IDS_LOW: usize = 4096;

    /// A warning if few partition ids are left.
    pub fn ids_warning(&self) -> Option<String> {
        let left = self.ids_left;
        (left < Self::IDS_LOW).then(|| {
            format!("only {left} partition ids are left: without them, partitions no longer split or merge")
        })
    }
}

/// A replacement of adjacent partitions by new ones with the same slots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Reshape {
    /// Ids of the partitions to replace.
    pub parents: Vec<u16>,
    /// First and last slot of each new partition.
    pub children: Vec<[u16; 2]>,
}

/// A copy of a partition that its leader is sending.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Transfer {
    /// Name of the receiver.
    pub member: String,
    /// Bytes that were sent.
    pub sent_bytes: u64,
    /// Estimated size of the whole copy.
    pub total_bytes: u64,
    /// Rate of the last seconds; 0 until it can be measured.
    pub bytes_per_second: u64,
    /// Remaining time at this rate.
    pub seconds_left: Option<u64>,
    /// From a leader of a later release.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    pub unknown: UnknownFields,
}

/// The consistent-hash ring. Positions are the highest 32 bits of hashes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Ring {
    /// The virtual nodes of each member.
    pub members: Vec<RingMember>,
    /// The start of each partition's walk around the ring.
    pub partitions: Vec<RingPartition>,
}

/// The virtual nodes of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RingMember {
    /// Name of the member.
    pub name: String,
    /// Number of its points.
    pub points_count: usize,
    /// Their positions, ascending. Only a sample if the ring has more than 16,384 points.
    pub points: Vec<u32>,
}

/// The place of a partition on the ring.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RingPartition {
    /// Id of the partition.
    pub id: u16,
    /// Its position.
    pub position: u32,
}

/// The changes that the controller will still make, if members and sizes stay as they are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Preview {
    /// The intended number of partitions that was assumed: `auto`, or a number.
    pub setting: String,
    /// Number of partitions of the sharded database.
    pub partitions: Change,
    /// The changes in their order, first those in progress.
    pub steps: Vec<Step>,
    /// False if more steps follow than a preview may have. The values after it are then not the final ones.
    pub complete: bool,
    /// The slots of each member.
    pub members: Vec<MemberPreview>,
    /// Memory of all replicas that are still to be copied.
    pub moved_bytes: u64,
    /// `transfer-rate` of the node that answers, in bytes per second; 0: no limit.
    pub transfer_rate: u64,
    /// Time that the member with the most to send needs at this rate. Null without a limit.
    pub seconds_min: Option<u64>,
    /// The keys that full members will evict for their new replicas. Missing if none are expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Eviction"))]
    pub eviction: Option<Eviction>,
}

/// An estimate of evictions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Eviction {
    /// Number of evicted keys.
    pub keys: u64,
    /// Memory of one copy of them.
    pub bytes: u64,
    /// Number of keys in all databases now.
    pub keys_before: u64,
}

impl std::fmt::Display for Eviction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { keys, bytes, keys_before } = self;
        let mib = *bytes as f64 / f64::from(1 << 20);
        write!(
            f,
            "about {keys} of {keys_before} keys ({mib:.1} MiB) will be evicted, because the nodes that get replicas lack the memory"
        )
    }
}

/// A number before and after the steps of a preview.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Change {
    /// Now.
    pub before: u32,
    /// After the last step.
    pub after: u32,
}

/// The slots of the sharded database on one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct MemberPreview {
    /// Name of the member.
    pub name: String,
    /// Slots of which it has a replica.
    pub stored_slots: Change,
    /// Slots that it leads.
    pub led_slots: Change,
}

/// One change in a preview.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Step {
    /// Its effect.
    pub kind: StepKind,
    /// First and last slot that it concerns.
    pub slots: [u16; 2],
    /// The unsharded database; null for the sharded database 0.
    pub database: Option<u8>,
    /// The member that gives up a replica or the leadership, if there is one.
    pub from: Option<String>,
    /// The member that gets it, if there is one.
    pub to: Option<String>,
    /// Memory of the replica that is still to be copied.
    pub bytes: u64,
    /// Number of partitions with these slots.
    pub partitions: Change,
    /// True if it has begun.
    pub running: bool,
}

/// The effect of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StepKind {
    /// A replica moves, is added, or is removed.
    Move,
    /// Another replica leads. No data moves.
    Leader,
    /// Partitions split or merge. No data moves.
    Reshape,
    /// A word of a later release.
    #[serde(other)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown,
}
