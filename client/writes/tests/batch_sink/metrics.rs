//! Metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString,
    Unit,
};
use parking_lot::Mutex;
use tokio::runtime;
use tokio::time::sleep;

use crate::doubles::{Behaviour, Table, push_all, sink_to};

/// The present values by name and labels.
#[derive(Clone, Default)]
struct Recorded(Arc<Mutex<BTreeMap<String, f64>>>);

struct Value(Recorded, String);

impl Value {
    fn update(&self, update: impl FnOnce(f64) -> f64) {
        let mut values = self.0.0.lock();
        let value = values.entry(self.1.clone()).or_default();
        *value = update(*value);
    }
}

impl CounterFn for Value {
    fn increment(&self, count: u64) {
        self.update(|value| value + count as f64);
    }

    fn absolute(&self, _: u64) {
        unreachable!("sinks with the same name add up");
    }
}

impl GaugeFn for Value {
    fn increment(&self, _: f64) {
        unreachable!("gauges are set");
    }

    fn decrement(&self, _: f64) {
        unreachable!("gauges are set");
    }

    fn set(&self, new: f64) {
        self.update(|_| new);
    }
}

impl Recorded {
    fn value(&self, key: &Key) -> Arc<Value> {
        let labels = key.labels().map(|label| format!(" {}", label.value()));
        Arc::new(Value(self.clone(), key.name().to_owned() + &labels.collect::<String>()))
    }

    /// Returns the values that are not 0, without the common part of their names.
    fn non_zero(&self) -> Vec<(String, f64)> {
        let values = self.0.lock().clone().into_iter().filter(|(_, value)| *value != 0.0);
        values.map(|(name, value)| (name.replace("scatterhoard_writes_", ""), value)).collect()
    }
}

impl Recorder for Recorded {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.value(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.value(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn a_full_disk_is_visible_in_the_metrics_until_all_rows_were_written() {
    let recorded = Recorded::default();
    let runtime =
        runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    metrics::with_local_recorder(&recorded, || {
        runtime.block_on(async {
            let (table, file) = (Table::that(Behaviour::Fails), Table::that(Behaviour::Fails));
            let sink = sink_to(&table)
                .name("likes")
                .row_bytes(|_| 100)
                .buffer_count(4)
                .fallback_file(file.clone())
                .build();
            push_all(&sink, 0..4);
            assert!(sink.push(4).is_err());
            sleep(Duration::from_millis(5001)).await;
            let expected = [
                ("buffer_bytes likes", 400.0),
                ("buffer_count likes", 4.0),
                ("enqueued_total likes", 4.0),
                ("failures_total likes fallback_file", 1.0),
                ("failures_total likes flush", 5.0),
                ("flushes_total likes", 5.0),
                ("rows_total likes rejected", 1.0),
                ("stalled likes", 1.0),
            ];
            assert_eq!(recorded.non_zero(), expected.map(|(name, value)| (name.to_owned(), value)));

            table.set(Behaviour::Succeeds);
            sink.flush_now().await;
            sink.shutdown(tokio::time::Instant::now()).await;
            let expected = [
                ("enqueued_total likes", 4.0),
                ("failures_total likes fallback_file", 1.0),
                ("failures_total likes flush", 5.0),
                ("flushes_total likes", 7.0),
                ("rows_total likes delivered", 4.0),
                ("rows_total likes rejected", 1.0),
            ];
            assert_eq!(recorded.non_zero(), expected.map(|(name, value)| (name.to_owned(), value)));
        });
    });
}
