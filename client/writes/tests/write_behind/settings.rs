//! Settings that come from a file.

use std::time::Duration;

use scatterhoard_writes::{
    Batching, SqlOptions, Worker, WorkerConfig, WriteError, Writes, WritesConfig,
};
use tokio::time::Instant;

use crate::application::row;
use crate::cluster::Cluster;
use crate::database::Database;

#[tokio::test(start_paused = true)]
async fn a_queue_and_its_worker_have_the_settings_of_a_file() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let config = toml::from_str("queue = 'shop'\ntimeout = '2s'").unwrap();
    let writes = Writes::builder(cluster.clone()).config(config).build();
    let config = toml::from_str("tables = ['posts']\nperiod = '100ms'").unwrap();
    let worker = Worker::builder(&writes, database.clone()).config(config).start();
    writes.put(row("posts", 1), [("likes", 5)]).await.unwrap();
    assert!(matches!(writes.delete(row("users", 1)).await, Err(WriteError::NotAllowed(_))));
    worker.flush_and_shutdown(Instant::now() + Duration::from_secs(10)).await.unwrap();
    assert_eq!(database.number(&row("posts", 1), "likes"), 5);
    assert!(cluster.snapshot().keys().all(|bucket| bucket.starts_with("shop:")));
}

#[test]
fn missing_settings_have_their_defaults_and_wrong_ones_are_errors() {
    let batching = Batching { period: Duration::from_millis(20), ..Batching::default() };
    assert_eq!(toml::from_str("period = '20ms'"), Ok(batching));
    let options: SqlOptions = toml::from_str("strict_keys = true\nschema = 'a'").unwrap();
    assert_eq!(
        format!("{options:?}"),
        format!("{:?}", SqlOptions::new().strict_keys().schema("a"))
    );
    assert!(toml::from_str::<WritesConfig>("queue = 'no name'").is_err());
    assert!(toml::from_str::<WorkerConfig>("table = ['posts']").is_err());
}
