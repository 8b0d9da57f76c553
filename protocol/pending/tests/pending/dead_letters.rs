//! Rows that the database rejects, and reads of rows with pending operations.

use scatterhoard_pending::{
    Answer, Batch, BatchNumber, Change, ColumnChange, CombineError, DeadLetter, DeadLetterId,
    DeadLetterSelection, ERROR_BYTES_MAX, Operation, Outcome, PendingRow, Query, Reply, Request,
    RowContent, Value,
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
