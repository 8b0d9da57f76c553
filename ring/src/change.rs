//! Changes to the cluster map. Each is an entry of the controller's log, so its result depends only on the
//! map and the change itself.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    Child, ClusterMap, ClusterVersion, ConfirmedVoters, DatabaseChange, Epoch, Generation, GroupId,
    InvariantError, Libraries, LostMajority, Member, MemberState, NodeId, Partition,
    PartitionCount, PartitionId, PersistenceMode, Placement, RemovedMember, Replica, ReplicaCounts,
    ReplicaId, SlotRange, Source, UserRules,
};

/// One entry of the controller's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapChange {
    /// Adds a node with the metadata that it reports. With `replaces`, removes the old process and replaces
    /// each of its replicas with a new one on the new node.
    AddMember {
        /// The new member.
        member: Member,
        /// The previous, terminated process of the same node. Its name may be different.
        replaces: Option<NodeId>,
    },
    /// Marks a member as leaving: it gets no new replicas, and its replicas are moved away.
    MarkLeaving {
        /// The leaving member.
        node: NodeId,
    },
    /// Removes a member and its replicas from the placements. The last replica of a group stays, as the only
    /// record of which node had the data. The node is then listed as a removed member.
    RemoveMember {
        /// The removed member.
        node: NodeId,
    },
    /// Sets the nodes of a group. Nodes that stay keep their replica; the others get a new one.
    SetPlacement {
        /// The group.
        group: GroupId,
        /// Distinct members, `1..=7`; new ones must not be leaving.
        nodes: Vec<NodeId>,
        /// The planned leader, one of `nodes`; `None`: any replica may lead. Always `None` for the
        /// controller.
        leader: Option<NodeId>,
    },
    /// Recovers a partition after permanent quorum loss (see [`crate::decide`]): it starts from the
    /// data of the survivor, which becomes the only replica, under a new replica id.
    RecoverPartition {
        /// The partition.
        partition: PartitionId,
        /// The new generation: the current one plus 1.
        generation: Generation,
        /// The member with the data to start from.
        survivor: NodeId,
    },
    /// Deletes the record of a removed member: its process has provably terminated, or no group depends on it
    /// any more.
    ForgetRemoved {
        /// The removed member to delete.
        node: NodeId,
    },
    /// Replaces a replica whose Raft core failed, as reported by its own node. The same node gets a new
    /// replica, under a new replica id.
    ReplaceReplica {
        /// The group.
        group: GroupId,
        /// The failed replica. Not the only one of its group, and not on a leaving node.
        replica: ReplicaId,
    },
    /// Creates the partition of an unsharded database, with one replica. Until it is open, a later generation may
    /// replace it.
    CreateDatabase {
        /// The partition of the database.
        partition: PartitionId,
        /// 1, or the current generation plus 1.
        generation: Generation,
        /// The member that gets the first replica.
        node: NodeId,
    },
    /// Opens a new database for clients.
    OpenDatabase {
        /// The partition of the database.
        partition: PartitionId,
        /// The generation that has all its replicas.
        generation: Generation,
    },
    /// Replaces the function libraries, if they have not changed since they were read.
    SetLibraries {
        /// Epoch of the libraries that were read.
        replaces: Epoch,
        /// The source code of all libraries.
        sources: Vec<Vec<u8>>,
    },
    /// Admits only nodes that support a cluster version from now on. All members must support it.
    RequireVersion {
        /// The version.
        version: ClusterVersion,
    },
    /// Allows the features of the required version. Every member must have the map with the requirement.
    ActivateVersion {
        /// The required version.
        version: ClusterVersion,
    },
    /// Sets the intended number of partitions. Reshapes follow.
    SetPartitionCount {
        /// The number.
        count: PartitionCount,
    },
    /// Begins an attempt to replace partitions. The epoch of this change identifies it.
    BeginReshape {
        /// Adjacent partitions on the same nodes, in the order of their slots.
        parents: Vec<PartitionId>,
        /// The new partitions with the same slots, in order.
        children: Vec<Child>,
    },
    /// Replaces the parents of an attempt by its children. All voters of all parents must have their seals.
    FinishReshape {
        /// The attempt.
        attempt: Epoch,
        /// The highest log index of the seals.
        seal_index: u64,
    },
    /// Ends an attempt; its parents continue.
    CancelReshape {
        /// The attempt.
        attempt: Epoch,
    },
    /// Replaces the users, if they have not changed since they were read.
    SetUsers {
        /// Epoch of the users that were read.
        replaces: Epoch,
        /// See [`UserRules::encoded`].
        encoded: Vec<u8>,
    },
    /// As [`Self::AddMember`], while persistence is on.
    AddMemberWithFolder {
        /// The new member.
        member: Member,
        /// The previous, terminated process of the same node.
        replaces: Option<NodeId>,
        /// Terminated processes whose data folder the new member has.
        inherits: Vec<NodeId>,
    },
    /// Sets the mode of persistence. All members need a data folder.
    SetPersistence {
        /// The mode.
        mode: PersistenceMode,
    },
    /// Takes the next step towards the mode. The files of all replicas must have followed the last one.
    AdvancePersistence {
        /// Epoch of the last step.
        changed: Epoch,
    },
    /// Removes the [mark of an import](crate::Persistence::is_importing). The keys must be synced.
    FinishImport,
    /// Sets the number of replicas and its minimum, if they have not changed since they were read. Placements follow.
    SetReplicas {
        /// The numbers that were read.
        from: ReplicaCounts,
        /// The new ones.
        to: ReplicaCounts,
    },
    /// Applies the pending minimum. All partitions must have that many voters.
    EnforceReplicasMin {
        /// The pending minimum.
        replicas_min: u8,
    },
    /// Replaces the [master](ClusterMap::master), if it has not changed since it was read.
    SetMaster {
        /// The master that was read.
        replaces: Option<NodeId>,
        /// A member.
        node: NodeId,
    },
    /// As [`Self::RecoverPartition`], and [holds its writes](ClusterMap::holds_writes) if the settings require that.
    RecoverAndHold {
        /// The partition.
        partition: PartitionId,
        /// The new generation: the current one plus 1.
        generation: Generation,
        /// The member with the data to start from.
        survivor: NodeId,
        /// The epoch that the placement must still have, if the decision depends on it.
        placement: Option<Epoch>,
    },
    /// Lets a recovered partition acknowledge writes.
    AllowWrites {
        /// The partition.
        partition: PartitionId,
        /// The generation that has enough voters.
        generation: Generation,
    },
    /// Records the voters of partitions, unless their placements have changed.
    ConfirmVoters {
        /// With persistence, a majority of each must have synced its membership.
        voters: Vec<ConfirmedVoters>,
    },
    /// As [`Self::RemoveMember`], and records that silence was the only reason.
    RemoveSilentMember {
        /// The removed member.
        node: NodeId,
    },
    /// Sets the behaviour after the loss of a majority.
    SetLostMajority {
        /// The behaviour.
        value: LostMajority,
    },
    /// Changes the settings of the databases.
    ChangeDatabases(DatabaseChange),
    /// As [`Self::RecoverAndHold`] for the partition of the source, and records that.
    RecoverFromSource {
        /// The data of the survivor.
        source: Source,
        /// The new generation: the current one plus 1.
        generation: Generation,
        /// The member with the data to start from.
        survivor: NodeId,
        /// The epoch that the placement must still have, if the decision depends on it.
        placement: Option<Epoch>,
    },
    /// Forgets all [sources](ClusterMap::sources), because a survivor may load only a part of its files.
    ForgetSources,
}

