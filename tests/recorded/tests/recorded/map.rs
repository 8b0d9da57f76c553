//! The cluster map from version 2 on, and its changes. The test builds them from values, so it also detects swapped fields.

use std::net::SocketAddr;

use scatterhoard_recorded::{Transcript, Variants, of_all_releases};
use scatterhoard_ring::MapChange::*;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Off, Snapshot};
use scatterhoard_ring::{
    Child, ClusterId, ClusterMap, ClusterSettings, ClusterVersion, ColdStart, ConfirmedVoters,
    DatabaseChange, Endpoints, Epoch, Generation, GroupId, LogPosition, LostMajority, MapChange,
    Member, MemberState, NodeId, PartitionCount, PartitionId, ReplicaCounts, ReplicaId, Sharding,
    SlotRange, Source, SourceId,
};

const WITH_FOLDER: &str = "0.1.1+v1-2.disk";

fn member(number: u8, version: &str) -> Member {
    let at = |port| SocketAddr::from(([10, 0, 0, number], port));
    Member {
        node: NodeId::new(number.into()),
        name: format!("n{number}"),
        zone: String::new(),
        endpoints: Endpoints { peer: at(1), listen: at(2), any_key: at(3), http: at(4) },
        state: MemberState::Active,
        version: version.to_owned(),
        admitted: Epoch::default(),
        hostname: String::new(),
    }
}

fn add(number: u8, version: &str, replaces: Option<u64>) -> MapChange {
    AddMember { member: member(number, version), replaces: replaces.map(NodeId::new) }
}

/// The children lie between the bounds, and node 2 leads them.
fn reshape(parents: &[u16], bounds: &[u16]) -> MapChange {
    let slots = bounds.windows(2).map(|it| SlotRange::new(it[0], it[1]).expect("ascending"));
    BeginReshape {
        parents: parents.iter().copied().map(PartitionId::new).collect(),
        children: slots.map(|slots| Child { slots, leader: NodeId::new(2) }).collect(),
    }
}

struct Controller {
    transcript: Transcript,
    map: ClusterMap,
}

impl Controller {
    /// Returns the epoch after the change.
    fn apply(&mut self, input: &str, change: MapChange) -> Epoch {
        let block = self.transcript.block(input);
        block.check_bytes("change", &change.encode());
        assert_eq!(MapChange::decode(&block.bytes("change")).as_ref(), Ok(&change));
        let is_accepted = self.map.apply_change(self.map.epoch.index + 1, &change).is_ok();
        block.check("accepted", &is_accepted.to_string());
        if is_accepted {
            self.check_map(input);
        }
        self.map.epoch
    }

    fn check_map(&mut self, input: &str) {
        let block = self.transcript.block(input);
        block.check_bytes("map", &self.map.encode());
        assert_eq!(ClusterMap::decode(&block.bytes("map")).as_ref(), Ok(&self.map));
    }

    fn upgrade(&mut self) {
        let version = ClusterVersion::new(2);
        let node = NodeId::new(9);
        self.apply("require version 2, with a member of 0.1.0", RequireVersion { version });
        self.apply("node 2 replaces that member", add(2, "0.1.1+v1-2.manual.w150.disk", Some(1)));
        self.apply("add node 9, of 0.1.0", add(9, "0.1.0", None));
        self.apply("remove node 9", RemoveMember { node });
        self.apply("require version 2, with a removed member", RequireVersion { version });
        self.apply("forget node 9", ForgetRemoved { node });
        self.apply("activate before the requirement", ActivateVersion { version });
        self.apply("require version 2", RequireVersion { version });
        self.apply("add a node of 0.1.0", add(8, "0.1.0", None));
        self.apply("persistence before the activation", SetPersistence { mode: Always });
        self.apply("split before the activation", reshape(&[0], &[0, 300, 8192]));
        self.apply("activate version 2", ActivateVersion { version });
        self.apply("add node 3, without a folder", add(3, "0.1.1+v1-2", None));
        let users = SetUsers { replaces: self.map.users.epoch, encoded: b"u\t1\toff\n".into() };
        self.apply("set users", users.clone());
        self.apply("set users, outdated", users);
    }

