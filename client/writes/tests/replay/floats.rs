//! Floating-point numbers in fallback files.

use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_writes::{FallbackFiles, FallbackWriter as _, Reason, replay};

#[tokio::test]
async fn a_replay_returns_each_digit_of_a_float() {
    let rows: Vec<f64> =
        (1..1000).map(|number| 94.958_862_831_581_03 * f64::from(number)).collect();
    let directory = tempfile::tempdir().unwrap();
    let files = FallbackFiles::new(directory.path().join("places"));
    files.write(&rows).unwrap();
    let replayed = Arc::new(Mutex::new(Vec::new()));
    let written = Arc::clone(&replayed);
    let sink = move |rows: Arc<[f64]>| {
        written.lock().extend_from_slice(&rows);
        std::future::ready(Ok::<_, Reason>(()))
    };
    replay(files.list().unwrap(), sink).await.unwrap();
    assert_eq!(*replayed.lock(), rows);
}
