//! Writes while the cluster is unavailable.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_writes::{Counter, Statement, WriteError, Writes};
use tokio::time::Instant;

use crate::application::row;
use crate::cluster::{Cluster, Delivery};
use crate::database::Database;

#[tokio::test(start_paused = true)]
async fn in_an_outage_a_write_fails_without_retries() {
    let cluster = Cluster::new();
    let writes = Writes::builder(cluster.clone()).build();
    let like = || writes.add(Counter::new("posts", "likes").row("id", 17), 1);
    let began = Instant::now();
    cluster.set_outage(true);
    assert_eq!(like().await.unwrap_err().to_string(), "not done: not connected");
    assert_eq!(began.elapsed(), Duration::ZERO);
    cluster.set_outage(false);
    assert_eq!(like().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn only_a_write_that_was_certainly_not_queued_goes_to_the_database() {
    let (cluster, database) = (Cluster::new(), Database::default());
    database.insert(row("posts", 17));
    let writes = Writes::builder(cluster.clone())
        .write_directly_in_outage(Arc::new(database.clone()))
        .build();
    let like = |count| writes.add(Counter::new("posts", "likes").row("id", 17), count);
    assert_eq!(like(1).await, Ok(()));

    // The outage begins after the bucket has applied a request.
    let network = cluster.clone();
    cluster.set_fault(move |_| {
        network.set_outage(true);
        Delivery::ReplyLost
    });
    assert!(matches!(like(10).await, Err(WriteError::InDoubt(_))));
    assert_eq!(like(100).await, Ok(()));
    let delayed = Statement::new("DELETE FROM posts").delay(Duration::from_secs(1));
    assert!(matches!(writes.execute(delayed).await, Err(WriteError::NotDone(_))));
    assert_eq!(database.number(&row("posts", 17), "likes"), 100);
    assert_eq!(cluster.statistics()[0].operations_count, 2);

    cluster.set_outage(false);
    cluster.set_fault(|_| Delivery::Done);
    let update = |likes| writes.update(row("posts", 17), [("likes", likes)]);
    cluster.refuse_version_5("NOREPLICAS");
    assert_eq!(update(5).await, Ok(()));
    cluster.refuse_version_5("NOPERM");
    assert!(matches!(update(6).await, Err(WriteError::NotDone(_))));
    assert_eq!(database.number(&row("posts", 17), "likes"), 5);

    cluster.set_outage(true);
    database.set_down(true);
    assert!(matches!(like(1).await, Err(WriteError::NotDone(_))));
}
