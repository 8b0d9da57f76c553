//! The cluster map: members, partitions and the planned placement of each group. The actual state of a group
//! is its own committed membership. Contains no liveness. Invariants: see [`ClusterMap::check`].

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::change::allocate_replica_id;
use crate::codec::socket_addr;
use crate::{
    ClusterId, Database, DatabaseSettings, Epoch, Generation, GroupId, History, InvariantError,
    NodeId, PartitionId, Partitioning, Persistence, RecoveryRecords, ReplicaId, Slot, SlotRange,
    Source, Versions,
};

/// Maximum number of partitions. Idle groups cost heartbeats, and every replication round has a fixed cost,
/// so more partitions would only slow down the cluster.
pub const PARTITIONS_MAX: u16 = 1024;

/// Maximum number of replicas of a group. With more, each write waits for more peers, with little gain in
/// fault tolerance.
pub const REPLICAS_MAX: u8 = 7;

/// The controller's decision at one epoch: members, partitions and planned placements.
///
/// Created by [`ClusterMap::create`], changed only by [`ClusterMap::apply_change`] and
/// [`ClusterMap::recover_controller`]. Deterministic: the same map and the same changes produce the same map
/// on every controller replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Version of this map.
    pub epoch: Epoch,
    /// The cluster version that members must support, and the one that they use.
    pub versions: Versions,
    /// Settings that all members share.
    pub settings: ClusterSettings,
    /// A higher [`ClusterSettings::replicas_min`], which applies when all partitions have that many voters.
    pub pending_replicas_min: Option<u8>,
    /// All nodes that the controller admitted and did not remove.
    pub members: BTreeMap<NodeId, Member>,
    /// Removed members that may still be running, with data or a vote that a group depends on. A former
    /// member that is in neither list has terminated, or no group depends on it. With persistence, terminated
    /// ones stay while their data folder may be needed.
    pub removed_members: BTreeMap<NodeId, RemovedMember>,
    /// The partitions of all databases. Each slot of a database is in exactly one of them; ids need not be in
    /// slot order.
    pub partitions: BTreeMap<PartitionId, Partition>,
    /// The intended number of partitions, and the reshapes that change them.
    pub partitioning: Partitioning,
    /// Placement of the controller itself. It has no planned leader.
    pub controller: Placement,
    /// The function libraries.
    pub libraries: Libraries,
    /// The users.
    pub users: UserRules,
    /// The use of data folders.
    pub persistence: Persistence,
    /// The last node that was chosen as the master for clients that expect one. It may no longer be a member. Placement
    /// and routing do not depend on it.
    pub master: Option<NodeId>,
    /// The setting and the records for recoveries.
    pub recovery: RecoveryRecords,
    /// The settings of the databases.
    pub databases: DatabaseSettings,
    /// The generations of the controller.
    pub history: History,
    /// The earlier generations whose data the partitions have, oldest first.
    pub sources: Vec<Source>,
    pub(crate) next_replica: ReplicaId,
    /// First slot and id of each partition of the sharded database, in slot order.
    partition_starts: Vec<(Slot, PartitionId)>,
}

/// The function libraries of a cluster (`FUNCTION LOAD`). As a part of the cluster map, they reach every member and
/// survive failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Libraries {
    /// Epoch of the last change.
    pub epoch: Epoch,
    /// The source code of each library.
    pub sources: Vec<Vec<u8>>,
}

impl Libraries {
    /// Maximum number of libraries. A node compiles all of them when it first calls a function.
    pub const COUNT_MAX: usize = 128;

    /// Maximum size of all sources, in bytes. They are sent with each new cluster map.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Returns true if these sources are within the limits.
    #[must_use]
    pub fn can_hold(sources: &[Vec<u8>]) -> bool {
        sources.len() <= Self::COUNT_MAX
            && sources.iter().map(Vec::len).sum::<usize>() <= Self::BYTES_MAX
    }
}

/// The users of a cluster (`ACL SETUSER`). The controller does not interpret them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRules {
    /// Epoch of the last change.
    pub epoch: Epoch,
    /// Names, hashes of passwords, and permissions. Empty: only the default user, unchanged.
    pub encoded: Vec<u8>,
}

impl UserRules {
    /// Maximum size of the encoded rules. They are sent with each new cluster map.
    pub const BYTES_MAX: usize = 256 << 10;
}

