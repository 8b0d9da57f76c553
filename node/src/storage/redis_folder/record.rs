//! The record of the files of Redis that a node knows, by their fingerprints.
//!
//! Each line has a fingerprint and its role. Release 0.1.2 has only the lines of exports, and ignores others after a rollback.
//! It has the imported files in a second record, which is only read.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{NewFile, at};
use crate::storage::FileError;

const COMPLETE_LINE: &str = "complete";
const ALL_KEYS_LINE: &str = "all-keys";

/// Bytes at each end of a file that are a part of its fingerprint. RDB begins with a time, and ends with a checksum. An
/// append-only file only grows.
const SAMPLE_BYTES: u64 = 4096;

/// The meaning of a file for this node. Files that belong together have the lowest of their roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Another program or an earlier cluster has written it. A start has imported it, or has continued without it.
    Seen,
    /// This node has written it, for backup jobs.
    Export,
    /// This node has written it while it had neither persistence nor other members. Its starts load it.
    OnlyCopy,
}

impl Role {
    const ALL: [Self; 3] = [Self::Seen, Self::Export, Self::OnlyCopy];

    /// Part of the file format.
    const fn prefix(self) -> &'static str {
        match self {
            Self::Seen => "seen ",
            Self::Export => "",
            Self::OnlyCopy => "only-copy ",
        }
    }
}

/// A hash of the name, the size and the ends of a file. It is equal for a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// The fingerprint that the file at `path` has under the last component of `name`.
    pub(super) fn read(path: &Path, name: &Path) -> Result<Self, FileError> {
        let (bytes, ends) = read_ends(path)?;
        let name = name.file_name().unwrap_or_default().as_encoded_bytes();
        Ok(Self(xxh3_64(&[name, &bytes.to_le_bytes(), &ends].concat())))
    }
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// True if a start has recorded all files that it found. Any other file has then come later.
    pub(super) is_complete: bool,
    /// True if the last export of a sharded cluster had all keys, and not only those that this node leads.
    pub(super) has_all_keys: bool,
    pub(super) roles: BTreeMap<Fingerprint, Role>,
}

impl Record {
    /// A missing record is empty.
    pub(super) fn read(path: &Path) -> Result<Self, FileError> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            bytes => bytes.map_err(at(path))?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let entry = |line: &str| {
            Role::ALL.into_iter().find_map(|role| {
                let hash = u64::from_str_radix(line.strip_prefix(role.prefix())?, 16).ok()?;
                Some((Fingerprint(hash), role))
            })
        };
        let is_complete = text.lines().any(|it| it == COMPLETE_LINE);
        let has_all_keys = text.lines().any(|it| it == ALL_KEYS_LINE);
        Ok(Self { is_complete, has_all_keys, roles: text.lines().filter_map(entry).collect() })
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), FileError> {
        let temporary = format!("{}.tmp", path.file_name().unwrap_or_default().display());
        let mut file = NewFile::create(path.to_owned(), &temporary)?;
        file.append(self.to_string().as_bytes())?;
        file.sync()?;
        file.rename()
    }

    /// `None` if one of the files is not recorded.
    pub(super) fn role_of(&self, files: &[Fingerprint]) -> Option<Role> {
        files.iter().map(|it| self.roles.get(it).copied()).min().flatten()
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (Fingerprint(hash), role) in &self.roles {
            writeln!(f, "{}{hash:016x}", role.prefix())?;
        }
        if self.has_all_keys {
            writeln!(f, "{ALL_KEYS_LINE}")?;
        }
        if self.is_complete { writeln!(f, "{COMPLETE_LINE}") } else { Ok(()) }
    }
}

/// Returns true if this record of release 0.1.2 or 0.1.1 has the files, in the order of their replay.
pub(super) fn is_in_earlier_record(record: &Path, files: impl Iterator<Item = PathBuf>) -> bool {
    let Ok(text) = fs::read_to_string(record) else { return false };
    let mut hash = Xxh3::new();
    for path in files {
        let Ok((bytes, ends)) = read_ends(&path) else { return false };
        hash.update(&ends);
        hash.update(&bytes.to_le_bytes());
    }
    text.ends_with(&format!("\n{:016x}\n", hash.digest()))
}

/// The size of a file, and the bytes at both of its ends.
fn read_ends(path: &Path) -> Result<(u64, Vec<u8>), FileError> {
    let read = || {
        if !fs::metadata(path)?.is_file() {
            return Err(std::io::Error::other("not a regular file"));
        }
        let mut file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let mut ends = Vec::new();
        for start in [0, bytes.saturating_sub(SAMPLE_BYTES)] {
            file.seek(SeekFrom::Start(start))?;
            (&mut file).take(SAMPLE_BYTES).read_to_end(&mut ends)?;
        }
        Ok((bytes, ends))
    };
    read().map_err(at(path))
}
