//! The owner of the dump and the append-only files in the `dir` of a redis.conf, and of their [record]. All methods block.
//!
//! A file that this node has not written is never overwritten or deleted: it is moved into a folder of originals. The
//! record has the fingerprints of the node's own files, from before they get their names. So no crash makes them
//! look like those of Redis. A mark inside the file would be simpler, but a new node must import a copy: it is a backup.
//!
//! The first folder of originals is `redis-originals`. Later files of Redis go to `redis-originals-2`, and so on.

mod decision;
mod new_file;
mod record;
mod start;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use tracing::info;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::new_file::NewFile;
pub(crate) use self::record::Role;
use self::record::{Fingerprint, Record};
pub use self::start::FoundFiles;
use super::FileError;
use crate::config::{Config, RedisPaths};

/// In the data folder, or without one beside the state file.
const RECORD_NAME: &str = "redis-files-written";

/// In `dir`, with the same layout. Further ones have a number.
const ORIGINALS_NAME: &str = "redis-originals";

/// Added to the names of the last good files if this node cannot replace them.
const OUTDATED_EXTENSION: &str = "outdated";

/// The two forms in which Redis saves its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Dump,
    /// The append-only files: a manifest, a base in the format of a dump, and increments.
    Log,
}

/// The last export has failed. The next automatic one tries again.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct DumpFailure {
    pub(crate) kinds: Vec<FileKind>,
    /// Names no key.
    pub(crate) reason: String,
}

/// Files that belong together, relative to `dir`. Without the first one, no server reads the others.
type Group = Vec<PathBuf>;

/// The `dir` of a node with a redis.conf.
pub(crate) struct RedisFolder {
    paths: RedisPaths,
    data_dir: Option<PathBuf>,
    state_dir: Option<PathBuf>,
    /// Distinguishes the nodes that share a `state_dir`.
    port: u16,
}