    fn reshapes(&mut self) {
        self.apply("automatic count", SetPartitionCount { count: PartitionCount::Auto });
        self.apply("fixed count", SetPartitionCount { count: PartitionCount::Fixed(3) });
        self.apply("count of 0", SetPartitionCount { count: PartitionCount::Fixed(0) });
        self.apply("split with missing slots", reshape(&[0], &[0, 300]));
        let attempt = self.apply("first attempt to split", reshape(&[0], &[0, 300, 8192]));
        self.apply("merge of the same parent", reshape(&[0, 1], &[0, 16_384]));
        self.apply("cancel", CancelReshape { attempt });
        self.apply("finish, cancelled", FinishReshape { attempt, seal_index: 1000 });
        self.apply("second attempt to split", reshape(&[0], &[0, 300, 8192]));
        let place = |id| SetPlacement {
            group: GroupId::Partition(PartitionId::new(id)),
            nodes: [3, 2].map(NodeId::new).into(),
            leader: Some(NodeId::new(3)),
        };
        self.apply("a new placement cancels it", place(0));
        let attempt = self.apply("third attempt to split", reshape(&[0], &[0, 300, 8192]));
        self.apply("finish the split", FinishReshape { attempt, seal_index: 1000 });
        let recovery = RecoverPartition {
            partition: PartitionId::new(1),
            generation: Generation::new(2),
            survivor: NodeId::new(2),
        };
        self.apply("recover partition 1", recovery);
        self.apply("merge on different nodes", reshape(&[3, 1], &[300, 16_384]));
        self.apply("place it like its neighbour", place(1));
        let attempt = self.apply("merge", reshape(&[3, 1], &[300, 16_384]));
        self.apply("finish the merge", FinishReshape { attempt, seal_index: 2000 });
    }

    fn persistence(&mut self) {
        self.apply("persistence while a folder is missing", SetPersistence { mode: Snapshot });
        self.apply("node 4 replaces node 3", add(4, WITH_FOLDER, Some(3)));
        let first = self.apply("mode snapshot", SetPersistence { mode: Snapshot });
        let changed = self.apply("enforce it", AdvancePersistence { changed: first });
        self.apply("advance, outdated", AdvancePersistence { changed: first });
        self.apply("promise it", AdvancePersistence { changed });
        let changed = self.apply("mode always", SetPersistence { mode: Always });
        self.apply("enforce always", AdvancePersistence { changed });
        self.apply("the weaker mode everysec", SetPersistence { mode: EverySecond });
        self.apply("add a node without a folder", add(8, "0.1.1+v1-2", None));
        let replace = |old: u8, inherits| AddMemberWithFolder {
            member: member(old + 1, WITH_FOLDER),
            replaces: Some(NodeId::new(old.into())),
            inherits,
        };
        self.apply("node 5 replaces node 4, with a new folder", replace(4, Vec::new()));
        self.apply("node 6 replaces node 5, with the old folder", replace(5, vec![NodeId::new(4)]));
        self.apply("a split before all nodes stop", reshape(&[2], &[0, 100, 300]));
        let start = ColdStart {
            member: member(7, WITH_FOLDER),
            replaces: Some(NodeId::new(2)),
            inherits: vec![NodeId::new(2)],
            cluster: ClusterId::new(8),
            time_ceiling_ms: 1_800_000_000_000,
        };
        self.map = self.map.cold_start(&start).expect("node 2 is a member");
        self.check_map("node 7 starts the cluster from the folder of node 2");
        self.apply("node 6 is leaving", MarkLeaving { node: NodeId::new(6) });
        self.apply("mode off", SetPersistence { mode: Off });
    }

