//! The cluster version: the newest messages and log steps that members may send.
//!
//! Nodes of different releases work together, because each release reads all its versions at any time, and writes
//! only what the *active* version has. Senders and proposers check this; applying an entry never does, because a
//! follower may get the cluster map later than its leader.
//!
//! An upgrade has two steps. *Requiring* a version keeps out the releases that lack it, and ends the possibility of a
//! rollback. *Activating* it follows when every member has the map with the requirement: then no recovery of the
//! controller can return to a map that would admit such a release.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ChangeError, ClusterMap, Member, Weight};

/// The last release. Nodes of earlier ones are refused, so their clusters are upgraded through it.
pub const LAST_RELEASE: &str = "0.1.6";

/// Compares a release, such as `0.1.10`, with [`LAST_RELEASE`]. `None` if it is no sequence of numbers.
#[must_use]
pub fn cmp_last_release(release: &str) -> Option<Ordering> {
    let numbers = |release: &str| -> Option<Vec<u32>> {
        release.split('.').map(|number| number.parse().ok()).collect()
    };
    Some(numbers(release)?.cmp(&numbers(LAST_RELEASE)?))
}

/// A version of everything that nodes exchange. Independent of the number of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(u16);

impl ClusterVersion {
    /// The version of release 0.1.0. It occurs only in the log of a controller that was upgraded since.
    pub const FIRST: Self = Self(1);

    /// The lowest version at which this release runs: the first one with data folders.
    pub const OLDEST: Self = Self(2);

    /// The highest version of the [last release](LAST_RELEASE). In a cluster below it, nodes of that release omit messages on which
    /// this one relies, such as the written ends of their files. So they are refused there.
    pub const RELEASED: Self = Self(7);

    /// The highest version of this release. Versions 1 to 7 are released and final, so a new [`Feature`] belongs to this one.
    pub const LATEST: Self = Self(8);

    /// The version with this number.
    #[must_use]
    pub const fn new(number: u16) -> Self {
        Self(number)
    }

    /// Its number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that a cluster of the [oldest](ClusterVersion::OLDEST) version lacks.
///
/// A feature that changes no stored bytes is needed only while the [last release](LAST_RELEASE) lacks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Replicas that retire for a recovery, files that are marked as final, and failed disks in gossip.
    Retiring,
    /// The records for recoveries in the cluster map, and the last positions of ended processes.
    RecoveryRecords,
    /// A recovery sets back the time of a partition, and its fencing tokens stay ahead.
    TimeReset,
    /// The steps of moves in a data file that lacks the entries around them.
    Excerpts,
    /// Followers report that their disks are busy or congested.
    DiskLoad,
    /// The steps of `INCREX`, `XDELEX`, `XACKDEL` and `BF.INSERT`, and of trimming with `DELREF` or `ACKED`.
    LaterWrites,
    /// The master in the cluster map.
    OneMaster,
    /// Changes of the number of replicas and of its minimum.
    ReplicaChanges,
    /// Requests and transactions that only their bytes limit.
    ManyArguments,
    /// The settings of the databases in the cluster map.
    DatabaseSettings,
    /// Steps of queues in which dead letters do not take the memory of other tables.
    LetterBudget,
    /// The generations of the controller in the cluster map, their exchange, and clean stops in data folders.
    Ancestry,
    /// Steps that trim a stream in blocks which also end by their size.
    SizedBlocks,
    /// Steps of queues for senders, updates and initial values, and the read of a bucket's newest time.
    RowWrites,
    /// The sources of partitions in the cluster map, and the deletion of files that were set aside needlessly.
    Sources,
    /// The comparison of two nodes' `--join`, and its note in a data folder.
    JoinLists,
    /// Steps of `XREADGROUP` with `CLAIM`.
    ClaimingReads,
    /// Steps with the last uses of keys.
    LoggedUses,
    /// Entries that set the time of a partition back.
    StepBack,
    /// Steps of queues that record the forms of keys.
    KeyForms,
}

