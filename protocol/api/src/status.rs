//! Responses about the cluster: its members, partitions and problems.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    DataFolder, Event, Eviction, HitRatioEstimate, Partitioning, PersistenceStatus, Transfer,
    UnknownFields,
};

/// Status of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Status {
    /// Id of the cluster.
    pub cluster: Option<String>,
    /// Name of the node that answers.
    pub name: String,
    /// Id of its process.
    pub node: String,
    /// Address on which the any-key port of this node listens. Missing if it has no TCP port for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub any_key_bound: Option<String>,
    /// Path of the Unix socket of this node. Missing if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub unix_socket: Option<String>,
    /// The reasons against `ready`, or why the node is not a member yet.
    #[serde(default)]
    pub not_ready: Vec<String>,
    /// All problems, the most severe first. Missing in earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Vec<Problem>"))]
    pub problems: Option<Vec<Problem>>,
    /// Bytes that new replicas have received. Only with `?cluster`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Vec<ReplicaCopy>"))]
    pub copies: Option<Vec<ReplicaCopy>>,
    /// The data folder of this node; with `?cluster`, those of all members that answer. Missing if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_folders: Vec<DataFolder>,
    /// `None` until the node is a member.
    #[serde(flatten, deserialize_with = "if_member")]
    pub details: Option<ClusterStatus>,
}

/// Reads the fields of a member. By default, serde would also give `None` if one of them is invalid.
fn if_member<'de, D: Deserializer<'de>>(fields: D) -> Result<Option<ClusterStatus>, D::Error> {
    let fields = serde_json::Value::deserialize(fields)?;
    let details = fields.get("members").map(|_| ClusterStatus::deserialize(&fields));
    details.transpose().map_err(D::Error::custom)
}

/// The fields of the status that only a member has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// Epoch of the cluster map.
    pub epoch: String,
    /// Release of the node that answers.
    pub version: String,
    /// Missing in release 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "VersionStatus"))]
    pub cluster_version: Option<VersionStatus>,
    /// Missing in release 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "PersistenceStatus"))]
    pub persistence: Option<PersistenceStatus>,
    /// True if database 0 of the any-key port is unsharded, as with `--standalone`. Missing in release 0.1.2 and earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "bool"))]
    pub standalone: Option<bool>,
    /// The settings of the databases. Missing in release 0.1.2 and earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "crate::DatabaseSettings"))]
    pub database_settings: Option<crate::DatabaseSettings>,
    /// Time by the clock of the node that answers.
    pub wall_clock_ms: u64,
    /// The health of the cluster.
    pub summary: Summary,
    /// Replicas that each partition lacks, because there are fewer members than `--replicas`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "usize"))]
    pub missing_replicas: Option<usize>,
    /// Number of further nodes that may fail before a partition or the controller has no majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "usize"))]
    pub tolerated_failures: Option<usize>,
    /// Missing in release 0.1.1 and earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Replication"))]
    pub replication: Option<Replication>,
    /// A sentence on why the loss of a zone may leave a partition or the controller without a majority. Missing if it
    /// cannot, for a single node, and for nodes on one machine without zones. It does not affect `summary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub zone_risk: Option<String>,
    /// Of the node that answers. Missing without `maxmemory` or with the policy `noeviction`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "HitRatioEstimate"))]
    pub hit_ratio_estimate: Option<HitRatioEstimate>,
    /// The newest event of the kind `writes-lost`, at this node or a member that has answered. It does not affect `summary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Event"))]
    pub last_loss: Option<Event>,
    /// True if the cluster is complete and balanced.
    pub ready: bool,
    /// True if this node can serve clients.
    pub node_ready: bool,
    /// Only the leader of the controller reports lost partitions.
    pub lost_groups: Vec<LostGroup>,
    /// Its leader and voters.
    pub controller: Controller,
    /// All members, also those that do not respond.
    pub members: Vec<Member>,
    /// Missing in release 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Partitioning"))]
    pub partitioning: Option<Partitioning>,
    /// The partitions of all databases: those of the sharded one in the order of their slots, then the others.
    pub partitions: Vec<Partition>,
    /// The size and the evictions of each database. Missing in release 0.1.2 and earlier ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub database_usage: Vec<DatabaseUsage>,
    /// Number of replicas on this node that have failed since its start.
    pub failed_replicas_count: u64,
    /// The failed replicas that this node still has.
    pub failed_replicas: Vec<FailedReplica>,
}

/// The size and the evictions of a database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DatabaseUsage {
    /// Its number on the any-key port. Null if only the cluster port has it.
    pub number: Option<u8>,
    /// True if it is spread over all nodes.
    pub sharded: bool,
    /// True if its keys are never evicted.
    pub protected: bool,
    /// Null if that of a partition is unknown.
    pub keys: Option<usize>,
    /// Memory of one copy. Null if that of a partition is unknown.
    pub bytes: Option<u64>,
    /// Keys that the node has evicted as a leader since its start. With `?cluster`: the sum of all members that answer, and
    /// at least `replica_evicted_keys`, which survives the restart of a leader.
    pub evicted_keys: u64,
    /// Keys evicted from the replicas of the node, as in `INFO`; with `?cluster`, the highest count. Missing before release 0.1.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "u64"))]
    pub replica_evicted_keys: Option<u64>,
}