impl MapChange {
    /// Returns true if it recovers a partition.
    #[must_use]
    pub const fn is_recovery(&self) -> bool {
        matches!(
            self,
            Self::RecoverPartition { .. }
                | Self::RecoverAndHold { .. }
                | Self::RecoverFromSource { .. }
        )
    }
}

/// Reason why a change was rejected. The map is unchanged, including its epoch. Every controller replica
/// rejects the same changes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The map already includes this log entry or a later one.
    #[error("the cluster map already contains index {0}")]
    AlreadyApplied(u64),
    /// The node of this change is not a member.
    #[error("{0} is not a member")]
    NotMember(NodeId),
    /// The node is already a member. For a repeated request, this means success.
    #[error("{0} is already a member")]
    AlreadyMember(NodeId),
    /// Another member has this name.
    #[error("the name {name:?} belongs to {by}")]
    NameTaken {
        /// The name.
        name: String,
        /// The member with this name.
        by: NodeId,
    },
    /// The node is not a removed member, so there is no record to delete. For a repeated request, this means
    /// success.
    #[error("{0} is not a removed member")]
    NotRemoved(NodeId),
    /// A leaving node gets no new replicas.
    #[error("{0} is leaving")]
    Leaving(NodeId),
    /// There is no such group.
    #[error("unknown Raft group {0}")]
    NoGroup(GroupId),
    /// The nodes are not distinct, or the leader is not one of them.
    #[error("the nodes for {0} are not distinct, or the leader is not one of them")]
    InvalidNodes(GroupId),
    /// All nodes with the group's data were removed. A new placement would delete the record of which nodes
    /// had it.
    #[error("{0} has lost all its replicas; it can only be recovered as a new generation")]
    Orphaned(GroupId),
    /// The placement does not contain the replica. For a repeated request, this means success.
    #[error("{replica} is not a replica of {group}")]
    NoReplica {
        /// The group.
        group: GroupId,
        /// The replica.
        replica: ReplicaId,
    },
    /// The last replica of a group cannot be replaced: it is the only record of which node had the data.
    #[error("{0} has no other replica; it can only be recovered as a new generation")]
    LastReplica(GroupId),
    /// The new generation must be the current one plus 1.
    #[error("{partition} is at generation {current}, the new one must be its successor")]
    Generation {
        /// The partition.
        partition: PartitionId,
        /// Its current generation.
        current: Generation,
    },
    /// A node lacks a cluster version that is required, or is to be.
    #[error(
        "{name} runs release {release}, which supports cluster versions up to {version_max}, not {version}"
    )]
    OldRelease {
        /// The name of the node.
        name: String,
        /// Its release.
        release: String,
        /// The highest version that it supports.
        version_max: ClusterVersion,
        /// The version that it lacks.
        version: ClusterVersion,
    },
    /// No version can be required while a removed member, with this name, may still vote.
    #[error("the removed member {0} may still have a vote")]
    RemovedMemberRemains(String),
    /// The change was made for a state that is no longer current.
    #[error("another change came first")]
    Outdated,
    /// The change has no effect. For a repeated request, this means success.
    #[error("the change has no effect")]
    Unchanged,
    /// The resulting map would violate an invariant.
    #[error(transparent)]
    Invariant(#[from] InvariantError),
}

