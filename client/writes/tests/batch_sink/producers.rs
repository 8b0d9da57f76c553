//! Limits of the buffer.

use std::time::Duration;

use scatterhoard_writes::{Closed, PushError};
use tokio::time::{Instant, sleep};

use crate::doubles::{Behaviour, Table, push_all, sink_to};

#[tokio::test(start_paused = true)]
async fn at_the_limit_push_returns_the_row_until_there_is_space() {
    let table = Table::that(Behaviour::Fails);
    let sink = sink_to(&table).buffer_count(5).build();
    push_all(&sink, 0..5);
    assert!(matches!(sink.push(5), Err(PushError::Full(5))));
    assert!(matches!(sink.push_all([6, 7]), Err(PushError::Full(rows)) if rows == [6, 7]));
    assert_eq!(sink.len(), 5);
    assert_eq!(sink.report().rejected, 3);

    table.set(Behaviour::Succeeds);
    sink.flush_now().await;
    assert!(matches!(sink.push_all(8..15), Err(PushError::Full(rows)) if rows == [13, 14]));
    sink.flush_now().await;
    assert_eq!(table.written().concat(), [0, 1, 2, 3, 4, 8, 9, 10, 11, 12]);
}

#[tokio::test(start_paused = true)]
async fn the_limit_in_bytes_includes_rows_that_are_being_written() {
    let table = Table::that(Behaviour::Hangs);
    let sink = sink_to(&table).row_bytes(|_| 1 << 20).buffer_bytes(3 << 20).build();
    push_all(&sink, 0..3);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(table.calls().len(), 1);
    assert!(matches!(sink.push(3), Err(PushError::Full(3))));
}

#[tokio::test(start_paused = true)]
async fn waiting_producers_are_served_in_order() {
    let table = Table::that(Behaviour::Fails);
    let sink = sink_to(&table).buffer_count(3).build();
    push_all(&sink, 0..3);
    let mut producers = Vec::new();
    for row in 3..50 {
        let sink = sink.clone();
        producers.push(tokio::spawn(async move { sink.push_wait(row).await }));
        tokio::task::yield_now().await;
    }
    sleep(Duration::from_secs(60)).await;
    assert_eq!((sink.len(), producers.iter().filter(|one| one.is_finished()).count()), (3, 0));

    table.set(Behaviour::Succeeds);
    for producer in producers {
        producer.await.unwrap().unwrap();
    }
    sink.flush_now().await;
    assert_eq!(table.written().concat(), (0..50).collect::<Vec<_>>());
    assert_eq!(sink.report().rejected, 0);
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_stops_waiting_does_not_block_others() {
    let table = Table::that(Behaviour::Fails);
    let sink = sink_to(&table).buffer_count(3).build();
    push_all(&sink, 0..3);
    let minute = Duration::from_secs(60);
    assert!(tokio::time::timeout(minute, sink.push_wait(3)).await.is_err());
    table.set(Behaviour::Succeeds);
    tokio::time::timeout(minute, sink.push_wait(4)).await.unwrap().unwrap();
    sink.flush_now().await;
    assert_eq!(table.written().concat(), [0, 1, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn after_the_shutdown_producers_get_their_rows_back() {
    let sink = sink_to(&Table::that(Behaviour::Hangs)).buffer_count(3).build();
    push_all(&sink, 0..3);
    let waiting = [3, 4].map(|row| {
        let sink = sink.clone();
        tokio::spawn(async move { sink.push_wait(row).await })
    });
    sleep(Duration::from_secs(1)).await;
    sink.shutdown(Instant::now()).await;
    for (row, producer) in (3..).zip(waiting) {
        assert!(matches!(producer.await.unwrap(), Err(Closed(returned)) if returned == row));
    }
    assert!(matches!(sink.push(5), Err(PushError::Closed(5))));
    assert!(matches!(sink.push_all([6, 7]), Err(PushError::Closed(rows)) if rows == [6, 7]));
    assert!(matches!(sink.push_wait(8).await, Err(Closed(8))));
    assert_eq!(sink.report().rejected, 0);
}

#[tokio::test(start_paused = true)]
async fn errors_do_not_print_rows() {
    let sink = sink_to(&Table::default()).build();
    sink.shutdown(Instant::now()).await;
    let error = sink.push(123_456).unwrap_err();
    assert_eq!(format!("{error:?}: {error}"), "Closed(..): the sink is closed");
    assert_eq!(error.into_inner(), 123_456);
}

#[tokio::test(start_paused = true)]
async fn more_rows_than_the_buffer_holds_wait_for_space() {
    let table = Table::default();
    let sink = sink_to(&table).buffer_count(4).build();
    sink.push_all_wait(0..100).await.unwrap();
    let report = sink.shutdown(Instant::now() + Duration::from_secs(1)).await;
    assert_eq!((report.delivered, report.rejected), (100, 0));
    assert_eq!(table.written().concat(), Vec::from_iter(0..100));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_returns_all_rows_that_wait_for_space() {
    let sink = sink_to(&Table::that(Behaviour::Hangs)).buffer_count(4).build();
    let shutdown = async {
        sleep(Duration::from_secs(1)).await;
        sink.shutdown(Instant::now()).await
    };
    let (pushed, _) = tokio::join!(sink.push_all_wait(0..7), shutdown);
    assert_eq!(pushed.unwrap_err().0, [4, 5, 6]);
}
