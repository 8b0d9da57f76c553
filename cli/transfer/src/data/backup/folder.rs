//! The folder of a backup. Its files are private, and synced before the manifest gets its name. No file is ever replaced.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::manifest::Manifest;

const MANIFEST: &str = "manifest.json";
/// The name of the manifest until the end. It is created first, and keeps a second command out of the folder.
const UNFINISHED: &str = "manifest.unfinished";
const DATA_EXTENSION: &str = "backup";

/// Far more than the largest functions, users and number of partitions need.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

pub(super) fn data_path(dir: &Path, partition: u16) -> PathBuf {
    dir.join(format!("partition-{partition}.{DATA_EXTENSION}"))
}

/// Returns true if a folder has a backup, or a part of one.
pub fn is_backup(dir: &Path) -> bool {
    let mut paths =
        fs::read_dir(dir).into_iter().flatten().map_while(Result::ok).map(|it| it.path());
    paths.any(|path| {
        let is_data = path.extension().is_some_and(|it| it == DATA_EXTENSION)
            && path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"partition-"));
        is_data || path.ends_with(MANIFEST) || path.ends_with(UNFINISHED)
    })
}

pub(super) fn read_manifest(dir: &Path) -> anyhow::Result<Manifest> {
    let (path, name) = (dir.join(MANIFEST), dir.display());
    ensure!(
        !dir.is_file(),
        "{name} is a file: name the folder of a backup, or use hoard import for an RDB file"
    );
    fs::read_dir(dir).with_context(|| format!("cannot read the folder {name}"))?;
    ensure!(is_backup(dir), "{name} is not a backup: it has no {MANIFEST}");
    ensure!(
        path.is_file(),
        "the backup in {name} is incomplete: {MANIFEST} is missing. It is still being written, was aborted, or was \
         copied in part; use another backup"
    );
    let mut bytes = Vec::new();
    let read = File::open(&path).and_then(|it| it.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Manifest::decode(&bytes).with_context(|| format!("cannot use {}", path.display()))
}

/// A backup that is being written. Unless it is finished, its files are removed when it is dropped.
pub(super) struct NewFolder {
    dir: PathBuf,
    manifest: File,
    created: Vec<PathBuf>,
}

impl NewFolder {
    pub(super) fn create(dir: &Path) -> anyhow::Result<Self> {
        create_dir(dir).with_context(|| format!("cannot create the folder {}", dir.display()))?;
        check_empty(dir, None)?;
        let path = dir.join(UNFINISHED);
        let folder =
            Self { dir: dir.to_owned(), manifest: create_file(&path)?, created: vec![path] };
        // Another command may have finished meanwhile.
        check_empty(dir, Some(UNFINISHED)).map(|()| folder)
    }

    pub(super) fn create_data_file(&mut self, partition: u16) -> anyhow::Result<(File, PathBuf)> {
        let path = data_path(&self.dir, partition);
        let file = create_file(&path)?;
        self.created.push(path.clone());
        Ok((file, path))
    }

    pub(super) fn remove(&mut self, path: &Path) -> anyhow::Result<()> {
        self.created.retain(|it| it != path);
        fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
    }

    /// All data files must be synced.
    pub(super) fn finish(mut self, manifest: &Manifest) -> anyhow::Result<()> {
        let (text, path) = (manifest.encode()?, self.dir.join(MANIFEST));
        let mut write = || {
            self.manifest.write_all(text.as_bytes())?;
            self.manifest.sync_all()?;
            sync_dir(&self.dir)?;
            fs::rename(self.dir.join(UNFINISHED), &path)?;
            self.created.push(path.clone());
            sync_dir(&self.dir)
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
        self.created.clear();
        Ok(())
    }
}

impl Drop for NewFolder {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            let _stays_incomplete = fs::remove_file(path);
        }
    }
}

fn check_empty(dir: &Path, own: Option<&str>) -> anyhow::Result<()> {
    let name = dir.display();
    ensure!(
        !dir.join(MANIFEST).exists(),
        "{name} has a backup already, which is never overwritten; name a new folder"
    );
    ensure!(
        own.is_some() || !dir.join(UNFINISHED).exists(),
        "{name} has a backup that is still being written or was aborted; name a new folder, or delete this one"
    );
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read the folder {name}"))? {
        let found = entry?.file_name();
        // The root of a new volume has this folder.
        let is_harmless = found == "lost+found" || own.is_some_and(|own| found == own);
        ensure!(is_harmless, "{name} is not empty; name a new folder");
    }
    Ok(())
}

fn create_file(path: &Path) -> anyhow::Result<File> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.with_context(|| format!("cannot create {}", path.display()))
}

/// Creates a folder and its missing parents, so that they survive a power cut.
fn create_dir(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing: Vec<_> = dir.ancestors().take_while(|it| !it.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    missing.into_iter().filter_map(Path::parent).try_for_each(sync_dir)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        // Some network file systems cannot sync folders.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}
