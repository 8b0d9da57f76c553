//! Leader lease (read lease) in one atomic word: permits a leader to serve reads without contacting its
//! followers. Prevents stale reads in a split brain: a leader that is cut off from the majority stops serving
//! reads before another one can be elected.
//!
//! That depends on these properties of openraft. Check them in its source before each update:
//!
//! 1. A follower rejects candidates for `election_timeout_max` after each message of its leader, and a leader for as long after
//!    a quorum has acknowledged one (`Engine::handle_vote_req`). There are three exceptions:
//!    - That leader has sent a transfer. `network.rs` first [revokes](AtomicLease::revoke_term) the lease of its term.
//!    - That leader is the candidate. It campaigns only after a failed transfer, or with a pre-vote.
//!    - That leader has adopted a higher vote from a response. `log.rs` revokes the lease of its term when it saves the vote.
//! 2. `last_quorum_acked` is never later than the send time of a message that a quorum has accepted
//!    (`InflightAppendQueue`, `HeartbeatWorker`). Conflicts and late responses count, too.
//! 3. A new leader appends an entry at once, so a candidate with an older log cannot replace it after it has served a read.
//! 4. A follower does not campaign while it rejects candidates, and a heartbeat cancels its pre-vote.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Microseconds since the creation of the lease word; 48 bits suffice for nine years.
const DEADLINE_BITS: u32 = 48;
const DEADLINE_MASK: u64 = (1 << DEADLINE_BITS) - 1;

/// The term (its low 16 bits) and the deadline of a lease, read and written atomically.
///
/// A reader takes a [`LeaderLease`] before it reads the state, and checks it with [`AtomicLease::is_valid`]
/// after the read: the process may be paused in between for longer than the lease lasts.
#[derive(Debug)]
pub(crate) struct AtomicLease {
    origin: Instant,
    word: AtomicU64,
    /// No lease is granted in this term or an earlier one, because its leadership has ended or is being transferred. Locked
    /// during a grant, so that a late one is not visible even for a moment.
    revoked_term: Mutex<u64>,
}

/// A copy of the lease at one moment. It is valid only if [`crate::RaftReplica::is_lease_valid`] confirms it
/// after the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderLease(u64);

impl LeaderLease {
    /// Returns true if the lease was granted in this term, or in one that differs by a multiple of 65,536.
    #[must_use]
    pub fn is_in_term(self, term: u64) -> bool {
        self.0 >> DEADLINE_BITS == term & (u64::MAX >> DEADLINE_BITS)
    }
}

impl AtomicLease {
    /// Creates the word without a lease.
    pub(crate) fn new(now: Instant) -> Self {
        Self { origin: now, word: AtomicU64::new(0), revoked_term: Mutex::new(0) }
    }

    /// Grants or renews the lease for a term until a deadline.
    pub(crate) fn grant(&self, term: u64, deadline: Instant) {
        self.store(term, self.micros(deadline));
    }

    /// Grants a lease without a deadline; only [`Self::revoke`] ends it. For a sole voter, which no other
    /// replica can replace as leader.
    pub(crate) fn grant_unlimited(&self, term: u64) {
        self.store(term, DEADLINE_MASK);
    }

    /// Revokes the lease at once.
    pub(crate) fn revoke(&self) {
        self.word.store(0, Ordering::SeqCst);
    }

    /// Revokes the lease for the rest of this term, so that the next leader need not wait for it to expire.
    pub(crate) fn revoke_term(&self, term: u64) {
        let mut revoked_term = self.revoked_term.lock();
        *revoked_term = term.max(*revoked_term);
        self.revoke();
    }

    /// Returns true if no more leases may be granted in this term.
    pub(crate) fn is_term_revoked(&self, term: u64) -> bool {
        *self.revoked_term.lock() >= term
    }

    /// The current lease; `None` if there is none or it has expired at `now`.
    pub(crate) fn current(&self, now: Instant) -> Option<LeaderLease> {
        let lease = LeaderLease(self.word.load(Ordering::SeqCst));
        (lease.0 & DEADLINE_MASK > self.micros(now)).then_some(lease)
    }

