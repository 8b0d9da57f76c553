//! Single cases of the state machine: producers, batches, leases and limits.

use scatterhoard_pending::{
    ApplyError, BatchNumber, Change, Changes, ColumnChange, ColumnOperation, JSON_DEPTH_MAX,
    OPERATION_BYTES_MAX, Operation, Outcome, PRODUCER_IDLE_MS, PRODUCER_IDLE_MS_MIN, PRODUCERS_MAX,
    ProducerId, Refusal, Reply, Request, Row, RowContent, Statement, WorkerId,
};

use crate::harness::{Harness, add, json, name, post};

const LEASE_MS: u64 = 5000;

#[test]
fn a_thousand_likes_are_one_addition() {
    let mut harness = Harness::new();
    let producer = harness.register();
    for sequence in 1..=10 {
        let outcomes = harness.write(producer, sequence, &vec![(post(17), add("likes", 1)); 100]);
        assert_eq!(outcomes, [Outcome::Accepted; 100]);
    }
    let batch = harness.take_batch(1);
    let [row] = &**batch.rows else { panic!("{batch:?}") };
    assert_eq!((&row.row, row.operations_count), (&post(17), 1000));
    assert_eq!(
        row.changes.as_slice(),
        [Change::Update(vec![(name("likes"), ColumnChange::Add(1000))])]
    );
    assert_eq!(harness.confirm(&batch), Reply::Confirmed);
    assert!(matches!(harness.take(1), Reply::Empty { next_due_ms: None, .. }));
}

#[test]
fn a_repeated_request_is_applied_once() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let operations =
        [(post(1), add("likes", i64::MAX)), (post(1), add("likes", 1)), (post(2), add("likes", 1))];
    let outcomes = harness.write(producer, 1, &operations);
    assert_eq!(outcomes, [Outcome::Accepted, Outcome::Overflow, Outcome::Accepted]);
    assert_eq!(harness.write(producer, 1, &operations), outcomes);
    assert_eq!(harness.statistics().operations_count, 2);
}

#[test]
fn gaps_and_unknown_producers_are_refused() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let write = |producer, sequence| Request::Write {
        producer,
        sequence,
        operations: vec![(post(1), add("likes", 1))],
    };
    assert_eq!(harness.apply(write(ProducerId(99), 1)), Reply::Refused(Refusal::UnknownProducer));
    for sequence in [0, 2, u64::MAX] {
        let refusal = Refusal::OutOfSequence { last: 0 };
        assert_eq!(harness.apply(write(producer, sequence)), Reply::Refused(refusal));
    }
    assert_eq!(harness.statistics().operations_count, 0);
}

#[test]
fn idle_producers_are_removed() {
    let mut harness = Harness::new();
    let producer = harness.register();
    harness.now_ms += PRODUCER_IDLE_MS;
    let other = harness.register();
    let write = |producer| Request::Write { producer, sequence: 1, operations: Vec::new() };
    assert_eq!(harness.apply(write(producer)), Reply::Refused(Refusal::UnknownProducer));
    assert!(matches!(harness.apply(write(other)), Reply::Written(_)));
}

#[test]
fn a_new_producer_replaces_only_one_that_was_idle_for_a_minute() {
    let mut harness = Harness::new();
    let oldest = harness.register();
    harness.now_ms += 1;
    for _ in 1..PRODUCERS_MAX {
        harness.register();
    }
    harness.now_ms += PRODUCER_IDLE_MS_MIN - 2;
    assert_eq!(harness.apply(Request::Register), Reply::Refused(Refusal::TooManyProducers));
    harness.now_ms += 1;
    harness.register();
    let write = Request::Write { producer: oldest, sequence: 1, operations: Vec::new() };
    assert_eq!(harness.apply(write), Reply::Refused(Refusal::UnknownProducer));
    assert_eq!(harness.apply(Request::Register), Reply::Refused(Refusal::TooManyProducers));
}