impl Feature {
    /// The first version with this feature.
    #[must_use]
    pub const fn version(self) -> ClusterVersion {
        match self {
            Self::Retiring
            | Self::TimeReset
            | Self::LaterWrites
            | Self::Excerpts
            | Self::OneMaster
            | Self::ReplicaChanges => ClusterVersion(3),
            Self::RecoveryRecords
            | Self::DatabaseSettings
            | Self::DiskLoad
            | Self::ManyArguments => ClusterVersion(4),
            Self::LetterBudget | Self::Ancestry | Self::RowWrites | Self::SizedBlocks => {
                ClusterVersion(5)
            }
            Self::Sources | Self::JoinLists | Self::ClaimingReads | Self::LoggedUses => {
                ClusterVersion(6)
            }
            Self::KeyForms | Self::StepBack => ClusterVersion(7),
        }
    }

    /// Its name, for error messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ManyArguments => "a request with over 1048576 arguments",
            Self::LaterWrites => "INCREX, XDELEX, XACKDEL, DELREF, ACKED or BF.INSERT",
            Self::DiskLoad => "the load of a follower's disk",
            Self::Excerpts => "a moved key in a snapshot",
            Self::RecoveryRecords => "lost-majority",
            Self::DatabaseSettings => "a setting of the databases",
            Self::Retiring => "a recovery with live replicas",
            Self::LetterBudget => "a separate limit for dead letters",
            Self::Ancestry => "the history of a cluster",
            Self::SizedBlocks => "trimming in blocks of limited size",
            Self::ClaimingReads => "XREADGROUP with CLAIM",
            Self::StepBack => "a step back of the time",
            Self::LoggedUses => "the last uses of keys",
            Self::RowWrites => "HOARD.WRITE, or a pending update or initial value",
            Self::KeyForms => "the form of a row's key",
            Self::Sources => "the source of a recovery",
            Self::JoinLists => "a comparison of --join",
            Self::OneMaster => "one master",
            Self::TimeReset => "a step back of the time",
            Self::ReplicaChanges => "a change of the number of replicas",
        }
    }
}

/// The versions of a cluster: `1 <= active <= required`. Neither decreases within a generation of the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Every member supports this version, and no other node is admitted.
    pub required: ClusterVersion,
    /// The features of this version may be used.
    pub active: ClusterVersion,
}

impl Versions {
    /// The versions of a cluster that requires and uses this one.
    #[must_use]
    pub const fn at(version: ClusterVersion) -> Self {
        Self { required: version, active: version }
    }

    /// Returns true if the feature may be sent and proposed.
    #[must_use]
    pub fn allows(self, feature: Feature) -> bool {
        feature.version() <= self.active
    }

    /// Returns true for the first version, whose maps have no users, persistence or reshapes.
    pub(crate) fn is_first(self) -> bool {
        self.active < ClusterVersion::OLDEST
    }
}

/// The program of a member, as [`Member::version`] states it: `0.1.1+v1-2`, or `0.1.1+v1-2.manual.w150.disk`.
///
/// Stored maps have this text, and changes of the map depend on its meaning. So later releases may only add words,
/// separated by dots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build<'a> {
    /// The number of the release.
    pub release: &'a str,
    /// The highest cluster version that it supports.
    pub version_max: ClusterVersion,
    /// True if the cluster is upgraded only at the request of an operator, as long as it has this member.
    pub is_manual: bool,
    /// The weight of the member.
    pub weight: Weight,
    /// True if the member has a data folder.
    pub has_data_dir: bool,
}

