//! Fallback files of batched writes, and the files with the positions of their replays.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_writes::{FallbackFiles, FallbackWriter as _, Reason, replay};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Event {
    id: i64,
    name: String,
}

fn events(ids: impl IntoIterator<Item = i64>) -> Vec<Event> {
    ids.into_iter().map(|id| Event { id, name: format!("\"Zoë\"\n{id}") }).collect()
}

/// A copy of the recorded files.
pub(crate) fn recorded_files() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for entry in fs::read_dir(scatterhoard_recorded::path("5078941/fallback")).expect("it exists") {
        let entry = entry.expect("readable");
        fs::copy(entry.path(), directory.path().join(entry.file_name())).expect("writable");
    }
    directory
}

pub(crate) fn list(prefix: &Path) -> Vec<PathBuf> {
    FallbackFiles::new(prefix).list().expect("readable")
}

async fn replayed(prefix: &Path) -> Vec<Event> {
    let rows = Arc::new(Mutex::new(Vec::new()));
    let written = Arc::clone(&rows);
    let report = replay(list(prefix), move |batch: Arc<[Event]>| {
        written.lock().extend_from_slice(&batch);
        std::future::ready(Ok::<_, Reason>(()))
    });
    assert_eq!(report.await.expect("the files are readable").damaged_lines, 0);
    rows.lock().clone()
}

/// The first day has a line for each batch and was replayed up to row 4, the second a line for each row and was replayed
/// up to row 7.
#[tokio::test]
async fn a_replay_continues_at_the_recorded_positions() {
    let directory = recorded_files();
    let prefix = directory.path().join("events");
    assert_eq!(replayed(&prefix).await, events([5, 6, 8, 9]));
    assert_eq!(replayed(&prefix).await, []);
}

#[tokio::test]
async fn rows_are_appended_to_a_recorded_file() {
    let directory = recorded_files();
    let prefix = directory.path().join("events");
    let files = FallbackFiles::new(&prefix);
    let files = files.clock(|| "2026-12-23T18:00:00+01:00".parse().unwrap());
    files.write(&events([10])).unwrap();
    assert_eq!(list(&prefix).len(), 2);
    assert_eq!(replayed(&prefix).await, events([5, 6, 8, 9, 10]));
}

#[tokio::test]
async fn files_without_positions_are_replayed_completely() {
    let directory = recorded_files();
    for day in [22, 23] {
        fs::remove_file(directory.path().join(format!("events.202612{day}.log.position"))).unwrap();
    }
    assert_eq!(replayed(&directory.path().join("events")).await, events(1..=9));
}
