//! Encoding of the cluster map and its changes, in the format of [`scatterhoard_wire`].

use std::collections::BTreeMap;
use std::fmt;

pub use scatterhoard_wire::{
    DecodeError, ENCODED_BYTES_MAX, Versioned, decode, decode_up_to, encode, socket_addr,
};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeTuple as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cluster_map::Parts;
use crate::{
    ClusterId, ClusterMap, ClusterSettings, ClusterVersion, DatabaseSettings, Epoch, Feature,
    Generation, History, Libraries, MapChange, Member, NodeId, Partition, PartitionId,
    Partitioning, Persistence, Placement, RecoveryRecords, RemovedMember, ReplicaId, Source,
    UserRules, Versions,
};

impl Versioned for ClusterMap {
    const VERSION: u8 = 2;
}

impl ClusterMap {
    /// Encodes the map. Equal maps have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a map and checks its invariants.
    ///
    /// # Errors
    /// The bytes have another version, are malformed, or violate an invariant.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

impl Versioned for MapChange {}

/// No partition has this generation.
const NO_GENERATION: Generation = Generation::new(0);

impl MapChange {
    /// Encodes the change.
    ///
    /// [`MapChange::RequireVersion`] can follow the admission of a node of release 0.1.0 in the log, and an unknown
    /// change would stop the controller's replica there. So it is written as a change that this release always rejects.
    /// All other replicas reject it, too, as long as that node may have a vote.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if let Self::RequireVersion { version } = self {
            let partition = PartitionId::new(version.number());
            return encode(&Self::OpenDatabase { partition, generation: NO_GENERATION });
        }
        encode(self)
    }

    /// Decodes a change. [`ClusterMap::apply_change`] checks if it is valid for a map.
    ///
    /// # Errors
    /// The bytes have another version, or are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(match decode(bytes)? {
            Self::OpenDatabase { partition, generation: NO_GENERATION } => {
                Self::RequireVersion { version: ClusterVersion::new(partition.number()) }
            }
            change => change,
        })
    }
}

/// Start of a map that requires more than the first cluster version. Its versions and later fields follow, then
/// the first form, which starts with the cluster id. No cluster has this id, so both forms can stand in any message.
/// The fields of versions 3 to 6 come last, while these are active.
const VERSIONS_FOLLOW: ClusterId = ClusterId::new(0);

/// Precedes the versions of a map with [`Persistence::is_importing`]. No cluster has this version.
const IMPORTING: ClusterVersion = ClusterVersion::new(0);

/// The first form of a cluster map after the cluster id: without fields that follow from others.
#[derive(Serialize, Deserialize)]
struct EncodedMap {
    epoch: Epoch,
    settings: ClusterSettings,
    members: Vec<Member>,
    removed_members: Vec<(NodeId, RemovedMember)>,
    partitions: Vec<(PartitionId, Partition)>,
    controller: Placement,
    libraries: Libraries,
    next_replica: ReplicaId,
}

/// The fields at the end of a map, by the version that has added them.
#[derive(Default)]
struct LaterFields {
    version_3: (Option<u8>, Option<NodeId>),
    version_4: (RecoveryRecords, DatabaseSettings),
    version_5: History,
    version_6: Vec<Source>,
}

impl From<&ClusterMap> for EncodedMap {
    fn from(map: &ClusterMap) -> Self {
        Self {
            epoch: map.epoch,
            settings: map.settings,
            members: map.members.values().cloned().collect(),
            removed_members: map.removed_members.clone().into_iter().collect(),
            partitions: map.partitions.clone().into_iter().collect(),
            controller: map.controller.clone(),
            libraries: map.libraries.clone(),
            next_replica: map.next_replica,
        }
    }
}

impl EncodedMap {
    fn into_map(
        self,
        cluster: ClusterId,
        versions: Versions,
        partitioning: Option<Partitioning>,
        (users, persistence): (UserRules, Persistence),
        later: LaterFields,
    ) -> Result<ClusterMap, String> {
        let (pending_replicas_min, master) = later.version_3;
        let (recovery, databases) = later.version_4;
        let members = self.members.into_iter().map(|member| (member.node, member)).collect();
        let parts = Parts {
            cluster,
            epoch: self.epoch,
            versions,
            settings: self.settings,
            pending_replicas_min,
            members: to_ordered_map(members)?,
            removed_members: to_ordered_map(self.removed_members)?,
            partitions: to_ordered_map(self.partitions)?,
            partitioning,
            controller: self.controller,
            libraries: self.libraries,
            users,
            persistence,
            master,
            recovery,
            databases,
            history: later.version_5,
            sources: later.version_6,
            next_replica: self.next_replica,
        };
        ClusterMap::from_parts(parts).map_err(|error| format!("invalid cluster map: {error}"))
    }
}