#[test]
fn the_next_worker_gets_the_same_batch_with_a_higher_token() {
    let mut harness = Harness::new();
    harness.add_likes(&[1, 2]);
    let first = harness.take_batch(1);
    harness.add_likes(&[2, 3]);
    assert_eq!(harness.take(2), Reply::Busy { until_ms: harness.now_ms + LEASE_MS });
    harness.now_ms += LEASE_MS;
    let second = harness.take_batch(2);
    assert_eq!((second.number, &second.rows), (first.number, &first.rows));
    assert!(second.token > first.token);

    let (token, number) = (first.token, first.number);
    let reject = Request::Reject { token, number, row: post(1), error: "" };
    assert_eq!(harness.apply(reject), Reply::Refused(Refusal::LeaseLost));
    assert_eq!(harness.confirm(&first), Reply::Refused(Refusal::LeaseLost));
    assert_eq!(harness.confirm(&second), Reply::Confirmed);
    // The first worker learns from the database that its batch was written.
    assert_eq!(harness.confirm(&first), Reply::Confirmed);

    let third = harness.take_batch(2);
    assert!(third.number > second.number);
    assert_eq!(third.token, second.token, "a renewed lease keeps its token");
    assert_eq!(
        third.rows.iter().map(|row| row.row.clone()).collect::<Vec<_>>(),
        [post(2), post(3)]
    );
}

#[test]
fn a_lease_keeps_its_length_if_the_time_goes_back() {
    let mut harness = Harness::new();
    harness.add_likes(&[1]);
    harness.take_batch(1);
    harness.bucket.set_time_back(600_000);
    harness.now_ms -= 600_000;
    assert_eq!(harness.take(2), Reply::Busy { until_ms: harness.now_ms + LEASE_MS });
}

#[test]
fn a_released_lease_is_free_at_once() {
    let mut harness = Harness::new();
    harness.add_likes(&[1]);
    let first = harness.take_batch(1);
    assert_eq!(harness.apply(Request::Release { token: first.token }), Reply::Released);
    let second = harness.take_batch(2);
    assert_eq!(second.number, first.number);
    assert_eq!(
        harness.apply(Request::Release { token: first.token }),
        Reply::Released,
        "without effect"
    );
    assert!(matches!(harness.take(1), Reply::Busy { .. }));
}

#[test]
fn a_worker_with_a_higher_id_takes_over_the_lease_between_two_batches() {
    let mut harness = Harness::new();
    harness.add_likes(&[1]);
    let batch = harness.take_batch(1);
    assert!(matches!(harness.take(2), Reply::Busy { .. }), "a batch is being written");
    harness.confirm(&batch);
    let Reply::Empty { token, .. } = harness.take(2) else { panic!("nothing is pending") };
    assert!(token > batch.token);
    assert!(matches!(harness.take(1), Reply::Busy { .. }));
}

#[test]
fn a_batch_that_no_replica_knows_cannot_be_confirmed() {
    let mut harness = Harness::new();
    harness.add_likes(&[1]);
    let mut batch = harness.take_batch(1);
    batch.number = BatchNumber(batch.number.0 + 1);
    assert_eq!(harness.confirm(&batch), Reply::Refused(Refusal::UnknownBatch));
}

#[test]
fn a_batch_has_limits_and_contains_the_oldest_rows() {
    let mut harness = Harness::new();
    harness.add_likes(&[9, 3, 7, 1]);
    let take = |rows_max, bytes_max| Request::Take {
        worker: WorkerId(1),
        lease_ms: LEASE_MS,
        rows_max,
        bytes_max,
        error: "",
    };
    for (request, ids) in
        [(take(2, 1 << 20), vec![9, 3]), (take(100, 1), vec![7]), (take(0, 0), vec![1])]
    {
        let Reply::Batch(batch) = harness.apply(request) else { panic!("rows are pending") };
        assert!(batch.rows.iter().map(|row| row.row.clone()).eq(ids.into_iter().map(post)));
        harness.confirm(&batch);
    }
}

#[test]
fn a_statement_is_delayed_and_later_operations_wait_for_it() {
    let mut harness = Harness::new();
    let statement = Statement {
        sql: "DELETE FROM likes WHERE post = ?".to_owned(),
        parameters: vec![1.into()],
    };
    let delayed = Operation::Statement { statement, delay_ms: 60_000 };
    let operations =
        [add("likes", 1), delayed, add("likes", 2)].map(|operation| (post(1), operation));
    let producer = harness.register();
    harness.write(producer, 1, &operations);
    let due_ms = harness.now_ms + 60_000;

    let batch = harness.take_batch(1);
    let addition = |amount| Change::Update(vec![(name("likes"), ColumnChange::Add(amount))]);
    assert_eq!(batch.rows[0].changes.as_slice(), [addition(1)]);
    harness.confirm(&batch);
    assert!(
        matches!(harness.take(1), Reply::Empty { next_due_ms: Some(next), .. } if next == due_ms)
    );

    harness.write(producer, 2, &[(post(1), add("likes", 3))]);
    harness.now_ms = due_ms;
    let batch = harness.take_batch(1);
    let [Change::Statement { .. }, later] = batch.rows[0].changes.as_slice() else {
        panic!("{batch:?}")
    };
    assert_eq!(*later, addition(5));
}

