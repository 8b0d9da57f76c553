//! Rounds of checks: in each, the idle buckets of a worker share one query for their receipts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_pending::BatchNumber;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// Minimum time between two rounds.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Checks(Mutex<Round>);

#[derive(Clone)]
pub(super) struct Round {
    pub(super) started_at: Instant,
    /// Read by the first bucket that needs them: see [`crate::TransactionalSink::last_written_batches`].
    pub(super) receipts: Arc<OnceCell<Option<HashMap<String, BatchNumber>>>>,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Round::new()))
    }

    pub(super) fn round(&self) -> Round {
        self.0.lock().clone()
    }

    pub(super) fn start_round_if_due(&self) {
        let mut round = self.0.lock();
        if round.started_at.elapsed() >= CHECK_INTERVAL {
            *round = Round::new();
        }
    }
}

impl Round {
    fn new() -> Self {
        Self { started_at: Instant::now(), receipts: Arc::default() }
    }
}