    fn import(&mut self) {
        let settings =
            ClusterSettings { any_key_database_0: Sharding::Sharded, ..self.map.settings };
        let epoch = Epoch { generation: Generation::new(1), index: 1 };
        self.map =
            ClusterMap::create(ClusterId::new(7), settings, member(1, WITH_FOLDER), 1, epoch)
                .and_then(|map| map.with_partitioning(PartitionCount::Auto, 300))
                .and_then(|map| map.with_persistence(Always)?.with_import())
                .expect("a valid map");
        self.check_map("a new cluster that imports");
        self.apply("finish the import", FinishImport);
        self.apply("finish it again", FinishImport);
    }
}

#[test]
fn changes_have_the_bytes_and_effects_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/map.txt");
    let map = ClusterMap::decode(&transcript.block("the first map").bytes("map")).unwrap();
    let mut controller = Controller { transcript, map };
    controller.upgrade();
    controller.reshapes();
    controller.persistence();
    controller.import();
}

#[test]
fn changes_have_the_bytes_and_effects_of_0_1_2() {
    let mut transcript = Transcript::open("0.1.2/map.txt");
    let map = ClusterMap::decode(&transcript.block("the first map").bytes("map")).unwrap();
    let mut controller = Controller { transcript, map };
    let [first, more, fewer] = [(3, 2), (5, 4), (2, 2)]
        .map(|(replicas, replicas_min)| ReplicaCounts { replicas, replicas_min });
    controller.apply("more replicas", SetReplicas { from: first, to: more });
    controller.apply("fewer replicas, outdated", SetReplicas { from: first, to: fewer });
    controller.apply("enforce another minimum", EnforceReplicasMin { replicas_min: 3 });
    controller.apply("enforce the minimum", EnforceReplicasMin { replicas_min: 4 });
    controller.apply("fewer replicas", SetReplicas { from: more, to: fewer });
    let node = NodeId::new(1);
    controller.apply("the first master", SetMaster { replaces: None, node });
    let outdated = SetMaster { replaces: Some(NodeId::new(2)), node };
    controller.apply("a master that replaces another one than the current", outdated);
}

#[test]
fn changes_have_the_bytes_and_effects_of_0_1_3() {
    const VERSION: &str = "0.1.3+v1-4.disk";
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let map = ClusterMap::create(
        ClusterId::new(7),
        ClusterSettings::default(),
        member(1, VERSION),
        1,
        epoch,
    );
    let map = map.unwrap().with_persistence(EverySecond).unwrap();
    let mut controller = Controller { transcript: Transcript::open("0.1.3/map.txt"), map };
    controller.apply("add node 2", add(2, VERSION, None));
    controller.apply("add node 3", add(3, VERSION, None));
    let (partition, generation) = (PartitionId::new(0), Generation::new(2));
    let (group, nodes) = (GroupId::Partition(partition), [1, 2, 3].map(NodeId::new).into());
    let placed = controller.apply("three replicas", SetPlacement { group, nodes, leader: None });
    let voters = vec![ConfirmedVoters { partition, epoch: placed, count: 3 }];
    controller.apply("confirm them", ConfirmVoters { voters });
    let removed = controller.apply("node 3 is silent", RemoveSilentMember { node: NodeId::new(3) });
    let survivor = NodeId::new(2);
    let recover =
        |epoch| RecoverAndHold { partition, generation, survivor, placement: Some(epoch) };
    controller.apply("recover from an earlier placement", recover(placed));
    controller.apply("recover", recover(removed));
    controller.apply("allow writes", AllowWrites { partition, generation });
    controller.apply("continue", SetLostMajority { value: LostMajority::Continue });
    controller.apply("wait", SetLostMajority { value: LostMajority::Wait });
    controller.map.settings.any_key_database_0 = Sharding::Unsharded;
    for (name, change) in [
        ("protect databases 0 and 2", DatabaseChange::SetNoEviction("0,2".parse().unwrap())),
        ("protect database 3, too", DatabaseChange::AddNoEviction("3".parse().unwrap())),
        ("shard database 1", DatabaseChange::Shard { number: 1, divides_plain_multi: true }),
        ("divide no transactions", DatabaseChange::DividePlainMulti(false)),
    ] {
        controller.apply(name, MapChange::ChangeDatabases(change));
    }
}

