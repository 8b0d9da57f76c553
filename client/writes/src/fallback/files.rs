//! Fallback files with the date in their names.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chrono::{DateTime, FixedOffset, Local, NaiveDate};
use serde::Serialize;

use super::FallbackWriter;
use super::append::append;
use super::format::LineFormat;
use crate::directories;

/// Fallback files `<prefix>.<YYYYMMDD>.log` with [JSON lines](LineFormat). The date is local, so a new file
/// begins at midnight.
///
/// - A batch is appended completely or not at all. If the process is killed meanwhile, its last line can be
///   incomplete; [`replay`](crate::replay) reports and skips it.
/// - After each batch, the data is synchronized to the disk (`fdatasync`), so it also survives a power failure.
/// - Several processes can write to the same files, if the file system supports locks.
/// - Files are never deleted. Delete them when they were replayed.
/// - Use one prefix per type of rows. The replay needs rows that are the same after a conversion to JSON and back:
///   `f64::NAN`, for example, becomes `null`, and the line cannot be decoded.
///
/// ```
/// use std::sync::Arc;
/// use scatterhoard_writes::{BatchSink, Batching, FallbackFiles, replay};
///
/// /// Represents an `INSERT` with many rows.
/// async fn insert(rows: Arc<[u64]>) -> Result<(), std::io::Error> {
///     println!("{} rows", rows.len());
///     Ok(())
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let files = FallbackFiles::new("/var/lib/app/writes/events").mode(0o750);
/// // Rows that could not be written earlier. After an error, the next replay continues.
/// if let Err(error) = replay(files.list()?, insert).await {
///     eprintln!("{error}");
/// }
/// let sink = BatchSink::builder(Batching::default(), insert).fallback_file(files).build();
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct FallbackFiles {
    prefix: PathBuf,
    format: LineFormat,
    mode: u32,
    clock: Arc<dyn Fn() -> DateTime<FixedOffset> + Send + Sync>,
}

impl FallbackFiles {
    /// Creates a writer for files that start with this path. The directory is created when it is needed.
    #[must_use]
    pub fn new(prefix: impl Into<PathBuf>) -> Self {
        Self {
            prefix: prefix.into(),
            format: LineFormat::default(),
            mode: 0o700,
            clock: Arc::new(|| Local::now().fixed_offset()),
        }
    }

    /// Sets the format of the lines. Default: one batch per line.
    #[must_use]
    pub fn format(self, format: LineFormat) -> Self {
        Self { format, ..self }
    }

    /// Sets the permissions of a directory that is created. Files get the same ones without those to execute.
    /// The umask of the process applies. Default: `0o700`, because rows can be confidential.
    #[must_use]
    pub fn mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }

    /// Replaces the local time of this machine, for example by UTC, or in tests.
    #[must_use]
    pub fn clock(self, clock: impl Fn() -> DateTime<FixedOffset> + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Returns the existing files with this prefix, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read. If it does not exist, the list is empty.
    pub fn list(&self) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(self.directory()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let path = self.directory().join(entry?.file_name());
            if date_of(&path).is_some_and(|date| self.path(date).file_name() == path.file_name()) {
                files.push(path);
            }
        }
        files.sort();
        Ok(files)
    }

    fn path(&self, date: NaiveDate) -> PathBuf {
        let mut path = OsString::from(&self.prefix);
        path.push(format!(".{}.log", date.format("%Y%m%d")));
        path.into()
    }

    fn directory(&self) -> &Path {
        directories::parent(&self.prefix)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, self.mode & 0o666);
        match options.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create_directory()?;
                options.open(path)
            }
            file => file,
        }
    }

    fn create_directory(&self) -> io::Result<()> {
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, self.mode);
        directories::create(&mut builder, self.directory())
    }
}

/// Returns the date in the name of a fallback file.
fn date_of(path: &Path) -> Option<NaiveDate> {
    let date = Path::new(path.file_stem()?).extension()?.to_str()?;
    NaiveDate::parse_from_str(date, "%Y%m%d").ok()
}

impl<T: Serialize> FallbackWriter<T> for FallbackFiles {
    fn write(&self, rows: &[T]) -> io::Result<()> {
        let now = (self.clock)();
        let lines = self.format.encode(&now, rows)?;
        // Opened for each batch, so that a file that was deleted or moved is created again.
        let path = self.path(now.date_naive());
        let mut file = self.open(&path)?;
        // Not all file systems support locks. Without them, only one process may write.
        let _ = file.lock();
        if file.metadata()?.len() == 0 {
            directories::sync_entry(&path)?;
        }
        append(&mut file, &lines)
    }
}

impl std::fmt::Debug for FallbackFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FallbackFiles")
            .field("prefix", &self.prefix)
            .field("format", &self.format)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;

    fn local(text: &str) -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339(text).unwrap()
    }

    fn names(files: &FallbackFiles) -> Vec<String> {
        let name = |path: PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        files.list().unwrap().into_iter().map(name).collect()
    }

    #[test]
    fn a_new_file_begins_at_local_midnight() {
        let directory = tempfile::tempdir().unwrap();
        let now = Arc::new(Mutex::new(local("2026-12-31T23:59:59.999999+09:00")));
        let clock = Arc::clone(&now);
        let files =
            FallbackFiles::new(directory.path().join("events")).clock(move || *clock.lock());
        files.write(&[1, 2]).unwrap();
        files.write(&[3]).unwrap();
        *now.lock() += Duration::from_micros(1);
        files.write(&[4]).unwrap();
        assert_eq!(names(&files), ["events.20261231.log", "events.20270101.log"]);
        let lines = |path: &PathBuf| fs::read_to_string(path).unwrap().lines().count();
        assert_eq!(files.list().unwrap().iter().map(lines).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn only_files_of_the_prefix_are_listed() {
        let directory = tempfile::tempdir().unwrap();
        let files = FallbackFiles::new(directory.path().join("a.b"));
        assert_eq!(names(&files), [""; 0]);
        let others = ["a.b.20261222.log.position", "a.b.2026122.log", "a.20261222.log", "a.b.log"];
        for name in others.into_iter().chain(["a.b.20261222.log", "a.b.20251222.log"]) {
            fs::write(directory.path().join(name), "").unwrap();
        }
        assert_eq!(names(&files), ["a.b.20251222.log", "a.b.20261222.log"]);
        assert_eq!(names(&FallbackFiles::new(directory.path().join("none/a"))), [""; 0]);
    }

    #[cfg(unix)]
    #[test]
    fn directories_and_files_are_created_with_the_mode() {
        use std::os::unix::fs::PermissionsExt as _;

        let directory = tempfile::tempdir().unwrap();
        let files = FallbackFiles::new(directory.path().join("one/two/events")).mode(0o710);
        files.write(&[1]).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&directory.path().join("one/two")), 0o710);
        assert_eq!(mode(&files.list().unwrap()[0]), 0o600);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_full_disk_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let clock = || local("2026-12-22T10:15:00+01:00");
        let files = FallbackFiles::new(directory.path().join("events")).clock(clock);
        std::os::unix::fs::symlink("/dev/full", directory.path().join("events.20261222.log"))
            .unwrap();
        assert_eq!(files.write(&[1]).unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
