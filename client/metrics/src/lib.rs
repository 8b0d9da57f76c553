//! Exports the metrics of the libraries through versions 0.24 and 0.25 of the crate `metrics`.
//!
//! Each version has its own global recorder, and an exporter installs only one of them: `metrics-exporter-prometheus` 0.18
//! that of 0.24, and 0.19 that of 0.25. A value for the other one is dropped without an error. So each value goes to both.
//! Rejected: a feature that selects the version, because a wrong choice gives empty output again.

use std::time::Duration;

/// One time series: a name, and the names and values of its labels.
#[derive(Clone, Copy, Debug)]
pub struct Series<'a>(pub &'static str, pub &'a [(&'static str, &'a str)]);

macro_rules! export {
    ($series:ident, $kind:ident, $method:ident, $value:expr) => {
        export!(metrics, $series, $kind, $method, $value);
        export!(metrics_0_25, $series, $kind, $method, $value);
    };
    ($version:ident, $series:ident, $kind:ident, $method:ident, $value:expr) => {
        let labels = $series.1.iter();
        let labels = labels.map(|&(name, value)| $version::Label::new(name, value.to_owned()));
        $version::$kind!($series.0, labels.collect::<Vec<_>>()).$method($value);
    };
}

impl Series<'_> {
    /// Adds to a counter.
    pub fn add(self, count: u64) {
        export!(self, counter, increment, count);
    }

    /// Sets a counter to a total that only increases.
    pub fn set_total(self, total: u64) {
        export!(self, counter, absolute, total);
    }

    /// Sets a gauge.
    pub fn set(self, value: f64) {
        export!(self, gauge, set, value);
    }

    /// Adds a duration to a histogram, in seconds.
    pub fn record(self, duration: Duration) {
        export!(self, histogram, record, duration.as_secs_f64());
    }
}
