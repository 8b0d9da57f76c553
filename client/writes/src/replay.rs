//! Replay of fallback files: writes their rows to a sink, and continues where it stopped.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use crate::Reason;
use crate::blocking::run_blocking;

mod position_files;
mod reader;

pub use position_files::PositionFiles;
use reader::{Chunk, Reader};

/// Number of damaged lines of one file that are logged. All are reported as events.
const LOGGED_LINES_MAX: u64 = 10;

/// Number of rows after which a batch ends, by default.
const ROWS_PER_BATCH: usize = 1000;

/// Writes the rows of fallback files with this function, in both [formats](crate::LineFormat).
///
/// After each batch, the position in the file is stored in `<file>.position`. A later replay continues there,
/// so a file can be replayed again after an error, or after more rows were appended. If the process is killed,
/// at most one batch is written again. For a sink that stores the position itself, and so never writes a batch
/// again, use [`Replay::new`].
///
/// A damaged line is reported and skipped. If another process replays a file, that file is skipped.
///
/// ```
/// use std::sync::Arc;
/// use scatterhoard_writes::{ReplayEvent, replay};
/// use serde::Deserialize;
///
/// #[derive(Deserialize)]
/// struct Event {
///     user: u64,
/// }
///
/// /// Represents an `INSERT` with many rows.
/// async fn insert(rows: Arc<[Event]>) -> Result<(), std::io::Error> {
///     assert_eq!(rows[0].user, 17);
///     Ok(())
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let file = directory.path().join("events.20261222.log");
/// std::fs::write(&file, r#"{"time":"2026-12-22T10:15:00+01:00","data":[{"user":17},{"user":18}]}"#)?;
///
/// let report = replay([file], insert)
///     .on_event(|event| match event {
///         ReplayEvent::DamagedLine { file, line, error } => {
///             eprintln!("{}:{line}: {error}", file.display());
///         }
///         ReplayEvent::Progress { file, bytes, bytes_total } => {
///             println!("{}: {bytes} of {bytes_total} bytes", file.display());
///         }
///         _ => {}
///     })
///     .await?;
/// assert_eq!(report.rows, 2);
/// # Ok(())
/// # }
/// ```
pub fn replay<T, F, Fut, E>(
    files: impl IntoIterator<Item = impl Into<PathBuf>>,
    write: F,
) -> Replay<T, PositionFiles<F>>
where
    T: DeserializeOwned + Send + Sync + 'static,
    F: Fn(Arc<[T]>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), E>> + Send,
    E: Into<Reason>,
{
    Replay::new(files, PositionFiles::new(write))
}

/// A destination of replayed rows that stores the position in each file.
///
/// To write no row twice, store the position in the same transaction as the rows. [`PositionFiles`] makes a
/// `ReplaySink` of any [`Sink`](crate::Sink), with files for the positions.
pub trait ReplaySink<T>: Send + Sync + 'static {
    /// Returns the stored position in a file: the end of the last range that was written; 0 for an unknown
    /// file. Returns `None` if another process replays the file, which is then skipped.
    ///
    /// # Errors
    /// The replay stops.
    fn position(
        &self,
        file: &ReplayFile,
    ) -> impl Future<Output = Result<Option<u64>, Reason>> + Send;

    /// Writes a batch, and stores `range.end` as the position in the file. The rows are those in this range of
    /// bytes, and `range.start` is the stored position, so that a sink can detect a concurrent replay.
    /// There are no rows if all lines in the range are damaged.
    ///
    /// Returns the number of rows that the sink rejected and stored elsewhere, usually 0.
    ///
    /// # Errors
    /// The replay stops.
    fn write(
        &self,
        rows: Arc<[T]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> impl Future<Output = Result<u64, Reason>> + Send;
}

/// A file that is replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayFile {
    path: PathBuf,
    id: String,
}

impl ReplayFile {
    /// The path, as it was given to the replay.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The key for the position of this file: its name, and a hash of its first line.
    ///
    /// It remains the same when the file grows or is moved to another directory or machine. A new file with
    /// the same name has another id, because its first line has another time. A renamed file has another id, too,
    /// so it is replayed from its start.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }
}

/// Result of a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayReport {
    /// Written rows.
    pub rows: u64,
    /// Rows that the sink rejected and stored elsewhere.
    pub rejected_rows: u64,
    /// Damaged lines, which were skipped.
    pub damaged_lines: u64,
    /// Files that were skipped, because another process replays them.
    pub skipped_files: u64,
}

/// Event of a replay.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReplayEvent<'a> {
    /// A batch was written.
    Progress {
        /// The file of the batch.
        file: &'a Path,
        /// Position in the file.
        bytes: u64,
        /// Size of the file when its replay started.
        bytes_total: u64,
    },
    /// A line was skipped, because it is damaged or has rows of another type.
    DamagedLine {
        /// The file of the line.
        file: &'a Path,
        /// Number of the line in the file, from 1.
        line: u64,
        /// Description of the damage. It can contain values of the row.
        error: &'a str,
    },
    /// A file was skipped, because another process replays it.
    SkippedFile {
        /// The file.
        file: &'a Path,
    },
}

