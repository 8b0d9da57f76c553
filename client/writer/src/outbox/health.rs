//! The state of a relay, for its log, its metrics and `/ready`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use scatterhoard_metrics::Series;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::stamp::Cause;
use super::template::Template;
use crate::describe;

/// Above this age of an entry, the outbox counts as failed.
pub(super) const LAG_MAX: Duration = Duration::from_secs(60);

/// Without a measurement of the lag for this time, the database hangs.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A lasting problem is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The same for a warning, which may be no fault.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// After so many absent keys in a row, a template is suspect. Once it has worked, they are more likely new or unread rows.
const MISSES_MAX_UNPROVEN: usize = 100;
const MISSES_MAX_PROVEN: usize = 1000;

const RESETS: &str = "scatterhoard_outbox_resets_total";
const OMITTED_RESETS: &str = "scatterhoard_outbox_resets_omitted_total";
const ENTRIES: &str = "scatterhoard_outbox_entries_total";
const DISCARDED: &str = "scatterhoard_outbox_discarded_total";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    Database,
    Cluster,
    Inspection,
    Triggers,
    Access,
    Relay,
    Reset,
}

impl Problem {
    fn text(self) -> &'static str {
        match self {
            Self::Database => "the outbox cannot be read",
            Self::Cluster => "the cluster does not answer",
            Self::Inspection => "the check of the triggers fails",
            Self::Triggers => "the triggers do not match the file",
            Self::Access => "entries are skipped or hidden",
            Self::Reset => "a reset fails",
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
    /// The warnings of the last interval.
    warnings: RefCell<BTreeMap<String, Instant>>,
    /// By the text of a template: the absent keys until it is suspect.
    misses_left: RefCell<BTreeMap<String, usize>>,
}

impl Health {
    pub(super) fn new(outbox: &str, lag: Duration) -> Self {
        for counter in [ENTRIES, DISCARDED] {
            Series(counter, &[("outbox", outbox)]).add(0);
        }
        for cause in Cause::ALL {
            for counter in [RESETS, OMITTED_RESETS] {
                Series(counter, &[("outbox", outbox), ("cause", cause.name())]).add(0);
            }
        }
        Self {
            outbox: outbox.to_owned(),
            problems: RefCell::default(),
            lag: Cell::new(lag),
            measured_at: Cell::new(Instant::now()),
            discard_logged_at: Cell::default(),
            warnings: RefCell::default(),
            misses_left: RefCell::default(),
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

    pub(super) fn record_reset(&self, cause: Cause) {
        Series(RESETS, &[("outbox", &self.outbox), ("cause", cause.name())]).add(1);
    }

    pub(super) fn record_omitted_reset(&self, cause: Cause) {
        Series(OMITTED_RESETS, &[("outbox", &self.outbox), ("cause", cause.name())]).add(1);
    }

    /// Counts the invalidated keys of a template, and those of them that existed.
    pub(super) fn record_keys(&self, template: &Template, count: usize, found_count: usize) {
        let labels = [("outbox", &*self.outbox), ("template", &template.text)];
        Series("scatterhoard_outbox_keys_total", &labels).add(count as u64);
        Series("scatterhoard_outbox_keys_found_total", &labels).add(found_count as u64);
        let mut misses_left = self.misses_left.borrow_mut();
        let left = misses_left.entry(template.text.clone()).or_insert(MISSES_MAX_UNPROVEN);
        *left = if found_count > 0 { MISSES_MAX_PROVEN } else { left.saturating_sub(count) };
        if *left == 0 {
            self.warn(&format!(
                "none of many invalidated keys of {:?} existed; if their rows are cached, compare the database number of \
                 --nodes, and the prefix and version of the template, with those of the application",
                template.text
            ));
        }
    }

    /// Logs a text that does not affect `/ready`, unless it was logged recently.
    pub(super) fn warn(&self, text: &str) {
        let mut warnings = self.warnings.borrow_mut();
        warnings.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
        if !warnings.contains_key(text) {
            warnings.insert(text.to_owned(), Instant::now());
            warn!(outbox = self.outbox, "{}", text.replace(char::is_control, "\u{fffd}"));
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
        Series("scatterhoard_outbox_ready", &labels).set(self.problems().is_empty().into());
        let faults = [Problem::Triggers, Problem::Access];
        let is_installed = !faults.iter().any(|it| self.problems.borrow().contains_key(it));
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
