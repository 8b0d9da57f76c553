//! A lower bound on the number of keys in a database of the target. It reveals keys that were acknowledged and then evicted.

use std::collections::BTreeMap;

/// Keys that expire this soon are not counted, because the clocks of the nodes differ.
const MARGIN_SECONDS: u64 = 2;

/// Numbers of written keys by the second of their deadline.
#[derive(Default)]
pub(super) struct ExpectedKeys(BTreeMap<u64, u64>);

impl ExpectedKeys {
    pub(super) fn add(&mut self, deadline_ms: Option<u64>) {
        *self.0.entry(deadline_ms.unwrap_or(u64::MAX) / 1000).or_default() += 1;
    }

    /// The number of keys that cannot have expired at this time.
    pub(super) fn count_at(&self, now_ms: u64) -> u64 {
        self.0.range(now_ms / 1000 + MARGIN_SECONDS..).map(|(_, count)| count).sum()
    }
}
