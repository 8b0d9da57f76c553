//! The *sources* of partitions, from cluster version 6 on: the earlier generations whose data they have got by recoveries and
//! reshapes. They prove that a folder which has missed these has no write that the cluster lacks.
//!
//! The current generation of each slot descends from all sources with that slot. Any source may be forgotten, which only keeps files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Case, CopyInfo, Evidence, Held, LogPosition, Share, best_copies};
use crate::{
    ClusterMap, Feature, Generation, GroupId, InvariantError, NodeId, PartitionId, ReplicaId,
    SlotRange,
};

/// The number of sources beyond one for each partition. They are sent with each new map.
pub(super) const SPARE_COUNT: usize = 64;

/// One creation of a generation of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceId {
    /// The partition.
    pub partition: PartitionId,
    /// Folders that were set back can create this number a second time.
    pub generation: Generation,
    /// Its lowest replica id, in which such creations differ.
    pub first_replica: ReplicaId,
}

/// A generation whose data the current partitions have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The generation.
    pub id: SourceId,
    /// Its slots.
    pub slots: SlotRange,
    /// The position after which commits may be lost. `None`: it has provably made no further one.
    pub cut_at: Option<LogPosition>,
}

/// The source of a partition that this survivor recovers. `None` unless it has one whole and intact copy of that partition.
#[must_use]
pub fn source_of(
    map: &ClusterMap,
    partition: PartitionId,
    evidence: &Evidence,
    survivor: NodeId,
) -> Option<Source> {
    let case = Case::new(map, GroupId::Partition(partition), evidence)?;
    let [(copy, slots)] = case.best(|it| it.holder == survivor)?.parts[..] else { return None };
    let id = map.source_id(copy).filter(|it| it.partition == partition)?;
    // Stricter than `Case::is_final`: the file of a crash looks like an old copy of it, even in the mode `always`.
    let has_stopped = |Held { info, .. }: &Held| {
        (info.is_final || info.file.is_none() && !info.replica.votes)
            && info.replica.position <= copy.replica.position
    };
    let has_all = !copy.halves().is_empty() && case.has_share(copy, has_stopped, Share::Half);
    let cut_at = copy.replica.position.filter(|_| !has_all);
    let is_intact = copy.is_whole() && copy.damage.is_none() && !evidence.accepts_damage;
    (map.records_sources() && is_intact).then_some(Source { id, slots, cut_at })
}

impl ClusterMap {
    /// Returns true if the current generations provably have each acknowledged write in the files of a folder with the map `saved`.
    /// The caller must know that these generations serve.
    #[must_use]
    pub fn has_all_writes_of(&self, saved: &Self, files: &[CopyInfo]) -> bool {
        let period = |map: &Self| (map.settings.hash_seed, map.persistence.since);
        let database_of = |file: &CopyInfo| match file.replica.group {
            GroupId::Controller => None,
            GroupId::Partition(id) => Some(id.database()),
        };
        let has_database = |database| {
            let files = files.iter().filter(|it| database_of(it) == Some(database));
            // The folder itself had replaced its other files.
            let best = best_copies(SlotRange::ALL, files.clone());
            files.into_iter().all(|it| it.damage.is_none())
                && best.iter().all(|(file, _)| self.has_writes_of(saved, file))
        };
        self.records_sources()
            && period(self) == period(saved)
            && BTreeSet::from_iter(files.iter().filter_map(database_of))
                .into_iter()
                .all(has_database)
    }

    fn has_writes_of(&self, saved: &Self, file: &CopyInfo) -> bool {
        let Some(id) = saved.source_id(file) else { return false };
        // A sole voter has unlogged writes, so its position proves nothing.
        let is_logged = file.is_whole() && file.halves().iter().any(|it| it.len() > 1);
        let ends_by = |cut| is_logged && file.replica.position <= Some(cut);
        self.current_id(id.partition) == Some(id)
            || self.sources.iter().any(|it| it.id == id && it.cut_at.is_none_or(ends_by))
    }

    fn records_sources(&self) -> bool {
        self.versions.allows(Feature::Sources) && self.persistence.is_on()
    }

    pub(crate) fn current_id(&self, partition: PartitionId) -> Option<SourceId> {
        let current = self.partitions.get(&partition)?;
        let first_voter =
            self.partitioning.origins.get(&partition).and_then(|it| it.voters.first());
        let first_replica =
            current.initial_replica.max(first_voter.map(|it| it.id).unwrap_or_default());
        Some(SourceId { partition, generation: current.generation, first_replica })
    }

    /// The generation of a copy, if that is a current one or a source.
    fn source_id(&self, copy: &CopyInfo) -> Option<SourceId> {
        let GroupId::Partition(partition) = copy.replica.group else { return None };
        self.sources.iter().map(|it| it.id).chain(self.current_id(partition)).find(|it| {
            (it.partition, it.generation) == (partition, copy.replica.generation)
                && (it.first_replica..self.next_replica).contains(&copy.replica.replica)
        })
    }

    /// Forgets the generations that a recovery skips: all of them, if its source is unknown.
    pub(crate) fn record_source(&mut self, partition: PartitionId, source: Option<Source>) {
        let slots = self.partitions[&partition].slots;
        self.sources.retain(|it| {
            it.id.partition.database() != partition.database()
                || !it.slots.overlaps(slots)
                || source.is_some_and(|source| it.id.generation < source.id.generation)
        });
        self.add_sources(source);
    }

    /// Records that the children of a reshape have all of this parent.
    pub(crate) fn record_parent(&mut self, parent: PartitionId) {
        let id = self.current_id(parent).filter(|_| self.records_sources());
        self.add_sources(id.map(|id| Source {
            id,
            slots: self.partitions[&parent].slots,
            cut_at: None,
        }));
    }

    fn add_sources(&mut self, new: Option<Source>) {
        self.sources.extend(new);
        self.sources
            .drain(..self.sources.len().saturating_sub(self.partitions.len() + SPARE_COUNT));
    }

    pub(crate) fn check_sources(&self) -> Result<(), InvariantError> {
        let is_valid = self.sources.is_empty() || self.versions.allows(Feature::Sources);
        if is_valid { Ok(()) } else { Err(InvariantError::Versions) }
    }
}