/// Distribution of a database over the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Sharding {
    /// Spread over all nodes. Atomic operations are limited to one slot.
    Sharded,
    /// One partition. All operations are atomic.
    Unsharded,
}

impl Sharding {
    /// The name in flags and settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sharded => "sharded",
            Self::Unsharded => "unsharded",
        }
    }
}

impl std::str::FromStr for Sharding {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Sharded, Self::Unsharded].into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| "expected sharded or unsharded".to_owned())
    }
}

/// Settings that all members share. All but the [numbers of replicas](crate::ReplicaCounts) are fixed when the cluster is
/// created: safety depends on the timers, and a peer with different ones is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Number of replicas of each partition, if there are enough members: `1..=7`.
    pub replicas: u8,
    /// Minimum number of voters with which a partition accepts writes: `1..=replicas`.
    pub replicas_min: u8,
    /// Interval between heartbeats of a leader. Less than `election_ms_min`.
    pub heartbeat_ms: u32,
    /// Minimum election timeout: time without contact to the leader before a follower starts an election.
    pub election_ms_min: u32,
    /// Maximum election timeout. More than `election_ms_min`. Limits the length of leader leases.
    pub election_ms_max: u32,
    /// Time after which an unresponsive member is removed. At least `election_ms_max`.
    pub replace_after_ms: u32,
    /// Maximum difference between the wall clocks of members. A clock that differs more from the members'
    /// median is reported, and the median is used instead. A new leader starts its clock ahead by this
    /// amount.
    pub clock_skew_ms_max: u32,
    /// Seed of all placements and of the iteration order of `SCAN`.
    pub hash_seed: u64,
    /// Maximum length of a value, in bytes. Replicas check it when they apply an entry, so it must be the
    /// same everywhere.
    pub value_bytes_max: u32,
    /// The database 0 of clients on the any-key port.
    pub any_key_database_0: Sharding,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            replicas: 3,
            replicas_min: 1,
            heartbeat_ms: 100,
            election_ms_min: 300,
            election_ms_max: 450,
            replace_after_ms: 30_000,
            clock_skew_ms_max: 250,
            hash_seed: 0,
            value_bytes_max: 64 << 20,
            any_key_database_0: Sharding::Sharded,
        }
    }
}

/// A node that the controller admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the current process of the node. Never zero.
    pub node: NodeId,
    /// Name of the node; stays the same after a restart. Unique among members, `1..=64` bytes.
    pub name: String,
    /// Failure domain of the node. At most 64 bytes; empty is a valid zone.
    pub zone: String,
    /// Addresses of the node.
    pub endpoints: Endpoints,
    /// Active or leaving.
    pub state: MemberState,
    /// Version of the node's program, in the form of [`Build`](crate::Build). At most 64 bytes.
    pub version: String,
    /// Epoch of the first map with this member. Set by the map; the value from a joining node is ignored.
    pub admitted: Epoch,
    /// Host name, for clients that do not use the address. Letters, digits, `-`, `.` and `_`, at most 253;
    /// empty if there is none.
    pub hostname: String,
}

/// State of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// May get replicas and leaderships.
    Active,
    /// Gets no new replicas or leaderships; its replicas are moved away.
    Leaving,
}

/// A removed member that is not known to have terminated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedMember {
    /// Its name, `1..=64` bytes. Another member may have the same name now.
    pub name: String,
    /// Its address for peers. If another process is bound there later, this one has terminated.
    #[serde(with = "socket_addr")]
    pub peer: SocketAddr,
}

/// Addresses of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints {
    /// Peers (TCP) and gossip (UDP).
    #[serde(with = "socket_addr")]
    pub peer: SocketAddr,
    /// Redis protocol, cluster mode.
    #[serde(with = "socket_addr")]
    pub listen: SocketAddr,
    /// Redis protocol, any key.
    #[serde(with = "socket_addr")]
    pub any_key: SocketAddr,
    /// Metrics, health and the admin interface.
    #[serde(with = "socket_addr")]
    pub http: SocketAddr,
}

/// A contiguous range of slots: one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The slots of the partition.
    pub slots: SlotRange,
    /// Generation of the group.
    pub generation: Generation,
    /// The initial replica of this generation. It creates the group alone, from its node's data of the
    /// previous generation, if there is any. The first generation of a reshaped partition has none.
    pub initial_replica: ReplicaId,
    /// Planned placement of the group.
    pub placement: Placement,
    /// False while an unsharded database is being created: it is empty, and serves no clients.
    pub is_open: bool,
}