impl ClusterMap {
    /// Applies the change at this index of the controller's log. The map's epoch becomes (generation of the
    /// controller, index), and so does the epoch of every placement that the change modifies.
    ///
    /// # Errors
    /// The change is rejected, and the map is unchanged.
    #[expect(clippy::too_many_lines, reason = "one short arm per change")]
    pub fn apply_change(&mut self, index: u64, change: &MapChange) -> Result<(), ChangeError> {
        if index <= self.epoch.index {
            return Err(ChangeError::AlreadyApplied(index));
        }
        // Work on a copy, so that a rejection half way has no effect. Changes are rare, and maps small.
        let mut next = self.clone();
        next.epoch.index = index;
        match change {
            MapChange::AddMember { member, replaces } => next.add_member(member, *replaces, &[])?,
            MapChange::AddMemberWithFolder { member, replaces, inherits } => {
                next.add_member(member, *replaces, inherits)?
            }
            MapChange::SetPersistence { mode } => next.set_persistence(*mode)?,
            MapChange::AdvancePersistence { changed } => next.advance_persistence(*changed)?,
            MapChange::FinishImport => next.finish_import()?,
            MapChange::SetReplicas { from, to } => next.set_replicas(*from, *to)?,
            MapChange::EnforceReplicasMin { replicas_min: min } => {
                next.enforce_replicas_min(*min)?
            }
            MapChange::MarkLeaving { node } => next.mark_leaving(*node)?,
            MapChange::RemoveMember { node } => next.remove_member(*node)?,
            MapChange::ForgetRemoved { node } => {
                next.removed_members.remove(node).ok_or(ChangeError::NotRemoved(*node))?;
            }
            MapChange::SetPlacement { group, nodes, leader } => {
                next.set_placement(*group, nodes, *leader)?
            }
            MapChange::RecoverPartition { partition, generation, survivor } => {
                next.recover_partition(*partition, *generation, *survivor, None)?;
            }
            MapChange::RecoverAndHold { partition, generation, survivor, placement } => {
                next.hold_writes(*partition, *placement)?;
                next.recover_partition(*partition, *generation, *survivor, None)?;
            }
            MapChange::RecoverFromSource { source, generation, survivor, placement } => {
                next.hold_writes(source.id.partition, *placement)?;
                next.recover_partition(source.id.partition, *generation, *survivor, Some(*source))?;
            }
            MapChange::ForgetSources => next.sources.clear(),
            MapChange::AllowWrites { partition, generation } => {
                next.allow_writes(*partition, *generation)?
            }
            MapChange::ConfirmVoters { voters } => next.confirm_voters(voters),
            MapChange::RemoveSilentMember { node } => {
                next.record_silence(*node);
                next.remove_member(*node)?;
            }
            MapChange::SetLostMajority { value } => next.recovery.lost_majority = *value,
            MapChange::ChangeDatabases(change) => next.change_databases(*change)?,
            MapChange::ReplaceReplica { group, replica } => {
                next.replace_replica(*group, *replica)?
            }
            MapChange::CreateDatabase { partition, generation, node } => {
                next.create_database(*partition, *generation, *node)?;
            }
            MapChange::OpenDatabase { partition, generation } => {
                next.open_database(*partition, *generation)?;
            }
            MapChange::SetLibraries { replaces, sources } => {
                check_current(*replaces, next.libraries.epoch)?;
                next.libraries = Libraries { epoch: next.epoch, sources: sources.clone() };
            }
            MapChange::SetUsers { replaces, encoded } => {
                check_current(*replaces, next.users.epoch)?;
                next.users = UserRules { epoch: next.epoch, encoded: encoded.clone() };
            }
            MapChange::SetMaster { replaces, node } => next.set_master(*replaces, *node)?,
            MapChange::RequireVersion { version } => next.require_version(*version)?,
            MapChange::ActivateVersion { version } => next.activate_version(*version)?,
            MapChange::SetPartitionCount { count } => next.set_partition_count(*count)?,
            MapChange::BeginReshape { parents, children } => next.begin_reshape(parents, children),
            MapChange::FinishReshape { attempt, seal_index } => {
                next.finish_reshape(*attempt, *seal_index)?;
            }
            MapChange::CancelReshape { attempt } => drop(next.end_reshape(*attempt)?),
        }
        next.cancel_disturbed_reshapes();
        next.update_records(self);
        if change.is_binding() {
            next.extend_history(next.epoch);
        }
        next.check()?;
        *self = next;
        Ok(())
    }

