//! A bucket with its clock and versions, as a partition drives it.

use scatterhoard_pending::{
    Answer, Batch, Bucket, Context, Identifier, Json, LetterBudget, Operation, Outcome, ProducerId,
    Query, Reply, Request, RequestV2, Row, Statistics, WorkerId,
};

pub(crate) struct Harness {
    pub(crate) bucket: Bucket,
    pub(crate) now_ms: u64,
    pub(crate) version: u64,
    pub(crate) bytes_max: usize,
    pub(crate) budget: LetterBudget,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self {
            bucket: Bucket::default(),
            now_ms: 1_000_000,
            version: 0,
            bytes_max: 256 << 10,
            budget: LetterBudget::Shared,
        }
    }

    pub(crate) fn apply<'a>(&mut self, request: impl Into<RequestV2<'a>>) -> Reply {
        self.version += 1;
        let context =
            Context { now_ms: self.now_ms, version: self.version, bytes_max: self.bytes_max };
        self.bucket.apply_with(request.into(), &context, self.budget)
    }

    pub(crate) fn register(&mut self) -> ProducerId {
        match self.apply(Request::Register) {
            Reply::Registered(producer) => producer,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn write(
        &mut self,
        producer: ProducerId,
        sequence: u64,
        operations: &[(Row<'static>, Operation<'static>)],
    ) -> Vec<Outcome> {
        match self.apply(Request::Write { producer, sequence, operations: operations.to_vec() }) {
            Reply::Written(outcomes) => outcomes.iter().collect(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn take(&mut self, worker: u64) -> Reply {
        let worker = WorkerId(worker);
        self.apply(Request::Take {
            worker,
            lease_ms: 5000,
            rows_max: 1000,
            bytes_max: 1 << 20,
            error: "",
        })
    }

    /// Adds 1 to the likes of each post, as a new producer.
    pub(crate) fn add_likes(&mut self, ids: &[i64]) {
        let producer = self.register();
        let operations: Vec<_> = ids.iter().map(|&id| (post(id), add("likes", 1))).collect();
        let outcomes = self.write(producer, 1, &operations);
        assert!(outcomes.iter().all(|&outcome| outcome == Outcome::Accepted));
    }

    pub(crate) fn confirm(&mut self, batch: &Batch) -> Reply {
        self.apply(Request::Confirm { token: batch.token, number: batch.number })
    }

    pub(crate) fn statistics(&self) -> Statistics {
        match self.bucket.read(&Query::Statistics) {
            Answer::Statistics(statistics) => statistics,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn take_batch(&mut self, worker: u64) -> Batch {
        match self.take(worker) {
            Reply::Batch(batch) => batch,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn name(text: &'static str) -> Identifier<'static> {
    Identifier::new(text).expect("valid in tests")
}

pub(crate) fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid in tests")
}

pub(crate) fn add(column: &'static str, amount: i64) -> Operation<'static> {
    Operation::add(name(column), amount)
}

pub(crate) fn json(text: &str) -> Json {
    Json::new(text).expect("valid in tests")
}
