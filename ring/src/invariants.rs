//! Invariants of the cluster map, valid at every epoch.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster_map::{PARTITIONS_MAX, REPLICAS_MAX};
use crate::{
    ClusterMap, ClusterSettings, ClusterVersion, Database, Feature, GroupId, Libraries, Member,
    NodeId, PartitionId, Placement, ReplicaId, Slot, SlotRange, UserRules, VIRTUAL_NODES_MAX,
    Versions,
};

/// Maximum length of a name, a zone or a version, in bytes: they are part of gossip datagrams and metric
/// labels.
pub const LABEL_BYTES_MAX: usize = 64;

/// Maximum length of a host name, in bytes. RFC 1035, section 2.3.4, without the length bytes.
pub const HOSTNAME_BYTES_MAX: usize = 253;

/// Maximum number of members. Gossip remembers 900 node ids, and each member may have used two within the ten
/// minutes after which the older one is forgotten. Each member opens two connections to every other, and a
/// node accepts 1,024.
pub const MEMBERS_MAX: usize = 450;

/// An invariant that a cluster map, or the input for a new one, violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvariantError {
    /// `1 <= replicas_min <= replicas <= 7`.
    #[error("replicas must be 1..=7 and replicas-min 1..=replicas")]
    Replicas,
    /// `0 < heartbeat < election_min < election_max <= replace_after`.
    #[error(
        "timers must be in ascending order: heartbeat, election-min, election-max, replace-after"
    )]
    Timers,
    /// `1..=450` members.
    #[error("{0} members; there must be 1 to {MEMBERS_MAX}")]
    MemberCount(usize),
    /// A member's node id is zero, or differs from its key in the map.
    #[error("a member's node id is zero or differs from its key")]
    MemberId,
    /// A removed member is still a member, or has no valid name or id; or there are too many removed members.
    #[error("invalid record of a removed member, or too many of them")]
    RemovedMembers,
    /// A name is empty, or a name, a zone or a version is longer than 64 bytes.
    #[error("a member's name, zone or version has an invalid length")]
    Label,
    /// A host name is too long, or has characters that are not safe in replies to clients.
    #[error("{0:?} is no host name")]
    Hostname(String),
    /// A member's admission epoch is newer than the map.
    #[error("a member is newer than the cluster map")]
    MemberEpoch,
    /// Two members have the same name.
    #[error("two members have the name {0:?}")]
    DuplicateName(String),
    /// `1..=1024` partitions.
    #[error("{0} partitions; there must be 1 to {PARTITIONS_MAX}")]
    PartitionCount(usize),
    /// A slot belongs to no partition, or to two.
    #[error("the slot ranges of the partitions have a gap or an overlap at {0:?}")]
    Slots(PartitionId),
    /// The initial replica of a generation has an id that was never allocated.
    #[error("the initial replica of {0:?} has an id that was never allocated")]
    InitialReplica(GroupId),
    /// A generation is zero.
    #[error("{0:?} has no generation")]
    Generation(GroupId),
    /// A group has no replica, or more than 7.
    #[error("{0:?} has too few or too many replicas")]
    ReplicaCount(GroupId),
    /// Replicas are not in ascending order, or two of them are on one node.
    #[error("the replicas of {0:?} are not ascending, or two are on one node")]
    ReplicaOrder(GroupId),
    /// A replica id is used twice, or has not been allocated yet.
    #[error("the id {0:?} is used twice or was never allocated")]
    InvalidReplicaId(ReplicaId),
    /// So many replica ids have been allocated that they might run out.
    #[error("replica ids are nearly exhausted")]
    ReplicaIdsExhausted,
    /// A replica is on a node that is not a member, and is not the last record of the group's data.
    #[error("{0:?} is placed on a node that is not a member")]
    UnknownNode(GroupId),
    /// The planned leader is not one of the replicas; or the controller has a planned leader.
    #[error("invalid planned leader of {0:?}")]
    Leader(GroupId),
    /// The function libraries exceed their limits.
    #[error("the function libraries are too many or too large")]
    Libraries,
    /// The users exceed their limit, or the cluster version has none.
    #[error("the rules of the users are too large, or need a later cluster version")]
    Users,
    /// Persistence is on, and the member with this name has no data folder.
    #[error("persistence needs --data-dir on every node, and {0} has none")]
    NoDataDir(String),
    /// A placement is newer than the map.
    #[error("the placement of {0:?} is newer than the cluster map")]
    Epoch(GroupId),
    /// The id of the cluster is zero, which stands for "unknown".
    #[error("the cluster id is zero")]
    ClusterId,
    /// `1 <= active <= required`, and all members support the required version.
    #[error("the cluster versions do not match each other or the members")]
    Versions,
    /// `1..=1024` virtual nodes.
    #[error("{0} virtual nodes; there must be 1 to {VIRTUAL_NODES_MAX}")]
    VirtualNodes(u16),
    /// The parents of a reshape are not adjacent, on the same nodes, and in no other reshape; or its children do not have
    /// their slots, or are too many; or the origin of a partition is invalid.
    #[error("invalid reshape of partitions")]
    Reshape,
    /// The cluster version has no settings of databases.
    #[error("noeviction-databases, sharded-database and divide-plain-multi need cluster version 4")]
    DatabaseSettings,
    /// The sharded database is database 0 of the any-key port, or an unsharded one has this number.
    #[error("the sharded database cannot have the number {0}")]
    ShardedNumber(u8),
}

