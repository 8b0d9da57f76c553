//! The files of Redis at a start: collects the facts for the [decision](super::decision), and reports and records it.

use std::fs;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use super::decision::{Decision, Facts, Files, OwnKeys, decide};
use super::record::{self, Fingerprint, Record, Role};
use super::{FileKind, Group, RedisFolder};
use crate::config::Config;
use crate::start_error::StartError;
use crate::storage::{FileError, Inspection, SystemDisk};

/// The files of Redis that a start has accepted.
pub struct FoundFiles {
    folder: RedisFolder,
    /// The dump, append-only file or manifest that Redis would load.
    path: Option<PathBuf>,
    loaded: Vec<Fingerprint>,
    /// Those that Redis would load after an edit of `appendonly`. Only the first record gets them.
    others: Vec<Fingerprint>,
    /// Files with keys that exist nowhere else. Unless they are imported, the next save sets them aside.
    only_copies: Vec<Fingerprint>,
    /// The files of a node without keys. They are only copies, too, unless it finds a cluster.
    last_exports: Vec<Fingerprint>,
}

impl FoundFiles {
    /// Clears [`Config::takeover`] unless its files may be imported. Must precede any write to the data folder.
    /// `None`: there is nothing to import or to record.
    ///
    /// # Errors
    /// The files are unreadable, or the operator must choose between them and the data folder. No file was changed.
    pub fn examine(config: &mut Config) -> Result<Option<Self>, StartError> {
        let Some(folder) = RedisFolder::of(config) else { return Ok(None) };
        let record = folder.read_record().unwrap_or_else(|error| {
            warn!(%error, "the record of the files of Redis is ignored");
            Record::default()
        });
        let unrecorded = folder.all_groups(&folder.paths.dir).filter(|_| !record.is_complete);
        let others = unrecorded.filter_map(|it| folder.fingerprints(&it).ok()).flatten().collect();
        let only_copies = record.roles.iter().filter(|(_, role)| **role == Role::OnlyCopy);
        let only_copies = only_copies.map(|(&fingerprint, _)| fingerprint).collect();
        let own_keys = folder.own_keys();
        let last_exports = match own_keys {
            OwnKeys::Absent => record.roles.keys().copied().collect(),
            OwnKeys::UnfinishedImport | OwnKeys::Saved => Vec::new(),
        };
        let Some(path) = config.takeover.take() else {
            let found =
                Self { folder, path: None, loaded: Vec::new(), others, only_copies, last_exports };
            return Ok(config.data_dir.is_some().then_some(found));
        };
        let read = folder.read_group(&path);
        let files = match &read {
            Ok((group, fingerprints)) => folder.compare(group, fingerprints, &record),
            Err(_) => Files::Unreadable,
        };
        let decision = decide(Facts { files, own_keys, has_complete_record: record.is_complete });
        let loaded = match read {
            Ok((_, fingerprints)) => fingerprints,
            Err(error) if decision == Decision::Refuse => {
                return Err(StartError::Refused(format!(
                    "cannot read {error}. Make the file readable for this user, or move it away to start without it"
                )));
            }
            Err(error) => {
                warn!(%error, "the files of Redis are unreadable, and are not imported");
                return Ok(None);
            }
        };
        folder.report(decision, &path)?;
        if matches!((decision, own_keys), (Decision::Keep, OwnKeys::Absent))
            && config.join.is_empty()
        {
            warn!("this node starts without keys, unless other nodes of its cluster still run");
        }
        config.takeover = (decision == Decision::Import).then(|| path.clone());
        Ok(Some(Self { folder, path: Some(path), loaded, others, only_copies, last_exports }))
    }

    /// Notes that the node has loaded the files, so that its saves may replace those that it has written.
    #[must_use]
    pub fn imported(self) -> Self {
        Self { only_copies: Vec::new(), last_exports: Vec::new(), ..self }
    }

    /// Returns true if a program, such as a Redis that still runs, has changed the files since they were found.
    ///
    /// # Errors
    /// They are no longer readable.
    pub fn have_changed(&self) -> Result<bool, FileError> {
        let Some(path) = &self.path else { return Ok(false) };
        Ok(self.folder.read_group(path)?.1 != self.loaded)
    }
}