/// Planned placement of a group.
///
/// Every replica is on a member, with one exception: when the last node of a group is removed, its replica
/// stays as the only record of which node had the data (see [`Placement::is_orphaned`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// `1..=7` replicas on distinct nodes, ascending by id.
    pub replicas: Vec<Replica>,
    /// The planned leader; `None`: any elected replica.
    pub leader: Option<ReplicaId>,
    /// Epoch of the last change of this placement.
    pub epoch: Epoch,
}

/// One replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Replica {
    /// Raft node id within the group.
    pub id: ReplicaId,
    /// The node of the replica.
    pub node: NodeId,
}

impl Placement {
    /// The nodes of the replicas, in the order of replica ids.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().map(|replica| replica.node)
    }

    /// The ids of the replicas, ascending.
    pub fn ids(&self) -> impl Iterator<Item = ReplicaId> + Clone {
        self.replicas.iter().map(|replica| replica.id)
    }

    /// The replica on this node.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas.iter().find(|replica| replica.node == node).map(|replica| replica.id)
    }

    /// The node of this replica.
    #[must_use]
    pub fn node_of(&self, id: ReplicaId) -> Option<NodeId> {
        self.replicas.iter().find(|replica| replica.id == id).map(|replica| replica.node)
    }

    /// The node of the planned leader.
    #[must_use]
    pub fn leader_node(&self) -> Option<NodeId> {
        self.leader.and_then(|id| self.node_of(id))
    }

    /// Returns true if all nodes of the group were removed. The group then needs recovery.
    #[must_use]
    pub fn is_orphaned(&self, members: &BTreeMap<NodeId, Member>) -> bool {
        self.nodes().all(|node| !members.contains_key(&node))
    }

    fn single_replica(replica: Replica, epoch: Epoch) -> Self {
        Self { replicas: vec![replica], leader: Some(replica.id), epoch }
    }
}

impl ClusterMap {
    /// Creates the first map of a cluster: the bootstrap node has the only replica of the controller and of
    /// every partition. The cluster has the highest version that this node supports.
    ///
    /// The slots are divided as evenly as possible into `partitions`: `1..=1024`.
    ///
    /// # Errors
    /// The invariant that the arguments violate.
    pub fn create(
        cluster: ClusterId,
        settings: ClusterSettings,
        bootstrap_node: Member,
        partitions: u16,
        epoch: Epoch,
    ) -> Result<Self, InvariantError> {
        let node = bootstrap_node.node;
        let sole = |id| {
            let replica = Replica { id: ReplicaId::new(id), node };
            Placement::single_replica(replica, epoch)
        };
        let controller = Placement { leader: None, ..sole(1) };
        let partition = |id: u16| {
            let bound = |at: u32| {
                let slot = at * u32::from(Slot::COUNT) / u32::from(partitions);
                u16::try_from(slot).expect("slot numbers fit into 16 bits")
            };
            let slots = SlotRange::new(bound(u32::from(id)), bound(u32::from(id) + 1));
            let slots = slots.ok_or(InvariantError::PartitionCount(partitions.into()))?;
            let placement = sole(u64::from(id) + 2);
            let bootstrap_node = placement.replicas[0].id;
            let partition = Partition {
                slots,
                generation: Generation::new(1),
                initial_replica: bootstrap_node,
                placement,
                is_open: true,
            };
            Ok((PartitionId::new(id), partition))
        };
        let next_replica = ReplicaId::new(u64::from(partitions) + 2);
        let partitions: BTreeMap<_, _> =
            (0..partitions).map(partition).collect::<Result<_, _>>()?;
        let mut map = Self {
            cluster,
            epoch,
            versions: Versions::at(bootstrap_node.build().version_max),
            settings,
            pending_replicas_min: None,
            members: BTreeMap::from([(node, Member { admitted: epoch, ..bootstrap_node })]),
            removed_members: BTreeMap::new(),
            partitioning: Partitioning::fixed(partitions.keys()),
            partitions,
            controller,
            libraries: Libraries::default(),
            users: UserRules::default(),
            persistence: Persistence::default(),
            master: None,
            recovery: RecoveryRecords::default(),
            databases: DatabaseSettings::default(),
            history: History::default(),
            sources: Vec::new(),
            next_replica,
            partition_starts: Vec::new(),
        };
        map.extend_history(epoch);
        map.checked()
    }

