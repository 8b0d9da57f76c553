//! Producers, workers and a database around one bucket. Each event can be the last one of its process.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_pending::{
    Batch, BatchNumber, Bucket, ColumnOperation, DeadLetterId, DeadLetterSelection, Operation,
    Outcome, ProducerId, Refusal, Reply, Request, Row, RowContent, WorkerId, WorkerToken,
};

use crate::harness::{Harness, post};
use crate::merging::execute;
use crate::model::{self, ModelRow, to_model};

pub(crate) const PRODUCERS: usize = 3;
pub(crate) const WORKERS: usize = 2;
/// Row 0 gets only additions, and the database never rejects it: its total is known.
pub(crate) const ROWS: i64 = 4;

#[derive(Clone, Debug)]
pub(crate) enum Event {
    Wait(u64),
    Write {
        producer: usize,
        operations: Vec<(i64, Operation<'static>)>,
    },
    /// The reply was lost.
    Repeat(usize),
    /// A request that arrives too early, or is delayed.
    OutOfSequence {
        producer: usize,
        number: u64,
    },
    /// A new process.
    Register(usize),
    Take {
        worker: usize,
        rows_max: u32,
    },
    Commit(usize),
    Confirm(usize),
    /// The worker dies.
    Forget(usize),
    Release(usize),
    /// The database rejects the row from now on, or accepts it again.
    Constrain(i64),
    Retry,
    /// Another replica continues from a snapshot.
    Snapshot,
}

/// Operations in order, not merged, with the time at which they are due.
type Operations = Vec<(u64, Operation<'static>)>;

#[derive(Default)]
struct Producer {
    id: Option<ProducerId>,
    sequence: u64,
    operations: Vec<(Row<'static>, Operation<'static>)>,
    outcomes: Vec<Outcome>,
}

#[derive(Default)]
struct Database {
    rows: BTreeMap<i64, RowContent>,
    constrained: BTreeSet<i64>,
    number: BatchNumber,
    token: Option<WorkerToken>,
}

pub(crate) struct World {
    harness: Harness,
    producers: [Producer; PRODUCERS],
    workers: [Option<Batch>; WORKERS],
    database: Database,
    /// The same contents, from the operations one by one.
    expected: BTreeMap<i64, ModelRow>,
    newer: BTreeMap<i64, Operations>,
    frozen: BTreeMap<i64, Operations>,
    frozen_number: BatchNumber,
    dead_letters: BTreeMap<DeadLetterId, (i64, Operations)>,
    /// Sum of all accepted additions to row 0.
    total: i64,
    pub(crate) batches_count: u64,
    pub(crate) fenced_count: u64,
    pub(crate) rejected_count: u64,
    pub(crate) full_count: u64,
}

fn id(row: &Row<'_>) -> i64 {
    match row.key().next() {
        Some((_, scatterhoard_pending::Value::Int(id))) => id,
        other => panic!("{other:?}"),
    }
}

impl World {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            harness: Harness { bytes_max, ..Harness::new() },
            producers: Default::default(),
            workers: Default::default(),
            database: Database { rows: [(0, RowContent::new())].into(), ..Database::default() },
            expected: [(0, Some(BTreeMap::new()))].into(),
            newer: BTreeMap::new(),
            frozen: BTreeMap::new(),
            frozen_number: BatchNumber::default(),
            dead_letters: BTreeMap::new(),
            total: 0,
            batches_count: 0,
            fenced_count: 0,
            rejected_count: 0,
            full_count: 0,
        }
    }

    pub(crate) fn happen(&mut self, event: &Event) {
        match event {
            Event::Wait(duration_ms) => self.harness.now_ms += duration_ms,
            Event::Write { producer, operations } => self.write(*producer, operations),
            Event::Repeat(producer) => self.repeat(*producer),
            Event::OutOfSequence { producer, number } => {
                self.send_out_of_sequence(*producer, *number)
            }
            Event::Register(producer) => {
                let id = Some(self.harness.register());
                self.producers[*producer] = Producer { id, ..Producer::default() };
            }
            Event::Take { worker, rows_max } => self.take(*worker, *rows_max),
            Event::Commit(worker) => self.commit(*worker),
            Event::Confirm(worker) => self.confirm(*worker),
            Event::Forget(worker) => self.workers[*worker] = None,
            Event::Release(worker) => {
                if let Some(batch) = self.workers[*worker].take() {
                    assert_eq!(
                        self.harness.apply(Request::Release { token: batch.token }),
                        Reply::Released
                    );
                }
            }
            Event::Constrain(row) => {
                if !self.database.constrained.remove(row) {
                    self.database.constrained.insert(*row);
                }
            }
            Event::Retry => self.retry(),
            Event::Snapshot => self.copy(),
        }
    }

