//! Fuzz target: invariants that must hold for arbitrary bytes as requests, queries, replies, answers and buckets. For
//! tests and fuzzers only.

use crate::{Answer, Bucket, Context, Query, Reply, RequestV2};

const BYTES_MAX: usize = 8 << 10;

/// The first record is an encoded bucket; an invalid one stands for an empty bucket. Each later record is a request or a
/// query of this bucket, or else a reply or answer. Each is preceded by its length in two bytes, little-endian.
///
/// Checks: no panic; what can be decoded is the same after encoding and decoding; after each request, the memory
/// accounting equals a recount, and a copy from a snapshot is the same.
pub fn pending(input: &[u8]) {
    let mut records = records(input);
    let mut bucket =
        records.next().and_then(|record| Bucket::decode(record).ok()).unwrap_or_default();
    check_bucket(&bucket);
    for (step, record) in (1..).zip(records) {
        if let Ok(request) = RequestV2::decode(record) {
            check_round_trip(record, reencode_request);
            let context =
                Context { now_ms: step * 10_000, version: (1 << 40) + step, bytes_max: BYTES_MAX };
            let budget =
                [crate::LetterBudget::Shared, crate::LetterBudget::Separate][input.len() % 2];
            let reply = bucket.apply_with(request, &context, budget);
            check_round_trip(&encoded(|out| reply.encode(out)), reencode_reply);
            check_bucket(&bucket);
        } else if let Ok(query) = Query::decode(record) {
            check_round_trip(record, reencode_query);
            let answer = bucket.read(&query);
            check_round_trip(&encoded(|out| answer.encode(out)), reencode_answer);
        }
        check_round_trip(record, reencode_reply);
        check_round_trip(record, reencode_answer);
    }
}

/// The records of an input; the last may be shorter than its length prefix.
fn records(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let (record, rest) = rest.split_at(length);
        input = rest;
        Some(record)
    })
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

fn reencode_request(bytes: &[u8]) -> Option<Vec<u8>> {
    RequestV2::decode(bytes).ok().map(|request| encoded(|out| request.encode(out)))
}

fn reencode_query(bytes: &[u8]) -> Option<Vec<u8>> {
    Query::decode(bytes).ok().map(|query| encoded(|out| query.encode(out)))
}

fn reencode_reply(bytes: &[u8]) -> Option<Vec<u8>> {
    Reply::decode(bytes).ok().map(|reply| encoded(|out| reply.encode(out)))
}

fn reencode_answer(bytes: &[u8]) -> Option<Vec<u8>> {
    Answer::decode(bytes).ok().map(|answer| encoded(|out| answer.encode(out)))
}

/// Compares bytes, since not every number equals itself.
fn check_round_trip(bytes: &[u8], reencode: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    if let Some(once) = reencode(bytes) {
        assert_eq!(reencode(&once), Some(once.clone()));
    }
}