impl<'a> Build<'a> {
    /// Parses the text. Without a valid suffix, it states the first version.
    #[must_use]
    pub fn parse(text: &'a str) -> Self {
        let (release, suffix) = text.split_once('+').unwrap_or((text, ""));
        let mut words = suffix.split('.');
        let number = words.next().and_then(|range| range.strip_prefix("v1-")?.parse().ok());
        let version_max = ClusterVersion(number.unwrap_or(0)).max(ClusterVersion::FIRST);
        let weight = |word: &str| Weight::from_hundredths(word.strip_prefix('w')?.parse().ok()?);
        let weight = words.clone().find_map(weight).unwrap_or_default();
        let has = |flag| words.clone().any(|word| word == flag);
        Self { release, version_max, is_manual: has("manual"), weight, has_data_dir: has("disk") }
    }
}

impl fmt::Display for Build<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let manual = if self.is_manual { ".manual" } else { "" };
        write!(f, "{}+v1-{}{manual}", self.release, self.version_max)?;
        if self.weight != Weight::DEFAULT {
            write!(f, ".w{}", self.weight.hundredths())?;
        }
        f.write_str(if self.has_data_dir { ".disk" } else { "" })
    }
}

impl Member {
    /// The program of this member.
    #[must_use]
    pub fn build(&self) -> Build<'_> {
        Build::parse(&self.version)
    }

    /// The weight of this member.
    #[must_use]
    pub fn weight(&self) -> Weight {
        self.build().weight
    }
}

/// Progress of an upgrade, as far as the cluster map shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeState {
    /// No member supports more than the active version.
    Complete,
    /// Only some members support this version.
    Mixed(ClusterVersion),
    /// All members support this version, and it is not required yet.
    Supported(ClusterVersion),
    /// This version is required, and not active yet.
    Required(ClusterVersion),
}

impl ClusterMap {
    /// The highest version that all members support.
    #[must_use]
    pub fn supported_version(&self) -> ClusterVersion {
        self.member_versions().min().unwrap_or(self.versions.required)
    }

    /// Progress of an upgrade.
    #[must_use]
    pub fn upgrade_state(&self) -> UpgradeState {
        let Versions { required, active } = self.versions;
        let supported = self.supported_version();
        match self.member_versions().max() {
            _ if active < required => UpgradeState::Required(required),
            _ if required < supported => UpgradeState::Supported(supported),
            Some(highest) if required < highest => UpgradeState::Mixed(highest),
            Some(_) | None => UpgradeState::Complete,
        }
    }

    /// Checks that a node supports the required version. Otherwise it could not read the cluster map, and would get
    /// replicas that it never opens.
    ///
    /// # Errors
    /// It does not.
    pub fn check_version_of(&self, member: &Member) -> Result<(), ChangeError> {
        check_support(member, self.versions.required)
    }

    pub(crate) fn require_version(&mut self, version: ClusterVersion) -> Result<(), ChangeError> {
        if version <= self.versions.required {
            return Err(ChangeError::Unchanged);
        }
        self.members.values().try_for_each(|member| check_support(member, version))?;
        // Its release is not recorded, and it may still vote and receive entries.
        if let Some(removed) = self.removed_members.values().next() {
            return Err(ChangeError::RemovedMemberRemains(removed.name.clone()));
        }
        self.versions.required = version;
        Ok(())
    }

    pub(crate) fn activate_version(&mut self, version: ClusterVersion) -> Result<(), ChangeError> {
        if version <= self.versions.active {
            return Err(ChangeError::Unchanged);
        }
        if version != self.versions.required {
            return Err(ChangeError::Outdated);
        }
        self.versions.active = version;
        Ok(())
    }

    fn member_versions(&self) -> impl Iterator<Item = ClusterVersion> {
        self.members.values().map(|member| member.build().version_max)
    }
}

fn check_support(member: &Member, version: ClusterVersion) -> Result<(), ChangeError> {
    let Build { release, version_max, .. } = member.build();
    if version <= version_max {
        return Ok(());
    }
    Err(ChangeError::OldRelease {
        name: member.name.clone(),
        release: release.to_owned(),
        version_max,
        version,
    })
}

#[cfg(test)]
mod tests;