/// Rejects entries that are not in ascending order, so that equal cluster maps have equal bytes.
fn to_ordered_map<K: Ord, V>(entries: Vec<(K, V)>) -> Result<BTreeMap<K, V>, String> {
    match entries.is_sorted_by(|(one, _), (next, _)| one < next) {
        true => Ok(entries.into_iter().collect()),
        false => Err("entries are not ascending".to_owned()),
    }
}

impl Serialize for ClusterMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (Versions { required, active }, rest) = (self.versions, EncodedMap::from(self));
        if required == ClusterVersion::FIRST {
            (self.cluster, rest).serialize(serializer)
        } else {
            let settings = (&self.users, self.persistence);
            let fields = (required, active, &self.partitioning, settings, self.cluster, rest);
            let is_importing = self.persistence.is_importing;
            let has_later_fields = self.versions.allows(Feature::ReplicaChanges);
            let has_records = self.versions.allows(Feature::RecoveryRecords);
            let has_history = self.versions.allows(Feature::Ancestry);
            let has_sources = self.versions.allows(Feature::Sources);
            let length = 2
                + usize::from(is_importing)
                + usize::from(has_later_fields)
                + usize::from(has_records)
                + usize::from(has_history)
                + usize::from(has_sources);
            let mut tuple = serializer.serialize_tuple(length)?;
            tuple.serialize_element(&VERSIONS_FOLLOW)?;
            if is_importing {
                tuple.serialize_element(&IMPORTING)?;
            }
            tuple.serialize_element(&fields)?;
            if has_later_fields {
                tuple.serialize_element(&(self.pending_replicas_min, self.master))?;
            }
            if has_records {
                tuple.serialize_element(&(&self.recovery, self.databases))?;
            }
            if has_history {
                tuple.serialize_element(&self.history)?;
            }
            if has_sources {
                tuple.serialize_element(&self.sources)?;
            }
            tuple.end()
        }
    }
}

impl<'de> Deserialize<'de> for ClusterMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The length of the longest form. bincode does not write it, and reads only the elements that are requested.
        deserializer.deserialize_tuple(12, MapVisitor)
    }
}

/// Reads either form of a cluster map.
struct MapVisitor;

impl<'de> Visitor<'de> for MapVisitor {
    type Value = ClusterMap;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cluster map")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<ClusterMap, A::Error> {
        let mut cluster = next_field(&mut fields)?;
        let (mut versions, mut partitioning) = (Versions::at(ClusterVersion::FIRST), None);
        let mut settings: (UserRules, Persistence) = Default::default();
        if cluster == VERSIONS_FOLLOW {
            let first = next_field(&mut fields)?;
            let required = if first == IMPORTING { next_field(&mut fields)? } else { first };
            if required <= ClusterVersion::FIRST || ClusterVersion::LATEST < required {
                let text = format!("the cluster map needs cluster version {required}");
                return Err(A::Error::custom(text));
            }
            versions = Versions { required, active: next_field(&mut fields)? };
            partitioning = Some(next_field(&mut fields)?);
            settings = next_field(&mut fields)?;
            settings.1.is_importing = first == IMPORTING;
            cluster = next_field(&mut fields)?;
        }
        let rest: EncodedMap = next_field(&mut fields)?;
        let mut later = LaterFields::default();
        if versions.allows(Feature::ReplicaChanges) {
            later.version_3 = next_field(&mut fields)?;
        }
        if versions.allows(Feature::RecoveryRecords) {
            later.version_4 = next_field(&mut fields)?;
        }
        if versions.allows(Feature::Ancestry) {
            later.version_5 = next_field(&mut fields)?;
        }
        if versions.allows(Feature::Sources) {
            later.version_6 = next_field(&mut fields)?;
        }
        rest.into_map(cluster, versions, partitioning, settings, later).map_err(A::Error::custom)
    }
}

