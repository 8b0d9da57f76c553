//! The dump and the append-only files in the `dir` of a redis.conf. All methods block.
//!
//! A file that this node has not written is never overwritten or deleted: it is moved into a folder of originals. The
//! data folder has the fingerprints of the node's own files, from before they get their names. So no crash makes them
//! look like those of Redis. A mark inside the file would be simpler, but a new node must import a copy: it is a backup.
//!
//! The first folder of originals is `redis-originals`. Later files of Redis go to `redis-originals-2`, and so on.

mod new_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use tracing::info;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::new_file::NewFile;
use super::FileError;
use crate::config::{Config, RedisPaths};

/// In the data folder: a fingerprint on each line.
const RECORD_NAME: &str = "redis-files-written";

/// In `dir`, with the same layout. Further ones have a number.
const ORIGINALS_NAME: &str = "redis-originals";

/// Bytes at each end of a file that are a part of its fingerprint. RDB begins with a time, and ends with a checksum.
const SAMPLE_BYTES: u64 = 4096;

/// The two forms in which Redis saves its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Dump,
    /// The append-only files: a manifest, a base in the format of a dump, and increments.
    Log,
}

/// Files that belong together, relative to `dir`. Without the first one, no server reads the others.
type Group = Vec<PathBuf>;

/// The `dir` of a node with a redis.conf and a data folder.
pub struct RedisFolder {
    paths: RedisPaths,
    data_dir: PathBuf,
}

impl RedisFolder {
    /// `None`: a node with these settings writes no files of Redis.
    #[must_use]
    pub fn of(config: &Config) -> Option<Self> {
        Some(Self { paths: config.redis_paths.clone()?, data_dir: config.data_dir.clone()? })
    }

    /// Returns true if the data folder proves that its node has written this dump, or the files of this manifest.
    #[must_use]
    pub fn has_written(&self, path: &Path) -> bool {
        self.all_groups(&self.paths.dir).any(|group| {
            self.paths.dir.join(&group[0]) == path && self.is_own(&group).unwrap_or(false)
        })
    }

    pub(crate) fn exists(&self, kind: FileKind) -> Result<bool, FileError> {
        Ok(!self.groups(&self.paths.dir, kind)?.is_empty())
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
    pub(crate) fn install(&self, kind: FileKind, rdb: NewFile) -> Result<(), FileError> {
        let mut files = vec![rdb];
        if kind == FileKind::Log {
            let mut manifest = self.new_file(&self.log_file(".manifest"))?;
            manifest.append(manifest_text(&self.paths.log_name).as_bytes())?;
            files.extend([self.new_file(&self.log_file(".1.incr.aof"))?, manifest]);
        }
        files.iter().try_for_each(NewFile::sync)?;
        // First, because the manifest of Redis may equal the new one.
        self.set_aside_foreign(kind)?;
        self.record(&files)?;
        files.into_iter().try_for_each(NewFile::rename)?;
        sync_folder(&self.paths.dir)?;
        self.record(&[])
    }

    /// Leaves no file of this kind under its name.
    pub(crate) fn clear(&self, kind: FileKind) -> Result<(), FileError> {
        self.set_aside_foreign(kind)?;
        for name in self.groups(&self.paths.dir, kind)?.concat() {
            let path = self.paths.dir.join(name);
            fs::remove_file(&path).map_err(at(&path))?;
            sync_parent(&path)?;
        }
        self.record(&[])
    }

    /// Nodes may share a `dir`, so the temporary name depends on the data folder. It replaces what a crash has left.
    fn new_file(&self, name: &Path) -> Result<NewFile, FileError> {
        let owner = xxh3_64(self.data_dir.join(name).as_os_str().as_encoded_bytes());
        NewFile::create(self.paths.dir.join(name), &format!("temp-hoard-{owner:016x}"))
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

    /// Servers with different `appendfilename` may share the folder.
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
        group.sort_by_key(|it| *it != manifest);
        Ok(group)
    }

    fn is_own(&self, group: &[PathBuf]) -> Result<bool, FileError> {
        let path = self.data_dir.join(RECORD_NAME);
        let record = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            record => record.map_err(at(&path))?,
        };
        let fingerprints = self.fingerprints(group)?;
        Ok(fingerprints.iter().all(|it| record.lines().any(|line| line == it)))
    }

    fn fingerprints(&self, group: &[PathBuf]) -> Result<Vec<String>, FileError> {
        group.iter().map(|name| fingerprint(&self.paths.dir.join(name), name)).collect()
    }

    /// Records the present files of this node, and these new ones.
    fn record(&self, new: &[NewFile]) -> Result<(), FileError> {
        let mut lines = BTreeSet::new();
        for group in self.all_groups(&self.paths.dir) {
            if self.is_own(&group)? {
                lines.extend(self.fingerprints(&group)?);
            }
        }
        for file in new {
            lines.insert(fingerprint(&file.temporary, &file.target)?);
        }
        let mut file =
            NewFile::create(self.data_dir.join(RECORD_NAME), &format!("{RECORD_NAME}.tmp"))?;
        file.append(String::from_iter(lines.into_iter().map(|it| it + "\n")).as_bytes())?;
        file.sync()?;
        file.rename()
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

/// The fingerprint that the file at `path` has under the last component of `name`. It is equal for a copy.
fn fingerprint(path: &Path, name: &Path) -> Result<String, FileError> {
    let read = || {
        let mut file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let mut sample =
            [name.file_name().unwrap_or_default().as_encoded_bytes(), &bytes.to_le_bytes()]
                .concat();
        for start in [0, bytes.saturating_sub(SAMPLE_BYTES)] {
            file.seek(SeekFrom::Start(start))?;
            (&mut file).take(SAMPLE_BYTES).read_to_end(&mut sample)?;
        }
        Ok(format!("{:016x}", xxh3_64(&sample)))
    };
    read().map_err(at(path))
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
