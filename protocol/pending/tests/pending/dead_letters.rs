//! Rows that the database rejects, and reads of rows with pending operations.

use scatterhoard_pending::{
    Answer, Batch, BatchNumber, Bucket, Change, ColumnChange, CombineError, DeadLetter,
    DeadLetterId, DeadLetterSelection, ERROR_BYTES_MAX, Json, LetterBudget, OPERATIONS_MAX,
    Operation, Outcome, POSSIBLY_WRITTEN, PendingRow, Query, Reply, Request, Row, RowContent,
    Value,
};

use crate::harness::{Harness, add, name, post};

fn reject(harness: &mut Harness, batch: &Batch, id: i64, error: &str) {
    let request =
        Request::Reject { token: batch.token, number: batch.number, row: post(id), error };
    assert_eq!(harness.apply(request.clone()), Reply::Rejected);
    assert_eq!(harness.apply(request), Reply::Rejected, "it can be repeated");
}

fn letters(harness: &Harness) -> Vec<DeadLetter> {
    match harness.bucket.read(&Query::DeadLetters { after: DeadLetterId(0) }) {
        Answer::DeadLetters(letters) => letters,
        other => panic!("{other:?}"),
    }
}

fn pending(harness: &Harness, id: i64) -> PendingRow {
    match harness.bucket.read(&Query::Row(post(id))) {
        Answer::Row(row) => row,
        other => panic!("{other:?}"),
    }
}

fn likes(amount: i64) -> Change {
    Change::Update(vec![(name("likes"), ColumnChange::Add(amount))])
}

#[test]
fn a_rejected_row_does_not_block_the_others() {
    let mut harness = Harness::new();
    harness.add_likes(&[1, 2, 3]);
    let batch = harness.take_batch(1);
    let error = format!("violates a constraint {}", "é".repeat(ERROR_BYTES_MAX));
    reject(&mut harness, &batch, 2, &error);

    let rest = harness.take_batch(1);
    assert_eq!(rest.number, batch.number);
    assert!(rest.rows.iter().map(|row| row.row.clone()).eq([post(1), post(3)]));
    assert_eq!(harness.confirm(&rest), Reply::Confirmed);

    let [letter] = &letters(&harness)[..] else { panic!("one row was rejected") };
    assert_eq!(letter.row.changes.as_slice(), [likes(1)]);
    assert!(error.starts_with(&letter.error) && letter.error.len() > ERROR_BYTES_MAX - 2);
    let statistics = harness.statistics();
    assert_eq!((statistics.rows_count, statistics.dead_letters_count), (0, 1));
    assert_eq!(statistics.last_error, Some((letter.error.clone(), harness.now_ms)));

    let drop = Request::Drop(DeadLetterSelection::One(letter.id));
    assert_eq!(harness.apply(drop.clone()), Reply::DeadLetters { done_count: 1, failed_count: 0 });
    assert_eq!(harness.apply(drop), Reply::DeadLetters { done_count: 0, failed_count: 0 });
    assert_eq!(harness.statistics().bytes, 0);
}

#[test]
fn retried_operations_come_before_pending_ones() {
    let mut harness = Harness::new();
    let producer = harness.register();
    let put = |title: &str| Operation::Put(vec![(name("title"), title.into())]);
    for (sequence, title) in [(1, "first"), (2, "second")] {
        harness.write(producer, sequence, &[(post(1), put(title)), (post(1), add("likes", 1))]);
        let batch = harness.take_batch(1);
        reject(&mut harness, &batch, 1, "constraint");
        harness.confirm(&batch);
    }
    harness.write(producer, 3, &[(post(1), add("likes", 5))]);
    let retry = harness.apply(Request::Retry(DeadLetterSelection::All));
    assert_eq!(retry, Reply::DeadLetters { done_count: 2, failed_count: 0 });
    let columns = vec![
        (name("likes"), ColumnChange::Add(7)),
        (name("title"), ColumnChange::Set("second".into())),
    ];
    let batch = harness.take_batch(1);
    assert_eq!(batch.rows[0].changes.as_slice(), [Change::Put(columns)]);
    assert_eq!(batch.rows[0].operations_count, 5);
}

#[test]
fn a_dead_letter_that_cannot_be_merged_remains() {
    let mut harness = Harness::new();
    let producer = harness.register();
    harness.write(producer, 1, &[(post(1), add("likes", i64::MAX)), (post(2), add("likes", 1))]);
    let batch = harness.take_batch(1);
    reject(&mut harness, &batch, 1, "out of range");
    reject(&mut harness, &batch, 2, "out of range");
    assert_eq!(harness.write(producer, 2, &[(post(1), add("likes", 1))]), [Outcome::Accepted]);
    let retry = harness.apply(Request::Retry(DeadLetterSelection::All));
    assert_eq!(retry, Reply::DeadLetters { done_count: 1, failed_count: 1 });
    assert_eq!(letters(&harness).len(), 1);
    assert_eq!(pending(&harness, 1).newer_changes.as_slice(), [likes(1)]);
}

