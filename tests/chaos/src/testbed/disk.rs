//! A small file system that can be filled: a tmpfs in the mount namespace of a waiting process.
//!
//! Nodes reach it through `/proc`, so it survives their restarts, and leaves no mount behind if this process is killed.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail, ensure};

/// Hides a directory that every system has, for this process only. Then changes the size for each line of its input, and
/// answers with one byte. Ends when its input is closed.
const SCRIPT: &str = "mount -t tmpfs -o size=$0m hoard /tmp && printf + && while read -r size; do \
    mount -t tmpfs -o remount,size=${size:-$0m} hoard /tmp && printf + || printf -; done";

/// Room for the writes of a node while its disk shrinks.
const MARGIN_BYTES: u64 = 4 << 20;

/// A mounted file system. It is gone when this is dropped.
pub struct SmallDisk(Child);

impl SmallDisk {
    /// Mounts an empty one.
    ///
    /// # Errors
    /// This user may not create mount namespaces.
    pub fn mount(size_mib: u64) -> anyhow::Result<Self> {
        let mut reason = String::new();
        for options in [&["--mount"][..], &["--user", "--map-root-user", "--mount"]] {
            let mut command = Command::new("unshare");
            command.args(options).args(["--", "sh", "-c", SCRIPT, &size_mib.to_string()]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn().context("running unshare (Debian: util-linux)")?;
            if child.stdout.as_mut().is_some_and(|out| out.read_exact(&mut [0]).is_ok()) {
                return Ok(Self(child));
            }
            reason = String::from_utf8_lossy(&child.wait_with_output()?.stderr).into_owned();
        }
        bail!("cannot mount a small disk: {}", reason.trim())
    }

    /// Creates a folder on it, and a link to that.
    pub(super) fn link(&self, link: &Path) -> io::Result<()> {
        fs::create_dir(self.path("data"))?;
        std::os::unix::fs::symlink(self.path("data"), link)
    }

    /// Uses up all free space.
    ///
    /// # Errors
    /// A write has failed for another reason.
    pub fn fill(&mut self) -> anyhow::Result<()> {
        let size = rustix::fs::statvfs(self.path(""))?;
        let used_bytes = (size.f_blocks - size.f_bfree) * size.f_frsize;
        // Otherwise the ballast is larger, and takes seconds.
        let _node_was_faster = self.resize(&(used_bytes + MARGIN_BYTES).to_string());
        match io::copy(&mut File::open("/dev/zero")?, &mut File::create(self.path("ballast"))?) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
            other => bail!("the disk is not full: {other:?}"),
        }
    }

    /// Undoes [`Self::fill`].
    ///
    /// # Errors
    /// It was not filled.
    pub fn free(&mut self) -> anyhow::Result<()> {
        fs::remove_file(self.path("ballast"))?;
        self.resize("")
    }

    /// Sets the size in bytes, or without one the initial size.
    fn resize(&mut self, size: &str) -> anyhow::Result<()> {
        let mut answer = [0];
        writeln!(self.0.stdin.as_mut().context("no input")?, "{size}")?;
        self.0.stdout.as_mut().context("no output")?.read_exact(&mut answer)?;
        ensure!(answer == *b"+", "cannot change the size of a disk");
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root/tmp/{name}", self.0.id()).into()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes its input first.
        let _ended = self.0.wait();
    }
}
