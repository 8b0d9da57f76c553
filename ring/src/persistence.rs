//! Persistence in the cluster map: the mode, and the members whose data folders may still be needed.
//!
//! A stronger mode takes effect in three steps, so that no write waits while the first files are written, and no
//! recovery relies on a mode that some leader did not know. A weaker one takes effect at once.
//!
//! A data folder is identified by the processes that have used it. So an older copy of it, which lacks the last
//! process, is not mistaken for it, and two clones differ from their first start on.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ChangeError, ClusterId, ClusterMap, Epoch, InvariantError, Member, MemberState, NodeId,
    RemovedMember,
};

/// The writes that survive a stop of all nodes. Ordered by strength.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PersistenceMode {
    /// None.
    #[default]
    Off,
    /// Those before a partition's last snapshot or clean stop.
    Snapshot,
    /// All but those of the last two seconds.
    EverySecond,
    /// All that were acknowledged.
    Always,
}

impl PersistenceMode {
    /// All modes, the strongest first. Not for users of the libraries: its type changes with each new one.
    #[doc(hidden)]
    pub const ALL: [Self; 4] = [Self::Always, Self::EverySecond, Self::Snapshot, Self::Off];

    /// The name in flags and commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Snapshot => "snapshot",
            Self::EverySecond => "everysec",
            Self::Always => "always",
        }
    }

    /// The writes that can be lost, as a clause for operators.
    #[must_use]
    pub const fn loss(self) -> &'static str {
        match self {
            Self::Off => "a stop of all nodes loses all data",
            Self::Snapshot => "a power cut loses the writes since the last snapshot",
            Self::EverySecond => "a power cut loses at most the last 2 s of writes",
            Self::Always => "a power cut loses no acknowledged write",
        }
    }

    /// Returns true if files get the entries of the log.
    #[must_use]
    pub fn has_log(self) -> bool {
        self >= Self::EverySecond
    }
}

impl fmt::Display for PersistenceMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for PersistenceMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| "expected always, everysec, snapshot or off".to_owned())
    }
}

/// The persistence of a cluster: `promised <= enforced <= mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Persistence {
    /// Replicas write their files in this mode.
    pub mode: PersistenceMode,
    /// Leaders wait for disks, or reject writes, as this mode requires.
    pub enforced: PersistenceMode,
    /// The promise of this mode holds.
    pub promised: PersistenceMode,
    /// Epoch of the last change of these three.
    pub changed: Epoch,
    /// Epoch at which persistence was last turned on. Files from before are void.
    pub since: Epoch,
    /// No leader uses an earlier Unix time, because writes that the last cold start has lost may have used it.
    pub time_ms_min: u64,
    /// The creator of the cluster has not imported and synced all its first keys yet. No client or other node has used
    /// the cluster, so a data folder with this map is void. The [codec](crate::codec) writes it only if it is set.
    #[serde(skip)]
    pub is_importing: bool,
}

impl Persistence {
    /// Returns true if replicas write files.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.mode != PersistenceMode::Off
    }
}

/// A process that recovers the controller from its data folder, before it is a member.
#[derive(Clone, Debug)]
pub struct ColdStart {
    /// The process.
    pub member: Member,
    /// See [`MapChange::AddMember`](crate::MapChange::AddMember).
    pub replaces: Option<NodeId>,
    /// The earlier processes of its folder.
    pub inherits: Vec<NodeId>,
    /// The id of the cluster from now on.
    pub cluster: ClusterId,
    /// The latest time that any earlier process may have used.
    pub time_ceiling_ms: u64,
}

impl ClusterMap {
    /// Sets the mode of a new cluster.
    ///
    /// # Errors
    /// Its cluster version lacks persistence.
    pub fn with_persistence(mut self, mode: PersistenceMode) -> Result<Self, InvariantError> {
        (self.persistence.mode, self.persistence.enforced) = (mode, mode);
        self.persistence.promised = mode;
        self.check()?;
        Ok(self)
    }

