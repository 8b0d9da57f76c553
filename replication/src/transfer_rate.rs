//! Rate limit for snapshot pieces: one budget for all snapshots that a node sends.
//!
//! The size of a piece is known only when it is made, and it must be sent then, before later log entries. So a sender
//! reserves the usual size, waits until all earlier reservations are paid, and corrects the size afterwards. Senders
//! thus take turns, pieces are spread evenly, and a sender with a stalled receiver delays no other. A piece of any size
//! can be sent: the pieces after it wait longer.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Usual size of a piece.
const RESERVED_BYTES: u64 = 192 << 10;

/// A turn may begin this much too early. Timers fire up to a millisecond late, which would lower high rates.
const TOLERANCE: Duration = Duration::from_millis(1);

/// A turn begins after this time at the latest, whatever the rate. A partition forgets how much it has sent of a large
/// slot after two minutes without a piece, so the snapshot would never end.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// The limit of one node.
pub(crate) struct RateLimit(watch::Sender<Budget>);

struct Budget {
    /// 0: no limit.
    bytes_per_second: u64,
    /// Bytes that were reserved or sent, and not yet paid at `updated_at`.
    unpaid_bytes: f64,
    updated_at: Instant,
    turns_count: u64,
}

/// The reservation for one piece. Dropping it returns the bytes that were not used.
pub(crate) struct Turn<'l> {
    limit: &'l RateLimit,
    number: u64,
    latest: Instant,
    used_bytes: u64,
}

impl Default for RateLimit {
    fn default() -> Self {
        let updated_at = Instant::now();
        let budget = Budget { bytes_per_second: 0, unpaid_bytes: 0.0, updated_at, turns_count: 0 };
        Self(watch::Sender::new(budget))
    }
}

impl RateLimit {
    /// Sets the rate, also for the turns that wait. 0 means no limit.
    pub(crate) fn set(&self, bytes_per_second: u64) {
        self.0.send_modify(|budget| {
            budget.add(0.0);
            budget.bytes_per_second = bytes_per_second;
        });
    }

    /// Reserves the turn after all others.
    pub(crate) fn reserve(&self) -> Turn<'_> {
        let mut number = 0;
        // The earlier turns are not affected.
        self.0.send_if_modified(|budget| {
            budget.add(RESERVED_BYTES as f64);
            number = budget.turns_count;
            budget.turns_count += 1;
            false
        });
        Turn { limit: self, number, latest: Instant::now() + WAIT_MAX, used_bytes: 0 }
    }
}

impl Budget {
    fn unpaid_bytes_at(&self, now: Instant) -> f64 {
        if self.bytes_per_second == 0 {
            return 0.0;
        }
        let elapsed = now.saturating_duration_since(self.updated_at);
        (self.unpaid_bytes - elapsed.as_secs_f64() * self.bytes_per_second as f64).max(0.0)
    }

    fn add(&mut self, bytes: f64) {
        let now = Instant::now();
        self.unpaid_bytes = (self.unpaid_bytes_at(now) + bytes).max(0.0);
        self.updated_at = now;
    }

    /// Time until the turns before this one are paid.
    fn wait_before(&self, number: u64, now: Instant) -> Duration {
        let later_bytes = (self.turns_count - number) * RESERVED_BYTES;
        let earlier_bytes = self.unpaid_bytes_at(now) - later_bytes as f64;
        if earlier_bytes <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(earlier_bytes / self.bytes_per_second as f64)
            .unwrap_or(Duration::MAX)
    }
}