    fn set_master(&mut self, replaces: Option<NodeId>, node: NodeId) -> Result<(), ChangeError> {
        if replaces != self.master {
            return Err(ChangeError::Outdated);
        }
        if !self.members.contains_key(&node) {
            return Err(ChangeError::NotMember(node));
        }
        self.master = Some(node);
        Ok(())
    }

    pub(crate) fn add_member(
        &mut self,
        member: &Member,
        replaces: Option<NodeId>,
        inherits: &[NodeId],
    ) -> Result<(), ChangeError> {
        if self.members.contains_key(&member.node) {
            return Err(ChangeError::AlreadyMember(member.node));
        }
        self.check_version_of(member)?;
        let mut replaced = None;
        if let Some(old) = replaces {
            replaced = Some(self.members.remove(&old).ok_or(ChangeError::NotMember(old))?);
            self.replace_node(old, member.node);
        }
        if let Some(other) = self.member_named(&member.name) {
            return Err(ChangeError::NameTaken { name: member.name.clone(), by: other.node });
        }
        let admitted = self.epoch;
        self.members.insert(member.node, Member { admitted, ..member.clone() });
        if self.persistence.is_on() {
            self.record_folders(replaced, inherits);
            return Ok(());
        }
        // The new member has shown that it is bound to its address, so any earlier process there has
        // terminated.
        self.removed_members.retain(|_, absent| absent.peer != member.endpoints.peer);
        Ok(())
    }

    /// Replaces each replica on the old node with a new one on the new node.
    fn replace_node(&mut self, old: NodeId, new: NodeId) {
        let (epoch, mut next_replica) = (self.epoch, self.next_replica);
        for placement in self.placements_mut() {
            let Some(removed) = placement.replica_on(old) else { continue };
            let replica = Replica { id: allocate_replica_id(&mut next_replica), node: new };
            placement.replace_replica(removed, replica);
            placement.epoch = epoch;
        }
        self.next_replica = next_replica;
    }

    fn replace_replica(&mut self, group: GroupId, replica: ReplicaId) -> Result<(), ChangeError> {
        let placement = self.placement(group).ok_or(ChangeError::NoGroup(group))?;
        let node = placement.node_of(replica).ok_or(ChangeError::NoReplica { group, replica })?;
        if placement.replicas.len() == 1 {
            return Err(ChangeError::LastReplica(group));
        }
        match self.members.get(&node).ok_or(ChangeError::NotMember(node))?.state {
            MemberState::Active => {}
            // Its replicas are being moved away, including this one.
            MemberState::Leaving => return Err(ChangeError::Leaving(node)),
        }
        let (epoch, new) =
            (self.epoch, Replica { id: allocate_replica_id(&mut self.next_replica), node });
        let placement = self.placement_mut(group).ok_or(ChangeError::NoGroup(group))?;
        placement.replace_replica(replica, new);
        placement.epoch = epoch;
        Ok(())
    }

    fn mark_leaving(&mut self, node: NodeId) -> Result<(), ChangeError> {
        let member = self.members.get_mut(&node).ok_or(ChangeError::NotMember(node))?;
        match member.state {
            MemberState::Active => member.state = MemberState::Leaving,
            MemberState::Leaving => return Err(ChangeError::Unchanged),
        }
        Ok(())
    }

