//! End of a sink: by a shutdown, a dropped handle, or the end of the runtime.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use scatterhoard_writes::{FallbackWriter, Report};
use tokio::runtime;
use tokio::time::{Instant, sleep, timeout};

use crate::doubles::{Behaviour, Log, Table, push_all, sink_to};

#[tokio::test(start_paused = true)]
async fn a_shutdown_writes_all_rows_and_can_be_repeated() {
    let table = Table::default();
    let sink = sink_to(&table).build();
    push_all(&sink, 0..10);
    let deadline = Instant::now() + Duration::from_secs(10);
    let (one, other) = tokio::join!(sink.shutdown(deadline), sink.shutdown(deadline));
    assert_eq!((one.delivered, one), (10, other));
    assert_eq!(sink.shutdown(Instant::now()).await, one);
    assert_eq!(table.written().concat(), (0..10).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn at_the_deadline_all_rows_are_written_to_the_file() {
    for behaviour in [Behaviour::Hangs, Behaviour::Fails] {
        let (table, file) = (Table::that(behaviour), Table::that(Behaviour::Fails));
        let sink = sink_to(&table).fallback_file(file.clone()).build();
        push_all(&sink, 0..10);
        let start = Instant::now();
        let repair = async {
            sleep(Duration::from_secs(6)).await;
            // Between two attempts.
            file.set(Behaviour::Succeeds);
        };
        let (report, ()) = tokio::join!(sink.shutdown(start + Duration::from_millis(6001)), repair);
        assert!(start.elapsed() < Duration::from_millis(6010));
        assert_eq!((report.written_to_file, report.lost), (10, 0));
        assert_eq!(file.written().concat(), (0..10).collect::<Vec<_>>());
        // No call is started only to be cancelled: it could still have an effect.
        assert!(table.calls().iter().all(|(_, rows)| rows == &[0, 1, 2]));
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_file_rows_are_lost_at_the_deadline_which_is_logged_and_counted() {
    let log = Log::default();
    let _guard = log.listen();
    let sink = sink_to(&Table::that(Behaviour::Fails)).build();
    push_all(&sink, 0..10);
    let report = sink.shutdown(Instant::now() + Duration::from_secs(10)).await;
    assert_eq!((report.lost, sink.len()), (10, 0));
    assert_eq!(log.lines_with("rows were lost sink=\"u32\" rows=10"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_a_pause_writes_to_a_sink_that_has_recovered() {
    for outage_ms in (100..20_000).step_by(700) {
        let table = Table::that(Behaviour::Fails);
        let sink = sink_to(&table).build();
        push_all(&sink, 0..10);
        sleep(Duration::from_millis(outage_ms)).await;
        table.set(Behaviour::Succeeds);
        let report = sink.shutdown(Instant::now() + Duration::from_millis(200)).await;
        assert_eq!((report.delivered, report.lost), (10, 0), "after {outage_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_earliest_deadline_ends_the_shutdown() {
    let sink = sink_to(&Table::that(Behaviour::Hangs)).build();
    push_all(&sink, 0..3);
    let start = Instant::now();
    let [late, early] = [100, 10].map(|seconds| start + Duration::from_secs(seconds));
    let second = async {
        sleep(Duration::from_secs(1)).await;
        sink.shutdown(early).await
    };
    let (one, other) = tokio::join!(sink.shutdown(late), second);
    assert_eq!(one, other);
    assert!(start.elapsed() < Duration::from_secs(11));
}

#[tokio::test(start_paused = true)]
async fn rows_are_written_after_the_last_handle_was_dropped() {
    let table = Table::that(Behaviour::Fails);
    let sink = sink_to(&table).build();
    let clone = sink.clone();
    push_all(&sink, 0..4);
    drop(sink);
    push_all(&clone, [4]);
    drop(clone);
    sleep(Duration::from_secs(20)).await;
    table.set(Behaviour::Succeeds);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(table.written().concat(), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn after_the_last_handle_was_dropped_the_attempts_end() {
    let log = Log::default();
    let _guard = log.listen();
    let table = Table::that(Behaviour::Fails);
    let sink = sink_to(&table).build();
    push_all(&sink, 0..3);
    drop(sink);
    sleep(Duration::from_secs(40)).await;
    assert_eq!(log.lines_with("rows were lost"), 1);
    let calls_count = table.calls().len();
    sleep(Duration::from_secs(600)).await;
    assert_eq!(table.calls().len(), calls_count);
}

#[test]
fn when_the_runtime_ends_all_rows_are_written_to_the_file() {
    let behaviours = [Behaviour::Succeeds, Behaviour::Hangs, Behaviour::Fails];
    let builders = [runtime::Builder::new_current_thread, runtime::Builder::new_multi_thread];
    for (behaviour, builder) in behaviours.into_iter().flat_map(|one| builders.map(|b| (one, b))) {
        let file = Table::default();
        let runtime = builder().enable_time().build().unwrap();
        let sink = runtime.block_on(async {
            let sink = sink_to(&Table::that(behaviour)).fallback_file(file.clone()).build();
            if behaviour != Behaviour::Succeeds {
                push_all(&sink, 0..3);
                tokio::task::yield_now().await;
            }
            push_all(&sink, 3..5);
            sink
        });
        drop(runtime);
        let first = if behaviour == Behaviour::Succeeds { 3 } else { 0 };
        assert_eq!(file.written().concat(), (first..5).collect::<Vec<_>>(), "{behaviour:?}");
        assert!(sink.push(5).is_err());
        let report = futures_util::FutureExt::now_or_never(sink.shutdown(Instant::now())).unwrap();
        assert_eq!(report.written_to_file, u64::from(5 - first));
    }
}

/// A slow disk.
struct Slow {
    started: mpsc::Sender<()>,
    may_continue: parking_lot::Mutex<mpsc::Receiver<()>>,
    file: Table,
}

impl FallbackWriter<u32> for Slow {
    fn write(&self, rows: &[u32]) -> io::Result<()> {
        self.started.send(()).expect("the test waits");
        self.may_continue.lock().recv().expect("the test continues");
        FallbackWriter::write(&self.file, rows)
    }
}

#[tokio::test]
async fn a_batch_that_is_being_written_to_the_file_at_the_deadline_is_written_once() {
    let (started, has_started) = mpsc::channel();
    let (continues, may_continue) = mpsc::channel();
    let file = Table::default();
    let slow = Slow { started, may_continue: may_continue.into(), file: file.clone() };
    let sink = sink_to(&Table::that(Behaviour::Fails))
        .retry(scatterhoard_writes::Retry { attempts: 1, ..Default::default() })
        .fallback_file(slow)
        .build();
    push_all(&sink, 0..3);
    while has_started.try_recv().is_err() {
        tokio::task::yield_now().await;
    }
    let mut shutdown = std::pin::pin!(sink.shutdown(Instant::now()));
    assert!(timeout(Duration::ZERO, &mut shutdown).await.is_err());
    tokio::task::yield_now().await;
    continues.send(()).unwrap();
    let Report { written_to_file, .. } = shutdown.await;
    assert_eq!((written_to_file, file.written()), (3, vec![vec![0, 1, 2]]));
}
