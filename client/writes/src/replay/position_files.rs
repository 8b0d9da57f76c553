//! Files with the positions of replays: `<file>.position`.
//!
//! Each position is a line, `<position> <id of the file>`, that is appended and synchronized to the disk. The
//! last complete line is valid. The usual alternative, renaming a new file over the old one, would not allow a
//! lock on the file, which excludes concurrent replays.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{ReplayFile, ReplaySink};
use crate::blocking::run_blocking;
use crate::directories::sync_entry;
use crate::{Reason, Sink};

/// Makes a [`ReplaySink`] of any [`Sink`]. Stores the position in each file in `<file>.position`, after the
/// rows were written. So if the process is killed in between, a batch is written again.
///
/// The file with the positions is locked while its file is replayed. Delete both together.
#[derive(Debug)]
pub struct PositionFiles<S> {
    sink: S,
    /// The positions in the present file.
    positions: Arc<Mutex<Option<File>>>,
}

impl<S> PositionFiles<S> {
    /// Adds files with positions to this sink.
    pub fn new(sink: S) -> Self {
        Self { sink, positions: Arc::default() }
    }
}

impl<T, S> ReplaySink<T> for PositionFiles<S>
where
    T: Send + Sync + 'static,
    S: Sink<T>,
{
    async fn position(&self, file: &ReplayFile) -> Result<Option<u64>, Reason> {
        let (positions, file) = (Arc::clone(&self.positions), file.clone());
        let opened = run_blocking(move || {
            let mut positions = positions.lock();
            // Unlocks the previous file.
            *positions = None;
            let Some((opened, position)) = open(file.path(), file.id())? else {
                return Ok(None);
            };
            *positions = Some(opened);
            Ok::<_, io::Error>(Some(position))
        });
        Ok(opened.await?)
    }

    async fn write(
        &self,
        rows: Arc<[T]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> Result<u64, Reason> {
        if !rows.is_empty() {
            self.sink.write(rows).await?;
        }
        let line = format!("{} {}\n", range.end, file.id());
        let positions = Arc::clone(&self.positions);
        let stored = run_blocking(move || match &mut *positions.lock() {
            Some(positions) => {
                positions.write_all(line.as_bytes())?;
                positions.sync_data()
            }
            None => Err(io::Error::other("the position of this file was not read")),
        });
        stored.await?;
        Ok(0)
    }
}

/// Opens the positions of a file, and returns the last one; `None` if another replay has locked them.
fn open(path: &Path, id: &str) -> io::Result<Option<(File, u64)>> {
    let mut path = path.as_os_str().to_owned();
    path.push(".position");
    let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(None),
        // Not all file systems support locks.
        Ok(()) | Err(TryLockError::Error(_)) => {}
    }
    let mut lines = Vec::new();
    file.read_to_end(&mut lines)?;
    if lines.is_empty() {
        sync_entry(path.as_ref())?;
    }
    // A process that was killed can have written a part of a line.
    let complete_len = lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    if complete_len < lines.len() {
        file.set_len(complete_len as u64)?;
    }
    let last =
        std::str::from_utf8(&lines[..complete_len]).ok().and_then(|lines| lines.lines().last());
    // A new file with the name of an old one has another id.
    let position = last
        .and_then(|line| line.split_once(' '))
        .filter(|(_, its_id)| *its_id == id)
        .and_then(|(position, _)| position.parse().ok());
    Ok(Some((file, position.unwrap_or(0))))
}