    fn remove_member(&mut self, node: NodeId) -> Result<(), ChangeError> {
        let member = self.members.remove(&node).ok_or(ChangeError::NotMember(node))?;
        let removed_member = RemovedMember { name: member.name, peer: member.endpoints.peer };
        self.removed_members.insert(node, removed_member);
        let epoch = self.epoch;
        for placement in self.placements_mut() {
            let Some(removed) = placement.replica_on(node) else { continue };
            if placement.replicas.len() > 1 {
                placement.replicas.retain(|replica| replica.id != removed);
            }
            placement.leader = placement.leader.filter(|&id| id != removed);
            placement.epoch = epoch;
        }
        Ok(())
    }

    fn set_placement(
        &mut self,
        group: GroupId,
        nodes: &[NodeId],
        leader: Option<NodeId>,
    ) -> Result<(), ChangeError> {
        let current = self.placement(group).ok_or(ChangeError::NoGroup(group))?;
        let distinct: BTreeSet<_> = nodes.iter().copied().collect();
        if distinct.len() != nodes.len() || leader.is_some_and(|node| !distinct.contains(&node)) {
            return Err(ChangeError::InvalidNodes(group));
        }
        if current.is_orphaned(&self.members) {
            return Err(ChangeError::Orphaned(group));
        }
        let mut next_replica = self.next_replica;
        let mut replicas = Vec::with_capacity(nodes.len());
        for &node in nodes {
            let member = self.members.get(&node).ok_or(ChangeError::NotMember(node))?;
            let id = match (current.replica_on(node), member.state) {
                (Some(id), _) => id,
                (None, MemberState::Active) => allocate_replica_id(&mut next_replica),
                (None, MemberState::Leaving) => return Err(ChangeError::Leaving(node)),
            };
            replicas.push(Replica { id, node });
        }
        replicas.sort_unstable();
        let mut placement = Placement { replicas, leader: None, epoch: current.epoch };
        placement.leader = leader.and_then(|node| placement.replica_on(node));
        if placement == *current {
            return Err(ChangeError::Unchanged);
        }
        placement.epoch = self.epoch;
        self.next_replica = next_replica;
        *self.placement_mut(group).ok_or(ChangeError::NoGroup(group))? = placement;
        Ok(())
    }

    fn create_database(
        &mut self,
        id: PartitionId,
        generation: Generation,
        node: NodeId,
    ) -> Result<(), ChangeError> {
        let before_first = Partition {
            slots: SlotRange::ALL,
            generation: Generation::new(0),
            initial_replica: ReplicaId::default(),
            placement: Placement { replicas: Vec::new(), leader: None, epoch: self.epoch },
            is_open: false,
        };
        if self.partitions.entry(id).or_insert(before_first).is_open {
            return Err(ChangeError::Outdated);
        }
        self.recover_partition(id, generation, node, None)
    }

    fn open_database(
        &mut self,
        id: PartitionId,
        generation: Generation,
    ) -> Result<(), ChangeError> {
        let created = self.partitions.get_mut(&id);
        let created = created.filter(|it| !it.is_open && it.generation == generation);
        created.ok_or(ChangeError::Outdated)?.is_open = true;
        Ok(())
    }

    fn recover_partition(
        &mut self,
        id: PartitionId,
        generation: Generation,
        survivor: NodeId,
        source: Option<Source>,
    ) -> Result<(), ChangeError> {
        if !self.members.contains_key(&survivor) {
            return Err(ChangeError::NotMember(survivor));
        }
        let epoch = self.epoch;
        let partition = self.partitions.get_mut(&id);
        let partition = partition.ok_or(ChangeError::NoGroup(GroupId::Partition(id)))?;
        let current = partition.generation;
        if current.number().checked_add(1) != Some(generation.number()) {
            return Err(ChangeError::Generation { partition: id, current });
        }
        let replica = Replica { id: allocate_replica_id(&mut self.next_replica), node: survivor };
        partition.generation = generation;
        partition.initial_replica = replica.id;
        partition.placement =
            Placement { replicas: vec![replica], leader: Some(replica.id), epoch };
        self.record_source(id, source);
        Ok(())
    }
}

impl Placement {
    /// Replaces a removed replica with the new one, which also becomes the planned leader if the old one was.
    /// The new id must be the highest.
    fn replace_replica(&mut self, removed: ReplicaId, new: Replica) {
        self.replicas.retain(|it| it.id != removed);
        self.replicas.push(new);
        self.leader = self.leader.map(|id| if id == removed { new.id } else { id });
    }
}

/// Checks that a value has not changed since it was read.
pub(crate) fn check_current<T: PartialEq>(read: T, current: T) -> Result<(), ChangeError> {
    if read == current { Ok(()) } else { Err(ChangeError::Outdated) }
}

