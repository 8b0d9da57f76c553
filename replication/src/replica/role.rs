//! The changes of a replica's vote, state, leader and membership.
//!
//! openraft's server metrics also have the time of the leader's last message. A task that waited for them would wake up with
//! each log entry.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::raft::{Raft, Types};
use crate::runtime::Executor;

/// The server metrics, with an outdated `last_leader_contact`. The channel closes when the core has ended.
pub(crate) type RoleWatch = watch::Receiver<RaftServerMetrics<Types>>;

/// Starts a task in the executor of the core. So the full metrics, which the core publishes last, have each change before
/// the result has it.
pub(super) fn watch(raft: &Raft, executor: &Executor) -> RoleWatch {
    let mut metrics = raft.server_metrics();
    let mut last = metrics.borrow_and_update().clone();
    let (sender, receiver) = watch::channel(last.clone());
    executor.spawn(Box::pin(async move {
        while metrics.changed().await.is_ok() {
            let latest = metrics.borrow_watched();
            last.last_leader_contact = latest.last_leader_contact;
            if last != *latest {
                last.clone_from(&latest);
                sender.send_replace(last.clone());
            }
        }
    }));
    receiver
}
