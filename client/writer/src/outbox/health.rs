//! The state of a relay, for its log, its metrics and `/ready`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use scatterhoard_metrics::Series;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::describe;

/// Above this age of an entry, the outbox counts as failed.
pub(super) const LAG_MAX: Duration = Duration::from_secs(60);

/// Without a measurement of the lag for this time, the database hangs.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A lasting problem is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const ENTRIES: &str = "scatterhoard_outbox_entries_total";
const DISCARDED: &str = "scatterhoard_outbox_discarded_total";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    Database,
    Cluster,
    Inspection,
    Triggers,
    Relay,
}

impl Problem {
    fn text(self) -> &'static str {
        match self {
            Self::Database => "the outbox cannot be read",
            Self::Cluster => "the cluster does not answer",
            Self::Inspection => "the check of the triggers fails",
            Self::Triggers => "the triggers do not match the file",
            Self::Relay => "entries cannot be relayed",
        }
    }
}

pub(crate) struct Health {
    outbox: String,
    /// With the time of their last line in the log.
    problems: RefCell<BTreeMap<Problem, Instant>>,
    lag: Cell<Duration>,
    measured_at: Cell<Instant>,
    discard_logged_at: Cell<Option<Instant>>,
}

impl Health {
    pub(super) fn new(outbox: &str, lag: Duration) -> Self {
        for counter in [ENTRIES, DISCARDED] {
            Series(counter, &[("outbox", outbox)]).add(0);
        }
        Self {
            outbox: outbox.to_owned(),
            problems: RefCell::default(),
            lag: Cell::new(lag),
            measured_at: Cell::new(Instant::now()),
            discard_logged_at: Cell::default(),
        }
    }

    /// Starts or ends a problem.
    pub(super) fn record<T>(&self, problem: Problem, result: Result<T>) -> Option<T> {
        let mut problems = self.problems.borrow_mut();
        if let Err(error) = &result {
            if problems.get(&problem).is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                problems.insert(problem, Instant::now());
                error!(outbox = self.outbox, error = describe(error), "{}", problem.text());
            }
        } else if problems.remove(&problem).is_some() {
            info!(outbox = self.outbox, problem = problem.text(), "resolved");
        }
        result.ok()
    }

    pub(super) fn record_lag(&self, lag: Duration) {
        self.lag.set(lag);
        self.measured_at.set(Instant::now());
    }

    pub(super) fn record_relayed(&self, count: usize) {
        Series(ENTRIES, &[("outbox", &self.outbox)]).add(count as u64);
    }

    pub(super) fn record_discarded(&self, count: usize) {
        Series(DISCARDED, &[("outbox", &self.outbox)]).add(count as u64);
        if count > 0 && self.discard_logged_at.get().is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.discard_logged_at.set(Some(Instant::now()));
            warn!(outbox = self.outbox, count, "discarded entries outside of the templates");
        }
    }

    fn silence(&self) -> Option<Duration> {
        Some(self.measured_at.get().elapsed()).filter(|it| *it > SILENCE_MAX)
    }

    /// Sets the gauges. The lag grows while it cannot be measured, because the application may still commit.
    pub(crate) fn export(&self) {
        let labels = [("outbox", &*self.outbox)];
        let lag = self.lag.get() + self.silence().unwrap_or_default();
        Series("scatterhoard_outbox_lag_seconds", &labels).set(lag.as_secs_f64());
        let is_installed = !self.problems.borrow().contains_key(&Problem::Triggers);
        Series("scatterhoard_outbox_installed", &labels).set(is_installed.into());
    }

    /// A line for each problem, without texts of errors.
    pub(crate) fn problems(&self) -> String {
        let mut texts: Vec<_> = self.problems.borrow().keys().map(|it| it.text()).collect();
        texts.extend(self.silence().map(|_| "the lag is unknown"));
        texts.extend((self.lag.get() > LAG_MAX).then_some("an entry is older than a minute"));
        texts.iter().map(|text| format!("outbox {}: {text}\n", self.outbox)).collect()
    }
}