impl RedisFolder {
    /// Records that the cluster continues from these files, or without them.
    pub(crate) fn record_found(&self, found: &FoundFiles, is_alone: bool) -> Result<(), FileError> {
        self.update_record(|record| {
            record.is_complete = true;
            let last_exports = found.last_exports.iter().filter(|_| is_alone);
            record
                .roles
                .extend(found.only_copies.iter().chain(last_exports).map(|&it| (it, Role::Seen)));
            for &fingerprint in found.loaded.iter().chain(&found.others) {
                record.roles.entry(fingerprint).or_insert(Role::Seen);
            }
        })
    }

    /// The files that begin with this one.
    fn read_group(&self, path: &Path) -> Result<(Group, Vec<Fingerprint>), FileError> {
        let dir = &self.paths.dir;
        let is_dump = dir.join(&self.paths.dump_name) == path;
        let groups = self.groups(dir, if is_dump { FileKind::Dump } else { FileKind::Log })?;
        let group = groups.into_iter().find(|it| dir.join(&it[0]) == path);
        let group = group.unwrap_or_else(|| vec![path.to_owned()]);
        let fingerprints = self.fingerprints(&group)?;
        Ok((group, fingerprints))
    }

    fn compare(&self, group: &[PathBuf], fingerprints: &[Fingerprint], record: &Record) -> Files {
        if let Some(role) = record.role_of(fingerprints) {
            return Files::Recorded(role);
        }
        let paths = || group.iter().map(|name| self.paths.dir.join(name));
        let without_manifest = paths().skip(usize::from(group.len() > 1));
        let earlier = self.earlier_record_path(&group[0]).filter(|_| !record.is_complete);
        if earlier.is_some_and(|it| record::is_in_earlier_record(&it, without_manifest)) {
            return Files::Recorded(Role::Seen);
        }
        let modified = |path: PathBuf| fs::metadata(path).and_then(|it| it.modified()).ok();
        // A running node replaces this file every second.
        let last_run = self.data_dir.as_ref().and_then(|it| modified(it.join("node")));
        if paths().any(|it| modified(it) > last_run) { Files::Newer } else { Files::Older }
    }

    fn earlier_record_path(&self, first: &Path) -> Option<PathBuf> {
        self.record_path_for("redis-files", &fs::canonicalize(self.paths.dir.join(first)).ok()?)
    }

    /// The node itself reports a data folder that it cannot read.
    fn own_keys(&self) -> OwnKeys {
        let disk = self.data_dir.clone().map(SystemDisk::new);
        match disk.and_then(|it| Inspection::of_small_files(&it).ok()?.map) {
            Some(map) if map.persistence.is_importing => OwnKeys::UnfinishedImport,
            Some(map) if map.persistence.is_on() => OwnKeys::Saved,
            Some(_) | None => OwnKeys::Absent,
        }
    }

    fn report(&self, decision: Decision, path: &Path) -> Result<(), StartError> {
        let remedy = match &self.data_dir {
            Some(folder) => format!(
                "stop all nodes, and move the data folder of each one away (here {})",
                folder.display()
            ),
            None => {
                let records = self
                    .record_path()
                    .into_iter()
                    .chain(self.earlier_record_path(path).filter(|it| it.exists()));
                format!(
                    "delete {}",
                    Vec::from_iter(records.map(|it| it.display().to_string())).join(" and ")
                )
            }
        };
        let path = path.display();
        match decision {
            Decision::Import => {}
            Decision::Keep => {
                info!(%path, "this node knows the file, and does not import it; to load it, {remedy}");
            }
            Decision::KeepAndWarn => {
                warn!(%path, "this node has no record of the file, and does not import it; to load it, {remedy}");
            }
            Decision::Refuse => {
                return Err(StartError::Refused(format!(
                    "{path} was restored, or written by another program, since this node last started. To load it, {remedy}. \
                     To keep the keys of the data folder, move the file away"
                )));
            }
        }
        Ok(())
    }
}