    /// Sets the users of a new cluster.
    ///
    /// # Errors
    /// They are too large, or the cluster version has none.
    pub fn with_users(self, users: UserRules) -> Result<Self, InvariantError> {
        Self { users, ..self }.checked()
    }

    /// Creates the first map of the controller's next generation. The survivor becomes the only controller
    /// replica, with a replica id that no map of an earlier generation can have allocated, known or not.
    /// Reshapes in progress are cancelled. The rest is unchanged.
    ///
    /// The caller must have proof that the old controller cannot reach a quorum any more.
    ///
    /// # Errors
    /// The violated invariant, for example if the survivor is not a member.
    pub fn recover_controller(&self, survivor: NodeId, index: u64) -> Result<Self, InvariantError> {
        if !self.members.contains_key(&survivor) {
            return Err(InvariantError::UnknownNode(GroupId::Controller));
        }
        self.begin_generation(index)?.with_sole_controller(survivor, self.epoch)
    }

    /// This map in the controller's next generation, without a change of any placement.
    pub(crate) fn begin_generation(&self, index: u64) -> Result<Self, InvariantError> {
        let generation = self.epoch.generation.number().checked_add(1);
        let generation = generation.ok_or(InvariantError::Generation(GroupId::Controller))?;
        let epoch = Epoch { generation: Generation::new(generation), index };
        // The ids allocated in the lost tail of the old log are unknown, so each generation has its own
        // range.
        let start = u64::from(generation - 1) << 32;
        let next_replica = self.next_replica.max(ReplicaId::new(start));
        let mut map = Self { epoch, next_replica, ..self.clone() };
        map.partitioning.reshapes.clear();
        Ok(map)
    }

    /// Completes the first map of a generation, which follows the map with the epoch `from`.
    pub(crate) fn with_sole_controller(
        mut self,
        node: NodeId,
        from: Epoch,
    ) -> Result<Self, InvariantError> {
        let replica = Replica { id: allocate_replica_id(&mut self.next_replica), node };
        self.controller =
            Placement { leader: None, ..Placement::single_replica(replica, self.epoch) };
        self.extend_history(from);
        self.checked()
    }

    /// Creates a map from its parts.
    pub(crate) fn from_parts(parts: Parts) -> Result<Self, InvariantError> {
        let Parts {
            cluster,
            epoch,
            versions,
            settings,
            pending_replicas_min,
            members,
            removed_members: absent,
            partitions,
            partitioning,
            controller,
            libraries,
            users,
            persistence,
            master,
            recovery,
            databases,
            history,
            sources,
            next_replica,
        } = parts;
        Self {
            cluster,
            epoch,
            versions,
            settings,
            pending_replicas_min,
            members,
            removed_members: absent,
            partitioning: partitioning.unwrap_or_else(|| Partitioning::fixed(partitions.keys())),
            partitions,
            controller,
            libraries,
            users,
            persistence,
            master,
            recovery,
            databases,
            history,
            sources,
            next_replica,
            partition_starts: Vec::new(),
        }
        .checked()
    }

    /// The partitions of a database, by id. None for an unsharded database that is not open yet.
    pub fn partitions_of(
        &self,
        database: Database,
    ) -> impl Iterator<Item = (&PartitionId, &Partition)> {
        self.partitions.iter().filter(move |(id, it)| it.is_open && id.database() == database)
    }

    /// Returns true if the database serves clients. Otherwise nothing was written to it up to this epoch.
    #[must_use]
    pub fn is_open(&self, database: Database) -> bool {
        self.partitions_of(database).next().is_some()
    }

    /// The database that a client on the any-key port uses after it has selected this one.
    #[must_use]
    pub fn any_key_database(&self, selected: Database) -> Database {
        match self.settings.any_key_database_0 {
            Sharding::Unsharded if selected == Database::ZERO => Database::UNSHARDED_ZERO,
            Sharding::Sharded | Sharding::Unsharded => self.cluster_port_database(selected),
        }
    }

    /// The partition of a slot of the sharded database. A binary search, fast enough for every command.
    #[must_use]
    pub fn partition_of(&self, slot: Slot) -> PartitionId {
        let after = self.partition_starts.partition_point(|&(first, _)| first <= slot);
        self.partition_starts[after - 1].1
    }