impl Turn<'_> {
    /// Waits until the piece may be made. The turn keeps its place if this future is dropped.
    pub(crate) async fn wait(&self) {
        let mut budget = self.limit.0.subscribe();
        loop {
            let now = Instant::now();
            let wait = budget.borrow_and_update().wait_before(self.number, now);
            let wait = wait.saturating_sub(TOLERANCE);
            let wait = wait.min(self.latest.saturating_duration_since(now));
            if wait.is_zero() || tokio::time::timeout(wait, budget.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Ends the turn with a piece, which follows log entries of `entries_bytes`.
    ///
    /// A piece of a large slot repeats the items that these entries have changed. That part is free, like the entries.
    /// Otherwise each wait would make the next piece larger, and the next wait longer.
    pub(crate) fn finish(mut self, piece_bytes: u64, entries_bytes: u64) {
        let repeated_bytes = piece_bytes.saturating_sub(RESERVED_BYTES).min(entries_bytes);
        self.used_bytes = piece_bytes - repeated_bytes;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let correction = self.used_bytes as f64 - RESERVED_BYTES as f64;
        self.limit.0.send_modify(|budget| budget.add(correction));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = RESERVED_BYTES;

    /// Sends pieces of these sizes. Returns their simulated times since `start`, in tenths of a second.
    async fn send(limit: &RateLimit, start: Instant, sizes: &[u64]) -> Vec<u128> {
        let mut times = Vec::new();
        for &bytes in sizes {
            let turn = limit.reserve();
            turn.wait().await;
            turn.finish(bytes, 0);
            times.push((start.elapsed().as_millis() + 50) / 100);
            tokio::task::yield_now().await;
        }
        times
    }

    fn limit_of(bytes_per_second: u64) -> RateLimit {
        let limit = RateLimit::default();
        limit.set(bytes_per_second);
        limit
    }

    #[tokio::test(start_paused = true)]
    async fn pieces_do_not_wait_without_a_limit() {
        let limit = RateLimit::default();
        assert_eq!(send(&limit, Instant::now(), &[PIECE, 1 << 30, PIECE]).await, [0; 3]);
        limit.set(PIECE);
        assert_eq!(send(&limit, Instant::now(), &[PIECE, PIECE]).await, [0, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_piece_waits_for_the_real_size_of_the_one_before() {
        let sizes = [PIECE, PIECE / 2, 20 * PIECE, 0, PIECE];
        assert_eq!(send(&limit_of(PIECE), Instant::now(), &sizes).await, [0, 10, 15, 215, 215]);
    }

    #[tokio::test(start_paused = true)]
    async fn entries_pay_only_for_the_excess_of_a_piece() {
        for (piece, entries, expected) in [(5, 9, 10), (5, 1, 40), (1, 9, 10)] {
            let limit = limit_of(PIECE);
            limit.reserve().finish(piece * PIECE, entries * PIECE);
            assert_eq!(send(&limit, Instant::now(), &[PIECE]).await, [expected]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn senders_share_the_rate_in_turns() {
        let (limit, start) = (limit_of(PIECE), Instant::now());
        let sender = || send(&limit, start, &[PIECE; 3]);
        let times = tokio::join!(biased; sender(), sender(), sender());
        assert_eq!(times, (vec![0, 30, 60], vec![10, 40, 70], vec![20, 50, 80]));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_allows_no_burst() {
        let limit = limit_of(PIECE);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(send(&limit, Instant::now(), &[PIECE; 3]).await, [0, 10, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_or_stalled_turn_costs_at_most_its_reservation() {
        let limit = limit_of(PIECE);
        drop(limit.reserve());
        let _stalled = limit.reserve();
        assert_eq!(send(&limit, Instant::now(), &[PIECE; 2]).await, [10, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_applies_to_a_turn_that_waits() {
        for (rate, expected) in [(0, 20), (4 * PIECE, 40), (PIECE / 2, 180)] {
            let limit = limit_of(PIECE);
            let change = async {
                tokio::time::sleep(Duration::from_secs(2)).await;
                limit.set(rate);
            };
            let sender = send(&limit, Instant::now(), &[10 * PIECE, PIECE]);
            assert_eq!(tokio::join!(sender, change).0, [0, expected], "rate {rate}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn snapshots_make_progress_at_the_lowest_rate() {
        assert_eq!(send(&limit_of(1), Instant::now(), &[PIECE; 3]).await, [0, 900, 1800]);
    }

    #[tokio::test(start_paused = true)]
    async fn timers_do_not_lower_a_high_rate() {
        let times = send(&limit_of(700 * PIECE), Instant::now(), &[PIECE; 1400]).await;
        assert_eq!(times.last(), Some(&20));
    }
}
