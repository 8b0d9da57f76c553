//! Without a data folder, a replica of the controller acknowledges an entry only after its node has noted the position durably.
//! See [`LastPositions`](scatterhoard_ring::LastPositions).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::EntryPayload;
use scatterhoard_ring::{Epoch, Feature, LogPosition, MapChange};
use tokio::sync::{Notify, watch};

use super::{RaftReplica, ReplicaSpec, position};
use crate::ClusterMapWatch;
use crate::raft::LogId;

/// Interval at which the noted epoch is lowered, if the last entries have turned out to change nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Saves the end of a log, an upper bound for the epochs of its changes, and one for those that are
/// [binding](MapChange::is_binding) if the cluster version has that. The future ends when no file states less.
pub type PositionWriter = Arc<
    dyn Fn(&ReplicaSpec, LogPosition, Epoch, Option<Epoch>) -> BoxFuture<'static, ()> + Send + Sync,
>;

#[derive(Default)]
pub(crate) struct NotedPosition {
    end: watch::Sender<Option<LogPosition>>,
    wanted: Notify,
}

impl NotedPosition {
    pub(crate) fn covers(&self, entry: Option<LogId>) -> bool {
        *self.end.borrow() >= entry.map(position)
    }

    pub(crate) async fn wait_for(&self, entry: Option<LogId>) {
        self.wanted.notify_one();
        let _is_open =
            self.end.subscribe().wait_for(|&end| end >= entry.map(position)).await.is_ok();
    }
}

impl RaftReplica {
    fn begin_noting(&self) -> Arc<NotedPosition> {
        let noted = Arc::clone(self.noted.get_or_init(Arc::default));
        self.log.wait_for_sync(Some(self.spec.replica));
        noted
    }

    /// Returns the task that notes the positions from the end of persistence until the replica stops. Call it before the log gets an
    /// entry.
    pub(crate) fn note_positions(
        self: Arc<Self>,
        write: PositionWriter,
        maps: ClusterMapWatch,
    ) -> impl Future<Output = ()> + Send {
        if !self.durability.is_on() {
            self.begin_noting();
        }
        let stop = self.stop_token.clone();
        let noting = async move {
            self.durability.wait_until_off().await;
            let noted = self.begin_noting();
            loop {
                let end = self.log.last_log_id().map(position);
                if let Some(end) = end {
                    let binding = self.binding_epoch_max(end, &maps);
                    write(&self.spec, end, self.epoch_max(end, &maps), binding).await;
                }
                noted.end.send_modify(|it| *it = end.max(*it));
                self.log.record_synced(end);
                tokio::select! {
                    biased;
                    () = self.log.wait_for_entry_after(end.map_or(0, |it| it.index)) => {}
                    () = noted.wanted.notified() => {}
                    () = self.ticker.tick(CHECK_INTERVAL) => {}
                }
            }
        };
        async move { stop.run_until_cancelled(noting).await.unwrap_or(()) }
    }

    fn epoch_max(&self, end: LogPosition, maps: &ClusterMapWatch) -> Epoch {
        let is_applied = self.applied_index() >= end.index;
        let map = maps.newest().filter(|map| {
            is_applied && map.epoch.generation == self.spec.generation && !maps.may_be_revoked(map)
        });
        map.map_or(Epoch { generation: self.spec.generation, index: end.index }, |it| it.epoch)
    }

    /// `None` if it is unknown, as during the installation of a snapshot.
    fn binding_epoch_max(&self, end: LogPosition, maps: &ClusterMapWatch) -> Option<Epoch> {
        let applied = self.applied_index();
        let generation = self.spec.generation;
        let map = maps.newest().filter(|map| {
            map.versions.allows(Feature::Ancestry)
                && map.epoch.generation == generation
                && !maps.may_be_revoked(map)
        })?;
        let mut binding = map.history.binding;
        for index in applied + 1..=end.index {
            if let EntryPayload::Normal(it) =
                self.log.entries_after(index - 1, index, 0).pop()?.payload
                && MapChange::decode(&it.0).ok()?.is_binding()
            {
                binding = binding.max(Epoch { generation, index });
            }
        }
        Some(binding)
    }

    /// Returns true if the controller's log finishes a reshape after this epoch. A recovery drops the log from there on.
    #[must_use]
    pub fn finishes_reshape_after(&self, epoch: Epoch) -> bool {
        self.spec.generation == epoch.generation
            && self.log.entries().iter().filter(|it| it.log_id.index > epoch.index).any(|entry| {
                matches!(&entry.payload, EntryPayload::Normal(it)
                    if matches!(MapChange::decode(&it.0), Ok(MapChange::FinishReshape { .. })))
            })
    }
}
