//! An RDB file that gets its name only after it is on disk with a correct checksum.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use scatterhoard_store::dump::export::Trailer;
use tempfile::NamedTempFile;

use super::warn;

const READ_BYTES: usize = 1 << 20;

/// A temporary file next to its target. It is removed when it is dropped.
pub(super) struct PartialFile {
    file: NamedTempFile,
    target: PathBuf,
}

impl PartialFile {
    pub(super) fn create(target: &Path) -> anyhow::Result<Self> {
        // The rename would replace a device, a pipe or a link, instead of writing to it.
        ensure!(
            fs::metadata(target).ok().is_none_or(|it| it.is_file()),
            "it is not a regular file"
        );
        let target = fs::canonicalize(target).or_else(|_| std::path::absolute(target))?;
        let (folder, name) = target.parent().zip(target.file_name()).context("it names no file")?;
        // The name is random, because a killed export leaves its file, and in a container each one has the same pid.
        let prefix = format!("{}.", name.display());
        let file = tempfile::Builder::new().prefix(&prefix).suffix(".tmp").tempfile_in(folder);
        let file = file.with_context(|| format!("cannot create a file in {}", folder.display()))?;
        Ok(Self { file, target })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let appended = crate::data::large_file::append(self.file.as_file_mut(), bytes);
        appended.with_context(|| self.cannot("write"))
    }

    pub(super) fn complete(mut self) -> anyhow::Result<()> {
        let is_intact = self.is_intact().with_context(|| self.cannot("read"))?;
        ensure!(is_intact, "its checksum is wrong; check the network and the disk, and try again");
        if let Err(error) = self.keep_access() {
            warn(&format!("{}: {error:#}; check that Redis can read it", self.target.display()));
        }
        self.file.as_file().sync_all().with_context(|| self.cannot("sync"))?;
        let cannot_rename = self.cannot("rename");
        self.file.persist(&self.target).map_err(|it| it.error).context(cannot_rename)?;
        // Some file systems cannot sync a folder. The file is complete in any case.
        let _unsupported = self.target.parent().map(|it| File::open(it)?.sync_all());
        Ok(())
    }

    /// Gives the file the owner, group and mode of the one that it replaces. A new file stays private: the owner of its
    /// folder may not be meant to read it.
    fn keep_access(&self) -> anyhow::Result<()> {
        let (file, own) = (self.file.as_file(), self.file.as_file().metadata()?);
        let Ok(old) = fs::metadata(&self.target) else {
            let folder =
                self.target.parent().map_or(Ok(0), |it| fs::metadata(it).map(|it| it.uid()))?;
            ensure!(
                folder == 0 || folder == own.uid(),
                "the owner of its folder has no access to it"
            );
            return Ok(());
        };
        // The mode must not apply to another group.
        if old.gid() != own.gid() {
            fchown(file, None, Some(old.gid())).context("cannot keep its group and mode")?;
        }
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))
            .context("cannot keep its mode")?;
        if old.uid() != own.uid() {
            fchown(file, Some(old.uid()), None).context("cannot keep its owner")?;
        }
        Ok(())
    }

    fn is_intact(&mut self) -> io::Result<bool> {
        let mut left = self.file.stream_position()?.saturating_sub(Trailer::BYTES as u64);
        self.file.rewind()?;
        let (mut trailer, mut buffer) = (Trailer::default(), vec![0; READ_BYTES]);
        while left > 0 {
            let part = &mut buffer[..left.min(READ_BYTES as u64) as usize];
            self.file.read_exact(part)?;
            trailer.update(part);
            left -= part.len() as u64;
        }
        buffer.clear();
        self.file.read_to_end(&mut buffer)?;
        Ok(buffer == trailer.finish())
    }

    fn cannot(&self, verb: &str) -> String {
        format!("cannot {verb} {}", self.file.path().display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_gets_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("dump.rdb");
        let mut trailer = Trailer::default();
        trailer.update(b"REDIS0009");
        for (start, is_intact) in [(&b""[..], false), (b"REDIS0008", false), (b"REDIS0009", true)] {
            let mut file = PartialFile::create(&target).unwrap();
            let path = file.file.path().to_owned();
            file.append(&[start, &trailer.clone().finish()].concat()).unwrap();
            assert_eq!(
                (file.complete().is_ok(), target.exists(), path.exists()),
                (is_intact, is_intact, false)
            );
        }
    }

    #[test]
    fn the_file_of_a_killed_export_blocks_no_other_and_a_replaced_file_keeps_its_access() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("dump.rdb");
        let export = || {
            let mut file = PartialFile::create(&target).unwrap();
            file.append(&Trailer::default().finish()).unwrap();
            file.complete().unwrap();
        };
        let access =
            || fs::metadata(&target).map(|it| (it.mode() & 0o777, it.uid(), it.gid())).unwrap();
        let _killed = PartialFile::create(&target).unwrap();
        export();
        assert_eq!(access().0, 0o600);

        fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
        let _needs_root = std::os::unix::fs::chown(&target, Some(65534), Some(65533));
        let before = access();
        export();
        assert_eq!(access(), before);
    }
}