#[test]
fn a_read_includes_pending_operations_once() {
    let content = |likes: i64| Some(RowContent::from([("likes".to_owned(), Value::Int(likes))]));
    let mut harness = Harness::new();
    harness.add_likes(&[1, 1, 2]);
    let none = BatchNumber(0);
    assert_eq!(pending(&harness, 1).combine(content(10), none), Ok(content(12)));

    let batch = harness.take_batch(1);
    harness.add_likes(&[1]);
    let row = pending(&harness, 1);
    assert_eq!(row.combine(content(10), none), Ok(content(13)), "the batch is not written yet");
    assert_eq!(
        row.combine(content(12), batch.number),
        Ok(content(13)),
        "it is written, but not confirmed"
    );

    harness.confirm(&batch);
    let row = pending(&harness, 1);
    assert_eq!(row.combine(content(10), none), Err(CombineError::Outdated));
    assert_eq!(row.combine(content(12), batch.number), Ok(content(13)));
    assert_eq!(row.combine(None, batch.number), Ok(None), "additions do not create a row");
}

/// Sends up to `count` of the smallest operations, and rejects them. Returns the number of accepted ones.
fn reject_deletions(harness: &mut Harness, table: &str, count: i64, error: &str) -> usize {
    let producer = harness.register();
    let row = |id: i64| Row::new(table, [("i", id)]).expect("valid");
    let operations: Vec<_> = (0..count).map(|id| (row(id), Operation::Delete)).collect();
    let requests = (1..).zip(operations.chunks(OPERATIONS_MAX));
    let outcomes: Vec<_> =
        requests.flat_map(|(sequence, part)| harness.write(producer, sequence, part)).collect();
    while let Reply::Batch(batch) = harness.take(1) {
        for row in batch.rows.iter().map(|it| it.row.clone()) {
            harness.apply(Request::Reject { token: batch.token, number: batch.number, row, error });
        }
        harness.confirm(&batch);
    }
    outcomes.iter().filter(|&&it| it == Outcome::Accepted).count()
}

#[test]
fn dead_letters_refuse_only_the_tables_that_cause_them() {
    let error = POSSIBLY_WRITTEN.repeat(50);
    for (budget, accepted_count) in [(LetterBudget::Shared, 0), (LetterBudget::Separate, 1)] {
        let mut harness = Harness { budget, ..Harness::new() };
        reject_deletions(&mut harness, "healthy", 3, "rare");
        assert!(reject_deletions(&mut harness, "a", 9000, &error) > 1000);
        let mut snapshot = Vec::new();
        harness.bucket.encode(&mut snapshot);
        harness.bucket = Bucket::decode(&snapshot).unwrap();
        assert_eq!(reject_deletions(&mut harness, "a", 1, &error), 0);
        assert_eq!(reject_deletions(&mut harness, "healthy", 1, "rare"), accepted_count);

        reject_deletions(&mut harness, "b", 9000, &error);
        assert_eq!(
            reject_deletions(&mut harness, "healthy", 1, "rare"),
            0,
            "above twice the limit"
        );
        harness.apply(Request::Drop(DeadLetterSelection::All));
        assert_eq!(reject_deletions(&mut harness, "a", 1, &error), 1);
    }
}

#[test]
fn a_letter_in_a_full_bucket_stays_marked_as_possibly_written() {
    let mut harness = Harness { budget: LetterBudget::Separate, bytes_max: 2000, ..Harness::new() };
    reject_deletions(&mut harness, "a", 99, &POSSIBLY_WRITTEN.repeat(50));
    assert!(letters(&harness).iter().all(DeadLetter::is_possibly_written));
    assert_eq!(letters(&harness).last().unwrap().error, POSSIBLY_WRITTEN);
}

#[test]
fn an_addition_keeps_the_digits_of_a_decimal_number() {
    let number = |text: &str| Value::Json(Json::new(text).unwrap());
    let long = |whole: &str| format!("{whole}.{}", "0".repeat(40));
    let cases = [
        ("10.50", 1, "11.50"),
        ("0.75", -1, "-0.25"),
        ("-0.05", 1, "0.95"),
        (&long("7"), 3, &long("10")),
    ];
    for (current, amount, sum) in cases {
        assert_eq!(ColumnChange::Add(amount).apply_to(&number(current)), Ok(number(sum)));
    }
    assert_eq!(ColumnChange::Add(1).apply_to(&"19.99".into()), Ok("20.99".into()));
    assert!(ColumnChange::Add(1).apply_to(&number("[1.5]")).is_err());
    assert!(ColumnChange::Add(1).apply_to(&Value::Float(1e17)).is_err(), "it would be lost");
}
