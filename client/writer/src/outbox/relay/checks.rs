//! Watches the lag, the cluster and the triggers. Each has its own loop, so that one that hangs does not hide the others.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::Relay;
use crate::outbox::health::Problem;
use crate::outbox::invalidation;

const LAG_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// With many tables, the pause is this multiple of the time for their inspection, up to a maximum.
const INSPECTION_PAUSE_FACTOR: u32 = 20;
const INSPECTION_PAUSE_MAX: Duration = Duration::from_secs(15);

impl Relay {
    pub(super) async fn watch_lag(&self) -> Infallible {
        loop {
            let measured = self.database.lag().await.map(|lag| self.health.record_lag(lag));
            self.health.record(Problem::Database, measured);
            sleep(LAG_INTERVAL).await;
        }
    }

    pub(super) async fn watch_cluster(&self) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.health.record(Problem::Cluster, invalidation::probe(&self.cluster).await);
        }
    }

    pub(super) async fn watch_triggers(&self) -> Infallible {
        let mut pause = CHECK_INTERVAL;
        loop {
            sleep(pause).await;
            let started = Instant::now();
            pause = match self.health.record(Problem::Inspection, self.check_triggers().await) {
                Some(()) => (started.elapsed() * INSPECTION_PAUSE_FACTOR)
                    .clamp(CHECK_INTERVAL, INSPECTION_PAUSE_MAX),
                None => CHECK_INTERVAL,
            };
        }
    }

    /// Also resets the tables whose rows may have changed without a trigger since the last check.
    pub(super) async fn check_triggers(&self) -> Result<()> {
        let file = self.file();
        let found = self.database.inspect(&file).await?;
        if !Rc::ptr_eq(&file, &self.file()) {
            return Ok(());
        }
        self.health.record(Problem::Triggers, ensure_none(&found.problems));
        for rule in &file.rules {
            let Some(stamp) = found.stamps.get(&rule.name) else { continue };
            // An edited rule has other triggers, and its installation has reset it.
            let ids: Vec<_> = rule.all_templates().map(|it| it.id).collect();
            if self.stamps.borrow().get(&ids).is_some_and(|it| it != stamp) {
                invalidation::reset(&self.cluster, rule).await?;
                warn!(table = rule.name, "reset, because its triggers or partitions have changed");
            }
            self.stamps.borrow_mut().insert(ids, stamp.clone());
        }
        Ok(())
    }
}

fn ensure_none(problems: &[String]) -> Result<()> {
    ensure!(problems.is_empty(), problems.join("; "));
    Ok(())
}
