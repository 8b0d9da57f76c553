//! Retirement: a replica stops for good, and keeps its data for a [recovery](scatterhoard_ring::decide).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tracing::warn;

use super::RaftReplica;
use crate::copy::Folder;

impl RaftReplica {
    /// Returns true if this replica leads a quorum, or has recently heard from a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        match self.leader_state().leader {
            Some(leader) if leader.replica == self.spec.replica => self.leader_report().is_some(),
            Some(_) => self.time_without_leader() < self.lease_time_max(),
            None => false,
        }
    }

    /// Returns true from the start of a retirement on. It is set before [`Self::wait_stopped`] returns.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        self.is_retiring.load(Ordering::SeqCst)
    }

    /// Stops the replica. It reports that it no longer votes when its leases are over, and its file is marked as final or
    /// its disk has failed. So the recovery can go on if this process ends.
    pub(crate) fn retire<'a>(&'a self, folder: Option<&'a Arc<Folder>>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.stop_token.is_cancelled() || self.is_retiring.swap(true, Ordering::SeqCst) {
                return;
            }
            warn!(group = %self.spec.group, replica = %self.spec.replica, "no quorum can commit; replica retires for a recovery");
            self.close().await;
            let saved = async {
                let Some(folder) = folder else { return };
                let marked = async {
                    self.durability.finished.cancelled().await;
                    let _recorded_by_the_folder = folder.save_final_marks().await;
                };
                tokio::select! {
                    biased;
                    () = marked => {}
                    () = folder.wait_until_stalled() => {}
                }
            };
            tokio::join!(biased; saved, tokio::time::sleep(self.lease_time_max()));
            self.has_retired.store(true, Ordering::SeqCst);
        })
    }

    fn lease_time_max(&self) -> Duration {
        Duration::from_millis(self.spec.timers.election_ms_max.into())
    }
}
