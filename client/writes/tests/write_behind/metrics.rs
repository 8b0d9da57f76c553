//! The metrics of caches, queues, workers and batch sinks, as the current exporter for Prometheus shows them.

use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use scatterhoard_client::Cache;
use scatterhoard_client::cache::{AfterStore, DataSource};
use scatterhoard_client::stats::Metrics;
use scatterhoard_writes::{BatchSink, Batching, Counter, Worker, Writes};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::database::Database;

const DASHBOARD: &str = include_str!("../../../../docs/monitoring/libraries.json");

struct SlowSource;

impl DataSource<u64, u64> for SlowSource {
    type Error = std::io::Error;

    async fn load(&self, key: &u64) -> Result<Option<u64>, Self::Error> {
        sleep(Duration::from_secs(2)).await;
        Ok(Some(*key))
    }

    async fn store(&self, _: &u64, _: &u64) -> Result<(), Self::Error> {
        sleep(Duration::from_secs(3)).await;
        Ok(())
    }

    async fn remove(&self, _: &u64) -> Result<(), Self::Error> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_current_exporter_shows_counts_and_durations() {
    let recorder = PrometheusBuilder::new().set_buckets(&[1.0]).unwrap().build_recorder();
    let _installed = metrics_0_25::set_default_local_recorder(&recorder);
    let deadline = Instant::now() + Duration::from_secs(60);

    let cache = Cache::builder("n").near_bytes(1 << 20).report_to(Metrics::default());
    let numbers = cache.build().unwrap().with_source(SlowSource);
    numbers.store(&1, 1, AfterStore::Load).await.unwrap();
    numbers.load(&1).await.unwrap();

    let writes = Writes::builder(Cluster::new()).build();
    for amount in [1, 1, i64::MAX] {
        let _last_overflows = writes.add(Counter::new("posts", "likes").row("id", 1), amount).await;
    }
    let mut database = Database::default();
    database.latency = Some(Duration::from_secs(4));
    let worker = Worker::builder(&writes, database).table("posts").start();
    worker.flush_and_shutdown(deadline).await.unwrap();

    let insert = |_: Arc<[u8]>| async { SlowSource.store(&0, &0).await };
    let sink = BatchSink::builder(Batching::default(), insert).name("events").build();
    sink.push_all([1, 2, 3]).unwrap();
    sink.shutdown(deadline).await;

    let page = recorder.handle().render();
    for line in [
        r#"cache_hits_total{cache="n",level="near"} 1"#,
        r#"cache_load_duration_seconds_sum{cache="n"} 2"#,
        r#"cache_write_duration_seconds_sum{cache="n"} 3"#,
        r#"queue_operations_total{queue="default",outcome="accepted"} 2"#,
        r#"queue_operations_total{queue="default",outcome="failed"} 1"#,
        r#"queue_write_duration_seconds_count{queue="default"} 3"#,
        r#"worker_operations_total{queue="default"} 2"#,
        r#"worker_batches_total{queue="default"} 1"#,
        r#"worker_batch_duration_seconds_sum{queue="default"} 4"#,
        r#"writes_enqueued_total{sink="events"} 3"#,
        r#"writes_flushes_total{sink="events"} 1"#,
        r#"writes_flush_duration_seconds_sum{sink="events"} 3"#,
    ] {
        assert!(page.contains(&format!("\nscatterhoard_{line}\n")), "{line} is not in:\n{page}");
    }
    for query in DASHBOARD.split("(scatterhoard_").skip(1) {
        let (name, _labels) = query.split_once('{').unwrap();
        assert!(page.contains(&format!("\nscatterhoard_{name}{{")), "{name} is not in:\n{page}");
    }
}
