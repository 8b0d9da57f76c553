//! Operations of later cluster versions, and workers that do not know them.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use scatterhoard_pending::{
    Answer, ApplyError, BatchNumber, Bucket, Change, Changes, ColumnChange, DeadLetterSelection,
    MergeError, Operation, OperationV2, Outcome, Query, Refusal, Reply, Request, RequestV2,
    RowContent, Statement, Value, WorkerId,
};

use crate::harness::{Harness, add, json, name, post};
use crate::model::{self, MIRROR, ModelRow, to_model};
use crate::operations::operation;

fn mul(column: &'static str, factor: i64) -> OperationV2<'static> {
    OperationV2::Multiply { column: name(column), factor }
}

fn sets_likes(likes: i64, delay_ms: u64) -> OperationV2<'static> {
    let statement = Statement { sql: MIRROR.to_owned(), parameters: vec![17.into()] };
    let columns = vec![(name("likes"), likes.into())];
    OperationV2::StatementWithValue { statement, delay_ms, columns }
}

fn likes(number: i64) -> Option<RowContent> {
    Some([("likes".to_owned(), Value::Int(number))].into())
}

fn merged(operations: &[OperationV2<'static>]) -> Changes {
    let mut changes = Changes::default();
    for operation in operations {
        changes.merge(operation.clone(), 0).expect("no overflow, one kind of operation per column");
    }
    changes
}

fn encoded(request: &RequestV2<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes);
    bytes
}