/// The number of replicas, and the progress of its change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Replication {
    /// Replicas of each partition, if there are enough members.
    pub replicas: u8,
    /// The setting for the replicas that writes need.
    pub min_replicas: u8,
    /// The replicas that writes need now. Below `min_replicas` until all partitions have had that many.
    pub enforced_min_replicas: u8,
    /// Partitions that have no leader, or not exactly the intended voters. Only with `?cluster`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "usize"))]
    pub incomplete_partitions: Option<usize>,
}

/// The cluster version, and the progress of an upgrade.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct VersionStatus {
    /// The version whose features can be used.
    #[cfg_attr(feature = "openapi", schemars(range(min = 1)))]
    pub active: u16,
    /// The version that a node needs to join.
    #[cfg_attr(feature = "openapi", schemars(range(min = 1)))]
    pub required: u16,
    /// The highest one that all members support.
    #[cfg_attr(feature = "openapi", schemars(range(min = 1)))]
    pub supported: u16,
    /// True during an upgrade, while nodes can return to their earlier release.
    pub rollback_possible: bool,
    /// Time until the automatic upgrade, if one is scheduled.
    pub upgrade_in_seconds: Option<u64>,
    /// The same, in sentences.
    pub text: String,
}

/// The state of the cluster in a few sentences.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Summary {
    /// Severity of the worst problem.
    pub level: Level,
    /// The problems, or that there are none.
    pub text: String,
    /// A command that helps.
    pub command: Option<String>,
    /// Time since when the level has not changed. Null if it is new, or due to the report of another member.
    pub since_ms: Option<u64>,
    /// True if all leaders have answered, and no problem can make requests fail. Missing in earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "bool"))]
    pub all_served: Option<bool>,
}

/// A problem of the cluster or of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Problem {
    /// A word for programs, such as `lost_quorum` or `held_writes`. Later releases may add words.
    pub kind: String,
    /// `critical` if requests fail, otherwise `warning`.
    pub level: Level,
    /// The description for people. Its wording may change.
    pub text: String,
    /// Name of the member that has the problem. Missing if it has no single one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub member: Option<String>,
    /// The remedy, in sentences that lead to `command`. Missing if `text` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub advice: Option<String>,
    /// A command that helps. One of `hoard` lacks the flags with which the reader reaches the node, such as `--http`.
    pub command: Option<String>,
    /// True if it makes `/ready?cluster` and `hoard ready` fail at the node that answers.
    pub affects_ready: bool,
    /// True if it makes `/ready` fail at the node that answers.
    pub affects_node_ready: bool,
}

/// State of the cluster, for colours and exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All requests are served, and the cluster is complete.
    Ok,
    /// No requests are known to fail, but something needs attention or is being repaired.
    Warning,
    /// Some requests fail, or the cluster has two histories.
    Critical,
    /// A word of a later release.
    #[serde(other)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown,
}

/// A Raft group that has no quorum, and waits for nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct LostGroup {
    /// A partition, or the controller.
    pub group: String,
    /// Reason why it cannot recover automatically.
    pub reason: String,
}

/// The Raft group that manages membership and placement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Controller {
    /// Name of the leader, if one is known.
    pub leader: Option<String>,
    /// Members that have a replica in the cluster map.
    pub voters: Vec<String>,
}

/// A node that was admitted to the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Member {
    /// Id of its process.
    pub node: String,
    /// As set by `--name`.
    pub name: String,
    /// As set by `--zone`; may be empty.
    pub zone: String,
    /// Its release.
    pub version: String,
    /// The highest cluster version that it supports.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "u16", range(min = 1)))]
    pub cluster_version_max: Option<u16>,
    /// False with `--auto-upgrade no`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "bool"))]
    pub auto_upgrade: Option<bool>,
    /// Its state in the cluster map.
    pub state: MemberState,
    /// False if gossip has detected a failure.
    pub alive: bool,
    /// Time since the member became too slow to lead.
    pub slow_seconds: Option<u64>,
    /// Remaining time in which the member leads nothing, at the request of an operator.
    pub released_seconds: Option<u64>,
    /// Address for cluster clients.
    pub listen: String,
    /// Address for other Redis clients.
    pub any_key: String,
    /// Address of its HTTP interface.
    pub http: String,
    /// Address for other nodes.
    pub peer: String,
    /// Null if the member is not alive.
    pub memory_used_bytes: Option<u64>,
    /// 0: no limit.
    pub memory_limit_bytes: Option<u64>,
    /// Its mode, if it compresses or still has compressed values. `/api/statistics` has the gain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub compression: Option<String>,
    /// Partitions that it leads.
    pub leads: usize,
    /// Partitions of which it has a replica.
    pub replicas: usize,
    /// As set by `--weight`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "f64"))]
    pub weight: Option<f64>,
    /// Slots of the sharded database that it leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "u32"))]
    pub led_slots: Option<u32>,
    /// Slots of the sharded database of which it has a replica in the cluster map.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "u32"))]
    pub stored_slots: Option<u32>,
}

