//! Keeps the files of a folder that has missed a recovery. The other folders may have been set back, so these files may have the
//! only copy of the last writes.
//!
//! They are linked into a *set* before the new map is saved, and no file is deleted until then. A set is a complete data folder.
//! The oldest one stays until an operator deletes it; later ones replace each other.

use std::collections::BTreeSet;
use std::path::PathBuf;

use scatterhoard_ring::{ClusterMap, GroupId};
use tracing::warn;

use super::disk::SET_ASIDE;
use super::final_marks::FINAL_FILE;
use super::node_file::{MAP_FILE, NODE_FILE};
use super::{FileError, Folder};

/// Stands between the number of a set and the epoch of its map.
const INFIX: &str = "-epoch-";

impl Folder {
    /// Records the map of the cluster when this process has reached it. Later recoveries of partitions have seen its files.
    pub fn record_contact(&self, map: &ClusterMap) {
        let has_missed = || self.map().is_some_and(|saved| map.may_follow_recovery_since(&saved));
        let mut missed = self.has_missed_partition.lock();
        missed.get_or_insert_with(has_missed);
    }

    /// The paths of the sets, oldest first.
    pub fn sets_aside(&self) -> Vec<PathBuf> {
        self.sets.lock().iter().map(|it| self.path(SET_ASIDE).join(&it.1)).collect()
    }

    /// Must precede the saving of this map. Blocks.
    pub(super) fn set_aside_if_missed(&self, map: &ClusterMap) -> Result<(), FileError> {
        let Some(saved) = self.map() else { return Ok(()) };
        let promised = self.update_promises(|it| {
            it.candidates.keys().map(|&node| (it.generation, node)).collect()
        });
        let has_missed = *self.has_missed_partition.lock() == Some(true)
            || map.was_recovered_without(&saved, &promised);
        let has_keys = self
            .copies(Some(&saved))
            .is_none_or(|files| files.iter().any(|it| it.header.group != GroupId::Controller));
        if has_missed && has_keys {
            self.set_aside(&saved)?;
        }
        *self.has_missed_partition.lock() = Some(false);
        Ok(())
    }

    fn set_aside(&self, saved: &ClusterMap) -> Result<(), FileError> {
        let sets = self.list_sets()?;
        let suffix = format!("{INFIX}{}", saved.epoch);
        // The last attempt has only failed to save the map.
        if sets.last().is_some_and(|it| it.1.ends_with(&suffix)) {
            return Ok(());
        }
        let mut names = self.named("", self.disk.list())?;
        names.retain(|it| {
            it.ends_with(".hoard") || [NODE_FILE, MAP_FILE, FINAL_FILE].contains(&&**it)
        });
        let set = format!("{}{suffix}", sets.last().map_or(1, |it| it.0.saturating_add(1)));
        self.named(SET_ASIDE, self.disk.set_aside(&set, &names))?;
        warn!(path = %self.path(SET_ASIDE).join(set).display(), "the cluster was recovered without this folder; its files are set aside");
        for (_, replaced) in sets.iter().skip(1) {
            self.named(SET_ASIDE, self.disk.remove_set(replaced))?;
        }
        self.list_sets().map(drop)
    }

    /// The numbers and names of the sets. Blocks.
    pub(super) fn list_sets(&self) -> Result<BTreeSet<(u64, String)>, FileError> {
        let names = self.named(SET_ASIDE, self.disk.sets())?.into_iter();
        let numbered = names.filter_map(|it| Some((it.split_once(INFIX)?.0.parse().ok()?, it)));
        let sets = BTreeSet::from_iter(numbered);
        self.sets.lock().clone_from(&sets);
        Ok(sets)
    }
}