fn check_bucket(bucket: &Bucket) {
    bucket.check();
    let bytes = encoded(|out| bucket.encode(out));
    assert!(bytes.len() <= bucket.memory_bytes());
    let copy = Bucket::decode(&bytes).expect("encoded above");
    assert_eq!(encoded(|out| copy.encode(out)), bytes);
    assert_eq!(copy.memory_bytes(), bucket.memory_bytes());
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::{joined, run_bounded};

    use super::*;
    use crate::{
        BatchNumber, ColumnOperation, DeadLetterId, DeadLetterSelection, Identifier, Json,
        Operation, OperationV2, ProducerId, Request, Row, Statement, Value, WorkerId, WorkerToken,
    };

    /// Version of the first request.
    const FIRST: u64 = (1 << 40) + 1;

    fn operations() -> Vec<(Row<'static>, Operation<'static>)> {
        let json = |text: &str| Json::new(text).unwrap();
        let name = |name| Identifier::new(name).unwrap();
        let column = |column, operation| Operation::Column { column: name(column), operation };
        let parameters =
            vec![Value::Null, true.into(), 1.5.into(), vec![0_u8, 255].into(), Value::Timestamp(1)];
        let statement = Statement { sql: "DELETE FROM posts WHERE id = ?".to_owned(), parameters };
        let operations = [
            column("likes", ColumnOperation::Add(1)),
            column("likes", ColumnOperation::Set(i64::MAX)),
            column("tags", ColumnOperation::Push(json("[1, \"\\u0061\"]"))),
            column("tags", ColumnOperation::Remove(json("{\"b\":1,\"a\":-1.5e3}"))),
            column("tags", ColumnOperation::Clear),
            column("meta", ColumnOperation::SetMembers(vec![("a".to_owned(), json("null"))])),
            column("meta", ColumnOperation::RemoveMember("a".to_owned())),
            Operation::Put(vec![(name("title"), "x".into()), (name("meta"), json("{}").into())]),
            Operation::Statement { statement, delay_ms: 1000 },
            Operation::Delete,
        ];
        let rows = [
            Row::new("posts", [("id", 17)]).unwrap(),
            Row::new("public.users", [("name", Value::from("a")), ("at", Value::Timestamp(5))])
                .unwrap(),
        ];
        let rows = rows.iter().cycle().cloned();
        rows.zip(operations.iter().chain(&operations[..5]).cloned()).collect()
    }

    fn seeds() -> Vec<Vec<u8>> {
        let take = Request::Take {
            worker: WorkerId(7),
            lease_ms: 100,
            rows_max: 2,
            bytes_max: 999,
            error: "down",
        };
        let (producer, token, number) =
            (ProducerId(FIRST), WorkerToken(FIRST + 2), BatchNumber(FIRST + 2));
        let row = Row::new("posts", [("id", 17)]).unwrap();
        let requests = [
            Request::Register,
            Request::Write { producer, sequence: 1, operations: operations() },
            take.clone(),
            Request::Reject { token, number, row: row.clone(), error: "constraint" },
            Request::Write { producer, sequence: 2, operations: operations() },
            Request::Retry(DeadLetterSelection::One(DeadLetterId(FIRST + 3))),
            Request::Confirm { token, number },
            take,
            Request::Release { token },
            Request::Drop(DeadLetterSelection::All),
        ];
        let column = Identifier::new("likes").unwrap();
        let statement = Statement { sql: "SELECT ?".to_owned(), parameters: vec![1.into()] };
        let columns = vec![(column.clone(), 2.into())];
        let operations = [
            OperationV2::Multiply { column, factor: -3 },
            OperationV2::StatementWithValue { statement, delay_ms: 0, columns },
        ];
        let other = Row::new("posts", [("id", 18)]).unwrap();
        let operations = operations.map(|operation| (other.clone(), operation)).into();
        let version_2 = [
            RequestV2::Write { producer, sequence: 3, operations },
            RequestV2::Take { worker: WorkerId(8), lease_ms: 100, rows_max: 9, error: "" },
        ];
        let requests: Vec<_> = requests.into_iter().map(RequestV2::V1).chain(version_2).collect();
        let queries =
            [Query::Row(row), Query::DeadLetters { after: DeadLetterId(0) }, Query::Statistics];
        let encode = |request: &RequestV2<'_>| encoded(|out| request.encode(out));
        let mut records: Vec<_> = requests.iter().map(encode).collect();
        let mut bucket = Bucket::default();
        let (mut buckets, mut replies) = (Vec::new(), Vec::new());
        for (step, request) in (0..).zip(requests) {
            let context = Context { now_ms: step, version: FIRST + step, bytes_max: BYTES_MAX };
            let reply = bucket.apply(request, &context);
            replies.push(encoded(|out| reply.encode(out)));
            buckets.push(encoded(|out| bucket.encode(out)));
            replies
                .extend(queries.iter().map(|query| encoded(|out| bucket.read(query).encode(out))));
        }
        records.extend(queries.iter().map(|query| encoded(|out| query.encode(out))));
        let records = || records.iter().map(Vec::as_slice);
        let mut seeds = vec![joined([&[][..]].into_iter().chain(records()))];
        seeds.extend(
            buckets
                .iter()
                .map(|bucket| joined([bucket.as_slice()].into_iter().chain(records().rev()))),
        );
        seeds.push(joined([&[][..]].into_iter().chain(replies.iter().map(Vec::as_slice))));
        seeds
    }

    #[test]
    fn any_bytes_are_requests_and_buckets_or_errors() {
        run_bounded("pending", &seeds(), pending);
    }
}