    /// Marks a new cluster as [incomplete](Persistence::is_importing).
    ///
    /// # Errors
    /// Its cluster version lacks persistence.
    pub fn with_import(mut self) -> Result<Self, InvariantError> {
        self.persistence.is_importing = true;
        self.check()?;
        Ok(self)
    }

    pub(crate) fn finish_import(&mut self) -> Result<(), ChangeError> {
        std::mem::take(&mut self.persistence.is_importing)
            .then_some(())
            .ok_or(ChangeError::Unchanged)
    }

    /// As [`Self::recover_controller`], for a survivor that becomes a member in the same step.
    ///
    /// # Errors
    /// It cannot be a member.
    pub fn cold_start(&self, start: &ColdStart) -> Result<Self, ChangeError> {
        let mut map = self.begin_generation(0)?;
        // The lost controller may have admitted it without a response.
        if !map.members.contains_key(&start.member.node) {
            map.add_member(&start.member, start.replaces, &start.inherits)?;
        }
        map.update_records(self);
        map.cluster = start.cluster;
        map.persistence.time_ms_min = map.persistence.time_ms_min.max(start.time_ceiling_ms);
        Ok(map.with_sole_controller(start.member.node, self.epoch)?)
    }

    /// The members that prevent persistence. One that is alone may have it, in a folder that no operator has named.
    pub fn members_without_folder(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| !member.build().has_data_dir)
    }

    /// The voters that a recovered partition needs before it acknowledges a write. In the mode `always`, the loss of one
    /// disk must not lose a write, and the placement of such a partition begins with one node.
    #[must_use]
    pub fn voters_after_recovery_count(&self) -> usize {
        let active = self.members.values().filter(|it| it.state == MemberState::Active);
        match self.persistence.enforced {
            PersistenceMode::Always => active.count().min(self.settings.replicas.into()) / 2 + 1,
            PersistenceMode::EverySecond | PersistenceMode::Snapshot | PersistenceMode::Off => 0,
        }
    }

    /// Returns true if the node is a member, or a removed one that a group may depend on.
    #[must_use]
    pub fn lists(&self, node: NodeId) -> bool {
        self.members.contains_key(&node) || self.removed_members.contains_key(&node)
    }

    pub(crate) fn set_persistence(&mut self, mode: PersistenceMode) -> Result<(), ChangeError> {
        let before = self.persistence;
        if mode == before.mode {
            return Err(ChangeError::Unchanged);
        }
        self.persistence = Persistence {
            mode,
            enforced: before.enforced.min(mode),
            promised: before.promised.min(mode),
            changed: self.epoch,
            since: if before.is_on() { before.since } else { self.epoch },
            ..before
        };
        Ok(())
    }

    pub(crate) fn advance_persistence(&mut self, changed: Epoch) -> Result<(), ChangeError> {
        let before = self.persistence;
        if changed != before.changed || before.promised == before.mode {
            return Err(ChangeError::Outdated);
        }
        let (enforced, promised) = (before.mode, before.enforced);
        self.persistence = Persistence { enforced, promised, changed: self.epoch, ..before };
        Ok(())
    }

    /// Keeps the record of a replaced member unless its successor has its folder: a recovery must wait for that.
    pub(crate) fn record_folders(&mut self, replaced: Option<Member>, inherits: &[NodeId]) {
        let record =
            |it: Member| (it.node, RemovedMember { name: it.name, peer: it.endpoints.peer });
        self.removed_members.extend(replaced.map(record));
        self.removed_members.retain(|node, _| !inherits.contains(node));
    }

    pub(crate) fn check_persistence(&self) -> Result<(), InvariantError> {
        let Persistence { mode, enforced, promised, changed, since, .. } = self.persistence;
        let is_valid = match self.versions.is_first() {
            true => self.persistence == Persistence::default(),
            false => {
                [promised, enforced, mode].is_sorted() && [since, changed, self.epoch].is_sorted()
            }
        };
        if !is_valid {
            return Err(InvariantError::Versions);
        }
        let needs_folders = self.persistence.is_on() && self.members.len() > 1;
        match self.members_without_folder().find(|_| needs_folders) {
            Some(member) => Err(InvariantError::NoDataDir(member.name.clone())),
            None => Ok(()),
        }
    }
}
