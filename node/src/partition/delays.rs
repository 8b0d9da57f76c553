//! The delays that do not count against the deadline of a write: long commands, slow disks, and standstills of this process.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_replication::copy::DiskProblem;
use scatterhoard_replication::{RaftReplica, Standstills};
use tokio::time::Instant;

use super::job::BackgroundJob;

/// The causes of such delays in one partition.
pub(super) struct Delays {
    pub(super) background: Arc<BackgroundJob>,
    pub(super) group: Arc<RaftReplica>,
    pub(super) standstills: Arc<Standstills>,
    pub(super) write_timeout: Duration,
}

impl Delays {
    /// Returns true if a standstill or the disks explain that a client's write has missed this deadline.
    pub(super) fn extend(&self, deadline: Instant) -> bool {
        let now = Instant::now();
        now < self.standstills.postpone(deadline, self.write_timeout, now)
            || self.group.has_waited_for_disks(self.write_timeout)
    }

    /// Returns true while the writes in the entry of a long script get more time.
    pub(super) fn awaits_script(&self) -> bool {
        self.background.period().is_some_and(|(start, end)| {
            self.standstills.running_time(start, Instant::now()) < end - start
        })
    }

    /// The time for which a long script has run, if there is one.
    #[inline]
    pub(super) fn script_time(&self) -> Option<Duration> {
        self.background
            .period()
            .map(|(start, _)| self.standstills.running_time(start, Instant::now()))
    }

    pub(super) fn have_disks_failed(&self) -> bool {
        self.group.disk_problem() == Some(DiskProblem::Behind)
    }
}