pub(crate) fn allocate_replica_id(next: &mut ReplicaId) -> ReplicaId {
    let id = *next;
    *next = ReplicaId::new(id.number() + 1);
    id
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixture::{
        any_change, any_group, apply_change, cluster_map, member, node, node_numbers, partition,
        proptest_config, replica_ids, set_placement, single_node_map, try_apply_change,
    };

    fn assert_rejected(map: &ClusterMap, change: MapChange, error: &ChangeError) {
        let mut copy = map.clone();
        assert_eq!(try_apply_change(&mut copy, change).as_ref(), Err(error));
        assert_eq!(copy, *map, "a rejected change must not modify the map");
    }

    fn add(number: u64) -> MapChange {
        MapChange::AddMember { member: member(number), replaces: None }
    }

    fn restart(old: u64, new: u64) -> MapChange {
        let member = Member { node: node(new), ..member(old) };
        MapChange::AddMember { member, replaces: Some(node(old)) }
    }

    fn remove(number: u64) -> MapChange {
        MapChange::RemoveMember { node: node(number) }
    }

    fn mark_leaving(number: u64) -> MapChange {
        MapChange::MarkLeaving { node: node(number) }
    }

    fn recover(generation: u32, survivor: u64) -> MapChange {
        MapChange::RecoverPartition {
            partition: PartitionId::new(0),
            generation: Generation::new(generation),
            survivor: node(survivor),
        }
    }

    fn placement(map: &ClusterMap, number: u16) -> Placement {
        map.placement(partition(number)).unwrap().clone()
    }

    #[test]
    fn each_change_creates_an_epoch_for_the_changed_placements() {
        let mut map = cluster_map(3, 2);
        let before = map.clone();
        map.apply_change(90, &set_placement(partition(1), &[1, 2], Some(2))).unwrap();
        assert_eq!(map.epoch.index, 90);
        assert_eq!(placement(&map, 1).epoch, map.epoch);
        assert_eq!(placement(&map, 0), placement(&before, 0));
        assert_eq!(map.controller, before.controller);
        assert_eq!(map.apply_change(90, &mark_leaving(1)), Err(ChangeError::AlreadyApplied(90)));
        assert_eq!(map.apply_change(89, &mark_leaving(1)), Err(ChangeError::AlreadyApplied(89)));
    }

    #[test]
    fn nodes_that_stay_keep_their_replica() {
        let mut map = cluster_map(4, 1);
        apply_change(&mut map, set_placement(partition(0), &[2, 1, 3], Some(3)));
        let before = placement(&map, 0);
        apply_change(&mut map, set_placement(partition(0), &[4, 3, 1], Some(1)));
        let after = placement(&map, 0);
        assert_eq!(node_numbers(&after), [1, 3, 4]);
        for number in [1, 3] {
            assert_eq!(after.replica_on(node(number)), before.replica_on(node(number)));
        }
        assert_eq!(after.leader_node(), Some(node(1)));

        apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(1)));
        let again = placement(&map, 0).replica_on(node(2));
        assert!(again > before.replica_on(node(2)), "a returning node gets a new replica id");
    }

    #[test]
    fn a_restarted_node_replaces_its_predecessor_under_new_ids() {
        let mut map = cluster_map(3, 2);
        apply_change(&mut map, set_placement(GroupId::Controller, &[1, 2, 3], None));
        apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(2)));
        let before = map.clone();
        apply_change(&mut map, restart(2, 9));
        assert_eq!(map.member_named("n2").unwrap().node, node(9));
        assert!(!map.members.contains_key(&node(2)));
        assert_eq!(node_numbers(&map.controller), [1, 3, 9]);
        assert_eq!(node_numbers(&placement(&map, 0)), [1, 3, 9]);
        assert_eq!(placement(&map, 0).leader_node(), Some(node(9)));
        assert!(replica_ids(&before).iter().all(|&id| {
            let node_of = |map: &ClusterMap| map.groups().find_map(|(_, _, it)| it.node_of(id));
            node_of(&map).is_none_or(|node| Some(node) == node_of(&before))
        }));
        assert_eq!(
            placement(&map, 1),
            placement(&before, 1),
            "partitions without a replica on the node stay unchanged"
        );
    }

    #[test]
    fn a_name_belongs_to_one_member() {
        let map = cluster_map(2, 1);
        let duplicate = Member { node: node(9), ..member(2) };
        let error = ChangeError::NameTaken { name: "n2".to_owned(), by: node(2) };
        assert_rejected(
            &map,
            MapChange::AddMember { member: duplicate.clone(), replaces: None },
            &error,
        );
        assert_rejected(
            &map,
            MapChange::AddMember { member: duplicate, replaces: Some(node(1)) },
            &error,
        );
        assert_rejected(&map, add(2), &ChangeError::AlreadyMember(node(2)));
        assert_rejected(&map, restart(7, 9), &ChangeError::NotMember(node(7)));
    }

    #[test]
    fn a_removed_member_leaves_all_placements_except_sole_ones() {
        let mut map = cluster_map(2, 2);
        apply_change(&mut map, set_placement(partition(0), &[1, 2], Some(2)));
        apply_change(&mut map, set_placement(partition(1), &[2], Some(2)));
        apply_change(&mut map, remove(2));
        assert_eq!(node_numbers(&placement(&map, 0)), [1]);
        assert_eq!(placement(&map, 0).leader, None);

        assert_eq!(node_numbers(&placement(&map, 1)), [2]);
        assert!(placement(&map, 1).is_orphaned(&map.members));
        assert_rejected(
            &map,
            set_placement(partition(1), &[1], None),
            &ChangeError::Orphaned(partition(1)),
        );
        assert_rejected(&map, remove(2), &ChangeError::NotMember(node(2)));
        assert_rejected(&map, remove(1), &ChangeError::Invariant(InvariantError::MemberCount(0)));
    }

    #[test]
    fn removed_members_are_listed_until_they_have_terminated() {
        let mut map = cluster_map(4, 1);
        apply_change(&mut map, remove(2));
        apply_change(&mut map, remove(3));
        apply_change(&mut map, remove(4));
        let absent =
            |map: &ClusterMap| map.removed_members.keys().map(|it| it.number()).collect::<Vec<_>>();
        assert_eq!(absent(&map), [2, 3, 4]);

        let again = Member { node: node(9), name: "other".to_owned(), ..member(3) };
        apply_change(&mut map, MapChange::AddMember { member: again, replaces: None });
        assert_eq!(absent(&map), [2, 4], "the address belongs to another member now");
        apply_change(&mut map, MapChange::ForgetRemoved { node: node(2) });
        assert_eq!(absent(&map), [4]);
        assert_rejected(
            &map,
            MapChange::ForgetRemoved { node: node(2) },
            &ChangeError::NotRemoved(node(2)),
        );
        assert_rejected(
            &map,
            MapChange::ForgetRemoved { node: node(9) },
            &ChangeError::NotRemoved(node(9)),
        );
    }

    #[test]
    fn a_leaving_member_gets_no_new_replicas() {
        let mut map = cluster_map(3, 2);
        apply_change(&mut map, set_placement(partition(0), &[1, 2], Some(2)));
        apply_change(&mut map, mark_leaving(2));
        assert_eq!(map.members[&node(2)].state, MemberState::Leaving);
        apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(1)));
        assert_rejected(
            &map,
            set_placement(partition(1), &[2], None),
            &ChangeError::Leaving(node(2)),
        );
        assert_rejected(&map, mark_leaving(2), &ChangeError::Unchanged);
        assert_rejected(&map, mark_leaving(8), &ChangeError::NotMember(node(8)));
    }

    #[test]
    fn a_placement_needs_distinct_members() {
        let map = cluster_map(8, 1);
        let nodes = ChangeError::InvalidNodes(partition(0));
        assert_rejected(&map, set_placement(partition(0), &[2, 2], None), &nodes);
        assert_rejected(&map, set_placement(partition(0), &[1, 2], Some(3)), &nodes);
        assert_rejected(
            &map,
            set_placement(partition(0), &[1, 9], None),
            &ChangeError::NotMember(node(9)),
        );
        assert_rejected(
            &map,
            set_placement(partition(7), &[1], None),
            &ChangeError::NoGroup(partition(7)),
        );
        assert_rejected(&map, set_placement(partition(0), &[1], Some(1)), &ChangeError::Unchanged);
        let count = ChangeError::Invariant(InvariantError::ReplicaCount(partition(0)));
        assert_rejected(&map, set_placement(partition(0), &[], None), &count);
        assert_rejected(&map, set_placement(partition(0), &[1, 2, 3, 4, 5, 6, 7, 8], None), &count);
        let leader = ChangeError::Invariant(InvariantError::Leader(GroupId::Controller));
        assert_rejected(&map, set_placement(GroupId::Controller, &[1, 2, 3], Some(1)), &leader);
    }

    #[test]
    fn a_lost_partition_is_recovered_once() {
        let mut map = cluster_map(2, 1);
        let old = placement(&map, 0);
        apply_change(&mut map, remove(1));
        apply_change(&mut map, recover(2, 2));
        assert_eq!(map.generation(partition(0)), Some(Generation::new(2)));
        let new = placement(&map, 0);
        assert_eq!((node_numbers(&new), new.leader_node()), (vec![2], Some(node(2))));
        assert_eq!(map.partitions[&PartitionId::new(0)].initial_replica, new.replicas[0].id);
        assert!(new.replicas[0].id > old.replicas[0].id);

        let id = PartitionId::new(0);
        let not_next = ChangeError::Generation { partition: id, current: Generation::new(2) };
        assert_rejected(&map, recover(2, 2), &not_next);
        assert_rejected(&map, recover(4, 2), &not_next);
        assert_rejected(&map, recover(3, 1), &ChangeError::NotMember(node(1)));
    }

    #[test]
    fn a_failed_replica_is_replaced_on_its_node() {
        let mut map = cluster_map(3, 2);
        apply_change(&mut map, set_placement(GroupId::Controller, &[1, 2, 3], None));
        apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(2)));
        for group in [GroupId::Controller, partition(0)] {
            let before = map.clone();
            let dead = before.placement(group).unwrap().replica_on(node(2)).unwrap();
            apply_change(&mut map, MapChange::ReplaceReplica { group, replica: dead });
            let (old, new) = (before.placement(group).unwrap(), map.placement(group).unwrap());
            let replacement = new.replica_on(node(2)).unwrap();
            assert_eq!(
                (node_numbers(new), new.leader_node()),
                (node_numbers(old), old.leader_node())
            );
            assert!(old.ids().filter(|&id| id != dead).chain([replacement]).eq(new.ids()));
            assert!(
                replica_ids(&before).iter().all(|&id| id < replacement),
                "replica ids must not be reused"
            );
            assert_eq!(new.epoch, map.epoch);

            let error = ChangeError::NoReplica { group, replica: dead };
            assert_rejected(&map, MapChange::ReplaceReplica { group, replica: dead }, &error);
        }
    }

    #[test]
    fn sole_replicas_and_those_of_leaving_nodes_are_not_replaced() {
        let mut map = cluster_map(2, 2);
        apply_change(&mut map, set_placement(partition(0), &[1, 2], Some(2)));
        apply_change(&mut map, mark_leaving(2));
        let replace = |map: &ClusterMap, group, number| {
            let replica = map.placement(group).unwrap().replica_on(node(number)).unwrap();
            MapChange::ReplaceReplica { group, replica }
        };
        let sole = replace(&map, partition(1), 1);
        assert_rejected(&map, sole, &ChangeError::LastReplica(partition(1)));
        let leaving = replace(&map, partition(0), 2);
        assert_rejected(&map, leaving, &ChangeError::Leaving(node(2)));
        let (group, replica) = (partition(7), ReplicaId::new(1));
        assert_rejected(
            &map,
            MapChange::ReplaceReplica { group, replica },
            &ChangeError::NoGroup(group),
        );
    }

    proptest! {
        #![proptest_config(proptest_config(128))]

        #[test]
        fn a_replacement_changes_only_its_replica(
            changes in prop::collection::vec(any_change(), 1..40),
            (group, number) in (any_group(), 0..40_u64),
        ) {
            let mut map = single_node_map(3);
            for change in changes {
                let _ignored = try_apply_change(&mut map, change);
            }
            let (before, dead) = (map.clone(), ReplicaId::new(number));
            if try_apply_change(&mut map, MapChange::ReplaceReplica { group, replica: dead }).is_ok() {
                let new = map.placement(group).unwrap().replicas.last().copied().unwrap();
                prop_assert_eq!(new.id, before.next_replica);
                let mut expected = before.clone();
                let placement = expected.placement_mut(group).unwrap();
                prop_assert_eq!(placement.node_of(dead), Some(new.node));
                placement.replace_replica(dead, new);
                placement.epoch = map.epoch;
                expected.epoch = map.epoch;
                expected.next_replica = ReplicaId::new(new.id.number() + 1);
                prop_assert_eq!(map, expected);
            } else {
                prop_assert_eq!(map, before);
            }
        }

        #[test]
        fn any_changes_keep_the_invariants_and_allocate_new_ids(
            changes in prop::collection::vec(any_change(), 1..80),
        ) {
            let mut map = single_node_map(3);
            let mut allocated = replica_ids(&map);
            for change in changes {
                let before = map.clone();
                match try_apply_change(&mut map, change) {
                    Ok(()) => prop_assert!(map.epoch > before.epoch),
                    Err(_) => prop_assert_eq!(&map, &before),
                }
                prop_assert_eq!(map.check(), Ok(()));
                for &id in replica_ids(&map).difference(&replica_ids(&before)) {
                    prop_assert!(allocated.insert(id), "{} was already allocated", id);
                }
            }
        }
    }
}
