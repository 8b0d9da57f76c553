//! Reports that each member makes about itself. The node that answers collects them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{CompressionStatus, HitRatioEstimate, Status};

/// One entry per member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "openapi", schemars(inline))]
pub struct MemberReport<T> {
    /// Name of the member.
    pub member: String,
    /// The field `report` or `error`.
    #[serde(flatten)]
    pub outcome: Outcome<T>,
}

/// The response of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Outcome<T> {
    /// Its report.
    Report(T),
    /// Reason why the member did not respond within a second.
    Error(String),
}

impl<T> MemberReport<T> {
    /// The report, if the member has responded.
    pub fn report(&self) -> Option<&T> {
        match &self.outcome {
            Outcome::Report(report) => Some(report),
            Outcome::Error(_) => None,
        }
    }
}

/// Current statistics of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Statistics {
    /// Its release.
    pub version: String,
    /// Time since its start.
    pub uptime_seconds: u64,
    /// Time of the cluster, in milliseconds since 1970.
    pub clock_ms: u64,
    /// Keys of the partitions that the member leads. The sum over all members is the size of the cache.
    pub leader_keys: usize,
    /// Keys of all its replicas.
    pub replica_keys: u64,
    /// Keys and values of all its replicas.
    pub data_bytes: u64,
    /// `maxmemory`; 0: no limit.
    pub data_bytes_max: u64,
    /// Missing in release 0.1.2 and earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "CompressionStatus"))]
    pub compression: Option<CompressionStatus>,
    /// `used_memory` of `INFO`: `data_bytes` with logs and other overhead.
    pub used_bytes: u64,
    /// Memory of the process.
    pub resident_bytes: u64,
    /// Number of commands.
    pub operations: u64,
    /// Recent rate of commands.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub operations_per_second: f64,
    /// Reads of a key that exists.
    pub hits: u64,
    /// Reads of a key that does not exist.
    pub misses: u64,
    /// Hits of its own clients, as in `INFO` on the any-key port.
    pub client_hits: u64,
    /// Misses of its own clients.
    pub client_misses: u64,
    /// For other amounts of memory. Missing without `maxmemory` or with the policy `noeviction`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "HitRatioEstimate"))]
    pub hit_ratio_estimate: Option<HitRatioEstimate>,
    /// Keys that were removed to free memory.
    pub evicted_keys: u64,
    /// Keys that were removed after their time to live.
    pub expired_keys: u64,
    /// Number of error replies by their first word.
    pub errors: BTreeMap<String, u64>,
    /// Reads that went to a leader although their clients accept followers, by the reason.
    pub forwarded_replica_reads: BTreeMap<String, u64>,
    /// Bytes from clients.
    pub received_bytes: u64,
    /// Bytes to clients.
    pub sent_bytes: u64,
    /// Number of connected clients.
    pub clients: usize,
    /// Up to 10 slots of the sharded database that it leads, those with the highest rate of commands first. Missing in
    /// release 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Vec<SlotUsage>"))]
    pub busiest_slots: Option<Vec<SlotUsage>>,
}

/// Statistics of a slot, at its leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SlotUsage {
    /// Its number.
    pub slot: u16,
    /// Number of its keys.
    pub keys: u64,
    /// Memory of one replica.
    pub bytes: u64,
    /// Commands that this member has executed for it.
    pub commands: u64,
    /// Their rate since an earlier request for statistics; 0 in the first response.
    pub commands_per_second: u64,
}