impl RedisFolder {
    /// `None` without a redis.conf.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        Some(Self {
            paths: config.redis_paths.clone()?,
            data_dir: config.data_dir.clone(),
            state_dir: config.redis_state_dir.clone(),
            port: config.any_key.port(),
        })
    }

    /// `None`: the node has no folder for a record, and must write no files.
    pub(crate) fn record_path(&self) -> Option<PathBuf> {
        let dir = fs::canonicalize(&self.paths.dir).unwrap_or_else(|_| self.paths.dir.clone());
        self.record_path_for(RECORD_NAME, &dir.join(&self.paths.dump_name))
    }

    fn record_path_for(&self, name: &str, file: &Path) -> Option<PathBuf> {
        if let Some(folder) = &self.data_dir {
            return Some(folder.join(name));
        }
        let owner = xxh3_64(format!("{} {}", self.port, file.display()).as_bytes());
        Some(self.state_dir.as_ref()?.join(format!("{name}-{owner:016x}")))
    }

    /// Outdated files count, so that the next good save brings their kind back.
    pub(crate) fn exists(&self, kind: FileKind) -> Result<bool, FileError> {
        let first_names = match kind {
            FileKind::Dump => vec![PathBuf::from(&self.paths.dump_name)],
            FileKind::Log => vec![PathBuf::from(&self.paths.log_name), self.log_file(".manifest")],
        };
        Ok(first_names.iter().any(|it| self.outdated(it).exists())
            || !self.groups(&self.paths.dir, kind)?.is_empty())
    }

    /// A file of this kind that this node has not written.
    pub(crate) fn find_foreign(&self, kind: FileKind) -> Result<Option<PathBuf>, FileError> {
        for group in self.groups(&self.paths.dir, kind)? {
            if !self.is_own(&group)? {
                return Ok(Some(self.paths.dir.join(&group[0])));
            }
        }
        Ok(None)
    }

    /// Returns true if a file of this kind has come since the start, from another program.
    pub(crate) fn has_unknown(&self, kind: FileKind) -> Result<bool, FileError> {
        let (record, files) = (self.read_record()?, self.groups(&self.paths.dir, kind)?.concat());
        Ok(self.fingerprints(&files)?.iter().any(|it| !record.roles.contains_key(it)))
    }

    /// Returns true if a present or original file has the format of Valkey 9.
    pub(crate) fn is_of_valkey(&self) -> bool {
        let has_signature = |path: PathBuf| {
            let mut start = [0; 6];
            File::open(path).and_then(|mut it| it.read_exact(&mut start)).is_ok()
                && start == *b"VALKEY"
        };
        [self.paths.dir.clone(), self.originals(1)]
            .iter()
            .any(|root| self.all_groups(root).flatten().any(|name| has_signature(root.join(name))))
    }

    /// Begins the RDB file of this kind.
    pub(crate) fn create(&self, kind: FileKind) -> Result<NewFile, FileError> {
        let name = match kind {
            FileKind::Dump => PathBuf::from(&self.paths.dump_name),
            FileKind::Log => {
                let folder = self.paths.dir.join(&self.paths.log_folder_name);
                fs::create_dir_all(&folder).map_err(at(&folder))?;
                self.log_file(".1.base.rdb")
            }
        };
        self.new_file(&name)
    }

    /// Makes a complete file from [`Self::create`] the current one of its kind.
    pub(crate) fn install(
        &self,
        kind: FileKind,
        rdb: NewFile,
        role: Role,
    ) -> Result<(), FileError> {
        let mut files = vec![rdb];
        if kind == FileKind::Log {
            let mut manifest = self.new_file(&self.log_file(".manifest"))?;
            manifest.append(manifest_text(&self.paths.log_name).as_bytes())?;
            files.extend([self.new_file(&self.log_file(".1.incr.aof"))?, manifest]);
        }
        files.iter().try_for_each(NewFile::sync)?;
        // A record that cannot be written must fail the save before any file is moved.
        self.write_record(&self.read_record()?)?;
        // Before the new files are recorded, because the manifest of Redis may equal the new one.
        self.set_aside_foreign(kind)?;
        self.record(&files, role)?;
        files.into_iter().try_for_each(NewFile::rename)?;
        sync_folder(&self.paths.dir)?;
        self.update_record(|_| {})
    }

    /// Renames the files of this kind, so that no job takes them for current ones.
    pub(crate) fn mark_outdated(&self, kind: FileKind) -> Result<(), FileError> {
        for group in self.groups(&self.paths.dir, kind)? {
            let outdated = self.outdated(&group[0]);
            // A copy could fill the disk, and a link would let writes reach the original.
            if !self.is_own(&group)? && !outdated.exists() {
                let originals = self.originals_with_room(&group);
                let note = format!("The last good files are in {}.\n", originals.display());
                fs::write(&outdated, note).map_err(at(&outdated))?;
            }
        }
        self.set_aside_foreign(kind)?;
        for name in self.groups(&self.paths.dir, kind)?.concat() {
            let (path, outdated) = (self.paths.dir.join(&name), self.outdated(&name));
            fs::rename(&path, &outdated).map_err(at(&path))?;
            sync_parent(&path)?;
            info!(path = %outdated.display(), "the last good file is renamed");
        }
        self.update_record(|_| {})
    }

    /// Returns true if the last export of a sharded cluster had all keys, and not only those that this node leads.
    pub(crate) fn has_all_keys(&self) -> Result<bool, FileError> {
        Ok(self.read_record()?.has_all_keys)
    }

    pub(crate) fn set_has_all_keys(&self, has_all_keys: bool) -> Result<(), FileError> {
        self.update_record(|record| record.has_all_keys = has_all_keys)
    }

    /// Records that no start must load the files of this node. Returns true if one would have.
    pub(crate) fn end_only_copy(&self) -> Result<bool, FileError> {
        let mut record = self.read_record()?;
        if !record.roles.values().any(|&it| it == Role::OnlyCopy) {
            return Ok(false);
        }
        record.roles.values_mut().for_each(|it| *it = Role::Export.min(*it));
        self.write_record(&record).map(|()| true)
    }

    /// Nodes may share a `dir`, so the temporary name depends on the node. It replaces what a crash has left.
    fn new_file(&self, name: &Path) -> Result<NewFile, FileError> {
        let node = self.data_dir.clone().or_else(|| self.record_path()).unwrap_or_default();
        let owner = xxh3_64(node.join(name).as_os_str().as_encoded_bytes());
        NewFile::create(self.paths.dir.join(name), &format!("temp-hoard-{owner:016x}"))
    }

    fn outdated(&self, name: &Path) -> PathBuf {
        self.paths.dir.join(name).with_added_extension(OUTDATED_EXTENSION)
    }

    fn log_file(&self, suffix: &str) -> PathBuf {
        Path::new(&self.paths.log_folder_name).join(format!("{}{suffix}", self.paths.log_name))
    }

    /// The existing files of a kind below `root`. No group is empty.
    fn groups(&self, root: &Path, kind: FileKind) -> Result<Vec<Group>, FileError> {
        let alone = |name: &str| {
            let path = root.join(name);
            let exists = path.try_exists().map_err(at(&path))?;
            Ok::<_, FileError>(Vec::from_iter(exists.then(|| PathBuf::from(name))))
        };
        let mut groups = match kind {
            FileKind::Dump => vec![alone(&self.paths.dump_name)?],
            // Before Redis 7, there was only one file.
            FileKind::Log => vec![alone(&self.paths.log_name)?, self.log_files(root)?],
        };
        groups.retain(|it| !it.is_empty());
        Ok(groups)
    }

    /// The groups of both kinds, as far as they can be read.
    fn all_groups(&self, root: &Path) -> impl Iterator<Item = Group> {
        let of_kind = |kind| self.groups(root, kind).unwrap_or_default();
        [FileKind::Dump, FileKind::Log].map(of_kind).into_iter().flatten()
    }

    /// The manifest, the base, and the increments by their numbers. Servers with different `appendfilename` may share the folder.
    fn log_files(&self, root: &Path) -> Result<Group, FileError> {
        let (folder, mut group) = (root.join(&self.paths.log_folder_name), Vec::new());
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(group),
            entries => entries.map_err(at(&folder))?,
        };
        for entry in entries {
            let name = entry.map_err(at(&folder))?.file_name();
            let suffix = name.to_str().and_then(|it| it.strip_prefix(&self.paths.log_name));
            group.extend(suffix.filter(|it| is_log_suffix(it)).map(|it| self.log_file(it)));
        }
        let manifest = self.log_file(".manifest");
        group.sort_by_cached_key(|it| {
            let name = it.to_string_lossy().into_owned();
            (*it != manifest, name.ends_with(".incr.aof"), name.len(), name)
        });
        Ok(group)
    }

    fn is_own(&self, group: &[PathBuf]) -> Result<bool, FileError> {
        Ok(self.read_record()?.role_of(&self.fingerprints(group)?) > Some(Role::Seen))
    }

    fn fingerprints(&self, group: &[PathBuf]) -> Result<Vec<Fingerprint>, FileError> {
        group.iter().map(|name| Fingerprint::read(&self.paths.dir.join(name), name)).collect()
    }

    /// Records files of this node that do not have their names yet.
    fn record(&self, new: &[NewFile], role: Role) -> Result<(), FileError> {
        let new = new.iter().map(|it| Ok((Fingerprint::read(&it.temporary, &it.target)?, role)));
        let new = new.collect::<Result<Vec<_>, FileError>>()?;
        self.update_record(|record| record.roles.extend(new))
    }

    /// Forgets the files that are gone, so that a restored one is new, and applies a change. Calls must not overlap.
    fn update_record(&self, change: impl FnOnce(&mut Record)) -> Result<(), FileError> {
        let before = self.read_record()?;
        let mut record = before.clone();
        let of_kind = |kind| self.fingerprints(&self.groups(&self.paths.dir, kind)?.concat());
        // An unreadable file may be any of the recorded ones.
        if let [Ok(dump), Ok(log)] = [FileKind::Dump, FileKind::Log].map(of_kind) {
            record.roles.retain(|it, _| dump.contains(it) || log.contains(it));
        }
        change(&mut record);
        if record == before { Ok(()) } else { self.write_record(&record) }
    }

    fn read_record(&self) -> Result<Record, FileError> {
        self.record_path().map_or_else(|| Ok(Record::default()), |path| Record::read(&path))
    }

    fn write_record(&self, record: &Record) -> Result<(), FileError> {
        if let (None, Some(folder)) = (&self.data_dir, &self.state_dir) {
            fs::create_dir_all(folder).map_err(at(folder))?;
        }
        self.record_path().map_or(Ok(()), |path| record.write(&path))
    }

    fn set_aside_foreign(&self, kind: FileKind) -> Result<(), FileError> {
        for group in self.groups(&self.paths.dir, kind)? {
            if self.is_own(&group)? {
                continue;
            }
            let originals = self.originals_with_room(&group);
            for name in &group {
                let (from, to) = (self.paths.dir.join(name), originals.join(name));
                let folder = to.parent().unwrap_or(&originals);
                fs::create_dir_all(folder).map_err(at(folder))?;
                sync_folder(&self.paths.dir).and_then(|()| sync_folder(&originals))?;
                fs::rename(&from, &to).map_err(at(&from))?;
                sync_parent(&to).and_then(|()| sync_parent(&from))?;
            }
            info!(path = %originals.join(&group[0]).display(), "the files of Redis are set aside");
        }
        Ok(())
    }

    /// The last folder of originals, so that a move that a crash has interrupted ends there; or a new one if a name is taken.
    fn originals_with_room(&self, group: &[PathBuf]) -> PathBuf {
        let is_taken = |path: PathBuf| path.symlink_metadata().is_ok();
        let last = (1..u32::MAX).take_while(|&it| is_taken(self.originals(it))).last().unwrap_or(1);
        let is_full = group.iter().any(|name| is_taken(self.originals(last).join(name)));
        self.originals(last + u32::from(is_full))
    }

    fn originals(&self, number: u32) -> PathBuf {
        match number {
            1 => self.paths.dir.join(ORIGINALS_NAME),
            _ => self.paths.dir.join(format!("{ORIGINALS_NAME}-{number}")),
        }
    }
}

/// Returns true for the text after `appendfilename` in the name of a file of Redis. An upgrade to Redis 7 adds none.
fn is_log_suffix(suffix: &str) -> bool {
    match Vec::from_iter(suffix.split('.'))[..] {
        [""] | ["", "manifest"] => true,
        ["", number, "base" | "incr", "rdb" | "aof"] => number.parse::<u64>().is_ok(),
        _ => false,
    }
}

fn manifest_text(log_name: &str) -> String {
    let escaped = log_name.as_bytes().escape_ascii().to_string();
    let quote = if escaped.contains([' ', '\\']) { "\"" } else { "" };
    let line =
        |suffix, kind| format!("file {quote}{escaped}.1.{suffix}{quote} seq 1 type {kind}\n");
    line("base.rdb", 'b') + &line("incr.aof", 'i')
}

fn sync_parent(path: &Path) -> Result<(), FileError> {
    path.parent().map_or(Ok(()), sync_folder)
}

fn sync_folder(path: &Path) -> Result<(), FileError> {
    File::open(path).and_then(|it| it.sync_all()).map_err(at(path))
}

/// Adds a path to an error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |error| FileError { path: path.to_owned(), problem: error.to_string() }
}
