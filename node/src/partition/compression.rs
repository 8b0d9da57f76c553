//! Runs the compression of all local replicas in slices, and the reviews of the dictionary on another thread.
//!
//! `node/store/src/compression.rs` has the rules. In the mode `no`, this task only waits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::info;

use crate::partition::context::PartitionContext;
use crate::partition::long_work::off_loop;

/// Interval between the checks for work.
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs until it is dropped.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    tokio::join!(biased; compress(&core), review(&core));
}

/// Takes at most half of the event loop. The replicas take turns, so that no pass delays the others.
async fn compress(core: &PartitionContext) {
    loop {
        let (mut is_needed, mut has_more) = (false, false);
        let partitions = core.replicas.all().into_iter().filter_map(|local| local.partition);
        for partition in Vec::from_iter(partitions.map(|it| Arc::downgrade(&it))) {
            let started = Instant::now();
            let is_unfinished = partition.upgrade().is_some_and(|partition| {
                let mut store = partition.store.lock();
                is_needed |= store.follow_compressor(&core.compressor);
                let is_unfinished =
                    store.compress_slice(core.shared.started.elapsed().as_millis() as u64);
                partition.memory.update(&store);
                is_unfinished
            });
            has_more |= is_unfinished;
            if is_unfinished {
                sleep(started.elapsed().max(Duration::from_micros(1))).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
        if !is_needed {
            until_on(core).await;
        }
        if !has_more {
            core.shared.tick(INTERVAL).await;
        }
    }
}

/// Takes at most half of another thread.
async fn review(core: &PartitionContext) {
    loop {
        until_on(core).await;
        core.shared.tick(INTERVAL).await;
        let Some(review) = core.compressor.due_review() else { continue };
        let (compressor, started) = (Arc::clone(&core.compressor), Instant::now());
        if off_loop(move || compressor.review(review)).await {
            info!(dictionaries = core.compressor.dictionaries_count(), "dictionary trained");
        }
        sleep(started.elapsed()).await;
    }
}

async fn until_on(core: &PartitionContext) {
    loop {
        let changed = core.settings_changed.notified();
        if core.compressor.is_on() {
            return;
        }
        changed.await;
    }
}
