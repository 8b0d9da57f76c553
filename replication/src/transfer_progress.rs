//! Progress of the snapshots that a node sends. Only pieces count, not the log entries between them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{GroupId, NodeId};
use tokio::time::Instant;

/// The rate is the mean over about this time, or over the last two pieces if they are further apart.
const RATE_PERIOD: Duration = Duration::from_secs(5);

/// Minimum time between two samples for the rate.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// A snapshot that this node is sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferProgress {
    /// The Raft group.
    pub group: GroupId,
    /// The receiver.
    pub target: NodeId,
    /// Size of the pieces that were sent.
    pub sent_bytes: u64,
    /// Estimated size of all pieces; at least `sent_bytes`.
    pub total_bytes: u64,
    /// Rate of the last seconds; 0 until it can be measured.
    pub bytes_per_second: u64,
}

/// Memory of a state that is being sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateSize {
    pub(crate) bytes: u64,
    /// The part that no piece has covered yet.
    pub(crate) unsent_bytes: u64,
}

/// The snapshots in progress, oldest first.
#[derive(Default)]
pub(crate) struct Transfers(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    last_id: u64,
    meters: BTreeMap<u64, Meter>,
}

struct Meter {
    group: GroupId,
    target: NodeId,
    sent_bytes: u64,
    total_bytes: u64,
    last_piece_at: Instant,
    /// Times of pieces, and `sent_bytes` after them. Oldest first.
    samples: VecDeque<(Instant, u64)>,
}

/// Lists a snapshot in [`Transfers`] until it is dropped.
pub(crate) struct ListedTransfer<'t> {
    transfers: &'t Transfers,
    id: u64,
}

impl Transfers {
    /// Lists the snapshot of a state with this much memory.
    pub(crate) fn begin(&self, group: GroupId, target: NodeId, bytes: u64) -> ListedTransfer<'_> {
        let (last_piece_at, samples) = (Instant::now(), VecDeque::new());
        let meter =
            Meter { group, target, sent_bytes: 0, total_bytes: bytes, last_piece_at, samples };
        let mut registry = self.0.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        registry.meters.insert(id, meter);
        ListedTransfer { transfers: self, id }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().meters.len()
    }

    pub(crate) fn progress(&self) -> Vec<TransferProgress> {
        let now = Instant::now();
        self.0.lock().meters.values().map(|meter| meter.progress(now)).collect()
    }
}

impl ListedTransfer<'_> {
    /// Counts a piece. `state` is the size after it.
    pub(crate) fn count_piece(&self, bytes: u64, state: StateSize) {
        if let Some(meter) = self.transfers.0.lock().meters.get_mut(&self.id) {
            meter.count_piece(bytes, state, Instant::now());
        }
    }
}

impl Drop for ListedTransfer<'_> {
    fn drop(&mut self) {
        self.transfers.0.lock().meters.remove(&self.id);
    }
}

impl Meter {
    fn count_piece(&mut self, bytes: u64, state: StateSize, now: Instant) {
        self.sent_bytes += bytes;
        self.total_bytes = estimate_total(self.sent_bytes, state);
        self.last_piece_at = now;
        if self.samples.back().is_none_or(|&(at, _)| now >= at + SAMPLE_INTERVAL) {
            self.samples.push_back((now, self.sent_bytes));
        }
        while self.samples.get(1).is_some_and(|&(at, _)| now >= at + RATE_PERIOD) {
            self.samples.pop_front();
        }
    }

    fn progress(&self, now: Instant) -> TransferProgress {
        let Self { group, target, sent_bytes, total_bytes, .. } = *self;
        let rate = self.samples.front().and_then(|&(since, bytes_before)| {
            // A stalled transfer must not keep its last rate.
            let period = (self.last_piece_at - since).max(now - self.last_piece_at);
            (u128::from(sent_bytes - bytes_before) * 1000).checked_div(period.as_millis())
        });
        let bytes_per_second = rate.map_or(0, |rate| u64::try_from(rate).unwrap_or(u64::MAX));
        TransferProgress { group, target, sent_bytes, total_bytes, bytes_per_second }
    }
}

/// Assumes that the rest of the state has the same ratio of encoded size to memory as the part that was sent.
fn estimate_total(sent_bytes: u64, StateSize { bytes, unsent_bytes }: StateSize) -> u64 {
    let covered_bytes = bytes.saturating_sub(unsent_bytes);
    // Keys that were sent may have been removed since.
    let covered_bytes = covered_bytes.max(sent_bytes / 2).max(1);
    let rest = u128::from(unsent_bytes) * u128::from(sent_bytes) / u128::from(covered_bytes);
    sent_bytes.saturating_add(u64::try_from(rest).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const STATE: StateSize = StateSize { bytes: 1 << 20, unsent_bytes: 1 << 19 };

    fn begin(transfers: &Transfers, target: u64) -> ListedTransfer<'_> {
        transfers.begin(GroupId::Controller, NodeId::new(target), 4000)
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_is_listed_until_it_ends() {
        let transfers = Transfers::default();
        let (first, second) = (begin(&transfers, 7), begin(&transfers, 5));
        second.count_piece(300, StateSize { bytes: 4000, unsent_bytes: 3000 });
        let listed = || -> Vec<_> {
            let all = transfers.progress().into_iter();
            all.map(|it| (it.target, it.sent_bytes, it.total_bytes)).collect()
        };
        assert_eq!(listed(), [(NodeId::new(7), 0, 4000), (NodeId::new(5), 300, 1200)]);
        drop(first);
        assert_eq!(listed(), [(NodeId::new(5), 300, 1200)]);
    }

    #[test]
    fn the_total_follows_the_encoded_size() {
        let total =
            |sent, unsent_bytes| estimate_total(sent, StateSize { bytes: 1000, unsent_bytes });
        assert_eq!([total(30, 900), total(150, 500), total(300, 0)], [300; 3]);
        assert_eq!([total(150, 900), total(1500, 0)], [1500; 2]);
        assert_eq!([total(0, 0), total(10, 1000)], [0, 2010]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_is_that_of_the_last_seconds() {
        let transfers = Transfers::default();
        let (transfer, rate) = (begin(&transfers, 1), || transfers.progress()[0].bytes_per_second);
        assert_eq!(rate(), 0);
        for (interval_ms, expected) in [(100, 20_000), (1000, 2000), (20_000, 100)] {
            for _ in 0..100 {
                transfer.count_piece(2000, STATE);
                advance(Duration::from_millis(interval_ms)).await;
            }
            assert_eq!(rate(), expected, "a piece every {interval_ms} ms");
        }
        advance(Duration::from_secs(180)).await;
        assert_eq!(rate(), 10, "the transfer has stalled");
    }
}