/// Writes operations on post 17 as a new producer, through their encoding.
fn write(harness: &mut Harness, operations: &[OperationV2<'static>]) -> Vec<Outcome> {
    let operations = operations.iter().map(|operation| (post(17), operation.clone())).collect();
    let bytes =
        encoded(&RequestV2::Write { producer: harness.register(), sequence: 1, operations });
    match harness.apply(RequestV2::decode(&bytes).expect("encoded above")) {
        Reply::Written(outcomes) => outcomes.iter().collect(),
        other => panic!("{other:?}"),
    }
}

fn take_v2(harness: &mut Harness, worker: u64) -> Reply {
    let worker = WorkerId(worker);
    harness.apply(RequestV2::Take { worker, lease_ms: 5000, rows_max: 1000, error: "" })
}

fn take_v5(harness: &mut Harness, worker: u64) -> Reply {
    let take =
        RequestV2::TakeV5 { worker: WorkerId(worker), lease_ms: 5000, rows_max: 1000, error: "" };
    harness.apply(RequestV2::decode(&encoded(&take)).expect("encoded above"))
}

fn initially(likes: i64, operation: OperationV2<'static>) -> OperationV2<'static> {
    OperationV2::WithInitial {
        initial: vec![(name("likes"), likes.into())],
        operation: Box::new(operation),
    }
}

fn read(harness: &Harness, content: Option<RowContent>) -> Option<RowContent> {
    let Answer::Row(row) = harness.bucket.read(&Query::Row(post(17))) else { unreachable!() };
    row.combine(content, row.confirmed).expect("all effects are known")
}

fn any_operation() -> impl Strategy<Value = OperationV2<'static>> {
    let counter = || prop::sample::select(vec!["likes", "views"]);
    let is_known = |operation: &Operation<'_>| !matches!(operation, Operation::Statement { .. });
    prop_oneof![
        8 => operation().prop_filter("its effect is unknown", is_known).prop_map(Into::into),
        2 => (counter(), -9_i64..9).prop_map(|(column, amount)| add(column, amount).into()),
        6 => (counter(), -2_i64..3).prop_map(|(column, factor)| mul(column, factor)),
        1 => (-9_i64..9, 0_u64..2).prop_map(|(likes, delay_ms)| sets_likes(likes, delay_ms)),
        1 => (counter(), -9_i64..9).prop_map(|(column, it)| OperationV2::Update(vec![(name(column), it.into())])),
        2 => (counter(), -9_i64..9).prop_map(|(column, likes)| initially(likes, add(column, 1).into())),
        1 => (counter(), -9_i64..9).prop_map(|(column, likes)| initially(likes, mul(column, 2))),
    ]
}

fn apply_to_model(row: &mut ModelRow, operation: &OperationV2<'_>) {
    match operation {
        OperationV2::V1(operation) => model::apply(row, operation),
        OperationV2::Multiply { column, factor } => {
            if let Some(cell) = row.as_mut().map(|row| row.entry(column.to_string()).or_default()) {
                *cell = (cell.as_i64().unwrap_or(0) * factor).into();
            }
        }
        OperationV2::StatementWithValue { columns, .. } => {
            model::apply(row, &Operation::Put(columns.clone()));
        }
        OperationV2::Update(_) if row.is_none() => {}
        OperationV2::Update(columns) => model::apply(row, &Operation::Put(columns.clone())),
        OperationV2::WithInitial { initial, operation } => {
            if row.is_none() {
                model::apply(row, &Operation::Put(initial.clone()));
            }
            apply_to_model(row, operation);
        }
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    /// After each group, a batch is written, and the bucket is replaced by its snapshot.
    #[test]
    fn multiplications_are_merged_exactly_and_in_order(
        start in option::of(-50_i64..50),
        groups in vec(vec(any_operation(), 0..12), 1..4),
    ) {
        let (mut harness, mut database) = (Harness::new(), start.and_then(likes));
        let (mut expected, mut appended) = (to_model(&database), Changes::default());
        for group in &groups {
            prop_assert!(write(&mut harness, group).iter().all(|&it| it == Outcome::Accepted));
            group.iter().for_each(|operation| apply_to_model(&mut expected, operation));
            appended.append(merged(group)).expect("no overflow");
            let taken = take_v5(&mut harness, 1);
            let mut snapshot = Vec::new();
            harness.bucket.encode(&mut snapshot);
            let copy = Bucket::decode(&snapshot).expect("encoded above");
            prop_assert_eq!(copy.memory_bytes(), harness.bucket.memory_bytes());
            let query = Query::Row(post(17));
            prop_assert_eq!(copy.read(&query), harness.bucket.read(&query));
            harness.bucket = copy;
            prop_assert_eq!(to_model(&read(&harness, database.clone())), expected.clone());
            if let Reply::Batch(batch) = taken {
                database = batch.rows[0].changes.apply_to(database).expect("no overflow");
                harness.confirm(&batch);
            }
            harness.now_ms += 1;
        }
        prop_assert_eq!(&appended, &merged(&groups.concat()));
        prop_assert_eq!(to_model(&appended.apply_to(start.and_then(likes)).unwrap()), expected);
    }
}

#[test]
fn additions_and_multiplications_of_a_counter_are_one_change() {
    let changes = merged(&[add("likes", 1).into(), mul("likes", 2), add("likes", 3).into()]);
    let [(Change::Update(columns), factors)] = changes.iter().collect::<Vec<_>>()[..] else {
        panic!("{changes:?}")
    };
    assert_eq!(*columns, [(name("likes"), ColumnChange::Add(5))]);
    assert_eq!(factors.of(&name("likes")), Some(2));
    assert!(matches!(changes.as_slice(), [Change::Statement { .. }]), "not an addition of 5");
}

#[test]
fn a_multiplication_that_does_not_fit_has_no_effect() {
    let push = scatterhoard_pending::ColumnOperation::Push(json("1"));
    let cases = [
        (mul("likes", i64::MAX), MergeError::Overflow),
        (add("likes", i64::MAX).into(), MergeError::Overflow),
        (sets(i64::MAX.into()), MergeError::Overflow),
        (sets("text".into()), MergeError::OtherKind),
        (
            Operation::Column { column: name("likes"), operation: push }.into(),
            MergeError::OtherKind,
        ),
    ];
    for (first, error) in cases {
        let before = merged(&[first]);
        let mut changes = before.clone();
        assert_eq!(changes.merge(mul("likes", 2), 0), Err(error));
        assert_eq!(changes, before);
    }
}

fn sets(value: Value) -> OperationV2<'static> {
    Operation::Put(vec![(name("likes"), value)]).into()
}

#[test]
fn only_the_result_must_fit_into_64_bits() {
    let changes = merged(&[add("likes", -(1 << 61)).into(), mul("likes", 2)]);
    assert_eq!(changes.apply_to(likes(1 << 62)), Ok(likes(1 << 62)));
    assert_eq!(changes.apply_to(likes(i64::MAX)), Err(ApplyError::Overflow));
}

#[test]
fn a_retried_multiplication_comes_before_the_pending_operations() {
    let mut harness = Harness::new();
    write(&mut harness, &[mul("likes", 3)]);
    let Reply::Batch(batch) = take_v2(&mut harness, 1) else { panic!("it is due") };
    let (token, number) = (batch.token, batch.number);
    harness.apply(Request::Reject { token, number, row: post(17), error: "constraint" });
    harness.confirm(&batch);
    write(&mut harness, &[add("likes", 1).into(), mul("likes", 2)]);
    harness.apply(Request::Retry(DeadLetterSelection::All));
    assert_eq!(read(&harness, likes(10)), likes((10 * 3 + 1) * 2));
}

#[test]
fn an_older_worker_leaves_a_batch_that_it_cannot_decode_to_a_newer_one() {
    for operation in [mul("likes", 2), sets_likes(1, 0)] {
        let mut harness = Harness::new();
        assert!(matches!(harness.take(9), Reply::Empty { .. }), "it has the lease");
        write(&mut harness, &[operation]);
        assert_eq!(harness.take(9), Reply::Refused(Refusal::UnknownBatch));
        assert_eq!(harness.statistics().last_error, None);
        harness.now_ms += 10_000;
        assert_eq!(harness.take(9), Reply::Refused(Refusal::UnknownBatch));
        assert!(harness.statistics().last_error.unwrap().0.contains("worker of version 0.1.1"));

        let Reply::Batch(batch) = take_v2(&mut harness, 1) else { panic!("the lease is free") };
        assert!(batch.number > BatchNumber(0) && matches!(harness.take(9), Reply::Busy { .. }));
        assert_eq!(harness.confirm(&batch), Reply::Confirmed);
        harness.add_likes(&[17]);
        assert_eq!(harness.take_batch(9).rows.len(), 1);
    }
}

#[test]
fn only_requests_with_new_operations_need_version_2() {
    let producer = scatterhoard_pending::ProducerId(1);
    let write = |operation| {
        encoded(&RequestV2::Write { producer, sequence: 1, operations: vec![(post(1), operation)] })
    };
    let operations = vec![(post(1), add("likes", 1))];
    let old = encoded(&Request::Write { producer, sequence: 1, operations }.into());
    assert_eq!(write(add("likes", 1).into()), old);
    assert!(!RequestV2::needs_version_2(&old));

    let take = RequestV2::Take { worker: WorkerId(1), lease_ms: 1, rows_max: 1, error: "" };
    assert!(Request::has_long_reply(&encoded(&take)));
    for mut bytes in [write(mul("likes", 0)), write(sets_likes(1, 0)), encoded(&take)] {
        assert!(RequestV2::needs_version_2(&bytes) && Request::decode(&bytes).is_err());
        bytes[0] = 1;
        assert!(RequestV2::decode(&bytes).is_err(), "it must not bypass the version");
    }
}

#[test]
fn older_workers_get_updates_but_no_initial_values() {
    let mut harness = Harness::new();
    write(&mut harness, &[OperationV2::Update(vec![(name("likes"), 1.into())])]);
    let batch = harness.take_batch(9);
    assert!(matches!(batch.rows[0].changes.as_slice(), [Change::Update(_)]));
    harness.confirm(&batch);

    write(&mut harness, &[initially(5, add("likes", 1).into())]);
    harness.now_ms += 10_000;
    assert_eq!(harness.take(9), Reply::Refused(Refusal::UnknownBatch));
    assert_eq!(take_v2(&mut harness, 9), Reply::Refused(Refusal::UnknownBatch));
    assert!(harness.statistics().last_error.unwrap().0.contains("0.1.4"));
    let Reply::Batch(batch) = take_v5(&mut harness, 1) else { panic!("the lease is free") };
    assert!(matches!(take_v2(&mut harness, 9), Reply::Busy { .. }));
    let changes = &batch.rows[0].changes;
    assert!(matches!(changes.as_slice(), [Change::Statement { .. }]));
    assert!(matches!(changes.iter().next(), Some((Change::Statement { .. }, _))));
    assert_eq!(changes.complete().next().unwrap().initial, [(name("likes"), 5.into())]);
}

#[test]
fn a_request_of_version_2_cannot_carry_a_later_operation() {
    let operations = vec![(post(17), OperationV2::Update(Vec::new()))];
    let producer = Harness::new().register();
    let mut bytes = encoded(&RequestV2::Write { producer, sequence: 1, operations });
    assert!(RequestV2::needs_version_5(&bytes));
    bytes[0] = 2;
    assert!(RequestV2::decode(&bytes).is_err());
}
