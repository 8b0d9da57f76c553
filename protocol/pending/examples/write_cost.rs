//! Measures the hot path, as median per operation: requests with 500 additions to the counters of 10 of 700 pending rows.
//!
//! `cargo run --release -p scatterhoard-pending --example write_cost`

#![expect(clippy::disallowed_methods, reason = "it measures real time")]

use std::time::Instant;

use scatterhoard_pending::{Bucket, Context, Identifier, Operation, Reply, Request, Row};

const OPERATIONS_COUNT: i64 = 500;
const REQUESTS_COUNT: u64 = 2000;

fn operations(ids: impl Iterator<Item = i64>) -> Vec<(Row<'static>, Operation<'static>)> {
    let likes = Identifier::new("likes").expect("valid name");
    let row = |id| Row::new("posts", [("id", id)]).expect("valid row");
    ids.map(|id| (row(id), Operation::add(likes.clone(), 1))).collect()
}

fn main() {
    let mut bucket = Bucket::default();
    let context = |version| Context { now_ms: 1, version, bytes_max: 1 << 20 };
    let Reply::Registered(producer) = bucket.apply(Request::Register, &context(1)) else {
        unreachable!("the first producer is accepted");
    };
    let mut times = [const { Vec::new() }; 3];
    for sequence in 1..=REQUESTS_COUNT {
        let operations = match sequence {
            1 => operations(0..700),
            _ => operations((0..OPERATIONS_COUNT).map(|at| at % 10 * 70)),
        };
        let (mut bytes, mut reply) = (Vec::new(), Vec::new());
        let start = Instant::now();
        Request::Write { producer, sequence, operations }.encode(&mut bytes);
        let encoded = Instant::now();
        let request = Request::decode(&bytes).expect("encoded above");
        let decoded = Instant::now();
        bucket.apply(request, &context(sequence + 1)).encode(&mut reply);
        let durations = [encoded - start, decoded - encoded, decoded.elapsed()];
        times.iter_mut().zip(durations).for_each(|(times, duration)| times.push(duration));
        assert_eq!(reply.len(), 7, "all operations are accepted");
    }
    for (step, mut times) in ["encode", "decode", "apply"].into_iter().zip(times) {
        times.sort_unstable();
        println!("{step}: {:?}", times[times.len() / 2] / OPERATIONS_COUNT as u32);
    }
}
