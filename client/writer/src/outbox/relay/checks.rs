//! Watches the lag, the cluster and the triggers. Each has its own loop, so that one that hangs does not hide the others.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use scatterhoard_client::{Command, Error};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::{Relay, has_passed};
use crate::describe;
use crate::outbox::generations::Generations;
use crate::outbox::health::Problem;
use crate::outbox::invalidation;
use crate::outbox::stamp::{Cause, Stamp};

const LAG_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// With many tables, the pause is this multiple of the time for their inspection, up to a maximum.
const INSPECTION_PAUSE_FACTOR: u32 = 20;
const INSPECTION_PAUSE_MAX: Duration = Duration::from_secs(15);

/// On the cluster port, a node reports only its own partitions, and probes go to the nodes in turn. Larger clusters take
/// several checks.
const PROBES_PER_CHECK: usize = 16;

/// Servers log each refused request.
const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

/// The state of the requests that a server may refuse without harm for the entries.
#[derive(Default)]
pub(super) struct Probes {
    generations: Cell<Generations>,
    generations_due: Cell<Option<Instant>>,
    timeline_due: Cell<Option<Instant>>,
}

impl Relay {
    pub(super) async fn watch_lag(&self) -> Infallible {
        loop {
            let measured = self.floor.advance(&self.database()).await;
            match self.health.record(Problem::Database, measured) {
                Some(lag) => self.health.record_lag(lag),
                None => {
                    self.follow_outbox().await;
                    self.floor.clear();
                }
            }
            sleep(LAG_INTERVAL).await;
        }
    }

    /// A new installation may be in another schema. The check of the lag has reported any error.
    async fn follow_outbox(&self) {
        let old = self.database();
        if let Ok(new) = old.located(&self.file().name).await
            && new.names.schema != old.names.schema
            && new.is_installed().await.is_ok_and(|it| it)
        {
            info!(outbox = new.names.entries, "the outbox is in another schema now");
            self.database.replace(Rc::new(new));
        }
    }

    pub(super) async fn watch_cluster(&self) -> Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.health.record(Problem::Cluster, self.check_cluster().await);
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

    /// Also takes the stamps of the database.
    pub(super) async fn check_triggers(&self) -> Result<()> {
        let file = self.file();
        let found = self.database().inspect(&file).await?;
        if !Rc::ptr_eq(&file, &self.file()) {
            return Ok(());
        }
        self.health.record(Problem::Triggers, ensure_none(&found.problems));
        self.health.record(Problem::Access, ensure_none(&found.access));
        found.warnings.iter().for_each(|it| self.health.warn(it));
        for stamp in found.stamps {
            self.observe(&file, stamp).await?;
        }
        if has_passed(self.probes.timeline_due.get()) {
            match self.database().names.dialect.timeline(&self.database()).await {
                Ok(text) if text.is_empty() => {}
                Ok(text) => {
                    self.observe(&file, Stamp { cause: Cause::Failover, rule: None, text }).await?
                }
                Err(error) => {
                    // Only a server that answers other queries has refused this one.
                    self.database().is_installed().await?;
                    self.record_refusal(
                        Cause::Failover,
                        &self.probes.timeline_due,
                        &describe(&error),
                    );
                }
            }
        }
        Ok(())
    }

    /// Also takes the stamp of the cluster.
    pub(super) async fn check_cluster(&self) -> Result<()> {
        invalidation::probe(&self.cluster).await?;
        if !has_passed(self.probes.generations_due.get()) {
            return Ok(());
        }
        let mut generations = self.probes.generations.take();
        for _ in 0..PROBES_PER_CHECK {
            match self.cluster.run(Command::read("HOARD.PROBE")).await {
                Ok(reply) => generations.add(reply),
                Err(Error::Refused { code, .. }) if code == "ERR" || code == "NOPERM" => {
                    let reason = format!("{code} for HOARD.PROBE; the user needs +hoard.probe");
                    self.record_refusal(Cause::Recovery, &self.probes.generations_due, &reason);
                    break;
                }
                // Another node has just answered.
                Err(_) => break,
            }
            if generations.is_complete() {
                let stamp =
                    Stamp { cause: Cause::Recovery, rule: None, text: generations.to_string() };
                return self.observe(&self.file(), stamp).await;
            }
        }
        self.probes.generations.set(generations);
        Ok(())
    }

    fn record_refusal(&self, cause: Cause, due: &Cell<Option<Instant>>, reason: &str) {
        let text = format!("this relay cannot notice a {}: {reason}", cause.name());
        let is_first = due.replace(Some(Instant::now() + REFUSAL_PAUSE)).is_none();
        if cause.resets(&self.file()) {
            self.health.warn(&text);
        } else if is_first {
            info!("{text}");
        }
    }
}

fn ensure_none(problems: &[String]) -> Result<()> {
    ensure!(problems.is_empty(), problems.join("; "));
    Ok(())
}
