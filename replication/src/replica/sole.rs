//! Tracks whether a replica is the only one of its Raft group. Its state may then change without the log.

use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;

use super::RaftReplica;

impl RaftReplica {
    /// `Some` while this replica leads, has no follower, and has not begun to add one.
    ///
    /// The state may change without the log only after an entry with a *higher* index was applied. Until then, the
    /// log of a removed replica may be as long as this one, and an election or a recovery might prefer it.
    #[must_use]
    #[inline]
    pub fn sole_after(&self) -> Option<u64> {
        let index = self.sole_after.load(Ordering::SeqCst);
        (index != u64::MAX && self.is_leader()).then_some(index)
    }

    /// Sets [`Self::sole_after`], unless it is set. Only for the task that changes the membership.
    pub(crate) fn begin_sole(&self) {
        let index = self.log.last_log_id().map_or(0, |last| last.index);
        self.sole_after.fetch_min(index, Ordering::SeqCst);
    }

    /// Clears [`Self::sole_after`].
    pub(crate) fn end_sole(&self) {
        self.sole_after.store(u64::MAX, Ordering::SeqCst);
    }

    /// Returns true if no other replica receives the log. The result may be out of date.
    pub(crate) fn is_sole_replica(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().nodes().count() < 2
    }
}
