//! A program for release 0.1.3 with the exhaustive types of `scatterhoard-pending` that `scatterhoard-writes` does not
//! re-export: the messages that a `Transport` carries. Its literals are complete, and its matches have no wildcard.
//! `scripts/released-programs` compiles it; it is not meant to run.

use scatterhoard_pending::{
    Answer, Batch, BatchNumber, BatchRow, Context, DeadLetter, DeadLetterId, DeadLetterSelection,
    InvalidBucketName, InvalidEncoding, Operation, Outcome, Outcomes, PendingRow, ProducerId,
    Query, Refusal, Reply, Request, Row, Statistics, WorkerId, WorkerToken,
};

fn any<T>() -> T {
    panic!("only the type matters")
}

fn is<T>(_: T) {}

fn literals() {
    let _ = (ProducerId(1_u64), WorkerId(1_u64), InvalidBucketName, InvalidEncoding("reason"));
    let _ = Context { now_ms: 0_u64, version: 0_u64, bytes_max: 0_usize };
    let _ = DeadLetter {
        id: DeadLetterId(1_u64),
        row: any::<BatchRow>(),
        error: String::new(),
        rejected_ms: 0_u64,
    };
    let _ = Statistics {
        rows_count: 0_u64,
        operations_count: 0_u64,
        bytes: 0_u64,
        oldest_ms: None::<u64>,
        dead_letters_count: 0_u64,
        last_error: None::<(String, u64)>,
    };
}

fn requests() {
    match any::<Request<'_>>() {
        Request::Register => {}
        Request::Write { producer, sequence, operations } => {
            is::<(ProducerId, u64)>((producer, sequence));
            is::<Vec<(Row<'_>, Operation<'_>)>>(operations);
        }
        Request::Take { worker, lease_ms, rows_max, bytes_max, error } => {
            is::<(WorkerId, u64, u32, u32, &str)>((worker, lease_ms, rows_max, bytes_max, error));
        }
        Request::Confirm { token, number } => is::<(WorkerToken, BatchNumber)>((token, number)),
        Request::Reject { token, number, row, error } => {
            is::<(WorkerToken, BatchNumber, Row<'_>, &str)>((token, number, row, error));
        }
        Request::Release { token } => is::<WorkerToken>(token),
        Request::Retry(selection) | Request::Drop(selection) => match selection {
            DeadLetterSelection::All => {}
            DeadLetterSelection::One(id) => is::<DeadLetterId>(id),
        },
    }
}

fn replies() {
    match any::<Reply>() {
        Reply::Registered(producer) => is::<ProducerId>(producer),
        Reply::Written(outcomes) => is::<Outcomes>(outcomes),
        Reply::Batch(batch) => is::<Batch>(batch),
        Reply::Empty { token, next_due_ms } => {
            is::<(WorkerToken, Option<u64>)>((token, next_due_ms))
        }
        Reply::Busy { until_ms } => is::<u64>(until_ms),
        Reply::Confirmed | Reply::Rejected | Reply::Released => {}
        Reply::DeadLetters { done_count, failed_count } => {
            is::<[u32; 2]>([done_count, failed_count])
        }
        Reply::Refused(refusal) => match refusal {
            Refusal::OutOfSequence { last } => is::<u64>(last),
            Refusal::UnknownProducer | Refusal::TooManyProducers => {}
            Refusal::LeaseLost | Refusal::UnknownBatch => {}
        },
    }
    match any::<Outcome>() {
        Outcome::Accepted | Outcome::Overflow | Outcome::Full | Outcome::Invalid => {}
    }
}

fn queries() {
    match any::<Query<'_>>() {
        Query::Row(row) => is::<Row<'_>>(row),
        Query::DeadLetters { after } => is::<DeadLetterId>(after),
        Query::Statistics => {}
    }
    match any::<Answer>() {
        Answer::Row(row) => is::<PendingRow>(row),
        Answer::DeadLetters(letters) => is::<Vec<DeadLetter>>(letters),
        Answer::Statistics(statistics) => is::<Statistics>(statistics),
    }
}

fn main() {
    literals();
    requests();
    replies();
    queries();
}