fn next_field<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| A::Error::custom("a field is missing"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixture::{
        any_change, apply_change, cluster_map, member, node, partition, proptest_config,
        set_placement, single_node_map, try_apply_change,
    };
    use crate::fuzz::ReplicaInfos;
    use crate::{
        Configuration, GroupId, InvariantError, LeaderReport, LogPosition, Replica, ReplicaInfo,
    };

    fn malformed(text: &str) -> DecodeError {
        DecodeError::Malformed(text.to_owned())
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn example() -> ClusterMap {
        let mut map = single_node_map(2);
        let mut second = Member { zone: "z".to_owned(), ..member(0x1234_5678_9abc) };
        second.endpoints.peer = "[fe80::1%7]:9".parse().unwrap();
        let replaces = None;
        apply_change(&mut map, MapChange::AddMember { member: second, replaces });
        apply_change(&mut map, set_placement(partition(1), &[1, 0x1234_5678_9abc], Some(1)));
        apply_change(&mut map, MapChange::MarkLeaving { node: node(1) });
        apply_change(&mut map, MapChange::AddMember { member: member(3), replaces: None });
        apply_change(&mut map, MapChange::RemoveMember { node: node(3) });
        map
    }

    #[test]
    fn golden_table() {
        assert_eq!(
            hex(&example().encode()),
            "02070106030164fb2c01fbc201fb3075fa00fc00000004000201026e310000fc0100000afbfb3f00fc0100000afbeb1800fc0100000afbd31c00fc0100000afbbb200105302e312e30010100fdbc9a7856341200000f6e3230303135393938333433383638017a01fe010000000000000000000000000080fe09000700fc2e00000afbeb1800fc2e00000afbd31c00fc2e00000afbbb200005302e312e300102000103026e3300fc0300000afbfb3f020000fb00200102010201010201010101fb0020fb0040010302030104fdbc9a785634120000010301030101010100010100000005"
        );
    }

    #[test]
    fn the_mark_of_an_import_adds_one_byte_until_it_is_removed() {
        let mut plain = single_node_map(1);
        assert_eq!(plain.clone().with_import(), Err(InvariantError::Versions));
        plain.members.values_mut().for_each(|it| it.version = "0.1.1+v1-2".to_owned());
        plain.versions = Versions::at(ClusterVersion::new(2));
        let (mut marked, mut bytes) = (plain.clone().with_import().unwrap(), plain.encode());
        bytes.insert(2, 0);
        assert_eq!(marked.encode(), bytes);
        assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&marked));
        apply_change(&mut marked, MapChange::FinishImport);
        assert_eq!(marked.persistence, plain.persistence);
        assert!(try_apply_change(&mut marked, MapChange::FinishImport).is_err());
    }

    #[test]
    fn a_master_needs_version_3_and_replaces_only_the_one_that_was_read() {
        let set = |replaces: Option<u64>, new| MapChange::SetMaster {
            replaces: replaces.map(node),
            node: node(new),
        };
        let mut map = single_node_map(1);
        assert!(try_apply_change(&mut map, set(None, 1)).is_err());
        map.members.values_mut().for_each(|it| it.version = "0.1.2+v1-3".to_owned());
        map.versions = Versions::at(ClusterVersion::new(3));
        for (change, is_accepted) in [
            (set(None, 2), false),
            (set(Some(2), 1), false),
            (set(None, 1), true),
            (set(None, 1), false),
        ] {
            assert_eq!(
                try_apply_change(&mut map, change.clone()).is_ok(),
                is_accepted,
                "{change:?}"
            );
        }
        assert_eq!(map.master, Some(node(1)));
        for map in [map.clone().with_import().unwrap(), map] {
            assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));
        }
    }

    #[test]
    fn golden_changes() {
        let check = |change: MapChange, bytes: &str| {
            assert_eq!(hex(&change.encode()), bytes, "{change:?}");
            assert_eq!(MapChange::decode(&change.encode()), Ok(change));
        };
        check(
            MapChange::AddMember { member: member(2), replaces: Some(node(1)) },
            "010002026e320000fc0200000afbfb3f00fc0200000afbeb1800fc0200000afbd31c00fc0200000afbbb200005302e312e300000000101",
        );
        check(MapChange::MarkLeaving { node: node(1) }, "010101");
        check(MapChange::RemoveMember { node: node(300) }, "0102fb2c01");
        check(set_placement(GroupId::Controller, &[1, 2, 3], None), "0103000301020300");
        check(set_placement(partition(9), &[1, 2], Some(2)), "010301090201020102");
        let (partition, generation) = (PartitionId::new(7), Generation::new(2));
        check(
            MapChange::RecoverPartition { partition, generation, survivor: node(3) },
            "0104070203",
        );
        check(MapChange::ForgetRemoved { node: node(300) }, "0105fb2c01");
        let (group, replica) = (GroupId::Partition(partition), ReplicaId::new(300));
        check(MapChange::ReplaceReplica { group, replica }, "01060107fb2c01");
    }

    #[test]
    fn golden_report() {
        let report = LeaderReport {
            generation: Generation::new(1),
            term: 5,
            leader: ReplicaId::new(2),
            epoch: Epoch { generation: Generation::new(1), index: 70_000 },
            voters: [2, 3].map(ReplicaId::new).into(),
            learners: [9].map(ReplicaId::new).into(),
            index: 1000,
            bytes: 7,
        };
        assert_eq!(hex(&encode(&report)), "0101050201fc701101000202030109fbe80307");
        assert_eq!(decode(&encode(&report)), Ok(report));
    }

    #[test]
    fn golden_testimonies() {
        let infos = vec![ReplicaInfo {
            group: partition(3),
            generation: Generation::new(2),
            replica: ReplicaId::new(9),
            votes: true,
            is_partial: false,
            position: Some(LogPosition { term: 4, leader: ReplicaId::new(8), index: 300 }),
            configurations: vec![Configuration {
                epoch: Epoch { generation: Generation::new(1), index: 7 },
                halves: vec![BTreeMap::from([(ReplicaId::new(9), node(2))])],
            }],
        }];
        let infos = ReplicaInfos(infos);
        let bytes = encode(&infos);
        assert_eq!(hex(&bytes), "01010103020901010408fb2c010101070101".to_owned() + "090200");
        assert_eq!(decode(&bytes), Ok(infos));
    }

    #[test]
    fn what_is_not_ours_is_refused() {
        let bytes = example().encode();
        let version = |found| Err(DecodeError::Version { found, expected: 2 });
        assert_eq!(ClusterMap::decode(&[]), version(None));
        assert_eq!(ClusterMap::decode(&[1, 0, 0]), version(Some(1)));
        let long = vec![1; ENCODED_BYTES_MAX + 1];
        assert_eq!(ClusterMap::decode(&long), Err(DecodeError::TooLong(long.len())));
        let trailing = [&*bytes, &[0]].concat();
        assert_eq!(ClusterMap::decode(&trailing), Err(malformed("trailing bytes")));
        for end in 1..bytes.len() {
            let cut = ClusterMap::decode(&bytes[..end]);
            assert!(matches!(cut, Err(DecodeError::Malformed(_))), "{end}: {cut:?}");
        }
    }

    #[test]
    fn a_table_that_cannot_be_is_refused() {
        let mut map = example();
        map.members.get_mut(&node(1)).unwrap().name.clear();
        let invalid = format!("invalid cluster map: {}", InvariantError::Label);
        assert_eq!(ClusterMap::decode(&map.encode()), Err(malformed(&invalid)));

        let mut map = example();
        map.partitions.pop_first();
        let error = ClusterMap::decode(&map.encode()).unwrap_err().to_string();
        assert!(error.starts_with("invalid cluster map: "), "{error}");

        let mut unordered = EncodedMap::from(&example());
        unordered.partitions.swap(0, 1);
        let decoded = unordered.into_map(
            map.cluster,
            map.versions,
            None,
            Default::default(),
            Default::default(),
        );
        assert_eq!(decoded, Err("entries are not ascending".to_owned()));
    }

    #[test]
    fn the_largest_table_is_well_below_the_limit() {
        let mut map = cluster_map(7, 1024);
        let mut next = map.next_replica.number();
        for partition in map.partitions.values_mut() {
            for number in 2..=7 {
                let replica = Replica { id: ReplicaId::new(next), node: node(number) };
                partition.placement.replicas.push(replica);
                next += 1;
            }
        }
        map.next_replica = ReplicaId::new(next);
        assert!(map.encode().len() < ENCODED_BYTES_MAX / 16);
        assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));
    }

    /// Memory for a list must not be allocated from its declared length alone.
    #[test]
    fn a_length_alone_takes_no_memory() {
        let members_at = 1 + 1 + 2 + 8;
        let mut bytes = single_node_map(1).encode();
        bytes.truncate(members_at);
        bytes.extend([0xfd; 24]);
        assert!(matches!(ClusterMap::decode(&bytes), Err(DecodeError::Malformed(_))));
    }

    proptest! {
        #![proptest_config(proptest_config(128))]

        #[test]
        fn what_was_written_is_read(changes in prop::collection::vec(any_change(), 0..40)) {
            let mut map = single_node_map(3);
            for change in changes {
                prop_assert_eq!(MapChange::decode(&change.encode()), Ok(change.clone()));
                let _ = try_apply_change(&mut map, change);
            }
            prop_assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));
        }

        #[test]
        fn garbage_is_an_error_or_a_sound_table(
            valid_part in any::<prop::sample::Index>(),
            garbage in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            // Garbage alone would hardly get past the first fields.
            let valid = example().encode();
            let start = &valid[..=valid_part.index(valid.len())];
            match ClusterMap::decode(&[start, &garbage].concat()) {
                Ok(map) => prop_assert_eq!(map.check(), Ok(())),
                Err(error) => prop_assert!(matches!(error, DecodeError::Malformed(_)), "{error}"),
            }
            let bytes = [&[1], &garbage[..]].concat();
            let _ = (MapChange::decode(&bytes), decode::<LeaderReport>(&bytes), decode::<ReplicaInfos>(&bytes));
        }

        #[test]
        fn a_damaged_table_is_an_error_or_a_sound_table(
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
        ) {
            let mut bytes = example().encode();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Ok(mut map) = ClusterMap::decode(&bytes) {
                prop_assert_eq!(map.check(), Ok(()));
                let _ = try_apply_change(&mut map, set_placement(partition(0), &[1, 0x1234_5678_9abc], None));
            }
        }
    }
}