/// Error of a replay. All rows before the stored position were written, and a new replay continues there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The sink did not write a batch, or its position.
    #[error("cannot write rows of {}: {source}", path.display())]
    Sink {
        /// The file of the batch.
        path: PathBuf,
        /// The error of the sink.
        source: Reason,
    },
}

type OnEvent = Box<dyn FnMut(ReplayEvent<'_>) + Send>;

/// A replay of fallback files; `.await` runs it. See [`replay`].
#[must_use = "a replay runs only if it is awaited"]
pub struct Replay<T, S> {
    files: VecDeque<PathBuf>,
    sink: S,
    rows_per_batch: usize,
    on_event: OnEvent,
    report: ReplayReport,
    rows: std::marker::PhantomData<fn(T)>,
}

impl<T, S> Replay<T, S>
where
    T: DeserializeOwned + Send + Sync + 'static,
    S: ReplaySink<T>,
{
    /// Creates a replay to a sink that stores the positions. The files are replayed in this order.
    pub fn new(files: impl IntoIterator<Item = impl Into<PathBuf>>, sink: S) -> Self {
        Self {
            files: files.into_iter().map(Into::into).collect(),
            sink,
            rows_per_batch: ROWS_PER_BATCH,
            on_event: Box::new(|_| {}),
            report: ReplayReport::default(),
            rows: std::marker::PhantomData,
        }
    }

    /// Sets the number of rows after which a batch ends. Default: 1000. A batch consists of complete lines, so
    /// it has more rows if a line has more. It also ends after 1 MiB of the file.
    pub fn rows_per_batch(self, rows_per_batch: usize) -> Self {
        Self { rows_per_batch, ..self }
    }

    /// Calls a function for each event.
    pub fn on_event(self, on_event: impl FnMut(ReplayEvent<'_>) + Send + 'static) -> Self {
        Self { on_event: Box::new(on_event), ..self }
    }

    async fn run(mut self) -> Result<ReplayReport, ReplayError> {
        while let Some(path) = self.files.pop_front() {
            self.replay_file(path).await?;
        }
        Ok(self.report)
    }

    async fn replay_file(&mut self, path: PathBuf) -> Result<(), ReplayError> {
        let file_error = |source| ReplayError::File { path: path.clone(), source };
        let sink_error = |source| ReplayError::Sink { path: path.clone(), source };
        let open = path.clone();
        let (file, mut reader) =
            run_blocking(move || Reader::open(open)).await.map_err(file_error)?;
        let Some(mut position) = self.sink.position(&file).await.map_err(sink_error)? else {
            self.report.skipped_files += 1;
            (self.on_event)(ReplayEvent::SkippedFile { file: &path });
            return Ok(());
        };
        let (bytes_total, rows_per_batch) = (reader.len(), self.rows_per_batch);
        reader = run_blocking(move || reader.skip_to(position)).await.map_err(file_error)?;
        let (rows_before, damaged_before) = (self.report.rows, self.report.damaged_lines);
        loop {
            let read = run_blocking(move || reader.read_chunk(rows_per_batch)).await;
            let (chunk, next) = read.map_err(file_error)?;
            reader = next;
            let Chunk { rows, damaged_lines, end, is_last } = chunk;
            for (line, error) in damaged_lines {
                self.report_damaged(&path, line, &error, damaged_before);
            }
            if end > position {
                let count = rows.len() as u64;
                let written = self.sink.write(rows.into(), &file, position..end).await;
                let rejected_count = written.map_err(sink_error)?;
                self.report.rows += count.saturating_sub(rejected_count);
                self.report.rejected_rows += rejected_count;
                position = end;
                (self.on_event)(ReplayEvent::Progress { file: &path, bytes: end, bytes_total });
            }
            if is_last {
                break;
            }
        }
        let rows = self.report.rows - rows_before;
        let damaged_lines = self.report.damaged_lines - damaged_before;
        info!(file = %path.display(), rows, damaged_lines, "replayed a file");
        Ok(())
    }

    fn report_damaged(&mut self, file: &Path, line: u64, error: &str, damaged_before: u64) {
        if self.report.damaged_lines - damaged_before < LOGGED_LINES_MAX {
            // Without the error, which can contain values.
            warn!(file = %file.display(), line, "skipped a damaged line");
        }
        self.report.damaged_lines += 1;
        (self.on_event)(ReplayEvent::DamagedLine { file, line, error });
    }
}

impl<T, S> IntoFuture for Replay<T, S>
where
    T: DeserializeOwned + Send + Sync + 'static,
    S: ReplaySink<T>,
{
    type Output = Result<ReplayReport, ReplayError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}