/// Statistics of one interval. Rates are per second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Sample {
    /// End of the interval, in milliseconds since 1970.
    pub time_ms: u64,
    /// Rate of commands.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub operations: f32,
    /// Rate of the commands that the member has forwarded to a leader.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub forwarded: f32,
    /// Rate of the reads that the member has answered from its followers.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub replica_reads: f32,
    /// Rate of the reads that it has forwarded although their clients accept followers.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub forwarded_replica_reads: f32,
    /// 99 % of the commands took at most this time, with a precision of a factor of two. Null: no commands.
    pub p99_usec: Option<u64>,
    /// Rate of reads of a key that exists.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub hits: f32,
    /// Rate of reads of a key that does not exist.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub misses: f32,
    /// Used memory at the end of the interval.
    pub memory_bytes: u64,
    /// Rate of evicted keys.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub evictions: f32,
    /// Rate of error replies. Without redirections and `in_doubt`.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub errors: f32,
    /// Writes with an unknown outcome.
    #[cfg_attr(feature = "openapi", schemars(range(min = 0)))]
    pub in_doubt: f32,
}

/// A message of `/api/live`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct LiveUpdate<Samples = Vec<Sample>> {
    /// As with `?cluster`.
    pub status: Status,
    /// The new samples of each member, oldest first.
    pub history: Vec<MemberReport<Samples>>,
}

/// The changes in the cluster that a member has observed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Events {
    /// Time since the start of the member.
    pub observed_seconds: u64,
    /// Oldest first, at most 1,000.
    pub events: Vec<Event>,
}

/// A change in the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Event {
    /// Ascending in one member.
    pub id: u64,
    /// Time of the observation.
    pub time_ms: u64,
    /// For programs.
    pub kind: EventKind,
    /// The change and its reason, for people.
    pub text: String,
}

/// Kind of a change in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A node became a member.
    Joined,
    /// A member started to hand over its data.
    Leaving,
    /// A member left, or was removed.
    Left,
    /// A member does not respond.
    Failed,
    /// A member responds again.
    Recovered,
    /// A member is too slow to lead.
    Slow,
    /// A member is fast enough to lead again.
    Healthy,
    /// Partitions have another leader.
    LeaderChanged,
    /// The whole cluster became better or worse.
    LevelChanged,
    /// `CONFIG SET` or a request changed a setting.
    SettingChanged,
    /// A partition was split.
    PartitionSplit,
    /// Partitions were merged into one.
    PartitionsMerged,
    /// Partitions were replaced by others with different boundaries.
    PartitionsReshaped,
    /// The intended number of partitions was changed.
    PartitionCountSet,
    /// The member has created the cluster.
    ClusterCreated,
    /// Partitions continue from their best copies after the loss of a majority. The member knows of no lost writes.
    PartitionRecovered,
    /// A recovery or a restart of all nodes may have lost acknowledged writes.
    WritesLost,
    /// A word of a later release.
    #[serde(other)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown,
}

/// An entry of the slow log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SlowCommand {
    /// Time of the entry.
    pub time_ms: u64,
    /// Duration in microseconds.
    pub duration_usec: u64,
    /// Names of the commands of the pipeline.
    pub commands: String,
    /// Address.
    pub client: String,
    /// As set by the client; may be empty.
    pub client_name: String,
}

/// A connected Redis client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Client {
    /// Its address.
    pub addr: String,
    /// As set by the client.
    pub name: String,
    /// Name and version of its library; may be empty.
    pub library: String,
    /// Age of the connection.
    pub connected_seconds: u64,
    /// Time since its last command.
    pub idle_seconds: u64,
    /// Name of its last command.
    pub last_command: Option<String>,
    /// Number of its commands.
    pub commands_count: u64,
    /// Bytes from the client.
    pub received_bytes: u64,
    /// Bytes to the client.
    pub sent_bytes: u64,
    /// Only the first client of the list with this `name` and `library` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "ClientGroup"))]
    pub group: Option<ClientGroup>,
}

/// The totals of a member's clients with one name and library, including those that its list of 200 omits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ClientGroup {
    /// Number of clients.
    pub connections_count: usize,
    /// Number of their commands.
    pub commands_count: u64,
    /// Bytes from them.
    pub received_bytes: u64,
    /// Bytes to them.
    pub sent_bytes: u64,
}