#[test]
fn a_full_bucket_accepts_additions_to_pending_counters() {
    let mut harness = Harness { bytes_max: 2000, ..Harness::new() };
    let producer = harness.register();
    let posts: Vec<_> = (0..100).map(|id| (post(id), add("likes", 1))).collect();
    let outcomes = harness.write(producer, 1, &posts);
    let accepted_count = outcomes.iter().filter(|&&outcome| outcome == Outcome::Accepted).count();
    assert!((2..20).contains(&accepted_count), "{accepted_count}");
    assert!(outcomes[accepted_count..].iter().all(|&outcome| outcome == Outcome::Full));
    assert!(harness.statistics().bytes <= 2000);
    assert_eq!(harness.write(producer, 2, &posts), outcomes);

    let batch = harness.take_batch(1);
    assert_eq!(
        harness.write(producer, 3, &posts[..1]),
        [Outcome::Full],
        "a frozen batch needs memory"
    );
    harness.confirm(&batch);
    assert_eq!(harness.write(producer, 4, &posts[..1]), [Outcome::Accepted]);
}

#[test]
fn operations_that_can_never_be_accepted_are_invalid() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let push = |text| Operation::Column {
        column: name("likes"),
        operation: ColumnOperation::Push(json(text)),
    };
    let long = "x".repeat(OPERATION_BYTES_MAX);
    let operations = [
        add("likes", 1),
        push("1"),
        Operation::Put(vec![(name("title"), long.into())]),
        Operation::Put(vec![(name("likes"), "17".into())]),
        add("likes", 1),
    ];
    let outcomes = harness.write(producer, 1, &operations.map(|operation| (post(1), operation)));
    use Outcome::{Accepted, Invalid};
    assert_eq!(outcomes, [Accepted, Invalid, Invalid, Accepted, Invalid]);
}

#[test]
fn a_changed_row_is_deleted_after_the_rows_that_were_deleted_before() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let comment = Row::new("comments", [("id", 1)]).unwrap();
    let operations = [
        (post(17), add("likes", 1)),
        (comment.clone(), Operation::Delete),
        (post(17), Operation::Delete),
        // A repetition does not move the row.
        (comment.clone(), Operation::Delete),
    ];
    harness.write(producer, 1, &operations);
    let rows: Vec<_> = harness.take_batch(1).rows.iter().map(|row| row.row.clone()).collect();
    assert_eq!(rows, [comment, post(17)]);
}

#[test]
fn a_row_is_created_again_after_the_rows_that_were_deleted_before() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let comment = Row::new("comments", [("id", 1)]).unwrap();
    let operations = [
        (comment.clone(), Operation::Delete),
        (post(17), Operation::Delete),
        (post(17), Operation::Put(Vec::new())),
        (comment.clone(), Operation::Put(Vec::new())),
    ];
    harness.write(producer, 1, &operations);
    let rows: Vec<_> = harness.take_batch(1).rows.iter().map(|row| row.row.clone()).collect();
    assert_eq!(rows, [post(17), comment]);
}

#[test]
fn an_element_that_would_nest_its_column_too_deeply_is_invalid() {
    let cases = [
        (JSON_DEPTH_MAX - 1, Outcome::Accepted, None),
        (JSON_DEPTH_MAX, Outcome::Invalid, Some(ApplyError::TooDeep)),
    ];
    for (depth, outcome, error) in cases {
        let element = json(&("[".repeat(depth) + &"]".repeat(depth)));
        let members = vec![("key".to_owned(), element.clone())];
        for operation in [ColumnOperation::Push(element), ColumnOperation::SetMembers(members)] {
            let operation = Operation::Column { column: name("data"), operation };
            let mut harness = Harness::new();
            let producer = harness.register();
            assert_eq!(harness.write(producer, 1, &[(post(1), operation.clone())]), [outcome]);

            // Direct writes use no bucket.
            let mut changes = Changes::default();
            changes.merge(operation, 0).unwrap();
            let once = changes.apply_to(Some(RowContent::new()));
            assert_eq!(once.and_then(|content| changes.apply_to(content)).err(), error);
        }
    }
}