impl ClusterMap {
    /// Checks every invariant of the map. Linear in its size.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn check(&self) -> Result<(), InvariantError> {
        self.settings.check()?;
        self.check_pending_minimum()?;
        require(self.cluster.number() != 0, || InvariantError::ClusterId)?;
        check_members(&self.members)?;
        let Versions { required, active } = self.versions;
        let ascending = [ClusterVersion::FIRST, active, required, self.supported_version()];
        require(ascending.is_sorted(), || InvariantError::Versions)?;
        let can_hold_master = self.master.is_none() || self.versions.allows(Feature::OneMaster);
        require(can_hold_master, || InvariantError::Versions)?;
        let is_past = self.members.values().all(|member| member.admitted <= self.epoch);
        require(is_past, || InvariantError::MemberEpoch)?;
        self.check_removed_members()?;
        self.check_slots()?;
        self.check_partitioning()?;
        self.check_persistence()?;
        self.check_records()?;
        self.check_history()?;
        self.check_sources()?;
        self.check_databases()?;
        require(Libraries::can_hold(&self.libraries.sources), || InvariantError::Libraries)?;
        let can_hold_users = match self.versions.is_first() {
            true => self.users == UserRules::default(),
            false => self.users.encoded.len() <= UserRules::BYTES_MAX,
        };
        require(can_hold_users, || InvariantError::Users)?;
        for (&id, partition) in &self.partitions {
            let is_valid = match id.database().is_sharded() {
                true => partition.is_open,
                false => partition.slots == SlotRange::ALL,
            };
            require(is_valid, || InvariantError::Slots(id))?;
            let is_allocated = partition.initial_replica < self.next_replica;
            require(is_allocated, || InvariantError::InitialReplica(GroupId::Partition(id)))?;
        }
        require(self.next_replica.number() < u64::MAX / 2, || InvariantError::ReplicaIdsExhausted)?;
        let mut ids = BTreeSet::new();
        for (group, generation, placement) in self.groups() {
            require(generation.number() > 0, || InvariantError::Generation(group))?;
            require(placement.epoch <= self.epoch, || InvariantError::Epoch(group))?;
            check_placement(group, placement, &self.members)?;
            for id in placement.ids() {
                let is_unique = id < self.next_replica && ids.insert(id);
                require(is_unique, || InvariantError::InvalidReplicaId(id))?;
            }
        }
        Ok(())
    }

    fn check_removed_members(&self) -> Result<(), InvariantError> {
        let is_valid = self.removed_members.iter().all(|(node, removed)| {
            let has_valid_name = (1..=LABEL_BYTES_MAX).contains(&removed.name.len());
            has_valid_name && *node != NodeId::default() && !self.members.contains_key(node)
        });
        require(is_valid && self.removed_members.len() <= MEMBERS_MAX, || {
            InvariantError::RemovedMembers
        })
    }

    fn check_slots(&self) -> Result<(), InvariantError> {
        let count = self.partitions_of(Database::ZERO).count();
        require((1..=usize::from(PARTITIONS_MAX)).contains(&count), || {
            InvariantError::PartitionCount(count)
        })?;
        let mut ranges: Vec<_> =
            self.partitions_of(Database::ZERO).map(|(&id, it)| (it.slots, id)).collect();
        ranges.sort_unstable();
        let mut next = 0;
        for &(slots, id) in &ranges {
            require(slots.first().number() == next, || InvariantError::Slots(id))?;
            next = slots.last().number() + 1;
        }
        let (_, last) = ranges[count - 1];
        require(next == Slot::COUNT, || InvariantError::Slots(last))
    }
}