    /// Placement of the group; `None`: no such Raft group.
    #[must_use]
    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        match group {
            GroupId::Controller => Some(&self.controller),
            GroupId::Partition(id) => self.partitions.get(&id).map(|it| &it.placement),
        }
    }

    /// Generation of the group; `None`: no such Raft group.
    #[must_use]
    pub fn generation(&self, group: GroupId) -> Option<Generation> {
        match group {
            GroupId::Controller => Some(self.epoch.generation),
            GroupId::Partition(id) => self.partitions.get(&id).map(|it| it.generation),
        }
    }

    /// All groups with generation and placement: the controller, then the partitions by id.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, Generation, &Placement)> {
        let controller = (GroupId::Controller, self.epoch.generation, &self.controller);
        let partitions = self.partitions.iter();
        std::iter::once(controller).chain(
            partitions.map(|(&id, it)| (GroupId::Partition(id), it.generation, &it.placement)),
        )
    }

    /// All replicas that are placed on the node.
    pub fn replicas_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (GroupId, Generation, ReplicaId)> {
        self.groups().filter_map(move |(group, generation, placement)| {
            placement.replica_on(node).map(|id| (group, generation, id))
        })
    }

    /// The member with this name.
    #[must_use]
    pub fn member_named(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|member| member.name == name)
    }

    pub(crate) fn placement_mut(&mut self, group: GroupId) -> Option<&mut Placement> {
        match group {
            GroupId::Controller => Some(&mut self.controller),
            GroupId::Partition(id) => self.partitions.get_mut(&id).map(|it| &mut it.placement),
        }
    }

    pub(crate) fn placements_mut(&mut self) -> impl Iterator<Item = &mut Placement> {
        let partitions = self.partitions.values_mut().map(|it| &mut it.placement);
        std::iter::once(&mut self.controller).chain(partitions)
    }

    /// Rebuilds the index for [`Self::partition_of`].
    pub(crate) fn index_slots(&mut self) {
        self.partition_starts =
            self.partitions_of(Database::ZERO).map(|(&id, it)| (it.slots.first(), id)).collect();
        self.partition_starts.sort_unstable();
    }

    fn checked(mut self) -> Result<Self, InvariantError> {
        self.index_slots();
        self.check()?;
        Ok(self)
    }
}

