//! The settings in the cluster map that `CONFIG SET` and the HTTP interface change, and the flags with their names.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::{ClusterMap, DatabaseChange, DatabaseSet, Feature, LostMajority};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::config::Config;
use crate::control::context::ControlContext;
use crate::control::messages::MetadataAction;
use crate::control::metadata;
use crate::runtime_config::SettingError;

/// Time for the controller to elect a leader and to decide.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between the attempts to protect the databases of the flag.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A setting with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterSetting {
    LostMajority(LostMajority),
    NoEvictionDatabases(DatabaseSet),
    DividePlainMulti(bool),
}

/// Reason why a setting may be unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetError {
    #[error("it needs cluster version 4; see `hoard upgrade`")]
    NeedsUpgrade,
    #[error("the controller has not confirmed it; see `hoard recover`, and try again")]
    Unconfirmed,
    #[error(
        "it is stored, but a member does not respond, and may still evict these keys; try again"
    )]
    NotInForce,
}

impl ClusterSetting {
    /// The values of a cluster whose version lacks these settings.
    const DEFAULTS: [Self; 3] = [
        Self::LostMajority(LostMajority::Wait),
        Self::NoEvictionDatabases(DatabaseSet::EMPTY),
        Self::DividePlainMulti(false),
    ];

    fn of_map(map: &ClusterMap) -> [Self; 3] {
        [
            Self::LostMajority(map.recovery.lost_majority),
            Self::NoEvictionDatabases(map.databases.noeviction),
            Self::DividePlainMulti(map.databases.divides_plain_multi),
        ]
    }

    fn of_flags(config: &Config) -> [Self; 3] {
        [
            Self::LostMajority(config.lost_majority),
            Self::NoEvictionDatabases(config.noeviction_databases),
            Self::DividePlainMulti(config.divide_plain_multi),
        ]
    }

    /// The values that are in force.
    pub(crate) fn current(core: &ControlContext) -> [Self; 3] {
        let map = core.shared.cluster_map.newest();
        map.map_or_else(|| Self::of_flags(&core.shared.config), |map| Self::of_map(&map))
    }

    /// The name in `CONFIG`, and of the flag.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::LostMajority(_) => "lost-majority",
            Self::NoEvictionDatabases(_) => "noeviction-databases",
            Self::DividePlainMulti(_) => "divide-plain-multi",
        }
    }

    /// The value in `CONFIG`.
    pub(crate) fn value(self) -> String {
        match self {
            Self::LostMajority(value) => value.name().to_owned(),
            Self::NoEvictionDatabases(set) => set.to_string(),
            Self::DividePlainMulti(is_on) => if is_on { "yes" } else { "no" }.to_owned(),
        }
    }

    /// Parses an argument of `CONFIG SET`. `None`: no setting of the cluster has this lower-case name.
    pub(crate) fn parse(name: &str, text: &[u8]) -> Option<Result<Self, SettingError>> {
        let text = String::from_utf8_lossy(text);
        let one_of =
            |all: [Self; 2]| all.into_iter().find(|it| it.value().eq_ignore_ascii_case(&text));
        Some(match Self::DEFAULTS.into_iter().find(|it| it.name() == name)? {
            Self::LostMajority(_) => {
                one_of([LostMajority::Wait, LostMajority::Continue].map(Self::LostMajority))
                    .ok_or(SettingError::LostMajority)
            }
            Self::NoEvictionDatabases(_) => {
                text.parse().map(Self::NoEvictionDatabases).map_err(SettingError::Databases)
            }
            Self::DividePlainMulti(_) => {
                one_of([false, true].map(Self::DividePlainMulti)).ok_or(SettingError::YesNo)
            }
        })
    }

    /// Returns true if it protects a database from eviction.
    pub(crate) const fn protects(self) -> bool {
        matches!(self, Self::NoEvictionDatabases(it) if !it.is_empty())
    }

    /// Stores the value in the cluster map, and sends that to all responsive members.
    pub(crate) async fn store(self, core: &Arc<ControlContext>) -> Result<(), SetError> {
        let databases = |it| (Feature::DatabaseSettings, MetadataAction::ChangeDatabases(it));
        let (feature, action) = match self {
            Self::LostMajority(it) => {
                (Feature::RecoveryRecords, MetadataAction::SetLostMajority(it))
            }
            Self::NoEvictionDatabases(it) => databases(DatabaseChange::SetNoEviction(it)),
            Self::DividePlainMulti(it) => databases(DatabaseChange::DividePlainMulti(it)),
        };
        if core.shared.cluster_map.newest().is_some_and(|it| !it.versions.allows(feature)) {
            return if Self::DEFAULTS.contains(&self) {
                Ok(())
            } else {
                Err(SetError::NeedsUpgrade)
            };
        }
        let stored = metadata::request(core, &action, Instant::now() + TIMEOUT).await;
        stored.map_err(|_| SetError::Unconfirmed)?;
        let is_known_to_all = metadata::distribute_map(core).await;
        if self.protects() && !is_known_to_all { Err(SetError::NotInForce) } else { Ok(()) }
    }
}

/// Adds the databases of `--noeviction-databases` to those that the cluster protects, and checks the other flags.
pub(super) async fn follow_flags(core: Arc<ControlContext>) {
    check_flags(&core);
    let wanted = core.shared.config.noeviction_databases;
    let is_missing = |map: Arc<ClusterMap>| !wanted.without(map.databases.noeviction).is_empty();
    while core.shared.cluster_map.newest().is_none_or(is_missing) {
        let action = MetadataAction::ChangeDatabases(DatabaseChange::AddNoEviction(wanted));
        if core.shared.allows(Feature::DatabaseSettings)
            && metadata::request(&core, &action, Instant::now() + TIMEOUT).await.is_ok()
        {
            info!(databases = %wanted, "protected from eviction in the whole cluster");
            metadata::distribute_map(&core).await;
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    *core.partitions.pending_protection.lock() = DatabaseSet::EMPTY;
}

/// Warns of the flags of this member that have no effect.
fn check_flags(core: &ControlContext) {
    if let Some((number, map)) =
        core.shared.config.sharded_database.zip(core.shared.cluster_map.newest())
        && map.databases.sharded_number != Some(number)
    {
        warn!(
            "--sharded-database applies only to a new cluster, so database {number} is unsharded; see `hoard shard`"
        );
    }
    let current = ClusterSetting::current(core);
    for flag in ClusterSetting::of_flags(&core.shared.config) {
        let is_added = matches!(flag, ClusterSetting::NoEvictionDatabases(_));
        if !is_added && !ClusterSetting::DEFAULTS.contains(&flag) && !current.contains(&flag) {
            let (name, value) = (flag.name(), flag.value());
            warn!("--{name} applies only to a new cluster; send `CONFIG SET {name} {value}`");
        }
    }
}
