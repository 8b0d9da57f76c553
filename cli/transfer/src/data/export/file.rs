//! An RDB file that gets its name only after it is on disk with a correct checksum.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use scatterhoard_store::dump::export::Trailer;

const READ_BYTES: usize = 1 << 20;

/// A temporary file next to its target. It is removed when it is dropped.
pub(super) struct PartialFile {
    file: File,
    path: PathBuf,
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
        let mut path = target.clone().into_os_string();
        path.push(format!(".{}.tmp", std::process::id()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { file, path: path.into(), target })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        crate::data::large_file::append(&mut self.file, bytes).with_context(|| self.cannot("write"))
    }

    pub(super) fn complete(mut self) -> anyhow::Result<()> {
        self.file.sync_all().with_context(|| self.cannot("sync"))?;
        let is_intact = self.is_intact().with_context(|| self.cannot("read"))?;
        ensure!(is_intact, "its checksum is wrong; check the network and the disk, and try again");
        fs::rename(&self.path, &self.target).with_context(|| self.cannot("rename"))?;
        // Some file systems cannot sync a folder. The file is complete in any case.
        let _unsupported = self.target.parent().map(|it| File::open(it)?.sync_all());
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
        format!("cannot {verb} {}", self.path.display())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _renamed = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_gets_its_name() {
        let target = std::env::temp_dir().join(format!("hoard-export-{}.rdb", std::process::id()));
        let mut trailer = Trailer::default();
        trailer.update(b"REDIS0009");
        for (start, is_intact) in [(&b""[..], false), (b"REDIS0008", false), (b"REDIS0009", true)] {
            let mut file = PartialFile::create(&target).unwrap();
            let path = file.path.clone();
            file.append(&[start, &trailer.clone().finish()].concat()).unwrap();
            assert_eq!(
                (file.complete().is_ok(), target.exists(), path.exists()),
                (is_intact, is_intact, false)
            );
        }
        fs::remove_file(target).unwrap();
    }
}