/// The fields of a map, without those that are derived from others.
pub(crate) struct Parts {
    pub(crate) cluster: ClusterId,
    pub(crate) epoch: Epoch,
    pub(crate) versions: Versions,
    pub(crate) settings: ClusterSettings,
    pub(crate) pending_replicas_min: Option<u8>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) removed_members: BTreeMap<NodeId, RemovedMember>,
    pub(crate) partitions: BTreeMap<PartitionId, Partition>,
    /// `None` in the first cluster version.
    pub(crate) partitioning: Option<Partitioning>,
    pub(crate) controller: Placement,
    pub(crate) libraries: Libraries,
    pub(crate) users: UserRules,
    pub(crate) persistence: Persistence,
    pub(crate) master: Option<NodeId>,
    pub(crate) recovery: RecoveryRecords,
    pub(crate) databases: DatabaseSettings,
    pub(crate) history: History,
    pub(crate) sources: Vec<Source>,
    pub(crate) next_replica: ReplicaId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{
        apply_change, cluster_map, member, node, node_numbers, partition, set_placement,
        single_node_map,
    };

    fn check_bootstrap(
        settings: ClusterSettings,
        bootstrap_node: Member,
        partitions: u16,
    ) -> Option<InvariantError> {
        let epoch = Epoch { generation: Generation::new(1), index: 0 };
        ClusterMap::create(ClusterId::new(1), settings, bootstrap_node, partitions, epoch).err()
    }

    #[test]
    fn the_first_member_has_all_replicas() {
        let map = single_node_map(12);
        assert_eq!(map.check(), Ok(()));
        assert_eq!(map.partitions.len(), 12);
        assert_eq!(map.replicas_on(node(1)).count(), 13);
        assert!(map.partitions.values().all(|it| it.placement.leader_node() == Some(node(1))));
        assert_eq!(map.controller.leader, None);
        let ids: Vec<_> = map.replicas_on(node(1)).map(|(.., id)| id.number()).collect();
        assert_eq!(ids, (1..=13).collect::<Vec<_>>());
    }

    #[test]
    fn every_slot_belongs_to_one_partition() {
        for partitions in [1, 3, 12, 24, 1000, 1024] {
            let map = single_node_map(partitions);
            let (mut min, mut max) = (Slot::COUNT, 0);
            for (&id, partition) in &map.partitions {
                assert!(partition.slots.iter().all(|slot| map.partition_of(slot) == id));
                (min, max) = (min.min(partition.slots.len()), max.max(partition.slots.len()));
            }
            assert!(max - min <= 1, "{partitions} partitions of {min} to {max} slots");
        }
    }

    #[test]
    fn partitions_need_not_be_equal_nor_in_order() {
        let ClusterMap {
            cluster,
            epoch,
            versions,
            settings,
            members,
            removed_members,
            partitions,
            controller,
            libraries,
            users,
            persistence,
            next_replica,
            ..
        } = single_node_map(3);
        let ranges = [(100, 16_384), (0, 1), (1, 100)].map(|(lo, hi)| SlotRange::new(lo, hi));
        let with_ranges = partitions.into_iter().zip(ranges);
        let with_ranges =
            with_ranges.map(|((id, it), range)| (id, Partition { slots: range.unwrap(), ..it }));
        let partitions = with_ranges.collect();
        let parts = Parts {
            partitioning: None,
            history: History::default(),
            sources: Vec::new(),
            master: None,
            recovery: RecoveryRecords::default(),
            databases: DatabaseSettings::default(),
            pending_replicas_min: None,
            cluster,
            epoch,
            versions,
            settings,
            members,
            removed_members,
            partitions,
            controller,
            libraries,
            users,
            persistence,
            next_replica,
        };
        let map = ClusterMap::from_parts(parts).unwrap();
        let partition_of = |slot| map.partition_of(Slot::new(slot).unwrap()).number();
        assert_eq!([0, 1, 99, 100, 16_383].map(partition_of), [1, 2, 2, 0, 0]);
    }

    #[test]
    fn a_bootstrap_with_invalid_settings_is_rejected() {
        let (settings, bootstrap_node) = (ClusterSettings::default(), member(1));
        let check =
            |settings, partitions| check_bootstrap(settings, bootstrap_node.clone(), partitions);
        assert_eq!(check(settings, 12), None);
        assert_eq!(check(settings, 0), Some(InvariantError::PartitionCount(0)));
        assert_eq!(check(settings, 1025), Some(InvariantError::PartitionCount(1025)));
        for replicas in [0, 8] {
            assert_eq!(
                check(ClusterSettings { replicas, ..settings }, 1),
                Some(InvariantError::Replicas)
            );
        }
        for replicas_min in [0, 4] {
            assert_eq!(
                check(ClusterSettings { replicas_min, ..settings }, 1),
                Some(InvariantError::Replicas)
            );
        }
        for election_ms_min in [100, 450] {
            assert_eq!(
                check(ClusterSettings { election_ms_min, ..settings }, 1),
                Some(InvariantError::Timers)
            );
        }
        let without_id = Member { node: NodeId::default(), ..bootstrap_node.clone() };
        assert_eq!(check_bootstrap(settings, without_id, 1), Some(InvariantError::MemberId));
        for name in [String::new(), "n".repeat(65)] {
            let invalid_name = Member { name, ..bootstrap_node.clone() };
            assert_eq!(check_bootstrap(settings, invalid_name, 1), Some(InvariantError::Label));
        }
    }

    #[test]
    fn a_recovered_controller_reuses_no_replica_ids() {
        let mut lost = cluster_map(3, 1);
        let survivor = lost.clone();
        apply_change(&mut lost, set_placement(GroupId::Controller, &[1, 2, 3], None));
        apply_change(&mut lost, set_placement(partition(0), &[1, 2, 3], None));

        let mut map = survivor.recover_controller(node(2), 1).unwrap();
        assert!(map.epoch > lost.epoch);
        assert_eq!(node_numbers(&map.controller), [2]);
        apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], None));
        let first = 1_u64 << 32;
        assert!(map.controller.ids().all(|id| id.number() >= first));
        let allocated: Vec<_> = map.placement(partition(0)).unwrap().ids().skip(1).collect();
        assert!(allocated.iter().all(|id| id.number() > first), "{allocated:?}");
        assert_eq!(
            survivor.recover_controller(node(7), 1),
            Err(InvariantError::UnknownNode(GroupId::Controller))
        );
    }
}
