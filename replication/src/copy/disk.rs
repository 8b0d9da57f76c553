//! Access to one folder of the file system, or of a simulation.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use futures_util::future::BoxFuture;

/// The subfolder for [sets of files](Disk::set_aside).
pub(super) const SET_ASIDE: &str = "set-aside";

/// A folder with files. All methods but those that run work and [`Self::path`] block, and return the errors of the system.
///
/// A power cut may undo any part of the data since the last sync of its file, and any change of names since the last
/// sync of the folder.
pub trait Disk: Send + Sync + 'static {
    /// Runs blocking work where it delays no heartbeat. It may or may not run if the future is dropped.
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;
    /// As [`Self::run`], for an append without a sync. The system usually completes it in its cache, even if the device is slow.
    fn run_append(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        self.run(work)
    }
    /// The path of a file, for messages. That of the folder for an empty name.
    fn path(&self, name: &str) -> PathBuf;
    /// Creates the folder if needed, and reserves it. An error of the kind `WouldBlock`: another process has it.
    fn lock(&self) -> io::Result<()>;
    /// Ends the reservation.
    fn unlock(&self);
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file for reading.
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;
    /// Creates an empty file, instead of an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Syncs a file that an earlier process has written.
    fn sync_file(&self, name: &str) -> io::Result<()>;
    /// Renames a file, which may be open, and replaces an existing one atomically.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the changes of names durable.
    fn sync_folder(&self) -> io::Result<()>;
    /// The size of the file system.
    fn space(&self) -> io::Result<DiskSpace>;
    /// Keeps these files as a new set, whatever happens to their names. The set is durable, and complete or absent. Files that no
    /// longer exist are skipped.
    fn set_aside(&self, _set: &str, _names: &[String]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The names of the sets.
    fn sets(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// A set as a folder, for reading.
    fn open_set(&self, _set: &str) -> io::Result<Box<dyn Disk>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Renames a set durably.
    fn rename_set(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a set.
    fn remove_set(&self, _set: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A file that is open for writing. An append and a sync may run at the same time.
pub trait DiskFile: Send + Sync {
    /// Appends bytes. After an error, any part of them may be in the file.
    fn append(&self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the data durable. After an error, it may be lost even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;
}

/// The size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that this process can still write.
    pub free_bytes: u64,
    /// All bytes.
    pub total_bytes: u64,
}

/// A folder of the file system. Only the owner can read the files that it creates.
#[derive(Debug)]
pub struct SystemDisk {
    path: PathBuf,
    /// The folder itself is locked: a lock file could be deleted.
    locked: OnceLock<File>,
}

impl SystemDisk {
    /// The folder at this path.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path: std::path::absolute(&path).unwrap_or(path), locked: OnceLock::new() }
    }

    /// Fails if the path no longer leads to the locked folder, as after an unmount.
    fn check_identity(&self) -> io::Result<()> {
        #[cfg(unix)]
        if let Some(locked) = self.locked.get() {
            use std::os::unix::fs::MetadataExt as _;
            let (locked, present) = (locked.metadata()?, fs::metadata(&self.path)?);
            if (locked.dev(), locked.ino()) != (present.dev(), present.ino()) {
                return Err(io::Error::other(
                    "the folder was replaced while this node runs, so it needs a restart. Without other nodes, first save its \
                     keys with `hoard backup`",
                ));
            }
        }
        Ok(())
    }
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// Some file systems have no hard links.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))?;
    File::open(to)?.sync_all()
}

impl Disk for SystemDisk {
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        #[expect(clippy::disallowed_methods, reason = "a disk can block for any time")]
        let task = tokio::task::spawn_blocking(work);
        Box::pin(async {
            match task.await {
                Ok(()) => {}
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime stops.
                Err(_) => std::future::pending().await,
            }
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.path.clone() } else { self.path.join(name) }
    }

    fn lock(&self) -> io::Result<()> {
        let new = Vec::from_iter(self.path.ancestors().take_while(|it| !it.exists()));
        if new.is_empty() && !self.path.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        fs::create_dir_all(&self.path)?;
        new.iter().filter_map(|it| it.parent()).try_for_each(|it| File::open(it)?.sync_all())?;
        let folder = File::open(&self.path)?;
        folder.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::ErrorKind::WouldBlock.into(),
            TryLockError::Error(error) => error,
        })?;
        self.locked.set(folder).map_err(|_| io::ErrorKind::WouldBlock.into())
    }

    fn unlock(&self) {
        let _ends_with_the_process = self.locked.get().map(File::unlock);
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        fs::read_dir(&self.path)?.map(|entry| entry.map(name)).collect()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.check_identity()?;
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(Box::new(options.write(true).create(true).truncate(true).open(self.path(name))?))
    }

    fn sync_file(&self, name: &str) -> io::Result<()> {
        File::open(self.path(name))?.sync_data()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_identity()?;
        fs::remove_file(self.path(name))
    }

    fn sync_folder(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn set_aside(&self, set: &str, names: &[String]) -> io::Result<()> {
        self.check_identity()?;
        let parent = self.path(SET_ASIDE);
        let new = parent.join("incomplete");
        unless_missing(fs::remove_dir_all(&new))?;
        fs::create_dir_all(&new)?;
        let keep = |name: &String| unless_missing(link_or_copy(&self.path(name), &new.join(name)));
        // A part of a copy would keep the disk full.
        names.iter().try_for_each(keep).inspect_err(|_| drop(fs::remove_dir_all(&new)))?;
        File::open(&new)?.sync_all()?;
        fs::rename(&new, parent.join(set))?;
        File::open(parent)?.sync_all()?;
        self.sync_folder()
    }

    fn sets(&self) -> io::Result<Vec<String>> {
        unless_missing(Self::new(self.path(SET_ASIDE)).list())
    }

    fn open_set(&self, set: &str) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(Self::new(self.path(SET_ASIDE).join(set))))
    }

    fn rename_set(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_identity()?;
        let parent = Self::new(self.path(SET_ASIDE));
        parent.rename(from, to).and_then(|()| parent.sync_folder())
    }

    fn remove_set(&self, set: &str) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.path(SET_ASIDE).join(set)))
    }

    #[cfg(unix)]
    fn space(&self) -> io::Result<DiskSpace> {
        let size = rustix::fs::statvfs(&self.path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(size.f_frsize);
        Ok(DiskSpace { free_bytes: bytes(size.f_bavail), total_bytes: bytes(size.f_blocks) })
    }

    #[cfg(not(unix))]
    fn space(&self) -> io::Result<DiskSpace> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl DiskFile for File {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        Write::write_all(&mut &*self, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
