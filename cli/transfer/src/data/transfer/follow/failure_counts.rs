//! Limits how often a live import follows one primary anew. Each time costs that server a fork, and a copy of all its keys.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;

/// A failover or a restart is one failure of a server. This many have a cause that stays.
const FAILURES_COUNT_MAX: u32 = 5;
/// Failures are forgotten if the target is in sync this long after the last one. Time alone is not enough: a copy that takes
/// longer than the time between two failures would never end.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// By the address of the server, so that a rolling restart of many shards is within the limit.
#[derive(Default)]
pub(super) struct FailureCounts(BTreeMap<String, Failures>);

struct Failures {
    count: u32,
    last_at: Instant,
}

impl FailureCounts {
    /// Returns the reason as an error if the server has failed too often.
    pub(super) fn record(&mut self, addr: &str, reason: &str, now: Instant) -> anyhow::Result<()> {
        let count = self.0.get(addr).map_or(0, |it| it.count) + 1;
        self.0.insert(addr.to_owned(), Failures { count, last_at: now });
        ensure!(count < FAILURES_COUNT_MAX, "following {addr} has failed {count} times: {reason}");
        Ok(())
    }

    pub(super) fn record_sync(&mut self, now: Instant) {
        self.0.retain(|_, it| now.duration_since(it.last_at) < RECOVERY_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of the failure that ends the import, if a sync follows each one after this time.
    fn last_failure(sync_after: Option<Duration>, servers_count: u32) -> Option<u32> {
        let (mut counts, start) = (FailureCounts::default(), Instant::now());
        (1..=20).find(|&number| {
            let now = start + RECOVERY_TIME * 2 * number;
            let result = counts.record(&(number % servers_count).to_string(), "closed", now);
            if let Some(time) = sync_after {
                counts.record_sync(now + time);
            }
            result.is_err()
        })
    }

    #[test]
    fn failures_of_one_server_add_up_until_the_target_stays_in_sync() {
        assert_eq!(last_failure(None, 1), Some(5));
        assert_eq!(last_failure(Some(RECOVERY_TIME / 2), 1), Some(5));
        assert_eq!(last_failure(Some(RECOVERY_TIME), 1), None);
        assert_eq!(last_failure(None, 10), None);
    }
}
