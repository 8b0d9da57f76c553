//! Cost of `BatchSink::push`: alone, and with 16 threads while a flush takes 500 ms.

#![expect(clippy::disallowed_methods, reason = "it measures real threads in real time")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use criterion::{Criterion, criterion_group, criterion_main};
use hdrhistogram::Histogram;
use scatterhoard_writes::{BatchSink, Batching, Reason};
use tokio::runtime::Runtime;

const THREADS_COUNT: u64 = 16;

/// Rows in one run. All fit into the buffer, so that no push fails.
const RUN_COUNT: u64 = 1_600_000;

/// A row with a text, as most events have.
struct Event {
    _user: u64,
    _action: &'static str,
}

const EVENT: Event = Event { _user: 17, _action: "login" };

fn create_sink(
    runtime: &Runtime,
    flush: Duration,
    calls_count: &Arc<AtomicUsize>,
) -> BatchSink<Event> {
    let _entered = runtime.enter();
    let calls_count = Arc::clone(calls_count);
    let write = move |_: Arc<[Event]>| {
        calls_count.fetch_add(1, Ordering::Relaxed);
        async move {
            if !flush.is_zero() {
                tokio::time::sleep(flush).await;
            }
            Ok::<_, Reason>(())
        }
    };
    let batching = Batching { bytes: usize::MAX, ..Batching::default() };
    BatchSink::builder(batching, write).buffer_count(RUN_COUNT as usize).build()
}

fn alone(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let sink = create_sink(&runtime, Duration::ZERO, &Arc::default());
    criterion.bench_function("push", |bencher| {
        bencher.iter_custom(|count| {
            let (mut elapsed, mut left) = (Duration::ZERO, count);
            while left > 0 {
                let run = left.min(RUN_COUNT);
                let start = Instant::now();
                for _ in 0..run {
                    sink.push(EVENT).expect("space");
                }
                elapsed += start.elapsed();
                left -= run;
                runtime.block_on(sink.flush_now());
            }
            elapsed
        });
    });
}

/// Durations of calls in nanoseconds, including one reading of the clock.
fn durations(count: u64, mut call: impl FnMut()) -> Histogram<u64> {
    let mut histogram = Histogram::new(3).expect("three digits are possible");
    let mut before = Instant::now();
    for _ in 0..count {
        call();
        let now = Instant::now();
        histogram.record((now - before).as_nanos() as u64).expect("it grows");
        // Without the time of the histogram.
        before = Instant::now();
    }
    histogram
}

/// Prints percentiles, which criterion does not measure.
fn contended(_: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let clock = durations(1_000_000, || {}).value_at_quantile(0.5);
    for round in 1..=5 {
        let calls_count = Arc::default();
        let sink = create_sink(&runtime, Duration::from_millis(500), &calls_count);
        let threads: Vec<_> = (0..THREADS_COUNT)
            .map(|_| {
                let sink = sink.clone();
                let push = move || sink.push(EVENT).expect("space");
                thread::spawn(move || durations(RUN_COUNT / THREADS_COUNT, push))
            })
            .collect();
        let mut all = Histogram::<u64>::new(3).expect("three digits are possible");
        for thread in threads {
            all += thread.join().expect("no panic");
        }
        let at = |quantile| all.value_at_quantile(quantile);
        println!(
            "push, {THREADS_COUNT} threads, during a flush, round {round}: median {} ns, p90 {} ns, p99 {} ns, \
             p99.9 {} ns, max {} ns ({clock} ns of it for the clock; {} flushes)",
            at(0.5),
            at(0.9),
            at(0.99),
            at(0.999),
            at(1.0),
            calls_count.load(Ordering::Relaxed),
        );
    }
}

criterion_group!(benches, alone, contended);
criterion_main!(benches);
