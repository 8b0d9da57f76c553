//! A replay that is killed at any point.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_writes::{Reason, Replay, ReplayFile, ReplaySink, replay};

use crate::files::{Written, sink_to};

const LINES_COUNT: u32 = 7;
const ROWS_PER_BATCH: usize = 2;

/// The point at which a replay is killed: in the call with this number, before or after its rows are written.
#[derive(Clone, Copy, Debug)]
struct Crash {
    call: usize,
    is_after: bool,
}

fn all_crashes() -> impl Iterator<Item = Crash> {
    (0..4).flat_map(|call| [false, true].map(|is_after| Crash { call, is_after }))
}

/// Creates a file with one row per line.
fn create_file(directory: &Path) -> PathBuf {
    let path = directory.join("events.20261222.log");
    let lines: String = (0..LINES_COUNT).map(|row| format!("{{\"data\":{row}}}\n")).collect();
    fs::write(&path, lines).expect("a written file");
    path
}

#[tokio::test]
async fn with_position_files_a_crash_repeats_at_most_one_batch() {
    for crash in all_crashes() {
        let directory = tempfile::tempdir().unwrap();
        let (path, written) = (create_file(directory.path()), Written::default());
        let (rows, calls_count) = (Arc::clone(&written), Mutex::new(0));
        let killed = replay([&path], move |batch: Arc<[u32]>| {
            let is_crash = *calls_count.lock() == crash.call;
            *calls_count.lock() += 1;
            if !is_crash || crash.is_after {
                rows.lock().push(batch.to_vec());
            }
            // An error has the same effect as a crash: the position is not stored.
            std::future::ready(if is_crash { Err("killed") } else { Ok(()) })
        });
        assert!(killed.rows_per_batch(ROWS_PER_BATCH).await.is_err());
        replay([&path], sink_to(&written)).rows_per_batch(ROWS_PER_BATCH).await.unwrap();

        let mut rows = written.lock().concat();
        let repeated_count = rows.len() - LINES_COUNT as usize;
        assert!(
            repeated_count <= if crash.is_after { ROWS_PER_BATCH } else { 0 },
            "{crash:?}: {rows:?}"
        );
        rows.sort_unstable();
        rows.dedup();
        assert!(rows.into_iter().eq(0..LINES_COUNT), "{crash:?}");
    }
}

#[tokio::test]
async fn a_position_that_was_written_in_part_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let path = create_file(directory.path());
    replay([&path], sink_to(&Written::default())).rows_per_batch(ROWS_PER_BATCH).await.unwrap();
    let positions_path = directory.path().join("events.20261222.log.position");
    let positions = fs::read(&positions_path).unwrap();
    assert_eq!(positions.iter().filter(|byte| **byte == b'\n').count(), 4);
    for len in (0..positions.len()).step_by(11).chain([positions.len()]) {
        fs::write(&positions_path, &positions[..len]).unwrap();
        let written = Written::default();
        replay([&path], sink_to(&written)).rows_per_batch(ROWS_PER_BATCH).await.unwrap();
        let complete_count = positions[..len].iter().filter(|byte| **byte == b'\n').count();
        let first = (complete_count * ROWS_PER_BATCH) as u32;
        assert!(written.lock().concat().into_iter().eq(first..LINES_COUNT), "{len}");
    }
}

/// A database that writes rows and the position in one transaction.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Tables>>);

#[derive(Default)]
struct Tables {
    rows: Vec<u32>,
    position: Option<(String, u64)>,
    calls_count: usize,
    crash: Option<Crash>,
}

impl ReplaySink<u32> for Database {
    async fn position(&self, file: &ReplayFile) -> Result<Option<u64>, Reason> {
        let stored = self.0.lock().position.clone().filter(|(id, _)| id == file.id());
        Ok(Some(stored.map_or(0, |(_, position)| position)))
    }

    async fn write(
        &self,
        rows: Arc<[u32]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> Result<u64, Reason> {
        let mut tables = self.0.lock();
        let crash = tables.crash.filter(|crash| crash.call == tables.calls_count);
        tables.calls_count += 1;
        if crash.is_none_or(|crash| crash.is_after) {
            assert_eq!(tables.position.as_ref().map_or(0, |(_, position)| *position), range.start);
            tables.rows.extend(&*rows);
            tables.position = Some((file.id().to_owned(), range.end));
        }
        if crash.is_some() { Err("killed".into()) } else { Ok(0) }
    }
}

#[tokio::test]
async fn with_positions_in_the_transaction_no_row_is_written_twice() {
    for crash in all_crashes() {
        let directory = tempfile::tempdir().unwrap();
        let (path, database) = (create_file(directory.path()), Database::default());
        database.0.lock().crash = Some(crash);
        assert!(
            Replay::new([&path], database.clone()).rows_per_batch(ROWS_PER_BATCH).await.is_err()
        );
        // The id does not depend on the directory.
        let moved = tempfile::tempdir().unwrap();
        let moved_path = moved.path().join(path.file_name().unwrap());
        fs::rename(path, &moved_path).unwrap();
        Replay::new([moved_path], database.clone()).rows_per_batch(ROWS_PER_BATCH).await.unwrap();
        assert!(database.0.lock().rows.iter().copied().eq(0..LINES_COUNT), "{crash:?}");
    }
}

/// Completes the file after the replay has opened it.
struct CompletesFile(Database, &'static str);

impl ReplaySink<u32> for CompletesFile {
    async fn position(&self, file: &ReplayFile) -> Result<Option<u64>, Reason> {
        fs::write(file.path(), self.1)?;
        self.0.position(file).await
    }

    async fn write(
        &self,
        rows: Arc<[u32]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> Result<u64, Reason> {
        self.0.write(rows, file, range).await
    }
}

#[tokio::test]
async fn a_first_line_that_is_completed_during_a_replay_is_written_once() {
    let content = "{\"data\":1}\n{\"data\":2}\n";
    for len in 0..content.len() {
        let (file, database) = (tempfile::NamedTempFile::new().unwrap(), Database::default());
        fs::write(file.path(), &content[..len]).unwrap();
        Replay::new([file.path()], CompletesFile(database.clone(), content)).await.unwrap();
        Replay::new([file.path()], database.clone()).await.unwrap();
        assert_eq!(database.0.lock().rows, [1, 2], "{len}");
    }
}