    /// Returns true if a lease was granted and not revoked, and its deadline has passed.
    pub(crate) fn has_expired(&self, now: Instant) -> bool {
        let word = self.word.load(Ordering::SeqCst);
        word != 0 && word & DEADLINE_MASK <= self.micros(now)
    }

    /// Returns true if a lease taken earlier is still valid at `now`: same term, and the deadline is in the
    /// future. It may have been renewed in between.
    pub(crate) fn is_valid(&self, lease: LeaderLease, now: Instant) -> bool {
        let word = self.word.load(Ordering::SeqCst);
        word >> DEADLINE_BITS == lease.0 >> DEADLINE_BITS && word & DEADLINE_MASK > self.micros(now)
    }

    fn store(&self, term: u64, micros: u64) {
        assert!(term > 0, "only an elected leader gets a lease");
        let revoked_term = self.revoked_term.lock();
        if term > *revoked_term {
            self.word.store(term << DEADLINE_BITS | micros.min(DEADLINE_MASK), Ordering::SeqCst);
        }
    }

    fn micros(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.origin);
        u64::try_from(since.as_micros()).unwrap_or(DEADLINE_MASK - 1)
    }
}

/// Duration of the leader lease, from the send time of the last heartbeat that a quorum acknowledged.
/// Followers wait `election_ms_max` before they vote for another leader. The lease is 20 % shorter: 10 % for
/// each of the two clocks (DESIGN: clocks of different machines run within 10 %).
pub(crate) fn lease_duration(election_ms_max: u32) -> Duration {
    Duration::from_millis(u64::from(election_ms_max)) * 8 / 10
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn start() -> (AtomicLease, Instant) {
        let now = tokio_instant();
        (AtomicLease::new(now), now)
    }

    #[expect(clippy::disallowed_methods, reason = "any instant is a valid origin")]
    fn tokio_instant() -> Instant {
        Instant::from_std(std::time::Instant::now())
    }

    #[test]
    fn a_lease_ends_at_its_deadline() {
        let (word, t0) = start();
        word.grant(7, t0 + 300 * MS);
        let lease = word.current(t0 + 299 * MS).expect("granted");
        assert!(word.is_valid(lease, t0 + 299 * MS));
        assert!(!word.is_valid(lease, t0 + 300 * MS));
        assert_eq!(word.current(t0 + 300 * MS), None);
        assert!(!word.has_expired(t0 + 299 * MS) && word.has_expired(t0 + 300 * MS));
        word.revoke();
        assert!(!word.has_expired(t0 + 300 * MS));
    }

    #[test]
    fn a_new_term_invalidates_earlier_leases() {
        let (word, t0) = start();
        word.grant(7, t0 + 300 * MS);
        let lease = word.current(t0).expect("granted");
        word.grant(8, t0 + 900 * MS);
        assert!(!word.is_valid(lease, t0 + MS));
    }

    #[test]
    fn a_renewal_during_a_read_keeps_it_valid() {
        let (word, t0) = start();
        word.grant(7, t0 + 10 * MS);
        let lease = word.current(t0).expect("granted");
        word.grant(7, t0 + 300 * MS);
        assert!(word.is_valid(lease, t0 + 20 * MS));
    }

    #[test]
    fn a_late_grant_in_a_revoked_term_has_no_effect() {
        let (word, t0) = start();
        word.revoke_term(7);
        word.grant(7, t0 + 300 * MS);
        assert_eq!(word.current(t0), None);
        word.grant(8, t0 + 300 * MS);
        assert!(word.current(t0).is_some());
    }

    #[test]
    fn revoking_ends_a_lease_without_a_deadline() {
        let (word, t0) = start();
        word.grant_unlimited(1);
        let lease = word.current(t0 + 1_000_000_000 * MS).expect("granted");
        word.revoke();
        assert!(!word.is_valid(lease, t0));
    }
}
