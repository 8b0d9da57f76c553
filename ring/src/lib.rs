//! Placement as pure functions: key to slot to partition to replicas, the cluster map, and the planning of
//! its changes. No I/O, clocks or random numbers.

mod change;
mod cluster_map;
pub mod codec;
mod databases;
#[cfg(test)]
mod fixture;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod history;
mod invariants;
mod members;
mod persistence;
mod plan;
mod preference;
mod reconfiguration;
mod recovery;
mod replica_counts;
mod reshape;
mod version;
mod weight;

pub use change::{ChangeError, MapChange};
pub use cluster_map::{
    ClusterMap, ClusterSettings, Endpoints, Libraries, Member, MemberState, PARTITIONS_MAX,
    Partition, Placement, REPLICAS_MAX, RemovedMember, Replica, Sharding, UserRules,
};
pub use databases::{DatabaseChange, DatabaseSet, DatabaseSettings, InvalidDatabaseSet};
pub use history::{
    Ancestor, Company, GenerationId, GivenUp, History, Lists, Meeting, MeetingAction, Place, Role,
    Side, StartAction, StartFacts, meet, start,
};
pub use invariants::{
    HOSTNAME_BYTES_MAX, InvariantError, LABEL_BYTES_MAX, MEMBERS_MAX, is_hostname,
};
pub use members::{
    HeldReplica, IfNeeded, LeaveMode, LeaveStep, Leaver, MemberEvent, Silence, Standing,
    member_change,
};
pub use persistence::{ColdStart, Persistence, PersistenceMode};
pub use plan::{
    FormerPlace, FormerPlaces, LeaderReport, LeaderReports, MemberMemory, Observed, Preview,
    ProbedDisk, controller_voters_count, known_to_all, plan, preview, surplus_holders,
};
pub use preference::{RingPoint, ring_points, ring_position};
pub use reconfiguration::{GroupView, MembershipStep, Successors, next_step};
pub use recovery::{
    Configuration, ConfirmedVoters, CopyInfo, Decision, Evidence, FolderInfo, LastPositions,
    LogPosition, LostMajority, Reason, RecoveryRecords, ReplicaInfo, Source, SourceId, best_copies,
    controller_has_absent, decide, source_of,
};
pub use replica_counts::ReplicaCounts;
pub use reshape::{
    Child, Origin, PartitionCount, Partitioning, Reshape, VIRTUAL_NODES_DEFAULT, VIRTUAL_NODES_MAX,
};
pub use scatterhoard_slots::{
    ClusterId, Database, DatabaseSlot, Epoch, Generation, GroupId, NodeId, PartitionId, ReplicaId,
    Slot, SlotRange,
};
pub use version::{
    Build, ClusterVersion, Feature, LAST_RELEASE, UpgradeState, Versions, cmp_last_release,
};
pub use weight::Weight;