impl ClusterSettings {
    fn check(&self) -> Result<(), InvariantError> {
        let replicas = 1..=REPLICAS_MAX;
        let minimum = 1..=self.replicas;
        let counts = replicas.contains(&self.replicas) && minimum.contains(&self.replicas_min);
        require(counts, || InvariantError::Replicas)?;
        let rising = 0 < self.heartbeat_ms
            && self.heartbeat_ms < self.election_ms_min
            && self.election_ms_min < self.election_ms_max
            && self.election_ms_max <= self.replace_after_ms;
        require(rising, || InvariantError::Timers)
    }
}

fn check_members(members: &BTreeMap<NodeId, Member>) -> Result<(), InvariantError> {
    require((1..=MEMBERS_MAX).contains(&members.len()), || {
        InvariantError::MemberCount(members.len())
    })?;
    let mut names = BTreeSet::new();
    for (&node, member) in members {
        require(node == member.node && node != NodeId::default(), || InvariantError::MemberId)?;
        let labels = [&member.name, &member.zone, &member.version];
        let short = labels.iter().all(|label| label.len() <= LABEL_BYTES_MAX);
        require(short && !member.name.is_empty(), || InvariantError::Label)?;
        let is_hostname = is_hostname(&member.hostname);
        require(is_hostname, || InvariantError::Hostname(member.hostname.clone()))?;
        require(names.insert(&member.name), || InvariantError::DuplicateName(member.name.clone()))?;
    }
    Ok(())
}

/// Returns true if this is a valid host name for a member. Empty is valid: a member may have none.
#[must_use]
pub fn is_hostname(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    name.len() <= HOSTNAME_BYTES_MAX && name.chars().all(is_allowed)
}

fn check_placement(
    group: GroupId,
    placement: &Placement,
    members: &BTreeMap<NodeId, Member>,
) -> Result<(), InvariantError> {
    let count = placement.replicas.len();
    require((1..=usize::from(REPLICAS_MAX)).contains(&count), || {
        InvariantError::ReplicaCount(group)
    })?;
    let ascending = placement.replicas.is_sorted_by(|a, b| a.id < b.id);
    let nodes: BTreeSet<_> = placement.nodes().collect();
    require(ascending && nodes.len() == count, || InvariantError::ReplicaOrder(group))?;
    let known = nodes.iter().all(|node| members.contains_key(node));
    require(known || count == 1, || InvariantError::UnknownNode(group))?;
    let leader = match (group, placement.leader) {
        (_, None) => true,
        (GroupId::Controller, Some(_)) => false,
        (GroupId::Partition(_), Some(id)) => placement.node_of(id).is_some(),
    };
    require(leader, || InvariantError::Leader(group))
}

fn require(condition: bool, error: impl FnOnce() -> InvariantError) -> Result<(), InvariantError> {
    if condition { Ok(()) } else { Err(error()) }
}