#[test]
fn every_variant_of_a_change_is_accepted_in_a_recording() {
    let mut variants = Variants::default();
    for block in of_all_releases("map.txt").iter_mut().flat_map(Transcript::blocks) {
        if block.get("accepted") == Some("true") {
            variants.add(&MapChange::decode(&block.bytes("change")).unwrap());
            variants.add(&ClusterMap::decode(&block.bytes("map")).unwrap().members);
        }
    }
    variants.assert_complete();
}

#[test]
fn the_history_has_the_bytes_of_0_1_4() {
    const VERSION: &str = "0.1.4+v1-5.disk";
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let first = member(1, "0.1.3+v1-4.disk");
    let map = ClusterMap::create(ClusterId::new(7), ClusterSettings::default(), first, 1, epoch);
    let mut it = Controller { transcript: Transcript::open("0.1.4/map.txt"), map: map.unwrap() };
    let version = ClusterVersion::new(5);
    it.apply("node 2 replaces node 1", add(2, VERSION, Some(1)));
    it.apply("require version 5", RequireVersion { version });
    it.apply("activate version 5", ActivateVersion { version });
    it.apply("a binding change", add(3, VERSION, None));
    it.apply("a change that is not binding", RemoveMember { node: NodeId::new(3) });
    it.map = it.map.recover_controller(NodeId::new(2), 0).unwrap();
    it.map.history.ancestors[1].given_up = it.map.removed_members.clone();
    it.map.history.ancestors[1].moved.insert(NodeId::new(1), NodeId::new(2));
    it.check_map("a recovery at a new address, without node 3");
}

#[test]
fn the_sources_have_the_bytes_of_0_1_5() {
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let first = member(2, "0.1.5+v1-6.disk");
    let map = ClusterMap::create(ClusterId::new(7), ClusterSettings::default(), first, 1, epoch);
    let map = map.unwrap().with_persistence(Always).unwrap();
    let mut it = Controller { transcript: Transcript::open("0.1.5/map.txt"), map };
    let id = SourceId {
        partition: PartitionId::new(0),
        generation: epoch.generation,
        first_replica: ReplicaId::new(2),
    };
    let cut_at = Some(LogPosition { term: 5, leader: ReplicaId::new(8), index: 300 });
    let recovery = RecoverFromSource {
        source: Source { id, slots: SlotRange::ALL, cut_at },
        generation: Generation::new(2),
        survivor: NodeId::new(2),
        placement: Some(epoch),
    };
    it.apply("recover from a source", recovery);
    let attempt = it.apply("split", reshape(&[0], &[0, 300, 16_384]));
    it.apply("the parent becomes a source", FinishReshape { attempt, seal_index: 1000 });
    it.apply("forget the sources", ForgetSources);
}

#[test]
fn a_single_member_without_a_folder_saves_as_in_0_1_6() {
    const VERSION: &str = "0.1.6+v1-7";
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let first = member(1, VERSION);
    let map = ClusterMap::create(ClusterId::new(7), ClusterSettings::default(), first, 1, epoch);
    let map = map.unwrap().with_persistence(Snapshot).unwrap();
    let mut it = Controller { transcript: Transcript::open("0.1.6/map.txt"), map };
    it.check_map("the first map");
    it.apply("a stronger mode", SetPersistence { mode: Always });
    it.apply("a second member while it saves", add(2, VERSION, None));
    it.apply("a second member with a folder", add(2, "0.1.6+v1-7.disk", None));
    it.apply("its next process", add(3, VERSION, Some(1)));
    it.apply("the saving ends", SetPersistence { mode: Off });
    it.apply("a second member", add(2, VERSION, None));
}
