//! Settings of a worker that come from a file.

use std::time::Duration;

use serde::Deserialize;

use super::WorkerBuilder;
use crate::TransactionalSink;

/// Settings for [`WorkerBuilder::config`], which serde can deserialize: the lists `tables` and `statements`; `period`, `lease` and
/// `timeout` as texts such as `"500ms"`; `rows_max`; `concurrency`; and the truth value `no_idle_checks`. Unknown fields are errors.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerConfig {
    tables: Vec<String>,
    statements: Vec<String>,
    #[serde(with = "humantime_serde")]
    period: Option<Duration>,
    #[serde(with = "humantime_serde")]
    lease: Option<Duration>,
    #[serde(with = "humantime_serde")]
    timeout: Option<Duration>,
    rows_max: Option<u32>,
    concurrency: Option<usize>,
    no_idle_checks: bool,
}

impl<S: TransactionalSink> WorkerBuilder<S> {
    /// Applies the settings that the configuration has, and keeps all others. Its tables and statements are added.
    pub fn config(mut self, config: WorkerConfig) -> Self {
        self = config.tables.into_iter().fold(self, Self::table);
        self = config.statements.into_iter().fold(self, Self::statement);
        self = config.period.into_iter().fold(self, Self::period);
        self = config.lease.into_iter().fold(self, Self::lease);
        self = config.timeout.into_iter().fold(self, Self::timeout);
        self = config.rows_max.into_iter().fold(self, Self::rows_max);
        self = config.concurrency.into_iter().fold(self, Self::concurrency);
        if config.no_idle_checks { self.no_idle_checks() } else { self }
    }
}