/// State of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// It gets replicas.
    Active,
    /// It hands over its replicas.
    Leaving,
    /// A word of a later release.
    #[serde(untagged)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown(String),
}

impl MemberState {
    /// The word in a response.
    pub fn name(&self) -> &str {
        match self {
            Self::Active => "active",
            Self::Leaving => "leaving",
            Self::Unknown(word) => word,
        }
    }
}

/// A range of slots, and its Raft group. A node without a replica knows only a part of this.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Partition {
    /// Unique in the cluster, and never reused. A split or merge gives new ids.
    pub id: u16,
    /// First and last slot.
    pub slots: [u16; 2],
    /// The unsharded database that the partition stores; null for the sharded database 0.
    pub database: Option<u8>,
    /// 1, until the group or one that it was split or merged from is created again after the loss of its quorum, or
    /// after a restart of all nodes.
    pub generation: u32,
    /// Name of the leader, if one is known.
    pub leader: Option<String>,
    /// Raft term. Known to members with a replica.
    pub term: Option<u64>,
    /// Members whose replica votes. Empty if they are unknown.
    pub voters: Vec<String>,
    /// Members whose replica is being created.
    pub learners: Vec<String>,
    /// Members that have a replica in the cluster map.
    pub planned: Vec<String>,
    /// Known to members with a replica.
    pub keys: Option<usize>,
    /// Memory of one replica.
    pub bytes: Option<u64>,
    /// Followers that are behind: by how many log entries, and for how long. Only the leader knows them.
    pub lagging: Option<Vec<LaggingFollower>>,
    /// The copies that are being sent. Only the leader knows them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Vec<Transfer>"))]
    pub transfers: Option<Vec<Transfer>>,
    /// True if it has too few voters.
    pub under_replicated: bool,
    /// Further nodes or disks that may fail before it accepts no writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "usize"))]
    pub tolerated_failures: Option<usize>,
    /// Members that reject writes to the partition because they lack memory.
    pub full_on: Vec<String>,
    /// True if pending writes to databases are rejected because they use up their memory. Only the leader knows this.
    pub pending_full: bool,
    /// Leaving members that keep their replica because no other member has room for it.
    pub kept_by_leaving: Vec<String>,
    /// Memory that is missing for another replica.
    pub missing_bytes: Option<u64>,
    /// From a leader of a later release.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    pub unknown: UnknownFields,
}

impl Partition {
    /// The members that are to get a replica, and do not vote yet. None if the voters are unknown.
    pub fn receivers(&self) -> impl Iterator<Item = &String> {
        self.planned.iter().filter(|name| !self.voters.is_empty() && !self.voters.contains(name))
    }

    /// The copy that is being sent to this member.
    pub fn transfer_to(&self, member: &str) -> Option<&Transfer> {
        self.transfers.iter().flatten().find(|transfer| transfer.member == member)
    }
}

/// A follower that is too far behind to lead.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct LaggingFollower {
    /// Null if it is no longer a member.
    pub member: Option<String>,
    /// Number of log entries that it lacks.
    pub entries: u64,
    /// Time for which it has been behind.
    pub seconds: u64,
    /// From a leader of a later release.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    pub unknown: UnknownFields,
}

/// A replica that is being created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ReplicaCopy {
    /// Id of its partition.
    pub partition: u16,
    /// Name of the member that receives it.
    pub member: String,
    /// Its size so far.
    pub bytes: u64,
}

/// A replica whose Raft core has failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct FailedReplica {
    /// A partition, or the controller.
    pub group: String,
    /// Id of the replica in its group.
    pub replica: String,
    /// The error, if it is known.
    pub cause: Option<String>,
    /// Reason why it has not been replaced yet.
    pub not_replaced_because: Option<String>,
}

/// The result of a request for a number of members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Scaling {
    /// Number of active members before the request.
    pub members_count: usize,
    /// The requested number.
    pub target: usize,
    /// Names of the surplus members.
    pub leaving: Vec<String>,
    /// Number of nodes to add with `hoard node --join ADDRESS`.
    pub missing_count: usize,
    /// True if nothing was changed.
    pub dry_run: bool,
    /// The keys that full members will evict for their new replicas. Missing if none are expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Eviction"))]
    pub eviction: Option<Eviction>,
    /// The reason why `eviction` is missing although keys may be evicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub eviction_unknown: Option<String>,
}
