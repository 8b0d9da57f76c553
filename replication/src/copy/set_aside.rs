//! Keeps the files of a folder that has missed a recovery. The other folders may have been set back, so these files may have the
//! only copy of the last writes.
//!
//! They are linked into a *set* before the new map is saved, and no file is deleted until then. A set is a complete data folder.
//!
//! From cluster version 6 on, a new set is *pending*. It is judged once, when the folder has deleted its old files, and is deleted too if
//! the cluster [has all its writes](ClusterMap::has_all_writes_of). Any doubt *keeps* it. The oldest kept set stays until an operator
//! deletes it; later ones replace each other. The state is in the name, so it survives a crash, and a restore of the other files.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use scatterhoard_ring::{ClusterMap, Feature, GroupId};
use tracing::{info, warn};

use super::disk::SET_ASIDE;
use super::final_marks::FINAL_FILE;
use super::node_file::{MAP_FILE, NODE_FILE};
use super::{DataFile, FileError, Folder, inspect};

/// Stands between the number of a set and the epoch of its map.
const INFIX: &str = "-epoch-";
/// The end of the name of a set that is not judged yet.
const PENDING: &str = ".pending";
/// The end of the name of a set that is being deleted. A part of it would count as damaged, and be kept.
const NEEDLESS: &str = ".needless";

/// A node may miss further recoveries before it has replaced its files. Their sets are kept without a judgement.
const PENDING_COUNT_MAX: usize = 4;

fn is_kept(set: &str) -> bool {
    !set.ends_with(PENDING) && !set.ends_with(NEEDLESS)
}

impl Folder {
    /// Records the map of the cluster when this process has reached it. Later recoveries of partitions have seen its files.
    pub fn record_contact(&self, map: &ClusterMap) {
        let has_missed = || self.map().is_some_and(|saved| map.may_follow_recovery_since(&saved));
        let mut missed = self.has_missed_partition.lock();
        missed.get_or_insert_with(has_missed);
    }

    /// The paths of the kept sets, oldest first.
    pub fn sets_aside(&self) -> Vec<PathBuf> {
        self.sets
            .lock()
            .iter()
            .filter(|it| is_kept(&it.1))
            .map(|it| self.path(SET_ASIDE).join(&it.1))
            .collect()
    }

    /// Judges the pending sets, unless the folder still has an old file of a partition.
    ///
    /// # Errors
    /// The next call continues.
    pub async fn judge_sets(
        self: &Arc<Self>,
        is_old: impl Fn(&DataFile) -> bool,
    ) -> Result<(), FileError> {
        // In this order, so that the files are not older than a set, and the map not older than the files.
        let open = Vec::from_iter(
            self.sets.lock().iter().map(|it| it.1.clone()).filter(|it| !is_kept(it)),
        );
        let is_due = !open.is_empty()
            && self.copies(self.map().as_deref()).is_some_and(|files| {
                files.iter().all(|it| it.header.group == GroupId::Controller || !is_old(it))
            });
        let Some(map) = self.map().filter(|_| is_due) else { return Ok(()) };
        let judged = self.run(move |this| {
            // An operator may have deleted some.
            let mut present = this.list_sets()?.into_iter().filter(|it| open.contains(&it.1));
            present.try_for_each(|(_, set)| this.judge(&set, &map))
        });
        judged.await.inspect_err(|error| self.record_error(error))
    }

    /// Reads all files of a pending set, since those of running replicas may have grown. Blocks.
    fn judge(&self, set: &str, map: &ClusterMap) -> Result<(), FileError> {
        let Some(name) = set.strip_suffix(PENDING) else { return self.remove_set(set) };
        if name.ends_with(&format!("{INFIX}{}", map.epoch)) {
            // The map that has caused the set is not saved yet.
            return Ok(());
        }
        let found = self.disk.open_set(set).ok().and_then(|it| inspect(&*it, &0.into()).ok());
        let is_needless = found.is_some_and(|found| {
            let files = found.files.into_iter();
            let files = files
                .map(|(number, it)| it.header.describe(number, it.summary, it.damage.as_ref()));
            found.map.is_some_and(|saved| map.has_all_writes_of(&saved, &Vec::from_iter(files)))
        });
        if !is_needless {
            self.named(SET_ASIDE, self.disk.rename_set(set, name))?;
            return self.keep(name);
        }
        info!(
            set = name,
            "the cluster has all writes of the files that were set aside; deleting them"
        );
        let needless = format!("{name}{NEEDLESS}");
        self.named(SET_ASIDE, self.disk.rename_set(set, &needless))?;
        self.remove_set(&needless)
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
            self.set_aside(&saved, map)?;
        }
        *self.has_missed_partition.lock() = Some(false);
        Ok(())
    }

    fn set_aside(&self, saved: &ClusterMap, map: &ClusterMap) -> Result<(), FileError> {
        let sets = self.list_sets()?;
        let suffix = format!("{INFIX}{}", saved.epoch);
        // The last attempt has only failed to save the map.
        if sets.last().is_some_and(|it| it.1.trim_end_matches(PENDING).ends_with(&suffix)) {
            return Ok(());
        }
        let mut names = self.named("", self.disk.list())?;
        names.retain(|it| {
            it.ends_with(".hoard") || [NODE_FILE, MAP_FILE, FINAL_FILE].contains(&&**it)
        });
        let set = format!("{}{suffix}", sets.last().map_or(1, |it| it.0.saturating_add(1)));
        let pending_count = sets.iter().filter(|it| !is_kept(&it.1)).count();
        if map.versions.allows(Feature::Sources) && pending_count < PENDING_COUNT_MAX {
            self.named(SET_ASIDE, self.disk.set_aside(&format!("{set}{PENDING}"), &names))?;
            info!(
                set,
                "this folder may have missed a recovery; its files are set aside until they are checked"
            );
            return self.list_sets().map(drop);
        }
        self.named(SET_ASIDE, self.disk.set_aside(&set, &names))?;
        self.keep(&set)
    }

    /// Reports a set that is kept, and removes those between the oldest and the newest.
    fn keep(&self, set: &str) -> Result<(), FileError> {
        warn!(path = %self.path(SET_ASIDE).join(set).display(), "the cluster was recovered without this folder; its files are set aside");
        let mut kept = self.list_sets()?;
        kept.retain(|it| is_kept(&it.1));
        kept.pop_last();
        kept.iter().skip(1).try_for_each(|(_, replaced)| self.remove_set(replaced))
    }

    fn remove_set(&self, set: &str) -> Result<(), FileError> {
        self.named(SET_ASIDE, self.disk.remove_set(set))?;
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