    /// Ends all faults and writes everything. Then the database must have each accepted operation once.
    pub(crate) fn finish(&mut self) {
        self.workers = Default::default();
        self.database.constrained.clear();
        self.harness.now_ms += 1_000_000;
        self.retry();
        loop {
            self.take(0, 2);
            if self.workers[0].is_none() {
                break;
            }
            self.commit(0);
            self.confirm(0);
        }
        assert!(self.newer.is_empty() && self.frozen.is_empty() && self.dead_letters.is_empty());
        let likes = self.database.rows.get(&0).and_then(|row| row.get("likes")).cloned();
        assert_eq!(likes.unwrap_or(0.into()), self.total.into());
        self.harness.now_ms += 10_000_000;
        assert!(self.harness.bucket.is_idle(self.harness.now_ms));
    }

    fn write(&mut self, producer: usize, operations: &[(i64, Operation<'static>)]) {
        let operations: Vec<_> =
            operations.iter().map(|(id, operation)| (post(*id), operation.clone())).collect();
        let sender = &mut self.producers[producer];
        let producer = *sender.id.get_or_insert_with(|| self.harness.register());
        sender.sequence += 1;
        sender.outcomes = self.harness.write(producer, sender.sequence, &operations);
        for ((row, operation), outcome) in operations.iter().zip(&sender.outcomes) {
            match outcome {
                Outcome::Accepted => {}
                Outcome::Full => {
                    self.full_count += 1;
                    continue;
                }
                Outcome::Overflow | Outcome::Invalid => panic!("{operation:?} is valid"),
            }
            let due_ms = match operation {
                Operation::Statement { delay_ms, .. } => self.harness.now_ms + delay_ms,
                _ => 0,
            };
            if let (0, Operation::Column { operation: ColumnOperation::Add(amount), .. }) =
                (id(row), operation)
            {
                self.total += amount;
            }
            self.newer.entry(id(row)).or_default().push((due_ms, operation.clone()));
        }
        sender.operations = operations;
    }

    fn repeat(&mut self, producer: usize) {
        let Producer { id: Some(id), sequence: sequence @ 1.., operations, outcomes } =
            &self.producers[producer]
        else {
            return;
        };
        assert_eq!(self.harness.write(*id, *sequence, operations), *outcomes);
    }

    fn send_out_of_sequence(&mut self, producer: usize, number: u64) {
        let Producer { id: Some(producer), sequence: last, operations, .. } =
            &self.producers[producer]
        else {
            return;
        };
        let (producer, last, operations) = (*producer, *last, operations.clone());
        if number == last || number == last + 1 {
            return;
        }
        let before = self.encoded();
        let reply = self.harness.apply(Request::Write { producer, sequence: number, operations });
        assert_eq!(reply, Reply::Refused(Refusal::OutOfSequence { last }));
        assert_eq!(self.encoded(), before, "a refused request has no effect");
    }

    fn take(&mut self, worker: usize, rows_max: u32) {
        let request = Request::Take {
            worker: WorkerId(worker as u64),
            lease_ms: 2000,
            rows_max,
            bytes_max: 1 << 20,
            error: "",
        };
        self.workers[worker] = match self.harness.apply(request) {
            Reply::Batch(batch) => {
                self.freeze(&batch);
                // Fences workers with older leases.
                self.database.token = self.database.token.max(Some(batch.token));
                Some(batch)
            }
            Reply::Busy { until_ms } => {
                assert!(until_ms > self.harness.now_ms);
                None
            }
            Reply::Empty { next_due_ms, .. } => {
                assert!(self.frozen.is_empty());
                assert!(next_due_ms.is_none_or(|due_ms| due_ms > self.harness.now_ms));
                assert_eq!(next_due_ms.is_none(), self.newer.is_empty());
                None
            }
            other => panic!("{other:?}"),
        };
    }

    /// Moves the operations of a new batch.
    fn freeze(&mut self, batch: &Batch) {
        let frozen_before: Vec<_> = self.frozen.keys().copied().collect();
        let mut rows: Vec<_> = batch.rows.iter().map(|row| id(&row.row)).collect();
        rows.sort_unstable();
        if batch.number.0 < self.harness.version {
            assert_eq!(rows, frozen_before, "a frozen batch does not change");
            return;
        }
        assert!(frozen_before.is_empty());
        self.frozen_number = batch.number;
        self.batches_count += 1;
        for row in &**batch.rows {
            let operations =
                self.newer.get_mut(&id(&row.row)).expect("only rows with operations are frozen");
            let due = operations.iter().position(|(due_ms, _)| *due_ms > self.harness.now_ms);
            let later = operations.split_off(due.unwrap_or(operations.len()));
            assert_eq!(row.changes.as_slice().is_empty(), operations.is_empty());
            let due = std::mem::replace(operations, later);
            if operations.is_empty() {
                self.newer.remove(&id(&row.row));
            }
            self.frozen.insert(id(&row.row), due);
        }
    }

    /// The transaction of a worker, and what follows if the database rejects a row.
    fn commit(&mut self, worker: usize) {
        let Some(batch) = &self.workers[worker] else { return };
        if self.database.token != Some(batch.token) || self.database.number >= batch.number {
            self.fenced_count += u64::from(self.database.token != Some(batch.token));
            return;
        }
        let (token, number) = (batch.token, batch.number);
        let is_constrained = |id: &i64| self.database.constrained.contains(id);
        if let Some(rejected) = batch.rows.iter().map(|row| id(&row.row)).find(is_constrained) {
            self.reject(worker, token, number, rejected);
            return;
        }
        for row in &**batch.rows {
            let id = id(&row.row);
            if let Some(content) = execute(&row.changes, self.database.rows.remove(&id)) {
                self.database.rows.insert(id, content);
            }
            let expected = self.expected.entry(id).or_default();
            let operations = self.frozen.get(&id).expect("the batch is frozen");
            operations.iter().for_each(|(_, operation)| model::apply(expected, operation));
            assert_eq!(to_model(&self.database.rows.get(&id).cloned()), *expected);
        }
        self.database.number = number;
    }

    fn reject(&mut self, worker: usize, token: WorkerToken, number: BatchNumber, rejected: i64) {
        let request = Request::Reject { token, number, row: post(rejected), error: "constraint" };
        match self.harness.apply(request.clone()) {
            Reply::Rejected => {
                self.rejected_count += 1;
                let id = DeadLetterId(self.harness.version);
                let operations = self.frozen.remove(&rejected).expect("the batch is frozen");
                self.dead_letters.insert(id, (rejected, operations));
                assert_eq!(self.harness.apply(request), Reply::Rejected, "it can be repeated");
                // The worker gets the rest of the batch by renewing its lease.
                self.take(worker, 1);
            }
            Reply::Refused(Refusal::LeaseLost) => self.workers[worker] = None,
            other => panic!("{other:?}"),
        }
    }

    fn confirm(&mut self, worker: usize) {
        let Some(Batch { token, number, .. }) = self.workers[worker] else { return };
        if self.database.number < number {
            return;
        }
        match self.harness.apply(Request::Confirm { token, number }) {
            Reply::Confirmed => {
                self.workers[worker] = None;
                if self.frozen_number == number {
                    self.frozen.clear();
                }
                assert_eq!(
                    self.harness.apply(Request::Confirm { token, number }),
                    Reply::Confirmed
                );
            }
            Reply::Refused(Refusal::LeaseLost) => self.workers[worker] = None,
            other => panic!("{other:?}"),
        }
    }

    fn retry(&mut self) {
        let reply = self.harness.apply(Request::Retry(DeadLetterSelection::All));
        let done_count = self.dead_letters.len() as u32;
        assert_eq!(reply, Reply::DeadLetters { done_count, failed_count: 0 });
        while let Some((_, (row, mut operations))) = self.dead_letters.pop_last() {
            let newer = self.newer.entry(row).or_default();
            operations.append(newer);
            *newer = operations;
        }
    }

    fn copy(&mut self) {
        let encoded = self.encoded();
        let copy = Bucket::decode(&encoded).expect("encoded above");
        assert_eq!(copy.memory_bytes(), self.harness.bucket.memory_bytes());
        self.harness.bucket = copy;
        assert_eq!(self.encoded(), encoded);
    }

    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.harness.bucket.encode(&mut out);
        assert!(out.len() <= self.harness.bucket.memory_bytes());
        out
    }
}
